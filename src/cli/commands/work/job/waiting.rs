//! Waits for a job, says why it makes no progress, and how it has finished.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_api::{Client, ClientError, JobStatus, TaskStatus, calls};
use grey_client::connection::retry::await_cluster;
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED};
use grey_client::outcome::outcome;
use grey_client::results::cache::report_cache;
use grey_client::results::failures::{MAX_ERRORS, report_error};
use grey_client::results::messages::warn_of_results;
use grey_client::results::task_results::task_page;
use grey_client::system::interrupts;
use grey_client::{Reporter, harmless};

use super::super::verification::verdicts;
use crate::cli::output::Output;
use crate::cli::output::job_progress::JobBars;
use crate::cli::output::jobs::{STOPPING, is_stopping, jobs_table};

/// Time until `job wait` says why nothing runs, in milliseconds.
const SILENT_MS: u64 = 2_000;
/// How often `wait` looks whether cancelled tasks have stopped.
const STOPPING_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of failed tasks to read for the causes of a failure.
const MAX_FAILURES: u64 = 10_000;
const CAUSES_SHOWN: usize = 8;

/// Why no task of a job runs, if all that are left wait.
pub async fn waiting_reason(client: &Client, job: &JobStatus) -> Result<Option<String>, ClientError> {
    if job.ended || job.counts.running > 0 {
        return Ok(None);
    }
    if is_stopping(job) {
        return Ok(Some(STOPPING.to_owned()));
    }
    let list = client.call(job.next_task()).await?;
    Ok(list.tasks.into_iter().find_map(|task| task.reason).map(|reason| harmless(&reason)))
}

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
    let mut interrupts = interrupts()?;
    // On a terminal, poll every 500 ms to update the progress.
    let (mut wait_ms, later_ms) = if output.shows_progress() { (500, 500) } else { (SILENT_MS, 30_000) };
    let (begun, mut bars, mut said) = (Instant::now(), JobBars::default(), None);
    let mut tries = 0;
    let continues = || format!("{job} continues: `grey job wait {job}`, `grey job cancel {job}`");
    let status: JobStatus = loop {
        let looked = async {
            let status = client.call(calls::get_job(job).wait_ms(wait_ms)).await?;
            let is_due = begun.elapsed().as_millis() >= SILENT_MS.into();
            let reason = if is_due { waiting_reason(client, &status).await? } else { None };
            bars.refresh(client, &status, output).await;
            Ok::<_, ClientError>((status, reason))
        };
        tokio::select! {
            looked = looked => {
                let (status, reason) = match looked {
                    Ok(found) => found,
                    // The next leader, or the restarted local cluster, knows the job.
                    Err(error) => {
                        // A refusal, such as `not_found`, does not tell that the job continues.
                        let is_outage = error.problem().is_none_or(|problem| problem.status >= 429);
                        let retried = await_cluster(client, &mut tries, error, output).await;
                        if retried.is_err() && is_outage {
                            output.note(&continues());
                        }
                        retried?;
                        continue;
                    }
                };
                tries = 0;
                if status.ended && status.ended_at_ms.is_some() {
                    break status;
                }
                if status.ended {
                    // Older servers do not wait until cancelled tasks have stopped. Their last output is missing until
                    // then.
                    tokio::time::sleep(STOPPING_INTERVAL).await;
                    continue;
                }
                wait_ms = later_ms;
                if output.shows_progress() {
                    bars.draw(&status, reason.as_deref(), output);
                } else if let Some(reason) = reason.filter(|reason| said.as_ref() != Some(reason)) {
                    output.note(&format!("{job} waits: {reason}"));
                    said = Some(reason);
                }
            }
            _ = interrupts.recv() => {
                output.progress("");
                output.note(&continues());
                return Ok(None);
            }
        }
    };
    output.progress("");
    show(&status)?;
    report_cache(client, &status, output).await;
    verdicts::warn_of_job(client, &status, output).await;
    if status.counts.failed > 0 {
        for task in causes(client, job, status.counts.failed, output).await? {
            report_error(client, &task, output).await;
        }
    } else if status.counts.cancelled > status.spare_tasks() {
        let cancelled = calls::list_job_tasks(job).limit(1).state("cancelled");
        let first = client.call(cancelled).await?.tasks.into_iter().next();
        if let Some((task, reason)) = first.and_then(|task| Some((task.id, task.reason?))) {
            output.note(&format!(
                "{} cancelled, first {task}: {}",
                status.counts.cancelled,
                harmless(&reason)
            ));
        }
    }
    Ok(Some(if status.counts.completed + status.spare_tasks() == u64::from(status.tasks) {
        0
    } else {
        ANSWER_IS_NO
    }))
}

/// Prints the causes of failed tasks, the most frequent first. Returns a few of the tasks, of different causes if possible.
pub async fn causes(
    client: &Client,
    job: &str,
    failed: u64,
    output: &Output,
) -> Result<Vec<TaskStatus>, Error> {
    let mut examples = Vec::new();
    let mut causes: BTreeMap<String, (u64, String)> = BTreeMap::new();
    let (mut from, mut read) = (None, 0);
    while read < MAX_FAILURES {
        let list = client.call(task_page(job, Some("failed"), from.as_deref())).await?;
        for task in list.tasks {
            let cause = task.last_result().map_or_else(|| "lost its worker too often".to_owned(), outcome);
            let (count, _) = causes.entry(cause).or_insert((0, task.id.clone()));
            *count += 1;
            examples.extend((*count <= MAX_ERRORS as u64).then_some((*count, task)));
            read += 1;
        }
        match list.next {
            Some(next) => from = Some(next),
            None => break,
        }
    }
    let mut causes: Vec<(String, (u64, String))> = causes.into_iter().collect();
    causes.sort_by_key(|(_, (count, _))| core::cmp::Reverse(*count));
    let mut others = failed;
    for (cause, (count, first)) in causes.iter().take(CAUSES_SHOWN) {
        output.note(&format!("{count} failed: {cause}, first {first}"));
        others = others.saturating_sub(*count);
    }
    if others > 0 && read >= MAX_FAILURES {
        output.note(&format!("these are of the first {read} of {failed} failures; `grey job result {job} --state failed` lists all"));
    } else if others > 0 {
        output.note(&format!("{others} more failed; `grey job result {job} --state failed` lists all"));
    }
    examples.sort_by_key(|(rank, _)| *rank);
    Ok(examples.into_iter().take(MAX_ERRORS).map(|(_, task)| task).collect())
}
