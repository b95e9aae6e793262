//! `grey task`: one task at a time.

use std::path::{Path, PathBuf};

use grey_api::items::columns_of;
use grey_api::{
    Call, CancelResponse, Client, ExecutionKey, GpuUsage, TaskExplanation, TaskResult, TaskStatus,
    TimeoutChanged, TimeoutRequest, calls,
};
use grey_client::clock::wall_ms;
use grey_client::connection::names::{Names, Purpose, Selection};
use grey_client::connection::retry::get_patiently;
use grey_client::connection::routes::segment;
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED};
use grey_client::files::atomic_file::write_whole;
use grey_client::inside::files::copy;
use grey_client::inside::inspection::START_LIMIT;
use grey_client::outcome::{failure, summarise};
use grey_client::results::bundle::{number_of, save_bundle};
use grey_client::results::destination::Destination;
use grey_client::results::producer::producer;
use grey_client::results::slsa::Export;
use grey_client::results::task_results::{proof, save_outputs, save_proof};
use grey_client::system::{block_on, interrupts};
use grey_client::{NoticeKind, Reporter, harmless, units};

use super::inside::exec::{EXEC_EXAMPLES, ExecArguments, exec};
use super::inside::files::{self, FILES_EXAMPLES, TaskPath};
use super::inside::port::{PORT_EXAMPLES, PortArguments, port};
use super::task_reads::{ReadsArguments, reads};
use super::task_verify::{self, VerifyTaskArguments};
use super::verification::recheck::{RecheckArguments, SignedArguments, recheck, signed};
use super::verification::verdicts::warn_of_task;
use crate::cli::keys::SHOWN_DIGITS;
use crate::cli::output::logs::Route;
use crate::cli::output::{About, Output, logs, paging};

