//! The room that the quota of a tenant leaves: for the planner, for the check of each placement, and for submissions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::resources::{QuotaResource, ResourceQuota};
use crate::jobs::{Source, Submit};
use crate::model::{Rejection, TaskId, TaskSpec, TenantId};
use crate::state::{State, Transaction};
use crate::tenants::Tenant;

/// Groups of waiting tasks that are counted for a submission that must not wait. A tenant with more has a backlog.
const WAITING_COUNTED: usize = 1_024;

/// Amounts that the attempts of each tenant hold and that no row of the state has. The state updates them with its rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HeldAmounts {
    /// Devices, and the holdings of attempts that are not preemptible, in [`QuotaResource::parts`].
    scarce: BTreeMap<TenantId, BTreeMap<QuotaResource, u64>>,
    /// Output that the attempts may store, in bytes. It is counted only while a quota limits storage.
    output_bytes: BTreeMap<TenantId, u64>,
}

fn change(sum: &mut u64, amount: u64, attempts: u32, present: bool) {
    let amount = amount.saturating_mul(attempts.into());
    *sum = if present { sum.saturating_add(amount) } else { sum.saturating_sub(amount) };
}

impl HeldAmounts {
    /// Adds the amounts of `attempts` of a task, or removes them.
    pub(crate) fn set(
        &mut self,
        tenant: TenantId,
        spec: &TaskSpec,
        attempts: u32,
        limits_storage: bool,
        present: bool,
    ) {
        if limits_storage {
            let sum = self.output_bytes.entry(tenant).or_default();
            change(sum, QuotaResource::Storage.needed_by(spec), attempts, present);
            if *sum == 0 {
                self.output_bytes.remove(&tenant);
            }
        }
        if spec.devices.is_empty() && spec.options.non_preemptible.is_none() {
            return;
        }
        let held = self.scarce.entry(tenant).or_default();
        let names = || spec.devices.iter().map(|kind| kind.name.clone());
        let guaranteed = [
            QuotaResource::GuaranteedCpu,
            QuotaResource::GuaranteedMemory,
            QuotaResource::NonPreemptibleTasks,
        ];
        let guaranteed = guaranteed.into_iter().chain(names().map(QuotaResource::GuaranteedDevices));
        for limited in names()
            .map(QuotaResource::Devices)
            .chain(spec.options.non_preemptible.map(|()| guaranteed).into_iter().flatten())
        {
            let amount = limited.parts_needed_by(spec);
            change(held.entry(limited).or_default(), amount, attempts, present);
        }
        held.retain(|_, amount| *amount > 0);
        if held.is_empty() {
            self.scarce.remove(&tenant);
        }
    }

    /// The parts of a resource that the tenant holds, if it is counted here.
    pub(crate) fn of(&self, tenant: TenantId, limited: &QuotaResource) -> u64 {
        match limited {
            QuotaResource::Storage => self.output_bytes.get(&tenant).copied().unwrap_or(0),
            _ => self.scarce.get(&tenant).and_then(|held| held.get(limited)).copied().unwrap_or(0),
        }
    }
}

/// A limit in force for a tenant, and its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitUsage<'a> {
    pub limited: &'a QuotaResource,
    pub limit: u64,
    /// The usage, rounded up.
    pub used: u64,
    /// The same in [`QuotaResource::parts`].
    used_parts: u64,
    /// Whether an earlier task of the tenant waits for this resource, so that later ones must not take it.
    held_back: bool,
}

