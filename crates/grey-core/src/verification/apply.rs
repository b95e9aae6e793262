//! Verifications: their requests, their re-executions and their verdicts.

use std::sync::Arc;

use grey_proof::Digest;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::rows::{ComparedResult, RequestedVerification, Verification, VerifiedJob};
use crate::content::{Retained, RetentionRow};
use crate::jobs::{GroupSubmission, Submit};
use crate::model::{
    Answer, AttemptId, AttemptResult, Effect, Event, EventKind, JobId, Outcome, Rejection, TaskId, TaskRange,
    TenantId, Verdict, WorkerId, limits,
};
use crate::state::{Stop, Transaction};

/// Requests the verification of a task that has ended. The proposer takes the facts from the records of the task and its
/// job, because the state has live tasks only. A verification that has no verdict yet stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyTask {
    pub tenant: TenantId,
    /// The authenticated sender, who becomes the submitter of the re-executions.
    pub submitter: String,
    pub job: JobId,
    /// The tasks of the job.
    pub tasks: TaskRange,
    /// Wall clock of the job's end, milliseconds since 1970. Unset while the job is live.
    pub ended_at_ms: Option<u64>,
    /// The number of re-executions, each on another worker; 1 to [`limits::REEXECUTIONS`].
    pub reexecutions: u16,
    /// The task's accepted result.
    pub first: ComparedResult,
}

/// Starts the requested re-executions of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartVerification {
    pub task: TaskId,
    /// A job with a single task that computes the same. `apply` repeats the task for each re-execution, and keeps the
    /// re-executions apart.
    pub submission: Submit,
}

impl Serialize for StartVerification {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.task, &self.submission, self.submission.listed_options()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StartVerification {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StartVerification, D::Error> {
        let (task, submission, options): (_, Submit, _) = Deserialize::deserialize(deserializer)?;
        let submission =
            submission.with_options(options).ok_or_else(|| D::Error::custom("misplaced options"))?;
        Ok(StartVerification { task, submission })
    }
}

/// Ends a verification whose re-executions cannot start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonVerification {
    pub task: TaskId,
    /// The reason, for people; at most [`limits::MESSAGE_BYTES`] bytes.
    pub reason: String,
}

fn refuse(field: &str, problem: &str, limit: u64) -> Stop {
    Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit }.into()
}

