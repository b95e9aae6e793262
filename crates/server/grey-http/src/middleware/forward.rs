//! Forwards requests to the leader. Request and response bodies are streamed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use axum::response::{IntoResponse, Response};
use grey_api::tcp::MAX_IDLE_TIME;
use grey_api::{Address, ErrorCode, Problem, Trust};
use grey_node::membership::{MembershipView, Role};
use grey_node::spawn::spawn_future;
use grey_server::node::LiveState;
use grey_server::node_rpc::Connection;
use http_body_util::BodyExt;
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::former_leader::{self, Prober};
use crate::blobs;
use crate::body_timeout::NEXT_PIECE;
use crate::cluster::transfer;
use crate::reply::Refusal;

/// Marks a forwarded request. No server forwards it again, so requests cannot loop.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("grey-forwarded");
/// The client's address in a forwarded request.
pub(crate) const CLIENT: HeaderName = HeaderName::from_static("grey-client");
/// Time limit for a connection to the leader.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Retry delay for clients while there is no leader. An election takes about as long.
const CLIENT_RETRY_MS: u64 = 500;
/// Idle connections that are kept for later requests.
const IDLE_CONNECTIONS: usize = 32;
/// Headers that are not forwarded, beside those that `Connection` names: they concern one connection (RFC 9110, section
/// 7.6.1), or the next hop sets them itself.
const OF_THE_HOP: [HeaderName; 9] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::EXPECT,
];

/// Time for the old leader to answer a forwarded request after another server has become leader.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Time without a leader after which a forwarded request fails. It is longer than an election.
pub(super) const NOBODY_LEADS: Duration = Duration::from_secs(3);
/// After a change of leader, an upload to the old leader fails when its body has not moved for this time.
/// Clients may pause for as long.
const STANDS_STILL: Duration = NEXT_PIECE;

/// Forwards requests to the leader and reuses connections.
pub struct Forwarder {
    trust: Trust,
    /// Connections with the time of their last response.
    idle: Mutex<Vec<(Address, SendRequest<Body>, Instant)>>,
    prober: Arc<Prober>,
}

/// The reason why the leader did not answer a request.
enum Failure {
    /// The request was not sent, so it had no effect.
    NotSent(String),
    /// The request was sent, and no response arrived.
    NotAnswered(String),
}

fn unavailable(detail: impl Into<String>) -> Problem {
    Problem::new(ErrorCode::Unavailable, detail)
        .hint("try again in a moment; another server may answer")
        .retry_after_ms(CLIENT_RETRY_MS)
}

impl Forwarder {
    /// `trust` verifies the leader's certificate against the cluster's root.
    pub fn new(trust: Trust) -> Forwarder {
        Forwarder { prober: Arc::new(Prober::new(trust.clone())), trust, idle: Mutex::new(Vec::new()) }
    }

    /// Forwards a request to the leader and returns the response.
    pub(crate) async fn forward(&self, live: &LiveState, request: Request) -> Response {
        let role = *live.role.borrow();
        let leader = match leader(role, live.server, &live.membership(), request.headers()) {
            Ok(leader) => leader,
            Err(problem) => return Refusal(problem).into_response(),
        };
        let is_content = [blobs::PATH, blobs::BATCH_PATH].contains(&request.uri().path());
        let is_transfer = request.uri().path() == transfer::PATH;
        let may_be_repeated = is_content || crate::middleware::is_read(&request);
        let (request, moves) = if is_content { watched(request) } else { (request, None) };
        let given_up = async {
            let why = leads_no_longer(live.role.clone(), role.leader).await;
            // The old leader can still store an upload, as any server can. Wait until the upload stalls, or it hangs.
            if let Some(moves) = moves {
                tokio::select! {
                    () = stands_still(moves, STANDS_STILL) => {}
                    () = self.prober.clone().until_silent(leader.clone()) => {}
                }
            }
            // The old leader answers a transfer only after the change, and a busy one may need long.
            if is_transfer {
                self.prober.clone().until_silent(leader.clone()).await;
            }
            why
        };
        let answered = tokio::select! {
            answered = self.send(&leader, request) => answered,
            why = given_up => Err(Failure::NotAnswered(why.to_owned())),
        };
        match answered {
            Ok(response) => {
                let (changes, prober) = (live.role.clone(), self.prober.clone());
                let lost = async move {
                    leads_no_longer(changes, role.leader).await;
                    prober.until_silent(leader).await;
                };
                response.map(|body| former_leader::until(body, lost))
            }
            Err(failure) => Refusal(failed(&leader, may_be_repeated, failure)).into_response(),
        }
    }

