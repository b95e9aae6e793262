//! The result cache: the reads of cached tasks, dry runs, and results that clients put there themselves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{BlobRequest, JobRequest};
use crate::types::words::PathKind;

/// The paths that a cached task has used outside of its inputs and of the distribution's directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskReads {
    /// The paths, sorted.
    pub paths: Vec<ReadPath>,
    /// The reason why the result is not used again. The list may be incomplete then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_cached: Option<String>,
}

/// A path on a task's worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReadPath {
    /// The absolute path.
    pub path: String,
    /// `file`, `distribution` for a file of the Linux distribution, `directory`, `symlink`, `other`, or `missing` if the task
    /// looked for it and it did not exist.
    #[schema(value_type = PathKind)]
    pub kind: String,
    /// The size of a file, unless the task has only checked that it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

/// The results of a job for which the cache has not worked as usual.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct JobCache {
    /// The number of successful tasks whose results are not used again.
    pub not_cached: u64,
    /// The first of them for up to 3 different reasons, each with its reason.
    pub reasons: BTreeMap<String, String>,
    /// A cache hit whose reads were never watched, which only the jobs of earlier releases have. If all tasks were
    /// hits, up to 1,000 of each array are checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwatched_hit: Option<String>,
    /// Whether the job has more tasks than the server could read in time.
    pub is_partial: bool,
}

/// A job to look up in the cache. Its files need not be uploaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DryRunRequest {
    /// The job.
    pub job: JobRequest,
    /// The text of each list that its tasks name in `items`, by its digest.
    #[serde(default)]
    pub lists: BTreeMap<String, String>,
}

/// The tasks of a job that would run now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRun {
    /// The stages, in the order of the request.
    pub stages: Vec<DryRunStage>,
}

/// A stage in a dry run. A task whose output files are unknown counts as 1 item of an array over them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct DryRunStage {
    /// The name of its tasks; may be empty.
    pub name: String,
    /// The number of tasks that would be cache hits.
    pub cached: u64,
    /// The number of tasks that would run.
    pub run: u64,
    /// The number of the other tasks, such as those that get files from a task that runs.
    pub unknown: u64,
    /// The reasons for the first tasks that would miss the cache.
    pub reasons: Vec<String>,
}

/// The settings of a tenant's result cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CacheSettings {
    /// Whether clients may store and find their own results, which have no proof.
    pub unproved: bool,
}

/// The lookups of a tenant's build tools that the present leader has answered. A lookup is a miss if it finds neither
/// a proved nor an unproved result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct CacheLookups {
    /// Lookups that found a result.
    pub hits: u64,
    /// Lookups that found none.
    pub misses: u64,
    /// The time of the first of them, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
}

/// A client's own result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UnprovedRequest {
    /// Its uploaded description, in any format.
    pub value: BlobRequest,
    /// The uploaded blobs that it names. The 1,024 largest count as inputs of the tenant.
    #[serde(default)]
    pub blobs: Vec<BlobRequest>,
}

/// A result that a client has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnprovedResult {
    /// Its description.
    pub value: BlobRequest,
    /// The job that holds it. Deleting the job's files removes it.
    pub job: String,
    /// The name of the token that has stored it.
    pub submitter: String,
}
