//! The client. It sends calls over the network or within a server, and repeats them as `retry` allows.
//!
//! Generic methods only decode. The code that sends returns boxed futures, because the body of an `async fn` is compiled
//! again in every crate that awaits it.

pub(crate) mod address;
pub(crate) mod body;
mod by_path;
pub(crate) mod connect;
mod early_answer;
mod expired_certificate;
mod failover;
pub(crate) mod in_process;
mod network;
pub(crate) mod relay;
mod request_body;
pub(crate) mod retry;
pub(crate) mod slow_response;
mod task_start;
pub(crate) mod task_stream;
pub(crate) mod token;
pub(crate) mod trust;

use std::fs::File;
use std::io::Seek;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use address::Address;
use body::{Body, HttpBody, boxed};
use bytes::Bytes;
use connect::{Backlog, TlsFault};
use http_body_util::{BodyExt, Full, Limited};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Response, StatusCode, header};
use in_process::{InProcess, InProcessApi};
use network::{Network, Repair};
use parking_lot::Mutex;
use request_body::{FileBody, PiecesBody};
use retry::{Attempts, Retries, RetryOptions, with_doubt};
use slow_response::{Observer, SlowResponse, has_recovered, quiet, was_held};
use token::Token;
use tokio::sync::mpsc::Receiver;
use trust::Trust;

use crate::call::{Call, Decoder, OCTETS, Repeat, Request};
use crate::problem::{ErrorCode, Problem};

/// The most bytes of a response that is read as a whole, unless [`Client::with_response_limit`] sets another limit.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// The longest path and query that the HTTP library writes.
const MAX_TARGET_BYTES: usize = 65_534;
/// Timeout of an answer, including the longest long poll. The node's own deadline is shorter.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(150);

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type Sending<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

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
        /// The fault of the first handshake that has one.
        tls: Option<TlsFault>,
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
        /// The HTTP status of a refusal without a problem document, such as 413 from a proxy.
        status: Option<u16>,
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

    /// The failure as a refusal, for an adapter that passes it on.
    pub fn into_problem(self) -> Problem {
        let code = match self {
            ClientError::Refused(problem) => return *problem,
            ClientError::Unreachable { .. } | ClientError::Broken { .. } => ErrorCode::Unavailable,
            ClientError::Unreadable { .. } => ErrorCode::Internal,
        };
        Problem::new(code, self.to_string())
    }
}

/// The future response to a call.
#[must_use = "a call is only sent when it is awaited"]
pub struct Answer<'c, T> {
    client: &'c Client,
    body: Sending<'c, Bytes>,
    decoder: Decoder<T>,
}

impl<T> Future for Answer<'_, T> {
    type Output = Result<T, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let body = ready!(self.body.as_mut().poll(context))?;
        Poll::Ready((self.decoder)(body).map_err(|error| self.client.unreadable(&error.to_string())))
    }
}

#[derive(Debug)]
enum Transport {
    Network(Network),
    InProcess(InProcess),
}

/// A client of one cluster. Requests one after another use the same connection, and concurrent ones use several. The
/// client opens a connection on demand, to the node that answered last or else to the next one that accepts.
///
/// The client retries a request within the budget and the deadline of [`RetryOptions`], when the node refused it and
/// named a retry time. It also retries reads, and writes that are idempotent or have a key, after a broken connection
/// or an unknown outcome. Such writes slow down when the node reports pressure.
#[derive(Debug)]
pub struct Client {
    transport: Transport,
    token: Token,
    /// The value of [`token::TENANT_HEADER`].
    tenant: Mutex<Option<String>>,
    retries: Retries,
    /// Whether reads wait for an unreachable server.
    outlasts_restarts: AtomicBool,
    observer: Option<Observer>,
    max_response_bytes: usize,
}

impl Client {
    /// A client of the node at `address`. Nothing is opened yet.
    pub fn new(address: Address, token: Option<String>) -> Client {
        Client::over(Transport::Network(Network::new(address)), token)
    }

    /// A client of the server in this process, for an adapter. Each request gets `headers`, and the facts that `api`
    /// keeps of the `connection` of the adapter's own client.
    pub fn in_process(
        api: &InProcessApi,
        token: Option<String>,
        headers: HeaderMap,
        connection: &Extensions,
    ) -> Client {
        Client::over(Transport::InProcess(InProcess::new(api, headers, connection)), token)
    }

    fn over(transport: Transport, token: Option<String>) -> Client {
        Client {
            transport,
            token: Token::new(token),
            tenant: Mutex::default(),
            retries: Retries::new(Some(RetryOptions::default())),
            outlasts_restarts: AtomicBool::new(false),
            observer: None,
            max_response_bytes: MAX_RESPONSE_BYTES,
        }
    }

