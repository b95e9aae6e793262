//! The arguments of `grey run`. Those of its task come from the table of task options.

use std::path::PathBuf;

use clap::Arg;
use clap::builder::Resettable;
use grey_api::JobRequest;
use grey_client::error::Error;
use grey_client::files::local_inputs::is_set;
use grey_client::inside::ports::Mapping;
use grey_client::units;
use grey_taskfile::{FILES_SUBJECT, GridParameter, JOB_SUBJECT, RESULTS_SUBJECT, task_flags};

use crate::cli::commands::work::inside::port::mapping;
use crate::cli::flags::{ProjectArguments, ReadingArguments};
use crate::cli::output::runs::TableArguments;
use crate::cli::task_flags::TaskArguments;

const SWEEP_SUBJECT: &str = "Sweep";
const SESSION_SUBJECT: &str = "Terminal and ports";

/// The flags that most people need, for `-h`: the long name, a use, and its effect.
pub const COMMON_FLAGS: [(&str, &str, &str); 14] = [
    ("cpu", "--cpu 4", "CPU cores for the task"),
    ("memory", "--memory 16GiB", "Memory for the task"),
    ("gpu", "--gpu 1", "GPUs for the task"),
    ("timeout", "--timeout 8h", "Stop the task after this time"),
    ("project", "--project .", "Send a directory, without the files that Git ignores"),
    ("environment", "--environment auto", "Bring the Python packages of the project's lock file"),
    ("image", "--image python:3.12", "Run in a container image"),
    ("in", "--in data.csv", "Send one more file or directory"),
    ("results", "--results out", "Fetch new and changed files into this directory"),
    ("env", "-e, --env NAME=VALUE", "Set an environment variable"),
    ("each", "--each lr=0.1,0.01", "Run once for each value of {lr}, and compare the runs"),
    ("interactive", "-it, --interactive", "Give the program a terminal"),
    ("detach", "-d, --detach", "Run in the background; `grey attach` follows it"),
    ("port", "-p, --port 8888", "Forward a local port to the task"),
];

const SHELL_EXAMPLES: &str = "\
Examples:
  grey shell --gpu 1
  grey shell --project . --environment auto --port 8888
  grey shell --image debian:12

It also takes the other options of `grey run`. The timeout is 8h unless you set one. When you leave, new and changed files
come back into the project. If the connection is lost or this terminal is closed, `grey attach` returns to the shell.";

/// Turns an argument of `grey run` into that of `grey shell`, whose help does not repeat all of them.
fn for_shell(argument: Arg) -> Arg {
    match argument.get_id().as_str() {
        "command" => {
            argument.required_unless_present(Resettable::Reset).help("The shell [default: bash, else sh]")
        }
        "interactive" => argument.default_value("true").hide(true),
        "detach" | "each" => argument.hide(true),
        name if name == "linger" || COMMON_FLAGS.iter().any(|(common, ..)| *common == name) => argument,
        _ if argument.is_global_set() => argument,
        _ => argument.hide(true),
    }
}

/// Arguments of `grey shell`.
#[derive(clap::Args)]
#[command(after_help = SHELL_EXAMPLES, mut_args = for_shell)]
pub struct ShellArguments {
    #[command(flatten)]
    pub run: Box<RunArguments>,
}

/// The flags of a table belong to a sweep.
fn for_sweep(argument: Arg) -> Arg {
    match argument.get_id().as_str() {
        "sort" | "reverse" | "csv" => argument.requires("each").help_heading(SWEEP_SUBJECT),
        _ => argument,
    }
}

