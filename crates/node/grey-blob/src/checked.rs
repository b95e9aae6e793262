//! Blobs whose content this process has checked. A write changes a file's stamp, so they need no second reading.

use std::collections::HashMap;
use std::fs::Metadata;

use grey_files::Stamp;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The most blobs that are remembered, about 100 bytes each. With more, all are forgotten.
const MAX_BLOBS: usize = 1 << 18;

#[derive(Debug, Default)]
pub(crate) struct Checked(Mutex<HashMap<Digest, Stamp>>);

impl Checked {
    fn blobs(&self) -> MutexGuard<'_, HashMap<Digest, Stamp>> {
        self.0.lock()
    }

    /// Notes that a file with these facts has the content of a blob.
    pub(crate) fn note(&self, digest: Digest, facts: &Metadata) {
        let mut blobs = self.blobs();
        if blobs.len() >= MAX_BLOBS {
            blobs.clear();
        }
        blobs.insert(digest, Stamp::of(facts));
    }

    pub(crate) fn has(&self, digest: &Digest, facts: &Metadata) -> bool {
        self.blobs().get(digest) == Some(&Stamp::of(facts))
    }
}
