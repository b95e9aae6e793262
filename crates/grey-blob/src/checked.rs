//! Blobs whose content this process has checked. A write changes a file's time, so they need no second reading.

use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use grey_proof::Digest;

/// The most blobs that are remembered, about 80 bytes each. With more, all are forgotten.
const MAX_BLOBS: usize = 1 << 18;

/// Inode, size and time of modification. The time of the inode would also change with each link to the file.
type Stamp = (u64, u64, i64, i64);

fn stamp(facts: &Metadata) -> Stamp {
    (facts.ino(), facts.len(), facts.mtime(), facts.mtime_nsec())
}

#[derive(Debug, Default)]
pub(crate) struct Checked(Mutex<HashMap<Digest, Stamp>>);

impl Checked {
    fn blobs(&self) -> MutexGuard<'_, HashMap<Digest, Stamp>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a file with these facts has the content of a blob.
    pub(crate) fn note(&self, digest: Digest, facts: &Metadata) {
        let mut blobs = self.blobs();
        if blobs.len() >= MAX_BLOBS {
            blobs.clear();
        }
        blobs.insert(digest, stamp(facts));
    }

    pub(crate) fn has(&self, digest: &Digest, facts: &Metadata) -> bool {
        self.blobs().get(digest) == Some(&stamp(facts))
    }
}
