//! Middleware that checks every request before its handler runs.

mod before_raise;
pub(crate) mod drain_body;
mod former_leader;
pub(crate) mod forward;
pub(crate) mod leader_wait;
mod request_id;
pub(crate) mod shared_check;
mod tenant_choice;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::HttpBody;
use axum::extract::{MatchedPath, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use forward::{CLIENT, Forwarder};
use grey_api::{Endpoint, ErrorCode, MAX_REQUEST_BYTES, Problem, Reason, Right, Subject};
use grey_core::{Requester, audit_text};
use grey_io::suggest::closest_match;
use grey_node::clock::wall_ms;
use grey_node::traces::RequestSpan;
use grey_server::audit::on_behalf_of;
use grey_server::auth::task_token::TaskClaim;
use grey_server::auth::{Entrance, Principal, Scope};
use grey_server::control_client::reading_own_change;
use grey_server::node::Node;
use grey_server::node_rpc::Connection;
use grey_server::{auth, views};
use request_id::{REQUEST_ID, request_id};
use shared_check::SharedCheck;
use tracing::Instrument;

use super::body_timeout::{MIN_UPLOAD_RATE, counted, until_received};
use super::jobs::task_stream;
use super::metered::{self, Reading};
use super::open_stream::{Session, principal_of_task};
use super::reply::{PROBLEM_MEDIA_TYPE, Refusal, with_level};
use super::tasks::{ended, logs};
use super::tenants::simulation;
use super::{blobs, query};

/// Size limit for error responses of the framework, which are one sentence long.
const MAX_REFUSAL_BYTES: usize = 4_096;
/// Length at which errors cut off an unknown parameter, in characters.
const MAX_SHOWN_CHARS: usize = 64;

/// Time limit for requests without `wait_ms`.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of the middleware for one listener.
pub(crate) struct MiddlewareState {
    pub(crate) entrance: Entrance,
    pub(crate) node: Arc<Node>,
    /// Forwards requests to the leader; `None` in a local cluster.
    pub(crate) forwarder: Option<Forwarder>,
    pub(crate) leader_wait: Option<leader_wait::LeaderWait>,
    /// Confirms that a token is unknown. Anybody can send such tokens, so they must not cost a read of the cluster each.
    pub(crate) confirmed: SharedCheck,
}

impl MiddlewareState {
    /// Authenticates a request. Only the token of a task costs a read of the state.
    async fn authenticate(&self, headers: &HeaderMap) -> Result<Principal, Problem> {
        let membership = self.node.live.membership();
        match TaskClaim::of(headers, &membership, self.node.live.is_local) {
            Some(claim) => {
                principal_of_task(&self.node.live.control, &self.node.live.membership, claim).await
            }
            None => auth::principal(&self.entrance, headers, &membership, wall_ms()),
        }
    }

    /// The sender of a call of an adapter, as far as this server knows its token.
    #[cfg(feature = "remote-execution")]
    pub(super) fn sender(&self, headers: &HeaderMap) -> Principal {
        auth::principal(&self.entrance, headers, &self.node.live.membership(), wall_ms())
            .unwrap_or(Principal::Nobody)
    }
}

/// Charges the calls of an adapter to the memory of their senders.
#[cfg(feature = "remote-execution")]
pub(super) async fn meter_adapter(
    State(state): State<Arc<MiddlewareState>>,
    request: Request,
    next: Next,
) -> Response {
    let sender = state.sender(request.headers());
    metered::for_adapter(&sender, request, next).await
}

/// Gives every request an id and its spans, and counts the responses.
pub(crate) async fn guard(
    State(state): State<Arc<MiddlewareState>>,
    mut request: Request,
    next: Next,
) -> Response {
    let (method, begun) = (request.method().clone(), Instant::now());
    let id = request_id(request.headers(), state.node.live.server, wall_ms());
    let span = {
        let (id, path) = (id.to_str().unwrap_or_default(), request.uri().path());
        tracing::info_span!("request", id, %method, path, trace = tracing::field::Empty)
    };
    // Long polls and streams last as long as the client wants.
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let is_timed = !query.contains("wait_ms=") && deadline(path, query).is_some();
    let allowed =
        request.extensions().get::<MatchedPath>().map(|route| auth::allowed_methods(route.as_str()));
    let traced = trace(&state, &id, &mut request);
    if let Some(trace) = traced.as_ref().and_then(RequestSpan::trace) {
        span.record("trace", trace);
    }
    // The leader uses the same id when the request is forwarded.
    request.headers_mut().insert(REQUEST_ID, id.clone());
    if request.version() == Version::HTTP_10 {
        request.headers_mut().insert(logs::UNFRAMED, HeaderValue::from_static("1"));
    }
    let may_close = state.forwarder.is_some() && request.version() == Version::HTTP_11;
    let mut response = handle_request(&state, request, next).instrument(span.clone()).await;
    if response.body().size_hint().exact().is_none() {
        // Otherwise nginx holds streams back until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response.headers_mut().insert(REQUEST_ID, id);
    if response.status() == StatusCode::METHOD_NOT_ALLOWED
        && let Some(allowed) = allowed.and_then(|allowed| HeaderValue::from_str(&allowed).ok())
    {
        response.headers_mut().insert(header::ALLOW, allowed);
    }
    let (status, took) = (response.status().as_u16(), begun.elapsed());
    span.in_scope(|| tracing::debug!(status, took_us = took.as_micros() as u64, "answered"));
    let meters = &state.node.monitoring.meters;
    meters.answered(&method, response.status());
    if is_timed {
        meters.answered_within(took);
    }
    let refused = response.extensions().get::<ErrorCode>().copied();
    // Only refusals by this server carry a code. Another server counts its own.
    if let Some(code) = refused {
        meters.refused(code);
    }
    if may_close && refused == Some(ErrorCode::Unavailable) {
        // This server may be cut off. Behind a load balancer, only a new connection takes the retry to another one.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(traced) = traced {
        traced.answered(response.status(), refused.map(ErrorCode::name));
    }
    response
}

/// Starts the request's trace span if the node exports spans.
fn trace(state: &MiddlewareState, id: &HeaderValue, request: &mut Request) -> Option<RequestSpan> {
    let traces = state.node.monitoring.traces.as_ref()?;
    let scheme = if matches!(state.entrance, Entrance::Cluster) { "https" } else { "http" };
    let route = request.extensions().get::<MatchedPath>().cloned();
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let (id, route) = (id.to_str().unwrap_or_default(), route.as_ref().map(MatchedPath::as_str));
    traces.request((&method, scheme, &path), route, id, request.headers_mut())
}

/// Refuses a request or answers it within its deadline, counts it as activity, and adds the level of
/// admission control to the response.
async fn handle_request(state: &MiddlewareState, request: Request, next: Next) -> Response {
    if let Err(problem) = check_origin(&state.entrance, request.headers(), request.uri()) {
        return Refusal(problem).into_response();
    }
    let _open = state.node.monitoring.activity.enter();
    let is_read = is_read(&request);
    let deadline = deadline(request.uri().path(), request.uri().query().unwrap_or_default());
    let (request, received) = counted(request);
    let answering = async {
        if let Some(wait) = &state.leader_wait
            && leader_route(state, &request).is_some()
        {
            wait.pass().await;
        }
        match leader_route(state, &request) {
            // Only the leader's state is certain to be current, so the leader authorizes the request.
            Some(forwarder) => {
                let sender = state.authenticate(request.headers()).await.unwrap_or(Principal::Nobody);
                let forward = |request| Box::pin(forwarder.forward(&state.node.live, request));
                metered::answer(&sender, (Reading::Forwarded, is_read), request, forward)
                    .await
                    .into_response()
            }
            None => answer_here(state, request, next).await,
        }
    };
    let response = match deadline {
        None => answering.await,
        Some(deadline) => {
            let missed = async {
                // No handler changes anything before it has the whole body.
                match until_received(received, MIN_UPLOAD_RATE).await {
                    Some(too_slow) => too_slow,
                    None => {
                        tokio::time::sleep(deadline).await;
                        late(deadline, is_read)
                    }
                }
            };
            tokio::select! {
                response = answering => response,
                problem = missed => Refusal(problem).into_response(),
            }
        }
    };
    with_level(with_particulars(response).await, state.node.admission.pressure.level())
}

/// Whether a request changes nothing. Some questions are too long for a URL, and use `POST`.
pub(super) fn is_read(request: &Request) -> bool {
    request.method().is_safe()
        || [
            simulation::PATH,
            ended::PATH,
            crate::jobs::runs::PATH,
            blobs::MISSING_PATH,
            crate::tasks::cache::LOOKUP_PATH,
            crate::jobs::cache::DRY_RUN_PATH,
        ]
        .contains(&request.uri().path())
}

/// The forwarder, if the leader has to answer the request instead of this server.
fn leader_route<'a>(state: &'a MiddlewareState, request: &Request) -> Option<&'a Forwarder> {
    let forwarder = state.forwarder.as_ref()?;
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let is_about_this_one = path.starts_with("/health/") || (path == "/v1/cluster" && query == "stale=true");
    (!is_about_this_one && !state.node.live.leads()).then_some(forwarder)
}

