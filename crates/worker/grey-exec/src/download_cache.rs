//! The directories that tasks have as `~/.cache`, one for each person of a tenant.
//!
//! Programs keep indexes of their cached files, so a cache is evicted as a whole, and only while no task uses it.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use grey_agent::{Execution, SharedDirectory};
use grey_core::{UnixUser, amount};
use grey_proof::{Digest, DigestBuilder};
use parking_lot::{Mutex, MutexGuard};

use crate::cached_logins;
use crate::directory::disk_use::{DEPTH, DiskUse, measure};
use crate::directory::{REMOVING, WorkDirectory};

const DIRECTORY: &str = "downloads";
/// The path at which a task at the level `full` sees its cache.
const PLACE: &str = "/run/grey/cache";
/// The least time between 2 measurements, and the same as a multiple of the time that one takes.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
const TIMES_ITS_COST: u32 = 20;

pub(crate) struct DownloadCaches {
    path: PathBuf,
    limit_bytes: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of attempts that use each cache.
    users: BTreeMap<PathBuf, usize>,
    /// The sizes of the caches that no attempt has left since their measurement.
    sizes: BTreeMap<PathBuf, u64>,
    has_evictor: bool,
    is_eviction_due: bool,
    /// Whether the next eviction removes all unused caches.
    lacks_room: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error("the download cache cannot be purged while other tasks use it")]
    InUse,
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn size_of(path: &Path, cap_bytes: u64) -> io::Result<DiskUse> {
    measure(File::open(path)?.as_fd(), &[], cap_bytes, DEPTH)
}

fn pause_after(begun: Instant) -> Duration {
    MEASURE_INTERVAL.max(begun.elapsed().saturating_mul(TIMES_ITS_COST))
}

impl DownloadCaches {
    pub(crate) fn new(work_dir: &Path, limit_bytes: u64) -> DownloadCaches {
        DownloadCaches { path: work_dir.with_file_name(DIRECTORY), limit_bytes, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Tasks at the level `full` have another Unix user than the others, and so a cache of their own.
    fn path_of(&self, tenant: &str, owner: &Digest, is_full: bool) -> PathBuf {
        let mut name = DigestBuilder::domain("grey/download-cache/v1");
        name.field(tenant.as_bytes());
        name.field(&owner.0);
        name.field(&[is_full.into()]);
        self.path.join(name.finish().to_string())
    }

    /// Keeps the cache of an attempt from eviction, if it has one.
    pub(crate) fn hold(self: &Arc<Self>, execution: &Execution) -> Option<HeldCache> {
        let options = &execution.spec.options;
        let wanted =
            options.download_cache.as_ref().filter(|wanted| !wanted.purges && self.limit_bytes > 0)?;
        let path = self.path_of(&execution.tenant, &wanted.owner?, options.full_isolation.is_some());
        let mut state = self.state();
        let users = state.users.entry(path.clone()).or_default();
        *users = users.saturating_add(1);
        Some(HeldCache { caches: self.clone(), path, measure_at: Instant::now() })
    }

    /// Removes the caches of an attempt's owner, if its task asks for that.
    pub(crate) fn purge(self: &Arc<Self>, execution: &Execution) -> Result<(), CacheError> {
        let wanted = execution.spec.options.download_cache.as_ref().filter(|wanted| wanted.purges);
        let Some(owner) = wanted.and_then(|wanted| wanted.owner) else { return Ok(()) };
        let mut state = self.state();
        let paths = [false, true].map(|is_full| self.path_of(&execution.tenant, &owner, is_full));
        if paths.iter().any(|path| state.users.contains_key(path)) {
            return Err(CacheError::InUse);
        }
        paths.iter().try_for_each(|path| self.discard(&mut state, path))?;
        self.request_eviction(&mut state);
        Ok(())
    }

    /// Removes all unused caches soon.
    pub(crate) fn make_room(self: &Arc<Self>) {
        let mut state = self.state();
        if self.path.exists() {
            state.lacks_room = true;
            self.request_eviction(&mut state);
        }
    }

    /// Gives a cache a name that the next sweep removes.
    fn discard(&self, state: &mut State, path: &Path) -> io::Result<()> {
        state.sizes.remove(path);
        let inode = match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            facts => facts?.ino(),
        };
        // A sweep numbers its own names from 0.
        std::fs::rename(path, self.path.join(format!("{REMOVING}{}", !inode)))
    }

    fn request_eviction(self: &Arc<Self>, state: &mut State) {
        state.is_eviction_due = true;
        if !state.has_evictor {
            let caches = self.clone();
            let evictor = std::thread::Builder::new().name("grey-evictor".to_owned());
            state.has_evictor = evictor.spawn(move || caches.evict_while_due()).is_ok();
        }
    }

    fn evict_while_due(&self) {
        loop {
            let mut state = self.state();
            state.has_evictor = std::mem::take(&mut state.is_eviction_due);
            if !state.has_evictor {
                return;
            }
            drop(state);
            let begun = Instant::now();
            if let Err(error) = self.evict() {
                tracing::warn!(%error, "download caches cannot be evicted, so they may exceed their size");
            }
            std::thread::sleep(pause_after(begun));
        }
    }

    /// Keeps the most recently used caches that fit, and removes the others.
    fn evict(&self) -> io::Result<()> {
        let root = WorkDirectory::open(&self.path).map_err(io::Error::other)?;
        let mut caches = Vec::new();
        for entry in self.path.read_dir()? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.parse::<Digest>().is_ok()) {
                caches.extend(
                    entry.metadata().and_then(|facts| facts.modified()).map(|used| (used, entry.path())),
                );
            }
        }
        caches.sort_unstable();
        let mut room_bytes = if std::mem::take(&mut self.state().lacks_room) { 0 } else { self.limit_bytes };
        for (_, path) in caches.iter().rev() {
            let size_bytes = self.size_bytes(path);
            let mut state = self.state();
            if size_bytes <= room_bytes || state.users.contains_key(path) {
                room_bytes = room_bytes.saturating_sub(size_bytes);
            } else {
                let limit = amount::size(self.limit_bytes);
                tracing::info!(%limit, "a download cache does not fit into `download_cache_size` or onto the disk, and is removed");
                self.discard(&mut state, path)?;
            }
        }
        root.sweep(&[]).map_err(io::Error::other)
    }

    /// A cache that cannot be measured counts as too large.
    fn size_bytes(&self, path: &Path) -> u64 {
        if let Some(known) = self.state().sizes.get(path) {
            return *known;
        }
        let mut state = self.state();
        // The worker has not seen the last attempt leave if its machine has crashed, or it had an earlier version.
        if !state.users.contains_key(path) {
            cached_logins::remove(path);
        }
        // An attempt that leaves during the measurement removes this entry.
        state.sizes.insert(path.to_owned(), 0);
        drop(state);
        let size_bytes = match size_of(path, self.limit_bytes) {
            Ok(DiskUse::Bytes(bytes)) => bytes,
            _ => u64::MAX,
        };
        self.state().sizes.entry(path.to_owned()).and_modify(|known| *known = size_bytes);
        size_bytes
    }
}

