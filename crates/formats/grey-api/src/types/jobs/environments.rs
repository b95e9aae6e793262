//! The environments that a tenant stores.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An environment with all layers that jobs have used together with its largest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredEnvironment {
    /// The digest of its largest layer.
    pub id: String,
    /// The subject of its build. Absent for an uploaded environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Size of its layers in bytes.
    pub size_bytes: u64,
    /// Time of its last build or use.
    pub used_at_ms: u64,
    /// Whether an unfinished job or a schedule needs it.
    pub in_use: bool,
    /// The latest job that has used it, other than a build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_job: Option<String>,
    /// The name of that job, or else its command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_job_name: Option<String>,
}

impl StoredEnvironment {
    /// The beginning of the name of a job that builds a layer. Pruning deletes the files of such jobs.
    pub const BUILD_PREFIX: &str = "environment: ";
    /// If a cluster has a partition of this name, all environments are built there, and nothing else runs there.
    pub const BUILD_PARTITION: &str = "grey-builds";
}

/// Environments of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EnvironmentList {
    /// The most recently used one comes first.
    pub environments: Vec<StoredEnvironment>,
    /// Their size in bytes. A layer that several of them share counts once.
    pub size_bytes: u64,
}

/// Selects environments to delete. Those in use always stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PruneRequest {
    /// The `id` of each.
    pub ids: Vec<String>,
}
