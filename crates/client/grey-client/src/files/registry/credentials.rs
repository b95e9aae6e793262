//! The credentials of a registry, where `docker login` leaves them: in its configuration, or with a helper program.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_inputs::read_bounded;
use grey_request::image::DEFAULT_REGISTRY;
use serde::Deserialize;

use crate::error::Error;
use crate::harmless;
use crate::system::home;

const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// The name under which Docker keeps the credentials of its default registry.
const DEFAULT_KEY: &str = "https://index.docker.io/v1/";
/// The user's name with which a helper says that its secret is a refresh token.
const TOKEN_USER: &str = "<token>";

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    Password { user: String, password: String },
    RefreshToken(String),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    auths: Option<BTreeMap<String, Entry>>,
    cred_helpers: Option<BTreeMap<String, String>>,
    creds_store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Helped {
    username: String,
    secret: String,
}

/// The registry that a key of the configuration means. Keys can be URLs.
fn registry_of(key: &str) -> &str {
    let host = key.split_once("://").map_or(key, |(_, rest)| rest).split('/').next().unwrap_or_default();
    if host == "index.docker.io" { DEFAULT_REGISTRY } else { host }
}

fn from_helper(helper: &str, registry: &str) -> Result<Option<Credentials>, Error> {
    let program = format!("docker-credential-{helper}");
    let ask = || {
        let mut command = Command::new(&program);
        let mut child = command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let key = if registry == DEFAULT_REGISTRY { DEFAULT_KEY } else { registry };
        // A helper that reads nothing has its answer nevertheless.
        drop(child.stdin.take().map(|mut stdin| stdin.write_all(key.as_bytes())));
        child.wait_with_output()
    };
    let answer = ask().map_err(|error| {
        Error::io("run", harmless(&program), &error).hint("Docker's configuration names this program; install it, or set DOCKER_CONFIG to another directory")
    })?;
    // A helper fails for a registry that it does not know.
    let helped =
        serde_json::from_slice::<Helped>(&answer.stdout).ok().filter(|helped| !helped.secret.is_empty());
    Ok(helped.map(|Helped { username, secret }| match username.as_str() {
        TOKEN_USER => Credentials::RefreshToken(secret),
        _ => Credentials::Password { user: username, password: secret },
    }))
}

/// `None` for a registry without a login.
pub(super) fn of(registry: &str) -> Result<Option<Credentials>, Error> {
    let named =
        std::env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()).map(PathBuf::from);
    let path = named.or_else(|| Some(home()?.join(".docker"))).map(|directory| directory.join("config.json"));
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(None) };
    let wrong = |reason: &dyn std::fmt::Display| Error::usage(format!("{}: {reason}", path.display()));
    let text =
        grey_io::text::decode(read_bounded(&path, MAX_CONFIG_BYTES)?).map_err(|error| wrong(&error))?;
    let config = if text.trim().is_empty() { Ok(Config::default()) } else { serde_json::from_str(&text) };
    // The parser's message could quote a password.
    let config =
        config.map_err(|error| wrong(&format_args!("line {} is not as Docker writes it", error.line())))?;
    let own = config.cred_helpers.into_iter().flatten().find(|(key, _)| registry_of(key) == registry);
    let helper = own.map(|(_, helper)| helper).or(config.creds_store).filter(|helper| !helper.is_empty());
    if let Some(found) = helper.map(|helper| from_helper(&helper, registry)).transpose()?.flatten() {
        return Ok(Some(found));
    }
    let Some((_, entry)) = config.auths.into_iter().flatten().find(|(key, _)| registry_of(key) == registry)
    else {
        return Ok(None);
    };
    if !entry.identitytoken.is_empty() {
        return Ok(Some(Credentials::RefreshToken(entry.identitytoken)));
    }
    if entry.auth.is_empty() {
        return Ok((!entry.username.is_empty())
            .then_some(Credentials::Password { user: entry.username, password: entry.password }));
    }
    let pair = STANDARD.decode(entry.auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let (user, password) = pair
        .as_deref()
        .and_then(|pair| pair.split_once(':'))
        .ok_or_else(|| wrong(&format_args!("`auth` of {registry} is not USER:PASSWORD in base64")))?;
    Ok(Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() }))
}
