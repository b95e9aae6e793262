//! Free disk space. A server refuses new work before its disk is full, and keeps a reserve in which accepted work can
//! end.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use grey_api::{ErrorCode, Problem};
use grey_blob::Margins;
use grey_disk::StoreError;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

/// The free space that new work must leave: 5 % of the disk, within these limits.
const MIN_FLOOR_BYTES: u64 = 4 * 1024 * 1024;
const MAX_FLOOR_BYTES: u64 = 256 * 1024 * 1024;
/// The reserve's file in the data directory.
const RESERVE_FILE: &str = "reserve";

/// The least free space with which a node accepts new work, on a disk of this size.
pub fn disk_floor_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 20).clamp(MIN_FLOOR_BYTES, MAX_FLOOR_BYTES)
}

/// Whether there is room for new work, and the reserve for accepted work.
#[derive(Debug)]
pub struct DiskRoom {
    directory: PathBuf,
    floor_bytes: u64,
    reserve: PathBuf,
    /// Half of the floor, because other programs can fill the disk between two checks.
    reserve_bytes: u64,
    holds_reserve: AtomicBool,
    /// Whether the file system can allocate space in advance. NFS before version 4.2 cannot.
    can_reserve: AtomicBool,
}

impl DiskRoom {
    /// Measures the disk of a data directory, and allocates the reserve if there is room for it.
    pub fn new(directory: PathBuf) -> Result<DiskRoom, StoreError> {
        let floor_bytes = disk_floor_bytes(grey_disk::total_bytes(&directory)?);
        let reserve = directory.join(RESERVE_FILE);
        // An earlier process may have left a reserve of another size.
        let holds_reserve = AtomicBool::new(reserve.exists());
        let room = DiskRoom {
            directory,
            floor_bytes,
            reserve,
            reserve_bytes: floor_bytes / 2,
            holds_reserve,
            can_reserve: true.into(),
        };
        room.give_up();
        room.look();
        Ok(room)
    }

    fn free_bytes(&self) -> u64 {
        // A disk that cannot be queried reports its error at the next write.
        grey_disk::free_bytes(&self.directory).unwrap_or(u64::MAX)
    }

    /// The least free space with which new work is accepted.
    pub fn floor_bytes(&self) -> u64 {
        self.floor_bytes
    }

    /// The free space that inputs and outputs leave. Small ones leave some to the log and the history, without which the
    /// server would end. Large ones stop well above the floor, so that new work is still accepted.
    pub(crate) fn margins(&self) -> Margins {
        Margins { small_bytes: self.floor_bytes / 4, large_bytes: self.floor_bytes * 2 }
    }

    /// The reason to refuse new work, if there is one. Each call queries the file system, which takes about 1 µs.
    pub fn refusal(&self) -> Option<Problem> {
        let free = self.free_bytes();
        if free >= self.floor_bytes && grey_disk::lacks_inodes(&self.directory) {
            let detail = format!("the disk of {} has no free inodes", self.directory.display());
            let problem = Problem::new(ErrorCode::DiskFull, detail);
            return Some(problem.hint("remove some files from that disk").retry_after_ms(5_000));
        }
        (free < self.floor_bytes).then(|| {
            let detail = format!(
                "{} bytes are free in {}; the node accepts new work when at least {} bytes are free",
                free,
                self.directory.display(),
                self.floor_bytes
            );
            Problem::new(ErrorCode::DiskFull, detail)
                .limit(self.floor_bytes)
                .hint("free some space on that disk; accepted work continues")
                .retry_after_ms(5_000)
        })
    }

    /// Releases the reserve for accepted work when the disk is nearly full, and allocates it again when there is room
    /// for it and for new work. Call this periodically.
    pub fn look(&self) {
        let free = self.free_bytes();
        let holds = self.holds_reserve.load(Ordering::Relaxed);
        if holds && free < self.reserve_bytes {
            tracing::warn!(
                free_bytes = free,
                "the disk is nearly full; releasing the reserve for accepted work"
            );
            self.give_up();
        } else if !holds
            && self.can_reserve.load(Ordering::Relaxed)
            && free >= self.floor_bytes.saturating_add(self.reserve_bytes)
        {
            match take(&self.reserve, self.reserve_bytes) {
                Ok(()) => self.holds_reserve.store(true, Ordering::Relaxed),
                Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => {
                    tracing::info!(
                        "the file system cannot reserve space, so a full disk may stop accepted work"
                    );
                    self.can_reserve.store(false, Ordering::Relaxed);
                    self.give_up();
                }
                Err(error) => {
                    tracing::warn!(%error, "the disk reserve cannot be created");
                    self.give_up();
                }
            }
        }
    }

    fn give_up(&self) {
        match std::fs::remove_file(&self.reserve) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, "the disk reserve cannot be released");
            }
            _ => self.holds_reserve.store(false, Ordering::Relaxed),
        }
    }
}

/// Allocates a file without writing it.
fn take(path: &Path, size_bytes: u64) -> std::io::Result<()> {
    let file: File = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, size_bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_allocated_and_can_be_given_up_and_taken_again() {
        use std::os::unix::fs::MetadataExt;
        let directory = tempfile::tempdir().unwrap();
        // Given: a reserve of another size, left by an earlier process.
        std::fs::write(directory.path().join(RESERVE_FILE), "short").unwrap();
        let room = DiskRoom::new(directory.path().to_path_buf()).unwrap();
        let blocks = || std::fs::metadata(&room.reserve).map(|facts| facts.blocks() * 512).unwrap_or(0);
        assert!(blocks() >= room.reserve_bytes, "{} bytes are allocated", blocks());
        room.give_up();
        assert_eq!(blocks(), 0);
        room.look();
        assert!(blocks() >= room.reserve_bytes);
    }
}
