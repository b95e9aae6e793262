//! Snapshot transfers between simulated servers. They use the real stream, in pieces that the network may lose.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_disk::{Disk, StoreError};
use grey_replica::FetchedSnapshot;
use grey_store::{Frozen, HistoryStorage, Incoming, SnapshotReader, SnapshotWriter};

use crate::message::Packet;
use crate::network::NodeIndex;

/// Time without a piece after which a transfer is interrupted, in milliseconds.
const QUIET_MS: u64 = 300;
/// Maximum number of attempts of a transfer. After that, the leader has to request it again.
const ATTEMPTS: u32 = 20;
/// Time for which the transfer of a snapshot can be resumed, in milliseconds. A real server has such a limit, too:
/// without it, a server with the rows of an outdated snapshot would never get a newer one.
const RESUME_TIMEOUT_MS: u64 = 20_000;

/// A request for another server's snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Number of the transfer, chosen by the receiver.
    pub transfer: u64,
    /// Index of the snapshot of which the receiver already has rows. `after` is the key of the last one.
    pub index: u64,
    pub after: Vec<u8>,
}

/// A piece of the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub transfer: u64,
    pub number: usize,
    /// Total number of pieces.
    pub count: usize,
    pub bytes: Vec<u8>,
}

/// Sends snapshots to other servers.
#[derive(Default)]
pub struct Source {
    frozen: Option<Frozen>,
    /// The age of `frozen`.
    frozen_ms: u64,
    /// The last applied index at the first request of each server. The checkpoint must include it, so that its
    /// membership has the server.
    asked_at: BTreeMap<NodeIndex, u64>,
}

impl Source {
    /// Advances the time.
    pub fn elapse(&mut self, elapsed_ms: u64) {
        self.frozen_ms += elapsed_ms;
        self.frozen.take_if(|_| self.frozen_ms >= RESUME_TIMEOUT_MS);
    }

    /// The stream for a server, in pieces; `None` until there is a checkpoint that is new enough.
    pub fn answer(
        &mut self,
        from: NodeIndex,
        wanted: &Wanted,
        side: &HistoryStorage,
        applied_index: u64,
        piece_bytes: usize,
    ) -> Result<Option<Vec<Packet>>, StoreError> {
        let resumes = |frozen: &Frozen| wanted.index > 0 && frozen.facts().index == wanted.index;
        let needed = *self.asked_at.entry(from).or_insert(applied_index);
        let frozen = match self.frozen.take().filter(resumes) {
            Some(frozen) => frozen,
            None => match side.freeze()?.filter(|frozen| frozen.facts().index >= needed) {
                Some(frozen) => {
                    self.frozen_ms = 0;
                    frozen
                }
                None => return Ok(None),
            },
        };
        self.asked_at.remove(&from);
        let after = if resumes(&frozen) { wanted.after.as_slice() } else { &[] };
        let mut writer = SnapshotWriter::begin(Vec::new(), &frozen.row_count().to_le_bytes())?;
        writer.state(&frozen, after)?;
        let stream = writer.end()?;
        self.frozen = Some(frozen);
        let pieces = stream.chunks(piece_bytes.max(1));
        let count = pieces.len();
        let piece = |(number, bytes): (usize, &[u8])| {
            Packet::Piece(Piece { transfer: wanted.transfer, number, count, bytes: bytes.to_vec() })
        };
        Ok(Some(pieces.enumerate().map(piece).collect()))
    }
}

/// A snapshot transfer to this server.
pub struct Arriving {
    from: NodeIndex,
    transfer: u64,
    pieces: BTreeMap<usize, Vec<u8>>,
    count: usize,
    quiet_ms: u64,
    attempts: u32,
}

/// The progress of a transfer.
pub enum Arrival {
    /// Wait for further pieces.
    Waits,
    /// Request the missing part.
    Ask(NodeIndex, Box<Packet>),
    /// The transfer ended. `None` means that it failed.
    Ended(Option<Box<FetchedSnapshot>>),
}

impl Arriving {
    /// Starts a transfer from a server. Returns it with the first request.
    pub fn begin(
        from: NodeIndex,
        transfer: u64,
        disk: &Arc<dyn Disk>,
    ) -> Result<(Arriving, Packet), StoreError> {
        let arriving =
            Arriving { from, transfer, pieces: BTreeMap::new(), count: 0, quiet_ms: 0, attempts: 0 };
        let asked = arriving.ask(disk)?;
        Ok((arriving, asked))
    }

    fn ask(&self, disk: &Arc<dyn Disk>) -> Result<Packet, StoreError> {
        let position = Incoming::open(disk)?.position();
        let transfer = self.transfer;
        Ok(Packet::Wanted(Wanted { transfer, index: position.index, after: position.after }))
    }

    /// Handles a piece.
    pub fn take(&mut self, piece: Piece, disk: &Arc<dyn Disk>) -> Result<Arrival, StoreError> {
        if piece.transfer != self.transfer {
            return Ok(Arrival::Waits);
        }
        (self.quiet_ms, self.count) = (0, piece.count);
        self.pieces.insert(piece.number, piece.bytes);
        if self.pieces.len() < self.count { Ok(Arrival::Waits) } else { self.receive(disk) }
    }

    /// Advances the time.
    pub fn elapse(&mut self, elapsed_ms: u64, disk: &Arc<dyn Disk>) -> Result<Arrival, StoreError> {
        self.quiet_ms += elapsed_ms;
        if self.quiet_ms < QUIET_MS { Ok(Arrival::Waits) } else { self.receive(disk) }
    }

    /// Passes all pieces before the first gap to the store, and requests the rest.
    fn receive(&mut self, disk: &Arc<dyn Disk>) -> Result<Arrival, StoreError> {
        let pieces = core::mem::take(&mut self.pieces);
        let whole = pieces.into_iter().enumerate().take_while(|(at, (number, _))| at == number);
        let stream: Vec<u8> = whole.flat_map(|(_, (_, bytes))| bytes).collect();
        if !stream.is_empty() {
            let received = SnapshotReader::begin(stream.as_slice())
                .and_then(|reader| Incoming::open(disk)?.receive(reader));
            match received {
                Ok(snapshot) => return Ok(Arrival::Ended(Some(Box::new(snapshot)))),
                // A truncated stream counts as damaged, and the transfer continues.
                Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.attempts += 1;
        if self.attempts >= ATTEMPTS {
            return Ok(Arrival::Ended(None));
        }
        self.transfer += 1;
        self.quiet_ms = 0;
        Ok(Arrival::Ask(self.from, Box::new(self.ask(disk)?)))
    }
}
