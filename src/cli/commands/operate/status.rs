//! `grey cluster status`: the status that the leader reports. Without a leader in contact with a majority, the
//! local status of one server.

use std::time::Duration;

use grey_api::health::Condition;
use grey_api::{
    Client, ClientError, ClusterStatus, ErrorCode, HealthStatus, IssuingKeyStatus, RetentionStatus,
    RetryOptions, SecretsKeyStatus, StorageStatus, calls,
};
use grey_client::clock::wall_ms;
use grey_client::error::{Error, UNREACHABLE};
use grey_client::{Reporter, harmless, units};
use serde::Serialize;

use super::preemption::preemption_text;
use super::{backup, servers};
use crate::cli::keys::issuing_key;
use crate::cli::output::finding::{in_lines, of_health};
use crate::cli::output::{Output, table};

/// Timeout to find a leader. An election takes less.
const ASKED_FOR: Duration = Duration::from_secs(4);
/// Timeout for the leader's answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a server's local status.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Retries of status queries. They outlast an election, and are frequent, so that the answer comes soon after it.
pub const RETRIES: RetryOptions = RetryOptions {
    tokens: 100,
    first_wait: Duration::from_millis(100),
    longest_wait: Duration::from_millis(500),
    deadline: ASKED_FOR,
};

/// The status of a cluster, and its source.
#[derive(Serialize)]
struct Shown {
    /// Whether it comes from a leader in contact with a majority.
    agreed: bool,
    /// The server that answered instead of the leader, and the reason.
    #[serde(flatten)]
    instead: Option<Instead>,
    #[serde(flatten)]
    status: ClusterStatus,
}

#[derive(Serialize)]
struct Instead {
    /// Address of the server that answered.
    asked: String,
    /// The error of the query to the leader.
    trouble: String,
    /// Whether the issuing key has expired. Servers cannot forward requests then, also with a leader.
    #[serde(skip)]
    has_expired: bool,
}

impl Instead {
    fn says(&self) -> String {
        let cause = match self.has_expired {
            true => "no server forwards requests to the leader until `grey cluster rekey`",
            false => "this server is blocked or cut off, or no leader can reach a majority",
        };
        format!("{cause}; this is the state that {} knows", self.asked)
    }
}

impl Shown {
    /// The warning above a status that does not come from the leader.
    fn marked(&self) -> String {
        let line = |instead: &Instead| {
            format!("agreed    no: {}\n          {}\n", instead.says(), harmless(&instead.trouble))
        };
        self.instead.as_ref().map(line).unwrap_or_default()
    }
}

/// Prints the cluster's status. Without a leader in contact with a majority, prints one server's local status
/// and returns exit status 4.
pub async fn status(client: Client, here: bool, output: &Output) -> Result<u8, Error> {
    let client = client.with_retries(Some(RETRIES));
    if here {
        let shown = Shown { agreed: false, instead: None, status: of_server(&client).await? };
        output.result(&shown, || text(&shown))?;
        return Ok(0);
    }
    let (status, error) = best_known(&client).await?;
    let Some(error) = error else {
        let shown = Shown { agreed: true, instead: None, status };
        output.result(&shown, || text(&shown))?;
        return Ok(0);
    };
    let has_expired = status.issuing_key.as_ref().is_some_and(|key| key.not_after_ms <= wall_ms());
    let instead = Instead { asked: client.address().to_string(), trouble: error.to_string(), has_expired };
    output.note(&instead.says());
    let shown = Shown { agreed: false, instead: Some(instead), status };
    output.result(&shown, || text(&shown))?;
    Ok(UNREACHABLE)
}

/// The leader's status, or else one server's own, with the reason why no leader answered.
pub async fn best_known(client: &Client) -> Result<(ClusterStatus, Option<ClientError>), ClientError> {
    let error = match of_leader(client).await {
        Ok(status) => return Ok((status, None)),
        Err(error) if is_without_leader(&error) => error,
        Err(error) => return Err(error),
    };
    let status = match of_server(client).await {
        Ok(status) => status,
        // The server refuses this client, and not because it lacks a leader.
        Err(refused) if !is_without_leader(&refused) && refused.problem().is_some() => return Err(refused),
        Err(_) => return Err(error),
    };
    // The server may still believe in a leader.
    let mut health = status.diagnosis(wall_ms());
    health.add(Condition::NoLeader, None, format_args!("no leader answers: {error}"));
    Ok((ClusterStatus { health: Some(health), ..status }, Some(error)))
}

async fn of_leader(client: &Client) -> Result<ClusterStatus, ClientError> {
    within(client, LEADER_TIMEOUT, client.call(calls::get_cluster())).await
}

