//! A job as people look at it: its title, the work that it has done, and its attempts over time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::TaskState;

/// The work of a job by its submitter's own count, such as the calls that its processes have served. No proof has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobTally {
    /// The thing that is counted, in the singular, such as `call`.
    #[schema(min_length = 1, max_length = 32)]
    pub unit: String,
    /// The counts for each kind of work.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub parts: Vec<TallyPart>,
    /// Tasks that the submitter cancels because it has no work for them. They do not make the job's state `cancelled`.
    /// All tasks of the job must have `channel`.
    #[serde(default)]
    pub spare_tasks: u64,
}

/// The counts of one kind of work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TallyPart {
    /// Its name, such as that of a function.
    #[schema(max_length = 128)]
    pub name: String,
    /// Units that have succeeded.
    #[serde(default)]
    pub completed: u64,
    /// Units that have failed.
    #[serde(default)]
    pub failed: u64,
}

impl JobTally {
    /// The finished units of all parts, and the failed ones among them.
    pub fn totals(&self) -> (u64, u64) {
        let sum = |count: fn(&TallyPart) -> u64| self.parts.iter().map(count).fold(0, u64::saturating_add);
        (sum(|part| part.completed.saturating_add(part.failed)), sum(|part| part.failed))
    }
}

impl super::JobStatus {
    /// Its name, or else its command.
    pub fn title(&self) -> Option<&str> {
        Some(self.name.as_str()).filter(|name| !name.trim().is_empty()).or(self.command.as_deref())
    }

    /// The cancelled tasks that its submitter did not need.
    pub fn spare_tasks(&self) -> u64 {
        self.tally.as_ref().map_or(0, |tally| tally.spare_tasks.min(self.counts.cancelled))
    }
}

/// The successful tasks of a job whose results may be incomplete. Grey has killed their background processes, or left
/// out files.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct JobWarnings {
    /// Their number. If all tasks were cache hits, up to 1,000 of each array are checked.
    pub tasks: u64,
    /// The first of them for up to 3 different messages, each with its message.
    pub messages: BTreeMap<String, String>,
    /// Whether the job has more tasks than the server could read in time.
    pub is_partial: bool,
}

/// The attempts of a job over time. Cache hits and attempts on lost workers have no span.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct JobTimeline {
    /// At most 1,000 spans on at most 100 workers, by worker and start.
    pub spans: Vec<TimelineSpan>,
    /// Whether the spans cover only a sample of the attempts, because the job has too many attempts or workers.
    pub is_partial: bool,
    /// The number of cache hits in each stage. With `is_partial`, there may be more.
    pub cached: Vec<u64>,
}

/// An attempt, or several in the same state that began and finished at about the same times on one worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimelineSpan {
    /// The name of the worker's node, or the beginning of its id if it has left the cluster.
    pub node: String,
    /// The task of one of the attempts.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// The name of that task; may be empty.
    pub name: String,
    /// The number of attempts.
    pub attempts: u64,
    /// `running`, `completed`, `failed`, or `cancelled` for any attempt that the cluster has stopped.
    #[schema(value_type = TaskState)]
    pub state: String,
    /// The first start, in milliseconds since 1970.
    pub started_at_ms: u64,
    /// The length of the span in milliseconds, which grows while an attempt still runs.
    pub duration_ms: u64,
    /// The time before the start in which the worker fetched inputs, in milliseconds; the longest one of several
    /// attempts. Absent if it was below 500 ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_wait_ms: Option<u64>,
}
