//! The rows of the state. They are checkpointed, hashed and changed through the overlay.

use std::sync::Arc;

use grey_proof::{Digest, LogTree};
use serde::{Deserialize, Serialize};

use crate::apply::multiplied;
use crate::attempt::SandboxLevel;
use crate::command::TaskDefaults;
use crate::constraint::{Constraints, Devices, Tier};
use crate::ids::{Epoch, JobId, TaskId, TaskRange, TenantId, WorkerId};
use crate::isolation::isolation_of;
use crate::limits;
use crate::options::TaskOptions;
use crate::quarantine::{Quarantine, QuarantineOptions, WorkerHealth};
use crate::range_set::RangeSet;
use crate::spec::{Resources, TaskSpec};

/// The row of the cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// The cluster's identity. Unset until the bootstrap.
    pub cluster: Option<Digest>,
    /// The feature level in force; 0 until the bootstrap.
    pub feature_level: u16,
    /// Wall clock at the founding, milliseconds since 1970.
    pub founded_at_ms: u64,
    /// Cluster time of the last applied entry, in milliseconds.
    pub time_ms: u64,
    /// Wall clock of the server that received the latest submission, cancel or command with a requester, milliseconds
    /// since 1970, or the time of a later result that has stopped a job. No placement depends on it.
    pub wall_ms: u64,
    /// Jobs submitted so far.
    pub jobs_submitted: u64,
    /// Tasks submitted so far.
    pub tasks_submitted: u64,
    /// Workers registered so far.
    pub workers_registered: u32,
    /// Numbers assigned to servers so far.
    pub servers_numbered: u64,
    /// Placements that were dropped because they were stale.
    pub stale_placements: u64,
    /// Results that were refused because of another attempt or a cancel.
    pub refused_results: u64,
    /// Quarantines and open breakers that were refused because there were too many. The cause probably lies elsewhere.
    pub quarantine_alerts: u64,
    /// Entries whose effects were discarded because of a broken invariant.
    pub internal_bugs: u64,
    /// The frontier of the cluster's log of reports.
    pub log: LogTree,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// Unique name.
    pub name: Arc<str>,
    /// Values for tasks that leave them unset.
    pub defaults: TaskDefaults,
    /// Share relative to others, in thousandths.
    pub weight_milli: u32,
    /// Whether the tenant may not submit jobs.
    pub suspended: bool,
    /// Tasks that wait.
    pub queued_tasks: u64,
    /// Tasks assigned or running.
    pub held_tasks: u64,
    /// Resources of these assigned and running tasks.
    pub usage: Resources,
    /// Stored idempotency keys.
    pub keys: u64,
}

/// Whether a worker can be reached, as the log has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The worker has registered.
    Present,
    /// The worker's lease has expired. It holds nothing until it registers again.
    Lost,
}

impl Presence {
    /// The name in listings.
    pub fn name(self) -> &'static str {
        match self {
            Presence::Present => "present",
            Presence::Lost => "lost",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The node's identity.
    pub node: Digest,
    /// The host's name.
    pub name: Arc<str>,
    pub incarnation: u64,
    pub session: u64,
    pub presence: Presence,
    /// The worker's health and its past quarantines.
    pub quarantine: Quarantine,
    /// The number of the latest report of this incarnation.
    pub last_sequence: u64,
    pub capacity: Resources,
    /// Resources of all attempts that the worker holds, started or not. Prefetched ones can raise them above the
    /// capacity.
    pub charged: Resources,
    /// The number of attempts that the worker wants to hold.
    pub slots: u32,
    /// The number of attempts that it holds.
    pub held: u32,
    /// The isolation that it can enforce.
    pub sandbox: SandboxLevel,
    pub tier: Tier,
    /// Whether it gets no new tasks. A copy of its node's row.
    pub cordoned: bool,
    /// Its labels, sorted by key.
    pub labels: Vec<(String, String)>,
    /// Its devices, sorted by name.
    pub devices: Vec<WorkerDevices>,
    /// Digest of its certificate.
    pub certificate: Digest,
    /// The tags of the task options that the worker understands, ascending. The encoded row has them at its end if
    /// there are any, and the state's loader reads them.
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    pub options: Vec<u16>,
}

/// Devices of a kind that a worker has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerDevices {
    pub name: String,
    /// The number of devices that the worker has.
    pub count: u32,
    /// Devices of the attempts that the worker holds. Prefetched ones can raise them above the count.
    pub charged: u64,
}

