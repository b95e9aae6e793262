//! A cluster of one process: server and worker on one data directory, reached over a unix socket in it.

mod abandoned;
mod loopback;
mod own_server;
mod rollback_copy;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_agent::Executor;
use grey_blob::BlobStore;
use grey_core::{NEWEST_FEATURE_LEVEL, Worker, validate};
use grey_disk::{DirectoryDisk, DirectoryLock, Disk};
use grey_http::metrics_listener::MetricsListener;
use grey_machine::addresses::AddressRange;
use grey_node::attempts::messages::LoopbackRequests;
use grey_node::clock::wall_ms;
use grey_node::config::{
    CHECKPOINT_BYTES, Intake, MountConfig, Retention, TracesConfig, WebhookHosts, host_name,
};
use grey_node::credentials::Identity;
use grey_node::error::NodeError;
use grey_node::format::{check_format, check_local_directory};
use grey_node::traces::SpanSource;
use grey_replica::ServerOptions;
use grey_server::intake::admission_options;
use grey_server::messages::{Message, ProposalOutcome};
use grey_server::node::{LocalParts, Node, NodeKind, NodeOptions};
use grey_server::raise_obstacle::Obstacle;
use grey_server::raise_obstacle::is_served;
use grey_server::threads::refusal_recorder::record_last_refusals;
use grey_server::threads::{
    ServerThreads, ServerThreadsOptions, ask, end, own_version, raise, start_server_threads,
};
use grey_worker::devices::gpus::{Offer, offer};
use grey_worker::{ApiAccess, ApiRoute, Executors, WorkerKind, WorkerOptions, process_options, start_worker};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Notify, mpsc};

use self::own_server::OwnServer;
use crate::startup::{bootstrap, runtime, start_node, wait_for_end};

/// The number of the only server.
pub(crate) const SERVER: u64 = 1;
/// The socket's name in the data directory.
pub const SOCKET_FILE: &str = "grey.sock";
/// The longest path of a unix socket that the system takes, in bytes.
const MAX_SOCKET_PATH_BYTES: usize = 107;
/// How long open requests may take to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// How long the start waits for the worker. If it cannot register, users must still be able to read their jobs.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Options of a local cluster.
#[derive(Debug, Clone)]
pub struct LocalOptions {
    pub data_dir: PathBuf,
    /// The binary that is re-executed as a task's launcher.
    pub launcher: PathBuf,
    /// A loopback address to listen on beside the socket; a token is then needed there.
    pub listen: Option<SocketAddr>,
    /// A loopback address that serves metrics; unset, no metrics are served.
    pub metrics_listen: Option<SocketAddr>,
    /// The export of traces; unset, it is off.
    pub traces: Option<TracesConfig>,
    /// The time without requests and work after which the cluster ends.
    pub idle_exit: Option<Duration>,
    /// Whether the tasks of tokens are separated.
    pub submitters: grey_exec::Submitters,
    /// Labels of its worker, by which tasks choose it.
    pub labels: BTreeMap<String, String>,
    /// Devices of its worker: how many of each kind tasks may have.
    pub devices: BTreeMap<String, u32>,
    /// Whether its worker also offers the GPUs that it finds.
    pub finds_cards: bool,
    /// Whether it accepts tasks that its worker does not suit. They wait for a start with other offers.
    pub queues_unplaceable: bool,
    /// Directories of this machine that tasks may name.
    pub mounts: Vec<MountConfig>,
    /// Private addresses that its tasks may reach.
    pub network_allow: Vec<AddressRange>,
    /// Directories with files about devices; empty for the usual ones.
    pub cdi_dirs: Vec<PathBuf>,
    /// How long ended jobs stay.
    pub retention: Retention,
    /// The times of `retention` that the user has given. An existing cluster keeps its other ones.
    pub given_retention: Vec<grey_core::Retained>,
    /// Limits for submissions.
    pub intake: Intake,
    /// The hosts to which webhooks may go.
    pub webhooks: WebhookHosts,
}

/// The addresses and properties of a node that is ready for requests.
#[derive(Debug, Clone)]
pub struct Ready {
    pub socket: PathBuf,
    /// The loopback address, if one was configured.
    pub address: Option<SocketAddr>,
    /// The token for the loopback address.
    pub token: Option<String>,
    /// The address that serves metrics, if one was configured.
    pub metrics: Option<SocketAddr>,
    pub cluster: String,
    /// The sandbox level that is enforced for tasks.
    pub sandbox: String,
}

