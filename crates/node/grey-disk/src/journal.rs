//! A small durable map from numbers to bytes: the worker's outbox. A change costs one append and one sync.
//!
//! Each change begins with the file's mark, which is random and chosen when the file is created. A broken change is
//! damaged if another change follows it. Otherwise it was cut short. Changes contain the output of tasks: without the
//! mark, a task could write bytes that look like a change.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile};
use crate::error::StoreError;

/// The name of the journal on its disk.
pub const JOURNAL_FILE: &str = "outbox.journal";
const NEW_FILE: &str = "outbox.journal.new";
const MAGIC: &[u8; 8] = b"GREYJNL2";
/// Bytes to allocate ahead, so that most syncs change neither the file's length nor its blocks.
const STEP_BYTES: usize = 256 * 1024;
/// The file is rewritten when it has more garbage than this, and more garbage than live content.
const GARBAGE_BYTES: u64 = 4 * 1024 * 1024;
/// Bytes of the file's mark.
const MARK_BYTES: usize = 8;
/// Mark, length and checksum before a change.
const HEADER_BYTES: usize = MARK_BYTES + 8;
/// The largest change, in bytes.
const MAX_CHANGE_BYTES: usize = 64 * 1024 * 1024;

/// One change: entries to put, or to remove if they have no value.
type Change = Vec<(u64, Option<Vec<u8>>)>;

/// The outbox of one worker.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    medium: Arc<dyn DiskFile>,
    mark: [u8; MARK_BYTES],
    entries: BTreeMap<u64, Vec<u8>>,
    end: u64,
    room: u64,
    live_bytes: u64,
    /// Whether the file has values that were removed or replaced.
    has_garbage: bool,
    /// The change that failed because the disk was full.
    waiting: Option<Change>,
    failed: bool,
}

fn io(action: &'static str) -> impl FnOnce(std::io::Error) -> StoreError {
    move |error| StoreError::io(JOURNAL_FILE, action, error)
}

fn checksum(length: [u8; 4], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length), body)
}

