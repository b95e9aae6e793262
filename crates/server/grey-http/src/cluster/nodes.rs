//! Nodes of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, NodeList, NodeStatus, Problem};
use grey_core::{
    Closure, Command, CordonNode, DeclareOff, NodeRole, NodeRow, NodeStanding, NodeVersion, Presence,
    SetNodeStanding, SetQuarantine, SetSpare, Worker, WorkerId,
};
use grey_machine::restrictions::Restrictions;
use grey_proof::Digest;
use grey_replica::FollowerState;
use grey_server::followers;
use grey_server::node::{LiveState, Node};
use grey_server::raise_obstacle::is_served;
use grey_server::threads::refusal_recorder::record_last_refusals;
use grey_server::views::shapes::shape_of_worker;

use super::server_removal::{Removed, until_others_have_blobs};
use super::trust;
use crate::reply::{Refusal, json};
use crate::tokens::one_of;

/// A node's worker, as the state has it.
#[derive(Clone)]
struct Announced {
    worker: WorkerId,
    presence: &'static str,
    health: &'static str,
    held: u32,
    slots: u32,
    closure: Option<Closure>,
    shut_executors: Vec<String>,
    sandbox: &'static str,
    limits_missing: Option<String>,
    full_missing: Option<String>,
}

fn status(
    row: &NodeRow,
    version: Option<&NodeVersion>,
    leader: u64,
    announced: Option<&Announced>,
) -> NodeStatus {
    NodeStatus {
        id: row.node.to_string(),
        name: row.name.clone(),
        role: row.role.name().to_owned(),
        standing: row.standing.name().to_owned(),
        cordoned: row.cordoned,
        server: row.server,
        leads: leader != 0 && row.server == Some(leader),
        address: Some(row.address.clone()).filter(|address| !address.is_empty()),
        version: version.map(|version| version.name.clone()),
        feature_level: version.map(|version| version.understands),
        tier: row.tier.name().to_owned(),
        admitted_at_ms: row.admitted_wall_ms,
        worker: announced.map(|announced| announced.worker.to_string()),
        presence: announced.map(|announced| announced.presence.to_owned()),
        health: announced.map(|announced| announced.health.to_owned()),
        held: announced.map(|announced| announced.held),
        slots: announced.map(|announced| announced.slots),
        closure: announced.and_then(|announced| announced.closure).map(|closure| closure.name().to_owned()),
        shut_executors: announced.map(|announced| announced.shut_executors.clone()).unwrap_or_default(),
        replication: None,
        sandbox: announced.map(|announced| announced.sandbox.to_owned()),
        limits_missing: announced.and_then(|announced| announced.limits_missing.clone()),
        full_missing: announced.and_then(|announced| announced.full_missing.clone()),
        appraisal: None,
        shape: None,
        join_token: None,
        owner: None,
    }
}

/// Every node of the current state, servers first, with its version and its worker.
pub(crate) async fn all(node: &Node) -> Result<Vec<(Digest, NodeStatus)>, Problem> {
    let (full, worker_versions) = (node.full_servers(), node.workers.worker_versions.clone());
    let copies = node.copies();
    let found = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let announced = state.workers().iter().map(|(id, worker)| {
            let (presence, health) = (worker.presence.name(), worker.quarantine.standing.name());
            let breakers = state.breakers(*id).into_iter().flat_map(|row| &row.executors);
            let shut = breakers.filter(|breaker| breaker.is_shut());
            let shut_executors = shut.map(|breaker| breaker.executor.name().to_owned()).collect();
            let restrictions = Restrictions::of(&worker.abilities);
            let obstacle = worker.abilities.limits_obstacle();
            let announced = Announced {
                worker: *id,
                presence,
                health,
                closure: worker.abilities.closure(),
                held: worker.held,
                slots: worker.slots,
                shut_executors,
                sandbox: worker.isolation().name(),
                limits_missing: obstacle.map(|why| restrictions.explain_limits(why)),
                full_missing: worker.abilities.full_obstacle().map(|why| restrictions.explain_full(why)),
            };
            (worker.node, announced)
        });
        let announced: BTreeMap<Digest, Announced> = announced.collect();
        let mut rows: Vec<&NodeRow> = state.nodes().collect();
        rows.sort_by_key(|row| (row.role != NodeRole::Server, row.server, row.name.clone(), row.node));
        let leader = replica.leader();
        let servers = followers::servers(replica, &full, &copies);
        let keeps_up = |row: &NodeRow| {
            let found = servers.iter().find(|found| Some(found.server) == row.server);
            found.map(|found| found.replication.clone())
        };
        let shown = rows.into_iter().map(|row| {
            let version = state.version_of(&row.node).cloned().or_else(|| worker_versions.of(&row.node));
            let status = status(row, version.as_ref(), leader, announced.get(&row.node));
            let appraisal = state.appraisal_of(&row.node).map(trust::appraisal);
            let worker = announced.get(&row.node).map(|announced| announced.worker);
            let shape = worker.and_then(|id| Some(shape_of_worker(state, id, state.workers().get(&id)?)));
            let join_token = state.origin_of(&row.node).map(|origin| origin.token.to_string());
            let owner = state.owner_of(&row.node).map(str::to_owned);
            (
                row.node,
                NodeStatus { replication: keeps_up(row), appraisal, shape, join_token, owner, ..status },
            )
        });
        shown.collect::<Vec<_>>()
    });
    found.await
}

