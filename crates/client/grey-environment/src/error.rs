//! The errors of this crate.

use std::io;
use std::path::{Path, PathBuf};

/// Why an environment could not be planned or built.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    /// A file could not be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A file has wrong content.
    #[error("{}: {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The mistake, and its remedy.
        problem: String,
    },
    /// A program has failed, and has printed its own error.
    #[error("`{command}` failed ({status})")]
    Tool {
        /// The program and its subcommand.
        command: String,
        /// How it exited.
        status: String,
    },
    /// A download has failed.
    #[error("cannot download {url}: {problem}")]
    Download {
        /// The URL, without credentials.
        url: String,
        /// The cause.
        problem: String,
    },
    /// Two packages have this file, and the tool has installed them at the same time.
    #[error("two packages have the file `{0}`")]
    Overlap(String),
    /// The request cannot be met. The text has the cause and the remedy.
    #[error("{0}")]
    Unsupported(String),
    /// The files of a project could not be listed.
    #[error(transparent)]
    Files(#[from] grey_files::FilesError),
}

impl EnvironmentError {
    /// The argument of `map_err` for an operation on `path`.
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(crate) fn invalid(path: &Path, problem: impl std::fmt::Display) -> Self {
        Self::Invalid { path: path.to_owned(), problem: problem.to_string() }
    }
}
