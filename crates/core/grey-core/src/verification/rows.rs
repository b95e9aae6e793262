//! The rows of open verifications, and of jobs with verified tasks.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::marks::DEFERRED;
use super::party::Party;
use crate::content::{Retained, RetentionRow};
use crate::model::{
    AttemptId, ComparedResult, Findings, JobId, Outcome, TaskId, TaskRange, TenantId, Verdict, limits,
    tagged_fields, tail,
};
use crate::state::{State, Stop, Transaction, too_many};

impl ComparedResult {
    /// Whether both results contradict one another. Some outcomes depend on a worker's speed, memory or programs, so a
    /// difference to them says nothing about the task.
    fn contradicts(&self, other: &ComparedResult, blames_refused_inputs: bool) -> bool {
        self.result_hash != other.result_hash
            && depends_on_task_alone(self.outcome, blames_refused_inputs)
            && depends_on_task_alone(other.outcome, blames_refused_inputs)
    }
}

pub(super) fn depends_on_task_alone(outcome: Outcome, blames_refused_inputs: bool) -> bool {
    match outcome {
        Outcome::Exited(_) | Outcome::Signaled(_) | Outcome::OutputLimit | Outcome::OutputRefused => true,
        Outcome::InputRefused => blames_refused_inputs,
        Outcome::TimedOut
        | Outcome::Cancelled
        | Outcome::OutOfMemory
        | Outcome::CommandNotFound
        | Outcome::CommandNotExecutable
        | Outcome::Interrupted
        | Outcome::Infrastructure => false,
    }
}

/// A verified task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The job of the task.
    pub job: JobId,
    pub reexecutions: u16,
    /// The task's own result.
    pub first: ComparedResult,
    /// The job with the re-executions, once it has started.
    pub started: Option<JobId>,
    /// The results of the re-executions so far, in the order of their reports.
    pub results: Vec<ComparedResult>,
    /// Unset until all re-executions have ended.
    pub verdict: Option<Verdict>,
    /// Why the verification is inconclusive, for people; empty otherwise.
    pub reason: String,
    #[serde(with = "tail")]
    pub added: VerificationFields,
}

tagged_fields! {
    pub struct VerificationFields ends Verification.added {
        facts: ResultFacts = 1, since 36;
        /// The nodes of `results` that have an owner.
        owners: Vec<(Digest, String)> = 2, since 36;
        /// The cluster has drawn the task, and nobody has asked.
        sample: () = 3, since 36;
        /// The verdict stands, and further owners run the task to tell which worker is wrong.
        voting: () = 4, since 36;
    }
}

/// The facts about a task's own result that its verification needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultFacts {
    pub group: TaskId,
    /// The owner of its worker.
    pub owner: Option<String>,
    /// The attempt that has computed the result, if the task was a cache hit.
    pub origin: Option<(JobId, AttemptId)>,
    /// Whether the task is reproducible, and nobody has entered it.
    pub is_evidence: bool,
}

impl Verification {
    pub(crate) fn new(job: JobId, reexecutions: u16, first: ComparedResult) -> Verification {
        let (results, reason, added) = Default::default();
        Verification { job, reexecutions, first, started: None, results, verdict: None, reason, added }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.verdict.is_none() || self.added.voting.is_some()
    }

    /// Whether its job counts it as pending.
    pub(super) fn is_awaited(&self) -> bool {
        self.verdict.is_none() && self.added.sample.is_none()
    }

    /// The number of re-executions that have no result yet.
    pub(super) fn missing(&self) -> u16 {
        self.reexecutions.saturating_sub(u16::try_from(self.results.len()).unwrap_or(u16::MAX))
    }

    pub(super) fn all_results(&self) -> impl Iterator<Item = &ComparedResult> {
        [&self.first].into_iter().chain(&self.results)
    }

    pub(super) fn owner_of(&self, node: Digest) -> Option<&str> {
        if node == self.first.node {
            return self.added.facts.as_ref()?.owner.as_deref();
        }
        self.added.owners.as_ref()?.iter().find(|(other, _)| *other == node).map(|(_, owner)| owner.as_str())
    }

    fn origin(&self) -> Option<(JobId, AttemptId)> {
        self.added.facts.as_ref()?.origin
    }

    /// The task, and the origin of a cache hit. All other hits on the origin have the same result.
    pub(super) fn tasks_with_result(&self) -> impl Iterator<Item = TaskId> {
        [self.first.task].into_iter().chain(self.origin().map(|(_, attempt)| attempt.task))
    }

