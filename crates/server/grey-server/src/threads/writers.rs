//! The threads that write: one for the log, one for history and checkpoints. Each owns its files.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Instant;

use grey_core::Effect;
use grey_disk::StoreError;
use grey_node::error::NodeError;
use grey_node::metrics::Meters;
use grey_node::spawn::spawn;
use grey_replica::PersistBatch;
use grey_store::{Backfill, HistoryStorage, LogStore};
use tokio::sync::watch;

use crate::history::records::encoded;
use crate::messages::{FillStep, HistoryGap, HistoryRequest, LogRequest, Message};

/// How many batches are written with one sync at most.
const BATCHES_PER_SYNC: usize = 256;
/// How many requests may wait for a writing thread before senders block.
const QUEUE_LENGTH: usize = 4_096;

/// The progress of the side thread.
pub(crate) struct HistoryProgress {
    /// The index up to which effects are stored.
    pub(crate) kept: watch::Sender<u64>,
    /// The records that history lacks, because a snapshot was installed without them.
    pub(crate) gap: watch::Sender<HistoryGap>,
}

impl HistoryProgress {
    fn publish_gap(&self, index: u64) {
        self.gap.send_if_modified(|gap| {
            let is_new = gap.index != index;
            if is_new {
                *gap = HistoryGap::up_to(index);
            }
            is_new
        });
    }
}

pub(crate) fn log_thread(
    mut log: LogStore,
    control: Sender<Message>,
    meters: Arc<Meters>,
) -> Result<(SyncSender<LogRequest>, JoinHandle<Result<(), NodeError>>), NodeError> {
    let (sender, requests) = sync_channel(QUEUE_LENGTH);
    let handle = spawn("log", move || {
        let outcome = write_log(&mut log, &requests, &control, &meters);
        // The control thread must learn that no write will follow.
        drop(control.send(Message::Failed("log")));
        outcome
    })?;
    Ok((sender, handle))
}

fn write_log(
    log: &mut LogStore,
    requests: &Receiver<LogRequest>,
    control: &Sender<Message>,
    meters: &Meters,
) -> Result<(), NodeError> {
    let mut batches: Vec<PersistBatch> = Vec::new();
    while let Ok(first) = requests.recv() {
        let mut truncate = None;
        let mut next = Some(first);
        while let Some(request) = next {
            match request {
                LogRequest::Persist(batch) => batches.push(batch),
                LogRequest::Truncate(index) => truncate = Some(index),
            }
            next = if batches.len() < BATCHES_PER_SYNC { requests.try_recv().ok() } else { None };
        }
        let begun = Instant::now();
        log.write(&batches, truncate)?;
        if let Some(last) = batches.last().map(|batch| batch.number) {
            meters.synced(begun.elapsed());
            batches.clear();
            if control.send(Message::Persisted(last)).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

pub(crate) fn side_thread(
    mut side: HistoryStorage,
    log: SyncSender<LogRequest>,
    control: Sender<Message>,
    news: HistoryProgress,
) -> Result<(SyncSender<HistoryRequest>, JoinHandle<Result<(), NodeError>>), NodeError> {
    let (sender, requests) = sync_channel(QUEUE_LENGTH);
    let handle = spawn("side", move || {
        let outcome = write_side(&mut side, &requests, &log, &control, &news);
        drop(control.send(Message::Failed("history")));
        outcome
    })?;
    Ok((sender, handle))
}

fn write_side(
    side: &mut HistoryStorage,
    requests: &Receiver<HistoryRequest>,
    log: &SyncSender<LogRequest>,
    control: &Sender<Message>,
    news: &HistoryProgress,
) -> Result<(), NodeError> {
    let (mut records, mut backfill, mut is_stopped) = (Vec::new(), None, false);
    // The last step of a backfill is answered after the next checkpoint. A start cuts history back to the checkpoint,
    // and a backup reads no further.
    let mut last_step: Option<Sender<()>> = None;
    while !is_stopped && let Ok(first) = requests.recv() {
        let (mut next, mut checkpoint, mut index, mut taken) = (Some(first), None, None, 0usize);
        let (mut seal, mut install, mut freeze, mut fill) = (None, None, None, None);
        while let Some(request) = next {
            match request {
                HistoryRequest::Effects(at, effects) => {
                    for effect in &effects {
                        match effect {
                            Effect::History(record) => encoded(record, &mut records),
                            Effect::LogGrew { hashes, .. } => side.tree.append(hashes)?,
                            _ => {}
                        }
                    }
                    index = Some(at);
                }
                HistoryRequest::Seal(number) => seal = Some(number),
                HistoryRequest::SealAudit(number) => side.audit.seal_early(number)?,
                // Nothing that follows a checkpoint may be written before it.
                HistoryRequest::Checkpoint(found) => checkpoint = Some(found),
                HistoryRequest::Install(batch) => install = Some(batch),
                HistoryRequest::Freeze(reply) => freeze = Some(reply),
                HistoryRequest::Fill(step, done) => fill = Some((step, done)),
                HistoryRequest::Stop => is_stopped = true,
            }
            taken += 1;
            let ends = checkpoint.is_some() || install.is_some() || freeze.is_some() || fill.is_some();
            let more = !ends && taken < BATCHES_PER_SYNC;
            next = if more { requests.try_recv().ok() } else { None };
        }
        side.append(records.iter().map(|(key, value)| (*key, value.as_slice())))?;
        records.clear();
        if let Some(number) = seal {
            side.history.seal_early(number)?;
        }
        if let Some(index) = index {
            news.kept.send_replace(index);
        }
        if let Some((step, done)) = fill {
            let is_last = matches!(step, FillStep::End | FillStep::Accept);
            take_in(side, &mut backfill, step)?;
            if is_last {
                last_step = Some(done);
            } else {
                // A requester that has disconnected needs no answer.
                let _ = done.send(());
            }
        }
        if let Some(reply) = freeze {
            // A requester that has disconnected needs no answer.
            drop(reply.send(side.freeze()));
        }
        if let Some(batch) = install {
            if let Some(raft_snapshot) = &batch.raft_snapshot {
                side.install(raft_snapshot)?;
                news.kept.send_replace(raft_snapshot.index);
                news.publish_gap(side.gap());
            }
            if log.send(LogRequest::Persist(*batch)).is_err() {
                return Ok(());
            }
        }
        if let Some(checkpoint) = checkpoint {
            let checkpoint = checkpoint.encode();
            side.write_checkpoint(&checkpoint)?;
            if let Some(done) = last_step.take() {
                news.publish_gap(side.gap());
                let _ = done.send(());
            }
            if control.send(Message::Checkpointed(checkpoint.truncate_through)).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Executes a step of a history backfill.
fn take_in(
    side: &mut HistoryStorage,
    backfill: &mut Option<Backfill>,
    step: FillStep,
) -> Result<(), StoreError> {
    match (step, backfill) {
        (FillStep::Begin(facts), backfill) => *backfill = Some(Backfill::begin(facts)),
        (FillStep::Parts(parts), Some(backfill)) => side.fill(backfill, &parts)?,
        (FillStep::End, backfill) => {
            if let Some(backfill) = backfill.take()
                && !side.filled(&backfill)
            {
                tracing::warn!(
                    index = backfill.index(),
                    "another server lacks a part of the missing history, too"
                );
            }
        }
        (FillStep::Parts(_), None) => {}
        (FillStep::Accept, _) => {
            tracing::warn!(
                index = side.gap(),
                "no server has the missing history; some records of finished jobs are lost"
            );
            side.accept_gap();
        }
    }
    Ok(())
}
