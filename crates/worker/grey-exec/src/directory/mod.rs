//! The directories of attempts: made, swept and removed without following a link.

pub(crate) mod disk_use;
pub(crate) mod held;
pub(crate) mod owner;
mod spare;
pub(crate) mod stable;

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::fs::DirBuilder;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use grey_core::{AttemptId, Epoch, TaskId};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, Dir, FlockOperation, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use spare::{Spares, is_as_made, take_back};

use crate::error::ExecError;

/// File in an attempt's directory: its standard output, if there was any.
pub(crate) const STDOUT: &str = "stdout";
/// File in an attempt's directory: its standard error, if there was any.
pub(crate) const STDERR: &str = "stderr";
/// Below an attempt's directory: the working directory of the program.
pub(crate) const WORK: &str = "work";
/// Below an attempt's directory: the task's output files.
pub(crate) const OUT: &str = "out";
/// Below an attempt's directory: for temporary files.
pub(crate) const TEMPORARY: &str = "tmp";
/// Below an attempt's directory: the files with its secrets. Only tasks with such files have it.
pub(crate) const SECRETS: &str = "secrets";
/// File in an attempt's directory: its inputs as they were placed.
pub(crate) const BASELINE: &str = "baseline";
/// File in an attempt's directory: the paths of the entries of its project, each followed by a NUL.
pub(crate) const PROJECT_PATHS: &str = "project-paths";
/// File in an attempt's directory: the paths that it has used elsewhere, if it is watched.
pub(crate) const READS: &str = "reads";
/// Below an attempt's directory: the packs of its output files, if it has many.
pub(crate) const PACKS: &str = "packs";
/// Below an attempt's directory: the directory in which the task finds its state and saves further ones.
pub(crate) const STATE: &str = "tmp/.grey-state";
/// Below an attempt's directory: the home of a task whose working directory is not its home.
pub(crate) const HOME: &str = "tmp/.grey-home";
/// The file by which an attempt asks for its requeue.
pub(crate) const REQUEUE: &str = "tmp/.grey-requeue";
/// Below an attempt's directory: the state that is being stored.
pub(crate) const TAKEN_STATE: &str = "state";
/// Below an attempt's directory: the packs of that state.
pub(crate) const STATE_PACKS: &str = "state-packs";
/// File in an attempt's directory: it began with a state that lacks the output files of the attempts before it.
pub(crate) const LACKS_OUTPUTS: &str = "lacks-outputs";
/// File in an attempt's directory: its guard has killed a process that was writing an output. It has the output's path.
pub(crate) const KILLED_WRITER: &str = "killed-writer";
/// File in an attempt's directory: the order of its standard output and standard error, if they have alternated.
pub(crate) const STREAM_ORDER: &str = "stream-order";
/// Everything that Grey leaves directly in an attempt's directory.
pub(crate) const OWN_NAMES: &[&str] = &[
    STDOUT,
    STDERR,
    WORK,
    OUT,
    TEMPORARY,
    SECRETS,
    BASELINE,
    PROJECT_PATHS,
    READS,
    PACKS,
    TAKEN_STATE,
    STATE_PACKS,
    LACKS_OUTPUTS,
    KILLED_WRITER,
    STREAM_ORDER,
];
/// After the name of an attempt's directory: the directory with the other layers of its overlay.
pub(crate) const LAYERS_SUFFIX: &str = ".layers";
/// After the name of an attempt's directory: the file which says that it was entered. It lies beside the directory, where
/// no task at the level `full` sees it.
const ENTERED_SUFFIX: &str = ".entered";
/// After the name of an attempt's directory: the record of its offered input.
pub(crate) const INPUT_SUFFIX: &str = ".input";
/// The mode of an attempt's directory whose task has a user of its own. The task owns only the directories below.
pub(crate) const HANDED_OVER: u32 = 0o711;
/// The name prefix of directories that are being removed or wait for reuse. A sweep removes both.
pub(crate) const REMOVING: &str = ".removing-";
/// Names read from a directory before they are processed.
pub(crate) const NAMES: usize = 1_024;
/// The timeout for the guards of a shim that has ended. They end with it.
const SWEEP_WAIT: Duration = Duration::from_secs(5);
/// The poll interval for their end.
const SWEEP_LOOK: Duration = Duration::from_millis(5);

