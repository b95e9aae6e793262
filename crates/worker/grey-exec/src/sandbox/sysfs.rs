//! The part of `/sys` that describes the worker's network interfaces. UCX, and so most MPI libraries, list them there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::spec::{Entry, EntryContent};

/// It has a symlink for each interface, into a directory `net` of its device.
const INTERFACES: &str = "/sys/class/net";
/// Each device costs a mount, and a descriptor of the guard.
const MAX_DEVICES: usize = 256;

/// Whether a directory has only network interfaces, and nothing else of their device.
pub(super) fn has_interfaces(directory: &Path) -> bool {
    directory.starts_with("/sys") && directory.ends_with("net")
}

/// Read-only views for a task with the network `host`. They show whole directories, because a single interface, such
/// as that of a container, may be gone before the guard mounts it.
pub(super) fn views() -> Vec<Entry> {
    let Ok(interfaces) = std::fs::read_dir(INTERFACES) else { return Vec::new() };
    let directories: BTreeSet<PathBuf> = interfaces
        .flatten()
        .filter_map(|interface| Some(interface.path().canonicalize().ok()?.parent()?.to_owned()))
        .filter(|directory| directory.starts_with("/sys/devices") && has_interfaces(directory))
        .collect();
    // The virtual interfaces sort last, and loopback is one of them.
    let shown = directories.into_iter().rev().take(MAX_DEVICES).chain([PathBuf::from(INTERFACES)]);
    shown.map(|path| Entry { content: EntryContent::View(path.clone()), path }).collect()
}
