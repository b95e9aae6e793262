//! The signals that stop a node.

use std::sync::atomic::{AtomicBool, Ordering};

use grey_node::error::NodeError;
use tokio::signal::unix::{Signal, SignalKind, signal};

static IS_TAKEN_OVER: AtomicBool = AtomicBool::new(false);

fn watch() -> Result<(Signal, Signal), NodeError> {
    Ok((
        signal(SignalKind::terminate()).map_err(NodeError::io("watch", "SIGTERM"))?,
        signal(SignalKind::interrupt()).map_err(NodeError::io("watch", "SIGINT"))?,
    ))
}

/// `SIGTERM` and `SIGINT`, for a node that has started and shuts down in order.
pub(crate) fn take_over() -> Result<(Signal, Signal), NodeError> {
    watch().inspect(|_| IS_TAKEN_OVER.store(true, Ordering::SeqCst))
}

/// Lets these signals stop a node that is still starting. Linux drops them for the first process of a container unless
/// it has a handler, so a deleted pod would go on to join the cluster.
pub(crate) fn exit_until_started() -> Result<(), NodeError> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(NodeError::io("watch", "signals"))?;
    let (mut terminated, mut interrupted) = runtime.block_on(async { watch() })?;
    let exit = async move {
        let kind = tokio::select! {
            _ = terminated.recv() => SignalKind::terminate(),
            _ = interrupted.recv() => SignalKind::interrupt(),
        };
        if !IS_TAKEN_OVER.load(Ordering::SeqCst) {
            std::process::exit(kind.as_raw_value().saturating_add(128));
        }
    };
    let spawned =
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || runtime.block_on(exit));
    spawned.map(drop).map_err(NodeError::io("watch", "signals"))
}
