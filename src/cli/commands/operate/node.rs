//! `grey node`: the machines of a cluster.

mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use grey_api::{
    Call, Client, ClientError, ClusterStatus, ErrorCode, NodeAppraisalStatus, NodeStatus, WorkerShape, calls,
};
use grey_client::connection::routes::checked_name;
use grey_client::connection::session::{Target, connect};
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED};
use grey_client::system::{block_on, interrupts};
use grey_client::{Reporter, harmless, units};
use grey_proof::utc;

use self::selection::{Selection, WorkerFilter};
use super::sampling;
use super::servers::{keeps_up, stalled_removal};
use crate::cli::keys::SHOWN_DIGITS;
use crate::cli::output::{Output, table};

/// Poll interval for a worker that drains.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after `--wait` for the last request, which may meet an election.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

const CORDON_EXAMPLES: &str = "\
Examples:
  grey node cordon worker1 worker2
  grey node cordon --label zone=a
  grey node uncordon worker1";
const DRAIN_EXAMPLES: &str = "\
Examples:
  grey node drain worker1
  grey node drain worker1 --wait 10m && ssh worker1 systemctl stop grey-worker

Exits with 1 if the worker still has tasks after that time, or if somebody uncordons it meanwhile. It stays cordoned:
`grey node uncordon` gives it work again.";

const QUARANTINE_EXAMPLES: &str = "\
Examples:
  grey node quarantine worker1
  grey node release worker1

The first quarantine lasts 30 s, the next one a minute, and so on. Afterwards, a few tasks must succeed on the worker
before it gets its full load again. To keep work away indefinitely, use `grey node cordon`.";

const DECLARE_OFF_EXAMPLES: &str = "\
Examples:
  grey node declare-off worker1

The cluster waits for the long tasks of a disconnected worker, because they may still run there. This command ends the wait.

Use it only if you know that the machine is off. If it has only lost its network, its tasks keep running there until
their `disconnect` time expires. So a task can then run twice at once. The audit log records the command.";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  grey node promote grey4

A spare is a server that was started with --spare, or one that was lost for so long that a spare took its place. A spare is
promoted automatically once another server has been lost for 10 minutes (--replace-lost-after).";

/// Subcommands of `grey node`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum NodeCommand {
    /// List nodes, servers first
    List(WorkerFilter),
    /// Show a node
    #[command(alias = "status")]
    Show(Selection),
    /// Give a worker no new tasks. Running tasks continue; others move to other workers
    #[command(after_help = CORDON_EXAMPLES)]
    Cordon(Selection),
    /// Give a cordoned worker tasks again
    Uncordon(Selection),
    /// Cordon a worker, and wait until it runs nothing, so that you can stop it
    #[command(after_help = DRAIN_EXAMPLES)]
    Drain {
        #[command(flatten)]
        nodes: Selection,
        /// Maximum time to wait, such as 10m [default: unlimited]
        #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
        wait: Option<u64>,
    },
    /// Give a worker no new tasks for a while, and then a few at first. Running tasks continue
    #[command(after_help = QUARANTINE_EXAMPLES)]
    Quarantine(Selection),
    /// End a worker's quarantine or probation, and forget earlier ones
    Release(Selection),
    /// Declare that a disconnected worker's machine is switched off, so that its tasks restart elsewhere right away
    #[command(after_help = DECLARE_OFF_EXAMPLES)]
    DeclareOff(Selection),
    /// Show how often each worker's results are spot-checked, and any evidence of wrong results
    Checks {
        /// Name or identity of a worker [default: all workers]
        node: Option<String>,
    },
    /// Discard the evidence against a worker whose results others contradicted, and check it as often as a new one
    Clear {
        /// Name or identity of the worker
        node: String,
    },
    /// Block a node: the cluster refuses its connections, and its tasks move elsewhere when their `disconnect` time
    /// expires
    Block(Selection),
    /// Remove a node from the cluster. A server first transfers leadership; a worker finishes its tasks, and gets no new ones
    Remove {
        #[command(flatten)]
        nodes: Selection,
        /// Remove a server although it may have the only copy of files
        #[arg(long)]
        force: bool,
    },
    /// Make a spare server a voter, after it has caught up
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote {
        /// Name or identity of the node; its first digits are enough
        node: String,
    },
    /// Unblock a node
    Unblock(Selection),
}

