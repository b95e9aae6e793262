//! Keys from a cloud, by the library's providers. With incomplete settings the library would ask the metadata service
//! instead, so its client reaches only the URL of the provider that the configuration names.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use object_store::{HeaderValue, RetryConfig};
use reqwest::Url;
use reqwest::header::AUTHORIZATION;

use super::keys::{BucketKeys, KeySource};
use super::refusal::{element, root_cause};
use super::requests::{Connector, text_of};
use crate::config::{KeyProvider, read_bounded};

const INSTANCE_URL: &str = "http://169.254.169.254";
const CONTAINER_URL: &str = "http://169.254.170.2";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TOKEN_BYTES: u64 = 64 << 10;

/// The client of one provider.
#[derive(Debug)]
struct ProviderClient {
    client: HttpClient,
    url: Url,
    /// The token of a container, in a file or as text.
    token_file: Option<String>,
    token: Option<String>,
}

fn failed(reason: impl ToString) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(reason.to_string()))
}

impl ProviderClient {
    fn authorization(&self) -> Result<Option<HeaderValue>, HttpError> {
        let token = match &self.token_file {
            Some(file) => Some(read_bounded(Path::new(file), MAX_TOKEN_BYTES).map_err(failed)?),
            None => self.token.clone().map(String::into_bytes),
        };
        let header = token.map(|token| HeaderValue::from_bytes(token.trim_ascii())).transpose();
        header.map_err(|_| failed("the container's token has control characters"))
    }
}

#[tonic::async_trait]
impl HttpService for ProviderClient {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = Url::parse(&request.uri().to_string()).map_err(failed)?;
        if url.origin() != self.url.origin() {
            return Err(failed("the request is for a host that the configuration does not name"));
        }
        request.headers_mut().remove(AUTHORIZATION);
        request.headers_mut().extend(self.authorization()?.map(|token| (AUTHORIZATION, token)));
        let (head, body) = self.client.execute(request).await?.into_parts();
        let text = text_of(body).await;
        // The text of a refusal may repeat the token.
        let text =
            if head.status.is_success() { text.trim() } else { element(&text, "Code").unwrap_or_default() };
        // The library puts these 2 answers into its next request, and panics if they do not fit there.
        let is_word = text.len() <= 1_024
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=,.@_-".contains(&byte));
        if !is_word && ["/api/token", "/security-credentials/"].iter().any(|end| url.path().ends_with(end)) {
            return Err(failed("the answer is not that of a metadata service"));
        }
        Ok(HttpResponse::from_parts(head, Bytes::from(text.to_owned()).into()))
    }
}

/// The URL of a provider, the library's key for it, and its other settings.
fn settings(
    provider: KeyProvider,
    region: &str,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<(String, Key, AmazonS3Builder), String> {
    let needed = |name: &str| variable(name).ok_or_else(|| format!("{name} is not set"));
    let builder = AmazonS3Builder::new().with_bucket_name("unused");
    Ok(match provider {
        KeyProvider::WebIdentity => {
            let builder = builder
                .with_config(Key::WebIdentityTokenFile, needed("AWS_WEB_IDENTITY_TOKEN_FILE")?)
                .with_config(Key::RoleArn, needed("AWS_ROLE_ARN")?)
                .with_config(
                    Key::RoleSessionName,
                    variable("AWS_ROLE_SESSION_NAME").unwrap_or("grey".to_owned()),
                );
            let url = variable("AWS_ENDPOINT_URL_STS").or_else(|| variable("AWS_ENDPOINT_URL"));
            let url = url.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
            let allows_http =
                variable("AWS_ALLOW_HTTP").is_some_and(|on| on == "1" || on.eq_ignore_ascii_case("true"));
            if !url.starts_with("https://") && !allows_http {
                return Err(format!("{url} is not encrypted, and AWS_ALLOW_HTTP is not set"));
            }
            (url, Key::StsEndpoint, builder)
        }
        KeyProvider::Container => {
            let url = match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
                Some(path) => format!("{CONTAINER_URL}/{}", path.trim_start_matches('/')),
                None => needed("AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
            };
            // The library demands a file, which not every platform has. `ProviderClient` adds the token.
            let builder = builder.with_config(Key::ContainerAuthorizationTokenFile, "/dev/null");
            (url, Key::ContainerCredentialsFullUri, builder)
        }
        KeyProvider::Instance => {
            if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|off| off.eq_ignore_ascii_case("true")) {
                return Err("AWS_EC2_METADATA_DISABLED is true".to_owned());
            }
            let url = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
            (
                url.as_deref().unwrap_or(INSTANCE_URL).trim_end_matches('/').to_owned(),
                Key::MetadataEndpoint,
                builder,
            )
        }
    })
}

