//! Attempts that may still run on a worker without contact. Their tasks run again once their tolerance has passed.
//!
//! Cluster time may jump at a change of the leader, so it cannot measure this wait. The leader counts by its own clock
//! and writes the time that has passed into the log. Its successor continues from there.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::rows::Presence;
use crate::audit::{Audited, Description};
use crate::model::{Answer, AttemptId, JobId, Rejection, TaskId, WorkerId};
use crate::state::{State, Stop, Transaction, not_admitted};
use crate::table::Table;

/// The disconnected attempts of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnection {
    /// Index of the entry from which the rest of the wait counts.
    pub counted_index: u64,
    /// The wall clock at that entry, in milliseconds since 1970. It is only shown.
    pub counted_wall_ms: u64,
    pub attempts: BTreeMap<TaskId, Disconnected>,
}

/// An attempt that the cluster waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnected {
    /// The incarnation of the worker that held it last.
    pub incarnation: u64,
    /// The wall clock at the start of the wait, in milliseconds since 1970. It is only shown.
    pub since_wall_ms: u64,
    /// The rest of the wait, in milliseconds of the worker's clock.
    pub left_ms: u64,
}

/// States that time has passed for the disconnected attempts of a worker. Those whose wait is over are lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountWait {
    pub worker: WorkerId,
    /// The [`Disconnection::counted_index`] from which the leader has counted. No time counts twice.
    pub counted_index: u64,
    /// The least time that has passed by the worker's clock, in milliseconds.
    pub waited_ms: u64,
}

/// An operator's statement that the machine of a worker is off. The cluster stops waiting for its attempts, so a task
/// runs twice at once if the statement is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclareOff {
    /// The worker's node.
    pub node: Digest,
}

impl Audited for DeclareOff {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let state = transaction.rows.base;
        let worker = state.workers.iter().find(|(_, row)| row.node == self.node);
        let waited_for = worker.and_then(|(worker, _)| state.disconnections.get(worker));
        Description::new("node.declare_off", transaction.node_name(&self.node))
            .with("attempts", waited_for.map_or(0, |row| row.attempts.len()))
    }
}

impl State {
    pub fn disconnections(&self) -> &Table<WorkerId, Disconnection> {
        &self.disconnections
    }

    /// The wait for a task's attempt if it is disconnected, with the wall clock at the expected end.
    pub fn disconnected(&self, task: TaskId) -> Option<(Disconnected, u64)> {
        let row = self.disconnections.get(&self.live.get(&task)?.phase.worker()?)?;
        let attempt = *row.attempts.get(&task)?;
        Some((attempt, row.counted_wall_ms.saturating_add(attempt.left_ms)))
    }

