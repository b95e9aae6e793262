//! Submissions: a request becomes one command, and is answered once that command is durable and applied.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Query, State};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ErrorCode, JobCreated, Problem, TaskRequest};
use grey_core::{
    Answer, BlobReference, Command, Content, IdempotencyKey, Items, JobId, LISTED_FILES_LEVEL, Resources,
    Source, Submit, TaskDefaults, TaskId, TaskRange, TenantId, amount, limits, validate,
};
use grey_health::Level;
use grey_proof::{Digest, DigestBuilder};
use grey_replica::Replica;
use grey_request::{Heading, Run, Usual, listed, placed, push, rejected, submission};

use super::reply::{Refusal, json, parse, whole, with_level};
use super::{after_jobs, blobs, quota, task_ranges, verification, views, webhooks};
use crate::auth;
use crate::auth::{Behalf, Principal, Scope};
use crate::clock::wall_ms;
use crate::node::Node;
use crate::problems::unreadable;
use crate::reports::LastReport;
use crate::retention::Class;
use crate::worker::items::UsedLines;
use crate::worker::{ListProblem, items};

/// The most tasks of earlier jobs whose output files a submission can use.
const EARLIER_TASKS: usize = 1_000;
/// Files of a rerun that are fetched from other servers at the same time.
const CONCURRENT_FETCHES: usize = 8;

pub(super) fn refuse(field: &str, detail: impl Into<String>) -> Refusal {
    Refusal(grey_request::refuse(field, detail))
}

/// `POST /v1/jobs`.
pub(crate) async fn job(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let body = whole(body)?;
    let (heading, runs) = job_request(&body)?;
    let behalf = keyed_behalf(&node, &principal, heading.tenant.as_deref(), given_key(&headers)?).await?;
    let key = key(&headers, &behalf.tenant, &heading.name, &body)?;
    created(&node, &headers, submit(&node, &behalf, key, heading, runs).await?)
}

fn job_request(body: &[u8]) -> Result<(Heading, Vec<Run>), Refusal> {
    Ok(listed(parse(body, "the job")?)?)
}

/// The response to a submission, with the level of admission control near a limit.
pub(super) fn created(
    node: &Node,
    headers: &HeaderMap,
    (created, level): (JobCreated, Level),
) -> Result<Response, Refusal> {
    trace_job(node, Some(headers), &created);
    Ok(with_level(json(&created)?, level))
}

/// Exports the span of a new job. `headers` are those of the request that submitted it.
pub(super) fn trace_job(node: &Node, headers: Option<&HeaderMap>, created: &JobCreated) {
    if let (Some(traces), false, Ok(job)) = (&node.traces, created.duplicate, created.job.parse()) {
        traces.submitted(job, created.tasks, headers);
    }
}

/// `POST /v1/tasks`.
pub(crate) async fn tasks(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(mut query): Query<HashMap<String, String>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let body = whole(body)?;
    let media_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let (runs, listed) = if media_type.is_some_and(|text| text.starts_with("application/x-ndjson")) {
        lines(&body)?
    } else {
        document(&body)?
    };
    let behalf =
        keyed_behalf(&node, &principal, query.get("tenant").map(String::as_str), given_key(&headers)?)
            .await?;
    let name = query.remove("name").unwrap_or_default();
    let heading = Heading { name, listed, ..Heading::default() };
    let key = key(&headers, &behalf.tenant, &heading.name, &body)?;
    created(&node, &headers, submit(&node, &behalf, key, heading, runs).await?)
}

/// Parses one task a line. Consecutive equal lines are parsed once.
pub(super) fn lines(body: &[u8]) -> Result<(Vec<Run>, usize), Refusal> {
    let mut runs: Vec<Run> = Vec::new();
    let (mut listed, mut last): (usize, Option<&[u8]>) = (0, None);
    for (number, line) in body.split(|byte| *byte == b'\n').enumerate() {
        if line.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        listed += 1;
        if listed > limits::BATCH_TASKS {
            break;
        }
        match (last == Some(line), runs.last_mut()) {
            (true, Some(run)) if run.is_open() => run.count += 1,
            _ => push(&mut runs, parse(line, &format!("line {}", number + 1))?, listed - 1)?,
        }
        last = Some(line);
    }
    Ok((runs, listed))
}

