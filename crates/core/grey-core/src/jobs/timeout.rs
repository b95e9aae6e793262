//! Changes of timeouts, also of running attempts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cancel::Target;
use super::rows::{Phase, RunClock};
use crate::model::{
    Answer, AttemptId, Effect, Rejection, TaskId, TaskRange, TaskSpec, TenantId, WorkerId, check_amount,
    limits,
};
use crate::state::{Stop, Transaction};

/// Changes the timeout of unfinished tasks. For running attempts it counts from their start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTimeout {
    /// The tenant that must own the target.
    pub tenant: TenantId,
    /// The target. A single task of an array can only be changed after it was assigned for the first time.
    pub target: Target,
    /// The new timeout of each attempt, in milliseconds.
    pub timeout_ms: u64,
}

/// The cluster time at which an attempt is overdue. It includes the stop grace, which the worker gives the task after
/// its timeout.
fn overdue_ms(started_ms: u64, timeout_ms: u64, spec: &TaskSpec) -> u64 {
    let stopped_ms = timeout_ms.saturating_add(spec.options.stop_grace_ms.unwrap_or(0));
    started_ms.saturating_add(stopped_ms).saturating_add(limits::TIMEOUT_GRACE_MS)
}

impl Transaction<'_> {
    /// The clock of an attempt whose start this entry reports. `changed_ms` is its timeout if that was changed.
    pub(crate) fn run_clock(&self, changed_ms: Option<u64>, spec: &TaskSpec) -> RunClock {
        let started_ms = self.deadline_base_ms();
        let timeout_ms = changed_ms.unwrap_or(spec.timeout_ms);
        RunClock { started_ms, overdue_ms: overdue_ms(started_ms, timeout_ms, spec) }
    }

    pub(crate) fn change_timeout(&mut self, body: ChangeTimeout) -> Result<Answer, Stop> {
        check_amount("timeout_ms", body.timeout_ms, "is too long", limits::TIMEOUT_MS)?;
        let (_, row, tasks) = self.target(body.tenant, body.target)?;
        let state = self.rows.base;
        let first = state.group_of(tasks.first).map_or(tasks.first, |(first, _)| first);
        for partition in
            state.specs.range(first..tasks.end()).filter_map(|(_, spec)| state.partition_of(spec))
        {
            partition.check_timeout(None, body.timeout_ms)?;
        }
        let held = self.change_live(tasks, body.timeout_ms);
        let waiting = match body.target {
            Target::Job(_) => {
                for first in self.group_ids(&row) {
                    self.change_spec(first, body.timeout_ms)?;
                }
                self.waiting_in(tasks)
            }
            Target::Task(task) if held == 0 => u64::from(self.change_waiting(task, body.timeout_ms)?),
            Target::Task(task) => {
                let found = self.rows.base.group_of(task).filter(|(_, group)| group.tasks.count == 1);
                if let Some((first, _)) = found
                    && !self.old_rules().keeps_specified_timeout()
                {
                    self.change_spec(first, body.timeout_ms)?;
                }
                0
            }
        };
        if held + waiting == 0 {
            return Err(match body.target {
                Target::Job(job) => Rejection::UnknownJob(job).into(),
                Target::Task(task) => Rejection::UnknownTask(task).into(),
            });
        }
        match body.target {
            Target::Job(_) => {
                for first in self.group_ids(&row) {
                    self.note_retimed(first);
                }
            }
            Target::Task(task) => {
                self.group_id_of(task).into_iter().for_each(|first| self.note_retimed(first))
            }
        }
        Ok(Answer::TimeoutChanged { tasks: held + waiting })
    }

    /// Keeps the results of a warned group out of the cache. A shorter timeout sends the warning at a time of the user's
    /// choice, and a second change would hide that.
    fn note_retimed(&mut self, first: TaskId) {
        let spec = self.rows.specs.get(&first);
        if !self.old_rules().ignores_entering()
            && spec.is_some_and(|spec| spec.options.warning.is_some() && spec.options.cache.is_some())
            && let Some(spec) = self.rows.specs.get_mut(&first)
        {
            Arc::make_mut(spec).options.retimed = Some(());
        }
    }

    /// The number of tasks of a job that were never assigned.
    fn waiting_in(&self, tasks: TaskRange) -> u64 {
        let groups = self.rows.base.groups.range(tasks.first..tasks.end());
        let gated = |group| self.rows.base.gated(group).map(|range| u64::from(range.count)).sum::<u64>();
        groups.map(|(_, group)| group.pending.count() + gated(group)).sum()
    }

    /// Changes the timeout of tasks that were assigned at least once, and notifies their workers. Returns their
    /// number.
    fn change_live(&mut self, tasks: TaskRange, timeout_ms: u64) -> u64 {
        let found: Vec<TaskId> =
            self.rows.base.live.range(tasks.first..tasks.end()).map(|(task, _)| *task).collect();
        let (mut changed, mut told) = (0, BTreeMap::<WorkerId, Vec<AttemptId>>::new());
        for task in found {
            let Some(live) = self.rows.live.get_mut(&task) else { continue };
            if matches!(live.phase, Phase::Stopping { .. }) {
                continue;
            }
            live.timeout_ms = Some(timeout_ms);
            if let (Some(clock), Some(spec)) = (&mut live.clock, self.rows.specs.get(&live.group)) {
                clock.overdue_ms = overdue_ms(clock.started_ms, timeout_ms, spec);
            }
            changed += 1;
            if let Some(worker) = live.phase.worker() {
                told.entry(worker).or_default().push(AttemptId { task, epoch: live.epoch });
            }
        }
        for (worker, attempts) in told {
            self.effects.push(Effect::ChangeTimeout { worker, attempts, timeout_ms });
        }
        changed
    }

    /// Changes the timeout of a task that was never assigned. Returns whether the task exists. A waiting task of an
    /// array has no row of its own, so only the timeout of the whole job can change.
    fn change_waiting(&mut self, task: TaskId, timeout_ms: u64) -> Result<bool, Stop> {
        let found =
            self.rows.base.group_of(task).filter(|(_, group)| self.rows.base.is_unassigned(group, task));
        let Some((first, group)) = found else { return Ok(false) };
        if group.tasks.count > 1 {
            return Err(Rejection::NotStarted { task, job: group.job }.into());
        }
        self.change_spec(first, timeout_ms)?;
        Ok(true)
    }

    fn change_spec(&mut self, first: TaskId, timeout_ms: u64) -> Result<(), Stop> {
        let spec = self.rows.specs.get_mut(&first).ok_or(Stop::Bug("a group without its specification"))?;
        Arc::make_mut(spec).timeout_ms = timeout_ms;
        Ok(())
    }
}
