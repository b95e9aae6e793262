//! The login with an API token.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Form, FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use grey_api::{ErrorCode, Problem};
use serde::Deserialize;

use crate::Api;
use crate::chrome::page;
use crate::frame::{guarded, set_session_cookie};
use crate::query::Query;
use crate::session::{Failure, Session, host, is_token};

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage {
    /// The page to show after the login.
    next: String,
    problem: Option<String>,
    providers: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LoginQuery {
    next: String,
    /// Whether a session has ended.
    ended: bool,
}

#[derive(Deserialize)]
struct LoginForm {
    token: String,
    #[serde(default)]
    next: String,
}

/// A page of this server. Anything else becomes the first page.
pub fn own_page(next: &str) -> &str {
    let rest = next.strip_prefix("/ui").unwrap_or("-");
    let is_page = rest.is_empty() || rest.starts_with(['/', '?']);
    let is_plain = rest.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_page && is_plain && !rest.starts_with("/log") { next } else { "/ui" }
}

/// `GET /ui/login`. `grey ui` opens it with a token behind `#`, which browsers send to no server.
pub(crate) async fn form(State(api): State<Arc<Api>>, Query(query): Query<LoginQuery>) -> Response {
    let problem = query.ended.then(|| "Your session has ended. Log in again.".to_owned());
    page(&LoginPage { next: own_page(&query.next).to_owned(), problem, providers: api.providers.clone() })
}

#[derive(Template)]
#[template(path = "login_failed.html")]
struct LoginFailedPage<'a> {
    reason: &'a str,
}

/// A page with the reason why a login through an identity provider has failed.
pub fn login_failed(status: StatusCode, reason: &str) -> Response {
    guarded((status, page(&LoginFailedPage { reason })).into_response())
}

/// `POST /ui/login`.
pub(crate) async fn enter(State(api): State<Arc<Api>>, request: Request) -> Result<Response, Failure> {
    let host = host(request.headers(), request.uri());
    let client = request.extensions().clone();
    let read = Form::<LoginForm>::from_request(request, &()).await;
    let Form(form) =
        read.map_err(|error| Problem::new(ErrorCode::InvalidRequest, format!("the form: {error}")))?;
    let (token, next) = (form.token.trim(), own_page(&form.next));
    let refused = |problem: &str| {
        let problem = Some(problem.to_owned());
        Ok(page(&LoginPage { next: next.to_owned(), problem, providers: api.providers.clone() }))
    };
    if !is_token(token) {
        return refused("This is not a token. A token is one word, as `grey token create` prints it.");
    }
    match Session::new(&api, token.to_owned(), host.clone(), &client).user().await {
        Ok(_) => {
            let mut response = Redirect::to(next).into_response();
            set_session_cookie(&mut response, host.as_ref(), token, api.is_encrypted);
            Ok(response)
        }
        Err(Failure(problem)) if problem.code == ErrorCode::Unauthorized => {
            refused("The cluster does not know this token, or it has expired.")
        }
        Err(failure) => Err(failure),
    }
}

/// `POST /ui/logout`. The token itself stays valid.
pub(crate) async fn leave(State(api): State<Arc<Api>>, request: Request) -> Response {
    let mut response = Redirect::to("/ui/login").into_response();
    set_session_cookie(&mut response, host(request.headers(), request.uri()).as_ref(), "", api.is_encrypted);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_leads_only_to_pages_of_this_server() {
        for (next, expected) in [
            ("/ui/jobs/j7?state=failed", "/ui/jobs/j7?state=failed"),
            ("/ui?search=a", "/ui?search=a"),
            ("", "/ui"),
            ("/uint", "/ui"),
            ("//example.com", "/ui"),
            ("https://example.com/ui", "/ui"),
            ("/ui/\\example.com", "/ui"),
            ("/ui/logout", "/ui"),
            ("/ui/a\r\nb", "/ui"),
        ] {
            assert_eq!(own_page(next), expected, "{next}");
        }
    }
}
