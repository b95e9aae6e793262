//! Attempts without a process, whose files wait for room on the servers or for the bucket. They are *parked*: other jobs
//! get their resources, and their own job starts no further task, which would wait as well. A parked attempt never starts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::rows::Worker;
use crate::model::{Answer, AttemptId, JobId, TaskId, TaskSpec, WorkerId};
use crate::state::{State, Stop, Transaction};
use crate::table::RowIndex;

/// Parks an attempt until it ends. Its worker repeats the message while the output waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkAttempt {
    pub worker: WorkerId,
    pub attempt: AttemptId,
}

/// The number of parked attempts of each job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ParkedJobs(BTreeMap<JobId, u32>);

impl RowIndex<TaskId, JobId> for ParkedJobs {
    fn set(&mut self, _: &TaskId, job: &JobId, present: bool) {
        let count = self.0.entry(*job).or_default();
        *count = if present { count.saturating_add(1) } else { count.saturating_sub(1) };
        if *count == 0 {
            self.0.remove(job);
        }
    }
}

impl State {
    pub fn is_parked(&self, task: TaskId) -> bool {
        self.parked.contains_key(&task)
    }

    /// Whether the output of one of a job's attempts waits.
    pub fn has_parked(&self, job: JobId) -> bool {
        self.parked.index.0.contains_key(&job)
    }
}

impl Worker {
    fn park(&mut self, spec: &TaskSpec) -> Option<()> {
        // The attempt keeps its slot.
        self.release(spec).map(|()| self.held += 1)
    }
}

impl Transaction<'_> {
    pub(crate) fn park_attempt(
        &mut self,
        ParkAttempt { worker, attempt }: ParkAttempt,
    ) -> Result<Answer, Stop> {
        let held = self.held_attempt(worker, attempt).map(|live| live.group);
        let Some(group) = held.filter(|_| !self.rows.parked.contains(&attempt.task)) else {
            return Ok(Answer::Done);
        };
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?.clone();
        self.worker_mut(worker)?.park(&spec).ok_or(Stop::Bug("a worker's charge fell below zero"))?;
        self.release_card_part(worker, attempt.task, &spec)?;
        let (job, _) = self.job_and_tenant(group)?;
        self.rows.parked.insert(attempt.task, job);
        Ok(Answer::Done)
    }

    /// Removes an attempt from its worker's charge, which is only its slot if it was parked.
    pub(crate) fn release_from_worker(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        spec: &TaskSpec,
    ) -> Result<(), Stop> {
        self.release_card_part(worker, task, spec)?;
        let released = if self.rows.parked.contains(&task) {
            self.rows.parked.remove(&task);
            let row = self.worker_mut(worker)?;
            row.held.checked_sub(1).map(|held| row.held = held)
        } else {
            self.worker_mut(worker)?.release(spec)
        };
        released.ok_or(Stop::Bug("a worker's charge fell below zero"))
    }
}