pub(crate) const OPEN_DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The parent of all attempts' directories. One executor locks it at a time.
pub(crate) struct WorkDirectory {
    path: PathBuf,
    descriptor: OwnedFd,
    /// Numbers the directories that are being removed.
    removals: AtomicU64,
    /// Directories that are not empty after the removal of their files: NFS and FUSE keep an open file under another
    /// name until it is closed. The removal of the next attempt tries them again.
    postponed: Mutex<BTreeSet<CString>>,
    spares: Spares,
    /// The attempts whose directories stay after their release.
    to_hold: Mutex<BTreeSet<AttemptId>>,
}

/// The name of an attempt's directory.
fn name_of(attempt: AttemptId) -> String {
    format!("{}-{}", attempt.task, attempt.epoch)
}

/// The name of a directory that is set aside, for its removal or its reuse.
pub(crate) fn name_aside(number: u64) -> String {
    format!("{REMOVING}{number}")
}

fn is_ours(name: &[u8]) -> bool {
    let Ok(name) = std::str::from_utf8(name) else { return false };
    if name.strip_prefix(REMOVING).is_some_and(|number| number.parse::<u64>().is_ok()) {
        return true;
    }
    name.trim_end_matches(LAYERS_SUFFIX)
        .trim_end_matches(ENTERED_SUFFIX)
        .trim_end_matches(INPUT_SUFFIX)
        .split_once('-')
        .is_some_and(|(task, epoch)| task.parse::<TaskId>().is_ok() && epoch.parse::<Epoch>().is_ok())
}

