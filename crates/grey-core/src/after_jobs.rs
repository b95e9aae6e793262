//! Jobs that start after other jobs.
//!
//! A job that waits has a row with the jobs that it waits for, and its tasks are in no queue. When one of these jobs
//! ends, a row keeps its result until all dependents have it. Each entry tells a bounded number of them.

use serde::{Deserialize, Serialize};

use crate::command::{GroupSubmission, Submit};
use crate::ids::{JobId, TaskId};
use crate::limits;
use crate::rejection::Rejection;
use crate::state::State;

/// A job that another one waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AfterJob {
    pub job: JobId,
    /// Whether the end of the job suffices. Otherwise all of its tasks must succeed.
    pub any_result: bool,
    /// For a job that has ended before the submission: whether all of its tasks succeeded. The proposer takes this from
    /// the job's record, because the state has live jobs only.
    pub ended: Option<bool>,
}

/// The row of a job that waits for others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWait {
    /// The jobs that it still waits for, ascending.
    pub after: Vec<AfterJob>,
}

/// The row of a job that has ended, while some jobs that wait for it do not have its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedJob {
    /// Whether all of its tasks succeeded.
    pub succeeded: bool,
    /// Wall clock, milliseconds since 1970.
    pub ended_at_ms: u64,
}

fn refuse<T>(problem: &str, limit: usize) -> Result<T, Rejection> {
    let (field, problem) = ("after".to_owned(), problem.to_owned());
    Err(Rejection::OutOfBounds { field, problem, limit: limit as u64 })
}

/// Checks the jobs that a submission waits for. Its first group names them.
pub(crate) fn check(groups: &[GroupSubmission]) -> Result<(), Rejection> {
    for (number, group) in groups.iter().enumerate() {
        let options = &group.spec.options;
        if options.unmet_job.is_some() {
            return refuse("has a result, which only the cluster notes", 0);
        }
        let Some(after) = &options.after_jobs else { continue };
        if number > 0 || after.is_empty() {
            return refuse("names no job, or belongs to a single task", 0);
        }
        if after.len() > limits::AFTER_JOBS {
            return refuse("names too many jobs", limits::AFTER_JOBS);
        }
        if !after.is_sorted_by(|left, right| left.job < right.job) {
            return refuse("names a job twice", 0);
        }
    }
    Ok(())
}

impl Submit {
    /// The jobs that the submission waits for.
    pub fn after_jobs(&self) -> &[AfterJob] {
        let first = self.groups.first().and_then(|group| group.spec.options.after_jobs.as_ref());
        first.map_or(&[], Vec::as_slice)
    }
}

impl State {
    /// The jobs that a live job still waits for; `None` if it waits for none.
    pub fn job_wait(&self, job: JobId) -> Option<&JobWait> {
        self.automation.job_waits.get(&job)
    }

    /// Whether the tasks of a group wait for other tasks of their job, or for other jobs.
    pub fn waits_for_others(&self, group: TaskId, job: JobId) -> bool {
        self.automation.job_waits.contains_key(&job)
            || self.stage_progress(group).is_some_and(|progress| progress.waiting)
    }

    /// A job that waits is live and has not started, and each job that it waits for will end or has just ended.
    pub(crate) fn check_job_waits(&self) -> Result<(), String> {
        for (id, wait) in &self.automation.job_waits {
            let job = self.jobs.get(id).ok_or_else(|| format!("{id} waits for others and has ended"))?;
            let tasks = job.info.tasks;
            if job.held() > 0 || self.live.range(tasks.first..tasks.end()).next().is_some() {
                return Err(format!("{id} started before the jobs that it waits for had ended"));
            }
            let comes = |after: &AfterJob| {
                self.jobs.contains_key(&after.job) || self.automation.ended_jobs.contains_key(&after.job)
            };
            if wait.after.is_empty() || !wait.after.iter().all(comes) {
                return Err(format!("{id} waits for a job whose end nobody will report"));
            }
        }
        match self.automation.ended_jobs.keys().find(|job| self.jobs.contains_key(job)) {
            Some(job) => Err(format!("{job} is live and has a result for its dependents")),
            None => Ok(()),
        }
    }
}
