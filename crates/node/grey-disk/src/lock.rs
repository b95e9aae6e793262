//! The lock of a data directory, also on a file system that several hosts share.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock, major, minor};
use rustix::io::Errno;

use crate::disk::DirectoryDisk;
use crate::error::StoreError;

const LOCK_FILE: &str = "lock";
/// The file with the name of the host that has the lock. Only directories on shared file systems have it.
pub const HOST_FILE: &str = "lock.host";
const NETWORK_KINDS: [&str; 8] = ["nfs", "nfs4", "cifs", "smb3", "lustre", "ceph", "gpfs", "afs"];
/// Mount options with which other hosts do not see a lock.
const LOCAL_LOCK_OPTIONS: [&str; 5] = ["nolock", "local_lock=all", "local_lock=flock", "localflock", "nobrl"];

/// The parts of a file system that other hosts may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shared {
    Nothing,
    Files,
    FilesAndLocks,
}

impl Shared {
    fn of(file: &File) -> Option<Shared> {
        let (device, mounts) = (file.metadata().ok()?.dev(), fs::read("/proc/self/mountinfo").ok()?);
        let device = format!("{}:{}", major(device), minor(device));
        Shared::of_mount(
            String::from_utf8_lossy(&mounts).lines().find(|line| line.split(' ').nth(2) == Some(&device))?,
        )
    }

    /// Reads a line of `mountinfo`.
    fn of_mount(line: &str) -> Option<Shared> {
        let mut fields = line.split_once(" - ")?.1.split(' ');
        let (kind, mut options) = (fields.next()?.split('.').next()?, fields.nth(1)?.split(','));
        Some(match kind {
            // Their mounts do not tell whether they pass locks on.
            "fuse" | "beegfs" => Shared::Files,
            _ if !NETWORK_KINDS.contains(&kind) => Shared::Nothing,
            _ if options.any(|option| LOCAL_LOCK_OPTIONS.contains(&option)) => Shared::Files,
            _ => Shared::FilesAndLocks,
        })
    }
}

fn own_host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Refuses a directory whose [`HOST_FILE`] names another host.
fn check_host(directory: &Path) -> Result<(), StoreError> {
    match fs::read_to_string(directory.join(HOST_FILE)) {
        Ok(host) if !host.is_empty() && host != own_host() => {
            Err(StoreError::OnOtherHost { directory: directory.display().to_string(), host })
        }
        _ => Ok(()),
    }
}

/// Writes [`HOST_FILE`]. Where locks are not shared, only this file keeps a second host from damaging the directory.
fn name_host(directory: &Path, shared: Shared) -> Result<(), StoreError> {
    let path = directory.join(HOST_FILE);
    let created = match File::create_new(&path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            if shared == Shared::Files {
                if fs::read(&path).is_ok_and(|host| host.is_empty()) {
                    let host = "that has just locked it".to_owned();
                    return Err(StoreError::OnOtherHost { directory: directory.display().to_string(), host });
                }
                check_host(directory)?;
            }
            File::create(&path)
        }
        created => created,
    };
    let written = created.and_then(|mut file| {
        let written = file.write_all(own_host().as_bytes()).and_then(|()| file.sync_all());
        written.inspect_err(|_| drop(fs::remove_file(&path)))
    });
    written.map_err(|error| StoreError::io(&path.display().to_string(), "write", error))
}

/// Locks a data directory for this process. The system releases the lock when the process ends, even after a crash.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
    /// The directory, if other hosts may see it.
    shared: Option<PathBuf>,
}

impl DirectoryLock {
    /// Locks the directory, and creates it if needed. The error names the process or the host that has the lock.
    pub fn take(directory: &Path) -> Result<DirectoryLock, StoreError> {
        let shown = directory.display().to_string();
        DirectoryDisk::open(directory).map_err(|error| StoreError::io(&shown, "create", error))?;
        // NFS gives an exclusive lock only to a writer.
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(directory.join(LOCK_FILE))
            .map_err(|error| StoreError::io(&shown, "lock", error))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            // SMB answers with the second one.
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => {
                check_host(directory)?;
                let mut process = String::new();
                // Only for the message: the directory is locked even if the process cannot be named.
                drop(file.read_to_string(&mut process));
                return Err(StoreError::Locked { directory: shown, process: process.trim().to_owned() });
            }
            Err(error) => {
                return Err(StoreError::Unsuitable {
                    directory: shown,
                    lacks: "locks",
                    source: error.into(),
                });
            }
        }
        let shared = Shared::of(&file).filter(|shared| *shared != Shared::Nothing);
        match shared {
            Some(shared) => name_host(directory, shared)?,
            // A copy of a shared directory may have it.
            None => drop(fs::remove_file(directory.join(HOST_FILE))),
        }
        let written = file
            .set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| writeln!(file, "{}", std::process::id()));
        let lock = DirectoryLock { _file: file, shared: shared.map(|_| directory.to_owned()) };
        written.map(|()| lock).map_err(|error| StoreError::io(&shown, "lock", error))
    }

    /// Refuses a shared file system without Unix sockets, such as SMB or AFS.
    pub fn check_sockets(&self) -> Result<(), StoreError> {
        let Some(directory) = &self.shared else { return Ok(()) };
        let bind = || -> io::Result<()> {
            // The directory's own path may be too long for a socket.
            let opened = File::open(directory)?;
            let path = format!("/proc/self/fd/{}/lock.sock", opened.as_raw_fd());
            drop(fs::remove_file(&path));
            drop(UnixListener::bind(&path)?);
            fs::remove_file(&path)
        };
        let directory = directory.display().to_string();
        bind().map_err(|source| StoreError::Unsuitable { directory, lacks: "Unix sockets", source })
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        if let Some(directory) = self.shared.as_ref().filter(|directory| check_host(directory).is_ok()) {
            drop(fs::remove_file(directory.join(HOST_FILE)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_tells_whether_other_hosts_see_its_locks() {
        for (mount, shared) in [
            ("ext4 /dev/vda rw", Shared::Nothing),
            ("nfs4 files:/home rw,vers=4.2,local_lock=none", Shared::FilesAndLocks),
            ("nfs files:/home rw,vers=3,nolock,local_lock=all", Shared::Files),
            ("fuse.sshfs files: rw", Shared::Files),
        ] {
            assert_eq!(Shared::of_mount(&format!("36 25 0:52 / /home rw shared:1 - {mount}")), Some(shared));
        }
    }

    #[test]
    fn name_of_another_host_is_replaced_only_if_the_lock_proves_its_end() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let _held = DirectoryLock::take(directory).unwrap();
        fs::write(directory.join(HOST_FILE), "elsewhere").unwrap();
        for refused in [DirectoryLock::take(directory).map(drop), name_host(directory, Shared::Files)] {
            assert!(refused.unwrap_err().to_string().contains("in use on the host elsewhere"));
        }
        name_host(directory, Shared::FilesAndLocks).unwrap();
        // This host starts again after a crash.
        name_host(directory, Shared::Files).unwrap();
    }
}
