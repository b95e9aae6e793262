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
use grey_request::memory::Account;
use tonic::Status;

use crate::bounds::{Bounded, Bounds};
use crate::status::{Result, if_found, of_error, of_problem};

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
/// The copies of such a blob: its pieces, the whole, and the decoded texts.
const COPIES: usize = 3;
/// A larger message is decoded on a thread of its own, so that other calls go on.
const LARGE_MESSAGE_BYTES: usize = 1 << 20;

const MAX_INSTANCE_BYTES: usize = 256;

/// The API of a listener.
pub struct Api {
    pub routes: InProcessApi,
    /// Whether this server knows the token in these headers.
    pub knows_token: Box<dyn Fn(&HeaderMap) -> bool + Send + Sync>,
    pub has_tenant: Box<HasTenant>,
}

/// Whether the known token in these headers can use a tenant of this name.
type HasTenant = dyn Fn(&HeaderMap, &str) -> bool + Send + Sync;

/// The sender of a call whose instance name is still unread.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) caller: Caller,
    api: Arc<Api>,
    /// The headers, if this server knows their token.
    known: Option<HeaderMap>,
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    client: Arc<Client>,
    pub(crate) memory: Account,
    pub(crate) instance: Arc<str>,
    is_instance_a_tenant: bool,
}

/// A new idempotency key, so that a repeated submission makes 1 job.
pub(crate) fn fresh_key() -> Result<String> {
    let mut key = [0; 16];
    getrandom::fill(&mut key).map_err(|error| Status::internal(error.to_string()))?;
    Ok(format!("{:x}", u128::from_le_bytes(key)))
}

impl Sender {
    pub(crate) async fn authenticated(api: Arc<Api>, call: &Parts) -> Result<Sender> {
        let kept = [header::AUTHORIZATION, header::ORIGIN]
            .map(|name| call.headers.get(&name).cloned().map(|value| (name, value)));
        let mut headers: HeaderMap = kept.into_iter().flatten().collect();
        // Browsers cannot call gRPC without an `Origin`, so the name of the host needs no check.
        headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        let known = (api.knows_token)(&headers).then(|| headers.clone());
        let client = Client::in_process(&api.routes, None, headers, &call.extensions);
        let caller = Caller {
            instance: Arc::default(),
            is_instance_a_tenant: false,
            client: Arc::new(client.with_retries(Some(RETRIES)).with_response_limit(MAX_WHOLE_BYTES)),
            memory: call
                .extensions
                .get()
                .cloned()
                .ok_or_else(|| Status::internal("a call without memory"))?,
        };
        // The leader may know a new token, and it records the refusal of others.
        if known.is_none() {
            caller.call(calls::get_identity()).await?;
        }
        Ok(Sender { caller, api, known })
    }

    /// The sender and the message of a call.
    pub(crate) fn of<T>(mut request: tonic::Request<T>) -> Result<(Sender, T)> {
        let sender =
            request.extensions_mut().remove().ok_or_else(|| Status::internal("a call without its sender"))?;
        Ok((sender, request.into_inner()))
    }

    /// The sender within an instance. A name that is none of its tenants stands for the tenant of its token, because the
    /// settings for other services have names such as `main`.
    pub(crate) async fn within(self, instance: &str) -> Result<Caller> {
        if instance.len() > MAX_INSTANCE_BYTES {
            return Err(Status::invalid_argument(format!(
                "the instance name has more than {MAX_INSTANCE_BYTES} bytes"
            )));
        }
        let is_instance_a_tenant = match &self.known {
            _ if instance.is_empty() => false,
            Some(headers) => (self.api.has_tenant)(headers, instance),
            None => self
                .caller
                .call(calls::list_tenants())
                .await?
                .tenants
                .iter()
                .any(|one| one.is_called(instance)),
        };
        let caller = Caller { instance: instance.into(), is_instance_a_tenant, ..self.caller };
        caller.client.act_for(caller.tenant());
        Ok(caller)
    }
}

