//! Reads files in a directory that a task controls.

use std::ffi::CString;
use std::io::{self, Read, Write};
use std::os::fd::{BorrowedFd, OwnedFd};

use grey_directory::Blob;
use grey_proof::StreamDigest;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Bytes read from a file at once.
const READ_BYTES: usize = 256 * 1024;

/// Opens a path below `directory` through no link and no mount.
pub(crate) fn open(directory: BorrowedFd<'_>, path: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
    open_with(directory, path, flags | OFlags::NOFOLLOW, ResolveFlags::NO_SYMLINKS)
}

pub(crate) fn open_with(
    directory: BorrowedFd<'_>,
    path: &[u8],
    flags: OFlags,
    resolve: ResolveFlags,
) -> rustix::io::Result<OwnedFd> {
    let flags = flags | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
    let resolve = resolve | ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_XDEV;
    loop {
        match rustix::fs::openat2(directory, path, flags, Mode::empty(), resolve) {
            // The kernel returns AGAIN when a concurrent rename makes the path uncertain.
            Err(Errno::AGAIN | Errno::INTR) => {}
            result => return result,
        }
    }
}

/// The target of a symlink below `directory`, whose path passes through no other one even while the task renames things.
pub(crate) fn read_link(directory: BorrowedFd<'_>, path: &[u8]) -> rustix::io::Result<CString> {
    let mut parts = path.rsplitn(2, |byte| *byte == b'/');
    let (name, above) = (parts.next().unwrap_or_default(), parts.next().unwrap_or(b"."));
    rustix::fs::readlinkat(open(directory, above, OFlags::DIRECTORY)?, name, Vec::new())
}

/// Hashes a file, and writes the same bytes to `copy`.
pub(crate) fn digest_of(mut file: impl Read, mut copy: impl Write) -> io::Result<Blob> {
    let (mut hash, mut buffer) = (StreamDigest::new(), vec![0; READ_BYTES]);
    loop {
        match file.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                let piece = buffer.get(..count).unwrap_or_default();
                hash.update(piece);
                copy.write_all(piece)?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let (size_bytes, digest) = hash.finish();
    Ok(Blob { digest, size_bytes })
}
