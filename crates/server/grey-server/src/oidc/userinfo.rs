//! Claims that a provider gives only at its UserInfo endpoint (OpenID Connect Core, section 5.3).

use axum::http::Request;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, SHA512, digest};
use serde_json::{Map, Value};

use super::{LoginError, MAX_TOKEN_BYTES, Provider, Providers, keys, text};

/// Whether an access token is the one that came with an ID token, as far as that says. Another client of the provider
/// can have other claims about the same person.
fn belongs_to(access_token: &str, claims: &Map<String, Value>) -> bool {
    // The hash is SHA-512 with EdDSA, and SHA-256 with the other accepted signatures.
    text(claims, "at_hash").is_none_or(|named| {
        [&SHA256, &SHA512].into_iter().any(|algorithm| {
            let hash = digest(algorithm, access_token.as_bytes());
            hash.as_ref()
                .get(..hash.as_ref().len() / 2)
                .is_some_and(|half| URL_SAFE_NO_PAD.encode(half) == named)
        })
    })
}

impl Providers {
    /// Adds the claims that a person's verified ID token lacks.
    pub(super) async fn add_userinfo(
        &self,
        provider: &Provider,
        access_token: Option<&str>,
        claims: &mut Map<String, Value>,
    ) -> Result<(), LoginError> {
        // The first rule that matches counts, so a person must not get past one by leaving claims out.
        let access_token = access_token.ok_or(
            "the cluster reads claims from UserInfo, so the login needs `access_token`; update `grey`",
        )?;
        if access_token.len() > MAX_TOKEN_BYTES || !belongs_to(access_token, claims) {
            return Err("the access token does not belong to the ID token".into());
        }
        let endpoint = self.endpoints(provider).await.map_err(LoginError::Provider)?.userinfo_endpoint;
        let endpoint =
            endpoint.ok_or("the provider has no UserInfo endpoint; remove `userinfo` from its table")?;
        let request = Request::get("/")
            .header("accept", "application/json")
            .header("authorization", format!("Bearer {access_token}"))
            .body(Vec::new())
            .map_err(|_| "the access token contains an invalid character")?;
        let found = keys::ask(&self.outbound, &provider.config.issuer, &endpoint, request).await;
        let found: Map<String, Value> = found.map_err(LoginError::UserInfo)?;
        if text(&found, "sub") != text(claims, "sub") {
            return Err("the access token belongs to another person than the ID token".into());
        }
        for (name, value) in found {
            claims.entry(name).or_insert(value);
        }
        Ok(())
    }
}
