//! The login of browsers by the authorisation code flow with PKCE. The session is an API token in a cookie.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use grey_api::{CodeLogin, Problem, TokenCreated, form_encoded};
use grey_node::random::random;
use grey_proof::Digest;
use grey_server::node::Node;
use grey_server::oidc::Provider;
use grey_ui::{login_failed as failed, own_page, set_session_cookie};
use serde::Deserialize;
use tower::ServiceExt;

/// The beginning of the name of a login's cookie.
const LOGIN_COOKIE: &str = "grey-login";
/// How long a login may take, in seconds.
const LOGIN_S: u32 = 600;
/// The most bytes of an answer of the API.
const ANSWER_BYTES: usize = 64 * 1024;

#[derive(Clone)]
struct WebLogin {
    node: Arc<Node>,
    api: Router,
}

/// Adds the routes `/ui/login/oidc` and `/ui/login/oidc/callback` to those of a listener.
pub(crate) fn with_login(api: Router, node: &Arc<Node>) -> Router {
    if node.providers.for_browsers().next().is_none() {
        return api;
    }
    let state = WebLogin { node: node.clone(), api: api.clone() };
    let routes = Router::new()
        .route("/ui/login/oidc", get(begin))
        .route("/ui/login/oidc/callback", get(finish))
        .route_layer(axum::middleware::from_fn(crate::metered::for_page))
        .with_state(state);
    api.merge(routes)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Headers of pages without scripts, which no cache may keep.
fn guarded() -> [(header::HeaderName, &'static str); 3] {
    [
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
    ]
}

/// The web address of Grey and the client at a provider, if people can log in with it.
fn client(provider: &Provider) -> Option<(&str, &str)> {
    Some((provider.config.web_url.as_deref()?, provider.config.client_id.as_deref()?))
}

fn callback(web_url: &str) -> String {
    format!("{web_url}/ui/login/oidc/callback")
}

/// The attributes of a cookie that scripts cannot read.
fn attributes(web_url: &str) -> &'static str {
    if web_url.starts_with("https:") { "; HttpOnly; Secure" } else { "; HttpOnly" }
}

#[derive(Deserialize)]
struct Begin {
    provider: Option<String>,
    /// The page after the login.
    #[serde(default)]
    next: String,
    /// Whether the browser was led to the `web_url` already. A proxy may change the host, so this happens only once.
    #[serde(default)]
    moved: bool,
}

/// The name of the cookie of a login. Each tab has its own.
fn cookie_name(state: &str) -> String {
    format!("{LOGIN_COOKIE}-{:.16}", Digest::of(state.as_bytes()).to_string())
}

/// The header `Host` as browsers send it: without the default port.
fn host_of(web_url: &str) -> &str {
    let (scheme, host) = web_url.split_once("://").unwrap_or_default();
    host.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(host)
}

/// `GET /ui/login/oidc`: leads the browser to the provider.
async fn begin(
    State(login): State<WebLogin>,
    headers: HeaderMap,
    uri: Uri,
    Query(query): Query<Begin>,
) -> Response {
    let providers = &login.node.providers;
    let provider = match &query.provider {
        Some(name) => providers.named(name).filter(|provider| client(provider).is_some()),
        None => providers.for_browsers().next(),
    };
    let Some((provider, (web_url, client_id))) = provider.and_then(|found| Some((found, client(found)?)))
    else {
        return failed(StatusCode::NOT_FOUND, "there is no such provider");
    };
    let (name, next) = (provider.config.name.as_str(), own_page(&query.next));
    // The browser returns to the `web_url`, and sends only cookies of that host.
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .or(uri.authority().map(Authority::as_str));
    if !query.moved && host != Some(host_of(web_url)) {
        let query = form_encoded(&[("provider", name), ("next", next), ("moved", "true")]);
        return Redirect::to(&format!("{web_url}/ui/login/oidc?{query}")).into_response();
    }
    let endpoint = match providers.endpoints(provider).await {
        Ok(endpoints) => endpoints.authorization_endpoint,
        Err(reason) => return failed(StatusCode::BAD_GATEWAY, &reason),
    };
    let Some(endpoint) = endpoint else {
        return failed(StatusCode::BAD_GATEWAY, "the provider has no endpoint for browsers");
    };
    let (Ok(state), Ok(nonce), Ok(verifier)) = (random(), random(), random()) else {
        return failed(StatusCode::INTERNAL_SERVER_ERROR, "the server has no random numbers");
    };
    let [state, nonce, verifier] = [state, nonce, verifier].map(|bytes| Digest(bytes).to_string());
    let (redirect, scopes) = (callback(web_url), &provider.config.scopes);
    let code_login = CodeLogin {
        client_id,
        redirect: &redirect,
        state: &state,
        nonce: &nonce,
        verifier: &verifier,
        scopes,
    };
    let mut response = Redirect::to(&code_login.page(&endpoint)).into_response();
    let kept = form_encoded(&[
        ("state", &state),
        ("nonce", &nonce),
        ("verifier", &verifier),
        ("provider", name),
        ("next", next),
    ]);
    // The provider's redirect comes from another site, so the cookie is not `Strict`.
    let cookie = format!(
        "{}={kept}; Path=/ui/login/oidc; Max-Age={LOGIN_S}; SameSite=Lax{}",
        cookie_name(&state),
        attributes(web_url)
    );
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

#[derive(Deserialize)]
struct Finish {
    code: Option<String>,
    state: Option<String>,
    error: Option<String>,
}

/// The values of the login that this browser began, from its cookie.
#[derive(Deserialize)]
struct Begun {
    state: String,
    nonce: String,
    verifier: String,
    provider: String,
    next: String,
}

fn begun(headers: &HeaderMap, state: &str) -> Option<Begun> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    let wanted = cookie_name(state);
    let (_, kept) = pairs.find(|(name, _)| *name == wanted)?;
    let Query(begun) = Query::<Begun>::try_from_uri(&format!("/?{kept}").parse().ok()?).ok()?;
    // Digests are compared, so that the time tells nothing about the state.
    (Digest::of(begun.state.as_bytes()) == Digest::of(state.as_bytes())).then_some(begun)
}

/// `GET /ui/login/oidc/callback`: exchanges the provider's code for a session.
async fn finish(State(login): State<WebLogin>, headers: HeaderMap, Query(query): Query<Finish>) -> Response {
    if let Some(error) = &query.error {
        let shown: String = error.chars().take(128).collect();
        return failed(StatusCode::FORBIDDEN, &format!("the provider answered `{shown}`"));
    }
    let (Some(code), Some(state)) = (&query.code, &query.state) else {
        return failed(StatusCode::BAD_REQUEST, "the provider's answer is incomplete");
    };
    let Some(begun) = begun(&headers, state) else {
        return failed(StatusCode::BAD_REQUEST, "the login was not started in this browser, or has expired");
    };
    let provider = login.node.providers.named(&begun.provider);
    let Some((provider, (web_url, client_id))) = provider.and_then(|found| Some((found, client(found)?)))
    else {
        return failed(StatusCode::NOT_FOUND, "there is no such provider");
    };
    let (redirect, nonce, verifier) = (callback(web_url), &begun.nonce, &begun.verifier);
    let code_login = CodeLogin { client_id, redirect: &redirect, state, nonce, verifier, scopes: &[] };
    match session(&login, provider, web_url, code, &code_login).await {
        Ok(token) => entered(web_url, &token, &begun),
        Err((status, reason)) => failed(status, &reason),
    }
}

async fn session(
    login: &WebLogin,
    provider: &Provider,
    web_url: &str,
    code: &str,
    code_login: &CodeLogin<'_>,
) -> Result<String, (StatusCode, String)> {
    let upstream = |reason: String| (StatusCode::BAD_GATEWAY, reason);
    let secret = match &provider.config.client_secret_file {
        None => String::new(),
        Some(path) => tokio::fs::read_to_string(path)
            .await
            .map_err(|_| upstream("the server cannot read the client's secret".to_owned()))?,
    };
    let secret = Some(secret.trim()).filter(|secret| !secret.is_empty());
    let redeemed = login.node.providers.redeem(provider, code_login, code, secret).await.map_err(upstream)?;
    // The API's own endpoint creates the token, so that the leader does it.
    let body = serde_json::to_vec(&redeemed).unwrap_or_default();
    let request = Request::post("/v1/login/oidc")
        .header(header::HOST, host_of(web_url))
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body))
        .map_err(|error| upstream(error.to_string()))?;
    let Ok(response) = login.api.clone().oneshot(request).await;
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), ANSWER_BYTES).await.unwrap_or_default();
    if status.is_success() {
        let created = serde_json::from_slice::<TokenCreated>(&body);
        return created.map(|created| created.token).map_err(|error| upstream(error.to_string()));
    }
    let problem = serde_json::from_slice::<Problem>(&body);
    Err((status, problem.map_or_else(|_| status.to_string(), |problem| problem.detail)))
}

/// Leads a browser with a session to the web page.
fn entered(web_url: &str, token: &str, begun: &Begun) -> Response {
    // Browsers keep a `Strict` cookie back until a page of this site leads on, so this is no redirect.
    let next = escaped(own_page(&begun.next));
    let page = format!(
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={next}\"><title>Login</title>\
         <a href=\"{next}\">Continue</a>"
    );
    let mut response = (guarded(), Html(page)).into_response();
    let host = HeaderValue::from_str(host_of(web_url)).ok();
    set_session_cookie(&mut response, host.as_ref(), token, web_url.starts_with("https:"));
    let name = cookie_name(&begun.state);
    let ended = format!("{name}=; Path=/ui/login/oidc; Max-Age=0; SameSite=Lax{}", attributes(web_url));
    if let Ok(cookie) = HeaderValue::from_str(&ended) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_has_only_a_port_that_browsers_send() {
        let urls = ["https://a:443", "http://a:80", "https://a:80", "https://a:8443"];
        assert_eq!(urls.map(host_of), ["a", "a", "a:80", "a:8443"]);
    }
}
