//! A table with an entry's changes on top. Reads fall through to the table. Writes stay in the layer until the whole
//! entry has succeeded.

use super::keyed::{KeyedTable, RowIndex};
use super::numbered::Table;
use super::row_key::{Numbered, RowKey};
use super::stored::{Row, Stored};

pub(crate) struct Layer<'a, T: Stored> {
    base: &'a T,
    changes: T::Changes,
}

impl<'a, T: Stored> Layer<'a, T> {
    pub(crate) fn new(base: &'a T) -> Layer<'a, T> {
        Layer { base, changes: T::Changes::default() }
    }

    pub(crate) fn into_changes(self) -> T::Changes {
        self.changes
    }
}

impl<K: RowKey + Numbered, V: Row> Layer<'_, Table<K, V>> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.changes.get(*key) {
            Some(changed) => changed.as_ref(),
            None => self.base.get(key),
        }
    }

    /// The row for writing. It counts as changed afterwards.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let base = self.base;
        self.changes.get_or_add(*key, || base.get(key).cloned())?.as_mut()
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changes.set(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        let base = self.base;
        self.changes.remove(*key, || base.contains_key(key));
    }
}

impl<K: RowKey, V: Row, I: RowIndex<K, V>> Layer<'_, KeyedTable<K, V, I>> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.changes.get(key) {
            Some(changed) => changed.as_ref(),
            None => self.base.get(key),
        }
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The row for writing. It counts as changed afterwards.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        if !self.changes.contains_key(key) {
            let row = self.base.get(key)?.clone();
            self.changes.insert(key.clone(), Some(row));
        }
        self.changes.get_mut(key)?.as_mut()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changes.insert(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if self.base.contains_key(key) {
            self.changes.insert(key.clone(), None);
        } else {
            self.changes.remove(key);
        }
    }
}
