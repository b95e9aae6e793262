//! `grey run`: one task, its streams, its exit status.

use std::cell::Cell;
use std::io::IsTerminal;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use grey_api::{Address, Client, JobRequest, TaskRequest, TaskResult, TaskStatus, calls};
use grey_taskfile::inputs::Inputs;

use super::dry_run;
use super::run_advice::{advice, unsent_stdin};
pub use super::run_arguments::RunArguments;
use super::run_arguments::with_options;
use crate::cli::connection::retry::{await_cluster, has_ended};
use crate::cli::connection::session::{Target, connect};
use crate::cli::connection::stop_signals::StopSignals;
use crate::cli::connection::submission::{note_duplicate, submit_job};
use crate::cli::error::{CliError, INTERRUPTED, RUN_FAILED};
use crate::cli::files::atomic_file::writable;
use crate::cli::files::commit::record_commit;
use crate::cli::files::file_times::warn_of_file_times;
use crate::cli::files::upload;
use crate::cli::output::outcome::summarise;
use crate::cli::output::{Output, harmless, is_stopping};
use crate::cli::results::cache::restrict_cache;
use crate::cli::results::destination::{Destination, with_way_to_results};
use crate::cli::results::live_output::LiveOutput;
use crate::cli::results::task_results::{keep_changes_of_project, keeps_changes, save_outputs, save_proof};
use crate::cli::system::{has_unread_input, runtime};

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
/// The most earlier attempts of a task with `resume` whose messages are printed.
const MAX_EARLIER_ATTEMPTS: u32 = 5;

