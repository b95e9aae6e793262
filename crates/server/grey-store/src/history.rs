//! History: records of ended jobs and tasks, in segments that never change once they are full.
//!
//! Appends are not synced: the log covers everything since the last checkpoint, and a checkpoint syncs the history
//! first. A start cuts off everything after the checkpoint, and the log regenerates it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use crate::collector::{HistoryCollector, remove_files};
use crate::removed_segments::{Horizons, RemovedSegments};
use grey_disk::StoreError;
use grey_disk::{Disk, DiskFile};
use parking_lot::{Mutex, MutexGuard, RwLock};

/// The kind of a record. The owner assigns the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKind(pub u8);

/// A record's key: kind, number, and a second number below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey {
    pub kind: RecordKind,
    /// The first number.
    pub key: u64,
    /// The second.
    pub subkey: u32,
}

pub(crate) const MAGIC: &[u8; 8] = b"GREYHST1";
const FOOTER_MAGIC: &[u8; 8] = b"GREYIDX1";
const KEY_BYTES: usize = 13;
pub(crate) const HEADER_BYTES: usize = 8 + KEY_BYTES;
const INDEX_ENTRY_BYTES: u64 = KEY_BYTES as u64 + 8;
/// Count, checksum and magic behind the index of a sealed segment.
const TRAILER_BYTES: u64 = 8 + 4 + 8;
const MAX_RECORD_BYTES: usize = 64 * 1024 * 1024;
const INDEX_READ_ENTRIES: u64 = 1024;
const BLOCK_BYTES: u64 = 8 * 1024;

pub(crate) fn name(number: u32) -> String {
    format!("history-{number:08}.seg")
}

/// Whether a file belongs to a history.
pub(crate) fn is_file(name: &str) -> bool {
    name.starts_with("history-") && (name.ends_with(".seg") || name.ends_with(".note"))
}

fn number_of(name: &str) -> Option<u32> {
    name.strip_prefix("history-")?.strip_suffix(".seg")?.parse().ok()
}

impl RecordKey {
    pub(crate) fn to_bytes(self) -> [u8; KEY_BYTES] {
        let mut bytes = [0; KEY_BYTES];
        let parts = [self.kind.0].into_iter().chain(self.key.to_be_bytes()).chain(self.subkey.to_be_bytes());
        bytes.iter_mut().zip(parts).for_each(|(place, part)| *place = part);
        bytes
    }

    /// The key at the beginning of bytes, and the rest.
    pub(crate) fn split(bytes: &[u8]) -> Option<(RecordKey, &[u8])> {
        let (key, rest) = bytes.split_first_chunk::<KEY_BYTES>()?;
        Some((RecordKey::from_bytes(key)?, rest))
    }

    fn from_bytes(bytes: &[u8; KEY_BYTES]) -> Option<RecordKey> {
        let (kind, rest) = bytes.split_first()?;
        let (key, subkey) = rest.split_first_chunk::<8>()?;
        let subkey = u32::from_be_bytes(subkey.try_into().ok()?);
        Some(RecordKey { kind: RecordKind(*kind), key: u64::from_be_bytes(*key), subkey })
    }
}

/// One file of history.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) number: u32,
    /// For errors.
    name: String,
    medium: Arc<dyn DiskFile>,
    /// Offset of the end of its records.
    pub(crate) end: u64,
    index: Index,
}

/// The state of history as a whole, beside its segments.
#[derive(Debug, Default)]
pub(crate) struct HistoryState {
    /// A checkpoint covers segments below this number, so the log never regenerates them.
    settled_below: AtomicU32,
    gone: Mutex<RemovedSegments>,
    /// A clone for each snapshot that is read. Its positions are valid while no segment is rewritten.
    snapshots: Mutex<Arc<()>>,
}

impl HistoryState {
    pub(crate) fn settled_below(&self) -> u32 {
        self.settled_below.load(Ordering::Acquire)
    }

