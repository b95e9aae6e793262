//! Gaps in service between tenants that wait for different workers.
//!
//! A tenant whose tasks suit only some workers, or need devices, can get less than others without being owed anything.
//! Its service would fall behind without a bound, and would decide the order once their tasks meet: after a submission,
//! or after the loss of a worker. So the cluster closes these gaps at fixed times.

use core::cmp::Reverse;
use std::collections::BinaryHeap;

use super::pool::{names_pool, shared_pool};
use crate::model::{TaskSpec, TenantId, limits};
use crate::state::State;
use crate::workers::Worker;

/// Pairs of a kind and a worker that each of the 3 searches checks, before it leaves out kinds.
const PAIRS_CHECKED: usize = 8 * limits::WORKERS;

/// Kinds whose result a search remembers. Most tenants have the same few kinds.
const KINDS_KEPT: usize = 32;

/// The tenant that goes first on a worker.
struct First<'a> {
    worker: &'a Worker,
    tenant: TenantId,
    service: u128,
    /// The task with which it waits.
    spec: &'a TaskSpec,
}

/// The first tenants of all workers for which somebody waits, ascending by their service.
struct Firsts<'a> {
    state: &'a State,
    /// Without tasks that need devices, since these leave the CPUs of their workers to others.
    for_room: Vec<First<'a>>,
    for_devices: Vec<First<'a>>,
    known: Vec<(&'a TaskSpec, &'a [String], Option<u128>)>,
    pairs: usize,
}

impl<'a> Firsts<'a> {
    /// The highest service with which a tenant goes first on a worker that suits a task. `None` if it is unknown,
    /// or if a pool orders both tasks: the task's tenant needs no lead then, and it would be one over all other tenants.
    fn level(&mut self, tenant: TenantId, spec: &'a TaskSpec) -> Option<u128> {
        let owners = self.state.permitted_owners(tenant);
        let is_known = |(known, of, _): &&(&TaskSpec, &[String], _)| {
            *of == owners && known.resources == spec.resources && known.is_of_same_kind(spec)
        };
        if let Some((_, _, level)) = self.known.iter().find(is_known) {
            return *level;
        }
        let firsts = if spec.devices.is_empty() { &self.for_room } else { &self.for_devices };
        // The first check is enough for a task that suits every worker.
        let mut checked = firsts.iter().rev().take(PAIRS_CHECKED.saturating_sub(self.pairs).max(1));
        let first = checked.find(|first| {
            self.pairs += 1;
            first.worker.suits(spec) && self.state.permits(tenant, first.worker.owner())
        });
        let level = first.filter(|first| shared_pool(spec, first.spec).is_none()).map(|first| first.service);
        if self.known.len() < KINDS_KEPT {
            self.known.push((spec, owners, level));
        }
        level
    }

    /// The largest gap of another tenant that goes first with tasks without devices on a worker that suits a task.
    fn gap_beside(&mut self, tenant: TenantId, spec: &TaskSpec, top: u128) -> u128 {
        let lagging = self.for_room.iter().take_while(|first| first.service < top);
        let first = lagging.take(PAIRS_CHECKED.saturating_sub(self.pairs).max(1)).find(|first| {
            self.pairs += 1;
            first.tenant != tenant
                && first.worker.suits(spec)
                && self.state.permits(tenant, first.worker.owner())
        });
        first.map_or(0, |first| top - first.service)
    }
}

