//! Verification of tasks by re-execution. Requests become rows of the state, from which the leader starts the
//! re-executions, so that a new leader continues them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, TaskVerification, VerdictCounts, VerifiedResult, VerifyRequest};
use grey_core::{
    AbandonVerification, Command, ComparedResult, Epoch, EventKind, GroupSubmission, JobId, Outcome,
    StartVerification, Submit, TaskId, TaskSpec, TenantId, Verification, VerifyTask, limits,
};
use grey_proof::Digest;

use super::jobs::{Parameters, wait};
use super::reply::{Refusal, json, parse, value, whole};
use super::submit::{propose_as, trace_job};
use super::{flow, rerun, views};
use crate::accounting::VERIFIES_LABEL;
use crate::auth;
use crate::auth::{Principal, Scope};
use crate::clock::wall_ms;
use crate::node::Node;
use crate::reports::LastReport;

/// Time between two searches for requested verifications.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Requested verifications that are read at once.
const PAGE: usize = 256;
/// The pause after a tenant's quota or rate refused a re-execution.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Events that are read at once.
const EVENTS_READ: usize = 256;

/// The name of the job that runs a task again.
pub(super) fn reexecution_name(task: TaskId) -> String {
    format!("verify {task}")
}

/// A verification as the API shows it.
fn shown(task: TaskId, row: &Verification) -> TaskVerification {
    let result = |result: &ComparedResult| VerifiedResult {
        task: result.task.to_string(),
        attempt: result.epoch.0,
        worker: result.node.to_string(),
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
pub(super) async fn of_task(node: &Node, task: TaskId) -> Result<Option<TaskVerification>, Problem> {
    let read = move |replica: &grey_replica::Replica| {
        replica.state().verification(task).map(|verification| shown(task, verification))
    };
    node.control.read_linearizable(read).await
}

/// The verified tasks of a job by verdict, if there are any.
pub(super) async fn of_job(node: &Node, job: JobId) -> Result<Option<VerdictCounts>, Problem> {
    let verdicts = node.control.read_linearizable(move |replica| replica.state().verdicts_of(job)).await?;
    Ok(verdicts.map(|verdicts| VerdictCounts {
        pending: verdicts.pending,
        reproduced: verdicts.reproduced,
        not_reproducible: verdicts.not_reproducible,
        inconclusive: verdicts.inconclusive,
    }))
}

/// Checks that enough workers could run a task besides the one on `except`.
pub(super) async fn must_have_workers(
    node: &Node,
    field: &str,
    spec: &TaskSpec,
    except: Option<Digest>,
    needed: usize,
) -> Result<(), Problem> {
    if node.is_local {
        let detail = "a local cluster has a single worker, and a re-execution needs another one";
        return Err(Problem::new(ErrorCode::Conflict, detail)
            .field(field)
            .hint("use a cluster with 2 or more workers; docs/operations.md shows how to found one"));
    }
    let named = if spec.name.is_empty() { String::new() } else { format!(" `{}`", spec.name) };
    let mut spec = spec.clone();
    spec.options.avoided_nodes = None;
    let count = move |replica: &grey_replica::Replica| {
        let workers = replica.state().workers().values();
        workers.filter(|worker| Some(worker.node) != except && worker.suits(&spec)).take(needed).count()
    };
    let found = node.control.read_linearizable(count).await?;
    if found >= needed {
        return Ok(());
    }
    let detail = match except {
        Some(_) => format!(
            "{needed} other worker(s) are needed for the re-execution(s), and {found} could run the task"
        ),
        None => format!(
            "`{field}` needs {needed} workers that could run the task{named}, because another one runs it again; there are {found}"
        ),
    };
    let problem = Problem::new(ErrorCode::Conflict, detail).field(field).limit(found as u64);
    Err(problem
        .hint("`grey node list` shows the workers; add one, loosen the task's constraints, or verify less"))
}

/// The facts of an ended task for the request of its verification.
async fn request(
    node: &Node,
    task: TaskId,
    submitter: String,
    reexecutions: u16,
) -> Result<VerifyTask, Refusal> {
    let (facts, attempt) = views::ended_attempt(node, task, None).await?;
    let state = views::task_status(node, &facts, &mut LastReport::default())?.state;
    if !matches!(state.as_str(), "completed" | "failed") {
        let problem = if state == "cancelled" {
            let detail = format!("task {task} was cancelled, so it has no result to verify");
            Problem::new(ErrorCode::Conflict, detail)
        } else {
            Problem::new(ErrorCode::NotEnded, format!("task {task} is {state}"))
                .hint(format!("`grey task wait {task}` waits for it"))
        };
        return Err(Refusal(problem));
    }
    let damaged = || Problem::new(ErrorCode::Internal, "the report does not contain the attempt");
    let (run, _) = attempt.run().ok_or_else(damaged)?;
    let outcome = run.finished.result.outcome;
    if outcome == Outcome::Infrastructure {
        let detail = format!("task {task} lost its workers, so it has no result to verify");
        return Err(Refusal(
            Problem::new(ErrorCode::Conflict, detail)
                .hint(format!("`grey job rerun {} --task {task}` runs it again", facts.job)),
        ));
    }
    let node_id = attempt.report.node;
    must_have_workers(node, "workers", &facts.spec, Some(node_id), reexecutions.into()).await?;
    let result_hash = run.finished.result.manifest().result_hash();
    let result_hash = result_hash.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    Ok(VerifyTask {
        tenant: facts.info.tenant,
        submitter,
        job: facts.job,
        tasks: facts.info.tasks,
        ended_at_ms: facts.ended_at_ms,
        reexecutions,
        first: ComparedResult {
            task,
            epoch: Epoch(attempt.found.epoch),
            node: node_id,
            outcome,
            result_hash,
        },
    })
}

/// `POST /v1/tasks/{id}/verify`.
pub(crate) async fn verify(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let body = whole(body)?;
    let request_body: VerifyRequest =
        if body.is_empty() { VerifyRequest::default() } else { parse(&body, "the verification")? };
    let reexecutions = u16::try_from(request_body.workers).ok();
    let reexecutions = reexecutions.filter(|count| (1..=limits::REEXECUTIONS).contains(&usize::from(*count)));
    let reexecutions = reexecutions.ok_or_else(|| {
        let detail =
            format!("`workers` is {}; it must be 1 to {}", request_body.workers, limits::REEXECUTIONS);
        Problem::new(ErrorCode::OutOfBounds, detail).field("workers").limit(limits::REEXECUTIONS as u64)
    })?;
    if let Some(found) = of_task(&node, task).await?.filter(|found| found.verdict.is_none()) {
        return json(&found);
    }
    let facts = views::facts(&node, task).await?;
    let tenant = node.tenant_name(facts.info.tenant);
    let named = matches!(principal.scope(), Scope::All).then_some(tenant.as_str());
    let behalf = auth::behalf(&node.directory(), &principal, named)?;
    let request = request(&node, task, behalf.submitter, reexecutions).await?;
    node.control.propose(Command::VerifyTask(request)).await?;
    json(&of_task(&node, task).await?.ok_or_else(|| none(task))?)
}

fn none(task: TaskId) -> Problem {
    Problem::new(ErrorCode::NotFound, format!("task {task} has no verification"))
        .hint(format!("`grey task verify {task}` requests one"))
}

/// `GET /v1/tasks/{id}/verification`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let longest = wait(&query)?.unwrap_or_default();
    let begun = Instant::now();
    loop {
        // The reader begins before the state is read, so that no verdict goes unnoticed.
        let reader = node.events.now();
        let found = of_task(&node, task).await?.ok_or_else(|| none(task))?;
        let left = longest.saturating_sub(begun.elapsed());
        if found.verdict.is_some() || left.is_zero() {
            return json(&found);
        }
        // The loop checks the time.
        drop(tokio::time::timeout(left, verdict(&node, task, reader)).await);
    }
}

/// Waits until an event after a reader's place may have the verdict of a task.
async fn verdict(node: &Node, task: TaskId, mut reader: u64) {
    loop {
        node.events.wait(reader).await;
        let news = node.events.read(&mut reader, EVENTS_READ);
        let is_verdict =
            |kind: &EventKind| matches!(kind, EventKind::Verified { task: of, .. } if *of == task);
        if news.missed > 0 || news.events.iter().any(|(_, event)| is_verdict(&event.kind)) {
            return;
        }
    }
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
            input_bytes = submission.stored_inputs().total();
            let command =
                |submission| Command::StartVerification(Box::new(StartVerification { task, submission }));
            let proposed = propose_as(node, Scope::All, submission, &[], Some(facts.job), command).await;
            proposed.map(|(created, _)| trace_job(node, None, &created))
        }
        Err(refusal) => Err(refusal),
    };
    if let Err(Refusal(problem)) = started {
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
async fn submission(node: &Node, facts: &views::TaskFacts, submitter: String) -> Result<Submit, Refusal> {
    let flow = views::flow(node, facts.job).await?;
    let spec = rerun::alone(node, facts, flow.as_ref()).await?;
    let task = facts.task;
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
        groups: vec![GroupSubmission { spec, count: 1 }],
        flow: flow
            .map(|flow| flow::again(&flow, &[grey_core::TaskRange::single(task)], &[task], flow::Form::Alone))
            .unwrap_or_default(),
        wall_ms: wall_ms(),
        within_quota: false,
    })
}