    /// Keeps the positions of records valid until the result is dropped. Waits while a segment is rewritten.
    pub(crate) fn hold_positions(&self) -> Arc<()> {
        self.snapshots().clone()
    }

    /// While this is locked, no new snapshot begins.
    pub(crate) fn snapshots(&self) -> MutexGuard<'_, Arc<()>> {
        self.snapshots.lock()
    }

    pub(crate) fn gone(&self) -> MutexGuard<'_, RemovedSegments> {
        self.gone.lock()
    }
}

/// The lowest and the highest key of each kind. Numbers mostly grow, so only 1 or 2 of many segments can have a key.
type Spans = BTreeMap<RecordKind, (RecordKey, RecordKey)>;

/// The positions of a segment's records.
#[derive(Debug)]
enum Index {
    /// Still growing: in memory.
    Open(BTreeMap<RecordKey, u64>),
    /// Sealed: in the file, behind the records.
    Sealed { begins: u64, count: u64, checked: OnceLock<Spans> },
}

/// The block that was read last. Most records are small, and a scan would spend its time in a system call for each.
#[derive(Debug, Default)]
pub(crate) struct Block {
    /// Its segment and offset.
    place: Option<(u32, u64)>,
    bytes: Vec<u8>,
}

impl Segment {
    fn io(&self, action: &'static str) -> impl FnOnce(std::io::Error) -> StoreError + '_ {
        move |error| StoreError::io(&self.name, action, error)
    }

    fn damaged(&self, offset: u64, what: &str) -> StoreError {
        StoreError::damaged(&self.name, format!("byte {offset}"), what)
    }

    pub(crate) fn is_sealed(&self) -> bool {
        matches!(self.index, Index::Sealed { .. })
    }

    /// Reads bytes of records, through the block if they lie in one.
    fn read(&self, offset: u64, bytes: &mut [u8], block: &mut Block) -> std::io::Result<()> {
        let begins = offset - offset % BLOCK_BYTES;
        let place = Some((self.number, begins));
        if block.place != place {
            block.place = place;
            block
                .bytes
                .resize(usize::try_from(self.end.saturating_sub(begins).min(BLOCK_BYTES)).unwrap_or(0), 0);
            // The error may concern only a neighbour.
            if self.medium.read_at(begins, &mut block.bytes).is_err() {
                block.bytes.clear();
            }
        }
        let rest = usize::try_from(offset - begins).ok().and_then(|skipped| block.bytes.get(skipped..));
        let Some(found) = rest.and_then(|rest| rest.get(..bytes.len())) else {
            return self.medium.read_at(offset, bytes);
        };
        bytes.copy_from_slice(found);
        Ok(())
    }

    /// The record at an offset, checked.
    pub(crate) fn record(&self, offset: u64, block: &mut Block) -> Result<(RecordKey, Vec<u8>), StoreError> {
        let short = || self.damaged(offset, "a record is cut short");
        let mut header = [0; HEADER_BYTES];
        self.read(offset, &mut header, block).map_err(|_| short())?;
        let (length, rest) = header.split_first_chunk::<4>().ok_or_else(short)?;
        let (stored, key) = rest.split_first_chunk::<4>().ok_or_else(short)?;
        let size = u32::from_le_bytes(*length) as usize;
        if size > MAX_RECORD_BYTES {
            return Err(self.damaged(offset, "a record's length is impossible"));
        }
        let mut value = vec![0; size];
        self.read(offset + HEADER_BYTES as u64, &mut value, block).map_err(|_| short())?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c_append(crc32c::crc32c(length), key), &value);
        let key = key.try_into().ok().and_then(RecordKey::from_bytes);
        match key {
            Some(key) if checksum == u32::from_le_bytes(*stored) => Ok((key, value)),
            _ => Err(self.damaged(offset, "a record's checksum does not match")),
        }
    }

