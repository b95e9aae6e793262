//! A server of a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_blob::BlobStore;
use grey_core::{
    Command, EnrolFounder, NodeRole, NodeStanding, NodeVersion, OLDEST_FEATURE_LEVEL, SetNodeVersion,
};
use grey_disk::{DirectoryDisk, Disk};
use grey_node::attestation::PlatformSources;
use grey_node::attestation::measurement::Measurement;
use grey_node::blobs::{Bucket, check_place, copy, until_another_has_a_bucket};
use grey_node::config::{Join, ServerConfig};
use grey_node::credentials::{
    ClientRoots, Issuing, NodeCredentials, Renewal, follow_certificate, node_secret, proof_key, tls_seed,
};
use grey_node::error::NodeError;
use grey_node::files::lock_after_predecessor;
use grey_node::format::check_node_directory;
use grey_node::found::Founding;
use grey_node::listening::bindable;
use grey_node::membership::{FOUNDER, MembershipView, RenewalCall, ServerPlace};
use grey_node::node_client::{Asker, ClusterLink, Dialler, Joining, RemovalCheck};
use grey_node::spawn::spawn_task;
use grey_node::traces::SpanSource;
use grey_proof::Digest;
use grey_replica::{ExpiryOptions, LinkOptions, MonitorOptions, ServerOptions};
use grey_server::backup::ClusterSnapshots;
use grey_server::catch_up::{Backfiller, catch_up, initial_sync};
use grey_server::gather::Gatherer;
use grey_server::intake::admission_options;
use grey_server::leader::raise::raise_to_served;
use grey_server::leader::transfer::hand_over;
use grey_server::messages::{Message, ProposalOutcome};
use grey_server::node::{Node, NodeKind, NodeOptions, ServerParts};
use grey_server::node_rpc::{
    Admission, Gate, MAX_STANDING_REQUESTS, OwnHello, Plane, Rights, WorkerAddresses, dial_servers,
};
use grey_server::proofs::Cosigner;
use grey_server::remote_logs::RemoteLogs;
use grey_server::threads::agreement::{must_not_have_diverged, until_diverged};
use grey_server::threads::clocks::compare_clocks;
use grey_server::threads::refusal_recorder::record_last_refusals;
use grey_server::threads::{
    Peers, ServerThreads, ServerThreadsOptions, SnapshotSource, end, own_version, raise, start_server_threads,
};
use grey_trust::{
    ClusterCertificate, JoinToken, Trust, client_config, client_plane_config, pem, server_config,
    tls_key_of_seed,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, unbounded_channel};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_rustls::rustls::server::ResolvesServerCert;

use super::content_move::{BucketAccess, open_bucket};
use super::health_log::{log_leadership, log_workers};
use super::listener::{Connections, ListenerTls, listen};
use super::own_address::keep_address;
use crate::startup::{bootstrap, runtime, start_node, wait_for_end};

/// Blobs that wait to be fetched from other servers. The collector fetches those that find no room.
const COPIES_WAITING: usize = 16_384;
/// How often a server requests a removal check while its own state does not list it as admitted.
const OWN_MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(5);
/// How long open requests may take to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// The facts that a server reports once it accepts requests.
#[derive(Debug, Clone)]
pub struct ServerReady {
    pub server: u64,
    pub listen: SocketAddr,
    /// The address that others dial.
    pub advertise: String,
    pub cluster: Digest,
}

/// Refuses an address on which another program listens.
pub(super) fn must_be_free(address: SocketAddr, flag: &'static str) -> Result<(), NodeError> {
    match std::net::TcpListener::bind(bindable(address)) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            Err(NodeError::AddressInUse { address: address.to_string(), flag })
        }
        // The listener itself reports other errors.
        _ => Ok(()),
    }
}

/// Joins the cluster, and stores the credentials.
fn enter(
    runtime: &tokio::runtime::Runtime,
    directory: &Path,
    joining: &Joining,
    servers: &[String],
    token: &str,
    timeout: Option<Duration>,
) -> Result<NodeCredentials, NodeError> {
    let token: JoinToken = token.parse()?;
    let trust = Trust::of_cluster(token.cluster());
    let dialler = Dialler::new(Arc::new(client_config(&trust, None)?));
    let entered = runtime.block_on(async {
        tokio::time::timeout(timeout.unwrap_or(Duration::MAX), joining.enter(&dialler, servers, &token)).await
    });
    let accept = entered.map_err(|_| NodeError::JoinTimeout { servers: servers.join(", ") })??;
    tracing::info!(cluster = %accept.cluster, server = ?accept.server, "joined the cluster");
    if joining.role == NodeRole::Server {
        initial_sync::note(directory)?;
    }
    NodeCredentials::accepted(directory, joining.role, &accept)
}

