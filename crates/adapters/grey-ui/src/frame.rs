//! Checks and headers of every page: the origin of changes, the time limit, the login, and the security policy.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use grey_api::{ErrorCode, Problem};

use crate::Api;
use crate::session::{Failure, cookie_name, host, token};
use crate::text::encoded;

/// The time for a page. The API's own limit for each request is shorter.
const PAGE_TIMEOUT: Duration = Duration::from_secs(90);

/// Scripts, styles and requests of this server only, and no frames around its pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of every answer, unless a handler sets its own.
const HEADERS: [(HeaderName, &str); 7] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    // Otherwise nginx holds changes and output back until its buffer is full.
    (HeaderName::from_static("x-accel-buffering"), "no"),
];

/// The answer to a browser without a valid session. `frame` turns it into the way to the login.
#[derive(Debug, Clone)]
pub(crate) struct LoginNeeded {
    /// Why the session's token is not valid any more; `None` without a token.
    pub(crate) reason: Option<String>,
}

impl IntoResponse for LoginNeeded {
    fn into_response(self) -> Response {
        let mut response = StatusCode::UNAUTHORIZED.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Whether a page of this server sent the request. Browsers that do not say so send the origin.
fn is_own_page(headers: &HeaderMap, host: Option<&HeaderValue>) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    let authority = origin.and_then(|origin| origin.split_once("://")).map(|(_, authority)| authority);
    authority.is_some() && authority == host.and_then(|host| host.to_str().ok())
}

/// Whether the request lasts as long as the browser wants.
fn is_stream(path: &str) -> bool {
    path.ends_with("/live") || path.ends_with("/logs")
}

pub(crate) async fn frame(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    let (method, headers) = (request.method().clone(), request.headers().clone());
    let host = host(&headers, request.uri());
    let page = request.uri().path_and_query().map_or("/ui", |page| page.as_str()).to_owned();
    let answered = async {
        if !method.is_safe() && !is_own_page(&headers, host.as_ref()) {
            let problem = Problem::new(
                ErrorCode::ForbiddenOrigin,
                "this server accepts changes only from its own pages",
            );
            return Failure(problem).into_response();
        }
        if is_stream(request.uri().path()) {
            return next.run(request).await;
        }
        tokio::time::timeout(PAGE_TIMEOUT, next.run(request)).await.unwrap_or_else(|_| {
            let detail = format!("the page was not ready within {} s", PAGE_TIMEOUT.as_secs());
            Failure(Problem::new(ErrorCode::Unavailable, detail)).into_response()
        })
    };
    let mut response = answered.await;
    if let Some(needed) = response.extensions().get::<LoginNeeded>().cloned() {
        response = to_login(&method, &headers, host.as_ref(), &page, &needed, api.is_encrypted);
    }
    guarded(response)
}

/// Adds the headers of every page.
pub(crate) fn guarded(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Leads a browser to the login, and then back to the page.
fn to_login(
    method: &Method,
    headers: &HeaderMap,
    host: Option<&HeaderValue>,
    page: &str,
    needed: &LoginNeeded,
    is_encrypted: bool,
) -> Response {
    let is_from_elsewhere = headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site");
    if needed.reason.is_none() && is_from_elsewhere && method == Method::GET {
        // Browsers keep the cookie back when a link of another site leads here. They send it when this page loads
        // itself again.
        return crate::chrome::again(page);
    }
    let is_navigation = headers.get("sec-fetch-mode").is_none_or(|mode| mode == "navigate");
    if !is_navigation {
        return (StatusCode::UNAUTHORIZED, "log in again\n").into_response();
    }
    let next = if method == Method::GET { page } else { "/ui" };
    let ended = if needed.reason.is_some() { "&ended=true" } else { "" };
    let mut response = Redirect::to(&format!("/ui/login?next={}{ended}", encoded(next))).into_response();
    if token(headers, host).is_some() {
        set_session_cookie(&mut response, host, "", is_encrypted);
    }
    response
}

/// Sets the session's cookie. An empty token removes it.
pub fn set_session_cookie(
    response: &mut Response,
    host: Option<&HeaderValue>,
    token: &str,
    is_encrypted: bool,
) {
    let secure = if is_encrypted { "; Secure" } else { "" };
    let end = if token.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!("{}={token}; Path=/ui; HttpOnly; SameSite=Strict{secure}{end}", cookie_name(host));
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
}

/// The answer to unknown paths.
pub(crate) async fn no_page() -> Failure {
    Failure(Problem::new(ErrorCode::NotFound, "there is no such page"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_must_come_from_own_page() {
        let host = HeaderValue::from_static("127.0.0.1:7654");
        for (site, origin, expected) in [
            (Some("same-origin"), None, true),
            // `no-referrer` makes browsers send this origin with forms.
            (Some("same-origin"), Some("null"), true),
            (Some("same-site"), Some("http://127.0.0.1:7654"), false),
            (Some("cross-site"), None, false),
            (Some("none"), None, false),
            (None, Some("http://127.0.0.1:7654"), true),
            (None, Some("http://127.0.0.1:7655"), false),
            (None, Some("null"), false),
            (None, None, false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [("sec-fetch-site", site), ("origin", origin)] {
                if let Some(value) = value {
                    headers.insert(name, HeaderValue::from_static(value));
                }
            }
            assert_eq!(is_own_page(&headers, Some(&host)), expected, "{site:?} {origin:?}");
        }
    }
}