    fn index_entries(&self, begins: u64, positions: Range<u64>) -> Result<Vec<(RecordKey, u64)>, StoreError> {
        let place = begins + positions.start * INDEX_ENTRY_BYTES;
        let mut bytes = vec![0; positions.count() * INDEX_ENTRY_BYTES as usize];
        self.medium.read_at(place, &mut bytes).map_err(|_| self.damaged(place, "its index is cut short"))?;
        let parsed = bytes.as_chunks::<{ INDEX_ENTRY_BYTES as usize }>().0.iter().map(|entry| {
            let (key, offset) = RecordKey::split(entry)?;
            Some((key, u64::from_le_bytes(offset.try_into().ok()?)))
        });
        parsed.collect::<Option<_>>().ok_or_else(|| self.damaged(place, "its index does not decode"))
    }

    /// Reads the whole index of a sealed segment once, so that a damaged one cannot hide a record.
    fn check_index(&self, begins: u64, count: u64) -> Result<Spans, StoreError> {
        let (mut checksum, mut spans) = (0, Spans::new());
        let mut at = 0;
        while at < count {
            let entries = (count - at).min(INDEX_READ_ENTRIES);
            let mut bytes = vec![0; usize::try_from(entries * INDEX_ENTRY_BYTES).unwrap_or(0)];
            let place = begins + at * INDEX_ENTRY_BYTES;
            self.medium
                .read_at(place, &mut bytes)
                .map_err(|_| self.damaged(place, "its index is cut short"))?;
            checksum = crc32c::crc32c_append(checksum, &bytes);
            let keys = bytes
                .as_chunks::<{ INDEX_ENTRY_BYTES as usize }>()
                .0
                .iter()
                .filter_map(|entry| entry.first_chunk::<KEY_BYTES>().and_then(RecordKey::from_bytes));
            for key in keys {
                let span = spans.entry(key.kind).or_insert((key, key));
                *span = (span.0.min(key), span.1.max(key));
            }
            at += entries;
        }
        let mut stored = [0; 4];
        let place = begins + count * INDEX_ENTRY_BYTES + 8;
        self.medium
            .read_at(place, &mut stored)
            .map_err(|_| self.damaged(place, "its trailer is cut short"))?;
        if checksum != u32::from_le_bytes(stored) {
            return Err(self.damaged(begins, "its index's checksum does not match"));
        }
        Ok(spans)
    }

    /// A key at or before the first record of a scan from `from` up to and without `to`, lowest or highest first. `None`
    /// without such records.
    fn first_key(
        &self,
        from: RecordKey,
        to: RecordKey,
        highest: bool,
    ) -> Result<Option<RecordKey>, StoreError> {
        match &self.index {
            Index::Open(index) => {
                let mut keys = index.range(from..to).map(|(key, _)| *key);
                Ok(if highest { keys.next_back() } else { keys.next() })
            }
            Index::Sealed { begins, count, checked } => {
                let spans = match checked.get() {
                    Some(spans) => spans,
                    None => {
                        let spans = self.check_index(*begins, *count)?;
                        checked.get_or_init(|| spans)
                    }
                };
                let near = spans.values().filter(|(lowest, highest)| from <= *highest && *lowest < to);
                Ok(if highest {
                    near.map(|(_, highest)| (*highest).min(to)).max()
                } else {
                    near.map(|(lowest, _)| (*lowest).max(from)).min()
                })
            }
        }
    }

    /// Keys and offsets from `from` up to and without `to`, at most `limit`, lowest or highest first.
    fn find(
        &self,
        from: RecordKey,
        to: RecordKey,
        limit: usize,
        highest: bool,
    ) -> Result<Vec<(RecordKey, u64)>, StoreError> {
        match &self.index {
            Index::Open(index) => {
                let range = index.range(from..to).map(|(key, offset)| (*key, *offset));
                Ok(if highest { range.rev().take(limit).collect() } else { range.take(limit).collect() })
            }
            Index::Sealed { begins, count, .. } => {
                let low = self.position(*begins, *count, from)?;
                let high = self.position(*begins, *count, to)?;
                let wanted = high.saturating_sub(low).min(limit as u64);
                if highest {
                    Ok(self.index_entries(*begins, high - wanted..high)?.into_iter().rev().collect())
                } else {
                    self.index_entries(*begins, low..low + wanted)
                }
            }
        }
    }

