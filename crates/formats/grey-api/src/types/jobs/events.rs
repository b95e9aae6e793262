//! The events of jobs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::{AttemptOutcome, EventName, VerdictName};

/// An event: the `data` of a server-sent event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventMessage {
    /// Index of the log entry that caused the event.
    pub index: u64,
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// `submitted`, `attempt_started`, `attempt_ended`, `preempted`, `cancelled`, `job_ended` or `verified`.
    #[schema(value_type = EventName)]
    pub kind: String,
    /// The task, if the event is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: Option<String>,
    /// Number of the attempt that started, or was preempted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// How an attempt ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<AttemptOutcome>)]
    pub outcome: Option<String>,
    /// The exit code of an attempt that has finished; absent when its worker was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
    /// Whether the task is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<bool>,
    /// Number of tasks, if the event is about several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<u64>,
    /// How many tasks of a job that has finished have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<u64>,
    /// The verdict of a verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<VerdictName>)]
    pub verdict: Option<String>,
    /// The task that gets the room of a preempted attempt. It may belong to another tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub for_task: Option<String>,
    /// The run time of a preempted attempt since its last checkpoint, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_ms: Option<u64>,
}
