//! The ways in which a verification opens: by a request, by the task's option, or by a sample.

use serde::{Deserialize, Serialize};

use super::marks::{DEFERRED, Mark};
use super::rows::{RequestedVerification, ResultFacts, Verification};
use crate::content::Retained;
use crate::jobs::GroupSubmission;
use crate::model::{
    Answer, AttemptId, AttemptResult, ComparedResult, JobId, Outcome, Rejection, TaskId, TaskRange, TenantId,
    Verdict, WorkerId, check_amount, limits, tagged_fields, tail,
};
use crate::state::{State, Stop, Transaction, check_name, refuse, too_many};

/// Requests the verification of a task that has ended. The proposer takes the facts from the records of the task and its
/// job, because the state has live tasks only. A requested verification without a verdict stays as it is.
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
    #[serde(with = "tail")]
    pub added: VerifyFields,
}

tagged_fields! {
    pub struct VerifyFields ends VerifyTask.added {
        facts: ResultFacts = 1, since 36;
        /// The verdict that the job counts for the task so far.
        earlier: Verdict = 2, since 36;
    }
}

/// Opens deferred verifications of a job, as far as its tenant has room. The leader reads the results from the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenDeferred {
    pub job: JobId,
    pub reexecutions: u16,
    pub results: Vec<(ComparedResult, ResultFacts)>,
}

fn check_request(reexecutions: u16, facts: Option<&ResultFacts>) -> Result<(), Stop> {
    check_amount("workers", reexecutions.into(), "are too many", limits::REEXECUTIONS as u64)?;
    facts.and_then(|facts| facts.owner.as_deref()).map_or(Ok(()), |owner| check_name("owner", owner))
}

impl State {
    /// The most open verifications of a tenant, at the moment.
    fn verification_limit(&self) -> u64 {
        match self.verifications.len() as u64 >= limits::VERIFICATIONS {
            true => limits::CHECK_BATCH as u64,
            false => limits::TENANT_VERIFICATIONS,
        }
    }

    /// The number of verifications that a tenant with `open` ones may add by itself. The rest is for its requests.
    fn room_for_checks(&self, open: Option<&u64>) -> u64 {
        (self.verification_limit() / 2).saturating_sub(open.copied().unwrap_or(0))
    }

    /// The first job after `after` whose deferred verifications have room, with a batch of their tasks.
    pub fn next_deferred(&self, after: JobId) -> Option<(JobId, Vec<TaskId>)> {
        self.deferred.range(JobId(after.0.saturating_add(1))..).find_map(|(job, _)| {
            let row = self.verified_jobs.get(job)?;
            let room = usize::try_from(self.room_for_checks(self.verified_tasks.get(&row.tenant))).ok()?;
            let batch = || self.marked(row.tasks, &DEFERRED).take(room.min(limits::CHECK_BATCH)).collect();
            (room > 0).then(|| (*job, batch()))
        })
    }
}

