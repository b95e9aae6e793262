//! Steps that a local cluster and a server of several share: founding entries, the collector, and the wait for the end.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use grey_blob::BlobStore;
use grey_core::{Bootstrap, Command, Resources, TaskDefaults, TenantRecord};
use grey_proof::Digest;
use grey_replica::Replica;
use tokio::sync::Notify;

use crate::blobs::Blobs;
use crate::clock::wall_ms;
use crate::config::Retention;
use crate::error::NodeError;
use crate::format::until_directory_is_gone;
use crate::node::Node;
use crate::retention::{Agreement, CollectorWiring, LiveReferences, RetentionState, collector_thread};
use crate::server::ServerThreads;

/// How often the disk and the idle time are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The runtime of a node, for its tasks that wait for the network and the disk.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, NodeError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(NodeError::io("start", "the runtime"))
}

/// The defaults of a local tenant.
fn defaults() -> TaskDefaults {
    TaskDefaults {
        resources: Resources { cpu_millicores: 1_000, memory_bytes: 64 * 1024 * 1024, disk_bytes: 0 },
        timeout_ms: 24 * 3_600 * 1_000,
        output_limit_bytes: 64 * 1024 * 1024,
        priority: 100,
    }
}

/// The first entry of a cluster, with its first tenants.
pub(crate) fn bootstrap(cluster: Digest) -> Command {
    let tenant = |name: &str| TenantRecord { name: name.to_owned(), defaults: defaults() };
    let tenants = vec![tenant("system"), tenant("default")];
    Command::Bootstrap(Bootstrap { cluster, wall_ms: wall_ms(), tenants })
}

/// Starts the thread that removes expired data.
pub(crate) fn start_collector(
    threads: &mut ServerThreads,
    blobs: &Arc<BlobStore>,
    retention: &Arc<RetentionState>,
    configured: Retention,
    among_others: Option<Arc<Blobs>>,
) -> Result<(), NodeError> {
    let is_among_others = among_others.is_some();
    let agreement = Agreement {
        control: threads.control.clone(),
        role: threads.role.clone(),
        applied: threads.retention.clone(),
        configured,
        applies_configuration: !is_among_others,
        has_told: false,
    };
    let wiring = CollectorWiring {
        history: threads.history.clone(),
        blobs: blobs.clone(),
        retention: retention.clone(),
        references: LiveReferences {
            control: threads.control.clone(),
            kept: threads.kept.clone(),
            runtime: tokio::runtime::Handle::current(),
            is_among_others,
        },
        among_others,
        membership: threads.membership.clone(),
        worker: (!is_among_others).then(|| threads.worker.0.clone()),
        side: threads.side.clone(),
        gap: threads.gap.subscribe(),
        audit: threads.audit.clone(),
        agreement,
    };
    let (running, ended) = channel();
    threads.handles.collector = Some((collector_thread(wiring, ended)?, running));
    Ok(())
}

/// Returns when the node must end: after a client's request, a signal, the idle time, or a failure.
pub(crate) async fn wait_for_end(
    node: &Node,
    ended: &Notify,
    idle_exit: Option<Duration>,
) -> Result<(), NodeError> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminated = signal(SignalKind::terminate()).map_err(NodeError::io("watch", "SIGTERM"))?;
    let mut interrupted = signal(SignalKind::interrupt()).map_err(NodeError::io("watch", "SIGINT"))?;
    let mut look = tokio::time::interval(CHECK_INTERVAL);
    let mut gone = core::pin::pin!(until_directory_is_gone(&node.data_dir));
    loop {
        tokio::select! {
            error = &mut gone => return Err(error),
            () = node.shutdown.notified() => return Ok(()),
            () = ended.notified() => return Ok(()),
            _ = terminated.recv() => return Ok(()),
            _ = interrupted.recv() => return Ok(()),
            _ = look.tick() => {
                node.disk.look();
                if idle_exit.is_some_and(|longest| node.activity.idle() >= longest) {
                    // Live jobs, schedules and webhooks keep a node running, even without requests.
                    let is_idle = |replica: &Replica| {
                        let state = replica.state();
                        state.jobs().is_empty() && !state.has_active_schedules() && !state.has_pending_webhooks()
                    };
                    match node.control.read_linearizable(is_idle).await {
                        Ok(true) => return Ok(()),
                        _ => node.activity.touch(),
                    }
                }
            }
        }
    }
}
