//! Requests to one repository of a registry, as the OCI Distribution Specification has them.

use grey_taskfile::inputs::{DEFAULT_REGISTRY, ImageName};
use reqwest::header::{ACCEPT, WWW_AUTHENTICATE};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;

use super::credentials::{self, Credentials};
use crate::cli::error::CliError;
use crate::cli::output::harmless;
use crate::cli::outside;

/// The most bytes of a manifest, a configuration or a token.
pub(super) const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
const MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

enum Authorization {
    Basic(String, String),
    Bearer(String),
}

pub(super) struct Repository {
    name: ImageName,
    client: Client,
    /// The addresses of the registry that are left to try.
    origins: Vec<String>,
    /// The host whose credentials are sent.
    host: String,
    authorization: Option<Authorization>,
}

/// The value of a parameter in a challenge, such as `Bearer realm="https://a/token",service="a"`.
fn parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let rest = challenge.get(challenge.to_ascii_lowercase().find(&format!("{name}="))? + name.len() + 1..)?;
    rest.strip_prefix('"').map_or_else(|| rest.split([',', ' ']).next(), |quoted| quoted.split('"').next())
}

fn is_loopback(registry: &str) -> bool {
    let url = Url::parse(&format!("http://{registry}")).ok();
    let host = url.as_ref().and_then(Url::host_str).unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The innermost cause, which says what happened.
pub(super) fn cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes
        .skip(1)
        .last()
        .map_or_else(|| "the request failed".to_owned(), |cause| harmless(&cause.to_string()))
}

impl Repository {
    /// Sends nothing.
    pub(super) fn open(name: &ImageName) -> Result<Repository, CliError> {
        let variable =
            |name: &str| std::env::var(name).map(|value| value.trim().to_owned()).unwrap_or_default();
        let mirror = Some(variable("GREY_REGISTRY_MIRROR"))
            .filter(|mirror| !mirror.is_empty() && name.registry == DEFAULT_REGISTRY);
        let mirror = mirror
            .as_deref()
            .map(|mirror| mirror.split_once("://").map_or(mirror, |(_, rest)| rest).trim_end_matches('/'));
        let host = mirror.unwrap_or(&name.registry).to_owned();
        let address = if host == DEFAULT_REGISTRY { "registry-1.docker.io" } else { &host };
        let mut origins = vec![format!("https://{address}")];
        if is_loopback(&host)
            || variable("GREY_INSECURE_REGISTRIES").split(',').any(|other| other.trim() == host)
        {
            origins.push(format!("http://{address}"));
        }
        let client = outside::registry(is_loopback(&host))
            .map_err(|error| CliError::failed(format!("cannot pull {name}: {}", cause(&error))))?;
        Ok(Repository { name: name.clone(), client, origins, host, authorization: None })
    }

    pub(super) fn failed(&self, reason: impl std::fmt::Display) -> CliError {
        CliError::failed(format!("cannot pull {}: {reason}", self.name))
    }

    fn refused(&self) -> CliError {
        self.failed("the registry refuses access, or has no such image, and no file has this name")
            .hint(format!("check the name, or log in with `docker login {}`", self.host))
    }

    async fn send(&mut self, path: &str) -> Result<Response, CliError> {
        loop {
            let origin = self.origins.first().map_or("", String::as_str);
            let request = self
                .client
                .get(format!("{origin}/v2/{}/{path}", self.name.repository))
                .header(ACCEPT, MEDIA_TYPES);
            // The client drops this header at a redirect to another host.
            let request = match &self.authorization {
                None => request,
                Some(Authorization::Basic(user, password)) => request.basic_auth(user, Some(password)),
                Some(Authorization::Bearer(token)) => request.bearer_auth(token),
            };
            match request.send().await {
                Ok(answer) => return Ok(answer),
                Err(_) if self.origins.len() > 1 => drop(self.origins.remove(0)),
                Err(error) => {
                    return Err(self.failed(format_args!("{}, and no file has this name", cause(&error))).hint(
                        "check the name and the network; GREY_INSECURE_REGISTRIES lists registries without TLS",
                    ));
                }
            }
        }
    }

