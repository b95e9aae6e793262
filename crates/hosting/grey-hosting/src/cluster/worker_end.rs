//! The orderly end of a worker: after a signal, after its idle time, or at its deadline.

use std::future::pending;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::time::Duration;

use grey_core::limits;
use grey_disk::JOURNAL_FILE;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::config::WorkerConfig;
use grey_node::credentials::{NODE_FILE, NODE_KEY_FILE};
use grey_node::error::NodeError;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

/// How long a drained worker waits for its removal. Without an answer it expires later.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a worker takes after a second signal to report the checkpoints that it drops.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The membership of a worker after its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Membership {
    Kept,
    Ended,
}

/// Waits for the end of the worker's thread, or for a reason to end. Then the worker returns the tasks that have not
/// started. Running ones stay for the next process, unless the worker is ephemeral or has `drain_on_term`. A second
/// signal ends it at once.
pub(super) async fn until_end(
    ended: &Notify,
    worker: &Sender<WorkerMessage>,
    config: &WorkerConfig,
    deadline: Option<Instant>,
) -> Result<Membership, NodeError> {
    let (mut terminated, mut interrupted) = crate::startup::signals::take_over()?;
    let idle = async {
        match config.idle_exit {
            Some(time) if ask(worker, |waiter| WorkerMessage::WhenIdle(time, waiter)).await => {}
            _ => pending().await,
        }
    };
    let mut continued = signal(SignalKind::from_raw(Signal::CONT.as_raw()))
        .map_err(NodeError::io("watch", "the signal SIGCONT"))?;
    let forewarn = async {
        while continued.recv().await.is_some() {
            drop(worker.send(WorkerMessage::Continued));
        }
        pending().await
    };
    let at_once = config.is_ephemeral.then_some(Duration::ZERO);
    let (reason, drain_for) = tokio::select! {
        () = ended.notified() => return Ok(Membership::Kept),
        never = forewarn => never,
        _ = terminated.recv() => {
            let drain_for = config.drain_on_term.or(at_once);
            drop(worker.send(WorkerMessage::Terminated { is_final: drain_for == Some(Duration::ZERO) }));
            ("SIGTERM", drain_for)
        }
        _ = interrupted.recv() => ("SIGINT", at_once),
        // A task may have started in this moment.
        () = idle => ("the idle time", Some(Duration::from_millis(limits::TIMEOUT_MS))),
        () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => ("the deadline", at_once),
    };
    let leave = async {
        let Some(time) = drain_for else {
            ask(worker, WorkerMessage::Leave).await;
            return Membership::Kept;
        };
        let time =
            deadline.map_or(time, |deadline| time.min(deadline.saturating_duration_since(Instant::now())));
        tracing::info!(
            reason,
            drain_for_s = time.as_secs(),
            "draining before exiting; a second signal stops the worker at once"
        );
        let is_drained = ask(worker, |drained| WorkerMessage::Drain {
            time,
            upload_timeout: config.upload_timeout,
            drained,
        })
        .await;
        if is_drained
            && config.is_ephemeral
            && timeout(DEREGISTER_TIMEOUT, ask(worker, WorkerMessage::Deregister)).await == Ok(true)
        {
            return Membership::Ended;
        }
        Membership::Kept
    };
    tokio::select! {
        membership = leave => return Ok(membership),
        () = ended.notified() => return Ok(Membership::Kept),
        _ = terminated.recv() => {}
        _ = interrupted.recv() => {}
    }
    let _ = timeout(ABORT_TIMEOUT, ask(worker, WorkerMessage::AbortDrain)).await;
    Ok(Membership::Kept)
}

/// Sends a request to the worker's thread, and returns whether that has answered.
async fn ask(
    worker: &Sender<WorkerMessage>,
    request: impl FnOnce(oneshot::Sender<()>) -> WorkerMessage,
) -> bool {
    let (answer, answered) = oneshot::channel();
    worker.send(request(answer)).is_ok() && answered.await.is_ok()
}

/// Deletes the identity of a worker that has left its cluster, so that the next start joins with its token.
pub(super) fn forget_identity(directory: &Path) -> Result<(), NodeError> {
    for path in [JOURNAL_FILE, NODE_FILE, NODE_KEY_FILE].map(|name| directory.join(name)) {
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(NodeError::io("remove", path.display())(error));
            }
            _ => {}
        }
    }
    tracing::info!("the worker has left the cluster; its next start joins as a new one");
    Ok(())
}