/// Arguments of `grey run`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey run echo hello
  grey run --timeout 30s --cpu 500m --memory 256MiB -- ./simulate --steps 1000
  grey run --out '*.png' --results plots -- sh -c 'plot > \"$GREY_OUT/a.png\"'
  grey run --project . --results out -- python3 train.py
  grey run --project . --dry-run
  grey run --cache --each lr=0.1,0.01 --each seed=1..3 -- python3 train.py --lr {lr} --seed {seed}
  grey run -it python3
  grey run --detach --timeout 8h -- python3 train.py
  grey run --port 8888 --timeout 8h -- jupyter lab --no-browser
  grey run --in data.csv --in scripts -- python3 scripts/clean.py data.csv
  grey run --in s3://bucket/data.csv -- wc -l data.csv
  grey run --image python:3.12-slim -- python3 -c 'print(1)'
  sort names | grey run uniq -c
  grey run --secret DB_PASSWORD -- ./migrate
  grey run --after j12 -- ./publish
  grey run --env LEVEL=9 --proof proof.json -- sh -c 'echo $LEVEL'
  grey run --notify https://ci.example/hook -- make release
  grey run --print-task-file --cpu 2 -- make >job.toml

In a Git work tree, the task gets the project, and its changes come back. It gets those variables of your shell that the
command or its source files mention, settings such as LANG and TZ, and as much of a file or pipe on standard input as
it reads.

stdout and stderr appear while the task runs. If the task is repeated because its worker was lost or it failed,
output that was already printed is skipped. If the new output differs, a terminal shows it after a notice. With a
pipe or a file, the command exits with 125 instead. `--buffered` waits, and prints only the last attempt's output.

Ctrl-C sends the program SIGINT, and waits for it until you press Ctrl-C again. SIGTERM cancels the task. A closed pipe, as
with `| head`, does not.")]
#[command(mut_args = for_sweep)]
pub struct RunArguments {
    #[command(flatten)]
    pub task: TaskArguments,
    #[command(flatten)]
    pub reading: ReadingArguments,
    #[command(flatten)]
    pub setting: ProjectArguments,
    /// Run the command for each value, in place of {NAME}; several make a grid. Values are a list such as 0.1,0.01, or a
    /// range such as 1..3. Each run's files arrive in grey-results, and a table compares their metrics
    #[arg(long, value_name = "NAME=VALUES", help_heading = SWEEP_SUBJECT)]
    #[arg(conflicts_with_all = ["port", "proof", "buffered", "gang"])]
    pub each: Vec<GridParameter>,
    /// Maximum number of runs at the same time
    #[arg(long, short = 'j', value_name = "TASKS", requires = "each", help_heading = SWEEP_SUBJECT)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    parallel: Option<u32>,
    #[command(flatten)]
    pub table: TableArguments,
    /// Run the program interactively in your terminal, as `grey shell` does; `-it` for short
    #[arg(long, help_heading = SESSION_SUBJECT)]
    pub interactive: bool,
    /// How long an interactive task waits for `grey attach` after you are disconnected [default: 10m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME", help_heading = SESSION_SUBJECT)]
    pub linger: Option<u64>,
    /// Print the task's id and return; `grey attach` follows it later and fetches its files
    #[arg(long, short, conflicts_with = "print_task_file", help_heading = SESSION_SUBJECT)]
    pub detach: bool,
    /// Forward a local port to the task; may be repeated. The task then counts as entered, so its result is not cached
    #[arg(long, short, value_parser = mapping, value_name = "[LOCAL:]PORT", help_heading = SESSION_SUBJECT)]
    pub port: Vec<Mapping>,
    /// Run nothing. List the files that would be sent, and say why the others are left out
    #[arg(long, conflicts_with = "print_task_file", help_heading = FILES_SUBJECT)]
    pub dry_run: bool,
    /// Directory or s3:// prefix for the output files; with --project and no --out, these are all new and changed files
    #[arg(long, value_name = "DIR", help_heading = RESULTS_SUBJECT)]
    pub results: Option<PathBuf>,
    /// File for the signed proof
    #[arg(long, value_name = "FILE", help_heading = RESULTS_SUBJECT)]
    pub proof: Option<PathBuf>,
    /// Print stdout and stderr when the task has finished, exactly as its last attempt wrote them
    #[arg(long, help_heading = RESULTS_SUBJECT)]
    pub buffered: bool,
    /// Print every step; otherwise a successful run adds only one line [env: GREY_VERBOSE=1]
    #[arg(long, short, help_heading = RESULTS_SUBJECT)]
    verbose: bool,
    /// Tenant of the task [default: the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT", help_heading = JOB_SUBJECT)]
    tenant: Option<String>,
    /// Start only after this job has succeeded, such as j12; may be repeated. If it fails, the task is cancelled
    #[arg(long, value_name = "JOB", help_heading = JOB_SUBJECT)]
    after: Vec<String>,
    /// Start only after this job has finished, with any result; may be repeated
    #[arg(long, value_name = "JOB", help_heading = JOB_SUBJECT)]
    after_any: Vec<String>,
    /// Start only after this job has failed; may be repeated. If it succeeds, the task is cancelled
    #[arg(long, value_name = "JOB", help_heading = JOB_SUBJECT)]
    after_failure: Vec<String>,
    /// URL to send a signed webhook to when the task finishes; the operator must allow its host
    #[arg(long, value_name = "URL", help_heading = JOB_SUBJECT)]
    notify: Option<String>,
    /// Secret of the tenant that signs this request [default: WEBHOOK_SECRET, if the tenant has it]
    #[arg(long, value_name = "NAME", requires = "notify", help_heading = JOB_SUBJECT)]
    notify_secret: Option<String>,
    /// Idempotency key: repeating the command with the same key returns the same task
    #[arg(long, value_parser = units::key, help_heading = JOB_SUBJECT)]
    pub key: Option<String>,
    /// Run nothing. Print an equivalent task file, which you can submit from this directory
    #[arg(long, conflicts_with_all = ["results", "proof", "buffered", "key"], help_heading = JOB_SUBJECT)]
    pub print_task_file: bool,
    /// The program and its arguments, as separate words [default: the program of the image]
    #[arg(required_unless_present_any = ["image", "executor", "dry_run", "interactive"], trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

impl RunArguments {
    /// Whether the user needs each notice at once, such as the address of a port.
    pub(super) fn shows_steps(&self) -> bool {
        let is_plain = self.port.is_empty() && !self.detach && !self.interactive && !self.dry_run;
        self.verbose || is_set(grey_variables::VERBOSE) || !is_plain
    }

