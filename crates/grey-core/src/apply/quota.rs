//! Quotas of tenants.

use super::{Application, Stop};
use crate::effect::Answer;
use crate::ids::TenantId;
use crate::level::RATE_CHANGE_LEVEL;
use crate::quota::{Quota, QuotaRow, SetTenantQuota};
use crate::rejection::Rejection;
use crate::resource_quota::{DEFAULT_QUOTA, SetResourceQuota};
use crate::spec::TaskSpec;

impl Application<'_> {
    pub(super) fn set_tenant_quota(&mut self, body: &SetTenantQuota) -> Result<Answer, Stop> {
        body.check()?;
        let Some(tenant) = self.rows.tenants.get_mut(&body.tenant) else {
            return Err(Rejection::UnknownTenant(body.tenant).into());
        };
        if let Some(weight_milli) = body.weight_milli {
            let before_milli = core::mem::replace(&mut tenant.weight_milli, weight_milli);
            self.reweigh_service(body.tenant, before_milli, weight_milli);
        }
        let before = self.rows.quotas.get(&body.tenant).copied().unwrap_or_default();
        let quota = Quota {
            queued_tasks: body.queued_tasks.unwrap_or(before.quota.queued_tasks),
            rate: body.rate.unwrap_or(before.quota.rate),
        };
        if quota == Quota::default() {
            self.rows.quotas.remove(&body.tenant);
        } else {
            // The used part of the rate is counted in tasks, so it stays valid under another rate.
            let used = match before.quota.rate.or(self.rows.base.default_rate()) {
                _ if quota.rate.is_none() => Default::default(),
                Some(rate) if self.rows.meta.feature_level >= RATE_CHANGE_LEVEL => {
                    before.used.settled(rate, self.rows.meta.time_ms)
                }
                _ => before.used,
            };
            self.rows.quotas.insert(body.tenant, QuotaRow { quota, used });
        }
        Ok(Answer::Identity)
    }

    /// Whether a tenant stays within its quota with these tasks. Nothing but a placement raises its usage.
    pub(super) fn quota_allows(&self, tenant: TenantId, spec: &TaskSpec, count: u32) -> bool {
        let Some(row) = self.rows.tenants.get(&tenant) else { return false };
        let mut room = self.rows.base.quota_room(tenant, row);
        room.take_assigned(tenant, &self.assigned);
        room.times(spec) >= count
    }

    pub(super) fn set_resource_quota(&mut self, body: &SetResourceQuota) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let key = body.tenant.unwrap_or(DEFAULT_QUOTA);
        let quota = self.rows.resource_quotas.get(&key).cloned().unwrap_or_default().changed(body)?;
        self.return_after_quota(body.tenant);
        if quota.is_empty() {
            self.rows.resource_quotas.remove(&key);
        } else {
            self.rows.resource_quotas.insert(key, quota);
        }
        Ok(Answer::Identity)
    }
}
