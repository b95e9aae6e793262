//! Settings for logins by OpenID Connect: the providers, and the rules that map their claims to a tenant and a role.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use grey_api::Role;
use grey_core::{WebhookUrl, limits};
use grey_document::Section;
use grey_io::units::duration_ms;

use super::directory;

/// The validity of a token after a login, in milliseconds: the default and the range.
const TOKEN_MS: u64 = 3_600 * 1_000;
const TOKEN_RANGE: std::ops::RangeInclusive<u64> = 60_000..=7 * 24 * 3_600 * 1_000;
const MAX_PROVIDERS: usize = 32;
const MAX_RULES: usize = 1_024;

/// The tenant that a rule gives to an identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleTenant {
    /// None, for a role of the cluster.
    None,
    Named(String),
    /// The value of this claim.
    OfClaim(String),
}

/// The holders of ID tokens to which a rule applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleHolders {
    People,
    /// CI jobs and service accounts.
    Programs,
}

/// A rule: identities with these claims get a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcRule {
    /// Claims with their values. A value that ends in `*` stands for all with this beginning.
    pub claims: BTreeMap<String, String>,
    pub role: Role,
    pub tenant: RuleTenant,
    /// The key `for`. Without it, the rule's claims decide whether it applies to CI jobs.
    pub holders: Option<RuleHolders>,
}

/// An identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcProvider {
    /// The operator's name for it.
    pub name: String,
    /// The URL that its ID tokens have as their issuer.
    pub issuer: String,
    /// The client of people; unset for a provider of programs only.
    pub client_id: Option<String>,
    /// A file with the client's secret, if the provider demands one.
    pub client_secret_file: Option<PathBuf>,
    /// The client of the command line, if it has its own. Its ID tokens are accepted, too.
    pub cli_client_id: Option<String>,
    /// The secret of that client. Everybody can read it from the API.
    pub cli_client_secret: Option<String>,
    /// Further scopes that logins request.
    pub scopes: Vec<String>,
    /// Whether rules also see the claims that the provider's UserInfo endpoint has about a person.
    pub userinfo: bool,
    /// The claim with the login name of a person, in place of a verified `email`.
    pub login_claim: Option<String>,
    /// The audience of accepted ID tokens, beside the clients.
    pub audience: String,
    /// The address at which browsers reach the web page; unset, nobody logs in there.
    pub web_url: Option<String>,
    /// How long tokens are valid after a login, in milliseconds.
    pub token_ms: u64,
    /// The rules in their order. The first that matches counts.
    pub rules: Vec<OidcRule>,
}

impl OidcProvider {
    /// The beginning of its login names. It is never the beginning of those of another provider.
    pub fn login_prefix(&self) -> String {
        self.name.replace('%', "%25").replace(':', "%3A") + ":"
    }

    /// The clients with which people log in.
    pub fn clients(&self) -> impl Iterator<Item = &str> {
        self.client_id.iter().chain(&self.cli_client_id).map(String::as_str)
    }
}

/// Checks a URL of a provider or of Grey.
fn url(text: &str) -> Result<String, String> {
    let wrong =
        |problem: &str| format!("the URL {problem}; an example: https://login.example.com/realms/corp");
    let parsed = WebhookUrl::parse(text).map_err(wrong)?;
    let is_loopback = parsed.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if !parsed.is_https && !is_loopback {
        return Err(wrong("must begin with https://"));
    }
    if parsed.path.contains('?') {
        return Err(wrong("has a query"));
    }
    Ok(text.to_owned())
}

fn issuer(text: &str) -> Result<String, String> {
    match text.trim_end_matches('/').strip_suffix("/.well-known/openid-configuration") {
        Some(issuer) => {
            Err(format!("this is the URL of the provider's discovery document; write \"{issuer}\""))
        }
        None => url(text),
    }
}

fn filled(text: &str) -> Result<String, String> {
    let is_usable = !text.trim().is_empty() && text.len() <= limits::LOGIN_TEXT_BYTES;
    is_usable.then(|| text.to_owned()).ok_or_else(|| "it is empty or too long".to_owned())
}

fn scope(text: &str) -> Result<String, String> {
    if text.contains(char::is_whitespace) {
        return Err("it has a space; write each scope as a separate string".to_owned());
    }
    filled(text)
}

fn token_ms(text: &str) -> Result<u64, String> {
    let time_ms = duration_ms(text)?;
    let is_right = TOKEN_RANGE.contains(&time_ms);
    is_right.then_some(time_ms).ok_or_else(|| "it must be from 1m to 7d".to_owned())
}

fn holders(text: &str, has_client: bool) -> Result<RuleHolders, String> {
    match text {
        "people" if has_client => Ok(RuleHolders::People),
        "people" => Err("people log in with a client; give the provider a `client_id`".to_owned()),
        "programs" => Ok(RuleHolders::Programs),
        _ => Err("it must be \"people\" or \"programs\"".to_owned()),
    }
}

