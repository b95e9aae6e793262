//! The node as request handlers see it: they propose commands, read the state and history, and wait for the end of
//! jobs.

use grey_api::CopyStatus;
use grey_wire::BlobScan;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use grey_api::Problem;
use grey_api::health::Condition;
use grey_blob::BlobStore;
use grey_core::{Resources, TenantId};
use grey_node::attempts::items::ItemLists;
use grey_node::attempts::local_executor::LocalExecutor;
use grey_node::attempts::messages::LoopbackRequests;
use grey_node::blobs::{Blobs, Bucket};
use grey_node::config::{Intake, Retention, ServerConfig, TracesConfig, WebhookHosts};
use grey_node::credentials::{Issuing, Signing};
use grey_node::error::NodeError;
use grey_node::membership::{MembershipView, Role};
use grey_node::metrics::Meters;
use grey_node::node_client::ClusterLink;
use grey_node::traces::{SpanSource, Traces};
use grey_node::troubles::Troubles;
use grey_proof::PriceList;
use tokio::sync::{Notify, watch};

use crate::audit::{AuditRecords, RefusalTally};
use crate::auth::Scope;
use crate::auth::blob_access::BlobAccess;
use crate::auth::shown_outputs::ShownOutputs;
use crate::backup::{Backups, ClusterSnapshots};
use crate::concurrency_limit::{ConcurrencyLimit, LimitOptions, Permit};
use crate::confirmations::Confirmations;
use crate::control_client::ControlClient;
use crate::gather::Gatherer;
use crate::health::{Peers, ServerHealth};
use crate::history::cache_index::Index;
use crate::history::records::Records;
use crate::leader::raise::RaiseObstacle;
use crate::oidc::Providers;
use crate::proofs::{Cosigners, Prover};
use crate::remote_logs::RemoteLogs;
use crate::retention::RetentionState;
use crate::samples::{OverTime, RunningSeries};
use crate::secrets::{Keyring, Vault};
use crate::threads::machine_pools::ReportedPools;
use crate::threads::waiters::Waiters;
use crate::threads::worker_versions::WorkerVersions;
use crate::threads::{DiskRoom, EndRate, EventLog, Pressure, ServerThreads, SnapshotSource};
use crate::webhooks::Webhooks;

/// Uploads that are written at once. More uploads wait, and are refused after `wait`. Admission control does not count
/// uploads, because they are no proposals.
const UPLOAD_LIMIT: LimitOptions =
    LimitOptions { what: "uploads", at_once: 64, of_a_tenant: 16, wait: Duration::from_secs(5) };
/// Streams that stay open: events, followed logs, and tasks that are sent one per line. An idle stream costs one poll
/// per second.
const OPEN_STREAM_LIMIT: LimitOptions =
    LimitOptions { what: "streams", at_once: 2_048, of_a_tenant: 256, wait: Duration::ZERO };

/// Reports on usage and fair shares that are computed at once. Each reads all attempts of its period.
const REPORT_LIMIT: LimitOptions =
    LimitOptions { what: "usage reports", at_once: 4, of_a_tenant: 1, wait: Duration::from_secs(30) };

/// Simulations at once. Each holds 2 copies of the state.
const SIMULATION_LIMIT: LimitOptions =
    LimitOptions { what: "simulations", at_once: 1, of_a_tenant: 1, wait: Duration::from_secs(30) };

