//! Requeues: an attempt stops, and its task starts again without using a retry.

use serde::{Deserialize, Serialize};

use super::cancel::Target;
use super::rows::{LiveTask, Phase};
use crate::model::{Ability, Answer, InterruptionCause, Outcome, TaskId, TenantId};
use crate::state::{State, Stop, Transaction, refuse};

/// Stops the running attempt of a task, or those of its gang, and returns it to the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requeue {
    /// The tenant that must own the task.
    pub tenant: TenantId,
    pub task: TaskId,
}

impl State {
    pub(crate) fn check_restarts(&self) -> Result<(), String> {
        match self.restarts.keys().find(|task| !self.live.contains_key(task)) {
            Some(task) => Err(format!("{task} has ended and counts restarts")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn requeue(&mut self, body: Requeue) -> Result<Answer, Stop> {
        let (_, _, members) = self.target(body.tenant, Target::Task(body.task))?;
        let Some(Phase::Running { worker }) = self.rows.live.get(&body.task).map(|live| live.phase) else {
            return refuse("task", "is not running, so it has no attempt to stop", 0);
        };
        if !self.has_ability(worker, Ability::Interruption) {
            return refuse("task", "runs on a worker of an earlier version; upgrade the worker", 0);
        }
        members
            .tasks()
            .try_for_each(|task| self.interrupt(task, InterruptionCause::Requeued, false).map(drop))?;
        Ok(Answer::Done)
    }

    /// Treats an attempt that has asked for its requeue as if its user had. Its worker reports it as interrupted.
    pub(crate) fn accept_own_requeue(
        &mut self,
        task: TaskId,
        live: &LiveTask,
        outcome: Outcome,
    ) -> Result<(), Stop> {
        if outcome != Outcome::Interrupted
            || !self.may_requeue(live)
            || self.rows.interruptions.contains(&task)
        {
            return Ok(());
        }
        let (_, tenant) = self.job_and_tenant(live.group)?;
        let (_, _, members) = self.target(tenant, Target::Task(task))?;
        members
            .tasks()
            .try_for_each(|task| self.interrupt(task, InterruptionCause::Requeued, false).map(drop))
    }

    fn may_requeue(&self, live: &LiveTask) -> bool {
        self.rows.specs.get(&live.group).is_some_and(|spec| spec.options.requeue.is_some())
    }

    /// Counts an ended attempt if it has run. Epochs also count attempts that were taken back before their start.
    pub(super) fn count_restart(&mut self, task: TaskId, live: &LiveTask, outcome: Option<Outcome>) {
        let has_run = matches!(live.phase, Phase::Running { .. })
            || outcome.is_some_and(|outcome| outcome != Outcome::Infrastructure);
        let may_run_again =
            outcome.is_none_or(|outcome| !outcome.is_success()) || self.rows.gangs.contains(&live.group);
        if has_run && may_run_again && self.may_requeue(live) {
            let before = self.rows.restarts.get(&task).copied().unwrap_or(0);
            self.rows.restarts.insert(task, before.saturating_add(1));
        }
    }

    pub(super) fn drop_restarts(&mut self, task: TaskId) {
        if self.rows.restarts.contains(&task) {
            self.rows.restarts.remove(&task);
        }
    }
}
