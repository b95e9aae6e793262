//! Schedules of tenants.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grey_api::{
    DueTime, ErrorCode, JobCreated, Problem, ScheduleList, ScheduleRequest, ScheduleStatus, ScheduledRun,
};
use grey_core::{
    Answer, Command, Entry, MissedRuns, Overlap, PauseSchedule, Rejection, RemoveSchedule, RunAs, RunOutcome,
    Schedule, ScheduleDefinition, ScheduleProgress, SetSchedule, StartScheduledRun, TenantId,
    check_schedule_name, limits,
};
use grey_node::clock::wall_ms;
use grey_replica::Replica;
use grey_request::{Calendar, listed, named, refuse, rejected};
use grey_server::auth;
use grey_server::auth::{DEFAULT_TENANT, Principal, Scope};
use grey_server::node::{LiveState, Node};
use grey_server::schedules::next_run_ms;
use grey_server::submission::checks::validate_and_measure;
use grey_server::submission::ownership::may_change_schedule;
use grey_server::submission::{Unplaceable, prepared, run_as, trace_job, unplaceable_notes};
use grey_server::views::mapped_user;

use crate::part::Part;
use crate::query::Parameters;
use crate::reply::{Refusal, json, parse, whole};

/// The due times that the status of a schedule has.
const DUE_TIMES_SHOWN: usize = 5;

/// The tenant of a request: that of the token, or the named one.
pub(super) fn tenant_of(
    live: &LiveState,
    principal: &Principal,
    query: &Parameters,
) -> Result<TenantId, Refusal> {
    let (membership, named) = (live.membership(), query.get("tenant").map(String::as_str));
    let named = match principal.scope() {
        Scope::All => Some(named.unwrap_or(DEFAULT_TENANT)),
        Scope::Only(_) | Scope::Nothing => named,
    };
    match auth::listed(&membership, principal, named)? {
        Scope::Only(tenant) => Ok(tenant),
        Scope::All | Scope::Nothing => Err(Refusal(auth::unknown_tenant(&membership, principal, named))),
    }
}

fn run(run: &grey_core::ScheduledRun) -> ScheduledRun {
    let (job, reason) = match &run.outcome {
        RunOutcome::Submitted(job) => (Some(job.to_string()), None),
        RunOutcome::Overlapped(job) => (None, Some(format!("the previous run {job} had not ended"))),
        RunOutcome::Skipped(reason) => (None, Some(reason.clone())),
    };
    ScheduledRun { due_at_ms: run.due_ms, at_ms: run.wall_ms, job, reason }
}

/// A schedule as the API shows it, with this many due times and runs.
fn status(
    live: &LiveState,
    (tenant, name): (TenantId, &str),
    schedule: &Schedule,
    progress: &ScheduleProgress,
    shown: usize,
) -> ScheduleStatus {
    let definition = &schedule.definition;
    let mut next = Vec::new();
    if let Ok(calendar) = Calendar::of(&definition.cron, &definition.zone) {
        // The run of a paused schedule stays due until it is resumed.
        let first = if progress.paused {
            calendar.next_after(wall_ms().max(progress.last_due_ms))
        } else {
            Some(next_run_ms(&calendar, definition.missed, progress, wall_ms()))
        };
        let dues = core::iter::successors(first, |due_ms| calendar.next_after(*due_ms));
        next.extend(dues.take(shown).map(|at_ms| DueTime { at_ms, local: calendar.local(at_ms) }));
    }
    ScheduleStatus {
        name: name.to_owned(),
        tenant: live.tenant_name(tenant),
        cron: definition.cron.clone(),
        zone: definition.zone.clone(),
        overlap: definition.overlap.name().to_owned(),
        missed: definition.missed.name().to_owned(),
        paused: progress.paused,
        tasks: schedule.tasks,
        command: Vec::new(),
        changed_at_ms: definition.changed_wall_ms,
        changed_by: definition.changed_by.clone(),
        user: None,
        next,
        delayed_by: Some(progress.delayed_by.clone()).filter(|reason| !reason.is_empty() && !progress.paused),
        runs: progress.runs.iter().rev().take(if shown == 1 { 1 } else { usize::MAX }).map(run).collect(),
        notes: Vec::new(),
    }
}

type Stored = (Arc<Schedule>, ScheduleProgress);

async fn stored(live: &LiveState, tenant: TenantId, name: &str) -> Result<Option<Stored>, Problem> {
    let name = name.to_owned();
    let read = move |replica: &Replica| {
        let found = replica.state().schedule(tenant, &name);
        found.map(|(schedule, progress)| (schedule.clone(), progress.clone()))
    };
    live.control.read_linearizable(read).await
}

