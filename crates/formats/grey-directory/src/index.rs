//! The blob that lists the other blobs of a directory. It has the form of a list of items, so a server checks, keeps
//! and copies these blobs as it does the files of an array.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};

use serde::{Deserialize, Serialize};

use crate::entry::Blob;
use crate::error::DirectoryError;
use crate::pack::MAX_PACK_BYTES;

/// The size of the largest index: enough for a directory of only large files.
pub const MAX_INDEX_BYTES: u64 = 128 << 20;

/// The longest line of an index. Clients write about 110 bytes.
const MAX_LINE_BYTES: u64 = 1_024;
const MALFORMED: DirectoryError = DirectoryError::Malformed("index");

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
        Index::read(bytes).unwrap_or(Err(MALFORMED))
    }

    /// Reads line by line, so that only the different blobs of an index take memory.
    pub fn read(mut lines: impl BufRead) -> io::Result<Result<Index, DirectoryError>> {
        let (mut index, mut packs, mut line) = (Index::default(), BTreeSet::new(), Vec::new());
        while (&mut lines).take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line)? > 0 {
            match blob_of(&line).filter(|_| line.len() as u64 <= MAX_LINE_BYTES) {
                // A repeated pack would repeat its paths.
                Some((PACK, blob)) if blob.size_bytes <= MAX_PACK_BYTES && packs.insert(blob) => {
                    index.packs.push(blob)
                }
                Some((FILE, blob)) => drop(index.files.insert(blob)),
                _ => return Ok(Err(MALFORMED)),
            }
            line.clear();
        }
        Ok(Ok(index))
    }
}

fn blob_of(line: &[u8]) -> Option<(&str, Blob)> {
    let Line { path, digest, size_bytes } = serde_json::from_slice(line).ok()?;
    Some((path, Blob { digest: digest.parse().ok()?, size_bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_refuses_a_repeated_pack_and_an_endless_line() {
        let index = Index { packs: vec![Blob::of(b"a"); 2], ..Index::default() };
        assert_eq!(Index::decode(&index.encode()), Err(MALFORMED));
        assert_eq!(Index::read(io::BufReader::new(io::repeat(b' '))).unwrap(), Err(MALFORMED));
    }

    #[test]
    fn index_reads_back_and_refuses_a_pack_that_is_too_large() {
        let mut index = Index { packs: vec![Blob::of(b"b"), Blob::of(b"a")], files: [Blob::of(b"c")].into() };
        assert_eq!(Index::decode(&index.encode()).as_ref(), Ok(&index));
        assert_eq!(Index::decode(b""), Ok(Index::default()));
        index.packs[0].size_bytes = MAX_PACK_BYTES + 1;
        assert!(Index::decode(&index.encode()).is_err() && Index::decode(b"\"text\"\n").is_err());
    }
}
