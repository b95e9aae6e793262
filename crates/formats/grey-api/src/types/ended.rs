//! Requests and responses about the ends of many tasks, and about those that still wait.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::jobs::TaskResult;
use super::words::{TaskState, TasksText};

/// The tasks that a client is waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EndedTasksRequest {
    /// Tasks such as `t7`, and ranges such as `t9..t12`; at most 10,000 tasks in total.
    #[schema(min_items = 1, max_items = 10_000, value_type = Vec<TasksText>)]
    pub tasks: Vec<String>,
    /// Whether to include small output in the response.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub with_content: bool,
}

/// The requested tasks that have finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndedTasks {
    /// Tasks that have finished, lowest first; at most 1,000. Leave them out of the next request.
    pub ended: Vec<EndedTask>,
    /// Number of the request's other tasks. Some of them may have finished, too.
    pub others: u64,
}

/// A finished task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndedTask {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub id: String,
    /// Its job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// `completed`, `failed` or `cancelled`.
    #[schema(value_type = TaskState)]
    pub state: String,
    /// The reason for the state, where the state alone does not explain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The result of its last attempt; absent when it was cancelled before, or its worker was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<TaskResult>,
    /// The content of small output, if the request asks for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<SmallContent>,
}

/// Output of up to 4,096 bytes each, in Base64. Larger output is absent: read it with its own request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SmallContent {
    /// Standard output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdout: Option<String>,
    /// Standard error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stderr: Option<String>,
    /// Output files by their path, as in the result. Files whose paths have the same text are absent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
}

/// The tasks of a job that wait to start or to stop.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct WaitingTasks {
    /// Those that have neither started nor finished, as ranges such as `t9..t12`, lowest first.
    #[schema(value_type = Vec<TasksText>)]
    pub tasks: Vec<String>,
    /// The cancelled ones whose processes may still run, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<TasksText>)]
    pub stopping: Vec<String>,
}
