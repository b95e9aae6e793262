//! Paths as Git and directories write them: bytes, with `/` between the names.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use crate::error::{FilesError, unreadable};

/// The start of a path in a task's variable that its worker replaces with the directory of the task's inputs.
pub const PROJECT_MARK: &str = "/@project";

/// A path with `/` between its names.
pub fn portable(path: &Path) -> Vec<u8> {
    match cfg!(windows) {
        true => path.to_string_lossy().replace('\\', "/").into_bytes(),
        false => path.as_os_str().as_encoded_bytes().to_vec(),
    }
}

/// The path of this machine for bytes with `/` between the names.
#[cfg(unix)]
pub fn local(bytes: &[u8]) -> PathBuf {
    <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(bytes).into()
}

#[cfg(windows)]
pub fn local(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

pub(crate) fn names(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> + Clone {
    path.split(|byte| *byte == b'/')
}

/// The content of a file that is usually absent. Only regular files count, because a pipe would block.
pub(crate) fn read_optional(path: &Path, limit_bytes: u64) -> Result<Option<Vec<u8>>, FilesError> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(limit_bytes + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unreadable(path)(error)),
        Ok(length) if length as u64 > limit_bytes => {
            Err(FilesError::TooLarge { path: path.to_owned(), limit_bytes })
        }
        Ok(_) => Ok(Some(bytes)),
    }
}
