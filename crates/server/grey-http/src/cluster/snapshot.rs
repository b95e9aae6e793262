//! `GET /v1/cluster/snapshot`: the cluster's state, history and blobs as one stream.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use grey_api::{ErrorCode, Problem};
use grey_server::node::Node;
use tokio_stream::wrappers::ReceiverStream;

use crate::reply::{Refusal, typed};

/// `GET /v1/cluster/snapshot`.
pub(crate) async fn take(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    if node.live.is_local {
        let problem = Problem::new(ErrorCode::InvalidRequest, "a local cluster has no snapshots");
        return Err(Refusal(problem.hint("stop the cluster with `grey down` and copy its data directory")));
    }
    let index = node.live.control.read_linearizable(|replica| replica.state().applied_index()).await?;
    let pieces = node.snapshots.stream(index).await.map_err(Refusal)?;
    Ok(typed("application/octet-stream", Body::from_stream(ReceiverStream::new(pieces))))
}
