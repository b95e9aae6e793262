//! Finds the results of a job that were not cached, so that its client need not list all tasks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_api::{JobCache, Problem};
use grey_core::{JobId, SandboxLevel};

use crate::history::reports::Results;
use crate::node::Node;
use crate::provenance::on_thread;
use crate::views;

const MAX_REASONS: usize = 3;
/// The most tasks of an array that are read if the whole job was cached. Such a job costs little else.
const MAX_HITS_READ: usize = 1_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn summary(node: &Arc<Node>, job: JobId) -> Result<JobCache, Problem> {
    let (status, (_, groups)) = (views::job(node, job).await?, views::groups(node, job).await?);
    let most = if status.cached == Some(status.tasks.into()) { MAX_HITS_READ } else { usize::MAX };
    on_thread(node, move |node| {
        let (mut found, mut results, begun) =
            (JobCache::default(), Results::new(node.records.clone()), Instant::now());
        let cached = groups.iter().filter(|(_, spec)| spec.options.cache.is_some());
        for (task, spec) in
            cached.flat_map(|(tasks, spec)| tasks.tasks().take(most).map(move |task| (task, spec)))
        {
            if begun.elapsed() > SEARCH_TIMEOUT {
                return Ok(JobCache { is_partial: true, ..found });
            }
            let Some(attempt) = results.success(task)? else { continue };
            let Some(result) = attempt.result() else { continue };
            let is_unwatched =
                spec.is_watched() && result.added.reads.is_none() && result.sandbox != SandboxLevel::Full;
            // A task that is not watched takes a result whatever it has read.
            match attempt.not_cached().filter(|_| spec.is_watched() || attempt.entered() == Some(true)) {
                Some(reason) => {
                    found.not_cached += 1;
                    if found.reasons.len() < MAX_REASONS
                        && found.reasons.values().all(|known| known != reason)
                    {
                        found.reasons.insert(task.to_string(), reason.to_owned());
                    }
                }
                None if attempt.origin().is_some() && is_unwatched => {
                    found.unwatched_hit.get_or_insert_with(|| task.to_string());
                }
                _ => {}
            }
        }
        Ok(found)
    })
    .await
}
