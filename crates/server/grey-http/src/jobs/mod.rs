//! Jobs.

pub(crate) mod cache;
pub(crate) mod content;
pub(crate) mod description;
pub(crate) mod environments;
pub(crate) mod events;
mod filter;
pub(crate) mod queue;
pub(crate) mod rerun;
mod rerun_selection;
mod rerun_stages;
mod run_outputs;
pub(crate) mod runs;
pub(crate) mod stages;
pub(crate) mod submit;
pub(crate) mod tally;
pub(crate) mod task_stream;
pub(crate) mod timeline;
pub(crate) mod usage;
pub(crate) mod warnings;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use filter::{JobFilter, LabelFilter, TextFilter};
use grey_api::{
    CancelResponse, ErrorCode, JobList, JobState, Problem, TaskList, TaskState, TaskStatus, TimeoutChanged,
    TimeoutRequest, WaitingTasks,
};
use grey_core::{
    Answer, Cancel, CancelBy, ChangeTimeout, Command, JobId, Target, TaskId, TaskRange, TenantId,
};
use grey_node::clock::wall_ms;
use grey_server::auth::{Principal, Scope};
use grey_server::history::reports::LastReport;
use grey_server::node::{LiveState, Node, StoredWork};
use grey_server::submission::outputs::note_shown;
use grey_server::views::task_item::TaskItems;
use grey_server::views::{task_filter, verdicts, webhook};
use grey_server::{auth, views};

use super::query::{Parameters, page, wait};
use super::reply::{Refusal, json, parse, value, whole};
use crate::part::Part;

/// `GET /v1/jobs`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(given): Query<Vec<(String, String)>>,
) -> Result<Response, Refusal> {
    let labels = given.iter().filter(|(name, _)| name == "label").map(|(_, label)| label.as_str());
    let labels = labels.map(LabelFilter::of).collect::<Result<Vec<_>, Refusal>>()?;
    let query: Parameters = given.iter().cloned().collect();
    let before = query.get("before").map(|text| value::<JobId>("before", text)).transpose()?;
    let limit = page(&query)?;
    let named = query.get("tenant").map(String::as_str);
    let scope = match named {
        Some(_) => auth::listed(&node.live.membership(), &principal, named)?.into(),
        None => principal.visible(),
    };
    let state = query.get("state").map(|state| one_of("state", state, JobState::ALL)).transpose()?;
    let search = query.get("search").map(|text| TextFilter::of(text)).transpose()?;
    let since_ms = query.get("since_ms").map(|text| value("since_ms", text)).transpose()?.unwrap_or(0);
    let filter = JobFilter { scope, name: query.get("name").cloned(), labels, state, search, since_ms };
    let (jobs, next) = filter.page(&node.stored, before.unwrap_or(JobId(u64::MAX)), limit).await?;
    json(&JobList { jobs, next: next.map(|job| job.to_string()) })
}

/// Checks that a parameter has one of the given words.
fn one_of(field: &str, given: &str, words: &[&'static str]) -> Result<&'static str, Refusal> {
    words.iter().copied().find(|word| *word == given).ok_or_else(|| {
        let shown: String = given.chars().take(64).collect();
        let detail = format!("`{shown}` is not a {field}; use one of {}", words.join(", "));
        Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field(field))
    })
}

/// `GET /v1/jobs/{id}`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    if let Some(longest) = wait(&query)? {
        views::job(&node.stored, id).await?;
        let _waiter = node.waiters.enter(id);
        node.live.control.wait_ended(id, None, longest).await;
    }
    let mut status = views::job(&node.stored, id).await?;
    status.verification = verdicts::of_job(&node.live, id).await?;
    status.webhook = webhook::of_job(&node.stored, id, &status).await?;
    json(&status)
}

/// `GET /v1/jobs/{id}/tasks`.
pub(crate) async fn tasks(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let from = query.get("from").map(|text| value::<TaskId>("from", text)).transpose()?.unwrap_or_default();
    let limit = page(&query)?;
    let state = task_state(&query)?;
    let (found, next) = match state {
        Some(state) => task_filter::page(&stored, id, from, limit, state).await?,
        None => {
            let mut found = views::facts_of_job(&stored, id, from, limit + 1).await?;
            let next = if found.len() > limit { found.pop().map(|facts| facts.task) } else { None };
            (found, next)
        }
    };
    task_page(&stored, principal.scope(), &found, next, state).await
}

/// `GET /v1/jobs/{id}/waiting`.
pub(crate) async fn waiting(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let ranges = node.live.control.find_live(move |state| views::waiting_ranges(state, id)).await?;
    if ranges.is_none() {
        // This fails if the job is unknown.
        views::job(&node.stored, id).await?;
    }
    let [tasks, stopping] = ranges.unwrap_or_default().map(|ranges| ranges.iter().map(range_text).collect());
    json(&WaitingTasks { tasks, stopping })
}

fn range_text(range: &TaskRange) -> String {
    format!("{}..{}", range.first, TaskId(range.end().0 - 1))
}

