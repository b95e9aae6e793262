//! A server of a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use grey_blob::BlobStore;
use grey_core::{
    Command, EnrolFounder, NodeRole, NodeStanding, NodeVersion, OLDEST_FEATURE_LEVEL, SetNodeVersion,
};
use grey_proof::Digest;
use grey_replica::{LinkOptions, MonitorOptions, ServerOptions};
use grey_store::{DirectoryDisk, Disk};
use grey_trust::{
    ClusterCertificate, IdentityHandle, JoinToken, Trust, client_config, client_plane_config, pem,
    server_config, tls_key_of_seed,
};
use grey_wire::{MESSAGE_BYTES, NodePlaneServer};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, unbounded_channel};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio_rustls::rustls::server::ResolvesServerCert;

use super::content_move::{BucketAccess, open_bucket};
use super::found::Founding;
use super::health_log::{log_leadership, log_workers};
use crate::attestation::PlatformSources;
use crate::attestation::measurement::Measurement;
use crate::backup::{Backups, ClusterSnapshots};
use crate::blobs::bucket::{Bucket, check_place, until_another_has_a_bucket};
use crate::blobs::{Blobs, copy};
use crate::catch_up::{Backfiller, catch_up, initial_sync};
use crate::config::{Join, ServerConfig};
use crate::credentials::{
    ClientRoots, Issuing, NodeCredentials, follow_certificate, node_secret, proof_key, renew, tls_seed,
};
use crate::error::NodeError;
use crate::files::lock_after_predecessor;
use crate::format::check_node_directory;
use crate::http::{self, metrics_listener};
use crate::leader::billing::keep_books;
use crate::leader::disk_handover::{hand_over_when_full, watch_other_disks};
use crate::leader::gates::open_gates;
use crate::leader::over_time::record_over_time;
use crate::leader::schedules::run_schedules;
use crate::leader::transfer::hand_over;
use crate::leader::verification::start_requested;
use crate::leader::webhooks::deliver_webhooks;
use crate::membership::{MembershipView, RenewalCall, ServerPlace};
use crate::messages::{Message, ProposalOutcome};
use crate::node::{Node, NodeParts};
use crate::node_client::{Asker, Dialler, Joining, RemovalCheck, Servers};
use crate::node_rpc::{
    Admission, Connections, ListenerTls, MAX_STANDING_REQUESTS, OwnHello, Plane, Served, WorkerAddresses,
    dial_servers, listen,
};
use crate::oidc::Providers;
use crate::proofs::{Cosigner, Cosigners};
use crate::remote_logs::RemoteLogs;
use crate::retention::RetentionState;
use crate::secrets::{Keyring, Vault};
use crate::server::agreement::{must_not_have_diverged, until_diverged};
use crate::server::refusal_recorder::record_last_refusals;
use crate::server::successors::Successors;
use crate::server::worker_versions::WorkerVersions;
use crate::server::{
    FOUNDER, Peers, ServerThreads, ServerThreadsOptions, SnapshotSource, end, own_version, raise,
    start_server_threads,
};
use crate::spawn::spawn_task;
use crate::startup::{bootstrap, runtime, start_collector, wait_for_end};
use crate::traces::{SpanSource, Traces};
use crate::webhooks::Webhooks;
use crate::worker::Gatherer;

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
    match std::net::TcpListener::bind(address) {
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
) -> Result<NodeCredentials, NodeError> {
    let token: JoinToken = token.parse()?;
    let trust = Trust::of_cluster(token.cluster());
    let dialler = Dialler::new(Arc::new(client_config(&trust, None)?));
    let accept = runtime.block_on(joining.enter(&dialler, servers, &token))?;
    tracing::info!(cluster = %accept.cluster, server = ?accept.server, "joined the cluster");
    if joining.role == NodeRole::Server {
        initial_sync::note(directory)?;
    }
    NodeCredentials::accepted(directory, joining.role, &accept)
}