    /// The parties that have a result.
    pub(super) fn parties(&self) -> impl Iterator<Item = Party<'_>> {
        self.all_results().map(|result| Party::of(result.node, self.owner_of(result.node)))
    }

    pub fn findings(&self) -> Findings {
        let owned = |result: &ComparedResult| (*result, self.owner_of(result.node).map(str::to_owned));
        Findings {
            first: owned(&self.first),
            origin: self.origin(),
            checks: self.results.iter().map(owned).collect(),
            reexecutions: self.reexecutions,
            started: self.started,
            reason: self.reason.clone(),
            is_sample: self.added.sample.is_some(),
            outvoted: None,
        }
    }

    /// The verdict over the results, after all re-executions have ended, and the reason if it is inconclusive.
    pub(crate) fn judge(&self, blames_refused_inputs: bool) -> (Verdict, String) {
        if self.results.iter().any(|result| result.contradicts(&self.first, blames_refused_inputs)) {
            return (Verdict::NotReproducible, String::new());
        }
        let missing = self.missing();
        if missing > 0 {
            let reason = format!("{missing} of {} re-execution(s) ended without a result", self.reexecutions);
            return (Verdict::Inconclusive, reason);
        }
        let all = self.results.iter().chain([&self.first]);
        match self.results.iter().find(|result| result.result_hash != self.first.result_hash) {
            None => (Verdict::Reproduced, String::new()),
            Some(_) => {
                let class = all
                    .map(|result| result.outcome)
                    .find(|outcome| !depends_on_task_alone(*outcome, blames_refused_inputs));
                let cause = match class {
                    Some(Outcome::InputRefused) => "so its program did not start",
                    _ => "which can depend on its worker",
                };
                let reason = format!("an attempt ended with `{}`, {cause}", class.map_or("", Outcome::class));
                (Verdict::Inconclusive, reason)
            }
        }
    }
}

/// A verification whose re-executions have not started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedVerification {
    /// The sender of the request; empty if the task's own option demands the verification.
    pub submitter: String,
}

/// The verified tasks of a job. A sample counts only if it contradicts its result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictCounts {
    pub pending: u32,
    pub reproduced: u32,
    pub not_reproducible: u32,
    pub inconclusive: u32,
}

impl VerdictCounts {
    pub fn total(&self) -> u32 {
        [self.pending, self.reproduced, self.not_reproducible, self.inconclusive]
            .into_iter()
            .fold(0, u32::saturating_add)
    }

    pub(crate) fn add(&mut self, verdict: Option<Verdict>) {
        *self.of(verdict) = self.of(verdict).saturating_add(1);
    }

    pub(super) fn remove(&mut self, verdict: Option<Verdict>) {
        *self.of(verdict) = self.of(verdict).saturating_sub(1);
    }

    pub(crate) fn of(&mut self, verdict: Option<Verdict>) -> &mut u32 {
        match verdict {
            None => &mut self.pending,
            Some(Verdict::Reproduced) => &mut self.reproduced,
            Some(Verdict::NotReproducible) => &mut self.not_reproducible,
            Some(Verdict::Inconclusive) => &mut self.inconclusive,
        }
    }
}

/// A job with verified tasks. It is kept as long as the job's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedJob {
    pub tenant: TenantId,
    pub tasks: TaskRange,
    /// Wall clock of the job's end, milliseconds since 1970. Unset while the job is live.
    pub ended_at_ms: Option<u64>,
    /// The verifications that count towards the tenant's limit.
    pub counted: u32,
    pub verdicts: VerdictCounts,
    #[serde(with = "tail")]
    pub added: VerifiedJobFields,
}

tagged_fields! {
    pub struct VerifiedJobFields ends VerifiedJob.added {
        /// No later job has run one of its tasks again.
        last_check: JobId = 1, since 36;
        /// The groups whose results vary on most workers. They accuse nobody.
        varying: Vec<TaskId> = 2, since 36;
    }
}

impl State {
    /// The open verification of a task. The history has the others.
    pub fn verification(&self, task: TaskId) -> Option<&Verification> {
        self.verifications.get(&task)
    }

    /// The verified tasks of a job by verdict.
    pub fn verdicts_of(&self, job: JobId) -> Option<VerdictCounts> {
        self.verified_jobs.get(&job).map(|row| row.verdicts).filter(|verdicts| verdicts.total() > 0)
    }

