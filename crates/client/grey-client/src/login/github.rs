//! The login of a GitHub Actions job.

use grey_api::{LoginProviders, form_encoded};
use serde::Deserialize;

use super::provider::answer;
use crate::error::Error;
use crate::outside;

/// The ID token of a GitHub Actions job.
#[derive(Deserialize)]
struct GithubToken {
    value: String,
}

/// The ID token of a GitHub Actions job.
pub async fn of_github(providers: LoginProviders, name: Option<&str>) -> Result<String, Error> {
    let variable = |name: &str| {
        std::env::var(name).map_err(|_| {
            Error::usage(format!("{name} is not set, so this is not a GitHub Actions job with ID tokens"))
                .hint("give the job the permission `id-token: write`")
        })
    };
    let url = variable("ACTIONS_ID_TOKEN_REQUEST_URL")?;
    let token = variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?;
    const ISSUER: &str = "https://token.actions.githubusercontent.com";
    let mut fitting = providers.providers.iter().filter(|provider| match name {
        Some(name) => provider.name == name,
        None => provider.issuer == ISSUER,
    });
    let provider = fitting.next().ok_or_else(|| {
        Error::usage("the cluster has no identity provider for GitHub Actions")
            .hint("an operator can add one to [oidc]; --provider names one with another issuer")
    })?;
    let audience = form_encoded(&[("audience", &provider.audience)]);
    let separator = if url.contains('?') { '&' } else { '?' };
    let request = outside::identity_provider()?.get(format!("{url}{separator}{audience}")).bearer_auth(token);
    answer::<GithubToken>(request).await.map(|token| token.value)
}
