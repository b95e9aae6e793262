//! Raises the feature level.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use grey_api::FeatureLevelRaised;
use grey_core::{Command, RaiseFeatureLevel};
use grey_server::node::Node;

use crate::reply::{Refusal, json};

/// `POST /v1/cluster/upgrade`. Raises one level at a time, up to the newest that all servers understand.
pub(crate) async fn raise(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let known = |replica: &grey_replica::Replica| {
        (replica.state().feature_level(), replica.state().understood_by_all())
    };
    let (before, understood) = node.control.read_linearizable(known).await?;
    for level in before.saturating_add(1)..=understood {
        node.control.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).await?;
    }
    let (feature_level, _) = node.control.read_linearizable(known).await?;
    json(&FeatureLevelRaised { feature_level, before })
}
