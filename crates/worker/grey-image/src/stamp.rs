//! Tells whether an unpacked tree has changed, without reading its files.

use std::ffi::CString;
use std::io;
use std::path::Path;

use grey_proof::{Digest, StreamDigest};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

const OPEN_DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A value that changes with each name in a tree, and with the inode, the size and the time of the last change of each
/// entry. It stays when the tree moves, and when its disk gets another number after a restart.
pub(crate) fn stamp_of_tree(root: &Path) -> io::Result<Digest> {
    let root = rustix::fs::open(root, OPEN_DIRECTORY, Mode::empty())?;
    let mut hash = StreamDigest::new();
    let mut open = vec![c".".to_owned()];
    while let Some(path) = open.pop() {
        let mut directory = match rustix::fs::openat(&root, &path, OPEN_DIRECTORY, Mode::empty()) {
            // Symlinks in an archive can put files deeper than any path reaches.
            Err(Errno::NAMETOOLONG) => continue,
            opened => Dir::new(opened?)?,
        };
        while let Some(entry) = directory.read() {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            let stat = rustix::fs::statat(directory.fd()?, name, AtFlags::SYMLINK_NOFOLLOW)?;
            hash.update(name.to_bytes_with_nul());
            hash.update(&stat.st_ino.to_le_bytes());
            hash.update(&stat.st_size.to_le_bytes());
            hash.update(&stat.st_ctime.to_le_bytes());
            hash.update(&stat.st_ctime_nsec.to_le_bytes());
            if FileType::from_raw_mode(stat.st_mode).is_dir() {
                open.push(CString::new([path.to_bytes(), b"/", name.to_bytes()].concat())?);
            }
        }
    }
    Ok(hash.finish().1)
}
