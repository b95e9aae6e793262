//! Makes the packs and the index of a directory from its files.

use crate::entry::{Blob, Entry, Kind};
use crate::error::DirectoryError;
use crate::index::Index;
use crate::merkle::{Merkle, Summary};
use crate::pack::{Cutter, Pack};

/// Takes entries in the order of a walk, and adds the directories above them.
#[derive(Debug, Default)]
pub struct Builder {
    /// The path of the last entry, with a `/` after that of a directory.
    last: Vec<u8>,
    merkle: Merkle,
    cutter: Cutter,
    pack: Pack,
    index: Index,
    /// New blobs that the caller has not taken.
    blobs: Vec<(Blob, Vec<u8>)>,
}

impl Builder {
    pub fn add(&mut self, path: &[u8], kind: Kind<'_>) -> Result<(), DirectoryError> {
        let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(end, _)| end);
        for end in ends {
            if let Some((above, with_slash)) = path.get(..end).zip(path.get(..=end))
                && !self.last.starts_with(with_slash)
            {
                self.push(&Entry { path: above, kind: Kind::Directory })?;
            }
        }
        self.push(&Entry { path, kind })?;
        self.last = [path, if kind == Kind::Directory { b"/" } else { b"" }].concat();
        Ok(())
    }

    fn push(&mut self, entry: &Entry<'_>) -> Result<(), DirectoryError> {
        self.merkle.add(entry)?;
        self.pack.add(entry);
        let content_bytes = match entry.kind {
            Kind::Small { bytes, .. } | Kind::Link(bytes) => bytes.len() as u64,
            Kind::Directory => 0,
            Kind::Named { blob, .. } => {
                self.index.files.insert(blob);
                0
            }
        };
        if self.cutter.ends_after(entry.path, content_bytes) {
            self.end_pack();
        }
        Ok(())
    }

    fn end_pack(&mut self) {
        if !self.pack.is_empty() {
            let bytes = core::mem::take(&mut self.pack).into_bytes();
            let blob = Blob::of(&bytes);
            self.index.packs.push(blob);
            self.blobs.push((blob, bytes));
        }
    }

    /// Whether an entry has named this file by its digest.
    pub fn names(&self, file: &Blob) -> bool {
        self.index.files.contains(file)
    }

    /// The blobs that were completed since the last call, for the caller to store.
    pub fn take_blobs(&mut self) -> Vec<(Blob, Vec<u8>)> {
        core::mem::take(&mut self.blobs)
    }

    /// Completes the last pack and the index, which [`Builder::take_blobs`] then has. Returns the directory and its index.
    pub fn finish(&mut self) -> (Summary, Blob) {
        self.end_pack();
        let bytes = self.index.encode();
        let index = Blob::of(&bytes);
        self.blobs.push((index, bytes));
        (core::mem::take(&mut self.merkle).finish(), index)
    }
}
