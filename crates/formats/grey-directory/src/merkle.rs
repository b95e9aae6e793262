//! The digest of a directory: that of its `Directory` message in the Remote Execution API, version 2.

use grey_proof::Digest;

use crate::entry::{
    Blob, Entry, Kind, MAX_ENTRIES, MAX_FILES, MAX_NAMES_BYTES, MAX_PATH_BYTES, names, walk_order,
};
use crate::error::{DirectoryError, shown};

/// The identity of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub digest: Digest,
    /// Its files and links.
    pub files: u64,
    /// The size of its files together.
    pub size_bytes: u64,
}

/// Checks a sequence of entries. Each one lies in a directory entry before it, so that writing them in this order
/// passes through no link.
#[derive(Debug, Default)]
pub struct Order {
    last: Vec<u8>,
    is_last_a_directory: bool,
    entries: u64,
    names_bytes: usize,
    files: u64,
    size_bytes: u64,
}

/// The directory of a path with its final `/`, and its last name.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    path.split_at(path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1))
}

impl Order {
    pub fn add(&mut self, Entry { path, kind }: &Entry<'_>) -> Result<(), DirectoryError> {
        let (target, size_bytes) = match kind {
            Kind::Directory => (None, 0),
            Kind::Link(target) => (Some(*target), 0),
            Kind::Small { bytes, .. } => (None, bytes.len() as u64),
            Kind::Named { blob, .. } => (None, blob.size_bytes),
        };
        if path.len().max(target.map_or(0, <[u8]>::len)) > MAX_PATH_BYTES {
            return Err(DirectoryError::LongPath(shown(path)));
        }
        let (parent, name) = split(path);
        let has_parent = self.last.starts_with(parent)
            || (self.is_last_a_directory && parent.strip_suffix(b"/") == Some(&self.last));
        let is_valid = !matches!(name, b"" | b"." | b"..")
            && !name.contains(&0)
            && target.is_none_or(|target| !target.is_empty() && !target.contains(&0));
        if !is_valid || !has_parent || walk_order(&self.last, path).is_ge() {
            return Err(DirectoryError::Misplaced(shown(path)));
        }
        (*path).clone_into(&mut self.last);
        self.is_last_a_directory = *kind == Kind::Directory;
        self.entries += 1;
        self.files += u64::from(!self.is_last_a_directory);
        self.size_bytes = self.size_bytes.saturating_add(size_bytes);
        if self.files > MAX_FILES || self.entries > MAX_ENTRIES {
            return Err(DirectoryError::TooManyEntries);
        }
        self.names_bytes += name.len() + target.map_or(0, <[u8]>::len);
        if self.names_bytes > MAX_NAMES_BYTES { Err(DirectoryError::LongNames) } else { Ok(()) }
    }

    /// The size of the files so far.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }
}

/// The encoded fields of a directory that can still get entries.
#[derive(Debug, Default)]
struct Open {
    name: Vec<u8>,
    files: Vec<u8>,
    directories: Vec<u8>,
    links: Vec<u8>,
}

/// Computes the digest from the entries, and checks their [`Order`].
#[derive(Debug, Default)]
pub struct Merkle {
    order: Order,
    top: Open,
    below: Vec<Open>,
}

