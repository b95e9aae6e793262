//! Quotas that bound use, not only reservations. From the level `limits` on, a task is capped at exactly what it
//! reserves of each resource that its tenant's quota limits. So the caps of a tenant's attempts sum to at most its quota.

use serde::{Deserialize, Serialize};

use super::resources::QuotaResource;
use crate::audit::{Audited, Description};
use crate::model::{Answer, SandboxLevel, TaskSpec, TenantId, limits};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Switches the caps of quotas on or off, for jobs that are submitted afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetQuotaCaps {
    pub is_on: bool,
}

impl Audited for SetQuotaCaps {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.caps").with("on", self.is_on)
    }
}

/// The part of its tenant's quota that a task gets if it names no amount. `None` for a resource without a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuotaParts {
    pub cpu_millicores: Option<u64>,
    pub memory_bytes: Option<u64>,
}

impl QuotaParts {
    pub fn is_empty(&self) -> bool {
        *self == QuotaParts::default()
    }
}

/// Makes reservation and cap of a resource equal. A reservation other than the tenant's default was named, even if no cap
/// says so: a schedule may have stored the task below the level `limits`.
fn equalise(reserved: &mut u64, cap: &mut Option<u64>, (usual, part): (u64, u64), least: u64) {
    let named = cap.or(Some(*reserved).filter(|reserved| ![0, usual].contains(reserved)));
    *reserved = named.unwrap_or(part).max(least);
    *cap = Some(*reserved);
}

impl State {
    pub fn has_quota_caps(&self) -> bool {
        self.cluster.contains_key(&ClusterKey::QuotaCaps)
    }

    /// The parts of a tenant's quota, whether the caps are on or not.
    pub fn quota_parts(&self, tenant: TenantId) -> QuotaParts {
        let usual = self.tenants.get(&tenant).map(|row| row.defaults.resources).unwrap_or_default();
        let quota = |limited| self.limit_of(tenant, &limited).filter(|limit| *limit < limits::QUOTA_AMOUNT);
        let memory =
            |quota: u64| (quota / 4).min(limits::QUOTA_PART_BYTES).max(usual.memory_bytes).min(quota);
        let cores = Some(usual.cpu_millicores).filter(|usual| *usual > 0).unwrap_or(1_000);
        QuotaParts {
            cpu_millicores: quota(QuotaResource::Cpu).map(|quota| cores.min(quota)),
            memory_bytes: quota(QuotaResource::Memory).map(memory),
        }
    }

    /// The task with the caps that its tenant's quota gives it. `None` if the quota changes nothing.
    pub(crate) fn capped_by_quota(&self, tenant: TenantId, spec: &TaskSpec) -> Option<TaskSpec> {
        if self.resource_quotas.is_empty() || !self.has_quota_caps() {
            return None;
        }
        let (parts, least) = (self.quota_parts(tenant), self.least_isolation(tenant));
        if parts.is_empty() || spec.least_isolation().max(least) < SandboxLevel::Limits {
            return None;
        }
        let (usual, mut spec) = (self.tenants.get(&tenant)?.defaults.resources, spec.clone());
        spec.demand(least);
        let (mut caps, reserved) = (spec.options.limits?, &mut spec.resources);
        if let Some(part) = parts.memory_bytes {
            let (amounts, least) = ((usual.memory_bytes, part), limits::MIN_MEMORY_CAP_BYTES);
            equalise(&mut reserved.memory_bytes, &mut caps.memory_bytes, amounts, least);
        }
        if let Some(part) = parts.cpu_millicores {
            let (amounts, least) = ((usual.cpu_millicores, part), limits::MIN_CPU_CAP_MILLICORES);
            equalise(&mut reserved.cpu_millicores, &mut caps.cpu_millicores, amounts, least);
            spec.options.sized_pools = Some(());
        }
        spec.options.limits = Some(caps);
        Some(spec)
    }
}

impl Transaction<'_> {
    pub(crate) fn set_quota_caps(&mut self, body: SetQuotaCaps) -> Result<Answer, Stop> {
        if body.is_on {
            self.rows.cluster.insert(ClusterKey::QuotaCaps, ClusterRow::QuotaCaps);
        } else {
            self.rows.cluster.remove(&ClusterKey::QuotaCaps);
        }
        Ok(Answer::Identity)
    }
}
