//! The way of a task to its own files below the isolation level `full`.
//!
//! They lie in directories that only root can enter, or that the task must not see, and they must keep their paths. So the
//! guard covers each such directory with an empty one, and shows only these files in it.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode};
use rustix::mount::MountFlags;

use crate::directory::stable::COMMON_PLACE;
use crate::sandbox::private_root::{attach, copy};
use crate::user::Login;

/// Opens the way for a mapped user, who loses nothing that they could reach. This process must have a mount namespace of
/// its own.
pub(super) fn open(login: &Login) -> io::Result<()> {
    let mounts = login.reached.iter().map(|path| copy(CWD, path)).collect::<io::Result<Vec<_>>>()?;
    for directory in &login.closed {
        cover(directory)?;
    }
    for (mount, path) in mounts.iter().zip(&login.reached) {
        show(mount, path)?;
    }
    Ok(())
}

/// Shows the attempt's directory at its stable path.
pub(super) fn show_again(directory: &Path, path: &Path) -> io::Result<()> {
    let above = match path.parent() {
        // The worker has chosen the common place because the directory above it is empty.
        Some(above) if path == Path::new(COMMON_PLACE) && !path.exists() => above,
        _ => return bind(directory, path),
    };
    cover(above)?;
    bind(directory, path)?;
    // Files that a task wrote into the cover would vanish without an error.
    let flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
    Ok(rustix::mount::mount_remount(above, flags, "")?)
}

/// Like [`show`], with calls that kernels before 5.2 have too.
fn bind(directory: &Path, path: &Path) -> io::Result<()> {
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    DirBuilder::new().recursive(true).mode(0o755).create(path)?;
    Ok(rustix::mount::mount_bind_recursive(directory, path)?)
}

/// Covers a directory with an empty one.
pub(super) fn cover(directory: &Path) -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    Ok(rustix::mount::mount("tmpfs", directory, "tmpfs", flags, c"mode=0755,size=4096")?)
}

/// Attaches a mount at a path, which it creates within a cover.
pub(super) fn show(mount: &OwnedFd, path: &Path) -> io::Result<()> {
    // The worker's own mask could close the new directories again.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let is_directory = FileType::from_raw_mode(rustix::fs::fstat(mount)?.st_mode).is_dir();
    let directory = path.parent().filter(|_| !is_directory).unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
    if !is_directory {
        File::create_new(path)?;
    }
    attach(mount, CWD, path)
}
