//! The attempts of a task on a common scale of time.

use grey_api::{JobStatus, StoppedAttempt, TaskResult, TaskStatus, calls};

use crate::failures::outcome;
use crate::session::{Failure, Session};
use crate::tasks::cancelled_by;
use crate::text::{Moment, duration, now_ms, size};

/// The most attempts that a page shows, latest first.
const MAX_ATTEMPTS: u32 = 20;
const LENGTH: u64 = 1_000;
const MIN_LENGTH: u64 = 6;

/// An attempt of a task.
pub(crate) struct AttemptRow {
    pub(crate) number: u32,
    pub(crate) icon: &'static str,
    pub(crate) outcome: String,
    pub(crate) message: String,
    pub(crate) started: Option<Moment>,
    pub(crate) took: String,
    pub(crate) memory: String,
    /// The name of the worker, or the first digits of its identity if it has left the cluster.
    pub(crate) worker: String,
    /// Its place on the scale of the timeline.
    pub(crate) start: u64,
    pub(crate) length: u64,
}

/// The attempts of a task, earliest first.
pub(crate) struct Timeline {
    pub(crate) rows: Vec<AttemptRow>,
    /// The time from the submission to the first attempt.
    pub(crate) waited: Option<String>,
    /// The number of earlier attempts that are not shown.
    pub(crate) earlier: u32,
}

/// The place of a period on a scale that begins at `from_ms`.
fn place(from_ms: u64, until_ms: u64, start_ms: u64, length_ms: u64) -> (u64, u64) {
    let all = u128::from(until_ms.saturating_sub(from_ms).max(1));
    let on_scale =
        |time_ms: u64| u64::try_from(u128::from(time_ms) * u128::from(LENGTH) / all).unwrap_or(LENGTH);
    let start = on_scale(start_ms.saturating_sub(from_ms)).min(LENGTH - MIN_LENGTH);
    (start, on_scale(length_ms).clamp(MIN_LENGTH, LENGTH - start))
}

/// `state` is that of the task, if this is its latest attempt.
fn row(number: u32, result: Option<&TaskResult>, state: Option<&str>) -> AttemptRow {
    let Some(result) = result else {
        let (icon, outcome) = match state {
            Some("running") => ("run", "In progress"),
            Some("assigned") => ("wait", "Assigned to a worker"),
            _ => ("off", "No result: it did not start, was cancelled, or lost its worker"),
        };
        let (outcome, message, took) = (outcome.to_owned(), String::new(), String::new());
        let (memory, worker) = (String::new(), String::new());
        return AttemptRow {
            number,
            icon,
            outcome,
            message,
            started: None,
            took,
            memory,
            worker,
            start: 0,
            length: 0,
        };
    };
    let is_success = result.outcome == "exited" && result.exit_code == 0;
    AttemptRow {
        number,
        icon: if is_success { "ok" } else { "bad" },
        outcome: if is_success { "Succeeded".to_owned() } else { outcome(result) },
        message: result.message.clone(),
        started: Some(Moment::new(result.started_at_ms)),
        took: duration(result.duration_us / 1_000),
        memory: crate::gpus::beside_memory(Some(result), result.gpu.as_deref()),
        worker: result.node.clone().unwrap_or_else(|| result.worker.chars().take(12).collect()),
        start: 0,
        length: 0,
    }
}

/// Says who has stopped the latest attempt of a cancelled task, and how far it had got.
fn note_cancel(row: &mut AttemptRow, task: &TaskStatus) {
    row.icon = "off";
    row.outcome = match cancelled_by(task) {
        Some(person) => format!("Cancelled by {person}"),
        None => "Cancelled".to_owned(),
    };
    if let Some(stopped) = stopped(task) {
        row.started = Some(Moment::new(stopped.started_at_ms));
        row.took = duration(stopped.duration_us / 1_000);
        row.memory = size(stopped.peak_memory_bytes);
        row.worker = stopped.node.clone().unwrap_or_default();
    }
}