/// The parts of a running node.
pub struct Node {
    pub control: ControlClient,
    pub snapshots: ClusterSnapshots,
    /// Periodic backups, if they are configured.
    pub backups: Option<Arc<Backups>>,
    pub role: watch::Receiver<Role>,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    /// This server's number.
    pub server: u64,
    /// Whether this process is the whole cluster.
    pub is_local: bool,
    pub records: Records,
    pub audit: AuditRecords,
    /// Requests that this server refused since the last audit record about them.
    pub refusals: Arc<RefusalTally>,
    pub blobs: Arc<Blobs>,
    pub claims: Arc<BlobAccess>,
    pub(crate) shown: ShownOutputs,
    pub retention: Arc<RetentionState>,
    pub items: Arc<ItemLists>,
    /// The executor of a local cluster.
    pub executor: Option<Arc<dyn LocalExecutor>>,
    /// The logs of tasks that run on other machines, if there are any.
    pub remote_logs: Option<Arc<RemoteLogs>>,
    pub worker_versions: WorkerVersions,
    pub signing: Arc<Signing>,
    pub prover: Arc<Prover>,
    /// Issues certificates; `None` in a local cluster.
    pub issuing: Option<Arc<Issuing>>,
    /// The key of the tenants' secrets.
    pub keyring: Arc<Keyring>,
    pub events: Arc<EventLog>,
    pub rate: Arc<EndRate>,
    pub samples: Arc<RunningSeries>,
    pub over_time: OverTime,
    pub machine_pools: ReportedPools,
    pub waiters: Waiters,
    pub data_dir: PathBuf,
    pub shutdown: Notify,
    /// Wakes the loop that opens gates, when a job with one is submitted.
    pub(crate) new_gates: Arc<Notify>,
    pub(crate) cache_index: std::sync::Mutex<Index>,
    pub confirmations: Confirmations,
    pub activity: Arc<Activity>,
    pub(crate) uploads: ConcurrencyLimit,
    pub open_streams: ConcurrencyLimit,
    /// Places for reports on usage and fair shares.
    pub reports: ConcurrencyLimit,
    /// The place for a simulation.
    pub simulations: ConcurrencyLimit,
    /// The submission rate of tenants without a quota, if the configuration has one.
    pub configured_rate: Option<grey_core::RateLimit>,
    /// The prices in this server's configuration. They count until the state has prices.
    pub prices: Option<PriceList>,
    pub webhooks: Arc<Webhooks>,
    /// The identity providers whose users can log in.
    pub providers: Providers,
    pub health: Arc<ServerHealth>,
    /// The conditions that this server sees of itself. The worker of a local cluster shares them.
    pub troubles: Troubles,
    /// The reason why a cluster below the oldest served level has not risen yet.
    pub raise_obstacle: RaiseObstacle,
    pub pressure: Arc<Pressure>,
    pub meters: Arc<Meters>,
    /// Exports traces, if they are on.
    pub traces: Option<Arc<Traces>>,
    pub disk: Arc<DiskRoom>,
    /// The capacity of a local cluster's only worker: larger tasks would wait forever. `None` in other clusters, where
    /// a larger worker may join.
    pub capacity: Option<Resources>,
    /// Set if a local cluster looks for tasks that its worker cannot run. It holds a copy of the worker's row, so
    /// that a task which suits the worker is accepted without waiting for the control thread.
    pub local_worker: Option<std::sync::OnceLock<Box<grey_core::Worker>>>,
    /// Opens the loopback listener of a local cluster; `None` in other clusters, whose servers always listen.
    pub loopback: Option<LoopbackRequests>,
}

/// The time since the node last had an open request or live work.
pub struct Activity {
    begun: Instant,
    last_ms: AtomicU64,
    open: AtomicU64,
}

impl Activity {
    fn new() -> Activity {
        Activity { begun: Instant::now(), last_ms: AtomicU64::new(0), open: AtomicU64::new(0) }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Counts a request or stream as open until the guard is dropped.
    pub fn enter(self: &Arc<Self>) -> ActivityGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        ActivityGuard(self.clone())
    }

    /// How long no request has been open.
    pub fn idle(&self) -> Duration {
        if self.open.load(Ordering::Relaxed) > 0 {
            return Duration::ZERO;
        }
        Duration::from_millis(self.now_ms().saturating_sub(self.last_ms.load(Ordering::Relaxed)))
    }

    /// Restarts the idle time.
    pub fn touch(&self) {
        self.last_ms.store(self.now_ms(), Ordering::Relaxed);
    }
}

/// One open request.
pub struct ActivityGuard(Arc<Activity>);