/// Subcommands of `grey task`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum TaskCommand {
    /// Show a task's state, and the reason for it
    #[command(alias = "show")]
    Status {
        /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
        task: Option<String>,
    },
    /// Explain why a task waits, how many tasks are ahead of it, and the expected wait
    Explain {
        /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
        task: Option<String>,
    },
    /// List unfinished tasks, or all tasks of one job
    List {
        /// List only this job's tasks, including finished ones
        #[arg(long)]
        job: Option<String>,
        /// List only tasks in this state
        #[arg(long, value_parser = units::state)]
        state: Option<String>,
        /// Maximum number of tasks; 0 for all [default: 100 in a table, else all]
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Print a task's stdout on stdout, and its stderr on stderr
    Logs {
        /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
        task: Option<String>,
        /// Print only the task's stderr, on stdout
        #[arg(long)]
        stderr: bool,
        /// Number of the attempt [default: the latest]
        #[arg(long, conflicts_with = "follow")]
        attempt: Option<u32>,
        /// Wait for the task to start, and print its output as it is written
        #[arg(long, short)]
        follow: bool,
        /// Begin with the last lines of the output
        #[arg(long, short = 'n', value_name = "LINES")]
        tail: Option<u64>,
    },
    /// Show the result of an attempt
    Result {
        /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
        task: Option<String>,
        /// Number of the attempt [default: the latest]
        #[arg(long)]
        attempt: Option<u32>,
        /// Directory or s3:// prefix for its output files
        #[arg(long, value_name = "DIR")]
        results: Option<PathBuf>,
    },
    /// Write the signed proof of an attempt
    Proof {
        /// The task
        #[arg(required_unless_present = "of")]
        task: Option<String>,
        /// Choose the latest task that produced this file, skipping tasks that got it as an input
        #[arg(long, value_name = "FILE", conflicts_with_all = ["task", "attempt"], help_heading = "Attempt")]
        of: Option<PathBuf>,
        /// Number of the attempt [default: the latest]
        #[arg(long, help_heading = "Attempt")]
        attempt: Option<u32>,
        /// File for the proof [default: standard output]
        #[arg(long, value_name = "FILE", help_heading = "Form")]
        out: Option<PathBuf>,
        /// Export SLSA provenance as a Sigstore bundle instead, for `cosign` and the key of `grey cluster export-key`
        #[arg(long, group = "provenance", conflicts_with = "attempt", help_heading = "Form")]
        sigstore: bool,
        /// Export SLSA provenance in a plain DSSE envelope instead
        #[arg(long, group = "provenance", conflicts_with = "attempt", help_heading = "Form")]
        slsa: bool,
        /// Write one file for `grey verify` instead, covering this task and all tasks that its inputs came from
        #[arg(long, value_name = "FILE", group = "provenance", conflicts_with_all = ["attempt", "out"], help_heading = "Form")]
        bundle: Option<PathBuf>,
        /// Include commands and environment variables in the export or bundle
        #[arg(long, requires = "provenance", help_heading = "Form")]
        commands: bool,
    },
    /// List the files that a cached task has used on its worker, and that another worker may lack
    Reads(ReadsArguments),
    /// Show the execution key of an attempt and its secret salt, for `grey verify --exec-key`
    ExecKey {
        /// The task
        task: String,
        /// Number of the attempt [default: the latest]
        #[arg(long)]
        attempt: Option<u32>,
    },
    /// Run a program inside a running task
    #[command(after_help = EXEC_EXAMPLES)]
    Exec(ExecArguments),
    /// Forward local ports to ports of a running task, such as those of Jupyter or TensorBoard
    #[command(after_help = PORT_EXAMPLES)]
    Port(PortArguments),
    /// List files of a running task
    #[command(after_help = FILES_EXAMPLES)]
    Ls {
        /// The task, and a path in it; `grey task list` lists tasks
        #[arg(value_parser = files::task_path, value_name = "TASK[:PATH]")]
        task: TaskPath,
    },
    /// Copy a file or directory out of a running task
    #[command(after_help = FILES_EXAMPLES)]
    Cp {
        /// The task, and a path in it
        #[arg(value_parser = files::source, value_name = "TASK:PATH")]
        task: TaskPath,
        /// The path of the copy, or a directory for it
        #[arg(default_value = ".")]
        destination: PathBuf,
    },
    /// Run a finished task again on workers of other owners, and compare the results
    Verify(VerifyTaskArguments),
    /// List the results that a worker has signed, or those of all blocked workers
    Signed(SignedArguments),
    /// Verify the results that a worker has signed, or those of all blocked workers
    Recheck(RecheckArguments),
    /// Wait until a task finishes; exits with the task's status
    Wait {
        /// The task, such as t42 or JOB/STAGE/ITEM [default: the only task of your latest job]
        task: Option<String>,
    },
    /// Cancel tasks
    Cancel {
        /// The tasks
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
    },
    /// Stop a running task and start it again, without using a retry
    Requeue {
        /// The task
        task: String,
    },
    /// Change a task's timeout, even while it runs
    Timeout {
        /// The task
        task: String,
        /// Maximum run time of an attempt from its start, such as 2h
        #[arg(value_parser = units::duration_ms, value_name = "TIME")]
        time: u64,
    },
}

pub fn tasks_header(wide: bool) -> Vec<&'static str> {
    let mut header = vec!["TASK", "JOB", "STATE", "ATTEMPT", "EXIT", "TIME", "COMMAND"];
    if wide {
        header.extend(["NAME", "TENANT", "WORKER", "MEMORY", "GPU", "BECAUSE"]);
    }
    header
}