    /// Goes to other nodes of the same cluster when one does not answer.
    #[must_use]
    pub fn with_others(mut self, others: Vec<Address>) -> Client {
        if let Transport::Network(network) = &mut self.transport {
            network.others = others;
        }
        self
    }

    /// Trusts certificates that lead to these roots. Without roots the client refuses HTTPS addresses.
    #[must_use]
    pub fn with_trust(mut self, trust: Trust) -> Client {
        if let Transport::Network(network) = &mut self.transport {
            network.trust = Some(trust);
        }
        self
    }

    /// Chooses the tenant of later requests that name none, such as uploads. It has an effect only for a member of
    /// several tenants. `None` keeps the present choice.
    pub fn act_for(&self, tenant: Option<&str>) {
        if let Some(tenant) = tenant {
            *self.tenant.lock() = Some(crate::form::percent_encoded(tenant));
        }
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

    /// Calls `repair` when no node accepts a connection, and tries again if it returns true. It may block. Its error
    /// becomes the reason of the failure.
    #[must_use]
    pub fn with_repair(
        mut self,
        repair: impl Fn() -> Result<bool, String> + Send + Sync + 'static,
    ) -> Client {
        if let Transport::Network(network) = &mut self.transport {
            network.repair = Some(Repair(Arc::new(repair)));
        }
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

    /// Sets the most bytes of a response that is read as a whole.
    #[must_use]
    pub fn with_response_limit(mut self, max_bytes: usize) -> Client {
        self.max_response_bytes = max_bytes;
        self
    }

    /// Lets all further reads wait for an unreachable server, for a long transfer whose server has answered before. A
    /// local cluster does not start again by itself, so its client does not wait.
    pub fn outlast_restarts(&self) {
        self.outlasts_restarts.store(!matches!(self.address(), Address::Unix(_)), Ordering::Relaxed);
    }

    /// The address of the current node, or of the first one to try. Within a server, a socket without a path.
    pub fn address(&self) -> &Address {
        static IN_PROCESS: Address = Address::Unix(PathBuf::new());
        match &self.transport {
            Transport::Network(network) => network.address(),
            Transport::InProcess(_) => &IN_PROCESS,
        }
    }

    /// Sends a call, and reads its whole response.
    pub fn call<T, Q>(&self, call: Call<T, Q>) -> Answer<'_, T> {
        Answer { client: self, body: self.answered(call.request), decoder: call.decoder }
    }

    /// Opens a response that is read piece by piece, on its own connection, with retries until it begins. Later reads
    /// outlast a restart of the server.
    pub fn open<Q>(&self, call: Call<Bytes, Q>) -> Sending<'_, Body> {
        self.opened(call.request)
    }

