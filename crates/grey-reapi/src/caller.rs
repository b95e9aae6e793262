//! Requests to the API of this process, with the token of a gRPC call. The API decides about rights, and reaches the
//! leader.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use grey_api::{
    BlobCreated, BlobQuery, BlobsMissing, Call, Client, InProcessApi, RetryOptions, calls, queries,
};
use grey_directory::Blob;
use tonic::Status;

use crate::status::{Result, if_found, of_error};

/// Requests of 1 call that are in flight at once.
pub(crate) const CONCURRENT_REQUESTS: usize = 8;
/// The retries of all requests of 1 call. They outlast an election, and end before clients give up.
const RETRIES: RetryOptions = RetryOptions {
    tokens: 1_000,
    first_wait: Duration::from_millis(100),
    longest_wait: Duration::from_millis(500),
    deadline: Duration::from_secs(15),
};
/// The most digests of a request to the API.
const DIGESTS_ASKED: usize = 1_000;
/// The most bytes of an answer or a blob that is read as a whole.
const MAX_WHOLE_BYTES: usize = 256 << 20;

/// The API of a listener.
pub struct Api {
    pub routes: InProcessApi,
    /// Whether this server knows the token in these headers.
    pub knows_token: Box<dyn Fn(&HeaderMap) -> bool + Send + Sync>,
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller(Arc<Client>);

/// The tenant that an instance name stands for. Without one, the token decides.
pub(crate) fn tenant_of(instance: &str) -> Option<&str> {
    (!instance.is_empty()).then_some(instance)
}

/// A new idempotency key, so that a repeated submission makes 1 job.
pub(crate) fn fresh_key() -> Result<String> {
    let mut key = [0; 16];
    getrandom::fill(&mut key).map_err(|error| Status::internal(error.to_string()))?;
    Ok(format!("{:x}", u128::from_le_bytes(key)))
}

impl Caller {
    pub(crate) async fn authenticated(api: &Api, call: &Parts) -> Result<Caller> {
        let kept = [header::AUTHORIZATION, header::ORIGIN]
            .map(|name| call.headers.get(&name).cloned().map(|value| (name, value)));
        let mut headers: HeaderMap = kept.into_iter().flatten().collect();
        // Browsers cannot call gRPC without an `Origin`, so the name of the host needs no check.
        headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        let is_known = (api.knows_token)(&headers);
        let client = Client::in_process(&api.routes, None, headers, &call.extensions);
        let caller =
            Caller(Arc::new(client.with_retries(Some(RETRIES)).with_response_limit(MAX_WHOLE_BYTES)));
        // The leader may know a new token, and it records the refusal of others.
        if !is_known {
            caller.call(calls::get_identity()).await?;
        }
        Ok(caller)
    }

    /// The sender and the message of a call.
    pub(crate) fn of<T>(mut request: tonic::Request<T>) -> Result<(Caller, T)> {
        let caller =
            request.extensions_mut().remove().ok_or_else(|| Status::internal("a call without its sender"))?;
        Ok((caller, request.into_inner()))
    }

    /// Sends a request to the API.
    pub(crate) fn call<T, Q>(&self, call: Call<T, Q>) -> impl Future<Output = Result<T>> {
        self.0.call(call).map_err(of_error)
    }

    pub(crate) async fn ask_for(&self, blobs: &[Blob]) -> Result<BlobsMissing> {
        let digests =
            blobs.iter().filter(|blob| blob.size_bytes > 0).map(|blob| blob.digest.to_string()).collect();
        self.call(calls::list_missing_blobs(&BlobQuery { digests })).await
    }

    /// Those of the blobs that the tenant does not have. The others stay for the retention time of inputs.
    pub(crate) async fn missing(&self, blobs: &[Blob]) -> Result<Vec<Blob>> {
        let asked: Vec<_> = blobs.chunks(DIGESTS_ASKED).map(|some| self.ask_for(some)).collect();
        let answers: Vec<BlobsMissing> =
            stream::iter(asked).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let missing: HashSet<_> = answers
            .iter()
            .flat_map(|answer| &answer.missing)
            .filter_map(|digest| digest.parse().ok())
            .collect::<HashSet<grey_proof::Digest>>();
        Ok(blobs.iter().filter(|blob| missing.contains(&blob.digest)).copied().collect())
    }

    /// The content of a blob from `offset` on.
    pub(crate) async fn open(&self, blob: Blob, offset: u64) -> Result<Body> {
        if blob.size_bytes == 0 {
            return Ok(Body::empty());
        }
        self.0.open(download(blob).offset(offset)).await.map(Body::new).map_err(of_error)
    }

    pub(crate) async fn read(&self, blob: Blob) -> Result<Bytes> {
        if blob.size_bytes > MAX_WHOLE_BYTES as u64 {
            return Err(Status::invalid_argument(format!(
                "the message {} has more than {MAX_WHOLE_BYTES} bytes",
                blob.digest
            )));
        }
        if blob.size_bytes == 0 { Ok(Bytes::new()) } else { self.call(download(blob)).await }
    }

    /// The message in a blob; `None` if the tenant does not have the blob.
    pub(crate) async fn message<T: prost::Message + Default>(&self, blob: Blob) -> Result<Option<T>> {
        let decoded = if_found(self.read(blob).await)?.map(T::decode).transpose();
        decoded.map_err(|error| Status::invalid_argument(format!("the blob {}: {error}", blob.digest)))
    }

    /// Stores content that must have this digest.
    pub(crate) async fn write(&self, blob: Blob, content: Bytes) -> Result<()> {
        if content.len() as u64 != blob.size_bytes {
            return Err(Status::invalid_argument(format!(
                "the blob {} has {} bytes, and not {}",
                blob.digest,
                content.len(),
                blob.size_bytes
            )));
        }
        if content.is_empty() {
            Ok(())
        } else {
            self.call(upload(blob, 0).with_bytes(content)).await.map(drop)
        }
    }

    /// Continues an upload. Returns the number of bytes that the cluster has of it.
    pub(crate) async fn write_part(&self, blob: Blob, offset: u64, content: Body) -> Result<u64> {
        Ok(self.0.send_body(upload(blob, offset), content).await.map_err(of_error)?.size_bytes)
    }

    /// Stores those of some blobs that the tenant does not have.
    pub(crate) async fn provide(&self, blobs: Vec<(Blob, Vec<u8>)>) -> Result<()> {
        let mut missing = self.missing(&blobs.iter().map(|(blob, _)| *blob).collect::<Vec<_>>()).await?;
        missing.sort_unstable();
        let new = blobs.into_iter().filter(|(blob, _)| missing.binary_search(blob).is_ok());
        let writes: Vec<_> = new.map(|(blob, content)| self.write(blob, content.into())).collect();
        stream::iter(writes).buffered(CONCURRENT_REQUESTS).try_collect().await
    }
}

fn download(blob: Blob) -> Call<Bytes, queries::BlobRange> {
    calls::get_blob(&blob.digest.to_string()).size_bytes(blob.size_bytes)
}

fn upload(Blob { digest, size_bytes }: Blob, offset: u64) -> Call<BlobCreated, queries::UploadPart> {
    calls::upload_blob().digest(digest.to_string().as_str()).size_bytes(size_bytes).offset(offset)
}
