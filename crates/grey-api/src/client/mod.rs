//! A client over few connections: HTTP/1.1 on a unix socket, on the loopback interface, or over TLS.

pub(crate) mod address;
pub(crate) mod connect;
mod expired_certificate;
mod failover;
mod request_body;
pub(crate) mod retry;
pub(crate) mod slow_response;
pub(crate) mod task_stream;
mod token;
pub(crate) mod trust;

use std::fs::File;
use std::io::Seek;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::{Method, Request, Response, StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;

use crate::problem::{ErrorCode, Problem};
use address::Address;
use connect::Backlog;
use failover::{Alternatives, Watched};
use request_body::{FileBody, PiecesBody, SendableBody};
use retry::{Attempts, Repeat, Retries, RetryOptions, may_have_effect, with_doubt};
use slow_response::{Observer, SlowResponse, has_recovered, quiet, was_held};
use token::Token;
use trust::Trust;

/// The most bytes of a response that is read as a whole.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// The longest path and query that the HTTP library writes.
const MAX_TARGET_BYTES: usize = 65_534;
/// Timeouts of a connection attempt: to the only node, and to one of several nodes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT_OF_SEVERAL: Duration = Duration::from_secs(3);
/// How long one of several nodes may take to accept a connection before another one is tried as well (RFC 8305, section
/// 5).
const ANOTHER_AFTER: Duration = Duration::from_millis(250);
/// Timeout of an answer, including the longest long poll. The node's own deadline is shorter.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(150);

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node accepts a connection.
    #[error("no cluster answers at {address}: {reason}")]
    Unreachable {
        /// The addresses that the client tried.
        address: String,
        /// The system's reason.
        reason: String,
    },
    /// The connection broke before the answer was complete.
    #[error("the connection to {address} broke: {reason}")]
    Broken {
        /// The node's address.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The cluster refused the request.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// The answer does not come from Grey.
    #[error("{address} sent an answer that is not from Grey: {reason}")]
    Unreadable {
        /// The node's address.
        address: String,
        /// The reason why the client cannot read the answer.
        reason: String,
    },
}

impl ClientError {
    /// The refusal, if the cluster refused the request.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            ClientError::Refused(problem) => Some(problem),
            _ => None,
        }
    }
}

/// A body that is read piece by piece.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    address: String,
    attempt: Option<u32>,
}

impl Body {
    /// The task's attempt that produced the body, if any.
    pub fn attempt(&self) -> Option<u32> {
        self.attempt
    }

