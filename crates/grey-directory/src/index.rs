//! The blob that lists the other blobs of a directory. It has the form of a list of items, so a server checks, keeps
//! and copies these blobs as it does the files of an array.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::entry::Blob;
use crate::error::DirectoryError;
use crate::pack::MAX_PACK_BYTES;

/// The size of the largest index: enough for a directory of only large files.
pub const MAX_INDEX_BYTES: u64 = 128 << 20;

const PACK: &str = "pack";
const FILE: &str = "file";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    path: &'a str,
    digest: &'a str,
    size_bytes: u64,
}

/// The blobs of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Index {
    /// In the order of their entries.
    pub packs: Vec<Blob>,
    /// The files that the packs name by digest.
    pub files: BTreeSet<Blob>,
}

impl Index {
    pub fn blobs(&self) -> impl Iterator<Item = Blob> {
        self.packs.iter().chain(&self.files).copied()
    }

    pub fn encode(&self) -> Vec<u8> {
        let packs = self.packs.iter().map(|blob| (PACK, blob));
        let mut bytes = Vec::new();
        for (path, blob) in packs.chain(self.files.iter().map(|blob| (FILE, blob))) {
            let line = Line { path, digest: &blob.digest.to_string(), size_bytes: blob.size_bytes };
            // Texts and a number always encode.
            bytes.extend(serde_json::to_vec(&line).unwrap_or_default());
            bytes.push(b'\n');
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Index, DirectoryError> {
        const MALFORMED: DirectoryError = DirectoryError::Malformed("index");
        let mut index = Index::default();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Line { path, digest, size_bytes } = serde_json::from_slice(line).map_err(|_| MALFORMED)?;
            let blob = Blob { digest: digest.parse().map_err(|_| MALFORMED)?, size_bytes };
            match path {
                PACK if size_bytes <= MAX_PACK_BYTES => index.packs.push(blob),
                FILE => drop(index.files.insert(blob)),
                _ => return Err(MALFORMED),
            }
        }
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_reads_back_and_refuses_a_pack_that_is_too_large() {
        let mut index = Index { packs: vec![Blob::of(b"b"), Blob::of(b"a")], files: [Blob::of(b"c")].into() };
        assert_eq!(Index::decode(&index.encode()).as_ref(), Ok(&index));
        assert_eq!(Index::decode(b""), Ok(Index::default()));
        index.packs[0].size_bytes = MAX_PACK_BYTES + 1;
        assert!(Index::decode(&index.encode()).is_err() && Index::decode(b"\"text\"\n").is_err());
    }
}
