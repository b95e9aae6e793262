//! `grey login`: a token for a cluster, from an identity provider.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_api::{
    Client, LoginProvider, LoginProviders, LoginRequest, Trust, calls, code_challenge, form_encoded,
    login_scope,
};
use grey_client::connection::choice::{Choice, Said};
use grey_client::connection::contexts::{Context, Contexts, LOCAL, check_name, read_trust};
use grey_client::error::Error;
use grey_client::identity_provider::{ProviderClient, answer};
use grey_client::random::fresh_key;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless, outside};
use serde::Deserialize;

use super::context::note_override;
use super::login_by_browser::by_browser;
use crate::cli::output::Output;

/// The interval between two questions for the result of a login, in seconds, if the provider names none (RFC 8628).
const POLL_S: u64 = 5;
/// Consecutive questions without a readable answer that a login outlasts.
const MAX_FAILURES: u32 = 3;

/// Arguments of `grey login`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey login production https://grey.example.com:7654 --ca ca.pem --use     the first time
  grey login production                                                     when the token has expired
  grey login production --browser                                           with a browser on this machine
  grey login ci $GREY_URL --ca ca.pem --use --id-token-env GREY_ID_TOKEN    in a job of GitLab CI
  grey login ci $GREY_URL --ca ca.pem --use --github-actions                in a job of GitHub Actions

The command shows a URL and a code. Open the URL in any browser and log in. Grey then stores a short-lived token in the
context.")]
pub struct LoginArguments {
    /// Name of the context to create or to renew [default: that of --context or GREY_CONTEXT, or the current one]
    name: Option<String>,
    /// URLs of the cluster's servers, such as https://grey.example.com:7654 [default: those of the context]
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Root certificate (PEM) of the cluster; the context stores a copy [default: that of the context]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Identity provider, by the operator's name for it [default: that of the last login, or the only one for people]
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Log in with a browser on this machine, which is redirected to 127.0.0.1:PORT afterwards [default: any port]
    #[arg(
        long,
        value_name = "PORT",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "0",
        conflicts_with_all = ["id_token_env", "github_actions"]
    )]
    browser: Option<u16>,
    /// Environment variable that holds an ID token, such as that of a CI job
    #[arg(long, value_name = "VARIABLE")]
    id_token_env: Option<String>,
    /// Get the ID token of a GitHub Actions job, which needs the permission `id-token: write`
    #[arg(long, conflicts_with = "id_token_env")]
    github_actions: bool,
    /// Make it the default context
    #[arg(long = "use")]
    and_use: bool,
}

/// A login that waits for a person.
#[derive(Deserialize)]
struct Device {
    device_code: String,
    user_code: String,
    verification_uri: Option<String>,
    /// Google's name of `verification_uri`. Some providers send both.
    verification_url: Option<String>,
    verification_uri_complete: Option<String>,
    expires_in: Seconds,
    interval: Option<Seconds>,
}

/// Seconds, which some providers send as a text.
#[derive(Deserialize)]
#[serde(untagged)]
enum Seconds {
    Number(u64),
    Text(String),
}

impl Seconds {
    fn get(&self) -> Option<u64> {
        match self {
            Seconds::Number(seconds) => Some(*seconds),
            Seconds::Text(text) => text.trim().parse().ok(),
        }
    }
}

/// The ID token of a GitHub Actions job.
#[derive(Deserialize)]
struct GithubToken {
    value: String,
}

