//! The tenant and the role of an identity, from the operator's rules.

use grey_api::Role;
use serde_json::{Map, Value};

use crate::config::{OidcRule, RuleTenant};

/// The length at which a refusal cuts off the names of claims.
const SHOWN_CHARACTERS: usize = 512;

/// Whether a claim has a value that a rule names. A list has it if one of its texts does.
fn has(claim: &Value, wanted: &str) -> bool {
    let is_it = |text: &str| match wanted.strip_suffix('*') {
        Some(beginning) => text.starts_with(beginning),
        None => text == wanted,
    };
    match claim {
        Value::String(text) => is_it(text),
        Value::Bool(flag) => is_it(if *flag { "true" } else { "false" }),
        Value::Number(number) => is_it(&number.to_string()),
        Value::Array(values) => values.iter().filter_map(Value::as_str).any(is_it),
        Value::Null | Value::Object(_) => false,
    }
}

/// A claim by its name, or by a path with dots, such as `realm_access.roles`. A name with dots comes first, because some
/// providers name their claims by URLs.
fn claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut splits = name.match_indices('.').filter_map(|(at, _)| name.split_at_checked(at));
        splits.find_map(|(outer, inner)| claim(claims.get(outer)?.as_object()?, inner.get(1..)?))
    })
}

/// A text, also as the only item of a list.
fn single_text(claim: &Value) -> Option<&str> {
    match claim.as_array().map(Vec::as_slice) {
        Some([only]) => only.as_str(),
        _ => claim.as_str(),
    }
}

/// The role and the tenant's name of the first rule that matches. The reason of a refusal names the claims of the
/// identity, without their values.
pub(super) fn mapped(
    rules: &[OidcRule],
    claims: &Map<String, Value>,
) -> Result<(Role, Option<String>), String> {
    let matches = |rule: &&OidcRule| {
        rule.claims.iter().all(|(name, wanted)| claim(claims, name).is_some_and(|claim| has(claim, wanted)))
    };
    let mut unusable = None;
    for rule in rules.iter().filter(matches) {
        match &rule.tenant {
            RuleTenant::None => return Ok((rule.role, None)),
            RuleTenant::Named(tenant) => return Ok((rule.role, Some(tenant.clone()))),
            RuleTenant::OfClaim(name) => match claim(claims, name).and_then(single_text) {
                Some(tenant) => return Ok((rule.role, Some(tenant.to_owned()))),
                None => unusable = unusable.or(Some(name)),
            },
        }
    }
    let names = claims.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let names: String = names.chars().filter(|letter| !letter.is_control()).take(SHOWN_CHARACTERS).collect();
    Err(match unusable {
        Some(name) => {
            format!("the claim `{name}` does not name exactly 1 tenant; this identity has the claims {names}")
        }
        None => format!("no rule of the operator matches this identity, which has the claims {names}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(claims: &[(&str, &str)], role: Role, tenant: RuleTenant) -> OidcRule {
        let claims = claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        OidcRule { claims, role, tenant }
    }

    #[test]
    fn first_rule_whose_claims_all_match_counts() {
        let named = |tenant: &str| RuleTenant::Named(tenant.to_owned());
        let rules = [
            rule(&[("groups", "ops")], Role::Operator, RuleTenant::None),
            rule(&[("repository", "acme/*"), ("ref", "refs/heads/main")], Role::Submitter, named("acme")),
            rule(&[("email_verified", "true")], Role::Viewer, RuleTenant::OfClaim("org".to_owned())),
            rule(&[("a.example/realm.roles", "dev")], Role::Viewer, named("dev")),
        ];
        for (claims, expected) in [
            (r#"{"groups":["dev","ops"]}"#, Some((Role::Operator, None))),
            (r#"{"groups":"ops"}"#, Some((Role::Operator, None))),
            (r#"{"groups":"ops2"}"#, None),
            (r#"{"groups":{"ops":1}}"#, None),
            (r#"{"repository":"acme/app","ref":"refs/heads/main"}"#, Some((Role::Submitter, Some("acme")))),
            (r#"{"repository":"acme/app","ref":"refs/heads/main2"}"#, None),
            (r#"{"repository":"acme","ref":"refs/heads/main"}"#, None),
            (r#"{"repository":"acme/app"}"#, None),
            (r#"{"email_verified":true,"org":"blue"}"#, Some((Role::Viewer, Some("blue")))),
            (r#"{"email_verified":true}"#, None),
            (r#"{"email_verified":false,"org":"blue"}"#, None),
            (r#"{"email_verified":true,"org":["blue"]}"#, Some((Role::Viewer, Some("blue")))),
            (r#"{"email_verified":true,"org":["blue","red"]}"#, None),
            (r#"{"a.example/realm":{"roles":["dev"]}}"#, Some((Role::Viewer, Some("dev")))),
            (r#"{"a.example/realm.roles":"dev"}"#, Some((Role::Viewer, Some("dev")))),
            (r#"{"a.example/realm":{"other":["dev"]}}"#, None),
            ("{}", None),
        ] {
            let found = mapped(&rules, &serde_json::from_str(claims).unwrap()).ok();
            let expected = expected.map(|(role, tenant)| (role, tenant.map(str::to_owned)));
            assert_eq!(found, expected, "{claims}");
        }
    }

    #[test]
    fn refusal_names_the_claims_and_an_unusable_tenant() {
        let rules = [rule(&[("groups", "dev")], Role::Viewer, RuleTenant::OfClaim("team".to_owned()))];
        let reason = |claims: &str| mapped(&rules, &serde_json::from_str(claims).unwrap()).unwrap_err();
        assert!(reason(r#"{"email":"a","sub":"b"}"#).ends_with("which has the claims email, sub"));
        assert!(reason(r#"{"groups":"dev"}"#).starts_with("the claim `team` does not name exactly 1 tenant"));
    }
}
