//! The session of a browser: an API token in a cookie, and requests to the API with this token.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use grey_api::{ErrorCode, Identity, Problem, Right, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tower::ServiceExt;

use crate::Api;
use crate::frame::LoginNeeded;

/// The most bytes of an answer that a page reads. The API ends a list of tasks after about 8 MiB, before their encoding.
const MAX_ANSWER_BYTES: usize = 32 * 1024 * 1024;

/// A refused request to the API.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) Problem);

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure(problem)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        if self.0.code == ErrorCode::Unauthorized {
            return LoginNeeded { reason: Some(self.0.detail) }.into_response();
        }
        crate::chrome::problem(&self.0)
    }
}

/// The host and port by which the browser reaches this server.
pub(crate) fn host(headers: &HeaderMap, uri: &Uri) -> Option<HeaderValue> {
    // HTTP/2 has the host in the request's target.
    let named = || HeaderValue::from_str(uri.authority()?.as_str()).ok();
    headers.get(header::HOST).cloned().or_else(named)
}

/// Name of the session's cookie. Browsers send cookies to all ports of a host, so each port has its own.
pub(crate) fn cookie_name(host: Option<&HeaderValue>) -> String {
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    match host.rsplit_once(':') {
        Some((_, port)) if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("grey-{port}")
        }
        _ => "grey".to_owned(),
    }
}

/// Whether a text can be a token, so that it fits into a header.
pub(crate) fn is_token(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b";,\"\\".contains(&byte);
    (1..=1_024).contains(&text.len()) && text.bytes().all(is_plain)
}

/// The token in the session's cookie.
pub(crate) fn token(headers: &HeaderMap, host: Option<&HeaderValue>) -> Option<String> {
    let name = cookie_name(host);
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    let found = pairs.find(|(found, _)| *found == name)?.1;
    is_token(found).then(|| found.to_owned())
}

/// A browser that is logged in.
#[derive(Clone)]
pub(crate) struct Session {
    api: Arc<Api>,
    token: String,
    host: Option<HeaderValue>,
    client: Extensions,
}

impl FromRequestParts<Arc<Api>> for Session {
    type Rejection = LoginNeeded;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Session, LoginNeeded> {
        let host = host(&parts.headers, &parts.uri);
        let token = token(&parts.headers, host.as_ref()).ok_or(LoginNeeded { reason: None })?;
        Ok(Session::new(api, token, host, &parts.extensions))
    }
}

impl Session {
    pub(crate) fn new(
        api: &Arc<Api>,
        token: String,
        host: Option<HeaderValue>,
        extensions: &Extensions,
    ) -> Session {
        let mut client = Extensions::new();
        (api.keep_client)(extensions, &mut client);
        Session { api: api.clone(), token, host, client }
    }

    /// Sends a request to the API, and returns its answer unless it is a refusal.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        key: Option<&str>,
        body: Vec<u8>,
    ) -> Result<Response, Failure> {
        let unsendable =
            |error: axum::http::Error| Failure(Problem::new(ErrorCode::InvalidRequest, error.to_string()));
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token))
            .header(header::CONTENT_LENGTH, body.len())
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(host) = &self.host {
            request = request.header(header::HOST, host);
        }
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let mut request = request.body(Body::from(body)).map_err(unsendable)?;
        request.extensions_mut().extend(self.client.clone());
        let response = match self.api.routes.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let said = whole(response).await?;
        let unknown = || {
            let code =
                if status == StatusCode::NOT_FOUND { ErrorCode::NotFound } else { ErrorCode::Internal };
            Problem::new(code, format!("the API answered with status {status}"))
        };
        Err(Failure(serde_json::from_slice(&said).unwrap_or_else(|_| unknown())))
    }

    /// Gets a document.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        parsed(self.send(Method::GET, path, None, Vec::new()).await?).await
    }

    /// Posts a document.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        key: Option<&str>,
        document: &impl Serialize,
    ) -> Result<T, Failure> {
        let body = serde_json::to_vec(document).unwrap_or_default();
        parsed(self.send(Method::POST, path, key, body).await?).await
    }

    /// Gets a stream or a file.
    pub(crate) async fn stream(&self, path: &str) -> Result<Response, Failure> {
        self.send(Method::GET, path, None, Vec::new()).await
    }

    /// The user, with the rights of the token.
    pub(crate) async fn user(&self) -> Result<User, Failure> {
        Ok(User { identity: self.get("/v1/identity").await? })
    }
}

/// The whole body of an answer.
pub(crate) async fn whole(response: Response) -> Result<Vec<u8>, Failure> {
    let read = axum::body::to_bytes(response.into_body(), MAX_ANSWER_BYTES).await;
    read.map(|bytes| bytes.to_vec()).map_err(|error| {
        Failure(Problem::new(ErrorCode::Unavailable, format!("the answer broke off: {error}")))
    })
}

async fn parsed<T: DeserializeOwned>(response: Response) -> Result<T, Failure> {
    serde_json::from_slice(&whole(response).await?).map_err(|error| {
        Failure(Problem::new(ErrorCode::Internal, format!("the API's answer cannot be read: {error}")))
    })
}

/// The user of a session.
#[derive(Debug, Clone)]
pub(crate) struct User {
    pub(crate) identity: Identity,
}

impl User {
    /// Whether the API would allow it. Pages leave out the rest, and the API still checks each request.
    pub(crate) fn may(&self, right: Right) -> bool {
        match self.identity.role.parse::<Role>() {
            Ok(role) => role.may(right),
            Err(_) => self.identity.role == "owner",
        }
    }
}

/// Checks that a part of a path is an id, such as `j17`.
pub(crate) fn id<'a>(text: &'a str, letter: char, what: &str) -> Result<&'a str, Failure> {
    let digits = text.strip_prefix(letter).unwrap_or_default();
    if (1..=20).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(text);
    }
    let shown: String = text.chars().take(64).collect();
    let problem = Problem::new(ErrorCode::NotFound, format!("`{shown}` is not a {what}"));
    Err(Failure(problem.hint(format!("a {what} is written {letter}17"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn each_port_of_a_host_has_its_own_session() {
        let cookies = headers(&[("cookie", "a=b; grey-7654=one; grey=two; grey-1=bad,value")]);
        for (host, expected) in [
            ("127.0.0.1:7654", Some("one")),
            ("grey.example.com", Some("two")),
            ("[::1]:7654", Some("one")),
            ("[::1]", Some("two")),
            ("localhost:1", None),
            ("localhost:2", None),
        ] {
            let host = HeaderValue::from_static(host);
            assert_eq!(token(&cookies, Some(&host)).as_deref(), expected, "{host:?}");
        }
    }

    #[test]
    fn token_with_separators_is_no_token() {
        for (text, expected) in
            [("grey_0a1b", true), ("", false), ("a b", false), ("a;b", false), ("ä", false)]
        {
            assert_eq!(is_token(text), expected, "{text}");
        }
    }

    #[test]
    fn part_of_path_must_be_an_id() {
        for (text, expected) in
            [("j17", true), ("j", false), ("t17", false), ("j1/../x", false), ("j1?a", false)]
        {
            assert_eq!(id(text, 'j', "job").is_ok(), expected, "{text}");
        }
    }
}