/// The facts about a request that its audit record names.
struct RequestFacts {
    method: Method,
    path: String,
    origin: String,
    id: HeaderValue,
}

impl RequestFacts {
    fn of(request: &Request) -> RequestFacts {
        let remote = request.extensions().get::<Connection>().map(|connection| connection.remote.ip());
        // A client can write this header itself, so the address of the connection stays in the text.
        let client = request.headers().get(CLIENT).and_then(|client| client.to_str().ok());
        let origin = match (client, remote) {
            (Some(client), Some(remote)) => format!("{client} via {remote}"),
            (None, Some(remote)) => remote.to_string(),
            (_, None) => "localhost".to_owned(),
        };
        let id = request.headers().get(REQUEST_ID).cloned();
        RequestFacts {
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            // Each text of a group of refusals stays in memory until its record is committed.
            origin: audit_text(&origin).to_owned(),
            id: id.unwrap_or(HeaderValue::from_static("")),
        }
    }

    fn action(&self) -> String {
        audit_text(&format!("{} {}", self.method, self.path)).to_owned()
    }

    fn requester(&self, principal: &Principal) -> Requester {
        Requester {
            name: principal.name().to_owned(),
            role: if *principal == Principal::Nobody { "" } else { principal.role_name() }.to_owned(),
            tenant: principal.tenant(),
            origin: self.origin.clone(),
            request: self.id.to_str().unwrap_or_default().to_owned(),
            wall_ms: wall_ms(),
        }
    }
}

