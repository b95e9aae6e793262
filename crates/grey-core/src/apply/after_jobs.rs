//! Jobs that wait for other jobs. The end of a job releases them, or cancels those that need its success.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Application, Stop};
use crate::after_jobs::{AfterJob, EndedJob, JobWait};
use crate::command::Submit;
use crate::ids::JobId;
use crate::limits;
use crate::rejection::Rejection;
use crate::rows::Counts;

impl Application<'_> {
    /// The jobs that a submission has to wait for, and those whose failure cancels it.
    pub(super) fn awaited_jobs(&self, body: &Submit) -> Result<Vec<AfterJob>, Stop> {
        let mut awaited = Vec::new();
        for after in body.after_jobs() {
            let job = after.job;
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
                (None, Some(succeeded)) if succeeded || after.any_result => {}
                (None, Some(_)) => awaited.push(*after),
            }
        }
        Ok(awaited)
    }

    /// Holds the tasks of a new job back. If a job that it needs has failed, the next entry cancels it.
    pub(super) fn hold_job(&mut self, job: JobId, after: Vec<AfterJob>, ended_at_ms: u64) {
        for failed in after.iter().filter(|after| after.ended == Some(false)) {
            if !self.rows.ended_jobs.contains(&failed.job) {
                self.rows.ended_jobs.insert(failed.job, EndedJob { succeeded: false, ended_at_ms });
            }
        }
        if !after.is_empty() {
            self.rows.job_waits.insert(job, JobWait { after });
        }
    }

    /// Keeps the result of an ended job for the jobs that wait for it.
    pub(super) fn note_job_end(&mut self, job: JobId, counts: &Counts, ended_at_ms: u64) {
        self.rows.job_waits.remove(&job);
        if self.rows.base.automation.dependents.contains_key(&job) {
            let succeeded = counts.failed == 0 && counts.cancelled == 0;
            self.rows.ended_jobs.insert(job, EndedJob { succeeded, ended_at_ms });
        }
    }

    /// Gives the results of ended jobs to a bounded number of the jobs that wait for them. The next entry continues.
    pub(super) fn settle_dependents(&mut self) -> Result<(), Stop> {
        let base = self.rows.base;
        let mut ended: VecDeque<JobId> =
            base.automation.ended_jobs.keys().copied().take(limits::RELEASED_GROUPS).collect();
        let mut groups = 0;
        while let Some(job) = ended.pop_front() {
            let Some(result) = self.rows.ended_jobs.get(&job).copied() else { continue };
            for dependent in base.automation.dependents.get(&job).into_iter().flatten() {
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
        let has_to_end = !result.succeeded && !after.any_result;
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
