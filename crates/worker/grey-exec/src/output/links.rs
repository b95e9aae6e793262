//! The symlinks that a result keeps as symlinks.

use std::os::fd::{AsFd, BorrowedFd};

use grey_core::TaskSpec;
use grey_directory::link_stays_inside;
use rustix::fs::{FileType, OFlags, ResolveFlags};

use super::places::{Place, has_project, keeps_all, keeps_changes};
use crate::directory::stable::known_paths;
use crate::directory::{AttemptDirectory, OUT, WORK};
use crate::reading::{open_with, read_link};

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// The relative target of a symlink whose absolute target lies below `top`.
fn relative(top: &[u8], path: &[u8], target: &[u8]) -> Option<Vec<u8>> {
    let below = target.strip_prefix(top).filter(|below| matches!(below.first(), None | Some(b'/')))?;
    let depth = names(path).skip(1).count();
    let common = names(path).take(depth).zip(names(below)).take_while(|(own, other)| own == other).count();
    let steps: Vec<&[u8]> = (common..depth).map(|_| &b".."[..]).chain(names(below).skip(common)).collect();
    Some(if steps.is_empty() { b".".to_vec() } else { steps.join(&b'/') })
}

/// The target with which the result keeps a symlink, if it can.
pub(super) fn kept_target(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    root: BorrowedFd<'_>,
    path: &[u8],
) -> Option<Vec<u8>> {
    let target = read_link(root, path).ok()?.into_bytes();
    if spec.options.output_paths.is_some() {
        return (link_stays_inside(path, &target) || is_movable(directory, path, &target)).then_some(target);
    }
    let mut moved = None;
    if returns_project(spec) {
        let tops =
            known_paths(&directory.path).into_iter().flat_map(|known| [known.join(WORK), known.join(OUT)]);
        moved = tops.into_iter().find_map(|top| relative(top.as_os_str().as_encoded_bytes(), path, &target));
    }
    // Only the command that has submitted a task creates a symlink to another place for it.
    let may_leave = keeps_all(spec) && spec.options.list_changes.is_some();
    Some(moved.unwrap_or(target)).filter(|target| may_leave || link_stays_inside(path, target))
}

fn returns_project(spec: &TaskSpec) -> bool {
    keeps_all(spec) || (has_project(spec) && keeps_changes(spec))
}

/// Whether the result must be a directory because of this symlink. A list of files has a symlink to a file as a copy.
pub(super) fn needs_directory(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    place: &Place<'_>,
    path: &[u8],
) -> bool {
    if spec.options.output_paths.is_some() {
        return true;
    }
    let root = place.search.root.as_fd();
    // A copy would do where the target may be missing, but this result lands in the project.
    let is_like_shell = spec.options.list_changes.is_some() && spec.options.input_times.is_some();
    let leads_to_file = || {
        let behind =
            open_with(root, path, OFlags::empty(), ResolveFlags::empty()).and_then(rustix::fs::fstat);
        behind.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file())
    };
    returns_project(spec)
        && (is_like_shell || !leads_to_file())
        && kept_target(directory, spec, root, path).is_some()
}

/// Whether the target of a symlink does not depend on the place of the attempt's directory. It may lead anywhere, so only
/// its text is kept, and it is never followed.
fn is_movable(directory: &AttemptDirectory, path: &[u8], target: &[u8]) -> bool {
    if target.starts_with(b"/") {
        let known = known_paths(&directory.path);
        return known.iter().all(|top| relative(top.as_os_str().as_encoded_bytes(), path, target).is_none());
    }
    let depth = path.split(|byte| *byte == b'/').skip(1).count();
    let step = |depth: usize, name: &[u8]| match name {
        b"" | b"." => Some(depth),
        b".." => depth.checked_sub(1),
        _ => depth.checked_add(1),
    };
    target.split(|byte| *byte == b'/').try_fold(depth, step).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_target_below_the_top_becomes_the_shortest_relative_one() {
        for (path, target, expected) in [
            ("latest", "/w/runs/3", Some("runs/3")),
            ("runs/latest", "/w/runs/3/", Some("3")),
            ("a/b/c", "/w/a/d", Some("../d")),
            ("a/b", "/w", Some("..")),
            ("a", "/w/", Some(".")),
            ("a", "/work/a", None),
            ("a", "w/a", None),
        ] {
            let found = relative(b"/w", path.as_bytes(), target.as_bytes());
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{path}");
        }
    }
}
