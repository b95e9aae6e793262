//! Reads history from beginning to end, and removes whole segments.
//!
//! The owner decides which segments to remove. The collector keeps segments that the log may regenerate, and records a
//! removal durably before it removes the files.

use std::sync::Arc;

use crate::history::{Block, HEADER_BYTES, HistoryReader, MAGIC, RecordKey, name};
use crate::removed_segments::Horizons;
use grey_disk::Disk;
use grey_disk::StoreError;

const NOTE_MAGIC: &[u8; 8] = b"GREYNOT1";
/// The longest note, in bytes: it is about records of one segment.
const MAX_NOTE_BYTES: u64 = 256 * 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentFacts {
    pub number: u32,
    /// Length of its records in bytes.
    pub bytes: u64,
    /// Whether the segment is complete: nothing is appended to it.
    pub sealed: bool,
    /// Whether a checkpoint covers the whole segment, so that the log never regenerates it. Only settled segments may
    /// be removed.
    pub settled: bool,
}

/// Consecutive records, and the position of the next one.
#[derive(Debug)]
pub struct RecordBatch {
    /// Keys and contents in the order in which they were appended.
    pub records: Vec<(RecordKey, Vec<u8>)>,
    /// The position for the next call; `None` at the end.
    pub next: Option<u64>,
}

/// Reads whole segments, stores a note about each, and removes them. Only one thread may use it at a time.
#[derive(Debug, Clone)]
pub struct HistoryCollector {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) reader: HistoryReader,
}

pub(crate) fn note_name(number: u32) -> String {
    format!("history-{number:08}.note")
}

impl HistoryCollector {
    pub(crate) fn new(disk: Arc<dyn Disk>, reader: HistoryReader) -> HistoryCollector {
        HistoryCollector { disk, reader }
    }

    /// A reader of the same history.
    pub fn reader(&self) -> &HistoryReader {
        &self.reader
    }

    /// Every segment, oldest first.
    pub fn segments(&self) -> Vec<SegmentFacts> {
        let segments = self.reader.segments.read();
        let settled_below = self.reader.standing.settled_below();
        let facts = segments.iter().map(|segment| SegmentFacts {
            number: segment.number,
            bytes: segment.end,
            sealed: segment.is_sealed(),
            settled: segment.is_sealed() && segment.number < settled_below,
        });
        facts.collect()
    }

    /// Records of a segment from `from` on, with about `about_bytes` in total. `from` is 0, or `next` of the last
    /// batch. A removed segment has no records.
    pub fn records(&self, number: u32, from: u64, about_bytes: usize) -> Result<RecordBatch, StoreError> {
        self.records_until(number, from, about_bytes, u64::MAX)
    }

    /// Like [`HistoryCollector::records`], for records that begin before `until`.
    pub(crate) fn records_until(
        &self,
        number: u32,
        from: u64,
        about_bytes: usize,
        until: u64,
    ) -> Result<RecordBatch, StoreError> {
        let segments = self.reader.segments.read();
        let mut batch = RecordBatch { records: Vec::new(), next: None };
        let Ok(position) = segments.binary_search_by_key(&number, |segment| segment.number) else {
            return Ok(batch);
        };
        let Some(segment) = segments.get(position) else { return Ok(batch) };
        let (mut at, mut bytes) = (from.max(MAGIC.len() as u64), 0);
        let mut block = Block::default();
        while at < segment.end.min(until) {
            if bytes >= about_bytes {
                batch.next = Some(at);
                break;
            }
            let (key, value) = segment.record(at, &mut block)?;
            at += (HEADER_BYTES + value.len()) as u64;
            bytes += value.len();
            batch.records.push((key, value));
        }
        Ok(batch)
    }

    /// The note about a sealed segment. A damaged note counts as absent, because it can be written again.
    pub fn note(&self, number: u32) -> Option<Vec<u8>> {
        let name = note_name(number);
        if !self.disk.has(&name).ok()? {
            return None;
        }
        let medium = self.disk.open(&name).ok()?;
        let length = medium.length().ok().filter(|length| *length <= MAX_NOTE_BYTES)?;
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        medium.read_at(0, &mut bytes).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        let holds = crc32c::crc32c(body) == u32::from_le_bytes(*checksum);
        body.strip_prefix(NOTE_MAGIC.as_slice()).filter(|_| holds).map(<[u8]>::to_vec)
    }

    /// Replaces the note about a settled segment. Notes about other segments are ignored, because the log may
    /// regenerate them with other records. The note is not synced: after damage by a power cut it can be written again.
    pub fn put_note(&self, number: u32, note: &[u8]) -> Result<(), StoreError> {
        if !self.is_settled(number) {
            return Ok(());
        }
        let name = note_name(number);
        let mut bytes = NOTE_MAGIC.to_vec();
        bytes.extend_from_slice(note);
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        let io = |action| {
            let shown = self.disk.shown(&name);
            move |error| StoreError::io(&shown, action, error)
        };
        let medium = self.disk.open(&name).map_err(io("open"))?;
        medium.set_len(0).map_err(io("cut"))?;
        medium.write_at(0, &bytes).map_err(io("write"))
    }

    /// Records durably that data of jobs that ended at or before these times may be missing. Call it before the data is
    /// removed. Readers see the times when this returns.
    pub fn move_horizons(&self, horizons: Horizons) -> Result<(), StoreError> {
        // Write a copy, so that readers do not wait for the disk. No other thread changes the original.
        let mut changed = self.reader.standing.gone().clone();
        let later = changed.horizons.later(horizons);
        if later == changed.horizons {
            return Ok(());
        }
        changed.horizons = later;
        changed.write(self.disk.as_ref())?;
        *self.reader.standing.gone() = changed;
        Ok(())
    }

    pub(crate) fn is_settled(&self, number: u32) -> bool {
        self.segments().iter().any(|segment| segment.number == number && segment.settled)
    }

    /// Removes a settled segment. Returns false if it is not settled, or already removed. When this returns, the
    /// removal is permanent, even after a crash.
    pub fn remove(&self, number: u32) -> Result<bool, StoreError> {
        if !self.is_settled(number) {
            return Ok(false);
        }
        let mut changed = self.reader.standing.gone().clone();
        changed.segments.insert(number);
        changed.write(self.disk.as_ref())?;
        *self.reader.standing.gone() = changed;
        {
            let mut segments = self.reader.segments.write();
            segments.retain(|segment| segment.number != number);
        }
        remove_files(self.disk.as_ref(), number, &[name(number), note_name(number)])?;
        Ok(true)
    }
}

/// Removes the remaining files of a segment that is recorded as removed.
pub(crate) fn remove_files(disk: &dyn Disk, number: u32, names: &[String]) -> Result<(), StoreError> {
    for file in [name(number), note_name(number)] {
        if !names.contains(&file) {
            continue;
        }
        match disk.remove(&file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(StoreError::io(&disk.shown(&file), "remove", error));
            }
            _ => {}
        }
    }
    Ok(())
}