    /// Position of the first index entry at or above a key.
    fn position(&self, begins: u64, count: u64, key: RecordKey) -> Result<u64, StoreError> {
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.index_entries(begins, middle..middle + 1)?.iter().all(|(found, _)| *found < key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// Reads history from any thread; sees records as soon as they are appended.
#[derive(Debug, Clone)]
pub struct HistoryReader {
    /// Ascending by number.
    pub(crate) segments: Arc<RwLock<Vec<Segment>>>,
    pub(crate) standing: Arc<HistoryState>,
}

impl HistoryReader {
    /// Data of jobs that ended at or before these times may be missing.
    pub fn horizons(&self) -> Horizons {
        self.standing.gone().horizons
    }

    /// Number of segments, and size of their records in bytes.
    pub fn size(&self) -> (u64, u64) {
        let segments = self.segments.read();
        (segments.len() as u64, segments.iter().map(|segment| segment.end).sum())
    }

    /// One record.
    pub fn get(&self, key: RecordKey) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(next) = key.subkey.checked_add(1) else { return Ok(None) };
        Ok(self.scan(key, RecordKey { subkey: next, ..key }, 1, false)?.pop().map(|(_, value)| value))
    }

    /// The record with the highest second number.
    pub fn last(&self, kind: RecordKind, key: u64) -> Result<Option<(RecordKey, Vec<u8>)>, StoreError> {
        let Some(next) = key.checked_add(1) else { return Ok(None) };
        let from = RecordKey { kind, key, subkey: 0 };
        Ok(self.scan(from, RecordKey { kind, key: next, subkey: 0 }, 1, true)?.pop())
    }

    /// The record with the highest first number at or below `key`.
    pub fn at_or_below(
        &self,
        kind: RecordKind,
        key: u64,
    ) -> Result<Option<(RecordKey, Vec<u8>)>, StoreError> {
        let from = RecordKey { kind, key: 0, subkey: 0 };
        let to = RecordKey { kind, key: key.saturating_add(1), subkey: 0 };
        Ok(self.scan(from, to, 1, true)?.pop())
    }

    /// Records from `from` up to and without `to`, at most `limit`, lowest or highest first.
    pub fn scan(
        &self,
        from: RecordKey,
        to: RecordKey,
        limit: usize,
        highest: bool,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StoreError> {
        self.scan_within(from, to, (limit, usize::MAX), highest)
    }

    /// Like [`HistoryReader::scan`], but it ends with the record that reaches `limit_bytes`.
    pub fn scan_within(
        &self,
        from: RecordKey,
        to: RecordKey,
        (limit, limit_bytes): (usize, usize),
        highest: bool,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let segments = self.segments.read();
        let order =
            |left: RecordKey, right: RecordKey| if highest { right.cmp(&left) } else { left.cmp(&right) };
        let mut near = Vec::new();
        for segment in segments.iter() {
            near.extend(segment.first_key(from, to, highest)?.map(|key| (key, segment)));
        }
        near.sort_by(|(left, _), (right, _)| order(*left, *right));
        let mut found: Vec<(RecordKey, u64, &Segment)> = Vec::new();
        // A backfill of an earlier version could append a record that the log appended again.
        let in_order = |found: &mut Vec<(RecordKey, u64, &Segment)>| {
            found.sort_by(|(left, ..), (right, ..)| order(*left, *right));
            found.dedup_by_key(|(key, ..)| *key);
            found.truncate(limit);
        };
        for (key, segment) in near {
            if found.len() >= limit {
                in_order(&mut found);
                // The other segments have only records after the last one that is needed.
                if found.len() == limit && found.last().is_none_or(|(last, ..)| order(*last, key).is_lt()) {
                    break;
                }
            }
            let keys = segment.find(from, to, limit, highest)?;
            found.extend(keys.into_iter().map(|(key, offset)| (key, offset, segment)));
        }
        in_order(&mut found);
        let (mut records, mut size_bytes) = (Vec::new(), 0);
        let mut block = Block::default();
        for (key, offset, segment) in found {
            let (stored, value) = segment.record(offset, &mut block)?;
            if stored != key {
                return Err(segment.damaged(offset, "its index points to another record"));
            }
            size_bytes += value.len();
            records.push((key, value));
            if size_bytes >= limit_bytes {
                break;
            }
        }
        Ok(records)
    }
}

/// Appends to history.
#[derive(Debug)]
pub struct HistoryWriter {
    disk: Arc<dyn Disk>,
    segments: Arc<RwLock<Vec<Segment>>>,
    standing: Arc<HistoryState>,
    number: u32,
    length: u64,
    segment_bytes: u64,
    pending: Vec<u8>,
    failed: bool,
}

/// Bytes to gather before a write to the system.
const PENDING_BYTES: usize = 256 * 1024;

impl HistoryWriter {
    /// Opens history as of a checkpoint: segment `number` of `length` bytes is open, those before it are sealed or
    /// gone, and everything else is cut off.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        number: u32,
        length: u64,
        segment_bytes: u64,
    ) -> Result<HistoryWriter, StoreError> {
        let names = disk.list().map_err(|error| StoreError::io(&disk.shown("history"), "list", error))?;
        let mut segments = Vec::new();
        for found in names.iter().filter_map(|name| number_of(name)).filter(|found| *found > number) {
            let name = name(found);
            disk.remove(&name).map_err(|error| StoreError::io(&disk.shown(&name), "remove", error))?;
        }
        let gone = RemovedSegments::read(disk.as_ref(), &names, number)?;
        for earlier in 0..number {
            if gone.segments.contains(&earlier) {
                // An earlier process ended between the record of the removal and the removal.
                remove_files(disk.as_ref(), earlier, &names)?;
            } else {
                segments.push(open_sealed(disk.as_ref(), earlier, &names)?);
            }
        }
        segments.push(open_last(disk.as_ref(), number, length)?);
        let length = length.max(MAGIC.len() as u64);
        let segments = Arc::new(RwLock::new(segments));
        let standing = HistoryState {
            settled_below: AtomicU32::new(number),
            gone: Mutex::new(gone),
            snapshots: Mutex::default(),
        };
        Ok(HistoryWriter {
            disk,
            segments,
            standing: Arc::new(standing),
            number,
            length,
            segment_bytes,
            pending: Vec::new(),
            failed: false,
        })
    }

    /// A reader for other threads.
    pub fn reader(&self) -> HistoryReader {
        HistoryReader { segments: self.segments.clone(), standing: self.standing.clone() }
    }

    /// A collector for another thread.
    pub fn collector(&self) -> HistoryCollector {
        HistoryCollector::new(self.disk.clone(), self.reader())
    }

    /// Records that a checkpoint with this open segment is durable.
    pub(crate) fn checkpointed(&self, number: u32) {
        self.standing.settled_below.store(number, Ordering::Release);
    }

    /// The name of the open segment, for errors.
    fn shown_name(&self) -> String {
        self.disk.shown(&name(self.number))
    }

    /// Number and length of the open segment, once [`HistoryWriter::flush`] has been called.
    pub(crate) fn position(&self) -> (u32, u64) {
        (self.number, self.length)
    }

    /// Appends records; readers see them when this returns.
    pub fn append<'a>(
        &mut self,
        records: impl IntoIterator<Item = (RecordKey, &'a [u8])>,
    ) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Failed { file: self.shown_name() });
        }
        self.failed = true;
        let mut added = Vec::new();
        for (key, value) in records {
            if value.len() > MAX_RECORD_BYTES {
                return Err(StoreError::damaged(
                    &self.shown_name(),
                    "a new record",
                    "it is too large to be written",
                ));
            }
            added.push((key, self.length + self.pending.len() as u64));
            frame(key, value, &mut self.pending);
            if self.pending.len() >= PENDING_BYTES {
                self.write_out(core::mem::take(&mut added))?;
            }
        }
        self.write_out(added)?;
        if self.length >= self.segment_bytes {
            self.seal()?;
        }
        self.failed = false;
        Ok(())
    }

    fn write_out(&mut self, added: Vec<(RecordKey, u64)>) -> Result<(), StoreError> {
        let mut segments = self.segments.write();
        let Some(segment) = segments.last_mut() else { return Ok(()) };
        let written = segment.medium.write_at(self.length, &self.pending);
        written.map_err(|error| StoreError::io(&segment.name, "write", error))?;
        self.length += self.pending.len() as u64;
        segment.end = self.length;
        self.pending.clear();
        if let Index::Open(index) = &mut segment.index {
            index.extend(added);
        }
        Ok(())
    }

    /// Makes everything appended durable.
    pub fn sync(&self) -> Result<(), StoreError> {
        let segments = self.segments.read();
        match segments.last() {
            Some(segment) => segment.medium.sync().map_err(segment.io("sync")),
            None => Ok(()),
        }
    }

    /// Seals the open segment before it is full, if it still has this number and has records. The removal of its
    /// records then does not wait for later ones.
    pub fn seal_early(&mut self, number: u32) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Failed { file: self.shown_name() });
        }
        if number != self.number || self.length <= MAGIC.len() as u64 {
            return Ok(());
        }
        self.failed = true;
        self.seal()?;
        self.failed = false;
        Ok(())
    }

    /// Closes the open segment with its index and begins the next.
    fn seal(&mut self) -> Result<(), StoreError> {
        let mut segments = self.segments.write();
        let Some(segment) = segments.last_mut() else { return Ok(()) };
        let Index::Open(index) = &segment.index else { return Ok(()) };
        let (count, footer) = (index.len() as u64, footer(index));
        segment.medium.write_at(self.length, &footer).map_err(segment.io("seal"))?;
        segment.medium.sync().map_err(segment.io("sync"))?;
        segment.index = Index::Sealed { begins: self.length, count, checked: OnceLock::new() };
        self.number += 1;
        segments.push(open_last(self.disk.as_ref(), self.number, 0)?);
        self.length = MAGIC.len() as u64;
        Ok(())
    }
}

