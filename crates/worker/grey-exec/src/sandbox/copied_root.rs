//! The root file system of an attempt whose worker has prepared the shared part.
//!
//! The guard enters the prepared mount namespace, copies it, and adds what only its task has. This takes a fraction of
//! the calls that a whole root file system needs.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

use super::control_groups::GroupView;
use super::private_root::{
    MASKED, NOTHING, PLAIN, PROCESSES, READ_ONLY, SHARED_MEMORY, TEMPORARY_FILES, attach, below, copy,
    new_memory, new_processes,
};
use super::spec::{Confinement, EntryContent};
use crate::directory::TEMPORARY;
use crate::os::namespace_file::NamespaceFile;
use crate::os::system::{self, SingleThread};

/// Names in the attempt's memory: the files in `/dev/shm` and `/tmp`, and the parent of the attempt's directory.
const IN_SHARED_MEMORY: &str = "shared";
const IN_TEMPORARY: &str = "temporary";
const PARENT: &str = "parent";

/// Moves this process into a copy of the prepared root, with the parts that only this attempt has.
pub(crate) fn enter(
    thread: &SingleThread,
    directory: &Path,
    stable_path: Option<&Path>,
    confinement: &Confinement,
    prepared: &NamespaceFile,
    groups: &[GroupView<'_>],
) -> io::Result<()> {
    // The prepared namespace does not have the attempt's directory.
    let own = copy(CWD, directory)?;
    system::make_private_mount(own.as_fd(), PLAIN)?;
    let groups = groups.iter().map(|(group, place)| {
        let mount = copy(CWD, group)?;
        system::make_private_mount(mount.as_fd(), PLAIN | READ_ONLY).map(|()| (mount, *place))
    });
    let groups = groups.collect::<io::Result<Vec<_>>>()?;
    prepared.enter(LinkNameSpaceType::Mount)?;
    system::unshare(thread, UnshareFlags::NEWNS | UnshareFlags::NEWIPC)?;
    rustix::process::umask(Mode::empty());
    // The memory lies below the directory `/dev/shm`, which then covers it.
    let memory = Memory(new_memory(confinement.memory_bytes)?);
    attach(&memory.0, CWD, Path::new(SHARED_MEMORY))?;
    for (entry, number) in confinement.entries.iter().zip(0..) {
        if let EntryContent::File(content) = &entry.content {
            let name = format!("{number}");
            memory.write(&name, content)?;
            memory.show(&name, &entry.path, PLAIN | READ_ONLY)?;
        }
    }
    if let Ok(place) = directory.strip_prefix(TEMPORARY_FILES) {
        memory.add_directory(IN_TEMPORARY, 0o1777)?;
        memory.add_path(Path::new(IN_TEMPORARY), place)?;
        memory.show(IN_TEMPORARY, Path::new(TEMPORARY_FILES), PLAIN)?;
        attach(&own, CWD, directory)?;
    } else {
        let (parent, name) = directory.parent().zip(directory.file_name()).ok_or(Errno::INVAL)?;
        memory.add_directory(PARENT, 0o755)?;
        memory.add_path(Path::new(PARENT), Path::new(name))?;
        memory.show(PARENT, parent, PLAIN | READ_ONLY)?;
        attach(&own, CWD, directory)?;
        attach(&copy(own.as_fd(), Path::new(TEMPORARY))?, CWD, Path::new(TEMPORARY_FILES))?;
    }
    if let Some(path) = stable_path {
        attach(&copy(own.as_fd(), Path::new("."))?, CWD, path)?;
    }
    add_processes()?;
    for (mount, place) in groups {
        attach(&mount, CWD, place)?;
    }
    memory.add_directory(IN_SHARED_MEMORY, 0o1777)?;
    memory.show(IN_SHARED_MEMORY, Path::new(SHARED_MEMORY), PLAIN)?;
    Ok(rustix::process::chdir("/")?)
}

/// The file system in memory of an attempt. The task sees only parts of it.
struct Memory(OwnedFd);

impl Memory {
    fn add_directory(&self, name: &str, mode: u32) -> io::Result<()> {
        Ok(rustix::fs::mkdirat(&self.0, name, Mode::from_raw_mode(mode))?)
    }

    /// Creates each directory of `path` below `from`.
    fn add_path(&self, from: &Path, path: &Path) -> io::Result<()> {
        let mut place = from.to_path_buf();
        path.components().try_for_each(|part| {
            place.push(part);
            Ok(rustix::fs::mkdirat(&self.0, &place, Mode::from_raw_mode(0o755))?)
        })
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.0, name, flags, Mode::from_raw_mode(0o644))?;
        File::from(file).write_all(content)
    }

    /// Shows a part at a path for which the prepared root has a place.
    fn show(&self, name: &str, path: &Path, attributes: u64) -> io::Result<()> {
        let mount = copy(self.0.as_fd(), Path::new(name))?;
        system::set_mount_attributes(mount.as_fd(), attributes, false)?;
        attach(&mount, CWD, path)
    }
}

/// Mounts `/proc` for the process namespace of this process, without the masked files.
fn add_processes() -> io::Result<()> {
    let processes = new_processes()?;
    attach(&processes, CWD, Path::new(PROCESSES))?;
    let mut spare = None;
    for name in MASKED {
        let nothing = match spare.take() {
            Some(nothing) => nothing,
            None => copy(CWD, Path::new(NOTHING))?,
        };
        match attach(&nothing, processes.as_fd(), below(Path::new(name))) {
            // This kernel has no such file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => spare = Some(nothing),
            attached => attached?,
        }
    }
    Ok(())
}
