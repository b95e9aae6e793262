//! Requests to the API of this process, with the token of a gRPC call. The API decides about rights, and reaches the
//! leader.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, Request, header};
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{BlobCreated, BlobQuery, BlobsMissing, ErrorCode, Identity, Problem, percent_encoded};
use grey_directory::Blob;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;
use tower::ServiceExt;

use crate::status::{Result, if_found, of_problem};

/// Requests of 1 call that are in flight at once.
pub(crate) const CONCURRENT_REQUESTS: usize = 8;
/// The time for which a request is repeated. It outlasts an election, and ends before clients give up.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// The most digests of a request to the API.
const DIGESTS_ASKED: usize = 1_000;
/// The most bytes of an answer or a blob that is read as a whole.
const MAX_WHOLE_BYTES: usize = 256 << 20;

/// The API of a listener.
pub struct Api {
    pub routes: Router,
    /// Whether this server knows the token in these headers.
    pub knows_token: Box<dyn Fn(&HeaderMap) -> bool + Send + Sync>,
    /// Copies the client's address, for the audit log.
    pub keep_client: fn(&Extensions, &mut Extensions),
}

/// The sender of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    api: Arc<Api>,
    headers: HeaderMap,
    client: Extensions,
}

/// A path for the tenant that an instance name stands for. Without one, the token decides.
pub(crate) fn of_instance(path: &str, instance: &str) -> String {
    if instance.is_empty() { path.to_owned() } else { format!("{path}?tenant={}", percent_encoded(instance)) }
}

async fn whole(body: Body) -> Result<Bytes> {
    axum::body::to_bytes(body, MAX_WHOLE_BYTES).await.map_err(|error| Status::unavailable(error.to_string()))
}

async fn document<T: DeserializeOwned>(body: Body) -> Result<T> {
    serde_json::from_slice(&whole(body).await?).map_err(|error| Status::internal(error.to_string()))
}

impl Caller {
    pub(crate) async fn authenticated(api: Arc<Api>, call: &Parts) -> Result<Caller> {
        let kept = [header::AUTHORIZATION, header::ORIGIN]
            .map(|name| call.headers.get(&name).cloned().map(|value| (name, value)));
        let (mut headers, mut client): (HeaderMap, _) =
            (kept.into_iter().flatten().collect(), Extensions::new());
        // Browsers cannot call gRPC without an `Origin`, so the name of the host needs no check.
        headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        (api.keep_client)(&call.extensions, &mut client);
        let caller = Caller { api, headers, client };
        // The leader may know a new token, and it records the refusal of others.
        if !(caller.api.knows_token)(&caller.headers) {
            caller.get::<Identity>("/v1/identity").await?;
        }
        Ok(caller)
    }

    /// The sender and the message of a call.
    pub(crate) fn of<T>(mut request: tonic::Request<T>) -> Result<(Caller, T)> {
        let caller =
            request.extensions_mut().remove().ok_or_else(|| Status::internal("a call without its sender"))?;
        Ok((caller, request.into_inner()))
    }

    /// The same sender with a new idempotency key, so that a repeated submission makes 1 job.
    pub(crate) fn with_key(&self) -> Result<Caller> {
        let mut key = [0; 16];
        getrandom::fill(&mut key).map_err(|error| Status::internal(error.to_string()))?;
        let (mut caller, key) =
            (self.clone(), HeaderValue::try_from(format!("{:x}", u128::from_le_bytes(key))));
        caller.headers.insert("idempotency-key", key.map_err(|error| Status::internal(error.to_string()))?);
        Ok(caller)
    }

    async fn once(&self, method: Method, path: &str, body: Body) -> std::result::Result<Body, Problem> {
        let request = Request::builder().method(method).uri(path).body(body);
        let mut request =
            request.map_err(|error| Problem::new(ErrorCode::InvalidRequest, error.to_string()))?;
        (*request.headers_mut(), *request.extensions_mut()) = (self.headers.clone(), self.client.clone());
        let Ok(response) = self.api.routes.clone().oneshot(request).await;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        Err(document(response.into_body())
            .await
            .unwrap_or_else(|status| Problem::new(ErrorCode::Unavailable, status.message())))
    }

    /// Sends a request, and again while the cluster asks for a short wait.
    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Body> {
        let begun = Instant::now();
        loop {
            let problem = match self.once(method.clone(), path, body.clone().into()).await {
                Ok(body) => return Ok(body),
                Err(problem) => problem,
            };
            match problem
                .retry_after_ms
                .map(Duration::from_millis)
                .filter(|pause| begun.elapsed() + *pause < RETRY_TIME)
            {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(of_problem(problem)),
            }
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        document(self.send(Method::GET, path, Bytes::new()).await?).await
    }

    /// Sends a request whose repetition is harmless.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T> {
        let body = serde_json::to_vec(body).map_err(|error| Status::internal(error.to_string()))?;
        document(self.send(Method::POST, path, body.into()).await?).await
    }

    pub(crate) async fn ask_for(&self, blobs: &[Blob]) -> Result<BlobsMissing> {
        let digests =
            blobs.iter().filter(|blob| blob.size_bytes > 0).map(|blob| blob.digest.to_string()).collect();
        self.post("/v1/blobs/missing", &BlobQuery { digests }).await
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
    pub(crate) async fn open(&self, Blob { digest, size_bytes }: Blob, offset: u64) -> Result<Body> {
        if size_bytes == 0 {
            return Ok(Body::empty());
        }
        self.send(
            Method::GET,
            &format!("/v1/blobs/{digest}?size_bytes={size_bytes}&offset={offset}"),
            Bytes::new(),
        )
        .await
    }

    pub(crate) async fn read(&self, blob: Blob) -> Result<Bytes> {
        if blob.size_bytes > MAX_WHOLE_BYTES as u64 {
            return Err(Status::invalid_argument(format!(
                "the message {} has more than {MAX_WHOLE_BYTES} bytes",
                blob.digest
            )));
        }
        whole(self.open(blob, 0).await?).await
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
            self.send(Method::POST, &upload_path(blob, 0), content).await.map(drop)
        }
    }

    /// Continues an upload. Returns the number of bytes that the cluster has of it.
    pub(crate) async fn write_part(&self, blob: Blob, offset: u64, content: Body) -> Result<u64> {
        let answer =
            self.once(Method::POST, &upload_path(blob, offset), content).await.map_err(of_problem)?;
        Ok(document::<BlobCreated>(answer).await?.size_bytes)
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

fn upload_path(Blob { digest, size_bytes }: Blob, offset: u64) -> String {
    format!("/v1/blobs?digest={digest}&size_bytes={size_bytes}&offset={offset}")
}
