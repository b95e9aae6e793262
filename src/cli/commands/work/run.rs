//! `grey run`: one task, its streams, its exit status.

use std::cell::Cell;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant};

use grey_api::{
    Address, BlobRequest, Client, ClusterStatus, ConstraintsRequest, JobRequest, MountRequest,
    TaskExplanation, TaskRequest, TaskResult, TaskStatus, TreeRequest,
};
use grey_taskfile::inputs::Inputs;

use super::run_advice::{advice, unsent_stdin};
use crate::cli::connection::retry::{again, has_ended};
use crate::cli::connection::session::{Target, connect};
use crate::cli::connection::stop_signals::StopSignals;
use crate::cli::connection::submission::{note_duplicate, submit_job};
use crate::cli::error::{CliError, INTERRUPTED, RUN_FAILED};
use crate::cli::files::atomic_file::writable;
use crate::cli::files::object_storage::with_objects;
use crate::cli::files::upload;
use crate::cli::output::outcome::summarise;
use crate::cli::output::{Output, harmless, is_stopping};
use crate::cli::random::fresh_key;
use crate::cli::results::destination::{Destination, with_way_to_results};
use crate::cli::results::live_output::LiveOutput;
use crate::cli::results::task_results::{save_outputs, save_proof};
use crate::cli::system::{has_unread_input, runtime};
use crate::cli::units;

/// How long one request waits for the task to end, in milliseconds.
const REQUEST_WAIT_MS: u64 = 30_000;
/// Time until `grey run` prints why a task waits, in milliseconds.
const SILENT_MS: u64 = 2_000;
/// How often the time of a task without output is shown, in milliseconds.
const PROGRESS_MS: u64 = 1_000;
/// How long the remaining output of a cancelled task is printed. The task may take longer to stop.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a cancel may still take after a second signal. Both signals can come at once.
const LAST_CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `grey run`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey run echo hello
  grey run --timeout 30s --cpu 500m --memory 256MiB -- ./simulate --steps 1000
  grey run --out '*.png' --results plots -- sh -c 'plot > \"$GREY_OUT/a.png\"'
  grey run --in data.csv --in scripts -- python3 scripts/clean.py data.csv
  grey run --in s3://bucket/data.csv -- wc -l data.csv
  grey run --image app.tar -- python3 -c 'print(1)'
  sort names | grey run --stdin - -- uniq -c
  grey run --secret DB_PASSWORD -- ./migrate
  grey run --after j12 -- ./publish
  grey run --env LEVEL=9 --proof proof.json -- sh -c 'echo $LEVEL'
  grey run --notify https://ci.example/hook -- make release

The task sees PATH, HOME, TMPDIR, LANG, its own variables and GREY_TASK, GREY_JOB, GREY_INDEX, GREY_ATTEMPT and
GREY_OUT, nothing of this shell.

stdout and stderr appear while the task runs. If the task is repeated because its worker was lost or it failed,
output that was already printed is skipped. If the new output differs, a terminal shows it below a new line, and a
pipe or file ends with status 125. `--buffered` prints only the output of the last attempt, at its end.

