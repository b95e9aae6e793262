//! The ways in which a reader's inputs may differ from an author's without contradicting them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_proof::Digest;
use grey_proof::provenance::{Input, InputKind};

use crate::commit::Lack;
use crate::content::Inputs;

impl Inputs {
    /// The first of a clone's lacks that is among the local inputs.
    pub fn first_lack<'a>(&self, lacks: &'a [Lack]) -> Option<&'a Lack> {
        Lack::first_used(lacks, &self.local.used.borrow())
    }

    /// Whether a pattern could match more files once a clone has fetched this.
    pub fn may_lack_matches(&self, lack: &Lack) -> bool {
        lack.may_hide_matches(&self.local.used.borrow())
    }

    /// Gives a single input the digest of the signed one, if only their line endings differ.
    pub fn convert(&self, own: &mut Input, signed: &Input) {
        let is_file = matches!(own.kind, InputKind::File | InputKind::Executable | InputKind::Stdin);
        if !is_file || (own.kind, &own.path) != (signed.kind, &signed.path) || own.digest == signed.digest {
            return;
        }
        if let Some(file) = self.file_with(own.digest, &own.path)
            && self.local.converts_to(&file, signed.digest)
        {
            own.digest = signed.digest;
        }
    }

    /// Several files can have a digest. The one that a task gets at `place` usually has that name.
    fn file_with(&self, digest: Digest, place: &str) -> Option<PathBuf> {
        let last = self.local_path(&digest.to_string())?;
        if last.ends_with(place) {
            return Some(last.to_owned());
        }
        let used = self.local.used.borrow();
        let named = used.files.iter().find(|(path, blob)| blob.digest == digest && path.ends_with(place));
        Some(named.map_or(last, |(path, _)| path).to_owned())
    }

    /// Notes a file that a build got with other line endings.
    pub fn note_converted(&self, path: &Path) {
        self.local.used.borrow_mut().converted.insert(path.to_owned());
    }

    /// The local files that tasks got with other line endings.
    pub fn converted(&self) -> BTreeSet<PathBuf> {
        self.local.used.borrow().converted.clone()
    }
}