/// Authorizes a request and runs its handler.
async fn answer_here(state: &MiddlewareState, mut request: Request, next: Next) -> Response {
    let (facts, refusals) = (RequestFacts::of(&request), &state.node.monitoring.refusals);
    let sender = state.authenticate(request.headers()).await;
    let (mut principal, mut admitted) = admit(state, sender, &request);
    if let Err(problem) = &admitted
        && problem.code == ErrorCode::Unauthorized
        && request.headers().contains_key(header::AUTHORIZATION)
    {
        (principal, admitted) = match state.confirmed.run(applied_all(state)).await {
            Ok(()) => {
                let sender = state.authenticate(request.headers()).await;
                admit(state, sender, &request)
            }
            Err(problem) => (Principal::Nobody, Err(problem)),
        };
    }
    let admitted = match admitted {
        Ok(endpoint) => {
            let owns = must_own(&state.node, &mut principal, endpoint, &facts).await;
            owns.and_then(|()| before_raise::allow(&state.node, endpoint, &facts.method)).map(|()| endpoint)
        }
        Err(problem) => Err(problem),
    };
    match admitted {
        Ok(endpoint) => {
            let is_told = is_told(endpoint, request.method());
            request.extensions_mut().insert(principal.clone());
            let response = if is_told {
                let mut told = AuditEntry { by: principal.clone(), status: None };
                let response = on_behalf_of(
                    facts.requester(&principal),
                    reading_own_change(run(&principal, request, next)),
                )
                .await;
                told.status = Some(response.status().as_u16());
                response
            } else if request.uri().query().is_some_and(|query| query.contains("wait_ms=")) {
                let session = Session::of_wait(&state.node.live, principal.clone());
                tokio::select! {
                    response = run(&principal, request, next) => response,
                    problem = session.over() => Refusal(problem).into_response(),
                }
            } else if request.method().is_safe() {
                run(&principal, request, next).await
            } else {
                // Any change may leave an audit record, also one that the log does not tell.
                on_behalf_of(facts.requester(&principal), reading_own_change(run(&principal, request, next)))
                    .await
            };
            if let Some(code) = response.extensions().get::<ErrorCode>() {
                refusals.count(facts.requester(&principal), &facts.action(), *code);
            }
            response
        }
        Err(problem) => {
            refusals.count(facts.requester(&principal), &facts.action(), problem.code);
            Refusal(problem).into_response()
        }
    }
}

