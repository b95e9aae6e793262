//! Webhooks: requests to a URL of the submitter's choice, sent when a job has ended.
//!
//! The end of a job creates a row for its delivery. The leader sends the request outside of the state machine, records
//! each failure, and at last the outcome. So a new leader continues where the previous one stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::{JobId, JobWebhook, TenantId, limits};
use crate::state::State;
use crate::table::{KeyedTable, RowIndex};

/// The delivery of a job's webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookRow {
    pub tenant: TenantId,
    /// The host that gets the request.
    pub host: Arc<str>,
    /// Requests that failed so far.
    pub failures: u16,
    /// Wall clock of the leader at the last request, milliseconds since 1970; 0 before the first one.
    pub tried_wall_ms: u64,
    /// The reason why the last request failed; empty if none did.
    pub error: String,
    pub state: WebhookState,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookState {
    /// The next request is due at this wall clock, in milliseconds since 1970.
    Due { webhook: JobWebhook, next_wall_ms: u64 },
    /// The receiver has accepted the request.
    Delivered,
    /// All requests failed.
    GivenUp,
}

/// The rows of a tenant in the orders in which they are read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OfTenant {
    /// Due deliveries of each host, the earliest first.
    due: BTreeMap<Arc<str>, BTreeSet<(u64, JobId)>>,
    due_count: usize,
    /// Deliveries with an outcome.
    ended: BTreeSet<JobId>,
}

/// The deliveries by tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WebhookIndex {
    of_tenants: BTreeMap<TenantId, OfTenant>,
    due_count: usize,
}

impl RowIndex<JobId, WebhookRow> for WebhookIndex {
    fn set(&mut self, &job: &JobId, row: &WebhookRow, present: bool) {
        let of_tenant = self.of_tenants.entry(row.tenant).or_default();
        match (&row.state, present) {
            (WebhookState::Due { next_wall_ms, .. }, true) => {
                of_tenant.due.entry(row.host.clone()).or_default().insert((*next_wall_ms, job));
                of_tenant.due_count += 1;
                self.due_count += 1;
            }
            (WebhookState::Due { next_wall_ms, .. }, false) => {
                if let Some(of_host) = of_tenant.due.get_mut(&row.host) {
                    of_host.remove(&(*next_wall_ms, job));
                    if of_host.is_empty() {
                        of_tenant.due.remove(&row.host);
                    }
                }
                of_tenant.due_count = of_tenant.due_count.saturating_sub(1);
                self.due_count = self.due_count.saturating_sub(1);
            }
            (WebhookState::Delivered | WebhookState::GivenUp, true) => drop(of_tenant.ended.insert(job)),
            (WebhookState::Delivered | WebhookState::GivenUp, false) => drop(of_tenant.ended.remove(&job)),
        }
        if of_tenant.due.is_empty() && of_tenant.ended.is_empty() {
            self.of_tenants.remove(&row.tenant);
        }
    }
}

impl KeyedTable<JobId, WebhookRow, WebhookIndex> {
    /// Whether a tenant may have another due delivery to a host.
    pub(crate) fn has_room(&self, tenant: TenantId, host: &str) -> bool {
        let of_tenant = self.index.of_tenants.get(&tenant);
        let of_host = of_tenant.and_then(|of_tenant| of_tenant.due.get(host)).map_or(0, BTreeSet::len);
        of_host < limits::HOST_WEBHOOKS
            && of_tenant.map_or(0, |of_tenant| of_tenant.due_count) < limits::TENANT_WEBHOOKS
            && self.index.due_count < limits::WEBHOOKS
    }

    /// The jobs of a tenant whose outcome has no place, once `more` are added: the oldest outcomes, or else those of the
    /// earliest jobs.
    pub(crate) fn surplus(&self, tenant: TenantId, more: usize, by_outcome: bool) -> Vec<JobId> {
        let Some(of_tenant) = self.index.of_tenants.get(&tenant) else { return Vec::new() };
        let surplus = (of_tenant.ended.len() + more).saturating_sub(limits::TENANT_WEBHOOK_OUTCOMES);
        let mut ended: Vec<JobId> = of_tenant.ended.iter().copied().collect();
        if by_outcome && surplus > 0 {
            ended.sort_by_cached_key(|job| self.get(job).map(|row| row.tried_wall_ms));
        }
        ended.truncate(surplus);
        ended
    }
}

impl State {
    /// The delivery of a job's webhook, if there is one.
    pub fn webhook(&self, job: JobId) -> Option<&WebhookRow> {
        self.webhooks.get(&job)
    }

    /// Whether a delivery is due now or later.
    pub fn has_pending_webhooks(&self) -> bool {
        self.webhooks.index.due_count > 0
    }

    /// Deliveries that are due at a wall clock, at most `most` for each host of a tenant. They begin with the first tenant
    /// after `after`.
    pub fn due_webhooks(
        &self,
        after: TenantId,
        wall_ms: u64,
        most: usize,
    ) -> impl Iterator<Item = (JobId, &WebhookRow)> {
        let later = self
            .webhooks
            .index
            .of_tenants
            .range((core::ops::Bound::Excluded(after), core::ops::Bound::Unbounded));
        let of_hosts = later.flat_map(|(_, of_tenant)| of_tenant.due.values());
        let due = of_hosts.flat_map(move |of_host| {
            of_host.iter().take_while(move |(next_wall_ms, _)| *next_wall_ms <= wall_ms).take(most)
        });
        due.filter_map(|(_, job)| Some((*job, self.webhooks.get(job)?)))
    }

    /// Each delivery belongs to a tenant and to a job that has ended.
    pub(crate) fn check_webhooks(&self) -> Result<(), String> {
        for (job, row) in self.webhooks.iter() {
            if !self.tenants.contains_key(&row.tenant) || self.jobs.contains_key(job) {
                return Err(format!("the webhook of {job} belongs to nobody, or the job has not ended"));
            }
        }
        Ok(())
    }
}