Ctrl-C and SIGTERM cancel the task.")]
pub struct RunArguments {
    /// Tenant of the task [default: the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Name of the task
    #[arg(long)]
    name: Option<String>,
    /// Processor share, such as 500m or 2
    #[arg(long, value_parser = units::cpu_millicores, value_name = "CORES")]
    cpu: Option<u64>,
    /// Memory, such as 64MiB
    #[arg(long, value_parser = units::size_bytes, value_name = "SIZE")]
    memory: Option<u64>,
    /// Maximum run time of an attempt, such as 30s
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    timeout: Option<u64>,
    /// Time between SIGTERM and SIGKILL when the task is stopped, such as 30s [default: 2s]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    stop_grace: Option<u64>,
    /// Maximum total size of stdout, stderr and output files, such as 1GiB
    #[arg(long, value_parser = units::size_bytes, value_name = "SIZE")]
    output_limit: Option<u64>,
    /// Priority from 0 to 255, higher first; a waiting task gains one level per minute [default: 100]
    #[arg(long, value_name = "LEVEL")]
    priority: Option<u8>,
    /// Devices for exclusive use, such as gpu=1; may be repeated
    #[arg(long = "device", value_parser = units::devices, value_name = "KIND=COUNT")]
    devices: Vec<(String, u32)>,
    /// Required label of the worker; may be repeated
    #[arg(long = "constraint", value_parser = units::label, value_name = "KEY=VALUE")]
    constraints: Vec<(String, String)>,
    /// Minimum attestation tier of the worker: software, measured-tpm, hardware-degraded, hardware
    #[arg(long, value_name = "TIER")]
    tier: Option<String>,
    /// Minimum isolation level of the task: process-group, pid-namespace, limits, full. With `limits` and `full`, the
    /// resources that you name are caps
    #[arg(long, value_name = "LEVEL")]
    sandbox: Option<String>,
    /// Directory of the worker that the task sees, read-only unless :rw follows; may be repeated. The worker's operator
    /// declares it. Demands the isolation level `full`
    #[arg(long = "mount", value_parser = units::mount, value_name = "NAME[=PATH][:rw]")]
    mounts: Vec<units::Mount>,
    /// Network of the task: none, internet, host. `none` and `internet` imply `--sandbox full`, where tasks have no network
    /// by default
    #[arg(long, value_name = "NETWORK")]
    network: Option<String>,
    /// File with a container image, as `docker save` and `buildah push IMAGE oci-archive:FILE` write it, or an OCI layout.
    /// The task sees its files instead of the worker's programs. Demands the isolation level `full`
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Archive (.tar, .tar.gz, .tar.zst) or directory that the task sees at a path, such as /opt/env=env.tar.gz; may be
    /// repeated. The worker unpacks it once. Demands the isolation level `full`
    #[arg(long = "tree", value_parser = units::tree, value_name = "PATH=FILE")]
    trees: Vec<(String, PathBuf)>,
    /// Start only after this job has succeeded, such as j12; may be repeated. If it fails, the task is cancelled
    #[arg(long, value_name = "JOB")]
    after: Vec<String>,
    /// Start only after this job has ended, with any result; may be repeated
    #[arg(long, value_name = "JOB")]
    after_any: Vec<String>,
    /// Maximum retries after a failure
    #[arg(long, default_value_t = 0, value_name = "TIMES")]
    retries: u16,
    /// Environment variable of the task; a name alone takes the value of this shell; may be repeated
    #[arg(long = "env", short = 'e', value_parser = units::variable_or_own, value_name = "NAME[=VALUE]")]
    environment: Vec<(String, String)>,
    /// Secret of the tenant for the environment variable of the same name; may be repeated
    #[arg(long = "secret", value_name = "NAME")]
    secrets: Vec<String>,
    /// Secret of the tenant for the file of the same name in $GREY_SECRETS; may be repeated
    #[arg(long = "secret-file", value_name = "NAME")]
    secret_files: Vec<String>,
    /// File, directory or s3:// object to copy into the task's working directory, where a/b becomes b; may be
    /// repeated
    #[arg(long = "in", value_name = "PATH")]
    inputs: Vec<PathBuf>,
    /// Standard input of the task: a file or s3:// object, or `-` for standard input of this command [default: empty]
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
    /// Files to keep, relative to $GREY_OUT; may be repeated
    #[arg(long = "out", value_name = "PATTERN")]
    outputs: Vec<String>,
    /// Directory or s3:// prefix for the kept files
    #[arg(long, value_name = "DIR", requires = "outputs")]
    results: Option<PathBuf>,
    /// File for the signed proof
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    /// URL that gets a signed request when the task has ended; the operator must allow its host
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    /// Secret of the tenant that signs this request [default: WEBHOOK_SECRET]
    #[arg(long, value_name = "NAME", requires = "notify")]
    notify_secret: Option<String>,
    /// Idempotency key: repeating the command with the same key returns the same task
    #[arg(long, value_parser = units::key)]
    key: Option<String>,
    /// Print stdout and stderr when the task has ended, exactly as its last attempt wrote them
    #[arg(long)]
    buffered: bool,
    /// The program and its arguments, as separate words [default: the program of the image]
    #[arg(required_unless_present = "image", trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// A pattern as the API takes it: shells complete `dist/`, and `./dist` is a habit.
fn plain(pattern: &str) -> String {
    let below = pattern.strip_prefix("./").unwrap_or(pattern);
    below.strip_suffix('/').unwrap_or(below).to_owned()
}

impl RunArguments {
    fn request(&self, inputs: &Inputs, tenant: Option<String>) -> JobRequest {
        let task = TaskRequest {
            name: self.name.clone(),
            command: self.command.clone(),
            env: self.environment.iter().cloned().collect(),
            secrets: self.secrets.clone(),
            secret_files: self.secret_files.clone(),
            stdin: inputs.stdin.clone(),
            inputs: inputs.files.clone(),
            image: inputs.image.clone(),
            trees: inputs.trees.clone(),
            outputs: self.outputs.iter().map(|pattern| plain(pattern)).collect(),
            cpu_millicores: self.cpu,
            memory_bytes: self.memory,
            priority: self.priority,
            devices: self.devices.iter().cloned().collect(),
            mounts: self
                .mounts
                .iter()
                .map(|mount| MountRequest {
                    name: mount.name.clone(),
                    path: mount.path.clone(),
                    writable: mount.writable,
                })
                .collect(),
            constraints: Some(ConstraintsRequest {
                labels: self.constraints.iter().cloned().collect(),
                tier: self.tier.clone(),
                sandbox: self.sandbox.clone(),
            })
            .filter(|asked| *asked != ConstraintsRequest::default()),
            network: self.network.clone(),
            timeout_ms: self.timeout,
            stop_grace_ms: self.stop_grace,
            output_limit_bytes: self.output_limit,
            retries: Some(grey_api::RetriesRequest { failure: self.retries, infrastructure: 5 }),
            ..TaskRequest::default()
        };
        JobRequest {
            name: self.name.clone().unwrap_or_default(),
            tenant: self.tenant.clone().or(tenant),
            notify: self.notify.clone(),
            notify_secret: self.notify_secret.clone(),
            tasks: vec![task],
            after: self.after.clone(),
            after_any: self.after_any.clone(),
            ..JobRequest::default()
        }
    }
}

pub fn run(arguments: &RunArguments, target: &Target, output: &Output) -> Result<u8, CliError> {
    writable("--proof", arguments.proof.as_deref())?;
    let constraints = &arguments.constraints;
    let is_contradicted = |(key, value): &&(String, String)| {
        constraints.iter().any(|other| other.0 == *key && other.1 != *value)
    };
    if let Some((key, _)) = constraints.iter().find(is_contradicted) {
        return Err(CliError::usage(format!(
            "--constraint names 2 values of `{}`, and a worker has only 1",
            harmless(key)
        )));
    }
    let results = arguments.results.as_deref().map(Destination::of).transpose()?;
    let gather = || {
        let mut inputs = with_objects().gather(&arguments.inputs, arguments.stdin.as_deref())?;
        inputs.image = arguments
            .image
            .as_deref()
            .map(|image| inputs.add_image(image, &image.display().to_string()))
            .transpose()?;
        for (path, file) in &arguments.trees {
            let BlobRequest { digest, size_bytes } = inputs.add_archive(file)?;
            inputs.trees.push(TreeRequest { path: path.clone(), digest, size_bytes });
        }
        Ok::<Inputs, CliError>(inputs)
    };
    // Progress would overwrite the text that a person types.
    let is_typed = arguments.stdin.as_deref() == Some(Path::new("-")) && std::io::stdin().is_terminal();
    let inputs = if is_typed { gather() } else { output.during_blocking("reading the inputs", gather) }?;
    let runtime = runtime()?;
    let ran = runtime.block_on(async {
        let client = connect(target, output).await?;
        if let Target::Local(_) = target {
            check_devices(&client, &arguments.devices).await?;
        }
        if let Some(results) = &results {
            results.check().await?;
        }
        upload::send(&inputs, &client, output).await?;
        let key = arguments.key.as_deref();
        let request = arguments.request(&inputs, target.tenant());
        // Before this, a signal ends the command, and there is no task to cancel.
        let mut stops = StopSignals::watch()?;
        let submit = async || submit_job(target, &client, &request, key, output).await;
        let Some(created) = stops.during(upload::resending(&inputs, &client, output, submit), output).await else {
            return Ok(INTERRUPTED);
        };
        let created = created.map_err(with_options)?;
        note_duplicate(&created, output);
        output.note(&format!("task {} (job {})", created.first_task, created.job));
        let is_over = Cell::new(false);
        let left = async {
            let mut live = LiveOutput::new(&client, &created.first_task, output);
            let task = &created.first_task;
            let status = if arguments.buffered {
                wait(&client, task, &mut stops, output).await?
            } else {
                let grace = arguments.stop_grace.map_or(Duration::ZERO, Duration::from_millis);
                follow_until_end(&client, task, &mut stops, &mut live, grace, output).await?
            };
            let Some(status) = status else {
                output.note(&format!(
                    "detached; `grey task wait {task}` waits for the task, and `grey task logs {task}` has its output"
                ));
                return Ok(INTERRUPTED);
            };
            // An error from here on would make the user run the command a second time.
            client.outlast_restarts();
            is_over.set(true);
            let rest = async {
                if let Some(result) = status.last_result().filter(|_| status.state != "cancelled") {
                    live.complete(result).await?;
                    return finish(arguments, results.as_ref(), &inputs, &client, result, output).await;
                }
                Ok(without_result(arguments, &status, output))
            };
            tokio::select! {
                finished = rest => finished,
                () = stops.recv() => {
                    output.note(&format!("the task has ended; `grey job result {}` has its results", created.job));
                    Ok(INTERRUPTED)
                }
            }
        };
        left.await.map_err(|error: CliError| {
            if !has_ended(&client) {
                return if is_over.get() { error } else { still_running(error, &created.first_task) };
            }
            let error =
                CliError { message: format!("the local cluster stopped: {}", error.message), ..error };
            error.hint(format!(
                "{} is not lost; `grey task wait {}` starts the cluster again and waits for the task",
                created.first_task, created.first_task
            ))
        })
    });
    // A write to a stalled reader may be left.
    runtime.shutdown_background();
    ran
}

/// Adds to an error that the task goes on, so that the user does not start it again.
fn still_running(error: CliError, task: &str) -> CliError {
    let continues = format!("{task} continues: `grey task wait {task}` waits for it");
    match &error.hint {
        Some(hint) if hint.contains("grey task wait") => error,
        Some(hint) => CliError { hint: Some(format!("{hint}; {continues}")), ..error },
        None => error.hint(continues),
    }
}

/// The options of the fields that a refusal can name.
const OPTIONS: [(&str, &str); 15] = [
    ("cpu_millicores", "--cpu"),
    ("memory_bytes", "--memory"),
    ("timeout_ms", "--timeout"),
    ("stop_grace_ms", "--stop-grace"),
    ("output_limit_bytes", "--output-limit"),
    ("inputs", "--in"),
    ("outputs", "--out"),
    ("env", "--env"),
    ("secrets", "--secret"),
    ("secret_files", "--secret-file"),
    ("devices", "--device"),
    ("mounts", "--mount"),
    ("trees", "--tree"),
    ("constraints.tier", "--tier"),
    ("constraints.sandbox", "--sandbox"),
];

/// Names options instead of the fields of the API in the message of a refusal.
fn with_options(mut error: CliError) -> CliError {
    const TASK: &str = "`tasks[0]";
    if let Some((before, (field, after))) =
        error.message.split_once(TASK).and_then(|(before, rest)| Some((before, rest.split_once('`')?)))
    {
        let field = field.trim_start_matches('.');
        let option = OPTIONS.iter().find(|(name, _)| *name == field).map_or(field, |(_, option)| option);
        let subject = if option.is_empty() { "the task".to_owned() } else { format!("`{option}`") };
        let after =
            after.strip_prefix(" name `").map_or_else(|| after.to_owned(), |rest| format!(" names `{rest}"));
        let after = after.replace("`secret_files`", "`--secret-file`");
        error.message = format!("{before}{subject}{after}");
    }
    error
}

/// Refuses devices that the running local cluster does not have: no other worker can join it, so the task would wait
/// for ever.
async fn check_devices(client: &Client, asked: &[(String, u32)]) -> Result<(), CliError> {
    if asked.is_empty() {
        return Ok(());
    }
    let status: ClusterStatus = client.get("/v1/cluster").await?;
    for (kind, count) in asked {
        let devices = status.workers.iter().filter_map(|worker| worker.devices.get(kind));
        let most = devices.map(|devices| devices.count).max().unwrap_or(0);
        if *count > most && !status.workers.is_empty() {
            let message =
                format!("the task asks for {kind}={count}, and the running local cluster has {kind}={most}");
            return Err(CliError { exit_status: RUN_FAILED, ..CliError::failed(message) }.hint(format!(
                "`grey down` first; then `GREY_WORKER_DEVICES={kind}={count} grey run ...` starts it with these devices"
            )));
        }
    }
    Ok(())
}

/// Waits for a task. The first signal cancels it. The second one stops waiting, and the result is `None`.
async fn wait(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    output: &Output,
) -> Result<Option<TaskStatus>, CliError> {
    let (mut tries, begun) = (0, Instant::now());
    let mut cancelling = false;
    let (mut wait_ms, mut said) = (SILENT_MS, None);
    loop {
        let path = format!("/v1/tasks/{task}?wait_ms={wait_ms}");
        tokio::select! {
            status = client.get::<TaskStatus>(&path) => match status {
                Ok(status) if status.ended() => return Ok(Some(status)),
                Ok(status) => {
                    let is_silent = output.shows_progress() && !output.has_output();
                    (tries, wait_ms) = (0, if is_silent { PROGRESS_MS } else { REQUEST_WAIT_MS });
                    if is_silent && status.state == "running" {
                        output.progress(&format!("{task} runs, {} s", begun.elapsed().as_secs()));
                    }
                    let reason = status.reason.filter(|_| !cancelling);
                    if reason.is_some() && reason != said {
                        let why = harmless(reason.as_deref().unwrap_or_default());
                        output.note(&format!("{task} waits: {why}"));
                        if said.is_none() && status.state != "running" {
                            note_queue(client, task, output).await;
                        }
                        said = reason;
                    }
                }
                Err(error) => again(client, &mut tries, error, output).await?,
            },
            () = stops.recv() => {
                if cancelling {
                    return Ok(None);
                }
                cancelling = true;
                output.note(&format!("cancelling {task}; Ctrl-C again detaches from it"));
                let cancel = format!("/v1/tasks/{task}/cancel");
                // The key makes a retry safe, such as when the leader changes.
                let key = Some(fresh_key()?);
                let nothing = serde_json::json!({});
                let mut request = pin!(client.post::<_, grey_api::CancelResponse>(&cancel, &nothing, key.as_deref()));
                tokio::select! {
                    answer = &mut request => answer.map(drop)?,
                    () = stops.recv() => {
                        if !matches!(tokio::time::timeout(LAST_CANCEL_TIMEOUT, request).await, Ok(Ok(_))) {
                            output.note(&format!("the cluster has not confirmed it; `grey task cancel {task}` tries again"));
                        }
                        return Ok(None);
                    }
                }
            }
        }
    }
}

/// Notes the tasks of the same tenant that start before a waiting task.
async fn note_queue(client: &Client, task: &str, output: &Output) {
    // The wait goes on without this fact.
    let Ok(found) = client.get::<TaskExplanation>(&format!("/v1/tasks/{task}/explain")).await else { return };
    if let Some(ahead) = found.ahead.filter(|ahead| *ahead > 0) {
        let least = if found.ahead_is_lower_bound { "at least " } else { "" };
        output.note(&format!(
            "{least}{ahead} task(s) of its tenant are before it; one with a higher --priority starts earlier"
        ));
    }
}

/// Prints the task's output until its end. A cancelled task has no result, but what it writes while it stops, for at most
/// `grace` and a moment, still belongs to its output. The result is `None` if a signal ended the wait.
async fn follow_until_end(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    live: &mut LiveOutput<'_>,
    grace: Duration,
    output: &Output,
) -> Result<Option<TaskStatus>, CliError> {
    let mut following = pin!(live.follow());
    let (mut is_following, mut has_reader) = (true, true);
    let status = {
        let mut waiting = pin!(wait(client, task, stops, output));
        loop {
            tokio::select! {
                status = &mut waiting => break status?,
                () = output.until_closed(), if has_reader => {
                    has_reader = false;
                    output.note(&format!("nothing reads the output any more; {task} continues, and Ctrl-C cancels it"));
                }
                ended = &mut following, if is_following => {
                    ended?;
                    is_following = false;
                }
            }
        }
    };
    if is_following && status.as_ref().is_some_and(|status| status.state == "cancelled") {
        let end_of_grace = async {
            // A task that had not started, or that stops at once, needs no note.
            tokio::time::sleep(LAST_OUTPUT_TIMEOUT).await;
            if !is_stopping() && grace > LAST_OUTPUT_TIMEOUT {
                output.note(&format!(
                    "{task} is cancelled, and has its stop grace to end; Ctrl-C detaches from it"
                ));
            }
            tokio::time::sleep(grace).await;
        };
        tokio::select! {
            ended = following => ended?,
            () = end_of_grace => {}
            () = stops.recv() => return Ok(None),
        }
    }
    Ok(status)
}

/// Says why a task has no result, and returns the exit status.
fn without_result(arguments: &RunArguments, status: &TaskStatus, output: &Output) -> u8 {
    let why = status.reason.as_ref().map(|reason| format!(": {}", harmless(reason))).unwrap_or_default();
    let end = format!("{} {}{why}", status.id, status.state);
    // After a signal, the user knows the reason.
    if is_stopping() {
        output.note(&end)
    } else {
        output.line_on_stderr(&end)
    }
    if arguments.buffered && status.attempt > 0 {
        output.note(&format!("`grey task logs {}` has its output so far", status.id));
    }
    if arguments.proof.is_some() {
        output.note("there is no proof: the cluster accepted no result of the task");
    }
    if status.state == "cancelled" { INTERRUPTED } else { RUN_FAILED }
}

async fn finish(
    arguments: &RunArguments,
    results: Option<&Destination>,
    inputs: &Inputs,
    client: &Client,
    result: &TaskResult,
    output: &Output,
) -> Result<u8, CliError> {
    if output.is_for_programs() {
        output.result(result, String::new)?;
    }
    // A failure here must not cost the summary and the proof.
    let mut saved = Ok(());
    if let Some(results) = results {
        let fetching = output.during("fetching the output files", save_outputs(client, result, results));
        saved = fetching
            .await
            .map(|()| output.note(&format!("{} output file(s) in {results}", result.files.len())));
    }
    summarise(result, output);
    if let Some(advice) = advice(&arguments.command, &inputs.files, result) {
        output.note(&harmless(&advice));
    }
    if arguments.stdin.is_none()
        && let Some(advice) = unsent_stdin(&arguments.command, &inputs.files).filter(|_| has_unread_input())
    {
        output.note(&advice);
    }
    if let Some(path) = &arguments.proof {
        let root = save_proof(client, &result.task, None, path).await?;
        output.note(&format!("proof {}, signed under a {root} root", path.display()));
        let root = match client.address() {
            Address::Http { .. } | Address::Https { .. } => {
                "grey cluster root > root.json; grey verify --root root.json"
            }
            _ => "grey verify",
        };
        output.note(&format!("next: {root} {}", path.display()));
    } else if result.exit_code == 0 {
        output.note(&format!("next: grey task proof {} --out proof.json", result.task));
    }
    saved.map(|()| result.exit_code).map_err(|error| with_way_to_results(error, &result.job))
}
