//! `grey job wait`, and the wait of other commands: prints how a job has finished.

use grey_api::{Client, JobStatus};
use grey_client::error::{Error, INTERRUPTED};
use grey_client::results::cache::report_cache;
use grey_client::results::messages::warn_of_results;
use grey_client::system::interrupts;
use grey_client::waiting::job::{conclude, until_end};

use super::super::verification::verdicts;
use crate::cli::output::Output;
use crate::cli::output::jobs::jobs_table;

/// Waits until a job has ended, with its progress on a terminal. Returns the exit status, or `None` after an interrupt,
/// which leaves the job alone.
pub async fn wait(client: &Client, job: &str, output: &Output) -> Result<Option<u8>, Error> {
    let table = |status: &JobStatus| jobs_table(core::slice::from_ref(status), output);
    wait_and_show(client, job, output, |status| output.result(status, || table(status))).await
}

/// Like [`wait`], for a command that fetches nothing afterwards.
pub async fn wait_without_results(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let Some(status) = wait(client, job, output).await? else { return Ok(INTERRUPTED) };
    let mut interrupts = interrupts()?;
    tokio::select! {
        () = warn_of_results(client, job, output) => Ok(status),
        _ = interrupts.recv() => Ok(INTERRUPTED),
    }
}

/// Like [`wait`], for one of the jobs of a stream.
pub async fn wait_for_one_of_many(client: &Client, job: &str, output: &Output) -> Result<Option<u8>, Error> {
    let table = |status: &JobStatus| jobs_table(core::slice::from_ref(status), output);
    wait_and_show(client, job, output, |status| output.item(status, || table(status))).await
}

async fn wait_and_show(
    client: &Client,
    job: &str,
    output: &Output,
    show: impl FnOnce(&JobStatus) -> Result<(), Error>,
) -> Result<Option<u8>, Error> {
    let Some(status) = until_end(client, job, output).await? else { return Ok(None) };
    show(&status)?;
    report_cache(client, &status, output).await;
    let least = verdicts::warn_of_job(client, &status, output).await;
    conclude(client, &status, output).await.map(|own| Some(own.max(least)))
}
