//! The number of running attempts, by worker and by tenant. Assigned attempts do not count, because they may wait on
//! their worker.

use std::collections::BTreeMap;

use super::pool::{Pool, pools_of};
use crate::model::{Resources, TaskSpec, TenantId, WorkerId};
use crate::state::State;

/// Counts of attempts whose start was reported. They are updated with the rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Running {
    workers: BTreeMap<WorkerId, u32>,
    /// The attempts of each tenant in the whole cluster, and in each pool.
    tenants: BTreeMap<(TenantId, Option<Pool>), OfTenant>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct OfTenant {
    tasks: u64,
    used: Resources,
    /// The sums of cpu, memory and slots over the attempts.
    amounts: [u128; 3],
    /// The same sums with each amount times the start of its attempt, in cluster milliseconds.
    starts: [u128; 3],
}

impl Running {
    pub(crate) fn set(
        &mut self,
        worker: WorkerId,
        tenant: TenantId,
        spec: &TaskSpec,
        started_ms: Option<u64>,
        present: bool,
    ) {
        let attempts = self.workers.entry(worker).or_default();
        *attempts = if present { attempts.saturating_add(1) } else { attempts.saturating_sub(1) };
        if *attempts == 0 {
            self.workers.remove(&worker);
        }
        self.count((tenant, None), &spec.resources, started_ms, present);
        for used in pools_of(spec) {
            self.count((tenant, Some(used.pool)), &used.amount, started_ms, present);
        }
    }

    fn count(
        &mut self,
        key: (TenantId, Option<Pool>),
        own: &Resources,
        started_ms: Option<u64>,
        present: bool,
    ) {
        let OfTenant { tasks, used, amounts, starts } = self.tenants.entry(key).or_default();
        if present {
            (*tasks, *used) = (tasks.saturating_add(1), used.saturating_add(own));
        } else {
            (*tasks, *used) = (tasks.saturating_sub(1), used.saturating_sub(own));
        }
        if let Some(started_ms) = started_ms {
            let change = if present { u128::wrapping_add } else { u128::wrapping_sub };
            let own = [own.cpu_millicores, own.memory_bytes, 1].map(u128::from);
            for ((amount, start), own) in amounts.iter_mut().zip(starts).zip(own) {
                (*amount, *start) = (change(*amount, own), change(*start, own * u128::from(started_ms)));
            }
        }
        if *tasks == 0 {
            self.tenants.remove(&key);
        }
    }

    pub(crate) fn on(&self, worker: WorkerId) -> u32 {
        self.workers.get(&worker).copied().unwrap_or(0)
    }

    pub(crate) fn of(&self, tenant: TenantId) -> (u64, Resources) {
        self.tenants.get(&(tenant, None)).map(|of| (of.tasks, of.used)).unwrap_or_default()
    }

    /// The resources of a tenant's running attempts in a pool.
    pub(crate) fn in_pool(&self, tenant: TenantId, pool: Pool) -> Resources {
        self.tenants.get(&(tenant, Some(pool))).map(|of| of.used).unwrap_or_default()
    }

    /// The cpu, memory and slots of a tenant's running attempts, each times its run time so far in milliseconds.
    pub(crate) fn elapsed(
        &self,
        tenant: TenantId,
        pool: Option<Pool>,
        now_ms: u64,
    ) -> Option<impl Iterator<Item = u128>> {
        let of = self.tenants.get(&(tenant, pool))?;
        let elapsed =
            move |(amount, start): (u128, u128)| amount.saturating_mul(now_ms.into()).saturating_sub(start);
        Some(of.amounts.into_iter().zip(of.starts).map(elapsed))
    }
}

impl State {
    /// The number of attempts that run on a worker, from its reports.
    pub fn running_on(&self, worker: WorkerId) -> u32 {
        self.running.on(worker)
    }

    /// The number of a tenant's running tasks, and their total resources.
    pub fn running_of(&self, tenant: TenantId) -> (u64, Resources) {
        self.running.of(tenant)
    }
}
