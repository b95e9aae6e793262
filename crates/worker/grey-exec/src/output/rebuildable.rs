//! The directories that the pattern `**` leaves on the worker: Python's compiled files, and environments and caches that
//! the project ignores. They are large, tied to the worker's paths, and would replace the user's own.

use std::fs::File;
use std::io::Read;
use std::os::fd::BorrowedFd;

use grey_files::{REBUILDABLE_MARKS, is_ignored};
use rustix::fs::{AtFlags, OFlags};

use crate::reading::open;

/// The most bytes of an ignore file that count. The task may have written it, and each line costs time.
const MAX_RULES_BYTES: u64 = 64 << 10;

/// Whether a directory is of such a kind. `may_read_rules` is asked before ignore files are read, and `is_input` tells the
/// entries that were sent, which the project therefore does not ignore.
pub(super) fn is_rebuildable(
    root: BorrowedFd<'_>,
    directory: &[u8],
    is_input: impl Fn(&[u8]) -> bool,
    may_read_rules: impl FnOnce() -> bool,
) -> bool {
    if directory.rsplit(|byte| *byte == b'/').next() == Some(b"__pycache__") {
        return true;
    }
    let read = |path: &[u8]| {
        let (file, mut bytes) = (File::from(open(root, path, OFlags::empty()).ok()?), Vec::new());
        file.metadata().ok().filter(|facts| facts.is_file())?;
        file.take(MAX_RULES_BYTES).read_to_end(&mut bytes).ok().map(|_| bytes)
    };
    let mut marks = REBUILDABLE_MARKS.iter().map(|name| [directory, b"/", name.as_bytes()].concat());
    marks
        .find(|mark| rustix::fs::statat(root, mark, AtFlags::SYMLINK_NOFOLLOW).is_ok())
        .is_some_and(|mark| !is_input(&mark) && may_read_rules() && is_ignored(&mark, read))
}
