//! The check of all stored data. No server remembers who has asked: each request asks every server again, so a check
//! goes on after a restart or a change of leader.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{CheckedServer, StorageCheck, StorageCheckRequest};
use grey_core::{NodeStanding, State as ClusterState};
use grey_node::blobs::{BlobScan, CheckFiles};
use grey_node::clock::wall_ms;
use grey_server::node::Node;

use crate::reply::{Refusal, json, parse, whole};

/// The most lost files and damaged jobs in an answer.
const MAX_LISTED: usize = 100_000;

/// The numbers and names of the servers that keep data.
fn servers(state: &ClusterState) -> Vec<(u64, String)> {
    let admitted = state.nodes().filter(|row| row.standing == NodeStanding::Admitted);
    admitted.filter_map(|row| Some((row.server?, row.name.clone()))).collect()
}

fn checked(name: String, scan: Option<&BlobScan>, id: u64) -> CheckedServer {
    let problem = match scan {
        None => Some("it does not answer".to_owned()),
        Some(scan) if scan.checked < id => None,
        Some(scan) if !scan.failure.is_empty() => Some(scan.failure.clone()),
        Some(scan) => (scan.lacking > 0).then(|| format!("it cannot fetch {} file(s)", scan.lacking)),
    };
    let read = scan.map_or(0, |scan| scan.read);
    CheckedServer { name, read, repaired: scan.map_or(0, |scan| scan.repaired), problem }
}

/// `POST /v1/cluster/check`.
pub(crate) async fn check(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: StorageCheckRequest = parse(&whole(body)?, "the check")?;
    let mut servers = node.live.control.read_linearizable(|replica| servers(replica.state())).await?;
    if node.live.is_local {
        servers = vec![(node.live.server, grey_node::config::host_name())];
    }
    let last =
        node.monitoring.health.scans(node.live.server).values().map(|scan| scan.checked).max().unwrap_or(0);
    let next = wall_ms().max(last.saturating_add(1));
    let id = request.id.map_or(next, |id| id.min(next));
    node.monitoring.health.request_check(CheckFiles { id, reads_all: !request.quick }).await;
    let scans = node.monitoring.health.scans(node.live.server);
    let finished = servers.iter().filter_map(|(number, _)| scans.get(number)).all(|scan| scan.checked >= id);
    let servers = servers.into_iter().map(|(number, name)| checked(name, scans.get(&number), id)).collect();
    let losses = &node.stored.blobs.census.findings().losses;
    json(&StorageCheck {
        id,
        finished,
        servers,
        lost: losses.files.len() as u64,
        lost_files: losses.files.iter().take(MAX_LISTED).map(ToString::to_string).collect(),
        damaged_jobs: losses.jobs.iter().take(MAX_LISTED).map(ToString::to_string).collect(),
    })
}
