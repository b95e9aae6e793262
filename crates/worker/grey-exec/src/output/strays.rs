//! The files that a task has written to its home and beside its working directory, where no pattern reaches.
//!
//! Hidden entries there are settings and caches, and stay behind.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use grey_files::{KEPT, KEPT_HOME, KEPT_OUTSIDE};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::directory::{AttemptDirectory, HOME, OUT, names_in};
use crate::reading::open;

fn create_below(parent: BorrowedFd<'_>, name: &str) -> io::Result<OwnedFd> {
    match rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o755)) {
        Err(Errno::EXIST) => {}
        created => created?,
    }
    Ok(open(parent, name.as_bytes(), OFlags::DIRECTORY)?)
}

/// Moves the entries that `list` names, until there are none.
fn move_all(
    directory: &AttemptDirectory,
    from: BorrowedFd<'_>,
    side: &str,
    list: impl Fn() -> io::Result<Vec<CString>>,
) -> io::Result<()> {
    loop {
        let names = list()?;
        if names.is_empty() {
            return Ok(());
        }
        let out = open(directory.descriptor(), OUT.as_bytes(), OFlags::DIRECTORY)?;
        let kept = create_below(out.as_fd(), KEPT)?;
        let target = create_below(kept.as_fd(), side)?;
        for name in names {
            rustix::fs::renameat(from, &name, &target, &name)
                .map_err(|error| io::Error::other(format!("{name:?}: {}", io::Error::from(error))))?;
        }
    }
}

/// Moves these files to `$GREY_OUT`, from where they become outputs.
pub(super) fn gather(directory: &AttemptDirectory) -> io::Result<()> {
    if let Ok(home) = open(directory.descriptor(), HOME.as_bytes(), OFlags::DIRECTORY) {
        let visible = || names_in(&home, |name| !name.to_bytes().starts_with(b"."));
        move_all(directory, home.as_fd(), KEPT_HOME, visible)?;
    }
    move_all(directory, directory.descriptor(), KEPT_OUTSIDE, || directory.foreign_names())
}
