//! `grey task reads`: the files that a cached task has used on its worker.

use grey_api::{Client, ReadPath, calls};
use grey_client::error::Error;
use grey_client::units::shown_size;
use grey_client::{NoticeKind, Reporter, harmless};

use crate::cli::output::{Output, table};

#[derive(clap::Args)]
pub struct ReadsArguments {
    /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
    pub task: Option<String>,
    /// Also list the files of the Linux distribution, directories, symlinks, and paths that the task looked for but did not find
    #[arg(long)]
    all: bool,
}

fn row(read: &ReadPath) -> Vec<String> {
    vec![read.size_bytes.map_or_else(|| read.kind.clone(), shown_size), harmless(&read.path)]
}

pub async fn reads(
    client: &Client,
    task: &str,
    arguments: &ReadsArguments,
    output: &Output,
) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut reads = client.call(calls::get_task_reads(task)).await?;
    let others = reads.paths.extract_if(.., |read| !arguments.all && read.kind != "file").count();
    output.results(&reads.paths, || table(&[], &reads.paths.iter().map(row).collect::<Vec<_>>()))?;
    if !arguments.all {
        output.note(&format!(
            "{task} used {} file(s) of its worker beside those of the distribution; --all adds {others} other path(s)",
            reads.paths.len()
        ));
    }
    if let Some(reason) = &reads.not_cached {
        output.notify(NoticeKind::NotCached, &format!("not cached: {}", harmless(reason)));
    }
    Ok(0)
}
