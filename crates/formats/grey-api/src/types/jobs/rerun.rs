//! Reruns that differ from their job, and the description by which a job can be made again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::TaskRequest;

/// The ways in which a rerun differs from its job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RerunRequest {
    /// Runs all tasks of these stages, and of those that depend on them. It excludes `which` and `tasks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from_stages: Vec<String>,
    /// Runs all tasks of these stages, and of those on which they depend. With `from_stages`, a stage must meet both.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub until_stages: Vec<String>,
    /// New values for each task: of its resources, GPUs, `timeout_ms`, `priority`, `retries`, `env`, `cache`,
    /// `environment_layers` and `architecture`. Other fields are refused. `env` adds to the variables of a task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<TaskRequest>,
    /// Whether the tasks lose their environment.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub without_environment: bool,
    /// Labels that add to those of the job, or replace them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The description of the new job; that of the old one when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 65_536)]
    pub description: Option<String>,
}

/// The way in which a client has made a job. Nobody has signed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobDescription {
    /// The text that came with the job, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}
