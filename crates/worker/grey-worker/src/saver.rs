//! Saves the states of a resumable attempt in the cluster, one after the other, and the last one before its result.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use grey_agent::{CompleteState, Executed, Executor, StateError, StopReason};
use grey_core::{AttemptId, Note, Outcome, TaskSpec, limits};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::blobs::Blobs;
use grey_node::spawn::spawn_blocking;
use grey_proof::Digest;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::outputs::{copy_state, spread};
use super::progress::{Progress, dropped_checkpoint};
use crate::connection::contact::Contact;

/// The interval between searches for a complete state, and between repetitions of a message to the leader.
const INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a worker that save states.
pub(crate) struct Saving {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) contact: Contact,
    pub(crate) worker: Sender<WorkerMessage>,
    pub(crate) progress: Progress,
    /// The blobs of the latest state in this worker's store.
    pub(crate) cached: BTreeSet<Digest>,
}

/// The saving of an attempt's states. It ends when this is dropped.
pub(crate) struct Saver {
    /// Has the 1 task, whose error is a refusal, or the failure to save the last state.
    task: JoinSet<Result<(), StateError>>,
    /// Dropped when the attempt has ended.
    running: oneshot::Sender<()>,
    /// A gang runs again if another member fails.
    is_member: bool,
}

/// Passes the leader's answers to a [`Saver`].
pub(crate) type Answers = watch::Sender<Option<Digest>>;

impl Saver {
    pub(crate) fn start(
        mut saving: Saving,
        (attempt, spec): (AttemptId, &Arc<TaskSpec>),
        runtime: &Handle,
    ) -> (Saver, Answers) {
        let ((answers, mut answered), (running, mut ended)) = (watch::channel(None), oneshot::channel());
        let (mut task, saved) = (JoinSet::new(), spec.clone());
        let save_all = async move {
            loop {
                let is_last = tokio::time::timeout(INTERVAL, &mut ended).await.is_ok();
                match saving.save(attempt, saved.clone(), &mut answered).await {
                    Err(refusal @ StateError::Refused(_)) => {
                        saving.executor.stop(attempt, StopReason::Infrastructure);
                        return Err(refusal);
                    }
                    Err(error) if is_last => return Err(error),
                    Err(StateError::Failed(error)) => {
                        tracing::warn!(task = %attempt.task, %error, "a task's checkpoint was not saved");
                        let mut facts = saving.progress.facts();
                        (facts.has_failed, facts.error) = (true, Some(error.to_string()));
                        facts.unsaved_since.get_or_insert_with(Instant::now);
                    }
                    Ok(()) => {}
                }
                if is_last {
                    return Ok(());
                }
            }
        };
        task.spawn_on(save_all, runtime);
        (Saver { task, running, is_member: spec.options.gang.is_some() }, answers)
    }

    /// Saves the last state of an attempt that has ended, unless its task ends with it. A state that is refused fails the
    /// attempt, because the task would otherwise go on in the belief that its work is safe. Returns the note about one that
    /// is dropped for another reason.
    pub(crate) async fn finish(self, executed: &mut Executed, is_cancelled: &AtomicBool) -> Option<Note> {
        let Saver { mut task, running, is_member } = self;
        if executed.outcome == Outcome::Exited(0) && !is_member {
            task.shutdown().await;
            return None;
        }
        drop(running);
        while !is_cancelled.load(Ordering::Relaxed) {
            let Ok(ended) = tokio::time::timeout(INTERVAL, task.join_next()).await else { continue };
            match ended?.ok()?.err()? {
                StateError::Failed(error) => {
                    return Some(dropped_checkpoint(executed.attempt.task, &error.to_string()));
                }
                refusal @ StateError::Refused(_) => {
                    (executed.outcome, executed.message) = (Outcome::OutputRefused, refusal.to_string());
                    executed.message.truncate(executed.message.floor_char_boundary(limits::MESSAGE_BYTES));
                    executed.added.notes = None;
                    break;
                }
            }
        }
        task.shutdown().await;
        None
    }
}

impl Saving {
    /// Saves the newest complete state, if there is a new one.
    async fn save(
        &mut self,
        attempt: AttemptId,
        spec: Arc<TaskSpec>,
        answered: &mut watch::Receiver<Option<Digest>>,
    ) -> Result<(), StateError> {
        let executor = self.executor.clone();
        let taken = spawn_blocking(move || executor.take_state(attempt, &spec)).await;
        if let Some(state) = taken.map_err(io::Error::other)?? {
            let executor = self.executor.clone();
            let mut storing = pin!(self.store(attempt, state, answered));
            // The task completes further states meanwhile, of which only the newest will be stored.
            while tokio::time::timeout(INTERVAL, &mut storing).await.ok().transpose()?.is_none() {
                let executor = executor.clone();
                spawn_blocking(move || executor.prune_states(attempt)).await.map_err(io::Error::other)?;
            }
            spawn_blocking(move || executor.drop_state(attempt)).await.map_err(io::Error::other)?;
        }
        self.progress.reset();
        Ok(())
    }

    /// Removes the blobs of the state before. The latest one stays, because the task may resume on this worker.
    async fn replace_cached(&mut self, latest: BTreeSet<Digest>) {
        let (replaced, local) = (&self.cached - &latest, self.blobs.local.clone());
        self.cached = latest;
        // The worker of a local cluster shares its store with the server.
        if self.blobs.servers().is_some() {
            // A blob that cannot be removed now expires later.
            let discard = move || replaced.iter().for_each(|digest| drop(local.discard(digest)));
            drop(spawn_blocking(discard).await);
        }
    }

    async fn store(
        &mut self,
        attempt: AttemptId,
        CompleteState { content, blobs, age }: CompleteState,
        answered: &mut watch::Receiver<Option<Digest>>,
    ) -> io::Result<()> {
        let (taken_at, mut hold) = (Instant::now(), self.blobs.local.hold());
        self.progress.facts().unsaved_since.get_or_insert(taken_at.checked_sub(age).unwrap_or(taken_at));
        let named = copy_state(&mut hold, blobs).await.map_err(io::Error::other)?;
        self.replace_cached(named.clone()).await;
        let watchers = (&AtomicBool::new(false), &self.progress);
        spread((&self.blobs, &self.contact), (attempt.task, named), watchers, Duration::ZERO)
            .await
            .map_err(io::Error::other)?;
        self.progress.facts().awaits_leader = true;
        answered.mark_unchanged();
        loop {
            drop(self.worker.send(WorkerMessage::SaveState(
                attempt,
                Box::new(content),
                age + taken_at.elapsed(),
            )));
            let has_answer = tokio::time::timeout(INTERVAL, answered.changed()).await.is_ok();
            if has_answer && *answered.borrow() == Some(content.digest) || answered.has_changed().is_err() {
                self.progress.reset();
                return Ok(());
            }
        }
    }
}