/// Short description of a node's state.
pub fn doing(node: &NodeStatus) -> String {
    let does = match (&node.presence, node.server) {
        (Some(presence), _) if presence == "lost" && held(node) > 0 => {
            "lost, attempts disconnected".to_owned()
        }
        (Some(presence), _) => match node.health.as_deref() {
            None | Some("active") => harmless(presence),
            Some("suspect") if presence == "lost" => harmless(presence),
            Some("probation") => format!("{}, on probation", harmless(presence)),
            Some(health) => format!("{}, {}", harmless(presence), harmless(health)),
        },
        (None, Some(_)) if node.leads && node.replication.is_none() => "leads".to_owned(),
        (None, Some(_)) => keeps_up(node.replication.as_ref()),
        (None, None) => "not announced".to_owned(),
    };
    match (node.standing.as_str(), node.cordoned) {
        ("admitted", false) if node.slots == Some(0) && node.presence.as_deref() == Some("present") => {
            format!("{does}, {}", grey_api::WorkerStatus::closure_in_words(node.closure.as_deref()).1)
        }
        ("admitted", false) => does,
        ("admitted", true) => format!("{does}, cordoned"),
        (standing, _) => harmless(standing),
    }
}

fn listed(nodes: &[NodeStatus], wide: bool) -> String {
    let row = |node: &NodeStatus| {
        let number = node.server.map(|number| number.to_string());
        let version = node.version.as_ref().zip(node.feature_level);
        let files = node.replication.as_ref().and_then(|replication| replication.files.as_ref());
        let progress = files.filter(|files| files.lacking > 0).and_then(super::servers::copying);
        vec![
            if wide { node.id.clone() } else { node.id.chars().take(SHOWN_DIGITS).collect() },
            harmless(&node.name),
            harmless(&node.role),
            number.unwrap_or_default(),
            doing(node) + &progress.map(|words| format!(", {words}")).unwrap_or_default(),
            harmless(&node.tier),
            node.held.map(|held| held.to_string()).unwrap_or_default(),
            version.map(|(name, level)| format!("{}, level {level}", harmless(name))).unwrap_or_default(),
            node.address.as_deref().map(harmless).unwrap_or_default(),
            node.owner.as_deref().map(harmless).unwrap_or_default(),
        ]
    };
    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    table(&["NODE", "NAME", "ROLE", "NUMBER", "STATE", "TIER", "HELD", "VERSION", "ADDRESS", "OWNER"], &rows)
}

/// Labels or devices as `key=value,key=value`.
pub fn pairs(values: &BTreeMap<String, impl core::fmt::Display>) -> String {
    harmless(&values.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","))
}

fn resources(shape: &WorkerShape) -> String {
    let devices =
        if shape.devices.is_empty() { String::new() } else { format!(", {}", pairs(&shape.devices)) };
    format!(
        "{} cores, {} of memory{devices}",
        shape.cpu_millicores as f64 / 1_000.0,
        units::shown_size(shape.memory_bytes)
    )
}

/// The numbers of nodes, and the resources of the present workers.
fn totals(nodes: &[NodeStatus]) -> String {
    let servers = nodes.iter().filter(|node| node.server.is_some()).count();
    let (mut present, mut sum) = (0, WorkerShape::default());
    for node in nodes.iter().filter(|node| node.presence.as_deref() == Some("present")) {
        present += 1;
        let Some(shape) = &node.shape else { continue };
        sum.cpu_millicores = sum.cpu_millicores.saturating_add(shape.cpu_millicores);
        sum.memory_bytes = sum.memory_bytes.saturating_add(shape.memory_bytes);
        for (kind, count) in &shape.devices {
            let all = sum.devices.entry(kind.clone()).or_default();
            *all = all.saturating_add(*count);
        }
    }
    format!(
        "{servers} server(s) and {} worker(s); {present} worker(s) are present, with {}",
        nodes.len() - servers,
        resources(&sum)
    )
}

