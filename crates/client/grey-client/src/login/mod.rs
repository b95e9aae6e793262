//! Gets an ID token from an identity provider, which a cluster then exchanges for a token of its own.

mod browser;
mod device;
mod github;
mod provider;

use grey_api::{Client, LoginProvider, LoginProviders, LoginRequest, calls};

use self::provider::ProviderClient;
use crate::error::Error;
use crate::{Reporter, harmless};

/// The source of the ID token.
pub enum Method<'a> {
    /// An environment variable, as in GitLab CI.
    Variable(&'a str),
    GithubActions,
    /// A person. Without `browser_port`, the device flow is preferred.
    Person {
        browser_port: Option<u16>,
        opens_browser: bool,
    },
}

/// The request for a token of the cluster. `name` chooses a provider, and `last` is that of the last login.
pub async fn request(
    client: &Client,
    method: Method<'_>,
    name: Option<&str>,
    last: Option<&str>,
    reporter: &dyn Reporter,
) -> Result<LoginRequest, Error> {
    let id_token = match method {
        Method::Variable(variable) => of_variable(variable)?,
        Method::GithubActions => {
            let providers = client.call(calls::list_login_providers()).await?;
            let is_for_programs = |last: &&str| {
                providers
                    .providers
                    .iter()
                    .any(|provider| provider.name == *last && provider.client_id.is_none())
            };
            let name = name.or(last.filter(is_for_programs));
            github::of_github(providers, name).await?
        }
        Method::Person { browser_port, opens_browser } => {
            let providers = client.call(calls::list_login_providers()).await?;
            let provider = ProviderClient::new(&chosen(providers, name, last)?).await?;
            return match (browser_port, &provider.endpoints.device_authorization_endpoint) {
                (None, Some(endpoint)) => device::by_device(&provider, endpoint, reporter).await,
                _ => browser::by_browser(&provider, browser_port.unwrap_or(0), opens_browser, reporter).await,
            };
        }
    };
    Ok(LoginRequest { id_token, nonce: None, access_token: None })
}

fn of_variable(name: &str) -> Result<String, Error> {
    let token = std::env::var(name).unwrap_or_default();
    if token.trim().is_empty() {
        return Err(Error::usage(format!("the variable {} has no ID token", harmless(name)))
            .hint("a job of GitLab CI gets one by `id_tokens`"));
    }
    Ok(token.trim().to_owned())
}

/// The provider for a person: the named one, that of the last login while it exists, or the only one.
fn chosen(providers: LoginProviders, name: Option<&str>, last: Option<&str>) -> Result<LoginProvider, Error> {
    let for_people = providers.providers.iter().filter(|provider| provider.client_id.is_some());
    let names: Vec<String> = for_people.map(|provider| provider.name.clone()).collect();
    let name = name.or(last.filter(|last| names.iter().any(|name| name == last)));
    let mut fitting = providers.providers.into_iter().filter(|provider| match name {
        Some(name) => provider.name == name,
        None => provider.client_id.is_some(),
    });
    match (fitting.next(), fitting.next()) {
        (Some(provider), None) => Ok(provider),
        (Some(_), Some(_)) => Err(Error::usage("the cluster has several identity providers")
            .hint(format!("choose one with --provider: {}", harmless(&names.join(", "))))),
        (None, _) if names.is_empty() => {
            Err(Error::failed("the cluster has no identity provider for people")
                .hint("an operator can create a token: `grey token create NAME`"))
        }
        (None, _) => Err(Error::usage("the cluster has no such identity provider for people")
            .hint(format!("its providers are {}", harmless(&names.join(", "))))),
    }
}
