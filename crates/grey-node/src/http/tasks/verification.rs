//! Verification of tasks by re-execution. Requests become rows of the state, from which the leader starts the
//! re-executions, so that a new leader continues them.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, VerifyRequest};
use grey_core::{Command, ComparedResult, Epoch, EventKind, Outcome, TaskId, VerifyTask, limits};

use crate::auth::{self, Principal, Scope};
use crate::history::reports::LastReport;
use crate::http::query::{Parameters, wait};
use crate::http::reply::{Refusal, json, parse, value, whole};
use crate::node::Node;
use crate::submission::checks::must_have_workers;
use crate::views;
use crate::views::verdicts::of_task;

/// Events that are read at once.
const EVENTS_READ: usize = 256;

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
    let submitter = auth::submitter_of(&node.membership(), &principal, named)?;
    let request = request(&node, task, submitter.name, reexecutions).await?;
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
