//! Output files that the API has shown, so that a later job can have them as inputs by their digest. Small ones lie in
//! reports and are no blobs.
//!
//! The leader keeps this list in memory. After a change of leader, clients ask for the result again.

use std::collections::{HashMap, VecDeque};

use grey_core::{AttemptId, TenantId};
use grey_proof::Digest;
use parking_lot::Mutex;

use crate::auth::Scope;

/// Files of the list; each takes about 200 bytes.
const FILES: usize = 65_536;

/// The place of an output file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OutputPlace {
    pub(crate) attempt: AttemptId,
    /// The position of the file among the attempt's files.
    pub(crate) number: usize,
}

/// A tenant, or `None` for all, and the digest of a file.
type Key = (Option<TenantId>, Digest);

#[derive(Default)]
struct Files {
    places: HashMap<Key, OutputPlace>,
    /// Oldest first.
    order: VecDeque<Key>,
}

/// The files that were shown last, with the scope that has seen them.
pub(crate) struct ShownOutputs {
    most: usize,
    files: Mutex<Files>,
}

impl Default for ShownOutputs {
    fn default() -> ShownOutputs {
        ShownOutputs { most: FILES, files: Mutex::default() }
    }
}

fn key(scope: Scope, digest: Digest) -> Option<Key> {
    match scope {
        Scope::All => Some((None, digest)),
        Scope::Only(tenant) => Some((Some(tenant), digest)),
        Scope::Nothing => None,
    }
}

impl ShownOutputs {
    /// Notes that a principal of this scope has seen a file.
    pub(crate) fn add(&self, scope: Scope, digest: Digest, place: OutputPlace) {
        let Some(key) = key(scope, digest) else { return };
        let mut files = self.files.lock();
        if files.places.insert(key, place).is_some() {
            return;
        }
        files.order.push_back(key);
        if files.order.len() > self.most
            && let Some(oldest) = files.order.pop_front()
        {
            files.places.remove(&oldest);
        }
    }

    /// The place of a file that a principal of this scope has seen.
    pub(crate) fn find(&self, scope: Scope, digest: Digest) -> Option<OutputPlace> {
        let files = self.files.lock();
        files.places.get(&key(scope, digest)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{Epoch, TaskId};

    use super::*;

    #[test]
    fn shown_output_is_known_to_its_scope_until_newer_ones_replace_it() {
        let outputs = ShownOutputs { most: 2, files: Mutex::default() };
        let place =
            |task| OutputPlace { attempt: AttemptId { task: TaskId(task), epoch: Epoch(1) }, number: 0 };
        let digest = |number: u8| Digest::of(&[number]);
        let (own, other) = (Scope::Only(TenantId(2)), Scope::Only(TenantId(3)));
        outputs.add(own, digest(1), place(1));
        outputs.add(Scope::Nothing, digest(1), place(1));
        assert_eq!(outputs.find(own, digest(1)), Some(place(1)));
        for scope in [other, Scope::All, Scope::Nothing] {
            assert_eq!(outputs.find(scope, digest(1)), None, "{scope:?}");
        }
        outputs.add(own, digest(1), place(4));
        outputs.add(own, digest(2), place(2));
        assert_eq!(outputs.find(own, digest(1)), Some(place(4)));
        outputs.add(own, digest(3), place(3));
        assert_eq!((outputs.find(own, digest(1)), outputs.find(own, digest(2))), (None, Some(place(2))));
    }
}