impl Caller {
    /// The sender and the message of a call, from which `instance` takes the instance name.
    pub(crate) async fn of<T>(request: tonic::Request<T>, instance: fn(&T) -> &str) -> Result<(Caller, T)> {
        let (sender, message) = Sender::of(request)?;
        Ok((sender.within(instance(&message)).await?, message))
    }

    /// The tenant that the instance name stands for. Without one, the token decides.
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.is_instance_a_tenant.then_some(&self.instance)
    }

    /// Any other instance name. It has results of its own, since teams change it to get an empty cache.
    pub(crate) fn cache_name(&self) -> Option<&str> {
        (!self.is_instance_a_tenant && !self.instance.is_empty()).then_some(&self.instance)
    }

    /// The same sender, for a large step whose memory is free when the result is dropped.
    pub(crate) fn for_step(&self) -> Caller {
        Caller { memory: self.memory.bulk(), ..self.clone() }
    }

    /// Takes memory until the call or its step ends.
    pub(crate) fn take(&self, bytes: usize) -> Result<()> {
        self.memory.take(bytes).map_err(of_problem)
    }

    /// Sends a request to the API.
    pub(crate) fn call<T, Q>(&self, call: Call<T, Q>) -> impl Future<Output = Result<T>> {
        self.client.call(call).map_err(of_error)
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
        let mut missing = Vec::new();
        for (some, answer) in blobs.chunks(DIGESTS_ASKED).zip(answers) {
            let absent: HashSet<grey_proof::Digest> =
                answer.missing.iter().filter_map(|digest| digest.parse().ok()).collect();
            let mut sizes = answer.sizes_bytes.into_iter();
            missing.extend(
                some.iter()
                    .filter(|blob| blob.size_bytes > 0)
                    .filter(|blob| {
                        sizes.next().is_some_and(|size| size != blob.size_bytes)
                            || absent.contains(&blob.digest)
                    })
                    .copied(),
            );
        }
        Ok(missing)
    }

    /// The content of a blob from `offset` on.
    pub(crate) async fn open(&self, blob: Blob, offset: u64) -> Result<Body> {
        if blob.size_bytes == 0 {
            return Ok(Body::empty());
        }
        self.client.open(download(blob).offset(offset)).await.map(Body::new).map_err(of_error)
    }

    /// A whole blob, which errors call `name`. The API refuses a size that is not the blob's own.
    pub(crate) async fn read(&self, blob: Blob, name: &str, max_bytes: u64) -> Result<Bytes> {
        let Blob { digest, size_bytes } = blob;
        if size_bytes > max_bytes {
            return Err(Status::invalid_argument(format!(
                "the {name} {digest} has {size_bytes} bytes, and the limit is {max_bytes}; divide it"
            )));
        }
        self.take(COPIES * size_bytes as usize)?;
        if size_bytes == 0 { Ok(Bytes::new()) } else { self.call(download(blob)).await }
    }

    /// The message in a blob; `None` if the tenant does not have the blob.
    pub(crate) async fn message<T: Bounded>(&self, blob: Blob) -> Result<Option<T>> {
        let Bounds { name, max_bytes, .. } = T::BOUNDS;
        let Some(bytes) = if_found(self.read(blob, name, max_bytes).await)? else { return Ok(None) };
        let (is_large, caller) = (bytes.len() > LARGE_MESSAGE_BYTES, self.clone());
        let decode = move || {
            let wrong =
                |reason: &str| Status::invalid_argument(format!("the blob {}: {reason}", blob.digest));
            caller.take(T::BOUNDS.entries_bytes(&bytes).map_err(|status| wrong(status.message()))?)?;
            let message = T::decode(bytes).map_err(|error| wrong(&error.to_string()))?;
            if message.repeated_bytes() as u64 > max_bytes {
                return Err(wrong(&format!(
                    "the paths of the {name} have more than {max_bytes} bytes; shorten them"
                )));
            }
            caller.take(COPIES * message.repeated_bytes()).map(|()| Some(message))
        };
        if !is_large {
            return decode();
        }
        tokio::task::spawn_blocking(decode).await.map_err(|error| Status::internal(error.to_string()))?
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
        Ok(self.client.send_body(upload(blob, offset), content).await.map_err(of_error)?.size_bytes)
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
