//! Claims. A task that preempts leaves its tenant's queue and claims room on the workers of its victims. Every plan sets
//! that room aside first, and places the task once the victims have ended. So the room cannot return to them.

use serde::{Deserialize, Serialize};

use crate::jobs::{LiveTask, Phase};
use crate::model::{
    Answer, AttemptId, Effect, InterruptionCause, TaskId, TaskRange, TenantId, WorkerId, limits,
};
use crate::state::{State, Stop, Transaction};
use crate::table::Table;

/// The room that is bound to a task, until it is placed or its back-off ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The worker of the task, or of each member of its gang.
    pub workers: Vec<WorkerId>,
}

/// A claim, and the attempts that must leave for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewClaim {
    /// The waiting task, or the first member of its gang.
    pub task: TaskId,
    pub claim: Claim,
    pub victims: Vec<AttemptId>,
    /// Prefetched attempts, which would otherwise start in the room of the victims.
    pub revoked: Vec<AttemptId>,
}

/// The claims that the planner derived from the state. Each is checked again when it is applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preempt {
    pub claims: Vec<NewClaim>,
}

impl State {
    pub fn claims(&self) -> &Table<TaskId, Claim> {
        &self.claims
    }

    pub(crate) fn check_claims(&self) -> Result<(), String> {
        for (task, claim) in &self.claims {
            let live = self.live.get(task).filter(|live| matches!(live.phase, Phase::Backoff { .. }));
            let members =
                live.and_then(|live| self.specs.get(&live.group)).map(|spec| spec.members() as usize);
            if members != Some(claim.workers.len()) {
                return Err(format!("{task} claims room that it does not wait for"));
            }
        }
        let is_stale = |(task, order): &(&TaskId, &crate::model::Interruption)| {
            self.live.get(task).is_none_or(|live| live.epoch != order.epoch)
        };
        match self.interruptions.iter().find(is_stale) {
            Some((task, _)) => Err(format!("the interruption of {task} has outlived its attempt")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn preempt(&mut self, body: Preempt) -> Result<Answer, Stop> {
        if self.rows.base.preemption().is_some() {
            let room = limits::CLAIMS.saturating_sub(self.rows.base.claims.len());
            body.claims.into_iter().take(room).try_for_each(|claim| self.claim(claim))?;
        }
        Ok(Answer::Done)
    }

    fn claim(&mut self, NewClaim { task, claim, victims, revoked }: NewClaim) -> Result<(), Stop> {
        let Some((group, row)) = self.rows.base.group_of(task) else { return Ok(()) };
        let Some(members) = self.rows.specs.get(&group).map(|spec| spec.members()) else { return Ok(()) };
        let tasks = TaskRange { first: task, count: members };
        let is_whole = claim.workers.len() == members as usize && (task == group || !self.is_gang(group));
        // The tenant may have changed its owners since the plan.
        let is_permitted = self.rows.jobs.get(&row.job).is_none_or(|job| {
            claim.workers.iter().all(|worker| self.rows.base.permits_worker(job.info.tenant, *worker))
        });
        if !is_whole
            || !is_permitted
            || self.waits_for_others(row.job, group)
            || !self.leave_queue(group, tasks)
        {
            return Ok(());
        }
        for attempt in revoked {
            if let Some(Phase::Assigned { worker }) = self.rows.live.get(&attempt.task).map(|live| live.phase)
            {
                self.effects.push(Effect::Revoke { worker, attempts: vec![attempt] });
            }
        }
        let (tenant, mut grace_ms) = (self.job_and_tenant(group)?.1, 0);
        for victim in victims {
            grace_ms = grace_ms.max(self.preempt_attempt(victim, (task, tenant))?);
        }
        let until_ms =
            self.deadline_base_ms().saturating_add(grace_ms).saturating_add(limits::CLAIM_SLACK_MS);
        self.rows.live.get_mut(&task).ok_or(Stop::Bug("a live task disappeared"))?.phase =
            Phase::Backoff { until_ms };
        self.rows.claims.insert(task, claim);
        Ok(())
    }

    /// Gives waiting tasks rows of their own. Returns whether they are in their tenant's queue.
    fn leave_queue(&mut self, group: TaskId, tasks: TaskRange) -> bool {
        if let Some(live) = self.rows.live.get(&tasks.first) {
            return live.phase == Phase::Ready;
        }
        let is_pending = self.rows.groups.get_mut(&group).is_some_and(|row| row.pending.remove(tasks));
        for task in tasks.tasks().filter(|_| is_pending) {
            self.rows.live.insert(task, LiveTask::new(group, Phase::InGang));
        }
        is_pending
    }

    /// Interrupts an attempt, with the other members of its gang. Returns their grace in milliseconds.
    fn preempt_attempt(&mut self, victim: AttemptId, (by, tenant): (TaskId, TenantId)) -> Result<u64, Stop> {
        let live = self.rows.live.get(&victim.task).filter(|live| live.epoch == victim.epoch);
        let Some(group) = live.map(|live| live.group) else { return Ok(0) };
        if self.rows.specs.get(&group).is_none_or(|spec| spec.options.non_preemptible.is_some()) {
            return Ok(0);
        }
        let tasks =
            if self.is_gang(group) { self.group_row(group)?.tasks } else { TaskRange::single(victim.task) };
        let (cause, is_free) =
            (InterruptionCause::Preempted(by, tenant), self.job_and_tenant(group)?.1 != tenant);
        tasks
            .tasks()
            .try_fold(0, |longest_ms, task| Ok(self.interrupt(task, cause, is_free)?.max(longest_ms)))
    }

    pub(crate) fn drop_claim(&mut self, task: TaskId) {
        if self.rows.claims.contains(&task) {
            self.rows.claims.remove(&task);
        }
    }
}
