//! The leader's questions to workers about the reads of stored results, and their answers.
//!
//! An answer counts only for tasks whose lookup was due before the question, because an earlier stage may change the
//! paths. Nothing here is stored: a new leader asks again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{JobId, Reads, TaskId, TaskSpec, TenantId};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

/// Checks that run at once, and the most tasks that wait for one.
const MAX_CHECKS: usize = 16;
const MAX_WAITING: usize = 65_536;
/// The time after which an answer is dropped, such as that for a cancelled task.
const ANSWER_LIFETIME: Duration = Duration::from_secs(30);
/// The interval of questions while no worker is there.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Unchanged,
    /// The task has to run, for this reason.
    Miss(String),
    /// No worker that could run the task is there.
    NoWorker,
}

/// A question to any worker that could run a task.
pub(crate) struct Question {
    pub(crate) tenant: TenantId,
    pub(crate) spec: Arc<TaskSpec>,
    /// The worker that has computed the result. It need not hash files whose stamps it knows.
    pub(crate) origin: Digest,
    pub(crate) reads: Reads,
}

/// A task that needs an answer about a list of reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Asker {
    pub(crate) job: JobId,
    /// Unset for a question about programs, whose answer serves the whole job.
    pub(crate) task: Option<TaskId>,
    /// Tasks with the same selection have the same tenant and needs.
    pub(crate) selection: Digest,
    /// The mapped user. A path can be closed to one user now, and unchanged for another.
    pub(crate) uid: Option<u32>,
    pub(crate) list: Digest,
}

/// The selection, the user and the list of the askers that share a question.
type Subject = (Digest, Option<u32>, Digest);

impl Asker {
    pub(crate) fn subject(&self) -> Subject {
        (self.selection, self.uid, self.list)
    }
}

/// The new questions of a turn of the leader, each with its askers and their tasks.
#[derive(Default)]
pub(crate) struct Questions(pub(crate) BTreeMap<Subject, (Question, BTreeMap<Asker, TaskId>)>);

#[derive(Default)]
struct Board {
    /// Each answer with its expiry; `None` while a worker is asked.
    answers: BTreeMap<Asker, Option<(Answer, Instant)>>,
    /// The first task of each job that has a new answer.
    answered: BTreeMap<JobId, TaskId>,
    /// One task of each selection that waits for a worker, with an expiry.
    without_worker: BTreeMap<Digest, (TaskId, Instant)>,
}

/// The questions in flight, and the answers that the next lookups take.
pub struct Confirmations {
    board: Mutex<Board>,
    pub(crate) checks: Semaphore,
}

impl Default for Confirmations {
    fn default() -> Confirmations {
        Confirmations { board: Mutex::default(), checks: Semaphore::new(MAX_CHECKS) }
    }
}

impl Confirmations {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock()
    }

    /// Whether a task's stored result is a hit. `None` while the task has to wait; its question is then among `new`,
    /// unless it was asked already.
    pub(crate) fn is_confirmed(
        &self,
        (asker, task): (Asker, TaskId),
        new: &mut Questions,
        question: impl FnOnce() -> Question,
    ) -> Option<bool> {
        let mut board = self.board();
        let is_confirmed = match board.answers.get(&asker) {
            Some(None | Some((Answer::NoWorker, _))) => return None,
            Some(Some((answer, _))) => *answer == Answer::Unchanged,
            None => {
                if board.answers.len() < MAX_WAITING {
                    let known = new.0.entry(asker.subject());
                    known.or_insert_with(|| (question(), BTreeMap::new())).1.entry(asker).or_insert(task);
                }
                return None;
            }
        };
        if asker.task.is_some() {
            board.answers.remove(&asker);
        }
        Some(is_confirmed)
    }

    /// The first task of each job that has got an answer since the last call. It also drops expired answers.
    pub(crate) fn take_answered(&self) -> BTreeMap<JobId, TaskId> {
        let (mut board, now) = (self.board(), Instant::now());
        board.answers.retain(|_, answer| answer.as_ref().is_none_or(|(_, expiry)| now < *expiry));
        board.without_worker.retain(|_, (_, expiry)| now < *expiry);
        core::mem::take(&mut board.answered)
    }

    /// One task of each kind whose hit waits for a worker.
    pub fn without_worker(&self) -> Vec<TaskId> {
        self.board().without_worker.values().map(|(task, _)| *task).collect()
    }

    pub(crate) fn note_asked(&self, askers: &BTreeMap<Asker, TaskId>) {
        self.board().answers.extend(askers.keys().map(|asker| (*asker, None)));
    }

    pub(crate) fn note_answer(&self, askers: BTreeMap<Asker, TaskId>, answer: &Answer) {
        let (mut board, now) = (self.board(), Instant::now());
        for (asker, task) in askers {
            let lifetime = if *answer == Answer::NoWorker {
                board.without_worker.insert(asker.selection, (task, now + ANSWER_LIFETIME));
                RETRY_INTERVAL
            } else {
                board.answered.entry(asker.job).and_modify(|first| *first = task.min(*first)).or_insert(task);
                ANSWER_LIFETIME
            };
            board.answers.insert(asker, Some((answer.clone(), now + lifetime)));
        }
    }
}
