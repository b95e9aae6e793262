//! Metrics for the members of tenants. Other tenants and the cluster are not in them.

use std::sync::Arc;

use grey_core::{LimitUsage, QuotaResource, State, StoredBytes, TenantId};
use grey_node::metrics::exposition::{Exposition, Labels, label};

/// A sample of one tenant.
#[derive(Debug)]
pub struct TenantMetrics {
    name: Arc<str>,
    pending: u64,
    held: u64,
    running: u64,
    weight: f64,
    stored: StoredBytes,
    /// Names of limits with the limit and the usage.
    limits: Vec<(String, u64, u64)>,
}

impl TenantMetrics {
    pub fn of(state: &State, id: TenantId) -> Option<TenantMetrics> {
        let tenant = state.tenants().get(&id)?;
        let named = |usage: &LimitUsage<'_>| (usage.limited.name(), usage.limit, usage.used);
        let mut limits: Vec<(String, u64, u64)> = state.limits_of(id).iter().map(named).collect();
        if let Some(limit) = state.quota(id).and_then(|row| row.quota.queued_tasks) {
            limits.push((QuotaResource::QueuedTasks.name(), limit, tenant.queued_tasks));
        }
        Some(TenantMetrics {
            name: tenant.name.clone(),
            pending: tenant.queued_tasks,
            held: tenant.held_tasks,
            running: state.running_of(id).0,
            weight: f64::from(tenant.weight_milli) / 1_000.0,
            stored: state.stored_by(id),
            limits,
        })
    }

    fn labels(&self, name: &'static str, value: &str) -> Labels {
        [label("tenant", &*self.name), label(name, value)].concat()
    }

    /// The metrics of these tenants as text.
    pub fn text(tenants: &[TenantMetrics]) -> String {
        let mut exposition = Exposition::default();
        let tasks = tenants.iter().flat_map(|tenant| {
            let states = [("pending", tenant.pending), ("held", tenant.held), ("running", tenant.running)];
            states.map(|(state, tasks)| (tenant.labels("state", state), tasks))
        });
        exposition.gauges("tasks", "Tasks of unfinished jobs by tenant and state", tasks);
        let weights = tenants.iter().map(|tenant| (label("tenant", &*tenant.name), tenant.weight));
        exposition.ratios("tenant_weight", "Weight of a tenant relative to others", weights);
        let stored = tenants.iter().flat_map(|tenant| {
            let StoredBytes { logs, results, inputs } = tenant.stored;
            let kinds = [("logs", logs), ("results", results), ("inputs", inputs)];
            kinds.map(|(kind, bytes)| (tenant.labels("kind", kind), bytes))
        });
        exposition.gauges("tenant_stored_bytes", "Stored data of a tenant's jobs", stored);
        let limits = |value: fn(&(String, u64, u64)) -> u64| {
            tenants.iter().flat_map(move |tenant| {
                tenant.limits.iter().map(move |limit| (tenant.labels("limit", &limit.0), value(limit)))
            })
        };
        exposition.gauges("tenant_quota", "Limits of a tenant's quota", limits(|(_, limit, _)| *limit));
        exposition.gauges(
            "tenant_quota_used",
            "Usage of each limit of a tenant's quota",
            limits(|(.., used)| *used),
        );
        exposition.text()
    }
}
