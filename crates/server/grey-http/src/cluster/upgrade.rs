//! Raises the feature level.

use axum::response::Response;
use grey_api::FeatureLevelRaised;
use grey_core::{Command, RaiseFeatureLevel};
use grey_server::node::LiveState;

use crate::part::Part;
use crate::reply::{Refusal, json};

/// `POST /v1/cluster/upgrade`. Raises one level at a time, up to the newest that all servers understand.
pub(crate) async fn raise(Part(live): Part<LiveState>) -> Result<Response, Refusal> {
    let known = |replica: &grey_replica::Replica| {
        (replica.state().feature_level(), replica.state().understood_by_all())
    };
    let (before, understood) = live.control.read_linearizable(known).await?;
    for level in before.saturating_add(1)..=understood {
        live.control.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).await?;
    }
    let (feature_level, _) = live.control.read_linearizable(known).await?;
    json(&FeatureLevelRaised { feature_level, before })
}
