//! Tells whether an unpacked layer has changed.

use std::io;
use std::path::{Path, PathBuf};

use grey_directory::Blob;

use crate::stamp::Stamp;

/// A value that changes with each name in an unpacked layer, and with the [`Stamp`] of each file.
///
/// It leaves out `__pycache__` and the times of directories, because permissions do not keep root's Python from writing
/// bytecode.
///
/// # Errors
/// An entry cannot be read.
pub fn stamp_of_layer(root: &Path) -> io::Result<[u8; 32]> {
    let mut sum = [0; 32];
    let mut open = vec![PathBuf::new()];
    while let Some(directory) = open.pop() {
        for entry in root.join(&directory).read_dir()? {
            let entry = entry?;
            let name = entry.file_name();
            if name == "__pycache__" {
                continue;
            }
            let path = directory.join(name);
            let facts = entry.metadata()?;
            let state = if facts.is_dir() {
                vec![facts.permissions().readonly().into()]
            } else {
                Stamp::of(&facts).to_bytes()
            };
            let digest = Blob::of(&[path.as_os_str().as_encoded_bytes(), &[0], &state].concat()).digest;
            // The order of a directory's entries does not count.
            sum.iter_mut().zip(digest.0).for_each(|(sum, byte)| *sum ^= byte);
            open.extend(facts.is_dir().then_some(path));
        }
    }
    Ok(sum)
}