async fn of_server(client: &Client) -> Result<ClusterStatus, ClientError> {
    within(client, SERVER_TIMEOUT, client.call(calls::get_cluster().stale(true))).await
}

/// Ends the wait for an answer after `longest`.
async fn within<T>(
    client: &Client,
    longest: Duration,
    answer: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    tokio::time::timeout(longest, answer).await.unwrap_or_else(|_| {
        let reason = format!("no answer within {} s", longest.as_secs());
        Err(ClientError::Broken { address: client.address().to_string(), reason })
    })
}

/// Whether the error means that no leader answers. A server may still report its local status.
fn is_without_leader(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(problem) => problem.code == ErrorCode::Unavailable,
        ClientError::Broken { .. } => true,
        ClientError::Unreachable { .. } | ClientError::Unreadable { .. } => false,
    }
}

/// The bucket, and the largest users of a disk that is nearly full, as lines.
fn storage(storage: &StorageStatus) -> String {
    let bucket = storage.bucket.iter().map(|bucket| format!("content   in {}\n", harmless(bucket)));
    let mut text: String = bucket.collect();
    if storage.holds_back {
        for (kind, users) in [("tenants", &storage.largest_tenants), ("jobs", &storage.largest_jobs)] {
            let named = users
                .iter()
                .map(|user| format!("{} {}", harmless(&user.name), units::shown_size(user.stored_bytes)));
            if !users.is_empty() {
                text.push_str(&format!("largest   {kind}: {}\n", named.collect::<Vec<_>>().join(", ")));
            }
        }
    }
    text
}

/// Retention of a node in two sentences: records, and blobs.
pub fn kept(retention: &RetentionStatus) -> (String, String) {
    let history = format!(
        "records and proofs for {}: {} in {} segment(s)",
        units::shown_span(retention.history_ms),
        units::shown_size(retention.history_bytes),
        retention.history_segments
    );
    let takes = match (retention.blobs, retention.blob_bytes) {
        (Some(blobs), Some(bytes)) => {
            let age_s = retention.looked_at_ms.map(|at_ms| wall_ms().saturating_sub(at_ms) / 1_000);
            let age = age_s.map(|age_s| format!(", measured {age_s} s ago")).unwrap_or_default();
            format!("{} in {blobs} blob(s){age}", units::shown_size(bytes))
        }
        _ => "not measured yet".to_owned(),
    };
    let blobs = format!(
        "logs for {}, output files for {}, unused inputs for {}: {takes}",
        units::shown_span(retention.logs_ms),
        units::shown_span(retention.results_ms),
        units::shown_span(retention.inputs_ms)
    );
    (history, blobs)
}

/// The voters and the learners.
fn members(status: &ClusterStatus) -> String {
    let numbers = |numbers: &[u64]| numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    match status.learners.as_slice() {
        [] => numbers(&status.voters),
        learners => format!("{}; {} learn(s)", numbers(&status.voters), numbers(learners)),
    }
}

/// Replication state of the servers, as far as the answering server has it.
fn keeping_up(status: &ClusterStatus) -> String {
    let lines = match status.servers.as_slice() {
        [] if status.leader == Some(status.server) => Vec::new(),
        [] => vec!["only the leader knows their replication state, and this server does not lead".to_owned()],
        _ => servers::in_lines(status),
    };
    let files =
        servers::files_in_words(status).map(|words| format!("files     {words}\n")).unwrap_or_default();
    if lines.is_empty() {
        String::new()
    } else {
        format!("servers   {}\n{files}", lines.join("\n          "))
    }
}

/// The offsets of the servers' clocks, if they are known.
pub fn clocks(health: &HealthStatus) -> Option<String> {
    let offsets =
        health.clock_offsets_ms.iter().map(|(name, ms)| format!("{name} {:+.3} s", *ms as f64 / 1e3));
    (offsets.len() > 1).then(|| harmless(&format!("offsets: {}", offsets.collect::<Vec<_>>().join(", "))))
}

/// Half-life of tenants' past service, in words.
pub fn faded(half_life_ms: Option<u64>) -> String {
    match half_life_ms {
        Some(time_ms) => format!("service of tenants counts for half after {}", units::shown_span(time_ms)),
        None => "service of tenants counts for ever".to_owned(),
    }
}

fn worker_state(worker: &grey_api::WorkerStatus) -> String {
    match worker.takes_no_tasks() {
        _ if worker.blocked => "blocked".to_owned(),
        Some((_, why)) => format!("present, {why}"),
        None if worker.on_probation && worker.presence == "present" => "present, on probation".to_owned(),
        None => worker.presence.clone(),
    }
}