/// Appends an encoded record to `out`.
pub(crate) fn frame(key: RecordKey, value: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(value.len()).unwrap_or(u32::MAX).to_le_bytes();
    let key = key.to_bytes();
    let checksum = crc32c::crc32c_append(crc32c::crc32c_append(crc32c::crc32c(&length), &key), value);
    out.extend_from_slice(&length);
    out.extend_from_slice(&checksum.to_le_bytes());
    out.extend_from_slice(&key);
    out.extend_from_slice(value);
}

/// The index that follows the records of a sealed segment.
pub(crate) fn footer(index: &BTreeMap<RecordKey, u64>) -> Vec<u8> {
    let mut footer = Vec::new();
    for (key, offset) in index {
        footer.extend_from_slice(&key.to_bytes());
        footer.extend_from_slice(&offset.to_le_bytes());
    }
    let (count, checksum) = (index.len() as u64, crc32c::crc32c(&footer));
    footer.extend_from_slice(&count.to_le_bytes());
    footer.extend_from_slice(&checksum.to_le_bytes());
    footer.extend_from_slice(FOOTER_MAGIC);
    footer
}

pub(crate) fn open_sealed(disk: &dyn Disk, number: u32, names: &[String]) -> Result<Segment, StoreError> {
    let file = name(number);
    let name = disk.shown(&file);
    if !names.contains(&file) {
        return Err(StoreError::damaged(&name, "the whole file", "it is missing"));
    }
    let medium = disk.open(&file).map_err(|error| StoreError::io(&name, "open", error))?;
    let length = medium.length().map_err(|error| StoreError::io(&name, "measure", error))?;
    let damaged =
        |what| StoreError::damaged(&name, format!("byte {}", length.saturating_sub(TRAILER_BYTES)), what);
    let mut trailer = [0; TRAILER_BYTES as usize];
    let at = length.checked_sub(TRAILER_BYTES).ok_or_else(|| damaged("it is cut short"))?;
    medium.read_at(at, &mut trailer).map_err(|_| damaged("it is cut short"))?;
    let (count, rest) = trailer.split_first_chunk::<8>().ok_or_else(|| damaged("it is cut short"))?;
    let count = u64::from_le_bytes(*count);
    let begins = count.checked_mul(INDEX_ENTRY_BYTES).and_then(|size| at.checked_sub(size));
    match begins {
        Some(begins) if rest.ends_with(FOOTER_MAGIC) => {
            check_magic(&name, medium.as_ref())?;
            let index = Index::Sealed { begins, count, checked: OnceLock::new() };
            Ok(Segment { number, name, medium, end: begins, index })
        }
        _ => Err(damaged("its trailer is invalid")),
    }
}

