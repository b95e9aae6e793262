//! The web page of a listener, and endpoints that only it and `grey ui` use.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::Extensions;
use axum::response::Response;
use grey_api::{ErrorCode, HttpBody, Identity, InProcessApi, Problem, WebPage};
use grey_node::memory::ConnectionMemory;
use grey_server::auth::{Entrance, Principal};
use grey_server::node::{LiveState, Node};
use grey_server::node_rpc::Connection;
use grey_server::problems::gone;
use tokio::sync::oneshot;
use tower::ServiceExt;

use super::reply::{Refusal, json};
use crate::part::Part;

/// Keeps the client's address for the audit log, and the memory of its connection.
fn keep_client(from: &Extensions, to: &mut Extensions) {
    if let Some(connection) = from.get::<Connection>() {
        to.insert(connection.clone());
    }
    if let Some(memory) = from.get::<ConnectionMemory>() {
        to.insert(memory.clone());
    }
}

/// A listener's API for the adapters in this process.
pub(crate) fn in_process(api: Router) -> InProcessApi {
    let handle = move |request: axum::http::Request<HttpBody>| {
        let answer = api.clone().oneshot(request.map(Body::new));
        async move {
            let Ok(response) = answer.await;
            response
        }
    };
    InProcessApi::new(handle, keep_client)
}

/// The listener's API with the web page beside it. A browser cannot use the unix socket, so it has no page.
pub(crate) fn with_page(api: Router, entrance: &Entrance, node: &Node) -> Router {
    let is_encrypted = match entrance {
        Entrance::Socket => return api,
        Entrance::Loopback { .. } => false,
        Entrance::Cluster => true,
    };
    let providers = node.providers.for_browsers().map(|provider| provider.config.name.clone()).collect();
    let page = grey_ui::pages(grey_ui::Api { routes: in_process(api.clone()), is_encrypted, providers });
    api.merge(page.route_layer(axum::middleware::from_fn(super::metered::for_page)))
}

/// `GET /v1/identity`.
pub(crate) async fn identity(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
) -> Result<Response, Refusal> {
    let caller = grey_server::auth::person::Caller::of(&live.membership(), &principal);
    json(&Identity {
        name: principal.name().to_owned(),
        role: principal.role_name().to_owned(),
        user: caller.run_as.as_ref().map(grey_server::views::mapped_user),
        tenant: principal.tenant().map(|tenant| live.tenant_name(tenant)),
        persons: caller.owners.iter().map(ToString::to_string).collect(),
    })
}

/// `POST /v1/cluster/web`.
pub(crate) async fn open(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let Some(loopback) = &node.loopback else {
        let problem = Problem::new(ErrorCode::Conflict, "every server of this cluster serves its web page");
        return Err(Refusal(problem.hint("open `/ui` at the URL of a server")));
    };
    let (reply, answer) = oneshot::channel();
    loopback.send(reply).await.map_err(|_| gone())?;
    let opened = answer.await.map_err(|_| gone())?;
    let (address, token) = opened.map_err(|reason| Problem::new(ErrorCode::Unavailable, reason))?;
    json(&WebPage { address: format!("http://{address}"), token })
}
