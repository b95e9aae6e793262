//! Placements of the planner. Each is checked again when it is applied.

use serde::{Deserialize, Serialize};

use crate::jobs::{ASSIGNED, LiveTask, PENDING, Phase, take};
use crate::model::{
    Answer, Assignment, Effect, Epoch, JobId, Placement, TaskId, TaskRange, limits, multiplied,
};
use crate::state::{Stop, Transaction};

/// Placements that the planner derived from the state. Each is checked again when it is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Version of the planning rules.
    pub version: u16,
    pub placements: Vec<Placement>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn plan(&mut self, plan: Plan) -> Result<Answer, Stop> {
        let (mut placed, mut stale) = (0u64, 0u64);
        self.effects.reserve(plan.placements.len().min(limits::PLAN_PLACEMENTS));
        for placement in plan.placements.iter().take(limits::PLAN_PLACEMENTS) {
            let tasks = u64::from(placement.tasks.count);
            if self.place(placement)? {
                placed += tasks;
            } else {
                stale = stale.saturating_add(tasks);
            }
        }
        self.rows.meta.stale_placements = self.rows.meta.stale_placements.saturating_add(stale);
        Ok(Answer::Planned { placed, stale })
    }
}

impl Transaction<'_> {
    /// Checks a placement against the current state and applies it. Returns `false` when it is stale.
    pub(crate) fn place(&mut self, placement: &Placement) -> Result<bool, Stop> {
        let (tasks, count) = (placement.tasks, placement.tasks.count);
        let Some(worker) = self.rows.workers.get(&placement.worker) else { return Ok(false) };
        let room = worker.usable_slots().saturating_sub(worker.held);
        let live = self.rows.live.get(&tasks.first);
        let Some((group_id, job)) = self.group_for(tasks, live) else { return Ok(false) };
        let spec = self.rows.specs.get(&group_id).ok_or(Stop::Bug("a group without its specification"))?;
        #[cfg(feature = "mutants")]
        let room = match self.rows.base.mutant {
            Some(crate::Mutant::SkipRecheck) => u32::MAX,
            _ => room,
        };
        let room = room.min(self.executor_room(placement.worker, spec.executor));
        if count == 0 || count > room || count > limits::PLAN_TASKS || !worker.suits(spec) {
            return Ok(false);
        }
        let Some(total) = multiplied(&spec.resources, count) else { return Ok(false) };
        let (was_live, timeout_ms) = (live.is_some(), live.and_then(|live| live.timeout_ms));
        let spec = spec.shared();
        let row = self.rows.jobs.get(&job).ok_or(Stop::Bug("a group without its job"))?;
        let tenant_id = row.info.tenant;
        let stage = self.stage_of(job, group_id);
        let waits = stage.as_ref().is_some_and(|stage| {
            self.rows.progress.get(&stage.tasks.first).is_some_and(|progress| progress.waiting)
        });
        let waits =
            waits || self.rows.job_waits.contains(&job) || self.rows.base.waits_for_secrets_key(&spec);
        if waits || self.job_room(row, job) < u64::from(count) || !self.quota_allows(tenant_id, &spec, count)
        {
            return Ok(false);
        }
        let taken =
            if was_live { self.take_again(placement)? } else { self.take_pending(group_id, placement)? };
        if !taken {
            return Ok(false);
        }
        self.move_count(job, PENDING, ASSIGNED, u64::from(count))?;
        let tenant = self.tenant_mut(tenant_id)?;
        take(&mut tenant.queued_tasks, u64::from(count), "a tenant's queued tasks fell below zero")?;
        tenant.held_tasks += u64::from(count);
        tenant.usage = tenant.usage.checked_add(&total).ok_or(Stop::Bug("a tenant's usage overflowed"))?;
        let tenant_name = tenant.name.clone();
        let worker = self.worker_mut(placement.worker)?;
        worker.charge(&spec, count).ok_or(Stop::Bug("a worker's charge overflowed"))?;
        self.executor_given(placement.worker, spec.executor, tasks);
        self.charge_service((job, tenant_id), &spec, count, placement.worker);
        self.assigned.set(tenant_id, &spec, count, self.rows.base.limits_storage, true);
        self.note_input_on(placement.worker, tenant_id, &spec);
        if spec.options.avoided_nodes.is_some() {
            self.keep_apart(job, placement.worker, true)?;
        }
        self.effects.push(Effect::Assign(Assignment {
            placement: *placement,
            job,
            group: group_id,
            tenant: tenant_name,
            timeout_ms: timeout_ms.unwrap_or(spec.timeout_ms),
            spec: spec.for_worker(self.announced_by(placement.worker)),
            stage,
            term: self.term,
            index: self.index,
        }));
        Ok(true)
    }

    /// The group that contains every task of a placement, and its job. `live` is the row of the first task.
    fn group_for(&self, tasks: TaskRange, live: Option<&LiveTask>) -> Option<(TaskId, JobId)> {
        if let Some(live) = live {
            let group = self.rows.groups.get(&live.group).filter(|_| tasks.count == 1)?;
            return Some((live.group, group.job));
        }
        // A plan follows the submissions that it places, so the group is in the base state and not only in this entry.
        let (first, _) = self.rows.base.group_of(tasks.first)?;
        let group = self.rows.groups.get(&first)?;
        (tasks.end() <= group.tasks.end()).then_some((first, group.job))
    }

    /// Assigns a task that was assigned before.
    fn take_again(&mut self, placement: &Placement) -> Result<bool, Stop> {
        let first = placement.tasks.first;
        let live = self.rows.live.get(&first).ok_or(Stop::Bug("a live task disappeared"))?;
        if live.phase != Phase::Ready || live.epoch.next() != Some(placement.epoch) {
            return Ok(false);
        }
        let live = self.rows.live.get_mut(&first).ok_or(Stop::Bug("a live task disappeared"))?;
        live.phase = Phase::Assigned { worker: placement.worker };
        live.epoch = placement.epoch;
        live.assigned_term = self.term;
        live.assigned_index = self.index;
        Ok(true)
    }

    /// Assigns tasks that were never assigned.
    fn take_pending(&mut self, group_id: TaskId, placement: &Placement) -> Result<bool, Stop> {
        let group = self.rows.groups.get_mut(&group_id).ok_or(Stop::Bug("a live task without its group"))?;
        if placement.epoch != Epoch(1) || !group.pending.remove(placement.tasks) {
            return Ok(false);
        }
        for task in placement.tasks.tasks() {
            let live = LiveTask {
                group: group_id,
                epoch: Epoch(1),
                assigned_term: self.term,
                assigned_index: self.index,
                failures: 0,
                losses: 0,
                timeout_ms: None,
                clock: None,
                phase: Phase::Assigned { worker: placement.worker },
            };
            self.rows.live.insert(task, live);
        }
        Ok(true)
    }
}