pub fn tasks_rows(tasks: &[TaskStatus], wide: bool) -> Vec<Vec<String>> {
    let row = |task: &TaskStatus| {
        let result = task.last_result();
        let (exit, time) = result.map_or((String::new(), String::new()), |result| {
            let time = if result.cached_from.is_some() {
                "cached".to_owned()
            } else {
                units::shown_time(result.duration_us)
            };
            (result.exit_code.to_string(), time)
        });
        let most = if wide { usize::MAX } else { 60 };
        let item = task.item.as_ref().map_or_else(String::new, |item| match columns_of(item) {
            Some(columns) => columns.iter().map(|(name, value)| format!("{name}={value} ")).collect(),
            None => format!("GREY_ITEM={item} "),
        });
        let command: String = harmless(&(item + &task.command.join(" "))).chars().take(most).collect();
        let mut row =
            vec![task.id.clone(), task.job.clone(), task.state.clone(), task.attempt.to_string(), exit, time];
        row.push(command);
        if wide {
            row.push(harmless(&task.name));
            row.push(harmless(&task.tenant));
            row.push(harmless(machine(task).unwrap_or_default()));
            let memory_bytes =
                result.map(|result| result.peak_memory_bytes).or(task.usage.map(|usage| usage.memory_bytes));
            row.push(memory_bytes.map(units::shown_size).unwrap_or_default());
            row.push(task.gpu.as_ref().map(|gpu| gpu.brief(units::shown_size)).unwrap_or_default());
            row.push(harmless(task.reason.as_deref().unwrap_or_default()));
        }
        row
    };
    tasks.iter().map(row).collect()
}

/// The worker that holds a task, or that ran it last. One that has left the cluster has only its identity.
fn machine(task: &TaskStatus) -> Option<&str> {
    let ran_on =
        task.result.as_ref().and_then(|result| result.node.as_deref().or(result.worker.get(..SHOWN_DIGITS)));
    task.node.as_deref().or(task.worker.as_deref()).or(ran_on)
}

/// The lines about an attempt's GPUs; empty if they were not measured.
fn gpu_lines(usage: Option<&GpuUsage>) -> String {
    let Some(usage) = usage else { return String::new() };
    let mut text = format!("gpu       {}\n", usage.summary(units::shown_size));
    if let Some(idle) = &usage.idle {
        let finding = idle.finding(|time_ms| units::shown_time(time_ms.saturating_mul(1_000)));
        text.push_str(&format!("idle      it {finding}: {}\n", idle.advice()));
    }
    text
}

/// An attempt's result as text.
pub fn result_text(result: &TaskResult) -> String {
    let mut text = format!(
        "task      {} (job {}), attempt {}\noutcome   {}, exit code {}\ntime      {}, CPU {}\nmemory    {} at most\n{}sandbox   {}\nworker    {}\nstdout    {}, sha256 {}\nstderr    {}\n",
        result.task,
        result.job,
        result.attempt,
        result.outcome,
        result.exit_code,
        units::shown_time(result.duration_us),
        units::shown_time(result.cpu_time_us),
        units::shown_size(result.peak_memory_bytes),
        gpu_lines(result.gpu.as_deref()),
        result.sandbox,
        result
            .node
            .as_deref()
            .map_or_else(|| result.worker.clone(), |name| format!("{} ({})", harmless(name), result.worker)),
        units::shown_size(result.stdout.size_bytes),
        result.stdout.digest,
        units::shown_size(result.stderr.size_bytes),
    );
    text.push_str(&grey_client::outcome::influence_lines(result));
    if !result.message.is_empty() {
        text.push_str(&format!("message   {}\n", harmless(&result.message)));
    }
    if let Some(directory) = &result.directory {
        let (files, size) = (directory.files, units::shown_size(directory.size_bytes));
        text.push_str(&format!("files     {files} ({size}, directory {})\n", directory.digest));
    }
    for file in &result.files {
        let size = units::shown_size(file.size_bytes);
        text.push_str(&format!("file      {} ({size}, sha256 {})\n", harmless(&file.path), file.digest));
    }
    text
}

fn exec_key_text(key: &ExecutionKey) -> String {
    let salt = key.exec_salt.as_deref().unwrap_or("none: the proof has version 1, and the key itself");
    format!("task      {}, attempt {}\nkey       {}\nsalt      {salt}\n", key.task, key.attempt, key.exec_key)
}