fn rule(mut section: Section<'_>, has_client: bool) -> Option<OidcRule> {
    let table = section.section("claims");
    let claims = table.dotted_values("; a rule names 1 value of a claim, so write a rule for each");
    // Some issuers authenticate everybody in the world.
    if table.keys().is_empty() && (table.exists() || !section.has("claims")) {
        section
            .wrong("claims", "name at least 1 claim with its value, such as claims = { groups = \"dev\" }");
    }
    if let Some((name, _)) = claims.iter().find(|(_, value)| value.trim_end_matches('*').is_empty()) {
        section.wrong("claims", format!("`{name}` accepts every value"));
    }
    if let Some((name, _)) = claims.iter().find(|(_, value)| value.trim_end_matches('*').contains('*')) {
        let problem = format!(
            "`{name}` has a `*` before its end, but `*` is a wildcard only as the last character; \
             use a claim with a fixed value"
        );
        section.wrong("claims", problem);
    }
    let role = section
        .required("role", "\"submitter\"", |text| Role::from_str(text).map_err(|error| error.to_string()));
    let named = section.parsed("tenant", super::mounts::tenant).map(RuleTenant::Named);
    let of_claim = section.parsed("tenant_claim", filled).map(RuleTenant::OfClaim);
    if named.is_some() && of_claim.is_some() {
        section.wrong("tenant", "`tenant` and `tenant_claim` exclude one another");
    }
    let tenant = named.or(of_claim).unwrap_or(RuleTenant::None);
    if let Some(role) = role
        && role.is_of_a_tenant() == (tenant == RuleTenant::None)
    {
        let problem = if role.is_of_a_tenant() {
            format!("the role {role} needs `tenant` or `tenant_claim`")
        } else {
            format!("the role {role} belongs to no tenant")
        };
        section.wrong("tenant", problem);
    }
    let holders = section.parsed("for", |text| holders(text, has_client));
    section.end();
    Some(OidcRule { claims, role: role?, tenant, holders })
}

fn provider(name: String, mut section: Section<'_>) -> Option<OidcProvider> {
    let issuer = section.required("issuer", "\"https://login.example.com\"", issuer);
    let client_id = section.parsed("client_id", filled);
    let cli_client_id = section.parsed("cli_client_id", filled);
    let cli_client_secret = section.parsed("cli_client_secret", filled);
    if cli_client_secret.is_some() && !section.has("cli_client_id") {
        section.wrong(
            "cli_client_secret",
            "it becomes public, so it needs a client of its own in `cli_client_id`",
        );
    }
    let scopes = section.list("scopes", scope);
    let userinfo = section.flag("userinfo").unwrap_or(false);
    let login_claim = section.parsed("login_claim", filled);
    let audience = section.parsed("audience", filled).or_else(|| client_id.clone().or(cli_client_id.clone()));
    if audience.is_none() && !["audience", "client_id", "cli_client_id"].iter().any(|name| section.has(name))
    {
        section.wrong("audience", "give `client_id`, `audience`, or both");
    }
    let client_secret_file = section.parsed("client_secret_file", directory);
    let web_url = section.parsed("web_url", url).map(|url| url.trim_end_matches('/').to_owned());
    let token_ms = section.parsed("token_valid", token_ms).unwrap_or(TOKEN_MS);
    let has_client = section.has("client_id") || section.has("cli_client_id");
    let rules = section.list_of_tables("rule");
    if rules.is_empty() || rules.len() > MAX_RULES {
        section.wrong("rule", format!("it has {} rules; 1 to {MAX_RULES} are expected", rules.len()));
    }
    let rules = rules.into_iter().filter_map(|section| rule(section, has_client)).collect();
    section.end();
    let (issuer, audience) = (issuer?, audience?);
    Some(OidcProvider {
        name,
        issuer,
        client_id,
        client_secret_file,
        cli_client_id,
        cli_client_secret,
        scopes,
        userinfo,
        login_claim,
        audience,
        web_url,
        token_ms,
        rules,
    })
}

