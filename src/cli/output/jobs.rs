//! The state of jobs, in words and as a table.

use grey_api::JobStatus;
use grey_client::outcome::{STOPPING, is_stopping};
use grey_client::{Reporter, harmless, units};

use super::streams::{Output, table};
use super::width::shortened;

/// The most characters of a command in a table that is not wide.
const COMMAND_WIDTH: usize = 40;

fn state(job: &JobStatus) -> &'static str {
    match job {
        job if job.counts.pending + job.counts.assigned + job.counts.running > 0 => "active",
        job if job.counts.failed > 0 => "failed",
        job if job.counts.cancelled > job.spare_tasks() => "cancelled",
        _ => "completed",
    }
}

/// Says why jobs have not ended although their rows show no task that waits or runs.
pub fn note_stopping(jobs: &[JobStatus], output: &Output) {
    let ids: Vec<&str> = jobs.iter().filter(|job| is_stopping(job)).map(|job| job.id.as_str()).collect();
    match ids[..] {
        [] => {}
        [id] => output.note(&format!("{id}: {STOPPING}")),
        [id, ..] => output.note(&format!("{id} and {} more: {STOPPING}", ids.len() - 1)),
    }
}

/// The name of a job or else its command, and the work that its submitter has counted.
pub fn title(job: &JobStatus, wide: bool) -> String {
    let width = if wide || job.command.is_none() { usize::MAX } else { COMMAND_WIDTH };
    let mut title = shortened(job.title().unwrap_or_default(), width);
    if let Some(tally) = &job.tally {
        let (all, failed) = tally.totals();
        title.push_str(&format!(": {all} {}{}", tally.unit, if all == 1 { "" } else { "s" }));
        title.extend((failed > 0).then(|| format!(", {failed} failed")));
    } else if job.labels.get("unit").is_some_and(|unit| unit == "call") {
        title.push_str(&format!(": {} call{}", job.tasks, if job.tasks == 1 { "" } else { "s" }));
    }
    harmless(&title)
}

pub fn jobs_header(wide: bool) -> Vec<&'static str> {
    let mut header =
        vec!["JOB", "STATE", "TASKS", "WAITING", "RUNNING", "COMPLETED", "FAILED", "CANCELLED", "NAME"];
    if wide {
        header.extend(["TENANT", "SUBMITTER", "FIRST", "TOOK", "STORED", "LABELS"]);
    }
    header
}

pub fn jobs_rows(jobs: &[JobStatus], wide: bool) -> Vec<Vec<String>> {
    let row = |job: &JobStatus| {
        let counts = &job.counts;
        let waiting = counts.pending + counts.assigned;
        let mut row = vec![job.id.clone(), state(job).to_owned(), job.tasks.to_string()];
        row.extend(
            [waiting, counts.running, counts.completed, counts.failed, counts.cancelled]
                .map(|n| n.to_string()),
        );
        row.push(title(job, wide));
        if wide {
            let took_ms = job.ended_at_ms.map(|ended_at_ms| ended_at_ms.saturating_sub(job.created_at_ms));
            let labels: Vec<String> =
                job.labels.iter().map(|(key, value)| harmless(&format!("{key}={value}"))).collect();
            row.push(harmless(&job.tenant));
            row.push(harmless(&job.submitter));
            row.push(job.first_task.clone());
            row.push(took_ms.map_or_else(|| "-".to_owned(), |ms| units::shown_time(ms * 1_000)));
            row.push(job.stored_bytes.map_or_else(|| "-".to_owned(), units::shown_size));
            row.push(labels.join(","));
        }
        row
    };
    jobs.iter().map(row).collect()
}

pub fn jobs_table(jobs: &[JobStatus], output: &Output) -> String {
    table(&jobs_header(output.is_wide()), &jobs_rows(jobs, output.is_wide()))
}
