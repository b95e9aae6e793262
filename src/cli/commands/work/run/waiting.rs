//! Waits for a task, says why it waits, and prints its output meanwhile.

use std::pin::pin;
use std::time::{Duration, Instant};

use grey_api::{Client, TaskStatus, calls};
use grey_client::connection::retry::await_cluster;
use grey_client::connection::stop_signals::{StopSignals, is_stopping};
use grey_client::error::Error;
use grey_client::{Reporter, harmless};

use crate::cli::output::Output;
use crate::cli::output::live_output::LiveOutput;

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

/// The effect of the first Ctrl-C or SIGTERM.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnSignal {
    Cancel,
    Detach,
}

/// Waits for a task. The result is `None` if a signal has ended the wait, as the one after a cancel does.
pub async fn wait(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    on_signal: OnSignal,
    output: &Output,
) -> Result<Option<TaskStatus>, Error> {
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
                if cancelling || on_signal == OnSignal::Detach {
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
            "{least}{ahead} task(s) of its tenant are ahead of it; one with a higher --priority starts earlier"
        ));
    }
}

/// Prints the task's output until its end. A cancelled task has no result, but what it writes while it stops, for at most
/// `grace` and a moment, still belongs to its output. The result is `None` if a signal ended the wait.
pub async fn follow_until_end(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    on_signal: OnSignal,
    live: &mut LiveOutput<'_>,
    grace: Duration,
    output: &Output,
) -> Result<Option<TaskStatus>, Error> {
    let mut following = pin!(live.follow());
    let (mut is_following, mut has_reader) = (true, true);
    let status = {
        let mut waiting = pin!(wait(client, task, stops, on_signal, output));
        loop {
            tokio::select! {
                status = &mut waiting => break status?,
                () = output.until_closed(), if has_reader => {
                    has_reader = false;
                    let effect = if on_signal == OnSignal::Cancel { "cancels" } else { "detaches from" };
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
