//! The root file systems that the worker prepares for attempts without parts of their own, such as an image.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::private_root::{SHARED_MEMORY, prepare};
use super::spec::{Entry, EntryContent};
use crate::os::mount_table::MOUNT_TABLE;
use crate::os::system;

/// The shortest interval between 2 builds. Where mounts change more often, each attempt builds a root of its own.
const MIN_BUILD_INTERVAL: Duration = Duration::from_millis(200);
/// The most roots. Attempts with other archives than these build their own.
const MAX_ROOTS: usize = 8;

/// A mount namespace with the parts that several attempts share. Guards copy it.
pub(crate) struct Prepared {
    pub(crate) namespace: OwnedFd,
    /// The files and directories of the machine that it shows, with device and inode.
    shown: Vec<(PathBuf, Option<(u64, u64)>)>,
}

impl Prepared {
    /// Whether all paths still lead to what the namespace shows. Programs replace files such as `/etc/ld.so.cache`.
    fn is_current(&self) -> bool {
        self.shown.iter().all(|(path, seen)| identity(path) == *seen)
    }
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    path.symlink_metadata().ok().map(|facts| (facts.dev(), facts.ino()))
}

/// A root for attempts with the same parts.
struct Root {
    /// The parts beside those that all attempts share.
    common: Vec<Entry>,
    prepared: Option<Arc<Prepared>>,
    built: Option<Instant>,
}

#[derive(Default)]
struct State {
    /// The list of mounts, opened before the first build.
    mounts: Option<File>,
    /// The latest last.
    roots: Vec<Root>,
}

/// Builds roots, again whenever the machine's mounts or files have changed.
pub(crate) struct PreparedRoots {
    /// The parent of all attempts' directories.
    work_dir: PathBuf,
    /// The places of files that each attempt has.
    own_files: &'static [&'static str],
    state: Mutex<State>,
}

impl PreparedRoots {
    /// Returns `None` if attempts have their directories in memory that a prepared root cannot have.
    pub(crate) fn new(work_dir: &Path, own_files: &'static [&'static str]) -> Option<PreparedRoots> {
        let has_place = !work_dir.starts_with(SHARED_MEMORY);
        let work_dir = work_dir.to_path_buf();
        has_place.then_some(PreparedRoots { work_dir, own_files, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics between two changes that belong together.
        self.state.lock()
    }

    /// A root that shows what `shared` and `common` name now. The caller keeps it until a guard has entered it. Returns
    /// `None` if the attempt has to build its own, such as the first one with other common parts.
    pub(crate) fn current(&self, shared: &[Entry], common: &[Entry]) -> Option<Arc<Prepared>> {
        let mut state = self.state();
        // A change during a build counts for the next attempt.
        if state.mounts.as_ref().is_none_or(has_changed) {
            state.roots.iter_mut().for_each(|root| root.prepared = None);
        }
        let known = state.roots.iter().position(|root| root.common == common);
        let mut root = match known {
            Some(position) => state.roots.remove(position),
            None => Root { common: common.to_vec(), prepared: None, built: None },
        };
        root.prepared = root.prepared.take().filter(|prepared| prepared.is_current());
        let is_worth_it = known.is_some() || common.is_empty();
        let is_due = root.built.is_none_or(|built| built.elapsed() >= MIN_BUILD_INTERVAL);
        if root.prepared.is_none() && is_worth_it && is_due {
            root.built = Some(Instant::now());
            match self.build(&mut state.mounts, &[shared, common].concat()) {
                Ok(prepared) => root.prepared = Some(Arc::new(prepared)),
                Err(error) => tracing::debug!(%error, "attempts build their whole root file systems"),
            }
        }
        let prepared = root.prepared.clone();
        if state.roots.len() >= MAX_ROOTS {
            state.roots.remove(0);
        }
        state.roots.push(root);
        prepared
    }

    fn build(&self, mounts: &mut Option<File>, entries: &[Entry]) -> io::Result<Prepared> {
        if mounts.is_none() {
            *mounts = Some(File::open(MOUNT_TABLE)?);
        }
        let sources = entries.iter().filter_map(|entry| match &entry.content {
            EntryContent::View(source) => Some(source),
            _ => None,
        });
        let shown = sources.map(|source| (source.clone(), identity(source))).collect();
        let namespace = system::new_mounts(|| prepare(entries, self.own_files, &self.work_dir))?;
        Ok(Prepared { namespace, shown })
    }

    /// Frees all namespaces, so that an idle worker keeps no file system of the machine busy.
    pub(crate) fn rest(&self) {
        self.state().roots.clear();
    }
}

/// Whether the list of mounts has changed since the last call, or since it was opened.
fn has_changed(mounts: &File) -> bool {
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    // The list is always readable, so only its priority event counts. After an error, assume a change.
    let mut descriptors = [PollFd::from_borrowed_fd(mounts.as_fd(), PollFlags::PRI)];
    !matches!(poll(&mut descriptors, Some(&at_once)), Ok(0))
}