fn stopped(task: &TaskStatus) -> Option<&StoppedAttempt> {
    task.cancellation.as_ref()?.stopped.as_ref()
}

impl Timeline {
    /// Reads the results of a task's attempts.
    pub(crate) async fn of(
        session: &Session,
        task: &TaskStatus,
        job: &JobStatus,
    ) -> Result<Timeline, Failure> {
        let first = task.attempt.saturating_sub(MAX_ATTEMPTS - 1).max(1);
        let mut results = Vec::new();
        for number in first..=task.attempt {
            let known = task.result.as_ref().filter(|result| result.attempt == number).cloned();
            let result = match known {
                Some(result) => Some(result),
                // An attempt without a result is no error.
                None => session.call(calls::get_task_result(&task.id).attempt(number)).await.ok(),
            };
            results.push((number, result));
        }
        Ok(Timeline::new(task, job.created_at_ms, now_ms(), &results))
    }

    fn new(
        task: &TaskStatus,
        created_ms: u64,
        now_ms: u64,
        results: &[(u32, Option<TaskResult>)],
    ) -> Timeline {
        let end = |result: &TaskResult| result.started_at_ms + result.duration_us / 1_000;
        let found = || results.iter().filter_map(|(_, result)| result.as_ref());
        let stopped_ms = stopped(task).map(|stopped| stopped.started_at_ms + stopped.duration_us / 1_000);
        let until_ms =
            if task.ended() { found().map(end).chain(stopped_ms).max().unwrap_or(now_ms) } else { now_ms };
        let rows = results.iter().map(|(number, result)| {
            let state = (*number == task.attempt).then_some(task.state.as_str());
            let mut row = row(*number, result.as_ref(), state);
            if matches!(state, Some("assigned" | "running")) && result.is_none() {
                row.worker = task.node.clone().unwrap_or_default();
                if let Some(running_ms) = task.running_ms {
                    let started_ms = now_ms.saturating_sub(running_ms);
                    row.started = Some(Moment::new(started_ms));
                    (row.start, row.length) = place(created_ms, until_ms, started_ms, running_ms);
                }
            }
            // An attempt with another outcome had finished before its task was cancelled.
            if state == Some("cancelled")
                && result.as_ref().is_none_or(|result| result.outcome == "cancelled")
            {
                note_cancel(&mut row, task);
                if let Some(stopped) = stopped(task) {
                    (row.start, row.length) =
                        place(created_ms, until_ms, stopped.started_at_ms, stopped.duration_us / 1_000);
                }
            }
            if let Some(result) = result {
                let length_ms = result.duration_us / 1_000;
                (row.start, row.length) = place(created_ms, until_ms, result.started_at_ms, length_ms);
            }
            row
        });
        let first =
            results.first().filter(|(number, _)| *number == 1).and_then(|(_, result)| result.as_ref());
        let waited = first.map(|result| duration(result.started_at_ms.saturating_sub(created_ms)));
        Timeline {
            rows: rows.collect(),
            waited,
            earlier: results.first().map_or(0, |(number, _)| number - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_stands_at_its_time_and_is_always_visible() {
        assert_eq!(place(1_000, 2_000, 1_500, 250), (500, 250));
        assert_eq!(place(1_000, 2_000, 1_000, 0), (0, MIN_LENGTH));
        // Clocks of workers can differ from the server's.
        for (start_ms, length_ms) in [(0, 10), (9_000, 10), (1_999, 5_000)] {
            let (start, length) = place(1_000, 2_000, start_ms, length_ms);
            assert!(start + length <= LENGTH && length >= MIN_LENGTH, "{start_ms}: {start} {length}");
        }
    }

    #[test]
    fn only_the_attempt_of_a_running_task_is_in_progress() {
        let icons = ["running", "assigned", "pending"].map(|state| row(1, None, Some(state)).icon);
        assert_eq!(icons, ["run", "wait", "off"]);
    }
}
