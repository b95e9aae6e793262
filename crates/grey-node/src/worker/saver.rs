//! Saves the states of a resumable attempt in the cluster, one after the other, and the last one before its result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use grey_agent::{CompleteState, Executed, Executor, StateError, StopReason};
use grey_core::{AttemptId, Outcome, TaskSpec, limits};
use grey_proof::Digest;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::contact::Contact;
use super::outputs::keep_state;
use crate::blobs::Blobs;
use crate::messages::WorkerMessage;

/// The interval between searches for a complete state, and between repetitions of a message to the leader.
const INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a worker that save states.
pub(super) struct Saving {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) blobs: Arc<Blobs>,
    pub(super) contact: Contact,
    pub(super) worker: Sender<WorkerMessage>,
}

/// The saving of an attempt's states. It ends when this is dropped.
pub(super) struct Saver {
    /// Has the 1 task, whose error is a fault of the attempt.
    task: JoinSet<Result<(), StateError>>,
    /// Dropped when the attempt has ended.
    running: oneshot::Sender<()>,
    /// A gang runs again if another member fails.
    is_member: bool,
}

/// Passes the leader's answers to a [`Saver`].
pub(super) type Answers = watch::Sender<Option<Digest>>;

impl Saver {
    pub(super) fn start(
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
                    Err(error) => {
                        tracing::warn!(task = %attempt.task, %error, "a task's state was not saved")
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

    /// Saves the last state of an attempt that has ended, unless its task ends with it. A state that cannot be saved fails
    /// the attempt, because the task would otherwise go on in the belief that its work is safe.
    pub(super) async fn finish(self, executed: &mut Executed, is_cancelled: &AtomicBool) {
        let Saver { mut task, running, is_member } = self;
        if executed.outcome == Outcome::Exited(0) && !is_member {
            return;
        }
        drop(running);
        while !is_cancelled.load(Ordering::Relaxed) {
            let Ok(ended) = tokio::time::timeout(INTERVAL, task.join_next()).await else { continue };
            if let Some(Ok(Err(refusal))) = ended {
                (executed.outcome, executed.message) = (Outcome::OutputRefused, refusal.to_string());
                executed.message.truncate(executed.message.floor_char_boundary(limits::MESSAGE_BYTES));
            }
            return;
        }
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
        let taken = tokio::task::spawn_blocking(move || executor.take_state(attempt, &spec)).await;
        let Some(CompleteState { content, blobs, age }) = taken.map_err(std::io::Error::other)?? else {
            return Ok(());
        };
        let (taken_at, mut hold) = (Instant::now(), self.blobs.local.hold());
        let kept = keep_state((&self.blobs, &mut self.contact), &mut hold, (attempt.task, blobs)).await;
        kept.map_err(std::io::Error::other)?;
        answered.mark_unchanged();
        loop {
            drop(self.worker.send(WorkerMessage::SaveState(
                attempt,
                Box::new(content),
                age + taken_at.elapsed(),
            )));
            let has_answer = tokio::time::timeout(INTERVAL, answered.changed()).await.is_ok();
            if has_answer && *answered.borrow() == Some(content.digest) || answered.has_changed().is_err() {
                break;
            }
        }
        let executor = self.executor.clone();
        Ok(tokio::task::spawn_blocking(move || executor.drop_state(attempt))
            .await
            .map_err(std::io::Error::other)?)
    }
}