/// Finds a node by its identity, by the beginning of its identity, or by a unique name. A lost worker leaves its name
/// to its successor.
pub(crate) fn find<'a>(
    all: &'a [(Digest, NodeStatus)],
    text: &str,
) -> Result<&'a (Digest, NodeStatus), Problem> {
    let named = all.iter().filter(|(_, status)| status.name == text);
    let is_lost = |status: &NodeStatus| status.presence.as_deref() == Some(Presence::Lost.name());
    let has_successor = named.clone().any(|(_, status)| !is_lost(status));
    let mut named = named.filter(|(_, status)| !(has_successor && is_lost(status)));
    match (named.next(), named.next()) {
        (Some(one), None) => Ok(one),
        (Some(_), Some(_)) => {
            let shown: String = text.chars().take(64).collect();
            let detail = format!("`{shown}` is the name of several nodes");
            Err(Problem::new(ErrorCode::InvalidRequest, detail).field("id").hint("give the node's identity"))
        }
        // Numbers such as `w2` look like names. They select no node, because a wrong name would then stop another one.
        (None, _) => one_of(all, text, ("node", "node list"), |(digest, _)| *digest).map_err(|problem| {
            match all.iter().find(|(_, status)| status.worker.as_deref() == Some(text)) {
                Some((_, status)) => problem
                    .hint(format!("{text} is the number of the worker `{}`; give its name", status.name)),
                None => problem,
            }
        }),
    }
}

/// `GET /v1/nodes`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&NodeList { nodes: all(&node).await?.into_iter().map(|(_, status)| status).collect() })
}

/// `GET /v1/nodes/{id}`.
pub(crate) async fn show(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    json(&find(&all(&node).await?, &id)?.1)
}

/// Asks for a retry until a new leader knows which voters answer. Without a state, a lost voter would not count.
async fn must_know_all_voters(live: &LiveState, all: &[(Digest, NodeStatus)]) -> Result<(), Problem> {
    let voters = live.control.read_local(|replica| replica.membership().voters.clone()).await?;
    let is_unknown = |status: &NodeStatus| {
        status.replication.is_none() && status.server.is_some_and(|server| voters.contains(&server))
    };
    let Some((_, unknown)) = all.iter().find(|(_, status)| is_unknown(status)) else { return Ok(()) };
    let detail = format!("the leader does not know yet whether `{}` answers", unknown.name);
    Err(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(500))
}

async fn set_standing(node: &Node, id: &str, standing: NodeStanding) -> Result<Response, Refusal> {
    let nodes = all(node).await?;
    let (digest, before) = find(&nodes, id)?.clone();
    if before.server.is_some() && standing != NodeStanding::Admitted {
        must_know_all_voters(&node.live, &nodes).await?;
    }
    match standing {
        NodeStanding::Blocked => must_keep_majority(&nodes, &before)?,
        NodeStanding::Leaving => {
            must_keep_a_server(&nodes, &before)?;
            // The cluster accepts the reports of a leaving worker.
            if before.standing == NodeStanding::Blocked.name() && before.held > Some(0) {
                let detail =
                    format!("the blocked worker `{}` has tasks until their tolerance ends", before.name);
                return Err(Problem::new(ErrorCode::Conflict, detail).retry_after_ms(500).into());
            }
        }
        NodeStanding::Admitted => {}
    }
    if before.leads && standing != NodeStanding::Admitted {
        record_last_refusals(&node.monitoring.refusals, &node.live.control).await;
    }
    node.live.control.propose(Command::SetNodeStanding(SetNodeStanding { node: digest, standing })).await?;
    // The removal can already have deleted the node's row. A leader that removes itself loses the leadership, and then
    // cannot read the state.
    let after = all(node).await.ok().and_then(|all| Some(find(&all, &digest.to_string()).ok()?.1.clone()));
    json(&after.unwrap_or_else(|| NodeStatus { standing: standing.name().to_owned(), ..before }))
}

