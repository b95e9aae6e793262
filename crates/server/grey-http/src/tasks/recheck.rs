//! Results that are in doubt: those that a worker has signed, those that were contradicted, and their verification in
//! bulk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use futures_util::future::join_all;
use grey_api::{ErrorCode, Problem, SignedResultList, Subject, VerificationsRequested, VerifyTasksRequest};
use grey_core::{AttemptPointer, NodeRole, NodeStanding, TaskId, TenantId};
use grey_proof::Digest;
use grey_server::auth::{Principal, Scope};
use grey_server::node::{Node, StoredWork};
use grey_server::provenance::on_thread;
use grey_server::views::signed_results;
use grey_server::{auth, views};

use super::verification::{reexecutions, request_for};
use crate::part::Part;
use crate::query::{Parameters, page};
use crate::reply::{Refusal, json, parse, value, whole};
use crate::tokens::one_of;

/// Verifications that are proposed at the same time, so that they share writes to the log.
const CONCURRENT_PROPOSALS: usize = 32;
/// The time after which a request defers its remaining tasks.
const REQUEST_TIME: Duration = Duration::from_secs(2);

/// The workers that a search is about, with their names: those that `named` means, or all blocked ones. A tenant does
/// not learn of workers that are reserved for others.
fn signers(
    state: &grey_core::State,
    tenant: Option<TenantId>,
    named: Option<&str>,
) -> Result<BTreeMap<Digest, String>, Problem> {
    let mut visible: BTreeMap<_, _> =
        state.nodes().filter(|row| row.role == NodeRole::Worker).map(|row| (row.node, row)).collect();
    for (id, worker) in state.workers().iter() {
        if state.restriction(*id).zip(tenant).is_some_and(|(restriction, tenant)| !restriction.serves(tenant))
        {
            visible.remove(&worker.node);
        }
    }
    // A lost worker leaves its name to its successor, so a name can mean several.
    let meant = visible
        .values()
        .filter(|row| named.map_or(row.standing == NodeStanding::Blocked, |name| row.name == name));
    let meant: BTreeMap<Digest, String> = meant.map(|row| (row.node, row.name.clone())).collect();
    let Some(text) = named.filter(|_| meant.is_empty()) else { return Ok(meant) };
    let known: Vec<Digest> = visible.keys().copied().collect();
    let node = text.parse().or_else(|_| one_of(&known, text, ("worker", "node list"), |node| *node).copied());
    let hint = "`grey task result` shows the worker of a task; give the whole identity of one that has left";
    let node: Digest = node.map_err(|problem| problem.field("worker").hint(hint))?;
    Ok([(node, visible.get(&node).map_or_else(|| node.to_string(), |row| row.name.clone()))].into())
}

/// `GET /v1/results`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant =
        match auth::listed(&node.live.membership(), &principal, query.get("tenant").map(String::as_str))? {
            Scope::All => None,
            Scope::Only(tenant) => Some(tenant),
            Scope::Nothing => {
                return Err(Problem::new(ErrorCode::Forbidden, "the token belongs to no tenant").into());
            }
        };
    let (cursor, limit, named) = (query.get("cursor"), page(&query)?, query.get("worker").cloned());
    let from = cursor.map_or("0.0", String::as_str).split_once('.').and_then(|(position, leaf)| {
        Some(AttemptPointer { position: position.parse().ok()?, leaf: leaf.parse().ok()? })
    });
    let from = from.ok_or_else(|| {
        Problem::new(ErrorCode::InvalidRequest, "`cursor` must be the `next` of the previous page")
            .field("cursor")
    })?;
    let workers =
        node.live.control.read_with_history(move |state| signers(state, tenant, named.as_deref())).await??;
    node.live.control.wait_for_missing_history().await?;
    let tenant = tenant.map(|tenant| node.live.tenant_name(tenant));
    let search = signed_results::Search { workers: workers.keys().copied().collect(), tenant, from, limit };
    let permit = node.admission.reports.take(principal.scope()).await?;
    let found = on_thread(&node, move |node| {
        let _permit = permit;
        signed_results::page(node, &search)
    });
    let (results, next) = found.await?;
    let workers = workers.into_iter().filter(|_| cursor.is_none());
    json(&SignedResultList {
        workers: workers.map(|(node, name)| (node.to_string(), name)).collect(),
        results,
        next: next.map(|next| format!("{}.{}", next.position, next.leaf)),
    })
}

/// `GET /v1/jobs/{id}/contradictions`.
pub(crate) async fn contradictions(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let task = |name: &str| query.get(name).map(|text| value::<TaskId>(name, text)).transpose();
    let tasks = (task("from")?.unwrap_or_default(), task("last")?.unwrap_or(TaskId(u64::MAX)));
    json(&views::contradictions::page(&stored, value("id", &id)?, tasks, page(&query)?).await?)
}

async fn verify_one(
    stored: &StoredWork,
    principal: &Principal,
    task: TaskId,
    count: u16,
) -> Result<(), Refusal> {
    // The path names no task, so the middleware has checked none.
    if !views::tenant_of_task(stored, task).await?.is_some_and(|tenant| principal.scope().has(tenant)) {
        return Err(auth::not_there(Subject::Task, &task.to_string()).into());
    }
    request_for(stored, principal, task, count).await
}

/// `POST /v1/verifications`.
pub(crate) async fn verify(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: VerifyTasksRequest = parse(&whole(body)?, "the verifications")?;
    let (count, limit) = (reexecutions(request.workers)?, VerifyTasksRequest::MAX_TASKS);
    if request.tasks.len() > limit {
        let detail = format!("`tasks` has {} tasks, and the limit is {limit}", request.tasks.len());
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("tasks").limit(limit as u64);
        return Err(problem.hint("send them in several requests").into());
    }
    let tasks = request.tasks.iter().map(|task| value("tasks", task)).collect::<Result<Vec<TaskId>, _>>()?;
    let (begun, mut answer) = (Instant::now(), VerificationsRequested::default());
    for part in tasks.chunks(CONCURRENT_PROPOSALS) {
        if !answer.deferred.is_empty() || begun.elapsed() >= REQUEST_TIME {
            answer.deferred.extend(part.iter().map(TaskId::to_string));
            continue;
        }
        let requests: Vec<_> =
            part.iter().map(|task| verify_one(&stored, &principal, *task, count)).collect();
        for (task, outcome) in part.iter().zip(join_all(requests).await) {
            match outcome {
                Ok(()) => answer.requested += 1,
                Err(Refusal(problem)) if is_temporary(problem.code) => answer.deferred.push(task.to_string()),
                Err(Refusal(problem)) => drop(answer.refused.insert(task.to_string(), problem.detail)),
            }
        }
    }
    json(&answer)
}

fn is_temporary(code: ErrorCode) -> bool {
    use ErrorCode::{OutcomeUnknown, Overloaded, QueueFull, RateExceeded, Unavailable};
    matches!(code, QueueFull | RateExceeded | Overloaded | Unavailable | OutcomeUnknown)
}
