//! The reasons why the files of a directory cannot be listed.

use std::io;
use std::path::{Path, PathBuf};

use grey_directory::{MAX_ENTRIES, MAX_PATH_BYTES};

#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    #[error("cannot read {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{} is larger than {limit_bytes} bytes", path.display())]
    TooLarge { path: PathBuf, limit_bytes: u64 },
    #[error(
        "Git's index {} is damaged or has an unknown format, so Grey cannot tell which files are tracked; see what \
         `git status` says",
        .0.display()
    )]
    Index(PathBuf),
    #[error("{} has a path above {MAX_PATH_BYTES} bytes", .0.display())]
    LongPath(PathBuf),
    #[error(
        "{} has more than {MAX_ENTRIES} entries, with the directories that its symlinks lead to; send a part of it, or \
         pack a part into an archive",
        .0.display()
    )]
    TooManyEntries(PathBuf),
}

pub(crate) fn unreadable(path: &Path) -> impl Fn(io::Error) -> FilesError {
    move |error| FilesError::Unreadable { path: path.to_owned(), error }
}
