//! Requests by their path, for programs that call an endpoint which this version does not have, or want its raw JSON.
//! The caller decides whether such a request may be repeated.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::Receiver;

use super::body::{Body, boxed};
use super::request_body::PiecesBody;
use super::{Client, ClientError};
use crate::call::{Call, JSON, Repeat, Request, from_json};
use crate::openapi::endpoints::calls;
use crate::problem::{ErrorCode, Problem};
use crate::types::blobs::BlobCreated;

fn document<T: DeserializeOwned>(request: Request) -> Call<T> {
    Call::new(request, from_json)
}

fn json(body: &impl Serialize) -> Result<Bytes, ClientError> {
    serde_json::to_vec(body).map(Bytes::from).map_err(|error| {
        ClientError::Refused(Box::new(Problem::new(ErrorCode::InvalidRequest, error.to_string())))
    })
}

impl Client {
    /// Fetches a document as bytes.
    pub async fn get_bytes(&self, path: &str) -> Result<Bytes, ClientError> {
        self.answered(Request::get(path.to_owned())).await
    }

    /// Fetches a document.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call(document(Request::get(path.to_owned()))).await
    }

    /// Like [`Client::follow`].
    pub async fn stream(&self, path: &str) -> Result<Body, ClientError> {
        self.stream_after(path, None).await
    }

    /// Like [`Client::open`].
    pub async fn download(&self, path: &str) -> Result<Body, ClientError> {
        self.opened(Request::get(path.to_owned())).await
    }

    /// Continues a stream of events after the one with this id, as [`Client::stream`] begins one.
    pub async fn stream_after(&self, path: &str, event: Option<&str>) -> Result<Body, ClientError> {
        self.followed(Request::get(path.to_owned()).after_event(event)).await
    }

    /// Like [`Client::send_file`]. The endpoint must accept repeated uploads.
    pub async fn post_file<T: DeserializeOwned>(
        &self,
        path: &str,
        file: File,
        length_bytes: u64,
        sent: &Arc<AtomicU64>,
    ) -> Result<T, ClientError> {
        let request = Request::post(path.to_owned()).with_repeat(Repeat::Always);
        self.send_file(document(request), file, length_bytes, sent).await
    }

    /// Uploads bytes as a blob.
    pub async fn post_blob(&self, bytes: Bytes) -> Result<BlobCreated, ClientError> {
        self.call(calls::upload_blob().with_bytes(bytes)).await
    }

    /// Like [`Client::exchange`].
    pub async fn post_pieces(
        &self,
        path: &str,
        media_type: &str,
        pieces: Receiver<std::io::Result<Bytes>>,
        key: Option<&str>,
    ) -> Result<Body, ClientError> {
        let request = Request::post(path.to_owned()).with_body(media_type, Bytes::new()).with_key(key);
        self.exchanged(request, boxed(PiecesBody(pieces))).await
    }

    /// Sends a `DELETE` request. Repeating it is harmless.
    pub async fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call(document(Request::delete(path.to_owned()))).await
    }

    /// Sends a document, under an idempotency key where one is given.
    pub async fn post<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        self.post_bytes(path, JSON, json(body)?, key).await
    }

    /// Sends a document to an endpoint at which a repetition is harmless, so that it is retried as a read is.
    pub async fn post_repeatable<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        let request = Request::post(path.to_owned()).with_body(JSON, json(body)?);
        self.call(document(request.with_repeat(Repeat::Always))).await
    }

    /// Sends bytes of a media type, under an idempotency key where one is given.
    pub async fn post_bytes<T: DeserializeOwned>(
        &self,
        path: &str,
        media_type: &str,
        body: Bytes,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        self.call(document(Request::post(path.to_owned()).with_body(media_type, body).with_key(key))).await
    }
}
