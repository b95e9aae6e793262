//! Starts a node with all of its loops, whether it is a local cluster or one server of several, and waits for its end.

mod private_paths;
pub(crate) mod signals;

pub use private_paths::keep_from_tasks;
pub(crate) use private_paths::keep_server_from_tasks;

use std::sync::mpsc::channel;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grey_core::{Bootstrap, Command, Resources, Retained, TaskDefaults, TenantRecord};
use grey_http::metrics_listener;
use grey_http::metrics_listener::MetricsListener;
use grey_node::clock::wall_ms;
use grey_node::config::Retention;
use grey_node::error::NodeError;
use grey_node::format::until_directory_is_gone;
use grey_node::membership::MembershipView;
use grey_node::spawn::spawn_task;
use grey_proof::Digest;
use grey_replica::Replica;
use grey_server::leader::abandoned::cancel_abandoned;
use grey_server::leader::billing::keep_books;
use grey_server::leader::date::confirm_time;
use grey_server::leader::gates::open_gates;
use grey_server::leader::handover::watch_health;
use grey_server::leader::over_time::record_over_time;
use grey_server::leader::retention_plan::apply_retention_plans;
use grey_server::leader::schedules::run_schedules;
use grey_server::leader::uploads::expire_uploads;
use grey_server::leader::verification::start_requested;
use grey_server::leader::webhooks::deliver_webhooks;
use grey_server::node::{Node, NodeOptions, StoredWork};
use grey_server::raise_obstacle::is_served;
use grey_server::retention::{Agreement, CollectorWiring, LiveReferences, collector_thread};
use grey_server::threads::ServerThreads;
use grey_server::threads::refusal_recorder::record_refusals;
use tokio::sync::{Notify, watch};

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

/// Starts a node on the threads of its server. Metrics are served until their listener is dropped.
pub(crate) async fn start_node(
    threads: &mut ServerThreads,
    options: NodeOptions<'_>,
    given_retention: Vec<Retained>,
) -> Result<(Arc<Node>, Option<MetricsListener>), NodeError> {
    let (retention, metrics_listen) = (options.retention, options.metrics_listen);
    let node = Arc::new(Node::new(threads, options)?);
    let source = metrics_listener::Source {
        meters: node.monitoring.meters.clone(),
        data_dir: node.data_dir.clone(),
        identity: node.monitoring.health.identity.clone(),
        server: Some(node.clone()),
        worker: node.live.is_local.then(|| threads.worker.0.clone()),
    };
    let metrics = metrics_listener::listen_if_configured(metrics_listen, source).await?;
    start_collector(threads, &node.stored, retention, given_retention)?;
    // This one only observes, and the status needs it during the wait for the raise, too.
    if !node.live.is_local {
        spawn_task("health", watch_health(Arc::downgrade(&node)));
    }
    spawn_task("start-loops", start_loops_once_served(Arc::downgrade(&node), node.live.membership.clone()));
    Ok((node, metrics))
}

/// No loop runs at a feature level that is only replayed.
async fn start_loops_once_served(node: Weak<Node>, mut membership: watch::Receiver<Arc<MembershipView>>) {
    let has_risen = membership.wait_for(|membership| is_served(membership)).await.is_ok();
    if has_risen && let Some(node) = node.upgrade() {
        start_loops(&node);
    }
}

/// The loops hold the node weakly, and end with it.
fn start_loops(node: &Arc<Node>) {
    let weak = || Arc::downgrade(node);
    let control = &node.live.control;
    let cluster = node.keys.signing.cluster;
    spawn_task("audit", record_refusals(Arc::downgrade(&node.monitoring.refusals), control.clone()));
    spawn_task("secrets", node.keys.keyring.clone().follow(control.clone(), cluster, node.live.role.clone()));
    spawn_task("date", confirm_time(weak()));
    spawn_task("gates", open_gates(weak()));
    spawn_task("schedules", run_schedules(weak()));
    spawn_task("webhooks", deliver_webhooks(weak()));
    spawn_task("retention", apply_retention_plans(weak()));
    spawn_task("billing", keep_books(weak()));
    spawn_task("uploads", expire_uploads(weak()));
    spawn_task("abandoned", cancel_abandoned(weak()));
    spawn_task("over-time", record_over_time(weak()));
    // This needs another worker.
    if !node.live.is_local {
        spawn_task("verify", start_requested(weak()));
    }
}

/// Starts the thread that removes expired data.
fn start_collector(
    threads: &mut ServerThreads,
    stored: &StoredWork,
    configured: Retention,
    given: Vec<Retained>,
) -> Result<(), NodeError> {
    let is_among_others = !stored.live.is_local;
    let agreement = Agreement {
        control: threads.control.clone(),
        role: threads.role.clone(),
        applied: threads.retention.clone(),
        configured,
        given,
        has_told: !is_among_others,
    };
    let wiring = CollectorWiring {
        history: threads.history.clone(),
        blobs: stored.blobs.clone(),
        claims: stored.claims.clone(),
        retention: stored.retention.clone(),
        references: LiveReferences {
            control: threads.control.clone(),
            kept: threads.kept.clone(),
            runtime: tokio::runtime::Handle::current(),
            is_among_others,
        },
        server: stored.live.server,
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
    let (mut terminated, mut interrupted) = signals::take_over()?;
    let mut interval = Duration::ZERO;
    let mut gone = core::pin::pin!(until_directory_is_gone(&node.data_dir));
    loop {
        tokio::select! {
            error = &mut gone => return Err(error),
            () = node.shutdown.notified() => return Ok(()),
            () = ended.notified() => return Ok(()),
            _ = terminated.recv() => return Ok(()),
            _ = interrupted.recv() => return Ok(()),
            () = grey_node::rest::pause(core::mem::replace(&mut interval, CHECK_INTERVAL)) => {
                node.stored.disk.look();
                if idle_exit.is_some_and(|longest| node.monitoring.activity.idle() >= longest) {
                    // Live jobs, schedules and webhooks keep a node running, even without requests.
                    let is_idle = |replica: &Replica| {
                        let state = replica.state();
                        state.jobs().is_empty() && !state.has_active_schedules() && !state.has_pending_webhooks()
                    };
                    match node.live.control.read_linearizable(is_idle).await {
                        Ok(true) => return Ok(()),
                        _ => node.monitoring.activity.touch(),
                    }
                }
            }
        }
    }
}
