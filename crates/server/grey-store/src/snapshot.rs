//! A snapshot: a server's content as one stream of bytes. It has the state as of one entry, the history and the tree up
//! to that entry, and content that their owner adds. A digest at the end reveals a truncated or changed snapshot.
//!
//! Each part has a kind (1 byte), a length and a checksum (4 bytes each, little-endian), and then its content.

use std::io::{Read, Write};
use std::sync::Arc;

use grey_proof::{Digest, StreamDigest};
use grey_replica::{RaftSnapshot, StateRows};
use serde::{Deserialize, Serialize};

use crate::checkpoint::{
    AuditPosition, CheckpointStore, FrozenRows, MembershipFact, SideFacts, SidePosition,
};
use crate::collector::HistoryCollector;
use crate::history::RecordKey;
use crate::storage::{HistoryStorage, StorageOptions};
use crate::tree::TreeFile;
use grey_disk::Disk;
use grey_disk::StoreError;

const MAGIC: &[u8; 8] = b"GREYSNP1";
const WHAT: &str = "the snapshot";
/// The largest part, in bytes: a record of history with its key.
const MAX_PART_BYTES: usize = 65 * 1024 * 1024;
/// How much of history is read at once, in bytes.
const READ_BYTES: usize = 1024 * 1024;
/// Number of hashes in one part.
const HASHES_A_PART: u64 = 8_192;
/// Number of records to append at once.
const MAX_RECORDS: usize = 1_024;

/// The position of a snapshot in the log, and the size of its tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFacts {
    /// Index of the last entry in it.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The membership at that entry.
    pub(crate) membership: MembershipFact,
    /// How many hashes the tree has.
    pub tree_hashes: u64,
    /// Runs of hashes that the tree does not have: first and the one after the last.
    pub tree_absent: Vec<(u64, u64)>,
}

/// One part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotPart {
    /// The header from the snapshot's owner; the first part.
    Header(Vec<u8>),
    /// The snapshot's facts; before everything that follows.
    Facts(SnapshotFacts),
    /// A row of the state: key and content.
    Row(Vec<u8>, Vec<u8>),
    /// A record of history.
    Record(RecordKey, Vec<u8>),
    /// Hashes of the tree, 32 bytes each.
    Hashes(Vec<u8>),
    /// Start of the owner's content, with its digest.
    Content(Digest),
    /// The next piece of that content.
    Piece(Vec<u8>),
}

const HEADER: u8 = 1;
const FACTS: u8 = 2;
const ROW: u8 = 3;
const RECORD: u8 = 4;
const HASHES: u8 = 5;
const CONTENT: u8 = 6;
const PIECE: u8 = 7;
const END: u8 = 8;

/// A server's content as of its last checkpoint. Later writes do not change it.
#[derive(Debug)]
pub struct Frozen {
    pub(crate) rows: FrozenRows,
    pub(crate) history: HistoryCollector,
    pub(crate) audit: HistoryCollector,
    pub(crate) tree: TreeFile,
    /// No segment is rewritten while this exists, because the checkpoint has positions in them.
    pub(crate) _positions: Arc<()>,
}

impl Frozen {
    pub fn facts(&self) -> SnapshotFacts {
        let ((index, term, membership), (side, tree_absent)) = (self.rows.place(), self.rows.side());
        let (membership, mut tree_absent) = (membership.clone(), tree_absent.to_vec());
        if self.rows.gap() > 0 && tree_absent.is_empty() {
            // Jobs that ended without a report leave records and no hashes. An empty run marks this gap.
            tree_absent.push((side.tree_hashes, side.tree_hashes));
        }
        SnapshotFacts { index, term, membership, tree_hashes: side.tree_hashes, tree_absent }
    }

    /// Reads the rows of the state, in the order of their keys.
    ///
    /// # Errors
    /// When a row cannot be read, or `each` fails.
    pub fn each_row(
        &self,
        each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.rows.each_after(&[], each)
    }

    /// How many rows the state has.
    pub fn row_count(&self) -> u64 {
        self.rows.count()
    }
}

