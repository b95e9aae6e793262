//! The use of resources by tasks and jobs, and figures over time.

pub(crate) mod gpus;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::gpus::{GpuUsageSample, GroupGpus};

/// The use of resources at one moment of an attempt. Workers do not sign it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageSample {
    /// The time since the start of the attempt, in milliseconds.
    pub age_ms: u64,
    /// The mean number of CPUs since the sample before, in thousandths.
    pub cpu_millicores: u64,
    /// CPU time since the start, in microseconds.
    pub cpu_time_us: u64,
    /// Memory without cached files; in a series, the most since the sample before.
    pub memory_bytes: u64,
    /// The size of its files on the worker's disk, likewise.
    pub disk_bytes: u64,
}

/// The use of resources by an attempt over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskUsage {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// The number of the attempt; 0 before the first one.
    pub attempt: u32,
    /// At most 64 samples over its whole run, oldest first. An attempt of less than about 2 s has none.
    pub samples: Vec<UsageSample>,
    /// The same for its GPUs; absent if it has none, or if its worker does not measure them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_samples: Vec<GpuUsageSample>,
}

/// The median and the maximum of some amounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct UsedAmount {
    /// Half of the amounts are at most this one.
    pub median: u64,
    /// The highest amount.
    pub highest: u64,
}

/// The requested and used resources of a job's tasks that have the same name and the same request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupUsage {
    /// The name of the tasks; empty if they have none, or if the job has more than 50 names.
    pub name: String,
    /// The number of these tasks.
    pub tasks: u64,
    /// Their finished attempts that the figures cover. Cancelled and lost ones do not count.
    pub attempts: u64,
    /// Those of them that were killed for their memory use.
    pub out_of_memory: u64,
    /// The CPUs that each task has reserved, in thousandths.
    pub requested_cpu_millicores: u64,
    /// The memory that each task has reserved.
    pub requested_memory_bytes: u64,
    /// The disk space that each task has reserved.
    pub requested_disk_bytes: u64,
    /// The mean number of CPUs of an attempt, in thousandths.
    pub cpu_millicores: UsedAmount,
    /// The peak memory of an attempt.
    pub memory_bytes: UsedAmount,
    /// The run time of an attempt, in milliseconds.
    pub duration_ms: UsedAmount,
    /// The peak size of an attempt's files, among the first 1,000 attempts with samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<UsedAmount>,
    /// The CPUs to request next time, in thousandths; absent without attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advised_cpu_millicores: Option<u64>,
    /// The memory to request next time; absent without attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advised_memory_bytes: Option<u64>,
    /// The use of GPUs, also by running attempts; absent if the tasks request none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu: Option<GroupGpus>,
}

/// The part of its request that a job has used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobUsage {
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// At most 50 groups of tasks, in the order of the job.
    pub groups: Vec<GroupUsage>,
    /// Whether groups or attempts are left out, because the job has too many.
    pub is_partial: bool,
}

/// The finished tasks of a job at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProgressPoint {
    /// The moment, in milliseconds since 1970.
    pub at_ms: u64,
    /// Tasks that had completed, failed or been cancelled.
    pub ended: u64,
}

/// The progress of a job over time. A server keeps it in memory, for the newest 1,000 jobs of several tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct JobProgress {
    /// The points since the job began to run, oldest first. Empty if this server has not watched the job.
    pub points: Vec<ProgressPoint>,
    /// Tasks that have finished per hour over these points; absent before the first one has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks_per_hour: Option<u64>,
    /// The time until the end of the job at that rate, in milliseconds; absent for a finished job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// The load of the cluster at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadPoint {
    /// The moment, in milliseconds since 1970.
    pub at_ms: u64,
    /// Tasks that ran.
    pub running_tasks: u64,
    /// Tasks that had not started.
    pub waiting_tasks: u64,
    /// The CPUs that running tasks had reserved, in thousandths.
    pub reserved_cpu_millicores: u64,
    /// The CPUs of the reachable workers, in thousandths.
    pub capacity_cpu_millicores: u64,
}

/// The load of the cluster over the last hour, or since the start of the server that answers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterLoad {
    /// One point every 10 s, oldest first.
    pub points: Vec<LoadPoint>,
}
