//! Directories of any size.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A directory whose blobs were uploaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectoryRequest {
    /// Its place below the working directory. Empty for a project, which is the working directory itself.
    pub path: String,
    /// SHA-256 of its `Directory` message in the Remote Execution API.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// The number of its files and links.
    pub files: u64,
    /// The size of its files together.
    pub size_bytes: u64,
    /// SHA-256 of the blob that lists its other blobs.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub index_digest: String,
    /// The length of that blob.
    pub index_size_bytes: u64,
}

/// Output files that are too many to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputDirectory {
    /// SHA-256 of its `Directory` message in the Remote Execution API.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// The number of its files and links.
    pub files: u64,
    /// The size of its files together.
    pub size_bytes: u64,
}
