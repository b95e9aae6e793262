//! The tenant and the role of an identity, from the operator's rules.

use grey_api::Role;
use grey_node::config::{OidcProvider, OidcRule, RuleHolders, RuleTenant};
use serde_json::{Map, Value};

use super::holder::{Holder, job_claims};

/// The length at which a refusal cuts off the names of claims.
const SHOWN_CHARACTERS: usize = 512;

/// Whether a text equals a pattern. A pattern that ends in `*` stands for all texts with this beginning.
fn fits(text: &str, pattern: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(beginning) => text.starts_with(beginning),
        None => text == pattern,
    }
}

/// Whether a claim has a value that a rule names. A list has it if one of its texts does.
fn has(claim: &Value, wanted: &str) -> bool {
    let is_it = |text: &str| fits(text, wanted);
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

/// Whether a rule that matches the token of a CI job cannot have been written for people: no login could match it.
fn is_meant_for_jobs(rule: &OidcRule, provider: &OidcProvider) -> bool {
    let is_of_jobs = |name: &str| job_claims().any(|pattern| fits(name, pattern));
    let excludes_logins = |(name, wanted): (&String, &String)| match name.as_str() {
        // An issuer never gives a job the subject of a person.
        "sub" => true,
        "aud" => !provider.clients().any(|client| fits(client, wanted)),
        name => is_of_jobs(name),
    };
    provider.clients().next().is_none()
        || rule.claims.iter().any(excludes_logins)
        || matches!(&rule.tenant, RuleTenant::OfClaim(name) if is_of_jobs(name))
}

/// Whether a rule whose claims match gives its role to this kind of holder.
fn applies(rule: &OidcRule, holder: Holder, provider: &OidcProvider) -> bool {
    match rule.holders {
        Some(RuleHolders::People) => holder == Holder::Person,
        Some(RuleHolders::Programs) => holder != Holder::Person,
        None => holder != Holder::Job || is_meant_for_jobs(rule, provider),
    }
}

/// The reason of a refusal if the claims match only rules for other holders.
fn for_others(holder: Holder) -> &'static str {
    match holder {
        Holder::Person => {
            "the ID token is a person's, and the rules that match it are for programs; a program needs a token for \
             the provider's `audience`, which must differ from its clients"
        }
        Holder::Job | Holder::Service => {
            "the ID token is a program's, and the rules that match it are for people; the operator can add a rule \
             with `for = \"programs\"` that names its project or its subject"
        }
    }
}

/// The role and the tenant's name of the first rule that matches. The reason of a refusal names the claims of the
/// identity, without their values.
pub(super) fn mapped(
    provider: &OidcProvider,
    claims: &Map<String, Value>,
) -> Result<(Role, Option<String>), String> {
    let matches = |rule: &&OidcRule| {
        rule.claims.iter().all(|(name, wanted)| claim(claims, name).is_some_and(|claim| has(claim, wanted)))
    };
    let mut unusable = None;
    let holder = Holder::of(claims, provider);
    let (own, of_others): (Vec<_>, Vec<_>) =
        provider.rules.iter().filter(matches).partition(|rule| applies(rule, holder, provider));
    for rule in own {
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
        None if !of_others.is_empty() => format!("{}; it has the claims {names}", for_others(holder)),
        None => format!("no rule of the operator matches this identity, which has the claims {names}"),
    })
}

#[cfg(test)]
mod tests {
    use grey_node::config::Configuration;
    use serde_json::json;

    use super::*;

    const WITH_LOGINS: &str = "client_id = 'people'\naudience = 'jobs'";

    /// A provider with these settings and 1 rule, which has these keys beside its role.
    fn provider(settings: &str, rule: &str) -> OidcProvider {
        let text = format!(
            "[server]\ndata_dir = '/d'\nlisten = '127.0.0.1'\n[oidc.a]\nissuer = 'https://login.example'\n\
             {settings}\n[[oidc.a.rule]]\nrole = 'viewer'\n{rule}"
        );
        text.parse::<Configuration>().unwrap().server().unwrap().oidc.remove(0)
    }

    fn with_rules(rules: &[OidcRule]) -> OidcProvider {
        OidcProvider { rules: rules.to_vec(), ..provider(WITH_LOGINS, "tenant = 't'\nclaims = { a = 'b' }") }
    }

    /// Whether the provider accepts a member of the group `ops` with these further claims.
    fn accepts(provider: &OidcProvider, further: &Value) -> bool {
        let mut claims =
            json!({ "aud": "people", "sub": "7", "groups": ["ops"] }).as_object().unwrap().clone();
        claims.extend(further.as_object().unwrap().clone());
        mapped(provider, &claims).is_ok()
    }

