//! Waits for a task, says why it waits, and cancels it after a signal.

use std::time::{Duration, Instant};

use grey_api::{Client, TaskStatus, calls};

use super::SILENT_MS;
use crate::connection::retry::await_cluster;
use crate::connection::stop_signals::StopSignals;
use crate::error::{Error, INTERRUPTED};
use crate::{NoticeKind, Reporter, harmless};

/// How long one request waits for the task to end, in milliseconds.
const REQUEST_WAIT_MS: u64 = 30_000;
/// How often the reason for a wait is fetched, in milliseconds.
const REASON_INTERVAL_MS: u64 = 5_000;
/// How often the time of a task without output is shown, in milliseconds.
const PROGRESS_MS: u64 = 1_000;
/// How long a cancel may still take after a second signal. Both signals can come at once.
const LAST_CANCEL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an interrupted task is asked whether it has exited.
const STOPPING_INTERVAL: Duration = Duration::from_millis(100);

/// The effect of the first Ctrl-C or SIGTERM.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnSignal {
    /// Ctrl-C sends the program `SIGINT`, and the next signal cancels it as usual.
    Interrupt,
    Cancel,
    Detach,
}

/// Waits for a task. The result is `None` if a signal has ended the wait, as the one after a cancel does.
pub async fn wait(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    on_signal: OnSignal,
    reporter: &dyn Reporter,
) -> Result<Option<TaskStatus>, Error> {
    let mut tries = 0;
    let begun = Instant::now();
    let mut cancelling = false;
    let mut is_interrupted = false;
    let mut wait_ms = SILENT_MS;
    let mut said = None;
    loop {
        tokio::select! {
            status = client.call(calls::get_task(task).wait_ms(wait_ms)) => match status {
                Ok(status) if status.stopping && is_interrupted && !cancelling => tokio::time::sleep(STOPPING_INTERVAL).await,
                Ok(status) if status.ended() => return Ok(Some(status)),
                Ok(status) => {
                    let is_silent = reporter.shows_progress() && !reporter.has_output();
                    tries = 0;
                    wait_ms = match status.reason {
                        _ if is_silent => PROGRESS_MS,
                        Some(_) => REASON_INTERVAL_MS,
                        None => REQUEST_WAIT_MS,
                    };
                    if is_silent && status.state == "running" {
                        reporter.progress(&format!("{task} runs, {} s", begun.elapsed().as_secs()));
                    }
                    let reason = status.reason.filter(|_| !cancelling);
                    if reason.is_some() && reason != said {
                        let why = harmless(reason.as_deref().unwrap_or_default());
                        let waits = if status.disconnected.is_some() || status.state == "running" { "" } else { " waits" };
                        reporter.notify(NoticeKind::Delay, &format!("{task}{waits}: {why}"));
                        if said.is_none() && status.state != "running" {
                            note_queue(client, task, reporter).await;
                        }
                        said = reason;
                    }
                }
                Err(error) => await_cluster(client, &mut tries, error, reporter).await?,
            },
            () = stops.recv() => {
                if cancelling || on_signal == OnSignal::Detach {
                    return Ok(None);
                }
                if on_signal == OnSignal::Interrupt && !is_interrupted && stops.exit_status == INTERRUPTED {
                    is_interrupted = true;
                    if interrupt(client, task, stops, reporter).await {
                        continue;
                    }
                }
                cancelling = true;
                reporter.note(&format!("cancelling {task}; Ctrl-C again detaches from it"));
                let mut request = client.call(calls::cancel_task(task));
                tokio::select! {
                    answer = &mut request => answer.map(drop)?,
                    () = stops.recv() => {
                        if !matches!(tokio::time::timeout(LAST_CANCEL_TIMEOUT, request).await, Ok(Ok(_))) {
                            reporter.note(&format!("the cluster has not confirmed it; `grey task cancel {task}` tries again"));
                        }
                        return Ok(None);
                    }
                }
            }
        }
    }
}

/// Returns whether the cluster has taken the interrupt before the next signal.
async fn interrupt(client: &Client, task: &str, stops: &mut StopSignals, reporter: &dyn Reporter) -> bool {
    reporter.note(&format!("interrupting {task}; Ctrl-C again stops it"));
    tokio::select! {
        answer = client.call(calls::interrupt_task(task)) => answer
            .inspect_err(|error| {
                let text = format!("the program gets SIGTERM, because the cluster has not taken the interrupt: {error}");
                reporter.notify(NoticeKind::TaskDisturbed, &harmless(&text));
            })
            .is_ok(),
        () = stops.recv() => false,
    }
}

/// Notes the tasks of the same tenant that start before a waiting task.
async fn note_queue(client: &Client, task: &str, reporter: &dyn Reporter) {
    // The wait goes on without this fact.
    let Ok(found) = client.call(calls::explain_task(task)).await else { return };
    if let Some(ahead) = found.ahead.filter(|ahead| *ahead > 0) {
        let least = if found.ahead_is_lower_bound { "at least " } else { "" };
        reporter.note(&format!(
            "{least}{ahead} task(s) of its tenant are ahead of it; one with a higher --priority starts earlier"
        ));
    }
}
