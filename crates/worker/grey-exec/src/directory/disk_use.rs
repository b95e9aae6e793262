//! Measures the disk space of an attempt.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{AtFlags, Dir, FileType, Mode};
use rustix::io::Errno;

use super::{OPEN_DIRECTORY, PACKS, STATE_PACKS};

/// The most files of an attempt at the level `limits`. Measuring them takes about a second.
const FILES: usize = 1_000_000;
/// The deepest nesting of an attempt's directories. Each level needs a descriptor during the measurement.
pub(crate) const DEPTH: usize = 256;
/// The most descriptors of an attempt's processes that are checked for deleted files.
const DESCRIPTORS: usize = 16 * 1024;
/// The unit of a file's blocks, whatever the file system.
const BLOCK_BYTES: u64 = 512;

/// The result of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskUse {
    Bytes(u64),
    /// A file has the size at which the kernel refuses writes, so it may be truncated.
    FileAtCap,
    TooManyFiles,
    TooDeep,
}

impl DiskUse {
    /// Why a task has to end, if it has to.
    pub(crate) fn objection(self, cap_bytes: u64) -> Option<String> {
        match self {
            DiskUse::Bytes(bytes) if bytes <= cap_bytes => None,
            DiskUse::Bytes(bytes) => Some(format!("its files take {bytes} bytes of disk")),
            DiskUse::FileAtCap => Some("a file reached it".to_owned()),
            DiskUse::TooManyFiles => Some(format!("it has more than {FILES} files")),
            DiskUse::TooDeep => Some(format!("it nests directories more than {DEPTH} deep")),
        }
    }
}

/// The files that were counted already because they have several names or are open in several processes.
#[derive(Default)]
struct Count {
    bytes: u64,
    files: usize,
    seen: BTreeSet<u64>,
}

impl Count {
    fn add(&mut self, inode: u64, blocks: u64, has_one_name: bool) {
        if has_one_name || self.seen.insert(inode) {
            self.bytes = self.bytes.saturating_add(blocks.saturating_mul(BLOCK_BYTES));
        }
    }
}

/// Measures a directory with all files below it, and the deleted files that `processes` still have open. Stops at
/// `cap_bytes` and at `max_depth`.
pub(crate) fn measure(
    directory: BorrowedFd<'_>,
    processes: &[i32],
    cap_bytes: u64,
    max_depth: usize,
) -> io::Result<DiskUse> {
    let mut count = Count::default();
    let mut open = vec![Dir::read_from(directory)?];
    loop {
        let depth = open.len();
        let Some(current) = open.last_mut() else { break };
        let entry = match current.next() {
            None => {
                open.pop();
                continue;
            }
            Some(entry) => entry?,
        };
        let name = entry.file_name();
        // The worker's copies of the task's files are not the task's doing. The output limit bounds them.
        if name == c"."
            || name == c".."
            || (depth == 1 && [PACKS, STATE_PACKS].map(str::as_bytes).contains(&name.to_bytes()))
        {
            continue;
        }
        count.files = count.files.saturating_add(1);
        if count.files > FILES {
            return Ok(DiskUse::TooManyFiles);
        }
        let parent = current.fd()?;
        // The task may change its files at any moment, so a missing one is no error.
        let Ok(facts) = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        let is_directory = FileType::from_raw_mode(facts.st_mode) == FileType::Directory;
        let blocks = u64::try_from(facts.st_blocks).unwrap_or(0);
        count.add(facts.st_ino, blocks, is_directory || facts.st_nlink == 1);
        if count.bytes > cap_bytes {
            return Ok(DiskUse::Bytes(count.bytes));
        }
        if !is_directory && u64::try_from(facts.st_size) == Ok(cap_bytes) {
            return Ok(DiskUse::FileAtCap);
        }
        if is_directory {
            if depth >= max_depth {
                return Ok(DiskUse::TooDeep);
            }
            match rustix::fs::openat(parent, name, OPEN_DIRECTORY, Mode::empty()) {
                Ok(below) => open.push(Dir::new(below)?),
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    let device = rustix::fs::fstat(directory)?.st_dev;
    add_deleted(processes, device, &mut count);
    Ok(DiskUse::Bytes(count.bytes))
}

/// Adds files that have no name any more. They use the disk until they are closed.
fn add_deleted(processes: &[i32], device: u64, count: &mut Count) {
    let mut left = DESCRIPTORS;
    for process in processes {
        // A process may end at any moment.
        let Ok(descriptors) = std::fs::read_dir(format!("/proc/{process}/fd")) else { continue };
        for descriptor in descriptors.flatten() {
            let Some(rest) = left.checked_sub(1) else { return };
            left = rest;
            // This does not open the file, which could block.
            let Ok(facts) = std::fs::metadata(descriptor.path()) else { continue };
            if facts.is_file() && facts.nlink() == 0 && facts.dev() == device {
                count.add(facts.ino(), facts.blocks(), false);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::{AsFd, OwnedFd};

    use super::*;

    #[test]
    fn disk_use_counts_blocks_once_and_includes_deleted_open_files() {
        let root = tempfile::tempdir().unwrap();
        let directory = || OwnedFd::from(File::open(root.path()).unwrap());
        let bytes =
            |processes: &[i32]| match measure(directory().as_fd(), processes, u64::MAX, DEPTH).unwrap() {
                DiskUse::Bytes(bytes) => bytes,
                other => panic!("{other:?}"),
            };
        let empty = bytes(&[]);
        let below = root.path().join("a");
        std::fs::create_dir(&below).unwrap();
        std::fs::write(below.join("data"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(below.join("data"), root.path().join("again")).unwrap();
        // A sparse file takes no space.
        File::create(root.path().join("sparse")).unwrap().set_len(1 << 40).unwrap();
        let full = bytes(&[]) - empty;
        assert!((1 << 20..2 << 20).contains(&full), "{full}");
        let open = File::open(below.join("data")).unwrap();
        std::fs::remove_dir_all(&below).unwrap();
        std::fs::remove_file(root.path().join("again")).unwrap();
        assert!(bytes(&[]) - empty < 1 << 20);
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(bytes(&[own]) - empty >= 1 << 20);
        drop(open);
        assert!(bytes(&[own]) - empty < 1 << 20);
    }

    #[test]
    fn disk_use_stops_at_the_cap_and_at_deep_directories() {
        let root = tempfile::tempdir().unwrap();
        let directory = || OwnedFd::from(File::open(root.path()).unwrap());
        std::fs::write(root.path().join("data"), vec![1; 1 << 20]).unwrap();
        let found = measure(directory().as_fd(), &[], 1 << 19, DEPTH).unwrap();
        assert!(found.objection(1 << 19).unwrap().contains("bytes of disk"), "{found:?}");
        assert_eq!(measure(directory().as_fd(), &[], 2 << 20, DEPTH).unwrap().objection(2 << 20), None);
        let deep: std::path::PathBuf = std::iter::repeat_n("d", DEPTH).collect();
        std::fs::create_dir_all(root.path().join(deep)).unwrap();
        assert_eq!(measure(directory().as_fd(), &[], u64::MAX, DEPTH).unwrap(), DiskUse::TooDeep);
    }
}