/// Runs a handler with the memory of the request's sender.
async fn run(principal: &Principal, request: Request, next: Next) -> Response {
    // A server that refused its health checks would be restarted.
    if request.uri().path().starts_with("/health/") {
        return next.run(request).await;
    }
    let reading = match request.uri().path() {
        // One buffer of 4 MiB fills while another one is written.
        blobs::PATH => Reading::Streamed(8 << 20),
        task_stream::PATH => Reading::Streamed(4 * task_stream::BATCH_BYTES),
        path if path.starts_with("/v1/tasks/") && path.ends_with("/exec") => {
            Reading::Streamed(grey_api::EXEC_FRAME_BYTES)
        }
        _ => Reading::Whole,
    };
    let kind = (reading, is_read(&request));
    metered::answer(principal, kind, request, |request| next.run(request)).await.into_response()
}

/// Waits until this server has applied every entry. A leader that has just started may not know a valid token yet.
async fn applied_all(state: &MiddlewareState) -> Result<(), Problem> {
    state.node.live.control.read_linearizable(|_| ()).await?;
    // The founding entries create the first node and the first token together.
    let is_founded = state.node.live.is_local || state.node.live.membership().nodes().next().is_some();
    if is_founded {
        return Ok(());
    }
    Err(Problem::new(ErrorCode::Unavailable, "the cluster is being founded").retry_after_ms(200))
}

/// Logs the sender of a change of the cluster. It logs on drop, because a proposed change takes effect even
/// if the client has disconnected.
struct AuditEntry {
    by: Principal,
    /// The status of the response. `None` if the client disconnected before.
    status: Option<u16>,
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let (by, role) = (self.by.name(), self.by.role_name());
        match self.status {
            Some(status) => tracing::info!(by, role, status, "cluster change requested"),
            None => {
                tracing::info!(by, role, "cluster change requested; the client did not wait for the response")
            }
        }
    }
}

/// Whether the logs name the sender of a request. They do for changes of nodes, tenants and tokens and for a shutdown,
/// for programs inside of tasks, and for the deletion of a job's content, and do not for other changes of jobs and tasks.
fn is_told(endpoint: &Endpoint, method: &Method) -> bool {
    let changes = matches!(
        endpoint.needs,
        Right::ChangeNodes | Right::ChangeTenants | Right::ChangeTokens | Right::EndProcess
    );
    let of_jobs = endpoint.path.ends_with("/exec") || endpoint.path.ends_with("/content");
    // An autoscaler reports all the time, and changes nothing by that.
    let is_report = endpoint.path.ends_with("/demand");
    (changes || of_jobs) && !method.is_safe() && !is_report
}

/// Authorizes a request, regardless of the job or task that it names.
fn admit(
    state: &MiddlewareState,
    principal: Result<Principal, Problem>,
    request: &Request,
) -> (Principal, Result<&'static Endpoint, Problem>) {
    let entrance = &state.entrance;
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let endpoint = auth::endpoint(request.method(), path);
    let principal = match principal {
        Ok(principal) => principal,
        // Health checks are answered even if the token is invalid.
        Err(_) if endpoint.as_ref().is_ok_and(|endpoint| endpoint.needs == Right::None) => Principal::Nobody,
        Err(problem) => return (Principal::Nobody, Err(problem)),
    };
    let principal = match tenant_choice::of(&state.node.live, &principal, request) {
        Ok(tenant) => principal.acting_for(tenant),
        Err(problem) => return (principal, Err(problem)),
    };
    let allowed = match endpoint {
        Ok(endpoint) => auth::allow(entrance, &principal, endpoint)
            .and_then(|()| known_parameters(request, endpoint))
            .map(|()| endpoint),
        // A sender without a token does not learn which endpoints exist.
        Err(_) if principal == Principal::Nobody => {
            Err(auth::unauthorized(entrance, "the request has no token"))
        }
        Err(problem) => Err(problem),
    };
    (principal, allowed)
}

/// Refuses access to another tenant's job or task as if it did not exist. A member of its tenant acts for that one.
async fn must_own(
    node: &Node,
    principal: &mut Principal,
    endpoint: &Endpoint,
    facts: &RequestFacts,
) -> Result<(), Problem> {
    let subject = endpoint.subject();
    if subject == Subject::Nothing || principal.scope() == Scope::All {
        return Ok(());
    }
    let shown = facts.path.split('/').nth(3).unwrap_or_default();
    let owner = match subject {
        Subject::Job => views::tenant_of_job(&node.stored, grey_request::value("id", shown)?).await?,
        Subject::Task => views::tenant_of_task(&node.stored, grey_request::value("id", shown)?).await?,
        Subject::Nothing => None,
    };
    *principal = core::mem::replace(principal, Principal::Nobody).acting_for(owner);
    match owner {
        Some(tenant) if principal.scope().has(tenant) => {
            grey_server::submission::ownership::may_change(node, principal, endpoint, shown).await
        }
        Some(_) => {
            // The client learns nothing about the other tenant, but the audit log does.
            let requester = facts.requester(principal);
            node.monitoring.refusals.count_as(requester, &facts.action(), "foreign_object");
            Err(auth::not_there(subject, shown))
        }
        None => Err(auth::not_there(subject, shown)),
    }
}

