//! The part of the machine that a task has seen, and so the paths that a worker may look at on its behalf.
//!
//! The submitter gets the list of a task's reads, with their sizes and digests. A task that keeps the worker's user can
//! write its own notes, and could name any file in them.

use std::path::{Component, PathBuf};

use grey_core::RunAs;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::user::Identity;
use grey_machine::reads::state::as_path;
use grey_machine::reads::zones::{Zone, is_shown_at_full};

pub(crate) enum Sight<'a> {
    /// All that a mapped user may read, or without one the worker.
    Account(Option<&'a RunAs>),
    /// All that the user of its tenant may read. Such a task cannot change its notes.
    TenantUser(Identity),
    /// All that the worker may read, except for these paths.
    Separated(Vec<PathBuf>),
    /// The machine's programs.
    Full,
}

/// Whether a path leads where its text says. A tracer notes no other ones.
fn is_direct(path: &[u8]) -> bool {
    let path = as_path(path);
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return false;
    }
    let Some(parent) = path.parent() else { return true };
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let opened = rustix::fs::openat2(CWD, parent, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS);
    !matches!(opened, Err(Errno::LOOP))
}

impl Sight<'_> {
    pub(super) fn has(&self, path: &[u8]) -> bool {
        match self {
            Sight::Account(_) | Sight::TenantUser(_) => true,
            Sight::Separated(covered) => {
                let is_covered = covered.iter().any(|cover| as_path(path).starts_with(cover));
                !is_covered && Zone::of(path) != Zone::Ignored && is_direct(path)
            }
            Sight::Full => is_shown_at_full(path) && is_direct(path),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    #[test]
    fn separated_sight_lacks_hidden_files_by_any_path() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        for name in ["hidden", "open"] {
            std::fs::create_dir(top.join(name)).unwrap();
        }
        std::os::unix::fs::symlink("../hidden", top.join("open/link")).unwrap();
        let sight = Sight::Separated(vec![top.join("hidden")]);
        let has = |name: &str| sight.has(top.join(name).as_os_str().as_bytes());
        assert!(has("open/file") && has("open/link") && has("missing/file"));
        assert!(!has("hidden/key") && !has("open/../hidden/key") && !has("open/link/key"));
        assert!(!sight.has(b"/proc/1/environ") && !sight.has(b"hidden/key"));
        assert!(Sight::Full.has(b"/usr/bin/env") && !Sight::Full.has(b"/usr/../etc/shadow"));
    }
}
