//! Logins by OpenID Connect: ID tokens of the operator's providers, checked and mapped to a tenant and a role.

mod holder;
mod keys;
mod login_name;
mod rules;
mod token;
mod userinfo;

use axum::http::Request;
use axum::http::request::Builder;
use grey_api::{CodeLogin, LoginRequest, Role, client_authorization};
use grey_core::{LoginNonce, limits};
use grey_node::clock::wall_ms;
use grey_node::config::OidcProvider;
use grey_node::outbound::Outbound;
use grey_proof::DigestBuilder;
use holder::Holder;
use keys::Documents;
pub(crate) use keys::Endpoints;
pub use keys::READ_INTERVAL;
use serde::Deserialize;
use serde_json::{Map, Value};
use token::Unverified;

/// The largest ID token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 * 1024;
/// The accepted difference between the clocks of the provider and of this server, in seconds.
const CLOCK_LEEWAY_S: u64 = 30;

/// An authenticated identity, with its rights.
#[derive(Debug)]
pub struct Identity {
    pub name: String,
    pub subject: String,
    pub login: Option<String>,
    pub role: Role,
    pub tenant: Option<String>,
    pub nonce: Option<LoginNonce>,
}

/// The reason why an ID token authenticates nobody.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The token is wrong, or no rule gives it rights.
    #[error("{0}")]
    Refused(String),
    /// The token cannot be checked now.
    #[error("the keys of the identity provider cannot be read: {0}")]
    Provider(String),
    #[error("UserInfo of the identity provider cannot be read: {0}")]
    UserInfo(String),
}

impl From<String> for LoginError {
    fn from(reason: String) -> LoginError {
        LoginError::Refused(reason)
    }
}

impl From<&str> for LoginError {
    fn from(reason: &str) -> LoginError {
        LoginError::Refused(reason.to_owned())
    }
}

/// A provider with its published keys.
pub struct Provider {
    pub config: OidcProvider,
    documents: Documents,
}

/// The providers of the configuration.
pub struct Providers {
    pub all: Vec<Provider>,
    outbound: Outbound,
}

/// The answer of a token endpoint.
#[derive(Deserialize)]
struct TokenAnswer {
    id_token: String,
    access_token: Option<String>,
}

fn text<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
}

/// The name that jobs and listings show, from the claim that people know best.
fn name(claims: &Map<String, Value>) -> String {
    let claim = ["email", "preferred_username", "name", "sub"].iter().find_map(|name| text(claims, name));
    let mut name: String = claim.unwrap_or("unknown").chars().filter(|letter| !letter.is_control()).collect();
    while name.len() > limits::NAME_BYTES {
        name.pop();
    }
    name
}

impl Providers {
    pub fn new(config: Vec<OidcProvider>) -> Providers {
        let all = config.into_iter().map(|config| Provider { config, documents: Documents::default() });
        Providers { all: all.collect(), outbound: Outbound::default() }
    }

    /// The providers with which people can log in to the web page.
    pub fn for_browsers(&self) -> impl Iterator<Item = &Provider> {
        let is_for_browsers =
            |provider: &&Provider| provider.config.web_url.is_some() && provider.config.client_id.is_some();
        self.all.iter().filter(is_for_browsers)
    }

    pub fn named(&self, name: &str) -> Option<&Provider> {
        self.all.iter().find(|provider| provider.config.name == name)
    }

    /// Checks the ID token of a login.
    pub async fn identify(&self, login: &LoginRequest) -> Result<(&Provider, Identity), LoginError> {
        let (token, nonce) = (login.id_token.as_str(), login.nonce.as_deref());
        if token.len() > MAX_TOKEN_BYTES {
            return Err(format!("the ID token has more than {MAX_TOKEN_BYTES} bytes").into());
        }
        let unverified = Unverified::parse(token)?;
        let issuer = unverified.issuer();
        let provider =
            self.all.iter().find(|provider| provider.config.issuer == issuer).ok_or_else(|| {
                let shown: String = issuer.chars().filter(|letter| !letter.is_control()).take(128).collect();
                format!("no provider with the issuer `{shown}` is configured")
            })?;
        let config = &provider.config;
        let key = provider.documents.key(&self.outbound, &config.issuer, unverified.key_id.as_deref()).await;
        let key = key
            .map_err(LoginError::Provider)?
            .ok_or("the provider does not publish the key that signed the ID token")?;
        let mut claims = unverified.verify(&key).ok_or("the signature of the ID token is wrong")?;
        check_claims(&claims, config, wall_ms() / 1_000)?;
        check_party(&claims, config)?;
        let nonce = login_nonce(&claims, nonce, config)?;
        if config.userinfo && Holder::of(&claims, config) == Holder::Person {
            self.add_userinfo(provider, login.access_token.as_deref(), &mut claims).await?;
        }
        let (role, tenant) = rules::mapped(config, &claims).inspect_err(|reason| {
            tracing::info!(provider = config.name, name = name(&claims), reason, "a login was refused");
        })?;
        let mut subject: String = text(&claims, "sub").unwrap_or_default().to_owned();
        while subject.len() > limits::LOGIN_TEXT_BYTES {
            subject.pop();
        }
        Ok((
            provider,
            Identity {
                name: name(&claims),
                login: login_name::of(&claims, config),
                subject,
                role,
                tenant,
                nonce,
            },
        ))
    }