impl Worker {
    /// Whether the worker could run a task when empty.
    pub fn suits(&self, spec: &TaskSpec) -> bool {
        spec.resources.fits(&self.capacity) && self.is_of_kind(spec)
    }

    /// Whether the worker meets a task's requirements, apart from its resources.
    pub(crate) fn is_of_kind(&self, spec: &TaskSpec) -> bool {
        self.meets(&spec.constraints)
            && self.has(&spec.devices)
            && self.understands(&spec.options)
            && spec.options.mounts.as_ref().is_none_or(|mounts| mounts.are_granted_by(&self.labels))
            && !spec.options.avoids(&self.node)
    }

    /// The isolation that the worker can enforce.
    pub fn isolation(&self) -> SandboxLevel {
        isolation_of(self.sandbox, &self.options)
    }

    /// Whether the worker has announced each of these options.
    pub fn understands(&self, options: &TaskOptions) -> bool {
        options.tags().all(|tag| self.options.binary_search(&tag).is_ok())
    }

    pub fn meets(&self, constraints: &Constraints) -> bool {
        let has = |label: &(String, String)| self.labels.binary_search(label).is_ok();
        // Workers without evidence get no tasks, even if a task accepts them.
        let is_known = self.tier > Tier::None;
        is_known
            && self.tier >= constraints.tier
            && self.sandbox >= constraints.sandbox
            && constraints.labels.iter().all(has)
    }

    /// Whether the worker has these devices, free or not.
    pub fn has(&self, devices: &[Devices]) -> bool {
        devices.iter().all(|needed| {
            self.devices.iter().any(|kind| kind.name == needed.name && kind.count >= needed.count)
        })
    }

    /// Whether the attempts that the worker holds need more devices of a task's kinds than it has.
    pub(crate) fn lacks_devices(&self, spec: &TaskSpec) -> bool {
        spec.devices.iter().any(|needed| {
            let kind = self.devices.iter().find(|kind| kind.name == needed.name);
            kind.is_none_or(|kind| kind.charged > u64::from(kind.count))
        })
    }

    /// The number of attempts that the worker may hold in its present state.
    pub fn usable_slots(&self) -> u32 {
        match self.presence {
            Presence::Present if self.cordoned => 0,
            Presence::Present => self.quarantine.slots(self.slots, &QuarantineOptions::default()),
            Presence::Lost => 0,
        }
    }

    /// Whether the worker's heartbeats are missing.
    pub fn is_suspect(&self) -> bool {
        matches!(
            self.quarantine.standing,
            WorkerHealth::Suspect { .. } | WorkerHealth::Quarantined { silent: true, .. }
        )
    }

    /// Whether the worker could start a task at once.
    pub(crate) fn could_start(&self, spec: &TaskSpec) -> bool {
        let with_it = self.charged.checked_add(&spec.resources);
        let has_free = |needed: &Devices| {
            let kind = self.devices.iter().find(|kind| kind.name == needed.name);
            kind.is_some_and(|kind| u64::from(kind.count) >= kind.charged.saturating_add(needed.count.into()))
        };
        self.suits(spec)
            && with_it.is_some_and(|charged| charged.fits(&self.capacity))
            && spec.devices.iter().all(has_free)
    }

    /// Whether the attempts that the worker holds need more than it has, so that some wait for others.
    pub(crate) fn is_overcharged(&self) -> bool {
        !self.charged.fits(&self.capacity)
            || self.devices.iter().any(|kind| kind.charged > u64::from(kind.count))
    }

    /// Whether some attempts wait on the worker for others. It lacks resources, or it holds more than the slots that
    /// it asks for. The latter happens when long attempts follow a run of short ones.
    pub(crate) fn is_overfull(&self) -> bool {
        self.is_overcharged() || self.held > self.slots
    }