/// The credentials of a node. A node without credentials joins the cluster first, within the timeout.
pub(super) fn open_or_join(
    runtime: &tokio::runtime::Runtime,
    directory: &Path,
    joining: &Joining,
    join: Option<&Join>,
    timeout: Option<Duration>,
) -> Result<NodeCredentials, NodeError> {
    if let Some(credentials) = NodeCredentials::open(directory, joining.role)? {
        let token = join.and_then(|join| join.token.as_ref()?.read().ok()?.parse::<JoinToken>().ok());
        if let Some(other) =
            token.map(|token| token.cluster()).filter(|other| *other != credentials.cluster())
        {
            tracing::warn!(
                cluster = %credentials.cluster(),
                %other,
                "the join token belongs to another cluster, and this node stays in its own; \
                 to join the other one, start it with a new data directory"
            );
        }
        return Ok(credentials);
    }
    let missing = |hint| NodeError::NoCluster { directory: directory.display().to_string(), hint };
    let join = join.ok_or_else(|| {
        missing(
            "create a cluster with `grey cluster init`, or join one with --join and a token of \
             `grey cluster token`",
        )
    })?;
    let token = join.token.as_ref().ok_or_else(|| {
        missing("to join one, give a token of `grey cluster token` with --join-token-file or GREY_JOIN_TOKEN")
    })?;
    let token = token.read().map_err(|error| NodeError::Config(error.to_string()))?;
    let servers: Vec<String> = join.servers.iter().map(ToString::to_string).collect();
    enter(runtime, directory, joining, &servers, &token, timeout)
}

/// Runs a server until it is stopped or fails.
///
/// # Errors
/// When it cannot start, or fails.
pub fn run_server(
    config: &ServerConfig,
    access: Option<BucketAccess>,
    on_ready: Box<dyn FnOnce(&ServerReady) + '_>,
) -> Result<(), NodeError> {
    crate::startup::signals::exit_until_started()?;
    config.retention.check()?;
    grey_exec::raise_descriptors();
    let directory = config.data_dir.as_path();
    let _lock = lock_after_predecessor(directory)?;
    crate::startup::keep_server_from_tasks(config);
    check_node_directory(directory)?;
    must_not_have_diverged(directory)?;
    let admission = admission_options(config.intake);
    let runtime = runtime()?;
    let secret = node_secret(directory)?;
    let joining = Joining {
        role: NodeRole::Server,
        name: config.name.clone(),
        address: config.advertise.to_string(),
        is_spare: config.is_spare,
        key: proof_key(&secret, NodeRole::Server),
        tls_seed: tls_seed(&secret),
        measurement: Measurement::default(),
        platform: PlatformSources::new(&config.attestation),
    };
    // A server that joins before it can listen would count as lost.
    must_be_free(config.listen, "--listen")?;
    config.metrics_listen.map_or(Ok(()), |address| must_be_free(address, "--metrics-listen"))?;
    let credentials = open_or_join(&runtime, directory, &joining, config.join.as_ref(), None)?;
    let blob_store = BlobStore::open(&directory.join("blobs"))?;
    check_place(directory, &blob_store, config.content_store.as_ref())?;
    let bucket = open_bucket(config, access, credentials.cluster())?;
    let disk: Arc<dyn Disk> =
        Arc::new(DirectoryDisk::open(directory).map_err(NodeError::io("open", directory.display()))?);
    let (dial, asked) = unbounded_channel();
    let (blobs_to_fetch, copied) = tokio::sync::mpsc::channel(COPIES_WAITING);
    let (wanted, snapshots) = unbounded_channel();
    let own = credentials.number();
    let seed = grey_node::random::seed()?;
    let options = ServerThreadsOptions {
        server: own,
        cluster: credentials.cluster(),
        checkpoint_bytes: config.checkpoint_bytes,
        version: own_version(config.feature_level_limit),
        behaviour: ServerOptions {
            watch: Some(MonitorOptions { detector: config.detector.clone(), ..MonitorOptions::default() }),
            admission,
            links: Some(LinkOptions { seed, ..LinkOptions::default() }),
            replace_lost_after_ms: Some(config.replace_lost_after_ms),
            expiry: Some(ExpiryOptions {
                after_ms: config.expire_workers_after_ms,
                of_all_workers: config.expires_all_workers,
            }),
        },
        worker_key: None,
        peers: Some(Peers::new(own, dial, credentials.servers())),
        blobs_to_fetch: Some(blobs_to_fetch),
        snapshots: Some(wanted),
        commits_entire_log: false,
    };
    runtime.block_on(begin(&disk, &credentials))?;
    let mut threads = start_server_threads(disk.clone(), directory, options)?;
    let orders = Orders { dial: asked, copies: copied, snapshots, disk, blob_store, bucket };
    let connections = Connections::new();
    let served =
        runtime.block_on(serve(config, credentials, joining, orders, &connections, &mut threads, on_ready));
    let ended = end(threads);
    // Forwarded requests need no thread of this server, and their changes take effect at the leader.
    drop(runtime.block_on(async { tokio::time::timeout(SHUTDOWN_GRACE, connections.closed()).await }));
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    served.and(ended)
}

