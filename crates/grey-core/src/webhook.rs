//! Webhooks: requests to a URL of the submitter's choice, sent when a job has ended.
//!
//! The end of a job creates a row for its delivery. The leader sends the request outside of the state machine, records
//! each failure, and at last the outcome. So a new leader continues where the previous one stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{JobId, TenantId};
use crate::limits;
use crate::rejection::Rejection;
use crate::secret::check_secret_name;
use crate::state::State;

/// The webhook of a job. It is an option of the job's first group of tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWebhook {
    pub url: String,
    /// The name of the tenant's secret that signs the request.
    pub secret: String,
}

/// The parts of a webhook's URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    pub is_https: bool,
    /// A name in lower case, or an address without brackets.
    pub host: String,
    pub port: u16,
    /// The path with the query.
    pub path: String,
}

impl WebhookUrl {
    /// Splits a URL. The only parser of these URLs, so that the checked host is the one that gets the request.
    ///
    /// # Errors
    /// The reason why the URL cannot be a webhook's.
    pub fn parse(url: &str) -> Result<WebhookUrl, &'static str> {
        if !url.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("has a space or a character outside of ASCII, which a URL encodes as %20");
        }
        let (scheme, rest) = url.split_once("://").ok_or("begins with neither https:// nor http://")?;
        let is_https = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            _ => return Err("begins with neither https:// nor http://"),
        };
        if rest.contains(['#', '\\']) {
            return Err("has a `#` or a `\\`, which no request has");
        }
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at_checked(end).unwrap_or((rest, ""));
        if authority.contains('@') {
            return Err("has a user name; the signature authenticates the request");
        }
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => {
                let (host, after) = rest.split_once(']').ok_or("has an address without its `]`")?;
                if host.parse::<core::net::Ipv6Addr>().is_err() {
                    return Err("has no IPv6 address in its brackets");
                }
                let port = after.strip_prefix(':');
                if port.is_none() && !after.is_empty() {
                    return Err("has text between the host and its port");
                }
                (host, port)
            }
            None => match authority.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (authority, None),
            },
        };
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
        if host.is_empty() || host.len() > limits::HOST_BYTES || !host.bytes().all(is_usual) {
            return Err("has no host of letters, digits, `-`, `_` and `.`");
        }
        let port = match port {
            None => {
                if is_https {
                    443
                } else {
                    80
                }
            }
            Some(port) => port
                .parse::<u16>()
                .ok()
                .filter(|number| *number > 0 && port.bytes().all(|digit| digit.is_ascii_digit()))
                .ok_or("has a port that is no number from 1 to 65535")?,
        };
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(WebhookUrl { is_https, host: host.to_ascii_lowercase(), port, path })
    }
}

impl JobWebhook {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let refuse = |problem: &str, limit: usize| {
            Err(Rejection::OutOfBounds {
                field: "notify".to_owned(),
                problem: problem.to_owned(),
                limit: limit as u64,
            })
        };
        if self.url.len() > limits::WEBHOOK_URL_BYTES {
            return refuse("is too long", limits::WEBHOOK_URL_BYTES);
        }
        if let Err(problem) = WebhookUrl::parse(&self.url) {
            return refuse(problem, 0);
        }
        check_secret_name("notify_secret", &self.secret)
    }

    /// The host of the URL.
    pub fn host(&self) -> String {
        WebhookUrl::parse(&self.url).map(|url| url.host).unwrap_or_default()
    }
}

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

/// Records results of requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordWebhooks {
    pub results: Vec<WebhookResult>,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookResult {
    pub job: JobId,
    /// Wall clock of the leader at the request, milliseconds since 1970.
    pub wall_ms: u64,
    pub outcome: WebhookOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookOutcome {
    Delivered,
    Failed {
        error: String,
        /// Wall clock of the next request, milliseconds since 1970. Without it, the leader gives up.
        next_wall_ms: Option<u64>,
    },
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

/// The deliveries of all tenants, with their indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WebhookTable {
    pub(crate) rows: BTreeMap<JobId, WebhookRow>,
    of_tenants: BTreeMap<TenantId, OfTenant>,
    due_count: usize,
}

impl WebhookTable {
    /// Writes or removes a row, and returns the previous one.
    pub(crate) fn set(&mut self, job: JobId, row: Option<WebhookRow>) -> Option<WebhookRow> {
        let before = self.rows.remove(&job);
        if let Some(before) = &before {
            self.index(job, before, false);
        }
        if let Some(row) = row {
            self.index(job, &row, true);
            self.rows.insert(job, row);
        }
        before
    }

    fn index(&mut self, job: JobId, row: &WebhookRow, present: bool) {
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

    /// Whether a tenant may have another due delivery to a host.
    pub(crate) fn has_room(&self, tenant: TenantId, host: &str) -> bool {
        let of_tenant = self.of_tenants.get(&tenant);
        let of_host = of_tenant.and_then(|of_tenant| of_tenant.due.get(host)).map_or(0, BTreeSet::len);
        of_host < limits::HOST_WEBHOOKS
            && of_tenant.map_or(0, |of_tenant| of_tenant.due_count) < limits::TENANT_WEBHOOKS
            && self.due_count < limits::WEBHOOKS
    }

    /// The jobs of a tenant whose outcome has no place, once `more` are added: the oldest outcomes, or else those of the
    /// earliest jobs.
    pub(crate) fn surplus(&self, tenant: TenantId, more: usize, by_outcome: bool) -> Vec<JobId> {
        let Some(of_tenant) = self.of_tenants.get(&tenant) else { return Vec::new() };
        let surplus = (of_tenant.ended.len() + more).saturating_sub(limits::TENANT_WEBHOOK_OUTCOMES);
        let mut ended: Vec<JobId> = of_tenant.ended.iter().copied().collect();
        if by_outcome && surplus > 0 {
            ended.sort_by_cached_key(|job| self.rows.get(job).map(|row| row.tried_wall_ms));
        }
        ended.truncate(surplus);
        ended
    }
}

impl State {
    /// The delivery of a job's webhook, if there is one.
    pub fn webhook(&self, job: JobId) -> Option<&WebhookRow> {
        self.webhooks.rows.get(&job)
    }

    /// Whether a delivery is due now or later.
    pub fn has_pending_webhooks(&self) -> bool {
        self.webhooks.due_count > 0
    }

    /// Deliveries that are due at a wall clock, at most `most` for each host of a tenant. They begin with the first tenant
    /// after `after`.
    pub fn due_webhooks(
        &self,
        after: TenantId,
        wall_ms: u64,
        most: usize,
    ) -> impl Iterator<Item = (JobId, &WebhookRow)> {
        let later =
            self.webhooks.of_tenants.range((core::ops::Bound::Excluded(after), core::ops::Bound::Unbounded));
        let of_hosts = later.flat_map(|(_, of_tenant)| of_tenant.due.values());
        let due = of_hosts.flat_map(move |of_host| {
            of_host.iter().take_while(move |(next_wall_ms, _)| *next_wall_ms <= wall_ms).take(most)
        });
        due.filter_map(|(_, job)| Some((*job, self.webhooks.rows.get(job)?)))
    }

    /// Each delivery belongs to a tenant and to a job that has ended.
    pub(crate) fn check_webhooks(&self) -> Result<(), String> {
        for (job, row) in &self.webhooks.rows {
            if !self.tenants.contains_key(&row.tenant) || self.jobs.contains_key(job) {
                return Err(format!("the webhook of {job} belongs to nobody, or the job has not ended"));
            }
        }
        Ok(())
    }
}
