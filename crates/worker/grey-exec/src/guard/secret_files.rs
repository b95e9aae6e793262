//! The files with a task's secrets. They are in memory and end with the attempt.

use std::ffi::CString;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use grey_core::UnixUser;
use rustix::fs::{MemfdFlags, Mode};
use rustix::mount::MountFlags;
use rustix::process::{Gid, Uid};

use super::Failure;
use crate::directory::SECRETS;
use crate::os::fence::Fence;
use crate::protocol::plan::{Plan, PlannedSecret, Stage};

const FILE_MODE: u32 = 0o400;
const DIRECTORY_MODE: u32 = 0o500;

/// Files that the guard has to keep open until the end of the attempt.
pub(crate) struct Placed {
    _files: Vec<File>,
}

/// Places the secrets of a plan, after its fence is complete.
pub(crate) fn place(fence: Fence, plan: &Plan) -> Result<Placed, Failure> {
    if plan.secrets.is_empty() {
        return Ok(Placed { _files: Vec::new() });
    }
    let directory = plan.behind_fence(SECRETS);
    let user = plan.user();
    let placed = DirBuilder::new().mode(0o700).create(&directory).and_then(|()| match fence {
        Fence::Subreaper => link(&directory, &plan.secrets),
        Fence::Namespaces | Fence::UserNamespaces => {
            mount(&directory, &plan.secrets, user).map(|()| Vec::new())
        }
    });
    let placed = placed.map(|files| Placed { _files: files });
    placed.map_err(Failure::at(Stage::Secrets))
}

/// Mounts a file system in memory over the directory. Only the mount namespace of the attempt has it.
fn mount(directory: &Path, secrets: &[PlannedSecret], user: Option<UnixUser>) -> io::Result<()> {
    let page_bytes = rustix::param::page_size();
    let size_bytes = secrets.iter().fold(page_bytes, |sum, secret| {
        sum.saturating_add(secret.value.len().next_multiple_of(page_bytes)).saturating_add(page_bytes)
    });
    let files = secrets.len().saturating_add(2);
    let options = CString::new(format!("mode=0700,size={size_bytes},nr_inodes={files}"))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    rustix::mount::mount("tmpfs", directory, "tmpfs", flags, options.as_c_str())?;
    let owner = user.map(|user| (Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid))));
    for secret in secrets {
        let path = directory.join(&secret.name);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(path)?;
        file.write_all(&secret.value)?;
        if let Some((uid, gid)) = owner {
            rustix::fs::fchown(&file, uid, gid)?;
        }
    }
    rustix::fs::chmod(directory, Mode::from_raw_mode(DIRECTORY_MODE))?;
    if let Some((uid, gid)) = owner {
        rustix::fs::chown(directory, uid, gid)?;
    }
    Ok(())
}

/// Without a mount namespace, the guard holds the files, and the directory has links to its descriptors.
fn link(directory: &Path, secrets: &[PlannedSecret]) -> io::Result<Vec<File>> {
    let guard = Path::new("/proc").join(std::fs::read_link("/proc/self")?);
    let mut files = Vec::with_capacity(secrets.len());
    for secret in secrets {
        let mut file = File::from(rustix::fs::memfd_create("grey-secret", MemfdFlags::CLOEXEC)?);
        file.write_all(&secret.value)?;
        rustix::fs::fchmod(&file, Mode::from_raw_mode(FILE_MODE))?;
        let descriptor = guard.join("fd").join(file.as_raw_fd().to_string());
        std::os::unix::fs::symlink(descriptor, directory.join(&secret.name))?;
        files.push(file);
    }
    Ok(files)
}
