//! Tells the waiting tasks that compete for room from those that wait for something else.

use super::waiting::ReadyKey;
use crate::model::{TaskId, TaskSpec, TenantId};
use crate::quotas::LimitUsage;
use crate::state::State;

/// Kinds of a tenant's waiting tasks that are checked. Most tenants have fewer.
const KINDS_CHECKED: usize = 64;

/// Kinds without a worker that a [`RoomCheck`] remembers.
const UNSUITED_KEPT: usize = 32;

/// Checks for one tenant after the other whether it waits for room.
pub(crate) struct RoomCheck<'a> {
    state: &'a State,
    /// Tasks that no worker suits. Many tenants can wait with the same kind, and each search reads all workers.
    unsuited: Vec<(TenantId, &'a TaskSpec)>,
}

impl<'a> RoomCheck<'a> {
    pub(crate) fn of(state: &'a State) -> RoomCheck<'a> {
        RoomCheck { state, unsuited: Vec::new() }
    }

    /// Whether a tenant has a task that would start if a worker had room. Tasks with devices count only `with_devices`.
    pub(crate) fn waits(&mut self, tenant: TenantId, with_devices: bool) -> bool {
        let state = self.state;
        let mut kinds =
            state.allowed_kinds(tenant).filter(|(_, spec)| with_devices || spec.devices.is_empty());
        kinds.any(|(_, spec)| self.has_worker(tenant, spec))
    }

    /// Whether a worker that takes tasks suits this one.
    pub(crate) fn has_worker(&mut self, tenant: TenantId, spec: &'a TaskSpec) -> bool {
        if self
            .unsuited
            .iter()
            .any(|(of, known)| known.suits_workers_of(spec) && self.state.permits_workers_of(*of, tenant))
        {
            return false;
        }
        let has_worker = self.state.has_worker_for(tenant, spec);
        if !has_worker && self.unsuited.len() < UNSUITED_KEPT {
            self.unsuited.push((tenant, spec));
        }
        has_worker
    }
}

impl State {
    /// The first task of each of a tenant's kinds that the quota and the limit of its job allow to start.
    pub(crate) fn allowed_kinds(&self, tenant: TenantId) -> impl Iterator<Item = (&ReadyKey, &TaskSpec)> {
        let mut quota = None;
        self.first_of_kinds(tenant).filter(move |(key, spec)| {
            let quota = quota
                .get_or_insert_with(|| self.tenants.get(&tenant).map(|row| self.quota_room(tenant, row)));
            quota.as_ref().is_some_and(|quota| quota.times(spec) > 0) && self.needs_only_worker(key, spec)
        })
    }

    /// Whether the quota and the limit of its job allow a waiting task to start.
    pub(crate) fn is_allowed(&self, tenant: TenantId, key: &ReadyKey, spec: &TaskSpec) -> bool {
        self.tenants.get(&tenant).is_some_and(|row| self.quota_room(tenant, row).times(spec) > 0)
            && self.needs_only_worker(key, spec)
    }

    /// The limit of its tenant's quota that a waiting task leaves to an earlier one, and that earlier task.
    pub fn quota_held_back(&self, task: TaskId) -> Option<(LimitUsage<'_>, TaskId)> {
        let (first, group) = self.group_of(task)?;
        let (spec, tenant) = (self.spec(first)?, self.jobs.get(&group.job)?.info.tenant);
        let mut quota = self.quota_room(tenant, self.tenants.get(&tenant)?);
        let own = ReadyKey { rank: group.rank(), task, group: first };
        for (key, earlier) in self.first_of_kinds(tenant).take_while(|(key, _)| **key < own) {
            if quota.times(earlier) == 0
                && quota.never_fits(earlier).is_none()
                && self.could_start(tenant, key, earlier)
            {
                quota.hold_back_for(earlier);
                if let Some(usage) = quota.lacked_by(spec) {
                    return Some((usage.clone(), key.task));
                }
            }
        }
        None
    }

    /// An earlier waiting task of the same tenant that leaves a task too little of the quota once it reserves a worker,
    /// and the limit.
    pub fn quota_reserved(&self, task: TaskId) -> Option<(LimitUsage<'_>, TaskId)> {
        let (first, group) = self.group_of(task)?;
        let (spec, tenant) = (self.spec(first)?, self.jobs.get(&group.job)?.info.tenant);
        let mut quota = self.quota_room(tenant, self.tenants.get(&tenant)?);
        let own = ReadyKey { rank: group.rank(), task, group: first };
        let earlier = self.allowed_kinds(tenant).take_while(|(key, _)| **key < own);
        earlier.filter(|(key, other)| key.group != first && self.has_worker_for(tenant, other)).find_map(
            |(key, other)| {
                quota.take(other, 1);
                Some((quota.lacked_by(spec)?.clone(), key.task))
            },
        )
    }

    /// The first task of each kind, in the order of their placement.
    pub(crate) fn first_of_kinds(&self, tenant: TenantId) -> impl Iterator<Item = (&ReadyKey, &TaskSpec)> {
        let mut waiting = self.ready.get(&tenant).map(crate::fair_share::Waiting::iter);
        let keys = core::iter::from_fn(move || {
            let waiting = waiting.as_mut()?;
            let key = waiting.peek()?;
            waiting.skip_kind();
            Some(key)
        });
        keys.take(KINDS_CHECKED).filter_map(|key| Some((key, &**self.spec(key.group)?)))
    }

    /// Whether a task needs nothing but room, on a worker and in its tenant's quota.
    fn could_start(&self, tenant: TenantId, key: &ReadyKey, spec: &TaskSpec) -> bool {
        self.needs_only_worker(key, spec) && self.has_worker_for(tenant, spec)
    }

    fn has_worker_for(&self, tenant: TenantId, spec: &TaskSpec) -> bool {
        self.workers.values().any(|worker| {
            worker.usable_slots() > 0 && worker.suits(spec) && self.permits(tenant, worker.owner())
        })
    }

    fn needs_only_worker(&self, key: &ReadyKey, spec: &TaskSpec) -> bool {
        let is_job_full = self.groups.get(&key.group).is_some_and(|group| {
            let parallel = self.flows.get(&group.job).and_then(|flow| flow.parallel);
            parallel.zip(self.jobs.get(&group.job)).is_some_and(|(most, job)| job.held() >= most.into())
        });
        !is_job_full && !self.waits_for_secrets_key(spec)
    }
}