    /// The next piece; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while let Some(frame) = self.incoming.frame().await {
            let frame = frame.map_err(|error| ClientError::Broken {
                address: self.address.clone(),
                reason: error.to_string(),
            })?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// A connection, and the address it leads to.
#[derive(Debug)]
struct Open<B> {
    sender: SendRequest<B>,
    /// Its position among the client's addresses.
    number: usize,
}

async fn handshake<B: SendableBody>(to: Alternatives, backlog: Backlog) -> Result<SendRequest<B>, String> {
    let mut stream = connect::connect(&to.connected, to.trust.as_ref(), backlog)
        .await
        .map_err(|error| error.to_string())?;
    if !to.others.is_empty() {
        stream = Box::new(Watched::new(stream, to));
    }
    let opened = hyper::client::conn::http1::handshake(stream).await;
    let (sender, connection) = opened.map_err(|error| error.to_string())?;
    // The connection ends when the sender is dropped. The sender reports its errors.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

/// A client of one cluster. Requests one after another use the same connection, and concurrent ones use several. The
/// client opens a connection on demand, to the node that answered last or else to the next one that accepts.
///
/// The client retries a request within the budget and the deadline of [`RetryOptions`], when the node refused it and
/// named a retry time. It also retries reads, and writes with an idempotency key, after a broken connection or an
/// unknown outcome. Writes with a key slow down when the node reports pressure.
#[derive(Debug)]
pub struct Client {
    address: Address,
    others: Vec<Address>,
    trust: Option<Trust>,
    token: Token,
    /// The position of the address that is tried first; the others follow it in their order.
    current: AtomicUsize,
    /// The position of the address that accepted the last connection.
    asked: AtomicUsize,
    /// Connections without a request, the last one used last.
    idle: Mutex<Vec<Open<Full<Bytes>>>>,
    retries: Retries,
    /// Whether reads wait for an unreachable server.
    outlasts_restarts: AtomicBool,
    observer: Option<Observer>,
}

impl Client {
    /// A client of the node at `address`. Nothing is opened yet.
    pub fn new(address: Address, token: Option<String>) -> Client {
        let retries = Retries::new(Some(RetryOptions::default()));
        Client {
            address,
            others: Vec::new(),
            trust: None,
            token: Token::new(token),
            current: AtomicUsize::new(0),
            asked: AtomicUsize::new(0),
            idle: Mutex::new(Vec::new()),
            retries,
            outlasts_restarts: AtomicBool::new(false),
            observer: None,
        }
    }

    /// Goes to other nodes of the same cluster when one does not answer.
    #[must_use]
    pub fn with_others(mut self, others: Vec<Address>) -> Client {
        self.others = others;
        self
    }

    /// Trusts certificates that lead to these roots. Without roots the client refuses HTTPS addresses.
    #[must_use]
    pub fn with_trust(mut self, trust: Trust) -> Client {
        self.trust = Some(trust);
        self
    }

    /// Asks `source` for another token when the cluster refuses the present one, and repeats the request with it.
    #[must_use]
    pub fn with_token_source(
        mut self,
        source: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Client {
        self.token.source = Some(Box::new(source));
        self
    }

    /// Sets the retry policy; `None` disables retries.
    #[must_use]
    pub fn with_retries(mut self, options: Option<RetryOptions>) -> Client {
        self.retries = Retries::new(options);
        self
    }

    /// Reports slow answers to the observer; `None` disables the reports.
    #[must_use]
    pub fn with_observer(mut self, observer: Option<Observer>) -> Client {
        self.observer = observer;
        self
    }

    /// Lets all further reads wait for an unreachable server, for a long transfer whose server has answered before. A
    /// local cluster does not start again by itself, so its client does not wait.
    pub fn outlast_restarts(&self) {
        self.outlasts_restarts.store(!matches!(self.address, Address::Unix(_)), Ordering::Relaxed);
    }

    fn repeat_of_reads(&self) -> Repeat {
        if self.outlasts_restarts.load(Ordering::Relaxed) { Repeat::Resumed } else { Repeat::Always }
    }

    /// Waits for an answer, and reports a long wait to the observer: from the first attempt on, or only after a
    /// failure.
    async fn observed<T>(&self, path: &str, from_the_first: bool, answer: impl Future<Output = T>) -> T {
        let Some(observer) = &self.observer else { return answer.await };
        self.retries.forget_said();
        let tried_for = self.retries.deadline();
        let delay = |waited| {
            let said = self.retries.said();
            let outage = self.retries.outage();
            let has_recovered =
                self.retries.since_failure().is_some_and(|time| has_recovered(path, outage, time));
            let is_told = (from_the_first || said.is_some()) && !has_recovered;
            // Name the node that failed: `current` may already be the next one.
            let asked = if said.is_some() { &self.asked } else { &self.current };
            let address = self.at(asked.load(Ordering::Relaxed)).to_string();
            is_told.then_some(SlowResponse { address, waited, said, tried_for })
        };
        observer.watch(quiet(path), delay, answer).await
    }

    /// The address of the current node, or of the first one to try.
    pub fn address(&self) -> &Address {
        self.at(self.current.load(Ordering::Relaxed))
    }

    fn at(&self, number: usize) -> &Address {
        number.checked_sub(1).and_then(|other| self.others.get(other)).unwrap_or(&self.address)
    }

    fn count(&self) -> usize {
        self.others.len().saturating_add(1)
    }

    pub(crate) fn broken(&self, reason: impl ToString) -> ClientError {
        ClientError::Broken { address: self.address().to_string(), reason: reason.to_string() }
    }

    /// Opens a connection to the first node that accepts one. If a node is slow, the client tries the next one in
    /// parallel, as RFC 8305 does with the addresses of one host: a dead machine does not refuse connections.
    async fn connect<B: SendableBody>(&self, backlog: Backlog) -> Result<Open<B>, ClientError> {
        let (count, first) = (self.count(), self.current.load(Ordering::Relaxed));
        let within = if count == 1 { CONNECT_TIMEOUT } else { CONNECT_TIMEOUT_OF_SEVERAL };
        let order: Vec<usize> = (first..count).chain(0..first.min(count)).collect();
        let mut waiting = order.into_iter();
        let (mut trying, mut reasons) = (JoinSet::new(), Vec::new());
        loop {
            let next = waiting.next();
            if let Some(number) = next {
                let others = (0..count).filter(|other| *other != number).map(|other| self.at(other).clone());
                let (connected, trust) = (self.at(number).clone(), self.trust.clone());
                let to = Alternatives { connected, others: others.collect(), trust };
                trying.spawn(async move {
                    let opened = tokio::time::timeout(within, handshake(to, backlog)).await;
                    let late = || Err(format!("no answer within {} s", within.as_secs()));
                    (number, opened.unwrap_or_else(|_| late()))
                });
            }
            let ended = match next {
                // Only if there is another address to try next.
                Some(_) if waiting.len() > 0 => tokio::time::timeout(ANOTHER_AFTER, trying.join_next()).await,
                _ => Ok(trying.join_next().await),
            };
            match ended {
                Ok(Some(Ok((number, Ok(sender))))) => {
                    self.current.store(number, Ordering::Relaxed);
                    self.asked.store(number, Ordering::Relaxed);
                    return Ok(Open { sender, number });
                }
                Ok(Some(Ok((number, Err(reason))))) => reasons.push((number, reason)),
                Ok(Some(Err(error))) => reasons.push((first, error.to_string())),
                Ok(None) => break,
                // The node is slow: try the next one in parallel.
                Err(_) => {}
            }
        }
        reasons.sort_unstable();
        let address: Vec<String> = reasons.iter().map(|(number, _)| self.at(*number).to_string()).collect();
        let reason = match reasons.as_slice() {
            [(_, reason)] => reason.clone(),
            several => {
                let told = several.iter().map(|(number, why)| format!("{}: {why}", self.at(*number)));
                told.collect::<Vec<_>>().join("; ")
            }
        };
        Err(ClientError::Unreachable { address: address.join(", "), reason })
    }

    /// Switches to the next node, if there are several.
    async fn leave(&self) {
        if self.others.is_empty() {
            return;
        }
        let left = core::mem::take(&mut *self.idle.lock().await);
        let number = left.last().map_or_else(|| self.current.load(Ordering::Relaxed), |open| open.number);
        let next = number.saturating_add(1) % self.count();
        self.current.store(next, Ordering::Relaxed);
    }

    fn request<B>(
        &self,
        number: usize,
        method: &Method,
        path: &str,
        headers: &[(&str, &str)],
        body: B,
    ) -> Result<Request<B>, ClientError> {
        if path.len() > MAX_TARGET_BYTES {
            let detail = format!("the path and query of the request have {} bytes", path.len());
            let problem = Problem::new(ErrorCode::TooLarge, detail).limit(MAX_TARGET_BYTES as u64);
            return Err(ClientError::Refused(Box::new(
                problem.hint(format!("the limit is {MAX_TARGET_BYTES}; give shorter values")),
            )));
        }
        let host = self.at(number).authority();
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, host);
        if let Some(token) = self.token.current() {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(body).map_err(|error| ClientError::Unreachable {
            address: self.at(number).to_string(),
            reason: format!("the request cannot be written: {error}"),
        })
    }

    /// Sends a request and returns the response's head with its body unread.
    async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        let open = self.idle.lock().await.pop();
        let open = match open {
            Some(mut open) if !open.sender.is_closed() => open.sender.ready().await.is_ok().then_some(open),
            _ => None,
        };
        let reused = open.is_some();
        let mut open = match open {
            Some(open) => open,
            None => self.connect(Backlog::Limited).await?,
        };
        let request = self.request(open.number, &method, path, headers, Full::new(body.clone()))?;
        let response = match open.sender.send_request(request).await {
            Ok(response) => response,
            // An idle connection that the node closed reports it only on the next use. The node has taken nothing of
            // the request then. Repeated reads, and repeated writes with one idempotency key, are harmless.
            Err(error) if reused && (error.is_closed() || error.is_canceled() || method == Method::GET) => {
                self.retries.note_reconnection();
                open = self.connect(Backlog::Limited).await?;
                let again = self.request(open.number, &method, path, headers, Full::new(body))?;
                open.sender.send_request(again).await.map_err(|error| self.broken(error))?
            }
            Err(error) if error.is_parse() => return Err(self.not_http(open.number)),
            Err(error) => return Err(self.broken(error)),
        };
        self.idle.lock().await.push(open);
        Ok(response)
    }

    /// The error for an answer that is not HTTP, such as the alert of a server that expects TLS.
    fn not_http(&self, number: usize) -> ClientError {
        let address = self.at(number);
        let advice = match address {
            Address::Http { .. } => {
                format!("; a server with a certificate has the address https://{}", address.authority())
            }
            Address::Https { .. } | Address::Unix(_) => String::new(),
        };
        ClientError::Unreadable { address: address.to_string(), reason: format!("it is not HTTP{advice}") }
    }

    async fn whole(&self, response: Response<Incoming>) -> Result<(StatusCode, Bytes), ClientError> {
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        Ok((status, body.map_err(|error| self.broken(error))?.to_bytes()))
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> ClientError {
        match serde_json::from_slice::<Problem>(body) {
            Ok(problem) => ClientError::Refused(Box::new(problem)),
            // A proxy answers so while a server restarts, and after its own time limit.
            Err(_) if (502..=504).contains(&status.as_u16()) => ClientError::Broken {
                address: self.address().to_string(),
                reason: format!("a proxy answered with status {status}"),
            },
            Err(_) if status == StatusCode::PAYLOAD_TOO_LARGE => ClientError::Unreadable {
                address: self.address().to_string(),
                reason: "a proxy refuses a request of this size (status 413); its operator can raise the limit, such \
                         as `client_max_body_size` of nginx"
                    .to_owned(),
            },
            Err(_) => ClientError::Unreadable {
                address: self.address().to_string(),
                reason: format!("status {status} without a problem document"),
            },
        }
    }

    fn read<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body).map_err(|error| ClientError::Unreadable {
            address: self.address().to_string(),
            reason: error.to_string(),
        })
    }

    /// Sends a request once. Returns the answer, and the node's pressure level if reported.
    async fn once(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(Bytes, Option<String>), ClientError> {
        let answering = async {
            let response = self.send(method, path, headers, body).await?;
            let level = response.headers().get("grey-pressure").and_then(|value| value.to_str().ok());
            let level = level.map(str::to_owned);
            let (status, body) = self.whole(response).await?;
            if status.is_success() { Ok((body, level)) } else { Err(self.refusal(status, &body)) }
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, answering).await {
            Ok(answer) => answer,
            Err(_) => Err(self.broken(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))),
        }
    }

    /// Sends a request until an answer or a final failure, and reports delays to the observer.
    async fn answered(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        repeat: Repeat,
    ) -> Result<Bytes, ClientError> {
        let answer = self.until_answered(method, path, headers, body, repeat);
        self.observed(path, true, answer).await
    }

    async fn until_answered(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        repeat: Repeat,
    ) -> Result<Bytes, ClientError> {
        let (mut attempts, mut was_unanswered) = (self.retries.begin(), false);
        if method != Method::GET && repeat == Repeat::Always {
            tokio::time::sleep(self.retries.pause()).await;
        }
        loop {
            let begun = Instant::now();
            match self.once(method.clone(), path, headers, body.clone()).await {
                Ok((answer, level)) => {
                    self.retries.succeeded(begun.elapsed(), level.as_deref());
                    return Ok(answer);
                }
                Err(error) => {
                    if was_held(path, begun.elapsed()) {
                        attempts = self.retries.begin();
                    }
                    if !self.wait_to_repeat(&mut attempts, &error, repeat).await {
                        return Err(with_doubt(error, repeat, was_unanswered && method == Method::DELETE));
                    }
                    was_unanswered |= may_have_effect(&error);
                }
            }
        }
    }

    /// Waits before the next attempt of a failed request, and switches to another node if that may help. Returns false
    /// when the failure is final.
    pub(crate) async fn wait_to_repeat(
        &self,
        attempts: &mut Attempts,
        error: &ClientError,
        repeat: Repeat,
    ) -> bool {
        if self.has_new_token_for(error) {
            return !core::mem::replace(&mut attempts.has_renewed_token, true);
        }
        let Some(wait) = self.retries.wait(attempts, error, repeat) else { return false };
        if is_elsewhere_perhaps(error) {
            self.leave().await;
        }
        tokio::time::sleep(wait).await;
        true
    }

    fn has_new_token_for(&self, error: &ClientError) -> bool {
        error.problem().is_some_and(|problem| problem.code == ErrorCode::Unauthorized) && self.token.renew()
    }

    pub(crate) fn retries(&self) -> &Retries {
        &self.retries
    }

    /// Fetches a document as bytes.
    pub async fn get_bytes(&self, path: &str) -> Result<Bytes, ClientError> {
        self.answered(Method::GET, path, &[], Bytes::new(), self.repeat_of_reads()).await
    }

    /// Fetches a document.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.read(&self.get_bytes(path).await?)
    }

