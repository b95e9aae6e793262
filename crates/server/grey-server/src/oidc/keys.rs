//! The endpoints and the signing keys of a provider, as it publishes them.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use axum::http::Request;
use grey_core::WebhookUrl;
use grey_machine::addresses::is_machine_local;
use grey_node::outbound::Outbound;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use super::token::{PublishedKey, VerifyingKey};

/// How long keys count after they were read, so that a removed key ends.
const KEYS_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The pause between two requests for keys, whatever senders of tokens claim.
pub const READ_INTERVAL: Duration = Duration::from_secs(10);
/// The most keys of a provider, and bytes of a document.
const MAX_KEYS: usize = 128;
const DOCUMENT_BYTES: usize = 512 * 1024;

/// The endpoints of a provider (OpenID Connect Discovery).
#[derive(Debug, Clone, Deserialize)]
pub struct Endpoints {
    issuer: String,
    jwks_uri: String,
    #[serde(default)]
    pub authorization_endpoint: Option<String>,
    #[serde(default)]
    pub(crate) token_endpoint: Option<String>,
    #[serde(default)]
    pub(crate) userinfo_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

struct Published {
    endpoints: Endpoints,
    /// The keys with their ids.
    keys: Vec<(Option<String>, VerifyingKey)>,
    read: Instant,
}

/// The published documents of a provider, read when they are needed.
#[derive(Default)]
pub(super) struct Documents {
    published: Mutex<Option<Published>>,
    /// The end and the result of the last read. A read holds this lock and not the other one, because a slow provider
    /// must not delay logins with known keys.
    last_read: Mutex<Option<(Instant, Result<(), String>)>>,
}

/// Sends a request to a provider. Only a provider that the operator names by an address of this machine, or as
/// `localhost`, may lead there.
pub(super) async fn ask<T: DeserializeOwned>(
    outbound: &Outbound,
    issuer: &str,
    url: &str,
    request: Request<Vec<u8>>,
) -> Result<T, String> {
    let split = |url: &str| WebhookUrl::parse(url).map_err(|problem| format!("the provider's URL {problem}"));
    let (of_issuer, url) = (split(issuer)?, split(url)?);
    if of_issuer.is_https && !url.is_https {
        return Err("the provider names a URL without TLS".to_owned());
    }
    let own: Option<IpAddr> = of_issuer.host.parse().ok();
    let is_localhost = of_issuer.host.eq_ignore_ascii_case("localhost");
    let may_reach = |address: IpAddr| {
        !is_machine_local(address) || own == Some(address) || (is_localhost && address.is_loopback())
    };
    let (status, body) = outbound.send(&url, request, DOCUMENT_BYTES, &may_reach).await?;
    let body = body?;
    if !status.is_success() {
        let error = serde_json::from_slice::<Value>(&body).ok();
        let reason = error.as_ref().and_then(|error| error.get("error")?.as_str()).unwrap_or_default();
        let shown: String = reason.chars().filter(char::is_ascii_graphic).take(64).collect();
        return Err(format!("the provider answered {status} {shown}").trim_end().to_owned());
    }
    serde_json::from_slice(&body).map_err(|error| format!("the provider's answer cannot be read: {error}"))
}

async fn get<T: DeserializeOwned>(outbound: &Outbound, issuer: &str, url: &str) -> Result<T, String> {
    let request = Request::get("/").header("accept", "application/json").body(Vec::new());
    ask(outbound, issuer, url, request.map_err(|error| error.to_string())?).await
}

async fn read(outbound: &Outbound, issuer: &str) -> Result<Published, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let endpoints: Endpoints = get(outbound, issuer, &url).await?;
    if endpoints.issuer != issuer {
        let shown: String = endpoints.issuer.chars().take(128).collect();
        return Err(format!("the provider calls itself `{shown}`, and the configuration `{issuer}`"));
    }
    let set: KeySet = get(outbound, issuer, &endpoints.jwks_uri).await?;
    // A provider can have keys for other purposes, and of kinds that this version does not know.
    let keys = set.keys.into_iter().filter_map(|key| serde_json::from_value::<PublishedKey>(key).ok());
    let keys = keys.filter_map(|key| Some((key.kid.clone(), key.verifying()?)));
    Ok(Published { endpoints, keys: keys.take(MAX_KEYS).collect(), read: Instant::now() })
}

