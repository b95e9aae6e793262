//! Metrics for the members of tenants.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grey_node::metrics::encoded_for;
use grey_server::auth::Principal;
use grey_server::metrics::TenantMetrics;
use grey_server::node::Node;

use crate::reply::{Refusal, typed};

/// `GET /v1/metrics`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let scope = principal.scope();
    let sample = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let tenants = state.tenants().keys().filter(|id| scope.has(**id));
        tenants.filter_map(|id| TenantMetrics::of(state, *id)).collect::<Vec<_>>()
    });
    let (media_type, text) = encoded_for(&headers, TenantMetrics::text(&sample.await?).into());
    Ok(typed(media_type, text))
}
