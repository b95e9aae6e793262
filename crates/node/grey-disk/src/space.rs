//! The room on the disk of a path.

use std::path::Path;

use crate::error::StoreError;

/// Bytes free for this user on the disk of a path.
pub fn free_bytes(path: &Path) -> Result<u64, StoreError> {
    let facts = rustix::fs::statvfs(path)
        .map_err(|error| StoreError::io(&path.display().to_string(), "measure", error.into()))?;
    Ok(facts.f_bavail.saturating_mul(facts.f_frsize))
}

/// Whether the disk of a path has too few inodes for the files of a task. Some file systems have no limit, and report 0
/// of 0.
pub fn lacks_inodes(path: &Path) -> bool {
    const MIN_INODES: u64 = 16;
    rustix::fs::statvfs(path).is_ok_and(|facts| facts.f_files > 0 && facts.f_favail < MIN_INODES)
}

/// Size of the disk of a path, in bytes.
pub fn total_bytes(path: &Path) -> Result<u64, StoreError> {
    let facts = rustix::fs::statvfs(path)
        .map_err(|error| StoreError::io(&path.display().to_string(), "measure", error.into()))?;
    Ok(facts.f_blocks.saturating_mul(facts.f_frsize))
}