/// The number of secrets, and the state of their key.
pub fn secrets_key(key: &SecretsKeyStatus, has_leader: bool) -> String {
    let left = key.remaining.map(|left| format!("; {left} of them wait for the next key"));
    let holder = if has_leader && !key.locked { ", and the leader has their key" } else { "" };
    format!("{} secret(s){holder}{}", key.secrets, left.unwrap_or_default())
}

fn text(shown: &Shown) -> String {
    let status = &shown.status;
    let mut text = shown.marked();
    text.push_str(&format!(
        "cluster   {} ({} root)\nserver    {}{} of term {}, leader {}, version {}, process {}\nvoters    {}\n{}level     {}\nlog       applied to {}, state {}\nwork      {} job(s) live; the next one is j{}, and its first task t{}\ndata      {}\n",
        status.cluster,
        status.class,
        status.server_name.as_ref().map(|name| format!("{}, number ", harmless(name))).unwrap_or_default(),
        status.server,
        status.term,
        status.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
        status.version,
        status.process_id,
        members(status),
        keeping_up(status),
        status.feature_level,
        status.applied_index,
        status.state_hash,
        status.jobs_live,
        status.jobs_submitted + 1,
        status.tasks_submitted + 1,
        harmless(&status.data_dir),
    ));
    let (history, blobs) = kept(&status.retention);
    text.push_str(&format!("kept      {history}\n          {blobs}\n"));
    if status.service_half_life_ms.is_some() {
        text.push_str(&format!("sharing   {}\n", faded(status.service_half_life_ms)));
    }
    text.extend(status.preemption.iter().map(|setting| format!("sharing   {}\n", preemption_text(setting))));
    text.extend(
        status.sampling.iter().map(|found| format!("sampling  {}\n", super::sampling::setting(found))),
    );
    if status.least_isolation.is_some() {
        text.push_str(&format!("sandbox   {}\n", isolated(status.least_isolation.as_deref())));
    }
    text.extend(status.forbids_entering.then(|| super::permissions::entering_line(false)));
    text.extend((!status.enforces_ownership).then(|| super::permissions::ownership_line(false)));
    text.extend(status.public_queue.then(|| super::permissions::queue_line(true)));
    if status.widest_network.is_some() {
        text.push_str(&format!("network   {}\n", networked(status.widest_network.as_deref())));
    }
    if let Some(key) = &status.issuing_key {
        // Its warning is among the conditions below.
        let key = IssuingKeyStatus { warning: None, ..key.clone() };
        text.push_str(&format!("issuing   key {}\n", issuing_key(&key)));
    }
    if let Some(key) = &status.secrets {
        text.push_str(&format!("secrets   {}\n", secrets_key(key, status.leader.is_some())));
    }
    if let Some(backup) = &status.backup {
        text.push_str(&format!("backup    {}\n", backup::shown(backup)));
    }
    text.push_str(&status.storage.as_ref().map(storage).unwrap_or_default());
    let health = status.diagnosis(wall_ms());
    text.extend(clocks(&health).map(|offsets| format!("clocks    {offsets}\n")));
    if !health.findings.is_empty() {
        text.push_str(&format!("\n{}", in_lines(&of_health(&health))));
    }
    let rows: Vec<Vec<String>> = status
        .workers
        .iter()
        .map(|worker| {
            vec![
                harmless(&worker.name),
                worker_state(worker),
                worker.sandbox.clone(),
                worker.running.unwrap_or(worker.held).to_string(),
                format!("{}m", worker.cpu_millicores),
                units::shown_size(worker.memory_bytes),
            ]
        })
        .collect();
    text.push('\n');
    text.push_str(&table(&["WORKER", "STATE", "SANDBOX", "RUNNING", "CPU", "MEMORY"], &rows));
    text
}

/// The least isolation level, for people.
pub fn isolated(least: Option<&str>) -> String {
    match least {
        Some(least) => format!("tasks run at the isolation level {} or above", harmless(least)),
        None => "tasks choose their isolation level".to_owned(),
    }
}

/// The widest network, for people.
pub fn networked(widest: Option<&str>) -> String {
    match widest {
        Some("none") => "tasks have no network".to_owned(),
        Some(widest) => format!("tasks may use the network {}", harmless(widest)),
        None => "tasks at the isolation level full may use the network internet, and others their worker's"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_state_names_a_probation() {
        let worker = serde_json::json!({
            "id": "w1", "node": "", "name": "a", "sandbox": "none", "presence": "present", "tier": "software",
            "held": 0, "slots": 2, "cpu_millicores": 1, "memory_bytes": 1, "on_probation": true,
        });
        assert_eq!(worker_state(&serde_json::from_value(worker).unwrap()), "present, on probation");
    }
}
