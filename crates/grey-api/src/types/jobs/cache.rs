//! The result cache: the reads of cached tasks, and results that clients put there themselves.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::BlobRequest;
use crate::types::words::PathKind;

/// The start of the explanation of a miss whose item has only moved within its array.
pub const ONLY_INDEX_DIFFERS: &str = "only its index differs";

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
    /// `file`, `directory`, `symlink`, `other`, or `missing` if the task has looked for it in vain.
    #[schema(value_type = PathKind)]
    pub kind: String,
    /// The size of a file, unless the task has only checked that it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

/// The settings of a tenant's result cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CacheSettings {
    /// Whether clients may store and find their own results, which have no proof.
    pub unproved: bool,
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
    /// The job that holds it. Deleting the job's content removes it.
    pub job: String,
    /// The name of the token that has stored it.
    pub submitter: String,
}
