//! Tells a directory that has lost its log from a new one. Both would open as empty, and a first server would then found
//! its cluster a second time.

use std::sync::Arc;

use grey_replica::Recovered;

use crate::checkpoint::{CheckpointStore, STATE_FILE};
use crate::log::LOG_FILE;
use crate::storage::{Storage, StorageOptions};
use crate::tree::TREE_FILE;
use grey_disk::Disk;
use grey_disk::StoreError;

/// An empty file that says that the directory has had a log.
pub(crate) const MARK_FILE: &str = "log.created";

fn has(disk: &dyn Disk, name: &str) -> Result<bool, StoreError> {
    disk.has(name).map_err(|error| StoreError::io(name, "find", error))
}

fn has_log(disk: &dyn Disk) -> Result<bool, StoreError> {
    if !has(disk, LOG_FILE)? {
        return Ok(false);
    }
    let length = disk.open(LOG_FILE).and_then(|log| log.length());
    Ok(length.map_err(|error| StoreError::io(LOG_FILE, "measure", error))? > 0)
}

fn has_had_log(disk: &Arc<dyn Disk>) -> Result<bool, StoreError> {
    if has(disk.as_ref(), MARK_FILE)? {
        return Ok(true);
    }
    // Earlier versions wrote no mark. They created these files after the log, except when they copied a snapshot.
    if !has(disk.as_ref(), STATE_FILE)? && !has(disk.as_ref(), TREE_FILE)? {
        return Ok(false);
    }
    let (_, checkpoint) = CheckpointStore::open(disk)?;
    Ok(checkpoint.is_none_or(|checkpoint| !checkpoint.installed))
}

impl Storage {
    /// Like [`Storage::open`], for a server that starts. It creates no log in place of a lost one.
    ///
    /// # Errors
    /// [`StoreError::LostLog`], or those of [`Storage::open`].
    pub fn open_unless_log_is_lost(
        disk: Arc<dyn Disk>,
        options: &StorageOptions,
    ) -> Result<(Storage, Recovered), StoreError> {
        if !has_log(disk.as_ref())? && has_had_log(&disk)? {
            return Err(StoreError::LostLog);
        }
        let opened = Storage::open(disk.clone(), options)?;
        // A server must start on a full disk too. The next start tries again.
        drop(disk.open(MARK_FILE));
        Ok(opened)
    }
}
