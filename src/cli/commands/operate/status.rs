//! `grey cluster status`: the status that the leader reports. Without a leader in contact with a majority, the
//! local status of one server.

use std::time::Duration;

use grey_api::{
    Client, ClientError, ClusterStatus, ErrorCode, RetentionStatus, RetryOptions, SecretsKeyStatus,
    StorageStatus, calls,
};
use serde::Serialize;

use super::cluster::{isolated, networked};
use super::preemption::preemption_text;
use super::{backup, servers};
use crate::cli::error::{CliError, UNREACHABLE};
use crate::cli::keys::issuing_key;
use crate::cli::output::{Output, harmless, table};
use crate::cli::units;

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
pub async fn status(client: Client, here: bool, output: &Output) -> Result<u8, CliError> {
    let client = client.with_retries(Some(RETRIES));
    if here {
        let shown = Shown { agreed: false, instead: None, status: of_server(&client).await? };
        output.result(&shown, || text(&shown))?;
        return Ok(0);
    }
    let error = match of_leader(&client).await {
        Ok(status) => {
            let shown = Shown { agreed: true, instead: None, status };
            output.result(&shown, || text(&shown))?;
            return Ok(0);
        }
        Err(error) if is_without_leader(&error) => error,
        Err(error) => return Err(error.into()),
    };
    let status = match of_server(&client).await {
        Ok(status) => status,
        // The server refuses this client, and not because it lacks a leader.
        Err(refused) if !is_without_leader(&refused) && refused.problem().is_some() => {
            return Err(refused.into());
        }
        Err(_) => return Err(error.into()),
    };
    let has_expired =
        status.issuing_key.as_ref().is_some_and(|key| key.not_after_ms <= crate::cli::clock::wall_ms());
    let instead = Instead { asked: client.address().to_string(), trouble: error.to_string(), has_expired };
    output.note(&instead.says());
    let shown = Shown { agreed: false, instead: Some(instead), status };
    output.result(&shown, || text(&shown))?;
    Ok(UNREACHABLE)
}

async fn of_leader(client: &Client) -> Result<ClusterStatus, ClientError> {
    within(client, LEADER_TIMEOUT, client.call(calls::get_cluster())).await
}

async fn of_server(client: &Client) -> Result<ClusterStatus, ClientError> {
    within(client, SERVER_TIMEOUT, client.call(calls::get_cluster().stale(true))).await
}

/// Ends the wait for an answer after `longest`.
pub async fn within<T>(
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
        text.push_str("storage   nearly full: large inputs are refused, and large outputs wait; `grey job delete` makes room\n");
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
            let age_s = retention
                .looked_at_ms
                .map(|at_ms| crate::cli::clock::wall_ms().saturating_sub(at_ms) / 1_000);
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
    if lines.is_empty() { String::new() } else { format!("servers   {}\n", lines.join("\n          ")) }
}

/// The feature level in force, and the newer one that all servers understand.
fn level(status: &ClusterStatus) -> String {
    if status.understood_by_all > status.feature_level {
        return format!(
            "{}; every server understands {}: `grey cluster upgrade` puts it in force",
            status.feature_level, status.understood_by_all
        );
    }
    status.feature_level.to_string()
}

/// Half-life of tenants' past service, in words.
pub fn faded(half_life_ms: Option<u64>) -> String {
    match half_life_ms {
        Some(time_ms) => format!("service of tenants counts for half after {}", units::shown_span(time_ms)),
        None => "service of tenants counts for ever".to_owned(),
    }
}

/// Words for the `closure` of a worker without slots, and whether that may be a fault.
pub fn closed(closure: Option<&str>) -> (&'static str, bool) {
    match closure {
        Some("stopping") => ("stopping", false),
        Some("disk_full") => ("disk full", true),
        _ => ("disk full or stopping", true),
    }
}

/// The reason why a present worker gets no tasks, and whether that is a fault. A cordon is an operator's order, and a
/// quarantine ends by itself.
pub fn takes_no_tasks(worker: &grey_api::WorkerStatus) -> Option<(&'static str, bool)> {
    match worker {
        _ if worker.presence != "present" => None,
        _ if worker.tier == "none" => Some(("refused by the trust policy", true)),
        _ if worker.tier == "blocked" && !worker.blocked => Some(("leaving", false)),
        _ if worker.slots == 0 => Some(closed(worker.closure.as_deref())),
        _ if worker.cordoned => Some(("cordoned", false)),
        _ => worker.quarantined.then_some(("quarantined", false)),
    }
}

fn worker_state(worker: &grey_api::WorkerStatus) -> String {
    match takes_no_tasks(worker) {
        _ if worker.blocked => "blocked".to_owned(),
        Some((why, _)) => format!("present, {why}"),
        None if worker.on_probation && worker.presence == "present" => "present, on probation".to_owned(),
        None => worker.presence.clone(),
    }
}

/// A warning about tenants that share workers without the sandbox level `full`.
pub fn unisolated(status: &ClusterStatus) -> Option<String> {
    status.unisolated_tenants.map(|tenants| {
        format!(
            "tasks of {tenants} tenant(s) may read files of other tenants; `grey cluster isolation full` separates them"
        )
    })
}

/// A warning about tenants whose quota counts only reservations.
pub fn uncapped(status: &ClusterStatus) -> Option<String> {
    status.uncapped_tenants.map(|tenants| {
        format!("tasks of {tenants} tenant(s) can use more than their quota; `grey tenant show NAME` has the remedy")
    })
}

/// Whether the servers have the key of the secrets, and the words for it.
pub fn secrets_key(key: &SecretsKeyStatus, has_leader: bool) -> (bool, String) {
    let problem =
        key.problem.as_deref().map(|problem| format!("; {}", harmless(problem))).unwrap_or_default();
    if key.locked {
        let text = "no server has their key, so tasks with secrets wait; start a server with the key's file";
        return (false, format!("{text}{problem}"));
    }
    let left = key.remaining.map(|left| format!("; {left} of them wait for the next key"));
    let left = left.unwrap_or_default();
    let holder = if has_leader { ", and the leader has their key" } else { "" };
    (key.problem.is_none(), format!("{} secret(s){holder}{left}{problem}", key.secrets))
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
        level(status),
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
    text.extend(status.guarantee_warning.iter().map(|warning| format!("quotas    {}\n", harmless(warning))));
    text.extend(status.sampling.iter().map(super::sampling::lines));
    if status.least_isolation.is_some() {
        text.push_str(&format!("sandbox   {}\n", isolated(status.least_isolation.as_deref())));
    }
    text.extend(status.forbids_entering.then(|| super::entering::entering_line(false)));
    if status.widest_network.is_some() {
        text.push_str(&format!("network   {}\n", networked(status.widest_network.as_deref())));
    }
    if let Some(warning) = unisolated(status) {
        text.push_str(&format!("tenants   {warning}\n"));
    }
    if let Some(warning) = uncapped(status) {
        text.push_str(&format!("quotas    {warning}\n"));
    }
    if let Some(key) = &status.issuing_key {
        text.push_str(&format!("issuing   key {}\n", issuing_key(key)));
    }
    if let Some(key) = &status.secrets {
        text.push_str(&format!("secrets   {}\n", secrets_key(key, status.leader.is_some()).1));
    }
    if let Some(backup) = &status.backup {
        text.push_str(&format!("backup    {}\n", backup::shown(backup)));
    }
    text.push_str(&status.storage.as_ref().map(storage).unwrap_or_default());
    if let Some(refusing) = &status.refusing {
        text.push_str(&format!("refusing  new work: {}\n", harmless(refusing)));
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