impl LimitUsage<'_> {
    fn room(&self) -> u64 {
        if self.held_back { 0 } else { self.limit.saturating_sub(self.used) }
    }

    /// The number of such attempts that fit. `None` if they do not need the resource.
    fn times(&self, spec: &TaskSpec) -> Option<u64> {
        let limit_parts = if self.held_back { 0 } else { self.limit.saturating_mul(self.limited.parts()) };
        limit_parts.saturating_sub(self.used_parts).checked_div(self.limited.parts_needed_by(spec))
    }

    /// Whether it has no room for a task, or for all members of its gang.
    fn lacks_room_for(&self, spec: &TaskSpec) -> bool {
        self.times(spec).is_some_and(|times| times < spec.members().into())
    }

    /// The amount that a task needs, or its whole gang.
    fn needed_by(&self, spec: &TaskSpec) -> u64 {
        self.limited.needed_by(spec).saturating_mul(spec.members().into())
    }

    fn set_used(&mut self, used_parts: u64) {
        (self.used_parts, self.used) = (used_parts, used_parts.div_ceil(self.limited.parts()));
    }
}

/// The room that a tenant's quota leaves. Empty for a tenant without limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QuotaRoom<'a>(Vec<LimitUsage<'a>>);

impl<'a> QuotaRoom<'a> {
    /// The number of such tasks that fit now. [`u32::MAX`] without a limit.
    pub(crate) fn times(&self, spec: &TaskSpec) -> u32 {
        let times = self.0.iter().filter_map(|usage| usage.times(spec));
        times.min().and_then(|times| u32::try_from(times).ok()).unwrap_or(u32::MAX)
    }

    /// Whether no further task fits, whatever it needs.
    pub(crate) fn is_full(&self) -> bool {
        self.0.iter().any(|usage| *usage.limited == QuotaResource::ConcurrentTasks && usage.room() == 0)
    }

    /// Charges the quota for attempts that the state does not count yet.
    pub(crate) fn take_assigned(&mut self, tenant: TenantId, more: &HeldAmounts) {
        for usage in &mut self.0 {
            usage.set_used(usage.used_parts.saturating_add(more.of(tenant, usage.limited)));
        }
    }

    /// Charges the quota for tasks.
    pub(crate) fn take(&mut self, spec: &TaskSpec, count: u32) {
        for usage in &mut self.0 {
            let needed = usage.limited.parts_needed_by(spec).saturating_mul(count.into());
            usage.set_used(usage.used_parts.saturating_add(needed));
        }
    }

    /// Returns the amounts of attempts that are about to end.
    pub(crate) fn give_back(&mut self, spec: &TaskSpec, count: u32) {
        for usage in &mut self.0 {
            let freed = usage.limited.parts_needed_by(spec).saturating_mul(count.into());
            usage.set_used(usage.used_parts.saturating_sub(freed));
        }
    }

    /// The first limit that 1 such task exceeds even if the tenant holds nothing else.
    pub(crate) fn never_fits(&self, spec: &TaskSpec) -> Option<&LimitUsage<'a>> {
        self.0.iter().find(|usage| usage.needed_by(spec) > usage.limit)
    }

    /// The first limit that has no room for 1 such task now.
    pub(crate) fn lacked_by(&self, spec: &TaskSpec) -> Option<&LimitUsage<'a>> {
        self.0.iter().find(|usage| usage.lacks_room_for(spec))
    }

    /// Keeps the resources that a waiting task lacks from later tasks of the tenant, which could otherwise take them
    /// for ever.
    pub(crate) fn hold_back_for(&mut self, spec: &TaskSpec) {
        for usage in &mut self.0 {
            usage.held_back |= usage.lacks_room_for(spec);
        }
    }
}