fn document(body: &[u8]) -> Result<(Vec<Run>, usize), Refusal> {
    let mut runs = Vec::new();
    let is_array = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let requests: Vec<TaskRequest> =
        if is_array { parse(body, "the array")? } else { vec![parse(body, "the task")?] };
    let listed = requests.len();
    for (position, request) in requests.into_iter().enumerate() {
        push(&mut runs, request, position)?;
    }
    Ok((runs, listed))
}

/// Checks and proposes a submission. Returns once it is durable and applied, with the tenant's level of
/// admission control.
pub(super) async fn submit(
    node: &Node,
    behalf: &Behalf,
    key: Option<IdempotencyKey>,
    heading: Heading,
    runs: Vec<Run>,
) -> Result<(JobCreated, Level), Refusal> {
    let (mut submission, positions) = prepared(node, behalf, key, heading, runs).await?;
    if submission.after_jobs().is_empty() {
        return propose(node, behalf.scope, submission, &positions, None).await;
    }
    let mut tries = 0;
    loop {
        tries += 1;
        after_jobs::add_results(node, behalf.id, &mut submission).await?;
        match propose(node, behalf.scope, submission.clone(), &positions, None).await {
            Err(Refusal(problem))
                if after_jobs::has_just_ended(&problem) && tries < after_jobs::MAX_TRIES => {}
            other => return other,
        }
    }
}

/// Converts a request into a submission of its sender. Also returns the position of each group's first task in the
/// request.
pub(super) async fn prepared(
    node: &Node,
    behalf: &Behalf,
    key: Option<IdempotencyKey>,
    heading: Heading,
    runs: Vec<Run>,
) -> Result<(Submit, Vec<usize>), Refusal> {
    if heading.listed > limits::BATCH_TASKS {
        let detail = format!("more than {} tasks are listed", limits::BATCH_TASKS);
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("tasks");
        return Err(Refusal(
            problem
                .limit(limits::BATCH_TASKS as u64)
                .hint("send several submissions, or one task with a `count`"),
        ));
    }
    let positions: Vec<usize> = runs.iter().map(|run| run.position).collect();
    let usual =
        Usual { tenant: &behalf.tenant, defaults: &behalf.defaults, least_isolation: behalf.least_isolation };
    let mut submission = submission(behalf.id, &usual, key, heading, runs, wall_ms())?;
    submission.submitter = behalf.submitter.clone();
    have_output(node, behalf.scope, &submission).await?;
    for (number, group) in submission.groups.iter().enumerate() {
        if let Some(reexecutions) = group.spec.options.reexecutions {
            let field = format!("tasks[{}].verify", positions.get(number).copied().unwrap_or(number));
            let needed = usize::from(reexecutions) + 1;
            verification::must_have_workers(node, &field, &group.spec, None, needed).await?;
        }
    }
    Ok((submission, positions))
}

/// For the fuzz targets: the valid submissions that the endpoints make of a body.
pub(crate) fn submissions(body: &[u8], defaults: &TaskDefaults) -> Vec<Submit> {
    let of_job = || {
        let (heading, runs) = job_request(body)?;
        Ok(submission(TenantId(2), &Usual::free(defaults), None, heading, runs, wall_ms())?)
    };
    let of_tasks = |(runs, listed): (Vec<Run>, usize)| {
        let heading = Heading { listed, ..Heading::default() };
        Ok(submission(TenantId(2), &Usual::free(defaults), None, heading, runs, wall_ms())?)
    };
    let found = [of_job(), document(body).and_then(of_tasks), lines(body).and_then(of_tasks)];
    found.into_iter().filter_map(Result::ok).filter(|found| validate::submission(found).is_ok()).collect()
}

/// Checks a submission and proposes it. `positions` has the position of each group's first task in the
/// request. `again` is the job that is run again, if any.
pub(super) async fn propose(
    node: &Node,
    scope: Scope,
    submission: Submit,
    positions: &[usize],
    again: Option<JobId>,
) -> Result<(JobCreated, Level), Refusal> {
    propose_as(node, scope, submission, positions, again, Command::Submit).await
}

