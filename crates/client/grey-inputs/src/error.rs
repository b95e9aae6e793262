//! Errors for users.

use grey_document::location::InvalidLocation;
use grey_document::problems::InvalidFile;

/// The side that caused an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The user has to correct a file or a path.
    Usage,
    /// This machine or object storage failed.
    System,
}

/// The reason why a task file or one of its inputs cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub fault: Fault,
    /// The problem and its place.
    pub message: String,
    /// The next step for the user.
    pub hint: Option<String>,
}

impl From<grey_files::FilesError> for Error {
    fn from(error: grey_files::FilesError) -> Error {
        Error::usage(error.to_string())
    }
}

impl From<InvalidFile> for Error {
    fn from(error: InvalidFile) -> Error {
        Error::usage(error.to_string())
    }
}

impl From<InvalidLocation> for Error {
    fn from(error: InvalidLocation) -> Error {
        Error::usage(error.to_string()).hint(error.hint())
    }
}

impl Error {
    pub fn usage(message: impl Into<String>) -> Error {
        Error { fault: Fault::Usage, message: message.into(), hint: None }
    }

    pub fn failed(message: impl Into<String>) -> Error {
        Error { fault: Fault::System, ..Error::usage(message) }
    }

    /// A file or directory that could not be used.
    pub fn io(action: &str, what: impl core::fmt::Display, error: &std::io::Error) -> Error {
        Error::failed(format!("cannot {action} {what}: {error}"))
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Error {
        self.hint = Some(hint.into());
        self
    }
}
