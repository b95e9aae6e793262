//! Takes snapshots of a server's data, and sends them in pieces.

use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::{Sender, SyncSender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use grey_api::{ErrorCode, Problem};
use grey_node::spawn::spawn_blocking;
use grey_store::{Frozen, SnapshotWriter};
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender as Channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::snapshot_replay::Replays;
use crate::messages::{HistoryRequest, Message};

/// The timeout for a checkpoint that has everything acknowledged before.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the server checks whether that checkpoint exists.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The size of a piece.
const PIECE_BYTES: usize = 256 * 1024;
/// Pieces that wait for a slow reader.
const PIECES_WAITING: usize = 4;
/// Snapshots that users take at once.
const MAX_SNAPSHOTS: usize = 4;
/// How long a snapshot is held after its transfer was interrupted, so that the transfer can resume.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

fn ending() -> Problem {
    Problem::new(ErrorCode::Unavailable, "the node is stopping")
}

/// Takes snapshots of this server's data.
#[derive(Clone)]
pub struct SnapshotSource {
    control: Sender<Message>,
    side: SyncSender<HistoryRequest>,
    gate: Arc<Semaphore>,
    interrupted: Arc<Mutex<Option<(Arc<Frozen>, Instant)>>>,
    pub(crate) replays: Arc<Replays>,
}

/// This server's data as of a checkpoint, with the permit to read it.
pub struct Taken {
    pub frozen: Arc<Frozen>,
    _permit: OwnedSemaphorePermit,
}

impl SnapshotSource {
    pub fn new(control: Sender<Message>, side: SyncSender<HistoryRequest>) -> SnapshotSource {
        SnapshotSource {
            control,
            side,
            gate: Arc::new(Semaphore::new(MAX_SNAPSHOTS)),
            interrupted: Arc::default(),
            replays: Arc::default(),
        }
    }

    /// A source with permits of its own for the other servers, so that paused downloads of users do not block them.
    pub fn for_servers(&self) -> SnapshotSource {
        SnapshotSource { gate: Arc::new(Semaphore::new(grey_core::limits::SERVERS)), ..self.clone() }
    }

    /// This server's data as of the last checkpoint; `None` before the first one.
    async fn last(&self) -> Result<Option<Frozen>, Problem> {
        let (reply, answer) = oneshot::channel();
        let side = self.side.clone();
        // This blocks while the queue of the side thread is full.
        let sent = spawn_blocking(move || side.send(HistoryRequest::Freeze(reply))).await;
        sent.map_err(|_| ending())?.map_err(|_| ending())?;
        let frozen = answer.await.map_err(|_| ending())?;
        frozen.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))
    }

    fn permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.gate.clone().try_acquire_owned().map_err(|_| {
            Problem::new(ErrorCode::Unavailable, "other snapshots are being taken").retry_after_ms(5_000)
        })
    }

    /// The snapshot of an interrupted transfer, if it is as of this entry and still held.
    pub fn resume(&self, index: u64) -> Result<Option<Taken>, Problem> {
        let held = self.interrupted.lock().clone();
        let held = held.map(|(frozen, _)| frozen).filter(|frozen| frozen.facts().index == index);
        held.map(|frozen| Ok(Taken { frozen, _permit: self.permit()? })).transpose()
    }

    /// Holds the snapshot of an interrupted transfer for `RESUME_TIMEOUT`.
    pub fn hold(&self, frozen: &Arc<Frozen>) {
        let slot = self.interrupted.clone();
        let held_at = Instant::now();
        *slot.lock() = Some((frozen.clone(), held_at));
        tokio::runtime::Handle::current().spawn(async move {
            tokio::time::sleep(RESUME_TIMEOUT).await;
            let mut slot = slot.lock();
            // A later interruption of the same snapshot has its own time.
            if slot.as_ref().is_some_and(|(_, at)| *at == held_at) {
                *slot = None;
            }
        });
    }

    /// This server's data as of a checkpoint that has everything up to an entry.
    pub async fn take(&self, index: u64) -> Result<Taken, Problem> {
        let permit = self.permit()?;
        let begun = Instant::now();
        loop {
            match self.last().await? {
                Some(frozen) if frozen.facts().index >= index => {
                    return Ok(Taken { frozen: Arc::new(frozen), _permit: permit });
                }
                _ if begun.elapsed() >= CHECKPOINT_TIMEOUT => {
                    let detail = format!("no checkpoint was written within {CHECKPOINT_TIMEOUT:?}");
                    return Err(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(5_000));
                }
                _ => {}
            }
            self.control.send(Message::Checkpoint).map_err(|_| ending())?;
            tokio::time::sleep(CHECKPOINT_POLL_INTERVAL).await;
        }
    }
}

/// Sends a snapshot in pieces. Its writer needs a thread that may block.
pub(crate) struct Pieces {
    sender: Channel<std::io::Result<Bytes>>,
    buffer: Vec<u8>,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        let piece = core::mem::replace(&mut self.buffer, Vec::with_capacity(PIECE_BYTES));
        self.sender.blocking_send(Ok(piece.into())).map_err(|_| std::io::ErrorKind::BrokenPipe.into())
    }
}

/// Writes a snapshot on a thread of its own. `write` gets the writer after the header, and finishes it. An error ends
/// the stream early, and a snapshot without its end is invalid.
pub(crate) fn stream(
    taken: Taken,
    header: Vec<u8>,
    write: impl FnOnce(&Arc<Frozen>, SnapshotWriter<Pieces>) -> Result<(), String> + Send + 'static,
) -> Receiver<std::io::Result<Bytes>> {
    let (sender, pieces) = tokio::sync::mpsc::channel(PIECES_WAITING);
    spawn_blocking(move || {
        // A closure that used only the field `frozen` would not capture the permit.
        let taken = taken;
        let out = Pieces { sender: sender.clone(), buffer: Vec::with_capacity(PIECE_BYTES) };
        let begun = SnapshotWriter::begin(out, &header).map_err(|error| error.to_string());
        match begun.and_then(|writer| write(&taken.frozen, writer)) {
            Ok(()) => tracing::info!(index = taken.frozen.facts().index, "snapshot taken"),
            Err(reason) => {
                tracing::warn!(reason, "a snapshot transfer was interrupted");
                drop(sender.blocking_send(Err(std::io::Error::other(reason))));
            }
        }
    });
    pieces
}