/// Runs a local cluster until it is stopped, has been idle for long enough, or fails.
pub fn run_local(options: &LocalOptions, on_ready: Box<dyn FnOnce(&Ready) + '_>) -> Result<(), NodeError> {
    let plain = [options.listen, options.metrics_listen];
    if let Some(address) = plain.into_iter().flatten().find(|address| !address.ip().is_loopback()) {
        return Err(NodeError::NotLoopback { address: address.to_string() });
    }
    // An existing cluster has times of its own, which are known only later.
    if !options.data_dir.join(grey_store::LOG_FILE).exists() {
        options.retention.check()?;
    }
    let offered = offer(&options.labels, &options.devices, options.finds_cards)?;
    validate::worker(&grey_node::config::all_labels(&options.mounts, &offered.labels), &offered.devices)
        .map_err(|rejection| NodeError::Worker { reason: rejection.to_string() })?;
    check_local_directory(&options.data_dir)?;
    let lock = DirectoryLock::take(&options.data_dir)?;
    lock.check_sockets()?;
    check_format(&options.data_dir)?;
    let admission = admission_options(options.intake);
    grey_node::clock::stay_on_machine(&host_name());
    let identity = Identity::open(&options.data_dir, wall_ms())?;
    let disk: Arc<dyn Disk> = Arc::new(
        DirectoryDisk::open(&options.data_dir).map_err(NodeError::io("open", options.data_dir.display()))?,
    );
    let runtime = runtime()?;
    // The only worker runs in this process and there is no other server, so the server watches no workers and has no
    // links.
    let engine_options = || ServerThreadsOptions {
        server: SERVER,
        cluster: identity.cluster(),
        checkpoint_bytes: CHECKPOINT_BYTES,
        version: own_version(None),
        behaviour: ServerOptions { admission: admission.clone(), ..ServerOptions::default() },
        worker_key: Some(identity.worker_key),
        peers: None,
        blobs_to_fetch: None,
        snapshots: None,
        commits_entire_log: false,
    };
    let start = || start_server_threads(disk.clone(), &options.data_dir, engine_options());
    let mut threads = start()?;
    let mut copied = Ok(());
    if let Some(in_force) = runtime.block_on(level_before_raise(&threads)) {
        // The level is known only once the log is applied, and the files are consistent only while they are closed.
        end(threads)?;
        copied = copy_before_raise(&options.data_dir, in_force);
        threads = start()?;
    }
    let served = runtime.block_on(serve(options, offered, identity, disk, &mut threads, copied, on_ready));
    let ended = end(threads);
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    // The error of a thread says why it has ended.
    if matches!(served, Err(NodeError::ThreadEnded(_))) { ended.and(served) } else { served.and(ended) }
}

/// The feature level of the cluster, if it exists and this version would raise it.
async fn level_before_raise(threads: &ServerThreads) -> Option<u16> {
    // A thread that has ended drops its channels, and returns its error when it is joined.
    threads.role.clone().wait_for(|role| role.leads).await.ok()?;
    let level = ask(threads, grey_core::State::feature_level).await.ok()?;
    (1..NEWEST_FEATURE_LEVEL).contains(&level).then_some(level)
}

/// Copies the data. The feature level may rise only if that succeeds.
fn copy_before_raise(data_dir: &Path, in_force: u16) -> Result<(), Obstacle> {
    match rollback_copy::keep_rollback_copy(data_dir, in_force) {
        Ok(copy) => {
            tracing::warn!(
                "the cluster rises from feature level {in_force} to {NEWEST_FEATURE_LEVEL}; {} is a copy of the data \
                 that the earlier version can open; remove it when you will not go back",
                copy.display()
            );
            Ok(())
        }
        Err(error) => {
            tracing::warn!(
                "the cluster stays at feature level {in_force}, because its data cannot be copied within {}: \
                 {error}; the next start tries again",
                data_dir.display()
            );
            Err(Obstacle::Copy(error.to_string()))
        }
    }
}

