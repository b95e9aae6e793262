//! The jobs of other people: their outlines, and the right to change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::JobCounts;

/// The visibility of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueSetting {
    /// Whether every tenant sees the outlines of all unfinished jobs, and which devices are free.
    pub public: bool,
}

/// The rule for changing the jobs of colleagues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OwnershipSetting {
    /// Whether only its owner and the administrators may, which is the default. A tenant's setting overrides the cluster's.
    pub enforced: bool,
}

/// A page of unfinished jobs, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Queue {
    /// The jobs.
    pub jobs: Vec<QueuedJob>,
    /// The value of `from` for the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The outline of a job, without its name, commands or files. Resources are those of its first task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueuedJob {
    /// Its id.
    pub id: String,
    /// The id of its first task.
    pub first_task: String,
    /// The Unix user as whom it runs, or else its submitter.
    pub user: String,
    /// Those of its labels that have the size, the partition and the indexes of a job of `sbatch`.
    pub labels: BTreeMap<String, String>,
    /// Its tasks by state.
    pub counts: JobCounts,
    /// The time of its submission, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// The number of earlier jobs for which it still waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_jobs: Option<u64>,
    /// CPU in thousandths of a core.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// The number of devices of each kind.
    pub devices: BTreeMap<String, u32>,
    /// Maximum run time of an attempt in milliseconds.
    pub timeout_ms: u64,
    /// Its waiting tasks, as up to 1,000 ranges such as `t9..t12`.
    pub waiting: Vec<String>,
    /// Up to 10,000 of its running tasks.
    pub running: Vec<RunningTask>,
}

impl QueuedJob {
    /// The keys that `labels` can have.
    pub const LABELS: [&str; 4] = ["slurm.array", "slurm.cpus", "slurm.partition", "slurm.size"];
}

/// A task in the queue that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunningTask {
    /// Its id.
    pub id: String,
    /// The name of its worker.
    pub node: String,
    /// The time since the start of its attempt, in milliseconds.
    pub running_ms: u64,
}

/// The facts about a cancelled task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cancellation {
    /// The name of the token that has cancelled it, if a person did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The Unix user to whom that token was mapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_uid: Option<u32>,
    /// The attempt that was stopped, once its worker has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<StoppedAttempt>,
}

/// An attempt that ran when its task was cancelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoppedAttempt {
    /// The name of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Its start, in milliseconds since 1970.
    pub started_at_ms: u64,
    /// Its run time in microseconds.
    pub duration_us: u64,
    /// Its CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Its peak memory in bytes.
    pub peak_memory_bytes: u64,
}
