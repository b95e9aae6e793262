//! The operations that the state needs of every kind of table: commit, store and load.

use core::fmt;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changed::Changed;
use super::committer::Committer;
use super::keyed::{KeyedTable, RowIndex};
use super::numbered::Table;
use super::row_key::{Numbered, RowKey};
use crate::model::decode_whole;

/// The value of a row.
pub(crate) trait Row: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> Row for T {}

pub(crate) fn encode_row<V: Serialize>(value: &V) -> Vec<u8> {
    // Serialising to memory fails only for types without a known length, and rows have none.
    postcard::to_vec(value).unwrap_or_default()
}

/// Rows by key. `None` deletes a row.
pub type EncodedRows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

type Encoder = Box<dyn FnOnce(&mut EncodedRows) + Send + Sync>;

/// The rows of a checkpoint: those that changed since the previous one. Taking them is cheap and happens between two
/// entries. Another thread encodes them.
#[derive(Default)]
pub struct ChangedRows(Vec<Encoder>);

impl ChangedRows {
    /// Encodes the rows. `None` deletes a row.
    pub fn encode(self) -> EncodedRows {
        let mut rows = Vec::new();
        self.0.into_iter().for_each(|part| part(&mut rows));
        rows
    }

    /// Adds a row that is alone in its table.
    pub(crate) fn add_single(&mut self, table: u8, row: impl Serialize + Send + Sync + 'static) {
        self.0.push(Box::new(move |out| out.push((vec![table], Some(encode_row(&row))))));
    }
}

impl fmt::Debug for ChangedRows {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ChangedRows")
    }
}

/// A table of the state. `table` is its number.
pub(crate) trait Stored {
    /// The changes of an entry.
    type Changes: Default;

    /// Hashes the changes in the order of their keys, and writes them.
    fn commit(&mut self, table: u8, changes: Self::Changes, committer: &mut Committer);

    /// Appends all rows, in the order of their keys.
    fn encode_rows(&self, table: u8, out: &mut Vec<(Vec<u8>, Vec<u8>)>);

    /// Appends the rows that changed since the last call.
    fn take_changed_rows(&mut self, table: u8, out: &mut ChangedRows);

    /// Adds a row of the last checkpoint. `None` if it does not decode.
    fn load_row(&mut self, key: &[u8], value: &[u8]) -> Option<()>;
}

impl<K: RowKey + Numbered, V: Row> Stored for Table<K, V> {
    type Changes = Changed<K, V>;

    fn commit(&mut self, table: u8, changes: Changed<K, V>, committer: &mut Committer) {
        for (key, value) in changes.into_ascending() {
            // A row that the entry both added and removed has not changed.
            if value.is_some() || self.contains_key(&key) {
                committer.row(table, &key, value.as_ref());
                self.set(key, value);
            }
        }
    }

    fn encode_rows(&self, table: u8, out: &mut Vec<(Vec<u8>, Vec<u8>)>) {
        out.extend(self.iter().map(|(key, value)| (key.in_table(table), encode_row(value))));
    }

    fn take_changed_rows(&mut self, table: u8, out: &mut ChangedRows) {
        let pages = self.take_changed();
        if pages.is_empty() {
            return;
        }
        out.0.push(Box::new(move |out| {
            for page in pages {
                page.show(|key, value| out.push((K::of_number(key).in_table(table), value.map(encode_row))));
            }
        }));
    }

    fn load_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.load(K::read(key)?, decode_whole(value)?);
        Some(())
    }
}

impl<K: RowKey, V: Row, I: RowIndex<K, V>> Stored for KeyedTable<K, V, I> {
    type Changes = BTreeMap<K, Option<V>>;

    fn commit(&mut self, table: u8, changes: Self::Changes, committer: &mut Committer) {
        for (key, value) in changes {
            committer.row(table, &key, value.as_ref());
            self.set(key, value);
        }
    }

    fn encode_rows(&self, table: u8, out: &mut Vec<(Vec<u8>, Vec<u8>)>) {
        out.extend(self.iter().map(|(key, value)| (key.in_table(table), encode_row(value))));
    }

    fn take_changed_rows(&mut self, table: u8, out: &mut ChangedRows) {
        let rows = self.take_changed();
        if rows.is_empty() {
            return;
        }
        out.0.push(Box::new(move |out| {
            out.extend(rows.iter().map(|(value, key)| (key.in_table(table), value.as_ref().map(encode_row))));
        }));
    }

    fn load_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.put(K::read(key)?, Some(decode_whole(value)?));
        Some(())
    }
}