/// Writes a snapshot.
#[derive(Debug)]
pub struct SnapshotWriter<W> {
    out: W,
    digest: StreamDigest,
}

fn unwritable(error: std::io::Error) -> StoreError {
    StoreError::io(WHAT, "write", error)
}

impl<W: Write> SnapshotWriter<W> {
    /// Begins with the owner's header.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn begin(out: W, header: &[u8]) -> Result<SnapshotWriter<W>, StoreError> {
        let mut writer = SnapshotWriter { out, digest: StreamDigest::new() };
        writer.bytes(MAGIC)?;
        writer.part(HEADER, &[header])?;
        Ok(writer)
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.digest.update(bytes);
        self.out.write_all(bytes).map_err(unwritable)
    }

    fn part(&mut self, kind: u8, pieces: &[&[u8]]) -> Result<(), StoreError> {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        let checksum =
            pieces.iter().fold(crc32c::crc32c(&[kind]), |sum, piece| crc32c::crc32c_append(sum, piece));
        self.bytes(&[kind])?;
        self.bytes(&length.to_le_bytes())?;
        self.bytes(&checksum.to_le_bytes())?;
        pieces.iter().try_for_each(|piece| self.bytes(piece))
    }

    /// Writes a server's content, and calls `record` for each record of history.
    ///
    /// # Errors
    /// When it cannot be read or written, or `record` fails.
    pub fn frozen(
        &mut self,
        frozen: &Frozen,
        record: impl FnMut(RecordKey, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.state(frozen, &[])?;
        self.past(frozen, record)
    }

    /// Writes the facts, the history and the tree of a server's content, without the state.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn history(&mut self, frozen: &Frozen) -> Result<(), StoreError> {
        self.facts(&frozen.facts())?;
        self.past(frozen, |_, _| Ok(()))
    }

    fn past(
        &mut self,
        frozen: &Frozen,
        mut record: impl FnMut(RecordKey, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let (SidePosition { history_segment, history_bytes, .. }, _) = frozen.rows.side();
        self.records(&frozen.history, (history_segment, history_bytes), &mut record)?;
        let AuditPosition { segment, bytes } = frozen.rows.audit();
        self.records(&frozen.audit, (segment, bytes), &mut record)?;
        let (mut at, tree_hashes) = (0, frozen.facts().tree_hashes);
        while at < tree_hashes {
            let count = HASHES_A_PART.min(tree_hashes - at);
            self.part(HASHES, &[&frozen.tree.raw(at, count)?])?;
            at += count;
        }
        Ok(())
    }

    /// Writes the records before a position: a segment, and bytes in it.
    fn records(
        &mut self,
        history: &HistoryCollector,
        (last, last_bytes): (u32, u64),
        record: &mut impl FnMut(RecordKey, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for segment in history.segments() {
            let until = match segment.number.cmp(&last) {
                core::cmp::Ordering::Less => u64::MAX,
                core::cmp::Ordering::Equal => last_bytes,
                core::cmp::Ordering::Greater => break,
            };
            let mut from = Some(0);
            while let Some(place) = from {
                let batch = history.records_until(segment.number, place, READ_BYTES, until)?;
                for (key, value) in &batch.records {
                    record(*key, value)?;
                    self.part(RECORD, &[&key.to_bytes(), value])?;
                }
                from = batch.next;
            }
        }
        Ok(())
    }

    /// Writes the facts of a server's content, and the rows of its state after a key.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn state(&mut self, frozen: &Frozen, after: &[u8]) -> Result<(), StoreError> {
        self.facts(&frozen.facts())?;
        self.rows(frozen, after)
    }

    fn facts(&mut self, facts: &SnapshotFacts) -> Result<(), StoreError> {
        // Serialising to memory fails only for types without a known length, of which there are none here.
        self.part(FACTS, &[&postcard::to_vec(facts).unwrap_or_default()])
    }

    fn rows(&mut self, frozen: &Frozen, after: &[u8]) -> Result<(), StoreError> {
        frozen.rows.each_after(after, |key, value| {
            let length = u32::try_from(key.len()).unwrap_or(u32::MAX).to_le_bytes();
            self.part(ROW, &[&length, key, value])
        })
    }

    /// Begins an owner's content, which follows in pieces.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn content(&mut self, digest: &Digest) -> Result<(), StoreError> {
        self.part(CONTENT, &[&digest.0])
    }

    /// Writes the next piece of the last content.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn piece(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.part(PIECE, &[bytes])
    }

    /// Ends the snapshot. It is invalid without this end.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn end(self) -> Result<W, StoreError> {
        let SnapshotWriter { mut out, digest } = self;
        let (_, digest) = digest.finish();
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&[END]), &digest.0);
        let mut bytes = vec![END];
        bytes.extend_from_slice(&32u32.to_le_bytes());
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.extend_from_slice(&digest.0);
        out.write_all(&bytes).and_then(|()| out.flush()).map_err(unwritable)?;
        Ok(out)
    }
}

