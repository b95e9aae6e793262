//! The rows of jobs that have not ended: their groups, their assigned tasks, and their idempotency keys.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::model::{Counts, Epoch, JobId, JobInfo, RangeSet, TaskId, TaskRange, TaskSpec, WorkerId, limits};
use crate::state::State;
use crate::table::Table;

/// A job that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub info: Arc<JobInfo>,
    pub counts: Counts,
    /// Cancelled attempts that their worker has not reported as stopped.
    pub stopping: u64,
}

impl Job {
    /// The number of attempts that workers hold.
    pub fn held(&self) -> u64 {
        self.counts.assigned.saturating_add(self.counts.running).saturating_add(self.stopping)
    }
}

/// A run of equal tasks of a job that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub job: JobId,
    /// The tasks of the group. The first one is the key of the row.
    pub tasks: TaskRange,
    /// The priority from 0 to 255, higher first, as in the specification.
    pub priority: u8,
    /// Cluster time of the submission, in milliseconds. The tasks age from then on.
    pub queued_at_ms: u64,
    /// Tasks that were never assigned.
    pub pending: RangeSet,
}

impl Group {
    /// The group's position in its tenant's queue; lower comes first. A task of priority `p` that has waited for `w`
    /// counts as `p + w / step`. All waiting tasks age alike, so the difference between two of them is constant, and
    /// the rank need not change as time passes.
    pub fn rank(&self) -> u64 {
        let below_highest = u64::from(u8::MAX - self.priority);
        self.queued_at_ms.saturating_add(below_highest * limits::AGEING_STEP_MS)
    }
}

/// The phase of a task that was assigned at least once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The task waits for its next assignment.
    Ready,
    /// The task waits for the end of its back-off. With a claim, it is placed as soon as the claimed room is free.
    Backoff {
        /// The end of the back-off, in cluster milliseconds.
        until_ms: u64,
    },
    /// The task is assigned to a worker and has not started.
    Assigned {
        /// The worker that holds the attempt.
        worker: WorkerId,
    },
    /// The task runs.
    Running {
        /// The worker that holds the attempt.
        worker: WorkerId,
    },
    /// The task is cancelled, and its worker has not reported yet that it stopped.
    Stopping {
        /// The worker that holds the attempt.
        worker: WorkerId,
    },
    /// The task waits for other members of its gang: for the end of their attempts, or for the first member's turn.
    InGang,
}

impl Phase {
    pub fn worker(self) -> Option<WorkerId> {
        match self {
            Phase::Ready | Phase::Backoff { .. } | Phase::InGang => None,
            Phase::Assigned { worker } | Phase::Running { worker } | Phase::Stopping { worker } => {
                Some(worker)
            }
        }
    }
}

/// The clock of a running attempt, in cluster milliseconds. The worker's own clock ends the attempt at its timeout.
/// This one only detects workers that fail to do so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunClock {
    /// The cluster time at which its start was reported.
    pub started_ms: u64,
    /// The time at which the cluster asks the worker to end the attempt: after its timeout and the grace periods, and
    /// again after each request.
    pub overdue_ms: u64,
}

/// A task that was assigned at least once, or has claimed room, and has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveTask {
    pub group: TaskId,
    /// The epoch of its latest assignment; 0 before the first one.
    pub epoch: Epoch,
    /// Term of the entry that assigned it.
    pub assigned_term: u64,
    /// Index of the entry that assigned it.
    pub assigned_index: u64,
    /// Failures of the task itself so far.
    pub failures: u16,
    /// Lost attempts so far.
    pub losses: u16,
    /// Its timeout in milliseconds, if it differs from the specification.
    pub timeout_ms: Option<u64>,
    /// The clock of its running attempt.
    pub clock: Option<RunClock>,
    pub phase: Phase,
}

impl LiveTask {
    /// The row of a task that leaves the pending ones of its group.
    pub(crate) fn new(group: TaskId, phase: Phase) -> LiveTask {
        LiveTask {
            group,
            epoch: Epoch(0),
            assigned_term: 0,
            assigned_index: 0,
            failures: 0,
            losses: 0,
            timeout_ms: None,
            clock: None,
            phase,
        }
    }
}

/// A stored idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecord {
    /// Digest of the submission's body.
    pub body: Digest,
    /// The job that the submission created.
    pub job: JobId,
    /// The job's tasks, for the answer to a repeated submission.
    pub tasks: TaskRange,
    /// The expiry, in cluster milliseconds. Unset while the job lives.
    pub expires_at_ms: Option<u64>,
}

impl State {
    /// Jobs that have not ended.
    pub fn jobs(&self) -> &Table<JobId, Job> {
        &self.jobs
    }

    /// Groups of jobs that have not ended.
    pub fn groups(&self) -> &Table<TaskId, Group> {
        &self.groups
    }

    /// Tasks that were assigned at least once and have not ended.
    pub fn live(&self) -> &Table<TaskId, LiveTask> {
        &self.live
    }

    pub fn spec(&self, group: TaskId) -> Option<&Arc<TaskSpec>> {
        self.specs.get(&group).map(|spec| &**spec)
    }

    /// The group of a task, if its job is live.
    pub fn group_of(&self, task: TaskId) -> Option<(TaskId, &Group)> {
        let (first, group) = self.groups.range(..=task).next_back()?;
        group.tasks.contains(task).then_some((*first, group))
    }
}
