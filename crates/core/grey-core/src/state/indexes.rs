//! The indexes that follow from the rows of several tables. They are neither stored nor hashed.

use super::{Changes, State};
use crate::fair_share::{ReadyKey, TaskKind};
use crate::jobs::{LiveTask, Phase};
use crate::model::{JobId, KeyId, TaskId, TaskRange, WorkerId};
use crate::quotas::{HeldAmounts, QuotaResource};
use crate::workers::{FreeCapacity, WorkerBreakers};

/// An event that is due at a cluster time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deadline {
    /// The end of a task's back-off.
    Backoff(TaskId),
    /// The expiry of an idempotency key.
    Key(KeyId),
    /// The time at which the cluster asks a worker to end an attempt.
    Overdue(TaskId),
    /// The end of a worker's quarantine.
    Quarantine(WorkerId),
    /// The next change of phase of a worker's circuit breakers.
    Breaker(WorkerId),
}

/// Rows that are added to the indexes after the changes of an entry.
#[derive(Default)]
pub(super) struct Indexed {
    groups: Vec<TaskId>,
    released: Vec<TaskRange>,
    live: Vec<TaskId>,
    keys: Vec<KeyId>,
    workers: Vec<WorkerId>,
    breakers: Vec<WorkerId>,
}

impl State {
    /// The earliest deadline, in cluster milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        // Jobs that waited for an ended one go on at once.
        let is_due_now = !self.ended_jobs.is_empty();
        is_due_now.then_some(0).or_else(|| self.deadlines.first().map(|(due_ms, _)| *due_ms))
    }

    /// Stages and jobs whose wait for others ends with these changes.
    fn released(&self, changes: &Changes) -> Vec<TaskRange> {
        let went_on = changes.progress.iter().filter_map(|(first, now)| {
            let before = self.progress.get(&first)?;
            let now = now?;
            (before.waiting && !now.waiting).then_some(now.tasks)
        });
        let ended = changes.job_waits.iter().filter(|(_, now)| now.is_none());
        went_on.chain(ended.filter_map(|(job, _)| self.jobs.get(job).map(|job| job.info.tasks))).collect()
    }

    /// Removes the rows that are about to change from the indexes. Returns the rows to add again afterwards.
    pub(super) fn unindex(&mut self, changes: &Changes) -> Indexed {
        let mut indexed = Indexed { released: self.released(changes), ..Indexed::default() };
        for (group, now) in changes.groups.iter() {
            self.index_group(group, false);
            indexed.groups.extend(now.filter(|now| !now.pending.is_empty()).map(|_| group));
        }
        for (task, now) in changes.live.iter() {
            self.index_live(task, false);
            // An assigned attempt that needs no resources is in no index.
            let is_indexed = |now: &&LiveTask| {
                now.phase.worker().is_none()
                    || now.clock.is_some()
                    || self.limits_storage
                    || self
                        .specs
                        .get(&now.group)
                        .is_some_and(|spec| spec.needs_room() || spec.options.non_preemptible.is_some())
            };
            indexed.live.extend(now.filter(is_indexed).map(|_| task));
        }
        for (key, now) in &changes.keys {
            self.index_key(key, false);
            indexed.keys.extend(now.as_ref().map(|_| key.clone()));
        }
        for (worker, _) in changes.workers.iter() {
            self.index_worker(worker, false);
            indexed.workers.push(worker);
        }
        for (tenant, now) in changes.pool_services.iter() {
            self.pool_floors.set(tenant, self.pool_services.get(&tenant), false);
            self.pool_floors.set(tenant, now, true);
        }
        for (worker, _) in changes.breakers.iter() {
            self.index_breakers(worker, false);
            indexed.breakers.push(worker);
        }
        indexed
    }

    pub(super) fn index(&mut self, indexed: Indexed) {
        for group in indexed.groups {
            self.index_group(group, true);
        }
        for tasks in indexed.released {
            let groups = self.groups.range(tasks.first..tasks.end()).map(|(first, _)| *first);
            for group in groups.collect::<Vec<_>>() {
                self.index_group(group, true);
            }
        }
        for task in indexed.live {
            self.index_live(task, true);
        }
        for key in indexed.keys {
            self.index_key(&key, true);
        }
        for worker in indexed.workers {
            self.index_worker(worker, true);
        }
        for worker in indexed.breakers {
            self.index_breakers(worker, true);
        }
    }

    pub(super) fn index_breakers(&mut self, worker: WorkerId, present: bool) {
        if let Some(due_ms) = self.breakers.get(&worker).and_then(WorkerBreakers::deadline_ms) {
            self.set_deadline(due_ms, Deadline::Breaker(worker), present);
        }
    }

    pub(crate) fn index_worker(&mut self, worker: WorkerId, present: bool) {
        let Some(row) = self.workers.get(&worker) else { return };
        let deadline_ms = row.quarantine.deadline_ms();
        self.seats.set(&FreeCapacity::of(worker, row), present);
        self.totals.set(row, present);
        if let Some(due_ms) = deadline_ms {
            self.set_deadline(due_ms, Deadline::Quarantine(worker), present);
        }
    }

    fn set_ready(&mut self, job: JobId, key: ReadyKey, present: bool) {
        // A group is removed in the same entry as its job, and its tenant was indexed before that entry.
        let Some(tenant) = self.jobs.get(&job).map(|job| job.info.tenant) else { return };
        if !present && self.ready.get_mut(&tenant).is_none_or(|line| line.remove_first(&key)) {
            return;
        }
        let Some(spec) = self.specs.get(&key.group) else { return };
        // Such tasks can be placed where equal tasks of other jobs cannot, or the other way round.
        let is_limited = spec.options.avoided_nodes.is_some()
            || spec.options.gang.is_some()
            || self.flows.get(&job).is_some_and(|flow| flow.parallel.is_some());
        let limited_by = is_limited.then_some(job);
        if present {
            let line = self.ready.entry(tenant).or_default();
            line.insert(spec, limited_by, key, &mut self.shared_needs);
        } else if let Some(line) = self.ready.get_mut(&tenant) {
            line.remove(&TaskKind::of(spec, limited_by), &key);
            if line.is_empty() {
                self.ready.remove(&tenant);
            }
        }
    }

    pub(super) fn index_group(&mut self, first: TaskId, present: bool) {
        let Some(group) = self.groups.get(&first) else { return };
        let Some(task) = group.pending.first() else { return };
        if self.waits_for_others(first, group.job) {
            return;
        }
        let key = ReadyKey { rank: group.rank(), task, group: first };
        self.set_ready(group.job, key, present);
    }

    pub(super) fn index_live(&mut self, task: TaskId, present: bool) {
        let Some(live) = self.live.get(&task) else { return };
        let (of_group, phase, clock) = (live.group, live.phase, live.clock);
        let started_ms = clock.map(|clock| clock.started_ms);
        if let Some(worker) = phase.worker()
            && let Some(spec) = self.specs.get(&of_group)
        {
            if spec.needs_room() {
                let tasks = self.occupants.entry(worker).or_default();
                if present {
                    tasks.insert(task);
                } else {
                    tasks.remove(&task);
                    if tasks.is_empty() {
                        self.occupants.remove(&worker);
                    }
                }
            }
            self.index_held(of_group, present);
        }
        match phase {
            Phase::Ready => {
                let Some(group) = self.groups.get(&of_group) else { return };
                let key = ReadyKey { rank: group.rank(), task, group: of_group };
                self.set_ready(group.job, key, present);
            }
            Phase::Backoff { until_ms } => self.set_deadline(until_ms, Deadline::Backoff(task), present),
            Phase::Running { worker } => {
                self.index_running(worker, of_group, started_ms, present);
                if let Some(clock) = clock {
                    self.set_deadline(clock.overdue_ms, Deadline::Overdue(task), present);
                }
            }
            // A cancelled attempt that had started runs until the end of its `stop_grace`.
            Phase::Stopping { worker } if clock.is_some() => {
                self.index_running(worker, of_group, started_ms, present)
            }
            Phase::Assigned { .. } | Phase::Stopping { .. } | Phase::InGang => {}
        }
    }

    fn index_running(&mut self, worker: WorkerId, group: TaskId, started_ms: Option<u64>, present: bool) {
        let job = self.groups.get(&group).and_then(|group| self.jobs.get(&group.job));
        if let (Some(job), Some(spec)) = (job, self.specs.get(&group)) {
            self.running.set(worker, job.info.tenant, spec, started_ms, present);
        }
    }

    fn index_held(&mut self, group: TaskId, present: bool) {
        let limits_storage = self.limits_storage;
        let Some(spec) = self.specs.get(&group) else { return };
        if !limits_storage && spec.devices.is_empty() && spec.options.non_preemptible.is_none() {
            return;
        }
        if let Some(job) = self.groups.get(&group).and_then(|group| self.jobs.get(&group.job)) {
            self.held.set(job.info.tenant, spec, 1, limits_storage, present);
        }
    }

    pub(super) fn has_storage_quota(&self) -> bool {
        self.resource_quotas.values().any(|quota| quota.get(&QuotaResource::Storage).is_some())
    }

    /// Begins or ends the count of the output limits of held attempts, after quotas have changed.
    pub(super) fn index_output_limits(&mut self) {
        let limits_storage = self.has_storage_quota();
        if limits_storage == self.limits_storage {
            return;
        }
        self.limits_storage = limits_storage;
        self.held = HeldAmounts::default();
        let held = self.live.values().filter(|live| live.phase.worker().is_some()).map(|live| live.group);
        for group in held.collect::<Vec<_>>() {
            self.index_held(group, true);
        }
    }

    pub(super) fn index_key(&mut self, key: &KeyId, present: bool) {
        let Some(expires_at_ms) = self.keys.get(key).and_then(|record| record.expires_at_ms) else { return };
        self.set_deadline(expires_at_ms, Deadline::Key(key.clone()), present);
    }

    fn set_deadline(&mut self, due_ms: u64, deadline: Deadline, present: bool) {
        if present {
            self.deadlines.insert((due_ms, deadline));
        } else {
            self.deadlines.remove(&(due_ms, deadline));
        }
    }
}
