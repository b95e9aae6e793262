//! Terminals of an attempt that is separated or has a private root file system, for programs that users start in it.
//!
//! The terminals of the machine have no name in the attempt, so `tty` and programs that open their terminal by its name
//! would fail.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, OFlags};
use rustix::mount::MountAttrFlags;
use rustix::pty::OpenptFlags;

use crate::sandbox::private_root::{TERMINALS, attach, new_mount};

/// The file that makes a terminal.
const MAKER: &str = "/dev/pts/ptmx";
/// The most terminals of an attempt. All attempts of a machine share the kernel's 3,072.
const MAX_TERMINALS: &str = "32";

/// Replaces the machine's terminals by those of the attempt.
pub(super) fn mount_own() -> io::Result<()> {
    let options = [("ptmxmode", "0666"), ("mode", "0620"), ("max", MAX_TERMINALS)];
    let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    attach(&new_mount(c"devpts", &options, attributes)?, CWD, Path::new(TERMINALS))
}

/// Makes a terminal with the size of `given`. Returns the end of the user, which does not block, and those of the
/// program. `is_mounted` says whether this process has mounted the attempt's terminals already.
pub(crate) fn make(given: &OwnedFd, is_mounted: &mut bool) -> io::Result<(OwnedFd, [OwnedFd; 3])> {
    if !*is_mounted {
        mount_own()?;
        *is_mounted = true;
    }
    let flags = OFlags::NOCTTY.bits().cast_signed();
    let terminal: OwnedFd = OpenOptions::new().read(true).write(true).custom_flags(flags).open(MAKER)?.into();
    rustix::pty::unlockpt(&terminal)?;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let inner = rustix::pty::ioctl_tiocgptpeer(terminal.as_fd(), flags)?;
    rustix::termios::tcsetwinsize(&terminal, rustix::termios::tcgetwinsize(given)?)?;
    rustix::io::ioctl_fionbio(&terminal, true)?;
    Ok((terminal, [inner.try_clone()?, inner.try_clone()?, inner]))
}