/// Reads the tables below `[oidc]`.
pub(super) fn providers(mut section: Section<'_>) -> Vec<OidcProvider> {
    let tables = section.tables("a table for each provider, such as [oidc.company],");
    if tables.len() > MAX_PROVIDERS {
        section.wrong_itself(format!("it has {} providers; the limit is {MAX_PROVIDERS}", tables.len()));
    }
    let found: Vec<OidcProvider> =
        tables.into_iter().filter_map(|(name, section)| provider(name, section)).collect();
    for (position, one) in found.iter().enumerate() {
        if found.iter().take(position).any(|other| other.issuer == one.issuer) {
            section.wrong(&one.name, "another provider has the same issuer; write all rules in one table, and a second client as `cli_client_id`");
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::config::{Configuration, OidcProvider, RuleTenant};

    fn read(table: &str) -> Result<Vec<OidcProvider>, String> {
        let text = format!("[server]\ndata_dir = \"/d\"\nlisten = \"127.0.0.1\"\n{table}");
        let config = text.parse::<Configuration>().unwrap().server();
        config.map(|config| config.oidc).map_err(|error| error.to_string())
    }

    #[test]
    fn providers_have_their_rules_in_order() {
        let found = read(
            "[oidc.corp]\nissuer = \"https://login.example\"\nclient_id = \"grey\"\ntoken_valid = \"8h\"\n\
             [[oidc.corp.rule]]\nclaims = { groups = \"ops\" }\nrole = \"operator\"\n\
             [[oidc.corp.rule]]\nclaims = { groups = \"*\", org = \"a-*\" }\nrole = \"viewer\"\ntenant_claim = \"org\"\n",
        );
        assert!(found.unwrap_err().contains("`groups` accepts every value"));
        let found = read(
            "[oidc.corp]\nissuer = \"https://login.example\"\nclient_id = \"grey\"\ntoken_valid = \"8h\"\n\
             [[oidc.corp.rule]]\nclaims = { groups = \"ops\" }\nrole = \"operator\"\n\
             [[oidc.corp.rule]]\nclaims = { org = \"a-*\" }\nrole = \"viewer\"\ntenant_claim = \"org\"\n",
        );
        let found = found.unwrap();
        let [corp] = &found[..] else { panic!("one provider") };
        assert_eq!((corp.audience.as_str(), corp.token_ms), ("grey", 8 * 3_600 * 1_000));
        assert_eq!(corp.rules[0].tenant, RuleTenant::None);
        assert_eq!(corp.rules[1].tenant, RuleTenant::OfClaim("org".to_owned()));
    }

    #[test]
    fn claims_are_read_as_tokens_have_them() {
        let with = |issuer: &str, claims: &str| {
            let rule = format!("[[oidc.a.rule]]\nclaims = {claims}\nrole = \"operator\"\n");
            read(&format!("[oidc.a]\nissuer = \"https://login.example{issuer}\"\naudience = \"g\"\n{rule}"))
        };
        let found = with("", "{ realm_access.roles = 'dev', email_verified = true, repository_id = 12_345 }")
            .unwrap();
        let claims =
            Vec::from_iter(found[0].rules[0].claims.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(claims, ["email_verified=true", "realm_access.roles=dev", "repository_id=12345"]);
        for (issuer, claims, told) in [
            ("", "{ groups = ['a', 'b'] }", "write a rule for each"),
            ("", "{ realm_access = {} }", "not a table"),
            ("", "'groups'", "a table is expected"),
            ("/.well-known/openid-configuration", "{ a = 'b' }", "write \"https://login.example\""),
        ] {
            let errors = with(issuer, claims).unwrap_err();
            assert!(errors.contains(told) && !errors.contains("at least 1 claim"), "{errors}");
        }
    }

    #[test]
    fn provider_that_would_admit_anybody_is_refused() {
        let rule = "[[oidc.a.rule]]\nclaims = { a = \"b\" }\nrole = \"operator\"\n";
        for (table, told) in [
            ("[oidc.a]\nissuer = \"http://login.example\"\naudience = \"g\"\n", "must begin with https://"),
            ("[oidc.a]\nissuer = \"https://login.example\"\n", "`oidc.a.audience`"),
            ("[oidc.a]\naudience = \"g\"\n", "`oidc.a.issuer`"),
            ("[oidc.a]\nclient_id = \"g\"\ncli_client_secret = \"s\"\n", "it becomes public"),
            ("[oidc.a]\nscopes = [\"groups roles\"]\n", "it has a space"),
        ] {
            let errors = read(&format!("{table}{rule}")).unwrap_err();
            assert!(errors.contains(told), "{errors}");
        }
        let provider = "[oidc.a]\nissuer = \"https://login.example\"\naudience = \"g\"\n";
        for (rule, told) in [
            ("", "1 to 1024"),
            ("[[oidc.a.rule]]\nrole = \"operator\"\n", "at least 1 claim"),
            (
                "[[oidc.a.rule]]\nclaims = { email = \"*@a.example\" }\nrole = \"operator\"\n",
                "before its end",
            ),
            ("[[oidc.a.rule]]\nclaims = { a = \"b\" }\nrole = \"submitter\"\n", "needs `tenant`"),
            (
                "[[oidc.a.rule]]\nclaims = { a = \"b\" }\nrole = \"operator\"\ntenant = \"x\"\n",
                "belongs to no tenant",
            ),
            ("[[oidc.a.rule]]\nclaims = { a = \"b\" }\nrole = \"root\"\n", "oidc.a.rule[0].role"),
            ("[[oidc.a.rule]]\nfor = \"jobs\"\n", "\"people\" or \"programs\""),
            ("[[oidc.a.rule]]\nfor = \"people\"\n", "give the provider a `client_id`"),
        ] {
            let errors = read(&format!("{provider}{rule}")).unwrap_err();
            assert!(errors.contains(told), "{errors}");
        }
        let twice = format!("{provider}{rule}{}{}", provider.replace(".a", ".b"), rule.replace(".a.", ".b."));
        assert!(read(&twice).unwrap_err().contains("same issuer"));
    }
}