fn status_text(status: &TaskStatus) -> String {
    let failed = status.last_result().filter(|_| status.state == "failed");
    let cause = failed.map(|result| failure(&result.outcome, result.exit_code));
    let mut text = format!(
        "task      {} (job {}, tenant {})\nstate     {}{}, attempt {}\ncommand   {}\n",
        status.id,
        status.job,
        harmless(&status.tenant),
        status.state,
        cause.as_ref().map_or_else(String::new, |cause| format!(": {cause}")),
        status.attempt,
        harmless(&status.command.join(" ")),
    );
    text.extend(status.user.as_ref().map(|user| format!("user      {}\n", harmless(&user.to_string()))));
    if let Some(item) = &status.item {
        text.push_str(&format!("item      {}\n", harmless(item)));
    }
    if let Some(worker) = machine(status).filter(|_| status.worker.is_some() || status.ended()) {
        text.push_str(&format!("worker    {}\n", harmless(worker)));
    }
    for (number, layer) in (1..).zip(status.resources.iter().flat_map(|asked| &asked.environment_layers)) {
        let size = units::shown_size(layer.size_bytes);
        text.push_str(&format!("layer {number}   {} of its environment, {size}\n", harmless(&layer.digest)));
    }
    if let Some(running_ms) = status.running_ms {
        text.push_str(&format!("time      {} so far\n", units::shown_time(running_ms.saturating_mul(1_000))));
    }
    if let Some((usage, asked)) = status.usage.zip(status.resources.as_ref()) {
        text.push_str(&format!(
            "uses      {} of {} CPUs, {} of {} memory, {} of disk\n",
            units::shown_cores(usage.cpu_millicores),
            units::shown_cores(asked.cpu_millicores),
            units::shown_size(usage.memory_bytes),
            units::shown_size(asked.memory_bytes),
            units::shown_size(usage.disk_bytes),
        ));
    }
    text.push_str(&gpu_lines(status.gpu.as_deref()));
    if let Some(tolerance_ms) = status.tolerance_ms.filter(|_| status.disconnected.is_none()) {
        let tolerance = units::shown_time(tolerance_ms.saturating_mul(1_000));
        text.push_str(&format!("outages   it keeps running for up to {tolerance} without contact\n"));
    }
    text.extend(status.dropped_checkpoint.iter().map(|dropped| format!("lost work {}\n", harmless(dropped))));
    if let Some(wait) = status.disconnected {
        let left = units::shown_time(wait.given_up_at_ms.saturating_sub(wall_ms()).saturating_mul(1_000));
        text.push_str(&format!("contact   lost; the cluster waits another {left} for the attempt\n"));
    }
    if let Some(cancellation) = &status.cancellation {
        let by = cancellation.by.iter().map(|by| format!("by {}", harmless(by)));
        let after =
            cancellation.stopped.iter().map(|ran| format!("after {}", units::shown_time(ran.duration_us)));
        let told = Vec::from_iter(by.chain(after));
        text.extend((!told.is_empty()).then(|| format!("cancelled {}\n", told.join(", "))));
    }
    if let Some(verification) = &status.verification {
        text.push_str(&format!("verified  {}\n", task_verify::summary(verification)));
    }
    if let Some(reason) = status.reason.as_ref().filter(|reason| Some(*reason) != cause.as_ref()) {
        text.push_str(&format!("because   {}\n", harmless(reason)));
    }
    let contradicted =
        status.verification.iter().filter(|found| found.verdict.as_deref() == Some("not-reproducible"));
    text.extend(contradicted.map(|found| format!("\n{}", task_verify::results(found))));
    text
}

