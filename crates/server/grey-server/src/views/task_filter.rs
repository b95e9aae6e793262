//! Finds the tasks of a job that are in one state. One failure among 100,000 tasks is found without an answer for each.

use std::time::{Duration, Instant};

use grey_api::Problem;
use grey_core::{JobId, TaskId, TaskRange};

use super::task_facts::{self, TaskFacts};
use super::{jobs, results};
use crate::history::reports::LastReport;
use crate::node::StoredWork;
use crate::problems::unreadable;

/// The most tasks that are checked at once. The control thread does nothing else meanwhile.
const MAX_TASKS_READ: u32 = 2_500;
/// How long one request searches. The next page continues.
pub const SEARCH_TIME: Duration = Duration::from_millis(500);

/// Tasks of a job from `from` on that are in a state, at most `limit`, and where the next page begins.
pub async fn page(
    stored: &StoredWork,
    job: JobId,
    from: TaskId,
    limit: usize,
    state: &'static str,
) -> Result<(Vec<TaskFacts>, Option<TaskId>), Problem> {
    let (ids, counts) = jobs::TaskIds::of(stored, job).await?;
    if ["pending", "assigned", "running"].contains(&state) {
        return task_facts::unfinished_of_job(&stored.live, job, from, limit, state).await;
    }
    let (begun, mut found) = (Instant::now(), Vec::new());
    let is_empty = match state {
        "failed" => counts.failed == 0,
        "completed" => counts.completed == 0,
        _ => counts.cancelled == 0,
    };
    // While tasks run, the counts may be behind their states.
    if counts.live() == 0 && is_empty {
        return Ok((found, None));
    }
    // In an ended job whose other tasks have all succeeded, each candidate has the state.
    let others = match state {
        "failed" => counts.cancelled,
        "cancelled" => counts.failed,
        _ => counts.failed + counts.cancelled,
    };
    let (is_sure, mut reports) = (counts.live() == 0 && others == 0, LastReport::default());
    let mut next = from;
    while let Some(left) = ids.starting_at(next).next() {
        let part = TaskRange { count: left.count.min(MAX_TASKS_READ), ..left };
        let wanted = candidates(stored, part, state).await?;
        for facts in task_facts::facts_of_tasks(stored, job, wanted).await? {
            let is_wanted = match facts.live_state() {
                Some(live) => live == state,
                None if facts.spec.job_facts().was_empty => state == "completed",
                None => is_sure || results::task_status(stored, &facts, &mut reports)?.state == state,
            };
            if !is_wanted {
                continue;
            }
            if found.len() >= limit {
                return Ok((found, Some(facts.task)));
            }
            found.push(facts);
        }
        next = part.end();
        if begun.elapsed() >= SEARCH_TIME && ids.starting_at(next).next().is_some() {
            return Ok((found, Some(next)));
        }
    }
    Ok((found, None))
}

/// A range in parts that are checked at once.
fn parts(tasks: TaskRange) -> impl Iterator<Item = TaskRange> {
    (0..tasks.count).step_by(MAX_TASKS_READ as usize).map(move |skipped| TaskRange {
        first: TaskId(tasks.first.0.saturating_add(skipped.into())),
        count: (tasks.count - skipped).min(MAX_TASKS_READ),
    })
}

/// The number of tasks in a range that have not succeeded; `None` if the deadline comes first.
pub async fn count_without_success(
    stored: &StoredWork,
    tasks: TaskRange,
    deadline: Instant,
) -> Result<Option<u64>, Problem> {
    let mut count = 0;
    for part in parts(tasks) {
        if Instant::now() >= deadline {
            return Ok(None);
        }
        count += candidates(stored, part, "failed").await?.len() as u64;
    }
    Ok(Some(count))
}

/// The number of failed tasks in a range of a job, which is known to be at most `most`; `None` if the deadline comes
/// first.
pub async fn count_failed(
    stored: &StoredWork,
    job: JobId,
    tasks: TaskRange,
    most: u64,
    deadline: Instant,
) -> Result<Option<u64>, Problem> {
    let mut count = 0;
    let mut reports = LastReport::default();
    for part in parts(tasks) {
        if count >= most {
            break;
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        let wanted = candidates(stored, part, "failed").await?;
        for facts in task_facts::facts_of_tasks(stored, job, wanted).await? {
            let has_ended = facts.live_state().is_none();
            if count < most
                && has_ended
                && results::task_status(stored, &facts, &mut reports)?.state == "failed"
            {
                count += 1;
            }
        }
    }
    Ok(Some(count))
}

/// Leaves out the tasks that have succeeded, if the state is that of others.
pub async fn candidates(stored: &StoredWork, part: TaskRange, state: &str) -> Result<Vec<TaskId>, Problem> {
    if !["failed", "cancelled"].contains(&state) {
        return Ok(part.tasks().collect());
    }
    let records = stored.records.clone();
    let successes = grey_node::memory::read_history(move || records.successes(part)).await?;
    let successes = successes.map_err(|error| unreadable(&error))?;
    Ok(part.tasks().zip(successes).filter(|(_, succeeded)| !succeeded).map(|(task, _)| task).collect())
}
