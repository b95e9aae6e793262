//! Errors of trees.

use std::error::Error;
use std::fmt::Display;
use std::io;

/// A limit that a reader below the parser enforces.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Excess {
    #[error(
        "an entry of the archive has a header above 1 MiB, which is too long; give its file a shorter name and fewer \
         extended attributes"
    )]
    Header,
    #[error(
        "the archive needs a zstd window above 128 MiB; compress it without `--long`, or with `--long=27`"
    )]
    Window,
}

/// The [`Excess`] that this error is, or that the parser wrapped in it.
fn excess(error: &io::Error) -> Option<&Excess> {
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = next {
        if let Some(excess) = error.downcast_ref() {
            return Some(excess);
        }
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// The archive is at fault, so a retry cannot help.
    #[error("{0}")]
    Refused(String),
    /// Trees in use take the room. It is free again when their tasks have ended.
    #[error("the images and archives of other tasks leave no room for this one")]
    NoRoom,
    #[error("cannot {action} {subject}: {source}")]
    Io { action: &'static str, subject: String, source: io::Error },
}

impl TreeError {
    /// Whether the same archive may find room later.
    pub fn may_pass(&self) -> bool {
        match self {
            TreeError::Refused(_) => false,
            TreeError::NoRoom => true,
            TreeError::Io { source, .. } => source.kind() == io::ErrorKind::StorageFull,
        }
    }

    /// An error of the system, for `map_err`.
    pub(crate) fn io<E: Into<io::Error>>(
        action: &'static str,
        subject: impl Display,
    ) -> impl FnOnce(E) -> TreeError {
        move |source| TreeError::Io { action, subject: subject.to_string(), source: source.into() }
    }

    /// An error of a parser, which reads from a file. Only its own errors are the archive's fault. Their texts can have
    /// any bytes of the archive, so they are left out.
    pub(crate) fn parser(error: io::Error) -> TreeError {
        if error.raw_os_error().is_some() {
            return TreeError::io("read", "the archive")(error);
        }
        let damaged =
            "the archive is damaged, or not a tar archive, which may be compressed with gzip or zstd";
        TreeError::Refused(excess(&error).map_or_else(|| damaged.to_owned(), Excess::to_string))
    }
}