async fn serve(
    options: &LocalOptions,
    offer: Offer,
    identity: Identity,
    disk: Arc<dyn Disk>,
    threads: &mut ServerThreads,
    copied: Result<(), Obstacle>,
    on_ready: Box<dyn FnOnce(&Ready) + '_>,
) -> Result<(), NodeError> {
    let (socket, listener) = bind_socket(&options.data_dir)?;
    let on_loopback = match options.listen {
        Some(address) => {
            Some(TcpListener::bind(address).await.map_err(NodeError::listening(address, "--listen"))?)
        }
        None => None,
    };
    let address = on_loopback.as_ref().and_then(|listener| listener.local_addr().ok());
    let token = match on_loopback {
        Some(_) => Some(loopback::token(&options.data_dir)?),
        None => None,
    };
    tokio::select! {
        found = lead(threads, &identity, copied.is_ok()) => found?,
        // The thread returns its error when it is joined.
        () = threads.ended.notified() => return Ok(()),
    };
    let cluster = identity.cluster().to_string();
    let (ask_for_loopback, requests) = mpsc::channel(1);
    let Started { node, metrics, sandbox } =
        start(options, offer, identity, disk, threads, ask_for_loopback).await?;
    if !is_served(&node.live.membership()) {
        node.monitoring.raise_obstacle.set(copied.err());
    }
    let stopping = Arc::new(Notify::new());
    let mut servers = tokio::task::JoinSet::new();
    let wait = stopping.clone();
    servers.spawn(
        axum::serve(listener, grey_http::for_socket(node.clone()))
            .with_graceful_shutdown(async move { wait.notified().await })
            .into_future(),
    );
    if let (Some(listener), Some(token)) = (on_loopback, token.clone()) {
        let wait = stopping.clone();
        servers.spawn(
            axum::serve(loopback::without_delay(listener), grey_http::for_loopback(node.clone(), token))
                .with_graceful_shutdown(async move { wait.notified().await })
                .into_future(),
        );
    }
    servers.spawn(loopback::open_on_request(
        requests,
        address.zip(token.clone()),
        (node.clone(), options.data_dir.clone()),
        stopping.clone(),
    ));
    let metrics_at = metrics.as_ref().map(|listener| listener.address);
    on_ready(&Ready { socket: socket.clone(), address, metrics: metrics_at, token, cluster, sandbox });
    wait_for_end(&node, &threads.ended, options.idle_exit).await?;
    record_last_refusals(&node.monitoring.refusals, &node.live.control).await;
    stopping.notify_waiters();
    // Streams that never end by themselves are cut after the grace period.
    drop(tokio::time::timeout(SHUTDOWN_GRACE, async { while servers.join_next().await.is_some() {} }).await);
    drop(std::fs::remove_file(&socket));
    if let Some(traces) = &node.monitoring.traces {
        traces.flush().await;
    }
    Ok(())
}

/// A server with its worker.
struct Started {
    node: Arc<Node>,
    metrics: Option<MetricsListener>,
    /// The sandbox level that is enforced for tasks.
    sandbox: String,
}

/// Starts the node and its worker.
async fn start(
    options: &LocalOptions,
    offer: Offer,
    identity: Identity,
    disk: Arc<dyn Disk>,
    threads: &mut ServerThreads,
    loopback: LoopbackRequests,
) -> Result<Started, NodeError> {
    let (data_dir, signer, key) = (options.data_dir.as_path(), identity.signer, identity.report_key());
    let last_incarnation = move |state: &grey_core::State| {
        let mut workers = state.workers().values();
        workers.find(|worker| worker.node == signer.node).map_or(0, |worker| worker.incarnation)
    };
    let incarnation = ask(threads, last_incarnation).await?.saturating_add(1);
    let stored = ask(threads, |state| state.retention().cloned()).await?;
    let mut times = stored.unwrap_or_default();
    times
        .times_ms
        .extend(options.given_retention.iter().map(|kind| (*kind, options.retention.time_ms(*kind))));
    let retention = Retention::of(&times);
    retention.check()?;
    let mut processes = process_options(data_dir, options.launcher.clone())?;
    processes.separation.submitters = options.submitters;
    crate::startup::keep_from_tasks(data_dir);
    processes.network.allow.clone_from(&options.network_allow);
    let executors = Executors::start(processes, threads.worker.0.clone())?;
    let sandbox = executors.process.capabilities().sandbox.name().to_owned();
    grey_worker::date::date_attempts_under(&identity.worker_certificate);
    let api_access = ApiAccess { key: identity.report_key(), route: ApiRoute::Loopback(loopback.clone()) };
    let node_options = NodeOptions {
        server: SERVER,
        data_dir,
        signing: identity.into_signing(),
        blobs: BlobStore::open(&data_dir.join("blobs"))?,
        retention,
        intake: options.intake,
        webhooks: &options.webhooks,
        metrics_listen: options.metrics_listen,
        traces: options.traces.as_ref(),
        span_source: SpanSource { cluster: signer.cluster, node: signer.node, name: None, role: "local" },
        kind: NodeKind::Local(LocalParts {
            executor: Arc::new(grey_worker::SharedExecutor(executors.process.clone())),
            loopback,
            queues_unplaceable: options.queues_unplaceable,
        }),
    };
    let (node, metrics) = start_node(threads, node_options, options.given_retention.clone()).await?;
    abandoned::cancel(&node, &options.data_dir).await;
    let worker_options = WorkerOptions {
        data_dir,
        name: host_name(),
        signer,
        key,
        api_access,
        incarnation,
        offer,
        mounts: &options.mounts,
        cdi_dirs: &options.cdi_dirs,
        trees_bytes: None,
        disk,
        blobs: node.stored.blobs.clone(),
        items: node.stored.items.clone(),
        traces: node.monitoring.traces.clone(),
        troubles: node.monitoring.troubles.clone(),
        ended: threads.ended.clone(),
        kind: WorkerKind::Local(Arc::new(OwnServer::new(&node, signer.node))),
    };
    let messages = threads.worker.1.take().ok_or(NodeError::ThreadEnded("worker"))?;
    threads.handles.worker = Some(start_worker(worker_options, executors, messages)?);
    // The worker cannot register at a level that is only replayed.
    if !is_served(&node.live.membership()) {
        return Ok(Started { node, metrics, sandbox });
    }
    // Until the worker registers, answers would show no worker, or the labels and devices of the previous start.
    match tokio::time::timeout(REGISTRATION_TIMEOUT, registered_worker(threads, incarnation)).await {
        Ok(worker) => {
            let worker = worker?;
            if let Some(copy) = &node.workers.local_worker {
                copy.get_or_init(|| Box::new(worker));
            }
        }
        Err(_) => tracing::warn!("the worker has not registered yet, so tasks have to wait"),
    }
    Ok(Started { node, metrics, sandbox })
}

