//! The index of the result cache: the latest task under each key.
//!
//! History has all keys, and the leader checks each finding against it. So the index is built again if it is lost, and it
//! is in no snapshot and no backup.

use grey_core::{CacheKeys, TaskId};
use grey_proof::Digest;
use redb::{Durability, ReadableTable, TableDefinition};

use crate::database::{self, File, contained, failure};
use grey_disk::Disk;
use grey_disk::StoreError;

/// The name of the index's file.
pub const CACHE_INDEX_FILE: &str = "cache.redb";

/// The task of each key, and the index of the entry that named it.
const KEYS: TableDefinition<&[u8; 32], (u64, u64)> = TableDefinition::new("keys");
/// The index of the last entry whose keys it has.
const POSITION: TableDefinition<(), u64> = TableDefinition::new("position");

/// Keys after which a change is synced. Until then, the pages that changes have replaced stay in the file.
const UNSYNCED_KEYS: usize = 16_384;

fn wrong(error: impl Into<redb::Error>) -> StoreError {
    failure(CACHE_INDEX_FILE, error)
}

/// The open index.
#[derive(Debug)]
pub struct CacheIndex {
    file: File,
    position: u64,
    unsynced: usize,
}

impl CacheIndex {
    /// Opens or creates the index.
    pub fn open(disk: &dyn Disk) -> Result<CacheIndex, StoreError> {
        contained(CACHE_INDEX_FILE, || {
            let file = database::open(disk, CACHE_INDEX_FILE)?;
            let transaction = file.begin_write()?;
            transaction.open_table(KEYS).map_err(wrong)?;
            let position = transaction.open_table(POSITION).map_err(wrong)?;
            let last = position.get(()).map_err(wrong)?.map_or(0, |last| last.value());
            drop(position);
            file.commit(transaction)?;
            Ok(CacheIndex { file, position: last, unsynced: 0 })
        })
    }

    /// The index of the last entry whose keys it has.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds the keys of later entries, each with the entry's index.
    pub fn add(&mut self, entries: &[(u64, CacheKeys)]) -> Result<(), StoreError> {
        let Some((last, _)) = entries.last() else { return Ok(()) };
        self.unsynced += entries.iter().map(|(_, keys)| keys.keys.len().max(64)).sum::<usize>();
        let is_synced = self.unsynced >= UNSYNCED_KEYS;
        contained(CACHE_INDEX_FILE, || {
            let mut transaction = self.file.begin_write()?;
            if !is_synced {
                transaction.set_durability(Durability::None).map_err(wrong)?;
            }
            let mut table = transaction.open_table(KEYS).map_err(wrong)?;
            for (index, keys) in entries {
                for (task, key) in &keys.keys {
                    table.insert(&key.0, (task.0, *index)).map_err(wrong)?;
                }
            }
            drop(table);
            transaction.open_table(POSITION).map_err(wrong)?.insert((), last).map_err(wrong)?;
            self.file.commit(transaction)
        })?;
        (self.position, self.unsynced) = (*last, if is_synced { 0 } else { self.unsynced });
        Ok(())
    }

    /// The latest task under each key.
    pub fn find(&self, keys: &[Digest]) -> Result<Vec<Option<TaskId>>, StoreError> {
        contained(CACHE_INDEX_FILE, || {
            let table = self.file.begin_read()?.open_table(KEYS).map_err(wrong)?;
            let task =
                |key: &Digest| Ok(table.get(&key.0).map_err(wrong)?.map(|found| TaskId(found.value().0)));
            keys.iter().map(task).collect()
        })
    }

    /// Removes the keys of the entries before an index, because history drops their records.
    pub fn remove_before(&mut self, index: u64) -> Result<(), StoreError> {
        contained(CACHE_INDEX_FILE, || {
            let transaction = self.file.begin_write()?;
            let mut table = transaction.open_table(KEYS).map_err(wrong)?;
            table.retain(|_, (_, named_at)| named_at >= index).map_err(wrong)?;
            drop(table);
            self.file.commit(transaction)
        })
    }
}

#[cfg(test)]
mod tests {
    use grey_core::JobId;

    use super::*;
    use grey_disk::DirectoryDisk;

    #[test]
    fn index_has_the_latest_task_of_each_key_until_its_entry_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirectoryDisk::open(directory.path()).unwrap();
        let [a, b, c] = [b"a", b"b", b"c"].map(|name| Digest::of(name));
        let entry = |index, keys: &[(u64, Digest)]| {
            (
                index,
                CacheKeys {
                    job: JobId(1),
                    keys: keys.iter().map(|(task, key)| (TaskId(*task), *key)).collect(),
                },
            )
        };
        let mut index = CacheIndex::open(&disk).unwrap();
        index.add(&[entry(5, &[(1, a), (2, b)]), entry(9, &[(3, a)])]).unwrap();
        assert_eq!(index.find(&[a, b, c]).unwrap(), [Some(TaskId(3)), Some(TaskId(2)), None]);
        index.remove_before(9).unwrap();
        drop(index);
        let index = CacheIndex::open(&disk).unwrap();
        assert_eq!((index.position(), index.find(&[a, b]).unwrap()), (9, vec![Some(TaskId(3)), None]));
    }
}
