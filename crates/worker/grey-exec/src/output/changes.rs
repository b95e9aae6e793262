//! The changes of a task that its output files cannot express: removals, and modification times.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use grey_core::TaskSpec;
use grey_core::limits::FILE_LIST_BYTES;
use grey_directory::Change;
use rustix::fs::AtFlags;

use super::places::Place;

/// A path and the directories above it.
pub(super) fn with_ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (1..=path.len()).filter(|end| matches!(path.get(*end), None | Some(b'/')));
    ends.filter_map(|end| path.get(..end))
}

/// The list, if the task asks for one and it is not too long. Only a task that got the times of its inputs has times.
pub(super) fn list<'a>(
    spec: &TaskSpec,
    places: &[Place<'_>],
    removed: &'a [Vec<u8>],
    outputs: impl Iterator<Item = &'a [u8]>,
) -> Option<Vec<u8>> {
    spec.options.list_changes?;
    let removed = removed.iter().map(|path| path.strip_suffix(b"/").unwrap_or(path));
    let mut list = Vec::new();
    removed.clone().for_each(|path| Change::Removed(path).encode(&mut list));
    let changed = outputs.chain(removed).filter(|_| spec.options.input_times.is_some());
    for path in changed.flat_map(with_ancestors).collect::<BTreeSet<_>>() {
        let stat = |place: &Place<'_>| {
            rustix::fs::statat(place.search.root.as_fd(), path, AtFlags::SYMLINK_NOFOLLOW).ok()
        };
        if let Some(stat) = places.iter().find_map(stat) {
            let time_ns =
                stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec as i64);
            Change::Modified(path, time_ns).encode(&mut list);
        }
    }
    (list.len() as u64 <= FILE_LIST_BYTES).then_some(list)
}
