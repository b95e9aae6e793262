//! A receiver of webhooks on the loopback interface, which checks signatures as the specification asks.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::Value;

/// A secret for webhooks.
pub const SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";

/// A request that the receiver got.
#[derive(Debug, Clone)]
pub struct Received {
    pub path: String,
    pub id: String,
    pub body: Value,
    pub is_signed: bool,
}

#[derive(Default)]
struct Inner {
    received: Vec<Received>,
    /// The statuses of the next answers. Later ones are 204.
    answers: VecDeque<u16>,
}

/// The receiver stops when it is dropped.
pub struct Receiver {
    address: SocketAddr,
    inner: Arc<Mutex<Inner>>,
    _runtime: tokio::runtime::Runtime,
}

/// Fails unless the request is signed with `SECRET`, and is of this time.
fn check_signature(headers: &HeaderMap, body: &[u8]) {
    let text = |name: &str| headers[name].to_str().unwrap();
    let key = STANDARD.decode(SECRET.strip_prefix("whsec_").unwrap()).unwrap();
    let signed = [format!("{}.{}.", text("webhook-id"), text("webhook-timestamp")).as_bytes(), body].concat();
    let (version, signature) = text("webhook-signature").split_once(',').unwrap();
    assert_eq!(version, "v1");
    let signature = STANDARD.decode(signature).unwrap();
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key), &signed, &signature).expect("a valid signature");
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!(now_s.abs_diff(text("webhook-timestamp").parse().unwrap()) < 60);
    assert_eq!(text("content-type"), "application/json");
}

impl Receiver {
    /// Listens at a port, or at a free one for 0, and gives these answers first.
    pub fn new(port: u16, answers: &[u16]) -> Receiver {
        Receiver::new_at("127.0.0.1", port, answers)
    }

    /// The same at another address of this machine.
    pub fn new_at(host: &str, port: u16, answers: &[u16]) -> Receiver {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind((host, port))).unwrap();
        let address = listener.local_addr().unwrap();
        let inner =
            Arc::new(Mutex::new(Inner { answers: answers.iter().copied().collect(), ..Inner::default() }));
        let taking = inner.clone();
        let take = async move |uri: axum::http::Uri, headers: HeaderMap, body: Bytes| {
            // A chat checks no signature.
            let is_signed = headers.contains_key("webhook-signature");
            if is_signed || uri.path() != "/chat" {
                check_signature(&headers, &body);
            }
            let mut inner = taking.lock().unwrap();
            inner.received.push(Received {
                path: uri.to_string(),
                id: headers["webhook-id"].to_str().unwrap().to_owned(),
                body: serde_json::from_slice(&body).unwrap(),
                is_signed,
            });
            let status = StatusCode::from_u16(inner.answers.pop_front().unwrap_or(204)).unwrap();
            // A client that follows redirects would send the request again.
            let location: (HeaderName, HeaderValue) =
                (header::LOCATION, HeaderValue::from_static("/elsewhere"));
            // Some frameworks answer with a whole page.
            let page = if status == StatusCode::OK { "x".repeat(100_000) } else { String::new() };
            (status, [location], page).into_response()
        };
        let routes = axum::Router::new().fallback(take);
        runtime.spawn(async move { axum::serve(listener, routes).await });
        Receiver { address, inner, _runtime: runtime }
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Requests so far.
    pub fn received(&self) -> Vec<Received> {
        self.inner.lock().unwrap().received.clone()
    }
}