impl Drop for ActivityGuard {
    fn drop(&mut self) {
        self.0.touch();
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The settings and parts from which a node is made.
pub struct NodeOptions<'a> {
    /// This server's number.
    pub server: u64,
    pub data_dir: &'a Path,
    pub signing: Signing,
    pub blobs: BlobStore,
    pub retention: Retention,
    pub intake: Intake,
    pub webhooks: &'a WebhookHosts,
    pub metrics_listen: Option<SocketAddr>,
    pub traces: Option<&'a TracesConfig>,
    pub span_source: SpanSource<'a>,
    pub kind: NodeKind<'a>,
}

/// The parts that only one kind of node has.
pub enum NodeKind<'a> {
    Local(LocalParts),
    Server(Box<ServerParts<'a>>),
}

/// The parts of a local cluster.
pub struct LocalParts {
    pub executor: Arc<dyn LocalExecutor>,
    pub loopback: LoopbackRequests,
    pub queues_unplaceable: bool,
}

/// The parts of one server of several.
pub struct ServerParts<'a> {
    pub config: &'a ServerConfig,
    pub link: &'a ClusterLink,
    pub bucket: Option<Bucket>,
    pub issuing: Arc<Issuing>,
    pub remote_logs: Arc<RemoteLogs>,
}

impl NodeKind<'_> {
    fn troubles(&self) -> Troubles {
        match self {
            NodeKind::Local(_) => Troubles::default(),
            NodeKind::Server(parts) => parts.link.troubles.clone(),
        }
    }
}

impl ServerParts<'_> {
    fn for_health(&self, server: u64) -> (Peers, grey_trust::IdentityHandle) {
        (Peers::new(server, self.link.servers()), self.link.identity.clone())
    }
}

impl Node {
    /// Connects the parts with the threads of the server. `startup::start_node` also starts its loops.
    pub fn new(threads: &ServerThreads, options: NodeOptions<'_>) -> Result<Node, NodeError> {
        let (server, data_dir) = (options.server, options.data_dir.to_path_buf());
        let troubles = options.kind.troubles();
        let disk = Arc::new(options.blobs.leaving(threads.room.margins()));
        let (blobs, local, cluster) = match options.kind {
            NodeKind::Local(parts) => (Blobs::alone(disk), Some(parts), None),
            NodeKind::Server(mut parts) => {
                let blobs =
                    Blobs::among(disk, parts.link.servers(), Some(server)).with_troubles(troubles.clone());
                (blobs.with_bucket(parts.bucket.take()), None, Some(parts))
            }
        };
        let (local, cluster) = (local.as_ref(), cluster.as_deref());
        let config = cluster.map(|cluster| cluster.config);
        let (blobs, signing) = (Arc::new(blobs), Arc::new(options.signing));
        let issuing = cluster.map(|cluster| cluster.issuing.clone());
        let retention = Arc::new(RetentionState::new(options.retention, threads.retention.clone()));
        let prover = Arc::new(Prover {
            records: threads.records.clone(),
            control: threads.control_client(),
            membership: threads.membership.clone(),
            signing: signing.clone(),
            issuing: issuing.clone(),
            tree: threads.tree.clone(),
            cosigners: cluster.map(|cluster| Cosigners::new(cluster.link.servers(), server)),
        });
        let keyring = Keyring::new(
            data_dir.clone(),
            config.and_then(|config| config.secrets_key_file.clone()),
            threads.membership.clone(),
            cluster.map(|cluster| (cluster.link.servers(), server)),
        );
        let others = cluster.map(|cluster| cluster.for_health(server));
        let health = ServerHealth::new(threads, troubles.clone(), data_dir.clone(), blobs.clone(), others);
        Ok(Node {
            control: threads.control_client(),
            snapshots: ClusterSnapshots {
                source: SnapshotSource::new(threads.control.clone(), threads.side.clone()),
                prover: prover.clone(),
                server,
                blobs: blobs.clone(),
                retention: retention.clone(),
                records: threads.records.clone(),
            },
            backups: config
                .and_then(|config| Backups::new(config, signing.cluster, server, threads.room.floor_bytes())),
            role: threads.role.clone(),
            membership: threads.membership.clone(),
            server,
            is_local: local.is_some(),
            records: threads.records.clone(),
            audit: AuditRecords(threads.audit.reader().clone()),
            refusals: threads.refusals.clone(),
            blobs,
            claims: Arc::default(),
            shown: ShownOutputs::default(),
            retention,
            items: Arc::default(),
            executor: local.map(|local| local.executor.clone()),
            remote_logs: cluster.map(|cluster| cluster.remote_logs.clone()),
            worker_versions: WorkerVersions::default(),
            signing,
            prover,
            issuing,
            keyring: Arc::new(keyring),
            events: threads.events.clone(),
            rate: threads.rate.clone(),
            samples: threads.samples.clone(),
            over_time: OverTime::default(),
            machine_pools: ReportedPools::default(),
            waiters: Waiters::default(),
            cache_index: std::sync::Mutex::new(Index::new(threads.records.clone(), data_dir.clone())),
            data_dir,
            shutdown: Notify::new(),
            new_gates: Arc::default(),
            confirmations: Confirmations::default(),
            activity: Arc::new(Activity::new()),
            uploads: ConcurrencyLimit::new(UPLOAD_LIMIT),
            open_streams: ConcurrencyLimit::new(OPEN_STREAM_LIMIT),
            reports: ConcurrencyLimit::new(REPORT_LIMIT),
            simulations: ConcurrencyLimit::new(SIMULATION_LIMIT),
            configured_rate: crate::intake::configured_rate(options.intake),
            prices: config.and_then(|config| config.prices.clone()),
            webhooks: Arc::new(Webhooks::new(options.webhooks.clone())),
            providers: Providers::new(config.map(|config| config.oidc.clone()).unwrap_or_default()),
            health: Arc::new(health),
            troubles,
            raise_obstacle: RaiseObstacle::default(),
            pressure: threads.pressure.clone(),
            meters: threads.meters.clone(),
            traces: Traces::start(options.traces, &options.span_source, threads.meters.clone())?,
            disk: threads.room.clone(),
            capacity: local.map(|local| local.executor.resources()),
            local_worker: local.filter(|local| !local.queues_unplaceable).map(|_| std::sync::OnceLock::new()),
            loopback: local.map(|local| local.loopback.clone()),
        })
    }

