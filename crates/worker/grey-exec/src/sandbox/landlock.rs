//! Rules of Landlock for a task at the isolation level `full`. They repeat in the kernel's security checks what the
//! private root file system shows.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::os::system::{self, Handled};

/// The first version in which a task may move a file from one directory to another.
const MIN_VERSION: u32 = 2;

const EXECUTE: u64 = 1;
const WRITE_FILE: u64 = 1 << 1;
const READ_FILE: u64 = 1 << 2;
const READ_DIRECTORY: u64 = 1 << 3;
const TRUNCATE: u64 = 1 << 14;
const CONTROL_DEVICE: u64 = 1 << 15;
/// Abstract sockets and signals.
const SCOPES: u64 = 0b11;
const ABSTRACT_SOCKETS: u64 = 0b1;

/// The rights that a version knows, and how many fields its structure has.
fn handled(version: u32) -> (Handled, usize) {
    let files = match version {
        0..=2 => (1 << 14) - 1,
        3..=4 => (1 << 15) - 1,
        _ => (1 << 16) - 1,
    };
    match version {
        0..=3 => (Handled { files, network: 0, scoped: 0 }, 1),
        4..=5 => (Handled { files, network: 0, scoped: 0 }, 2),
        _ => (Handled { files, network: 0, scoped: SCOPES }, 3),
    }
}

/// Creates an empty set of rules. Returns it with the rights on files that need a rule; `None` where the kernel has no
/// Landlock, or an early version.
fn rules() -> io::Result<Option<(OwnedFd, u64)>> {
    let Some(version) = system::landlock_version().filter(|version| *version >= MIN_VERSION) else {
        return Ok(None);
    };
    let (handled, fields) = handled(version);
    Ok(Some((system::landlock_rules(handled, fields)?, handled.files)))
}

/// Keeps this thread from opening any file.
pub(crate) fn forbid_files() -> io::Result<()> {
    rules()?.map_or(Ok(()), |(rules, _)| system::landlock_restrict(&rules))
}

/// Keeps this thread and its later descendants from the abstract sockets of other processes, from Linux 6.12 on. These
/// sockets have no file that a mount could hide.
pub(crate) fn forbid_foreign_sockets() -> io::Result<()> {
    let (known, fields) = handled(system::landlock_version().unwrap_or(0));
    if known.scoped & ABSTRACT_SOCKETS == 0 {
        return Ok(());
    }
    let handled = Handled { files: 0, network: 0, scoped: ABSTRACT_SOCKETS };
    system::landlock_restrict(&system::landlock_rules(handled, fields)?)
}

/// Restricts this thread to reading files, and to writing below the directories of `writable`.
pub(crate) fn restrict(writable: &[&Path]) -> io::Result<()> {
    let Some((rules, files)) = rules()? else { return Ok(()) };
    let allow = |path: &Path, rights: u64| {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(directory) => system::landlock_allow(&rules, directory.as_fd(), rights & files),
            // Links of an image can lead astray. The task cannot reach the directory by this path either.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS | Errno::NAMETOOLONG) => Ok(()),
            Err(error) => Err(error.into()),
        }
    };
    allow(Path::new("/"), EXECUTE | READ_FILE | READ_DIRECTORY)?;
    allow(Path::new("/dev"), WRITE_FILE | CONTROL_DEVICE)?;
    // NVIDIA's driver names its threads by opening their `comm` with `O_TRUNC`, and gives up if that fails.
    allow(Path::new("/proc"), WRITE_FILE | TRUNCATE)?;
    writable.iter().try_for_each(|path| allow(path, u64::MAX))?;
    system::landlock_restrict(&rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_handles_what_it_knows() {
        assert_eq!(handled(2), (Handled { files: 0x3fff, network: 0, scoped: 0 }, 1));
        assert_eq!(handled(4), (Handled { files: 0x7fff, network: 0, scoped: 0 }, 2));
        assert_eq!(handled(9), (Handled { files: 0xffff, network: 0, scoped: SCOPES }, 3));
    }
}
