//! Attempts whose checkpoints and outputs are on their way to the cluster, and the worker's answers to uploads that stall.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use grey_agent::{Executed, Execution, unstarted};
use grey_api::health::Condition;
use grey_core::{AttemptId, Influences, Note, Outcome, limits};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::troubles::Raised;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tracing::Instrument;

use super::{Drain, LEAVE_TIMEOUT, Worker, WorkerWiring};
use crate::date::attempt_date_ms;
use crate::outputs::{inline, keep};
use crate::progress::{Progress, dropped_checkpoint};
use crate::saver::{Answers, Saver, Saving};

/// The time without progress after which an ended attempt gives up its resources.
const PARK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without progress after which the operator learns of a checkpoint.
const OLD_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time that a leaving worker has for its reports after its last upload.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// An ended attempt whose last checkpoint or outputs are being stored.
pub(super) struct Storing {
    pub(super) is_cancelled: Arc<AtomicBool>,
    task: AbortHandle,
    progress: Progress,
    influences: Option<Influences>,
}

/// An attempt with checkpoints, until it has a result.
pub(super) struct Resumable {
    /// The saver of an ended attempt is with its outputs.
    saver: Option<Saver>,
    pub(super) answers: Answers,
    progress: Progress,
    old_checkpoint: Option<Raised>,
}

impl Worker {
    pub(super) fn save_states(&mut self, Execution { attempt, spec, .. }: &Execution) {
        if spec.options.resume.is_some() {
            let WorkerWiring { process, inputs, itself, runtime, .. } = &self.wiring;
            let progress = Progress::default();
            let saving = Saving {
                executor: process.clone(),
                blobs: inputs.blobs.clone(),
                contact: self.contact(),
                worker: itself.clone(),
                progress: progress.clone(),
                cached: BTreeSet::new(),
            };
            let (saver, answers) = Saver::start(saving, (*attempt, spec), runtime);
            self.resumable
                .insert(*attempt, Resumable { saver: Some(saver), answers, progress, old_checkpoint: None });
        }
    }

    pub(super) fn finished(&mut self, executed: Executed) {
        let (attempt, usage) = (executed.attempt, executed.usage);
        tracing::debug!(task = %attempt.task, epoch = %attempt.epoch, outcome = ?executed.outcome, "an attempt has ended");
        let saver = self.resumable.get_mut(&attempt).and_then(|resumable| resumable.saver.take());
        match if saver.is_none() { inline(executed) } else { Err(Box::new(executed)) } {
            Ok(result) => self.has_result(attempt, result, usage),
            Err(_) if self.agent.is_unwanted(&attempt) => self.drop_outputs(attempt),
            Err(executed) => self.store(executed, saver),
        }
    }

    fn store(&mut self, mut executed: Box<Executed>, saver: Option<Saver>) {
        // A result whose outputs cannot be stored is replaced, and still has to say that it was entered.
        let (attempt, usage, influences) = (executed.attempt, executed.usage, executed.added.influences);
        let (blobs, itself) = (self.wiring.inputs.blobs.clone(), self.wiring.itself.clone());
        let is_cancelled = Arc::new(AtomicBool::new(executed.outcome == Outcome::Cancelled));
        let progress =
            self.resumable.get(&attempt).map(|resumable| resumable.progress.clone()).unwrap_or_default();
        let (contact, shared) = (self.contact(), (is_cancelled.clone(), progress.clone()));
        let storing = async move {
            let (is_cancelled, progress) = shared;
            let dropped = match saver {
                Some(saver) => saver.finish(&mut executed, &is_cancelled).await,
                None => None,
            };
            if dropped.is_none() {
                progress.reset();
            }
            let mut hold = blobs.local.hold();
            let mut result = keep((&blobs, &contact), &mut hold, *executed, (&is_cancelled, &progress)).await;
            result.added.influences = influences;
            // A checkpoint message must not hide an expired lease, which spares the task a retry.
            if let Some(dropped) = dropped.filter(|_| !result.is_lease_expiry()) {
                let separator = if result.message.is_empty() { "" } else { "; " };
                result.message = format!("{}{separator}{}", dropped.text, result.message);
                result.message.truncate(result.message.floor_char_boundary(limits::MESSAGE_BYTES));
                result.added.add_notes([dropped]);
            }
            drop(itself.send(WorkerMessage::Stored(attempt, Box::new(result), usage)));
            // From here on, the agent lists these blobs as in use.
            drop(hold);
        };
        let span = tracing::info_span!("attempt", task = %attempt.task, epoch = %attempt.epoch);
        let task = self.wiring.runtime.spawn(storing.instrument(span)).abort_handle();
        self.storing.insert(attempt, Storing { is_cancelled, task, progress, influences });
    }

    /// Ends an attempt that the cluster has given up. Servers refuse its outputs, and retries would keep its resources.
    pub(super) fn drop_outputs(&mut self, attempt: AttemptId) {
        let reason = "the cluster has given up the attempt";
        if self.unsaved().any(|(unsaved, _)| unsaved == attempt) {
            dropped_checkpoint(attempt.task, reason);
        }
        self.end_unstored(attempt, reason, None);
    }

