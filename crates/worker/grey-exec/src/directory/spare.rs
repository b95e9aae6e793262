//! Reuse of attempts' directories.
//!
//! A file system makes and removes directories far more slowly than it renames them: ext4 searches past every inode that
//! was freed in the last minutes. So a directory is emptied and kept. Only tasks of the same owner share one, one after
//! another.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use grey_core::AttemptId;
use grey_core::limits::WORKER_SLOTS;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, IFlags, Mode, RawDir};
use rustix::io::Errno;

use super::{HANDED_OVER, OPEN_DIRECTORY, OUT, TEMPORARY, WORK};

/// The maximum of spare directories: as many attempts end between 2 syncs of the outbox under load.
pub(crate) const SPARES: usize = 256;
/// The maximum of attempts whose owner is stored: as many as a worker may hold.
const MAX_OWNERS: usize = WORKER_SLOTS as usize;
/// Attributes that the owner of a directory may change.
const CHANGEABLE: IFlags = IFlags::APPEND
    .union(IFlags::COMPRESSED)
    .union(IFlags::DIRSYNC)
    .union(IFlags::IMMUTABLE)
    .union(IFlags::JOURNALING)
    .union(IFlags::NOATIME)
    .union(IFlags::NOCOW)
    .union(IFlags::NODUMP)
    .union(IFlags::PROJECT_INHERIT)
    .union(IFlags::SYNC);

#[derive(Default)]
struct Pool {
    /// Owners of the attempts that have a directory.
    owners: BTreeMap<AttemptId, Arc<str>>,
    /// Owner and number of each spare directory, the oldest first.
    spares: VecDeque<(Arc<str>, u64)>,
}

/// The directories that wait for another attempt.
#[derive(Default)]
pub(crate) struct Spares(Mutex<Pool>);

impl Spares {
    fn pool(&self) -> MutexGuard<'_, Pool> {
        // No code panics between two changes that belong together.
        self.0.lock()
    }

    /// Takes the latest spare directory of the owner.
    pub(crate) fn take(&self, owner: &str) -> Option<u64> {
        let mut pool = self.pool();
        let position = pool.spares.iter().rposition(|(own, _)| **own == *owner)?;
        pool.spares.remove(position).map(|(_, number)| number)
    }

    /// Stores the owner of an attempt that has a directory.
    pub(crate) fn given(&self, attempt: AttemptId, owner: &Arc<str>) {
        let mut pool = self.pool();
        if pool.owners.len() < MAX_OWNERS {
            pool.owners.insert(attempt, owner.clone());
        }
    }

    /// Forgets an attempt. Returns its owner, if the directory may be reused for it.
    pub(crate) fn ended(&self, attempt: AttemptId) -> Option<Arc<str>> {
        self.pool().owners.remove(&attempt)
    }

    /// Adds a spare directory. If there are too many, returns the number of the oldest one, which the caller removes.
    pub(crate) fn keep(&self, owner: Arc<str>, number: u64) -> Option<u64> {
        let mut pool = self.pool();
        pool.spares.push_back((owner, number));
        let is_full = pool.spares.len() > SPARES;
        is_full.then(|| pool.spares.pop_front().map(|(_, oldest)| oldest)).flatten()
    }
}

/// Takes the directories of an attempt back from its user, if it had one of its own.
pub(crate) fn take_back(directory: &OwnedFd) -> io::Result<()> {
    // Only Grey's user can have set this mode, as it owns the directory then.
    if Mode::from_raw_mode(rustix::fs::fstat(directory)?.st_mode) != Mode::from_raw_mode(HANDED_OVER) {
        return Ok(());
    }
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    for below in [WORK, OUT, TEMPORARY] {
        rustix::fs::chownat(directory, below, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(rustix::fs::fchmod(directory, Mode::RWXU)?)
}

/// Whether an attempt's directory is unchanged since it was created in `parent`.
pub(crate) fn is_as_made(parent: &OwnedFd, directory: &OwnedFd) -> io::Result<bool> {
    let inherited = changeable(parent)?;
    if !is_untouched(directory, inherited)? || !contains_only(directory, &[WORK, OUT, TEMPORARY])? {
        return Ok(false);
    }
    for below in [WORK, OUT, TEMPORARY] {
        let inner = match rustix::fs::openat(directory, below, OPEN_DIRECTORY, Mode::empty()) {
            // The task removed it, put something else in its place, or locked it.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => return Ok(false),
            opened => opened?,
        };
        if !is_untouched(&inner, inherited)? || !contains_only(&inner, &[])? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn changeable(directory: &OwnedFd) -> io::Result<IFlags> {
    match rustix::fs::ioctl_getflags(directory) {
        Ok(flags) => Ok(flags.intersection(CHANGEABLE)),
        // This file system has no attributes.
        Err(Errno::NOTTY | Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS) => Ok(IFlags::empty()),
        Err(error) => Err(error.into()),
    }
}

/// Whether a directory has the owner, mode, size and attributes of a new one.
fn is_untouched(directory: &OwnedFd, inherited: IFlags) -> io::Result<bool> {
    let facts = rustix::fs::fstat(directory)?;
    let is_private = Mode::from_raw_mode(facts.st_mode) == Mode::RWXU
        && facts.st_uid == rustix::process::geteuid().as_raw();
    // A directory that once held many names stays large.
    let is_small = i128::from(facts.st_size) <= i128::from(facts.st_blksize);
    let has_attributes = match rustix::fs::flistxattr(directory, &mut [0u8; 1]) {
        Ok(length) => length > 0,
        Err(Errno::OPNOTSUPP) => false,
        // The names of the attributes exceed the buffer.
        Err(Errno::RANGE) => true,
        Err(error) => return Err(error.into()),
    };
    Ok(is_private && is_small && !has_attributes && changeable(directory)? == inherited)
}

fn contains_only(directory: &OwnedFd, names: &[&str]) -> io::Result<bool> {
    let mut buffer = [MaybeUninit::uninit(); 1_024];
    let mut entries = RawDir::new(directory, &mut buffer);
    while let Some(entry) = entries.next() {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." && !names.iter().any(|known| known.as_bytes() == name) {
            return Ok(false);
        }
    }
    Ok(true)
}
