//! Tells whether files, known by their SHA-256, are blobs of Git. The answer for a pair of digests never changes, so it
//! is remembered.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use grey_directory::{Blob, LARGE_FILE_BYTES};
use grey_proof::{Digest, StreamDigest};

use super::objects::Id;
use crate::digest_cache::{DigestCache, new_key};

const PIECE_BYTES: usize = 256 << 10;

/// A file with the content that a task gets, and with the blob that the commit has for it.
pub(super) struct Pair {
    pub(super) path: PathBuf,
    pub(super) blob: Blob,
    pub(super) id: Id,
}

/// The text that a commit has in place of a file in Git LFS.
pub(super) fn pointer(Blob { digest, size_bytes }: Blob) -> String {
    format!("version https://git-lfs.github.com/spec/v1\noid sha256:{digest}\nsize {size_bytes}\n")
}

impl Pair {
    /// `None` if the file differs from the one that the task got.
    fn is_same(&self, piece: &mut [u8]) -> Option<bool> {
        let Blob { digest, size_bytes } = self.blob;
        if self.id.names("blob", pointer(self.blob).as_bytes()) {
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
}

/// The files that differ from their blobs.
pub(super) fn changed(pairs: &[Pair], digest_cache: &DigestCache) -> Vec<PathBuf> {
    let (mut changed, mut piece) = (Vec::new(), vec![0; PIECE_BYTES]);
    // About 256 small files share a record. Their paths decide where it ends, so a new file changes only one record.
    let share_record = |one: &Pair, next: &Pair| {
        one.blob.size_bytes.max(next.blob.size_bytes) < LARGE_FILE_BYTES
            && Digest::of(one.path.as_os_str().as_encoded_bytes()).0[0] != 0
    };
    for pairs in pairs.chunk_by(share_record) {
        let mut key = new_key();
        // No other key begins with an absolute path.
        key.field(b"/commit");
        for pair in pairs {
            key.field(&pair.blob.digest.0);
            key.field(&pair.id.0);
        }
        let Ok(record) = digest_cache.recall(key, || {
            let answers: Vec<Option<bool>> = pairs.iter().map(|pair| pair.is_same(&mut piece)).collect();
            let record = answers.iter().map(|answer| u8::from(*answer == Some(true))).collect();
            Ok::<_, Infallible>((record, !answers.contains(&None)))
        });
        let differing = pairs.iter().enumerate().filter(|(at, _)| record.get(*at) != Some(&1));
        changed.extend(differing.map(|(_, pair)| pair.path.clone()));
    }
    changed
}
