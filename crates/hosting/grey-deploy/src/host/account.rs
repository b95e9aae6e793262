//! The Unix user of a node, and its files.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, lchown};
use std::path::Path;
use std::process::{Child, Command};

use grey_io::atomic_file::{AtomicFile, Readers};
use rustix::process::{Gid, Uid};

use super::error::HostError;
use super::service::run;

pub(super) const USER: &str = "grey";
/// The groups that own the device nodes of AMD's GPUs.
const GPU_GROUPS: [&str; 2] = ["render", "video"];
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// The user and the group that root gives a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    /// `None` for an ordinary user, whose nodes are their own. Root gets the user `grey`, which is created if need be.
    pub(super) fn of_node(keeps_root: bool) -> Result<Option<Account>, HostError> {
        if !rustix::process::geteuid().is_root() {
            return Ok(None);
        } else if keeps_root {
            return Ok(Some(Account { uid: 0, gid: 0 }));
        }
        let id = |flag| run(Command::new("id").args([flag, USER]));
        if id("-u").is_err() {
            let options =
                ["--system", "--user-group", "--home-dir", "/var/lib/grey", "--shell", "/bin/false", USER];
            run(Command::new("useradd").args(options).env("PATH", SYSTEM_PATH))?;
        }
        let number = |flag| {
            let said = id(flag)?;
            said.trim().parse().map_err(|_| HostError::Command { command: format!("id {flag} {USER}"), said })
        };
        Ok(Some(Account { uid: number("-u")?, gid: number("-g")? }))
    }

    /// Adds the user `grey` to those groups of GPUs that the host has.
    pub(super) fn allow_gpus(self) -> Result<(), HostError> {
        for group in GPU_GROUPS {
            if self.uid != 0 && run(Command::new("getent").args(["group", group])).is_ok() {
                run(Command::new("usermod")
                    .args(["--append", "--groups", group, USER])
                    .env("PATH", SYSTEM_PATH))?;
            }
        }
        Ok(())
    }

    /// Starts a command as this user, with all of its groups. `Command::uid` would drop these.
    pub(super) fn spawn(self, command: &mut Command) -> io::Result<Child> {
        let listed = run(Command::new("id").args(["-G", USER])).map_err(io::Error::other)?;
        let groups = Vec::from_iter(listed.split(' ').filter_map(|gid| gid.parse().ok()).map(Gid::from_raw));
        // On Linux, each thread has its own user, and its children get that one.
        let as_user = || {
            rustix::thread::set_thread_groups(&groups)?;
            rustix::thread::set_thread_gid(Gid::from_raw(self.gid))?;
            rustix::thread::set_thread_uid(Uid::from_raw(self.uid))?;
            command.spawn()
        };
        std::thread::scope(|scope| scope.spawn(as_user).join())
            .map_err(|_| io::Error::other("its thread has ended"))?
    }

    /// Gives it a directory with everything in it. The top comes last, so it shows whether the rest is done.
    pub(super) fn take(self, path: &Path) -> io::Result<()> {
        if path.symlink_metadata()?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.take(&entry?.path()))?;
        }
        lchown(path, Some(self.uid), Some(self.gid))
    }

    pub(super) fn owns(self, path: &Path) -> bool {
        path.symlink_metadata().is_ok_and(|facts| facts.uid() == self.uid)
    }
}

/// Replaces a file atomically.
pub(super) fn write(path: &Path, text: &str, mode: u32, owner: Option<Account>) -> Result<(), HostError> {
    let write = || {
        let mut file = AtomicFile::create(path, Readers::Owner)?;
        if let Some(owner) = owner {
            fchown(file.file(), Some(owner.uid), Some(owner.gid))?;
        }
        file.file().set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.commit()
    };
    write().map_err(HostError::io("write", path))
}

/// Removes a directory, in which unpacked images may have left others that are read-only.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    fn open_up(path: &Path) -> io::Result<()> {
        if !path.symlink_metadata()?.is_dir() {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        fs::read_dir(path)?.try_for_each(|entry| open_up(&entry?.path()))
    }
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            open_up(path).and_then(|()| fs::remove_dir_all(path))
        }
        removed => removed,
    }
}
