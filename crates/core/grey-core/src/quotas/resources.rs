//! Quotas of what a tenant's tasks hold: memory, CPU time, devices, stored content, and their number.
//!
//! An attempt counts from its assignment until its worker confirms the end. No entry takes a tenant above a limit. A
//! lower limit ends no attempt: the tenant gets no new ones until it is below again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, DEVICE_MILLI, ExecutorKind, RateLimit, Rejection, TaskSpec, TenantId, limits};
use crate::state::{State, Stop, Transaction};

/// The key of the row with the cluster's default. Tenants are numbered from 1.
pub(crate) const DEFAULT_QUOTA: TenantId = TenantId(0);

/// A resource that a quota limits. It is stored with a tag that never changes its meaning, so that later versions can
/// add more of them at a higher feature level.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "(u16, String)", try_from = "(u16, String)")]
pub enum QuotaResource {
    /// Bytes of memory.
    Memory,
    /// Thousandths of CPU cores.
    Cpu,
    /// Tasks that are assigned or run.
    ConcurrentTasks,
    /// Devices of a kind.
    Devices(String),
    /// Waiting tasks. Only the cluster's default has this limit and the next ones; tenants have [`crate::Quota`].
    QueuedTasks,
    /// Submitted tasks a second.
    TasksPerSecond,
    /// Submitted tasks at once after a pause. Without this limit, the tasks of a second.
    BurstTasks,
    /// Bytes of stored content, and of the output that running tasks may still store.
    Storage,
    /// Thousandths of CPU cores that the tenant gets back by preemption. Like the other guarantees, it limits only
    /// tasks that are not preemptible.
    GuaranteedCpu,
    /// The same for bytes of memory.
    GuaranteedMemory,
    /// The same for devices of a kind.
    GuaranteedDevices(String),
    /// Assigned and running tasks that are not preemptible. With this allowance, the guarantees do not limit them.
    NonPreemptibleTasks,
}

impl From<QuotaResource> for (u16, String) {
    fn from(limited: QuotaResource) -> (u16, String) {
        match limited {
            QuotaResource::Memory => (1, String::new()),
            QuotaResource::Cpu => (2, String::new()),
            QuotaResource::ConcurrentTasks => (3, String::new()),
            QuotaResource::Devices(name) => (4, name),
            QuotaResource::QueuedTasks => (5, String::new()),
            QuotaResource::TasksPerSecond => (6, String::new()),
            QuotaResource::BurstTasks => (7, String::new()),
            QuotaResource::Storage => (8, String::new()),
            QuotaResource::GuaranteedCpu => (9, String::new()),
            QuotaResource::GuaranteedMemory => (10, String::new()),
            QuotaResource::GuaranteedDevices(name) => (11, name),
            QuotaResource::NonPreemptibleTasks => (12, String::new()),
        }
    }
}

impl TryFrom<(u16, String)> for QuotaResource {
    type Error = &'static str;

    fn try_from((tag, name): (u16, String)) -> Result<QuotaResource, &'static str> {
        match (tag, name.is_empty()) {
            (1, true) => Ok(QuotaResource::Memory),
            (2, true) => Ok(QuotaResource::Cpu),
            (3, true) => Ok(QuotaResource::ConcurrentTasks),
            (4, _) => Ok(QuotaResource::Devices(name)),
            (5, true) => Ok(QuotaResource::QueuedTasks),
            (6, true) => Ok(QuotaResource::TasksPerSecond),
            (7, true) => Ok(QuotaResource::BurstTasks),
            (8, true) => Ok(QuotaResource::Storage),
            (9, true) => Ok(QuotaResource::GuaranteedCpu),
            (10, true) => Ok(QuotaResource::GuaranteedMemory),
            (11, _) => Ok(QuotaResource::GuaranteedDevices(name)),
            (12, true) => Ok(QuotaResource::NonPreemptibleTasks),
            _ => Err("unknown limit of a quota"),
        }
    }
}

impl QuotaResource {
    /// The name of the limit, as in the API.
    pub fn name(&self) -> String {
        match self {
            QuotaResource::Memory => "max_memory_bytes".to_owned(),
            QuotaResource::Cpu => "max_cpu_units".to_owned(),
            QuotaResource::ConcurrentTasks => "max_concurrent_tasks".to_owned(),
            QuotaResource::Devices(name) => format!("max_devices.{name}"),
            QuotaResource::QueuedTasks => "max_queued_tasks".to_owned(),
            QuotaResource::TasksPerSecond => "max_tasks_per_second".to_owned(),
            QuotaResource::BurstTasks => "max_burst_tasks".to_owned(),
            QuotaResource::Storage => "max_storage_bytes".to_owned(),
            QuotaResource::GuaranteedCpu => "guarantee.cpu_millicores".to_owned(),
            QuotaResource::GuaranteedMemory => "guarantee.memory_bytes".to_owned(),
            QuotaResource::GuaranteedDevices(name) => format!("guarantee.devices.{name}"),
            QuotaResource::NonPreemptibleTasks => "max_non_preemptible_tasks".to_owned(),
        }
    }

