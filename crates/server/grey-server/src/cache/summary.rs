//! Finds the results of a job that were not cached.

use grey_api::{JobCache, Problem};
use grey_core::{JobId, SandboxLevel, TaskId, TaskSpec};

use crate::history::reports::Attempt;
use crate::node::Node;
use crate::views::successes;

const MAX_REASONS: usize = 3;

pub async fn summary(node: &Node, job: JobId) -> Result<JobCache, Problem> {
    let (found, is_partial) = successes::search(node, job, |spec| spec.options.cache.is_some(), add).await?;
    Ok(JobCache { is_partial, ..found })
}

fn add(found: &mut JobCache, task: TaskId, spec: &TaskSpec, attempt: &Attempt) {
    let Some(result) = attempt.result() else { return };
    let is_unwatched =
        spec.is_watched() && result.added.reads.is_none() && result.sandbox != SandboxLevel::Full;
    // A task that is not watched takes a result whatever it has read.
    match attempt.not_cached().filter(|_| spec.is_watched() || attempt.entered() == Some(true)) {
        Some(reason) => {
            found.not_cached += 1;
            if found.reasons.len() < MAX_REASONS && found.reasons.values().all(|known| known != reason) {
                found.reasons.insert(task.to_string(), reason.to_owned());
            }
        }
        None if attempt.origin().is_some() && is_unwatched => {
            found.unwatched_hit.get_or_insert_with(|| task.to_string());
        }
        _ => {}
    }
}