/// The credentials of a node. A node without credentials joins the cluster first.
pub(super) fn open_or_join(
    runtime: &tokio::runtime::Runtime,
    directory: &Path,
    joining: &Joining,
    join: Option<&Join>,
) -> Result<NodeCredentials, NodeError> {
    if let Some(credentials) = NodeCredentials::open(directory, joining.role)? {
        let token = join.and_then(|join| join.token.as_ref()?.read().ok()?.parse::<JoinToken>().ok());
        if let Some(other) =
            token.map(|token| token.cluster()).filter(|other| *other != credentials.cluster())
        {
            tracing::warn!(
                cluster = %credentials.cluster(),
                %other,
                "the join token is of another cluster, and this node stays in its own; empty its data directory to join"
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
    enter(runtime, directory, joining, &servers, &token)
}

/// Runs a server until it is stopped or fails.
///
/// # Errors
/// When it cannot start, or fails.
pub fn run_server(
    config: &ServerConfig,
    access: Option<BucketAccess>,
    on_ready: impl FnOnce(&ServerReady),
) -> Result<(), NodeError> {
    config.retention.check()?;
    grey_exec::raise_descriptors();
    let directory = config.data_dir.as_path();
    let _lock = lock_after_predecessor(directory)?;
    check_node_directory(directory)?;
    must_not_have_diverged(directory)?;
    let admission = config.intake.admission()?;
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
    let credentials = open_or_join(&runtime, directory, &joining, config.join.as_ref())?;
    let blob_store = BlobStore::open(&directory.join("blobs"))?;
    check_place(directory, &blob_store, config.content_store.as_ref())?;
    let content = (blob_store, open_bucket(config, access, credentials.cluster())?);
    let disk: Arc<dyn Disk> =
        Arc::new(DirectoryDisk::open(directory).map_err(NodeError::io("open", directory.display()))?);
    let (dial, asked) = unbounded_channel();
    let (blobs_to_fetch, copied) = tokio::sync::mpsc::channel(COPIES_WAITING);
    let (wanted, snapshots) = unbounded_channel();
    let own = credentials.number();
    let seed = crate::random::seed()?;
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
            expiry: Some(config.expiry),
        },
        worker_key: None,
        peers: Some(Peers::new(own, dial, credentials.servers())),
        blobs_to_fetch: Some(blobs_to_fetch),
        snapshots: Some(wanted),
        commits_entire_log: false,
    };
    runtime.block_on(begin(&disk, &credentials))?;
    let mut threads = start_server_threads(disk.clone(), directory, options)?;
    let orders = Orders { dial: asked, copies: copied, snapshots, disk, content };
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
pub(crate) async fn begin(disk: &Arc<dyn Disk>, credentials: &NodeCredentials) -> Result<(), NodeError> {
    let known = credentials.servers();
    let trust = Trust::of_cluster(credentials.cluster());
    trust.pin(known.iter().map(|place| place.tls_key));
    let handle = IdentityHandle::new(&credentials.tls)?;
    let dialler = Dialler::new(Arc::new(client_config(&trust, Some(&handle))?));
    let (_places, known) = watch::channel(known);
    initial_sync::begin(disk, credentials, &Servers::new(dialler, known)).await
}

/// Follows the servers in the state, from `known` on, and pins the TLS keys of the nodes.
fn follow_places(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    trust: Trust,
    known: Vec<ServerPlace>,
) -> watch::Receiver<Vec<ServerPlace>> {
    trust.pin(known.iter().map(|place| place.tls_key));
    let (sender, places) = watch::channel(known);
    spawn_task("follow-places", async move {
        loop {
            let known = membership.borrow_and_update().clone();
            let found: Vec<ServerPlace> = known.servers().collect();
            if !found.is_empty() {
                trust.pin(known.trusted_nodes().map(|row| row.tls_key));
                sender.send_replace(found);
            }
            if membership.changed().await.is_err() {
                return;
            }
        }
    });
    places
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

/// Requests of the engine's threads to the server's tasks.
struct Orders {
    /// Servers to connect to.
    dial: UnboundedReceiver<ServerPlace>,
    /// Blobs to fetch.
    copies: Receiver<Digest>,
    /// Servers to fetch a snapshot from, which goes to `disk`.
    snapshots: UnboundedReceiver<u64>,
    disk: Arc<dyn Disk>,
    /// The places of blobs.
    content: (BlobStore, Option<Bucket>),
}

async fn serve(
    config: &ServerConfig,
    credentials: NodeCredentials,
    joining: Joining,
    orders: Orders,
    connections: &Connections,
    threads: &mut ServerThreads,
    on_ready: impl FnOnce(&ServerReady),
) -> Result<(), NodeError> {
    let (cluster, own, known) = (credentials.cluster(), credentials.number(), credentials.servers());
    let trust = Trust::of_cluster(cluster);
    let handle = IdentityHandle::new(&credentials.tls)?;
    let dialler = Dialler::new(Arc::new(client_config(&trust, Some(&handle))?));
    let listener = TcpListener::bind(config.listen).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            NodeError::AddressInUse { address: config.listen.to_string(), flag: "--listen" }
        }
        _ => NodeError::io("listen on", config.listen)(error),
    })?;
    let listening = listener.local_addr().map_err(NodeError::io("listen on", config.listen))?;
    let places = follow_places(threads.membership.clone(), trust.clone(), known.clone());
    let own_hello = OwnHello { cluster, version: own_version(config.feature_level_limit) };
    let (doubt, own_key) = (RemovalCheck::default(), tls_key_of_seed(&joining.tls_seed));
    spawn_task(
        "dial",
        dial_servers(dialler.clone(), own_hello, orders.dial, threads.control.clone(), doubt.clone()),
    );
    spawn_task(
        "membership",
        look_for_itself(threads.membership.clone(), joining.key.verifying_key().id(), doubt.clone()),
    );

    spawn_task("log-leadership", log_leadership(threads.role.clone()));
    spawn_task("log-workers", log_workers(threads.control_client()));

    let (blob_store, bucket) = orders.content;
    let local = Arc::new(blob_store.leaving(threads.room.margins()));
    let servers = Servers::new(dialler.clone(), places.clone());
    let blobs = Arc::new(Blobs::among(local.clone(), servers, Some(own)).with_bucket(bucket));
    spawn_task("copy", copy(blobs.clone(), orders.copies));
    let issuing = Servers::new(dialler.clone(), places.clone());
    let issuing = Arc::new(Issuing::open(&credentials, threads.membership.clone(), issuing)?);
    let admission = Arc::new(Admission::new(
        cluster,
        threads.control.clone(),
        threads.membership.clone(),
        threads.role.clone(),
        issuing.clone(),
        threads.refusals.clone(),
        credentials.class(),
    ));
    let snapshots = SnapshotSource::new(threads.control.clone(), threads.side.clone());
    let (streams, worker_versions) = (Arc::new(RemoteLogs::default()), WorkerVersions::default());
    let signing = Arc::new(credentials.signing()?);
    let others = Servers::new(dialler.clone(), places.clone());
    let key_file = config.secrets_key_file.clone();
    let keyring =
        Keyring::new(config.data_dir.clone(), key_file, threads.membership.clone(), Some((others, own)));
    let keyring = Arc::new(keyring);
    let control = threads.control_client();
    spawn_task("secrets", keyring.clone().follow(control.clone(), cluster, threads.role.clone()));
    let plane = Plane {
        cluster,
        remote_logs: streams.clone(),
        snapshots: snapshots.for_servers(),
        control: threads.control.clone(),
        membership: threads.membership.clone(),
        role: threads.role.clone(),
        blobs: blobs.clone(),
        gatherer: Gatherer {
            records: threads.records.clone(),
            kept: threads.kept.clone(),
            gap: threads.gap.subscribe(),
            blobs: local.clone(),
        },
        admission,
        issuing: issuing.clone(),
        cosigner: Cosigner {
            signing: signing.clone(),
            tree: threads.tree.clone(),
            kept: threads.kept.clone(),
        },
        vault: Vault { cluster, control, keyring: keyring.clone() },
        worker_addresses: WorkerAddresses::default(),
        worker_versions: worker_versions.clone(),
        standings: Semaphore::new(MAX_STANDING_REQUESTS),
        servers: Servers::new(dialler.clone(), places.clone()),
        known,
    };
    let node_plane = NodePlaneServer::new(Served(Arc::new(plane)))
        .max_decoding_message_size(MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES);
    let node_plane = tonic::service::Routes::new(node_plane).into_axum_router();
    let retention = Arc::new(RetentionState::new(config.retention, threads.retention.clone()));
    start_collector(threads, &local, &retention, config.retention, Some(blobs.clone()))?;
    let client_trust = grey_api::Trust::from_pem(pem(issuing.root()).as_bytes());
    let client_trust = client_trust.map_err(|error| NodeError::Damaged {
        file: config.data_dir.join("tls.chain").display().to_string(),
        reason: error.to_string(),
    })?;
    let forwarder = http::Forwarder::new(client_trust.clone());
    let itself = joining.key.verifying_key().id();
    let teller = SpanSource { cluster, node: itself, name: Some(&config.name), role: "server" };
    let traces = Traces::start(config.traces.as_ref(), &teller, threads.meters.clone())?;
    let backups = Backups::new(config, cluster, own, threads.room.floor_bytes());
    let parts = NodeParts {
        server: own,
        is_local: false,
        data_dir: config.data_dir.clone(),
        snapshots,
        backups: backups.clone(),
        blobs,
        retention,
        items: Arc::default(),
        process: None,
        remote_logs: Some(streams),
        worker_versions,
        signing,
        issuing: Some(issuing.clone()),
        keyring,
        cosigners: Some(Cosigners::new(Servers::new(dialler.clone(), places.clone()), own)),
        traces: traces.clone(),
        capacity: None,
        configured_rate: config.intake.configured_rate(),
        prices: config.prices.clone(),
        webhooks: Arc::new(Webhooks::new(config.webhooks.clone())),
        loopback: None,
        providers: Providers::new(config.oidc.clone()),
        successors: Some(Successors::new(client_trust.clone())),
    };
    let node = Node::new(threads, parts);
    spawn_task("address", check_address(threads.membership.clone(), itself, config.advertise.to_string()));
    let _metrics = match config.metrics_listen {
        None => None,
        Some(address) => {
            let (meters, data_dir) = (threads.meters.clone(), config.data_dir.clone());
            let source =
                metrics_listener::Source { meters, data_dir, server: Some(node.clone()), worker: None };
            Some(metrics_listener::listen(address, source).await?)
        }
    };
    // The renewal task holds the node weakly: the server's threads end only after the last strong reference is dropped.
    let id = credentials.proof_key().verifying_key().id();
    let (credentials, vouched) = (Arc::new(Mutex::new(credentials)), Arc::downgrade(&node));
    let told = (places.clone(), follow_renewal_calls(threads.membership.clone(), id));
    spawn_task(
        "renew",
        renew(
            credentials,
            handle.clone(),
            joining,
            dialler.clone(),
            told,
            None,
            move |credentials: &NodeCredentials| {
                if let Some(node) = vouched.upgrade() {
                    node.signing.renewed(credentials.certified());
                }
            },
        ),
    );
    let (for_clients, shown): (Arc<dyn ResolvesServerCert>, _) = match &config.certificate {
        Some(files) => (Arc::new(follow_certificate(files.clone())?), None),
        None => {
            let shown = ClusterCertificate::new(handle.clone());
            (Arc::new(shown.clone()), Some((shown, vec![config.advertise.host.clone()])))
        }
    };
    ClientRoots::start(issuing.clone(), shown).await;
    let tls = ListenerTls {
        nodes: Arc::new(server_config(&trust, &handle)?),
        clients: Arc::new(client_plane_config(for_clients)?),
    };
    // Connections wait in the listener's queue for the founding, or their requests would meet an early feature level.
    let (founding_ended, founded) = oneshot::channel::<()>();
    let founding_ended = threads.is_first_start.then_some(founding_ended);
    // A wrong setting above must not interrupt the founding, which happens only once.
    let founding = Founding::read(&config.data_dir)?.map(|founding| {
        let (engine_control, role, membership) =
            (threads.control.clone(), threads.role.clone(), threads.membership.clone());
        let version = own_version(config.feature_level_limit);
        spawn_task("found", async move {
            if let Err(error) = enrol(engine_control, role, membership, cluster, founding, version).await {
                tracing::error!(%error, "the cluster could not be founded");
            }
            drop(founding_ended);
        })
    });
    // The history thread ends only after these tasks are aborted below. An early return would skip that.
    let others = Servers::new(dialler.clone(), places.clone());
    let backfill = spawn_task("fill", Backfiller::new(threads, others, places.clone(), own).run());
    let others = Servers::new(dialler.clone(), places.clone());
    let control = threads.control.clone();
    let catching_up =
        spawn_task("catch-up", catch_up(orders.snapshots, orders.disk, others, places.clone(), control));
    // Backups have their own permits: a slow backup disk must not delay other snapshots.
    let source = SnapshotSource::new(threads.control.clone(), threads.side.clone());
    let source = ClusterSnapshots { source, ..node.snapshots.clone() };
    let backing_up = backups.map(|backups| {
        spawn_task("backup", backups.write(source, threads.role.clone(), threads.gap.subscribe()))
    });
    spawn_task("issue", issuing.follow(threads.role.clone()));
    spawn_task("verify", start_requested(Arc::downgrade(&node)));
    spawn_task("disk", hand_over_when_full(Arc::downgrade(&node)));
    spawn_task("disks", watch_other_disks(Arc::downgrade(&node)));
    spawn_task("gates", open_gates(Arc::downgrade(&node)));
    spawn_task("schedules", run_schedules(Arc::downgrade(&node)));
    spawn_task("webhooks", deliver_webhooks(Arc::downgrade(&node)));
    spawn_task("billing", keep_books(Arc::downgrade(&node)));
    spawn_task("over-time", record_over_time(Arc::downgrade(&node)));
    let (stop, stopping) = watch::channel(false);
    let client_plane = http::for_cluster(node.clone(), forwarder);
    let listens = listen(listener, tls, node_plane, client_plane, connections.clone(), stopping);
    let listens = spawn_task("listen", async move {
        // The sender is only ever dropped.
        let _ = founded.await;
        listens.await
    });
    on_ready(&ServerReady {
        server: own,
        listen: listening,
        advertise: config.advertise.to_string(),
        cluster,
    });
    let [compared, stores] = [(); 2].map(|()| Servers::new(dialler.clone(), places.clone()));
    let others = Servers::new(Dialler::new(Arc::new(client_config(&trust, None)?)), places);
    let ended = tokio::select! {
        ended = wait_for_end(&node, &threads.ended, None) => ended,
        removed = doubt.until_removed(&others, &own_key, Asker::Server { number: own }, &config.data_dir) => Err(removed),
        apart = until_another_has_a_bucket(stores, config.content_store.as_ref()) => Err(apart),
        diverged = until_diverged(threads.control.clone(), compared, own, &config.data_dir) => Err(diverged),
    };
    // An interrupted founding would leave the new cluster below the newest feature level.
    if let Some(founding) = founding.filter(|_| node.leads()) {
        drop(tokio::time::timeout(SHUTDOWN_GRACE, founding).await);
    }
    record_last_refusals(&node.refusals, &node.control).await;
    hand_over(&node).await;
    stop.send_replace(true);
    drop(tokio::time::timeout(SHUTDOWN_GRACE, listens).await);
    // These tasks need the history thread.
    for task in [Some(backfill), Some(catching_up), backing_up].into_iter().flatten() {
        task.abort();
        drop(task.await);
    }
    if let Some(traces) = traces {
        traces.flush().await;
    }
    ended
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

/// Logs an error if the cluster knows this server at another address. Other nodes then cannot reach it.
async fn check_address(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    itself: Digest,
    advertised: String,
) {
    // The wait fails only when the server ends.
    let Ok(found) = membership.wait_for(|membership| membership.node(&itself).is_some()).await else {
        return;
    };
    let known = found.node(&itself).map_or("", |node| node.address.as_str());
    if known != advertised {
        let way = if found.servers().count() > 1 {
            "remove it with `grey node remove` and let it join again with an empty data directory"
        } else {
            "write a backup with `grey cluster snapshot` at the known address (`ip address add ADDRESS dev lo` lends it \
             to this machine), and restore it at the new address. This server cannot renew its certificate: if \
             that has expired, give the command GREY_ACCEPT_EXPIRED=true"
        };
        tracing::error!(
            known,
            advertised,
            "other nodes cannot reach this server: the cluster knows it at another address; start it with that one, or \
             {way}"
        );
    }
}

/// Proposes the first entries of a cluster, except those that exist.
async fn enrol(
    control: std::sync::mpsc::Sender<Message>,
    mut role: watch::Receiver<crate::messages::Role>,
    mut membership: watch::Receiver<Arc<MembershipView>>,
    cluster: Digest,
    founding: EnrolFounder,
    version: NodeVersion,
) -> Result<(), NodeError> {
    let gone = || NodeError::ThreadEnded("control");
    // The engine names this server before it leads. Another leader means that the cluster was founded long ago.
    let is_known = |role: &crate::messages::Role| role.leads || ![0, FOUNDER].contains(&role.leader);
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