    pub fn is_guarantee(&self) -> bool {
        self.is_of_non_preemptible() && *self != QuotaResource::NonPreemptibleTasks
    }

    /// Whether it limits only tasks that are not preemptible.
    pub fn is_of_non_preemptible(&self) -> bool {
        *self >= QuotaResource::GuaranteedCpu
    }

    /// The feature level that must be in force for the limit.
    pub fn feature_level(&self) -> u16 {
        match self {
            QuotaResource::Storage => 13,
            _ if self.is_of_non_preemptible() => 35,
            _ => 12,
        }
    }

    /// The parts of a unit in which attempts can hold the resource.
    pub(crate) fn parts(&self) -> u64 {
        if matches!(self, QuotaResource::Devices(_) | QuotaResource::GuaranteedDevices(_)) {
            DEVICE_MILLI
        } else {
            1
        }
    }

    /// Whether the limit concerns what the tenant's assigned and running tasks hold.
    pub(crate) fn is_held(&self) -> bool {
        !matches!(
            self,
            QuotaResource::QueuedTasks | QuotaResource::TasksPerSecond | QuotaResource::BurstTasks
        )
    }

    /// The bounds of the limit.
    fn bounds(&self) -> (u64, u64) {
        match self {
            QuotaResource::QueuedTasks => (0, limits::TENANT_QUEUED_TASKS),
            QuotaResource::TasksPerSecond => (1, limits::RATE_TASKS_PER_SECOND),
            QuotaResource::BurstTasks => (1, limits::RATE_BURST_TASKS),
            _ => (0, limits::QUOTA_AMOUNT),
        }
    }

    /// The field of a task that the limit concerns, as in the API.
    pub(crate) fn field(&self) -> String {
        match self {
            QuotaResource::Memory | QuotaResource::GuaranteedMemory => "memory_bytes".to_owned(),
            QuotaResource::Cpu | QuotaResource::GuaranteedCpu => "cpu_millicores".to_owned(),
            QuotaResource::Devices(name) | QuotaResource::GuaranteedDevices(name) => {
                format!("devices.{name}")
            }
            QuotaResource::Storage => "output_limit_bytes".to_owned(),
            _ => "count".to_owned(),
        }
    }

    /// The amount that 1 attempt of a task holds, rounded up.
    pub fn needed_by(&self, spec: &TaskSpec) -> u64 {
        self.parts_needed_by(spec).div_ceil(self.parts())
    }

    /// The same in [`QuotaResource::parts`].
    pub(crate) fn parts_needed_by(&self, spec: &TaskSpec) -> u64 {
        match self {
            _ if self.is_of_non_preemptible() && spec.options.non_preemptible.is_none() => 0,
            QuotaResource::Memory | QuotaResource::GuaranteedMemory => spec.resources.memory_bytes,
            QuotaResource::Cpu | QuotaResource::GuaranteedCpu => spec.resources.cpu_millicores,
            QuotaResource::ConcurrentTasks | QuotaResource::NonPreemptibleTasks => 1,
            QuotaResource::Devices(name) | QuotaResource::GuaranteedDevices(name) => spec.device_milli(name),
            // A `noop` task has no output.
            QuotaResource::Storage if spec.executor == ExecutorKind::Process => spec.output_limit_bytes,
            QuotaResource::Storage
            | QuotaResource::QueuedTasks
            | QuotaResource::TasksPerSecond
            | QuotaResource::BurstTasks => 0,
        }
    }

    fn check(&self) -> Result<(), Rejection> {
        let (QuotaResource::Devices(name) | QuotaResource::GuaranteedDevices(name)) = self else {
            return Ok(());
        };
        let kind = crate::model::Devices { name: name.clone(), count: 1 };
        crate::model::check_devices(&[kind])
    }
}

/// The limits of a tenant, or the cluster's default for tenants without their own. At most
/// [`limits::QUOTA_LIMITS`], each at most [`limits::QUOTA_AMOUNT`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceQuota(BTreeMap<QuotaResource, u64>);