/// Encodes one change. One checksum covers it, so it is either complete or absent.
fn frame(mark: [u8; MARK_BYTES], change: &Change) -> Result<Vec<u8>, StoreError> {
    let body = postcard::to_vec(change).unwrap_or_default();
    let length = u32::try_from(body.len()).ok().filter(|length| *length as usize <= MAX_CHANGE_BYTES);
    let length = length
        .ok_or_else(|| StoreError::damaged(JOURNAL_FILE, "a new change", "it is too large to be written"))?
        .to_le_bytes();
    let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
    bytes.extend_from_slice(&mark);
    bytes.extend_from_slice(&length);
    bytes.extend_from_slice(&checksum(length, &body).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

/// The change at the beginning of `bytes` and its total length; `None` if there is no complete change.
fn parse(mark: [u8; MARK_BYTES], bytes: &[u8]) -> Option<(Change, usize)> {
    let rest = bytes.strip_prefix(&mark)?;
    let (length, rest) = rest.split_first_chunk::<4>()?;
    let (stored, rest) = rest.split_first_chunk::<4>()?;
    let size = u32::from_le_bytes(*length) as usize;
    if size == 0 {
        return None;
    }
    let body = rest.get(..size)?;
    if checksum(*length, body) != u32::from_le_bytes(*stored) {
        return None;
    }
    Some((postcard::from_bytes(body).ok()?, HEADER_BYTES + size))
}

impl Journal {
    /// Opens the outbox. A last change that a power cut interrupted is cut off: it was never acknowledged. A damaged
    /// change before others is an error.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Journal, StoreError> {
        let medium = disk.open(JOURNAL_FILE).map_err(io("open"))?;
        let length = medium.length().map_err(io("measure"))?;
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        medium.read_at(0, &mut bytes).map_err(io("read"))?;
        let entries = BTreeMap::new();
        let (mark, end) = ([0; MARK_BYTES], (MAGIC.len() + MARK_BYTES) as u64);
        let mut journal = Journal {
            disk,
            medium,
            mark,
            entries,
            end,
            room: length,
            live_bytes: 0,
            has_garbage: false,
            waiting: None,
            failed: false,
        };
        if bytes.iter().all(|byte| *byte == 0) {
            getrandom::fill(&mut journal.mark)
                .map_err(|error| io("mark")(std::io::Error::other(error.to_string())))?;
            journal.medium.write_at(0, &journal.header()).map_err(io("write"))?;
            journal.medium.sync().map_err(io("sync"))?;
            journal.room = journal.room.max(end);
            return Ok(journal);
        }
        match bytes.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk()) {
            Some((mark, changes)) if *mark != [0; MARK_BYTES] => {
                journal.mark = *mark;
                journal.replay(changes)?;
                Ok(journal)
            }
            _ => {
                let what = "it is not an outbox, or has another version";
                Err(StoreError::damaged(JOURNAL_FILE, "byte 0", what))
            }
        }
    }

    fn header(&self) -> Vec<u8> {
        [MAGIC.as_slice(), &self.mark].concat()
    }

    fn replay(&mut self, changes: &[u8]) -> Result<(), StoreError> {
        let mut rest = changes;
        while let Some((change, length)) = parse(self.mark, rest) {
            self.note(change);
            rest = rest.get(length..).unwrap_or_default();
        }
        self.end += (changes.len() - rest.len()) as u64;
        let used = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        // A change is synced before the next one is written, so a complete change after a broken one means damage.
        let mut marks = rest.windows(MARK_BYTES).take(used).enumerate().skip(1);
        let followed = marks.any(|(at, window)| {
            window == self.mark && rest.get(at..).and_then(|after| parse(self.mark, after)).is_some()
        });
        if followed {
            let place = format!("byte {}", self.end);
            return Err(StoreError::damaged(JOURNAL_FILE, place, "a change's checksum does not match"));
        }
        if used > 0 {
            self.medium.write_at(self.end, &vec![0; used]).map_err(io("clear"))?;
            self.medium.sync().map_err(io("sync"))?;
        }
        Ok(())
    }

    fn note(&mut self, change: Change) {
        for (key, value) in change {
            let old = match value {
                Some(value) => {
                    self.live_bytes += value.len() as u64;
                    self.entries.insert(key, value)
                }
                None => self.entries.remove(&key),
            };
            self.has_garbage |= old.is_some();
            self.live_bytes -= old.map_or(0, |old| old.len() as u64);
        }
    }

    pub fn entries(&self) -> &BTreeMap<u64, Vec<u8>> {
        &self.entries
    }

    /// Retries the change that failed because the disk was full. Returns whether everything is durable.
    ///
    /// # Errors
    /// As [`Journal::change`], except [`StoreError::Full`].
    pub fn try_again(&mut self) -> Result<bool, StoreError> {
        let Some(change) = self.waiting.take() else { return Ok(true) };
        match self.change(change) {
            Err(StoreError::Full { .. }) if self.waiting.is_some() => Ok(false),
            changed => changed.map(|()| true),
        }
    }

    /// Puts entries, or removes them if they have no value. The whole change is durable when this returns.
    ///
    /// # Errors
    /// [`StoreError::Full`] when the disk is full: [`Journal::try_again`] retries the change. After any other error the
    /// journal accepts no more changes, and the node must end.
    pub fn change(&mut self, change: Vec<(u64, Option<Vec<u8>>)>) -> Result<(), StoreError> {
        if self.failed || self.waiting.is_some() {
            return Err(StoreError::Failed { file: JOURNAL_FILE.to_owned() });
        }
        if change.is_empty() {
            return Ok(());
        }
        let mut bytes = frame(self.mark, &change)?;
        self.failed = true;
        let end = self.end + bytes.len() as u64;
        let grows = end > self.room;
        if grows {
            bytes.resize(bytes.len() + STEP_BYTES, 0);
        }
        match self.medium.write_at(self.end, &bytes).map_err(io("write")) {
            // A retry overwrites the written part. Without a retry, the next start cuts it off, because it was never
            // acknowledged.
            Err(error @ StoreError::Full { .. }) => {
                (self.failed, self.waiting) = (false, Some(change));
                return Err(error);
            }
            written => written?,
        }
        if grows {
            self.room = self.end + bytes.len() as u64;
        }
        self.medium.sync().map_err(io("sync"))?;
        self.end = end;
        self.note(change);
        let garbage = self.end.saturating_sub(self.live_bytes);
        self.failed = false;
        if garbage > GARBAGE_BYTES && garbage > self.live_bytes { self.compact() } else { Ok(()) }
    }

    /// Removes the values of removed entries from the file. They have the output of tasks, which users can delete.
    ///
    /// # Errors
    /// As [`Journal::change`], except [`StoreError::Full`].
    pub fn compact(&mut self) -> Result<(), StoreError> {
        if self.failed || !self.has_garbage {
            return Ok(());
        }
        self.failed = true;
        match self.write_anew() {
            // Without room for a new file, the old one stays.
            Err(StoreError::Full { .. }) => self.disk.remove(NEW_FILE).map_err(io("remove"))?,
            written => written?,
        }
        self.failed = false;
        Ok(())
    }

    fn write_anew(&mut self) -> Result<(), StoreError> {
        let mut bytes = self.header();
        for (key, value) in &self.entries {
            bytes.extend(frame(self.mark, &vec![(*key, Some(value.clone()))])?);
        }
        let end = bytes.len() as u64;
        // The next results must fit, also if the disk is full by then.
        bytes.resize(bytes.len() + STEP_BYTES, 0);
        let medium = self.disk.open(NEW_FILE).map_err(io("create"))?;
        medium.set_len(0).map_err(io("cut"))?;
        medium.write_at(0, &bytes).map_err(io("write"))?;
        medium.sync().map_err(io("sync"))?;
        self.disk.replace(NEW_FILE, JOURNAL_FILE).map_err(io("replace"))?;
        self.medium = medium;
        (self.end, self.room, self.has_garbage) = (end, bytes.len() as u64, false);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::io;

    use super::*;

    /// A disk of one file with limited room.
    #[derive(Debug)]
    struct Small {
        bytes: Mutex<Vec<u8>>,
        room: Mutex<usize>,
    }

    #[derive(Debug, Clone)]
    struct Shared(Arc<Small>);

    impl DiskFile for Shared {
        fn length(&self) -> io::Result<u64> {
            Ok(self.0.bytes.lock().len() as u64)
        }

        fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            let offset = usize::try_from(offset).unwrap();
            out.copy_from_slice(&self.0.bytes.lock()[offset..offset + out.len()]);
            Ok(())
        }

        fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            let (mut bytes, room) = (self.0.bytes.lock(), *self.0.room.lock());
            let offset = usize::try_from(offset).unwrap();
            let end = (offset + data.len()).min(room);
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            // Like a real disk, it writes as much as it has room for.
            let taken = end.saturating_sub(offset);
            bytes[offset..offset + taken].copy_from_slice(&data[..taken]);
            if taken < data.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        }

        fn set_len(&self, length: u64) -> io::Result<()> {
            self.0.bytes.lock().resize(usize::try_from(length).unwrap(), 0);
            Ok(())
        }

        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Disk for Shared {
        fn open(&self, _name: &str) -> io::Result<Arc<dyn DiskFile>> {
            Ok(Arc::new(self.clone()))
        }

        fn list(&self) -> io::Result<Vec<String>> {
            Ok(Vec::new())
        }

        fn remove(&self, _name: &str) -> io::Result<()> {
            Ok(())
        }

        fn replace(&self, _from: &str, _to: &str) -> io::Result<()> {
            Ok(())
        }

        fn sync_names(&self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn compact_removes_removed_values_from_the_file() {
        let disk = Shared(Arc::new(Small { bytes: Mutex::default(), room: Mutex::new(usize::MAX) }));
        let has = |text: &[u8]| disk.0.bytes.lock().windows(text.len()).any(|part| part == text);
        let mut journal = Journal::open(Arc::new(disk.clone())).unwrap();
        journal.change(vec![(1, Some(b"password".to_vec())), (2, Some(b"kept".to_vec()))]).unwrap();
        journal.change(vec![(1, None)]).unwrap();
        let mut journal = Journal::open(Arc::new(disk.clone())).unwrap();
        assert!(has(b"password"));
        journal.compact().unwrap();
        assert!(!has(b"password") && has(b"kept"));
        journal.change(vec![(3, Some(b"later".to_vec()))]).unwrap();
        assert!(Journal::open(Arc::new(disk.clone())).unwrap().entries().keys().eq(&[2, 3]));
    }

    #[test]
    fn journal_change_on_full_disk_is_retried_when_space_is_free() {
        let small = Small { bytes: Mutex::default(), room: Mutex::new(2 * STEP_BYTES) };
        let disk = Shared(Arc::new(small));
        let mut journal = Journal::open(Arc::new(disk.clone())).unwrap();
        journal.change(vec![(1, Some(b"first".to_vec()))]).unwrap();
        // When: the next change does not fit.
        let large = vec![7; 2 * STEP_BYTES];
        let refused = journal.change(vec![(2, Some(large.clone()))]);
        assert!(matches!(refused, Err(StoreError::Full { .. })), "{refused:?}");
        assert!(!journal.try_again().unwrap());
        // Then: the next process finds the earlier change, and a retry succeeds when there is room.
        let next = Journal::open(Arc::new(Shared(Arc::new(Small {
            bytes: Mutex::new(disk.0.bytes.lock().clone()),
            room: Mutex::new(usize::MAX),
        }))));
        assert_eq!(next.unwrap().entries().keys().copied().collect::<Vec<_>>(), [1]);
        *disk.0.room.lock() = usize::MAX;
        assert!(journal.try_again().unwrap());
        journal.change(vec![(1, None)]).unwrap();
        let again = Journal::open(Arc::new(disk)).unwrap();
        assert_eq!(again.entries(), &BTreeMap::from([(2, large)]));
    }
}
