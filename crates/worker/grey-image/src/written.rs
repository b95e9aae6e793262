//! The paths that a layer has written, which its own whiteouts do not remove.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use grey_proof::Digest;

use crate::allowance::MAX_ENTRIES;
use crate::error::TreeError;

/// It has hashes, because the directories above 1 entry can have 256 KiB of paths.
#[derive(Default)]
pub(crate) struct Written(BTreeSet<u128>);

fn hash(path: &Path) -> u128 {
    Digest::of(path.as_os_str().as_bytes()).0.first_chunk().copied().map_or(0, u128::from_le_bytes)
}

impl Written {
    /// Adds a plain path and the directories above it.
    pub(crate) fn add(&mut self, path: &Path) -> Result<(), TreeError> {
        for path in path.ancestors() {
            if path.as_os_str().is_empty() || !self.0.insert(hash(path)) {
                break;
            }
        }
        if self.0.len() as u64 > MAX_ENTRIES {
            return Err(TreeError::Refused(format!(
                "a layer has more than {MAX_ENTRIES} files and directories"
            )));
        }
        Ok(())
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.0.contains(&hash(path))
    }
}