impl Transaction<'_> {
    pub(crate) fn verify_task(&mut self, body: VerifyTask) -> Result<Answer, Stop> {
        let (task, job) = (body.first.task, body.job);
        check_request(body.reexecutions, body.added.facts.as_ref())?;
        if body.submitter.len() > limits::NAME_BYTES {
            return refuse("submitter", "is too long", limits::NAME_BYTES as u64);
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
            return refuse("workers", problem, others as u64);
        }
        let before = self.rows.verifications.get(&task).cloned();
        if before.as_ref().is_some_and(Verification::is_awaited) {
            return Ok(Answer::Done);
        }
        if self.old_rules().keeps_verdicts_in_rows() {
            return self.verify_in_row(body, ended_at_ms);
        }
        let known_job = self.rows.base.group_of(task).map(|(_, group)| group.job);
        if known_job.or(before.as_ref().map(|row| row.job)).is_some_and(|known| known != job) {
            return Err(Rejection::UnknownTask(task).into());
        }
        self.keep_verified_job(job, body.tenant, body.tasks, ended_at_ms)?;
        // The request takes the place of a sample, of a vote, and of a deferred verification.
        if before.as_ref().is_some_and(Verification::is_open) {
            self.uncount_verified(job, 1)?;
        }
        self.take_deferred(job, task)?;
        if let Some(earlier) = before.and_then(|row| row.verdict).or(body.added.earlier) {
            self.verified_job_mut(job)?.verdicts.remove(Some(earlier));
        }
        let limit = self.rows.base.verification_limit();
        if self.rows.verified_tasks.get(&body.tenant) >= Some(&limit) {
            return Err(too_many("open verifications", limit));
        }
        let mut row = Verification::new(job, body.reexecutions, body.first);
        row.added.facts = body.added.facts;
        self.open_verification(row, body.submitter)?;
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

    /// Gives a new job its row if it has tasks with `verify`, so that the entries that end them need no room.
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
            self.keep_verified_job(job, tenant, tasks, None)?;
            if self.old_rules().keeps_verdicts_in_rows() {
                self.reserve_rows(job, tenant, counted)?;
            }
        }
        Ok(())
    }

    /// After an accepted result, notes that of a re-execution, or opens the verification that the task's option or the
    /// sample demands.
    pub(crate) fn compare_result(
        &mut self,
        worker: WorkerId,
        AttemptId { task, epoch }: AttemptId,
        (job, group): (JobId, TaskId),
        result: &AttemptResult,
    ) -> Result<(), Stop> {
        let state = self.rows.base;
        let spec = state.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let (reexecutions, verified) = (spec.options.reexecutions, state.verified_through(job, task));
        let is_compared = reexecutions.is_some() || verified.is_some();
        let may_be_drawn = spec.options.reproducible.is_some() && result.outcome.is_success();
        let has_result = !matches!(result.outcome, Outcome::Infrastructure | Outcome::Cancelled);
        if !(is_compared || may_be_drawn) || !has_result || self.rows.live.contains(&task) {
            return Ok(());
        }
        let info = &state.jobs.get(&job).ok_or(Stop::Bug("a result without its job"))?.info;
        // The log decides, because a worker could call its attempts entered to escape the sample.
        let is_entered = state.is_entered(task);
        if !is_compared && (is_entered || !self.is_drawn(worker, info.tenant, task, spec)) {
            return Ok(());
        }
        let Ok(result_hash) = result.manifest().result_hash() else { return Ok(()) };
        let worker = state.workers.get(&worker).ok_or(Stop::Bug("an attempt without its worker"))?;
        let compared =
            ComparedResult { task, epoch, node: worker.node, outcome: result.outcome, result_hash };
        if let Some(verified) = verified {
            return self.note_check(verified, job, (compared, worker.owner()), spec);
        }
        let mut row = Verification::new(job, reexecutions.unwrap_or(1), compared);
        if self.old_rules().keeps_verdicts_in_rows() {
            return self.request_in_row(row, String::new());
        }
        // A full table only pauses the tenant's samples. A job with `verify` has its row already.
        if self.keep_verified_job(job, info.tenant, info.tasks, None).is_err() {
            return Ok(());
        }
        self.keep_reputation(worker.node, worker.owner());
        if !self.has_room_for_check(info.tenant) {
            return self.defer(job, task, if is_compared { Mark::Required } else { Mark::Sampled });
        }
        let (owner, is_evidence) = (worker.owner().map(str::to_owned), spec.is_reproducible() && !is_entered);
        row.added.facts = Some(ResultFacts { group, owner, origin: None, is_evidence });
        row.added.sample = (!is_compared).then_some(());
        self.open_verification(row, String::new())
    }

    /// A task with `verify` takes only a reproduced result from the cache, so its hit has that verdict.
    pub(crate) fn count_verified_hit(&mut self, job: JobId, group: TaskId) -> Result<(), Stop> {
        let has_verify = self.rows.specs.get(&group).is_some_and(|spec| spec.options.reexecutions.is_some());
        if has_verify && !self.old_rules().keeps_verdicts_in_rows() {
            self.verified_job_mut(job)?.verdicts.add(Some(Verdict::Reproduced));
        }
        Ok(())
    }

    fn has_room_for_check(&self, tenant: TenantId) -> bool {
        self.rows.base.room_for_checks(self.rows.verified_tasks.get(&tenant)) > 0
    }

    fn defer(&mut self, job: JobId, task: TaskId, mark: Mark) -> Result<(), Stop> {
        self.set_mark(task, mark, true);
        let count = self.rows.deferred.get(&job).copied().unwrap_or(0);
        self.rows.deferred.insert(job, count.saturating_add(1));
        if mark == Mark::Required {
            self.verified_job_mut(job)?.verdicts.add(None);
        }
        Ok(())
    }

    /// The inverse of [`Transaction::defer`]. Returns the mark, if the task had one.
    pub(super) fn take_deferred(&mut self, job: JobId, task: TaskId) -> Result<Option<Mark>, Stop> {
        let mark = DEFERRED.into_iter().find(|mark| self.has_mark(task, *mark));
        let Some((mark, count)) = mark.zip(self.rows.deferred.get(&job).copied()) else { return Ok(None) };
        self.set_mark(task, mark, false);
        match count.saturating_sub(1) {
            0 => self.rows.deferred.remove(&job),
            left => self.rows.deferred.insert(job, left),
        }
        if mark == Mark::Required {
            self.verified_job_mut(job)?.verdicts.remove(None);
        }
        Ok(Some(mark))
    }

    pub(crate) fn open_deferred(&mut self, body: OpenDeferred) -> Result<Answer, Stop> {
        let OpenDeferred { job, reexecutions, results } = body;
        let of_job = self.rows.base.verified_jobs.get(&job).ok_or(Rejection::UnknownJob(job))?;
        if results.len() > limits::CHECK_BATCH {
            return refuse("results", "are too many", limits::CHECK_BATCH as u64);
        }
        for (first, facts) in results {
            check_request(reexecutions, Some(&facts))?;
            if of_job.tasks.contains(first.task)
                && self.has_room_for_check(of_job.tenant)
                && let Some(mark) = self.take_deferred(job, first.task)?
            {
                let mut row = Verification::new(job, reexecutions, first);
                (row.added.facts, row.added.sample) = (Some(facts), (mark == Mark::Sampled).then_some(()));
                self.open_verification(row, String::new())?;
            }
        }
        Ok(Answer::Done)
    }

    fn open_verification(&mut self, row: Verification, submitter: String) -> Result<(), Stop> {
        let of_job = self.verified_job_mut(row.job)?;
        of_job.counted = of_job.counted.saturating_add(1);
        if row.is_awaited() {
            of_job.verdicts.add(None);
        }
        let tenant = of_job.tenant;
        let open = self.rows.verified_tasks.get(&tenant).copied().unwrap_or(0);
        self.rows.verified_tasks.insert(tenant, open.saturating_add(1));
        self.request_reexecutions(row, submitter);
        Ok(())
    }

    /// Asks the leader for the missing re-executions of a row.
    pub(crate) fn request_reexecutions(&mut self, row: Verification, submitter: String) {
        self.rows.requested_verifications.insert(row.first.task, RequestedVerification { submitter });
        self.rows.verifications.insert(row.first.task, Verification { started: None, ..row });
    }
}
