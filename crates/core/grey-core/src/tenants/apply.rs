//! The creation and suspension of tenants.

use serde::{Deserialize, Serialize};

use super::rows::Tenant;
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, Resources, TaskDefaults, TenantId, check_amount, limits};
use crate::state::{Stop, Transaction, check_name, refuse, too_many};

/// Creates a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTenant {
    /// Unique name.
    pub name: String,
    /// Values for tasks that leave them unset.
    pub defaults: TaskDefaults,
    /// Share relative to others, in thousandths; 1 to 2^20.
    pub weight_milli: u32,
}

impl Audited for CreateTenant {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_tenant("tenant.create", self.name.clone()).with("weight_milli", self.weight_milli)
    }
}

/// Suspends a tenant or ends its suspension. A suspended tenant cannot submit jobs. Its submitted jobs go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantSuspended {
    pub tenant: TenantId,
    /// Whether the tenant is suspended afterwards.
    pub suspended: bool,
}

impl Audited for SetTenantSuspended {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = if self.suspended { "tenant.suspend" } else { "tenant.resume" };
        Description::of_tenant(action, transaction.tenant_name(self.tenant))
    }
}

impl Transaction<'_> {
    pub(crate) fn create_tenant(&mut self, body: CreateTenant) -> Result<Answer, Stop> {
        check_name("name", &body.name)?;
        check_amount("weight", body.weight_milli.into(), "is too large", limits::WEIGHT_MILLI.into())?;
        check_defaults(&body.defaults)?;
        if self.rows.base.tenant_named(&body.name).is_some()
            || self.rows.base.tenant_with_alias(&body.name).is_some()
        {
            return refuse("name", "belongs to another tenant", 0);
        }
        let last = self.rows.base.tenants().keys().next_back().copied();
        let limit =
            if self.old_rules().has_few_tenants() { limits::FOUNDING_TENANTS } else { limits::TENANTS };
        if self.rows.base.tenants().len() >= limit {
            return Err(too_many("tenants", limit as u64));
        }
        let number = last.map_or(Some(1), |last| last.0.checked_add(1));
        let number = number.ok_or_else(|| Rejection::Exhausted("tenant".to_owned()))?;
        let tenant = TenantId(number);
        let row = Tenant {
            name: body.name.into(),
            defaults: body.defaults,
            weight_milli: body.weight_milli,
            suspended: false,
            queued_tasks: 0,
            held_tasks: 0,
            usage: Resources::default(),
            keys: 0,
        };
        self.rows.tenants.insert(tenant, row);
        Ok(Answer::TenantCreated { tenant })
    }

    pub(crate) fn set_tenant_suspended(&mut self, body: SetTenantSuspended) -> Result<Answer, Stop> {
        match self.rows.tenants.get_mut(&body.tenant) {
            Some(row) => row.suspended = body.suspended,
            None => return Err(Rejection::UnknownTenant(body.tenant).into()),
        }
        Ok(Answer::Identity)
    }
}

fn check_defaults(defaults: &TaskDefaults) -> Result<(), Stop> {
    let Resources { cpu_millicores, memory_bytes, disk_bytes } = defaults.resources;
    if cpu_millicores.max(memory_bytes).max(disk_bytes) >= limits::RESOURCE_TOTAL {
        return refuse("defaults", "ask for too many resources", limits::RESOURCE_TOTAL);
    }
    if !(1..=limits::TIMEOUT_MS).contains(&defaults.timeout_ms) {
        return refuse("defaults", "have a timeout of zero, or one that is too long", limits::TIMEOUT_MS);
    }
    if defaults.output_limit_bytes > limits::OUTPUT_LIMIT_BYTES {
        return refuse("defaults", "have too large an output limit", limits::OUTPUT_LIMIT_BYTES);
    }
    Ok(())
}
