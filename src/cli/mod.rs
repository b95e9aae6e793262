//! The command line: parses the arguments, and runs the command.

#[cfg(any(test, not(feature = "hosting")))]
#[cfg_attr(feature = "hosting", allow(dead_code, reason = "only its tests use it"))]
mod client_only;
mod commands;
mod flags;
mod global;
#[cfg(feature = "hosting")]
mod hosting;
mod keys;
#[cfg(any(test, not(feature = "hosting")))]
#[cfg_attr(feature = "hosting", allow(dead_code, reason = "only its tests use it"))]
mod no_start;
mod output;
#[cfg(feature = "hosting")]
mod start;
mod task_flags;
mod usage;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser};
#[cfg(not(feature = "hosting"))]
use client_only as hosting;
use commands::access::{context, login, ui, user};
use commands::evidence::{audit, verify};
use commands::operate::{
    autoscale, bench, cluster, doctor, node, partition, simulation, tenant, token, top, trust,
};
use commands::work::{download_cache, environment, events, job, run, schedule, secret, submit, task};
use global::node_directory;
use grey_client::error::Error;
#[cfg(not(feature = "hosting"))]
use no_start as start;
use output::{Format, Output};
use usage::arguments::{Arguments, Command};
use usage::{command_line, completions, field_options, help, short_forms};

/// Parses the arguments and runs the command.
pub fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    #[cfg(unix)]
    if let Some(status) = commands::work::slurm::run_if_named(&words) {
        return ExitCode::from(status);
    }
    let host = grey_sidecar::Host {
        start: start::start,
        renew_keys: grey_deploy::renew_if_due,
        reconnect: grey_deploy::reconnect,
    };
    if let Some(status) = grey_sidecar::run_if_requested(&words, host) {
        return status;
    }
    #[cfg(feature = "hosting")]
    if let Some(status) = grey_environment::build_if_named(&words) {
        return status;
    }
    #[cfg(feature = "hosting")]
    if let Some(status) = grey_terminal::run_if_requested(&words) {
        return ExitCode::from(status);
    }
    #[cfg(feature = "hosting")]
    if let Some(status) = grey_deploy::serve_if_requested(&words, &hosting::HostRestorer) {
        return status;
    }
    let arguments =
        match parse(&words).or_else(|error| parse_with_terminal(error, &words)).or_else(parse_short_form) {
            Ok(arguments) => arguments,
            Err(error) => {
                // `print` writes help and version to stdout, and errors to stderr. A closed stream is not an error.
                drop(error.print());
                return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
            }
        };
    let format = if arguments.global.json { Format::Json } else { arguments.global.output };
    let output = Output::new(format, arguments.global.quiet);
    let context = arguments.global.context.clone();
    let ended = dispatch(arguments, &output);
    output.release_steps(matches!(ended, Ok(0)) && !output.has_incomplete_results());
    match ended {
        // Status 0 means complete.
        Ok(0) if output.has_incomplete_results() => ExitCode::from(grey_client::error::ANSWER_IS_NO),
        Ok(status) => ExitCode::from(status),
        Err(mut error) => {
            if let Some((hint, context)) = error.hint.as_mut().zip(context) {
                *hint = hint.replace("`grey login`", &format!("`grey login {context}`"));
            }
            let error = field_options::explain(error, Arguments::command(), &words);
            output.complain(&error);
            ExitCode::from(error.exit_status)
        }
    }
}

/// Parses a command line. A request for help is an error with its text.
fn parse(words: &[OsString]) -> Result<Arguments, clap::Error> {
    Arguments::try_parse_from(words).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::with_help(Arguments::definition()).try_get_matches_from(words).err().unwrap_or(error)
        }
        _ => error,
    })
}

/// Parses a command line with `-it`. The parser cannot take that for 2 flags, because `-t` names a tenant.
fn parse_with_terminal(error: clap::Error, words: &[OsString]) -> Result<Arguments, clap::Error> {
    let is_about_it =
        matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(word)) if word == "-i");
    let mut words = words.to_vec();
    match words.iter_mut().find(|word| *word == "-it").filter(|_| is_about_it) {
        Some(word) => *word = "--interactive".into(),
        None => return Err(error),
    }
    parse(&words)
}

/// Parses a command line whose subcommand is a short form. Otherwise the error stays.
fn parse_short_form(mut error: clap::Error) -> Result<Arguments, clap::Error> {
    let unknown = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(unknown)) => unknown.clone(),
        _ => return Err(with_argument_advice(error)),
    };
    let given: Vec<OsString> = std::env::args_os().collect();
    if let Some(long) = short_forms::expanded(&Arguments::definition(), &given, &unknown) {
        return parse(&long);
    }
    if let Some(advice) = short_forms::advice(&unknown, &given) {
        // A subcommand of similar spelling does something else.
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    Err(error)
}

/// Adds advice for an unknown argument that is a habit from other tools.
fn with_argument_advice(mut error: clap::Error) -> clap::Error {
    let unknown = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(unknown))) => unknown.clone(),
        _ => return error,
    };
    let given: Vec<OsString> = std::env::args_os().collect();
    if let Some(advice) = short_forms::argument_advice(&Arguments::definition(), &given, &unknown) {
        // Both name an option of similar spelling, which does something else.
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
}

