//! Ownership of a worker's cgroup. A worker holds a lock on the group's directories, which the kernel frees when
//! the worker is killed. Its shim ends last, and removes the groups unless another worker has taken them.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Room for the longest paths of the 4 hierarchies of version 1.
const MAX_LIST_BYTES: usize = 4 * 4_096;
/// The kernel closes the files of a killed worker one by one, so its lock can outlast its socket for a moment.
const LOCK_TRIES: u32 = 20;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn make(path: &Path) -> io::Result<()> {
    match DirBuilder::new().create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Creates a directory of a worker's group if it is missing. It stays while the returned file is open.
pub(super) fn claim(directory: &Path) -> io::Result<File> {
    loop {
        make(directory)?;
        let locked = File::open(directory).and_then(|file| {
            file.lock_shared()?;
            let is_current = file.metadata()?.ino() == directory.metadata()?.ino();
            Ok(is_current.then_some(file))
        });
        match locked {
            Ok(Some(file)) => return Ok(file),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // The shim of an earlier worker has just removed it.
            Ok(None) | Err(_) => {}
        }
    }
}

/// The directories of a group, as the shim gets them in a file.
pub(crate) fn listed(directories: &[PathBuf]) -> Vec<u8> {
    let ended = directories.iter().flat_map(|path| path.as_os_str().as_bytes().iter().chain(&[0]));
    ended.copied().collect()
}

/// The directories in a file with the bytes of [`listed`].
pub(crate) fn read_list(file: OwnedFd) -> Vec<PathBuf> {
    let mut bytes = vec![0; MAX_LIST_BYTES];
    let length = rustix::io::pread(file, &mut bytes, 0).unwrap_or(0);
    let paths = bytes.get(..length).unwrap_or_default().split_inclusive(|byte| *byte == 0);
    paths.filter_map(|path| path.strip_suffix(&[0])).map(|path| OsStr::from_bytes(path).into()).collect()
}

/// Removes a directory of a worker's group with the groups below it, unless a worker has claimed it. The kernel
/// refuses to remove a group with processes, which the next worker then ends.
pub(crate) fn remove_abandoned(directory: &Path) {
    let Ok(file) = File::open(directory) else { return };
    for _ in 0..LOCK_TRIES {
        if file.try_lock().is_ok() {
            let below = std::fs::read_dir(directory).into_iter().flatten().flatten();
            for group in below.map(|entry| entry.path()).chain([directory.to_owned()]) {
                let _ = std::fs::remove_dir(group);
            }
            return;
        }
        std::thread::sleep(LOCK_RETRY_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_is_removed_only_after_its_worker_has_gone() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("worker");
        let claimed = claim(&directory).unwrap();
        make(&directory.join("1")).unwrap();
        remove_abandoned(&directory);
        assert!(directory.join("1").exists());
        claimed.unlock().unwrap();
        remove_abandoned(&directory);
        assert!(!directory.exists());
    }
}