/// The request's `state` of tasks.
pub(crate) fn task_state(query: &Parameters) -> Result<Option<&'static str>, Refusal> {
    query.get("state").map(|state| one_of("state", state, TaskState::ALL)).transpose()
}

/// An answer gets no further tasks above this size, in bytes.
pub(super) const ANSWER_BYTES: usize = 8 * 1024 * 1024;

/// The approximate size of the parts of a task's status that can be large: its command and its list of files.
pub(super) fn listed_bytes(status: &TaskStatus) -> usize {
    const FILE_BYTES: usize = 140;
    let files =
        status.result.iter().flat_map(|result| &result.files).map(|file| FILE_BYTES + file.path.len());
    files.chain(status.command.iter().chain(&status.item).map(String::len)).sum()
}

/// A page of tasks, and the first task of the next page.
pub(crate) async fn task_page(
    stored: &StoredWork,
    scope: Scope,
    found: &[views::TaskFacts],
    next: Option<TaskId>,
    state: Option<&str>,
) -> Result<Response, Refusal> {
    let (mut tasks, mut reports) = (Vec::with_capacity(found.len()), LastReport::default());
    let (mut next, mut bytes, mut items) = (next, 0, TaskItems::default());
    for facts in found {
        if bytes > ANSWER_BYTES {
            next = Some(facts.task);
            break;
        }
        let (mut status, attempt) = views::status_and_attempt(stored, facts, &mut reports)?;
        if let Some(attempt) = attempt {
            note_shown(stored, scope.of_listed(facts.info.tenant), facts.task, &attempt);
        }
        if state.is_none_or(|state| status.state == state) {
            status.item = items.of(stored, facts).await;
            bytes += listed_bytes(&status);
            tasks.push(status);
        }
    }
    views::add_running_times(stored, &mut tasks).await?;
    json(&TaskList { tasks, next: next.map(|task| task.to_string()) })
}

/// `POST /v1/jobs/{id}/cancel`.
pub(crate) async fn cancel(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let live =
        node.live.control.find_live(move |state| state.jobs().get(&id).map(|job| job.info.tenant)).await?;
    let Some(tenant) = live else {
        let job = views::job(&node.stored, id).await?;
        let already_ended = u64::from(job.tasks);
        return json(&CancelResponse { cancelled: 0, already_ended });
    };
    propose_cancel(&node.live, cancel_command(&node.live, &principal, tenant, Target::Job(id))).await
}

/// A cancel that records its sender, if the cluster can.
pub(crate) fn cancel_command(
    live: &LiveState,
    principal: &Principal,
    tenant: TenantId,
    target: Target,
) -> Command {
    let cancel = Cancel { tenant, target, wall_ms: wall_ms() };
    Command::CancelBy(CancelBy { cancel, by: grey_server::submission::ownership::canceller(live, principal) })
}

/// `POST /v1/jobs/{id}/timeout`.
pub(crate) async fn timeout(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let request = parse(&whole(body)?, "the timeout")?;
    let live =
        node.live.control.find_live(move |state| state.jobs().get(&id).map(|job| job.info.tenant)).await?;
    let Some(tenant) = live else {
        // This fails if the job is unknown. Otherwise the job has ended.
        views::job(&node.stored, id).await?;
        return Err(has_ended("job", id));
    };
    change_timeout(&node.live, tenant, Target::Job(id), request).await
}

pub(crate) fn has_ended(what: &str, id: impl core::fmt::Display) -> Refusal {
    Refusal(
        Problem::new(ErrorCode::HasEnded, format!("{what} {id} has ended"))
            .hint(format!("`grey {what} status {id}` shows how it ended")),
    )
}

/// Proposes a new timeout.
pub(crate) async fn change_timeout(
    live: &LiveState,
    tenant: TenantId,
    target: Target,
    request: TimeoutRequest,
) -> Result<Response, Refusal> {
    let timeout_ms = request.timeout_ms;
    match live.control.propose(Command::ChangeTimeout(ChangeTimeout { tenant, target, timeout_ms })).await {
        Ok(Answer::TimeoutChanged { tasks }) => json(&TimeoutChanged { tasks, timeout_ms }),
        Ok(other) => Err(Refusal(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}")))),
        // The target was live a moment ago, so it has ended.
        Err(problem) if problem.code == ErrorCode::NotFound => Err(match target {
            Target::Job(job) => has_ended("job", job),
            Target::Task(task) => has_ended("task", task),
        }),
        Err(problem) => Err(Refusal(problem)),
    }
}

/// Proposes a cancel. A target that has ended in the meantime is no error.
pub(crate) async fn propose_cancel(live: &LiveState, command: Command) -> Result<Response, Refusal> {
    match live.control.propose(command).await {
        Ok(Answer::Cancelled { cancelled, already_ended }) => {
            json(&CancelResponse { cancelled, already_ended })
        }
        Ok(other) => Err(Refusal(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}")))),
        Err(problem) if problem.code == ErrorCode::NotFound => {
            json(&CancelResponse { cancelled: 0, already_ended: 1 })
        }
        Err(problem) => Err(Refusal(problem)),
    }
}
