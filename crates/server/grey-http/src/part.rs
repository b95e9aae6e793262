//! Gives a handler the one part of the node that it needs.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use grey_server::node::{Keys, LiveState, Monitoring, Node, StoredWork};

/// An extractor like Axum's `State`, for a part of the node.
pub(crate) struct Part<T>(pub(crate) Arc<T>);

/// A part that a handler can ask for.
pub(crate) trait NodePart {
    fn of(node: &Node) -> &Arc<Self>;
}

impl NodePart for LiveState {
    fn of(node: &Node) -> &Arc<Self> {
        &node.live
    }
}

impl NodePart for StoredWork {
    fn of(node: &Node) -> &Arc<Self> {
        &node.stored
    }
}

impl NodePart for Keys {
    fn of(node: &Node) -> &Arc<Self> {
        &node.keys
    }
}

impl NodePart for Monitoring {
    fn of(node: &Node) -> &Arc<Self> {
        &node.monitoring
    }
}

impl<T: NodePart + Send + Sync> FromRequestParts<Arc<Node>> for Part<T> {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, node: &Arc<Node>) -> Result<Self, Infallible> {
        Ok(Part(T::of(node).clone()))
    }
}