impl Transaction<'_> {
    pub(crate) fn verify_task(&mut self, body: VerifyTask) -> Result<Answer, Stop> {
        let (task, job) = (body.first.task, body.job);
        if body.reexecutions == 0 || usize::from(body.reexecutions) > limits::REEXECUTIONS {
            return Err(refuse("workers", "are none or too many", limits::REEXECUTIONS as u64));
        }
        if body.submitter.len() > limits::NAME_BYTES {
            return Err(refuse("submitter", "is too long", limits::NAME_BYTES as u64));
        }
        let tenant = self.rows.tenants.get(&body.tenant).ok_or(Rejection::UnknownTenant(body.tenant))?;
        if tenant.suspended {
            return Err(Rejection::TenantSuspended(body.tenant).into());
        }
        let ended_at_ms = self.end_of_verified(&body).ok_or(Rejection::UnknownTask(task))?;
        let others = self.rows.base.workers.values().filter(|row| row.node != body.first.node);
        let others = others.take(limits::REEXECUTIONS).count();
        if others < usize::from(body.reexecutions) {
            let problem = "are more than the cluster has besides the one that ran the task";
            return Err(refuse("workers", problem, others as u64));
        }
        let before = self.rows.verifications.get(&task).map(|row| row.verdict);
        if before == Some(None) {
            return Ok(Answer::Done);
        }
        let is_counted = before.is_some() || self.is_verified_at_end(task);
        self.count_verified(body.tenant, u64::from(!is_counted))?;
        if !self.rows.verified_jobs.contains(&job) {
            self.insert_verified_job(job, body.tenant, body.tasks, 0, ended_at_ms);
        }
        let row = self.rows.verified_jobs.get_mut(&job).ok_or(Stop::Bug("a verified job disappeared"))?;
        row.counted = row.counted.saturating_add(u32::from(!is_counted));
        if let Some(verdict) = before {
            let count = row.verdicts.of(verdict);
            *count = count.checked_sub(1).ok_or(Stop::Bug("a job's verdicts fell below zero"))?;
        }
        self.request_verification(job, body.reexecutions, body.first, body.submitter)?;
        Ok(Answer::Done)
    }

    /// The end of the job of a task to verify; `Some(None)` while the job is live. `None` if there is no such task, or
    /// it has not ended, or its record has expired.
    fn end_of_verified(&self, body: &VerifyTask) -> Option<Option<u64>> {
        let task = body.first.task;
        if let Some(row) = self.rows.jobs.get(&body.job) {
            let info = &row.info;
            let is_waiting = || {
                let group = self.rows.base.group_of(task).and_then(|(first, _)| self.rows.groups.get(&first));
                group.is_none_or(|group| self.rows.base.is_unassigned(group, task))
            };
            let has_ended = !self.rows.live.contains(&task) && !is_waiting();
            let is_of_job = info.tenant == body.tenant && info.tasks == body.tasks;
            return (is_of_job && info.tasks.contains(task) && has_ended).then_some(None);
        }
        let meta = &self.rows.meta;
        let was_submitted = body.job.0 > 0
            && body.job.0 <= meta.jobs_submitted
            && body.tasks.contains(task)
            && body.tasks.end().0 <= meta.tasks_submitted.saturating_add(1);
        let released_ms = self.retention().map_or(0, |row| row.released_until_ms(Retained::History));
        let ended_at_ms =
            body.ended_at_ms.filter(|ended_at_ms| was_submitted && *ended_at_ms > released_ms)?;
        // Rows of another job would have these tasks already.
        let row = self.rows.verified_jobs.get(&body.job);
        row.is_none_or(|row| row.tasks == body.tasks && row.tenant == body.tenant)
            .then_some(Some(ended_at_ms))
    }

    /// Whether a task of a live job is verified at its end. Such tasks count from their submission on.
    fn is_verified_at_end(&self, task: TaskId) -> bool {
        let group = self.rows.base.group_of(task).map(|(first, _)| first);
        let spec = group.and_then(|first| self.rows.specs.get(&first));
        spec.is_some_and(|spec| spec.options.reexecutions.is_some())
    }

    /// Counts more verified tasks of a tenant.
    fn count_verified(&mut self, tenant: TenantId, more: u64) -> Result<(), Stop> {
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

    fn uncount_verified(&mut self, tenant: TenantId, less: u64) -> Result<(), Stop> {
        let count = self.rows.verified_tasks.get(&tenant).copied().unwrap_or(0);
        match count.checked_sub(less).ok_or(Stop::Bug("a tenant's verified tasks fell below zero"))? {
            0 => self.rows.verified_tasks.remove(&tenant),
            left => self.rows.verified_tasks.insert(tenant, left),
        }
        Ok(())
    }

    fn insert_verified_job(
        &mut self,
        job: JobId,
        tenant: TenantId,
        tasks: TaskRange,
        counted: u32,
        ended_at_ms: Option<u64>,
    ) {
        let verdicts = Default::default();
        let row = VerifiedJob { tenant, tasks, ended_at_ms, counted, verdicts };
        self.rows.verified_jobs.insert(job, row);
    }

    /// Counts the tasks of a new job that are verified at their end.
    pub(crate) fn reserve_verifications(
        &mut self,
        job: JobId,
        tenant: TenantId,
        tasks: TaskRange,
        groups: &[GroupSubmission],
    ) -> Result<(), Stop> {
        let verified = groups.iter().filter(|group| group.spec.options.reexecutions.is_some());
        let counted = verified.fold(0u32, |sum, group| sum.saturating_add(group.count));
        if counted > 0 {
            self.count_verified(tenant, u64::from(counted))?;
            self.insert_verified_job(job, tenant, tasks, counted, None);
        }
        Ok(())
    }

    fn request_verification(
        &mut self,
        job: JobId,
        reexecutions: u16,
        first: ComparedResult,
        submitter: String,
    ) -> Result<(), Stop> {
        let row =
            self.rows.verified_jobs.get_mut(&job).ok_or(Stop::Bug("a verified task without its job"))?;
        row.verdicts.pending = row.verdicts.pending.saturating_add(1);
        let verification = Verification {
            job,
            reexecutions,
            first,
            started: None,
            results: Vec::new(),
            verdict: None,
            reason: String::new(),
        };
        self.rows.verifications.insert(first.task, verification);
        self.rows.requested_verifications.insert(first.task, RequestedVerification { submitter });
        Ok(())
    }

    /// Submits the re-executions as a job of the tenant, under its quota. The row stays as it is if that is refused.
    pub(crate) fn start_verification(&mut self, body: StartVerification) -> Result<Answer, Stop> {
        let task = body.task;
        if !self.rows.requested_verifications.contains(&task) {
            return Err(Rejection::UnknownTask(task).into());
        }
        let unknown = Stop::Bug("a requested verification without its row");
        let row = self.rows.verifications.get(&task).cloned().ok_or(unknown)?;
        let tenant = self.rows.verified_jobs.get(&row.job).map(|row| row.tenant);
        if tenant != Some(body.submission.tenant) {
            return Err(Rejection::UnknownTask(task).into());
        }
        let submission = repeated(body.submission, row.reexecutions, row.first.node)?;
        let answer = self.submit(submission)?;
        let Answer::Submitted { job, .. } = answer else {
            return Err(Stop::Bug("a submission had another answer"));
        };
        self.rows.reexecutions.insert(job, task);
        self.rows.requested_verifications.remove(&task);
        self.rows.verifications.insert(task, Verification { started: Some(job), ..row });
        Ok(answer)
    }

    pub(crate) fn abandon_verification(&mut self, body: AbandonVerification) -> Result<Answer, Stop> {
        if body.reason.len() > limits::MESSAGE_BYTES {
            return Err(refuse("reason", "is too long", limits::MESSAGE_BYTES as u64));
        }
        if !self.rows.requested_verifications.contains(&body.task) {
            return Err(Rejection::UnknownTask(body.task).into());
        }
        self.rows.requested_verifications.remove(&body.task);
        self.conclude(body.task, |_| (Verdict::Inconclusive, body.reason))?;
        Ok(Answer::Done)
    }

    fn conclude(
        &mut self,
        task: TaskId,
        judge: impl FnOnce(&Verification) -> (Verdict, String),
    ) -> Result<(), Stop> {
        // The row expires with the job's record, even if a re-execution takes longer.
        let Some(row) = self.rows.verifications.get_mut(&task) else { return Ok(()) };
        let (verdict, reason) = judge(row);
        (row.verdict, row.reason) = (Some(verdict), reason);
        let job = row.job;
        let of_job = self.rows.verified_jobs.get_mut(&job);
        let verdicts = &mut of_job.ok_or(Stop::Bug("a verified task without its job"))?.verdicts;
        let pending = verdicts.pending.checked_sub(1);
        verdicts.pending = pending.ok_or(Stop::Bug("a job's verdicts fell below zero"))?;
        *verdicts.of(Some(verdict)) += 1;
        let kind = EventKind::Verified { task, verdict };
        self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
        Ok(())
    }

    /// After an accepted result, requests the verification that the task's option demands, or notes the result of a
    /// re-execution.
    pub(crate) fn compare_result(
        &mut self,
        worker: WorkerId,
        attempt: AttemptId,
        (job, group): (JobId, TaskId),
        result: &AttemptResult,
    ) -> Result<(), Stop> {
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let (reexecutions, verified) = (spec.options.reexecutions, self.rows.reexecutions.get(&job).copied());
        let has_result = !matches!(result.outcome, Outcome::Infrastructure | Outcome::Cancelled);
        let is_compared = reexecutions.is_some() || verified.is_some();
        if !is_compared || !has_result || self.rows.live.contains(&attempt.task) {
            return Ok(());
        }
        let Ok(result_hash) = result.manifest().result_hash() else { return Ok(()) };
        let AttemptId { task, epoch } = attempt;
        let node = self.worker_mut(worker)?.node;
        let compared = ComparedResult { task, epoch, node, outcome: result.outcome, result_hash };
        if let Some(verified) = verified {
            if let Some(row) =
                self.rows.verifications.get_mut(&verified).filter(|row| row.started == Some(job))
            {
                row.results.push(compared);
            }
        } else if let Some(reexecutions) = reexecutions {
            self.request_verification(job, reexecutions, compared, String::new())?;
        }
        Ok(())
    }

    /// Ends the verification whose re-executions a job was, and the count of tasks that will not be verified any more.
    pub(crate) fn settle_verifications(&mut self, job: JobId, ended_at_ms: u64) -> Result<(), Stop> {
        if let Some(task) = self.rows.reexecutions.get(&job).copied() {
            self.rows.reexecutions.remove(&job);
            if self.rows.verifications.get(&task).is_some_and(|row| row.started == Some(job)) {
                let blames_refused_inputs = self.old_rules().blames_refused_inputs();
                self.conclude(task, |row| row.judge(blames_refused_inputs))?;
            }
        }
        let Some(row) = self.rows.verified_jobs.get(&job).cloned() else { return Ok(()) };
        let verified = row.verdicts.total();
        let less =
            row.counted.checked_sub(verified).ok_or(Stop::Bug("a job counts too few verified tasks"))?;
        self.uncount_verified(row.tenant, u64::from(less))?;
        if verified == 0 {
            self.rows.verified_jobs.remove(&job);
        } else {
            let row = VerifiedJob { ended_at_ms: Some(ended_at_ms), counted: verified, ..row };
            self.rows.verified_jobs.insert(job, row);
        }
        Ok(())
    }

    /// Removes the verifications of jobs whose records have expired. An entry removes a bounded number, and the next
    /// release the others.
    pub(crate) fn release_verifications(&mut self, retention: &RetentionRow) -> Result<(), Stop> {
        let history_ms = retention.released_until_ms(Retained::History);
        let has_expired = |row: &VerifiedJob| row.ended_at_ms.is_some_and(|ended_ms| ended_ms <= history_ms);
        let mut left = limits::EXPIRIES_PER_ENTRY;
        let base = self.rows.base;
        for (job, row) in base.verified_jobs.iter().filter(|(_, row)| has_expired(row)) {
            for (task, _) in base.verifications.range(row.tasks.first..row.tasks.end()) {
                self.rows.verifications.remove(task);
                self.rows.requested_verifications.remove(task);
            }
            self.rows.verified_jobs.remove(job);
            self.uncount_verified(row.tenant, u64::from(row.counted))?;
            left = left.saturating_sub(row.counted as usize);
            if left == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Keeps the tasks of a job apart that avoid nodes: while one of them is on a node, or has ended there, the others
    /// avoid it too.
    pub(crate) fn keep_apart(&mut self, job: JobId, worker: WorkerId, is_there: bool) -> Result<(), Stop> {
        let node = self.worker_mut(worker)?.node;
        let job = self.job_mut(job)?.clone();
        for first in self.group_ids(&job) {
            let Some(kept) = self.rows.specs.get_mut(&first) else { continue };
            let Some(mut avoided) = kept.options.avoided_nodes.clone() else { continue };
            match (avoided.binary_search(&node), is_there) {
                (Err(place), true) => avoided.insert(place, node),
                (Ok(place), false) => drop(avoided.remove(place)),
                _ => continue,
            }
            let key = kept.known_exec_key();
            Arc::make_mut(kept).options.avoided_nodes = Some(avoided);
            // Options are no part of the key.
            key.into_iter().for_each(|key| kept.keep_exec_key(key));
        }
        Ok(())
    }
}

/// The submission of a task with `reexecutions` tasks in its place, which avoid a node and one another.
fn repeated(mut submission: Submit, reexecutions: u16, node: Digest) -> Result<Submit, Stop> {
    let group = submission.groups.pop().filter(|group| group.count == 1 && submission.groups.is_empty());
    let flow = &mut submission.flow;
    let is_single = submission.key.is_none()
        && flow.stages.len() <= 1
        && flow.stages.iter().all(|stage| stage.groups == 1 && stage.items.is_none());
    let Some(mut group) = group.filter(|_| is_single) else {
        return Err(refuse("tasks", "are not a single task outside of an array", 1));
    };
    // The first result counts, also if it is a failure.
    group.spec.retries.failure = 0;
    group.spec.options.reexecutions = None;
    group.spec.options.avoided_nodes = Some(vec![node]);
    flow.stages.iter_mut().for_each(|stage| stage.groups = reexecutions.into());
    (flow.parallel, flow.max_failures) = (None, None);
    submission.groups = vec![group; reexecutions.into()];
    Ok(submission)
}