fn explanation_text(explanation: &TaskExplanation) -> String {
    let mut text = format!("task      {}\nstate     {}\n", explanation.task, explanation.state);
    if let Some(reason) = &explanation.reason {
        text.push_str(&format!("because   {}\n", harmless(reason)));
    }
    for (number, sentence) in explanation.cache.iter().enumerate() {
        text.push_str(&format!("{:10}{}\n", if number == 0 { "cache" } else { "" }, harmless(sentence)));
    }
    if let Some(ahead) = explanation.ahead {
        let least = if explanation.ahead_is_lower_bound { "at least " } else { "" };
        text.push_str(&format!("ahead     {least}{ahead} task(s) of its tenant\n"));
        text.push_str(&match explanation.estimated_wait_ms {
            Some(wait_ms) => {
                let shown = units::shown_time(wait_ms.saturating_mul(1_000));
                match explanation.estimated_from.as_deref() {
                    Some("durations") => {
                        format!("estimate  {shown}, judging by the duration and concurrency of its job's tasks\n")
                    }
                    Some("running_times") => {
                        format!("estimate  at least {shown}, judging by how long its job's tasks have run so far\n")
                    }
                    Some("share") => {
                        format!("estimate  {shown}, as its tenant shares the workers with others\n")
                    }
                    _ => format!("estimate  {shown} at the rate of the last minute\n"),
                }
            }
            None if explanation.feasible == Some(false) => {
                "estimate  none: it starts when a worker joins that can run it\n".to_owned()
            }
            None => {
                "estimate  unknown: no similar task has finished, or other tenants, a quota or workers decide\n"
                    .to_owned()
            }
        });
    }
    text
}

/// The id of the task that a subcommand is about; empty if it is about several.
async fn subject(command: &TaskCommand, names: Names<'_>) -> Result<String, Error> {
    let (name, purpose) = match command {
        TaskCommand::List { .. }
        | TaskCommand::Cancel { .. }
        | TaskCommand::Signed(_)
        | TaskCommand::Recheck(_) => return Ok(String::new()),
        TaskCommand::Proof { of: Some(file), .. } => {
            return producer(names.client, file, names.reporter).await;
        }
        TaskCommand::Status { task }
        | TaskCommand::Explain { task }
        | TaskCommand::Logs { task, .. }
        | TaskCommand::Result { task, .. }
        | TaskCommand::Proof { task, .. }
        | TaskCommand::Reads(ReadsArguments { task, .. })
        | TaskCommand::Wait { task } => (task.as_ref(), Purpose::Read),
        TaskCommand::ExecKey { task, .. } | TaskCommand::Verify(VerifyTaskArguments { task, .. }) => {
            (Some(task), Purpose::Continue)
        }
        TaskCommand::Exec(ExecArguments { task, .. })
        | TaskCommand::Port(PortArguments { task, .. })
        | TaskCommand::Ls { task: TaskPath { task, .. } }
        | TaskCommand::Cp { task: TaskPath { task, .. }, .. }
        | TaskCommand::Requeue { task }
        | TaskCommand::Timeout { task, .. } => (Some(task), Purpose::Change),
    };
    names.task(name.map(String::as_str), purpose).await
}

