//! The requests that a cluster answers while it waits to rise from a feature level that is only replayed.

use axum::http::Method;
use grey_api::{Endpoint, Problem};
use grey_server::node::Node;

use crate::tasks::ended;

/// The changes with which an operator gets in, and takes out a server that holds up the raise; and the reads that are too
/// long for a URL.
const ALLOWED: [&str; 10] = [
    "/v1/login/oidc",
    "/v1/login/root",
    "/v1/nodes/{id}/block",
    "/v1/nodes/{id}/unblock",
    "/v1/nodes/{id}/remove",
    "/v1/nodes/{id}/force-remove",
    crate::cluster::transfer::PATH,
    "/v1/cluster/shutdown",
    ended::PATH,
    crate::jobs::runs::PATH,
];

/// Refuses work until the cluster has risen.
pub(super) fn allow(node: &Node, endpoint: &Endpoint, method: &Method) -> Result<(), Problem> {
    match node.monitoring.raise_obstacle.refusal(&node.live.membership(), node.live.is_local) {
        Some(refusal) if !method.is_safe() && !ALLOWED.contains(&endpoint.path) => Err(refusal),
        _ => Ok(()),
    }
}
