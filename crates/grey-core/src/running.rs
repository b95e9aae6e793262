//! The number of running attempts, by worker and by tenant. Assigned attempts do not count, because they may wait on
//! their worker.

use std::collections::BTreeMap;

use crate::ids::{TenantId, WorkerId};
use crate::spec::Resources;

/// Counts of attempts whose start was reported. They are updated with the rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Running {
    workers: BTreeMap<WorkerId, u32>,
    tenants: BTreeMap<TenantId, OfTenant>,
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
        resources: &Resources,
        started_ms: Option<u64>,
        present: bool,
    ) {
        let attempts = self.workers.entry(worker).or_default();
        let OfTenant { tasks, used, amounts, starts } = self.tenants.entry(tenant).or_default();
        if present {
            *attempts = attempts.saturating_add(1);
            (*tasks, *used) = (tasks.saturating_add(1), used.saturating_add(resources));
        } else {
            *attempts = attempts.saturating_sub(1);
            (*tasks, *used) = (tasks.saturating_sub(1), used.saturating_sub(resources));
        }
        if let Some(started_ms) = started_ms {
            let change = if present { u128::wrapping_add } else { u128::wrapping_sub };
            let own = [resources.cpu_millicores, resources.memory_bytes, 1].map(u128::from);
            for ((amount, start), own) in amounts.iter_mut().zip(starts).zip(own) {
                (*amount, *start) = (change(*amount, own), change(*start, own * u128::from(started_ms)));
            }
        }
        let (no_attempt, no_task) = (*attempts == 0, *tasks == 0);
        if no_attempt {
            self.workers.remove(&worker);
        }
        if no_task {
            self.tenants.remove(&tenant);
        }
    }

    pub(crate) fn on(&self, worker: WorkerId) -> u32 {
        self.workers.get(&worker).copied().unwrap_or(0)
    }

    pub(crate) fn of(&self, tenant: TenantId) -> (u64, Resources) {
        self.tenants.get(&tenant).map(|of| (of.tasks, of.used)).unwrap_or_default()
    }

    /// The cpu, memory and slots of a tenant's running attempts, each times its run time so far in milliseconds.
    pub(crate) fn elapsed(&self, tenant: TenantId, now_ms: u64) -> Option<impl Iterator<Item = u128>> {
        let of = self.tenants.get(&tenant)?;
        let elapsed =
            move |(amount, start): (u128, u128)| amount.saturating_mul(now_ms.into()).saturating_sub(start);
        Some(of.amounts.into_iter().zip(of.starts).map(elapsed))
    }
}