    pub async fn endpoints(&self, provider: &Provider) -> Result<Endpoints, String> {
        provider.documents.endpoints(&self.outbound, &provider.config.issuer).await
    }

    /// Exchanges the code of a browser's login for the request that logs it in.
    pub async fn redeem(
        &self,
        provider: &Provider,
        login: &CodeLogin<'_>,
        code: &str,
        secret: Option<&str>,
    ) -> Result<LoginRequest, String> {
        let endpoint = self.endpoints(provider).await?.token_endpoint;
        let endpoint = endpoint.ok_or("the provider has no endpoint for tokens")?;
        let ask = async |request: Builder, form: String| -> Result<TokenAnswer, String> {
            let request = request
                .header("content-type", "application/x-www-form-urlencoded")
                .header("accept", "application/json")
                .body(form.into_bytes())
                .map_err(|error| error.to_string())?;
            keys::ask(&self.outbound, &provider.config.issuer, &endpoint, request).await
        };
        let answer = match (ask(Request::post("/"), login.redemption(code, secret)).await, secret) {
            // A client is registered for one way of sending its secret, and no document tells which.
            (Err(reason), Some(secret)) if reason.contains("invalid_client") => {
                let credentials = client_authorization(login.client_id, secret);
                ask(Request::post("/").header("authorization", credentials), login.redemption(code, None))
                    .await?
            }
            (answer, _) => answer?,
        };
        let access_token = answer.access_token.filter(|_| provider.config.userinfo);
        Ok(LoginRequest { id_token: answer.id_token, nonce: Some(login.nonce.to_owned()), access_token })
    }
}

/// The nonce that the cluster notes. A token for another login has another one, or none.
fn login_nonce(
    claims: &Map<String, Value>,
    expected: Option<&str>,
    config: &OidcProvider,
) -> Result<Option<LoginNonce>, String> {
    let found = text(claims, "nonce");
    if found != expected {
        return Err("the ID token belongs to another login: its nonce differs".to_owned());
    }
    let Some(nonce) = found else { return Ok(None) };
    let expires_s = claims.get("exp").and_then(Value::as_f64).unwrap_or_default() as u64;
    let mut digest = DigestBuilder::domain("grey/oidc-nonce/v1");
    digest.field(config.issuer.as_bytes());
    digest.field(nonce.as_bytes());
    let expires_wall_ms = expires_s.saturating_add(2 * CLOCK_LEEWAY_S).saturating_mul(1_000);
    Ok(Some(LoginNonce { digest: digest.finish(), expires_wall_ms }))
}

/// Checks the audience and the times of a token whose issuer and signature are right.
fn check_claims(claims: &Map<String, Value>, config: &OidcProvider, now_s: u64) -> Result<(), String> {
    let mut audiences = config.clients().chain([config.audience.as_str()]);
    if !audiences.any(|audience| holder::has_audience(claims, audience)) {
        return Err(format!("the ID token has another audience than `{}`", config.audience));
    }
    // Times can have fractions of seconds.
    let time_s = |name: &str| claims.get(name).and_then(Value::as_f64).map(|time_s| time_s as u64);
    let expires_s = time_s("exp").ok_or("the ID token has no time in `exp`")?;
    if now_s >= expires_s.saturating_add(CLOCK_LEEWAY_S) {
        return Err("the ID token has expired".to_owned());
    }
    let begins_s = time_s("nbf");
    if claims.contains_key("nbf") && begins_s.is_none_or(|begins_s| begins_s > now_s + CLOCK_LEEWAY_S) {
        return Err("the ID token is not valid yet; compare the clocks".to_owned());
    }
    text(claims, "sub").map(drop).ok_or_else(|| "the ID token has no subject in `sub`".to_owned())
}

/// A token for several audiences names the client that asked for it (OpenID Connect Core, section 3.1.3.7).
fn check_party(claims: &Map<String, Value>, config: &OidcProvider) -> Result<(), String> {
    let has_others = claims.get("aud").and_then(Value::as_array).is_some_and(|all| all.len() > 1);
    if !has_others || config.clients().next().is_none() {
        return Ok(());
    }
    match text(claims, "azp") {
        None => Err("the ID token has several audiences, and does not name its client in `azp`".to_owned()),
        Some(party) if config.clients().any(|client| client == party) => Ok(()),
        Some(_) => Err("the ID token was made for another client".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use grey_node::config::Configuration;

    use super::*;

    #[test]
    fn tokens_of_the_clients_are_accepted_beside_those_for_the_audience() {
        let text = "[server]\ndata_dir = '/d'\nlisten = '127.0.0.1'\n[oidc.a]\nissuer = 'https://login.example'\n\
                    audience = 'jobs'\nclient_id = 'people'\n[[oidc.a.rule]]\nclaims = { a = 'b' }\nrole = 'operator'";
        let config = text.parse::<Configuration>().unwrap().server().unwrap().oidc.remove(0);
        for (audience, expected) in [("jobs", true), ("people", true), ("other", false)] {
            let claims = serde_json::json!({ "aud": audience, "exp": 1_000, "sub": "ada" });
            assert_eq!(check_claims(claims.as_object().unwrap(), &config, 0).is_ok(), expected, "{audience}");
        }
    }
}
