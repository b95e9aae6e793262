//! Messages between the threads of a server.

use std::sync::mpsc::Sender;
use std::time::Instant;

use bytes::Bytes;
use grey_core::{Answer, Command, Effect, FromWorker, JobId, NodeVersion, Rejection, TaskId};
use grey_disk::StoreError;
use grey_health::Level;
use grey_proof::VerifyingKey;
use grey_replica::{
    FetchedSnapshot, OutgoingMessage, Peer, PersistBatch, Replica, ReplicaError, ReportChecked,
    TakenCheckpoint,
};
use grey_store::{Frozen, SnapshotFacts, SnapshotPart};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::metrics::ServerSample;

/// A message to the control thread.
pub enum Message {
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
    /// The other servers that do not have all files yet.
    AwaitFiles(Vec<u64>),
    /// The snapshot that the replica requested; `None` if the transfer failed.
    Fetched(Option<Box<FetchedSnapshot>>),
    /// A writing thread ended.
    Failed(&'static str),
    /// End after a last checkpoint.
    Stop,
}

/// The result of a proposal.
#[derive(Debug)]
pub enum ProposalOutcome {
    /// It was committed and applied. The level tells how full admission control is for the tenant.
    Applied(Result<Answer, Rejection>, Level),
    /// It was not proposed.
    Refused(ReplicaError),
    /// It was proposed, and this node does not learn its result.
    Unknown,
}

/// A linearizable read: it runs when every entry that was committed before it is applied.
pub type LinearizableRead = Box<dyn FnOnce(Result<&Replica, ReplicaError>) + Send>;

/// An event that the task of a connection reports.
#[derive(Debug)]
pub enum PeerEvent {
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
pub enum HistoryRequest {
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
pub enum FillStep {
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
pub struct HistoryGap {
    /// Index up to which records are missing; 0 if history is complete.
    pub index: u64,
    /// Whether reads wait until the gap is closed. They do not if the servers that may have the records are unreachable.
    pub(crate) delays_reads: bool,
}

impl HistoryGap {
    pub(crate) fn up_to(index: u64) -> HistoryGap {
        HistoryGap { index, delays_reads: index > 0 }
    }
}
