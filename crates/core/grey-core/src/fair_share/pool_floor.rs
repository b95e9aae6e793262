//! The floor to which a placement raises a pool (`pool.rs`).
//!
//! Small tasks backfill a worker while a larger one waits for the rest of it. If they raised the floor, the tenant of the
//! larger task would lose the service that it is owed for each such wait.

use std::collections::{BTreeMap, BTreeSet};

use super::contention::RoomCheck;
use super::pool::{Pool, PoolUse};
use super::service::expected_us;
use super::waiting::ReadyKey;
use crate::model::{Resources, TaskSpec, TenantId, WorkerId};
use crate::state::{State, Transaction};

/// Kinds of a tenant's waiting tasks that can earn credit.
const KINDS_CHECKED: usize = 32;

/// Larger tasks with the least service in a pool that are checked for a placement. 1 tenant must not hide all others.
const WAITERS_CHECKED: usize = 4 * KINDS_CHECKED;

/// Attempts of a worker that are checked for the longest one.
const OCCUPANTS_CHECKED: usize = 256;

/// The longest wait that earns credit, in expected durations of the longest attempt. Durations vary around their mean.
const WAIT_IN_DURATIONS: u64 = 2;

/// The first task of a kind that waits for a pool.
struct Waiter<'a> {
    tenant: TenantId,
    /// The service of the tenant in the pool.
    service: u128,
    key: ReadyKey,
    spec: &'a TaskSpec,
    amount: Resources,
}

/// The pools, as far as an entry's placements have needed them.
#[derive(Default)]
pub(crate) struct PlacedPools<'a> {
    /// The waiters of all pools, ascending by service.
    waiters: Option<BTreeMap<Pool, Vec<Waiter<'a>>>>,
    /// The longest expected duration of a worker's attempts in a pool, including those of this entry.
    longest_us: BTreeMap<(Pool, WorkerId), u64>,
}

/// Tasks that are being placed, in 1 of their pools.
pub(crate) struct Placed<'a> {
    pub(crate) tenant: TenantId,
    /// The settled service of the tenant in the pool.
    pub(crate) settled: u128,
    pub(crate) spec: &'a TaskSpec,
    pub(crate) used: PoolUse,
    pub(crate) expected_us: u64,
    pub(crate) worker: WorkerId,
}

fn waiters(state: &State) -> BTreeMap<Pool, Vec<Waiter<'_>>> {
    let mut all = BTreeMap::<Pool, Vec<Waiter<'_>>>::new();
    for (&tenant, waiting) in &state.ready {
        for (key, pools) in waiting.firsts_in_pools(KINDS_CHECKED) {
            let Some(spec) = state.spec(key.group) else { continue };
            for &PoolUse { pool, amount } in pools {
                let service = state.pool_service_so_far(tenant, pool);
                all.entry(pool).or_default().push(Waiter { tenant, service, key, spec, amount });
            }
        }
    }
    all.values_mut().for_each(|of_pool| of_pool.sort_unstable_by_key(|one| (one.service, one.key)));
    all
}

/// Up to 2 tenants for each pool that have a task which would start there if it had room.
fn rivals(state: &State) -> BTreeMap<Pool, BTreeSet<TenantId>> {
    let (mut all, mut check) = (BTreeMap::<Pool, BTreeSet<TenantId>>::new(), RoomCheck::of(state));
    for (&tenant, waiting) in &state.ready {
        for (key, pools) in waiting.firsts_in_pools(KINDS_CHECKED) {
            let Some(spec) = state.spec(key.group) else { continue };
            let is_open = pools.iter().any(|used| all.get(&used.pool).is_none_or(|known| known.len() < 2));
            if is_open && state.is_allowed(tenant, &key, spec) && check.has_worker(tenant, spec) {
                for used in pools {
                    all.entry(used.pool).or_default().insert(tenant);
                }
            }
        }
    }
    all
}

