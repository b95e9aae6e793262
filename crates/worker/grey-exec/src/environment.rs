//! The environment of an attempt: its variables, and its protection below the isolation level `full`.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use grey_agent::{Execution, ShownLayer};
use grey_files::stamp_of_layer;
use grey_image_manifest::layer::{ENVIRONMENT_VARIABLE, PROJECT_VARIABLE};
use rustix::fs::StatVfsMountFlags;
use rustix::mount::MountFlags;

/// The message of an attempt whose environment [`has_changed`].
pub(crate) const CHANGED: &str = "this task or another one has changed their shared environment, so the result does \
                                  not count; add packages to the lock file, or install them below $TMPDIR";

/// Adds the variables of the layers. `project` is the root of the attempt's inputs.
pub(crate) fn add_variables<'a>(
    layers: &'a [ShownLayer],
    project: &[u8],
    variables: &mut BTreeMap<&'a str, Vec<u8>>,
) {
    let Some(first) = layers.first() else { return };
    let mark = format!("${PROJECT_VARIABLE}");
    let filled = |value: &str| value.split(&mark).map(str::as_bytes).collect::<Vec<_>>().join(project);
    for layer in layers {
        variables.extend(layer.variables.iter().map(|(name, value)| (name.as_str(), filled(value))));
        for (name, beginning) in &layer.paths {
            let list = variables.entry(name.as_str()).or_default();
            // An empty entry would stand for the working directory.
            let separator: &[u8] = if list.is_empty() { b"" } else { b":" };
            *list = [&filled(beginning)[..], separator, &list[..]].concat();
        }
    }
    variables.insert(PROJECT_VARIABLE, project.to_vec());
    variables.insert(ENVIRONMENT_VARIABLE, first.tree.place.as_os_str().as_bytes().to_vec());
}

/// The layers that an attempt sees at their paths on the machine.
pub(crate) fn on_machine(execution: &Execution) -> Vec<PathBuf> {
    let trees = execution.surroundings.layers.iter().map(|layer| &layer.tree);
    trees.filter(|tree| tree.files == tree.place).map(|tree| tree.files.clone()).collect()
}

/// Makes a layer read-only. This process must have a private mount namespace.
pub(crate) fn protect(layer: &Path) -> io::Result<()> {
    rustix::mount::mount_bind(layer, layer)?;
    let mut flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
    // A user namespace cannot clear a flag of the machine's mount.
    flags.set(MountFlags::NOEXEC, rustix::fs::statvfs(layer)?.f_flag.contains(StatVfsMountFlags::NOEXEC));
    Ok(rustix::mount::mount_remount(layer, flags, "")?)
}

/// Whether a layer that no mount protects differs from the one that the attempt's proof would name.
pub(crate) fn has_changed(layers: &[ShownLayer]) -> bool {
    layers.iter().any(|layer| layer.stamp.is_some() && stamp_of_layer(&layer.tree.files).ok() != layer.stamp)
}
