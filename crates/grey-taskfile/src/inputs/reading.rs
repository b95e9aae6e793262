//! Reads files of a bounded size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::error::{Error, Fault};

pub fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error { fault: Fault::Usage, ..Error::io("read", path.display(), error) }
}

/// Reads a file that must not be larger than `limit_bytes`.
pub fn read_bounded(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, Error> {
    read_all(path, File::open(path), limit_bytes)
}

/// Reads the opened file of this path, which must not be larger than `limit_bytes`.
pub fn read_all(path: &Path, opened: io::Result<impl Read>, limit_bytes: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read = opened.and_then(|file| file.take(limit_bytes + 1).read_to_end(&mut bytes));
    read.map_err(|error| unreadable(path, &error))?;
    if bytes.len() as u64 > limit_bytes {
        return Err(Error::usage(format!("{} is larger than {limit_bytes} bytes", path.display())));
    }
    Ok(bytes)
}