/// The deadline of a request. Uploads, logs and event streams have none: they continue as long as data moves.
fn deadline(path: &str, query: &str) -> Option<Duration> {
    let is_piecewise = path == blobs::PATH
        || path == blobs::BATCH_PATH
        || path == task_stream::PATH
        || path.ends_with("/logs")
        || path.ends_with("/exec")
        || path.ends_with("/events");
    if is_piecewise {
        return None;
    }
    // The handler refuses a `wait_ms` that is not a number.
    let waits =
        query.split('&').find_map(|parameter| parameter.strip_prefix("wait_ms=")?.parse::<u64>().ok());
    Some(ANSWER_TIMEOUT + Duration::from_millis(waits.unwrap_or(0).min(query::MAX_WAIT_MS)))
}

/// The error for a request that missed its deadline. A change that was already proposed may still take effect.
fn late(deadline: Duration, is_read: bool) -> Problem {
    let detail = format!("the request was not answered within {} s", deadline.as_secs());
    if is_read {
        return Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(1_000);
    }
    Problem::new(ErrorCode::OutcomeUnknown, format!("{detail}; the change may have taken effect"))
        .hint(grey_server::problems::AFTER_UNKNOWN_OUTCOME)
        .retry_after_ms(1_000)
}

/// Refuses query parameters that the endpoint does not have, because they would have no effect.
fn known_parameters(request: &Request, endpoint: &Endpoint) -> Result<(), Problem> {
    // The handler refuses a query that cannot be parsed.
    let Ok(Query(given)) = Query::<Vec<(String, String)>>::try_from_uri(request.uri()) else { return Ok(()) };
    let known: Vec<&str> = endpoint.query.iter().map(|(name, _)| *name).collect();
    let Some((unknown, _)) = given.iter().find(|(name, _)| !known.contains(&name.as_str())) else {
        return Ok(());
    };
    let shown: String = unknown.chars().take(MAX_SHOWN_CHARS).collect();
    let detail = format!("`{shown}` is not a parameter of {} {}", request.method(), endpoint.path);
    let hint = match (closest_match(unknown, known.iter().copied()), known.is_empty()) {
        (Some(near), _) => format!("did you mean `{near}`?"),
        (None, false) => format!("its parameters are {}", known.join(", ")),
        (None, true) => "it has no parameters".to_owned(),
    };
    Err(Problem::new(ErrorCode::InvalidRequest, detail)
        .reason(Reason::UnknownParameter)
        .field("query")
        .hint(hint))
}

/// Converts the framework's own errors to the format of all other errors.
async fn with_particulars(response: Response) -> Response {
    let status = response.status();
    let media_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if status.is_success() || media_type == Some(PROBLEM_MEDIA_TYPE) {
        return response;
    }
    let said = axum::body::to_bytes(response.into_body(), MAX_REFUSAL_BYTES).await.unwrap_or_default();
    let code = if status.is_client_error() { ErrorCode::InvalidRequest } else { ErrorCode::Internal };
    Refusal(Problem::new(code, String::from_utf8_lossy(&said))).into_response()
}

/// Refuses requests that no sender may make: from web pages, for foreign host names, or with too large a body.
fn check_origin(entrance: &Entrance, headers: &HeaderMap, uri: &Uri) -> Result<(), Problem> {
    // A web page in a browser on the same machine can reach the port, even under a host name of its own.
    if headers.contains_key(header::ORIGIN) {
        return Err(Problem::new(ErrorCode::ForbiddenOrigin, "requests from web pages are refused"));
    }
    // HTTP/2 has the host in the request's target, and needs no header (RFC 9113, section 8.3.1).
    let host = match headers.get(header::HOST) {
        Some(host) => host.to_str().unwrap_or_default(),
        None => uri.authority().map_or("", |authority| authority.as_str()),
    };
    // A cluster's server has many names, and its certificate proves which are its own.
    if !matches!(entrance, Entrance::Cluster) && !is_local(host) {
        let shown: String = host.chars().take(128).collect();
        let detail = format!("`{shown}` is not a name of this machine's loopback interface");
        return Err(
            Problem::new(ErrorCode::ForbiddenOrigin, detail).hint("use 127.0.0.1, [::1] or localhost")
        );
    }
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let is_streamed = [blobs::PATH, crate::jobs::task_stream::PATH].contains(&uri.path());
    if !is_streamed && length.is_some_and(|length| length > MAX_REQUEST_BYTES as u64) {
        // Refuse before the client sends the body in vain.
        let detail = format!("the body is larger than {MAX_REQUEST_BYTES} bytes");
        return Err(Problem::new(ErrorCode::TooLarge, detail)
            .limit(MAX_REQUEST_BYTES as u64)
            .hint("send it in parts"));
    }
    Ok(())
}

