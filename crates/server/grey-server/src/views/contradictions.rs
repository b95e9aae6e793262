//! The contradicted results that a job has, or on which it builds. A cache hit shares the fate of the result that it
//! took.

use std::collections::BTreeMap;
use std::time::Instant;

use grey_api::{Contradiction, ContradictionList, Problem, TaskVerification, VerifiedResult};
use grey_core::{JobId, TaskId, TaskRange, Verdict};

use super::jobs::{self, TaskIds};
use super::task_facts::TASKS_READ;
use super::task_filter::SEARCH_TIME;
use super::{upstream, verdicts};
use crate::history::reports::Results;
use crate::node::StoredWork;

fn signer(result: &VerifiedResult) -> String {
    let name = result.node.clone().unwrap_or_else(|| result.worker.chars().take(12).collect());
    match &result.owner {
        Some(owner) => format!("{name} (owner {owner})"),
        None => name,
    }
}

/// The workers that disagree, in words. `None` if this verification has found no difference.
fn disagreement(verification: &TaskVerification) -> Option<String> {
    verification.verdict.as_deref().filter(|verdict| *verdict == Verdict::NotReproducible.name())?;
    let (first, checks) = verification.results.split_first()?;
    let others: Vec<String> =
        checks.iter().filter(|check| check.result_hash != first.result_hash).map(signer).collect();
    if others.is_empty() {
        return None;
    }
    let is_outvoted = |result: &&VerifiedResult| verification.outvoted.as_ref() == Some(&result.worker);
    let vote = match verification.results.iter().find(is_outvoted) {
        Some(result) => format!("{} was outvoted", signer(result)),
        None if checks.len() < verification.workers as usize => "nobody was outvoted so far".to_owned(),
        None => "nobody was outvoted".to_owned(),
    };
    Some(format!("the result of {} was contradicted by {}; {vote}", signer(first), others.join(", ")))
}

async fn described(stored: &StoredWork, task: TaskId, verified: TaskId) -> Result<Contradiction, Problem> {
    let verification = verdicts::of_task(stored, verified).await?;
    let words = verification.as_ref().and_then(disagreement);
    let words = words.unwrap_or_else(|| "the result was contradicted by an earlier re-execution".to_owned());
    let detail =
        if task == verified { words } else { format!("it was a cache hit of {verified}, and {words}") };
    Ok(Contradiction { task: task.to_string(), detail, verification })
}

/// The cache hits among some tasks, each with the task that computed its result.
async fn origins(stored: &StoredWork, tasks: TaskRange) -> Result<BTreeMap<TaskId, TaskId>, Problem> {
    let mut results = Results::new(stored.records.clone());
    let read = grey_node::memory::read_history(move || {
        let mut origins = BTreeMap::new();
        for task in tasks.tasks() {
            origins
                .extend(results.last(task)?.and_then(|attempt| Some((task, attempt.origin()?.attempt.task))));
        }
        Ok(origins)
    });
    read.await?
}

/// The contradicted results among the tasks `from..=last` of a job and of those upstream of it, at most `limit`.
pub async fn page(
    stored: &StoredWork,
    job: JobId,
    (mut from, last): (TaskId, TaskId),
    limit: usize,
) -> Result<ContradictionList, Problem> {
    let (has_hits, (ids, _)) =
        (jobs::job(stored, job).await?.cached.is_some(), TaskIds::of(stored, job).await?);
    let first_own = ids.starting_at(TaskId(0)).next().map_or(from, |own| own.first);
    // Reading other jobs and the origins of hits takes long, and most clusters have no contradiction at all.
    let has_any = stored.live.control.read_local(|replica| replica.state().has_contradictions()).await?;
    let earlier = if has_any && from < first_own {
        upstream::of_job(stored, job, first_own).await?
    } else {
        Vec::new()
    };
    let reads_origins = has_any && (has_hits || !earlier.is_empty());
    let ids = ids.after(earlier);
    let most = if reads_origins { TASKS_READ as u64 } else { u64::MAX };
    let part_at = |from| {
        let left = ids.starting_at(from).next()?;
        let end = left.end().0.min(last.0.saturating_add(1)).min(left.first.0.saturating_add(most));
        TaskRange::between(left.first, TaskId(end))
    };
    let (begun, mut contradictions) = (Instant::now(), Vec::new());
    while let Some(part) = part_at(from) {
        let mut found = if reads_origins { origins(stored, part).await? } else { BTreeMap::new() };
        let found = stored.live.control.read_with_history(move |state| {
            found.retain(|_, origin| state.is_contradicted(*origin));
            found.extend(state.contradicted_among(part).take(limit + 1).map(|task| (task, task)));
            found
        });
        for (task, verified) in found.await? {
            if contradictions.len() >= limit {
                return Ok(ContradictionList { contradictions, next: Some(task.to_string()) });
            }
            let mut contradiction = described(stored, task, verified).await?;
            if task < first_own {
                contradiction.detail = format!("{job} builds on its files, but {}", contradiction.detail);
            }
            contradictions.push(contradiction);
        }
        from = part.end();
        if begun.elapsed() >= SEARCH_TIME {
            break;
        }
    }
    Ok(ContradictionList { contradictions, next: part_at(from).map(|part| part.first.to_string()) })
}