impl State {
    /// The limits in force for what a tenant's tasks hold, with their usage.
    pub fn limits_of(&self, tenant: TenantId) -> Vec<LimitUsage<'_>> {
        self.tenants.get(&tenant).map(|row| self.quota_room(tenant, row).0).unwrap_or_default()
    }

    /// The same for its storage alone.
    pub(crate) fn storage_usage(&self, tenant: TenantId) -> Option<LimitUsage<'_>> {
        self.limits_of(tenant).into_iter().find(|usage| *usage.limited == QuotaResource::Storage)
    }

    /// The room of a tenant's quota. `row` is the tenant's row, which an entry may have changed already.
    pub(crate) fn quota_room(&self, tenant: TenantId, row: &Tenant) -> QuotaRoom<'_> {
        if self.resource_quotas.is_empty() {
            return QuotaRoom::default();
        }
        #[cfg(feature = "mutants")]
        if self.makes(crate::Mutant::IgnoreResourceQuota) {
            return QuotaRoom::default();
        }
        let own = self.resource_quota(Some(tenant));
        let usual = self.resource_quota(None).into_iter().flat_map(ResourceQuota::iter);
        let usual = usual.filter(|(limited, _)| own.is_none_or(|own| own.get(limited).is_none()));
        let limits = own.into_iter().flat_map(ResourceQuota::iter).chain(usual);
        let has_allowance = || self.limit_of(tenant, &QuotaResource::NonPreemptibleTasks).is_some();
        let limits =
            limits.filter(|(limited, _)| limited.is_held() && !(limited.is_guarantee() && has_allowance()));
        let usage = limits.map(|(limited, limit)| {
            let used_parts = match limited {
                QuotaResource::Memory => row.usage.memory_bytes,
                QuotaResource::Cpu => row.usage.cpu_millicores,
                QuotaResource::ConcurrentTasks => row.held_tasks,
                QuotaResource::Storage => {
                    self.stored_by(tenant).total().saturating_add(self.held.of(tenant, limited))
                }
                _ => self.held.of(tenant, limited),
            };
            LimitUsage {
                limited,
                limit,
                used: used_parts.div_ceil(limited.parts()),
                used_parts,
                held_back: false,
            }
        });
        QuotaRoom(usage.collect())
    }

    /// The limit of its tenant's quota that has no room for a task now, and the amount that the task needs.
    pub fn lacking_quota(&self, task: TaskId) -> Option<(LimitUsage<'_>, u64)> {
        let (first, group) = self.group_of(task)?;
        let (spec, tenant) = (self.spec(first)?, self.jobs.get(&group.job)?.info.tenant);
        let quota = self.quota_room(tenant, self.tenants.get(&tenant)?);
        quota.lacked_by(spec).map(|usage| (usage.clone(), usage.needed_by(spec)))
    }

    /// Refuses a submission with a task that exceeds the tenant's quota by itself, because it would wait for ever. One
    /// that must not wait is also refused if the quota has no room for all of its tasks now, or for `parallel` of
    /// its largest. Tasks of the tenant that run or wait go before them.
    ///
    /// # Errors
    /// [`Rejection::AboveQuota`] or [`Rejection::QuotaInUse`].
    pub fn check_quota(&self, body: &Submit) -> Result<(), Rejection> {
        let Some(row) = self.tenants.get(&body.tenant) else { return Ok(()) };
        let mut room = self.quota_room(body.tenant, row);
        let groups = || {
            body.groups.iter().map(|group| {
                let capped = self.capped_by_quota(body.tenant, &group.spec);
                (capped.map_or(Cow::Borrowed(&group.spec), Cow::Owned), group.count)
            })
        };
        for (number, (spec, _)) in groups().enumerate() {
            self.check_non_preemptible(body.tenant, number, &spec)?;
            if let Some(usage) = room.never_fits(&spec) {
                return Err(Rejection::AboveQuota {
                    field: format!("tasks[{number}].{}", usage.limited.field()),
                    needed: usage.needed_by(&spec),
                    quota: usage.limited.name(),
                    limit: usage.limit,
                });
            }
        }
        self.check_input_storage(body, &room)?;
        if !body.within_quota {
            return Ok(());
        }
        self.take_waiting(body.tenant, &mut room);
        for usage in &room.0 {
            let needed =
                groups().map(|(spec, count)| usage.limited.needed_by(&spec).saturating_mul(count.into()));
            let mut needed = needed.fold(0, u64::saturating_add);
            // Outputs stay in the storage after their task.
            let counts =
                *usage.limited != QuotaResource::Storage && !self.old_rules().needs_quota_for_all_tasks();
            if let Some(parallel) = body.flow.parallel.filter(|_| counts) {
                let largest = groups().map(|(spec, _)| usage.limited.needed_by(&spec)).max();
                needed = needed.min(largest.unwrap_or(0).saturating_mul(parallel.into()));
            }
            if needed > usage.room() {
                let (quota, used, limit) = (usage.limited.name(), usage.used, usage.limit);
                return Err(Rejection::QuotaInUse { quota, needed, used, limit, retry_after_ms: None });
            }
        }
        Ok(())
    }

    /// Refuses a submission whose input files exceed the tenant's storage. They are stored from the submission on, so
    /// they cannot wait for room.
    fn check_input_storage(&self, body: &Submit, room: &QuotaRoom<'_>) -> Result<(), Rejection> {
        let Some(usage) = room.0.iter().find(|usage| *usage.limited == QuotaResource::Storage) else {
            return Ok(());
        };
        let inputs = body.inputs();
        let (all, (needed, uploaded)) = (inputs.stored().total(), self.new_input_bytes(body.tenant, &inputs));
        let (quota, limit, used) = (usage.limited.name(), usage.limit, usage.used);
        let needed = if used <= limit { needed - uploaded } else { needed };
        if all > limit {
            return Err(Rejection::AboveQuota { field: "inputs".to_owned(), needed: all, quota, limit });
        }
        if needed > 0 && needed > usage.room() {
            let lacking = needed - usage.room();
            let free_ms = self.storage_is_free_at_ms(body.tenant, lacking);
            let retry_after_ms = free_ms.map(|free_ms| free_ms.saturating_sub(body.wall_ms).max(1));
            return Err(Rejection::QuotaInUse { quota, needed, used, limit, retry_after_ms });
        }
        Ok(())
    }

    /// Refuses a submission that uses output files of a job whose content was deleted.
    pub(crate) fn check_sources(&self, body: &Submit) -> Result<(), Rejection> {
        let sources =
            body.flow.stages.iter().flat_map(|stage| &stage.inputs).flat_map(|input| &input.sources);
        for source in sources {
            let Source::Tasks(tasks) = source else { continue };
            let later = self.deleted.range(tasks.first..tasks.end()).next().map(|(_, deleted)| deleted);
            let later = later.filter(|_| !self.old_rules().checks_first_source_only());
            if let Some(deleted) = self.deleted_of(tasks.first).or(later) {
                return Err(Rejection::ContentDeleted(deleted.job));
            }
        }
        Ok(())
    }

    /// Charges a quota for the tenant's waiting tasks.
    fn take_waiting(&self, tenant: TenantId, room: &mut QuotaRoom<'_>) {
        let mut waiting = self.ready.get(&tenant).into_iter().flatten();
        for key in waiting.by_ref().take(WAITING_COUNTED) {
            let Some(spec) = self.spec(key.group) else { continue };
            let pending = self.groups.get(&key.group).map_or(0, |group| group.pending.count());
            let count = if self.live.contains_key(&key.task) { 1 } else { pending };
            room.take(spec, u32::try_from(count).unwrap_or(u32::MAX));
        }
        if waiting.next().is_some() {
            room.0.iter_mut().for_each(|usage| {
                usage.set_used(usage.used_parts.max(usage.limit.saturating_mul(usage.limited.parts())))
            });
        }
    }
}

impl Transaction<'_> {
    /// Whether a tenant stays within its quota with these tasks. Nothing but a placement raises its usage.
    pub(crate) fn quota_allows(&self, tenant: TenantId, spec: &TaskSpec, count: u32) -> bool {
        let Some(row) = self.rows.tenants.get(&tenant) else { return false };
        let mut room = self.rows.base.quota_room(tenant, row);
        room.take_assigned(tenant, &self.assigned);
        room.times(spec) >= count
    }
}
