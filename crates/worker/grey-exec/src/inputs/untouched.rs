//! The directories of inputs in which a task has changed nothing, at any depth.
//!
//! One pass over the stamps finds them when the task has ended. Neither the search for outputs nor the reuse of the inputs
//! has to look at their files again.

use std::collections::BTreeSet;

/// The path of the directory above an entry, which is empty at the top, and the entry's name.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = path.rsplitn(2, |byte| *byte == b'/');
    let name = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_default(), name)
}

/// Paths below the working directory.
#[derive(Default)]
pub(crate) struct Untouched(BTreeSet<Box<[u8]>>);

impl Untouched {
    pub(super) fn add(&mut self, directory: &[u8]) {
        self.0.insert(directory.into());
    }

    /// Takes out the directories above an entry that has changed.
    pub(super) fn remove_above(&mut self, path: &[u8]) {
        let mut above = split(path).0;
        // If a directory is touched, so are those above it.
        while self.0.remove(above) {
            above = split(above).0;
        }
    }

    pub(crate) fn has(&self, directory: &[u8]) -> bool {
        self.0.contains(directory)
    }

    pub(crate) fn has_parent_of(&self, path: &[u8]) -> bool {
        self.has(split(path).0)
    }
}
