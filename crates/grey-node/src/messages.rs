//! Messages between the threads of a node.

use std::net::SocketAddr;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use grey_agent::{Execution, ExecutorEvent};
use grey_core::{
    Answer, AttemptId, AttemptResult, Command, DirectoryReference, Effect, FromWorker, JobId, NodeVersion,
    Rejection, TaskId, ToWorker, Usage,
};
use grey_health::Level;
use grey_proof::provenance::{Input, Item};
use grey_proof::{Digest, VerifyingKey};
use grey_replica::{
    FetchedSnapshot, OutgoingMessage, Peer, PersistBatch, Replica, ReplicaError, ReportChecked,
    TakenCheckpoint,
};
use grey_store::{Frozen, SnapshotFacts, SnapshotPart, StoreError};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::error::GatherError;
use crate::metrics::{ServerSample, WorkerSample};

/// A message to the control thread.
pub(crate) enum Message {
    /// Propose a command that has waited since this time.
    Propose(Command, Instant, oneshot::Sender<ProposalOutcome>),
    /// Read the state, with everything that was committed before.
    ReadLinearizable(LinearizableRead),
    /// Reply when a job, or one task of it, has ended.
    WaitForEnd(JobId, Option<TaskId>, oneshot::Sender<()>),
    /// Read the state of this server, which may lag behind the leader's.
    ReadLocal(Box<dyn FnOnce(&Replica) + Send>),
    /// A message from the worker of this process.
    FromWorker(FromWorker),
    /// A message from another worker, with its key and the number of its connection.
    FromNode(VerifyingKey, u64, FromWorker),
    /// Collect the server's metrics.
    CollectMetrics(oneshot::Sender<ServerSample>),
    /// A message from another server.
    FromServer(u64, Bytes),
    /// An event of a connection.
    Peer(PeerEvent),
    /// Transfer leadership to this server, or to any that can lead. The reply names the server.
    TransferLeadership(Option<u64>, oneshot::Sender<Result<u64, ReplicaError>>),
    /// A worker's report was verified.
    ReportChecked(Box<ReportChecked>),
    /// The log is durable up to this batch.
    Persisted(u64),
    /// A checkpoint is durable.
    Checkpointed(u64),
    /// Write a checkpoint now, unless one is in flight.
    Checkpoint,
    /// The snapshot that the replica requested; `None` if the transfer failed.
    Fetched(Option<Box<FetchedSnapshot>>),
    /// A writing thread ended.
    Failed(&'static str),
    /// End after a last checkpoint.
    Stop,
}

/// The result of a proposal.
#[derive(Debug)]
pub(crate) enum ProposalOutcome {
    /// It was committed and applied. The level tells how full admission control is for the tenant.
    Applied(Result<Answer, Rejection>, Level),
    /// It was not proposed.
    Refused(ReplicaError),
    /// It was proposed, and this node does not learn its result.
    Unknown,
}

/// A linearizable read: it runs when every entry that was committed before it is applied.
pub(crate) type LinearizableRead = Box<dyn FnOnce(Result<&Replica, ReplicaError>) + Send>;

/// The leadership as this server sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Role {
    /// Whether this server leads.
    pub(crate) leads: bool,
    /// The number of the leader; 0 if it is unknown.
    pub(crate) leader: u64,
}

/// An event that the task of a connection reports.
#[derive(Debug)]
pub(crate) enum PeerEvent {
    /// Spare connections to a server probe it when `wanted` is notified.
    Probes { server: u64, wanted: std::sync::Weak<tokio::sync::Notify> },
    /// A server has answered a probe with the leader that it knows.
    Probed { server: u64, leader: u64 },
    /// A connection is open. Parcels for the peer go into the channel, which the window of the peer's outbox bounds.
    Connected {
        peer: Peer,
        /// The number of the connection, which is never reused.
        connection: u64,
        parcels: UnboundedSender<OutgoingMessage>,
    },
    /// A connection ended.
    Disconnected {
        peer: Peer,
        /// The number of the connection that ended.
        connection: u64,
    },
    /// A server reported its version.
    Version {
        /// The number of the server.
        server: u64,
        version: NodeVersion,
    },
    /// A server could not be reached.
    Unreachable(u64),
    /// A parcel was written.
    Written {
        peer: Peer,
        connection: u64,
        /// The parcel's number.
        number: u64,
    },
}

/// A request to the log thread.
pub(crate) enum LogRequest {
    /// Make a batch durable.
    Persist(PersistBatch),
    /// Drop entries up to an index.
    Truncate(u64),
}

/// A request to the side thread, in the order of the log.
pub(crate) enum HistoryRequest {
    /// Store the effects of an entry, and publish that everything up to its index is stored.
    Effects(u64, Vec<Effect>),
    /// Close the open segment of history, if it still has this number.
    Seal(u32),
    /// Close the open segment of audit records, if it still has this number.
    SealAudit(u32),
    /// Make everything so far durable, with the state.
    Checkpoint(Box<TakenCheckpoint>),
    /// Return the data as of the last checkpoint.
    Freeze(oneshot::Sender<Result<Option<Frozen>, StoreError>>),
    /// Replace the data by a snapshot, then pass the batch on to the log thread.
    Install(Box<PersistBatch>),
    /// Backfill history from another server's snapshot, and reply when the step is done: after the next
    /// checkpoint for a step that can close the gap.
    Fill(FillStep, Sender<()>),
    /// End the thread. Responses to slow clients can still hold senders.
    Stop,
}

/// A step in the transfer of another server's snapshot.
pub(crate) enum FillStep {
    /// The snapshot begins. Records of an unfinished transfer stay.
    Begin(SnapshotFacts),
    /// Some of its parts, in their order.
    Parts(Vec<SnapshotPart>),
    /// The snapshot is complete.
    End,
    /// No server has the missing history.
    Accept,
}

/// The history that this server lacks since it installed a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HistoryGap {
    /// Index up to which records are missing; 0 if history is complete.
    pub(crate) index: u64,
    /// Whether reads wait until the gap is closed. They do not if the servers that may have the records are unreachable.
    pub(crate) delays_reads: bool,
}

impl HistoryGap {
    pub(crate) fn up_to(index: u64) -> HistoryGap {
        HistoryGap { index, delays_reads: index > 0 }
    }
}

/// A message to the worker's thread.
pub(crate) enum WorkerMessage {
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
    /// Answer once the worker has held no task for this time.
    WhenIdle(Duration, oneshot::Sender<()>),
    /// Ask the cluster to remove the drained worker, and answer once it has agreed.
    Deregister(oneshot::Sender<()>),
    /// The node ends.
    End,
}

/// The inputs of an attempt that its specification does not name.
#[derive(Default)]
pub(crate) struct Received {
    pub(crate) item: Option<Item>,
    /// Output files of other tasks.
    pub(crate) gathered: Vec<Input>,
}

/// The address and the token of the loopback listener, or the reason why it cannot be opened.
pub(crate) type Opened = Result<(SocketAddr, String), String>;

/// Requests for the loopback listener.
pub(crate) type LoopbackRequests = tokio::sync::mpsc::Sender<oneshot::Sender<Opened>>;