    /// Finds the outputs of ended tasks for the attempts of a worker.
    pub fn gatherer(&self) -> Gatherer {
        Gatherer {
            records: self.records.clone(),
            kept: self.control.kept.clone(),
            gap: self.control.gap.clone(),
            blobs: self.blobs.local.clone(),
        }
    }

    /// Decrypts secrets for the attempts of a worker.
    pub fn vault(&self) -> Vault {
        Vault { cluster: self.signing.cluster, control: self.control.clone(), keyring: self.keyring.clone() }
    }

    /// Whether the disk has room for new work.
    pub fn must_have_room(&self) -> Result<(), Problem> {
        self.disk.refusal().map_or(Ok(()), Err)
    }

    /// Takes a place for an upload by a principal of this scope.
    pub async fn admit_upload(&self, scope: Scope) -> Result<Permit, Problem> {
        self.must_have_room()?;
        self.uploads.take(scope).await
    }

    pub fn tenant_name(&self, id: TenantId) -> String {
        self.membership.borrow().tenant_name(id)
    }

    /// Whether this server answers requests that only the leader can answer. The only server of a local cluster always
    /// does.
    pub fn leads(&self) -> bool {
        self.is_local || self.role.borrow().leads
    }

    /// The servers with a full disk. Only the leader knows those of the others.
    pub fn full_servers(&self) -> BTreeSet<u64> {
        let mut others = self.health.others();
        others.retain(|_, peer| peer.troubles.iter().any(|one| one.condition == Condition::DiskFull));
        others.into_keys().chain(self.disk.refusal().map(|_| self.server)).collect()
    }

    /// The files of the servers that answer, by number. With a bucket, servers have none.
    pub fn copies(&self) -> BTreeMap<u64, CopyStatus> {
        let scans = self.health.scans(self.server).into_iter().filter(|_| !self.blobs.is_disk_a_cache());
        let status = |scan: BlobScan| CopyStatus {
            complete: !scan.servers.is_empty(),
            needed: scan.needed,
            lacking: scan.lacking,
        };
        scans.map(|(number, scan)| (number, status(scan))).collect()
    }

    /// The name of a worker by its identity, while it belongs to the cluster.
    pub fn worker_name(&self, identity: &grey_proof::Digest) -> Option<String> {
        let name = self.membership().node(identity).map(|row| row.name.clone());
        name.or_else(|| self.is_local.then(grey_node::config::host_name))
    }

    /// The current nodes, tenants and tokens.
    pub fn membership(&self) -> Arc<MembershipView> {
        self.membership.borrow().clone()
    }
}
