//! Blobs that a read has found damaged. The store reports them as absent, so that a server or a client sends them again.
//! Their files stay until then, because they may be the last copy.

use std::collections::BTreeMap;

use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The most damaged blobs that are remembered. The next read finds a forgotten one again.
const MAX_DAMAGED: usize = 4_096;

/// The digest of the content that each damaged blob has.
#[derive(Debug, Default)]
pub(crate) struct Damage(Mutex<BTreeMap<Digest, Digest>>);

impl Damage {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Digest, Digest>> {
        self.0.lock()
    }

    /// Notes the digest of the content that was read or written under the name `digest`.
    pub(crate) fn note(&self, digest: Digest, found: Digest) {
        let mut all = self.all();
        all.remove(&digest);
        if found != digest {
            if all.len() >= MAX_DAMAGED {
                all.pop_first();
            }
            all.insert(digest, found);
        }
    }

    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.all().keys().copied().collect()
    }

    pub(crate) fn found(&self, digest: &Digest) -> Option<Digest> {
        self.all().get(digest).copied()
    }
}