/// Runs the initial sync of a server that joins.
async fn begin(disk: &Arc<dyn Disk>, credentials: &NodeCredentials) -> Result<(), NodeError> {
    let (link, _found) = ClusterLink::new(credentials.cluster(), &credentials.tls, credentials.servers())?;
    initial_sync::begin(disk, credentials, &link.servers()).await
}

/// Follows the servers in the state, and pins the TLS keys of the nodes.
async fn follow_places(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    trust: Trust,
    places: watch::Sender<Vec<ServerPlace>>,
) {
    loop {
        let known = membership.borrow_and_update().clone();
        let found: Vec<ServerPlace> = known.servers().collect();
        if !found.is_empty() {
            trust.pin(known.trusted_nodes().map(|row| row.tls_key));
            places.send_replace(found);
        }
        if membership.changed().await.is_err() {
            return;
        }
    }
}

/// Follows the reasons to renew this server's certificate in the state.
fn follow_renewal_calls(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    own: Digest,
) -> watch::Receiver<RenewalCall> {
    let (sender, call) = watch::channel(RenewalCall::default());
    spawn_task("follow-renewal-calls", async move {
        loop {
            let found = membership.borrow_and_update().renewal_call(&own);
            sender.send_if_modified(|known| core::mem::replace(known, found) != found);
            if membership.changed().await.is_err() {
                return;
            }
        }
    });
    call
}

/// Requests of the engine's threads to the server's tasks, and the stores that these fill.
struct Orders {
    /// Servers to connect to.
    dial: UnboundedReceiver<ServerPlace>,
    /// Blobs to fetch.
    copies: Receiver<grey_core::BlobReference>,
    /// Servers to fetch a snapshot from, which goes to `disk`.
    snapshots: UnboundedReceiver<u64>,
    disk: Arc<dyn Disk>,
    blob_store: BlobStore,
    bucket: Option<Bucket>,
}