    async fn send(&self, leader: &Address, request: Request) -> Result<Response, Failure> {
        let mut request = onward(leader, request).map_err(Failure::NotSent)?;
        if let Some(mut sender) = self.take(leader) {
            match sender.try_send_request(request).await {
                Ok(response) => return Ok(self.answered(leader, sender, response)),
                // A connection that closed while it was idle has not sent the request. Use a new one.
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(Failure::NotAnswered(error.into_error().to_string())),
                },
            }
        }
        let mut sender = self.connect(leader).await.map_err(Failure::NotSent)?;
        match sender.try_send_request(request).await {
            Ok(response) => Ok(self.answered(leader, sender, response)),
            Err(mut error) => {
                let unsent = error.take_message().is_some();
                let reason = error.into_error().to_string();
                Err(if unsent { Failure::NotSent(reason) } else { Failure::NotAnswered(reason) })
            }
        }
    }

    fn answered(
        &self,
        leader: &Address,
        sender: SendRequest<Body>,
        response: hyper::Response<hyper::body::Incoming>,
    ) -> Response {
        let mut idle = self.idle.lock();
        idle.retain(|(address, sender, _)| address == leader && !sender.is_closed());
        if idle.len() < IDLE_CONNECTIONS {
            // `take` skips this connection until the response has been read to its end.
            idle.push((leader.clone(), sender, Instant::now()));
        }
        let (mut head, body) = response.into_parts();
        OF_THE_HOP.iter().for_each(|name| drop(head.headers.remove(name)));
        Response::from_parts(head, Body::new(body))
    }

    fn take(&self, leader: &Address) -> Option<SendRequest<Body>> {
        let mut idle = self.idle.lock();
        idle.retain(|(.., used)| used.elapsed() < MAX_IDLE_TIME);
        let place = idle.iter().position(|(address, sender, _)| address == leader && sender.is_ready())?;
        Some(idle.swap_remove(place).1)
    }

    async fn connect(&self, leader: &Address) -> Result<SendRequest<Body>, String> {
        let opening = async {
            // `leads_no_longer` ends the requests to a leader that is gone.
            let stream = grey_api::connect(leader, Some(&self.trust), grey_api::Backlog::Unlimited).await;
            let stream = stream.map_err(|error| error.to_string())?;
            let opened = hyper::client::conn::http1::handshake(stream).await;
            let (sender, connection) = opened.map_err(|error| error.to_string())?;
            // The task ends when `sender` is dropped. `sender` reports its errors.
            spawn_future(async move { drop(connection.await) });
            Ok(sender)
        };
        let late = || format!("no connection within {} s", CONNECT_TIMEOUT.as_secs());
        tokio::time::timeout(CONNECT_TIMEOUT, opening).await.unwrap_or_else(|_| Err(late()))
    }
}

/// Resolves with the reason when the server `before` has lost leadership: `ANSWER_TIMEOUT` after another
/// server leads, or after `NOBODY_LEADS` without a leader. A failed leader may leave its connections open,
/// and requests would wait until they break. A live one answers within that time.
async fn leads_no_longer(mut role: watch::Receiver<Role>, before: u64) -> &'static str {
    loop {
        let is_another = |role: &Role| role.leads || role.leader != before;
        let changed = role.wait_for(is_another).await.is_ok();
        let somebody = role.wait_for(|role| role.leads || role.leader != 0);
        let found = tokio::time::timeout(NOBODY_LEADS, somebody).await;
        match found.map(|role| role.map(|role| is_another(&role))) {
            Err(_) => return "no server leads any more",
            Ok(Ok(true)) => {
                tokio::time::sleep(ANSWER_TIMEOUT).await;
                return "another server leads now";
            }
            Ok(Ok(false)) if changed => {}
            // The node is stopping, and its requests end with it.
            Ok(_) => return core::future::pending().await,
        }
    }
}