    /// Fetches a body that is read piece by piece, on its own connection. If another node may answer after a failure,
    /// the next request goes there.
    pub async fn stream(&self, path: &str) -> Result<Body, ClientError> {
        self.stream_after(path, None).await
    }

    /// Like [`Client::stream`], with retries until the body begins. Later reads outlast a restart of the server.
    pub async fn download(&self, path: &str) -> Result<Body, ClientError> {
        let opened = async {
            let mut attempts = self.retries.begin();
            loop {
                match self.open_stream(path, &[]).await {
                    Err(error)
                        if self.wait_to_repeat(&mut attempts, &error, self.repeat_of_reads()).await => {}
                    Err(error) => return Err(error),
                    Ok(body) => {
                        self.outlast_restarts();
                        return Ok(body);
                    }
                }
            }
        };
        self.observed(path, true, opened).await
    }

    /// Continues a stream of events after the one with this id, as [`Client::stream`] begins one.
    pub async fn stream_after(&self, path: &str, event: Option<&str>) -> Result<Body, ClientError> {
        let headers: Vec<(&str, &str)> = event.map(|id| ("last-event-id", id)).into_iter().collect();
        let mut opened = self.observed(path, true, self.open_stream(path, &headers)).await;
        if opened.as_ref().is_err_and(|error| self.has_new_token_for(error)) {
            opened = self.observed(path, true, self.open_stream(path, &headers)).await;
        }
        if opened.as_ref().is_err_and(is_elsewhere_perhaps) {
            self.leave().await;
        }
        opened
    }

