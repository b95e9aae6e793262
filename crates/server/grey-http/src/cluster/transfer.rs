//! Requests for a transfer of leadership.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, LeadershipTransferred, NodeStatus, Problem, TransferRequest};
use grey_server::leader::transfer::{transfer, transfer_to_ready};
use grey_server::node::Node;

use super::nodes::{all, find};
use crate::reply::{Refusal, json, parse, whole};

pub(crate) const PATH: &str = "/v1/cluster/transfer";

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

/// `POST /v1/cluster/transfer`.
pub(crate) async fn leadership(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: TransferRequest = parse(&whole(body)?, "")?;
    let to = named(&node, request.to.as_deref()).await?;
    let ready = if to.is_none() { transfer_to_ready(&node).await } else { None };
    let full = node.full_servers();
    let is_full = to.map_or(!full.is_empty(), |to| full.contains(&to));
    if ready.is_none() && is_full && !full.contains(&node.live.server) {
        let which = if to.is_some() { "that server" } else { "each server that could take over" };
        let detail = format!("the disk of {which} is full, so it would refuse all new work");
        let problem = Problem::new(ErrorCode::Conflict, detail).field("to");
        return Err(Refusal(problem.hint("`grey node list` shows the full disks; free some space there")));
    }
    let leader = match ready {
        Some(leader) => leader,
        None => transfer(&node, to).await?,
    };
    if let Some(to) = to.filter(|to| *to != leader) {
        // Another server has won an election in the meantime.
        let detail = format!("server {leader} leads now, not server {to}");
        return Err(Refusal(Problem::new(ErrorCode::Conflict, detail).hint("try again")));
    }
    let membership = node.live.membership();
    let name = membership.nodes().find(|row| row.server == Some(leader)).map(|row| row.name.clone());
    json(&LeadershipTransferred { leader, name: name.unwrap_or_default(), before: node.live.server })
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
        };
        let servers = [server("s1", Some(1)), server("1", Some(2)), server("w", None)];
        let found = ["s1", "1", "2", "3", "w", "x"].map(|text| number(&servers, text));
        assert_eq!(found, [Some(1), Some(2), Some(2), None, None, None]);
        // A name that several servers share finds none, and the names of workers do not count.
        let servers = [server("w", None), server("s", Some(1)), server("s", Some(2)), server("w", Some(3))];
        assert_eq!(["s", "w"].map(|text| number(&servers, text)), [None, Some(3)]);
    }
}