/// The longest expected duration of a worker's attempts that can keep a task of the pool waiting.
fn longest_attempt_us(state: &State, placed: &Placed<'_>) -> u64 {
    let is_needed = |name: &str| placed.spec.devices.iter().any(|kind| kind.name == name);
    let occupants = state.occupants.get(&placed.worker).into_iter().flatten().take(OCCUPANTS_CHECKED);
    let durations = occupants.filter_map(|task| {
        let group = state.live.get(task)?.group;
        let counts = !placed.used.pool.has_devices
            || state.specs.get(&group)?.devices.iter().any(|kind| is_needed(&kind.name));
        counts.then_some(expected_us(&state.job_service(state.groups.get(&group)?.job)))
    });
    durations.max().unwrap_or(0)
}

impl Transaction<'_> {
    /// The floor of a pool before this entry's placements. This entry may have halved it.
    pub(crate) fn pool_floor(&self, pool: Pool) -> u128 {
        self.rows.base.pool_floors.of(pool).checked_shr(self.halvings).unwrap_or(0)
    }

    /// Raises each floor to the service of tenants for whose pool no other one waits. Placements alone would leave out
    /// their last attempts, which may take hours.
    pub(crate) fn raise_free_pools(&mut self) {
        let (state, mut waiting) = (self.rows.base, None);
        for (&tenant, row) in &state.pool_services {
            for of in &row.0 {
                let elapsed = state.elapsed_in(tenant, of.pool, self.rows.meta.time_ms);
                let service = of.service.settled.saturating_add(elapsed);
                if service <= state.pool_floors.of(of.pool) {
                    continue;
                }
                let rivals = waiting.get_or_insert_with(|| rivals(state)).get(&of.pool);
                if rivals.into_iter().flatten().all(|rival| *rival == tenant)
                    && let Some(row) = self.rows.pool_services.get_mut(&tenant)
                {
                    row.raise_floor(of.pool, service);
                }
            }
        }
    }

    /// The floor after a placement that overtakes a larger task of a tenant with less service. `None` after any other.
    ///
    /// The floor follows at the distance that 1 wait can cause. Otherwise a tenant that always backfills more than its
    /// share would get ahead without a bound, and a newcomer could starve it.
    pub(crate) fn floor_after_backfill(&mut self, placed: &Placed<'_>) -> Option<u128> {
        let (state, pool, halvings) = (self.rows.base, placed.used.pool, self.halvings);
        if self.old_rules().backfill_takes_credit() || state.ready.len() < 2 {
            return None;
        }
        let longest_us = self.placed_pools.longest_us.entry((pool, placed.worker));
        let longest_us = longest_us.or_insert_with(|| longest_attempt_us(state, placed));
        *longest_us = placed.expected_us.max(*longest_us);
        let wait_us = longest_us.saturating_mul(WAIT_IN_DURATIONS);
        let service = |other: &Waiter<'_>| other.service.checked_shr(halvings).unwrap_or(0);
        let is_larger = |other: &&Waiter<'_>| {
            other.tenant != placed.tenant
                && !(other.amount.fits(&placed.used.amount)
                    && other.spec.resources.fits(&placed.spec.resources))
        };
        let worker = state.workers.get(&placed.worker)?;
        let waiters = self.placed_pools.waiters.get_or_insert_with(|| waiters(state)).get(&pool)?;
        let lagging = waiters.iter().take_while(|other| service(other) < placed.settled);
        let overtaken = lagging.filter(is_larger).take(WAITERS_CHECKED).find(|other| {
            worker.suits(other.spec)
                && state.permits(other.tenant, worker.owner())
                && state.is_allowed(other.tenant, &other.key, other.spec)
        })?;
        let (least, awaited) = (service(overtaken), PoolUse { pool, amount: overtaken.amount });
        let lead = awaited.service(wait_us, state.totals.divisors(), self.weight_milli(placed.tenant));
        Some(least.max(placed.settled.saturating_sub(lead)))
    }
}
