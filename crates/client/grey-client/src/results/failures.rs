//! The errors of failed tasks, and the next step after them.

use grey_api::{Client, StreamName, TaskStatus, calls};

use super::junit::end_of;
use crate::error::Error;
use crate::items::shown_task;
use crate::outcome::outcome;
use crate::{Reporter, harmless};

/// The most tasks whose errors are reported, and the most lines of each.
pub const MAX_ERRORS: usize = 3;
const MAX_LINES: usize = 10;

/// Reports the item of a failed task, and the last lines of its stderr, or else of its stdout.
pub async fn report_error(client: &Client, task: &TaskStatus, reporter: &dyn Reporter) {
    let Some(result) = task.last_result() else {
        return reporter.note(&format!("{} lost its worker too often", shown_task(task)));
    };
    let mut text = format!("{} {}", shown_task(task), outcome(result));
    if !result.message.is_empty() {
        text += &format!(": {}", harmless(&result.message));
    }
    let stream = if result.stderr.size_bytes > 0 { StreamName::Stderr } else { StreamName::Stdout };
    // An unreadable log must not keep the command from fetching the results.
    let end = end_of(client, task, stream).await.unwrap_or_else(|error| error.message);
    let lines = Vec::from_iter(end.trim_end().lines().rev().take(MAX_LINES));
    if !lines.is_empty() {
        text += &format!("; the end of its {stream}:");
    }
    for line in lines.into_iter().rev() {
        // A progress bar redraws its line.
        let line = line.rsplit('\r').next().unwrap_or_default();
        text += &format!("\n  {}", harmless(&without_colours(line).replace('\t', "    ")));
    }
    reporter.note(&text);
}

fn without_colours(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let first = parts.next().into_iter();
    first
        .chain(parts.filter_map(|part| Some(part.split_once(|end: char| end.is_ascii_alphabetic())?.1)))
        .collect()
}

/// The next step after the job of a task file has not succeeded. A rerun helps only if the cause lies outside of the files.
pub async fn next_step(client: &Client, job: &str) -> Result<String, Error> {
    let state =
        if client.call(calls::get_job(job)).await?.counts.failed > 0 { "failed" } else { "cancelled" };
    let first = client.call(calls::list_job_tasks(job).limit(1).state(state)).await?.tasks.pop();
    let result = first.as_ref().and_then(TaskStatus::last_result).filter(|_| state == "failed");
    let list = format!("grey task list --job {job} --state {state}");
    let with_more = |flag: &str| {
        format!("give them more with `grey job rerun {job} {flag}`; `{list}` lists all failures")
    };
    let change = match result.map(|result| (result.outcome.as_str(), &result.task)) {
        None | Some(("infrastructure" | "interrupted", _)) => {
            return Ok(format!("{list}; grey job rerun {job}"));
        }
        Some(("timed_out", _)) => return Ok(with_more("--timeout TIME")),
        Some(("out_of_memory", _)) => return Ok(with_more("--memory SIZE")),
        Some(("output_limit", _)) => return Ok(with_more("--output-limit SIZE")),
        Some(("exited" | "signaled", task)) => format!("read `grey logs {task}`, fix the cause"),
        Some(_) => "fix the cause".to_owned(),
    };
    Ok(format!("{change}, and submit the file again; `{list}` lists all failures"))
}
