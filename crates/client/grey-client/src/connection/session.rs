//! Connects a command to its cluster, and starts the local one if necessary.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_api::{Address, Client, ClientError, Trust, TrustError, calls};
use serde::{Deserialize, Serialize};

use super::choice::{Choice, Said};
use super::contexts::{self, Context, Contexts};
use super::provided::{self, Provided};
use crate::error::Error;
use crate::system::home;
use crate::{NoticeKind, Reporter};

/// The tenant of tasks that name none.
const DEFAULT_TENANT: &str = "default";
/// How long the background process may take to start, or another one to end.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Poll interval for a node that starts or ends.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The file that the background process writes its log to.
pub const LOG_FILE: &str = "grey.log";
/// The socket of the local cluster in its data directory.
pub const SOCKET_FILE: &str = "grey.sock";

/// Addresses and credentials of a remote cluster.
#[derive(Clone)]
pub struct Remote {
    address: Address,
    others: Vec<Address>,
    /// The root certificates, as text and as they were parsed.
    trust: Option<(String, Trust)>,
    token: Option<String>,
    tenant: Option<String>,
    context: Option<String>,
    /// The context as the command found it, if `token` is that of the context.
    token_context: Option<Context>,
}

impl fmt::Display for Remote {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.address)?;
        self.others.iter().try_for_each(|other| write!(formatter, ", {other}"))?;
        match &self.context {
            Some(context) => write!(formatter, " (context {context})"),
            None => Ok(()),
        }
    }
}

/// Starts the local cluster of a data directory, and returns whether it runs now. Only a program that hosts nodes can.
pub type Starter = fn(&Path, &dyn Reporter) -> Result<bool, Error>;

/// The cluster of a command.
#[derive(Clone)]
pub enum Target {
    /// A remote cluster. No other cluster replaces it when it does not answer.
    Remote(Box<Remote>),
    /// The local cluster of a data directory.
    Local(PathBuf, Starter),
}

impl Target {
    /// The cluster that options, environment and contexts name.
    pub fn of(said: &Said, start: Starter) -> Result<Target, Error> {
        let mut of_task = None;
        let choice = said.choice(|| {
            of_task = provided::task_file();
            // A task may have no right to read the home directory of its submitter.
            Ok(if of_task.is_some() { None } else { Contexts::read()?.default_name().cloned() })
        })?;
        let remote = match of_task {
            Some(file) => Some(Remote::of_task(&file, said)?),
            None => Target::remote(choice, said)?,
        };
        match remote {
            Some(remote) => Ok(Target::Remote(Box::new(remote))),
            None => Ok(Target::Local(data_dir(said)?, start)),
        }
    }

    /// The remote cluster that options or the environment name, if any. The default context does not count.
    pub fn elsewhere(said: &Said) -> Result<Option<Remote>, Error> {
        Target::remote(said.choice(|| Ok(None))?, said)
    }

    fn remote(choice: Choice, said: &Said) -> Result<Option<Remote>, Error> {
        match choice {
            Choice::Addresses(text) => Remote::at(&text, said).map(Some),
            Choice::Context { name, by_flag } => {
                let contexts = Contexts::read()?;
                let context = contexts.get(&name)?;
                let remote = Remote::of(&name, context, by_flag, said).map_err(|mut error| {
                    error.message = format!("context `{name}`: {}", error.message);
                    error
                })?;
                Ok(Some(remote))
            }
            Choice::Local => Ok(None),
        }
    }

    /// The local cluster, for a command that supports no other.
    pub fn local(said: &Said, start: Starter) -> Result<Target, Error> {
        let other = match said.choice(|| Ok(None))? {
            Choice::Local => return Ok(Target::Local(data_dir(said)?, start)),
            Choice::Addresses(address) => address,
            Choice::Context { name, .. } => format!("context `{name}`"),
        };
        Err(Error::usage(format!("this command works only with the local cluster, not with {other}"))
            .hint("leave out --addr and --context, and unset GREY_ADDR and GREY_CONTEXT"))
    }

    /// The data directory of a local cluster.
    pub fn directory(&self) -> Result<&Path, Error> {
        match self {
            Target::Local(directory, _) => Ok(directory),
            Target::Remote(remote) => Err(Error::usage(format!(
                "this command works only with the local cluster, not with {remote}"
            ))),
        }
    }

    pub fn is_local(&self) -> bool {
        matches!(self, Target::Local(..))
    }