async fn serve(
    config: &ServerConfig,
    credentials: NodeCredentials,
    joining: Joining,
    orders: Orders,
    connections: &Connections,
    threads: &mut ServerThreads,
    on_ready: Box<dyn FnOnce(&ServerReady) + '_>,
) -> Result<(), NodeError> {
    let (cluster, own) = (credentials.cluster(), credentials.number());
    let (itself, tls_key) = (joining.key.verifying_key().id(), tls_key_of_seed(&joining.tls_seed));
    let (link, found) = ClusterLink::new(cluster, &credentials.tls, credentials.servers())?;
    let bound = TcpListener::bind(bindable(config.listen)).await;
    let listener = bound.map_err(NodeError::listening(config.listen, "--listen"))?;
    let listening = listener.local_addr().map_err(NodeError::io("listen on", config.listen))?;
    spawn_task("follow-places", follow_places(threads.membership.clone(), link.trust.clone(), found));
    let (hello, doubt) =
        (OwnHello { cluster, version: own_version(config.feature_level_limit) }, RemovalCheck::default());
    spawn_task(
        "dial",
        dial_servers(link.dialler.clone(), hello, orders.dial, threads.control.clone(), doubt.clone()),
    );
    spawn_task("clocks", compare_clocks(link.servers(), own, link.troubles.clone()));
    watch_membership(config, threads, itself, doubt.clone());

    let issuing = Arc::new(Issuing::open(&credentials, threads.membership.clone(), link.servers())?);
    let (client_trust, remote_logs) = (client_trust(config, &issuing)?, Arc::new(RemoteLogs::default()));
    let options = NodeOptions {
        server: own,
        data_dir: &config.data_dir,
        signing: credentials.signing()?,
        blobs: orders.blob_store,
        retention: config.retention,
        intake: config.intake,
        webhooks: &config.webhooks,
        metrics_listen: config.metrics_listen,
        traces: config.traces.as_ref(),
        span_source: SpanSource { cluster, node: itself, name: Some(&config.name), role: "server" },
        kind: NodeKind::Server(Box::new(ServerParts {
            config,
            link: &link,
            bucket: orders.bucket,
            issuing: issuing.clone(),
            remote_logs: remote_logs.clone(),
        })),
    };
    let (node, _metrics) = start_node(threads, options, Vec::new()).await?;
    spawn_task("watch-bucket", node.stored.blobs.clone().watch_bucket());
    spawn_task("copy", copy(node.stored.blobs.clone(), orders.copies));
    let node_plane = node_plane(&node, &credentials, &link, issuing.clone(), remote_logs);
    let client_plane = grey_http::for_cluster(node.clone(), grey_http::Forwarder::new(client_trust));
    start_renewal(&node, credentials, joining, link.clone());
    let (tls, others) = (listener_tls(config, &link, &issuing).await?, link.servers_without_certificate()?);
    // A wrong setting above must not interrupt the founding, which happens only once.
    let (founding, founded) = start_founding(config, cluster, threads)?;
    // The history thread ends only after these tasks are aborted below. An early return would skip that.
    let mut history_users = start_history_users(&node, threads, &link, orders.snapshots, orders.disk);
    history_users.push(start_raise(config, node.clone(), founded.clone()));
    let is_first_start = threads.is_first_start;
    spawn_task("issue", issuing.follow(threads.role.clone()));
    let (stop, stopping) = watch::channel(false);
    let listens = listen(listener, tls, node_plane, client_plane, connections.clone(), stopping);
    let listens = spawn_task("listen", async move {
        // Connections wait in the listener's queue, or their requests would meet an early feature level.
        if is_first_start {
            founded.ended().await;
        }
        listens.await
    });
    on_ready(&ServerReady {
        server: own,
        listen: listening,
        advertise: config.advertise.to_string(),
        cluster,
    });

    let ended = tokio::select! {
        ended = wait_for_end(&node, &threads.ended, None) => ended,
        removed = doubt.until_removed(&others, &tls_key, Asker::Server { number: own }, &config.data_dir) => Err(removed),
        apart = until_another_has_a_bucket(link.servers(), own, config.content_store.as_ref()) => Err(apart),
        diverged = until_diverged(threads.control.clone(), link.servers(), own, &config.data_dir) => Err(diverged),
    };
    // An interrupted founding would leave the new cluster below the newest feature level.
    if let Some(founding) = founding
        && node.live.leads()
    {
        drop(tokio::time::timeout(SHUTDOWN_GRACE, founding).await);
    }
    record_last_refusals(&node.monitoring.refusals, &node.live.control).await;
    hand_over(&node).await;
    stop.send_replace(true);
    drop(tokio::time::timeout(SHUTDOWN_GRACE, listens).await);
    for task in history_users {
        task.abort();
        drop(task.await);
    }
    if let Some(traces) = &node.monitoring.traces {
        traces.flush().await;
    }
    ended
}

/// Starts the tasks that log changes of the cluster, and that check this server's place in it.
fn watch_membership(config: &ServerConfig, threads: &ServerThreads, itself: Digest, doubt: RemovalCheck) {
    spawn_task("membership", look_for_itself(threads.membership.clone(), itself, doubt));
    let advertised = config.advertise.to_string();
    spawn_task(
        "address",
        keep_address(threads.membership.clone(), threads.control_client(), itself, advertised),
    );
    spawn_task("log-leadership", log_leadership(threads.role.clone()));
    spawn_task("log-workers", log_workers(threads.control_client()));
}

/// The trust with which this server calls the API of the others.
fn client_trust(config: &ServerConfig, issuing: &Issuing) -> Result<grey_api::Trust, NodeError> {
    let trust = grey_api::Trust::from_pem(pem(issuing.root()).as_bytes());
    trust.map(|trust| trust.with_clock(grey_node::clock::wall_ms)).map_err(|error| NodeError::Damaged {
        file: config.data_dir.join("tls.chain").display().to_string(),
        reason: error.to_string(),
    })
}

