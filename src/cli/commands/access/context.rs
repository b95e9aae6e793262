//! `grey context`: named clusters of a user.

use std::io::{BufRead, IsTerminal, Read};
use std::path::PathBuf;

use grey_api::Address;
use grey_client::connection::contexts::{
    Context, Contexts, LOCAL, check_name, read_token, read_trust, well_formed,
};
use grey_client::connection::provided;
use grey_client::connection::provided::Provided;
use grey_client::error::Error;
use grey_client::files::atomic_file::write_whole;
use grey_client::system::{is_closed_to_others, open_to_all};
use grey_client::{Reporter, harmless};
use serde::Serialize;

use crate::cli::output::{Output, table};

/// Maximum size of a token on standard input.
const MAX_TOKEN_BYTES: u64 = 4 * 1024;

/// Subcommands of `grey context`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey context add production https://a.example.com:7654 https://b.example.com:7654 --ca ca.pem --token-file token --use
  grey --context production job list
  grey context use local                  back to the local cluster
  sudo grey context add lab https://head:7654 --ca ca.pem --machine

Grey takes the cluster from the first of these that is set: --addr, --context or --data-dir; GREY_ADDR or GREY_CONTEXT;
GREY_DATA; the context of a task with --api-access; your current context; the machine's context. Otherwise it uses the
local cluster. If the chosen cluster does not answer, Grey never falls back to another one.")]
pub enum ContextCommand {
    /// Show a context, without its token
    Show {
        /// Name of the context [default: the current one]
        name: Option<String>,
    },
    /// List contexts
    List,
    /// Add a context
    Add(AddArguments),
    /// Store your token for a context, from standard input
    Token {
        /// Name of the context [default: the current one]
        name: Option<String>,
    },
    /// Set the default context
    Use {
        /// Name of the context; `local` is the local cluster
        name: String,
    },
    /// Remove a context
    Remove {
        /// Name of the context
        name: String,
    },
}

/// Arguments of `grey context add`.
#[derive(clap::Args)]
pub struct AddArguments {
    /// Name of the context
    name: String,
    /// URLs of the cluster's servers, such as https://grey.example.com:7654; if one does not answer, Grey tries the
    /// next
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Root certificate (PEM) of the cluster, needed for https; the context stores a copy
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    ca: Option<PathBuf>,
    /// The token, or `-` to read it from standard input; the context stores it
    #[arg(long, value_name = "TOKEN", conflicts_with = "token_file", help_heading = "Access")]
    token: Option<String>,
    /// A file to read the token from at each use
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    token_file: Option<PathBuf>,
    /// Default tenant for submissions
    #[arg(long, short, value_name = "TENANT", help_heading = "Access")]
    tenant: Option<String>,
    /// Make it the default context
    #[arg(long = "use", help_heading = "Saving")]
    and_use: bool,
    /// Replace an existing context of the same name
    #[arg(long, help_heading = "Saving")]
    replace: bool,
    /// Make it the default for all users of this machine, in /etc/grey/context.json; each user still needs their own
    /// token
    #[arg(long, conflicts_with_all = ["token", "token_file", "tenant", "and_use"], help_heading = "Saving")]
    machine: bool,
}

/// A context without its token, for output.
#[derive(Serialize)]
struct Shown<'a> {
    id: &'a str,
    current: bool,
    addresses: &'a [String],
    tenant: Option<&'a str>,
    token: String,
    ca: Option<&'a str>,
}

fn shown<'a>(name: &'a str, context: &'a Context, contexts: &Contexts) -> Shown<'a> {
    let token = match (&context.token, &context.token_file) {
        (_, Some(path)) => format!("in {}", path.display()),
        (Some(_), None) => "kept".to_owned(),
        (None, None) if context.of_machine.is_some() => format!("in ~/.config/grey/{name}.token"),
        (None, None) => "none".to_owned(),
    };
    Shown {
        id: name,
        current: contexts.default_name().is_some_and(|current| current == name),
        addresses: &context.addresses,
        tenant: context.tenant.as_deref(),
        token,
        ca: context.ca.as_deref(),
    }
}

