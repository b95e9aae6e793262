//! A running server, as handlers and background loops see it.
//!
//! A function takes the smallest part that it needs: [`LiveState`] to read the state or to propose a command,
//! [`StoredWork`] for history and files too, or one of the other parts. Its signature then says what it can reach.

mod activity;
mod live_state;
mod parts;
mod stored_work;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

pub use activity::{Activity, ActivityGuard};
use grey_api::health::Condition;
use grey_api::{CopyStatus, Problem};
use grey_blob::BlobStore;
use grey_node::attempts::local_executor::LocalExecutor;
use grey_node::attempts::messages::LoopbackRequests;
use grey_node::blobs::{Blobs, Bucket};
use grey_node::config::{Intake, Retention, ServerConfig, TracesConfig, WebhookHosts};
use grey_node::credentials::{Issuing, Signing};
use grey_node::error::NodeError;
use grey_node::node_client::ClusterLink;
use grey_node::traces::{SpanSource, Traces};
use grey_node::troubles::Troubles;
use grey_proof::PriceList;
use grey_wire::BlobScan;
pub use live_state::LiveState;
use parking_lot::Mutex;
pub use parts::{Admission, Keys, Monitoring, ResultCache, Workers};
pub use stored_work::StoredWork;
use tokio::sync::Notify;

use crate::audit::AuditRecords;
use crate::auth::Scope;
use crate::auth::shown_outputs::ShownOutputs;
use crate::backup::{Backups, ClusterSnapshots};
use crate::concurrency_limit::Permit;
use crate::confirmations::Confirmations;
use crate::health::{Peers, ServerHealth};
use crate::history::cache_index::Index;
use crate::intake::configured_rate;
use crate::oidc::Providers;
use crate::proofs::{Cosigners, Prover};
use crate::raise_obstacle::RaiseObstacle;
use crate::remote_logs::RemoteLogs;
use crate::retention::RetentionState;
use crate::samples::OverTime;
use crate::secrets::{Keyring, Vault};
use crate::threads::waiters::Waiters;
use crate::threads::worker_versions::WorkerVersions;
use crate::threads::{ServerThreads, SnapshotSource};
use crate::webhooks::Webhooks;