/// Wraps a request's body, so that the receiver is notified of each frame that is sent.
fn watched(request: Request) -> (Request, Option<watch::Receiver<()>>) {
    let (moved, moves) = watch::channel(());
    let request = request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            moved.send_replace(());
            frame
        }))
    });
    (request, Some(moves))
}

/// Resolves when no frame has moved for `longest`, or `longest` after the end of the body.
async fn stands_still(mut moves: watch::Receiver<()>, longest: Duration) {
    while let Ok(moved) = tokio::time::timeout(longest, moves.changed()).await {
        if moved.is_err() {
            // The body was sent to its end.
            return tokio::time::sleep(longest).await;
        }
    }
}

/// The leader's address. A request that another server has forwarded gets an error.
fn leader(
    role: Role,
    own: u64,
    membership: &MembershipView,
    headers: &HeaderMap,
) -> Result<Address, Problem> {
    let number = role.leader;
    if headers.contains_key(FORWARDED) {
        return Err(unavailable(
            "leadership is moving: another server forwarded the request, and this server does not lead",
        ));
    }
    if number == 0 || number == own {
        return Err(unavailable("this server knows no leader at the moment"));
    }
    let place = membership.servers().find(|place| place.number == number);
    let place = place.ok_or_else(|| {
        unavailable(format!("this server does not know the address of the leader, server {number}"))
    })?;
    format!("https://{}", place.address)
        .parse()
        .map_err(|_| unavailable(format!("the address of the leader, server {number}, is invalid")))
}

/// Rewrites a request for the leader.
fn onward(leader: &Address, mut request: Request) -> Result<Request, String> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let uri = path.parse::<Uri>().map_err(|error| error.to_string())?;
    let host = HeaderValue::from_str(&leader.authority()).map_err(|error| error.to_string())?;
    let client =
        request.extensions().get::<Connection>().map(|connection| connection.remote.ip().to_string());
    *request.uri_mut() = uri;
    *request.version_mut() = axum::http::Version::HTTP_11;
    let headers = request.headers_mut();
    let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named = named.flat_map(|value| value.split(',')).filter_map(|name| name.trim().parse().ok());
    let of_the_hop: Vec<HeaderName> = named.chain(OF_THE_HOP).collect();
    of_the_hop.iter().for_each(|name| drop(headers.remove(name)));
    headers.insert(header::HOST, host);
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    headers.remove(CLIENT);
    headers
        .extend(client.and_then(|client| HeaderValue::from_str(&client).ok()).map(|client| (CLIENT, client)));
    Ok(request)
}

/// The error when the leader did not answer. A write that was sent may have taken effect, so its outcome is
/// unknown, unless it may be repeated.
fn failed(leader: &Address, may_be_repeated: bool, failure: Failure) -> Problem {
    match failure {
        Failure::NotSent(reason) => {
            unavailable(format!("the leader at {leader} cannot be reached: {reason}"))
        }
        Failure::NotAnswered(reason) if may_be_repeated => {
            unavailable(format!("the connection to the leader at {leader} broke: {reason}"))
        }
        Failure::NotAnswered(reason) => Problem::new(
            ErrorCode::OutcomeUnknown,
            format!(
                "the connection to the leader at {leader} broke after the request was sent, so the change \
                 may have taken effect: {reason}"
            ),
        )
        .hint(grey_server::problems::AFTER_UNKNOWN_OUTCOME)
        .retry_after_ms(CLIENT_RETRY_MS),
    }
}

#[cfg(test)]
mod tests {
    use grey_proof::Digest;

    use super::*;

    fn grey1() -> Address {
        "https://grey1.example.com:7654".parse().unwrap()
    }