    /// A text that tells this cluster from the user's others.
    pub fn place(&self) -> String {
        match self {
            Target::Remote(remote) => remote.address.to_string(),
            Target::Local(directory, _) => directory.display().to_string(),
        }
    }

    /// Default tenant for submissions, if neither the command nor the task file names one.
    pub fn tenant(&self) -> Option<String> {
        let set = std::env::var(grey_variables::TENANT).ok().filter(|tenant| !tenant.is_empty());
        set.or_else(|| match self {
            Target::Remote(remote) => remote.tenant.clone(),
            Target::Local(_, _) => None,
        })
    }

    /// The name of the context that has chosen the cluster.
    pub fn context(&self) -> Option<&str> {
        match self {
            Target::Remote(remote) => remote.context.as_deref(),
            Target::Local(_, _) => None,
        }
    }

    /// The token for a remote cluster.
    pub fn token(&self) -> Option<&str> {
        match self {
            Target::Remote(remote) => remote.token.as_deref(),
            Target::Local(_, _) => None,
        }
    }

    /// A client of the cluster. Does not start the local one.
    pub fn client(&self, reporter: &dyn Reporter) -> Client {
        let client = match self {
            Target::Remote(remote) => {
                let mut client = Client::new(remote.address.clone(), remote.token.clone())
                    .with_others(remote.others.clone());
                if let Some((name, found)) = remote.context.clone().zip(remote.token_context.clone()) {
                    client = client.with_token_source(move || present_token(&name, &found));
                }
                if let Some(name) = remote.context.clone() {
                    let listener = reporter.listener();
                    client = client.with_repair(move || super::tunnels::repair(&name, &listener));
                }
                match &remote.trust {
                    Some((_, trust)) => client.with_trust(trust.clone()),
                    None => client,
                }
            }
            Target::Local(directory, _) => Client::new(Address::Unix(directory.join(SOCKET_FILE)), None),
        };
        client.act_for(self.tenant().as_deref());
        client.with_observer(reporter.observer())
    }