fn unknown(name: &str) -> Refusal {
    let shown = name.chars().take(limits::NAME_BYTES).collect();
    Refusal(rejected(&Rejection::UnknownSchedule(shown)))
}

async fn shown(live: &LiveState, tenant: TenantId, name: &str) -> Result<ScheduleStatus, Refusal> {
    let (schedule, progress) = stored(live, tenant, name).await?.ok_or_else(|| unknown(name))?;
    let mut status = status(live, (tenant, name), &schedule, &progress, DUE_TIMES_SHOWN);
    let first = schedule.definition.submission().and_then(|job| job.groups.into_iter().next());
    status.user = first.as_ref().and_then(|group| group.spec.options.run_as.as_ref()).map(mapped_user);
    status.command = first.map(|group| group.spec.command).unwrap_or_default();
    Ok(status)
}

/// Refuses a principal who may not change a schedule. Returns the Unix user of its due runs.
async fn may_change(
    live: &LiveState,
    principal: &Principal,
    tenant: TenantId,
    name: &str,
) -> Result<Option<RunAs>, Refusal> {
    let (schedule, _) = stored(live, tenant, name).await?.ok_or_else(|| unknown(name))?;
    may_change_schedule(live, principal, tenant, &schedule.definition)?;
    Ok(schedule.definition.run_as())
}

/// `GET /v1/schedules`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let read = move |replica: &Replica| {
        let schedules = replica.state().schedules_from((tenant, String::new()));
        let own = schedules.take_while(|((owner, _), ..)| *owner == tenant);
        let own =
            own.map(|((_, name), schedule, progress)| (name.clone(), schedule.clone(), progress.clone()));
        own.collect::<Vec<_>>()
    };
    let found = node.live.control.read_linearizable(read).await?;
    let schedules = found
        .iter()
        .map(|(name, schedule, progress)| status(&node.live, (tenant, name), schedule, progress, 1))
        .collect();
    json(&ScheduleList { schedules })
}

/// `GET /v1/schedules/{schedule}`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    json(&shown(&node.live, tenant, &name).await?)
}

/// The first due time of a schedule that is new, or replaces one with this progress. Missed runs stay missed unless
/// `since_ms` is given, and no due time is used twice.
fn first_due_ms(
    calendar: &Calendar,
    since_ms: Option<u64>,
    progress: Option<&ScheduleProgress>,
    now_ms: u64,
) -> Option<u64> {
    let from_ms = since_ms.or(progress.map(|progress| progress.next_due_ms));
    let after_ms = from_ms.map_or(now_ms, |from_ms| from_ms.saturating_sub(1).min(now_ms));
    calendar.next_after(after_ms.max(progress.map_or(0, |progress| progress.last_due_ms)))
}

/// `POST /v1/schedules`.
pub(crate) async fn set(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: ScheduleRequest = parse(&whole(body)?, "the schedule")?;
    check_schedule_name(&request.name).map_err(|rejection| rejected(&rejection))?;
    let calendar = Calendar::of(&request.cron, request.zone.as_deref().unwrap_or("UTC"))?;
    let overlap = named("overlap", request.overlap, &Overlap::ALL, Overlap::name)?;
    let missed = named("missed", request.missed, &MissedRuns::ALL, MissedRuns::name)?;
    let (fields, groups) = listed(request.job)?;
    let submitter = auth::submitter_of(&node.live.membership(), &principal, fields.tenant.as_deref())?;
    let (tenant, name) = (submitter.id, request.name);
    if groups.iter().any(|group| group.request.api_access) {
        let detail =
            "`api_access` needs a submitter, which a schedule lacks; give its tasks a token in `secrets`";
        return Err(Problem::new(ErrorCode::InvalidRequest, detail).field("api_access").into());
    }
    if groups.iter().any(|group| !group.request.secret_env.is_empty()) {
        return Err(grey_request::refuse(
            "secret_env",
            "`secret_env` lasts for only one job; a schedule needs `secrets`",
        )
        .into());
    }
    let (mut submission, positions) = prepared(&node, &submitter, None, fields, groups).await?;
    if !submission.after_jobs().is_empty() {
        return Err(Refusal(refuse("after", "the job of a schedule cannot wait for other jobs")));
    }
    let validated =
        validate_and_measure(&node, submitter.scope, &mut submission, &positions, None, Unplaceable::Queue)
            .await?;
    let now_ms = wall_ms();
    let job = Entry { time_ms: 0, command: Command::Submit(submission) }.encode();
    let definition = ScheduleDefinition {
        cron: request.cron,
        zone: calendar.zone_name().to_owned(),
        overlap: overlap.unwrap_or(Overlap::Skip),
        missed: missed.unwrap_or(MissedRuns::Once),
        job: job.map_err(|error| Problem::new(ErrorCode::OutOfBounds, error.to_string()).field("job"))?,
        changed_by: submitter.name,
        changed_wall_ms: now_ms,
    };
    let (replaces, mut before) = (request.replace, stored(&node.live, tenant, &name).await?);
    loop {
        if let Some((schedule, _)) = before.as_ref().filter(|_| replaces) {
            may_change_schedule(&node.live, &principal, tenant, &schedule.definition)?;
        }
        let progress = before.as_ref().map(|(_, progress)| progress);
        let next_due_ms = first_due_ms(&calendar, request.since_ms, progress, now_ms).ok_or_else(|| {
            refuse("cron", format!("`{}` never comes: no month has such a day", definition.cron))
        })?;
        let body =
            SetSchedule { tenant, name: name.clone(), definition: definition.clone(), next_due_ms, replaces };
        let Err(problem) = node.live.control.propose(Command::SetSchedule(Box::new(body))).await else {
            break;
        };
        if !replaces || problem.code != ErrorCode::Conflict {
            return Err(Refusal(problem));
        }
        // The loop repeats only if a run has used `next_due_ms` meanwhile, and runs are 500 ms apart.
        before = stored(&node.live, tenant, &name).await?;
        if before.as_ref().is_none_or(|(_, progress)| progress.last_due_ms < next_due_ms) {
            return Err(Refusal(problem));
        }
    }
    json(&ScheduleStatus { notes: validated.notes, ..shown(&node.live, tenant, &name).await? })
}

