//! The rows of verifications match one another, and those of jobs and tenants.

use std::collections::BTreeMap;

use super::marks::{DEFERRED, Mark};
use super::rows::{VerdictCounts, VerifiedJob};
use crate::model::{JobId, TenantId, limits};
use crate::state::State;

/// The rows of 1 job's verifications.
#[derive(Debug, Default)]
struct Found {
    verdicts: VerdictCounts,
    open: u32,
}

impl State {
    pub(crate) fn check_verifications(&self) -> Result<(), String> {
        let mut found: BTreeMap<JobId, Found> = BTreeMap::new();
        for (task, row) in &self.verifications {
            let of_job = found.entry(row.job).or_default();
            of_job.open += u32::from(row.is_open());
            *of_job.verdicts.of(row.verdict) += u32::from(row.verdict.is_some() || row.is_awaited());
            if self.requested_verifications.contains_key(task) != (row.is_open() && row.started.is_none()) {
                return Err(format!("the verification of {task} is requested and started, or neither"));
            }
            let bounded = row.reexecutions > 0
                && usize::from(row.reexecutions) <= limits::REEXECUTIONS
                && row.results.len() <= usize::from(row.reexecutions);
            if !bounded || row.first.task != *task {
                return Err(format!("the verification of {task} has too many results, or those of another"));
            }
        }
        if self.requested_verifications.keys().any(|task| !self.verifications.contains_key(task)) {
            return Err("a verification is requested and has no row".to_owned());
        }
        let mut checks = self.reexecutions.keys().chain(self.check_batches.keys());
        if let Some(job) = checks.find(|job| !self.jobs.contains_key(job)) {
            return Err(format!("{job} runs tasks again, and has ended"));
        }
        let (mut counted, mut jobs) = (BTreeMap::<TenantId, u64>::new(), BTreeMap::<TenantId, u64>::new());
        for (job, row) in &self.verified_jobs {
            if row.counted > 0 {
                *counted.entry(row.tenant).or_default() += u64::from(row.counted);
            }
            if !self.old_rules().keeps_verdicts_in_rows() {
                *jobs.entry(row.tenant).or_default() += 1;
            }
            let found = found.remove(job).unwrap_or_default();
            if self.jobs.contains_key(job) != row.ended_at_ms.is_none()
                || !self.counts_match(*job, row, &found)
            {
                return Err(format!("{job} has {row:?}, and its verifications say {found:?}"));
            }
        }
        let mut named = found.keys().chain(self.deferred.keys());
        if let Some(job) = named.find(|job| !self.verified_jobs.contains_key(job)) {
            return Err(format!("a task of {job} is verified, and its job has no row"));
        }
        if !self.verified_tasks.iter().eq(&counted) || !self.verified_job_counts.iter().eq(&jobs) {
            return Err(format!("the tenants do not count {counted:?} verified tasks in {jobs:?} jobs"));
        }
        if !counted.is_empty() && self.old_rules().lacks_verification() {
            return Err("the state has verifications, which came with a later feature level".to_owned());
        }
        Ok(())
    }

    fn counts_match(&self, job: JobId, row: &VerifiedJob, found: &Found) -> bool {
        if self.old_rules().keeps_verdicts_in_rows() {
            let total = found.verdicts.total();
            return found.verdicts == row.verdicts
                && (row.counted == total || (row.counted > total && row.ended_at_ms.is_none()));
        }
        let (required, deferred) = match self.deferred.get(&job) {
            Some(count) => (self.marked(row.tasks, &[Mark::Required]).count(), *count as usize),
            None => (0, 0),
        };
        row.counted == found.open
            && row.verdicts.pending as usize == found.verdicts.pending as usize + required
            && (deferred == 0 || deferred == self.marked(row.tasks, &DEFERRED).count())
    }
}
