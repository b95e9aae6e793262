//! Facts: the events that checkers observe.

use std::collections::BTreeMap;

use grey_core::{
    Answer, Applied, AttemptId, Cancel, ChangeTimeout, Counts, Effect, Epoch, EventKind, JobId, Outcome,
    Phase, Rejection, Resources, State, Submit, TaskId, TaskRange, TenantId, WorkerId,
};
use grey_proof::Digest;

/// An operation of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// Submits a job. It is `feasible` if some worker can run each of its tasks.
    Submit { body: Box<Submit>, feasible: bool },
    /// Cancels a job or a task.
    Cancel(Cancel),
    /// Changes the timeout of a job or a task.
    ChangeTimeout(ChangeTimeout),
    /// Reads the counts of a job.
    Read(JobId),
    /// Cancels a job of another tenant.
    CancelForeign(Cancel),
}

/// The final answer to a client's operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// The result of a command.
    Applied(Result<Answer, Rejection>),
    /// The counts of a job; `None` when it has ended.
    Read(Option<Counts>),
}

/// An attempt that a plan assigned to a worker.
#[derive(Debug, Clone, Copy)]
pub struct Placed {
    pub attempt: AttemptId,
    pub group: TaskId,
    pub worker: WorkerId,
}

/// An event of the simulated cluster.
#[derive(Debug)]
pub enum Fact<'a> {
    /// A replica applied an entry.
    Applied {
        server: u64,
        term: u64,
        index: u64,
        /// Whether this replica is the first that applies the index.
        first: bool,
        /// The replica's state, after this entry or a later one of the same turn.
        state: &'a State,
        applied: &'a Applied,
        /// Placements of a plan; empty when the state is that after a later entry.
        placed: &'a [Placed],
        /// Cancelled attempts that have yet to stop, if this entry cancelled any; empty when the state is that after a
        /// later entry.
        stopping: &'a [AttemptId],
    },
    /// A replica restarted from its checkpoint, which covers `reports` reports.
    Restored { server: u64, index: u64, reports: u64, hash: Option<Digest> },
    /// A replica installed a snapshot, which covers `reports` reports. It never had the entries before it.
    Installed { server: u64, index: u64, reports: u64, hash: Option<Digest> },
    /// A replica became leader, by its own state.
    Leads { server: u64, term: u64 },
    /// A replica is not the leader. No recent fault affects `untouched` of the `members`, itself included.
    Follows { server: u64, untouched: usize, members: usize },
    /// A thread worked for a long time without sending anything.
    Turned { name: &'a str, worked_us: u64 },
    /// A client sent a request, for the first time or again. Earlier requests of the same operation may still take
    /// effect.
    Asked { client: usize, operation: u64, wish: &'a Wish },
    /// A client's request was refused because its tenant is suspended.
    Refused { tenant: TenantId },
    /// A client received the final answer to an operation.
    Answered { client: usize, operation: u64, wish: &'a Wish, told: &'a Told },
    /// A worker received an assignment, for the first time or again.
    Given { tasks: TaskRange, epoch: Epoch },
    /// A worker passed an attempt to its executor.
    Started { worker: Digest, attempt: AttemptId, needs: Resources, capacity: Resources },
    /// The process of an attempt is gone, because it ended or was stopped.
    Stopped { worker: Digest, attempt: AttemptId, outcome: Option<Outcome> },
    /// A worker and its attempts are paused until a given time.
    Frozen { worker: Digest, until_us: u64 },
    /// A worker's process ended, and every attempt with it.
    WorkerDied { worker: Digest },
    /// The state and history of a running server at the end of the run.
    Final { server: u64, state: &'a State, history: &'a BTreeMap<u64, Digest> },
}

/// The placements of a plan, from the state after it.
pub fn placed(state: &State, applied: &Applied) -> Vec<Placed> {
    if !matches!(applied.answer, Ok(Answer::Planned { placed: 1.., .. })) {
        return Vec::new();
    }
    let index = state.applied_index();
    let new = state.live().iter().filter(|(_, live)| live.assigned_index == index);
    let placed = new.filter_map(|(task, live)| {
        let worker = live.phase.worker()?;
        Some(Placed { attempt: AttemptId { task: *task, epoch: live.epoch }, group: live.group, worker })
    });
    placed.collect()
}

/// Cancelled attempts that have yet to stop, if this entry cancelled any.
pub fn stopping(state: &State, applied: &Applied) -> Vec<AttemptId> {
    let cancels = |effect: &Effect| matches!(effect, Effect::Event(event) if matches!(event.kind, EventKind::Cancelled(_)));
    if !applied.effects.iter().any(cancels) {
        return Vec::new();
    }
    let stopping = state.live().iter().filter(|(_, live)| matches!(live.phase, Phase::Stopping { .. }));
    stopping.map(|(task, live)| AttemptId { task: *task, epoch: live.epoch }).collect()
}
