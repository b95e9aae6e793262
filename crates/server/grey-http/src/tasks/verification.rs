//! Verification of tasks by re-execution. Requests become rows of the state, from which the leader starts the
//! re-executions, so that a new leader continues them.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, VerifyRequest};
use grey_core::{Command, EventKind, Outcome, TaskId, VerifyFields, VerifyTask, limits};
use grey_server::auth::person::Caller;
use grey_server::auth::{Principal, Scope};
use grey_server::history::reports::LastReport;
use grey_server::node::{Monitoring, Node, StoredWork};
use grey_server::submission::checks::must_have_workers;
use grey_server::submission::run_as::must_be_or_operate;
use grey_server::views::verdicts::{compared_one, counted, of_task};
use grey_server::{auth, views};

use crate::part::Part;
use crate::query::{Parameters, wait};
use crate::reply::{Refusal, json, parse, value, whole};

/// Events that are read at once.
const EVENTS_READ: usize = 256;

/// The facts of an ended task for the request of its verification.
async fn request(
    stored: &StoredWork,
    task: TaskId,
    submitter: String,
    reexecutions: u16,
) -> Result<VerifyTask, Refusal> {
    let (facts, attempt) = views::ended_attempt(stored, task, None).await?;
    let state = views::task_status(stored, &facts, &mut LastReport::default())?.state;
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
    let (first, about) = compared_one(stored, &facts, attempt).await?;
    if first.outcome == Outcome::Infrastructure {
        let detail = format!("task {task} lost its workers, so it has no result to verify");
        return Err(Refusal(
            Problem::new(ErrorCode::Conflict, detail)
                .hint(format!("`grey job rerun {} --task {task}` runs it again", facts.job)),
        ));
    }
    let except = Some((first.node, about.owner.clone()));
    must_have_workers(&stored.live, "workers", (facts.info.tenant, &facts.spec), except, reexecutions.into())
        .await?;
    // The cache hit of a task with `verify` counts without a verdict of its own.
    let of_hit = about.origin.and(facts.spec.options.reexecutions).map(|_| grey_core::Verdict::Reproduced);
    let added = VerifyFields { facts: Some(about), earlier: counted(stored, task)?.or(of_hit) };
    Ok(VerifyTask {
        tenant: facts.info.tenant,
        submitter,
        job: facts.job,
        tasks: facts.info.tasks,
        ended_at_ms: facts.ended_at_ms,
        reexecutions,
        first,
        added,
    })
}

/// `POST /v1/tasks/{id}/verify`.
pub(crate) async fn verify(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let body = whole(body)?;
    let request_body: VerifyRequest =
        if body.is_empty() { VerifyRequest::default() } else { parse(&body, "the verification")? };
    request_for(&stored, &principal, task, reexecutions(request_body.workers)?).await?;
    json(&of_task(&stored, task).await?.ok_or_else(|| none(task))?)
}

pub(super) fn reexecutions(workers: u32) -> Result<u16, Problem> {
    let count = u16::try_from(workers).ok();
    count.filter(|count| (1..=limits::REEXECUTIONS).contains(&usize::from(*count))).ok_or_else(|| {
        let detail = format!("`workers` is {workers}; it must be 1 to {}", limits::REEXECUTIONS);
        Problem::new(ErrorCode::OutOfBounds, detail).field("workers").limit(limits::REEXECUTIONS as u64)
    })
}

/// Requests the verification of a task, unless a requested one is open.
pub(super) async fn request_for(
    stored: &StoredWork,
    principal: &Principal,
    task: TaskId,
    reexecutions: u16,
) -> Result<(), Refusal> {
    if of_task(stored, task).await?.is_some_and(|found| found.verdict.is_none() && !found.sampled) {
        return Ok(());
    }
    let facts = views::facts(stored, task).await?;
    // Re-executions keep the user, because another one would see other files.
    must_be_or_operate(
        &stored.live,
        principal,
        facts.spec.options.run_as.as_ref(),
        &format!("task {task}"),
        "verify it",
    )?;
    // They exist for as long as another job of their owner has the same ones.
    if facts.spec.options.secret_env.is_some()
        && !Caller::of(&stored.live.membership(), principal).owns(&facts.info.submitter, &facts.spec)
    {
        let owner = &facts.info.submitter;
        let detail = format!("task {task} has the secret variables of {owner}, so you may not verify it");
        return Err(Refusal(Problem::new(ErrorCode::Forbidden, detail).hint(format!("ask {owner}"))));
    }
    let tenant = stored.live.tenant_name(facts.info.tenant);
    let named = matches!(principal.scope(), Scope::All).then_some(tenant.as_str());
    let submitter = auth::submitter_of(&stored.live.membership(), principal, named)?;
    let request = request(stored, task, submitter.name, reexecutions).await?;
    stored.live.control.propose(Command::VerifyTask(request)).await?;
    Ok(())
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
        let reader = node.monitoring.events.now();
        let found = of_task(&node.stored, task).await?.ok_or_else(|| none(task))?;
        let left = longest.saturating_sub(begun.elapsed());
        if found.verdict.is_some() || left.is_zero() {
            return json(&found);
        }
        // The loop checks the time.
        drop(tokio::time::timeout(left, verdict(&node.monitoring, task, reader)).await);
    }
}

/// Waits until an event after a reader's place may have the verdict of a task.
async fn verdict(monitoring: &Monitoring, task: TaskId, mut reader: u64) {
    loop {
        monitoring.events.wait(reader).await;
        let news = monitoring.events.read(&mut reader, EVENTS_READ);
        let is_verdict =
            |kind: &EventKind| matches!(kind, EventKind::Verified { task: of, .. } if *of == task);
        if news.missed > 0 || news.events.iter().any(|(_, event)| is_verdict(&event.kind)) {
            return;
        }
    }
}
