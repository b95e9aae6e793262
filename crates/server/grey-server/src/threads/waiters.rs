//! The jobs for which somebody waits. Followers forward long polls, so the leader sees those of all servers.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{JobId, TaskId};
use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
struct Seen {
    /// The number of open long polls. A 0 stays until [`Waiters::take`], so that short polls count too.
    polls: BTreeMap<JobId, u32>,
    behind: BTreeMap<JobId, TaskId>,
}

#[derive(Default)]
pub struct Waiters(Mutex<Seen>);

/// An open long poll.
pub struct Waiter<'a>(&'a Waiters, JobId);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.seen().polls.entry(self.1).and_modify(|polls| *polls -= 1);
    }
}

impl Waiters {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock()
    }

    pub fn enter(&self, job: JobId) -> Waiter<'_> {
        *self.seen().polls.entry(job).or_default() += 1;
        Waiter(self, job)
    }

    /// Notes that a job waits at the cache for the result of an equal task.
    pub(crate) fn note_behind(&self, job: JobId, equal: TaskId) {
        self.seen().behind.insert(job, equal);
    }

    /// The jobs that had a long poll since the last call, and the notes of that time.
    pub fn take(&self) -> (BTreeSet<JobId>, BTreeMap<JobId, TaskId>) {
        let mut seen = self.seen();
        let polled = seen.polls.keys().copied().collect();
        seen.polls.retain(|_, polls| *polls > 0);
        (polled, core::mem::take(&mut seen.behind))
    }
}
