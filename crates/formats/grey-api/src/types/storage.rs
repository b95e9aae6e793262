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

/// A request to check the stored data, or for the progress of a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageCheckRequest {
    /// The check whose progress is wanted. Without it, a new one starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Only look for missing files, instead of reading all files and records.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub quick: bool,
}

/// The progress and the findings of a check of the stored data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageCheck {
    /// Its id, for the next request.
    pub id: u64,
    /// Whether all servers that answer have finished.
    pub finished: bool,
    /// The findings of each server.
    pub servers: Vec<CheckedServer>,
    /// Number of files that no server has.
    pub lost: u64,
    /// The digests of the first 100,000 of them.
    pub lost_files: Vec<String>,
    /// The first 100,000 jobs that need them.
    pub damaged_jobs: Vec<String>,
}

/// The part of a server in a check of the stored data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckedServer {
    /// Its name.
    pub name: String,
    /// Number of files that it has read.
    pub read: u64,
    /// Number of missing or damaged files that it has fetched from other servers.
    pub repaired: u64,
    /// The reason why its data is not known to be complete and intact, apart from lost files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