/// Checks the limits of a submission, and the content that it refers to, and notes the size of the files in its lists
/// of items. The arguments are those of [`propose`].
pub(super) async fn must_be_valid(
    node: &Node,
    scope: Scope,
    submission: &mut Submit,
    positions: &[usize],
    again: Option<JobId>,
) -> Result<(), Refusal> {
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    validate::submission(submission).map_err(|rejection| Refusal(rejected(&placed(rejection, at))))?;
    for (number, group) in submission.groups.iter().enumerate() {
        if let Some(capacity) = &node.capacity {
            fits(at(number), &group.spec.resources, capacity)?;
        }
    }
    let mut checked = BTreeSet::new();
    for (number, group) in submission.groups.iter().enumerate() {
        let inputs = group.spec.inputs.iter().map(|input| ("inputs", input.blob));
        let trees = group.spec.options.trees.iter().flatten().map(|tree| ("trees", tree.blob));
        let stdin = group.spec.stdin.map(|stdin| ("stdin", stdin));
        for (field, blob) in stdin.into_iter().chain(inputs).chain(trees) {
            if checked.insert((blob.digest, blob.size_bytes)) {
                let field = format!("tasks[{}].{field}", at(number));
                blobs::check(node, scope, &field, &blob.digest, blob.size_bytes, again).await?;
            }
        }
    }
    let listed_bytes = lists(node, scope, submission, at, again).await?;
    if listed_bytes > 0
        && quota::feature_level(node).await? >= LISTED_FILES_LEVEL
        && let Some(first) = submission.groups.first_mut()
    {
        first.spec.options.listed_bytes = Some(listed_bytes);
    }
    Ok(webhooks::check(node, submission).await?)
}

