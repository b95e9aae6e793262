//! No entry takes a tenant above its quota of memory, CPUs, devices, storage and concurrent tasks. A tenant can be above a
//! quota that was lowered, and its usage then only falls.

use std::collections::BTreeMap;

use grey_core::{ExecutorKind, QuotaResource, ResourceQuota, State, TaskSpec, TenantId};

use super::Checker;
use crate::fact::Fact;

/// Whether a tenant has a quota of what its tasks hold.
pub fn is_limited(state: &State, tenant: TenantId) -> bool {
    state.resource_quota(Some(tenant)).or(state.resource_quota(None)).is_some()
}

/// The last observed limit and usage of a resource.
type Seen = BTreeMap<(TenantId, QuotaResource), (u64, u64)>;

#[derive(Default)]
pub struct HeldQuotas {
    index: u64,
    seen: Seen,
}

/// The amount that a tenant's attempts hold. The tenant's row has it, and the invariants of the state check that row.
fn used(state: &State, tenant: TenantId, limited: &QuotaResource) -> u64 {
    let Some(row) = state.tenants().get(&tenant) else { return 0 };
    match limited {
        QuotaResource::Memory => row.usage.memory_bytes,
        QuotaResource::Cpu => row.usage.cpu_millicores,
        QuotaResource::Devices(name) => devices(state, tenant, name),
        QuotaResource::Storage => state.stored_by(tenant).total() + output_limits(state, tenant),
        _ => row.held_tasks,
    }
}

/// The specifications of the tenant's held attempts, from the rows of tasks.
fn held(state: &State, tenant: TenantId) -> impl Iterator<Item = &TaskSpec> {
    let held = state.live().values().filter(|live| live.phase.worker().is_some());
    held.filter_map(move |live| {
        let job = state.jobs().get(&state.groups().get(&live.group)?.job)?;
        state.spec(live.group).filter(|_| job.info.tenant == tenant).map(AsRef::as_ref)
    })
}

fn devices(state: &State, tenant: TenantId, name: &str) -> u64 {
    let counts = held(state, tenant).flat_map(|spec| &spec.devices).filter(|kind| kind.name == name);
    counts.map(|kind| u64::from(kind.count)).sum()
}

/// Output that the attempts may still store.
fn output_limits(state: &State, tenant: TenantId) -> u64 {
    let processes = held(state, tenant).filter(|spec| spec.executor == ExecutorKind::Process);
    processes.map(|spec| spec.output_limit_bytes).sum()
}

impl HeldQuotas {
    /// Compares the usage with the limit, and with the usage after the previous observed entry.
    fn judge(
        &mut self,
        index: u64,
        tenant: TenantId,
        limited: &QuotaResource,
        now: (u64, u64),
    ) -> Result<(), String> {
        let (limit, used) = now;
        let before = self.seen.insert((tenant, limited.clone()), now);
        let falls = match before {
            Some((limit_before, used_before)) if limit_before == limit => used <= used_before,
            // The limit is new. Several entries may lie between the two observations.
            _ => true,
        };
        if used <= limit || falls {
            return Ok(());
        }
        Err(format!("entry {index} takes tenant {tenant} to {used} of {limit} in {}", limited.name()))
    }
}

impl Checker for HeldQuotas {
    fn promise(&self) -> &'static str {
        "held-quotas-hold"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Applied { index, first: true, state, .. } = fact else { return Ok(()) };
        if state.applied_index() != *index || *index <= self.index {
            return Ok(());
        }
        self.index = *index;
        let mut limits = BTreeMap::new();
        for tenant in state.tenants().keys() {
            for limited in state.resource_quota(Some(*tenant)).into_iter().flat_map(ResourceQuota::iter) {
                limits.insert((*tenant, limited.0.clone()), limited.1);
            }
        }
        self.seen.retain(|key, _| limits.contains_key(key));
        for ((tenant, limited), limit) in limits {
            self.judge(*index, tenant, &limited, (limit, used(state, tenant, &limited)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_above_quota_may_only_fall() {
        let mut quotas = HeldQuotas::default();
        let mut judge =
            |limit, used| quotas.judge(1, TenantId(1), &QuotaResource::Cpu, (limit, used)).is_ok();
        assert!(judge(5, 5) && judge(3, 5) && judge(3, 4) && judge(3, 4));
        assert!(!judge(3, 5), "a new attempt above a lowered quota");
        assert!(judge(9, 9) && !judge(9, 10));
    }
}
