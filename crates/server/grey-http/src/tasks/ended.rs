//! The ends of many tasks in one request, for clients that wait for thousands of results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Query, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_api::{EndedTask, EndedTasks, EndedTasksRequest, ErrorCode, Problem, SmallContent};
use grey_core::{Content, Event, EventKind, JobId, OutputFile, TaskId};
use grey_request::ranges;
use grey_server::auth::{Principal, Scope};
use grey_server::history::reports::{Attempt, LastReport};
use grey_server::node::{Monitoring, Node, StoredWork};
use grey_server::submission::outputs::note_shown;
use grey_server::{task_ranges, views};

use crate::jobs::{ANSWER_BYTES, listed_bytes};
use crate::query::{Parameters, wait};
use crate::reply::{Refusal, json, parse, whole};

pub(crate) const PATH: &str = "/v1/tasks/ended";
/// The most tasks of a request.
const TASKS: usize = 10_000;
/// The most tasks of an answer.
const ENDED: usize = 1_000;
/// Events that are read at once.
const EVENTS_READ: usize = 1_024;

/// The tasks of a request, without repetitions.
fn tasks(request: &EndedTasksRequest) -> Result<BTreeSet<TaskId>, Refusal> {
    let named: Vec<_> = request.tasks.iter().map(|text| ranges(text)).collect::<Result<_, _>>()?;
    let Some(tasks) = task_ranges::at_most(named.into_iter().flatten(), TASKS) else {
        let detail = format!("the request names more than {TASKS} tasks");
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("tasks");
        return Err(Refusal(problem.limit(TASKS as u64).hint("send several requests")));
    };
    if tasks.is_empty() {
        return Err(Refusal(
            Problem::new(ErrorCode::OutOfBounds, "the request names no task").field("tasks"),
        ));
    }
    Ok(tasks)
}

/// `POST /v1/tasks/ended`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: EndedTasksRequest = parse(&whole(body)?, "the list of tasks")?;
    let tasks = tasks(&request)?;
    // A short range names many tasks, and a long poll keeps them.
    grey_node::memory::take(tasks.len() * 4 * size_of::<TaskId>())?;
    let listed: Vec<TaskId> = tasks.iter().copied().collect();
    let (begun, longest) = (Instant::now(), wait(&query)?.unwrap_or_default());
    loop {
        // Both come before the look at the tasks, so that no end goes unnoticed. A cancel names only the job.
        let reader = node.monitoring.events.now();
        let jobs = if longest.is_zero() {
            BTreeSet::new()
        } else {
            views::jobs_of(&node.live, listed.clone()).await?
        };
        let found = views::facts_of_ended(&node.stored, &listed, ENDED, principal.visible()).await?;
        let left = longest.saturating_sub(begun.elapsed());
        if !found.is_empty() || left.is_zero() {
            let ended = ended(&node.stored, principal.scope(), &found, request.with_content)?;
            let others = (tasks.len() as u64).saturating_sub(ended.len() as u64);
            return json(&EndedTasks { ended, others });
        }
        // The loop checks the time.
        drop(tokio::time::timeout(left, one_ends(&node.monitoring, &tasks, &jobs, reader)).await);
    }
}

/// Waits until an event after a reader's place says that one of the tasks may have ended.
async fn one_ends(
    monitoring: &Monitoring,
    tasks: &BTreeSet<TaskId>,
    jobs: &BTreeSet<JobId>,
    mut reader: u64,
) {
    loop {
        monitoring.events.wait(reader).await;
        let news = monitoring.events.read(&mut reader, EVENTS_READ);
        if news.missed > 0 || news.events.iter().any(|(_, event)| may_end(event, tasks, jobs)) {
            return;
        }
    }
}

fn may_end(event: &Event, tasks: &BTreeSet<TaskId>, jobs: &BTreeSet<JobId>) -> bool {
    match &event.kind {
        EventKind::AttemptEnded { task, retry, .. } => !retry && tasks.contains(task),
        EventKind::Cancelled(_) | EventKind::Ended(_) => jobs.contains(&event.job),
        EventKind::Submitted
        | EventKind::AttemptStarted(_)
        | EventKind::Verified { .. }
        | EventKind::Preempted { .. } => false,
    }
}

fn ended(
    stored: &StoredWork,
    scope: Scope,
    found: &[views::TaskFacts],
    with_content: bool,
) -> Result<Vec<EndedTask>, Refusal> {
    let (mut ended, mut reports, mut bytes) = (Vec::with_capacity(found.len()), LastReport::default(), 0);
    for facts in found {
        let (mut status, mut attempt) = views::status_and_attempt(stored, facts, &mut reports)?;
        // The last attempt was lost, and the result is that of an earlier one.
        if status.state == "failed" && status.last_result().is_none() {
            (status.result, attempt) = (None, None);
        }
        if let Some(attempt) = &attempt {
            note_shown(stored, scope.of_listed(facts.info.tenant), facts.task, attempt);
        }
        bytes += listed_bytes(&status);
        let content = attempt.filter(|_| with_content).and_then(|attempt| small(&attempt, &mut bytes));
        ended.push(EndedTask {
            id: status.id,
            job: status.job,
            state: status.state,
            reason: status.reason,
            result: status.result,
            content,
        });
        if bytes > ANSWER_BYTES {
            break;
        }
    }
    Ok(ended)
}

/// The output of an attempt that its report contains. Adds its size to `bytes`.
fn small(attempt: &Attempt, bytes: &mut usize) -> Option<SmallContent> {
    let result = &attempt.run()?.0.finished.result;
    let mut text = |content: &Content| match content {
        Content::Inline(inline) => {
            *bytes = bytes.saturating_add(inline.len());
            Some(STANDARD.encode(inline))
        }
        Content::Blob(_) | Content::Directory(_) => None,
    };
    let (stdout, stderr) = (text(&result.stdout), text(&result.stderr));
    // Paths that are not UTF-8 can have the same text, and 1 key would stand for different files.
    let name = |file: &OutputFile| String::from_utf8_lossy(&file.path).into_owned();
    let mut counts = BTreeMap::<String, usize>::new();
    result.files.iter().for_each(|file| *counts.entry(name(file)).or_default() += 1);
    let files = result.files.iter().filter(|file| counts.get(&name(file)) == Some(&1));
    let files = files.filter_map(|file| Some((name(file), text(&file.content)?)));
    Some(SmallContent { stdout, stderr, files: files.collect() })
}
