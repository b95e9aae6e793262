//! The server's gate to a running task: it checks the permission, has the attempt marked, and leaves the audit record.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ErrorCode, ExecFrame, ExecFrames, Problem};
use grey_core::{
    Ability, AttemptId, Command, ExecEvent, ForbiddenBy, OfferedInput, Phase, RecordExec, State, TaskId,
    TenantId,
};
use grey_node::attempts::{MARK_PORT, NOT_MARKED};
use grey_proof::Digest;
use grey_server::auth::Principal;
use grey_server::auth::person::Caller;
use grey_server::node::{Node, Workers};
use grey_server::submission::ownership::may_enter;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Pieces that wait in each direction.
pub(super) const PIECES_WAITING: usize = 8;
/// The members of a gang that are marked at the same time, and the time in which each has to start and to answer.
const CONCURRENT_MARKS: usize = 32;
const MARK_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL_MS: u64 = 200;

/// The streams to and from a task.
pub(super) struct Link {
    pub(super) input: Sender<Bytes>,
    pub(super) output: Receiver<Bytes>,
}

/// An attempt that a worker holds.
struct Held {
    attempt: AttemptId,
    worker: Digest,
    has_started: bool,
    /// Whether the worker has the ability in question.
    is_able: bool,
}

fn held(state: &State, task: TaskId, ability: Ability) -> Option<Held> {
    let live = state.live().get(&task)?;
    let worker = state.workers().get(&live.phase.worker()?)?;
    Some(Held {
        attempt: AttemptId { task, epoch: live.epoch },
        worker: worker.node,
        has_started: !matches!(live.phase, Phase::Assigned { .. }),
        is_able: worker.abilities.has(ability),
    })
}

/// The attempt that a request is about.
struct Target {
    held: Held,
    tenant: TenantId,
    refusal: Option<Problem>,
    /// All members of its gang, unless they have their marks. They compute with each other's data.
    unmarked: Vec<TaskId>,
}

fn forbidden(task: TaskId, by: ForbiddenBy, tenant: &str) -> Problem {
    let hint = match by {
        ForbiddenBy::Task => "submit it again without `enter = false`".to_owned(),
        ForbiddenBy::Tenant => format!("an operator can allow it: `grey tenant entering {tenant} allow`"),
        ForbiddenBy::Cluster => "an operator can allow it: `grey cluster entering allow`".to_owned(),
    };
    Problem::new(ErrorCode::Forbidden, format!("task {task} cannot be entered: {} forbids that", by.name()))
        .hint(hint)
}

fn target(state: &State, task: TaskId, way: Ability, caller: &Caller) -> Option<Target> {
    let (held, (first, group)) = (held(state, task, way)?, state.group_of(task)?);
    let job = &state.jobs().get(&group.job)?.info;
    let tenant = job.tenant;
    let spec = state.spec(first)?;
    if let Err(refusal) = may_enter(caller, task, &job.submitter, spec) {
        return Some(Target { held, tenant, refusal: Some(refusal), unmarked: Vec::new() });
    }
    if way == Ability::Channel {
        let is_streamed = spec.options.offered_input == Some(OfferedInput::Streamed);
        let refusal = (spec.options.channel.is_none() && !is_streamed).then(|| {
            Problem::new(ErrorCode::Conflict, format!("task {task} has no channel"))
                .hint("submit it with `channel`")
        });
        return Some(Target { held, tenant, refusal, unmarked: Vec::new() });
    }
    let name = &state.tenants().get(&tenant)?.name;
    let refusal = state.entering_forbidden_by(task).map(|by| forbidden(task, by, name));
    let mut unmarked = Vec::new();
    if spec.options.gang.is_some() && !state.is_entered(task) {
        unmarked.extend(group.tasks.tasks());
    }
    Some(Target { held, tenant, refusal, unmarked })
}

fn not_running(task: TaskId) -> Problem {
    Problem::new(ErrorCode::Conflict, format!("task {task} does not run"))
        .hint(format!("`grey task status {task}` shows its state"))
}