/// Reads a snapshot.
#[derive(Debug)]
pub struct SnapshotReader<R> {
    input: R,
    digest: StreamDigest,
    read_bytes: u64,
    ended: bool,
    passes_damaged_pieces: bool,
    has_damaged_piece: bool,
}

impl<R: Read> SnapshotReader<R> {
    /// Begins to read.
    ///
    /// # Errors
    /// When it is no snapshot of this version.
    pub fn begin(input: R) -> Result<SnapshotReader<R>, StoreError> {
        let mut reader = SnapshotReader {
            input,
            digest: StreamDigest::new(),
            read_bytes: 0,
            ended: false,
            passes_damaged_pieces: false,
            has_damaged_piece: false,
        };
        let mut magic = [0; 8];
        reader.fill(&mut magic)?;
        if magic != *MAGIC {
            return Err(reader.damaged("it is not a snapshot of this version"));
        }
        reader.digest.update(&magic);
        Ok(reader)
    }

    /// Returns a damaged piece of content as it is, for an owner that compares each content with its digest.
    #[must_use]
    pub fn passing_damaged_pieces(self) -> SnapshotReader<R> {
        SnapshotReader { passes_damaged_pieces: true, ..self }
    }

    fn damaged(&self, what: &str) -> StoreError {
        StoreError::damaged(WHAT, format!("byte {}", self.read_bytes), what)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), StoreError> {
        match self.input.read_exact(bytes) {
            Ok(()) => {
                self.read_bytes += bytes.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                Err(self.damaged("it is cut short"))
            }
            Err(error) => Err(StoreError::io(WHAT, "read", error)),
        }
    }

    /// The next part; `None` after the last one, if the digest of the whole snapshot is right.
    ///
    /// # Errors
    /// When it is damaged or cut short.
    pub fn next_part(&mut self) -> Result<Option<SnapshotPart>, StoreError> {
        if self.ended {
            return Ok(None);
        }
        let mut head = [0; 9];
        self.fill(&mut head)?;
        let [kind, l0, l1, l2, l3, c0, c1, c2, c3] = head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        if length > MAX_PART_BYTES {
            return Err(self.damaged("a part's length is impossible"));
        }
        let mut body = vec![0; length];
        self.fill(&mut body)?;
        if crc32c::crc32c_append(crc32c::crc32c(&[kind]), &body) != u32::from_le_bytes([c0, c1, c2, c3]) {
            if kind != PIECE || !self.passes_damaged_pieces {
                return Err(self.damaged("a part's checksum does not match"));
            }
            self.has_damaged_piece = true;
        }
        if kind == END {
            let digest = core::mem::replace(&mut self.digest, StreamDigest::new()).finish().1;
            // A damaged piece changes the digest of the whole. All other parts have passed their own checksums.
            if body != digest.0 && !self.has_damaged_piece {
                return Err(self.damaged("its digest does not match"));
            }
            self.ended = true;
            return Ok(None);
        }
        self.digest.update(&head);
        self.digest.update(&body);
        self.decode(kind, body).map(Some)
    }

