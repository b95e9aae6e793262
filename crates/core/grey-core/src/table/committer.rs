//! Extends the hash of the state by the changes of an entry.

use grey_proof::{Digest, DigestBuilder};
use serde::Serialize;

use super::row_key::RowKey;

/// Bytes of changes that are gathered before they are hashed.
const HASHED_BYTES: usize = 4_096;

/// Initial size of the buffer. It is enough for the changes of a small entry.
const GATHERED_BYTES: usize = 1_024;

pub(crate) struct Committer {
    hash: DigestBuilder,
    /// Fields that are not hashed yet.
    fields: Vec<u8>,
}

impl Committer {
    /// Begins with the previous hash of the state and the position of the entry.
    pub(crate) fn new(before: &Digest, index: u64, term: u64) -> Committer {
        let mut hash = DigestBuilder::domain("grey/state/v1");
        hash.field(&before.0);
        hash.number(index);
        hash.number(term);
        Committer { hash, fields: Vec::with_capacity(GATHERED_BYTES) }
    }

    /// Appends a field: its length, then the output of `write`.
    fn field(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.fields.len();
        self.fields.extend_from_slice(&[0; 8]);
        write(&mut self.fields);
        let size_bytes = (self.fields.len() - start).saturating_sub(8) as u64;
        if let Some(length) = self.fields.get_mut(start..start + 8) {
            length.copy_from_slice(&size_bytes.to_le_bytes());
        }
        if self.fields.len() >= HASHED_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.hash.fields(&self.fields);
        self.fields.clear();
    }

    pub(crate) fn value<V: Serialize>(&mut self, value: Option<&V>) {
        self.field(|fields| {
            let encoded = value.map(|value| postcard::to_extend(value, fields));
            // As in `encode`, every type of a row can be encoded.
            debug_assert!(encoded.is_none_or(|encoded| encoded.is_ok()));
        });
    }

    pub(super) fn row<K: RowKey, V: Serialize>(&mut self, table: u8, key: &K, value: Option<&V>) {
        self.field(|fields| {
            fields.push(table);
            key.write(fields);
        });
        self.value(value);
    }

    pub(crate) fn finish(mut self) -> Digest {
        self.flush();
        self.hash.finish()
    }
}