    fn rule(claims: &[(&str, &str)], role: Role, tenant: RuleTenant) -> OidcRule {
        let claims = claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        OidcRule { claims, role, tenant, holders: None }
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
            let found = mapped(&with_rules(&rules), &serde_json::from_str(claims).unwrap()).ok();
            let expected = expected.map(|(role, tenant)| (role, tenant.map(str::to_owned)));
            assert_eq!(found, expected, "{claims}");
        }
    }

    #[test]
    fn key_for_and_the_kind_of_holder_decide_whether_a_rule_applies() {
        let providers = ["", "for = 'people'", "for = 'programs'"]
            .map(|key| provider(WITH_LOGINS, &format!("tenant = 't'\nclaims = {{ groups = 'ops' }}\n{key}")));
        let (person, job, service) = ([true, true, false], [false, false, true], [true, false, true]);
        for (claims, expected) in [
            (json!({}), person),
            (json!({ "aud": ["other", "people"] }), person),
            (json!({ "job_id": "engineer", "auth_time": 1 }), person),
            (json!({ "job_id": "1" }), job),
            (json!({ "pipeline_id": "1", "auth_time": 1 }), job),
            (json!({ "pipeline_id": "1", "aud": "jobs" }), job),
            (json!({ "run_id": "1" }), job),
            (json!({ "pipelineUuid": "1" }), job),
            (json!({ "pipeline_slug": "app" }), job),
            (json!({ "oidc.circleci.com/project-id": "1" }), job),
            (json!({ "terraform_run_id": "1" }), job),
            (json!({ "aud": "jobs" }), service),
            (json!({ "idtyp": "app" }), service),
            (json!({ "gty": "client-credentials" }), service),
            (json!({ "kubernetes.io": { "namespace": "ci" } }), service),
        ] {
            assert_eq!(providers.each_ref().map(|provider| accepts(provider, &claims)), expected, "{claims}");
        }
    }

    #[test]
    fn rule_without_for_applies_to_a_job_only_if_no_login_could_match_it() {
        let job = json!({
            "pipeline_id": "1", "aud": ["people", "jobs"], "sub": "project_path:acme/app", "email": "ada@a.example",
            "project_path": "acme/app", "namespace_path": "acme", "user_login": "ada", "repository_owner": "acme",
        });
        for (settings, rule, expected) in [
            (WITH_LOGINS, "tenant = 't'\nclaims = { groups = 'ops', email = 'ada@a.example' }", false),
            (WITH_LOGINS, "tenant = 't'\nclaims = { groups = 'ops', aud = 'people' }", false),
            (WITH_LOGINS, "tenant_claim = 'groups'\nclaims = { groups = 'ops' }", false),
            ("cli_client_id = 'people'", "tenant = 't'\nclaims = { groups = 'ops' }", false),
            ("audience = 'jobs'", "tenant = 't'\nclaims = { groups = 'ops' }", true),
            (WITH_LOGINS, "tenant = 't'\nclaims = { groups = 'ops', aud = 'jobs' }", true),
            (WITH_LOGINS, "tenant = 't'\nclaims = { groups = 'ops', project_path = 'acme/*' }", true),
            (WITH_LOGINS, "tenant = 't'\nclaims = { sub = 'project_path:acme/*' }", true),
            (WITH_LOGINS, "tenant = 't'\nclaims = { user_login = 'ada' }", true),
            (WITH_LOGINS, "tenant = 't'\nclaims = { repository_owner = 'acme' }", true),
            (WITH_LOGINS, "tenant_claim = 'namespace_path'\nclaims = { groups = 'ops' }", true),
        ] {
            assert_eq!(accepts(&provider(settings, rule), &job), expected, "{settings}\n{rule}");
        }
    }

    #[test]
    fn refusal_names_the_claims_and_an_unusable_tenant() {
        let rules = [rule(&[("groups", "dev")], Role::Viewer, RuleTenant::OfClaim("team".to_owned()))];
        let reason =
            |claims: &str| mapped(&with_rules(&rules), &serde_json::from_str(claims).unwrap()).unwrap_err();
        assert!(reason(r#"{"email":"a","sub":"b"}"#).ends_with("which has the claims email, sub"));
        assert!(reason(r#"{"groups":"dev"}"#).starts_with("the claim `team` does not name exactly 1 tenant"));
    }
}