impl ResourceQuota {
    pub fn get(&self, limited: &QuotaResource) -> Option<u64> {
        self.0.get(limited).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&QuotaResource, u64)> {
        self.0.iter().map(|(limited, amount)| (limited, *amount))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The quota after a change.
    ///
    /// # Errors
    /// [`Rejection::OutOfBounds`] for the first wrong limit.
    pub(crate) fn changed(mut self, change: &SetResourceQuota) -> Result<ResourceQuota, Rejection> {
        let refuse = |field: String, problem: &str, limit| {
            Err(Rejection::OutOfBounds { field, problem: problem.to_owned(), limit })
        };
        for (limited, amount) in &change.limits {
            limited.check()?;
            if !limited.is_held() && change.tenant.is_some() {
                return refuse(limited.name(), "is a limit of the cluster's default only", 0);
            }
            if limited.is_guarantee() && change.tenant.is_none() {
                return refuse(
                    limited.name(),
                    "is a setting of single tenants, and the cluster has no default for it",
                    0,
                );
            }
            let (least, most) = limited.bounds();
            match amount {
                Some(amount) if *amount < least => return refuse(limited.name(), "is zero", most),
                Some(amount) if *amount > most => return refuse(limited.name(), "is too large", most),
                Some(amount) => drop(self.0.insert(limited.clone(), *amount)),
                None => drop(self.0.remove(limited)),
            }
        }
        if self.0.len() > limits::QUOTA_LIMITS {
            return refuse(
                "max_devices".to_owned(),
                "has too many kinds of devices",
                limits::QUOTA_LIMITS as u64,
            );
        }
        Ok(self)
    }
}

impl SetResourceQuota {
    pub fn feature_level(&self) -> u16 {
        self.limits.keys().map(QuotaResource::feature_level).fold(12, u16::max)
    }

    /// Checks the new values, apart from their number together with others.
    ///
    /// # Errors
    /// [`Rejection::OutOfBounds`] for the first wrong one.
    pub fn check(&self) -> Result<(), Rejection> {
        ResourceQuota::default().changed(self).map(drop)
    }
}

/// Changes limits of a tenant, or of the cluster's default. Limits that the change does not name stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetResourceQuota {
    /// The tenant; `None` for the cluster's default.
    pub tenant: Option<TenantId>,
    /// The new amounts. `None` removes a limit.
    pub limits: BTreeMap<QuotaResource, Option<u64>>,
}

impl Audited for SetResourceQuota {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.quota", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.quota"),
        };
        self.limits.iter().fold(described, |described, (resource, amount)| {
            described.with_setting(&resource.name(), *amount)
        })
    }
}

impl State {
    /// The tenant's own limits, or the cluster's default for `None`.
    pub fn resource_quota(&self, tenant: Option<TenantId>) -> Option<&ResourceQuota> {
        self.resource_quotas.get(&tenant.unwrap_or(DEFAULT_QUOTA))
    }

    /// The tenant's limit of a resource: its own, or the cluster's default. `None` without a limit.
    pub fn limit_of(&self, tenant: TenantId, limited: &QuotaResource) -> Option<u64> {
        let own = self.resource_quota(Some(tenant)).and_then(|quota| quota.get(limited));
        own.or_else(|| self.resource_quota(None)?.get(limited))
    }

    /// The limit of waiting tasks of tenants without their own.
    pub fn default_queued_tasks(&self) -> u64 {
        let usual = self.resource_quota(None).and_then(|quota| quota.get(&QuotaResource::QueuedTasks));
        usual.unwrap_or(limits::TENANT_QUEUED_TASKS)
    }

    /// The submission rate of tenants without their own. If unset, only the servers' own limits apply.
    pub fn default_rate(&self) -> Option<RateLimit> {
        let usual = self.resource_quota(None)?;
        let tasks_per_second = usual.get(&QuotaResource::TasksPerSecond)?;
        let burst = usual.get(&QuotaResource::BurstTasks).unwrap_or(tasks_per_second);
        Some(RateLimit { tasks_per_second, burst })
    }

    /// The submission rate of a tenant: its own, or else the default. If unset, only the servers' own limits apply.
    pub fn rate_of(&self, tenant: TenantId) -> Option<RateLimit> {
        self.quota(tenant).and_then(|row| row.quota.rate).or_else(|| self.default_rate())
    }

    pub(crate) fn check_resource_quotas(&self) -> Result<(), String> {
        for (id, quota) in &self.resource_quotas {
            let is_default = *id == DEFAULT_QUOTA;
            let is_known = is_default || self.tenants.contains_key(id);
            let is_valid = |(limited, amount): (&QuotaResource, u64)| {
                let (least, most) = limited.bounds();
                (least..=most).contains(&amount) && (is_default || limited.is_held())
            };
            let in_bounds = quota.0.len() <= limits::QUOTA_LIMITS && quota.iter().all(is_valid);
            let level = quota.0.keys().map(QuotaResource::feature_level).max().unwrap_or(0);
            if !is_known || quota.is_empty() || !in_bounds || self.meta.feature_level < level {
                return Err(format!(
                    "the resource quota of tenant {id} is of no tenant, or says nothing, or is not in force"
                ));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn set_resource_quota(&mut self, body: SetResourceQuota) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let key = body.tenant.unwrap_or(DEFAULT_QUOTA);
        let quota = self.rows.resource_quotas.get(&key).cloned().unwrap_or_default().changed(&body)?;
        self.return_after_quota(body.tenant);
        if quota.is_empty() {
            self.rows.resource_quotas.remove(&key);
        } else {
            self.rows.resource_quotas.insert(key, quota);
        }
        Ok(Answer::Identity)
    }
}
