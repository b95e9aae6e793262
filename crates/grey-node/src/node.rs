//! The node as request handlers see it: they propose commands, read the state and history, and wait for the end of
//! jobs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use grey_agent::Executor;
use grey_api::Problem;
use grey_core::{Resources, TenantId};
use grey_exec::ProcessExecutor;
use grey_proof::PriceList;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::audit::{AuditRecords, RefusalTally};
use crate::auth::Scope;
use crate::backup::{Backups, ClusterSnapshots};
use crate::blobs::{BlobAccess, Blobs, ShownOutputs};
use crate::concurrency_limit::{ConcurrencyLimit, LimitOptions, Permit};
use crate::control_client::ControlClient;
use crate::credentials::{Issuing, Signing};
use crate::history::cache_index::Index;
use crate::history::records::Records;
use crate::membership::{MembershipView, ServerPlace};
use crate::messages::Role;
use crate::metrics::Meters;
use crate::oidc::Providers;
use crate::proofs::{Cosigners, Prover};
use crate::remote_logs::RemoteLogs;
use crate::retention::RetentionState;
use crate::samples::{OverTime, RunningSeries};
use crate::secrets::Keyring;
use crate::server::machine_pools::StartingPools;
use crate::server::refusal_recorder::record_refusals;
use crate::server::successors::Successors;
use crate::server::worker_versions::WorkerVersions;
use crate::server::{DiskRoom, EndRate, EventLog, Pressure, ServerThreads, SnapshotSource};
use crate::spawn::spawn_task;
use crate::traces::Traces;
use crate::webhooks::Webhooks;
use crate::worker::ItemLists;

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
pub(crate) struct Node {
    pub(crate) control: ControlClient,
    pub(crate) snapshots: ClusterSnapshots,
    /// Periodic backups, if they are configured.
    pub(crate) backups: Option<Arc<Backups>>,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) membership: watch::Receiver<Arc<MembershipView>>,
    /// This server's number.
    pub(crate) server: u64,
    /// Whether this process is the whole cluster.
    pub(crate) is_local: bool,
    pub(crate) records: Records,
    pub(crate) audit: AuditRecords,
    /// Requests that this server refused since the last audit record about them.
    pub(crate) refusals: Arc<RefusalTally>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) claims: Arc<BlobAccess>,
    pub(crate) shown: ShownOutputs,
    pub(crate) retention: Arc<RetentionState>,
    pub(crate) items: Arc<ItemLists>,
    /// The executor of this process. It has the logs of running tasks.
    pub(crate) process: Option<Arc<dyn Executor>>,
    /// The same executor, for programs inside of running tasks.
    pub(crate) programs: Option<Arc<ProcessExecutor>>,
    /// The logs of tasks that run on other machines, if there are any.
    pub(crate) remote_logs: Option<Arc<RemoteLogs>>,
    pub(crate) worker_versions: WorkerVersions,
    pub(crate) signing: Arc<Signing>,
    pub(crate) prover: Arc<Prover>,
    /// Issues certificates; `None` in a local cluster.
    pub(crate) issuing: Option<Arc<Issuing>>,
    /// The key of the tenants' secrets.
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) rate: Arc<EndRate>,
    pub(crate) samples: Arc<RunningSeries>,
    pub(crate) over_time: OverTime,
    pub(crate) machine_pools: StartingPools,
    pub(crate) data_dir: PathBuf,
    pub(crate) shutdown: Notify,
    /// Wakes the loop that opens gates, when a job with one is submitted.
    pub(crate) new_gates: Arc<Notify>,
    pub(crate) cache_index: std::sync::Mutex<Index>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) uploads: ConcurrencyLimit,
    pub(crate) open_streams: ConcurrencyLimit,
    /// Places for reports on usage and fair shares.
    pub(crate) reports: ConcurrencyLimit,
    /// The place for a simulation.
    pub(crate) simulations: ConcurrencyLimit,
    /// The submission rate of tenants without a quota, if the configuration has one.
    pub(crate) configured_rate: Option<grey_core::RateLimit>,
    /// The prices in this server's configuration. They count until the state has prices.
    pub(crate) prices: Option<PriceList>,
    pub(crate) webhooks: Arc<Webhooks>,
    /// The identity providers whose users can log in.
    pub(crate) providers: Providers,
    /// The other servers of a cluster; `None` in a local cluster.
    pub(crate) successors: Option<Successors>,
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) meters: Arc<Meters>,
    /// Exports traces, if they are on.
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) disk: Arc<DiskRoom>,
    /// The capacity of a local cluster's only worker: larger tasks would wait forever. `None` in other clusters, where
    /// a larger worker may join.
    pub(crate) capacity: Option<Resources>,
    /// Opens the loopback listener of a local cluster; `None` in other clusters, whose servers always listen.
    pub(crate) loopback: Option<LoopbackRequests>,
}