fn described(node: &NodeStatus) -> String {
    let number = node.server.map(|number| format!(" {number}"));
    let mut text = format!(
        "node      {}\nname      {}\nrole      {}{}\nstate     {}, trusted as {}\n",
        node.id,
        harmless(&node.name),
        harmless(&node.role),
        number.unwrap_or_default(),
        doing(node),
        harmless(&node.tier),
    );
    text.extend(node.owner.as_deref().map(|owner| format!("owner     {}\n", harmless(owner))));
    if let Some(address) = &node.address {
        text.push_str(&format!("address   {}\n", harmless(address)));
    }
    if let (Some(version), Some(level)) = (&node.version, node.feature_level) {
        text.push_str(&format!("version   {}, understands feature level {level}\n", harmless(version)));
    }
    if let Some(held) = node.held {
        text.push_str(&format!("work      {held} attempt(s)\n"));
    }
    if let Some(shape) = &node.shape {
        let lines = [
            ("offers", resources(shape)),
            ("labels", pairs(&shape.labels)),
            ("only for", harmless(&shape.tenants.join(", "))),
            (
                "ends in",
                shape
                    .time_left_ms
                    .map(|left_ms| units::shown_span(left_ms / 1_000 * 1_000))
                    .unwrap_or_default(),
            ),
            ("token", node.join_token.iter().flat_map(|id| id.chars().take(SHOWN_DIGITS)).collect()),
        ];
        for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
            text.push_str(&format!("{name:10}{value}\n"));
        }
    }
    if let Some(sandbox) = &node.sandbox {
        text.push_str(&format!("sandbox   up to {}\n", harmless(sandbox)));
    }
    if let Some(missing) = &node.limits_missing {
        text.push_str(&format!("          not limits: {}\n", harmless(missing)));
    }
    if let Some(missing) = &node.full_missing {
        text.push_str(&format!("          not full: {}\n", harmless(missing)));
    }
    if let Some(appraisal) = &node.appraisal {
        text.push_str(&evidence(appraisal));
    }
    if !node.shut_executors.is_empty() {
        let shut: Vec<String> = node.shut_executors.iter().map(|executor| harmless(executor)).collect();
        text.push_str(&format!(
            "shut      {}: failed too often lately, tried again within a minute\n",
            shut.join(", ")
        ));
    }
    text
}

/// The evidence of a node: its claim, the verified facts, and the policy.
fn evidence(appraisal: &NodeAppraisalStatus) -> String {
    let time = |unix_ms| utc(unix_ms).unwrap_or_default();
    let mut text = format!(
        "evidence  {}, appraised {} under policy {}\n",
        harmless(&appraisal.claimed),
        time(appraisal.appraised_at_ms),
        appraisal.policy.chars().take(SHOWN_DIGITS).collect::<String>(),
    );
    if appraisal.lab {
        text.push_str("          it rests on a root of a laboratory, whose owner can forge it\n");
    }
    if !appraisal.note.is_empty() {
        text.push_str(&format!("          {}\n", harmless(&appraisal.note)));
    }
    for (name, value) in &appraisal.claims {
        text.push_str(&format!("          {}: {}\n", harmless(name), harmless(value)));
    }
    if let Some(until_ms) = appraisal.valid_until_ms {
        text.push_str(&format!("          valid until {}\n", time(until_ms)));
    }
    text
}

/// Number of attempts that a node holds; 0 before its worker registers.
fn held(node: &NodeStatus) -> u32 {
    node.held.unwrap_or(0)
}

