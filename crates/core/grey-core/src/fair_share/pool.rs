//! Pools: the devices of a kind, and the workers with a label or a tier.
//!
//! A tenant whose tasks need a pool cannot use the rest of the cluster, so it has less service than tenants that
//! can, and would always go first in the pool. Therefore each tenant also has a service in each pool, which orders the
//! tenants that wait for the same pool.
//!
//! A pool has a *floor*: the highest settled service with which a tenant was placed there. Every tenant counts with at
//! least the floor, so neither a pause nor a turn that it could not take earns credit. The exception is a backfill, which
//! raises the floor less (`pool_floor.rs`).

use std::collections::BTreeSet;

use grey_proof::DigestBuilder;
use serde::{Deserialize, Serialize};

use super::service::{TenantService, service};
use crate::model::{Constraints, DEVICE_MILLI, Devices, Resources, TaskSpec, TenantId, Tier, limits};
use crate::state::State;

/// Pools that a task counts in at most.
const POOLS_OF_TASK: usize = 8;

/// The amount of 1 device in its pool.
const DEVICE_AMOUNT: u64 = limits::RESOURCE_TOTAL / limits::DEVICES as u64;

/// The identity of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Pool {
    /// The beginning of the digest of its kind of device and its label. Rows and indexes stay small with it.
    id: [u8; 8],
    pub(crate) has_devices: bool,
}

impl Pool {
    fn of(device: Option<&str>, (key, value): (&str, &str)) -> Pool {
        let mut digest = DigestBuilder::domain("grey/pool/v1");
        for field in [device.unwrap_or_default(), key, value] {
            digest.field(field.as_bytes());
        }
        let id = digest.finish().0.first_chunk().copied().unwrap_or_default();
        Pool { id, has_devices: device.is_some() }
    }

    /// The totals of which a task's amount is a share. The unit of devices is fixed, so that new workers do not change it.
    pub(crate) fn totals(self, of_cluster: [u64; 3]) -> [u64; 3] {
        match self.has_devices {
            true => [limits::RESOURCE_TOTAL; 3],
            false => of_cluster,
        }
    }
}

/// The part of a pool that 1 task uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PoolUse {
    pub(crate) pool: Pool,
    /// The task's resources, or its devices in the place of memory, so that a part of a GPU has an amount.
    pub(crate) amount: Resources,
}

impl PoolUse {
    /// The service in the pool for a run time, like [`service`].
    pub(crate) fn service(&self, duration_us: u64, totals: [u64; 3], weight_milli: u32) -> u128 {
        service(&self.amount, duration_us, &self.pool.totals(totals), weight_milli)
    }
}

/// Whether tasks with these requirements need a pool, if they need room at all.
pub(crate) fn names_pool(devices: &[Devices], constraints: &Constraints) -> bool {
    !devices.is_empty() || !constraints.labels.is_empty() || constraints.tier > Tier::Software
}

/// The pools of a task. With devices these are its devices on the workers with each of its labels, and then on all workers.
pub(crate) fn pools_of(spec: &TaskSpec) -> Vec<PoolUse> {
    if !names_pool(&spec.devices, &spec.constraints) || !spec.needs_room() {
        return Vec::new();
    }
    let Constraints { labels, tier, .. } = &spec.constraints;
    // No label has an empty key.
    let tier = (*tier > Tier::Software).then(|| ("", tier.name()));
    let labels = labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).chain(tier);
    if spec.devices.is_empty() {
        let used = |label| PoolUse { pool: Pool::of(None, label), amount: spec.resources };
        return labels.take(POOLS_OF_TASK).map(used).collect();
    }
    let kinds = spec.devices.iter().take(POOLS_OF_TASK);
    let labels = labels.take(POOLS_OF_TASK / kinds.len() - 1).chain([("", "")]);
    let of_label = |label| {
        kinds.clone().map(move |kind| PoolUse {
            pool: Pool::of(Some(&kind.name), label),
            amount: Resources {
                memory_bytes: DEVICE_AMOUNT * spec.device_milli(&kind.name) / DEVICE_MILLI,
                ..Resources::default()
            },
        })
    };
    labels.flat_map(of_label).collect()
}

/// Whether a task counts in a pool.
pub(crate) fn needs_pool(spec: &TaskSpec, pool: Pool) -> bool {
    pools_of(spec).iter().any(|used| used.pool == pool)
}

/// The first pool of a task that another one needs, too.
pub(crate) fn shared_pool(spec: &TaskSpec, other: &TaskSpec) -> Option<PoolUse> {
    pools_of(spec).into_iter().find(|used| needs_pool(other, used.pool))
}

/// The service of a tenant in 1 pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolService {
    pub(crate) pool: Pool,
    pub(crate) service: TenantService,
    /// The attempts that `service.charged` is for. Each end refunds an equal part.
    pub(crate) held: u64,
    /// The floor that the last placement set. It is the settled service, or less after a backfill. Service for which
    /// nobody waits raises it.
    pub(crate) at_placement: u128,
}

/// The service of a tenant in the pools that it has used last, the oldest first. At most [`limits::TENANT_POOLS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolServices(pub(crate) Vec<PoolService>);

impl PoolServices {
    pub(crate) fn get(&self, pool: Pool) -> Option<&PoolService> {
        self.0.iter().find(|of| of.pool == pool)
    }

    fn get_mut(&mut self, pool: Pool) -> Option<&mut PoolService> {
        self.0.iter_mut().find(|of| of.pool == pool)
    }

