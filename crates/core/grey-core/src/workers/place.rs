//! Placements of the planner. Each is checked again when it is applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::jobs::{ASSIGNED, LiveTask, PENDING, Phase, take};
use crate::model::{
    Abilities, Ability, Answer, Assignment, AttemptId, Effect, Epoch, ExecutorKind, JobId, Placement, Stage,
    TaskId, TaskRange, TaskSpec, TenantId, WorkerId, limits, multiplied,
};
use crate::state::{Stop, Transaction};

/// Placements that the planner derived from the state. Each is checked again when it is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Version of the planning rules.
    pub version: u16,
    /// The members of a gang follow one another, each with a placement of its own.
    pub placements: Vec<Placement>,
}

/// The group of the tasks that are being placed.
#[derive(Clone)]
struct Owner {
    group: TaskId,
    job: JobId,
    tenant: TenantId,
    spec: Arc<TaskSpec>,
    stage: Option<Arc<Stage>>,
}

/// Whether a task must get no file that another attempt has had, not even one of its own submitter.
fn needs_new_files(spec: &TaskSpec) -> bool {
    let options = &spec.options;
    // Other people take such a result from the cache, or judge a worker by it.
    let is_relied_on = options.cache.is_some()
        || options.reproducible.is_some()
        || options.reexecutions.is_some()
        || options.avoided_nodes.is_some();
    is_relied_on || (options.separated.is_some() && options.full_isolation.is_some())
}

