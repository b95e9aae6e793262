//! Keeps an attempt to its own cores and devices, without the restrictions of the level `full` that break Apptainer.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, mount, mount_bind_recursive};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::protocol::plan::Allotment;
use crate::sandbox::private_root::TERMINALS;

/// The file that makes terminals works only beside their directory, in the same mount.
const TERMINAL_MAKER: &str = "/dev/ptmx";

/// Binds this process to cores. Returns the locks that mark them as taken, so that they are free when the guard is gone,
/// whatever has become of its worker.
pub(super) fn take_cores(allotment: &Allotment) -> io::Result<Vec<File>> {
    let allowed = sched_getaffinity(None)?;
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    let whole = usize::try_from(allotment.millicores / 1_000).unwrap_or(usize::MAX);
    let wanted = usize::try_from(allotment.millicores.div_ceil(1_000).max(1)).unwrap_or(usize::MAX);
    fs::create_dir_all(&allotment.core_locks)?;
    let mut locks = Vec::new();
    let mut own = Vec::new();
    let mut free = Vec::new();
    for core in &cores {
        if own.len() == wanted {
            break;
        }
        let lock =
            File::options().create(true).append(true).open(allotment.core_locks.join(core.to_string()))?;
        match lock.try_lock() {
            Ok(()) if own.len() < whole => {
                own.push(*core);
                locks.push(lock);
            }
            Ok(()) => free.push(*core),
            Err(_) => {}
        }
    }
    // A fraction of a CPU takes no core away from others. It shares one, as do the tasks of an overbooked worker.
    let turn = allotment.turn as usize;
    let taken =
        Vec::from_iter(cores.iter().copied().filter(|core| !own.contains(core) && !free.contains(core)));
    for mut shared in [free, taken] {
        let start = turn.checked_rem(shared.len()).unwrap_or(0);
        shared.rotate_left(start);
        own.extend(shared);
    }
    let mut set = CpuSet::new();
    own.into_iter().take(wanted).for_each(|core| set.set(core));
    sched_setaffinity(None, &set)?;
    Ok(locks)
}

/// Removes device nodes from this mount namespace. Drivers then count only the others, as they do in a container.
pub(super) fn hide(nodes: &[PathBuf]) -> io::Result<()> {
    let start = std::env::current_dir();
    for directory in BTreeSet::from_iter(nodes.iter().filter_map(|node| node.parent())) {
        // The working directory still leads to the entries that the new mount covers.
        std::env::set_current_dir(directory)?;
        mount("tmpfs", directory, "tmpfs", MountFlags::NOSUID, c"mode=755")?;
        for entry in fs::read_dir(".")? {
            let source = entry?.path();
            let place: PathBuf = directory.join(&source).components().collect();
            if !nodes.contains(&place) {
                // A device may be unplugged meanwhile.
                show(&source, &place).or_else(|error| {
                    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
                })?;
            }
        }
    }
    start.map_or(Ok(()), std::env::set_current_dir)
}

fn show(source: &Path, place: &Path) -> io::Result<()> {
    let kind = source.symlink_metadata()?.file_type();
    if place == Path::new(TERMINAL_MAKER) {
        return std::os::unix::fs::symlink("pts/ptmx", place);
    } else if kind.is_symlink() {
        return std::os::unix::fs::symlink(source.read_link()?, place);
    }
    if kind.is_dir() { fs::create_dir(place) } else { File::create(place).map(drop) }?;
    if place == Path::new(TERMINALS) {
        // The machine's own `pts/ptmx` is usually closed to everybody.
        return Ok(mount(
            "devpts",
            place,
            "devpts",
            MountFlags::NOSUID | MountFlags::NOEXEC,
            c"ptmxmode=0666,mode=0620",
        )?);
    }
    Ok(mount_bind_recursive(source, place)?)
}