/// Like [`cordon_and_wait`], and gives up shortly after `wait_ms` if the cluster does not answer.
async fn drain(client: &Client, node: &str, wait_ms: Option<u64>, output: &Output) -> Result<u8, Error> {
    let limit = wait_ms
        .map_or(Duration::MAX, |wait_ms| Duration::from_millis(wait_ms).saturating_add(LAST_ANSWER_TIMEOUT));
    let drained = tokio::time::timeout(limit, cordon_and_wait(client, node, wait_ms, output)).await;
    drained.map_err(|_| Error::unreachable("the cluster has not answered within the time of --wait"))?
}

/// Cordons a worker and waits until it holds nothing, with its progress on a terminal.
async fn cordon_and_wait(
    client: &Client,
    node: &str,
    wait_ms: Option<u64>,
    output: &Output,
) -> Result<u8, Error> {
    let mut interrupts = interrupts()?;
    let begun = Instant::now();
    let longest = wait_ms.map(Duration::from_millis);
    let mut status = client.call(calls::cordon_node(node)).await?;
    let had_attempts = held(&status) > 0;
    while status.cordoned && held(&status) > 0 && longest.is_none_or(|longest| begun.elapsed() < longest) {
        let left = longest.map_or(POLL_INTERVAL, |longest| longest.saturating_sub(begun.elapsed()));
        output.progress(&format!("{} attempt(s) remain", held(&status)));
        let look = async {
            tokio::time::sleep(POLL_INTERVAL.min(left)).await;
            client.call(calls::get_node(node)).await
        };
        status = tokio::select! {
            looked = look => looked?,
            _ = interrupts.recv() => {
                output.progress("");
                output.note("the node stays cordoned");
                return Ok(INTERRUPTED);
            }
        };
    }
    output.progress("");
    output.result(&status, || described(&status))?;
    if !status.cordoned {
        output.note("somebody has uncordoned the node meanwhile, so it takes tasks again");
        return Ok(ANSWER_IS_NO);
    }
    if held(&status) == 0 {
        if had_attempts && status.presence.as_deref() == Some("lost") {
            output.note(
                "the worker is lost, so its attempts did not finish there; tasks with retries run again",
            );
        }
        output.note("no attempts remain, and the node stays cordoned");
        return Ok(0);
    }
    output.note(&format!("{} attempt(s) remain, and the node stays cordoned", held(&status)));
    Ok(ANSWER_IS_NO)
}

/// Removes a node. It waits until the others have copied a server's blobs, or a blocked worker's attempts have ended.
async fn remove(
    client: &Client,
    request: impl Fn() -> Call<NodeStatus>,
    output: &Output,
) -> Result<NodeStatus, ClientError> {
    let mut said = String::new();
    loop {
        match client.call(request()).await {
            Err(ClientError::Refused(problem))
                if problem.code == ErrorCode::Conflict && problem.retry_after_ms.is_some() =>
            {
                if problem.detail != said {
                    output.note(&format!("{}; waiting until Ctrl-C", harmless(&problem.detail)));
                }
                tokio::time::sleep(Duration::from_millis(problem.retry_after_ms.unwrap_or(0))).await;
                said = problem.detail;
            }
            answer => return answer,
        }
    }
}

/// Notes that a removed server cannot leave yet.
async fn note_stalled_removal(client: &Client, removed: &NodeStatus, output: &Output) {
    let Some(number) = removed.server else { return };
    // The removal is accepted without this fact.
    let Ok(ClusterStatus { servers, .. }) = client.call(calls::get_cluster()).await else { return };
    let removed = servers.iter().find(|server| server.server == number);
    if let Some(words) = removed.and_then(|removed| stalled_removal(removed, &servers)) {
        output.note(&words);
    }
}

fn node_name(node: &str) -> Result<&str, Error> {
    checked_name(node, "a node's name or identity")
}

/// The action of a command on each of its nodes.
#[derive(Clone, Copy)]
enum Action {
    Show,
    Remove(fn(&str) -> Call<NodeStatus>),
    /// A change that takes 1 request.
    Change(fn(&str) -> Call<NodeStatus>),
}

