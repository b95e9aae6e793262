//! Retention times, and the deletion of content.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Retention times in milliseconds, after a job finishes. A request changes the given ones; a response has all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionTimes {
    /// Standard output and error, 1 second to 100 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1_000, maximum = 3_155_760_000_000_i64)]
    pub logs_ms: Option<u64>,
    /// Output files, 1 second to 100 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1_000, maximum = 3_155_760_000_000_i64)]
    pub results_ms: Option<u64>,
    /// Inputs of finished jobs, and uploads that no job uses, 1 day to 100 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 86_400_000, maximum = 3_155_760_000_000_i64)]
    pub inputs_ms: Option<u64>,
    /// Records and their proofs, 1 second to 100 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1_000, maximum = 3_155_760_000_000_i64)]
    pub history_ms: Option<u64>,
    /// Audit records, after their own time, 1 second to 100 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1_000, maximum = 3_155_760_000_000_i64)]
    pub audit_ms: Option<u64>,
    /// In a request: shorter times take effect at once, instead of after an hour. Responses lack it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub now: bool,
}

/// Shorter retention times that are not in force yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedRetention {
    /// The times that change.
    pub times: RetentionTimes,
    /// When they take effect, unless a disk is nearly full before; milliseconds since 1970.
    pub due_ms: u64,
    /// An upper bound of the logs and output files that are deleted then, in bytes.
    pub deleted_bytes: u64,
}

/// The deletion of a job's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContentDeleted {
    /// The job.
    pub job: String,
    /// Size of the deleted files for which the tenant was charged, in bytes. Small logs are not charged.
    pub deleted_bytes: u64,
}

/// Stored data for which a tenant is charged, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredContent {
    /// Standard output and error.
    pub logs_bytes: u64,
    /// Output files.
    pub results_bytes: u64,
    /// Inputs of jobs, and uploads.
    pub inputs_bytes: u64,
    /// The part of `inputs_bytes` that no job uses: finished and unfinished uploads. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused_uploads_bytes: Option<u64>,
}

/// The deletion of a tenant's unused uploads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UploadsDeleted {
    /// The tenant.
    pub tenant: String,
    /// Size of the deleted uploads in bytes.
    pub deleted_bytes: u64,
    /// Size of those that stay, because they are in flight or their upload URLs are still valid.
    pub kept_bytes: u64,
}

/// Retention of finished jobs on a node. Times are milliseconds after a job finishes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RetentionStatus {
    /// Retention time of standard output and error that are blobs.
    pub logs_ms: u64,
    /// Retention time of output files that are blobs.
    pub results_ms: u64,
    /// Retention time of records and their proofs.
    pub history_ms: u64,
    /// Retention time of inputs of finished jobs, and of uploads that no job uses.
    pub inputs_ms: u64,
    /// Segments of history.
    pub history_segments: u64,
    /// Size of their records in bytes.
    pub history_bytes: u64,
    /// Number of blobs at the last scan; absent before the first scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blobs: Option<u64>,
    /// Size of these blobs in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob_bytes: Option<u64>,
    /// Time of the last scan, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub looked_at_ms: Option<u64>,
    /// Records of jobs that finished before this time may be deleted; milliseconds since 1970, absent when none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_gone_until_ms: Option<u64>,
    /// Segments removed since the node started.
    pub removed_segments: u64,
    /// Blobs removed since the node started.
    pub removed_blobs: u64,
    /// Size of these blobs in bytes.
    pub removed_blob_bytes: u64,
    /// Shorter times that wait; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<PlannedRetention>,
}
