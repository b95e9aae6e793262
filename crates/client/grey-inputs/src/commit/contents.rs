//! Tells whether files, known by their SHA-256, are blobs of Git. The answer for a pair of digests never changes, so it
//! is remembered.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use grey_directory::{Blob, LARGE_FILE_BYTES};
use grey_proof::{Digest, StreamDigest};

use super::objects::Id;
use super::{Difference, git, lfs};
use crate::digest_cache::{DigestCache, new_key};
use crate::line_endings::{ENDINGS, convert, form};

const PIECE_BYTES: usize = 256 << 10;

/// A file with the content that a task gets, and with the blob that the commit has for it.
pub(super) struct Pair {
    pub(super) path: PathBuf,
    pub(super) blob: Blob,
    pub(super) id: Id,
}

/// The relation of a file to its blob. Records have these numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Likeness {
    Other = 0,
    Same = 1,
    /// Their line endings differ, and those of the file are all alike.
    Converted = 2,
    /// Their line endings differ, and no reader could restore those of the file.
    Mixed = 3,
}

impl Pair {
    /// `None` if the file differs from the one that the task got.
    fn is_same(&self, piece: &mut [u8]) -> Option<bool> {
        let Blob { digest, size_bytes } = self.blob;
        if self.id.names("blob", lfs::pointer(self.blob).as_bytes()) {
            return Some(true);
        }
        // A pipe would block.
        let mut file = self.path.is_file().then(|| File::open(&self.path))?.ok()?.take(size_bytes);
        let (mut of_git, mut own) = (self.id.hash("blob", size_bytes), StreamDigest::new());
        while let length @ 1.. = file.read(piece).ok()? {
            of_git.update(piece.get(..length)?);
            own.update(piece.get(..length)?);
        }
        (own.finish() == (size_bytes, digest)).then(|| of_git.finish().as_ref() == self.id.0)
    }

    /// `None` if the answer depends on more than the two digests.
    fn likeness(&self, piece: &mut [u8]) -> Option<Likeness> {
        let is_same = self.is_same(piece);
        if is_same == Some(true) {
            return Some(Likeness::Same);
        }
        let mut is_sent = false;
        let mut is_committed = false;
        for ending in ENDINGS {
            let Some(blob) = form(&self.path, ending) else { break };
            let mut of_git = self.id.hash("blob", blob.size_bytes);
            convert(&self.path, ending, |piece| of_git.update(piece))?;
            is_sent |= blob == self.blob;
            is_committed |= of_git.finish().as_ref() == self.id.0;
        }
        match (is_committed, is_sent) {
            (true, true) => Some(Likeness::Converted),
            (true, false) => is_same.map(|_| Likeness::Mixed),
            (false, _) => is_same.map(|_| Likeness::Other),
        }
    }
}

/// The files that a reader of their blobs could not verify.
pub(super) fn differences(pairs: &[Pair], digest_cache: &DigestCache) -> Vec<(PathBuf, Difference)> {
    let unlike = unlike(pairs, digest_cache);
    let with = |likeness: Likeness| {
        unlike.iter().filter(move |(_, found)| *found == likeness as u8).map(|(path, _)| path)
    };
    let convertible = git::convertible(with(Likeness::Converted));
    let filtered = git::filtered(with(Likeness::Other));
    let mut differences = Vec::new();
    for (path, likeness) in unlike {
        if filtered.contains(&path) {
            differences.push((path, Difference::Filtered));
        } else if likeness == Likeness::Mixed as u8 {
            differences.push((path, Difference::MixedEndings));
        } else if !convertible.contains(&path) {
            differences.push((path, Difference::Changed));
        }
    }
    differences
}

/// The files that differ from their blobs, each with the number of its [`Likeness`].
fn unlike(pairs: &[Pair], digest_cache: &DigestCache) -> Vec<(PathBuf, u8)> {
    let (mut changed, mut piece) = (Vec::new(), vec![0; PIECE_BYTES]);
    // About 256 small files share a record. Their paths decide where it ends, so a new file changes only one record.
    let share_record = |one: &Pair, next: &Pair| {
        one.blob.size_bytes.max(next.blob.size_bytes) < LARGE_FILE_BYTES
            && Digest::of(one.path.as_os_str().as_encoded_bytes()).0[0] != 0
    };
    for pairs in pairs.chunk_by(share_record) {
        let mut key = new_key();
        // No other key begins with an absolute path.
        key.field(b"/likeness");
        for pair in pairs {
            key.field(&pair.blob.digest.0);
            key.field(&pair.id.0);
        }
        let Ok(record) = digest_cache.recall(key, || {
            let answers = Vec::from_iter(pairs.iter().map(|pair| pair.likeness(&mut piece)));
            let record = answers.iter().map(|answer| answer.unwrap_or(Likeness::Other) as u8).collect();
            Ok::<_, Infallible>((record, !answers.contains(&None)))
        });
        for (at, pair) in pairs.iter().enumerate() {
            let likeness = record.get(at).copied().unwrap_or(Likeness::Other as u8);
            if likeness != Likeness::Same as u8 {
                changed.push((pair.path.clone(), likeness));
            }
        }
    }
    changed
}