/// The routes for other nodes.
fn node_plane(
    node: &Node,
    credentials: &NodeCredentials,
    link: &ClusterLink,
    issuing: Arc<Issuing>,
    remote_logs: Arc<RemoteLogs>,
) -> axum::Router {
    let cluster = credentials.cluster();
    let control = &node.live.control.sender;
    let admission = Admission::new(
        cluster,
        control.clone(),
        node.live.membership.clone(),
        node.live.role.clone(),
        issuing.clone(),
        node.monitoring.refusals.clone(),
        credentials.class(),
    );
    let gate = Gate {
        membership: node.live.membership.clone(),
        role: node.live.role.clone(),
        known: credentials.servers(),
        rights: Arc::new(Rights::new(node, link.servers(), remote_logs.clone())),
        buffers: Arc::default(),
    };
    let plane = Plane {
        cluster,
        remote_logs,
        snapshots: node.snapshots.source.for_servers(),
        control: control.clone(),
        membership: node.live.membership.clone(),
        role: node.live.role.clone(),
        blobs: node.stored.blobs.clone(),
        gatherer: Gatherer::of(&node.stored),
        admission: Arc::new(admission),
        issuing,
        cosigner: Cosigner {
            signing: node.keys.signing.clone(),
            tree: node.keys.prover.tree.clone(),
            kept: node.live.control.kept.clone(),
        },
        vault: node.vault(),
        health: node.monitoring.health.clone(),
        worker_addresses: WorkerAddresses::default(),
        worker_versions: node.workers.worker_versions.clone(),
        standings: Semaphore::new(MAX_STANDING_REQUESTS),
        servers: link.servers(),
        gate: Arc::new(gate),
        relays: Default::default(),
    };
    plane.into_router()
}

fn start_renewal(node: &Arc<Node>, credentials: NodeCredentials, joining: Joining, link: ClusterLink) {
    let call = follow_renewal_calls(node.live.membership.clone(), joining.key.verifying_key().id());
    // The task holds the node weakly: the server's threads end only after the last strong reference is dropped.
    let node = Arc::downgrade(node);
    let on_renewal = Box::new(move |credentials: &NodeCredentials| {
        if let Some(node) = node.upgrade() {
            node.keys.signing.renewed(credentials.certified());
        }
    });
    spawn_task("renew", Renewal::new(credentials, joining, link, on_renewal).run(call, None));
}

/// The certificates for nodes and for clients. Both follow their renewals.
async fn listener_tls(
    config: &ServerConfig,
    link: &ClusterLink,
    issuing: &Arc<Issuing>,
) -> Result<ListenerTls, NodeError> {
    let shown = ClusterCertificate::new(link.identity.clone());
    let for_clients: Arc<dyn ResolvesServerCert> = match &config.certificate {
        Some(files) => Arc::new(follow_certificate(files.clone(), link.troubles.clone())?),
        None => Arc::new(shown.clone()),
    };
    // With the cluster's root, `grey` shakes hands like a node.
    let mut for_nodes = server_config(&link.trust, &link.identity)?;
    for_nodes.cert_resolver = Arc::new(shown.clone());
    let names = [&config.advertise.host].into_iter().chain(&config.certificate_names).cloned();
    let is_needed = config.certificate.is_none() || !config.certificate_names.is_empty();
    ClientRoots::start(issuing.clone(), is_needed.then(|| (shown, names.collect()))).await;
    Ok(ListenerTls { nodes: Arc::new(for_nodes), clients: Arc::new(client_plane_config(for_clients)?) })
}

/// Tells when this server is no longer founding its cluster.
#[derive(Clone)]
struct FoundingEnd(watch::Receiver<()>);

impl FoundingEnd {
    async fn ended(mut self) {
        // The sender is only ever dropped.
        let _ = self.0.changed().await;
    }
}

/// Raises a cluster of an earlier release. A new one raises itself while it is founded, and needs no copy.
fn start_raise(config: &ServerConfig, node: Arc<Node>, founded: FoundingEnd) -> JoinHandle<()> {
    let understands = own_version(config.feature_level_limit).understands;
    spawn_task("raise", async move {
        founded.ended().await;
        raise_to_served(node, understands).await;
    })
}

