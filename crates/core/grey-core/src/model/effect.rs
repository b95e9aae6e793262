//! Effects: actions that follow from an applied entry. `apply` returns them and performs none.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::history::{Counts, HistoryRecord};
use super::ids::{AttemptId, Epoch, JobId, TaskId, TaskRange, TenantId, WorkerId};
use super::rejection::Rejection;
use super::task::{Stage, TaskSpec};
use super::tolerance::Tolerance;
use super::verdict::Verdict;

/// Attempts that are assigned to a worker, with the data that it needs to run them and to sign their statements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Worker, tasks and epoch.
    pub placement: Placement,
    pub job: JobId,
    /// First task of the group. The index of a task follows from its distance from this one.
    pub group: TaskId,
    pub tenant: Arc<str>,
    pub spec: Arc<TaskSpec>,
    /// The stage of the tasks, if the job has stages. It names the files and items that they get.
    pub stage: Option<Arc<Stage>>,
    /// The timeout of each attempt, in milliseconds: that of the specification, unless it was changed.
    pub timeout_ms: u64,
    /// Term of the assigning entry.
    pub term: u64,
    /// Index of the assigning entry.
    pub index: u64,
}

/// A change of a job or of its tasks, for watchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Index of the entry.
    pub index: u64,
    pub job: JobId,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// The job was accepted.
    Submitted,
    /// An attempt started. The event comes at the latest before the one of its end.
    AttemptStarted(AttemptId),
    /// An attempt ended.
    AttemptEnded {
        task: TaskId,
        /// The class of the outcome.
        outcome: &'static str,
        /// The exit code, if the worker reported one.
        exit_code: Option<u8>,
        /// Whether the task gets another attempt.
        retry: bool,
    },
    /// A cancel ended this many tasks.
    Cancelled(u64),
    /// An attempt has ended because it was preempted.
    Preempted {
        attempt: AttemptId,
        /// The task that gets its room, and the tenant of that task.
        by: (TaskId, TenantId),
        /// Its run time since its last checkpoint, in milliseconds.
        lost_ms: u64,
    },
    /// The verification of a task has a verdict.
    Verified { task: TaskId, verdict: Verdict },
    /// All tasks of the job have ended.
    Ended(Counts),
}

/// An action that follows from an applied entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send attempts to the worker. Leader only.
    Assign(Assignment),
    /// Ask the worker to stop an attempt. Leader only.
    Stop {
        /// The worker that holds the attempt.
        worker: WorkerId,
        attempt: AttemptId,
    },
    /// Ask the worker to stop an attempt as Ctrl-C does. Leader only.
    KeyboardInterrupt { worker: WorkerId, attempt: AttemptId },
    /// Ask the worker to stop an attempt whose task goes on. Leader only.
    Interrupt {
        worker: WorkerId,
        attempt: AttemptId,
        /// The time between `SIGTERM` and `SIGKILL`, in milliseconds.
        grace_ms: u64,
    },
    /// Ask the worker to return attempts that have not started. Leader only.
    Revoke { worker: WorkerId, attempts: Vec<AttemptId> },
    /// Tell the worker that the cluster has handled the state with this digest. Leader only.
    StateSaved { worker: WorkerId, attempt: AttemptId, digest: Digest },
    /// No task needs the checkpoint with this index any more. Every replica.
    StateDropped(Digest),
    /// Send the new timeout of attempts to the worker. Leader only.
    ChangeTimeout {
        /// The worker that holds the attempts.
        worker: WorkerId,
        attempts: Vec<AttemptId>,
        /// The new timeout, in milliseconds.
        timeout_ms: u64,
    },
    /// Send the tolerances of attempts to the worker. Leader only.
    Tolerate {
        /// The worker that holds the attempts.
        worker: WorkerId,
        tolerances: Vec<(AttemptId, Tolerance)>,
    },
    /// Store a record. Every replica.
    History(HistoryRecord),
    /// The cluster's log grew by 1 leaf at `position`. Store these hashes. Every replica.
    LogGrew {
        position: u64,
        /// The hash of the leaf, and every interior hash that it completes.
        hashes: Vec<Digest>,
    },
    /// Notify watchers. Every replica.
    Event(Event),
}

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The command was applied and has no other result.
    Done,
    Founded,
    /// A change of nodes, tokens, tenants or cluster settings was applied.
    Identity,
    /// A node was admitted, or has new certificates.
    Admitted {
        /// The number of the node, if it is a server.
        server: Option<u64>,
    },
    TenantCreated {
        /// The number of the tenant.
        tenant: TenantId,
    },
    /// A submission was accepted, or was accepted earlier with the same key.
    Submitted {
        job: JobId,
        tasks: TaskRange,
        /// Whether an earlier submission created the job.
        duplicate: bool,
    },
    /// A worker was registered.
    Registered {
        /// The number of the worker.
        worker: WorkerId,
        /// Attempts that the worker holds and the state does not have. The worker must stop them.
        unknown: Vec<AttemptId>,
    },
    /// A plan was applied.
    Planned {
        placed: u64,
        stale: u64,
    },
    /// A report was accepted. The worker can delete it.
    Reported {
        /// Whether the report was accepted before.
        duplicate: bool,
    },
    /// A worker returned attempts.
    Revoked {
        /// The number of attempts whose tasks returned to the queue.
        revoked: u64,
    },
    TimeoutChanged {
        /// The number of changed tasks.
        tasks: u64,
    },
    /// A cancel was applied.
    Cancelled {
        /// Tasks that the cancel ended.
        cancelled: u64,
        /// Tasks of the target that had ended before.
        already_ended: u64,
    },
    /// The latest version of a data set has the files of the command.
    DataAdded {
        version: u32,
        /// False if it had them before.
        is_new: bool,
    },
}

impl Answer {
    /// Whether the answer leaves nodes, tokens, tenants and cluster settings unchanged.
    pub fn is_routine(&self) -> bool {
        !matches!(
            self,
            Answer::Founded | Answer::Identity | Answer::Admitted { .. } | Answer::TenantCreated { .. }
        )
    }
}

/// The result of applying one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The answer for the proposer.
    pub answer: Result<Answer, Rejection>,
    /// The actions that follow, in order.
    pub effects: Vec<Effect>,
}

/// Assigns a run of neighbouring tasks to a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub worker: WorkerId,
    /// The tasks, all from the same group.
    pub tasks: TaskRange,
    /// The new epoch of these tasks: their current one plus 1.
    pub epoch: Epoch,
}
