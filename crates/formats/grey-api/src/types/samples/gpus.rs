//! The use of GPUs by tasks and jobs, and the words in which all clients show it. A figure that was not measured is absent.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::UsedAmount;

/// The use of an attempt's GPUs at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GpuUsageSample {
    /// The time since the start of the attempt, in milliseconds.
    pub age_ms: u64,
    /// The mean load of its GPUs since the sample before, 0–100; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<u64>,
    /// The most memory in use on one of its GPUs since the sample before; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
}

/// The use of one GPU by an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldGpu {
    /// Its mean load, 0–100; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<u64>,
    /// The most memory in use; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_memory_bytes: Option<u64>,
    /// The memory that it has; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_memory_bytes: Option<u64>,
}

/// The use of its GPUs by an attempt. Workers do not sign it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GpuUsage {
    /// The GPUs that the task has reserved, in thousandths.
    pub requested_gpu_milli: u64,
    /// The mean load of its GPUs since the start, 0–100; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<u64>,
    /// The most memory in use on one of its GPUs; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_memory_bytes: Option<u64>,
    /// Each of its GPUs, in the order of `CUDA_VISIBLE_DEVICES`.
    pub gpus: Vec<HeldGpu>,
    /// Whether the figures include other tasks of the tenant, which had fractions of the same GPU.
    pub is_shared: bool,
    /// The latest sample, while the attempt runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<GpuUsageSample>,
    /// Present if GPUs are held and idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle: Option<IdleGpus>,
}

/// GPUs that an attempt holds or held without using them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdleGpus {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Whether the attempt still runs.
    pub is_running: bool,
    /// The number of idle GPUs.
    pub gpus: u64,
    /// The number of GPUs that the attempt holds, or of which it holds a fraction.
    pub held_gpus: u64,
    /// The time for which all of them have been idle, in milliseconds.
    pub idle_ms: u64,
    /// The GPUs that would have been enough, in thousandths; absent if that is not less than the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advised_gpu_milli: Option<u64>,
}

/// The use of GPUs by a job's tasks that have the same name and the same request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupGpus {
    /// The name of the tasks; empty if they have none, or if the job has more than 50 names.
    pub name: String,
    /// The GPUs that each task has reserved, in thousandths.
    pub requested_gpu_milli: u64,
    /// The running and finished attempts that the figures cover.
    pub attempts: u64,
    /// The mean load of an attempt's GPUs, 0–100; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<UsedAmount>,
    /// The peak memory of an attempt on one GPU; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<UsedAmount>,
    /// Whether figures include other tasks of the tenant, which had fractions of the same GPU.
    pub is_shared: bool,
    /// The number of attempts with GPUs that are held and idle.
    pub idle_attempts: u64,
    /// At most 5 of these: running ones first, and then those with the most idle time.
    pub idle: Vec<IdleGpus>,
    /// The GPUs to request next time, in thousandths; absent if that is not less than the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advised_gpu_milli: Option<u64>,
}

/// The use of GPUs by a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobGpus {
    /// The groups of tasks that request GPUs, in the order of the job.
    pub groups: Vec<GroupGpus>,
    /// Whether groups or attempts are left out, because the job has too many.
    pub is_partial: bool,
}

