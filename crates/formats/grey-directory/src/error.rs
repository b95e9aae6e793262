//! The reasons why a directory is refused.

use crate::entry::{MAX_ENTRIES, MAX_FILES, MAX_NAMES_BYTES, MAX_PATH_BYTES};

/// A directory is beyond a limit, or its blobs are malformed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryError {
    #[error(
        "it has more than {MAX_FILES} files or {MAX_ENTRIES} entries; pack a part of them into an archive"
    )]
    TooManyEntries,
    #[error(
        "its names and the targets of its symlinks have more than {} MiB; pack a part of them into an archive",
        MAX_NAMES_BYTES >> 20
    )]
    LongNames,
    #[error("the path or link `{0}…` is longer than {MAX_PATH_BYTES} bytes")]
    LongPath(String),
    #[error("the entry `{0}` has an invalid name, is out of order, or lies in no directory")]
    Misplaced(String),
    #[error("its {0} is malformed")]
    Malformed(&'static str),
}

/// The start of a path, for a message.
pub(crate) fn shown(path: &[u8]) -> String {
    path.get(..200).unwrap_or(path).escape_ascii().to_string()
}
