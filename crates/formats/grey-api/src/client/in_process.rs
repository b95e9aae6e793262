//! The transport of adapters that run in a server, such as the web page. It calls the API's routes directly, so
//! the same checks apply as to a request from the network.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::Extensions;
use hyper::{HeaderMap, Request, Response};

use super::BoxFuture;
use super::body::{HttpBody, boxed};

type Handler = dyn Fn(Request<HttpBody>) -> BoxFuture<'static, Response<HttpBody>> + Send + Sync;

/// The API of a listener in this process.
#[derive(Clone)]
pub struct InProcessApi {
    handle: Arc<Handler>,
    keep_client: fn(&Extensions, &mut Extensions),
}

impl InProcessApi {
    /// An API whose requests `handle` answers. `keep_client` copies facts about the connection of an adapter's own
    /// client, such as its address for the audit log.
    pub fn new<F, B>(
        handle: impl Fn(Request<HttpBody>) -> F + Send + Sync + 'static,
        keep_client: fn(&Extensions, &mut Extensions),
    ) -> InProcessApi
    where
        F: Future<Output = Response<B>> + Send + 'static,
        B: hyper::body::Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        let handle: Arc<Handler> = Arc::new(move |request| {
            let response = handle(request);
            Box::pin(async move { response.await.map(boxed) })
        });
        InProcessApi { handle, keep_client }
    }
}

/// Sends requests on behalf of one client of an adapter.
pub(super) struct InProcess {
    handle: Arc<Handler>,
    headers: HeaderMap,
    client: Extensions,
}

impl fmt::Debug for InProcess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The headers can have a token.
        formatter.debug_struct("InProcess").finish_non_exhaustive()
    }
}

impl InProcess {
    pub(super) fn new(api: &InProcessApi, headers: HeaderMap, connection: &Extensions) -> InProcess {
        let mut client = Extensions::new();
        (api.keep_client)(connection, &mut client);
        InProcess { handle: api.handle.clone(), headers, client }
    }

    pub(super) async fn send(&self, mut request: Request<HttpBody>) -> Response<HttpBody> {
        request.headers_mut().extend(self.headers.clone());
        *request.extensions_mut() = self.client.clone();
        (self.handle)(request).await
    }
}