    async fn open_stream(&self, path: &str, headers: &[(&str, &str)]) -> Result<Body, ClientError> {
        let mut open = self.connect(Backlog::Limited).await?;
        let request = self.request(open.number, &Method::GET, path, headers, Full::new(Bytes::new()))?;
        let response = open.sender.send_request(request).await.map_err(|error| self.broken(error))?;
        if !response.status().is_success() {
            let (status, body) = self.whole(response).await?;
            return Err(self.refusal(status, &body));
        }
        Ok(self.body(response))
    }

    fn body(&self, response: Response<Incoming>) -> Body {
        let attempt = response.headers().get("grey-attempt");
        let attempt = attempt.and_then(|value| value.to_str().ok()?.parse().ok());
        Body { attempt, incoming: response.into_body(), address: self.address().to_string() }
    }

    /// Sends a file from its current offset, on its own connection. The endpoint must accept repeated uploads. `sent`
    /// always has the number of bytes that the current attempt has sent.
    pub async fn post_file<T: DeserializeOwned>(
        &self,
        path: &str,
        file: File,
        length_bytes: u64,
        sent: &Arc<AtomicU64>,
    ) -> Result<T, ClientError> {
        // Large files take long to send, so only failures are reported.
        self.observed(path, false, self.until_sent(path, file, length_bytes, sent)).await
    }

