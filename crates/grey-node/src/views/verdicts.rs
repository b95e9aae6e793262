//! Verifications of tasks and their verdicts, as the API shows them.

use grey_api::{Problem, TaskVerification, VerdictCounts, VerifiedResult};
use grey_core::{ComparedResult, JobId, TaskId, Verification};

use crate::node::Node;

/// A verification as the API shows it.
fn shown(node: &Node, task: TaskId, row: &Verification) -> TaskVerification {
    let result = |result: &ComparedResult| VerifiedResult {
        task: result.task.to_string(),
        attempt: result.epoch.0,
        worker: result.node.to_string(),
        node: node.worker_name(&result.node),
        outcome: result.outcome.class().to_owned(),
        exit_code: result.outcome.exit_code(),
        result_hash: result.result_hash.to_string(),
    };
    TaskVerification {
        task: task.to_string(),
        workers: row.reexecutions.into(),
        verdict: row.verdict.map(|verdict| verdict.name().to_owned()),
        reason: Some(row.reason.clone()).filter(|reason| !reason.is_empty()),
        job: row.started.map(|job| job.to_string()),
        results: [&row.first].into_iter().chain(&row.results).map(result).collect(),
    }
}

/// The verification of a task, if there is one.
pub(crate) async fn of_task(node: &Node, task: TaskId) -> Result<Option<TaskVerification>, Problem> {
    let read = move |replica: &grey_replica::Replica| replica.state().verification(task).cloned();
    Ok(node.control.read_linearizable(read).await?.map(|verification| shown(node, task, &verification)))
}

/// The verified tasks of a job by verdict, if there are any.
pub(crate) async fn of_job(node: &Node, job: JobId) -> Result<Option<VerdictCounts>, Problem> {
    let verdicts = node.control.read_linearizable(move |replica| replica.state().verdicts_of(job)).await?;
    Ok(verdicts.map(|verdicts| VerdictCounts {
        pending: verdicts.pending,
        reproduced: verdicts.reproduced,
        not_reproducible: verdicts.not_reproducible,
        inconclusive: verdicts.inconclusive,
    }))
}
