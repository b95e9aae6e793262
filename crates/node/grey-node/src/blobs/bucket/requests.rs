//! The layer below the library, which each request of a server to its bucket passes: time limits, counts, and the quick
//! failure during an outage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use http_body_util::{BodyExt, Limited, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::keys::Keys;
use super::reach::Reach;
use super::refusal::{BucketError, Refusal};

/// A request without an answer is sent a second time after this delay, plus the time of its body at the rate.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// Both fail after so many times that delay.
const TIMEOUT_FACTOR: u32 = 20;
/// The longest pause within an answer. The library then asks for the rest.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TEXT_BYTES: usize = 64 << 10;

/// The requests so far, by operation and outcome.
#[derive(Debug)]
pub(crate) struct RequestCounts(Mutex<BTreeMap<[&'static str; 2], u64>>);

impl Default for RequestCounts {
    fn default() -> RequestCounts {
        let of = |operation| ["ok", "refused", "unanswered"].map(|outcome| ([operation, outcome], 0));
        RequestCounts(Mutex::new(["read", "write", "list", "delete"].into_iter().flat_map(of).collect()))
    }
}

impl RequestCounts {
    pub(crate) fn all(&self) -> BTreeMap<[&'static str; 2], u64> {
        self.0.lock().clone()
    }
}

/// Counts a request when it is dropped, which is how one without an answer ends.
struct Counted<'a> {
    counts: &'a RequestCounts,
    operation: &'static str,
    outcome: &'static str,
}

impl Counted<'_> {
    fn answered(mut self, is_ok: bool) {
        self.outcome = if is_ok { "ok" } else { "refused" };
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        *counts.entry([self.operation, self.outcome]).or_default() += 1;
    }
}

/// Makes the library use a given client.
#[derive(Debug)]
pub(super) struct Connector(pub(super) HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

#[derive(Debug, Clone)]
pub(super) struct Requests {
    pub(super) client: HttpClient,
    pub(super) region: String,
    pub(super) keys: Keys,
    pub(super) reach: Arc<Reach>,
    pub(super) counts: Arc<RequestCounts>,
}

fn operation(request: &HttpRequest) -> &'static str {
    match request.method().as_str() {
        "PUT" => "write",
        "POST" | "DELETE" => "delete",
        _ if request.uri().query().is_some_and(|query| query.contains("list-type=")) => "list",
        _ => "read",
    }
}

fn silent(time: Duration) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, BucketError(format!("no answer within {} s", time.as_secs())))
}

/// A short answer; empty if it is too long or breaks off.
pub(super) async fn text_of(body: HttpResponseBody) -> String {
    let body = Limited::new(body, MAX_TEXT_BYTES).collect().await;
    body.map(|body| String::from_utf8_lossy(&body.to_bytes()).into_owned()).unwrap_or_default()
}

fn without_stalls(body: HttpResponseBody, reach: Arc<Reach>) -> HttpResponseBody {
    let next = |(mut body, reach): (HttpResponseBody, Arc<Reach>)| async move {
        let frame =
            timeout(STALL_TIMEOUT, body.frame()).await.map_err(|_| silent(STALL_TIMEOUT))?.transpose()?;
        reach.note_progress();
        Ok::<_, HttpError>(frame.map(|frame| (frame, (body, reach))))
    };
    HttpResponseBody::new(StreamBody::new(stream::try_unfold((body, reach), next)))
}

impl Requests {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let operation = operation(&request);
        let counted = Counted { counts: &self.counts, operation, outcome: "unanswered" };
        let response = self.client.execute(request).await.inspect_err(|_| self.reach.doubt.notify_one())?;
        if response.status().is_success() {
            counted.answered(true);
            self.reach.note_progress();
            return Ok(response.map(|body| without_stalls(body, self.reach.clone())));
        }
        let (head, body) = response.into_parts();
        let refusal = Refusal::new(head.status, &head.headers, &text_of(body).await, &self.region);
        // `Store::read` finds out whether the object exists.
        let is_usual = operation == "read" && (refusal.is_absence() || refusal.may_hide_absence());
        counted.answered(is_usual);
        if !is_usual {
            // Revoked keys get a plain `AccessDenied`.
            if refusal.is_of_keys() || matches!(refusal.status.as_u16(), 401 | 403) {
                self.keys.note_refusal();
            }
            self.reach.doubt.notify_one();
            self.reach.refusal.notify_one();
        }
        // The library repeats the first kind.
        let kind = if refusal.is_passing() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
        Err(HttpError::new(kind, refusal))
    }
}

#[tonic::async_trait]
impl HttpService for Requests {
    /// The first request goes on beside the second one, so that a store that is only slow still works.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let delay =
            HEDGE_DELAY + Duration::from_secs(request.body().content_length() as u64 / MIN_BYTES_PER_SECOND);
        let copy = request.clone();
        let second = async {
            sleep(delay).await;
            self.reach.doubt.notify_one();
            // The slower of 2 deletions could remove an object that was written after the faster one.
            if operation(&copy) == "delete" { core::future::pending().await } else { self.send(copy).await }
        };
        tokio::select! {
            biased;
            outage = self.reach.until_lost() => Err(HttpError::new(HttpErrorKind::Unknown, outage)),
            answer = self.send(request) => answer,
            answer = second => answer,
            () = sleep(delay * TIMEOUT_FACTOR) => Err(silent(delay * TIMEOUT_FACTOR)),
        }
    }
}