/// `DELETE /v1/schedules/{schedule}`.
pub(crate) async fn remove(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&live, &principal, &query)?;
    let user = may_change(&live, &principal, tenant, &name).await?;
    // A removal and a new schedule of the same name would amount to a replacement.
    run_as::must_be_or_operate(&live, &principal, user.as_ref(), "the schedule", "remove it")?;
    let status = shown(&live, tenant, &name).await?;
    live.control.propose(Command::RemoveSchedule(RemoveSchedule { tenant, name })).await?;
    json(&status)
}

/// `POST /v1/schedules/{schedule}/pause` and `POST /v1/schedules/{schedule}/resume`.
pub(crate) async fn set_paused<const PAUSED: bool>(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&live, &principal, &query)?;
    let user = may_change(&live, &principal, tenant, &name).await?;
    if !PAUSED {
        run_as::must_be_or_operate(&live, &principal, user.as_ref(), "the schedule", "resume it")?;
    }
    let body = PauseSchedule { tenant, name: name.clone(), paused: PAUSED };
    live.control.propose(Command::PauseSchedule(body)).await?;
    json(&shown(&live, tenant, &name).await?)
}

/// `POST /v1/schedules/{schedule}/run`.
pub(crate) async fn submit(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    Query(query): Query<Parameters>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    node.stored.must_have_room()?;
    let (schedule, _) = stored(&node.live, tenant, &name).await?.ok_or_else(|| unknown(&name))?;
    // Such a run cancels the owner's previous one, or keeps the next one from starting.
    if schedule.definition.overlap != Overlap::Allow {
        may_change_schedule(&node.live, &principal, tenant, &schedule.definition)?;
    }
    let tenant_name = node.live.tenant_name(tenant);
    let (submitter, _) =
        auth::submitter_and_suspension(&node.live.membership(), &principal, Some(&tenant_name))?;
    let added = run_as::run_fields(&submitter);
    let note = run_as::change_note("the schedule", schedule.definition.run_as(), added.run_as.clone());
    let fire =
        StartScheduledRun { tenant, name, due: None, submitter: submitter.name, wall_ms: wall_ms(), added };
    match node.live.control.propose(Command::StartScheduledRun(fire)).await? {
        Answer::Submitted { job, tasks, duplicate } => {
            let mut notes = Vec::from_iter(note);
            // The job exists, so a failure here must not look like a refusal.
            if node.live.is_local
                && let Ok((_, groups)) = grey_server::views::groups(&node.stored, job).await
            {
                let specs = groups.iter().map(|(_, spec)| spec).enumerate().collect();
                notes.extend(unplaceable_notes(&node, specs, Unplaceable::Queue).await.unwrap_or_default());
            }
            let (job, first_task, tasks) = (job.to_string(), tasks.first.to_string(), tasks.count);
            let created = JobCreated { job, first_task, tasks, duplicate, notes };
            trace_job(&node.monitoring, Some(&headers), &created);
            json(&created)
        }
        other => Err(Refusal(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}")))),
    }
}
