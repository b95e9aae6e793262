//! The row of a tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::jobs::Sums;
use crate::model::{Resources, TaskDefaults, TenantId};
use crate::state::{State, Stop, Transaction};
use crate::table::Table;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// Unique name.
    pub name: Arc<str>,
    /// Values for tasks that leave them unset.
    pub defaults: TaskDefaults,
    /// Share relative to others, in thousandths.
    pub weight_milli: u32,
    /// Whether the tenant may not submit jobs.
    pub suspended: bool,
    /// Tasks that wait.
    pub queued_tasks: u64,
    /// Tasks assigned or running.
    pub held_tasks: u64,
    /// Resources of these assigned and running tasks.
    pub usage: Resources,
    /// Stored idempotency keys.
    pub keys: u64,
}

impl State {
    pub fn tenants(&self) -> &Table<TenantId, Tenant> {
        &self.tenants
    }

    pub fn tenant_named(&self, name: &str) -> Option<(TenantId, &Tenant)> {
        self.tenants.iter().find(|(_, tenant)| &*tenant.name == name).map(|(id, tenant)| (*id, tenant))
    }
}

impl Transaction<'_> {
    /// The name of a tenant in audit records.
    pub(crate) fn tenant_name(&self, tenant: TenantId) -> String {
        self.rows.tenants.get(&tenant).map_or_else(|| tenant.to_string(), |row| row.name.to_string())
    }

    pub(crate) fn tenant_mut(&mut self, tenant: TenantId) -> Result<&mut Tenant, Stop> {
        self.rows.tenants.get_mut(&tenant).ok_or(Stop::Bug("a job without its tenant"))
    }
}

impl State {
    pub(crate) fn check_tenants(&self, sums: &Sums) -> Result<(), String> {
        let mut queued: BTreeMap<TenantId, u64> = BTreeMap::new();
        for job in self.jobs.values() {
            *queued.entry(job.info.tenant).or_default() += job.counts.pending;
        }
        let mut keys: BTreeMap<TenantId, u64> = BTreeMap::new();
        for (tenant, key) in self.keys.keys() {
            if !self.tenants.contains_key(tenant) {
                return Err(format!("the idempotency key {key} is of no tenant"));
            }
            *keys.entry(*tenant).or_default() += 1;
        }
        for (id, tenant) in &self.tenants {
            let (held, usage) = sums.tenant_held.get(id).copied().unwrap_or_default();
            let sums =
                (held, usage, queued.get(id).copied().unwrap_or(0), keys.get(id).copied().unwrap_or(0));
            if sums != (tenant.held_tasks, tenant.usage, tenant.queued_tasks, tenant.keys) {
                return Err(format!(
                    "the usage of tenant {} is kept as {tenant:?}, its tasks say {sums:?}",
                    tenant.name
                ));
            }
        }
        Ok(())
    }
}
