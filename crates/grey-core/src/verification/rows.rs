//! Verification of tasks by re-execution: an ended task runs again on other workers, and the hashes of the results are
//! compared.
//!
//! The state has a row for each verified task. The leader starts the re-executions from these rows, as a job of the
//! same tenant. The entry that ends this job also has the verdict. Nothing about a verification is sent to workers, and
//! the planner chooses the other workers after the first result was committed. So a worker cannot know in advance
//! whether its result is checked, nor by whom.

use std::collections::BTreeMap;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::model::{Epoch, JobId, Outcome, TaskId, TaskRange, TenantId, VERIFICATION_LEVEL, Verdict, limits};
use crate::state::State;

/// The result of an attempt, as far as it is compared. Task and epoch name the attempt's proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedResult {
    pub task: TaskId,
    pub epoch: Epoch,
    /// The node of the worker that reported the result.
    pub node: Digest,
    pub outcome: Outcome,
    /// The hash in the attempt's signed statement.
    pub result_hash: Digest,
}

impl ComparedResult {
    /// Whether both results contradict one another. Some outcomes depend on a worker's speed, memory or programs, so a
    /// difference to them says nothing about the task.
    fn contradicts(&self, other: &ComparedResult, blames_refused_inputs: bool) -> bool {
        self.result_hash != other.result_hash
            && depends_on_task_alone(self.outcome, blames_refused_inputs)
            && depends_on_task_alone(other.outcome, blames_refused_inputs)
    }
}

fn depends_on_task_alone(outcome: Outcome, blames_refused_inputs: bool) -> bool {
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
}

impl Verification {
    /// The verdict over the results, after all re-executions have ended, and the reason if it is inconclusive.
    pub(crate) fn judge(&self, blames_refused_inputs: bool) -> (Verdict, String) {
        if self.results.iter().any(|result| result.contradicts(&self.first, blames_refused_inputs)) {
            return (Verdict::NotReproducible, String::new());
        }
        let missing = usize::from(self.reexecutions).saturating_sub(self.results.len());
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

/// The verified tasks of a job.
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
    /// The tasks that count towards the tenant's limit: those that are verified, and those that will be at their end.
    pub counted: u32,
    pub verdicts: VerdictCounts,
}

impl State {
    /// The verification of a task, if there is one.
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

    /// The rows of verifications match one another, and those of jobs and tenants.
    pub(crate) fn check_verifications(&self) -> Result<(), String> {
        let mut found: BTreeMap<JobId, VerdictCounts> = BTreeMap::new();
        for (task, row) in &self.verifications {
            *found.entry(row.job).or_default().of(row.verdict) += 1;
            let is_requested = self.requested_verifications.contains_key(task);
            if is_requested != (row.verdict.is_none() && row.started.is_none()) {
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
        if let Some(job) = self.reexecutions.keys().find(|job| !self.jobs.contains_key(job)) {
            return Err(format!("{job} runs tasks again, and has ended"));
        }
        let mut counted: BTreeMap<TenantId, u64> = BTreeMap::new();
        for (job, row) in &self.verified_jobs {
            *counted.entry(row.tenant).or_default() += u64::from(row.counted);
            let verdicts = found.remove(job).unwrap_or_default();
            let is_live = self.jobs.contains_key(job);
            if verdicts != row.verdicts || is_live != row.ended_at_ms.is_none() {
                return Err(format!("the verified tasks of {job} are {:?}, not {verdicts:?}", row.verdicts));
            }
            if row.counted < verdicts.total() || (!is_live && row.counted != verdicts.total()) {
                return Err(format!("{job} counts {} verified tasks, not {}", row.counted, verdicts.total()));
            }
        }
        if let Some(job) = found.keys().next() {
            return Err(format!("a task of {job} is verified, and its job has no row"));
        }
        let kept = self.verified_tasks.iter().map(|(tenant, count)| (*tenant, *count)).collect();
        if counted != kept {
            return Err(format!("the tenants' verified tasks are {kept:?}, their jobs say {counted:?}"));
        }
        if !counted.is_empty() && self.meta.feature_level < VERIFICATION_LEVEL {
            return Err("the state has verifications, which came with a later feature level".to_owned());
        }
        Ok(())
    }
}
