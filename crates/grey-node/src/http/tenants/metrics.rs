//! Metrics for the members of tenants.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;

use crate::auth::Principal;
use crate::http::reply::{Refusal, typed};
use crate::metrics::{TenantMetrics, encoded_for};
use crate::node::Node;

/// `GET /v1/metrics`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let scope = principal.scope();
    let sample = node.control.read_linearizable(move |replica| {
        let state = replica.state();
        let tenants = state.tenants().keys().filter(|id| scope.has(**id));
        tenants.filter_map(|id| TenantMetrics::of(state, *id)).collect::<Vec<_>>()
    });
    let (media_type, text) = encoded_for(&headers, TenantMetrics::text(&sample.await?).into());
    Ok(typed(media_type, text))
}