/// Waits until the worker of this process has registered.
async fn registered_worker(threads: &ServerThreads, incarnation: u64) -> Result<Worker, NodeError> {
    let find = move |state: &grey_core::State| {
        state.workers().values().find(|worker| worker.incarnation >= incarnation).cloned()
    };
    while threads.handles.worker.as_ref().is_some_and(|thread| !thread.is_finished()) {
        if let Some(worker) = ask(threads, find).await? {
            return Ok(worker);
        }
        tokio::time::sleep(REGISTRATION_POLL_INTERVAL).await;
    }
    Err(NodeError::ThreadEnded("worker"))
}

/// Waits for leadership, founds the cluster if it is new, and raises it to the newest feature level if it `may_rise`.
async fn lead(threads: &ServerThreads, identity: &Identity, may_rise: bool) -> Result<(), NodeError> {
    let mut role = threads.role.clone();
    role.wait_for(|role| role.leads).await.map_err(|_| NodeError::ThreadEnded("control"))?;
    let founded = ask(threads, |state| state.meta().cluster.is_some()).await?;
    if !founded {
        found(threads, identity).await?;
    }
    if !may_rise {
        return Ok(());
    }
    let (in_force, understood) =
        ask(threads, |state| (state.feature_level(), state.understood_by_all())).await?;
    raise(&threads.control, in_force, understood).await
}

async fn found(threads: &ServerThreads, identity: &Identity) -> Result<(), NodeError> {
    let (reply, answer) = tokio::sync::oneshot::channel();
    drop(threads.control.send(Message::Propose(bootstrap(identity.cluster()), Instant::now(), reply)));
    match answer.await {
        Ok(ProposalOutcome::Applied(Ok(_), _)) => Ok(()),
        other => {
            tracing::error!(?other, "the cluster could not be founded");
            Err(NodeError::ThreadEnded("control"))
        }
    }
}

/// Binds the socket. If its path is too long for the system, it is bound through the open directory. The caller holds
/// the directory's lock, so the socket of an earlier process can be removed.
fn bind_socket(data_dir: &Path) -> Result<(PathBuf, UnixListener), NodeError> {
    let path = data_dir.join(SOCKET_FILE);
    let shown = path.display().to_string();
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(NodeError::io("remove", shown)(error));
        }
        _ => {}
    }
    let listener = if path.as_os_str().len() <= MAX_SOCKET_PATH_BYTES {
        UnixListener::bind(&path)
    } else {
        let directory = File::open(data_dir).map_err(NodeError::io("open", data_dir.display()))?;
        UnixListener::bind(
            Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(SOCKET_FILE),
        )
    };
    let listener = listener.map_err(NodeError::io("listen on", &shown))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))
        .map_err(NodeError::io("protect", shown))?;
    Ok((path, listener))
}