impl KeySource {
    /// The keys of a provider, with its usual variables. Sends nothing.
    ///
    /// # Errors
    /// When a variable is missing or wrong.
    pub fn of_provider(
        provider: KeyProvider,
        region: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<KeySource, String> {
        let wrong =
            |reason: String| format!("`content.credentials` is \"{}\", but {reason}", provider.name());
        let (text, key, builder) = settings(provider, region, &variable).map_err(wrong)?;
        let is_usable =
            |url: &Url| matches!(url.scheme(), "http" | "https") && text.parse::<hyper::Uri>().is_ok();
        let url = Url::parse(&text)
            .ok()
            .filter(is_usable)
            .ok_or_else(|| wrong(format!("`{text}` is not a URL")))?;
        let client =
            grey_api::web::client().timeout(REQUEST_TIMEOUT).redirect(reqwest::redirect::Policy::none());
        // A proxy would answer with the role of its own machine.
        let client = if provider == KeyProvider::WebIdentity { client } else { client.no_proxy() };
        let of_container = |name: &str| variable(name).filter(|_| provider == KeyProvider::Container);
        let origin = url.origin().ascii_serialization();
        let client = ProviderClient {
            client: HttpClient::new(client.build().map_err(|error| wrong(root_cause(&error)))?),
            url,
            token_file: of_container("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            token: of_container("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
        };
        let builder = builder
            .with_config(key, text)
            .with_http_connector(Connector(HttpClient::new(client)))
            .with_retry(RetryConfig {
                max_retries: 1,
                retry_timeout: REQUEST_TIMEOUT,
                ..RetryConfig::default()
            });
        Ok(KeySource(Arc::new(move || {
            // A provider that is used again would return refused keys from its cache.
            let (store, origin) = (builder.clone().build(), origin.clone());
            async move {
                let said = |error: object_store::Error| format!("{origin}: {}", root_cause(&error));
                let credential = store.map_err(said)?.credentials().get_credential().await.map_err(said)?;
                Ok(BucketKeys { credential, lifetime: None })
            }
            .boxed()
        })))
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use object_store::client::HttpRequestBody;

    use super::*;

    const JSON: &str =
        r#"{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#;
    const XML: &str = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>id</AccessKeyId>\
        <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>\
        </Credentials></AssumeRoleWithWebIdentityResult></R>";

    /// All providers on the loopback interface: their URL, and the last request with its token.
    async fn mock() -> (String, Arc<Mutex<String>>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, last) =
            (format!("http://{}", listener.local_addr().unwrap()), Arc::<Mutex<String>>::default());
        let noted = last.clone();
        let answer = async move |uri: hyper::Uri, headers: hyper::HeaderMap| {
            let token = headers.get(AUTHORIZATION).or(headers.get("x-aws-ec2-metadata-token"));
            *noted.lock() = format!("{uri} {}", token.map_or("none", |token| token.to_str().unwrap()));
            match uri.path() {
                "/sts" => XML,
                "/latest/api/token" => "session",
                "/latest/meta-data/iam/security-credentials/" => "role\n",
                "/portal/latest/api/token" => "<html>\n</html>",
                _ => JSON,
            }
        };
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(answer)).await });
        (url, last)
    }

    /// Every provider has the URL of the mock, so that none can use its default.
    fn source(provider: KeyProvider, url: &str, variables: &[(&str, &str)]) -> Result<KeySource, String> {
        KeySource::of_provider(provider, "region", |name| match name {
            "AWS_ENDPOINT_URL_STS" => Some(format!("{url}/sts")),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{url}/container")),
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(format!("{url}/")),
            _ => variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned()),
        })
    }

    #[tokio::test]
    async fn each_provider_asks_its_own_url_with_the_current_token() {
        let ((url, last), file) = (mock().await, tempfile::NamedTempFile::new().unwrap());
        let path = file.path().to_str().unwrap();
        let all = [
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "text"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", path),
            ("AWS_ROLE_ARN", "arn"),
            ("AWS_ALLOW_HTTP", "true"),
        ];
        for (provider, variables, request) in [
            (KeyProvider::WebIdentity, &all[..], "WebIdentityToken=FILE"),
            (KeyProvider::Container, &all[..], "/container FILE"),
            (KeyProvider::Container, &all[..1], "/container text"),
            (KeyProvider::Container, &all[..0], "/container none"),
            (KeyProvider::Instance, &all[..], "/security-credentials/role session"),
        ] {
            let source = source(provider, &url, variables).unwrap();
            for token in ["first", "second"] {
                std::fs::write(path, format!("{token}\n")).unwrap();
                assert_eq!((source.0)().await.unwrap().credential.key_id, "id");
                let last = core::mem::take(&mut *last.lock());
                assert!(last.contains(&request.replace("FILE", token)), "{last}");
            }
        }
        let portal = source(KeyProvider::Instance, &format!("{url}/portal"), &[]).unwrap();
        assert!((portal.0)().await.err().unwrap().ends_with("not that of a metadata service"));
    }

    #[tokio::test]
    async fn incomplete_settings_and_other_hosts_are_refused_without_a_request() {
        let ((url, last), (other, _)) = (mock().await, mock().await);
        let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", "file"), ("AWS_ROLE_ARN", "arn")];
        for (count, missing) in [web[0].0, web[1].0, "AWS_ALLOW_HTTP"].into_iter().enumerate() {
            let error = source(KeyProvider::WebIdentity, &url, &web[..count]).unwrap_err();
            assert!(error.ends_with(&format!("{missing} is not set")), "{error}");
        }
        let client = HttpClient::new(grey_api::web::client().build().unwrap());
        let client = ProviderClient { client, url: other.parse().unwrap(), token_file: None, token: None };
        assert!(client.call(hyper::Request::get(url).body(HttpRequestBody::empty()).unwrap()).await.is_err());
        assert_eq!(*last.lock(), "");
    }
}
