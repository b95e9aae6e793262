//! The entries of a directory.

use std::cmp::Ordering;

pub use grey_proof::BlobReference as Blob;

/// The most files and links of a directory.
pub const MAX_FILES: u64 = 1_000_000;
/// The same with its subdirectories.
pub const MAX_ENTRIES: u64 = 2 * MAX_FILES;
/// The most bytes of the last names of its entries and the targets of its links. Its digest needs them in memory.
pub(crate) const MAX_NAMES_BYTES: usize = 128 << 20;
/// The most bytes of a path that Linux opens.
pub const MAX_PATH_BYTES: usize = 4_095;

/// The kind of an entry, with its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind<'a> {
    Directory,
    /// A symbolic link with its target.
    Link(&'a [u8]),
    /// A file with its bytes.
    Small {
        executable: bool,
        bytes: &'a [u8],
    },
    /// A file by its digest.
    Named {
        executable: bool,
        blob: Blob,
    },
}

/// One thing in a directory or below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Names separated by `/`, from the top.
    pub path: &'a [u8],
    pub kind: Kind<'a>,
}

pub(crate) fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// The order of entries: by name, and each directory just before its content.
pub fn walk_order(left: &[u8], right: &[u8]) -> Ordering {
    names(left).cmp(names(right))
}

/// Whether a link cannot lead out of the top directory, as long as the same holds for all links there. A `..` after a
/// name is refused, because that name may be another link.
pub fn link_stays_inside(path: &[u8], target: &[u8]) -> bool {
    let mut steps = names(target).filter(|name| !matches!(*name, b"" | b".")).peekable();
    let up = core::iter::from_fn(|| steps.next_if(|name| *name == b"..")).count();
    !target.is_empty()
        && !target.starts_with(b"/")
        && up < names(path).count()
        && steps.all(|name| name != b"..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_stays_inside_if_it_first_climbs_within_the_top_and_then_only_descends() {
        let stays = |path: &str, target: &str| link_stays_inside(path.as_bytes(), target.as_bytes());
        assert!(stays("a", "b") && stays("a", ".") && stays("a/b/c", "../../d/./e/"));
        assert!(
            !stays("a", "..") && !stays("a/b", "../../a") && !stays("a", "/etc") && !stays("a", "self/..")
        );
    }

    #[test]
    fn directory_comes_just_before_its_content() {
        let mut paths = ["a.b", "a/b", "a", "a-"];
        paths.sort_by(|left, right| walk_order(left.as_bytes(), right.as_bytes()));
        assert_eq!(paths, ["a", "a/b", "a-", "a.b"]);
    }
}
