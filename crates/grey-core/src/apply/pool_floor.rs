//! The floor to which a placement raises a pool (`pool.rs`).
//!
//! Small tasks backfill a worker while a larger one waits for the rest of it. If they raised the floor, the tenant of the
//! larger task would lose the service that it is owed for each such wait.

use std::collections::BTreeMap;

use super::Application;
use crate::ids::{TenantId, WorkerId};
use crate::level::BACKFILL_CREDIT_LEVEL;
use crate::pool::{Pool, PoolUse, pools_of};
use crate::service::expected_us;
use crate::spec::{Resources, TaskSpec};
use crate::state::State;

/// Tenants with the least service in a pool that are checked for a larger task.
const TENANTS_CHECKED: usize = 32;
/// Attempts of a worker that count for the lead of a tenant that backfills.
const OCCUPANTS_CHECKED: usize = 256;
/// The longest wait that earns credit, in expected durations of the longest attempt. Durations vary around their mean.
const WAIT_IN_DURATIONS: u64 = 2;

/// The first task of a tenant in a pool.
struct Waiter<'a> {
    tenant: TenantId,
    service: u128,
    spec: &'a TaskSpec,
    amount: Resources,
}

/// The pools in which an entry has placed tasks.
#[derive(Default)]
pub(super) struct PlacedPools<'a> {
    /// Their first waiters, ascending by service.
    waiters: BTreeMap<Pool, Vec<Waiter<'a>>>,
    /// The longest expected duration of the placed tasks on each worker.
    longest_us: BTreeMap<(Pool, WorkerId), u64>,
}

fn amount_in(spec: &TaskSpec, pool: Pool) -> Option<Resources> {
    pools_of(spec).into_iter().find(|used| used.pool == pool).map(|used| used.amount)
}

fn first_waiters(state: &State, pool: Pool) -> Vec<Waiter<'_>> {
    let in_pool = state.ready.iter().filter(|(_, waiting)| waiting.needs_pool(pool));
    let mut tenants: Vec<_> = in_pool.map(|(id, _)| (state.pool_service_so_far(*id, pool), *id)).collect();
    tenants.sort_unstable();
    let waiter = |(service, tenant)| {
        let of = |(_, spec)| Some(Waiter { tenant, service, spec, amount: amount_in(spec, pool)? });
        state.allowed_kinds(tenant).find_map(of)
    };
    tenants.into_iter().take(TENANTS_CHECKED).filter_map(waiter).collect()
}

impl Application<'_> {
    /// The floor of a pool before this entry's placements. This entry may have halved it.
    pub(super) fn pool_floor(&self, pool: Pool) -> u128 {
        self.rows.base.pool_floors.of(pool).checked_shr(self.halvings).unwrap_or(0)
    }

    /// The floor after a placement with `settled` service, if the task overtakes a larger one of a tenant with less.
    ///
    /// The floor follows at the distance that 1 wait can cause. Otherwise a tenant that always backfills more than its
    /// share would get ahead without a bound, and a newcomer could starve it.
    pub(super) fn floor_after_backfill(
        &mut self,
        (tenant, settled): (TenantId, u128),
        (used, expected_us): (&PoolUse, u64),
        worker: WorkerId,
    ) -> Option<u128> {
        let (state, pool) = (self.rows.base, used.pool);
        if self.rows.meta.feature_level < BACKFILL_CREDIT_LEVEL || state.ready.len() < 2 {
            return None;
        }
        let row = state.workers.get(&worker)?;
        let placed_us = self.placed_pools.longest_us.entry((pool, worker)).or_default();
        *placed_us = expected_us.max(*placed_us);
        let placed_us = *placed_us;
        let waiters = self.placed_pools.waiters.entry(pool).or_insert_with(|| first_waiters(state, pool));
        let overtaken = waiters.iter().find(|other| {
            other.tenant != tenant && !other.amount.fits(&used.amount) && row.suits(other.spec)
        })?;
        let service = overtaken.service.checked_shr(self.halvings).unwrap_or(0);
        if service >= settled {
            return None;
        }
        let awaited = PoolUse { pool, amount: overtaken.amount };
        let wait_us =
            longest_attempt_us(state, worker, pool).max(placed_us).saturating_mul(WAIT_IN_DURATIONS);
        let lead = awaited.service(wait_us, state.totals.divisors(), self.weight_milli(tenant));
        Some(service.max(settled.saturating_sub(lead)))
    }
}

/// The longest expected duration of a worker's attempts that hold a part of a pool.
fn longest_attempt_us(state: &State, worker: WorkerId, pool: Pool) -> u64 {
    let occupants = state.occupants.get(&worker).into_iter().flatten().take(OCCUPANTS_CHECKED);
    let durations = occupants.filter_map(|task| {
        let group = state.live.get(task)?.group;
        let holds_part = !pool.has_devices || !state.specs.get(&group)?.devices.is_empty();
        holds_part.then_some(expected_us(&state.job_service(state.groups.get(&group)?.job)))
    });
    durations.max().unwrap_or(0)
}
