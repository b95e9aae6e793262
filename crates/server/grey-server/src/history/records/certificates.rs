//! The certificates that have moved from the state to history.

use grey_api::Problem;
use grey_core::CertificateRecord;
use grey_proof::Digest;
use grey_store::RecordKey;

use super::{CERTIFICATES, Records, decode};
use crate::problems::unreadable;

/// A key has room for 95 bits of the digest, because the highest subkey cannot be read.
pub(super) fn certificate_key(id: &Digest) -> RecordKey {
    RecordKey {
        kind: CERTIFICATES,
        key: id.0.first_chunk().copied().map_or(0, u64::from_be_bytes),
        subkey: id.0.last_chunk().copied().map_or(0, u32::from_be_bytes) >> 1,
    }
}

impl Records {
    pub fn certificate(&self, id: &Digest) -> Result<Option<CertificateRecord>, Problem> {
        let bytes = self.reader.get(certificate_key(id));
        let found = bytes.and_then(|bytes| bytes.as_deref().map(decode::<CertificateRecord>).transpose());
        Ok(found.map_err(|error| unreadable(&error))?.filter(|record| record.id == *id))
    }
}