fn listed(contexts: &[Shown<'_>]) -> String {
    let row = |context: &Shown<'_>| {
        vec![
            context.id.to_owned(),
            if context.current { "yes" } else { "" }.to_owned(),
            context.tenant.map(harmless).unwrap_or_default(),
            harmless(&context.token),
            harmless(&context.addresses.join(", ")),
        ]
    };
    let rows: Vec<Vec<String>> = contexts.iter().map(row).collect();
    table(&["NAME", "CURRENT", "TENANT", "TOKEN", "ADDRESSES"], &rows)
}

fn described(context: &Shown<'_>) -> String {
    format!(
        "context    {}{}\naddresses  {}\ntenant     {}\ntoken      {}\nroot       {}\n",
        context.id,
        if context.current { " (current)" } else { "" },
        harmless(&context.addresses.join(", ")),
        context.tenant.map_or_else(|| "the token's".to_owned(), harmless),
        harmless(&context.token),
        if context.ca.is_some() { "kept; `-o json` prints it" } else { "none" },
    )
}

/// Runs a subcommand of `grey context`.
pub fn context(command: &ContextCommand, output: &Output) -> Result<u8, Error> {
    if let ContextCommand::Add(arguments @ AddArguments { machine: true, .. }) = command {
        return add_for_machine(arguments, output).map(|()| 0);
    }
    let only_reads = matches!(command, ContextCommand::Show { .. } | ContextCommand::List);
    let _lock = (!only_reads).then(Contexts::lock).transpose()?;
    let mut contexts = Contexts::read()?;
    match command {
        ContextCommand::Show { name } => {
            let Some(name) = name.as_ref().or(contexts.default_name()) else {
                output.note("there is no default context; commands use the local cluster");
                return Ok(grey_client::error::ANSWER_IS_NO);
            };
            let one = shown(name, contexts.get(name)?, &contexts);
            output.result(&one, || described(&one))?;
        }
        ContextCommand::List => {
            let all: Vec<Shown<'_>> = contexts.all().map(|(name, one)| shown(name, one, &contexts)).collect();
            output.results(&all, || listed(&all))?;
        }
        ContextCommand::Add(arguments) => add(arguments, contexts, output)?,
        ContextCommand::Token { name } => {
            let name = name.as_ref().or(contexts.default_name()).cloned();
            let name = name.ok_or_else(|| Error::usage("there is no default context; name one"))?;
            let context = contexts.get(&name)?.clone();
            contexts.set_token(&name, context, given_token("-")?)?;
            contexts.write()?;
            output.note(&format!("saved the token for `{name}`"));
        }
        ContextCommand::Use { name } => {
            if name == LOCAL {
                contexts.current = contexts.machine.is_some().then(|| LOCAL.to_owned());
            } else {
                contexts.get(name)?;
                contexts.current = Some(name.clone());
            }
            contexts.write()?;
            output.note(&format!("`{name}` is now the default context"));
            note_override(name, output);
        }
        ContextCommand::Remove { name } => {
            if contexts.named.remove(name).is_none() {
                contexts.get(name)?;
                let file = provided::machine_path().unwrap_or_default();
                let error = Error::usage(format!("`{name}` is the context of this machine"));
                return Err(error.hint(format!("its operator can delete {}", file.display())));
            }
            let was_current = contexts.current.as_deref() == Some(name);
            if was_current {
                contexts.current = None;
            }
            contexts.write()?;
            output.note(&format!("removed context `{name}`"));
            if was_current {
                let default = contexts.default_name().map_or("the local cluster", String::as_str);
                output.note(&format!("{default} is now the default"));
            }
        }
    }
    Ok(0)
}

