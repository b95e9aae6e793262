//! Sends the webhooks of ended jobs while this server leads.
//!
//! Deliveries are rows of the state from the end of their job on. So each is sent at least once, by whichever server leads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grey_api::{ErrorCode, JobStatus, Problem};
use grey_core::{
    Command, JobId, JobWebhook, RecordWebhooks, TenantId, WebhookOutcome, WebhookResult, WebhookState, limits,
};
use grey_node::clock::wall_ms;
use grey_proof::{DigestBuilder, utc};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::node::{LiveState, Node};
use crate::submission::webhook::{Unsigned, signing_key};
use crate::views;
use crate::webhooks::{Event, SigningKey, Undelivered, Webhooks};

/// Time between two searches for due deliveries.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Requests in flight: all, those of a tenant, and those of a tenant to one host. So a dead host delays neither other hosts
/// nor other tenants.
const MAX_REQUESTS: usize = 256;
const MAX_TENANT_REQUESTS: usize = 16;
const MAX_HOST_REQUESTS: usize = 4;
/// Due deliveries that are read at once.
const PAGE: usize = 1_024;
/// The waits after failed requests, in seconds. After the last one, the leader gives up: about 8 hours after the end of the
/// job.
const WAITS_S: [u64; 9] = [1, 5, 30, 120, 600, 1_800, 3_600, 7_200, 14_400];

/// The body of a request.
#[derive(Serialize)]
struct Message {
    #[serde(rename = "type")]
    kind: &'static str,
    timestamp: String,
    /// Chats show this field.
    text: String,
    data: JobStatus,
}

/// A sentence on the end of a job. Its name is code, so that a chat takes nothing in it for a mention or a link.
fn sentence(job: &JobStatus) -> String {
    let name = job.name.replace('`', "'").replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let name = if name.is_empty() { name } else { format!(" `{name}`") };
    let JobStatus { id, tenant, state, tasks, counts, .. } = job;
    format!("Job {id}{name} of {tenant} ended as {state}: {} of {tasks} task(s) completed.", counts.completed)
}

/// A due delivery.
struct Due {
    job: JobId,
    tenant: TenantId,
    host: Arc<str>,
    failures: u16,
    webhook: JobWebhook,
}

/// Deliveries in flight, by tenant and host.
#[derive(Default)]
struct InFlight {
    jobs: BTreeMap<JobId, (TenantId, Arc<str>)>,
}

impl InFlight {
    fn of(&self, tenant: TenantId) -> usize {
        self.jobs.values().filter(|(other, _)| *other == tenant).count()
    }

    fn to_host_of(&self, due: &Due) -> usize {
        self.jobs.values().filter(|(tenant, host)| *tenant == due.tenant && *host == due.host).count()
    }

    /// Orders deliveries for the free places: the tenant with the fewest requests first, then its host with the fewest,
    /// then first tries. Otherwise a few dead hosts would take each place of their tenant.
    fn in_turn(&self, mut due: Vec<Due>) -> Vec<Due> {
        let mut earlier: BTreeMap<(TenantId, Arc<str>), usize> = BTreeMap::new();
        due.retain(|due| !self.jobs.contains_key(&due.job));
        due.sort_by_cached_key(|due| {
            let of_host =
                earlier.entry((due.tenant, due.host.clone())).or_insert_with(|| self.to_host_of(due));
            *of_host += 1;
            (self.of(due.tenant), *of_host, due.failures)
        });
        due
    }

    /// Takes a place for a delivery, if there is one.
    fn admit(&mut self, due: &Due) -> bool {
        let has_room = self.jobs.len() < MAX_REQUESTS
            && !self.jobs.contains_key(&due.job)
            && self.to_host_of(due) < MAX_HOST_REQUESTS
            && self.of(due.tenant) < MAX_TENANT_REQUESTS;
        if has_room {
            self.jobs.insert(due.job, (due.tenant, due.host.clone()));
        }
        has_room
    }
}

/// Sends due webhooks while this server leads, until the node ends.
pub async fn deliver_webhooks(node: Weak<Node>) {
    let mut requests: JoinSet<WebhookResult> = JoinSet::new();
    let (mut in_flight, mut results) = (InFlight::default(), Vec::new());
    let mut after = TenantId(0);
    loop {
        tokio::select! {
            () = grey_node::rest::pause(POLL_INTERVAL) => {}
            Some(sent) = requests.join_next() => results.extend(sent.ok()),
        }
        while let Some(sent) = requests.try_join_next() {
            results.extend(sent.ok());
        }
        let Some(strong) = node.upgrade() else { return };
        if !strong.live.leads() {
            // The next leader sends them again.
            requests.abort_all();
            (in_flight, results) = (InFlight::default(), Vec::new());
            while requests.join_next().await.is_some() {}
            continue;
        }
        if !record(&strong.live, &mut results, &mut in_flight).await {
            continue;
        }
        let Ok(due) = due(&strong.live, after).await else { return };
        // A page that is full ends within a tenant, or with it. Its other deliveries come after those of later tenants.
        after = due.last().filter(|_| due.len() == PAGE).map_or(TenantId(0), |last| last.tenant);
        for due in in_flight.in_turn(due) {
            if in_flight.admit(&due) {
                requests.spawn(send(node.clone(), due));
            }
        }
    }
}

/// Records results. Returns `false` if that failed, and keeps them.
async fn record(live: &LiveState, results: &mut Vec<WebhookResult>, in_flight: &mut InFlight) -> bool {
    while !results.is_empty() {
        let count = results.len().min(limits::WEBHOOK_RESULTS);
        let part: Vec<WebhookResult> = results.iter().take(count).cloned().collect();
        let command = Command::RecordWebhooks(RecordWebhooks { results: part });
        if let Err(problem) = live.control.propose(command).await {
            tracing::info!(reason = problem.detail, "results of webhooks are not recorded yet");
            return false;
        }
        for sent in results.drain(..count) {
            in_flight.jobs.remove(&sent.job);
        }
    }
    true
}

