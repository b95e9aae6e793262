//! Reads audit records from their history.

use grey_core::AuditLeaf;
use grey_disk::StoreError;
use grey_proof::AuditRecord;
use grey_store::{AUDIT_RECORDS, HistoryReader, RecordKey};

/// Reads audit records in order.
#[derive(Debug, Clone)]
pub struct AuditRecords(pub HistoryReader);

/// A stored record, and the position of its leaf in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    pub position: u64,
    pub record: AuditRecord,
}

fn key(number: u64) -> RecordKey {
    RecordKey { kind: AUDIT_RECORDS, key: number, subkey: 0 }
}

/// Encodes a leaf: its position, then the bytes that the log's hash covers.
pub fn encode_leaf(leaf: &AuditLeaf) -> (RecordKey, Vec<u8>) {
    let mut bytes = leaf.position.to_le_bytes().to_vec();
    bytes.extend_from_slice(&leaf.bytes);
    (key(leaf.number), bytes)
}

/// Decodes a stored record.
pub(crate) fn decode_leaf(bytes: &[u8]) -> Result<StoredRecord, StoreError> {
    let decoded = bytes.split_first_chunk::<8>().and_then(|(position, record)| {
        let record = serde_json::from_slice(record).ok()?;
        Some(StoredRecord { position: u64::from_le_bytes(*position), record })
    });
    decoded.ok_or_else(|| StoreError::Damaged {
        file: "the audit log".to_owned(),
        place: "a record".to_owned(),
        what: "its checksum matches, but it does not decode".to_owned(),
    })
}

impl AuditRecords {
    /// Records below `number`, newest first.
    pub fn before(&self, number: u64, limit: usize) -> Result<Vec<StoredRecord>, StoreError> {
        self.read(0, number, limit, true)
    }

    /// Records from `number` on, oldest first.
    pub fn from(&self, number: u64, limit: usize) -> Result<Vec<StoredRecord>, StoreError> {
        self.read(number, u64::MAX, limit, false)
    }

    fn read(&self, from: u64, to: u64, limit: usize, newest: bool) -> Result<Vec<StoredRecord>, StoreError> {
        let found = self.0.scan(key(from), key(to), limit, newest)?;
        found.iter().map(|(_, bytes)| decode_leaf(bytes)).collect()
    }
}
