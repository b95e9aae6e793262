//! Root files: reads them, and sets the required number of signatures.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use grey_proof::RootFile;
use grey_taskfile::inputs::read_all;

use super::error::CliError;
use super::stream::as_utf8;

/// A root file is a few hundred bytes; anything much larger is something else.
const MAX_ROOT_BYTES: u64 = 1024 * 1024;

pub fn read(path: &Path) -> Result<RootFile, CliError> {
    let bytes = read_text(path, MAX_ROOT_BYTES)?;
    RootFile::decode(&bytes).map_err(|error| {
        CliError::usage(format!("{}: {error}", path.display()))
            .hint("`grey cluster root > root.json` writes one, on the cluster")
    })
}

/// The cluster's root file. With `quorum`, it requires so many signatures of each checkpoint.
pub fn asking(bytes: &[u8], quorum: Option<u32>) -> Result<Vec<u8>, CliError> {
    let Some(quorum) = quorum else { return Ok(bytes.to_vec()) };
    let root = RootFile::decode(bytes)
        .map_err(|error| CliError::failed(format!("the cluster sent an invalid root file: {error}")))?;
    Ok(RootFile { checkpoint_signatures: quorum, ..root }.encode())
}

/// Reads a text file as UTF-8 without a byte order mark. `>` of Windows PowerShell writes UTF-16.
pub fn read_text(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, CliError> {
    // `as_utf8` reads all of a UTF-16 text, which has at most 2 bytes for each byte in UTF-8.
    let bounded = File::open(path).map(|file| file.take(2 * (limit_bytes + 2)));
    Ok(read_all(path, bounded.and_then(as_utf8), limit_bytes)?)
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
