//! Waits for a job, says why it makes no progress, and how it has finished.

use std::collections::BTreeMap;
use std::time::Instant;

use grey_api::{Client, ClientError, JobStatus, TaskStatus, calls};

use super::SILENT_MS;
use super::bars::JobBars;
use crate::connection::retry::await_cluster;
use crate::error::{ANSWER_IS_NO, Error};
use crate::outcome::{STOPPING, is_stopping, outcome};
use crate::results::failures::{MAX_ERRORS, report_error};
use crate::results::task_results::task_page;
use crate::system::interrupts;
use crate::{Reporter, harmless};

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

/// Waits until a job has ended, with its progress. The result is `None` after an interrupt, which leaves the job alone.
pub async fn until_end(
    client: &Client,
    job: &str,
    reporter: &dyn Reporter,
) -> Result<Option<JobStatus>, Error> {
    let mut interrupts = interrupts()?;
    tokio::select! {
        status = with_progress(client, job, reporter) => status.map(Some),
        _ = interrupts.recv() => {
            reporter.progress("");
            reporter.note(&continues(job));
            Ok(None)
        }
    }
}

fn continues(job: &str) -> String {
    format!("{job} continues: `grey job wait {job}`, `grey job cancel {job}`")
}

/// The same for a command that handles signals itself.
pub async fn with_progress(client: &Client, job: &str, reporter: &dyn Reporter) -> Result<JobStatus, Error> {
    // On a terminal, poll every 500 ms to update the progress.
    let mut wait_ms = if reporter.shows_progress() { 500 } else { SILENT_MS };
    let later_ms = if reporter.shows_progress() { 500 } else { 30_000 };
    let begun = Instant::now();
    let mut bars = JobBars::default();
    let mut said = None;
    let mut tries = 0;
    loop {
        let looked = async {
            let status = client.call(calls::get_job(job).wait_ms(wait_ms)).await?;
            let is_due = begun.elapsed().as_millis() >= SILENT_MS.into();
            let reason = if is_due { waiting_reason(client, &status).await? } else { None };
            bars.refresh(client, &status, reporter).await;
            Ok::<_, ClientError>((status, reason))
        };
        let (status, reason) = match looked.await {
            Ok(found) => found,
            // The next leader, or the restarted local cluster, knows the job.
            Err(error) => {
                // A refusal, such as `not_found`, does not tell that the job continues.
                let is_outage = error.problem().is_none_or(|problem| problem.status >= 429);
                let retried = await_cluster(client, &mut tries, error, reporter).await;
                if retried.is_err() && is_outage {
                    reporter.note(&continues(job));
                }
                retried?;
                continue;
            }
        };
        tries = 0;
        if status.ended {
            reporter.progress("");
            return Ok(status);
        }
        wait_ms = later_ms;
        if reporter.shows_progress() {
            bars.draw(&status, reason.as_deref(), reporter);
        } else if let Some(reason) = reason.filter(|reason| said.as_ref() != Some(reason)) {
            reporter.note(&format!("{job} waits: {reason}"));
            said = Some(reason);
        }
    }
}

/// Says why tasks of a finished job have failed or were cancelled, and returns the exit status.
pub async fn conclude(client: &Client, status: &JobStatus, reporter: &dyn Reporter) -> Result<u8, Error> {
    let job = &status.id;
    if status.counts.failed > 0 {
        for task in causes(client, job, status.counts.failed, reporter).await? {
            report_error(client, &task, reporter).await;
        }
    } else if status.counts.cancelled > status.spare_tasks() {
        let cancelled = calls::list_job_tasks(job).limit(1).state("cancelled");
        let first = client.call(cancelled).await?.tasks.into_iter().next();
        if let Some((task, reason)) = first.and_then(|task| Some((task.id, task.reason?))) {
            reporter.note(&format!(
                "{} cancelled, first {task}: {}",
                status.counts.cancelled,
                harmless(&reason)
            ));
        }
    }
    Ok(if status.counts.completed + status.spare_tasks() == u64::from(status.tasks) {
        0
    } else {
        ANSWER_IS_NO
    })
}

/// Reports the causes of failed tasks, the most frequent first. Returns a few of the tasks, of different causes if possible.
pub async fn causes(
    client: &Client,
    job: &str,
    failed: u64,
    reporter: &dyn Reporter,
) -> Result<Vec<TaskStatus>, Error> {
    let mut examples = Vec::new();
    let mut causes: BTreeMap<String, (u64, String)> = BTreeMap::new();
    let mut from = None;
    let mut read = 0;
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
        reporter.note(&format!("{count} failed: {cause}, first {first}"));
        others = others.saturating_sub(*count);
    }
    if others > 0 && read >= MAX_FAILURES {
        reporter.note(&format!("these are of the first {read} of {failed} failures; `grey job result {job} --state failed` lists all"));
    } else if others > 0 {
        reporter.note(&format!("{others} more failed; `grey job result {job} --state failed` lists all"));
    }
    examples.sort_by_key(|(rank, _)| *rank);
    Ok(examples.into_iter().take(MAX_ERRORS).map(|(_, task)| task).collect())
}
