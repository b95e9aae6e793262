//! The directories of attempts that have written files which their results lack. An operator can rescue those for a while.

use std::ffi::{CStr, CString};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use grey_core::AttemptId;
use rustix::fs::{AtFlags, Mode};

use super::{SECRETS, WorkDirectory, name_of, names_in};

/// How long such a directory stays, unless the worker needs its space.
pub(crate) const HELD_HOURS: u64 = 24;
const HELD_SUFFIX: &str = ".held";

impl WorkDirectory {
    /// Lets the directory of an attempt stay after its release. Returns its later path.
    pub(crate) fn hold(&self, attempt: AttemptId) -> PathBuf {
        self.to_hold.lock().insert(attempt);
        self.path.join(name_of(attempt) + HELD_SUFFIX)
    }

    /// Gives the directory of a released attempt its later name, if it is to stay.
    pub(crate) fn set_aside_if_held(&self, attempt: AttemptId) -> io::Result<()> {
        if !self.to_hold.lock().remove(&attempt) {
            return Ok(());
        }
        let directory = self.reopen(attempt)?;
        self.remove_from(&directory.descriptor, &CString::new(SECRETS)?)?;
        // A later task may get the same Unix user. This also sets the time from which the directory expires.
        rustix::fs::fchmod(&directory.descriptor, Mode::RWXU)?;
        let name = name_of(attempt);
        Ok(rustix::fs::renameat(&self.descriptor, &name, &self.descriptor, name.clone() + HELD_SUFFIX)?)
    }

    /// Removes the held directories that have this age.
    pub(crate) fn remove_held(&self, age: Duration) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let latest_s = now.saturating_sub(age).as_secs();
        let is_due = |name: &CStr| {
            name.to_bytes().ends_with(HELD_SUFFIX.as_bytes())
                && rustix::fs::statat(&self.descriptor, name, AtFlags::SYMLINK_NOFOLLOW)
                    .is_ok_and(|stat| u64::try_from(stat.st_ctime).unwrap_or(0) <= latest_s)
        };
        for name in names_in(&self.descriptor, is_due).unwrap_or_default() {
            if let Err(error) = self.remove_entry(&name) {
                tracing::warn!(%error, "the held directory of an attempt was not removed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{Epoch, TaskId};

    use super::*;

    #[test]
    fn held_directory_outlasts_its_release_and_a_sweep_until_it_expires() {
        let root = tempfile::tempdir().unwrap();
        let work = WorkDirectory::open(root.path()).unwrap();
        let attempt = AttemptId { task: TaskId(1), epoch: Epoch(1) };
        let directory = work.create(attempt, None).unwrap();
        std::fs::write(directory.path.join("work/model"), "fitted").unwrap();
        let held = work.hold(attempt);
        work.set_aside_if_held(attempt).unwrap();
        work.remove(attempt).unwrap();
        work.sweep(&[]).unwrap();
        work.remove_held(Duration::from_secs(3_600));
        assert_eq!(std::fs::read_to_string(held.join("work/model")).unwrap(), "fitted");
        work.remove_held(Duration::ZERO);
        assert!(!held.exists());
    }
}