/// A running server. Only code that needs several of its parts takes all of it.
pub struct Node {
    pub live: Arc<LiveState>,
    pub stored: Arc<StoredWork>,
    pub keys: Arc<Keys>,
    pub admission: Admission,
    pub monitoring: Arc<Monitoring>,
    pub cache: ResultCache,
    pub workers: Arc<Workers>,
    pub snapshots: ClusterSnapshots,
    /// Periodic backups, if they are configured.
    pub backups: Option<Arc<Backups>>,
    pub waiters: Waiters,
    pub data_dir: PathBuf,
    pub shutdown: Notify,
    /// The prices in this server's configuration. They count until the state has prices.
    pub prices: Option<PriceList>,
    pub webhooks: Arc<Webhooks>,
    /// The identity providers whose users can log in.
    pub providers: Providers,
    /// Opens the loopback listener of a local cluster; `None` in other clusters, whose servers always listen.
    pub loopback: Option<LoopbackRequests>,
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
        let server = options.server;
        let data_dir = options.data_dir.to_path_buf();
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
        let cluster = cluster.as_deref();
        let config = cluster.map(|cluster| cluster.config);
        let live = Arc::new(LiveState {
            control: threads.control_client(),
            role: threads.role.clone(),
            membership: threads.membership.clone(),
            server,
            is_local: local.is_some(),
            pools: threads.pools.clone(),
        });
        let stored = Arc::new(StoredWork {
            live: live.clone(),
            records: threads.records.clone(),
            audit: AuditRecords(threads.audit.reader().clone()),
            blobs: Arc::new(blobs),
            claims: Arc::default(),
            shown: ShownOutputs::default(),
            retention: Arc::new(RetentionState::new(options.retention, threads.retention.clone())),
            items: Arc::default(),
            samples: threads.samples.clone(),
            disk: threads.room.clone(),
        });
        let keys = Arc::new(keys(threads, options.signing, server, &data_dir, cluster));
        let others = cluster.map(|cluster| cluster.for_health(server));
        let health =
            ServerHealth::new(threads, troubles.clone(), data_dir.clone(), stored.blobs.clone(), others);
        let monitoring = Arc::new(Monitoring {
            health: Arc::new(health),
            troubles,
            raise_obstacle: RaiseObstacle::default(),
            refusals: threads.refusals.clone(),
            meters: threads.meters.clone(),
            traces: Traces::start(options.traces, &options.span_source, threads.meters.clone())?,
            events: threads.events.clone(),
            rate: threads.rate.clone(),
            over_time: OverTime::default(),
            activity: Arc::new(Activity::new()),
        });
        let snapshots = ClusterSnapshots {
            source: SnapshotSource::new(threads.control.clone(), threads.side.clone()),
            prover: keys.prover.clone(),
            server,
            blobs: stored.blobs.clone(),
            retention: stored.retention.clone(),
            records: threads.records.clone(),
        };
        let floor_bytes = threads.room.floor_bytes();
        let backups =
            config.and_then(|config| Backups::new(config, keys.signing.cluster, server, floor_bytes));
        Ok(Node {
            live,
            stored,
            keys,
            admission: Admission::new(configured_rate(options.intake), threads.pressure.clone()),
            monitoring,
            cache: ResultCache {
                cache_index: Mutex::new(Index::new(threads.records.clone(), data_dir.clone())),
                confirmations: Confirmations::default(),
                new_gates: Arc::default(),
            },
            workers: Arc::new(workers(local.as_ref(), cluster)),
            snapshots,
            backups,
            waiters: Waiters::default(),
            data_dir,
            shutdown: Notify::new(),
            prices: config.and_then(|config| config.prices.clone()),
            webhooks: Arc::new(Webhooks::new(options.webhooks.clone())),
            providers: Providers::new(config.map(|config| config.oidc.clone()).unwrap_or_default()),
            loopback: local.map(|local| local.loopback),
        })
    }

    /// Decrypts secrets for the attempts of a worker.
    pub fn vault(&self) -> Vault {
        Vault {
            cluster: self.keys.signing.cluster,
            control: self.live.control.clone(),
            keyring: self.keys.keyring.clone(),
        }
    }

    /// Takes a place for an upload by a principal of this scope.
    pub async fn admit_upload(&self, scope: Scope) -> Result<Permit, Problem> {
        self.stored.must_have_room()?;
        self.admission.uploads.take(scope).await
    }

    /// The servers with a full disk. Only the leader knows those of the others.
    pub fn full_servers(&self) -> BTreeSet<u64> {
        let mut others = self.monitoring.health.others();
        others.retain(|_, peer| peer.troubles.iter().any(|one| one.condition == Condition::DiskFull));
        others.into_keys().chain(self.stored.disk.refusal().map(|_| self.live.server)).collect()
    }

    /// The files of the servers that answer, by number. With a bucket, servers have none.
    pub fn copies(&self) -> BTreeMap<u64, CopyStatus> {
        let scans = self
            .monitoring
            .health
            .scans(self.live.server)
            .into_iter()
            .filter(|_| !self.stored.blobs.is_disk_a_cache());
        let status = |scan: BlobScan| CopyStatus {
            complete: !scan.servers.is_empty(),
            needed: scan.needed,
            lacking: scan.lacking,
        };
        scans.map(|(number, scan)| (number, status(scan))).collect()
    }
}

fn keys(
    threads: &ServerThreads,
    signing: Signing,
    server: u64,
    data_dir: &Path,
    cluster: Option<&ServerParts<'_>>,
) -> Keys {
    let signing = Arc::new(signing);
    let issuing = cluster.map(|cluster| cluster.issuing.clone());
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
        data_dir.to_path_buf(),
        cluster.and_then(|cluster| cluster.config.secrets_key_file.clone()),
        threads.membership.clone(),
        cluster.map(|cluster| (cluster.link.servers(), server)),
    );
    Keys { signing, prover, issuing, keyring: Arc::new(keyring) }
}

fn workers(local: Option<&LocalParts>, cluster: Option<&ServerParts<'_>>) -> Workers {
    let refuses_unplaceable = local.is_some_and(|local| !local.queues_unplaceable);
    Workers {
        executor: local.map(|local| local.executor.clone()),
        remote_logs: cluster.map(|cluster| cluster.remote_logs.clone()),
        worker_versions: WorkerVersions::default(),
        capacity: local.map(|local| local.executor.resources()),
        local_worker: refuses_unplaceable.then(OnceLock::new),
    }
}
