//! Packs: runs of entries with the content of small files, stored and sent as one blob.
//!
//! A pack is `MAGIC` and then its entries. Each is a byte for its kind, its path, and then a link's target, a small
//! file's bytes, or a large file's digest and its size in 8 bytes. Paths, targets and bytes have their length before
//! them, in 4 bytes. Numbers are little-endian.

use grey_proof::Digest;

use crate::entry::{Blob, Entry, Kind};
use crate::error::DirectoryError;

/// A file of this size is a blob of its own.
pub const LARGE_FILE_BYTES: u64 = 512 << 10;
/// The size of the largest pack.
pub const MAX_PACK_BYTES: u64 = 16 << 20;
/// The mean size of a pack.
const USUAL_PACK_BYTES: u64 = 2 << 20;
/// The weight of an entry beside its path and its content. It bounds the entries of a pack.
const ENTRY_BYTES: u64 = 256;

const MAGIC: &[u8] = b"grey pack 1\n";
const DIRECTORY: u8 = b'd';
const LINK: u8 = b'l';
/// The kinds of files: plain, and executable.
const SMALL: [u8; 2] = *b"sS";
const NAMED: [u8; 2] = *b"nN";

/// Decides where packs end. An entry's own path and size decide, so a change leaves the packs around it as they were.
#[derive(Debug, Default)]
pub struct Cutter {
    taken_bytes: u64,
}

impl Cutter {
    /// Whether the pack ends after an entry with this much content in it.
    pub fn ends_after(&mut self, path: &[u8], content_bytes: u64) -> bool {
        let weight = ENTRY_BYTES + path.len() as u64 + content_bytes;
        let Digest([a, b, c, d, ..]) = Digest::of(path);
        self.taken_bytes += weight;
        let ends = u64::from(u32::from_le_bytes([a, b, c, d])) % USUAL_PACK_BYTES < weight
            || self.taken_bytes > MAX_PACK_BYTES - 2 * LARGE_FILE_BYTES;
        if ends {
            self.taken_bytes = 0;
        }
        ends
    }
}

/// A pack while it is written.
#[derive(Debug)]
pub struct Pack(Vec<u8>);

impl Default for Pack {
    fn default() -> Pack {
        Pack(MAGIC.to_vec())
    }
}

impl Pack {
    fn counted(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        self.0.extend_from_slice(bytes);
    }

    pub fn add(&mut self, entry: &Entry<'_>) {
        let of_file = |[plain, marked]: [u8; 2], executable| if executable { marked } else { plain };
        self.0.push(match entry.kind {
            Kind::Directory => DIRECTORY,
            Kind::Link(_) => LINK,
            Kind::Small { executable, .. } => of_file(SMALL, executable),
            Kind::Named { executable, .. } => of_file(NAMED, executable),
        });
        self.counted(entry.path);
        match entry.kind {
            Kind::Directory => {}
            Kind::Link(bytes) | Kind::Small { bytes, .. } => self.counted(bytes),
            Kind::Named { blob, .. } => {
                self.0.extend_from_slice(&blob.digest.0);
                self.0.extend_from_slice(&blob.size_bytes.to_le_bytes());
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0 == MAGIC
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

fn fixed<const LENGTH: usize>(rest: &mut &[u8]) -> Option<[u8; LENGTH]> {
    rest.split_off(..LENGTH)?.try_into().ok()
}

fn counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(fixed(rest)?);
    rest.split_off(..length as usize)
}

fn entry<'a>(rest: &mut &'a [u8]) -> Option<Entry<'a>> {
    let ([letter], path) = (fixed(rest)?, counted(rest)?);
    let executable = letter.is_ascii_uppercase();
    let kind = match letter {
        DIRECTORY => Kind::Directory,
        LINK => Kind::Link(counted(rest)?),
        _ if SMALL.contains(&letter) => Kind::Small { executable, bytes: counted(rest)? },
        _ if NAMED.contains(&letter) => {
            let blob = Blob { digest: Digest(fixed(rest)?), size_bytes: u64::from_le_bytes(fixed(rest)?) };
            Kind::Named { executable, blob }
        }
        _ => return None,
    };
    Some(Entry { path, kind })
}

/// The entries of a pack. Their paths are unchecked until an [`Order`](crate::Order) has taken them.
pub fn entries_of(pack: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, DirectoryError>> {
    let (mut rest, mut has_failed) = (pack.strip_prefix(MAGIC), false);
    core::iter::from_fn(move || {
        if has_failed || rest.is_some_and(<[u8]>::is_empty) {
            return None;
        }
        let next = rest.as_mut().and_then(entry);
        has_failed = next.is_none();
        Some(next.ok_or(DirectoryError::Malformed("pack")))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pack_reads_back_and_every_cut_or_changed_one_ends_without_a_panic() {
        let entries = [
            Entry { path: b"a", kind: Kind::Directory },
            Entry { path: b"a/b", kind: Kind::Small { executable: true, bytes: b"text" } },
            Entry { path: b"c", kind: Kind::Link(b"a") },
            Entry { path: b"\xff", kind: Kind::Named { executable: false, blob: Blob::of(b"large") } },
        ];
        let mut pack = Pack::default();
        entries.iter().for_each(|entry| pack.add(entry));
        let bytes = pack.into_bytes();
        assert!(bytes.starts_with(b"grey pack 1\nd\x01\0\0\0aS\x03\0\0\0a/b\x04\0\0\0textl"));
        let is_same = |bytes: &[u8]| entries_of(bytes).eq(entries.map(Ok));
        assert!(is_same(&bytes));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 0x20;
            assert!(!is_same(&bytes[..place]) && !is_same(&changed), "at {place}");
        }
    }

    #[test]
    fn new_file_changes_only_the_pack_around_it() {
        let packs = |numbers: &[u32]| {
            let mut cutter = Cutter::default();
            let packs = numbers.split_inclusive(|number| cutter.ends_after(&number.to_be_bytes(), 8_000));
            packs.map(<[u32]>::to_vec).collect::<BTreeSet<_>>()
        };
        let all: Vec<u32> = (0..20_000).collect();
        let (before, after) = (packs(&[&all[..777], &all[778..]].concat()), packs(&all));
        assert!((50..120).contains(&after.len()), "{}", after.len());
        assert!(after.difference(&before).count() <= 2);
    }
}
