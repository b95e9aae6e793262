//! Messages to the thread of a worker, and from it to the loopback listener of a local cluster.

use std::net::SocketAddr;
use std::time::Duration;

use grey_agent::{Execution, ExecutorEvent};
use grey_core::{AttemptId, AttemptResult, DirectoryReference, ToWorker, Usage};
use grey_proof::Digest;
use grey_proof::provenance::{Input, Item};
use tokio::sync::oneshot;

use crate::error::GatherError;
use crate::metrics::WorkerSample;

/// A message to the worker's thread.
pub enum WorkerMessage {
    /// A message from the leader.
    FromLeader(ToWorker),
    /// The connection to a server is open.
    Connected,
    /// The connection ended.
    Disconnected,
    /// The worker has other labels.
    Labels(Vec<(String, String)>),
    /// An event of an executor.
    Event(ExecutorEvent),
    /// The preparation of an attempt's inputs has ended.
    Prepared(Box<Execution>, Result<Received, GatherError>),
    /// An attempt's outputs are stored.
    Stored(AttemptId, Box<AttemptResult>, Usage),
    /// A state of an attempt is durable. The task has completed it this long ago.
    SaveState(AttemptId, Box<DirectoryReference>, Duration),
    /// The last change to the outbox is durable.
    Persisted,
    /// The worker has another certificate.
    Certified(Digest, Box<grey_core::CertifiedTier>),
    /// List the blobs of results that no server has accepted yet.
    Unreported(oneshot::Sender<Vec<Digest>>),
    /// Collect the worker's metrics.
    CollectMetrics(oneshot::Sender<WorkerSample>),
    /// Take no more tasks. Return those that have not ended after this time, and answer once nothing is left.
    Drain { time: Duration, upload_timeout: Duration, drained: oneshot::Sender<()> },
    /// Give up the uploads of a drain, and answer once the leader knows of the dropped checkpoints.
    AbortDrain(oneshot::Sender<()>),
    /// Take no more tasks. Return those that have not started, and answer once the leader has them.
    Leave(oneshot::Sender<()>),
    /// The worker has got SIGCONT, which Slurm sends to all processes of an allocation before SIGTERM.
    Continued,
    /// The worker has got SIGTERM, and so may its tasks. `is_final` if they get no time to finish.
    Terminated { is_final: bool },
    /// Answer once the worker has held no task for this time.
    WhenIdle(Duration, oneshot::Sender<()>),
    /// Ask the cluster to remove the drained worker, and answer once it has agreed.
    Deregister(oneshot::Sender<()>),
    /// The node ends.
    End,
}

/// The inputs of an attempt that its specification does not name.
#[derive(Default)]
pub struct Received {
    pub item: Option<Item>,
    /// Output files of other tasks.
    pub gathered: Vec<Input>,
}

/// The address and the token of the loopback listener, or the reason why it cannot be opened.
pub type Opened = Result<(SocketAddr, String), String>;

/// Requests for the loopback listener.
pub type LoopbackRequests = tokio::sync::mpsc::Sender<oneshot::Sender<Opened>>;
