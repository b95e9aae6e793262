//! Namespaces that the worker holds open for guards to enter.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use rustix::io::Errno;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The place of a namespace in the worker's `/proc`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamespaceFile {
    pub(crate) path: PathBuf,
    /// The inode of the namespace. It proves that the path still leads to it.
    pub(crate) inode: u64,
}

impl NamespaceFile {
    /// The place of a namespace that this process holds open.
    pub(crate) fn of(namespace: &OwnedFd) -> io::Result<NamespaceFile> {
        let inode = rustix::fs::fstat(namespace)?.st_ino;
        let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
        Ok(NamespaceFile { path: PathBuf::from(path), inode })
    }

    /// Moves this process into the namespace.
    pub(crate) fn enter(&self, kind: LinkNameSpaceType) -> io::Result<()> {
        let file = File::open(&self.path)?;
        if file.metadata()?.ino() != self.inode {
            return Err(Errno::STALE.into());
        }
        Ok(move_into_link_name_space(file.as_fd(), Some(kind))?)
    }
}