    /// A client of the cluster. Starts the local one if it does not run, and returns whether it did.
    pub async fn connect(&self, reporter: &dyn Reporter) -> Result<(Client, bool), Error> {
        if let Target::Remote(remote) = self {
            remote.must_have_token()?;
        }
        let client = self.client(reporter);
        let Target::Local(directory, start) = self else { return Ok((client, false)) };
        let deadline = Instant::now() + START_TIMEOUT;
        let mut started = false;
        loop {
            match client.call(calls::get_cluster()).await {
                Ok(_) => return Ok((client, started)),
                Err(ClientError::Refused(problem)) if problem.retry_after_ms.is_none() => {
                    return Err(ClientError::Refused(problem).into());
                }
                Err(ClientError::Refused(_)) => {}
                Err(error @ ClientError::Unreadable { .. }) => return Err(error.into()),
                Err(ClientError::Unreachable { .. } | ClientError::Broken { .. }) => {
                    if start(directory, reporter)? {
                        started = true;
                        warn_inside_task(directory, reporter);
                    }
                }
            }
            if Instant::now() > deadline {
                let shown = directory.display();
                return Err(Error::unreachable(format!(
                    "the local cluster in {shown} is running and does not answer"
                ))
                .hint(format!("its log is {}", directory.join(LOG_FILE).display())));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A [`Target`] in a form that reaches the same cluster from another process, whatever its variables are.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Chosen {
    Remote {
        addresses: Vec<String>,
        ca: Option<String>,
        token: Option<String>,
        context: Option<String>,
        token_context: Option<Box<Context>>,
    },
    Local(PathBuf),
}

impl Chosen {
    pub fn of(target: &Target) -> Result<Chosen, Error> {
        let remote = match target {
            Target::Local(directory, _) => return Ok(Chosen::Local(directory.clone())),
            Target::Remote(remote) => remote,
        };
        remote.must_have_token()?;
        let Remote { address, others, trust, token, context, token_context, .. } = (**remote).clone();
        Ok(Chosen::Remote {
            addresses: [address].iter().chain(&others).map(Address::to_string).collect(),
            ca: trust.map(|(pem, _)| pem),
            token,
            context,
            token_context: token_context.map(Box::new),
        })
    }

    pub fn target(self, start: Starter) -> Result<Target, Error> {
        match self {
            Chosen::Local(directory) => Ok(Target::Local(directory, start)),
            Chosen::Remote { addresses, ca, token, context, token_context } => {
                let trust = parsed(ca).map_err(|error| Error::usage(error.to_string()))?;
                let remote = Remote::new(grey_api::addresses(&addresses.join(","))?, trust, token)?;
                let token_context = token_context.map(|found| *found);
                Ok(Target::Remote(Box::new(Remote { context, token_context, ..remote })))
            }
        }
    }
}

impl Remote {
    /// The context of a machine has no token for a user who has not logged in.
    fn must_have_token(&self) -> Result<(), Error> {
        match (&self.token, &self.token_context) {
            (None, Some(Context { of_machine: Some(name), .. })) => Err(provided::no_token(name)),
            _ => Ok(()),
        }
    }

    /// The cluster at these addresses, with the credentials of the environment.
    fn at(addresses: &str, said: &Said) -> Result<Remote, Error> {
        let token = first(|| given_token(said), environment_token)?;
        let trust = first(|| given_trust(said), environment_trust)?;
        Remote::new(grey_api::addresses(addresses)?, trust, token)
    }

    /// The cluster of the task in which this command runs. `GREY_CA` does not count, because a job inherits it from
    /// another machine.
    fn of_task(file: &Path, said: &Said) -> Result<Remote, Error> {
        let Provided { addresses, ca, token, name: _ } = Provided::read(file)?;
        let trust = parsed(ca).map_err(|error| Error::usage(format!("{}: `ca`: {error}", file.display())))?;
        let token = first(|| given_token(said), environment_token)?.or(token);
        Remote::new(grey_api::addresses(&addresses.join(","))?, trust, token)
    }

    /// The cluster of a context. Credentials of the environment override the context's, unless the command line
    /// named it.
    fn of(name: &str, context: &Context, by_flag: bool, said: &Said) -> Result<Remote, Error> {
        let own = parsed(context.ca.clone())
            .map_err(|error| Error::usage(format!("`ca` is not a root certificate: {error}")))?;
        let (token, trust) = if by_flag {
            (first(|| context.token(), environment_token)?, first(|| Ok(own), environment_trust)?)
        } else {
            (first(environment_token, || context.token())?, first(environment_trust, || Ok(own))?)
        };
        let is_own_token = said.token.is_none() && (by_flag || environment_token()?.is_none());
        let token_context = is_own_token.then(|| context.clone());
        let remote =
            Remote::new(context.addresses()?, given_trust(said)?.or(trust), given_token(said)?.or(token))?;
        Ok(Remote { tenant: context.tenant.clone(), context: Some(name.to_owned()), token_context, ..remote })
    }

    fn new(
        addresses: Vec<Address>,
        trust: Option<(String, Trust)>,
        token: Option<String>,
    ) -> Result<Remote, Error> {
        if let (Some(https), None) = (addresses.iter().find(|address| address.is_https()), &trust) {
            let message = format!("{https} needs a root certificate to verify the cluster, and none is set");
            return Err(Error::usage(message).hint(
                "set GREY_CA to the file of the cluster's root certificate, or keep it in a context: grey context add \
                 NAME ADDRESS --ca FILE",
            ));
        }
        let accepts_expired =
            std::env::var(grey_variables::ACCEPT_EXPIRED).is_ok_and(|value| value == "true");
        let trust =
            if accepts_expired { trust.map(|(pem, trust)| (pem, trust.accepting_expired())) } else { trust };
        let mut addresses = addresses.into_iter();
        let address = addresses.next().ok_or_else(|| Error::usage("no address is given"))?;
        let others = addresses.collect();
        Ok(Remote { address, others, trust, token, tenant: None, context: None, token_context: None })
    }
}

/// The token that a context has now. `None` if it names another cluster than `found`, which must not get that token.
fn present_token(name: &str, found: &Context) -> Option<String> {
    let contexts = Contexts::read().ok()?;
    let now = contexts.get(name).ok().filter(|now| now.addresses == found.addresses && now.ca == found.ca)?;
    now.token().ok()?
}

/// The first value if there is one, else the other.
fn first<T>(
    one: impl FnOnce() -> Result<Option<T>, Error>,
    other: impl FnOnce() -> Result<Option<T>, Error>,
) -> Result<Option<T>, Error> {
    match one()? {
        Some(found) => Ok(Some(found)),
        None => other(),
    }
}

fn environment_token() -> Result<Option<String>, Error> {
    let Ok(given) = std::env::var(grey_variables::TOKEN) else { return Ok(None) };
    // An empty value is often that of a failed `$(cat FILE)`. The token of a context must not replace it unnoticed.
    if given.trim().is_empty() {
        return Err(Error::usage("GREY_TOKEN is empty; set it to a token, or unset it"));
    }
    let well_formed = contexts::well_formed(given.trim());
    well_formed
        .map(Some)
        .ok_or_else(|| Error::usage("GREY_TOKEN is invalid; a token has only visible characters: write it without spaces and `Bearer`"))
}

fn parsed(pem: Option<String>) -> Result<Option<(String, Trust)>, TrustError> {
    pem.map(|pem| Trust::from_pem(pem.as_bytes()).map(|trust| (pem, trust))).transpose()
}

fn given_token(said: &Said) -> Result<Option<String>, Error> {
    let Some(given) = &said.token else { return Ok(None) };
    let invalid =
        || Error::usage("`token` is invalid; a token has only visible characters, and at least one");
    contexts::well_formed(given.trim()).map(Some).ok_or_else(invalid)
}

fn given_trust(said: &Said) -> Result<Option<(String, Trust)>, Error> {
    said.ca.as_deref().map(contexts::read_trust).transpose()
}

fn environment_trust() -> Result<Option<(String, Trust)>, Error> {
    let Some(path) = std::env::var_os(grey_variables::CA).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let trust = contexts::read_trust(Path::new(&path)).map_err(|mut error| {
        error.message = format!("GREY_CA: {}", error.message);
        error
    })?;
    Ok(Some(trust))
}

/// The local cluster's data directory.
fn data_dir(said: &Said) -> Result<PathBuf, Error> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    // A relative path is invalid there, and is to be ignored (XDG Base Directory Specification).
    let shared = || set("XDG_DATA_HOME").filter(|directory| directory.is_absolute());
    let directory = said
        .data_dir()
        .or_else(|| shared().map(|directory| directory.join("grey")))
        .or_else(|| home().map(|home| home.join(".local/share/grey")));
    let directory = directory.ok_or_else(|| {
        Error::usage("the directory of the local cluster is unknown, because HOME is not set")
            .hint("set GREY_DATA, or give --data-dir DIR")
    })?;
    std::path::absolute(&directory).map_err(|error| Error::io("use", directory.display(), &error))
}

/// Warns of a cluster that a task has started in the default directory. A refusal would break tasks that want one, such
/// as test suites.
fn warn_inside_task(directory: &Path, reporter: &dyn Reporter) {
    let lacks_access = std::env::var_os(grey_variables::TASK).is_some() && provided::task_file().is_none();
    if lacks_access && data_dir(&Said::default()).is_ok_and(|default| default == directory) {
        reporter.notify(
            NoticeKind::UnexpectedCluster,
            "warning: this task has no access to its own cluster, so this command uses a separate local one; submit \
             the task with --api-access, or set GREY_DATA in it if you want a separate cluster",
        );
    }
}

/// Connects a command of Slurm, whose users do not expect their jobs to run on this machine.
#[cfg(unix)]
pub async fn connect_for_slurm(target: &Target, reporter: &dyn Reporter) -> Result<Client, Error> {
    let (client, started) = target.connect(reporter).await?;
    if started {
        reporter.notify(NoticeKind::UnexpectedCluster, &format!(
            "started a local cluster in {}, so jobs run on this machine; `grey context` selects another cluster",
            target.directory()?.display()
        ));
    }
    Ok(client)
}

/// The tenant that a command means: the named one, or that of the context, or that of the token.
pub async fn tenant_of(client: &Client, named: Option<&str>, target: &Target) -> Result<String, Error> {
    if let Some(named) = named.map(str::to_owned).or_else(|| target.tenant()) {
        return Ok(named);
    }
    Ok(client.call(calls::get_identity()).await?.tenant.unwrap_or_else(|| DEFAULT_TENANT.to_owned()))
}

/// Connects to the cluster, and notes its address or data directory.
pub async fn connect(target: &Target, reporter: &dyn Reporter) -> Result<Client, Error> {
    let (client, started) = target.connect(reporter).await?;
    match target {
        Target::Remote(remote) => reporter.note(&format!("cluster at {remote}")),
        Target::Local(directory, _) => {
            if started {
                reporter.notify(
                    NoticeKind::ClusterStarted,
                    &format!("started the local cluster, its data in {}", directory.display()),
                );
            }
        }
    }
    Ok(client)
}