/// `POST /v1/nodes/{id}/block`.
pub(crate) async fn block(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_standing(&node, &id, NodeStanding::Blocked).await
}

/// Refuses to block a voter without which no majority is left: the cluster could not even commit its readmission.
fn must_keep_majority(all: &[(Digest, NodeStatus)], blocked: &NodeStatus) -> Result<(), Problem> {
    let votes =
        |status: &NodeStatus| status.replication.as_ref().is_some_and(|replication| replication.votes);
    let takes_part =
        |status: &NodeStatus| !is_lost_server(status) && status.standing != NodeStanding::Blocked.name();
    let voters: Vec<&NodeStatus> =
        all.iter().map(|(_, status)| status).filter(|status| votes(status)).collect();
    let left = voters.iter().filter(|status| status.id != blocked.id && takes_part(status)).count();
    // The state refuses to block the last voter.
    if !votes(blocked) || voters.len() == 1 || left > voters.len() / 2 {
        return Ok(());
    }
    let detail = format!(
        "without `{}`, {left} of {} voters answer, which is not a majority; the cluster would stop",
        blocked.name,
        voters.len()
    );
    let hint = "first bring lost servers back or remove them (`grey node list` shows them); `grey node remove` takes a \
                running server out safely";
    Err(Problem::new(ErrorCode::Conflict, detail).field("id").hint(hint))
}

/// `POST /v1/nodes/{id}/unblock`.
pub(crate) async fn unblock(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_standing(&node, &id, NodeStanding::Admitted).await
}

/// `POST /v1/nodes/{id}/remove`.
pub(crate) async fn remove(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let nodes = all(&node).await?;
    let (_, removed) = find(&nodes, &id)?;
    if let Some(number) = removed.server.filter(|_| removed.standing != NodeStanding::Leaving.name()) {
        must_know_all_voters(&node.live, &nodes).await?;
        must_keep_a_server(&nodes, removed)?;
        if !is_served(&node.live.membership()) {
            return block_until_raised(&node, removed).await;
        }
        let serves = removed.standing == NodeStanding::Admitted.name() && !is_lost_server(removed);
        until_others_have_blobs(&node, Removed { number, name: &removed.name, serves }).await?;
    }
    set_standing(&node, &id, NodeStanding::Leaving).await
}

/// Begins the removal of a server from a cluster that has not risen yet. The others look for its files only after the
/// raise, which this server may hold up. A blocked server does not, and can come back if they lack files.
async fn block_until_raised(node: &Node, removed: &NodeStatus) -> Result<Response, Refusal> {
    if removed.standing != NodeStanding::Blocked.name() {
        set_standing(node, &removed.id, NodeStanding::Blocked).await?;
    }
    let detail =
        format!("`{}` is blocked, and can be removed once the feature level has risen", removed.name);
    let hint = "repeat the request; `grey node remove` does that by itself. `grey cluster status` shows what the cluster \
                waits for";
    Err(Problem::new(ErrorCode::Conflict, detail).hint(hint).retry_after_ms(500).into())
}

/// `POST /v1/nodes/{id}/force-remove`.
pub(crate) async fn force_remove(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_standing(&node, &id, NodeStanding::Leaving).await
}

fn is_lost_server(server: &NodeStatus) -> bool {
    server.replication.as_ref().is_some_and(|replication| replication.state == FollowerState::Lost.name())
}