impl HistoryCollector {
    /// Checks the file of a segment as the next start would, and its index. Reading the records checks those.
    pub fn check_file(&self, number: u32) -> Result<(), StoreError> {
        let segments = self.reader.segments.read();
        let Some(segment) = segments.iter().find(|segment| segment.number == number) else { return Ok(()) };
        let names = self.disk.list().map_err(segment.io("list"))?;
        if !segment.is_sealed() {
            let exists = names.contains(&name(number));
            return exists.then_some(()).ok_or_else(|| segment.damaged(0, "it is missing"));
        }
        let reopened = open_sealed(self.disk.as_ref(), number, &names)?;
        match reopened.index {
            Index::Sealed { begins, count, .. } => reopened.check_index(begins, count).map(drop),
            Index::Open(_) => Ok(()),
        }
    }
}

fn check_magic(name: &str, medium: &dyn DiskFile) -> Result<(), StoreError> {
    let mut magic = [0; 8];
    let read = medium.read_at(0, &mut magic);
    if read.is_err() || &magic != MAGIC {
        return Err(StoreError::damaged(name, "byte 0", "it is not a history file, or has another version"));
    }
    Ok(())
}

fn open_last(disk: &dyn Disk, number: u32, length: u64) -> Result<Segment, StoreError> {
    let file = name(number);
    let name = disk.shown(&file);
    let medium = disk.open(&file).map_err(|error| StoreError::io(&name, "open", error))?;
    let present = medium.length().map_err(|error| StoreError::io(&name, "measure", error))?;
    // A segment without records is written again, so the length that survived a power cut does not matter.
    if present < length && length > MAGIC.len() as u64 {
        return Err(StoreError::damaged(
            &name,
            format!("byte {present}"),
            "it is shorter than at the checkpoint",
        ));
    }
    if length <= MAGIC.len() as u64 {
        medium.set_len(0).map_err(|error| StoreError::io(&name, "cut", error))?;
        medium.write_at(0, MAGIC).map_err(|error| StoreError::io(&name, "write", error))?;
    } else {
        check_magic(&name, medium.as_ref())?;
        medium.set_len(length).map_err(|error| StoreError::io(&name, "cut", error))?;
    }
    let end = length.max(MAGIC.len() as u64);
    let mut segment = Segment { number, name, medium, end, index: Index::Open(BTreeMap::new()) };
    let (mut at, mut index) = (MAGIC.len() as u64, BTreeMap::new());
    let mut block = Block::default();
    while at < length {
        let (key, value) = segment.record(at, &mut block)?;
        index.insert(key, at);
        at += (HEADER_BYTES + value.len()) as u64;
    }
    segment.index = Index::Open(index);
    Ok(segment)
}
