//! The early end of a scan.

use grey_blob::BlobError;
use grey_disk::StoreError;

use crate::history_damage;

/// The reason why a scan stops early.
pub(crate) enum Stop {
    /// The node is stopping.
    Ended,
    /// A part of the scan failed. The next scan retries it.
    Failed(String),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Stop {
        history_damage::note(&error);
        Stop::Failed(error.to_string())
    }
}

impl From<BlobError> for Stop {
    fn from(error: BlobError) -> Stop {
        Stop::Failed(error.to_string())
    }
}
