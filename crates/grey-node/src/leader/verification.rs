//! Starts the re-executions of requested verifications while this server leads.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

use grey_api::{ErrorCode, Problem};
use grey_core::{
    AbandonVerification, Command, Flow, GroupSubmission, StartVerification, Submit, TaskId, TaskRange,
    TenantId, limits,
};

use crate::accounting::VERIFIES_LABEL;
use crate::auth::Scope;
use crate::clock::wall_ms;
use crate::node::Node;
use crate::submission::{flow, propose_as, rerun_spec, trace_job};
use crate::views;

/// Time between two searches for requested verifications.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Requested verifications that are read at once.
const PAGE: usize = 256;
/// The pause after a tenant's quota or rate refused a re-execution.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The name of the job that runs a task again.
pub(crate) fn reexecution_name(task: TaskId) -> String {
    format!("verify {task}")
}

/// Starts requested re-executions while this server leads, until the node ends.
pub(crate) async fn start_requested(node: Weak<Node>) {
    let mut from = TaskId(0);
    let mut refused: BTreeMap<TenantId, Instant> = BTreeMap::new();
    loop {
        if from == TaskId(0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let Some(node) = node.upgrade() else { return };
        if !node.leads() {
            from = TaskId(0);
            continue;
        }
        let read = move |replica: &grey_replica::Replica| {
            let requested = replica.state().requested_verifications();
            let requested = requested.filter(|(task, ..)| *task >= from).take(PAGE);
            requested
                .map(|(task, request, row)| (task, request.submitter.clone(), row.reexecutions))
                .collect::<Vec<_>>()
        };
        let Ok(requested) = node.control.read_local(read).await else { return };
        from = match requested.last() {
            Some((last, ..)) if requested.len() == PAGE => TaskId(last.0.saturating_add(1)),
            _ => TaskId(0),
        };
        refused.retain(|_, until| *until > Instant::now());
        for (task, submitter, reexecutions) in requested {
            start(&node, task, submitter, reexecutions, &mut refused).await;
        }
    }
}

/// Starts the re-executions of a task. If they can never start, the verification ends.
async fn start(
    node: &Node,
    task: TaskId,
    submitter: String,
    reexecutions: u16,
    refused: &mut BTreeMap<TenantId, Instant>,
) {
    let facts = match views::facts(node, task).await {
        Ok(facts) => facts,
        Err(problem) if problem.code == ErrorCode::NotRetained => return abandon(node, task, &problem).await,
        // The server stops, or its history is incomplete.
        Err(_) => return,
    };
    let tenant = facts.info.tenant;
    if refused.contains_key(&tenant) {
        return;
    }
    let mut input_bytes = 0;
    let started = match submission(node, &facts, submitter).await {
        Ok(submission) => {
            input_bytes = submission.inputs().stored().total();
            let command =
                |submission| Command::StartVerification(Box::new(StartVerification { task, submission }));
            let proposed = propose_as(node, Scope::All, submission, &[], Some(facts.job), command).await;
            proposed.map(|(created, _)| trace_job(node, None, &created))
        }
        Err(problem) => Err(problem),
    };
    if let Err(problem) = started {
        let Ok(stored_bytes) =
            node.control.read_local(move |replica| replica.state().stored_by(tenant).total()).await
        else {
            return;
        };
        if is_final(&problem, reexecutions, stored_bytes.saturating_add(input_bytes)) {
            return abandon(node, task, &problem).await;
        }
        refused.insert(tenant, Instant::now() + RETRY_INTERVAL);
        tracing::info!(%task, reason = problem.detail, "the re-execution of a task waits");
    }
}

/// Whether a later attempt to start the re-executions would fail as well. Storage can stay full for days, and a waiting
/// verification delays the later ones of its tenant. `needed_bytes` leaves out the room that running tasks have reserved.
fn is_final(problem: &Problem, reexecutions: u16, needed_bytes: u64) -> bool {
    match problem.code {
        ErrorCode::QuotaInUse => problem.limit.is_some_and(|limit| limit < needed_bytes),
        ErrorCode::QueueFull => problem.limit.is_some_and(|limit| limit < u64::from(reexecutions)),
        ErrorCode::NotRetained
        | ErrorCode::OutOfBounds
        | ErrorCode::InvalidRequest
        | ErrorCode::BurstExceeded
        | ErrorCode::QuotaExceeded
        | ErrorCode::UnknownSecret => true,
        _ => false,
    }
}

/// Ends a verification after a final refusal.
async fn abandon(node: &Node, task: TaskId, problem: &Problem) {
    let mut reason = format!("no re-execution could start: {}", problem.detail);
    while reason.len() > limits::MESSAGE_BYTES {
        reason.pop();
    }
    let command = Command::AbandonVerification(AbandonVerification { task, reason });
    if let Err(problem) = node.control.propose(command).await {
        tracing::info!(%task, reason = problem.detail, "a verification could not be ended");
    }
}

/// A job with a single task that computes the same as another one.
async fn submission(node: &Node, facts: &views::TaskFacts, submitter: String) -> Result<Submit, Problem> {
    let flow = views::flow(node, facts.job).await?;
    let mut spec = rerun_spec::for_single_rerun(node, facts, flow.as_ref()).await?;
    (spec.options.cache, spec.options.refresh, spec.options.read_check) = (None, None, None);
    let (task, mut groups) = (facts.task, vec![GroupSubmission { spec, count: 1 }]);
    let again = |flow: Flow| {
        flow::again(&flow, &[TaskRange::single(task)], (&[task], &mut groups), flow::Form::Alone)
    };
    let flow = flow.map(again).unwrap_or_default();
    // Bills by label include the re-executions.
    let mut labels: BTreeMap<String, String> =
        facts.info.labels.iter().take(limits::LABELS - 1).cloned().collect();
    labels.insert(VERIFIES_LABEL.to_owned(), task.to_string());
    Ok(Submit {
        tenant: facts.info.tenant,
        submitter: if submitter.is_empty() { facts.info.submitter.clone() } else { submitter },
        name: reexecution_name(task),
        labels: labels.into_iter().collect(),
        key: None,
        groups,
        flow,
        wall_ms: wall_ms(),
        within_quota: false,
    })
}