/// Like [`propose`], for a command that contains the submission.
pub(super) async fn propose_as(
    node: &Node,
    scope: Scope,
    mut submission: Submit,
    positions: &[usize],
    again: Option<JobId>,
    command: impl FnOnce(Submit) -> Command,
) -> Result<(JobCreated, Level), Refusal> {
    if let Err(refusal) = must_be_valid(node, scope, &mut submission, positions, again).await {
        // A new leader does not know the uploads of a submission that its predecessor has accepted.
        return repeated(node, &submission).await?.map(|created| (created, Level::Normal)).ok_or(refusal);
    }
    let earlier = earlier(&submission);
    // The lock keeps the collector from removing these output files until the new job refers to them.
    let _naming = match earlier.is_empty() {
        true => None,
        false => Some(node.keeping.name_earlier().await),
    };
    may_be_named(node, earlier).await?;
    node.must_have_room()?;
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    let (answer, level) = node.control.propose_at_level(command(submission)).await?;
    match answer.map_err(|rejection| rejected(&placed(rejection, at)))? {
        Answer::Submitted { job, tasks, duplicate } => Ok((job_created(job, tasks, duplicate), level)),
        other => Err(Refusal(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}")))),
    }
}

fn job_created(job: JobId, tasks: TaskRange, duplicate: bool) -> JobCreated {
    JobCreated { job: job.to_string(), first_task: tasks.first.to_string(), tasks: tasks.count, duplicate }
}

/// The job that the same submission has created with its idempotency key.
async fn repeated(node: &Node, submission: &Submit) -> Result<Option<JobCreated>, Refusal> {
    let (tenant, Some(key)) = (submission.tenant, submission.key.clone()) else { return Ok(None) };
    let found =
        node.control.read_linearizable(move |replica: &Replica| replica.state().job_of_key(tenant, &key));
    Ok(found.await?.map(|(job, tasks)| job_created(job, tasks, true)))
}

/// Refuses tasks of earlier jobs whose output files cannot be inputs: foreign, unfinished and failed ones.
async fn have_output(node: &Node, scope: Scope, submission: &Submit) -> Result<(), Refusal> {
    let Some(tasks) = task_ranges::at_most(earlier(submission), EARLIER_TASKS) else {
        let detail = format!("`inputs_from` names more than {EARLIER_TASKS} tasks of earlier jobs");
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("inputs_from");
        return Err(Refusal(problem.limit(EARLIER_TASKS as u64)));
    };
    if tasks.is_empty() {
        return Ok(());
    }
    let tasks: Vec<TaskId> = tasks.into_iter().collect();
    let (ended, mut reports) =
        (views::facts_of_ended(node, &tasks, tasks.len(), scope).await?, LastReport::default());
    if let Some(task) = tasks.iter().find(|task| ended.iter().all(|facts| facts.task != **task)) {
        let problem = Problem::new(ErrorCode::NotEnded, format!("task {task} has not ended"));
        return Err(Refusal(
            problem.field("inputs_from").hint(format!("`grey task wait {task}` waits for it")),
        ));
    }
    for facts in &ended {
        let state = views::task_status(node, facts, &mut reports)?.state;
        if state != "completed" {
            let detail = format!("task {} is {state}, so its output files are incomplete", facts.task);
            return Err(Refusal(Problem::new(ErrorCode::Conflict, detail).field("inputs_from")));
        }
    }
    Ok(())
}

/// The tasks of earlier jobs whose output files a submission uses.
fn earlier(submission: &Submit) -> Vec<TaskRange> {
    let inputs = submission.flow.stages.iter().flat_map(|stage| &stage.inputs);
    task_ranges::disjoint(inputs.flat_map(|input| &input.sources).filter_map(|source| match source {
        Source::Tasks(range) => Some(*range),
        Source::Stage(_) => None,
    }))
}

/// Refuses earlier tasks whose output files may have been removed. The ranges ascend, so each job is read once: its
/// record can have megabytes.
async fn may_be_named(node: &Node, ranges: Vec<TaskRange>) -> Result<(), Refusal> {
    let (mut job_end, mut ended_at_ms) = (TaskId(0), None);
    for range in ranges {
        let mut first = range.first;
        while first < range.end() {
            let expired =
                || Refusal(node.keeping.not_retained(format!("the output of task {first}"), Class::Results));
            if first >= job_end {
                (job_end, ended_at_ms) = job_of(node, first).await?.ok_or_else(expired)?;
            }
            let end = job_end.min(range.end());
            let tasks =
                TaskRange { first, count: u32::try_from(end.0.saturating_sub(first.0)).unwrap_or(u32::MAX) };
            let are_kept = |are_small| {
                ended_at_ms.is_none_or(|ended_at_ms| {
                    node.keeping.may_be_named(&node.records, ended_at_ms, are_small)
                })
            };
            if !(are_kept(false) || (are_kept(true) && have_small_files(node, tasks).await?)) {
                return Err(expired());
            }
            first = end;
        }
    }
    Ok(())
}

/// The task that follows the job of a task, and the time of the job's end, unless it is live.
async fn job_of(node: &Node, task: TaskId) -> Result<Option<(TaskId, Option<u64>)>, Problem> {
    let live =
        move |state: &grey_core::State| Some(state.jobs().get(&state.group_of(task)?.1.job)?.info.tasks);
    if let Some(tasks) = node.control.find_live(live).await? {
        return Ok(Some((tasks.end(), None)));
    }
    let found = node.records.job_of(task).map_err(|error| unreadable(&error))?;
    Ok(found.map(|(_, record)| (record.info.tasks.end(), Some(record.ended_at_ms))))
}

/// Whether the records of ended tasks contain all their output files. More than [`EARLIER_TASKS`] are not read.
async fn have_small_files(node: &Node, tasks: TaskRange) -> Result<bool, Problem> {
    if tasks.count as usize > EARLIER_TASKS {
        return Ok(false);
    }
    for task in tasks.tasks() {
        let (_, attempt) = views::ended_attempt(node, task, None).await?;
        let mut files = attempt.run().into_iter().flat_map(|(run, _)| &run.finished.result.files);
        if files.any(|file| matches!(file.content, Content::Blob(_))) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks the lists of items of a submission's arrays. Returns the size of the files that only they name.
async fn lists(
    node: &Node,
    scope: Scope,
    submission: &Submit,
    at: impl Fn(usize) -> usize,
    again: Option<JobId>,
) -> Result<u64, Refusal> {
    let (mut group, mut listed) = (0, BTreeMap::new());
    for stage in &submission.flow.stages {
        let first = group;
        group += stage.groups as usize;
        let Some(Items::Listed(list)) = stage.items else { continue };
        let field = format!("tasks[{}].items", at(first));
        blobs::check(node, scope, &field, &list.digest, list.size_bytes, again).await?;
        let used = UsedLines::of(submission.groups.get(first..group).unwrap_or_default());
        let until = node.keeping.promised_until();
        if again.is_some() {
            // Only a majority of the servers has each file, and nobody can send it again.
            let missing = stream::iter(items::missing(&node.blobs.local, list, used.clone()).await).map(Ok);
            let field = &field;
            let fetch = |file: BlobReference| async move {
                blobs::check(node, scope, field, &file.digest, file.size_bytes, again).await
            };
            missing.try_for_each_concurrent(CONCURRENT_FETCHES, fetch).await?;
        }
        let claims = node.claims.clone();
        let may_name = move |digest: &Digest| again.is_some() || claims.may_name(scope, digest);
        let problem = match items::check(&node.blobs.local, list, used, until, may_name).await {
            Ok(files) => {
                listed.extend(files.iter().map(|file| (file.digest, file.size_bytes)));
                continue;
            }
            Err(ListProblem::Line(line, what)) => {
                Problem::new(ErrorCode::InvalidRequest, format!("line {line} of the list {what}"))
            }
            Err(ListProblem::Count { tasks, lines }) => {
                let detail = format!("`count` is {tasks}, but the list has {lines} line(s)");
                Problem::new(ErrorCode::InvalidRequest, detail).limit(u64::from(lines))
            }
            Err(ListProblem::Unreadable(error)) => Problem::new(ErrorCode::Internal, error),
        };
        return Err(Refusal(problem.field(field)));
    }
    for blob in submission.blobs() {
        listed.remove(&blob.digest);
    }
    Ok(listed.into_values().fold(0, u64::saturating_add))
}

/// Refuses a task that needs more than the largest worker has.
fn fits(number: usize, needs: &Resources, capacity: &Resources) -> Result<(), Refusal> {
    for (field, what, need, has) in [
        ("cpu_millicores", "", needs.cpu_millicores, capacity.cpu_millicores),
        ("memory_bytes", " of memory", needs.memory_bytes, capacity.memory_bytes),
        ("disk_bytes", " of disk", needs.disk_bytes, capacity.disk_bytes),
    ] {
        if need > has {
            let shown = |value| amount::of_field(field, value);
            let detail = format!(
                "`tasks[{number}]` asks for {}{what}; the largest worker has {}",
                shown(need),
                shown(has)
            );
            let problem =
                Problem::new(ErrorCode::OutOfBounds, detail).field(format!("tasks[{number}].{field}"));
            return Err(Refusal(problem.limit(has).hint("ask for less, or split the task")));
        }
    }
    Ok(())
}

/// Like [`auth::behalf`]. A suspended tenant may repeat an accepted submission, because its client may lack the answer.
pub(super) async fn keyed_behalf(
    node: &Node,
    principal: &Principal,
    named: Option<&str>,
    key: Option<String>,
) -> Result<Behalf, Refusal> {
    let (behalf, is_suspended) = auth::behalf_and_suspension(&node.directory(), principal, named)?;
    if !is_suspended {
        return Ok(behalf);
    }
    let tenant = behalf.id;
    let is_known = move |replica: &Replica| key.is_some_and(|key| replica.state().knows_key(tenant, &key));
    match node.control.read_linearizable(is_known).await? {
        true => Ok(behalf),
        false => Err(Refusal(auth::suspended(&behalf.tenant))),
    }
}

/// The request's idempotency key, with the digest of the submission.
pub(super) fn key(
    headers: &HeaderMap,
    tenant: &str,
    name: &str,
    body: &[u8],
) -> Result<Option<IdempotencyKey>, Refusal> {
    let given = given_key(headers)?;
    Ok(given.map(|key| IdempotencyKey { key, body: body_digest(tenant, name, body) }))
}

/// The request's idempotency key.
pub(super) fn given_key(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let most_bytes = limits::KEY_BYTES;
    let Some(given) = headers.get("idempotency-key") else { return Ok(None) };
    let key = given.to_str().ok().filter(|key| (1..=most_bytes).contains(&key.len()));
    let key = key.ok_or_else(|| {
        refuse("Idempotency-Key", format!("the key must have 1 to {most_bytes} printable ASCII characters"))
    })?;
    Ok(Some(key.to_owned()))
}

/// The digest of a submission. It detects a key that is reused for another submission.
pub(super) fn body_digest(tenant: &str, name: &str, body: &[u8]) -> Digest {
    let mut digest = DigestBuilder::domain("grey/submission/v1");
    [tenant.as_bytes(), name.as_bytes(), body].into_iter().for_each(|field| digest.field(field));
    digest.finish()
}
