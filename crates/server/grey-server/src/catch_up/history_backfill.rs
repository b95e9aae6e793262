//! History backfill: a server that caught up with a snapshot fetches the missing history from another server.

use std::sync::mpsc::{RecvTimeoutError, Sender, SyncSender, channel};
use std::time::{Duration, Instant};

use grey_io::backoff::Backoff;
use grey_node::error::NodeError;
use grey_node::membership::{Role, ServerPlace};
use grey_node::node_client::Servers;
use grey_node::spawn::spawn_blocking;
use grey_store::{SnapshotPart, SnapshotReader};
use grey_wire::SnapshotRequest;
use tokio::sync::{oneshot, watch};

use super::initial_sync::{Pieces, read_from};
use crate::messages::{FillStep, HistoryGap, HistoryRequest, Message};
use crate::threads::ServerThreads;

/// Wait before the second round. It doubles with each round.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The most parts in a batch.
const MAX_PARTS: usize = 256;
/// The approximate size of a batch, in bytes.
const MAX_BYTES: usize = 1024 * 1024;

/// The time after which a checkpoint is requested again. A server takes none while it installs a snapshot.
const CHECKPOINT_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait between two rounds.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// The longest wait until this server has applied the entries whose history another server sends.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest time for which reads of history wait for unreachable servers.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A leader whose backfill takes longer than this transfers its leadership to the server that has all history.
const MAX_LEADING_TIME: Duration = Duration::from_secs(5);
/// The longest pause between 2 such transfers.
const MAX_HAND_OVER_PAUSE: Duration = Duration::from_secs(20);

/// Fetches the history that this server lacks.
pub struct Backfiller {
    gap: watch::Sender<HistoryGap>,
    role: watch::Receiver<Role>,
    control: Sender<Message>,
    side: SyncSender<HistoryRequest>,
    kept: watch::Receiver<u64>,
    servers: Servers,
    places: watch::Receiver<Vec<ServerPlace>>,
    own: u64,
}

impl Backfiller {
    pub fn new(
        threads: &ServerThreads,
        servers: Servers,
        places: watch::Receiver<Vec<ServerPlace>>,
        own: u64,
    ) -> Backfiller {
        let (gap, role) = (threads.gap.clone(), threads.role.clone());
        Backfiller {
            gap,
            role,
            control: threads.control.clone(),
            side: threads.side.clone(),
            kept: threads.kept.clone(),
            servers,
            places,
            own,
        }
    }

    /// Fetches missing history whenever there is a gap, until the node ends.
    pub async fn run(self) {
        let mut gap = self.gap.subscribe();
        while gap.wait_for(|gap| gap.index > 0).await.is_ok() {
            let opened = Instant::now();
            let mut retries = Backoff::new(RETRY_INTERVAL, MAX_RETRY_INTERVAL);
            while !self.round().await {
                if opened.elapsed() >= UNREACHABLE_TIMEOUT {
                    self.gap.send_modify(|gap| gap.delays_reads = false);
                }
                tokio::time::sleep(retries.next_wait()).await;
            }
        }
    }

    /// Reads the history of one server after another. Returns whether the gap is closed, or accepted because every other
    /// server was read and has a gap, too.
    async fn round(&self) -> bool {
        let places = self.places.borrow().clone();
        // After a recovery, no other server is left.
        let is_known = places.iter().any(|place| place.number == self.own);
        let (mut others, mut read) = (0usize, 0usize);
        for place in places.into_iter().filter(|place| place.number != self.own) {
            others += 1;
            let history = SnapshotRequest { history_only: true, ..SnapshotRequest::default() };
            let transfer = Transfer {
                side: self.side.clone(),
                kept: self.kept.clone(),
                role: self.role.clone(),
                control: self.control.clone(),
                source: place.number,
            };
            match read_from(&self.servers, &place, history, move |reader| transfer.take_in(reader)).await {
                Ok(index) => read += usize::from(index >= self.gap.borrow().index),
                Err(reason) => tracing::warn!(
                    server = place.number,
                    reason,
                    "history backfill from a server failed; trying the next one"
                ),
            }
            if self.gap.borrow().index == 0 {
                tracing::info!(server = place.number, "history backfill is complete");
                return true;
            }
        }
        if (others == 0 && !is_known) || read < others {
            return false;
        }
        let (side, control) = (self.side.clone(), self.control.clone());
        let accepted = spawn_blocking(move || finish(&side, &control, FillStep::Accept));
        matches!(accepted.await, Ok(Ok(())))
    }
}

fn ask(side: &SyncSender<HistoryRequest>, step: FillStep) -> Result<(), NodeError> {
    let gone = || NodeError::ThreadEnded("history");
    let (done, is_done) = channel();
    side.send(HistoryRequest::Fill(step, done)).map_err(|_| gone())?;
    is_done.recv().map_err(|_| gone())
}

