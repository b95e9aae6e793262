//! A login with a code that a person confirms in any browser (RFC 8628).

use std::time::{Duration, Instant};

use grey_api::{LoginRequest, code_challenge, form_encoded, login_scope};
use serde::Deserialize;

use super::provider::ProviderClient;
use crate::error::Error;
use crate::random::fresh_key;
use crate::{NoticeKind, Reporter, harmless};

/// The interval between two questions for the result of a login, in seconds, if the provider names none (RFC 8628).
const POLL_S: u64 = 5;
/// Consecutive questions without a readable answer that a login outlasts.
const MAX_FAILURES: u32 = 3;

/// A login that waits for a person.
#[derive(Deserialize)]
struct Device {
    device_code: String,
    user_code: String,
    verification_uri: Option<String>,
    /// Google's name of `verification_uri`. Some providers send both.
    verification_url: Option<String>,
    verification_uri_complete: Option<String>,
    expires_in: Seconds,
    interval: Option<Seconds>,
}

/// Seconds, which some providers send as a text.
#[derive(Deserialize)]
#[serde(untagged)]
enum Seconds {
    Number(u64),
    Text(String),
}

impl Seconds {
    fn get(&self) -> Option<u64> {
        match self {
            Seconds::Number(seconds) => Some(*seconds),
            Seconds::Text(text) => text.trim().parse().ok(),
        }
    }
}

/// Begins a login by a device. Returns it with its verifier, if the provider demands PKCE: the device flow does not
/// define it, so other providers get none.
async fn begin_device(provider: &ProviderClient, endpoint: &str) -> Result<(Device, Option<String>), Error> {
    let form = form_encoded(&[("client_id", &provider.client_id), ("scope", &login_scope(&provider.scopes))]);
    let answer = provider.send(endpoint, &form).await?;
    if !answer.refusal().is_some_and(|refusal| refusal.names_parameter("code_challenge")) {
        return Ok((answer.document()?, None));
    }
    let verifier = format!("{}{}", fresh_key()?, fresh_key()?);
    let challenge = code_challenge(&verifier);
    let pkce = form_encoded(&[("code_challenge", &challenge), ("code_challenge_method", "S256")]);
    Ok((provider.post(endpoint, &format!("{form}&{pkce}")).await?, Some(verifier)))
}

/// Lets a person log in with any browser.
pub async fn by_device(
    provider: &ProviderClient,
    endpoint: &str,
    reporter: &dyn Reporter,
) -> Result<LoginRequest, Error> {
    let (login, verifier) = begin_device(provider, endpoint).await.map_err(|error| match error.hint {
        None => error.hint("if the client may not use the device flow, log in with --browser"),
        Some(_) => error,
    })?;
    let address = login.verification_uri_complete.or(login.verification_uri).or(login.verification_url);
    let (Some(address), Some(valid_s)) = (address, login.expires_in.get()) else {
        let error = Error::failed("the identity provider's answer lacks `verification_uri` or `expires_in`");
        return Err(error.hint("log in with --browser"));
    };
    reporter.notify(NoticeKind::Prompt, &format!("open {}", harmless(&address)));
    reporter.notify(NoticeKind::Prompt, &format!("and confirm the code {}", harmless(&login.user_code)));
    let begun = Instant::now();
    let mut interval_s = login.interval.and_then(|interval| interval.get()).unwrap_or(POLL_S).clamp(1, 60);
    let mut fields = vec![
        ("client_id", provider.client_id.as_str()),
        ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
        ("device_code", &login.device_code),
    ];
    fields.extend(verifier.as_deref().map(|verifier| ("code_verifier", verifier)));
    let asked = form_encoded(&fields);
    let mut failures = 0;
    while begun.elapsed().as_secs() < valid_s {
        tokio::time::sleep(Duration::from_secs(interval_s)).await;
        let tokens = match provider.tokens(&asked).await {
            Ok(tokens) => tokens,
            Err(_) if failures < MAX_FAILURES => {
                failures += 1;
                continue;
            }
            Err(error) => return Err(error),
        };
        failures = 0;
        match (&tokens.id_token, tokens.error.as_deref()) {
            (None, Some("authorization_pending")) => {}
            (None, Some("slow_down")) => interval_s += POLL_S,
            (None, Some("expired_token")) => break,
            _ => return provider.login(tokens, None),
        }
    }
    Err(Error::failed("nobody confirmed the login in time").hint("run `grey login` again"))
}