async fn act(client: &Client, node: &str, action: Action, output: &Output) -> Result<NodeStatus, Error> {
    let node = node_name(node)?;
    Ok(match action {
        Action::Show => client.call(calls::get_node(node)).await?,
        Action::Remove(request) => {
            let removed = remove(client, || request(node), output).await?;
            note_stalled_removal(client, &removed, output).await;
            removed
        }
        Action::Change(change) => client.call(change(node)).await?,
    })
}

/// Applies an action to several nodes. It goes on after a refusal, and returns the exit status of the last one.
async fn act_on_all(
    client: &Client,
    nodes: &Selection,
    action: Action,
    output: &Output,
) -> Result<(Vec<NodeStatus>, u8), Error> {
    let (names, mut changed, mut exit_status) = (nodes.resolve(client).await?, Vec::new(), 0);
    if names.is_empty() {
        output.note("no worker meets the conditions");
    }
    for name in names {
        match act(client, &name, action, output).await {
            Ok(status) => changed.push(status),
            Err(error) if error.code.is_some() => {
                exit_status = error.exit_status;
                output
                    .complain(&Error { message: format!("{}: {}", harmless(&name), error.message), ..error });
            }
            Err(error) => return Err(error),
        }
    }
    Ok((changed, exit_status))
}

/// Cordons several workers, and then waits for all of them.
async fn drain_all(
    client: &Client,
    nodes: &Selection,
    wait_ms: Option<u64>,
    output: &Output,
) -> Result<u8, Error> {
    let (mut workers, exit_status) =
        act_on_all(client, nodes, Action::Change(calls::cordon_node), output).await?;
    let (begun, ids) =
        (Instant::now(), workers.iter().map(|worker| worker.id.clone()).collect::<BTreeSet<_>>());
    let remaining =
        |workers: &[NodeStatus]| workers.iter().filter(|worker| worker.cordoned).map(held).sum::<u32>();
    while remaining(&workers) > 0
        && wait_ms.is_none_or(|wait_ms| begun.elapsed() < Duration::from_millis(wait_ms))
    {
        output.progress(&format!("{} attempt(s) remain", remaining(&workers)));
        tokio::time::sleep(4 * POLL_INTERVAL).await;
        workers = client.call(calls::list_nodes()).await?.nodes;
        workers.retain(|worker| ids.contains(&worker.id));
    }
    output.progress("");
    output.results(&workers, || listed(&workers, output.is_wide()))?;
    let undrained = workers.iter().filter(|worker| !worker.cordoned || held(worker) > 0).count();
    output.note(&format!(
        "{} of {} worker(s) are drained, and stay cordoned",
        workers.len() - undrained,
        workers.len()
    ));
    Ok(if undrained > 0 { ANSWER_IS_NO } else { exit_status })
}