/// Founds the cluster if this is its first server.
fn start_founding(
    config: &ServerConfig,
    cluster: Digest,
    threads: &ServerThreads,
) -> Result<(Option<JoinHandle<()>>, FoundingEnd), NodeError> {
    let (founding_ended, founded) = watch::channel(());
    let founded = FoundingEnd(founded);
    let Some(founding) = Founding::read(&config.data_dir)? else { return Ok((None, founded)) };
    let (control, role, membership) =
        (threads.control.clone(), threads.role.clone(), threads.membership.clone());
    let version = own_version(config.feature_level_limit);
    let task = spawn_task("found", async move {
        if let Err(error) = enrol(control, role, membership, cluster, founding, version).await {
            tracing::error!(%error, "the cluster could not be founded");
        }
        drop(founding_ended);
    });
    Ok((Some(task), founded))
}

/// Starts the tasks that need the history thread: they fetch missing history and snapshots, and write backups.
fn start_history_users(
    node: &Node,
    threads: &ServerThreads,
    link: &ClusterLink,
    wanted_snapshots: UnboundedReceiver<u64>,
    disk: Arc<dyn Disk>,
) -> Vec<JoinHandle<()>> {
    let (control, places) = (&threads.control, &link.places);
    let mut tasks = vec![
        spawn_task("fill", Backfiller::new(threads, link.servers(), places.clone(), node.live.server).run()),
        spawn_task(
            "catch-up",
            catch_up(wanted_snapshots, disk, link.servers(), places.clone(), control.clone()),
        ),
    ];
    if let Some(backups) = node.backups.clone() {
        // Backups have their own permits: a slow backup disk must not delay other snapshots.
        let source = SnapshotSource::new(control.clone(), threads.side.clone());
        let source = ClusterSnapshots { source, ..node.snapshots.clone() };
        tasks
            .push(spawn_task("backup", backups.write(source, threads.role.clone(), threads.gap.subscribe())));
    }
    tasks
}

/// Requests a removal check while the state does not list this server as admitted. The state may lag behind the
/// server's admission, and a removed server receives no further entries.
async fn look_for_itself(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    itself: Digest,
    doubt: RemovalCheck,
) {
    let is_missing = |membership: &MembershipView| {
        let row = membership.node(&itself);
        membership.nodes().next().is_some() && row.is_none_or(|row| row.standing != NodeStanding::Admitted)
    };
    while membership.wait_for(|membership| is_missing(membership)).await.is_ok() {
        doubt.raise();
        tokio::time::sleep(OWN_MEMBERSHIP_INTERVAL).await;
    }
}

/// Proposes the first entries of a cluster, except those that exist.
async fn enrol(
    control: std::sync::mpsc::Sender<Message>,
    mut role: watch::Receiver<grey_node::membership::Role>,
    mut membership: watch::Receiver<Arc<MembershipView>>,
    cluster: Digest,
    founding: EnrolFounder,
    version: NodeVersion,
) -> Result<(), NodeError> {
    let gone = || NodeError::ThreadEnded("control");
    // The engine names this server before it leads. Another leader means that the cluster was founded long ago.
    let is_known = |role: &grey_node::membership::Role| role.leads || ![0, FOUNDER].contains(&role.leader);
    // A server that ends without a leader founds the cluster at its next start, if it has to.
    if role.wait_for(is_known).await.is_err() {
        return Ok(());
    }
    if !role.borrow().leads || membership.borrow().nodes().next().is_some() {
        return Ok(());
    }
    let propose = async |command: Command| {
        let (reply, answer) = oneshot::channel();
        control.send(Message::Propose(command, Instant::now(), reply)).map_err(|_| gone())?;
        match answer.await {
            Ok(ProposalOutcome::Applied(Ok(_), _)) => Ok(()),
            other => {
                tracing::error!(?other, "a founding entry was refused");
                Err(gone())
            }
        }
    };
    if membership.borrow().tenants.is_empty() {
        propose(bootstrap(cluster)).await?;
    }
    let node = founding.node.node;
    propose(Command::EnrolFounder(founding)).await?;
    membership.wait_for(|membership| membership.nodes().next().is_some()).await.map_err(|_| gone())?;
    propose(Command::SetNodeVersion(SetNodeVersion { node, version: version.clone() })).await?;
    raise(&control, OLDEST_FEATURE_LEVEL, version.understands).await?;
    tracing::info!(%cluster, "cluster founded");
    Ok(())
}