    /// Verifications whose re-executions have not started, ascending by task.
    pub fn requested_verifications(
        &self,
    ) -> impl Iterator<Item = (TaskId, &RequestedVerification, &Verification)> {
        self.requested_verifications
            .iter()
            .filter_map(|(task, row)| Some((*task, row, self.verifications.get(task)?)))
    }

    /// The verified task whose re-executions a live job runs.
    pub fn verified_by(&self, job: JobId) -> Option<TaskId> {
        self.reexecutions.get(&job).copied()
    }

    /// The latest job that has run a task of this one again, if the state knows it.
    pub fn last_check_of(&self, job: JobId) -> Option<JobId> {
        self.verified_jobs.get(&job)?.added.last_check
    }
}

impl Transaction<'_> {
    pub(crate) fn verified_job_mut(&mut self, job: JobId) -> Result<&mut VerifiedJob, Stop> {
        self.rows.verified_jobs.get_mut(&job).ok_or(Stop::Bug("a verified task without its job"))
    }

    /// Gives a job its row, unless it has one.
    pub(crate) fn keep_verified_job(
        &mut self,
        job: JobId,
        tenant: TenantId,
        tasks: TaskRange,
        ended_at_ms: Option<u64>,
    ) -> Result<(), Stop> {
        if self.rows.verified_jobs.contains(&job) {
            return Ok(());
        }
        if self.rows.verified_job_counts.get(&tenant) >= Some(&limits::TENANT_VERIFIED_JOBS) {
            return Err(too_many("jobs with verified tasks", limits::TENANT_VERIFIED_JOBS));
        }
        self.count_verified_job(tenant, 1);
        let (counted, verdicts, added) = Default::default();
        self.rows
            .verified_jobs
            .insert(job, VerifiedJob { tenant, tasks, ended_at_ms, counted, verdicts, added });
        Ok(())
    }

    pub(crate) fn count_verified_job(&mut self, tenant: TenantId, change: i64) {
        if self.old_rules().keeps_verdicts_in_rows() {
            return;
        }
        let counts = &mut self.rows.verified_job_counts;
        match counts.get(&tenant).copied().unwrap_or(0).saturating_add_signed(change) {
            0 => counts.remove(&tenant),
            count => counts.insert(tenant, count),
        }
    }

    pub(crate) fn note_check_job(&mut self, job: JobId, check: JobId) -> Result<(), Stop> {
        if !self.old_rules().keeps_verdicts_in_rows() {
            let last = &mut self.verified_job_mut(job)?.added.last_check;
            *last = Some(check).max(*last);
        }
        Ok(())
    }

    pub(crate) fn uncount_verified(&mut self, job: JobId, less: u32) -> Result<(), Stop> {
        let row = self.verified_job_mut(job)?;
        row.counted = row.counted.saturating_sub(less);
        let tenant = row.tenant;
        let count = self.rows.verified_tasks.get(&tenant).copied().unwrap_or(0);
        match count.checked_sub(less.into()).ok_or(Stop::Bug("a tenant's verified tasks fell below zero"))? {
            0 => self.rows.verified_tasks.remove(&tenant),
            left => self.rows.verified_tasks.insert(tenant, left),
        }
        Ok(())
    }

    /// Removes the row of an ended job that has nothing to count or to wait for.
    pub(super) fn drop_unused_job(&mut self, job: JobId) {
        let is_unused =
            |row: &&VerifiedJob| row.ended_at_ms.is_some() && row.counted == 0 && row.verdicts.total() == 0;
        let unused = self.rows.verified_jobs.get(&job).filter(is_unused).map(|row| row.tenant);
        if let Some(tenant) = unused.filter(|_| !self.rows.deferred.contains(&job)) {
            self.rows.verified_jobs.remove(&job);
            self.count_verified_job(tenant, -1);
        }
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
            for task in base.marked(row.tasks, &DEFERRED) {
                self.take_deferred(*job, task)?;
                left = left.saturating_sub(1);
            }
            self.uncount_verified(*job, row.counted)?;
            self.rows.verified_jobs.remove(job);
            self.count_verified_job(row.tenant, -1);
            left = left.saturating_sub(row.counted.max(1) as usize);
            if left == 0 {
                break;
            }
        }
        self.release_marks(history_ms);
        Ok(())
    }
}