/// Runs a subcommand of `grey node`.
pub fn node(command: &NodeCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let (nodes, action) = match command {
            NodeCommand::List(filter) => {
                let nodes = filter.nodes(&client).await?;
                output.results(&nodes, || listed(&nodes, output.is_wide()))?;
                if nodes.is_empty() && filter.is_empty() {
                    output.note("a local cluster is one process; `grey cluster status` shows it");
                } else if !output.is_for_programs() {
                    output.note(&totals(&nodes));
                }
                return Ok(0);
            }
            NodeCommand::Drain { nodes, wait } => {
                return match nodes.single() {
                    Some(node) => drain(&client, node_name(node)?, *wait, output).await,
                    None => drain_all(&client, nodes, *wait, output).await,
                };
            }
            NodeCommand::Promote { node } => {
                let promoted = act(&client, node, Action::Change(calls::promote_node), output).await?;
                return output.result(&promoted, || described(&promoted)).map(|()| 0);
            }
            NodeCommand::Checks { node } => {
                return sampling::checks(&client, node.as_deref().map(node_name).transpose()?, output).await;
            }
            NodeCommand::Clear { node } => return sampling::clear(&client, node_name(node)?, output).await,
            NodeCommand::Show(nodes) => (nodes, Action::Show),
            NodeCommand::Cordon(nodes) => (nodes, Action::Change(calls::cordon_node)),
            NodeCommand::Uncordon(nodes) => (nodes, Action::Change(calls::uncordon_node)),
            NodeCommand::Quarantine(nodes) => (nodes, Action::Change(calls::quarantine_node)),
            NodeCommand::Release(nodes) => (nodes, Action::Change(calls::release_node)),
            NodeCommand::Block(nodes) => (nodes, Action::Change(calls::block_node)),
            NodeCommand::Unblock(nodes) => (nodes, Action::Change(calls::unblock_node)),
            NodeCommand::Remove { nodes, force: false } => (nodes, Action::Remove(calls::remove_node)),
            NodeCommand::Remove { nodes, force: true } => (nodes, Action::Remove(calls::force_node_removal)),
            NodeCommand::DeclareOff(nodes) => (nodes, Action::Change(calls::declare_node_off)),
        };
        let Some(node) = nodes.single() else {
            let (all, exit_status) = act_on_all(&client, nodes, action, output).await?;
            output.results(&all, || match action {
                Action::Show => all.iter().map(described).collect::<Vec<_>>().join("\n"),
                Action::Remove(_) | Action::Change(_) => listed(&all, output.is_wide()),
            })?;
            return Ok(exit_status);
        };
        let one = act(&client, node, action, output).await?;
        output.result(&one, || described(&one))?;
        if one.standing == "leaving" && held(&one) > 0 {
            output.note("the worker leaves once its attempts have finished; `grey node unblock` keeps it");
        }
        Ok(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(standing: &str, presence: Option<&str>, server: Option<u64>, leads: bool) -> NodeStatus {
        NodeStatus {
            id: "0".repeat(64),
            name: "n".to_owned(),
            role: "worker".to_owned(),
            standing: standing.to_owned(),
            cordoned: false,
            server,
            leads,
            address: None,
            version: None,
            feature_level: None,
            tier: "software".to_owned(),
            admitted_at_ms: 0,
            worker: None,
            presence: presence.map(str::to_owned),
            health: None,
            held: None,
            slots: None,
            closure: None,
            shut_executors: Vec::new(),
            replication: None,
            sandbox: None,
            limits_missing: None,
            full_missing: None,
            appraisal: None,
            shape: None,
            join_token: None,
            owner: None,
        }
    }

    #[test]
    fn node_state_shows_standing_before_presence_and_role() {
        for (node, state) in [
            (status("admitted", Some("present"), None, false), "present"),
            (status("blocked", Some("present"), None, false), "blocked"),
            (
                NodeStatus { cordoned: true, ..status("admitted", Some("present"), None, false) },
                "present, cordoned",
            ),
            (
                NodeStatus { slots: Some(0), ..status("admitted", Some("present"), None, false) },
                "present, disk full or stopping",
            ),
            (NodeStatus { cordoned: true, ..status("blocked", Some("lost"), None, false) }, "blocked"),
            (status("admitted", None, Some(1), true), "leads"),
            (status("admitted", None, Some(1), false), "follows"),
            (status("leaving", None, Some(1), false), "leaving"),
            (status("admitted", None, None, false), "not announced"),
        ] {
            assert_eq!(doing(&node), state);
        }
        for (presence, health, state) in [
            ("present", "active", "present"),
            ("present", "suspect", "present, suspect"),
            ("present", "quarantined", "present, quarantined"),
            ("present", "probation", "present, on probation"),
            ("lost", "suspect", "lost"),
            ("lost", "quarantined", "lost, quarantined"),
        ] {
            let health = Some(health.to_owned());
            let node = NodeStatus { health, ..status("admitted", Some(presence), None, false) };
            assert_eq!(doing(&node), state);
        }
        let text = listed(&[status("admitted", Some("present"), None, false)], false);
        assert!(text.contains("000000000000  n"), "{text}");
    }
}
