//! `grey download-cache`: the files that workers keep in `~/.cache` for your tasks.

use grey_client::connection::session::{Target, connect};
use grey_client::connection::submit::submit_job;
use grey_client::download_cache::purge_job;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::system::block_on;

use super::job::wait;
use crate::cli::output::Output;

/// Subcommands of `grey download-cache`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum DownloadCacheCommand {
    /// Remove your download cache from every worker, by a job with a task for each
    #[command(after_help = "\
Examples:
  grey download-cache purge

The task fails on a worker where another task of yours uses the cache.")]
    Purge {
        /// Tenant of the cache [default: the context's, else `default`] [env: GREY_TENANT]
        #[arg(long, short, value_name = "TENANT")]
        tenant: Option<String>,
    },
}

pub fn download_cache(command: &DownloadCacheCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    let DownloadCacheCommand::Purge { tenant } = command;
    block_on(async {
        let client = connect(target, output).await?;
        let request = purge_job(&client, tenant.clone().or_else(|| target.tenant()), output).await?;
        let created = submit_job(target, &client, &request, None, true, output).await?;
        Ok(wait(&client, &created.job, output).await?.unwrap_or(INTERRUPTED))
    })
}
