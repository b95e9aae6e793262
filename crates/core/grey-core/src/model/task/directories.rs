//! Directories of any size, as inputs and as outputs.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::spec::BlobReference;

/// A directory by its digest, and the place of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryReference {
    /// The root of its Merkle tree.
    pub digest: Digest,
    /// The number of its files and links.
    pub files: u64,
    /// The size of its files together.
    pub size_bytes: u64,
    /// The list of the blobs with its content.
    pub index: BlobReference,
}

/// A directory whose content is placed into a task's working directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputDirectory {
    /// Relative path below the working directory. It is empty for a *project*, which is the working directory itself.
    pub path: String,
    pub content: DirectoryReference,
}

impl InputDirectory {
    pub fn is_project(&self) -> bool {
        self.path.is_empty()
    }
}