/// Runs a subcommand of `grey task`.
pub fn task(command: &TaskCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let names = Names { client: &client, target, reporter: output };
        let task = &*subject(command, names).await?;
        match command {
            TaskCommand::Status { .. } => show(&client, task, output).await,
            TaskCommand::Explain { .. } => {
                let explanation = client.call(calls::explain_task(task)).await?;
                output.result(&explanation, || explanation_text(&explanation))?;
                Ok(0)
            }
            TaskCommand::List { job, state, limit } => {
                list(names, job.as_deref(), state.as_deref(), output.row_limit(*limit, 100), output).await
            }
            TaskCommand::Logs { stderr, tail, follow: true, .. } => {
                logs::follow(&client, task, &Route::of(*stderr, *tail), output).await
            }
            TaskCommand::Logs { stderr, attempt, tail, follow: false, .. } => {
                logs::print(&client, task, &Route::of(*stderr, *tail), *attempt, output).await?;
                Ok(0)
            }
            TaskCommand::Result { attempt, results, .. } => {
                let status = client.call(calls::get_task(task)).await?;
                grey_client::results::task_results::with_kept_files(&client, status, output).await?;
                let result = client.call(calls::get_task_result(task).attempt(*attempt)).await?;
                if let Some(directory) = results {
                    // The default action of a signal would leave a part of a file.
                    let (destination, mut stops) =
                        (Destination::of(directory)?, StopSignals::watch_for_cleanup()?);
                    destination.note_earlier_job(&client, &Selection::whole(&result.job)).await;
                    tokio::select! {
                        saved = save_outputs(&client, &result, &destination) => destination.finish(saved, output)?,
                        () = stops.recv() => return Ok(stops.exit_status),
                    }
                }
                output.result(&result, || result_text(&result))?;
                warn_of_task(&client, &result.job, task, output).await;
                Ok(0)
            }
            TaskCommand::Proof { bundle: Some(path), commands, .. } => {
                save_bundle(&client, vec![(number_of(task)?, 1)], (path, *commands), output).await.map(|()| 0)
            }
            TaskCommand::Proof { out, of, slsa, sigstore, commands, .. } if *slsa || *sigstore => {
                let export =
                    Export { task, file: of.as_deref(), has_commands: *commands, is_sigstore: *sigstore };
                let envelope = export.fetch(&client, output).await?;
                match out.as_deref().filter(|path| *path != Path::new("-")) {
                    Some(path) => write_whole(path, &envelope)?,
                    None => output.bytes(&envelope)?,
                }
                Ok(0)
            }
            TaskCommand::Proof { attempt, out, .. } => {
                match out.as_deref().filter(|path| *path != Path::new("-")) {
                    Some(path) => {
                        let root = save_proof(&client, task, *attempt, path).await?;
                        output.note(&format!("proof {}, signed under a {root} root", path.display()));
                    }
                    None => output.bytes(&proof(&client, task, *attempt).await?)?,
                }
                Ok(0)
            }
            TaskCommand::ExecKey { attempt, .. } => {
                let key = client.call(calls::get_task_exec_key(task).attempt(*attempt)).await?;
                output.result(&key, || exec_key_text(&key))?;
                Ok(0)
            }
            TaskCommand::Reads(arguments) => reads(&client, task, arguments, output).await,
            TaskCommand::Exec(arguments) => exec(&client, task, arguments, output).await,
            TaskCommand::Port(arguments) => port(&client, task, arguments, output).await,
            TaskCommand::Ls { task: place } => files::list(&client, task, place, output).await,
            TaskCommand::Cp { task: source, destination } => {
                copy(&client, task, &source.path, destination, output).await.map(|()| 0)
            }
            TaskCommand::Verify(arguments) => task_verify::verify(&client, task, arguments, output).await,
            TaskCommand::Signed(arguments) => signed(&client, arguments, output).await,
            TaskCommand::Recheck(arguments) => recheck(&client, arguments, output).await,
            TaskCommand::Wait { .. } => wait_for(&client, task, output).await,
            TaskCommand::Cancel { tasks } => {
                cancel(&client, calls::cancel_task, &names.tasks(tasks, Purpose::Change).await?, output).await
            }
            TaskCommand::Requeue { .. } => {
                client.task_after_start(task, START_LIMIT).await?;
                let status = client.call(calls::requeue_task(task)).await?;
                output.result(&status, || format!("task {task} stops, and returns to the queue\n"))?;
                Ok(0)
            }
            TaskCommand::Timeout { time, .. } => {
                change_timeout(&client, calls::set_task_timeout, task, *time, output).await
            }
        }
    })
}

async fn show(client: &Client, task: &str, output: &Output) -> Result<u8, Error> {
    let status = client.call(calls::get_task(task)).await?;
    output.result(&status, || status_text(&status))?;
    if status.result.is_some() {
        warn_of_task(client, &status.job, task, output).await;
    }
    Ok(0)
}

async fn list(
    names: Names<'_>,
    job: Option<&str>,
    state: Option<&str>,
    limit: u64,
    output: &Output,
) -> Result<u8, Error> {
    let state = state.map(segment).transpose()?;
    let tasks = match job {
        Some(job) => calls::list_job_tasks(&names.job(Some(job), Purpose::Read).await?),
        None => calls::list_tasks(),
    };
    if job.is_none()
        && let Some(state) = state.filter(|state| ["completed", "failed", "cancelled"].contains(state))
    {
        output.note(&format!(
            "this list has only unfinished tasks; `grey job list --state {state}` lists finished jobs, and \
             `grey task list --job JOB` their tasks"
        ));
    }
    if paging::print(names.client, tasks.state(state), limit, output).await?.is_some() {
        output.note("there are more: --limit 0 shows all");
    }
    Ok(0)
}

