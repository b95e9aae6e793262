//! Directories of any size.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::blobs::BlobCreated;

/// A directory whose blobs were uploaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectoryRequest {
    /// Its place below the working directory. Empty for a project, which is the working directory itself.
    pub path: String,
    /// SHA-256 of its `Directory` message in the Remote Execution API.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// The number of its files and symlinks.
    pub files: u64,
    /// The total size of its files.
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
    /// The number of its files and symlinks.
    pub files: u64,
    /// The total size of its files.
    pub size_bytes: u64,
}

/// The outputs of a task, which can now be read as blobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputBlobs {
    /// By name, with the entries of a directory right after it. Directories with entries may be left out.
    pub entries: Vec<OutputEntry>,
}

/// An output file, a symlink, or else a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct OutputEntry {
    /// Its path among the outputs.
    pub path: String,
    /// The content of a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<BlobCreated>,
    /// Whether the owner of a file may execute it.
    pub executable: bool,
    /// The target of a symlink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}