/// The streams to the worker of an attempt. The worker does nothing before their first frame.
async fn link(workers: &Workers, Held { attempt, worker, .. }: &Held) -> Result<Link, Problem> {
    let ((input, ours), (theirs, output)) = (channel(PIECES_WAITING), channel(PIECES_WAITING));
    match (&workers.executor, &workers.remote_logs) {
        (Some(executor), _) => executor.enter(*attempt, ours, theirs),
        (None, Some(streams)) if streams.exec(worker, *attempt, ours, theirs).await => {}
        (None, Some(_)) => {
            // A worker connects again after its restart, and after a change of the leader.
            let detail = format!("the worker of task {} is not connected at the moment", attempt.task);
            return Err(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(RETRY_INTERVAL_MS));
        }
        (None, None) => return Err(not_running(attempt.task)),
    }
    Ok(Link { input, output })
}

/// Asks a worker to mark an attempt, and returns the exit code of its answer.
async fn ask_for_mark(workers: &Workers, held: &Held) -> Option<u8> {
    let (mut link, mut frames) = (link(workers, held).await.ok()?, ExecFrames::default());
    link.input.send(ExecFrame::Connect(MARK_PORT).encode()).await.ok()?;
    loop {
        frames.push(&link.output.recv().await?);
        if let Some(ExecFrame::End(end)) = frames.next_frame().ok()? {
            return Some(end.exit_code);
        }
    }
}

/// Returns once a member of a gang cannot sign any more that it was not entered, unless its program has exited.
async fn mark_member(node: &Node, member: AttemptId) -> Result<(), Problem> {
    let marked = async {
        loop {
            let found = node
                .live
                .control
                .read_with_history(move |state| held(state, member.task, Ability::TrackEntering));
            let Some(held) = found.await?.filter(|held| held.attempt == member && held.is_able) else {
                return Ok(());
            };
            match ask_for_mark(&node.workers, &held).await {
                Some(0) => return Ok(()),
                Some(NOT_MARKED) if held.has_started => return Ok(()),
                _ => tokio::time::sleep(Duration::from_millis(RETRY_INTERVAL_MS)).await,
            }
        }
    };
    tokio::time::timeout(MARK_TIMEOUT, marked).await.unwrap_or_else(|_| {
        let detail = format!(
            "entering a gang marks all its members, and {} has not started or its worker does not answer",
            member.task
        );
        Err(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(RETRY_INTERVAL_MS))
    })
}

/// Opens the streams to a running task, and returns them with their committed audit record. `way` is the ability that its
/// worker needs. Every way but [`Ability::Channel`] enters the task.
pub(super) async fn open(
    node: &Node,
    principal: &Principal,
    task: TaskId,
    way: Ability,
    program: String,
) -> Result<(RecordExec, Link), Problem> {
    let caller = Caller::of(&node.live.membership(), principal);
    let found = node.live.control.read_with_history(move |state| target(state, task, way, &caller)).await?;
    let Some(Target { held, tenant, refusal, unmarked }) = found else {
        // The task may not exist.
        grey_server::views::facts(&node.stored, task).await?;
        return Err(not_running(task));
    };
    refusal.map_or(Ok(()), Err)?;
    if !held.is_able {
        let detail = "the worker of the task has an earlier version, or the task began under one";
        return Err(Problem::new(ErrorCode::Conflict, detail).hint("upgrade the worker"));
    }
    let attempt = held.attempt;
    let marks = stream::iter(unmarked).map(|task| mark_member(node, AttemptId { task, ..attempt }));
    marks.buffer_unordered(CONCURRENT_MARKS).try_collect::<()>().await?;
    let link = link(&node.workers, &held).await?;
    let event = if way == Ability::Channel { ExecEvent::ChannelOpened } else { ExecEvent::Begun };
    let record = RecordExec { tenant, attempt, program, event };
    node.live.control.propose(Command::RecordExec(record.clone())).await?;
    Ok((record, link))
}