    /// The request for a token that a challenge asks for.
    fn token_request(
        &self,
        challenge: &str,
        credentials: Option<Credentials>,
    ) -> Result<RequestBuilder, CliError> {
        let realm = parameter(challenge, "realm").and_then(|realm| Url::parse(realm).ok());
        let is_plain = self.origins.first().is_some_and(|origin| origin.starts_with("http://"));
        let realm = realm.filter(|realm| realm.scheme() == "https" || is_plain);
        let realm =
            realm.ok_or_else(|| self.failed("the registry names no encrypted address for its login"))?;
        let scope = format!("repository:{}:pull", self.name.repository);
        let mut fields = vec![("scope", scope.as_str())];
        fields.extend(parameter(challenge, "service").map(|service| ("service", service)));
        Ok(match credentials {
            None => self.client.get(realm).query(&fields),
            Some(Credentials::Password { user, password }) => {
                self.client.get(realm).query(&fields).basic_auth(user, Some(password))
            }
            Some(Credentials::RefreshToken(token)) => {
                fields.extend([
                    ("grant_type", "refresh_token"),
                    ("client_id", "grey"),
                    ("refresh_token", &token),
                ]);
                self.client.post(realm).form(&fields)
            }
        })
    }

    async fn log_in(&mut self, challenge: &str) -> Result<(), CliError> {
        let credentials = credentials::of(&self.host)?;
        if !challenge.to_ascii_lowercase().starts_with("bearer") {
            let Some(Credentials::Password { user, password }) = credentials else {
                return Err(self.refused());
            };
            self.authorization = Some(Authorization::Basic(user, password));
            return Ok(());
        }
        let answer = self
            .token_request(challenge, credentials)?
            .send()
            .await
            .map_err(|error| self.failed(cause(&error)))?;
        let token = serde_json::from_slice::<Token>(&self.whole(answer).await?).ok();
        let token =
            token.and_then(|token| token.token.or(token.access_token)).ok_or_else(|| self.refused())?;
        self.authorization = Some(Authorization::Bearer(token));
        Ok(())
    }

    /// A successful answer. A token can expire during a pull, so each request may log in.
    pub(super) async fn get(&mut self, path: &str) -> Result<Response, CliError> {
        let mut answer = self.send(path).await?;
        let challenge =
            answer.headers().get(WWW_AUTHENTICATE).and_then(|value| value.to_str().ok()).map(str::to_owned);
        if let Some(challenge) = challenge.filter(|_| answer.status() == StatusCode::UNAUTHORIZED) {
            self.log_in(&challenge).await?;
            answer = self.send(path).await?;
        }
        match answer.status() {
            status if status.is_success() => Ok(answer),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(self.refused()),
            StatusCode::NOT_FOUND => Err(self
                .failed("the registry has no such image, and no file has this name")
                .hint("check the name and the tag")),
            StatusCode::TOO_MANY_REQUESTS => Err(self
                .failed("the registry limits the number of pulls")
                .hint("try again later, log in with `docker login`, or set GREY_REGISTRY_MIRROR")),
            status => Err(self
                .failed(format_args!("the registry answers with status {status}"))
                .hint("try again later")),
        }
    }

    pub(super) async fn whole(&self, mut answer: Response) -> Result<Vec<u8>, CliError> {
        let mut bytes = Vec::new();
        while let Some(piece) = answer.chunk().await.map_err(|error| self.failed(cause(&error)))? {
            bytes.extend(piece);
            if bytes.len() as u64 > MAX_DOCUMENT_BYTES {
                return Err(self.failed(format_args!("a document has more than {MAX_DOCUMENT_BYTES} bytes")));
            }
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_has_parameters_with_and_without_quotes() {
        let challenge =
            r#"Bearer Realm="https://login.example/token?a=1,2",service=registry.example,scope="x""#;
        let found = ["realm", "service", "error"].map(|name| parameter(challenge, name));
        assert_eq!(found, [Some("https://login.example/token?a=1,2"), Some("registry.example"), None]);
    }
}