/// The cache of a running attempt.
pub(crate) struct HeldCache {
    caches: Arc<DownloadCaches>,
    path: PathBuf,
    measure_at: Instant,
}

impl HeldCache {
    /// Creates the directory for the task's user unless it exists, and returns it as the task sees it.
    pub(crate) fn open(&self, user: Option<UnixUser>, is_full: bool) -> io::Result<SharedDirectory> {
        let uid = user.map_or_else(|| rustix::process::geteuid().as_raw(), |user| user.uid);
        let mut state = self.caches.state();
        if state.users.get(&self.path) == Some(&1) {
            // The tenant has got another user, who could not change the files.
            if self.path.metadata().is_ok_and(|facts| facts.uid() != uid) {
                self.caches.discard(&mut state, &self.path)?;
            }
            // The previous attempt may have been lost in a crash of the machine.
            cached_logins::remove(&self.path);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        if let Some(UnixUser { uid, gid }) = user {
            std::os::unix::fs::lchown(&self.path, Some(uid), Some(gid))?;
        }
        let facts = self.path.symlink_metadata()?;
        let place = if is_full { PathBuf::from(PLACE) } else { self.path.clone() };
        Ok(SharedDirectory {
            source: self.path.clone(),
            device: facts.dev(),
            inode: facts.ino(),
            place,
            writable: true,
        })
    }

    /// The reason to stop an attempt with this cap of its disk, if its cache has outgrown the limit by more than that.
    pub(crate) fn objection(&mut self, disk_cap_bytes: u64) -> Option<String> {
        let begun = Instant::now();
        if begun < self.measure_at {
            return None;
        }
        let cap_bytes = self.caches.limit_bytes.saturating_add(disk_cap_bytes);
        let found = size_of(&self.path, cap_bytes);
        self.measure_at = Instant::now().checked_add(pause_after(begun))?;
        let what = found.ok()?.objection(cap_bytes)?;
        let limit = amount::size(self.caches.limit_bytes);
        Some(format!(
            "~/.cache exceeds the worker's `download_cache_size` of {limit} by more than the task's `disk`: {what}"
        ))
    }

    /// Leaves the cache to an attempt that goes on under the next worker.
    pub(crate) fn leave(self) {
        std::mem::forget(self);
    }
}

impl Drop for HeldCache {
    fn drop(&mut self) {
        // This time decides the order of eviction.
        drop(File::open(&self.path).and_then(|directory| directory.set_modified(SystemTime::now())));
        let mut state = self.caches.state();
        if let Some(users @ 2..) = state.users.remove(&self.path) {
            state.users.insert(self.path.clone(), users.saturating_sub(1));
        } else {
            // Until now, a login could be that of an attempt that still needs it.
            cached_logins::remove(&self.path);
        }
        state.sizes.remove(&self.path);
        self.caches.request_eviction(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_keeps_the_latest_caches_that_fit_and_those_in_use() {
        let top = tempfile::tempdir().unwrap();
        let caches = DownloadCaches::new(&top.path().join("attempts"), 250 << 10);
        let paths = [(1, 100), (2, 100), (3, 100), (4, 100), (5, 300)].map(|(number, size_kib)| {
            let path = caches.path_of("lab", &Digest([number; 32]), false);
            std::fs::create_dir_all(path.join("hub")).unwrap();
            std::fs::write(path.join("hub/model"), vec![1; size_kib << 10]).unwrap();
            let used = SystemTime::UNIX_EPOCH + Duration::from_secs(number.into());
            File::open(&path).unwrap().set_modified(used).unwrap();
            path
        });
        caches.state().users.insert(paths[0].clone(), 1);
        caches.evict().unwrap();
        assert_eq!(paths.map(|path| path.exists()), [true, false, true, true, false]);
        assert_eq!(caches.path.read_dir().unwrap().count(), 3);
    }
}
