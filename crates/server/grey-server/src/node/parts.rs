//! The smaller parts of a node, each with the fields of one subject.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use grey_core::Resources;
use grey_node::attempts::local_executor::LocalExecutor;
use grey_node::credentials::{Issuing, Signing};
use grey_node::metrics::Meters;
use grey_node::traces::Traces;
use grey_node::troubles::Troubles;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::activity::Activity;
use crate::audit::RefusalTally;
use crate::concurrency_limit::{ConcurrencyLimit, LimitOptions};
use crate::confirmations::Confirmations;
use crate::health::ServerHealth;
use crate::history::cache_index::Index;
use crate::proofs::Prover;
use crate::raise_obstacle::RaiseObstacle;
use crate::remote_logs::RemoteLogs;
use crate::samples::OverTime;
use crate::secrets::Keyring;
use crate::threads::worker_versions::WorkerVersions;
use crate::threads::{EndRate, EventLog, Pressure};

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

/// The keys of a server, and the proofs that it signs with them.
pub struct Keys {
    pub signing: Arc<Signing>,
    pub prover: Arc<Prover>,
    /// Issues certificates; `None` in a local cluster.
    pub issuing: Option<Arc<Issuing>>,
    /// The key of the tenants' secrets.
    pub keyring: Arc<Keyring>,
}

/// The limits on the requests that a server takes at once.
pub struct Admission {
    pub(crate) uploads: ConcurrencyLimit,
    pub open_streams: ConcurrencyLimit,
    /// Places for reports on usage and fair shares.
    pub reports: ConcurrencyLimit,
    /// The place for a simulation.
    pub simulations: ConcurrencyLimit,
    /// The submission rate of tenants without a quota, if the configuration has one.
    pub configured_rate: Option<grey_core::RateLimit>,
    pub pressure: Arc<Pressure>,
}

impl Admission {
    pub(super) fn new(configured_rate: Option<grey_core::RateLimit>, pressure: Arc<Pressure>) -> Admission {
        Admission {
            uploads: ConcurrencyLimit::new(UPLOAD_LIMIT),
            open_streams: ConcurrencyLimit::new(OPEN_STREAM_LIMIT),
            reports: ConcurrencyLimit::new(REPORT_LIMIT),
            simulations: ConcurrencyLimit::new(SIMULATION_LIMIT),
            configured_rate,
            pressure,
        }
    }
}

/// The things that a server observes of itself and its cluster. None of them is replicated.
pub struct Monitoring {
    pub health: Arc<ServerHealth>,
    /// The conditions that this server sees of itself. The worker of a local cluster shares them.
    pub troubles: Troubles,
    /// The reason why a cluster below the oldest served level has not risen yet.
    pub raise_obstacle: RaiseObstacle,
    /// Requests that this server refused since the last audit record about them.
    pub refusals: Arc<RefusalTally>,
    pub meters: Arc<Meters>,
    /// Exports traces, if they are on.
    pub traces: Option<Arc<Traces>>,
    pub events: Arc<EventLog>,
    pub rate: Arc<EndRate>,
    pub over_time: OverTime,
    pub activity: Arc<Activity>,
}

/// The lookups of the result cache.
pub struct ResultCache {
    pub(crate) cache_index: Mutex<Index>,
    pub confirmations: Confirmations,
    /// Wakes the loop that opens gates, when a job with one is submitted.
    pub(crate) new_gates: Arc<Notify>,
}

/// The ways to workers outside of the log, and the facts that they report.
pub struct Workers {
    /// The executor of a local cluster.
    pub executor: Option<Arc<dyn LocalExecutor>>,
    /// The logs of tasks that run on other machines, if there are any.
    pub remote_logs: Option<Arc<RemoteLogs>>,
    pub worker_versions: WorkerVersions,
    /// The capacity of a local cluster's only worker: larger tasks would wait forever. `None` in other clusters, where
    /// a larger worker may join.
    pub capacity: Option<Resources>,
    /// Set if a local cluster looks for tasks that its worker cannot run. It holds a copy of the worker's row, so
    /// that a task which suits the worker is accepted without waiting for the control thread.
    pub local_worker: Option<OnceLock<Box<grey_core::Worker>>>,
}