    pub(crate) fn check_disconnections(&self) -> Result<(), String> {
        let holder = |task: &TaskId| self.live.get(task).and_then(|live| live.phase.worker());
        if let Some(task) =
            self.tolerances.keys().chain(self.fetching.keys()).find(|task| holder(task).is_none())
        {
            return Err(format!("{task} has a tolerance and no attempt"));
        }
        for (worker, row) in &self.disconnections {
            if row.attempts.is_empty() || row.attempts.keys().any(|task| holder(task) != Some(*worker)) {
                return Err(format!("the cluster waits for attempts that {worker} does not hold"));
            }
        }
        for (id, worker) in self.workers.iter().filter(|(_, worker)| worker.presence == Presence::Lost) {
            if self.disconnections.get(id).map_or(0, |row| row.attempts.len()) != worker.held as usize {
                return Err(format!("{id} is lost and holds attempts that the cluster does not wait for"));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    /// The wait for an attempt, if it is disconnected.
    pub(crate) fn disconnected(&self, worker: WorkerId, task: TaskId) -> Option<Disconnected> {
        self.rows.disconnections.get(&worker)?.attempts.get(&task).copied()
    }

    pub(crate) fn is_disconnected(&self, worker: WorkerId, task: TaskId) -> bool {
        self.disconnected(worker, task).is_some()
    }

    /// Waits for an attempt that has a tolerance, unless the cluster does so already. `incarnation` has held it, with a
    /// lease that ends within `lease_ms`. Returns false for an attempt that ends with the lease.
    pub(crate) fn disconnect(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        incarnation: u64,
        lease_ms: u64,
    ) -> bool {
        let Some(tolerance) = self.rows.tolerances.get(&task) else { return false };
        if self.is_disconnected(worker, task) {
            return true;
        }
        let (left_ms, wall_ms) = (tolerance.wait_ms().saturating_add(lease_ms), self.rows.meta.wall_ms);
        let mut attempts = self
            .rows
            .disconnections
            .get_mut(&worker)
            .map(|row| core::mem::take(&mut row.attempts))
            .unwrap_or_default();
        attempts.insert(task, Disconnected { incarnation, since_wall_ms: wall_ms, left_ms });
        let row = Disconnection { counted_index: self.index, counted_wall_ms: wall_ms, attempts };
        self.rows.disconnections.insert(worker, row);
        true
    }

    /// Ends the wait for an attempt, if there is one.
    pub(crate) fn end_wait(&mut self, worker: WorkerId, task: TaskId) {
        if !self.is_disconnected(worker, task) {
            return;
        }
        let Some(row) = self.rows.disconnections.get_mut(&worker) else { return };
        row.attempts.remove(&task);
        if row.attempts.is_empty() {
            self.rows.disconnections.remove(&worker);
        }
    }

    /// Loses attempts of a worker without contact, or waits for those that have a tolerance. Returns the jobs of the
    /// lost ones.
    pub(crate) fn lose_or_disconnect(
        &mut self,
        attempts: Vec<AttemptId>,
        lease_ms: u64,
    ) -> Result<BTreeSet<JobId>, Stop> {
        let mut jobs = BTreeSet::new();
        for attempt in attempts {
            let worker = self.rows.live.get(&attempt.task).and_then(|live| live.phase.worker());
            let worker = worker.ok_or(Stop::Bug("a live task disappeared"))?;
            let incarnation = self.rows.workers.get(&worker).map_or(0, |row| row.incarnation);
            if !self.disconnect(worker, attempt.task, incarnation, lease_ms) {
                jobs.insert(self.lose_held(attempt)?);
            }
        }
        Ok(jobs)
    }

    fn lose_all(&mut self, tasks: Vec<TaskId>) -> Result<(), Stop> {
        let mut jobs = BTreeSet::new();
        for task in tasks {
            let epoch = self.rows.live.get(&task).ok_or(Stop::Bug("a live task disappeared"))?.epoch;
            jobs.insert(self.lose_held(AttemptId { task, epoch })?);
        }
        self.end_jobs_after_loss(jobs)
    }

    /// Ends the jobs whose last attempts were lost.
    pub(crate) fn end_jobs_after_loss(&mut self, jobs: BTreeSet<JobId>) -> Result<(), Stop> {
        for job in jobs {
            let wall_ms = self.rows.jobs.get(&job).map_or(0, |job| job.info.created_at_ms);
            self.end_job_if_done(job, wall_ms)?;
        }
        Ok(())
    }

    pub(crate) fn count_wait(&mut self, body: CountWait) -> Result<Answer, Stop> {
        let is_current = |row: &Disconnection| row.counted_index == body.counted_index;
        if !self.rows.disconnections.get(&body.worker).is_some_and(is_current) {
            return Ok(Answer::Done);
        }
        let Some(row) = self.rows.disconnections.get_mut(&body.worker) else { return Ok(Answer::Done) };
        (row.counted_index, row.counted_wall_ms) = (self.index, self.rows.meta.wall_ms);
        let mut over = Vec::new();
        for (task, attempt) in &mut row.attempts {
            attempt.left_ms = attempt.left_ms.saturating_sub(body.waited_ms);
            over.extend((attempt.left_ms == 0).then_some(*task));
        }
        self.lose_all(over)?;
        Ok(Answer::Done)
    }

    pub(crate) fn declare_off(&mut self, body: DeclareOff) -> Result<Answer, Stop> {
        let Some((worker, row)) = self.rows.base.workers.iter().find(|(_, row)| row.node == body.node) else {
            return match self.rows.base.node(&body.node) {
                Some(_) => not_admitted("the node has not registered as a worker"),
                None => Err(Rejection::UnknownNode(body.node).into()),
            };
        };
        match self.rows.base.disconnections.get(worker) {
            Some(waited_for) => self.lose_all(waited_for.attempts.keys().copied().collect())?,
            None if row.presence == Presence::Lost => {}
            None => {
                return not_admitted(
                    "the worker is in contact with the cluster; `grey node drain` moves its tasks",
                );
            }
        }
        Ok(Answer::Identity)
    }
}