pub fn run(arguments: &RunArguments, target: &Target, output: &Output) -> Result<u8, CliError> {
    let flags = &arguments.task.0;
    if arguments.print_task_file {
        output.bytes(flags.task_file(&arguments.command, &arguments.job())?.as_bytes())?;
        return Ok(0);
    }
    let mut inputs = arguments.reading.inputs(arguments.results.as_deref());
    if arguments.dry_run {
        inputs = inputs.previewing();
        output.during_blocking("listing the inputs", || flags.request(&arguments.command, &mut inputs))?;
        return dry_run::print(&inputs, output);
    }
    writable("--proof", arguments.proof.as_deref())?;
    let results = arguments.results.as_deref().map(Destination::of).transpose()?;
    let asked = task(arguments, results.as_ref(), &mut inputs, output)?;
    let mut job = arguments.job();
    record_commit(&mut job, &inputs, output);
    let runtime = runtime()?;
    let running = async {
        let client = connect(target, output).await?;
        if let Target::Local(_) = target {
            check_devices(&client, &asked).await?;
        }
        if let Some(results) = &results {
            results.check().await?;
        }
        upload::send(&inputs, &client, output).await?;
        let key = arguments.key.as_deref();
        let (name, tenant) = (asked.name.clone().unwrap_or_default(), job.tenant.or_else(|| target.tenant()));
        let request = JobRequest { name, tenant, tasks: vec![asked.clone()], ..job };
        // Before this, a signal ends the command, and there is no task to cancel.
        let mut stops = StopSignals::watch()?;
        let submit = async || submit_job(target, &client, &request, key, output).await;
        let Some(created) = stops.during(upload::resending(&inputs, &client, output, submit), output).await
        else {
            return Ok(INTERRUPTED);
        };
        let created = created.map_err(with_options)?;
        note_duplicate(&created, output);
        output.note(&format!("task {} (job {})", created.first_task, created.job));
        let is_over = Cell::new(false);
        let left = async {
            let mut live = LiveOutput::new(&client, &created.first_task, asked.resume, output);
            let task = &created.first_task;
            let status = if arguments.buffered {
                wait(&client, task, &mut stops, output).await?
            } else {
                let grace = asked.stop_grace_ms.map_or(Duration::ZERO, Duration::from_millis);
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
                // The first member of a gang may have succeeded although its gang has failed.
                let is_final = |result: &&TaskResult| status.state == "completed" || result.exit_code != 0;
                if let Some(result) =
                    status.last_result().filter(|_| status.state != "cancelled").filter(is_final)
                {
                    live.complete(result).await?;
                    return finish(arguments, results.as_ref(), &asked, &client, result, output).await;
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
    };
    let ran = runtime.block_on(running.boxed_local());
    // A write to a stalled reader may be left.
    runtime.shutdown_background();
    ran
}

/// The task of the command. Adds its files to `inputs`.
fn task(
    arguments: &RunArguments,
    results: Option<&Destination>,
    inputs: &mut Inputs,
    output: &Output,
) -> Result<TaskRequest, CliError> {
    let flags = &arguments.task.0;
    let mut gather = || flags.request(&arguments.command, inputs);
    // Progress would overwrite the text that a person types.
    let is_typed = flags.reads_own_stdin() && std::io::stdin().is_terminal();
    let mut task = if is_typed { gather() } else { output.during_blocking("reading the inputs", gather) }?;
    if let Some(results) = results {
        keep_changes_of_project(&mut task);
        results.note_inputs(inputs, keeps_changes(&task));
    }
    warn_of_file_times(core::slice::from_ref(&task), output);
    restrict_cache(core::slice::from_mut(&mut task), inputs, output);
    Ok(task)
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

/// Refuses devices that the running local cluster does not have: no other worker can join it, so the task would wait
/// for ever.
async fn check_devices(client: &Client, task: &TaskRequest) -> Result<(), CliError> {
    // The server refuses wrong numbers.
    let (asked, _) = grey_request::devices(task).unwrap_or_default();
    if asked.is_empty() {
        return Ok(());
    }
    let status = client.call(calls::get_cluster()).await?;
    for (kind, count) in asked.iter().map(|devices| (&devices.name, &devices.count)) {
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
        tokio::select! {
            status = client.call(calls::get_task(task).wait_ms(wait_ms)) => match status {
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
                        let waits = if status.disconnected.is_some() || status.state == "running" { "" } else { " waits" };
                        output.note(&format!("{task}{waits}: {why}"));
                        if said.is_none() && status.state != "running" {
                            note_queue(client, task, output).await;
                        }
                        said = reason;
                    }
                }
                Err(error) => await_cluster(client, &mut tries, error, output).await?,
            },
            () = stops.recv() => {
                if cancelling {
                    return Ok(None);
                }
                cancelling = true;
                output.note(&format!("cancelling {task}; Ctrl-C again detaches from it"));
                let mut request = client.call(calls::cancel_task(task));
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
    let Ok(found) = client.call(calls::explain_task(task)).await else { return };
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

/// Prints the messages of earlier attempts, which say so if a checkpoint was not handed on.
async fn note_earlier_attempts(client: &Client, last: &TaskResult, output: &Output) {
    let mut said = vec![String::new(), last.message.clone()];
    for attempt in last.attempt.saturating_sub(MAX_EARLIER_ATTEMPTS).max(1)..last.attempt {
        // A lost attempt has no result.
        let Ok(earlier) = client.call(calls::get_task_result(&last.task).attempt(attempt)).await else {
            continue;
        };
        if !said.contains(&earlier.message) {
            output.note(&format!("attempt {attempt}: {}", harmless(&earlier.message)));
            said.push(earlier.message);
        }
    }
}

async fn finish(
    arguments: &RunArguments,
    results: Option<&Destination>,
    asked: &TaskRequest,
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
        let count = result.directory.as_ref().map_or(result.files.len() as u64, |directory| directory.files);
        let fetching = output.during("fetching the output files", save_outputs(client, result, results));
        saved = fetching.await.map(|()| output.note(&format!("{count} output file(s) in {results}")));
        saved = results.finish(saved, output);
    }
    if asked.resume {
        note_earlier_attempts(client, result, output).await;
    }
    summarise(result, output);
    if let Some(advice) =
        advice(&arguments.command, &asked.inputs, result).filter(|_| asked.directories.is_empty())
    {
        output.note(&harmless(&advice));
    }
    if asked.stdin.is_none()
        && let Some(advice) = unsent_stdin(&arguments.command, &asked.inputs).filter(|_| has_unread_input())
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
