//! Transfer of leadership to another server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, LeadershipTransferred, NodeStatus, Problem, TransferRequest};
use grey_replica::{NoSuccessor, ReplicaError};

use super::nodes::{all, find};
use super::reply::{Refusal, json, parse, whole};
use crate::node::Node;
use crate::problems::not_leading;
use crate::refusal_recorder::record_last_refusals;

/// Time limit for the whole transfer.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a server to win its election before it is asked again. It is longer than an election.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// Time for a successor to catch up, or to be in touch again. Under load every follower lacks the last
/// entries for a moment, and at each election timeout the engine forgets which followers have answered.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Retry interval within `CATCH_UP_TIMEOUT`.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of the server with a name or a number.
fn number(servers: &[NodeStatus], text: &str) -> Option<u64> {
    let mut named = servers.iter().filter(|node| node.name == text).filter_map(|node| node.server);
    let named = match (named.next(), named.next()) {
        // The name is ambiguous.
        (Some(_), Some(_)) => return None,
        (named, _) => named,
    };
    let numbered = text.parse().ok().filter(|number| servers.iter().any(|node| node.server == Some(*number)));
    named.or(numbered)
}

/// The number of the requested leader, if the request names one.
async fn named(node: &Node, text: Option<&str>) -> Result<Option<u64>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let all = all(node).await?;
    let servers: Vec<NodeStatus> = all.iter().map(|(_, status)| status.clone()).collect();
    if let Some(number) = number(&servers, text) {
        return Ok(Some(number));
    }
    match find(&all, text)?.1.server {
        Some(number) => Ok(Some(number)),
        None => {
            Err(Problem::new(ErrorCode::Conflict, "the node is a worker, and only servers lead").field("to"))
        }
    }
}

/// Asks another server to lead, and gives it a moment to catch up.
async fn ask(node: &Node, to: Option<u64>) -> Result<u64, ReplicaError> {
    let begun = Instant::now();
    loop {
        match node.control.transfer_leadership(to).await {
            Err(ReplicaError::NoSuccessor(reason))
                if !matches!(reason, NoSuccessor::DoesNotVote(_)) && begun.elapsed() < CATCH_UP_TIMEOUT =>
            {
                tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
            }
            answer => return answer,
        }
    }
}

/// Transfers leadership and returns the new leader.
async fn transfer(node: &Node, to: Option<u64>) -> Result<u64, Problem> {
    record_last_refusals(&node.refusals, &node.control).await;
    let (begun, mut role) = (Instant::now(), node.role.clone());
    while begun.elapsed() < ELECTION_TIMEOUT {
        let asked = match ask(node, to).await {
            Ok(asked) if asked == node.server => return Ok(asked),
            // This server has lost leadership, perhaps by its own earlier request. The wait below finds the new leader.
            Err(ReplicaError::NotLeader { .. }) => None,
            asked => Some(asked.map_err(|error| not_leading(&error))?),
        };
        let within = ELECTION_WAIT.min(ELECTION_TIMEOUT.saturating_sub(begun.elapsed()));
        let another = role.wait_for(|role| !role.leads && ![0, node.server].contains(&role.leader));
        if let Ok(Ok(role)) = tokio::time::timeout(within, another).await {
            return Ok(role.leader);
        }
        tracing::info!(?asked, "the server that was asked to lead does not");
    }
    let waited_s = ELECTION_TIMEOUT.as_secs();
    Err(Problem::new(ErrorCode::Conflict, format!("no other server led within {waited_s} s"))
        .hint("`grey node list` shows which server leads and which nodes can be reached"))
}

/// Transfers leadership to any suitable server, and to one without room on its disk only if there is no other.
async fn transfer_to_any(node: &Node) -> Result<u64, Problem> {
    for number in node.ready_successors().await {
        if let Ok(leader) = transfer(node, Some(number)).await {
            return Ok(leader);
        }
    }
    transfer(node, None).await
}

/// `POST /v1/cluster/transfer`.
pub(crate) async fn leadership(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: TransferRequest = parse(&whole(body)?, "")?;
    let to = named(&node, request.to.as_deref()).await?;
    let leader = match to {
        Some(_) => transfer(&node, to).await?,
        None => transfer_to_any(&node).await?,
    };
    if let Some(to) = to.filter(|to| *to != leader) {
        // Another server has won an election in the meantime.
        let detail = format!("server {leader} leads now, not server {to}");
        return Err(Refusal(Problem::new(ErrorCode::Conflict, detail).hint("try again")));
    }
    let directory = node.directory();
    let name = directory.nodes().find(|row| row.server == Some(leader)).map(|row| row.name.clone());
    json(&LeadershipTransferred { leader, name: name.unwrap_or_default(), before: node.server })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_name_takes_precedence_over_server_number() {
        let server = |name: &str, server: Option<u64>| NodeStatus {
            id: String::new(),
            name: name.to_owned(),
            role: String::new(),
            standing: String::new(),
            cordoned: false,
            server,
            leads: false,
            address: None,
            version: None,
            feature_level: None,
            tier: String::new(),
            admitted_at_ms: 0,
            worker: None,
            presence: None,
            health: None,
            held: None,
            shut_executors: Vec::new(),
            replication: None,
            sandbox: None,
            limits_missing: None,
            full_missing: None,
            appraisal: None,
        };
        let servers = [server("s1", Some(1)), server("1", Some(2)), server("w", None)];
        let found = ["s1", "1", "2", "3", "w", "x"].map(|text| number(&servers, text));
        assert_eq!(found, [Some(1), Some(2), Some(2), None, None, None]);
        // A name that several servers share finds none, and the names of workers do not count.
        let servers = [server("w", None), server("s", Some(1)), server("s", Some(2)), server("w", Some(3))];
        assert_eq!(["s", "w"].map(|text| number(&servers, text)), [None, Some(3)]);
    }
}