impl Transaction<'_> {
    pub(crate) fn plan(&mut self, plan: Plan) -> Result<Answer, Stop> {
        let (mut placed, mut stale) = (0u64, 0u64);
        let mut rest = plan.placements.get(..limits::PLAN_PLACEMENTS).unwrap_or(&plan.placements);
        self.effects.reserve(rest.len());
        while let Some(first) = rest.first() {
            let owner = self.owner_of(first.tasks)?;
            let members = owner.as_ref().map_or(1, |owner| owner.spec.members() as usize);
            let together;
            (together, rest) = rest.split_at(members.clamp(1, rest.len()));
            let tasks: u64 = together.iter().map(|placement| u64::from(placement.tasks.count)).sum();
            let is_placed = owner.map_or(Ok(false), |owner| self.place(owner, together))?;
            let counter = if is_placed { &mut placed } else { &mut stale };
            *counter = counter.saturating_add(tasks);
        }
        self.rows.meta.stale_placements = self.rows.meta.stale_placements.saturating_add(stale);
        Ok(Answer::Planned { placed, stale })
    }

    /// The group that contains all of these tasks.
    fn owner_of(&self, tasks: TaskRange) -> Result<Option<Owner>, Stop> {
        let group = match self.rows.live.get(&tasks.first) {
            Some(live) => (tasks.count == 1).then_some(live.group),
            // A plan follows the submissions that it places, so the group is in the base state and not only in this entry.
            None => self.rows.base.group_of(tasks.first).map(|(first, _)| first),
        };
        let row =
            group.and_then(|group| self.rows.groups.get(&group)).filter(|row| tasks.end() <= row.tasks.end());
        let Some((group, job)) = group.zip(row.map(|row| row.job)) else { return Ok(None) };
        let spec =
            self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?.shared();
        let tenant = self.rows.jobs.get(&job).ok_or(Stop::Bug("a group without its job"))?.info.tenant;
        Ok(Some(Owner { group, job, tenant, spec, stage: self.stage_of(job, group) }))
    }

    /// Checks 1 placement, or those of a gang, against the current state and applies it. Returns `false` when it is stale.
    fn place(&mut self, owner: Owner, placements: &[Placement]) -> Result<bool, Stop> {
        let Some(first) = placements.first() else { return Ok(false) };
        let tasks = match owner.spec.options.gang {
            Some(members) if self.has_room_for_gang(&owner, placements) => {
                TaskRange { first: owner.group, count: members }
            }
            None if self.has_room(first.worker, &owner, first.tasks.count) => first.tasks,
            _ => return Ok(false),
        };
        if !self.may_start(&owner, tasks.count) || !self.take_from_queue(owner.group, tasks, first) {
            return Ok(false);
        }
        let options = &*owner.spec.options;
        if options.gang.is_some() {
            self.begin_generation(owner.group, placements.iter().map(|placement| placement.worker));
        } else if options.card_part.is_none() {
            return self.assign(owner, first).map(|()| true);
        }
        // The assignment of each of these attempts has options of its own.
        for placement in placements {
            for tasks in placement.tasks.tasks().map(TaskRange::single) {
                self.assign(owner.clone(), &Placement { tasks, ..*placement })?;
            }
        }
        Ok(true)
    }

    /// Whether a worker takes this many such tasks.
    fn has_room(&self, id: WorkerId, Owner { spec, tenant, .. }: &Owner, count: u32) -> bool {
        let Some(worker) = self.rows.workers.get(&id) else { return false };
        let room = worker.usable_slots().saturating_sub(worker.held);
        #[cfg(feature = "mutants")]
        let room = match self.rows.base.mutant {
            Some(crate::Mutant::SkipRecheck) => u32::MAX,
            _ => room,
        };
        (1..=room.min(self.executor_room(id, spec.executor)).min(limits::PLAN_TASKS)).contains(&count)
            && worker.suits(spec)
            && self.rows.base.may_run(id, *tenant, spec)
            && multiplied(&spec.resources, count).is_some()
    }

    /// Whether these are the placements of all members in order, and their workers take them.
    fn has_room_for_gang(&self, owner: &Owner, placements: &[Placement]) -> bool {
        let members = TaskRange { first: owner.group, count: owner.spec.members() };
        let mut counts = BTreeMap::<WorkerId, u32>::new();
        placements.iter().for_each(|placement| *counts.entry(placement.worker).or_default() += 1);
        placements.iter().map(|placement| placement.tasks).eq(members.tasks().map(TaskRange::single))
            && placements.array_windows::<2>().all(|[one, next]| one.epoch == next.epoch)
            && self
                .rows
                .base
                .keeps_gang_rules(&owner.spec, placements.iter().map(|placement| placement.worker))
            && counts.into_iter().all(|(worker, count)| self.has_room(worker, owner, count))
    }

    /// Whether the tasks of a group wait for other tasks or jobs.
    pub(crate) fn waits_for_others(&self, job: JobId, group: TaskId) -> bool {
        self.stage_waits(self.stage_of(job, group).as_deref()) || self.rows.job_waits.contains(&job)
    }

    fn stage_waits(&self, stage: Option<&Stage>) -> bool {
        stage
            .and_then(|stage| self.rows.progress.get(&stage.tasks.first))
            .is_some_and(|progress| progress.waiting)
    }

    /// Whether the job and the tenant of a group allow this many further attempts.
    fn may_start(&self, Owner { job, tenant, spec, stage, .. }: &Owner, count: u32) -> bool {
        let waits = self.stage_waits(stage.as_deref())
            || self.rows.job_waits.contains(job)
            || self.rows.base.waits_for_secrets_key(spec);
        !waits
            && self.rows.jobs.get(job).is_some_and(|row| self.job_room(row, *job) >= count.into())
            && self.quota_allows(*tenant, spec, count)
    }

    /// Takes tasks out of their tenant's queue, if they wait there for the epoch of `first`.
    fn take_from_queue(&mut self, group: TaskId, tasks: TaskRange, first: &Placement) -> bool {
        match self.rows.live.get(&tasks.first) {
            Some(live) => {
                (live.phase == Phase::Ready || self.rows.claims.contains(&tasks.first))
                    && live.epoch.next() == Some(first.epoch)
            }
            None => {
                let row = self.rows.groups.get_mut(&group);
                row.is_some_and(|row| first.epoch == Epoch(1) && row.pending.remove(tasks))
            }
        }
    }

    /// Assigns tasks that have left the queue.
    fn assign(&mut self, owner: Owner, placement: &Placement) -> Result<(), Stop> {
        let Owner { group, job, tenant: tenant_id, spec, stage } = owner;
        let Placement { worker, tasks, epoch } = *placement;
        let (phase, count) = (Phase::Assigned { worker }, tasks.count);
        let before = self.rows.live.get(&tasks.first).cloned();
        if before.is_some() {
            self.drop_claim(tasks.first);
            self.drop_interruption(tasks.first);
            self.resume_from_last_state(tasks.first, job)?;
        }
        let (assigned_term, assigned_index) = (self.term, self.index);
        let before = before.unwrap_or(LiveTask::new(group, phase));
        let live = LiveTask { epoch, assigned_term, assigned_index, phase, ..before };
        tasks.tasks().for_each(|task| self.rows.live.insert(task, live.clone()));
        self.move_count(job, PENDING, ASSIGNED, u64::from(count))?;
        let tenant = self.tenant_mut(tenant_id)?;
        take(&mut tenant.queued_tasks, u64::from(count), "a tenant's queued tasks fell below zero")?;
        tenant.held_tasks += u64::from(count);
        let usage = multiplied(&spec.resources, count).and_then(|total| tenant.usage.checked_add(&total));
        tenant.usage = usage.ok_or(Stop::Bug("a tenant's usage overflowed"))?;
        let tenant_name = tenant.name.clone();
        self.worker_mut(worker)?.charge(&spec, count).ok_or(Stop::Bug("a worker's charge overflowed"))?;
        if let Some(part) = spec.options.card_part {
            self.take_card_part(worker, AttemptId { task: tasks.first, epoch }, part)?;
        }
        self.executor_given(worker, spec.executor, tasks);
        self.charge_service((job, tenant_id), &spec, count, worker);
        self.assigned.set(tenant_id, &spec, count, self.rows.base.limits_storage, true);
        self.note_input_on(worker, tenant_id, &spec);
        if spec.options.avoided_nodes.is_some() {
            self.keep_apart(job, worker, true)?;
        }
        self.effects.push(Effect::Assign(Assignment {
            placement: *placement,
            job,
            group,
            tenant: tenant_name,
            timeout_ms: live.timeout_ms.unwrap_or(spec.timeout_ms),
            spec: self.assigned_spec(spec, (tasks.first, group), worker),
            stage,
            term: self.term,
            index: self.index,
        }));
        Ok(())
    }

    /// The specification as the worker of a task's attempt gets it.
    pub(crate) fn assigned_spec(
        &self,
        spec: Arc<TaskSpec>,
        (task, group): (TaskId, TaskId),
        worker: WorkerId,
    ) -> Arc<TaskSpec> {
        let none = Abilities::default();
        let abilities = self.rows.workers.get(&worker).map_or(&none, |row| &row.abilities);
        let withholds_person = spec.options.person.is_some() && needs_new_files(&spec);
        let mut spec = spec.for_worker(abilities);
        // A worker passes files on only between attempts with the same person.
        if withholds_person {
            Arc::make_mut(&mut spec).options.person = None;
        }
        if spec.executor == ExecutorKind::Process
            && !self.old_rules().ignores_entering()
            && abilities.has(Ability::TrackEntering)
        {
            Arc::make_mut(&mut spec).options.entered = Some(self.mark_of(task, group));
        }
        if spec.executor == ExecutorKind::Process
            && !self.old_rules().lacks_worker_names()
            && abilities.has(Ability::WorkerName)
        {
            Arc::make_mut(&mut spec).options.worker_name =
                self.rows.workers.get(&worker).map(|row| row.name.clone());
        }
        if spec.options.gang.is_some() || spec.options.resume.is_some() || spec.options.card_part.is_some() {
            let options = &mut Arc::make_mut(&mut spec).options;
            options.rendezvous = self.rows.gangs.get(&group).map(|generation| generation.rendezvous.clone());
            options.gang_names =
                self.rows.gang_names.get(&group).filter(|_| abilities.has(Ability::GangNames)).cloned();
            options.saved_state = self.saved_state(task, group).and_then(|state| state.began_with);
            options.shared_card = self.rows.shared_cards.get(&worker).and_then(|cards| cards.card_of(task));
        }
        let has_tenant_user = spec.options.full_isolation.is_some() || spec.options.separated.is_some();
        if has_tenant_user && abilities.has(Ability::User) {
            let user = self.job_and_tenant(group).ok().and_then(|(_, tenant)| self.rows.base.user_of(tenant));
            Arc::make_mut(&mut spec).options.user = user;
        }
        if let Some(restarts) = spec.options.requeue.and_then(|()| self.rows.restarts.get(&task)) {
            Arc::make_mut(&mut spec).options.restarts = Some(*restarts);
        }
        spec
    }
}