impl WorkDirectory {
    /// Creates the directory if it is missing, and locks it for this executor.
    pub(crate) fn open(path: &Path) -> Result<WorkDirectory, ExecError> {
        let unusable = |source: io::Error| ExecError::WorkDirectory { path: path.to_path_buf(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(unusable)?;
        let path = path.canonicalize().map_err(unusable)?;
        let descriptor = rustix::fs::open(&path, OPEN_DIRECTORY, Mode::empty())
            .map_err(io::Error::from)
            .map_err(unusable)?;
        match rustix::fs::flock(&descriptor, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Err(ExecError::WorkDirectoryInUse { path }),
            result => result.map_err(io::Error::from).map_err(unusable)?,
        }
        Ok(WorkDirectory {
            path,
            descriptor,
            removals: AtomicU64::new(0),
            postponed: Mutex::default(),
            spares: Spares::default(),
            to_hold: Mutex::default(),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        std::os::fd::AsFd::as_fd(&self.descriptor)
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        rustix::fs::fstatvfs(&self.descriptor).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Creates an empty directory that is set aside.
    pub(crate) fn create_aside(&self) -> io::Result<(u64, OwnedFd)> {
        let number = self.removals.fetch_add(1, Ordering::Relaxed);
        rustix::fs::mkdirat(&self.descriptor, name_aside(number), Mode::RWXU)?;
        Ok((number, rustix::fs::openat(&self.descriptor, name_aside(number), OPEN_DIRECTORY, Mode::empty())?))
    }

    /// Sets the working directory of an attempt aside, and returns its number.
    pub(crate) fn set_inputs_aside(&self, attempt: AttemptId) -> io::Result<u64> {
        self.move_up(&self.reopen(attempt)?.descriptor, &CString::new(WORK)?)
    }

    pub(crate) fn remove_aside(&self, number: u64) {
        // Otherwise the next sweep removes it.
        drop(CString::new(name_aside(number)).map(|name| self.remove_entry(&name)));
    }

    /// Removes what earlier workers left, except for attempts that go on. Entries whose names are not Grey's stay.
    pub(crate) fn sweep(&self, going_on: &[AttemptId]) -> Result<(), ExecError> {
        let kept: BTreeSet<Vec<u8>> = going_on
            .iter()
            .flat_map(|attempt| {
                ["", LAYERS_SUFFIX, ENTERED_SUFFIX, INPUT_SUFFIX]
                    .map(|end| (name_of(*attempt) + end).into_bytes())
            })
            .collect();
        let unusable = |source: io::Error| ExecError::WorkDirectory { path: self.path.clone(), source };
        self.remove_all_but(&kept).map_err(unusable)
    }

    /// Creates the directory of an attempt and its subdirectories, or reuses an emptied one of the same owner.
    pub(crate) fn create(&self, attempt: AttemptId, owner: Option<Arc<str>>) -> io::Result<AttemptDirectory> {
        let name = name_of(attempt);
        let descriptor = match owner.as_ref().and_then(|owner| self.spares.take(owner)) {
            Some(number) => self.use_again(&name, number)?,
            None => self.make(&name)?,
        };
        if let Some(owner) = owner {
            self.spares.given(attempt, &owner);
        }
        Ok(AttemptDirectory { path: self.path.join(name), descriptor })
    }

    fn make(&self, name: &str) -> io::Result<OwnedFd> {
        let mode = Mode::RWXU;
        rustix::fs::mkdirat(&self.descriptor, name, mode)?;
        let descriptor = rustix::fs::openat(&self.descriptor, name, OPEN_DIRECTORY, Mode::empty())?;
        for below in [WORK, OUT, TEMPORARY] {
            rustix::fs::mkdirat(&descriptor, below, mode)?;
        }
        Ok(descriptor)
    }

    fn use_again(&self, name: &str, number: u64) -> io::Result<OwnedFd> {
        self.rename(&self.descriptor, &CString::new(name_aside(number))?, name)?;
        Ok(rustix::fs::openat(&self.descriptor, name, OPEN_DIRECTORY, Mode::empty())?)
    }

    /// Opens the directory of an attempt that goes on.
    pub(crate) fn reopen(&self, attempt: AttemptId) -> io::Result<AttemptDirectory> {
        let name = name_of(attempt);
        let descriptor = rustix::fs::openat(&self.descriptor, &name, OPEN_DIRECTORY, Mode::empty())?;
        Ok(AttemptDirectory { path: self.path.join(name), descriptor })
    }

    /// Tells the next worker that an attempt was entered. It needs no sync, because no attempt outlives the machine.
    pub(crate) fn mark_entered(&self, attempt: AttemptId) -> io::Result<()> {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        match rustix::fs::openat(&self.descriptor, name_of(attempt) + ENTERED_SUFFIX, flags, Mode::RUSR) {
            Ok(_) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether an attempt has that mark. One that cannot be read counts as present.
    pub(crate) fn is_entered(&self, attempt: AttemptId) -> bool {
        let found = rustix::fs::statat(
            &self.descriptor,
            name_of(attempt) + ENTERED_SUFFIX,
            AtFlags::SYMLINK_NOFOLLOW,
        );
        !matches!(found, Err(Errno::NOENT))
    }

    pub(crate) fn remove_mark(&self, attempt: AttemptId) {
        // Otherwise the next sweep removes it.
        let _ = rustix::fs::unlinkat(&self.descriptor, name_of(attempt) + ENTERED_SUFFIX, AtFlags::empty());
    }

    /// Waits for the end of an attempt's guard after its shim has ended. The guard locks the attempt's directory while
    /// it lives.
    pub(crate) fn wait_for_guard(&self, attempt: AttemptId) -> io::Result<()> {
        self.wait_for_earlier_life(&CString::new(name_of(attempt))?)
    }

    /// Removes an attempt's directory, or keeps it for reuse. A missing one is no error.
    pub(crate) fn remove(&self, attempt: AttemptId) -> io::Result<()> {
        let postponed = std::mem::take(&mut *self.postponed());
        for name in postponed {
            // Otherwise the next sweep removes it.
            drop(self.remove_entry(&name));
        }
        let (name, owner) = (CString::new(name_of(attempt))?, self.spares.ended(attempt));
        match self.remove_entry(&CString::new(name_of(attempt) + LAYERS_SUFFIX)?) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // Few attempts have one.
        let _ = rustix::fs::unlinkat(&self.descriptor, name_of(attempt) + INPUT_SUFFIX, AtFlags::empty());
        if let Ok(directory) = rustix::fs::openat(&self.descriptor, &name, OPEN_DIRECTORY, Mode::empty()) {
            for file in [STDOUT, STDERR, READS, STREAM_ORDER, BASELINE, PROJECT_PATHS] {
                let _ = rustix::fs::unlinkat(&directory, file, AtFlags::empty());
            }
            // If the check fails, the directory is removed.
            if let Some(owner) = owner
                && take_back(&directory)
                    .and_then(|()| self.clear(&directory))
                    .and_then(|()| is_as_made(&self.descriptor, &directory))
                    .unwrap_or(false)
            {
                return self.keep(&name, owner);
            }
        }
        self.remove_whole(&name)
    }

    /// Removes the first [`NAMES`] entries of each directory that the task of an attempt could write to.
    fn clear(&self, directory: &OwnedFd) -> io::Result<()> {
        for below in [WORK, OUT, TEMPORARY] {
            let inner = rustix::fs::openat(directory, below, OPEN_DIRECTORY, Mode::empty())?;
            for name in names_in(&inner, |_| true)? {
                self.remove_from(&inner, &name)?;
            }
        }
        Ok(())
    }

    /// Removes an attempt's directory without keeping it for reuse.
    pub(crate) fn discard(&self, attempt: AttemptId) -> io::Result<()> {
        self.spares.ended(attempt);
        self.remove(attempt)
    }

    /// Keeps a directory for another attempt of the same owner.
    fn keep(&self, name: &CStr, owner: Arc<str>) -> io::Result<()> {
        let number = self.move_up(&self.descriptor, name)?;
        match self.spares.keep(owner, number) {
            Some(oldest) => self.remove_whole(&CString::new(name_aside(oldest))?),
            None => Ok(()),
        }
    }

    /// Removes the directory of an attempt, if there is one.
    fn remove_whole(&self, name: &CStr) -> io::Result<()> {
        // Most tasks leave no files. `remove_entry` removes everything else.
        if let Ok(directory) = rustix::fs::openat(&self.descriptor, name, OPEN_DIRECTORY, Mode::empty()) {
            for below in [WORK, OUT, TEMPORARY] {
                let _ = rustix::fs::unlinkat(&directory, below, AtFlags::REMOVEDIR);
            }
        }
        if rustix::fs::unlinkat(&self.descriptor, name, AtFlags::REMOVEDIR).is_ok() {
            return Ok(());
        }
        match self.remove_entry(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn remove_all_but(&self, kept: &BTreeSet<Vec<u8>>) -> io::Result<()> {
        loop {
            let goes = |name: &CStr| {
                is_ours(name.to_bytes())
                    && !kept.contains(name.to_bytes())
                    && !self.postponed().contains(name)
            };
            let names: Vec<CString> = names_in(&self.descriptor, goes)?;
            if names.is_empty() {
                return Ok(());
            }
            for name in names {
                self.wait_for_earlier_life(&name)?;
                self.remove_entry(&name)?;
            }
        }
    }

    /// Waits until no guard has this directory. A guard locks it while it lives, and ends with its shim.
    fn wait_for_earlier_life(&self, name: &CStr) -> io::Result<()> {
        let Ok(descriptor) = rustix::fs::openat(&self.descriptor, name, OPEN_DIRECTORY, Mode::empty()) else {
            return Ok(());
        };
        let deadline = Instant::now().checked_add(SWEEP_WAIT);
        loop {
            match rustix::fs::flock(&descriptor, FlockOperation::NonBlockingLockExclusive) {
                Err(Errno::WOULDBLOCK) if deadline.is_some_and(|deadline| Instant::now() < deadline) => {
                    std::thread::sleep(SWEEP_LOOK);
                }
                Err(Errno::WOULDBLOCK) => {
                    return Err(io::Error::other(format!(
                        "{name:?} still has processes from before the worker restarted"
                    )));
                }
                result => return result.map_err(io::Error::from),
            }
        }
    }

    /// Removes a file or a tree directly below the work directory.
    ///
    /// It does not descend into directories, since a task may nest them deeper than descriptors or paths reach. It
    /// moves each one up next to its root under a new name and empties it there, so the depth is always 1.
    fn remove_entry(&self, name: &CStr) -> io::Result<()> {
        if self.remove_simple(&self.descriptor, name)? {
            return Ok(());
        }
        let mut waiting = vec![self.move_up(&self.descriptor, name)?];
        while let Some(number) = waiting.pop() {
            let name = CString::new(name_aside(number))?;
            self.empty(&name, &mut waiting)?;
            match rustix::fs::unlinkat(&self.descriptor, &name, AtFlags::REMOVEDIR) {
                Err(Errno::NOTEMPTY | Errno::EXIST) => self.postponed().extend([name]),
                result => result?,
            }
        }
        Ok(())
    }

    /// Removes a file or a tree from a directory of an attempt. A missing one is no error.
    pub(crate) fn remove_from(&self, parent: &OwnedFd, name: &CStr) -> io::Result<()> {
        match self.remove_simple(parent, name) {
            Ok(false) => self.remove_entry(&CString::new(name_aside(self.move_up(parent, name)?))?),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Empties a directory below the work directory. Adds the directories within to `waiting`.
    fn empty(&self, name: &CStr, waiting: &mut Vec<u64>) -> io::Result<()> {
        let directory = open_writable(&self.descriptor, name)?;
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            match self.remove_simple(&directory, name) {
                Ok(true) => {}
                Ok(false) => waiting.push(self.move_up(&directory, name)?),
                // The other name of an open file cannot be removed, and goes by itself.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::ResourceBusy | io::ErrorKind::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes a file or an empty directory. Returns false for a directory that is not empty.
    fn remove_simple(&self, parent: &OwnedFd, name: &CStr) -> io::Result<bool> {
        match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
            // For a directory, POSIX specifies EPERM and Linux returns EISDIR.
            Err(Errno::ISDIR | Errno::PERM) => {}
            result => return result.map(|()| true).map_err(io::Error::from),
        }
        match rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
            result => result.map(|()| true).map_err(io::Error::from),
        }
    }

    /// Gives a directory a name in the work directory that is not in use.
    fn rename(&self, parent: &OwnedFd, name: &CStr, target: &str) -> rustix::io::Result<()> {
        match rustix::fs::renameat_with(parent, name, &self.descriptor, target, RenameFlags::NOREPLACE) {
            // NFS takes no flags. Only this executor gives names here, and never the same one in 2 threads.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
            result => return result,
        }
        match rustix::fs::statat(&self.descriptor, target, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => rustix::fs::renameat(parent, name, &self.descriptor, target),
            found => found.and(Err(Errno::EXIST)),
        }
    }

    fn postponed(&self) -> MutexGuard<'_, BTreeSet<CString>> {
        self.postponed.lock()
    }

    /// Sets a directory aside, and returns its number.
    pub(crate) fn move_up(&self, parent: &OwnedFd, name: &CStr) -> io::Result<u64> {
        // Moving a directory changes its `..`, so it must be writable.
        drop(open_writable(parent, name)?);
        loop {
            let number = self.removals.fetch_add(1, Ordering::Relaxed);
            let target = name_aside(number);
            match self.rename(parent, name, &target) {
                Err(Errno::EXIST) => {}
                result => return result.map(|()| number).map_err(io::Error::from),
            }
        }
    }
}

/// Opens a directory after giving its owner every right on it, as a task may have taken them away.
pub(crate) fn open_writable(parent: &OwnedFd, name: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let handle = rustix::fs::openat(parent, name, flags, Mode::empty())?;
    let mode = Mode::from_raw_mode(rustix::fs::fstat(&handle)?.st_mode);
    if !mode.contains(Mode::RWXU) {
        // Use the handle, since the name may have become a link.
        rustix::fs::chmod(format!("/proc/self/fd/{}", handle.as_raw_fd()), mode | Mode::RWXU)?;
    }
    Ok(rustix::fs::openat(&handle, c".", OPEN_DIRECTORY, Mode::empty())?)
}

/// At most [`NAMES`] names in a directory that `wanted` accepts.
pub(crate) fn names_in(directory: &OwnedFd, wanted: impl Fn(&CStr) -> bool) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name != c"." && name != c".." && wanted(name) {
            names.push(name.to_owned());
            if names.len() >= NAMES {
                break;
            }
        }
    }
    Ok(names)
}

/// The directory of one attempt. Its descriptor stays valid whatever the task does to the name.
pub(crate) struct AttemptDirectory {
    /// Absolute.
    pub(crate) path: PathBuf,
    descriptor: OwnedFd,
}

impl AttemptDirectory {
    /// Opens the directory at an absolute path.
    pub(crate) fn open(path: PathBuf) -> io::Result<AttemptDirectory> {
        let descriptor = rustix::fs::open(&path, OPEN_DIRECTORY, Mode::empty())?;
        Ok(AttemptDirectory { path, descriptor })
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        std::os::fd::AsFd::as_fd(&self.descriptor)
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        rustix::fs::statat(&self.descriptor, path, AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// The names that the task has created beside its working directory, in order and without hidden ones.
    pub(crate) fn foreign_names(&self) -> io::Result<Vec<CString>> {
        let is_foreign =
            |name: &[u8]| !name.starts_with(b".") && OWN_NAMES.iter().all(|own| own.as_bytes() != name);
        let mut names = names_in(&self.descriptor, |name| is_foreign(name.to_bytes()))?;
        names.sort_unstable();
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const ATTEMPT: AttemptId = AttemptId { task: TaskId(7), epoch: Epoch(2) };

    #[test]
    fn an_attempt_directory_is_private_and_whole() {
        let root = tempfile::tempdir().unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let attempt = work.create(ATTEMPT, Some("t".into())).unwrap();
        assert!(attempt.path.ends_with("t7-e2"));
        for below in ["", WORK, OUT, TEMPORARY] {
            let mode = attempt.path.join(below).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "{below}");
        }
        assert!(work.create(ATTEMPT, Some("t".into())).is_err(), "a directory in use was given out again");
    }

    #[test]
    fn removal_takes_deep_and_read_only_trees_and_follows_no_link() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        std::fs::write(outside.path().join("kept"), "x").unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let attempt = work.create(ATTEMPT, None).unwrap();
        let inside = attempt.path.join(WORK);
        std::os::unix::fs::symlink(outside.path(), inside.join("link")).unwrap();
        let mut deep = rustix::fs::open(&inside, OPEN_DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..3_000 {
            rustix::fs::mkdirat(&deep, "d", Mode::RWXU).unwrap();
            deep = rustix::fs::openat(&deep, "d", OPEN_DIRECTORY, Mode::empty()).unwrap();
        }
        std::fs::create_dir(inside.join("locked")).unwrap();
        std::fs::write(inside.join("locked/file"), "x").unwrap();
        std::fs::set_permissions(inside.join("locked"), PermissionsExt::from_mode(0o000)).unwrap();
        work.remove(ATTEMPT).unwrap();
        work.remove(ATTEMPT).unwrap();
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
        assert!(outside.path().join("kept").exists());
    }

    fn attempt(number: u64) -> AttemptId {
        AttemptId { task: TaskId(number), epoch: Epoch(1) }
    }

    #[test]
    fn an_empty_directory_serves_the_next_attempt_of_its_owner_only() {
        let root = tempfile::tempdir().unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let (one, other): (Arc<str>, Arc<str>) = ("one".into(), "other".into());
        let inode = |attempt: &AttemptDirectory| rustix::fs::fstat(attempt.descriptor()).unwrap().st_ino;
        let first = work.create(attempt(1), Some(one.clone())).unwrap();
        std::fs::write(first.path.join(STDOUT), "captured").unwrap();
        std::fs::write(first.path.join(READS), "noted").unwrap();
        work.remove(attempt(1)).unwrap();
        assert!(!first.path.exists());
        let of_another = work.create(attempt(2), Some(other)).unwrap();
        assert_ne!(inode(&of_another), inode(&first));
        let second = work.create(attempt(3), Some(one.clone())).unwrap();
        assert_eq!(inode(&second), inode(&first));
        assert!(second.path.ends_with("t3-e1"));
        let mut names: Vec<_> =
            std::fs::read_dir(&second.path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, [OUT, TEMPORARY, WORK]);
        assert!(
            work.create(attempt(3), Some(one.clone())).is_err(),
            "a directory in use was given out again"
        );
    }

    #[test]
    fn a_directory_that_a_task_changed_is_not_used_again() {
        let root = tempfile::tempdir().unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let changes: [fn(&Path); 6] = [
            |path| std::fs::write(path.join("beside"), "x").unwrap(),
            |path| std::fs::remove_dir(path.join(TEMPORARY)).unwrap(),
            |path| std::fs::set_permissions(path.join(OUT), PermissionsExt::from_mode(0o755)).unwrap(),
            |path| std::fs::set_permissions(path, PermissionsExt::from_mode(0o500)).unwrap(),
            |path| {
                std::fs::remove_dir(path.join(OUT)).unwrap();
                std::os::unix::fs::symlink("work", path.join(OUT)).unwrap();
            },
            |path| {
                for number in 0..2_000 {
                    let name = path.join(WORK).join(format!("{number:0200}"));
                    std::fs::write(&name, "").unwrap();
                }
            },
        ];
        for (number, change) in changes.iter().enumerate() {
            let attempt = attempt(number as u64);
            let made = work.create(attempt, Some("t".into())).unwrap();
            change(&made.path);
            work.remove(attempt).unwrap();
            assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0, "change {number}");
        }
    }

    #[test]
    fn spare_directories_are_bounded_and_swept() {
        let root = tempfile::tempdir().unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let count = || std::fs::read_dir(root.path()).unwrap().count();
        for number in 0..300 {
            work.create(attempt(number), Some("t".into())).unwrap();
        }
        for number in 0..300 {
            work.remove(attempt(number)).unwrap();
        }
        assert_eq!(count(), crate::directory::spare::SPARES);
        work.sweep(&[]).unwrap();
        assert_eq!(count(), 0);
    }

    #[test]
    fn directory_with_files_is_emptied_for_its_owner_and_no_link_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        std::fs::write(outside.path().join("kept"), "x").unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let first = work.create(attempt(1), Some("t".into())).unwrap();
        for below in [WORK, OUT, TEMPORARY] {
            std::fs::create_dir_all(first.path.join(below).join("a/b")).unwrap();
            std::fs::write(first.path.join(below).join("a/b/left"), "x").unwrap();
            std::os::unix::fs::symlink(outside.path(), first.path.join(below).join("link")).unwrap();
        }
        work.remove(attempt(1)).unwrap();
        assert_eq!(root.path().read_dir().unwrap().count(), 1);
        let second = work.create(attempt(2), Some("t".into())).unwrap();
        assert_eq!(root.path().read_dir().unwrap().count(), 1);
        for below in [WORK, OUT, TEMPORARY] {
            assert_eq!(second.path.join(below).read_dir().unwrap().count(), 0, "{below}");
        }
        assert!(outside.path().join("kept").exists());
    }

    #[test]
    fn leftovers_are_swept_and_other_names_are_left_alone() {
        let root = tempfile::tempdir().unwrap();
        for name in ["t1-e1/work", "t7-e2/work", ".removing-0/a/b", "t1-x/work", "notes"] {
            std::fs::create_dir_all(root.path().join(name)).unwrap();
        }
        let work = WorkDirectory::open(root.path()).unwrap();
        work.sweep(&[ATTEMPT]).unwrap();
        let mut left: Vec<_> =
            std::fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["notes", "t1-x", "t7-e2"]);
    }

    #[test]
    fn a_work_directory_has_one_owner_at_a_time() {
        let root = tempfile::tempdir().unwrap();
        let first = WorkDirectory::open(root.path()).unwrap();
        assert!(matches!(WorkDirectory::open(root.path()), Err(ExecError::WorkDirectoryInUse { .. })));
        drop(first);
        WorkDirectory::open(root.path()).unwrap();
    }
}
