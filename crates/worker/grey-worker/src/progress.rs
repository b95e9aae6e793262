//! The progress of an attempt's checkpoints and outputs on their way to the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{AttemptResult, Note, NoteKind};
use grey_node::attempts::room_wait::is_waiting_for_room;
use grey_node::blobs::Blobs;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The tasks that store an attempt's files write this, and the worker's thread acts on it.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Facts>>);

#[derive(Default)]
pub(crate) struct Facts {
    /// The blobs in flight.
    pub(crate) sending: BTreeSet<Digest>,
    /// Whether the leader has yet to accept a checkpoint.
    pub(crate) awaits_leader: bool,
    /// Whether the last try found a full disk or a failing bucket.
    pub(crate) is_refused: bool,
    /// The last error since something was stored.
    pub(crate) error: Option<String>,
    /// When the task completed its first checkpoint after the last stored one.
    pub(crate) unsaved_since: Option<Instant>,
    /// Whether the last try to store a checkpoint was given up.
    pub(crate) has_failed: bool,
    advanced_at: Option<Instant>,
}

impl Progress {
    pub(crate) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock()
    }

    /// Notes that nothing waits to be stored.
    pub(crate) fn reset(&self) {
        *self.facts() = Facts::default();
    }
}

impl Facts {
    pub(crate) fn stored(&mut self, digest: &Digest) {
        self.sending.remove(digest);
        (self.advanced_at, self.is_refused, self.error) = (Some(Instant::now()), false, None);
    }

    pub(crate) fn waits_for_cluster(&self) -> bool {
        self.awaits_leader || !self.sending.is_empty()
    }

    /// The time without progress. Packing and copying on this worker count as progress, if this is called regularly.
    pub(crate) fn stalled_for(&mut self, blobs: &Blobs) -> Duration {
        let works_here = !self.waits_for_cluster() && !is_waiting_for_room();
        let sent_at = self.sending.iter().filter_map(|digest| blobs.advanced_at(digest)).max();
        self.advanced_at = self.advanced_at.max(sent_at).max(works_here.then(Instant::now));
        self.advanced_at.get_or_insert_with(Instant::now).elapsed()
    }

    /// The reason why nothing is stored.
    pub(crate) fn obstacle(&self) -> &str {
        match &self.error {
            Some(error) => error,
            None if self.awaits_leader => "no leader answers",
            None if self.sending.is_empty() => "the worker's disk is full",
            None => "the servers or the bucket do not answer",
        }
    }
}

/// Logs that an attempt's last checkpoint is lost, and returns the note for its result.
pub(crate) fn dropped_checkpoint(task: grey_core::TaskId, reason: &str) -> Note {
    tracing::error!(%task, reason, "the last checkpoint of a task is dropped; it repeats the work since the one before");
    Note::new(NoteKind::CheckpointDropped, &format!("{}: {reason}", AttemptResult::CHECKPOINT_DROPPED))
}
