//! The name of a blob: its digest and its size.

use serde::{Deserialize, Serialize};

use crate::digest::Digest;

/// Content named by its digest. Logs and history store it, so its fields and their order never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlobReference {
    /// SHA-256 of the content.
    pub digest: Digest,
    /// The content's length in bytes.
    pub size_bytes: u64,
}

impl BlobReference {
    /// The reference to `bytes`.
    pub fn of(bytes: &[u8]) -> BlobReference {
        BlobReference { digest: Digest::of(bytes), size_bytes: bytes.len() as u64 }
    }
}
