//! Proofs that come through a pipe.

use std::io::Read;
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_client::files::reading::unreadable;
use grey_client::random::fresh_key;
use grey_client::system::{path_of_descriptor, private};
use grey_client::units;

/// The most bytes that are read from a pipe: about a million proofs.
const MAX_PIPE_BYTES: u64 = 4 << 30;

/// A copy of what a pipe contains, because proofs are read more than once. It is removed with the value.
pub struct PipeCopy {
    pub path: PathBuf,
    file: std::fs::File,
    has_name: bool,
}

impl PipeCopy {
    /// `None` for a regular file.
    pub fn of(path: &Path) -> Result<Option<PipeCopy>, Error> {
        let facts = std::fs::metadata(path).map_err(|error| unreadable(path, &error))?;
        if facts.is_file() || facts.is_dir() {
            return Ok(None);
        }
        let pipe = std::fs::File::open(path).map_err(|error| unreadable(path, &error))?;
        let path_of_copy = std::env::temp_dir().join(format!("grey-proofs-{}", fresh_key()?));
        let failed = |error: std::io::Error| Error::io("write", path_of_copy.display(), &error);
        let mut options = std::fs::OpenOptions::new();
        let file = private(options.write(true).create_new(true)).open(&path_of_copy).map_err(failed)?;
        // Without a name, the file also disappears when a signal ends the process.
        let unnamed = path_of_descriptor(&file).filter(|_| std::fs::remove_file(&path_of_copy).is_ok());
        let mut copy = PipeCopy {
            has_name: unnamed.is_none(),
            path: unnamed.unwrap_or_else(|| path_of_copy.clone()),
            file,
        };
        let copied = std::io::copy(&mut pipe.take(MAX_PIPE_BYTES + 1), &mut copy.file).map_err(failed)?;
        if copied > MAX_PIPE_BYTES {
            let size = units::shown_size(MAX_PIPE_BYTES);
            let message =
                format!("{} has more than {size}; write the proofs to a file, and name it", path.display());
            return Err(Error::usage(message));
        }
        Ok(Some(copy))
    }
}

impl Drop for PipeCopy {
    fn drop(&mut self) {
        if self.has_name {
            // Nothing is left to do about a file that cannot be removed.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
