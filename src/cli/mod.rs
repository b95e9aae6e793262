//! The command line: parses the arguments, and runs the command.

mod atomic_file;
mod audit;
mod backup;
mod bench;
mod browser;
mod choice;
#[cfg(any(test, not(feature = "hosting")))]
#[cfg_attr(feature = "hosting", allow(dead_code, reason = "only its tests use it"))]
mod client_only;
mod cluster;
mod command_line;
mod completions;
mod context;
mod contexts;
mod destination;
mod doctor;
mod error;
mod events;
mod exec;
mod expired;
mod field_options;
#[cfg(feature = "hosting")]
mod hosting;
mod identity_provider;
mod job;
mod job_results;
mod junit;
mod listing;
mod live_output;
mod login;
mod login_by_browser;
mod logs;
mod node;
mod object_storage;
mod output;
mod retry;
mod root;
mod run;
mod run_advice;
mod schedule;
mod secret;
mod servers;
mod session;
mod short_forms;
mod simulation;
mod standard_input;
mod status;
mod stop_signals;
mod stream;
mod submit;
mod system;
mod task;
mod task_verify;
mod tenant;
mod tenant_quota;
mod tenant_usage;
mod token;
mod top;
mod transcript;
mod trust;
mod ui;
mod units;
mod upload;
mod verify;
mod verify_usage;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};

#[cfg(not(feature = "hosting"))]
use client_only as hosting;
use error::CliError;
use output::{Format, Output};
use session::Target;

const EXAMPLES: &str = "\
Examples:
  grey run echo hello                        run a command as a task on the local cluster
  grey run --proof hello.json -- echo hello  and keep the signed proof of it
  grey submit job.toml --wait                run the tasks of a file
  grey verify hello.json                     check a proof, offline
  grey job list                              what was submitted
  grey top                                   the cluster at work, live
  grey ui                                    jobs, tasks and the cluster in a browser
  grey events                                what happens to jobs, as it happens
  grey context list                          the clusters that are known by name
  grey doctor                                what is enforced on this machine

Short forms: `grey ps` lists tasks, `grey jobs` lists jobs, and `grey logs`, `status`, `wait`, `cancel` and `stop`
take a task or a job, such as t1 or j1.

Exit status of `run`: the task's own, 124 timeout, 125 Grey's failure or refusal, 126 not executable,
127 not found, 128+n signal n. Of everything else: 0 done, 1 the answer is no, 3 refused, 4 unreachable.
2 is wrong usage everywhere.";

