//! Keeps the index of the result cache up to date with history. Every server does, so that a new leader has it. These
//! functions block the thread.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_core::TaskId;
use grey_disk::{DirectoryDisk, StoreError};
use grey_proof::Digest;
use grey_store::{CACHE_INDEX_FILE, CacheIndex};

use super::records::Records;

/// Entries of the log whose keys one change adds.
const ENTRIES_ADDED: usize = 16;

/// Time between two removals of expired keys. Each reads the whole index.
const SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// Time between two attempts to build the index again after a failure. Meanwhile all lookups miss.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The index of a server. Its file is created with the first key.
pub(crate) struct Index {
    records: Records,
    data_dir: PathBuf,
    open: Option<CacheIndex>,
    swept: Option<Instant>,
    failed: Option<Instant>,
}

impl Index {
    pub(crate) fn new(records: Records, data_dir: PathBuf) -> Index {
        Index { records, data_dir, open: None, swept: None, failed: None }
    }

    /// Adds the keys that history has got since the last call.
    pub(crate) fn catch_up(&mut self) {
        if self.failed.is_some_and(|failed| failed.elapsed() < RETRY_INTERVAL) {
            return;
        }
        // The second time, it begins with a new file.
        for _ in 0..2 {
            let Err(error) = self.add_new() else { return };
            self.discard(&error.to_string());
        }
        self.failed = Some(Instant::now());
    }

    fn add_new(&mut self) -> Result<(), StoreError> {
        let oldest =
            || Ok::<_, StoreError>(self.records.cache_keys_after(0, 1)?.pop().map(|(index, _)| index));
        let index = match &mut self.open {
            Some(index) => index,
            None if oldest()?.is_none() => return Ok(()),
            closed => {
                let unopened =
                    |source| StoreError::Io { file: CACHE_INDEX_FILE.to_owned(), action: "open", source };
                closed.insert(CacheIndex::open(&DirectoryDisk::open(&self.data_dir).map_err(unopened)?)?)
            }
        };
        loop {
            let entries = self.records.cache_keys_after(index.position(), ENTRIES_ADDED)?;
            index.add(&entries)?;
            if entries.len() < ENTRIES_ADDED {
                break;
            }
        }
        if self.swept.get_or_insert_with(Instant::now).elapsed() >= SWEEP_INTERVAL {
            self.swept = None;
            index.remove_before(oldest()?.unwrap_or(u64::MAX))?;
        }
        Ok(())
    }

    /// The latest task under each key. `applied` is the index of the leader's state.
    pub(crate) fn find(&mut self, keys: &[Digest], applied: u64) -> Vec<Option<TaskId>> {
        match self.open.as_ref().map(|index| (index.position() > applied, index.find(keys))) {
            Some((false, Ok(found))) => return found,
            Some((true, _)) => self.discard("it is ahead of the log, as after a restore"),
            Some((_, Err(error))) => self.discard(&error.to_string()),
            None => {}
        }
        vec![None; keys.len()]
    }

    fn discard(&mut self, reason: &str) {
        tracing::warn!(
            reason,
            "the index of the result cache is built again from history; until then, tasks miss"
        );
        self.open = None;
        // The next attempt reports a file that is still there and damaged.
        let _ = std::fs::remove_file(self.data_dir.join(CACHE_INDEX_FILE));
    }
}