fn is_local(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name == "localhost" || name.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use grey_core::limits;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn every_request_has_deadline_except_streams() {
        for (path, query, seconds) in [
            ("/v1/jobs", "", Some(60)),
            ("/v1/jobs/j1", "wait_ms=30000", Some(90)),
            ("/v1/jobs/j1", "limit=1&wait_ms=999999999", Some(120)),
            ("/v1/jobs/j1", "wait_ms=nonsense", Some(60)),
            ("/v1/tasks/stream", "", None),
            ("/v1/blobs", "", None),
            ("/v1/blobs/missing", "", Some(60)),
            ("/v1/tasks/t1/logs", "follow=true", None),
            ("/v1/tasks/t1/exec", "", None),
            ("/v1/jobs/j1/events", "", None),
            ("/v1/events", "", None),
        ] {
            assert_eq!(deadline(path, query), seconds.map(Duration::from_secs), "{path}?{query}");
        }
        assert_eq!(late(Duration::from_secs(60), true).status, 503);
        assert_eq!(late(Duration::from_secs(60), false).code, ErrorCode::OutcomeUnknown);
    }

    #[test]
    fn long_texts_of_a_request_are_cut_for_the_audit_log() {
        let long = "x".repeat(60_000);
        let request = Request::get(format!("/v1/jobs/{long}")).header(CLIENT, &long);
        let mut request = request.body(axum::body::Body::empty()).unwrap();
        let remote = "192.0.2.1:5".parse().unwrap();
        request.extensions_mut().insert(Connection {
            tls_key: None,
            is_expired: false,
            exporter: [0; 32],
            remote,
        });
        let facts = RequestFacts::of(&request);
        let requester = facts.requester(&Principal::Owner);
        assert!(facts.action().len() <= limits::AUDIT_TEXT_BYTES, "{}", facts.action().len());
        assert!(requester.origin.len() <= limits::AUDIT_TEXT_BYTES, "{}", requester.origin.len());
    }

    #[test]
    fn request_without_host_header_has_host_of_its_target() {
        let loopback = Entrance::Loopback { token: "secret".to_owned() };
        for (target, accepted) in
            [("http://127.0.0.1:7654/v1/jobs", true), ("http://example.com/v1/jobs", false)]
        {
            let checked = check_origin(&loopback, &HeaderMap::new(), &Uri::from_static(target));
            assert_eq!(checked.is_ok(), accepted, "{target}");
        }
    }

    #[test]
    fn loopback_refuses_foreign_hosts_and_every_entrance_refuses_origins() {
        let loopback = Entrance::Loopback { token: "secret".to_owned() };
        let jobs = Uri::from_static("/v1/jobs");
        for host in ["localhost", "localhost:7654", "127.0.0.1:1", "127.9.9.9", "[::1]:7654"] {
            for entrance in [&Entrance::Socket, &loopback, &Entrance::Cluster] {
                assert!(check_origin(entrance, &headers(&[("host", host)]), &jobs).is_ok(), "{host}");
            }
        }
        for host in ["", "example.com", "localhost.example.com", "10.0.0.1", "[::2]"] {
            let refused = check_origin(&loopback, &headers(&[("host", host)]), &jobs);
            assert_eq!(refused.unwrap_err().code, ErrorCode::ForbiddenOrigin, "{host}");
            assert!(check_origin(&Entrance::Cluster, &headers(&[("host", host)]), &jobs).is_ok(), "{host}");
        }
        let origin = headers(&[("host", "localhost"), ("origin", "http://localhost")]);
        for entrance in [&Entrance::Socket, &loopback, &Entrance::Cluster] {
            let refused = check_origin(entrance, &origin, &jobs).unwrap_err();
            assert_eq!(refused.code, ErrorCode::ForbiddenOrigin);
        }
    }
}