/// Thousandths of a GPU as users write them, such as `0.25` or `2`.
pub fn shown_gpus(gpu_milli: u64) -> String {
    let text = format!("{}.{:03}", gpu_milli / 1_000, gpu_milli % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

impl GpuUsage {
    /// The meaning of `is_shared`.
    pub const SHARED: &str =
        "the figures are those of the whole GPU, which several tasks of the tenant share";

    /// The present figures of a running attempt, or the mean load and the peak memory of a finished one.
    fn figures(&self) -> (Option<u64>, Option<u64>) {
        match self.latest {
            Some(latest) => (latest.load_percent, latest.memory_bytes),
            None => (self.load_percent, self.peak_memory_bytes),
        }
    }

    /// The load and the memory for a list, such as `93%, 7.5 GiB`.
    pub fn brief(&self, shown_size: fn(u64) -> String) -> String {
        let shared = if self.is_shared { " (shared)" } else { "" };
        let idle = if self.idle.is_some() { " (idle)" } else { "" };
        match self.figures() {
            (None, None) => "unknown".to_owned(),
            (Some(percent), None) => format!("{percent}%{shared}{idle}"),
            (None, Some(bytes)) => format!("{}{shared}{idle}", shown_size(bytes)),
            (Some(percent), Some(bytes)) => format!("{percent}%, {}{shared}{idle}", shown_size(bytes)),
        }
    }

    /// The load and the memory in words.
    pub fn summary(&self, shown_size: fn(u64) -> String) -> String {
        let (load_percent, memory_bytes) = self.figures();
        let of_load = if self.latest.is_some() { "" } else { " on average" };
        let of_memory = if self.latest.is_some() { "" } else { " at most" };
        let load = match load_percent {
            Some(percent) => format!("{percent}% load{of_load}"),
            None => "load unknown".to_owned(),
        };
        let memory = match memory_bytes {
            Some(bytes) => format!("{} of memory{of_memory}", shown_size(bytes)),
            None => "memory unknown".to_owned(),
        };
        let mut text = format!("{load}, {memory}");
        if self.gpus.len() > 1 && memory_bytes.is_some() {
            text.push_str(&format!(" on the fullest of {}", self.gpus.len()));
        }
        if self.is_shared {
            text.push_str(&format!("; {}", GpuUsage::SHARED));
        }
        text
    }
}

impl IdleGpus {
    /// The finding, as a sentence about its task that lacks the subject. `shown_time` gets milliseconds.
    pub fn finding(&self, shown_time: fn(u64) -> String) -> String {
        let gpus = match (self.gpus, self.held_gpus) {
            (_, 1) => "its GPU".to_owned(),
            (idle, held) => format!("{idle} of its {held} GPUs"),
        };
        let verb = if self.is_running { "has left" } else { "left" };
        format!("{verb} {gpus} idle for {}", shown_time(self.idle_ms))
    }

    /// The remedy.
    pub fn advice(&self) -> String {
        advice(self.advised_gpu_milli, self.is_running)
    }
}

impl GroupGpus {
    /// The remedy for its idle GPUs, if it has any.
    pub fn advice(&self) -> Option<String> {
        let first = self.idle.first()?;
        Some(advice(self.advised_gpu_milli, first.is_running))
    }
}

/// An idle GPU is as often a fault of the program as one of the request, so the advice names both.
fn advice(advised_gpu_milli: Option<u64>, is_running: bool) -> String {
    match advised_gpu_milli {
        Some(0) => "request no GPU, or check that the program finds and uses it".to_owned(),
        Some(gpu_milli) => {
            format!("request gpu = {}, or check that the program keeps its GPUs busy", shown_gpus(gpu_milli))
        }
        None if is_running => "cancel the task if it is done, or check what the program waits for".to_owned(),
        None => {
            "check what the program waits for, and move work without a GPU into a task of its own".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpu_usage_never_shows_an_unknown_figure_as_a_number() {
        let size = |bytes: u64| format!("{bytes} B");
        let mut usage = GpuUsage {
            requested_gpu_milli: 250,
            load_percent: Some(93),
            peak_memory_bytes: None,
            gpus: Vec::new(),
            is_shared: false,
            latest: None,
            idle: None,
        };
        assert_eq!([usage.brief(size), usage.summary(size)], ["93%", "93% load on average, memory unknown"]);
        usage.latest = Some(GpuUsageSample { age_ms: 1, load_percent: None, memory_bytes: None });
        assert_eq!([usage.brief(size), usage.summary(size)], ["unknown", "load unknown, memory unknown"]);
        assert_eq!([0, 250, 10_000].map(shown_gpus), ["0", "0.25", "10"]);
    }
}