impl Documents {
    /// Uses the documents, which are read again if they are old or `find` finds nothing in them.
    async fn find<T>(
        &self,
        outbound: &Outbound,
        issuer: &str,
        find: impl Fn(&Published) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let known = async || {
            let published = self.published.lock().await;
            published.as_ref().filter(|published| published.read.elapsed() < KEYS_TIMEOUT).and_then(&find)
        };
        if let Some(found) = known().await {
            return Ok(Some(found));
        }
        let mut last_read = self.last_read.lock().await;
        // Another login may have read them meanwhile.
        if let Some(found) = known().await {
            return Ok(Some(found));
        }
        if let Some((_, result)) = last_read.as_ref().filter(|(end, _)| end.elapsed() < READ_INTERVAL) {
            return result.clone().map(|()| None).map_err(|reason| format!("{reason}; try again in 10 s"));
        }
        // This result stays if the sender of the token disconnects.
        *last_read = Some((Instant::now(), Err("the provider did not answer a moment ago".to_owned())));
        let fresh = read(outbound, issuer).await;
        *last_read = Some((Instant::now(), fresh.as_ref().map(drop).map_err(String::clone)));
        let fresh = fresh.inspect_err(|reason| {
            tracing::warn!(
                issuer,
                reason,
                "the keys of an identity provider cannot be read; its logins may fail"
            );
        })?;
        let found = find(&fresh);
        *self.published.lock().await = Some(fresh);
        Ok(found)
    }

    /// The key with an id. A token without an id can only have the key of a provider with a single one.
    pub(super) async fn key(
        &self,
        outbound: &Outbound,
        issuer: &str,
        id: Option<&str>,
    ) -> Result<Option<VerifyingKey>, String> {
        let find = |published: &Published| {
            let key = match (id, published.keys.as_slice()) {
                (None, [only]) => Some(only),
                (None, _) => None,
                (Some(_), keys) => keys.iter().find(|(found, _)| found.as_deref() == id),
            };
            key.map(|(_, key)| key.clone())
        };
        self.find(outbound, issuer, find).await
    }

    pub(super) async fn endpoints(&self, outbound: &Outbound, issuer: &str) -> Result<Endpoints, String> {
        let found = self.find(outbound, issuer, |published| Some(published.endpoints.clone())).await?;
        found.ok_or_else(|| "the provider publishes no endpoints".to_owned())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn known_key_is_found_while_the_provider_hangs_and_a_failure_keeps_its_reason() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let (outbound, documents, key) =
            (Outbound::default(), Documents::default(), VerifyingKey::P256(vec![4]));
        let endpoints = serde_json::from_str(r#"{"issuer":"","jwks_uri":""}"#).unwrap();
        let keys = vec![(Some("known".to_owned()), key.clone())];
        *documents.published.lock().await = Some(Published { endpoints, keys, read: Instant::now() });
        let meanwhile = async {
            let _silent = listener.accept().await.unwrap();
            documents.key(&outbound, &issuer, Some("known")).now_or_never()
        };
        let (failed, known) = tokio::join!(documents.key(&outbound, &issuer, Some("new")), meanwhile);
        assert_eq!(known, Some(Ok(Some(key))));
        let again = documents.key(&outbound, &issuer, Some("new")).await;
        assert_eq!(again, Err(format!("{}; try again in 10 s", failed.unwrap_err())));
    }

    #[tokio::test]
    async fn only_an_issuer_at_localhost_leads_to_localhost() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let outbound = Outbound::default();
        let refused = get::<Value>(&outbound, "https://login.example", &url).await.unwrap_err();
        assert!(refused.contains("only an operator can allow"), "{refused}");
        tokio::select! {
            biased;
            accepted = listener.accept() => drop(accepted.unwrap()),
            answer = get::<Value>(&outbound, &url, &url) => panic!("{answer:?}"),
        }
    }
}