    #[test]
    fn request_is_forwarded_once_and_only_to_known_leader() {
        let row = |number: u8, address: &str| grey_core::NodeRow {
            node: Digest([number; 32]),
            public_key: [number; 32],
            tls_key: Digest([number; 32]),
            name: String::new(),
            role: grey_core::NodeRole::Server,
            server: Some(u64::from(number)),
            address: address.to_owned(),
            tier: grey_core::Tier::Software,
            serial: 1,
            evidence: Digest([0; 32]),
            certificates: Vec::new(),
            admitted_wall_ms: 0,
            standing: grey_core::NodeStanding::Admitted,
            cordoned: false,
        };
        let blocked =
            grey_core::NodeRow { standing: grey_core::NodeStanding::Blocked, ..row(3, "c.example.com:1") };
        let membership =
            MembershipView::of_nodes([row(1, "a.example.com:1"), row(2, "b.example.com:1"), blocked]);
        let (first_hop, mut second_hop) = (HeaderMap::new(), HeaderMap::new());
        second_hop.insert(FORWARDED, HeaderValue::from_static("1"));
        for (leads, headers, expected) in [
            (2, &first_hop, Some("https://b.example.com:1")),
            (2, &second_hop, None),
            (0, &first_hop, None),
            (1, &first_hop, None),
            (3, &first_hop, None),
            (9, &first_hop, None),
        ] {
            let found = leader(Role { leads: false, leader: leads }, 1, &membership, headers);
            match (found, expected) {
                (Ok(address), Some(expected)) => assert_eq!(address.to_string(), expected),
                (Err(problem), None) => {
                    assert_eq!(problem.status, 503);
                    assert!(problem.retry_after_ms.is_some());
                }
                (found, expected) => panic!("{leads}: {found:?}, not {expected:?}"),
            }
        }
    }

    #[test]
    fn forwarded_request_drops_hop_by_hop_headers() {
        let request = Request::builder()
            .method("POST")
            .uri("https://grey2.example.com/v1/tasks?name=a%20b")
            .header("authorization", "Bearer t")
            .header("idempotency-key", "k")
            .header("host", "grey2.example.com")
            .header("connection", "close")
            .header("transfer-encoding", "chunked")
            .header("expect", "100-continue")
            .body(Body::empty())
            .unwrap();
        let onward = onward(&grey1(), request).unwrap();
        assert_eq!(onward.uri(), "/v1/tasks?name=a%20b");
        let header = |name: &str| onward.headers().get(name).map(|value| value.to_str().unwrap());
        assert_eq!(header("authorization"), Some("Bearer t"));
        assert_eq!(header("idempotency-key"), Some("k"));
        assert_eq!(header("host"), Some("grey1.example.com:7654"));
        assert_eq!(header("grey-forwarded"), Some("1"));
        assert_eq!((header("connection"), header("transfer-encoding"), header("expect")), (None, None, None));
    }

    #[test]
    fn unanswered_write_is_reported_as_outcome_unknown() {
        let lost = || Failure::NotAnswered("reset".to_owned());
        let unsent = || Failure::NotSent("refused".to_owned());
        for (is_read, failure, code) in [
            (true, unsent(), ErrorCode::Unavailable),
            (false, unsent(), ErrorCode::Unavailable),
            (true, lost(), ErrorCode::Unavailable),
            (false, lost(), ErrorCode::OutcomeUnknown),
        ] {
            let problem = failed(&grey1(), is_read, failure);
            assert_eq!(problem.code, code);
            assert!(problem.retry_after_ms.is_some(), "whoever asked comes back");
        }
    }

