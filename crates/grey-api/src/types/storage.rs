//! The place of a cluster's content, and its largest users.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A tenant or a job that stores a lot of data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageUser {
    /// The name of the tenant, or the id of the job.
    pub name: String,
    /// The size of its files; for a job, without its inputs.
    pub stored_bytes: u64,
}

/// The state of a cluster's storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageStatus {
    /// The bucket that holds the files; absent if they are on the servers' disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// Whether this server's disk is so full that large inputs and outputs wait or are refused.
    pub holds_back: bool,
    /// The tenants that store the most, largest first. Empty for the token of a tenant.
    pub largest_tenants: Vec<StorageUser>,
    /// The same for jobs. Those that have finished count as of the last scan.
    pub largest_jobs: Vec<StorageUser>,
}