impl State {
    /// The service to add to each tenant that lags. Tenants that wait for the same workers get the same amount, so their
    /// order and their weights stay. It brings the first of them to the highest service that goes first on any worker.
    /// `otherwise` takes its place if all tenants wait for devices.
    pub(crate) fn service_gaps(&self, otherwise: u128) -> Vec<(TenantId, u128)> {
        let tenants: Vec<(u128, TenantId)> =
            self.ready.keys().map(|id| (self.service_so_far(*id), *id)).collect();
        let for_room = self.firsts(&tenants, false);
        // Charges are left out, because a refund would leave the other tenants ahead.
        let top =
            for_room.iter().map(|first| self.tenant_service(first.tenant).settled).max().unwrap_or(otherwise);
        if tenants.iter().all(|(service, _)| *service >= top) {
            return Vec::new();
        }
        let mut firsts = Firsts {
            state: self,
            for_room,
            for_devices: self.firsts(&tenants, true),
            known: Vec::new(),
            pairs: 0,
        };
        let protects_waiting = !self.old_rules().credits_free_room();
        let unsettled = |service: u128, tenant| service.saturating_sub(self.tenant_service(tenant).settled);
        let needs_devices = |tenant| self.first_of_kinds(tenant).any(|(_, spec)| !spec.devices.is_empty());
        let with_devices = tenants.iter().filter(|(_, tenant)| needs_devices(*tenant));
        let credit =
            |(service, tenant): &(u128, _)| unsettled(*service, *tenant).min(top.saturating_sub(*service));
        let most_credit = with_devices.map(credit).max();
        let gaps = tenants.into_iter().filter_map(|(service, tenant)| {
            // The tenant keeps the credit to replace its attempts, or its devices would idle after they end together. One
            // without attempts keeps more than its rivals, or it would never go before them.
            let unsettled = match unsettled(service, tenant) {
                0 if protects_waiting => most_credit.map_or(0, |most| most.saturating_add(1)),
                unsettled => unsettled,
            };
            let own =
                |spec: &TaskSpec| service.saturating_add(if spec.devices.is_empty() { 0 } else { unsettled });
            // A tenant at a limit gets the amount, too. It would otherwise go first for ever.
            let levels =
                self.first_of_kinds(tenant).map(|(_, spec)| firsts.level(tenant, spec).unwrap_or(own(spec)));
            let mut gap = top.saturating_sub(levels.max()?);
            // With its credit, the tenant would keep the CPUs of its workers from one that has no others.
            if protects_waiting && self.first_of_kinds(tenant).all(|(_, spec)| !spec.devices.is_empty()) {
                let beside =
                    self.first_of_kinds(tenant).map(|(_, spec)| firsts.gap_beside(tenant, spec, top));
                gap = gap.max(beside.max()?.min(top.saturating_add(1).saturating_sub(service)));
            }
            (gap > 0).then_some((tenant, gap))
        });
        gaps.collect()
    }

    fn firsts(&self, tenants: &[(u128, TenantId)], with_devices: bool) -> Vec<First<'_>> {
        let mut tenants: BinaryHeap<_> = tenants.iter().copied().map(Reverse).collect();
        let mut left: Vec<&Worker> =
            self.workers.values().filter(|worker| worker.usable_slots() > 0).collect();
        let (mut firsts, mut pairs) = (Vec::new(), 0);
        // No worker of `left` suits these tasks.
        let mut checked: Vec<(TenantId, &TaskSpec)> = Vec::new();
        while !left.is_empty()
            && let Some(Reverse((service, tenant))) = tenants.pop()
        {
            for (_, spec) in
                self.allowed_kinds(tenant).filter(|(_, spec)| with_devices || spec.devices.is_empty())
            {
                // Tasks without a pool suit most workers, so they matter most.
                let most = if names_pool(&spec.devices, &spec.constraints) {
                    PAIRS_CHECKED / 2
                } else {
                    PAIRS_CHECKED
                };
                if pairs >= most
                    || checked.iter().any(|(of, known)| {
                        known.suits_workers_of(spec) && self.permits_workers_of(*of, tenant)
                    })
                {
                    continue;
                }
                pairs += left.len();
                let suited =
                    left.extract_if(.., |worker| worker.suits(spec) && self.permits(tenant, worker.owner()));
                firsts.extend(suited.map(|worker| First { worker, tenant, service, spec }));
                if checked.len() < KINDS_KEPT {
                    checked.push((tenant, spec));
                }
            }
        }
        firsts
    }
}