    fn decode(&self, kind: u8, body: Vec<u8>) -> Result<SnapshotPart, StoreError> {
        let wrong = || self.damaged("a part does not decode");
        Ok(match kind {
            HEADER => SnapshotPart::Header(body),
            FACTS => SnapshotPart::Facts(postcard::from_bytes(&body).map_err(|_| wrong())?),
            ROW => {
                let (length, rest) = body.split_first_chunk::<4>().ok_or_else(wrong)?;
                let length = u32::from_le_bytes(*length) as usize;
                let (key, value) = rest.split_at_checked(length).ok_or_else(wrong)?;
                SnapshotPart::Row(key.to_vec(), value.to_vec())
            }
            RECORD => {
                let (key, value) = RecordKey::split(&body).ok_or_else(wrong)?;
                SnapshotPart::Record(key, value.to_vec())
            }
            HASHES if body.len().is_multiple_of(32) => SnapshotPart::Hashes(body),
            CONTENT => SnapshotPart::Content(Digest(body.as_slice().try_into().map_err(|_| wrong())?)),
            PIECE => SnapshotPart::Piece(body),
            _ => return Err(wrong()),
        })
    }
}

/// Restores a snapshot into an empty directory. It takes effect with [`Restoring::finish`].
#[derive(Debug)]
pub struct Restoring {
    side: HistoryStorage,
    facts: SnapshotFacts,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    records: Vec<(RecordKey, Vec<u8>)>,
}

impl Restoring {
    /// Begins on a disk without a state.
    ///
    /// # Errors
    /// When there is a state, or the disk fails.
    pub fn begin(
        disk: &Arc<dyn Disk>,
        options: &StorageOptions,
        facts: SnapshotFacts,
    ) -> Result<Restoring, StoreError> {
        let (checkpoint, found) = CheckpointStore::open(disk)?;
        if found.is_some() {
            let what = "the directory already has a state";
            return Err(StoreError::damaged(crate::checkpoint::STATE_FILE, "its metadata", what));
        }
        let side = HistoryStorage::open(disk, checkpoint, SideFacts::default(), options)?;
        Ok(Restoring { side, facts, rows: Vec::new(), records: Vec::new() })
    }

    /// Restores a part. Returns `false` for a part of the owner.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn take(&mut self, part: &SnapshotPart) -> Result<bool, StoreError> {
        match part {
            SnapshotPart::Row(key, value) => self.rows.push((key.clone(), value.clone())),
            SnapshotPart::Record(key, value) => {
                self.records.push((*key, value.clone()));
                if self.records.len() >= MAX_RECORDS {
                    self.append()?;
                }
            }
            SnapshotPart::Hashes(bytes) => {
                let hashes = bytes.as_chunks::<32>().0.iter().copied().map(Digest);
                self.side.tree.append(&hashes.collect::<Vec<Digest>>())?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn append(&mut self) -> Result<(), StoreError> {
        self.side.append(self.records.iter().map(|(key, value)| (*key, value.as_slice())))?;
        self.records.clear();
        Ok(())
    }

    /// The rows so far.
    pub fn rows(&self) -> &[(Vec<u8>, Vec<u8>)] {
        &self.rows
    }

    /// Completes the restored content; durable when this returns.
    ///
    /// # Errors
    /// When the snapshot was not whole, or the disk fails.
    pub fn finish(mut self) -> Result<(), StoreError> {
        self.append()?;
        let SnapshotFacts { index, term, membership, tree_hashes, tree_absent } = self.facts;
        if self.side.tree.hashes() != tree_hashes {
            let what = format!("there are {} hashes of {tree_hashes}", self.side.tree.hashes());
            return Err(StoreError::damaged(WHAT, "its hashes", what));
        }
        let (membership, rows) = (membership.into(), StateRows::Carried(self.rows));
        let raft_snapshot = RaftSnapshot { index, term, membership, rows, tree_hashes };
        self.side.take_over(&raft_snapshot, tree_absent)
    }
}