/// The address and the token of the loopback listener, or the reason why it cannot be opened.
pub(crate) type Opened = Result<(SocketAddr, String), String>;

/// Requests for the loopback listener.
pub(crate) type LoopbackRequests = mpsc::Sender<oneshot::Sender<Opened>>;

/// The time since the node last had an open request or live work.
pub(crate) struct Activity {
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
    pub(crate) fn enter(self: &Arc<Self>) -> ActivityGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        ActivityGuard(self.clone())
    }

    /// How long no request has been open.
    pub(crate) fn idle(&self) -> Duration {
        if self.open.load(Ordering::Relaxed) > 0 {
            return Duration::ZERO;
        }
        Duration::from_millis(self.now_ms().saturating_sub(self.last_ms.load(Ordering::Relaxed)))
    }

    /// Restarts the idle time.
    pub(crate) fn touch(&self) {
        self.last_ms.store(self.now_ms(), Ordering::Relaxed);
    }
}

/// One open request.
pub(crate) struct ActivityGuard(Arc<Activity>);

impl Drop for ActivityGuard {
    fn drop(&mut self) {
        self.0.touch();
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The parts of a node that a local cluster and a server of several make differently.
pub(crate) struct NodeParts {
    pub(crate) server: u64,
    pub(crate) is_local: bool,
    pub(crate) data_dir: PathBuf,
    pub(crate) snapshots: SnapshotSource,
    pub(crate) backups: Option<Arc<Backups>>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) retention: Arc<RetentionState>,
    pub(crate) items: Arc<ItemLists>,
    pub(crate) process: Option<Arc<ProcessExecutor>>,
    pub(crate) remote_logs: Option<Arc<RemoteLogs>>,
    pub(crate) worker_versions: WorkerVersions,
    pub(crate) signing: Arc<Signing>,
    pub(crate) issuing: Option<Arc<Issuing>>,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) cosigners: Option<Cosigners>,
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) capacity: Option<Resources>,
    pub(crate) configured_rate: Option<grey_core::RateLimit>,
    pub(crate) prices: Option<PriceList>,
    pub(crate) webhooks: Arc<Webhooks>,
    pub(crate) loopback: Option<LoopbackRequests>,
    pub(crate) providers: Providers,
    /// The other servers of a cluster; `None` in a local cluster.
    pub(crate) successors: Option<Successors>,
}

