//! Reads files of a bounded size.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek};
use std::path::Path;

use grey_proof::{Digest, StreamDigest};
use grey_request::limits::OUTPUT_LIMIT_BYTES;

use crate::error::{Error, Fault};
use crate::platform::private;

pub fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error { fault: Fault::Usage, ..Error::io("read", path.display(), error) }
}

pub(crate) fn changed(file: &Path) -> Error {
    Error::failed(format!("{} changed while it was sent", file.display()))
        .hint("run the command again when the file is complete, or do not send it")
}

/// An unlinked file with the content that `write` writes, positioned at its beginning.
pub(crate) fn unnamed(write: impl FnOnce(&mut File) -> std::io::Result<()>) -> Result<File, Error> {
    let random =
        getrandom::u64().map_err(|error| Error::failed(format!("cannot name a temporary file: {error}")))?;
    let path = std::env::temp_dir().join(format!("grey-input-{random:016x}"));
    let made = || {
        let mut options = OpenOptions::new();
        let mut file = private(options.read(true).write(true).create_new(true)).open(&path)?;
        std::fs::remove_file(&path)?;
        write(&mut file)?;
        file.rewind()?;
        Ok(file)
    };
    made().map_err(|error| Error::io("write a copy of an input to", path.display(), &error))
}

/// Refuses a file that no cluster takes. Reading it for its digest would take hours.
pub(crate) fn check_size(file: &Path, size_bytes: u64) -> Result<(), Error> {
    if size_bytes <= OUTPUT_LIMIT_BYTES {
        return Ok(());
    }
    let error = Error::usage(format!(
        "{} has {size_bytes} bytes, and a file can have at most {} TiB",
        file.display(),
        OUTPUT_LIMIT_BYTES >> 40
    ));
    Err(error.hint("split it, or keep it on the workers and name its directory with --mount"))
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

const PIECE_BYTES: usize = 256 << 10;

/// Length and digest of a reader's content. Calls `pass_on` with each piece.
pub(crate) fn digest_of(
    reader: &mut impl Read,
    mut pass_on: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> std::io::Result<(u64, Digest)> {
    let (mut digest, mut piece) = (StreamDigest::new(), vec![0; PIECE_BYTES]);
    loop {
        let read = reader.read(&mut piece)?;
        let found = piece.get(..read).unwrap_or_default();
        if found.is_empty() {
            return Ok(digest.finish());
        }
        digest.update(found);
        pass_on(found)?;
    }
}

/// The digest of a file's content.
///
/// # Errors
/// The errors of the system.
pub fn digest_of_file(path: &Path) -> std::io::Result<Digest> {
    digest_of(&mut std::fs::File::open(path)?, |_| Ok(())).map(|(_, digest)| digest)
}
