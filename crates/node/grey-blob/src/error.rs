//! Errors of blobs.

use grey_proof::Digest;

/// The reason why a blob cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// There is no such blob.
    #[error("this node does not have blob {digest}")]
    NotFound { digest: Digest },
    /// The content does not match the digest.
    #[error("blob {digest} is damaged: its content has digest {found}")]
    Damaged {
        /// The expected digest.
        digest: Digest,
        /// The digest of the content.
        found: Digest,
    },
    /// The content does not have the announced length and digest.
    #[error(
        "{what} has {found_bytes} bytes of digest {found}; {expected_bytes} bytes of digest {digest} were announced"
    )]
    Mismatch {
        /// The source of the content.
        what: String,
        /// Length announced.
        expected_bytes: u64,
        /// Digest announced.
        digest: Digest,
        /// Length found.
        found_bytes: u64,
        /// Digest found.
        found: Digest,
    },
    /// The file to store is gone, is no file, or must not be read.
    #[error("cannot read {what}: {source}")]
    Unavailable {
        /// The file.
        what: String,
        source: std::io::Error,
    },
    /// The blob exceeds the reader's limit.
    #[error("blob {digest} has {size_bytes} bytes; the limit is {limit_bytes}")]
    TooLarge { digest: Digest, size_bytes: u64, limit_bytes: u64 },
    /// Streamed content exceeds its limit.
    #[error("the content is larger than {limit_bytes} bytes")]
    Oversized { limit_bytes: u64 },
    /// No room on the disk.
    #[error("no room on the disk while writing {what}")]
    Full {
        /// The file or blob that was written.
        what: String,
    },
    /// The disk failed.
    #[error("cannot {action} {what}: {source}")]
    Io {
        /// The failed action.
        action: &'static str,
        /// The file or blob of the action.
        what: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Whether an error, or one of its sources, reports a full disk.
fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        if matches!(kind, Some(std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded)) {
            return true;
        }
        next = error.source();
    }
    false
}

impl BlobError {
    /// The error of a file that is to be stored.
    pub(crate) fn of_file(what: &str, source: std::io::Error) -> BlobError {
        use std::io::ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, NotFound, PermissionDenied};
        match source.kind() {
            InvalidFilename | IsADirectory | NotADirectory | NotFound | PermissionDenied => {
                BlobError::Unavailable { what: what.to_owned(), source }
            }
            _ => BlobError::failed("read", what)(source),
        }
    }

    pub(crate) fn failed<E>(action: &'static str, what: impl ToString) -> impl FnOnce(E) -> BlobError
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let what = what.to_string();
        move |source| {
            if is_full(&source) {
                BlobError::Full { what }
            } else {
                BlobError::Io { action, what, source: Box::new(source) }
            }
        }
    }
}
