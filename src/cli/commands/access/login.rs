//! `grey login`: a token for a cluster, from an identity provider.

use std::io::IsTerminal;
use std::path::PathBuf;

use grey_api::{Client, Trust, calls};
use grey_client::connection::choice::{Choice, Said};
use grey_client::connection::contexts::{Context, Contexts, LOCAL, check_name, read_trust};
use grey_client::error::Error;
use grey_client::login::{Method, request};
use grey_client::system::block_on;
use grey_client::{Reporter, harmless};

use super::context::note_override;
use crate::cli::output::Output;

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
        (&context.ca, std::env::var_os(grey_variables::CA).filter(|path| !path.is_empty()))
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

/// Logs in and stores the token in a context.
pub fn login(arguments: &LoginArguments, said: &Said, output: &Output) -> Result<u8, Error> {
    let (name, context) = context(arguments, said, &Contexts::read()?)?;
    let client = client(&context, output)?;
    let method = match &arguments.id_token_env {
        Some(variable) => Method::Variable(variable),
        None if arguments.github_actions => Method::GithubActions,
        None => Method::Person {
            browser_port: arguments.browser,
            opens_browser: !output.is_for_programs() && std::io::stderr().is_terminal(),
        },
    };
    let created = block_on(async {
        let request =
            request(&client, method, arguments.provider.as_deref(), context.provider.as_deref(), output)
                .await?;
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
    if std::env::var_os(grey_variables::TOKEN).is_some() {
        output.note("GREY_TOKEN is set and takes precedence; unset it to use this login");
    }
    if arguments.and_use {
        note_override(&name, output);
    }
    Ok(0)
}
