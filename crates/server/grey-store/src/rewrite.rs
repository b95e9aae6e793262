//! Replaces or removes records of a sealed segment of history, while others of its records have to stay.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::collector::HistoryCollector;
use crate::history::{MAGIC, RecordKey, footer, frame, name, open_sealed};
use grey_disk::StoreError;

/// The file in which the new segment is written. A restart leaves it until the next rewrite.
pub(crate) const NEW_FILE: &str = "history.rewrite";
/// How much of a segment is read at once, in bytes.
const READ_BYTES: usize = 1024 * 1024;

/// The result of [`HistoryCollector::rewrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rewritten {
    /// The segment has the new records, and its earlier file is removed.
    Done,
    /// No record had to change.
    Unchanged,
    /// The log may write the segment again, or a snapshot is being read. Try again later.
    Busy,
}

impl HistoryCollector {
    /// Replaces the records for which `change` returns new content. The number, the keys and the order of the records
    /// stay. A crash leaves either the old or the new segment.
    ///
    /// # Errors
    /// When a record cannot be read or written, or `change` fails.
    pub fn rewrite(
        &self,
        number: u32,
        change: impl FnMut(RecordKey, &[u8]) -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Rewritten, StoreError> {
        self.edit(number, |_| true, change)
    }

    /// Removes the records that `stays` does not accept. A crash leaves either the old or the new segment.
    ///
    /// # Errors
    /// When a record cannot be read or written.
    pub fn retain(&self, number: u32, stays: fn(RecordKey) -> bool) -> Result<Rewritten, StoreError> {
        self.edit(number, stays, |_, _| Ok(None))
    }

    fn edit(
        &self,
        number: u32,
        stays: fn(RecordKey) -> bool,
        mut change: impl FnMut(RecordKey, &[u8]) -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Rewritten, StoreError> {
        if !self.is_settled(number) {
            return Ok(Rewritten::Busy);
        }
        let (mut from, mut changes) = (Some(0), false);
        while let Some(place) = from.filter(|_| !changes) {
            let batch = self.records(number, place, READ_BYTES)?;
            for (key, value) in &batch.records {
                changes |= !stays(*key) || change(*key, value)?.is_some();
            }
            from = batch.next;
        }
        if !changes {
            return Ok(Rewritten::Unchanged);
        }
        let snapshots = self.reader.standing.snapshots();
        if Arc::strong_count(&snapshots) > 1 {
            return Ok(Rewritten::Busy);
        }
        if let Err(error) = self.write_anew(number, stays, change) {
            // On a full disk, the part that was written would keep the room that the log needs.
            drop(self.disk.remove(NEW_FILE));
            return Err(error);
        }
        drop(snapshots);
        Ok(Rewritten::Done)
    }

    fn write_anew(
        &self,
        number: u32,
        stays: fn(RecordKey) -> bool,
        mut change: impl FnMut(RecordKey, &[u8]) -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<(), StoreError> {
        let shown = self.disk.shown(NEW_FILE);
        let io = |action| {
            let shown = &shown;
            move |error| StoreError::io(shown, action, error)
        };
        let medium = self.disk.open(NEW_FILE).map_err(io("open"))?;
        medium.set_len(0).map_err(io("cut"))?;
        medium.write_at(0, MAGIC).map_err(io("write"))?;
        let (mut end, mut index, mut from) = (MAGIC.len() as u64, BTreeMap::new(), Some(0));
        while let Some(place) = from {
            let batch = self.records(number, place, READ_BYTES)?;
            let mut bytes = Vec::new();
            for (key, value) in batch.records.iter().filter(|(key, _)| stays(*key)) {
                index.insert(*key, end + bytes.len() as u64);
                let changed = change(*key, value)?;
                frame(*key, changed.as_deref().unwrap_or(value), &mut bytes);
            }
            medium.write_at(end, &bytes).map_err(io("write"))?;
            end += bytes.len() as u64;
            from = batch.next;
        }
        medium.write_at(end, &footer(&index)).map_err(io("write"))?;
        medium.sync().map_err(io("sync"))?;
        drop(medium);
        // Readers use the old file until the new one has replaced it in the list.
        let mut segments = self.reader.segments.write();
        self.disk.replace(NEW_FILE, &name(number)).map_err(io("replace"))?;
        let names = [name(number)];
        let rewritten = open_sealed(self.disk.as_ref(), number, &names)?;
        if let Some(segment) = segments.iter_mut().find(|segment| segment.number == number) {
            *segment = rewritten;
        }
        Ok(())
    }
}