    /// Refuses options that do not go with a terminal, or need one. The parser cannot, because `grey shell` has no flag.
    pub(super) fn check_terminal(&self) -> Result<(), Error> {
        let obstacles = [
            (self.detach, "--detach"),
            (self.buffered, "--buffered"),
            (!self.each.is_empty(), "--each"),
            (self.print_task_file, "--print-task-file"),
            (self.task.0.reads_own_stdin(), "--stdin"),
        ];
        match obstacles.into_iter().find(|(is_there, _)| *is_there && self.interactive) {
            Some((_, option)) => Err(Error::usage(format!("an interactive task cannot have {option}"))),
            None if self.linger.is_some() && !self.interactive => Err(Error::usage("--linger needs -it")),
            None => Ok(()),
        }
    }

    /// The job, without its name and its task.
    pub fn job(&self) -> JobRequest {
        JobRequest {
            tenant: self.tenant.clone(),
            parallel: self.parallel,
            notify: self.notify.clone(),
            notify_secret: self.notify_secret.clone(),
            after: self.after.clone(),
            after_any: self.after_any.clone(),
            after_failure: self.after_failure.clone(),
            ..JobRequest::default()
        }
    }
}

/// Names options instead of the fields of the API in the message of a refusal.
pub fn with_options(mut error: Error) -> Error {
    const TASK: &str = "`tasks[0]";
    if let Some((before, (field, after))) =
        error.message.split_once(TASK).and_then(|(before, rest)| Some((before, rest.split_once('`')?)))
    {
        let field = field.trim_start_matches('.');
        let flag = task_flags().into_iter().find(|flag| flag.api_field() == field);
        let option = flag.map_or_else(|| field.to_owned(), |flag| format!("--{}", flag.long()));
        let subject = if option.is_empty() { "the task".to_owned() } else { format!("`{option}`") };
        let after =
            after.strip_prefix(" name `").map_or_else(|| after.to_owned(), |rest| format!(" names `{rest}"));
        let after = after.replace("`secret_files`", "`--secret-file`");
        error.message = format!("{before}{subject}{after}");
    }
    error
}