fn of_arguments(arguments: &AddArguments) -> Result<Context, Error> {
    let addresses = grey_api::addresses(&arguments.addresses.join(","))?;
    let ca = arguments.ca.as_deref().map(|path| read_trust(path).map(|(pem, _)| pem)).transpose()?;
    if let (Some(https), None) = (addresses.iter().find(|address| address.is_https()), &ca) {
        let error =
            Error::usage(format!("{https} needs a root certificate to verify the cluster, and none is set"));
        return Err(error.hint("give the cluster's root certificate: --ca FILE"));
    }
    let token_file = arguments.token_file.as_deref().map(std::path::absolute).transpose();
    let token_file = token_file.map_err(|error| Error::io("use", "--token-file", &error))?;
    if let Some(path) = &token_file {
        if grey_client::system::is_pipe(path) {
            let error = Error::usage("--token-file names a pipe, and each command reads that file again");
            return Err(error.hint("`--token -` stores a token from standard input"));
        }
        read_token(path)?;
    }
    Ok(Context {
        addresses: addresses.iter().map(Address::to_string).collect(),
        tenant: arguments.tenant.clone(),
        token: arguments.token.as_deref().map(given_token).transpose()?,
        token_file,
        ca,
        provider: None,
        of_machine: None,
    })
}

fn add_for_machine(arguments: &AddArguments, output: &Output) -> Result<(), Error> {
    check_name(&arguments.name)?;
    let Context { addresses, ca, .. } = of_arguments(arguments)?;
    let path = provided::machine_path().and_then(|path| std::path::absolute(path).ok());
    let path = path.ok_or_else(|| {
        Error::usage("there is no path for the machine's context; set GREY_MACHINE_CONTEXT to a file")
    })?;
    if path.exists() && !arguments.replace {
        return Err(Error::usage(format!("{} already exists", path.display())).hint("--replace replaces it"));
    }
    let failed = |error| Error::io("write", path.display(), &error);
    if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
        std::fs::create_dir(directory).and_then(|()| open_to_all(directory)).map_err(failed)?;
    }
    if let Some(closed) = path.ancestors().skip(1).find(|directory| is_closed_to_others(directory)) {
        let error =
            Error::usage(format!("users could not read {}, and would start local clusters", path.display()));
        return Err(error.hint(format!("chmod o+x {}", closed.display())));
    }
    let context = Provided { name: arguments.name.clone(), addresses, ca, token: None };
    let text = serde_json::to_string_pretty(&context).map_err(|error| Error::failed(error.to_string()))?;
    write_whole(&path, format!("{text}\n").as_bytes())?;
    open_to_all(&path).map_err(failed)?;
    output
        .note(&format!("saved {}; each user now runs `grey login` or `grey context token`", path.display()));
    Ok(())
}

fn add(arguments: &AddArguments, mut contexts: Contexts, output: &Output) -> Result<(), Error> {
    let name = &arguments.name;
    check_name(name)?;
    if contexts.named.contains_key(name) && !arguments.replace {
        return Err(Error::usage(format!("context `{name}` already exists")).hint("--replace replaces it"));
    }
    let context = of_arguments(arguments)?;
    contexts.named.insert(name.clone(), context);
    if arguments.and_use {
        contexts.current = Some(name.clone());
    }
    contexts.write()?;
    output.note(&format!("saved context `{name}`"));
    match arguments.and_use {
        true => note_override(name, output),
        false => output.note(&format!("next: grey context use {name}")),
    }
    Ok(())
}

/// Notes a variable that takes precedence over the default context `name`.
pub fn note_override(name: &str, output: &Output) {
    let overrides = |variable: &&str| {
        let is_same = *variable == grey_variables::DATA && name == LOCAL;
        !is_same && std::env::var_os(variable).is_some_and(|value| !value.is_empty() && value != name)
    };
    if let Some(variable) =
        [grey_variables::ADDR, grey_variables::CONTEXT, grey_variables::DATA].into_iter().find(overrides)
    {
        output.note(&format!("{variable} is set and takes precedence; unset it to use `{name}`"));
    }
}

fn given_token(given: &str) -> Result<String, Error> {
    let mut text = given.to_owned();
    if given == "-" {
        text.clear();
        let mut input = std::io::stdin().lock().take(MAX_TOKEN_BYTES);
        // A person pastes the token and presses Enter.
        let read = if input.get_ref().is_terminal() {
            input.read_line(&mut text)
        } else {
            input.read_to_string(&mut text)
        };
        read.map_err(|error| Error::io("read", "standard input", &error))?;
    }
    well_formed(text.trim())
        .ok_or_else(|| Error::usage("the token is invalid; it must be one line of visible characters"))
}
