//! The Remote Execution API, version 2, on the public API of Grey.
//!
//! The adapter keeps nothing. Grey's blobs are its storage, an action is a task, and the result cache is its action cache.
//! So any server can answer any call, also for an operation that another one began.

mod action;
mod bounds;
mod caller;
mod digest;
mod frames;
mod headers;
mod image;
mod input_root;
mod outputs;
mod platform;
mod root_file_system;
mod services;
mod status;
mod zstd;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use axum::routing::post;
use bazel_remote_apis::build::bazel::remote::execution::v2::action_cache_server::ActionCacheServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::capabilities_server::CapabilitiesServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::content_addressable_storage_server::ContentAddressableStorageServer;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_server::ExecutionServer;
use bazel_remote_apis::google::bytestream::byte_stream_server::ByteStreamServer;

pub use caller::Api;
use caller::Sender;
pub use headers::with_authorization;
use services::{Services, build_events};
use tonic::Status;

const PACKAGE: &str = "/build.bazel.remote.execution.v2.";
const BYTE_STREAM: &str = "/google.bytestream.ByteStream/";
const BUILD_EVENTS: &str = "/google.devtools.build.v1.PublishBuildEvent/";
const FETCH: &str = "/build.bazel.remote.asset.v1.Fetch/";

/// Whether the path of a gRPC call belongs to this API.
pub fn has_path(path: &str) -> bool {
    [PACKAGE, BYTE_STREAM, BUILD_EVENTS, FETCH].iter().any(|start| path.starts_with(start))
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
        .route(&format!("{BUILD_EVENTS}PublishLifecycleEvent"), post(build_events::lifecycle))
        .route(&format!("{BUILD_EVENTS}PublishBuildToolEventStream"), post(build_events::stream))
        .route(&format!("{FETCH}{{method}}"), post(refuse_download))
}

/// A server that fetched URLs for its tenants would open its own network to them.
async fn refuse_download() -> Response {
    let message = "Grey downloads no URLs; remove --experimental_remote_downloader, or add \
                   --experimental_remote_downloader_local_fallback";
    Status::unimplemented(message).into_http()
}

/// Refuses a call without a valid token before its message is read.
async fn authenticate(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let sender = Sender::authenticated(api, &head).await;
    match headers::refuse_properties(&head.headers).and(sender) {
        Ok(sender) => {
            let body = frames::checked(head.uri.path(), body, sender.caller.memory.clone());
            head.extensions.insert(sender);
            next.run(Request::from_parts(head, body)).await
        }
        Err(status) => status.into_http(),
    }
}