/// Refuses to remove the last voter that answers. Servers that leave would pass the leadership back and forth.
fn must_keep_a_server(all: &[(Digest, NodeStatus)], removed: &NodeStatus) -> Result<(), Problem> {
    let stays = |status: &&NodeStatus| {
        let is_spare = status.replication.as_ref().is_some_and(|replication| replication.spare);
        status.server.is_some() && status.standing == NodeStanding::Admitted.name() && !is_spare
    };
    let (itself, others): (Vec<_>, Vec<_>) =
        all.iter().map(|(_, status)| status).filter(stays).partition(|status| status.id == removed.id);
    // The state refuses to remove the last voter.
    let Some(lost) = others.first() else { return Ok(()) };
    if itself.is_empty() || is_lost_server(removed) || !others.iter().all(|status| is_lost_server(status)) {
        return Ok(());
    }
    let detail = format!("without `{}`, only lost servers would stay, such as `{}`", removed.name, lost.name);
    Err(Problem::new(ErrorCode::Conflict, detail).field("id").hint("first bring them back, or remove them"))
}

/// `POST /v1/nodes/{id}/promote`.
pub(crate) async fn promote(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let digest = find(&all(&node).await?, &id)?.0;
    node.live
        .control
        .propose(Command::SetSpare(SetSpare { node: digest, spare: false, replaces: None }))
        .await?;
    json(&find(&all(&node).await?, &digest.to_string())?.1)
}

/// Refuses to cordon or quarantine a server, because servers run no tasks.
fn is_worker(status: &NodeStatus) -> Result<(), Problem> {
    if status.server.is_none() {
        return Ok(());
    }
    Err(Problem::new(ErrorCode::Conflict, "the node is a server, and servers run no tasks").field("id").hint(
        "`grey cluster transfer` moves the leadership; `grey node remove NAME` removes the server from the \
         cluster",
    ))
}

/// Changes a worker and returns its new status.
async fn change_worker(
    node: &Node,
    id: &str,
    change: impl FnOnce(Digest) -> Command,
) -> Result<Response, Refusal> {
    let (digest, status) = find(&all(node).await?, id)?.clone();
    is_worker(&status)?;
    node.live.control.propose(change(digest)).await?;
    json(&find(&all(node).await?, &digest.to_string())?.1)
}

async fn set_cordoned(node: &Node, id: &str, cordoned: bool) -> Result<Response, Refusal> {
    change_worker(node, id, |node| Command::CordonNode(CordonNode { node, cordoned })).await
}

/// `POST /v1/nodes/{id}/cordon`.
pub(crate) async fn cordon(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_cordoned(&node, &id, true).await
}

/// `POST /v1/nodes/{id}/uncordon`.
pub(crate) async fn uncordon(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_cordoned(&node, &id, false).await
}

async fn set_quarantined(node: &Node, id: &str, quarantined: bool) -> Result<Response, Refusal> {
    change_worker(node, id, |node| Command::SetQuarantine(SetQuarantine { node, quarantined })).await
}

/// `POST /v1/nodes/{id}/quarantine`.
pub(crate) async fn quarantine(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_quarantined(&node, &id, true).await
}

/// `POST /v1/nodes/{id}/release`.
pub(crate) async fn release(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    set_quarantined(&node, &id, false).await
}

/// `POST /v1/nodes/{id}/declare-off`.
pub(crate) async fn declare_off(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let mut nodes = all(&node).await?;
    // A restore or a recovery removes nodes, and the cluster still waits for the attempts of their workers.
    let removed = node.live.control.read_local(|replica| {
        let state = replica.state();
        let waited_for = state.disconnections().keys().filter_map(|worker| state.workers().get(worker));
        let removed = waited_for.filter(|worker| state.node(&worker.node).is_none());
        removed.map(|worker| (worker.node, status_of_removed(worker))).collect::<Vec<_>>()
    });
    nodes.extend(removed.await?);
    // The successor of a disconnected worker may have its name.
    let is_waited_for = |status: &NodeStatus| {
        status.presence.as_deref() == Some(Presence::Lost.name()) && status.held > Some(0)
    };
    let waited_for: Vec<_> = nodes.iter().filter(|(_, status)| is_waited_for(status)).cloned().collect();
    let (digest, before) = find(&waited_for, &id).or_else(|_| find(&nodes, &id))?.clone();
    is_worker(&before)?;
    node.live.control.propose(Command::DeclareOff(DeclareOff { node: digest })).await?;
    let after = all(&node).await?.into_iter().find(|(node, _)| *node == digest);
    json(&after.map_or(NodeStatus { held: Some(0), ..before }, |(_, status)| status))
}

