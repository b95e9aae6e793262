//! Jobs that start after other jobs.
//!
//! A job that waits has a row with the jobs that it waits for, and its tasks are in no queue. When one of these jobs
//! ends, a row keeps its result until all dependents have it. Each entry tells a bounded number of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::submission::{GroupSubmission, Submit};
use crate::model::{AfterJob, Counts, JobId, Rejection, TaskId, limits};
use crate::state::{State, Stop, Transaction};
use crate::table::RowIndex;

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

/// The jobs that wait for each job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Dependents(BTreeMap<JobId, BTreeSet<JobId>>);

impl RowIndex<JobId, JobWait> for Dependents {
    fn set(&mut self, job: &JobId, wait: &JobWait, present: bool) {
        for after in &wait.after {
            let dependents = self.0.entry(after.job).or_default();
            if present {
                dependents.insert(*job);
                continue;
            }
            dependents.remove(job);
            if dependents.is_empty() {
                self.0.remove(&after.job);
            }
        }
    }
}

fn refuse<T>(problem: &str, limit: usize) -> Result<T, Rejection> {
    let (field, problem) = ("after".to_owned(), problem.to_owned());
    Err(Rejection::OutOfBounds { field, problem, limit: limit as u64 })
}

/// Checks the jobs that a submission waits for. Its first group names them.
pub(crate) fn check_after_jobs(groups: &[GroupSubmission]) -> Result<(), Rejection> {
    for (number, group) in groups.iter().enumerate() {
        let options = &group.spec.options;
        if options.unmet_job.is_some() {
            return refuse("has a result, which only the cluster may set", 0);
        }
        if options.after_failure.as_ref().map(Vec::len) > options.after_jobs.as_ref().map(Vec::len) {
            return refuse("lacks jobs whose failure is awaited", 0);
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
        self.job_waits.get(&job)
    }

    /// Whether a live job runs only if `earlier` does not succeed.
    pub fn awaits_failure(&self, job: JobId, earlier: JobId) -> bool {
        let first = self.jobs.get(&job).and_then(|job| self.spec(job.info.tasks.first));
        first.is_some_and(|spec| spec.job_settings().awaits_failure_of(earlier))
    }

    /// Whether the tasks of a group wait for other tasks of their job, or for other jobs.
    pub fn waits_for_others(&self, group: TaskId, job: JobId) -> bool {
        self.job_waits.contains_key(&job)
            || self.stage_progress(group).is_some_and(|progress| progress.waiting)
    }

    /// A job that waits is live and has not started, and each job that it waits for will end or has just ended.
    pub(crate) fn check_job_waits(&self) -> Result<(), String> {
        for (id, wait) in self.job_waits.iter() {
            let job = self.jobs.get(id).ok_or_else(|| format!("{id} waits for others and has ended"))?;
            let tasks = job.info.tasks;
            if job.held() > 0 || self.live.range(tasks.first..tasks.end()).next().is_some() {
                return Err(format!("{id} started before the jobs that it waits for had ended"));
            }
            let comes = |after: &AfterJob| {
                self.jobs.contains_key(&after.job) || self.ended_jobs.contains_key(&after.job)
            };
            if wait.after.is_empty() || !wait.after.iter().all(comes) {
                return Err(format!("{id} waits for a job whose end nobody will report"));
            }
        }
        match self.ended_jobs.keys().find(|job| self.jobs.contains_key(job)) {
            Some(job) => Err(format!("{job} is live and has a result for its dependents")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    /// The jobs that a submission has to wait for, and those whose result cancels it.
    pub(crate) fn awaited_jobs(&self, body: &Submit) -> Result<Vec<AfterJob>, Stop> {
        let mut awaited = Vec::new();
        for after in body.after_jobs() {
            let job = after.job;
            let awaits_failure =
                body.groups.first().is_some_and(|group| group.spec.job_settings().awaits_failure_of(job));
            match (self.rows.jobs.get(&job), after.ended) {
                (Some(row), _) if row.info.tenant == body.tenant => {
                    awaited.push(AfterJob { ended: None, ..*after });
                }
                // Another tenant's work is not even acknowledged to exist.
                (Some(_), _) => return Err(Rejection::UnknownJob(job).into()),
                (None, _) if job.0 == 0 || job.0 > self.rows.meta.jobs_submitted => {
                    return Err(Rejection::UnknownJob(job).into());
                }
                (None, None) => return Err(Rejection::JobJustEnded(job).into()),
                (None, Some(succeeded)) if after.any_result || succeeded != awaits_failure => {}
                (None, Some(_)) => awaited.push(*after),
            }
        }
        Ok(awaited)
    }

    /// Holds the tasks of a new job back. If a job has ended with the wrong result, the next entry cancels it.
    pub(crate) fn hold_job(&mut self, job: JobId, after: Vec<AfterJob>, ended_at_ms: u64) {
        for (unmet, succeeded) in after.iter().filter_map(|after| Some((after.job, after.ended?))) {
            if !self.rows.ended_jobs.contains(&unmet) {
                self.rows.ended_jobs.insert(unmet, EndedJob { succeeded, ended_at_ms });
            }
        }
        if !after.is_empty() {
            self.rows.job_waits.insert(job, JobWait { after });
        }
    }

    /// Keeps the result of an ended job for the jobs that wait for it.
    pub(crate) fn note_job_end(&mut self, job: JobId, counts: &Counts, ended_at_ms: u64) {
        self.rows.job_waits.remove(&job);
        if self.rows.base.job_waits.index.0.contains_key(&job) {
            let succeeded = counts.failed == 0 && counts.cancelled == 0;
            self.rows.ended_jobs.insert(job, EndedJob { succeeded, ended_at_ms });
        }
    }

    /// Gives the results of ended jobs to a bounded number of the jobs that wait for them. The next entry continues.
    pub(crate) fn settle_dependents(&mut self) -> Result<(), Stop> {
        let base = self.rows.base;
        let mut ended: VecDeque<JobId> =
            base.ended_jobs.keys().copied().take(limits::RELEASED_GROUPS).collect();
        let mut groups = 0;
        while let Some(job) = ended.pop_front() {
            let Some(result) = self.rows.ended_jobs.get(&job).copied() else { continue };
            for dependent in base.job_waits.index.0.get(&job).into_iter().flatten() {
                if groups >= limits::RELEASED_GROUPS {
                    return Ok(());
                }
                groups += self.settle_dependent(*dependent, job, result)?;
                // A cancelled job can have dependents of its own.
                if self.rows.ended_jobs.contains(dependent) {
                    ended.push_back(*dependent);
                }
            }
            self.rows.ended_jobs.remove(&job);
        }
        Ok(())
    }

    /// Returns the number of groups whose tasks were released or cancelled, at least 1.
    fn settle_dependent(&mut self, id: JobId, ended: JobId, result: EndedJob) -> Result<usize, Stop> {
        // Another result within the same entry can have cancelled the job.
        let Some(mut wait) = self.rows.job_waits.get(&id).cloned() else { return Ok(1) };
        let Some(place) = wait.after.iter().position(|after| after.job == ended) else { return Ok(1) };
        let after = wait.after.remove(place);
        let has_to_end = !after.any_result && result.succeeded == self.rows.base.awaits_failure(id, ended);
        if !has_to_end && !wait.after.is_empty() {
            self.rows.job_waits.insert(id, wait);
            return Ok(1);
        }
        self.rows.job_waits.remove(&id);
        let job = self.rows.jobs.get(&id).cloned().ok_or(Stop::Bug("a job that waits has ended"))?;
        let groups = self.group_ids(&job).len().max(1);
        if has_to_end {
            let first = self.rows.specs.get_mut(&job.info.tasks.first);
            Arc::make_mut(first.ok_or(Stop::Bug("a job without its first group"))?).options.unmet_job =
                Some(ended);
            let cancelled = self.cancel_tasks(id, &job, job.info.tasks)?;
            self.event_cancelled(id, cancelled);
            self.end_job_if_done(id, result.ended_at_ms)?;
        } else {
            self.return_after_release(id);
        }
        Ok(groups)
    }
}
