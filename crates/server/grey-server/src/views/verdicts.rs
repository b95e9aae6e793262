//! Verifications of tasks and their verdicts, as the API shows them.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{ErrorCode, Problem, TaskVerification, VerdictCounts, VerifiedResult};
use grey_core::{
    ComparedResult, Epoch, Findings, JobId, OwnedResult, ResultFacts, TaskId, Verdict, VerdictLeaf,
};
use grey_proof::Digest;

use super::{TaskFacts, ended_attempt};
use crate::history::reports::Attempt;
use crate::node::{LiveState, StoredWork};

fn shown(live: &LiveState, task: TaskId, verdict: Option<Verdict>, found: &Findings) -> TaskVerification {
    let result = |(result, owner): &OwnedResult| VerifiedResult {
        task: result.task.to_string(),
        attempt: result.epoch.0,
        worker: result.node.to_string(),
        node: live.worker_name(&result.node),
        owner: owner.clone(),
        outcome: result.outcome.class().to_owned(),
        exit_code: result.outcome.exit_code(),
        result_hash: result.result_hash.to_string(),
    };
    TaskVerification {
        task: task.to_string(),
        workers: found.reexecutions.into(),
        verdict: verdict.map(|verdict| verdict.name().to_owned()),
        reason: Some(found.reason.clone()).filter(|reason| !reason.is_empty()),
        job: found.started.map(|job| job.to_string()),
        results: [&found.first].into_iter().chain(&found.checks).map(result).collect(),
        sampled: found.is_sample,
        outvoted: found.outvoted.map(|node| node.to_string()),
    }
}

/// The owners that these certificates name.
async fn owners(
    stored: &StoredWork,
    certificates: BTreeSet<Digest>,
) -> Result<BTreeMap<Digest, String>, Problem> {
    let read = stored.live.control.read_local(move |replica| {
        let state = replica.state();
        let (kept, archived): (Vec<Digest>, Vec<Digest>) =
            certificates.into_iter().partition(|id| state.certificate(id).is_some());
        let owners = kept.into_iter().filter_map(|id| Some((id, state.owner_of_certificate(&id)?)));
        (owners.collect::<BTreeMap<_, _>>(), archived, state.applied_index())
    });
    let (mut owners, archived, index) = read.await?;
    if !archived.is_empty() {
        stored.live.control.wait_for_history(index).await?;
        stored.live.control.wait_for_missing_history().await?;
    }
    for id in archived {
        let envelope = stored.records.certificate(&id)?.map(|record| record.bytes);
        owners.extend(
            grey_core::certified_tier(envelope.as_deref()).owner().map(|owner| (id, owner.to_owned())),
        );
    }
    Ok(owners)
}

/// The results of tasks in the group of `facts`, as their verifications compare them.
pub(crate) async fn compared(
    stored: &StoredWork,
    facts: &TaskFacts,
    attempts: Vec<(TaskId, Attempt)>,
) -> Result<Vec<(ComparedResult, ResultFacts)>, Problem> {
    let owners =
        owners(stored, attempts.iter().map(|(_, attempt)| attempt.report.certificate).collect()).await?;
    let of_attempt = |(task, attempt): (TaskId, Attempt)| {
        let result = attempt.result()?;
        let first = ComparedResult {
            task,
            epoch: Epoch(attempt.found.epoch),
            node: attempt.report.node,
            outcome: result.outcome,
            result_hash: result.manifest().result_hash().ok()?,
        };
        let facts = ResultFacts {
            group: facts.group.first,
            owner: owners.get(&attempt.report.certificate).cloned(),
            origin: attempt.origin().map(|origin| (origin.job, origin.attempt)),
            is_evidence: facts.spec.is_reproducible() && attempt.entered() != Some(true),
        };
        Some((first, facts))
    };
    let results: Option<Vec<_>> = attempts.into_iter().map(of_attempt).collect();
    results.ok_or_else(|| Problem::new(ErrorCode::Internal, "a report does not contain its attempt"))
}

/// The result of a task that has ended.
pub async fn compared_one(
    stored: &StoredWork,
    facts: &TaskFacts,
    attempt: Attempt,
) -> Result<(ComparedResult, ResultFacts), Problem> {
    let found = compared(stored, facts, vec![(facts.task, attempt)]).await?.pop();
    found.ok_or_else(|| Problem::new(ErrorCode::Internal, "a result got lost"))
}

/// The latest verdict on a task's result. It may come from a cache hit that has taken the result.
fn latest(stored: &StoredWork, task: TaskId) -> Result<Option<VerdictLeaf>, Problem> {
    let is_about_task = |leaf: &VerdictLeaf| {
        let is_origin = leaf.findings.origin.is_some_and(|(_, origin)| origin.task == task);
        leaf.task == task || (is_origin && leaf.verdict == Verdict::NotReproducible)
    };
    Ok(stored.records.verdicts(task)?.into_iter().rfind(is_about_task))
}

/// The verdict that a task's job counts for it.
pub fn counted(stored: &StoredWork, task: TaskId) -> Result<Option<Verdict>, Problem> {
    let own = stored.records.verdicts(task)?.into_iter().rfind(|leaf| leaf.task == task);
    Ok(own.filter(VerdictLeaf::is_counted).map(|leaf| leaf.verdict))
}

/// The open verification of a task, or else its latest one.
pub async fn of_task(stored: &StoredWork, task: TaskId) -> Result<Option<TaskVerification>, Problem> {
    let read = stored
        .live
        .control
        .read_with_history(move |state| (state.verification(task).cloned(), state.is_deferred(task)));
    let (verdict, findings) = match read.await? {
        (Some(row), _) => (row.verdict, row.findings()),
        (None, true) => {
            let (facts, attempt) = ended_attempt(stored, task, None).await?;
            let (first, ResultFacts { owner, origin, .. }) = compared_one(stored, &facts, attempt).await?;
            let (first, reexecutions) = ((first, owner), facts.spec.options.reexecutions.unwrap_or(1));
            let (checks, started, reason, is_sample, outvoted) = Default::default();
            (None, Findings { first, origin, checks, reexecutions, started, reason, is_sample, outvoted })
        }
        (None, false) => match latest(stored, task)? {
            Some(leaf) => (Some(leaf.verdict), leaf.findings),
            None => return Ok(None),
        },
    };
    Ok(Some(shown(&stored.live, task, verdict, &findings)))
}

/// The verified tasks of a job by verdict, if there are any.
pub async fn of_job(live: &LiveState, job: JobId) -> Result<Option<VerdictCounts>, Problem> {
    let verdicts = live.control.read_linearizable(move |replica| replica.state().verdicts_of(job)).await?;
    Ok(verdicts.map(|verdicts| VerdictCounts {
        pending: verdicts.pending,
        reproduced: verdicts.reproduced,
        not_reproducible: verdicts.not_reproducible,
        inconclusive: verdicts.inconclusive,
    }))
}