/// A lost worker without a node.
fn status_of_removed(worker: &Worker) -> NodeStatus {
    NodeStatus {
        id: worker.node.to_string(),
        name: worker.name.to_string(),
        role: NodeRole::Worker.name().to_owned(),
        standing: NodeStanding::Leaving.name().to_owned(),
        tier: worker.tier.name().to_owned(),
        presence: Some(worker.presence.name().to_owned()),
        held: Some(worker.held),
        ..NodeStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use grey_core::Tier;

    use super::*;

    fn row(number: u8, name: &str, server: Option<u64>) -> NodeRow {
        NodeRow {
            node: Digest([number; 32]),
            public_key: [number; 32],
            tls_key: Digest([number; 32]),
            name: name.to_owned(),
            role: if server.is_some() { NodeRole::Server } else { NodeRole::Worker },
            server,
            address: if server.is_some() { "a:1".to_owned() } else { String::new() },
            tier: Tier::Software,
            serial: 1,
            evidence: Digest([0; 32]),
            certificates: Vec::new(),
            admitted_wall_ms: 1,
            standing: NodeStanding::Admitted,
            cordoned: false,
        }
    }

    #[test]
    fn a_node_is_found_by_its_name_or_the_beginning_of_its_identity() {
        let rows = [row(0x11, "s1", Some(1)), row(0x22, "w", None), row(0x33, "w", None)];
        let all: Vec<(Digest, NodeStatus)> =
            rows.iter().map(|row| (row.node, status(row, None, 1, None))).collect();
        let found =
            |text: &str| find(&all, text).map(|(digest, _)| digest.0[0]).map_err(|problem| problem.status);
        assert_eq!(
            (found("s1"), found("22222222"), found("w"), found("x")),
            (Ok(0x11), Ok(0x22), Err(400), Err(404))
        );
    }

    #[test]
    fn name_of_a_lost_worker_means_its_successor() {
        let worker = |byte: u8, presence: &str| {
            let row = row(byte, "w", None);
            (row.node, NodeStatus { presence: Some(presence.to_owned()), ..status(&row, None, 1, None) })
        };
        let found = |all: &[_]| find(all, "w").ok().map(|(digest, _)| digest.0[0]);
        assert_eq!(found(&[worker(1, "lost"), worker(2, "present"), worker(3, "lost")]), Some(2));
        assert_eq!(found(&[worker(1, "lost")]), Some(1));
        assert_eq!(found(&[worker(1, "lost"), worker(3, "lost")]), None);
    }

    #[test]
    fn node_status_includes_worker_announcement() {
        let announced = Announced {
            closure: None,
            worker: WorkerId(7),
            presence: "present",
            health: "suspect",
            held: 3,
            slots: 4,
            shut_executors: vec!["process".to_owned()],
            sandbox: "pid-namespace",
            limits_missing: Some("no groups".to_owned()),
            full_missing: Some("no limits".to_owned()),
        };
        let worker = status(&row(1, "w", None), None, 1, Some(&announced));
        assert_eq!((worker.address, worker.leads, worker.held), (None, false, Some(3)));
        assert_eq!(worker.shut_executors, ["process"]);
        assert_eq!(
            [&worker.sandbox, &worker.limits_missing, &worker.full_missing].map(Option::as_deref),
            [Some("pid-namespace"), Some("no groups"), Some("no limits")]
        );
        assert_eq!(
            (worker.presence.as_deref(), worker.health.as_deref()),
            (Some("present"), Some("suspect"))
        );
        let server = status(&row(1, "s", Some(2)), None, 2, None);
        assert_eq!((server.address.as_deref(), server.leads, server.worker), (Some("a:1"), true, None));
        assert!(!status(&row(1, "s", Some(2)), None, 0, None).leads);
        let cordoned = NodeRow { cordoned: true, ..row(1, "w", None) };
        assert!(status(&cordoned, None, 1, None).cordoned && !worker.cordoned);
    }

    #[test]
    fn cordon_refuses_server_and_suggests_alternatives() {
        assert!(is_worker(&status(&row(1, "w", None), None, 1, None)).is_ok());
        let refused = is_worker(&status(&row(1, "s", Some(1)), None, 1, None)).unwrap_err();
        let hint = refused.hint.unwrap();
        assert!(hint.contains("grey cluster transfer") && hint.contains("grey node remove"), "{hint}");
    }
}
