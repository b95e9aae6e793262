//! Brings a finished file to the disk in steps. A sync of the log waits for everything that the disk has got before, so
//! a single sync of a large file would stop all submissions for as long as it takes.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// Smaller steps shorten the wait of the log, but each one costs a flush of the disk's cache.
const STEP_BYTES: u64 = 4 << 20;

/// Writes a file from `offset` on, except for the last step. Only the caller's sync makes it durable.
/// `directory` is on the same disk.
pub(crate) fn write_back(file: &File, offset: u64, directory: &Path) -> io::Result<()> {
    let steps = file.metadata()?.len().saturating_sub(offset + 1) / STEP_BYTES;
    // Without flags, the call only tells whether the system has it.
    if steps == 0 || sync_step(file, 0, 0).is_err() {
        return Ok(());
    }
    let directory = File::open(directory)?;
    for step in 0..steps {
        // Linux reports a failed write only once, so the caller's sync would succeed after an ignored error.
        sync_step(file, offset + step * STEP_BYTES, WRITE_AND_WAIT)?;
        // This flushes the disk's cache, in which the steps would add up. A sync of `file` would write all the rest.
        directory.sync_data()?;
    }
    Ok(())
}

const WRITE_AND_WAIT: libc::c_uint =
    libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;

#[allow(unsafe_code, reason = "neither std nor rustix offers `sync_file_range`")]
fn sync_step(file: &File, offset: u64, flags: libc::c_uint) -> io::Result<()> {
    let (descriptor, offset) = (file.as_raw_fd(), i64::try_from(offset).map_err(io::Error::other)?);
    // SAFETY: the descriptor is open, and the call takes only numbers and touches no memory.
    match unsafe { libc::sync_file_range(descriptor, offset, STEP_BYTES.cast_signed(), flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