impl Node {
    /// Connects the parts with the threads of the server.
    pub(crate) fn new(threads: &ServerThreads, parts: NodeParts) -> Arc<Node> {
        let control = threads.control_client();
        let prover = Arc::new(Prover {
            control: control.clone(),
            membership: threads.membership.clone(),
            signing: parts.signing.clone(),
            issuing: parts.issuing.clone(),
            tree: threads.tree.clone(),
            cosigners: parts.cosigners,
        });
        let snapshots = ClusterSnapshots {
            source: parts.snapshots,
            prover: prover.clone(),
            server: parts.server,
            blobs: parts.blobs.clone(),
            retention: parts.retention.clone(),
            records: threads.records.clone(),
        };
        spawn_task("audit", record_refusals(Arc::downgrade(&threads.refusals), control.clone()));
        Arc::new(Node {
            control,
            snapshots,
            backups: parts.backups,
            role: threads.role.clone(),
            membership: threads.membership.clone(),
            server: parts.server,
            is_local: parts.is_local,
            records: threads.records.clone(),
            audit: AuditRecords(threads.audit.reader().clone()),
            refusals: threads.refusals.clone(),
            blobs: parts.blobs,
            claims: Arc::default(),
            shown: ShownOutputs::default(),
            retention: parts.retention,
            items: parts.items,
            process: parts.process.clone().map(|process| process as Arc<dyn Executor>),
            programs: parts.process,
            remote_logs: parts.remote_logs,
            worker_versions: parts.worker_versions,
            signing: parts.signing,
            prover,
            issuing: parts.issuing,
            keyring: parts.keyring,
            events: threads.events.clone(),
            rate: threads.rate.clone(),
            samples: threads.samples.clone(),
            over_time: OverTime::default(),
            machine_pools: StartingPools::default(),
            cache_index: std::sync::Mutex::new(Index::new(threads.records.clone(), parts.data_dir.clone())),
            data_dir: parts.data_dir,
            shutdown: Notify::new(),
            new_gates: Arc::default(),
            activity: Arc::new(Activity::new()),
            uploads: ConcurrencyLimit::new(UPLOAD_LIMIT),
            open_streams: ConcurrencyLimit::new(OPEN_STREAM_LIMIT),
            reports: ConcurrencyLimit::new(REPORT_LIMIT),
            simulations: ConcurrencyLimit::new(SIMULATION_LIMIT),
            configured_rate: parts.configured_rate,
            prices: parts.prices,
            webhooks: parts.webhooks,
            providers: parts.providers,
            successors: parts.successors,
            pressure: threads.pressure.clone(),
            meters: threads.meters.clone(),
            traces: parts.traces,
            disk: threads.room.clone(),
            capacity: parts.capacity,
            loopback: parts.loopback,
        })
    }

    /// Whether the disk has room for new work.
    pub(crate) fn must_have_room(&self) -> Result<(), Problem> {
        self.disk.refusal().map_or(Ok(()), Err)
    }

    /// Takes a place for an upload by a principal of this scope.
    pub(crate) async fn admit_upload(&self, scope: Scope) -> Result<Permit, Problem> {
        self.must_have_room()?;
        self.uploads.take(scope).await
    }

    pub(crate) fn tenant_name(&self, id: TenantId) -> String {
        self.membership.borrow().tenant_name(id)
    }

    /// Whether this server answers requests that only the leader can answer. The only server of a local cluster always
    /// does.
    pub(crate) fn leads(&self) -> bool {
        self.is_local || self.role.borrow().leads
    }

    /// The numbers of the other servers that can lead, and have room on their disks.
    pub(crate) async fn ready_successors(&self) -> Vec<u64> {
        let Some(successors) = &self.successors else { return Vec::new() };
        let mut others: Vec<ServerPlace> = self.membership().servers().collect();
        others.retain(|place| place.number != self.server);
        successors.ready(&others).await
    }

    /// The servers with a full disk. Only the leader knows those of the others.
    pub(crate) fn full_servers(&self) -> BTreeSet<u64> {
        let mut full = self.successors.as_ref().map(|others| others.full().clone()).unwrap_or_default();
        full.extend(self.disk.refusal().map(|_| self.server));
        full
    }

    /// The name of a worker by its identity, while it belongs to the cluster.
    pub(crate) fn worker_name(&self, identity: &grey_proof::Digest) -> Option<String> {
        let name = self.membership().node(identity).map(|row| row.name.clone());
        name.or_else(|| self.is_local.then(crate::config::host_name))
    }

    /// The current nodes, tenants and tokens.
    pub(crate) fn membership(&self) -> Arc<MembershipView> {
        self.membership.borrow().clone()
    }
}
