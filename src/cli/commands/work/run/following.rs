//! Follows a task from its submission, or from a later moment, until its results are here.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use grey_api::{Client, TaskRequest, TaskStatus, calls};
use grey_client::Reporter;
use grey_client::connection::retry::has_ended;
use grey_client::connection::stop_signals::{StopSignals, is_stopping};
use grey_client::error::{Error, INTERRUPTED, RUN_FAILED};
use grey_client::inside::forwarding::Forwarding;
use grey_client::results::landing::CONFLICT;
use grey_client::run::abandoned::abandon;
use grey_client::run::ending::{end, final_result};
use grey_client::run::input_source::InputSource;
use grey_client::run::input_stream::feed;
use grey_client::run::record::{Record, Wishes};
use grey_client::system::runtime;
use grey_client::waiting::task::{OnSignal, wait};

use super::interactive::follow_terminal;
use crate::cli::output::live_output::LiveOutput;
use crate::cli::output::{Format, Output};

/// How long the remaining output of a cancelled task is printed. The task may take longer to stop.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a run that has failed tries to cancel its task.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a command that follows a task.
pub fn block_on_run(work: impl Future<Output = Result<u8, Error>>) -> Result<u8, Error> {
    let runtime = runtime()?;
    let ran = runtime.block_on(work.boxed_local());
    // A write to a stalled reader may be left.
    runtime.shutdown_background();
    ran
}

pub struct Following<'a> {
    pub client: &'a Client,
    pub task: &'a str,
    /// The request, if this command has submitted it.
    pub asked: Option<&'a TaskRequest>,
    /// The standard input of this command, if the task gets it.
    pub input: Option<InputSource>,
    pub has_terminal: bool,
    pub on_signal: OnSignal,
    pub wishes: &'a Wishes,
    pub record: Option<Record>,
    pub output: &'a Output,
}

impl Following<'_> {
    /// Returns the exit status of the command.
    pub async fn until_end(self, ports: Forwarding, mut stops: StopSignals) -> Result<u8, Error> {
        let Following { client, task, asked, mut input, has_terminal, on_signal, wishes, record, output } =
            self;
        let mut live = LiveOutput::new(client, task, wishes.view.resumes, output);
        ports.announce(task, output);
        let ended = async {
            if has_terminal {
                follow_terminal(client, task, &mut stops, on_signal, output).await
            } else if wishes.view.is_buffered {
                wait(client, task, &mut stops, on_signal, output).await
            } else {
                let grace = Duration::from_millis(wishes.view.stop_grace_ms);
                follow_until_end(client, task, &mut stops, on_signal, &mut live, grace, output).await
            }
        };
        let silent = Output::new(Format::Table, true);
        let feeding = async {
            match &mut input {
                Some(source) => feed(client, task, source, output, &silent).await,
                None => core::future::pending().await,
            }
        };
        let status = tokio::select! {
            status = ended => status,
            never = feeding => never,
            never = ports.serve(client, task, has_terminal, output, &silent) => never,
        };
        let status = match status {
            Err(error) if asked.is_some() => return Err(give_up(client, task, error).await),
            Err(error) if has_ended(client) => return Err(cluster_stopped(error, task)),
            status => status.map_err(|error| still_running(error, task))?,
        };
        let Some(status) = status else {
            output.note(&format!(
                "detached; `grey task wait {task}` waits for the task, and `grey attach {task}` follows it again"
            ));
            return Ok(INTERRUPTED);
        };
        if let Some(source) = &mut input
            && let Some(read_bytes) = status.last_result().and_then(|result| result.stdin_read_bytes)
        {
            source.consume(read_bytes).map_err(|error| Error::io("read", "standard input", &error))?;
        }
        // An error from here on would make the user run the command a second time.
        client.outlast_restarts();
        let finishing = async {
            if let Some(result) = final_result(&status) {
                live.complete(result).await?;
                if output.is_for_programs() {
                    output.result(result, String::new)?;
                }
            }
            end(client, &status, wishes, asked, output).await
        };
        let finished = tokio::select! {
            finished = finishing => finished,
            () = stops.recv() => {
                output.note(&format!("the task has finished; `grey job result {}` has its results", status.job));
                return Ok(INTERRUPTED);
            }
        };
        if finished.as_ref().err().is_none_or(|error| error.code == Some(CONFLICT)) {
            record.iter().for_each(Record::remove);
        }
        // 1 would pass for the task's own status.
        let finished = finished
            .map(|status| if status == 0 && output.has_incomplete_results() { RUN_FAILED } else { status });
        finished.map_err(|error| if has_ended(client) { cluster_stopped(error, task) } else { error })
    }
}

/// Ends the task of a run that fails. Its user will run the command again, so its effects would happen twice.
async fn give_up(client: &Client, task: &str, error: Error) -> Error {
    if has_ended(client) {
        let error = Error { message: format!("the local cluster stopped: {}", error.message), ..error };
        return match abandon(client, task) {
            Ok(()) => {
                error.hint(format!("{task} will not start again; `grey logs {task}` has its output so far"))
            }
            Err(_) => {
                error.hint(format!("{task} starts again with the cluster, unless you `grey cancel {task}`"))
            }
        };
    }
    let cancelled = tokio::time::timeout(CANCEL_TIMEOUT, client.call(calls::cancel_task(task))).await;
    if !matches!(cancelled, Ok(Ok(_))) {
        return still_running(Error { tells_fate: false, ..error }, task);
    }
    let earlier = error.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    error.hint(format!("{task} is cancelled, unless it had finished{earlier}"))
}

fn cluster_stopped(error: Error, task: &str) -> Error {
    Error { message: format!("the local cluster stopped: {}", error.message), ..error }.hint(format!(
        "{task} is not lost; `grey attach {task}` starts the cluster again, follows the task and fetches its files"
    ))
}

/// Adds to an error that the task goes on, so that the user does not start it again.
fn still_running(error: Error, task: &str) -> Error {
    let continues = format!(
        "{task} continues: `grey task wait {task}` waits for it, and `grey attach {task}` also fetches its files"
    );
    match &error.hint {
        _ if error.tells_fate => error,
        Some(hint) => Error { hint: Some(format!("{hint}; {continues}")), ..error },
        None => error.hint(continues),
    }
}

/// Prints the task's output until its end. A cancelled task has no result, but what it writes while it stops, for at most
/// `grace` and a moment, still belongs to its output. The result is `None` if a signal ended the wait.
async fn follow_until_end(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    on_signal: OnSignal,
    live: &mut LiveOutput<'_>,
    grace: Duration,
    output: &Output,
) -> Result<Option<TaskStatus>, Error> {
    let mut following = pin!(live.follow());
    let mut is_following = true;
    let mut has_reader = true;
    let status = {
        let mut waiting = pin!(wait(client, task, stops, on_signal, output));
        loop {
            tokio::select! {
                status = &mut waiting => break status?,
                () = output.until_closed(), if has_reader => {
                    has_reader = false;
                    let effect = if on_signal == OnSignal::Detach { "detaches from" } else { "cancels" };
                    output.note(&format!("nothing reads the output any more; {task} continues, and Ctrl-C {effect} it"));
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
                    "{task} is cancelled, and has until the end of its `stop_grace` to exit; Ctrl-C detaches from it"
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
