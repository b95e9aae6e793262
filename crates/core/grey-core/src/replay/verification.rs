//! Verifications whose rows keep their verdicts, and the move of these verdicts to the log.

use crate::model::{Answer, JobId, Rejection, TaskId, TenantId, Verdict, limits};
use crate::state::{Stop, Transaction};
use crate::verification::{Verification, VerifyTask};

impl Transaction<'_> {
    pub(crate) fn verify_in_row(
        &mut self,
        body: VerifyTask,
        ended_at_ms: Option<u64>,
    ) -> Result<Answer, Stop> {
        let (task, job) = (body.first.task, body.job);
        let before = self.rows.verifications.get(&task).map(|row| row.verdict);
        let is_counted = before.is_some() || self.is_verified_at_end(task);
        self.keep_verified_job(job, body.tenant, body.tasks, ended_at_ms)?;
        self.reserve_rows(job, body.tenant, (!is_counted).into())?;
        if let Some(verdict) = before {
            let count = self.verified_job_mut(job)?.verdicts.of(verdict);
            *count = count.checked_sub(1).ok_or(Stop::Bug("a job's verdicts fell below zero"))?;
        }
        self.request_in_row(Verification::new(job, body.reexecutions, body.first), body.submitter)?;
        Ok(Answer::Done)
    }

    pub(crate) fn request_in_row(&mut self, row: Verification, submitter: String) -> Result<(), Stop> {
        self.verified_job_mut(row.job)?.verdicts.add(None);
        self.request_reexecutions(row, submitter);
        Ok(())
    }

    /// Whether a task of a live job is verified at its end. Such tasks count from their submission on.
    fn is_verified_at_end(&self, task: TaskId) -> bool {
        let group = self.rows.base.group_of(task).map(|(first, _)| first);
        let spec = group.and_then(|first| self.rows.specs.get(&first));
        spec.is_some_and(|spec| spec.options.reexecutions.is_some())
    }

    /// Counts more verified tasks of a tenant.
    pub(crate) fn reserve_rows(&mut self, job: JobId, tenant: TenantId, more: u32) -> Result<(), Stop> {
        let row = self.verified_job_mut(job)?;
        row.counted = row.counted.saturating_add(more);
        let more = u64::from(more);
        if more == 0 {
            return Ok(());
        }
        let count = self.rows.verified_tasks.get(&tenant).copied().unwrap_or(0).saturating_add(more);
        if count > limits::TENANT_VERIFICATIONS {
            let what = "verified tasks".to_owned();
            return Err(Rejection::QueueFull { what, limit: limits::TENANT_VERIFICATIONS }.into());
        }
        let all = self.rows.base.verified_tasks.values().fold(more, |sum, count| sum.saturating_add(*count));
        if all > limits::VERIFICATIONS {
            let what = "verified tasks, together with those of all other tenants,".to_owned();
            return Err(Rejection::QueueFull { what, limit: limits::VERIFICATIONS }.into());
        }
        self.rows.verified_tasks.insert(tenant, count);
        Ok(())
    }

    /// Ends the count of an ended job's tasks that will not be verified any more.
    pub(crate) fn free_unused_rows(&mut self, job: JobId) -> Result<(), Stop> {
        let row = self.verified_job_mut(job)?;
        let unused = row.counted.checked_sub(row.verdicts.total());
        self.uncount_verified(job, unused.ok_or(Stop::Bug("a job counts too few verified tasks"))?)
    }

    /// Appends the verdicts of all rows to the log, and counts only open verifications from here on. A contradicted
    /// task keeps its row, from which lookups find the origin of a cache hit.
    pub(crate) fn move_verdicts_to_log(&mut self) -> Result<(), Stop> {
        let state = self.rows.base;
        for (job, row) in &state.verified_jobs {
            self.uncount_verified(*job, row.counted.saturating_sub(row.verdicts.pending))?;
            self.count_verified_job(row.tenant, 1);
        }
        for (task, row) in &state.verifications {
            // A verification that has not started may have replaced one that has.
            self.note_check_job(row.job, row.started.unwrap_or(JobId(state.meta.jobs_submitted)))?;
            let Some(verdict) = row.verdict else { continue };
            self.publish_verdict(row, verdict, None)?;
            if verdict != Verdict::NotReproducible {
                self.rows.verifications.remove(task);
            }
        }
        Ok(())
    }
}