/// The context to log in to, with its name.
fn context(arguments: &LoginArguments, said: &Said, contexts: &Contexts) -> Result<(String, Context), Error> {
    let name = match (&arguments.name, &said.flag_context) {
        (Some(name), Some(other)) if name != other => {
            return Err(
                Error::usage(format!("`{name}` and --context name different contexts")).hint("leave one out")
            );
        }
        (Some(name), _) => Some(name.clone()),
        (None, _) => match said.choice(|| Ok(None))? {
            Choice::Context { name, .. } => Some(name),
            Choice::Local if said.flag_context.is_some() || said.context.as_deref() == Some(LOCAL) => {
                return Err(Error::usage("the local cluster needs no login")
                    .hint("name the context of another cluster: grey login NAME"));
            }
            Choice::Local => contexts.default_name().cloned(),
            Choice::Addresses(addresses) => {
                let error =
                    Error::usage("--addr or GREY_ADDR selects a cluster, and a login needs a context");
                return Err(error.hint(format!("grey login NAME {addresses} --ca ca.pem")));
            }
        },
    };
    let name = name.ok_or_else(|| {
        Error::usage("there is no default context to log in to")
            .hint("grey login NAME https://grey.example.com:7654 --ca ca.pem")
    })?;
    check_name(&name)?;
    let mut context = match contexts.get(&name).ok() {
        Some(context) => context.clone(),
        None if arguments.addresses.is_empty() => return Err(contexts.unknown(&name)),
        None => Context::default(),
    };
    if !arguments.addresses.is_empty() || arguments.ca.is_some() {
        context.of_machine = None;
    }
    if !arguments.addresses.is_empty() {
        let addresses = grey_api::addresses(&arguments.addresses.join(","))?;
        context.addresses = addresses.iter().map(ToString::to_string).collect();
    }
    if let Some(path) = &arguments.ca {
        context.ca = Some(read_trust(path)?.0);
    } else if let (None, Some(path)) =
        (&context.ca, std::env::var_os("GREY_CA").filter(|path| !path.is_empty()))
    {
        context.ca = Some(read_trust(path.as_ref())?.0);
    }
    Ok((name, context))
}

