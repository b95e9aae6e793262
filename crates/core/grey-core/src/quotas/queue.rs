//! Quotas of a tenant's queue: its length, and the rate at which it grows.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Gcra, RateLimit, Rejection, TenantId, limits};
use crate::state::{State, Stop, Transaction};

/// The limits of a tenant, below those that apply to all tenants. Applying a submission checks them, so they hold at
/// every index, whatever a server accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Waiting tasks; at most [`limits::TENANT_QUEUED_TASKS`], which is also the default.
    pub queued_tasks: Option<u64>,
    /// Submitted tasks a second. If unset, only the servers' own limits apply.
    pub rate: Option<RateLimit>,
}

/// A tenant's quota, and the used part of its rate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRow {
    pub quota: Quota,
    /// The used part of the rate, by cluster time.
    pub used: Gcra,
}

impl QuotaRow {
    /// The row after this many more tasks. `usual` is the rate of tenants without their own.
    ///
    /// # Errors
    /// [`Rejection::RateExceeded`]. Nothing is charged then.
    pub(crate) fn charged(
        &self,
        usual: Option<RateLimit>,
        tasks: u64,
        now_ms: u64,
    ) -> Result<QuotaRow, Rejection> {
        let Some(limit) = self.quota.rate.or(usual) else { return Ok(*self) };
        let used = self.used.charged(limit, tasks, now_ms);
        let used = used.map_err(|refusal| Rejection::RateExceeded { limit, refusal })?;
        Ok(QuotaRow { used, ..*self })
    }
}

/// Changes the quota of a tenant. Waiting tasks stay. A tenant above its new quota cannot submit until it is below
/// again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantQuota {
    pub tenant: TenantId,
    /// Its share relative to others in thousandths, from 1 to [`limits::WEIGHT_MILLI`]. `None` keeps it.
    pub weight_milli: Option<u32>,
    /// The limit of waiting tasks. `None` keeps it, and `Some(None)` removes it.
    pub queued_tasks: Option<Option<u64>>,
    /// The rate of submitted tasks. `None` keeps it, and `Some(None)` removes it.
    pub rate: Option<Option<RateLimit>>,
}

impl Audited for SetTenantQuota {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let mut described = Description::of_tenant("tenant.quota", transaction.tenant_name(self.tenant))
            .with_some("weight_milli", self.weight_milli);
        if let Some(queued_tasks) = self.queued_tasks {
            described = described.with_setting("queued_tasks", queued_tasks);
        }
        match self.rate {
            None => described,
            Some(None) => described.with("rate", "unset"),
            Some(Some(rate)) => {
                described.with("tasks_per_second", rate.tasks_per_second).with("burst", rate.burst)
            }
        }
    }
}

impl SetTenantQuota {
    /// Checks the new values.
    ///
    /// # Errors
    /// [`Rejection::OutOfBounds`] for the first wrong one.
    pub fn check(&self) -> Result<(), Rejection> {
        if let Some(weight_milli) = self.weight_milli {
            within("weight_milli", u64::from(weight_milli), 1, u64::from(limits::WEIGHT_MILLI))?;
        }
        if let Some(queued_tasks) = self.queued_tasks.flatten() {
            within("queued_tasks", queued_tasks, 0, limits::TENANT_QUEUED_TASKS)?;
        }
        match self.rate.flatten().map(|rate| rate.validate()) {
            Some(Err(wrong)) => Err(wrong.into_iter().next().unwrap_or(Rejection::Malformed)),
            _ => Ok(()),
        }
    }
}

fn within(field: &str, given: u64, least: u64, most: u64) -> Result<(), Rejection> {
    if (least..=most).contains(&given) {
        return Ok(());
    }
    let problem = if given < least { "is zero" } else { "is too large" };
    Err(Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit: most })
}

impl State {
    pub(crate) fn check_queue_quotas(&self) -> Result<(), String> {
        for (id, row) in &self.quotas {
            // A tenant without its own rate has a row once the cluster has a default one.
            let says_more = row.quota != Quota::default() || !self.old_rules().lacks_resource_quotas();
            let known = self.tenants.contains_key(id) && says_more;
            if !known || self.old_rules().lacks_quotas() {
                return Err(format!(
                    "the quota of tenant {id} is of no tenant, or says nothing, or is not in force"
                ));
            }
        }
        Ok(())
    }

    /// The quota of a tenant, if it has its own.
    pub fn quota(&self, tenant: TenantId) -> Option<&QuotaRow> {
        self.quotas.get(&tenant)
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tenant_quota(&mut self, body: SetTenantQuota) -> Result<Answer, Stop> {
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
                Some(rate) if !self.old_rules().drains_at_new_rate() => {
                    before.used.settled(rate, self.rows.meta.time_ms)
                }
                _ => before.used,
            };
            self.rows.quotas.insert(body.tenant, QuotaRow { quota, used });
        }
        Ok(Answer::Identity)
    }
}
