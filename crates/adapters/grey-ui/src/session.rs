//! The session of a browser: an API token in a cookie, and requests to the API with this token.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderValue, Uri, header};
use axum::response::{IntoResponse, Response};
use futures_util::TryFutureExt;
use grey_api::{Call, Client, ClientError, ErrorCode, Identity, JobStatus, Problem, Right, Role, calls};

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

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure(error.into_problem())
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
pub(crate) struct Session {
    pub(crate) client: Client,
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
        let headers = host.map(|host| (header::HOST, host)).into_iter().collect();
        let client = Client::in_process(&api.routes, Some(token), headers, extensions);
        // A page shows a refusal at once, and the browser loads it again.
        Session { client: client.with_retries(None).with_response_limit(MAX_ANSWER_BYTES) }
    }

    /// Sends a call with the session's token.
    pub(crate) fn call<T, Q>(&self, call: Call<T, Q>) -> impl Future<Output = Result<T, Failure>> {
        self.client.call(call).err_into()
    }

    /// The user, with the rights of the token.
    pub(crate) async fn user(&self) -> Result<User, Failure> {
        Ok(User { identity: self.call(calls::get_identity()).await? })
    }

    /// Whether the API would let the user cancel a job.
    pub(crate) async fn may_cancel(&self, user: &User, job: &JobStatus) -> Result<bool, Failure> {
        if job.ended || !user.may(Right::ChangeWork) {
            return Ok(false);
        }
        if user.identity.owns(job.person.as_ref(), &job.submitter) {
            return Ok(true);
        }
        Ok(!self.call(calls::get_capacity().tenant(job.tenant.as_str())).await?.enforces_ownership)
    }
}

/// The value of a field of a form, unless it is empty.
pub(crate) fn filled(value: &str) -> Option<&str> {
    (!value.is_empty()).then_some(value)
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