    /// Uploads bytes as a blob.
    pub async fn post_blob(&self, bytes: Bytes) -> Result<crate::BlobCreated, ClientError> {
        let headers = [("content-type", "application/octet-stream")];
        self.read(&self.answered(Method::POST, "/v1/blobs", &headers, bytes, Repeat::Always).await?)
    }

    async fn until_sent<T: DeserializeOwned>(
        &self,
        path: &str,
        mut file: File,
        length_bytes: u64,
        sent: &Arc<AtomicU64>,
    ) -> Result<T, ClientError> {
        let offset = file.stream_position().map_err(|error| self.broken(error))?;
        // The duration of the first attempt depends on the file alone. The deadline covers the retries.
        let (file, mut attempts) = (Arc::new(file), None);
        loop {
            sent.store(0, Ordering::Relaxed);
            let body = FileBody { file: file.clone(), offset, left_bytes: length_bytes, sent: sent.clone() };
            let error = match self.post_body(path, body).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let attempts = attempts.get_or_insert_with(|| self.retries.begin());
            if !self.wait_to_repeat(attempts, &error, Repeat::Always).await {
                return Err(error);
            }
        }
    }

    async fn post_body<T: DeserializeOwned>(&self, path: &str, body: FileBody) -> Result<T, ClientError> {
        let mut open = self.connect(Backlog::Limited).await?;
        let request = self.request(
            open.number,
            &Method::POST,
            path,
            &[("content-type", "application/octet-stream")],
            body,
        )?;
        let response = open.sender.send_request(request).await.map_err(|error| self.broken(error))?;
        let (status, body) = self.whole(response).await?;
        if status.is_success() { self.read(&body) } else { Err(self.refusal(status, &body)) }
    }