/// A task cluster whose results can be proved.
#[derive(Parser)]
#[command(name = "grey", version, about, after_help = EXAMPLES, max_term_width = 110)]
struct Arguments {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

/// Options that every command takes.
#[derive(clap::Args, Clone)]
struct Global {
    /// Use the local cluster in this data directory [env: GREY_DATA] [default: $XDG_DATA_HOME/grey, or
    /// ~/.local/share/grey]
    #[arg(long, global = true, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Use the cluster at this address, such as https://grey.example.com:7654, 127.0.0.1:7654 or unix:PATH;
    /// separate several addresses by commas. GREY_TOKEN has the token, and GREY_CA names the file of the root
    /// certificate [env: GREY_ADDR]
    #[arg(long, global = true, value_name = "ADDRESS")]
    addr: Option<String>,
    /// Use the cluster of this context, see `grey context` [env: GREY_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Output format
    #[arg(
        long,
        short,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value = "table",
        hide_default_value = true
    )]
    output: Format,
    /// Print JSON: the same as `--output json`
    #[arg(long, global = true, overrides_with = "output")]
    json: bool,
    /// Print only results
    #[arg(long, short, global = true)]
    quiet: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Run a command as a task and wait for it
    Run(Box<run::RunArguments>),
    /// Submit a job from a task file
    Submit(submit::SubmitArguments),
    /// Run the local cluster in the foreground, and serve its API on the loopback interface
    #[command(hide = hosting::IS_ABSENT)]
    Dev(hosting::DevArguments),
    /// Stop the local cluster's background process; its data stays
    #[command(hide = hosting::IS_ABSENT)]
    Down,
    /// Show, follow and cancel tasks
    #[command(subcommand)]
    Task(task::TaskCommand),
    /// Show, follow, cancel and rerun jobs
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Verify a proof offline
    Verify(verify::VerifyArguments),
    /// Run a server of a cluster
    #[command(hide = hosting::IS_ABSENT)]
    Server(Box<hosting::ServerArguments>),
    /// Run a worker of a cluster
    ///
    /// Running tasks outlive this process until its lease ends, a few seconds after its last contact with the
    /// cluster. A worker that starts in the same directory by then continues them. Before you stop a worker
    /// permanently, drain it with `grey node drain`.
    #[command(hide = hosting::IS_ABSENT)]
    Worker(Box<hosting::WorkerArguments>),
    /// Create a cluster, add nodes, and manage it
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show the leader, tenants and the load of workers, live
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArguments),
    /// Open the cluster's web page in a browser, and log in
    Ui(ui::UiArguments),
    /// Print the events of all jobs, one per line, until Ctrl-C
    #[command(after_help = events::EXAMPLES)]
    Events,
    /// Manage the nodes of a cluster
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Manage tenants
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Simulate the next tasks with other weights or workers. Nothing changes
    #[command(name = "whatif")]
    WhatIf(simulation::SimulationArguments),
    /// Manage tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage schedules: jobs that are submitted at due times
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Manage secrets: values that tasks get by name
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// List, export and verify audit records: changes of tenants, tokens and nodes, and refused requests
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Manage the trust policy, and appraise evidence of nodes
    #[command(subcommand)]
    Trust(trust::TrustCommand),
    /// Check a node's configuration
    #[command(subcommand, hide = hosting::IS_ABSENT)]
    Config(hosting::ConfigCommand),
    /// Manage contexts: named clusters
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Log in to a cluster by an identity provider, and store the token in a context
    Login(login::LoginArguments),
    /// Show which limits and sandboxes this machine enforces, and why others are missing
    Doctor,
    /// Benchmark this machine with a temporary cluster, or a given cluster
    Bench(bench::BenchArguments),
    /// Simulate a cluster under faults, and print the seed of each failure
    #[command(hide = hosting::IS_ABSENT)]
    Sim(hosting::SimArguments),
    /// Print the JSON Schema of task files
    Schema,
    /// Print shell completions
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the contexts, jobs or tasks that a shell completes
    #[command(name = "__complete", hide = true)]
    Complete {
        /// The kind of names
        what: completions::Live,
        /// The words before the cursor, for `next`
        #[arg(last = true)]
        words: Vec<OsString>,
    },
    /// Run the local cluster's background process
    #[command(name = "__local", hide = true)]
    Local(hosting::LocalArguments),
}

