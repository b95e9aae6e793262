//! The login name of an identity, to which operators grant rights. The name of a token cannot serve: many providers let
//! people edit `name`, `preferred_username` and an unverified `email` (OpenID Connect Core, section 5.7).

use grey_core::limits;
use grey_node::config::OidcProvider;
use serde_json::{Map, Value};

use super::holder::Holder;
use super::text;

/// Precedes a subject, so that no other claim can pass for one.
const SUBJECT_PREFIX: &str = "sub:";

/// `None` for a name that the state cannot store. A shortened one could be somebody else's.
pub(super) fn of(claims: &Map<String, Value>, provider: &OidcProvider) -> Option<String> {
    // Amazon Cognito sends the truth value as text.
    let is_verified =
        claims.get("email_verified").is_some_and(|flag| flag.as_bool() == Some(true) || flag == "true");
    let claim = provider.login_claim.as_deref().or(is_verified.then_some("email"));
    // The token of a CI job describes the person who has started it, and runs the code of others.
    let claim = claim.filter(|claim| *claim != "sub" && Holder::of(claims, provider) == Holder::Person);
    let name =
        match claim.and_then(|claim| text(claims, claim)).filter(|name| !name.starts_with(SUBJECT_PREFIX)) {
            Some(name) => provider.login_prefix() + name,
            None => provider.login_prefix() + SUBJECT_PREFIX + text(claims, "sub")?,
        };
    (name.len() <= limits::LOGIN_TEXT_BYTES && !name.contains(char::is_control)).then_some(name)
}

#[cfg(test)]
mod tests {
    use grey_node::config::Configuration;
    use serde_json::json;

    use super::*;

    #[test]
    fn login_name_comes_only_from_a_claim_for_which_provider_or_operator_vouch() {
        let chosen = "login_claim = 'uid'";
        for (setting, further, expected) in [
            ("", json!({ "email": "ada@lab", "email_verified": true }), Some("a:ada@lab")),
            ("", json!({ "email": "ada@lab", "email_verified": false }), Some("a:sub:7")),
            ("", json!({ "email": "ada@lab", "name": "ada", "preferred_username": "ada" }), Some("a:sub:7")),
            ("", json!({ "email": "ada@lab", "email_verified": true, "pipeline_id": 1 }), Some("a:sub:7")),
            (chosen, json!({ "uid": "ada" }), Some("a:ada")),
            (chosen, json!({ "email": "ada", "email_verified": true }), Some("a:sub:7")),
            (chosen, json!({ "uid": "sub:8" }), Some("a:sub:7")),
            (chosen, json!({ "uid": "ada\n" }), None),
        ] {
            let config = format!(
                "[server]\ndata_dir = '/d'\nlisten = '127.0.0.1'\n[oidc.a]\nissuer = 'https://login.example'\n\
                 client_id = 'people'\n{setting}\n[[oidc.a.rule]]\nclaims = {{ a = 'b' }}\nrole = 'operator'"
            );
            let provider = config.parse::<Configuration>().unwrap().server().unwrap().oidc.remove(0);
            let mut claims = json!({ "aud": "people", "sub": "7" }).as_object().unwrap().clone();
            claims.extend(further.as_object().unwrap().clone());
            assert_eq!(of(&claims, &provider).as_deref(), expected, "{setting} {further}");
        }
    }
}