    fn forwarder() -> Forwarder {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()).unwrap();
        Forwarder::new(Trust::from_pem(root.pem().as_bytes()).unwrap())
    }

    /// A leader on the loopback interface that answers `answers` requests of a connection and reads another.
    async fn server(answers: usize) -> (Address, tokio::task::JoinHandle<usize>) {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            for count in 0..=answers {
                let mut request = Vec::new();
                while !request.ends_with(b"0\r\n\r\n") {
                    match stream.read_u8().await {
                        Ok(byte) => request.push(byte),
                        Err(_) => return count,
                    }
                }
                assert!(String::from_utf8(request).unwrap().contains("body"));
                if count == answers {
                    return count;
                }
                let answer = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
                stream.write_all(answer).await.unwrap();
            }
            answers
        });
        (address, served)
    }

    fn post() -> Request {
        let pieces = futures_util::stream::iter([Ok::<_, std::io::Error>("bo"), Ok("dy")]);
        // Each piece may arrive in a chunk of its own, and the server searches for `body` as a whole, so the
        // first piece has all of it.
        let whole = futures_util::StreamExt::map(pieces, |piece| piece.map(bytes::Bytes::from));
        let body = Body::from_stream(futures_util::StreamExt::chain(
            futures_util::stream::iter([Ok(bytes::Bytes::from("body"))]),
            whole,
        ));
        Request::builder().method("POST").uri("/v1/tasks").body(body).unwrap()
    }

    #[tokio::test]
    async fn forwarder_returns_answers_and_reuses_connection() {
        let ((address, served), forwarder) = (server(2).await, forwarder());
        for _ in 0..2 {
            let response = forwarder.send(&address, post()).await.ok().unwrap();
            let body = axum::body::to_bytes(response.into_body(), 16).await.unwrap();
            assert_eq!(&body[..], b"ok");
            // The connection is ready again once its task has read the end of the response.
            while !forwarder.idle.lock().iter().all(|(_, sender, _)| sender.is_ready()) {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(forwarder.idle.lock().len(), 1);
        // The third request is read and never answered.
        let lost = forwarder.send(&address, post()).await.err().unwrap();
        assert!(matches!(lost, Failure::NotAnswered(_)));
        assert_eq!(served.await.unwrap(), 2);
    }

    #[tokio::test]
    async fn transfer_stalls_when_content_stops_or_answer_is_missing() {
        let longest = Duration::from_secs(1);
        let (piece, pieces) = tokio::sync::mpsc::channel::<Result<bytes::Bytes, std::io::Error>>(1);
        let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(pieces));
        let (request, moves) = watched(Request::new(body));
        let waiting = tokio::spawn(stands_still(moves.unwrap(), longest));
        let mut read = request.into_body().into_data_stream();
        // A body that moves may take longer than `longest`.
        for _ in 0..8 {
            piece.send(Ok("piece".into())).await.unwrap();
            assert_eq!(futures_util::StreamExt::next(&mut read).await.unwrap().unwrap(), "piece");
            tokio::time::sleep(longest / 7).await;
        }
        assert!(!waiting.is_finished());
        let stood_since = Instant::now();
        waiting.await.unwrap();
        assert!(stood_since.elapsed() >= longest / 2);
        let (request, moves) = watched(Request::new(Body::from("all")));
        drop(request);
        let sent_since = Instant::now();
        stands_still(moves.unwrap(), longest).await;
        assert!(sent_since.elapsed() >= longest);
    }

    #[tokio::test]
    async fn forwarded_request_waits_until_leadership_changes_or_lapses() {
        let follows = |leader| Role { leads: false, leader };
        let leads = Role { leads: true, leader: 1 };
        for (then, least, why) in [
            (follows(3), ANSWER_TIMEOUT, "another server leads now"),
            (leads, ANSWER_TIMEOUT, "another server leads now"),
            (follows(0), NOBODY_LEADS, "no server leads any more"),
        ] {
            let (says, role) = watch::channel(follows(2));
            let waiting = tokio::spawn(leads_no_longer(role, 2));
            // A leader that is unknown for a moment does not end the wait.
            for leader in [0, 2] {
                says.send(follows(leader)).unwrap();
                tokio::time::sleep(ANSWER_TIMEOUT * 2).await;
                assert!(!waiting.is_finished(), "{leader}");
            }
            let since = Instant::now();
            says.send(then).unwrap();
            assert_eq!(waiting.await.unwrap(), why);
            assert!(since.elapsed() >= least, "{why}");
        }
    }

    #[tokio::test]
    async fn unreachable_leader_counts_as_request_not_sent() {
        let address: Address = format!("http://127.0.0.1:{}", grey_testkit::free_port()).parse().unwrap();
        assert!(matches!(forwarder().send(&address, post()).await, Err(Failure::NotSent(_))));
    }
}
