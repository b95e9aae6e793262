//! Requests to an identity provider (OpenID Connect).

use grey_api::{LoginProvider, LoginRequest, client_authorization, form_encoded};
use rustls::CertificateError;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::{harmless, outside};

/// The most bytes of a provider's answer.
const ANSWER_BYTES: usize = 512 * 1024;
/// How much of the description of a provider's error is shown.
const DESCRIPTION_CHARACTERS: usize = 300;

/// The endpoints of a provider for this program.
#[derive(Deserialize)]
pub struct Endpoints {
    pub authorization_endpoint: Option<String>,
    pub device_authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
}

/// The answer of a token endpoint.
#[derive(Deserialize)]
pub struct Tokens {
    pub id_token: Option<String>,
    access_token: Option<String>,
    pub error: Option<String>,
    pub error_description: Option<String>,
}

impl Tokens {
    /// Whether the provider's refusal is about a parameter. OAuth has no member for that, only the description.
    pub fn names_parameter(&self, name: &str) -> bool {
        [&self.error, &self.error_description].into_iter().flatten().any(|message| message.contains(name))
    }

    /// The error for an answer without an ID token.
    pub fn refusal(&self) -> Error {
        let mut error = refused(self.error.as_deref());
        if let Some(description) = &self.error_description {
            let shown: String = harmless(description).chars().take(DESCRIPTION_CHARACTERS).collect();
            error.message = format!("{}: {shown}", error.message);
        }
        if self.error.as_deref() == Some("invalid_client") || self.names_parameter("client_secret") {
            return error.hint("an operator can give the command line its own client: `cli_client_id`, and `cli_client_secret`");
        }
        error
    }
}

/// The error of a request, with its first cause.
fn no_answer(error: reqwest::Error) -> Error {
    // The path and the query of a request can have a secret.
    let at = error.url().map(|url| format!(" at {}", url.origin().ascii_serialization())).unwrap_or_default();
    let error = error.without_url();
    let cause = harmless(&outside::root_cause(&error));
    let failed = Error::failed(format!("the identity provider{at} does not answer: {cause}"));
    if let Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) =
        outside::cause_of(&error)
    {
        return failed.hint("SSL_CERT_FILE must name a PEM file with the root certificate of the provider");
    }
    failed
}

/// Sends a request and reads a JSON document. Answers with an error are documents, too.
pub async fn answer<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> Result<T, Error> {
    sent(request).await?.document()
}

async fn sent(request: reqwest::RequestBuilder) -> Result<Answer, Error> {
    let mut response = request.header("accept", "application/json").send().await.map_err(no_answer)?;
    let status = response.status();
    let mut body = Vec::new();
    while let Some(part) = response.chunk().await.map_err(no_answer)? {
        body.extend_from_slice(&part);
        if body.len() > ANSWER_BYTES {
            return Err(Error::failed("the identity provider's answer is too long"));
        }
    }
    Ok(Answer { status, body })
}

/// The answer of a provider to a request.
pub struct Answer {
    status: reqwest::StatusCode,
    body: Vec<u8>,
}

impl Answer {
    /// Every endpoint describes its errors as the one for tokens does (RFC 6749, section 5.2).
    pub fn refusal(&self) -> Option<Tokens> {
        serde_json::from_slice::<Tokens>(&self.body).ok().filter(|answer| answer.error.is_some())
    }

    pub fn document<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let status = self.status;
        serde_json::from_slice(&self.body).map_err(|error| match self.refusal() {
            Some(answer) => answer.refusal(),
            _ if [401, 403].contains(&status.as_u16()) => Error::failed(format!(
                "the identity provider refused the credentials of the request: {status}"
            )),
            _ if error.is_data() => {
                let shown: String =
                    harmless(&error.to_string()).chars().take(DESCRIPTION_CHARACTERS).collect();
                Error::failed(format!(
                    "the identity provider answered {status}, in another form than expected: {shown}"
                ))
            }
            _ => Error::failed(format!(
                "the identity provider answered {status}, and nothing that can be read"
            )),
        })
    }
}

/// An error with the reason of a provider.
pub fn refused(reason: Option<&str>) -> Error {
    match reason {
        Some("access_denied") => Error::failed("the login was refused in the browser"),
        reason => {
            let reason = reason.unwrap_or("nothing that can be used");
            Error::failed(format!("the identity provider answered {}", harmless(reason)))
        }
    }
}

/// A provider that lets people log in to Grey.
pub struct ProviderClient {
    client: reqwest::Client,
    pub client_id: String,
    client_secret: Option<String>,
    /// Whether the cluster wants the access token.
    userinfo: bool,
    pub scopes: Vec<String>,
    pub endpoints: Endpoints,
}

impl ProviderClient {
    /// Reads the provider's endpoints.
    pub async fn new(provider: &LoginProvider) -> Result<ProviderClient, Error> {
        let client_id = provider.client_id.clone().ok_or_else(|| {
            Error::usage(format!("the provider {} is for programs only", harmless(&provider.name)))
                .hint("CI jobs use --id-token-env or --github-actions")
        })?;
        let client = outside::identity_provider()?;
        let published = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
        let endpoints = answer(client.get(published)).await?;
        let client_secret = provider.client_secret.clone();
        let scopes = provider.scopes.clone();
        Ok(ProviderClient {
            client,
            client_id,
            client_secret,
            userinfo: provider.userinfo,
            scopes,
            endpoints,
        })
    }

    /// Sends a form to an endpoint, with the client's secret if it has one.
    pub async fn post<T: DeserializeOwned>(&self, url: &str, form: &str) -> Result<T, Error> {
        self.send(url, form).await?.document()
    }

    /// Like [`ProviderClient::post`], for a caller that reads refusals itself.
    pub async fn send(&self, url: &str, form: &str) -> Result<Answer, Error> {
        let request = || self.client.post(url).header("content-type", "application/x-www-form-urlencoded");
        let Some(secret) = &self.client_secret else { return sent(request().body(form.to_owned())).await };
        let first =
            sent(request().body(format!("{form}&{}", form_encoded(&[("client_secret", secret)])))).await?;
        // A client is registered for one way of sending its secret, and no document tells which.
        if first.refusal().and_then(|refusal| refusal.error).as_deref() != Some("invalid_client") {
            return Ok(first);
        }
        let credentials = client_authorization(&self.client_id, secret);
        sent(request().header("authorization", credentials).body(form.to_owned())).await
    }

    /// The request for a token of the cluster, from the provider's tokens.
    pub fn login(&self, tokens: Tokens, nonce: Option<String>) -> Result<LoginRequest, Error> {
        let Some(id_token) = tokens.id_token.clone() else { return Err(tokens.refusal()) };
        Ok(LoginRequest { id_token, nonce, access_token: tokens.access_token.filter(|_| self.userinfo) })
    }

    /// Asks for tokens.
    pub async fn tokens(&self, form: &str) -> Result<Tokens, Error> {
        match &self.endpoints.token_endpoint {
            Some(url) => self.post(url, form).await,
            None => Err(Error::failed("the identity provider has no endpoint for tokens")),
        }
    }
}
