//! The way of a mapped user to the task's own files below the isolation level `full`.
//!
//! They lie in directories that only root can enter, and must keep their paths. So the guard covers each such directory
//! with an empty one, and shows only these files in it. The task loses nothing that its user could reach.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;

use rustix::fs::{CWD, FileType, Mode};
use rustix::mount::MountFlags;

use crate::sandbox::private_root::{attach, copy};
use crate::user::Login;

/// This process must have a mount namespace of its own.
pub(super) fn open(login: &Login) -> io::Result<()> {
    let mounts = login.reached.iter().map(|path| copy(CWD, path)).collect::<io::Result<Vec<_>>>()?;
    for directory in &login.closed {
        rustix::mount::mount(
            "tmpfs",
            directory,
            "tmpfs",
            MountFlags::NOSUID | MountFlags::NODEV,
            c"mode=0755,size=4096",
        )?;
    }
    // The worker's own mask could close the new directories again.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    for (mount, path) in mounts.iter().zip(&login.reached) {
        let is_directory = FileType::from_raw_mode(rustix::fs::fstat(mount)?.st_mode).is_dir();
        let directory = path.parent().filter(|_| !is_directory).unwrap_or(path);
        DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
        if !is_directory {
            File::create_new(path)?;
        }
        attach(mount, CWD, path)?;
    }
    Ok(())
}