/// Asks for a step that can close the gap, and for the checkpoint that makes it durable.
fn finish(
    side: &SyncSender<HistoryRequest>,
    control: &Sender<Message>,
    step: FillStep,
) -> Result<(), NodeError> {
    let gone = || NodeError::ThreadEnded("history");
    let (done, is_done) = channel();
    side.send(HistoryRequest::Fill(step, done)).map_err(|_| gone())?;
    loop {
        control.send(Message::Checkpoint).map_err(|_| NodeError::ThreadEnded("control"))?;
        match is_done.recv_timeout(CHECKPOINT_RETRY_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            answer => return answer.map_err(|_| gone()),
        }
    }
}

fn size_bytes(part: &SnapshotPart) -> usize {
    match part {
        SnapshotPart::Record(_, value) => value.len(),
        SnapshotPart::Hashes(bytes) => bytes.len(),
        _ => 0,
    }
}

/// The times at which a leader without history tries to transfer its leadership. A transfer can fail, and delays
/// proposals meanwhile, so the pause doubles.
#[derive(Default)]
struct HandOver {
    /// The time of the last try since the begin of the backfill, and the pause after it.
    last: Option<(Duration, Duration)>,
}

impl HandOver {
    fn is_due(&mut self, elapsed: Duration) -> bool {
        let (tried, pause) = self.last.unwrap_or((Duration::ZERO, MAX_LEADING_TIME));
        let is_due = elapsed > tried + pause;
        if is_due {
            let next = if self.last.is_some() { (pause * 2).min(MAX_HAND_OVER_PAUSE) } else { pause };
            self.last = Some((elapsed, next));
        }
        is_due
    }
}

/// The transfer of one server's history.
struct Transfer {
    side: SyncSender<HistoryRequest>,
    /// The last entry whose history this server has appended.
    kept: watch::Receiver<u64>,
    role: watch::Receiver<Role>,
    control: Sender<Message>,
    /// The number of the sending server.
    source: u64,
}

impl Transfer {
    /// Passes a snapshot to the history thread, batch by batch, and returns its index. The gap closes only after all of it
    /// was checked.
    fn take_in(self, mut reader: SnapshotReader<Pieces>) -> Result<u64, NodeError> {
        let (mut parts, mut bytes, begun) = (Vec::new(), 0usize, Instant::now());
        let (mut index, mut may_lead, mut hand_over) = (0, false, HandOver::default());
        while let Some(part) = reader.next_part()? {
            match part {
                SnapshotPart::Facts(facts) => {
                    (index, may_lead) = (facts.index, facts.tree_absent.is_empty());
                    self.wait_until_kept(index)?;
                    ask(&self.side, FillStep::Begin(facts))?;
                }
                SnapshotPart::Record(..) | SnapshotPart::Hashes(_) => {
                    bytes = bytes.saturating_add(size_bytes(&part));
                    parts.push(part);
                }
                _ => {}
            }
            if parts.len() >= MAX_PARTS || bytes >= MAX_BYTES {
                ask(&self.side, FillStep::Parts(core::mem::take(&mut parts)))?;
                bytes = 0;
                if may_lead && self.role.borrow().leads && hand_over.is_due(begun.elapsed()) {
                    self.transfer_leadership();
                }
            }
        }
        ask(&self.side, FillStep::Parts(parts))?;
        finish(&self.side, &self.control, FillStep::End)?;
        Ok(index)
    }

    /// A record of a later entry would be stored twice: by the backfill, and when this server applies the entry.
    fn wait_until_kept(&self, index: u64) -> Result<(), NodeError> {
        let mut kept = self.kept.clone();
        let waiting =
            async { tokio::time::timeout(APPLY_TIMEOUT, kept.wait_for(|kept| *kept >= index)).await };
        match tokio::runtime::Handle::current().block_on(waiting) {
            Ok(kept) => kept.map(drop).map_err(|_| NodeError::ThreadEnded("history")),
            Err(elapsed) => Err(NodeError::io("catch up with", "the log")(elapsed.into())),
        }
    }

    /// Only the leader answers clients, and this server cannot answer questions about ended jobs yet.
    fn transfer_leadership(&self) {
        tracing::info!(server = self.source, "transferring leadership to a server that has all history");
        // If the transfer fails, this server continues to lead, and reads of history wait for the next one.
        let (reply, _) = oneshot::channel();
        let _ = self.control.send(Message::TransferLeadership(Some(self.source), reply));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn transfer_waits_for_the_entries_of_the_other_server() {
        let (keep, kept) = watch::channel(6);
        let (side, _) = std::sync::mpsc::sync_channel(1);
        let transfer =
            Transfer { side, kept, role: watch::channel(Role::default()).1, control: channel().0, source: 2 };
        drop(keep);
        let results =
            tokio::task::spawn_blocking(move || [6, 7].map(|index| transfer.wait_until_kept(index).is_ok()));
        assert_eq!(results.await.unwrap(), [true, false], "entry 7 is never applied");
    }

    #[test]
    fn leader_without_history_repeats_the_transfer_with_growing_pauses() {
        let mut hand_over = HandOver::default();
        let tries: Vec<u64> =
            (0..70).filter(|second| hand_over.is_due(Duration::from_secs(*second))).collect();
        assert_eq!(tries, [6, 12, 23, 44, 65]);
    }
}