    /// Like [`Client::open`] without retries, for a caller that resumes the stream itself. If another node may answer
    /// after a failure, the next request goes there.
    pub fn follow<Q>(&self, call: Call<Bytes, Q>) -> Sending<'_, Body> {
        self.followed(call.request)
    }

    /// Sends a file from its current offset, on its own connection. `sent` always has the number of bytes that the
    /// current attempt has sent.
    pub fn send_file<T, Q>(
        &self,
        call: Call<T, Q>,
        file: File,
        length_bytes: u64,
        sent: &Arc<AtomicU64>,
    ) -> Answer<'_, T> {
        let body = self.file_sent(call.request, file, length_bytes, sent.clone());
        Answer { client: self, body, decoder: call.decoder }
    }

    /// Sends a body as it comes. It cannot be read again, so there are no retries.
    pub fn send_body<T, Q, B>(&self, call: Call<T, Q>, body: B) -> Answer<'_, T>
    where
        B: hyper::body::Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        let request = call.request.with_body(OCTETS, Bytes::new());
        Answer { client: self, body: self.uploaded(request, boxed(body)), decoder: call.decoder }
    }

    /// Sends pieces as they come, without retries. The response may begin before the last one is sent.
    pub fn exchange(&self, call: Call<Bytes>, pieces: Receiver<std::io::Result<Bytes>>) -> Sending<'_, Body> {
        self.exchanged(call.request.with_body(OCTETS, Bytes::new()), boxed(PiecesBody(pieces)))
    }

    /// The node, for errors.
    fn name(&self) -> String {
        match &self.transport {
            Transport::Network(network) => network.address().to_string(),
            Transport::InProcess(_) => "the API of this server".to_owned(),
        }
    }

    fn broken(&self, reason: impl ToString) -> ClientError {
        ClientError::Broken { address: self.name(), reason: reason.to_string() }
    }

    fn unreadable(&self, reason: &str) -> ClientError {
        ClientError::Unreadable { address: self.name(), reason: reason.to_owned(), status: None }
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> ClientError {
        match serde_json::from_slice::<Problem>(body) {
            Ok(problem) => ClientError::Refused(Box::new(problem)),
            // A proxy answers so while a server restarts, and after its own time limit.
            Err(_) if (502..=504).contains(&status.as_u16()) => ClientError::Broken {
                address: self.name(),
                reason: format!("a proxy answered with status {status}"),
            },
            Err(_) if status == StatusCode::PAYLOAD_TOO_LARGE => ClientError::Unreadable {
                address: self.name(),
                reason: "a proxy refuses a request of this size (status 413); its operator can raise the limit, such \
                         as `client_max_body_size` of nginx"
                    .to_owned(),
                status: Some(status.as_u16()),
            },
            Err(_) => ClientError::Unreadable {
                address: self.name(),
                reason: format!("status {status} without a problem document"),
                status: Some(status.as_u16()),
            },
        }
    }

    fn head(&self, request: &Request) -> Result<hyper::Request<()>, ClientError> {
        let refused = |problem| ClientError::Refused(Box::new(problem));
        if request.target.len() > MAX_TARGET_BYTES {
            let detail = format!("the path and query of the request have {} bytes", request.target.len());
            let problem = Problem::new(ErrorCode::TooLarge, detail).limit(MAX_TARGET_BYTES as u64);
            return Err(refused(
                problem.hint(format!("the limit is {MAX_TARGET_BYTES}; give shorter values")),
            ));
        }
        let mut head = hyper::Request::builder().method(&request.method).uri(&request.target);
        if let Some(token) = self.token.current() {
            head = head.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(tenant) = &*self.tenant.lock() {
            head = head.header(token::TENANT_HEADER, tenant.as_bytes());
        }
        // As bytes, so that the server can say what is wrong with a value beyond ASCII.
        for (name, value) in &request.headers {
            head = head.header(name.as_ref(), value.as_bytes());
        }
        head.body(()).map_err(|error| {
            refused(Problem::new(
                ErrorCode::InvalidRequest,
                format!("the request cannot be written: {error}"),
            ))
        })
    }

    async fn whole(&self, response: Response<HttpBody>) -> Result<Bytes, ClientError> {
        let body = Limited::new(response.into_body(), self.max_response_bytes).collect().await;
        Ok(body.map_err(|error| self.broken(error))?.to_bytes())
    }

    /// A response that reports success, with its body unread.
    async fn accepted(&self, response: Response<HttpBody>) -> Result<Response<HttpBody>, ClientError> {
        let status = response.status();
        if status.is_success() {
            Ok(response)
        } else {
            Err(self.refusal(status, &self.whole(response).await?))
        }
    }

    /// Sends a request once. Returns the answer, and the node's pressure level if the client has to slow down for it.
    async fn once(&self, request: &Request) -> Result<(Bytes, Option<String>), ClientError> {
        let answering = async {
            let (head, body) = (self.head(request)?, request.body.clone());
            let (response, level) = match &self.transport {
                Transport::Network(network) => {
                    let response = network.send(head, body, &self.retries).await?;
                    let level = response.headers().get("grey-pressure").and_then(|value| value.to_str().ok());
                    let level = level.map(str::to_owned);
                    (response, level)
                }
                // The clients of an adapter choose their own rate, and have deadlines that a pause would miss.
                Transport::InProcess(api) => (api.send(head.map(|()| boxed(Full::new(body)))).await, None),
            };
            Ok((self.whole(self.accepted(response).await?).await?, level))
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, answering).await {
            Ok(answer) => answer,
            Err(_) => Err(self.broken(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))),
        }
    }

    /// Sends a request once, on a connection of its own and without a time limit.
    async fn once_alone(
        &self,
        request: &Request,
        body: HttpBody,
        backlog: Backlog,
    ) -> Result<Response<HttpBody>, ClientError> {
        let head = self.head(request)?;
        let response = match &self.transport {
            Transport::Network(network) => network.send_alone(head, body, backlog).await?,
            Transport::InProcess(api) => api.send(head.map(|()| body)).await,
        };
        self.accepted(response).await
    }

    fn repeat_of(&self, request: &Request) -> Repeat {
        let is_resumed = request.method == Method::GET && self.outlasts_restarts.load(Ordering::Relaxed);
        if is_resumed { Repeat::Resumed } else { request.repeat }
    }

    /// Sends a request until an answer or a final failure, and reports delays to the observer.
    fn answered(&self, request: Request) -> Sending<'_, Bytes> {
        Box::pin(async move { self.observed(&request.target, true, self.until_answered(&request)).await })
    }

    async fn until_answered(&self, request: &Request) -> Result<Bytes, ClientError> {
        let (mut attempts, mut was_unanswered) = (self.retries.begin(), false);
        let (repeat, pause) = (self.repeat_of(request), self.retries.pause());
        // Even a sleep of no time waits for the timer's next tick.
        if request.method != Method::GET && repeat == Repeat::Always && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        loop {
            let begun = Instant::now();
            match self.once(request).await {
                Ok((answer, level)) => {
                    self.retries.succeeded(begun.elapsed(), level.as_deref());
                    return Ok(answer);
                }
                Err(error) => {
                    if was_held(&request.target, begun.elapsed()) {
                        attempts = self.retries.begin();
                    }
                    if !self.wait_to_repeat(&mut attempts, &error, repeat).await {
                        let is_repeated_removal = was_unanswered && request.method == Method::DELETE;
                        return Err(with_doubt(error, repeat, is_repeated_removal));
                    }
                    was_unanswered |= error.may_have_effect();
                }
            }
        }
    }

    fn opened(&self, request: Request) -> Sending<'_, Body> {
        Box::pin(async move { self.observed(&request.target, true, self.until_open(&request)).await })
    }

    async fn until_open(&self, request: &Request) -> Result<Body, ClientError> {
        let mut attempts = self.retries.begin();
        loop {
            match self.open_once(request).await {
                Err(error) if self.wait_to_repeat(&mut attempts, &error, self.repeat_of(request)).await => {}
                opened => return opened.inspect(|_| self.outlast_restarts()),
            }
        }
    }

    fn followed(&self, request: Request) -> Sending<'_, Body> {
        Box::pin(async move {
            let open = || self.observed(&request.target, true, self.open_once(&request));
            let mut opened = open().await;
            if opened.as_ref().is_err_and(|error| self.has_new_token_for(error)) {
                opened = open().await;
            }
            if opened.as_ref().is_err_and(is_elsewhere_perhaps) {
                self.leave().await;
            }
            opened
        })
    }

    async fn open_once(&self, request: &Request) -> Result<Body, ClientError> {
        let response = self.once_alone(request, boxed(Full::new(request.body.clone())), Backlog::Limited);
        Ok(Body::of(response.await?, self.name()))
    }

    fn exchanged(&self, request: Request, body: HttpBody) -> Sending<'_, Body> {
        Box::pin(async move {
            Ok(Body::of(self.once_alone(&request, body, Backlog::Unlimited).await?, self.name()))
        })
    }

    fn uploaded(&self, request: Request, body: HttpBody) -> Sending<'_, Bytes> {
        Box::pin(async move { self.whole(self.once_alone(&request, body, Backlog::Limited).await?).await })
    }

    fn file_sent(
        &self,
        request: Request,
        file: File,
        length_bytes: u64,
        sent: Arc<AtomicU64>,
    ) -> Sending<'_, Bytes> {
        Box::pin(async move {
            let request = request.with_body(OCTETS, Bytes::new());
            // Large files take long to send, so only failures are reported.
            self.observed(&request.target, false, self.until_sent(&request, file, length_bytes, &sent)).await
        })
    }

    async fn until_sent(
        &self,
        request: &Request,
        mut file: File,
        length_bytes: u64,
        sent: &Arc<AtomicU64>,
    ) -> Result<Bytes, ClientError> {
        let offset = file.stream_position().map_err(|error| self.broken(error))?;
        // The duration of the first attempt depends on the file alone. The deadline covers the retries.
        let (file, mut attempts) = (Arc::new(file), None);
        loop {
            sent.store(0, Ordering::Relaxed);
            let body = FileBody { file: file.clone(), offset, left_bytes: length_bytes, sent: sent.clone() };
            let error = match self.uploaded(request.clone(), boxed(body)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let attempts = attempts.get_or_insert_with(|| self.retries.begin());
            if !self.wait_to_repeat(attempts, &error, request.repeat).await {
                return Err(error);
            }
        }
    }

    /// Waits before the next attempt of a failed request, and switches to another node if that may help. Returns false
    /// when the failure is final.
    async fn wait_to_repeat(&self, attempts: &mut Attempts, error: &ClientError, repeat: Repeat) -> bool {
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

    async fn leave(&self) {
        if let Transport::Network(network) = &self.transport {
            network.leave().await;
        }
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
            // Name the node that failed: the current one may already be the next.
            let address = match &self.transport {
                Transport::Network(network) if said.is_some() => network.asked().to_string(),
                _ => self.name(),
            };
            is_told.then_some(SlowResponse { address, waited, said, tried_for })
        };
        observer.watch(quiet(path), delay, answer).await
    }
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
