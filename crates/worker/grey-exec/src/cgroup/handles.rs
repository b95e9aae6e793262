//! How a new process gets into the cgroups of an attempt.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use rustix::fs::OFlags;
use rustix::process::Pid;

use super::PROCESSES;
use crate::os::system::{self, SingleThread};

/// The open cgroups of an attempt; none at a level below `limits`.
#[derive(Default)]
pub(crate) struct CgroupHandles {
    /// The files to which a process with one thread writes `0`.
    files: Vec<File>,
    /// The directory of a group of version 2.
    group: Option<File>,
}

impl CgroupHandles {
    pub(crate) fn open(paths: &[PathBuf]) -> io::Result<CgroupHandles> {
        let files = paths.iter().map(|path| OpenOptions::new().write(true).open(path));
        let files = files.collect::<io::Result<_>>()?;
        // Groups of version 1 have other files, or one file each.
        let group = match paths {
            [path] if path.ends_with(PROCESSES) => path.parent(),
            _ => None,
        };
        let flags = (OFlags::PATH | OFlags::DIRECTORY).bits().cast_signed();
        let open = |group| OpenOptions::new().read(true).custom_flags(flags).open(group);
        Ok(CgroupHandles { files, group: group.map(open).transpose()? })
    }

    pub(crate) fn try_clone(&self) -> io::Result<CgroupHandles> {
        let files = self.files.iter().map(File::try_clone).collect::<io::Result<_>>()?;
        Ok(CgroupHandles { files, group: self.group.as_ref().map(File::try_clone).transpose()? })
    }

    /// Moves this process, which has one thread.
    pub(crate) fn enter(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|mut file| file.write_all(b"0"))
    }

    /// As [`system::run_until_exec`]. Tells `brief` whether the process is in its groups already, as it is where the
    /// kernel can create it there. To move a process, the kernel blocks new ones on the whole machine, and waits for 2
    /// ms and more if none was moved shortly before.
    pub(crate) fn run_until_exec(
        &self,
        thread: &SingleThread,
        mut brief: impl FnMut(bool),
    ) -> io::Result<Pid> {
        let inside = self
            .group
            .as_ref()
            .map(|group| system::run_in_group_until_exec(thread, group.as_fd(), || brief(true)));
        match inside {
            Some(Ok(pid)) => Ok(pid),
            // Kernels before 5.7, some containers, and groups of version 1 refuse it.
            Some(Err(_)) | None => system::run_until_exec(thread, || brief(false)),
        }
    }
}
