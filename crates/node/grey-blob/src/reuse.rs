//! The times at which blobs got a further user that no record names yet, such as an attempt with the same output.

use std::collections::BTreeMap;
use std::time::SystemTime;

use grey_proof::Digest;

/// The most blobs that are remembered, about 64 bytes each.
const MAX_REUSED: usize = 1 << 16;

#[derive(Debug)]
pub(crate) struct Reuse {
    latest: BTreeMap<Digest, SystemTime>,
    /// Earlier reuse is unknown: the process began then, or `latest` was full.
    known_since: SystemTime,
}

impl Default for Reuse {
    fn default() -> Reuse {
        Reuse { latest: BTreeMap::new(), known_since: SystemTime::now() }
    }
}

impl Reuse {
    pub(crate) fn note(&mut self, digest: Digest) {
        if self.latest.len() >= MAX_REUSED {
            *self = Reuse::default();
        }
        self.latest.insert(digest, SystemTime::now());
    }

    /// The last time at which a blob may have been reused. `changed_at` is the last change of its file.
    pub(crate) fn latest(&self, digest: &Digest, changed_at: SystemTime) -> Option<SystemTime> {
        self.latest.get(digest).copied().or((changed_at <= self.known_since).then_some(changed_at))
    }
}