fn dispatch(arguments: Arguments, output: &Output) -> Result<u8, Error> {
    let Arguments { global, command } = arguments;
    let target = || global.renewed_target(output);
    let local = || global.local();
    match command {
        Command::Run(run) | Command::Shell(run::ShellArguments { run }) => {
            run::run(&run, &target().map_err(Error::in_run)?, output).map_err(Error::in_run)
        }
        Command::Attach(attach) => {
            target().and_then(|target| run::attach(&attach, &target, output)).map_err(Error::in_run)
        }
        Command::Init(arguments) => commands::work::init::init(&arguments, output),
        Command::Environment(command) => environment::environment(&command, &target()?, output),
        Command::Submit(submit) => submit::submit(&submit, &target()?, output),
        Command::Map(arguments) => commands::work::map::map(&arguments, &target()?, output),
        Command::Dev(dev) => hosting::dev(&dev, &local()?, output),
        Command::Slurm(command) => commands::work::slurm::slurm(&command, output),
        Command::Image(command) => commands::work::image::image(&command, &target()?, output),
        Command::Down => hosting::down(&local()?, output),
        Command::Task(command) => task::task(&command, &target()?, output),
        Command::Job(command) => job::job(&command, &target()?, output),
        Command::Verify(verify) => verify::verify(&verify, global.target().ok().as_ref(), output),
        Command::Server(server) => hosting::server(&server, node_directory(&global).as_deref()),
        Command::Worker(worker) => hosting::worker(&worker, node_directory(&global).as_deref()),
        Command::Cluster(cluster::ClusterCommand::Up(arguments)) => cluster::deploy::up(&arguments, output),
        Command::Cluster(cluster::ClusterCommand::Down(arguments)) => {
            cluster::deploy::down(&arguments, output)
        }
        Command::Cluster(cluster::ClusterCommand::Init(arguments)) => {
            hosting::init(&arguments, node_directory(&global).as_deref(), output)
        }
        Command::Cluster(cluster::ClusterCommand::Check(arguments)) => {
            hosting::check(&arguments, &target()?, output)
        }
        Command::Cluster(cluster::ClusterCommand::Snapshot(arguments)) => {
            hosting::snapshot(&arguments, &target()?, output)
        }
        Command::Cluster(cluster::ClusterCommand::Restore(arguments)) => {
            hosting::restore(&arguments, node_directory(&global).as_deref(), output)
        }
        Command::Cluster(cluster::ClusterCommand::MoveContent(arguments)) => {
            hosting::move_content(&arguments, node_directory(&global).as_deref(), output)
        }
        Command::Cluster(cluster::ClusterCommand::Recover(arguments)) => {
            hosting::recover(&arguments, node_directory(&global).as_deref(), output)
        }
        Command::Cluster(cluster::ClusterCommand::Rekey(arguments)) => {
            hosting::rekey(&arguments, &target()?, output)
        }
        Command::Cluster(command) => cluster::cluster(&command, &target()?, output),
        Command::Top(arguments) => top::top(&arguments, &target()?, output),
        Command::Ui(arguments) => ui::ui(&arguments, &target()?, output),
        Command::Events => events::events(&target()?, output),
        Command::Node(command) => node::node(&command, &target()?, output),
        Command::Partition(command) => partition::partition(&command, &target()?, output),
        Command::Autoscale(arguments) => autoscale::autoscale(&arguments, &target()?, output),
        Command::Tenant(command) => tenant::tenant(&command, &target()?, output),
        Command::WhatIf(arguments) => simulation::simulate(&arguments, &target()?, output),
        Command::Token(command) => token::token(&command, &target()?, output),
        Command::User(command) => user::user(&command, &target()?, output),
        Command::Schedule(command) => schedule::schedule(&command, &target()?, output),
        Command::Data(command) => commands::work::data::data(&command, &target()?, output),
        Command::Secret(command) => secret::secret(&command, &target()?, output),
        Command::DownloadCache(command) => download_cache::download_cache(&command, &target()?, output),
        Command::Audit(command) => audit::audit(&command, target, output),
        Command::Trust(command) => trust::trust(&command, target, output),
        Command::Config(command) => hosting::config(&command, output),
        Command::Context(command) => context::context(&command, output),
        Command::Login(arguments) => login::login(&arguments, &global.said()?, output),
        Command::Doctor => doctor::doctor(target().as_ref(), output),
        Command::Bench(bench) => bench::bench(&bench, global.elsewhere()?, output),
        Command::Sim(arguments) => hosting::sim(&arguments, output),
        Command::Schema => {
            let text = serde_json::to_string_pretty(&grey_taskfile::schema()).unwrap_or_default();
            output.line(&text)?;
            Ok(0)
        }
        Command::Completions { shell } => {
            output.bytes(&completions::script(shell, Arguments::definition()))?;
            Ok(0)
        }
        Command::Complete { what: completions::Live::Next, words } => {
            let next = command_line::next(&Arguments::definition(), &words);
            let Some(what) = next.names else { return Ok(0) };
            let options = std::iter::once("grey".into()).chain(next.cluster).chain(["schema".into()]);
            let Ok(Arguments { global, .. }) = Arguments::try_parse_from(options) else { return Ok(0) };
            completions::live(what, global.target(), output)
        }
        Command::Complete { what, .. } => completions::live(what, global.target(), output),
        Command::Local(arguments) => Ok(hosting::local(&arguments, local()?.directory()?.to_path_buf())),
    }
}