/// Parses the arguments and runs the command.
pub fn main() -> ExitCode {
    let arguments = match Arguments::try_parse().or_else(parse_short_form) {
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
    match dispatch(arguments, &output) {
        Ok(status) => ExitCode::from(status),
        Err(mut error) => {
            if let Some((hint, context)) = error.hint.as_mut().zip(context) {
                *hint = hint.replace("`grey login`", &format!("`grey login {context}`"));
            }
            let given: Vec<OsString> = std::env::args_os().collect();
            let error = field_options::explain(error, &Arguments::command(), &given);
            output.complain(&error);
            ExitCode::from(error.exit_status)
        }
    }
}

/// Parses a command line whose subcommand is a short form. Otherwise the error stays.
fn parse_short_form(mut error: clap::Error) -> Result<Arguments, clap::Error> {
    let unknown = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(unknown)) => unknown.clone(),
        _ => return Err(with_argument_advice(error)),
    };
    let given: Vec<OsString> = std::env::args_os().collect();
    if let Some(long) = short_forms::expanded(&Arguments::command(), &given, &unknown) {
        return Arguments::try_parse_from(long);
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
    if let Some(advice) = short_forms::argument_advice(&Arguments::command(), &given, &unknown) {
        // Both name an option of similar spelling, which does something else.
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
}

fn dispatch(arguments: Arguments, output: &Output) -> Result<u8, CliError> {
    let Arguments { global, command } = arguments;
    let target = || Target::of(&global);
    let local = || Target::local(&global);
    match command {
        Command::Run(run) => {
            run::run(&run, &target().map_err(CliError::in_run)?, output).map_err(CliError::in_run)
        }
        Command::Submit(submit) => submit::submit(&submit, &target()?, output),
        Command::Dev(dev) => hosting::dev(&dev, &local()?, output),
        Command::Down => hosting::down(&local()?, output),
        Command::Task(command) => task::task(&command, &target()?, output),
        Command::Job(command) => job::job(&command, &target()?, output),
        Command::Verify(verify) => verify::verify(&verify, target().ok().as_ref(), output),
        Command::Server(server) => hosting::server(&server, node_directory(&global).as_deref()),
        Command::Worker(worker) => hosting::worker(&worker, node_directory(&global).as_deref()),
        Command::Cluster(cluster::ClusterCommand::Init(arguments)) => {
            hosting::init(&arguments, node_directory(&global).as_deref(), output)
        }
        Command::Cluster(cluster::ClusterCommand::Snapshot(arguments)) => {
            hosting::snapshot(&arguments, &target()?, output)
        }
        Command::Cluster(cluster::ClusterCommand::Restore(arguments)) => {
            hosting::restore(&arguments, node_directory(&global).as_deref(), output)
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
        Command::Tenant(command) => tenant::tenant(&command, &target()?, output),
        Command::WhatIf(arguments) => simulation::simulate(&arguments, &target()?, output),
        Command::Token(command) => token::token(&command, &target()?, output),
        Command::Schedule(command) => schedule::schedule(&command, &target()?, output),
        Command::Secret(command) => secret::secret(&command, &target()?, output),
        Command::Audit(command) => audit::audit(&command, target, output),
        Command::Trust(command) => trust::trust(&command, target, output),
        Command::Config(command) => hosting::config(&command, output),
        Command::Context(command) => context::context(&command, output),
        Command::Login(arguments) => login::login(&arguments, &session::said(&global)?, output),
        Command::Doctor => doctor::doctor(target().as_ref(), output),
        Command::Bench(bench) => bench::bench(&bench, Target::elsewhere(&global)?, output),
        Command::Sim(arguments) => hosting::sim(&arguments, output),
        Command::Schema => {
            let text = serde_json::to_string_pretty(&grey_taskfile::schema()).unwrap_or_default();
            output.line(&text)?;
            Ok(0)
        }
        Command::Completions { shell } => {
            output.bytes(&completions::script(shell, Arguments::command()))?;
            Ok(0)
        }
        Command::Complete { what: completions::Live::Next, words } => {
            let next = command_line::next(&Arguments::command(), &words);
            let Some(what) = next.names else { return Ok(0) };
            let options = std::iter::once("grey".into()).chain(next.cluster).chain(["schema".into()]);
            let Ok(Arguments { global, .. }) = Arguments::try_parse_from(options) else { return Ok(0) };
            completions::live(what, Target::of(&global), output)
        }
        Command::Complete { what, .. } => completions::live(what, target(), output),
        Command::Local(arguments) => Ok(hosting::local(&arguments, local()?.directory()?.to_path_buf())),
    }
}

/// Data directory of a node, if `--data-dir` or `GREY_DATA` names one.
fn node_directory(global: &Global) -> Option<PathBuf> {
    global
        .data_dir
        .clone()
        .or_else(|| std::env::var_os("GREY_DATA").filter(|path| !path.is_empty()).map(PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_well_formed() {
        Arguments::command().debug_assert();
    }
}
