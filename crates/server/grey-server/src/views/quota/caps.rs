//! Whether the quota of a tenant bounds what its tasks use.

use grey_api::QuotaParts;
use grey_core::{SandboxLevel, State, TenantId};

/// The caps of a tenant's tasks; `None` without a quota of memory or CPUs.
pub fn of_tenant(state: &State, tenant: TenantId) -> Option<QuotaParts> {
    let parts = Some(state.quota_parts(tenant)).filter(|parts| !parts.is_empty())?;
    let is_on = state.has_quota_caps();
    let remedy = match (is_on, state.least_isolation(tenant) >= SandboxLevel::Limits) {
        (true, true) => None,
        (true, false) => Some("`grey cluster isolation limits`"),
        (false, true) => Some("`grey cluster caps on`"),
        (false, false) => Some("`grey cluster isolation limits` and `grey cluster caps on`"),
    };
    Some(QuotaParts {
        cpu_millicores: parts.cpu_millicores.filter(|_| is_on),
        memory_bytes: parts.memory_bytes.filter(|_| is_on),
        warning: remedy
            .map(|remedy| format!("tasks can use more than the quota until an operator runs {remedy}")),
    })
}

/// The number of tenants whose tasks can use more than their quota, if there are any.
pub fn uncapped_tenants(state: &State) -> Option<u64> {
    let caps = state.tenants().keys().filter_map(|tenant| of_tenant(state, *tenant));
    Some(caps.filter(|caps| caps.warning.is_some()).count() as u64).filter(|count| *count > 0)
}
