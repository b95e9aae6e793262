//! Searches the successful results of a job, so that its client need not list all tasks.

use std::time::{Duration, Instant};

use grey_api::Problem;
use grey_core::{JobId, TaskId, TaskSpec};
use grey_node::memory::read_history;

use crate::history::reports::{Attempt, Results};
use crate::node::Node;
use crate::views::{groups, job};

/// The most tasks of an array that are read if the whole job was cached. Such a job costs little else.
const MAX_HITS_READ: usize = 1_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Shows `visit` the successful attempts of the tasks for which `is_wanted` holds, in the order of the tasks. Returns
/// what it has found, and whether the time ran out before the last task.
pub async fn search<Found: Default + Send + 'static>(
    node: &Node,
    id: JobId,
    is_wanted: fn(&TaskSpec) -> bool,
    visit: fn(&mut Found, TaskId, &TaskSpec, &Attempt),
) -> Result<(Found, bool), Problem> {
    let status = job(&node.stored, id).await?;
    let (_, groups) = groups(&node.stored, id).await?;
    let most = if status.cached == Some(status.tasks.into()) { MAX_HITS_READ } else { usize::MAX };
    let mut results = Results::new(node.stored.records.clone());
    read_history(move || {
        let (mut found, begun) = (Found::default(), Instant::now());
        for (tasks, spec) in groups.iter().filter(|(_, spec)| is_wanted(spec)) {
            for task in tasks.tasks().take(most) {
                if begun.elapsed() > SEARCH_TIMEOUT {
                    return Ok((found, true));
                }
                if let Some(attempt) = results.success(task)? {
                    visit(&mut found, task, spec, &attempt);
                }
            }
        }
        Ok((found, false))
    })
    .await?
}
