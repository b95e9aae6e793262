//! The outputs that only their owner may use. A result names them, because its digests cover no permissions.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use grey_core::TaskSpec;
use grey_core::limits::PATH_LIST_BYTES;
use grey_directory::{PrivatePaths, is_private_mode};
use rustix::fs::{AtFlags, FileType, OFlags, ResolveFlags};

use super::changes::with_ancestors;
use super::places::{Place, keeps_changes};
use crate::directory::{AttemptDirectory, WORK};
use crate::inputs::baseline::project_paths;
use crate::reading::open_with;

fn is_private(place: &Place<'_>, path: &[u8]) -> Option<bool> {
    let stat = rustix::fs::statat(place.search.root.as_fd(), path, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    // A result may have a symlink as a copy of its file.
    if FileType::from_raw_mode(stat.st_mode).is_symlink() {
        let behind = open_with(place.search.root.as_fd(), path, OFlags::empty(), ResolveFlags::empty());
        return Some(behind.and_then(rustix::fs::fstat).is_ok_and(|stat| is_private_mode(stat.st_mode)));
    }
    Some(is_private_mode(stat.st_mode))
}

/// The private ones among the outputs and the directories above them, if the task asks for them and there are any.
pub(super) fn list<'a>(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    places: &[Place<'_>],
    outputs: impl Iterator<Item = &'a [u8]>,
) -> Option<Box<[String]>> {
    let inputs = PrivatePaths::from(spec.options.private_inputs.as_deref()?);
    let mut private = PrivatePaths::default();
    for path in outputs.flat_map(with_ancestors).collect::<BTreeSet<_>>() {
        if places.iter().find_map(|place| is_private(place, path)) == Some(true) {
            private.add(path);
        }
    }
    // A directory whose only change is its mode is no output.
    if let Some(work) = places.iter().find(|place| place.name == WORK && keeps_changes(spec)) {
        for path in project_paths(directory).split(|byte| *byte == 0) {
            if let Some(path) = path.strip_suffix(b"/")
                && !inputs.has(path)
                && is_private(work, path) == Some(true)
            {
                private.add(path);
            }
        }
    }
    (!private.is_empty()).then(|| private.fitted(PATH_LIST_BYTES).into_list().into())
}