/// Changes a timeout, and prints for how many tasks.
pub async fn change_timeout(
    client: &Client,
    change: fn(&str, &TimeoutRequest) -> Call<TimeoutChanged>,
    id: &str,
    timeout_ms: u64,
    output: &Output,
) -> Result<u8, Error> {
    let changed = client.call(change(id, &TimeoutRequest { timeout_ms })).await?;
    output.result(&About::new(id, &changed), || {
        format!(
            "{} task(s) may run for {} from their start\n",
            changed.tasks,
            units::shown_span(changed.timeout_ms)
        )
    })?;
    Ok(0)
}

/// Cancels jobs or tasks, and prints the results. Returns exit status 1 if there was nothing to cancel.
pub async fn cancel(
    client: &Client,
    request: fn(&str) -> Call<CancelResponse>,
    ids: &[String],
    output: &Output,
) -> Result<u8, Error> {
    let mut has_cancelled = false;
    let mut failure = None::<Error>;
    for (place, id) in ids.iter().enumerate() {
        let mut others = ids.get(place..).filter(|_| ids.len() > 1);
        let printed = match cancel_one(client, request(id)).await {
            Ok((response, is_repeated)) => {
                // The first request may have cancelled the tasks.
                has_cancelled |= response.cancelled > 0 || is_repeated;
                let text = format!(
                    "{} cancelled, {} had ended before\n",
                    response.cancelled, response.already_ended
                );
                match others.take() {
                    None => output.result(&About::new(id, &response), || text),
                    Some(_) => output.item(&About::new(id, &response), || format!("{id}: {text}")),
                }
            }
            Err(error) => {
                // A wrong id must not keep the others running, but an outage would delay each of them.
                others = others.filter(|_| error.problem().is_none_or(|problem| problem.status >= 500));
                Err(error.into())
            }
        };
        if let Some(earlier) = printed.err().and_then(|error| failure.replace(error)) {
            output.notify(NoticeKind::Failure, &format!("error: {}", earlier.message));
        }
        if let Some(others) = others {
            output.note(&format!("these may not be cancelled: {}", others.join(" ")));
            break;
        }
    }
    failure.map_or(Ok(if has_cancelled { 0 } else { ANSWER_IS_NO }), Err)
}

/// Also returns whether the request was repeated.
async fn cancel_one(
    client: &Client,
    cancel: Call<CancelResponse>,
) -> Result<(CancelResponse, bool), grey_api::ClientError> {
    match client.call(cancel.clone().at_most_once()).await {
        Err(error) if error.may_have_effect() => Ok((client.call(cancel).await?, true)),
        answer => Ok((answer?, false)),
    }
}

async fn wait_for(client: &Client, task: &str, output: &Output) -> Result<u8, Error> {
    // Retries of the first request would hide a wrong address.
    let mut status = client.call(calls::get_task(task)).await?;
    let mut interrupts = interrupts()?;
    while !status.ended() {
        tokio::select! {
            found = get_patiently(client, calls::get_task(task).wait_ms(30_000), output) => status = found?,
            // An interrupt ends only the waiting, not the task.
            _ = interrupts.recv() => return Ok(INTERRUPTED),
        }
    }
    output.result(&status, || format!("{} {}\n", status.id, status.state))?;
    match (status.last_result(), &status.reason) {
        (Some(result), _) => summarise(result, output),
        (None, Some(reason)) => output.notify(NoticeKind::TaskDisturbed, &harmless(reason)),
        (None, None) => {}
    }
    Ok(match (status.last_result(), status.state.as_str()) {
        (_, "cancelled") => INTERRUPTED,
        (Some(result), _) => result.exit_code,
        (None, _) => 125,
    })
}
