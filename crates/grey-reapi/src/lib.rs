//! The Remote Execution API, version 2, on the public API of Grey.
//!
//! The adapter keeps nothing. Grey's blobs are its storage, an action is a task, and the result cache is its action cache.
//! So any server can answer any call, also for an operation that another one began.

mod action;
mod bounds;
mod caller;
mod digest;
mod frames;
mod input_root;
mod outputs;
mod platform;
mod services;
mod status;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bazel_remote_apis::build::bazel::remote::execution::v2::action_cache_server::ActionCacheServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::capabilities_server::CapabilitiesServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::content_addressable_storage_server::ContentAddressableStorageServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_server::ExecutionServer;
use bazel_remote_apis::google::bytestream::byte_stream_server::ByteStreamServer;

pub use caller::Api;
use caller::Caller;
use services::Services;

const PACKAGE: &str = "/build.bazel.remote.execution.v2.";
const BYTE_STREAM: &str = "/google.bytestream.ByteStream/";

/// Whether the path of a gRPC call belongs to this API.
pub fn has_path(path: &str) -> bool {
    path.starts_with(PACKAGE) || path.starts_with(BYTE_STREAM)
}

/// The routes of all services. Each request needs a [`grey_request::memory::Account`] as an extension.
pub fn routes(api: Api) -> Router {
    let path = |service: &str| format!("{PACKAGE}{service}/{{method}}");
    Router::new()
        .route_service(&path("Capabilities"), CapabilitiesServer::new(Services))
        .route_service(&path("ContentAddressableStorage"), ContentAddressableStorageServer::new(Services))
        .route_service(&path("ActionCache"), ActionCacheServer::new(Services))
        .route_service(&path("Execution"), ExecutionServer::new(Services))
        .route_service(&format!("{BYTE_STREAM}{{method}}"), ByteStreamServer::new(Services))
        .route_layer(axum::middleware::from_fn_with_state(Arc::new(api), authenticate))
}

/// Refuses a call without a valid token before its message is read.
async fn authenticate(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    match Caller::authenticated(&api, &head).await {
        Ok(caller) => {
            let body = frames::checked(head.uri.path(), body, caller.memory.clone());
            head.extensions.insert(caller);
            next.run(Request::from_parts(head, body)).await
        }
        Err(status) => status.into_http(),
    }
}
