//! Reads files as people save them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use grey_inputs::{read_all, read_bounded};
use grey_io::text;
pub use grey_io::text::as_utf8;
use grey_proof::{Digest, StreamDigest};

use super::object_storage::must_be_local;
use crate::error::{Error, USAGE};

pub fn invalid(message: impl Into<String>) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::InvalidData, message.into())
}

/// Reads a text file as UTF-8 without a byte order mark. `>` of Windows PowerShell writes UTF-16.
pub fn read_text(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, Error> {
    // `as_utf8` reads all of a UTF-16 text, which has at most 2 bytes for each byte in UTF-8.
    let bounded = File::open(path).map(|file| file.take(2 * (limit_bytes + 2)));
    Ok(read_all(path, bounded.and_then(as_utf8), limit_bytes)?)
}

pub fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    must_be_local(path)
        .err()
        .unwrap_or_else(|| Error { exit_status: USAGE, ..Error::io("read", path.display(), error) })
}

/// Length and digest of a file, read piece by piece.
pub fn digest_of(path: &Path) -> Result<(u64, Digest), Error> {
    let mut file = std::fs::File::open(path).map_err(|error| unreadable(path, &error))?;
    let mut digest = StreamDigest::new();
    let mut piece = vec![0; 1 << 20];
    loop {
        let read = file.read(&mut piece).map_err(|error| unreadable(path, &error))?;
        if read == 0 {
            return Ok(digest.finish());
        }
        digest.update(piece.get(..read).unwrap_or_default());
    }
}

/// The most bytes of a policy that a server accepts.
const POLICY_BYTES: u64 = 64 * 1024;

/// Reads a policy file as people save it.
pub fn read_policy_text(file: &Path) -> Result<String, Error> {
    let bytes = read_bounded(file, POLICY_BYTES)?;
    text::decode(bytes).map_err(|error| Error::usage(format!("{}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_of_a_text_counts_its_bytes_in_utf8() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |letters: usize| {
            let text = format!("\u{feff}{}", "a".repeat(letters));
            std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
                .unwrap();
            read_text(file.path(), 100)
        };
        assert_eq!(read(100).unwrap(), [b'a'; 100]);
        assert!(read(101).unwrap_err().message.ends_with("is larger than 100 bytes"));
        // Decoding all of a sparse file of 1 TiB would exhaust the memory.
        file.as_file().set_len(1 << 40).unwrap();
        assert!(read_text(file.path(), 100).unwrap_err().message.ends_with("is larger than 100 bytes"));
    }
}