    /// Sends pieces as they come, on a connection of its own; the answer may begin before the last one is sent.
    pub async fn post_pieces(
        &self,
        path: &str,
        media_type: &str,
        pieces: Receiver<std::io::Result<Bytes>>,
        key: Option<&str>,
    ) -> Result<Body, ClientError> {
        self.post_streaming(path, media_type, PiecesBody(pieces), key).await
    }

    /// Sends a body as it comes, on a connection of its own; the answer may begin before its end.
    pub(crate) async fn post_streaming<B: SendableBody>(
        &self,
        path: &str,
        media_type: &str,
        body: B,
        key: Option<&str>,
    ) -> Result<Body, ClientError> {
        let mut open = self.connect(Backlog::Unlimited).await?;
        let mut headers = vec![("content-type", media_type)];
        headers.extend(key.map(|key| ("idempotency-key", key)));
        let request = self.request(open.number, &Method::POST, path, &headers, body)?;
        let response = open.sender.send_request(request).await.map_err(|error| self.broken(error))?;
        if !response.status().is_success() {
            let (status, body) = self.whole(response).await?;
            return Err(self.refusal(status, &body));
        }
        Ok(self.body(response))
    }

    /// Sends a `DELETE` request. Repeating it is harmless.
    pub async fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.read(&self.answered(Method::DELETE, path, &[], Bytes::new(), Repeat::Always).await?)
    }

    /// Sends a document, under an idempotency key where one is given.
    pub async fn post<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        self.post_bytes(path, "application/json", json(body)?, key).await
    }

    /// Sends a document to an endpoint at which a repetition is harmless, so that it is retried as a read is.
    pub async fn post_repeatable<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        let headers = [("content-type", "application/json")];
        self.read(&self.answered(Method::POST, path, &headers, json(body)?, Repeat::Always).await?)
    }

    /// Sends bytes of a media type, under an idempotency key where one is given.
    pub async fn post_bytes<T: DeserializeOwned>(
        &self,
        path: &str,
        media_type: &str,
        body: Bytes,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        let mut headers = vec![("content-type", media_type)];
        if let Some(key) = key {
            headers.push(("idempotency-key", key));
        }
        let repeat = if key.is_some() { Repeat::Always } else { Repeat::Refused };
        self.read(&self.answered(Method::POST, path, &headers, body, repeat).await?)
    }
}

fn json(body: &impl Serialize) -> Result<Bytes, ClientError> {
    serde_json::to_vec(body).map(Bytes::from).map_err(|error| {
        ClientError::Refused(Box::new(Problem::new(ErrorCode::InvalidRequest, error.to_string())))
    })
}

/// Whether another node may answer the failed request.
fn is_elsewhere_perhaps(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(problem) => {
            matches!(problem.code, ErrorCode::Unavailable | ErrorCode::OutcomeUnknown)
        }
        ClientError::Broken { .. } | ClientError::Unreachable { .. } => true,
        ClientError::Unreadable { .. } => false,
    }
}
