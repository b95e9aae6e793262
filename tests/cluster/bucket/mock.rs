//! A store on the loopback interface with the quirks of others. It checks session tokens, and no signatures.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Bytes>,
    /// Each request so far, as `METHOD key`. Listings are `LIST`, and a signed URL adds `signed`.
    pub requests: Vec<String>,
    /// Requests with this text get this status and body.
    pub refusals: Vec<(&'static str, u16, &'static str)>,
    /// So many further requests with this text get no answer.
    pub hangs: (&'static str, usize),
    pub hides_absence: bool,
    /// The first request with this text begins an outage, until `refusals` is cleared.
    pub fails_at: Option<&'static str>,
    /// The only session token that has not expired.
    pub token: Option<&'static str>,
}

pub const DENIED: &str = "<Code>AccessDenied</Code>";

fn refusal(status: u16, body: &str) -> Response {
    let status = StatusCode::from_u16(status).unwrap();
    let region = if status.is_redirection() { "eu-north-1" } else { "us-east-1" };
    (status, [("x-amz-bucket-region", region)], format!("<Error>{body}</Error>")).into_response()
}

type Parameters = BTreeMap<String, String>;

impl State {
    /// The first page is empty, as it may be on S3.
    fn list(&self, query: &Parameters) -> String {
        let found = self.objects.iter().filter(|(key, _)| key.starts_with(&query["prefix"]));
        let rows = found.map(|(key, content)| {
            let (size, now) = (content.len(), jiff::Timestamp::now());
            format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{now}</LastModified></Contents>"
            )
        });
        let next = "<NextContinuationToken>next</NextContinuationToken>".to_owned();
        let page = if query.contains_key("continuation-token") { rows.collect() } else { next };
        format!("<ListBucketResult>{page}</ListBucketResult>")
    }

    fn answer(
        &mut self,
        method: &str,
        key: &str,
        query: &Parameters,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Option<Response> {
        let method = if query.contains_key("list-type") { "LIST" } else { method };
        let request =
            format!("{method} {key}{}", if query.contains_key("X-Amz-Signature") { " signed" } else { "" });
        self.requests.push(request.clone());
        if self.hangs.1 > 0 && request.contains(self.hangs.0) {
            self.hangs.1 -= 1;
            return None;
        }
        if self.fails_at.take_if(|text| request.contains(*text)).is_some() {
            self.refusals.push(("", 503, ""));
        }
        if let Some((_, status, body)) = self.refusals.iter().find(|(text, ..)| request.contains(text)) {
            return Some(refusal(*status, body));
        }
        let token = headers.get("x-amz-security-token").map(|token| token.to_str().unwrap());
        Some(match method {
            _ if key == "/role" => self.keys("Token", 3_600).into_response(),
            _ if token.or(query.get("X-Amz-Security-Token").map(String::as_str)) != self.token => {
                refusal(400, "<Code>ExpiredToken</Code>")
            }
            "LIST" => self.list(query).into_response(),
            "PUT" => {
                self.objects.insert(key.to_owned(), body);
                [("etag", "1")].into_response()
            }
            "DELETE" => {
                self.objects.remove(key);
                StatusCode::NO_CONTENT.into_response()
            }
            // Google Cloud Storage has no bulk deletion.
            "POST" => refusal(400, "<Code>InvalidArgument</Code>"),
            _ => match self.objects.get(key) {
                Some(content) => content.clone().into_response(),
                None if self.hides_absence => refusal(403, DENIED),
                None => refusal(404, "<Code>NoSuchKey</Code>"),
            },
        })
    }

    /// The current keys, as providers and programs give them.
    pub fn keys(&self, token_field: &str, lifetime_s: i64) -> String {
        let end = (jiff::Timestamp::now() + jiff::SignedDuration::from_secs(lifetime_s)).to_string();
        let mut keys = serde_json::json!({ "Version": 1, "AccessKeyId": "a", "SecretAccessKey": "b", "Expiration": end });
        keys[token_field] = self.token.into();
        keys.to_string()
    }
}

pub struct MockStore {
    pub url: String,
    state: Arc<Mutex<State>>,
    _runtime: tokio::runtime::Runtime,
}

impl MockStore {
    pub fn start(state: State) -> MockStore {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let (url, state) =
            (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(state)));
        let shared = state.clone();
        let answer = async move |method: Method,
                                 uri: Uri,
                                 query: Query<Parameters>,
                                 headers: HeaderMap,
                                 body: Bytes| {
            let key = uri.path().trim_start_matches("/grey/");
            let answer = shared.lock().unwrap().answer(method.as_str(), key, &query, &headers, body);
            if let Some(answer) = answer { answer } else { std::future::pending().await }
        };
        let routes = axum::Router::new().fallback(answer).layer(DefaultBodyLimit::disable());
        runtime.spawn(async move { axum::serve(listener, routes).await });
        MockStore { url, state, _runtime: runtime }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn requests_with(&self, text: &str) -> usize {
        self.state().requests.iter().filter(|request| request.contains(text)).count()
    }

    pub fn has(&self, text: &str) -> bool {
        self.state().objects.keys().any(|key| key.contains(text))
    }
}