    /// Charges attempts that set `floor`, after raising the settled service to `least`. At the limit a new pool replaces
    /// the oldest one without attempts, or is left out.
    pub(crate) fn charge(&mut self, pool: Pool, (least, floor): (u128, u128), charge: u128, count: u32) {
        let known = self.0.iter().position(|of| of.pool == pool).map(|place| self.0.remove(place));
        if self.0.len() >= limits::TENANT_POOLS {
            let Some(oldest) = self.0.iter().position(|of| of.held == 0) else { return };
            self.0.remove(oldest);
        }
        let (before, held) = known.map(|of| (of.service, of.held)).unwrap_or_default();
        let settled = before.settled.max(least);
        let charged = before.charged.saturating_add(charge.saturating_mul(count.into()));
        let held = held.saturating_add(count.into());
        self.0.push(PoolService {
            pool,
            service: TenantService { settled, charged },
            held,
            at_placement: floor,
        });
    }

    /// Refunds the charge of 1 attempt and settles its service. Attempts from before the pool was added have no charge.
    pub(crate) fn settle(&mut self, pool: Pool, settled: u128) {
        let Some(of) = self.get_mut(pool) else { return };
        of.service.charged -= of.service.charged.checked_div(of.held.into()).unwrap_or(0);
        of.service.settled = of.service.settled.saturating_add(settled);
        of.held = of.held.saturating_sub(1);
    }

    /// Raises the floor of a pool, so that this service is no lead over tenants that come later.
    pub(crate) fn raise_floor(&mut self, pool: Pool, floor: u128) {
        if let Some(of) = self.get_mut(pool) {
            of.at_placement = floor;
        }
    }
}

/// The floors of pools. They are updated with the rows of tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PoolFloors(BTreeSet<(Pool, u128, TenantId)>);

impl PoolFloors {
    pub(crate) fn set(&mut self, tenant: TenantId, row: Option<&PoolServices>, present: bool) {
        for key in row.into_iter().flat_map(|row| &row.0).map(|of| (of.pool, of.at_placement, tenant)) {
            if present {
                self.0.insert(key);
            } else {
                self.0.remove(&key);
            }
        }
    }

    pub(crate) fn of(&self, pool: Pool) -> u128 {
        let mut placed = self.0.range((pool, 0, TenantId(0))..=(pool, u128::MAX, TenantId(u32::MAX)));
        placed.next_back().map_or(0, |(_, service, _)| *service)
    }
}

impl State {
    /// Whether service in pools orders tenants.
    pub(crate) fn counts_pools(&self) -> bool {
        !self.old_rules().lacks_pools()
    }

    /// Like [`State::service_so_far`], in a pool.
    pub(crate) fn pool_service_so_far(&self, tenant: TenantId, pool: Pool) -> u128 {
        let settled = self.in_pool(tenant, pool).map_or(0, |of| of.service.settled);
        settled.saturating_add(self.unsettled_in(tenant, pool)).max(self.pool_floors.of(pool))
    }

    /// The service of a tenant's present attempts in a pool.
    pub(crate) fn unsettled_in(&self, tenant: TenantId, pool: Pool) -> u128 {
        let charged = self.in_pool(tenant, pool).map_or(0, |of| of.service.charged);
        let service = TenantService { settled: 0, charged };
        self.with_running(tenant, Some(pool), service, pool.totals(self.totals.divisors()))
    }

    /// The number of a tenant's attempts in a pool.
    pub(crate) fn held_in(&self, tenant: TenantId, pool: Pool) -> u64 {
        self.in_pool(tenant, pool).map_or(0, |of| of.held)
    }

    fn in_pool(&self, tenant: TenantId, pool: Pool) -> Option<&PoolService> {
        self.pool_services.get(&tenant)?.get(pool)
    }

    pub(crate) fn check_pool_services(&self) -> Result<(), String> {
        for (id, row) in &self.pool_services {
            let held_tasks = self.tenants.get(id).filter(|_| self.counts_pools()).map(|row| row.held_tasks);
            let is_sound = |of: &PoolService| {
                held_tasks.is_some_and(|all| of.held <= all)
                    && (of.held > 0 || of.service.charged == 0)
                    && row.get(of.pool).is_some_and(|first| core::ptr::eq(first, of))
            };
            if !(1..=limits::TENANT_POOLS).contains(&row.0.len()) || !row.0.iter().all(is_sound) {
                return Err(format!(
                    "the service of tenant {id} in pools is not in force, or not its tasks'"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(number: usize) -> Pool {
        Pool::of(None, ("host", &number.to_string()))
    }

    #[test]
    fn full_row_forgets_the_oldest_pool_without_attempts() {
        let mut row = PoolServices::default();
        (0..=limits::TENANT_POOLS).for_each(|number| row.charge(numbered(number), (5, 5), 7, 1));
        assert_eq!((row.get(numbered(limits::TENANT_POOLS)), row.0.len()), (None, limits::TENANT_POOLS));
        (1..3).for_each(|number| row.settle(numbered(number), 10));
        row.charge(numbered(100), (5, 5), 7, 1);
        let kept = [0, 1, 2, 100].map(|number| row.get(numbered(number)).is_some());
        assert_eq!((kept, row.0.len()), ([true, false, true, true], limits::TENANT_POOLS));
    }

    #[test]
    fn end_of_the_last_attempt_leaves_no_charge_also_after_uncharged_ones() {
        let (mut row, pool) = (PoolServices::default(), numbered(0));
        row.charge(pool, (5, 5), 7, 1);
        row.charge(pool, (2, 5), 4, 1);
        (0..3).for_each(|_| row.settle(pool, 10));
        let service = TenantService { settled: 35, charged: 0 };
        assert_eq!(row.0, [PoolService { pool, service, held: 0, at_placement: 5 }]);
    }
}
