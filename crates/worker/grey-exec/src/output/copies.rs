//! Tells whether a file in `$GREY_OUT` is a copy of the one at the same path in the working directory.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, ResolveFlags};

use crate::directory::{AttemptDirectory, OUT, WORK};
use crate::reading::{open, open_with};

/// Bytes compared at once.
const PIECE_BYTES: usize = 256 * 1024;

/// The regular file at a path, with its size.
fn file_at(directory: &AttemptDirectory, place: &str, path: &[u8]) -> Option<(File, u64)> {
    let root = open(directory.descriptor(), place.as_bytes(), OFlags::DIRECTORY).ok()?;
    let file = File::from(open_with(root.as_fd(), path, OFlags::empty(), ResolveFlags::empty()).ok()?);
    let size_bytes = file.metadata().ok().filter(|facts| facts.is_file())?.len();
    Some((file, size_bytes))
}

/// Whether the two places have different files at a path. `left_bytes` starts at the output limit and bounds the reads,
/// because a sparse file can have any size. A file beyond that limit is reported as too large anyway.
pub(super) fn differ(directory: &AttemptDirectory, path: &[u8], left_bytes: &mut u64) -> bool {
    let (files, size_bytes) = match [OUT, WORK].map(|place| file_at(directory, place, path)) {
        [Some((out, size_bytes)), Some((work, other))] if size_bytes == other => ([out, work], size_bytes),
        [None, None] => return false,
        _ => return true,
    };
    let Some(rest) = left_bytes.checked_sub(size_bytes) else { return false };
    *left_bytes = rest;
    (0..size_bytes).step_by(PIECE_BYTES).any(|offset| {
        let length =
            usize::try_from(size_bytes.saturating_sub(offset)).unwrap_or(usize::MAX).min(PIECE_BYTES);
        let [out, work] = files.each_ref().map(|file| {
            let mut piece = vec![0; length];
            file.read_exact_at(&mut piece, offset).ok().map(|()| piece)
        });
        out.is_none() || out != work
    })
}
