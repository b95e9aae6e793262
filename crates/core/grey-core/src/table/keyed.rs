//! A table whose keys are not sequential numbers, or that has an index of its own.

use core::ops::Deref;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Data that follows from the rows of 1 table.
pub(crate) trait RowIndex<K, V>: Default {
    /// Adds a row, or removes it.
    fn set(&mut self, key: &K, row: &V, present: bool);
}

impl<K, V> RowIndex<K, V> for () {
    fn set(&mut self, _: &K, _: &V, _: bool) {}
}

#[derive(Debug, Clone)]
pub(crate) struct KeyedTable<K, V, I = ()> {
    rows: BTreeMap<K, V>,
    pub(crate) index: I,
    /// Keys that changed since the last checkpoint, and whether that checkpoint has them. A row that came and went in
    /// between leaves no trace.
    changed: BTreeMap<K, bool>,
}

impl<K, V, I: Default> Default for KeyedTable<K, V, I> {
    fn default() -> KeyedTable<K, V, I> {
        KeyedTable { rows: BTreeMap::new(), index: I::default(), changed: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, V: Clone, I: RowIndex<K, V>> KeyedTable<K, V, I> {
    /// Writes or removes a row without marking it. Returns whether there was one.
    pub(super) fn put(&mut self, key: K, row: Option<V>) -> bool {
        let before = self.rows.remove(&key);
        if let Some(before) = &before {
            self.index.set(&key, before, false);
        }
        if let Some(row) = row {
            self.index.set(&key, &row, true);
            self.rows.insert(key, row);
        }
        before.is_some()
    }

    /// Writes or removes a row, and marks it for the next checkpoint.
    pub(super) fn set(&mut self, key: K, row: Option<V>) {
        let is_there = row.is_some();
        let was_there = self.put(key.clone(), row);
        match self.changed.entry(key) {
            Entry::Occupied(noted) if !is_there && !noted.get() => drop(noted.remove()),
            // At its first change, the last checkpoint has the row exactly if it existed before.
            Entry::Vacant(place) if is_there || was_there => {
                place.insert(was_there);
            }
            Entry::Occupied(_) | Entry::Vacant(_) => {}
        }
    }

    /// The rows that changed since the last call, with their present values.
    pub(super) fn take_changed(&mut self) -> Vec<(Option<V>, K)> {
        let changed = core::mem::take(&mut self.changed).into_keys();
        changed.map(|key| (self.rows.get(&key).cloned(), key)).collect()
    }
}

impl<K, V, I> Deref for KeyedTable<K, V, I> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        &self.rows
    }
}

/// Compares the rows and the index. The rows that wait for a checkpoint differ between replicas.
impl<K: PartialEq, V: PartialEq, I: PartialEq> PartialEq for KeyedTable<K, V, I> {
    fn eq(&self, other: &KeyedTable<K, V, I>) -> bool {
        self.rows == other.rows && self.index == other.index
    }
}