    /// Whether the worker would be less overfull without a task. Revoking any other task is useless, because the
    /// planner would assign it to the worker again.
    pub(crate) fn is_relieved_of(&self, spec: &TaskSpec) -> bool {
        let (charged, capacity, needed) = (&self.charged, &self.capacity, &spec.resources);
        let over = |charged: u64, capacity: u64, needed: u64| charged > capacity && needed > 0;
        let over_devices = |needed: &Devices| {
            let kind = self.devices.iter().find(|kind| kind.name == needed.name);
            kind.is_some_and(|kind| over(kind.charged, kind.count.into(), needed.count.into()))
        };
        self.held > self.slots
            || over(charged.cpu_millicores, capacity.cpu_millicores, needed.cpu_millicores)
            || over(charged.memory_bytes, capacity.memory_bytes, needed.memory_bytes)
            || over(charged.disk_bytes, capacity.disk_bytes, needed.disk_bytes)
            || spec.devices.iter().any(over_devices)
    }

    /// The number of attempts that the worker starts at once, from its slots. It asks for at least twice as many.
    pub(crate) fn started_at_once(&self) -> u32 {
        self.slots.div_ceil(2)
    }

    /// Charges the worker for attempts of a task. `None` if a charge would overflow.
    pub(crate) fn charge(&mut self, spec: &TaskSpec, attempts: u32) -> Option<()> {
        self.held = self.held.checked_add(attempts)?;
        self.charged = self.charged.checked_add(&multiplied(&spec.resources, attempts)?)?;
        for needed in &spec.devices {
            let kind = self.devices.iter_mut().find(|kind| kind.name == needed.name)?;
            let more = u64::from(needed.count).checked_mul(u64::from(attempts))?;
            kind.charged = kind.charged.checked_add(more)?;
        }
        Some(())
    }

    /// Removes the charge of 1 attempt. `None` if a charge would fall below zero.
    pub(crate) fn release(&mut self, spec: &TaskSpec) -> Option<()> {
        self.held = self.held.checked_sub(1)?;
        self.charged = self.charged.checked_sub(&spec.resources)?;
        for needed in &spec.devices {
            let kind = self.devices.iter_mut().find(|kind| kind.name == needed.name)?;
            kind.charged = kind.charged.checked_sub(u64::from(needed.count))?;
        }
        Some(())
    }
}

/// The constant data of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobInfo {
    pub tenant: TenantId,
    /// The authenticated sender.
    pub submitter: String,
    /// The user's name for the job.
    pub name: String,
    /// Labels, sorted by key.
    pub labels: Vec<(String, String)>,
    /// Wall clock of the submission, milliseconds since 1970.
    pub created_at_ms: u64,
    pub tasks: TaskRange,
    /// The idempotency key. It expires some time after the job's end.
    pub key: Option<String>,
}

/// The tasks of a job by phase. Their sum is the job's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Waiting, also during a back-off.
    pub pending: u64,
    /// Assigned and not started.
    pub assigned: u64,
    pub running: u64,
    /// Succeeded.
    pub completed: u64,
    /// Failed permanently.
    pub failed: u64,
    pub cancelled: u64,
}

impl Counts {
    /// The number of all tasks. This sum and [`Counts::live`] saturate, because loading a state adds counts before it
    /// has checked them.
    pub fn total(&self) -> u64 {
        let ended = [self.completed, self.failed, self.cancelled];
        ended.into_iter().fold(self.live(), u64::saturating_add)
    }

    /// Tasks that have not ended.
    pub fn live(&self) -> u64 {
        self.pending.saturating_add(self.assigned).saturating_add(self.running)
    }
}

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
    /// The task waits for the end of its back-off.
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
}

impl Phase {
    pub fn worker(self) -> Option<WorkerId> {
        match self {
            Phase::Ready | Phase::Backoff { .. } => None,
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

/// A task that was assigned at least once and has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveTask {
    pub group: TaskId,
    /// The epoch of its latest assignment.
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

/// Key of an idempotency record.
pub type KeyId = (TenantId, String);