    fn end_unstored(&mut self, attempt: AttemptId, message: &str, note: Option<Note>) {
        let (mut result, usage) = unstarted(Outcome::Infrastructure, message, attempt_date_ms());
        result.added.add_notes(note);
        if let Some(storing) = self.storing.remove(&attempt) {
            storing.task.abort();
            result.added.influences = storing.influences;
        }
        self.has_result(attempt, result, usage);
    }

    /// The attempts with a checkpoint that is not stored, and the time of it.
    fn unsaved(&self) -> impl Iterator<Item = (AttemptId, Instant)> {
        self.resumable
            .iter()
            .filter_map(|(attempt, one)| Some((*attempt, one.progress.facts().unsaved_since?)))
    }

    pub(super) fn checkpoint_age_s(&self) -> u64 {
        self.unsaved().map(|(_, since)| since.elapsed().as_secs()).max().unwrap_or(0)
    }

    pub(super) fn park_stalled(&mut self) {
        for (attempt, storing) in &self.storing {
            let mut facts = storing.progress.facts();
            // Parking holds up the attempt's job, so an upload gets time to continue after the link was down.
            let stalled_for = facts.stalled_for(&self.wiring.inputs.blobs).min(self.announced.elapsed());
            if core::mem::take(&mut facts.is_refused)
                || (facts.waits_for_cluster() && stalled_for >= PARK_TIMEOUT)
            {
                self.agent.park(*attempt);
            }
        }
    }

    pub(super) fn name_old_checkpoints(&mut self) {
        for (attempt, resumable) in &mut self.resumable {
            let mut facts = resumable.progress.facts();
            let is_stuck =
                facts.stalled_for(&self.wiring.inputs.blobs) >= OLD_CHECKPOINT_TIMEOUT || facts.has_failed;
            let age = facts.unsaved_since.map(|since| since.elapsed());
            let Some(age) = age.filter(|age| is_stuck && *age >= OLD_CHECKPOINT_TIMEOUT) else {
                resumable.old_checkpoint = None;
                continue;
            };
            if resumable.old_checkpoint.is_none() {
                tracing::warn!(task = %attempt.task, reason = facts.obstacle(), "a checkpoint waits to be stored");
            }
            let detail =
                format!("a checkpoint has waited {} s to be stored: {}", age.as_secs(), facts.obstacle());
            resumable.old_checkpoint =
                Some(self.wiring.troubles.raise(Condition::CheckpointOld, Some(attempt.task), detail));
        }
    }

    /// Lets a leaving worker stay while its uploads advance, and drops the checkpoints that have stalled for too long.
    pub(super) fn wait_for_uploads(&mut self) {
        let Some(Drain { upload_timeout: Some((from, timeout)), end_at, .. }) = &mut self.drain else {
            return;
        };
        let mut dropped = Vec::new();
        for (attempt, storing) in &self.storing {
            let mut facts = storing.progress.facts();
            if facts.stalled_for(&self.wiring.inputs.blobs).min(from.elapsed()) < *timeout {
                *end_at = (*end_at).max(Instant::now() + REPORT_TIMEOUT);
            } else if facts.unsaved_since.is_some() {
                let (timeout_s, obstacle) = (timeout.as_secs(), facts.obstacle());
                let reason = format!(
                    "the worker left after {timeout_s} s without progress (`--upload-timeout`): {obstacle}"
                );
                dropped.push((*attempt, reason));
            }
        }
        dropped.into_iter().for_each(|(attempt, reason)| self.drop_checkpoint(attempt, &reason));
    }

    /// Returns an ended attempt of a leaving worker without its last checkpoint.
    fn drop_checkpoint(&mut self, attempt: AttemptId, reason: &str) {
        self.agent.give_back_where(|held| *held == attempt);
        let note = dropped_checkpoint(attempt.task, reason);
        self.end_unstored(attempt, &note.text.clone(), Some(note));
    }

    /// Ends a drain at once, except for the report of the checkpoints that this drops.
    pub(super) fn abort_drain(&mut self, reported: oneshot::Sender<()>) {
        let Some(drain) = self.drain.take_if(|drain| !drain.keeps_running) else { return };
        let ended: Vec<_> =
            self.unsaved().filter(|(attempt, _)| self.storing.contains_key(attempt)).collect();
        for (attempt, _) in &ended {
            self.drop_checkpoint(*attempt, "the worker left at a second signal");
        }
        self.log_unstored();
        if !ended.is_empty() {
            let end_at = Instant::now() + LEAVE_TIMEOUT;
            self.drain =
                Some(Drain { upload_timeout: None, end_at, keeps_running: true, drained: reported, ..drain });
        }
    }

    pub(super) fn log_unstored(&self) {
        for attempt in self.storing.keys().chain(self.resumable.keys()).collect::<BTreeSet<_>>() {
            tracing::warn!(task = %attempt.task, "the worker leaves without storing the last checkpoint or the outputs of a task");
        }
    }
}