/// A client of the cluster without a token.
fn client(context: &Context, output: &Output) -> Result<Client, Error> {
    let mut addresses = context.addresses()?.into_iter();
    let first = addresses.next().ok_or_else(|| Error::usage("the context has no address"))?;
    let client = Client::new(first, None).with_others(addresses.collect()).with_observer(output.observer());
    match &context.ca {
        None => Ok(client),
        Some(pem) => {
            let trust = Trust::from_pem(pem.as_bytes());
            let trust = trust.map_err(|error| Error::usage(format!("the root certificate: {error}")))?;
            Ok(client.with_trust(trust))
        }
    }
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

/// Begins a login by a device. Returns it with its verifier, if the provider demands PKCE: the device flow does not
/// define it, so other providers get none.
async fn begin_device(provider: &ProviderClient, endpoint: &str) -> Result<(Device, Option<String>), Error> {
    let form = form_encoded(&[("client_id", &provider.client_id), ("scope", &login_scope(&provider.scopes))]);
    match provider.post(endpoint, &form).await {
        Err(error) if error.message.contains("code_challenge") => {
            let verifier = format!("{}{}", fresh_key()?, fresh_key()?);
            let challenge = code_challenge(&verifier);
            let pkce = form_encoded(&[("code_challenge", &challenge), ("code_challenge_method", "S256")]);
            Ok((provider.post(endpoint, &format!("{form}&{pkce}")).await?, Some(verifier)))
        }
        begun => Ok((begun?, None)),
    }
}

/// Lets a person log in with any browser (RFC 8628).
async fn by_device(
    provider: &ProviderClient,
    endpoint: &str,
    output: &Output,
) -> Result<LoginRequest, Error> {
    let (login, verifier) = begin_device(provider, endpoint).await.map_err(|error| match error.hint {
        None => error.hint("if the client may not use the device flow, log in with --browser"),
        Some(_) => error,
    })?;
    let address = login.verification_uri_complete.or(login.verification_uri).or(login.verification_url);
    let (Some(address), Some(valid_s)) = (address, login.expires_in.get()) else {
        let error = Error::failed("the identity provider's answer lacks `verification_uri` or `expires_in`");
        return Err(error.hint("log in with --browser"));
    };
    output.notify(NoticeKind::Prompt, &format!("open {}", harmless(&address)));
    output.notify(NoticeKind::Prompt, &format!("and confirm the code {}", harmless(&login.user_code)));
    let begun = Instant::now();
    let mut interval_s = login.interval.and_then(|interval| interval.get()).unwrap_or(POLL_S).clamp(1, 60);
    let mut fields = vec![
        ("client_id", provider.client_id.as_str()),
        ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
        ("device_code", &login.device_code),
    ];
    fields.extend(verifier.as_deref().map(|verifier| ("code_verifier", verifier)));
    let asked = form_encoded(&fields);
    let mut failures = 0;
    while begun.elapsed().as_secs() < valid_s {
        tokio::time::sleep(Duration::from_secs(interval_s)).await;
        let tokens = match provider.tokens(&asked).await {
            Ok(tokens) => tokens,
            Err(_) if failures < MAX_FAILURES => {
                failures += 1;
                continue;
            }
            Err(error) => return Err(error),
        };
        failures = 0;
        match (&tokens.id_token, tokens.error.as_deref()) {
            (None, Some("authorization_pending")) => {}
            (None, Some("slow_down")) => interval_s += POLL_S,
            (None, Some("expired_token")) => break,
            _ => return provider.login(tokens, None),
        }
    }
    Err(Error::failed("nobody confirmed the login in time").hint("run `grey login` again"))
}

/// Lets a person log in. Without a device flow, a browser of this machine does.
async fn of_person(
    provider: &LoginProvider,
    browser_port: Option<u16>,
    output: &Output,
) -> Result<LoginRequest, Error> {
    let provider = ProviderClient::new(provider).await?;
    if let (None, Some(endpoint)) = (browser_port, &provider.endpoints.device_authorization_endpoint) {
        return by_device(&provider, endpoint, output).await;
    }
    by_browser(&provider, browser_port.unwrap_or(0), output).await
}

/// The ID token of a GitHub Actions job.
async fn of_github(providers: LoginProviders, name: Option<&str>) -> Result<String, Error> {
    let variable = |name: &str| {
        std::env::var(name).map_err(|_| {
            Error::usage(format!("{name} is not set, so this is not a GitHub Actions job with ID tokens"))
                .hint("give the job the permission `id-token: write`")
        })
    };
    let (url, token) =
        (variable("ACTIONS_ID_TOKEN_REQUEST_URL")?, variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?);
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

/// The request for a token of the cluster.
async fn request(
    arguments: &LoginArguments,
    context: &Context,
    client: &Client,
    output: &Output,
) -> Result<LoginRequest, Error> {
    if let Some(name) = &arguments.id_token_env {
        let token = std::env::var(name).unwrap_or_default();
        if token.trim().is_empty() {
            return Err(Error::usage(format!("the variable {} has no ID token", harmless(name)))
                .hint("a job of GitLab CI gets one by `id_tokens`"));
        }
        return Ok(LoginRequest { id_token: token.trim().to_owned(), nonce: None, access_token: None });
    }
    let providers = client.call(calls::list_login_providers()).await?;
    let name = arguments.provider.as_deref();
    if arguments.github_actions {
        let is_for_programs = |last: &&str| {
            providers.providers.iter().any(|provider| provider.name == *last && provider.client_id.is_none())
        };
        let name = name.or(context.provider.as_deref().filter(is_for_programs));
        return Ok(LoginRequest {
            id_token: of_github(providers, name).await?,
            nonce: None,
            access_token: None,
        });
    }
    of_person(&chosen(providers, name, context.provider.as_deref())?, arguments.browser, output).await
}

/// Logs in and stores the token in a context.
pub fn login(arguments: &LoginArguments, said: &Said, output: &Output) -> Result<u8, Error> {
    let (name, context) = context(arguments, said, &Contexts::read()?)?;
    let client = client(&context, output)?;
    let created = block_on(async {
        let request = request(arguments, &context, &client, output).await?;
        client.call(calls::log_in(&request)).await.map_err(Error::from)
    })?;
    // Another command can have changed the contexts while a person logged in.
    let _lock = Contexts::lock()?;
    let mut contexts = Contexts::read()?;
    let provider = arguments.provider.clone().or(context.provider);
    contexts.set_token(&name, Context { provider, ..context }, created.token)?;
    if arguments.and_use {
        contexts.current = Some(name.clone());
    }
    contexts.write()?;
    let status = &created.status;
    output.result(status, || format!("{name}\n"))?;
    let tenant =
        status.tenant.as_deref().map(|tenant| format!(" of {}", harmless(tenant))).unwrap_or_default();
    output.note(&format!("logged in as {}, {}{tenant}", harmless(&status.name), status.role_name()));
    let until = grey_proof::utc(status.expires_at_ms).unwrap_or_default();
    output.note(&format!("the token in the context `{name}` is valid until {until}"));
    if std::env::var_os("GREY_TOKEN").is_some() {
        output.note("GREY_TOKEN is set and takes precedence; unset it to use this login");
    }
    if arguments.and_use {
        note_override(&name, output);
    }
    Ok(0)
}