async fn due(live: &LiveState, after: TenantId) -> Result<Vec<Due>, Problem> {
    let now_ms = wall_ms();
    // Those in flight come first, and must not hide the others.
    let most = 2 * MAX_HOST_REQUESTS;
    let read = move |replica: &grey_replica::Replica| {
        let rows = replica.state().due_webhooks(after, now_ms, most).take(PAGE);
        let due = rows.filter_map(|(job, row)| match &row.state {
            WebhookState::Due { webhook, .. } => Some(Due {
                job,
                tenant: row.tenant,
                host: row.host.clone(),
                failures: row.failures,
                webhook: webhook.clone(),
            }),
            WebhookState::Delivered | WebhookState::GivenUp => None,
        });
        due.collect()
    };
    live.control.read_local(read).await
}

/// Sends the webhook of a job once. It holds the node only before the request, which can take long.
async fn send(node: Weak<Node>, due: Due) -> WebhookResult {
    let sent_ms = wall_ms();
    let outcome = match prepare(&node, &due, sent_ms).await {
        Ok((webhooks, key, event)) => webhooks.deliver(&due.webhook.url, key.as_ref(), event).await,
        Err(undelivered) => Err(undelivered),
    };
    let outcome = match outcome {
        Ok(()) => WebhookOutcome::Delivered,
        Err(Undelivered { reason, is_final }) => {
            let wait_s = WAITS_S.get(usize::from(due.failures)).filter(|_| !is_final);
            let next_wall_ms = wait_s.map(|wait_s| wall_ms().saturating_add(wait_s * 1_000));
            tracing::info!(job = %due.job, host = %due.host, reason, retries = next_wall_ms.is_some(), "a webhook failed");
            let mut error = reason;
            while error.len() > limits::WEBHOOK_ERROR_BYTES {
                error.pop();
            }
            WebhookOutcome::Failed { error, next_wall_ms }
        }
    };
    WebhookResult { job: due.job, wall_ms: sent_ms, outcome }
}

async fn prepare(
    node: &Weak<Node>,
    due: &Due,
    now_ms: u64,
) -> Result<(Arc<Webhooks>, Option<SigningKey>, Event), Undelivered> {
    let failed = |reason: String| Undelivered { reason, is_final: false };
    let node = node.upgrade().ok_or_else(|| failed("the server stops".to_owned()))?;
    let key = signing_key(&node, due.tenant, &due.webhook.secret).await;
    let key = key.map_err(|(Unsigned::Missing(reason) | Unsigned::Wrong(reason))| failed(reason))?;
    let data = views::job(&node.stored, due.job).await.map_err(|problem| Undelivered {
        is_final: problem.code == ErrorCode::NotRetained,
        reason: problem.detail,
    })?;
    let timestamp = utc(data.ended_at_ms.unwrap_or(now_ms)).unwrap_or_default();
    // Arguments can be confidential, and the receiver is outside of the cluster.
    let data = JobStatus { command: None, ..data };
    let body = serde_json::to_vec(&Message { kind: "job.ended", timestamp, text: sentence(&data), data });
    let body = body.map_err(|error| failed(error.to_string()))?;
    let mut id = DigestBuilder::domain("grey/webhook/v1");
    id.field(&node.keys.signing.cluster.0);
    id.number(due.job.0);
    let id: String = id.finish().to_string().chars().take(32).collect();
    let event = Event { id: format!("msg_{id}"), timestamp_s: now_ms / 1_000, body };
    Ok((node.webhooks.clone(), key, event))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(job: u64, tenant: u32, host: &str) -> Due {
        let webhook = JobWebhook { url: format!("https://{host}"), secret: "A".to_owned() };
        Due { job: JobId(job), tenant: TenantId(tenant), host: host.into(), failures: 0, webhook }
    }

    #[test]
    fn dead_host_leaves_places_for_other_hosts_and_tenants() {
        let mut in_flight = InFlight::default();
        let mut admitted = |tenant: u32, host: &str, from: u64| {
            (from..from + 100).filter(|job| in_flight.admit(&due(*job, tenant, host))).count()
        };
        assert_eq!(admitted(1, "dead", 0), MAX_HOST_REQUESTS);
        assert_eq!(admitted(1, "live", 100), MAX_HOST_REQUESTS);
        for host in 0..8 {
            admitted(1, &host.to_string(), 1_000 * (host + 1));
        }
        assert_eq!(admitted(2, "dead", 200), MAX_HOST_REQUESTS);
        assert_eq!(in_flight.of(TenantId(1)), MAX_TENANT_REQUESTS);
        assert!(!in_flight.admit(&due(200, 2, "other")), "it is in flight already");
    }

    #[test]
    fn several_dead_hosts_leave_a_place_for_a_live_one() {
        let of_dead = |job: u64| due(job, 1, &format!("dead-{}", job / 8));
        let page = (0..32).map(of_dead).chain([due(99, 1, "live")]).collect();
        let mut in_flight = InFlight::default();
        let admitted = in_flight.in_turn(page).into_iter().filter(|due| in_flight.admit(due));
        assert!(admitted.map(|due| due.job).any(|job| job == JobId(99)));
    }

    #[test]
    fn retries_last_for_some_hours_with_growing_waits() {
        assert!(WAITS_S.is_sorted() && (4 * 3_600..12 * 3_600).contains(&WAITS_S.iter().sum::<u64>()));
    }
}