fn varint(to: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

/// A field of bytes, text or a message.
fn field(to: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    to.push(number << 3 | 2);
    varint(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}

/// A field with a number. Protocol Buffers leave out a zero.
fn count(to: &mut Vec<u8>, number: u8, value: u64) {
    if value > 0 {
        to.push(number << 3);
        varint(to, value);
    }
}

/// The fields that `FileNode` and `DirectoryNode` share.
fn node(name: &[u8], blob: Blob) -> Vec<u8> {
    let (mut digest, mut node) = (Vec::new(), Vec::new());
    field(&mut digest, 1, blob.digest.to_string().as_bytes());
    count(&mut digest, 2, blob.size_bytes);
    field(&mut node, 1, name);
    field(&mut node, 2, &digest);
    node
}

impl Open {
    fn blob(&self) -> Blob {
        Blob::of(&[&self.files[..], &self.directories, &self.links].concat())
    }

    fn add_file(&mut self, name: &[u8], blob: Blob, executable: bool) {
        let mut node = node(name, blob);
        count(&mut node, 4, executable.into());
        field(&mut self.files, 1, &node);
    }
}

impl Merkle {
    fn innermost(&mut self) -> &mut Open {
        self.below.last_mut().unwrap_or(&mut self.top)
    }

    fn close_below(&mut self, depth: usize) {
        while self.below.len() > depth
            && let Some(closed) = self.below.pop()
        {
            field(&mut self.innermost().directories, 2, &node(&closed.name, closed.blob()));
        }
    }

    pub fn add(&mut self, entry: &Entry<'_>) -> Result<(), DirectoryError> {
        self.order.add(entry)?;
        self.close_below(names(entry.path).count() - 1);
        let (_, name) = split(entry.path);
        match entry.kind {
            Kind::Directory => self.below.push(Open { name: name.to_vec(), ..Open::default() }),
            Kind::Link(target) => {
                let mut node = Vec::new();
                field(&mut node, 1, name);
                field(&mut node, 2, target);
                field(&mut self.innermost().links, 3, &node);
            }
            Kind::Small { executable, bytes } => self.innermost().add_file(name, Blob::of(bytes), executable),
            Kind::Named { executable, blob } => self.innermost().add_file(name, blob, executable),
        }
        Ok(())
    }

    pub fn finish(mut self) -> Summary {
        self.close_below(0);
        Summary { digest: self.top.blob().digest, files: self.order.files, size_bytes: self.order.size_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Kind<'static> = Kind::Small { executable: false, bytes: b"" };

    fn summary(entries: &[(&str, Kind<'_>)]) -> Result<Summary, DirectoryError> {
        let mut merkle = Merkle::default();
        for (path, kind) in entries {
            merkle.add(&Entry { path: path.as_bytes(), kind: *kind })?;
        }
        Ok(merkle.finish())
    }

    /// The library `protobuf` of Python has encoded the same messages for the expected digest.
    #[test]
    fn digest_is_that_of_the_remote_execution_api() {
        assert_eq!(summary(&[]).unwrap().digest, Digest::of(b""));
        let found = summary(&[
            ("bin", Kind::Directory),
            ("bin/run", Kind::Small { executable: true, bytes: b"#!/bin/sh\n" }),
            ("data", Kind::Named { executable: false, blob: Blob::of(&[7; 300]) }),
            ("empty", Kind::Directory),
            ("link", Kind::Link(b"bin/run")),
            ("zero", FILE),
        ])
        .unwrap();
        assert_eq!(
            found.digest.to_string(),
            "b6b953ceedfea02a8b387eea8c08cea9609989c366ff7dbbcae2f079b6903d9f"
        );
        assert_eq!((found.files, found.size_bytes), (4, 310));
    }

    #[test]
    fn names_and_targets_have_a_limit_together() {
        let mut order = Order { names_bytes: MAX_NAMES_BYTES - 3, ..Order::default() };
        assert_eq!(order.add(&Entry { path: b"a", kind: Kind::Link(b"bc") }), Ok(()));
        assert_eq!(order.add(&Entry { path: b"b", kind: FILE }), Err(DirectoryError::LongNames));
    }

    #[test]
    fn entry_must_follow_the_last_one_and_lie_in_a_directory() {
        for wrong in [
            &[("a", FILE), ("a", FILE)][..],
            &[("b", FILE), ("a", FILE)],
            &[("a/b", FILE)],
            &[("a", Kind::Link(b"/etc")), ("a/passwd", FILE)],
            &[("a", Kind::Directory), ("a/b", FILE), ("a/b/c", FILE)],
            &[("a", Kind::Directory), ("a/..", Kind::Directory)],
            &[("a", Kind::Directory), ("a//b", FILE)],
            &[("/a", FILE)],
            &[("", FILE)],
            &[("a", Kind::Link(b""))],
        ] {
            assert!(matches!(summary(wrong), Err(DirectoryError::Misplaced(_))), "{wrong:?}");
        }
    }
}
