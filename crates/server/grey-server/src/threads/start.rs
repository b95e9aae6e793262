//! The threads of a server, from its disk to its control thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel};
use std::thread::JoinHandle;

use grey_core::NodeVersion;
use grey_disk::Disk;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::error::NodeError;
use grey_node::membership::{FOUNDER, MembershipView, Role};
use grey_node::metrics::Meters;
use grey_node::random::seed;
use grey_node::spawn::spawn;
use grey_proof::{Digest, VerifyingKey};
use grey_replica::{Options, Replica, Server, ServerOptions};
use grey_store::{HistoryCollector, LOG_FILE, Storage, StorageOptions};
use tokio::sync::{Notify, watch};

use super::control::{Control, Wiring};
use super::disk_room::DiskRoom;
use super::end_rate::EndRate;
use super::event_log::EventLog;
use super::peers::Peers;
use super::pressure::Pressure;
use super::report_checkers::Checkers;
use super::writers::{HistoryProgress, log_thread, side_thread};
use crate::audit::RefusalTally;
use crate::control_client::ControlClient;
use crate::history::applied_retention::AppliedRetention;
use crate::history::records::Records;
use crate::messages::{HistoryGap, HistoryRequest, Message};
use crate::pools::ReportedPools;
use crate::samples::RunningSeries;

const MIB: u64 = 1024 * 1024;

/// The threads of a node. [`end`] joins them in an order in which no thread waits for one that has ended.
pub struct ThreadHandles {
    pub control: JoinHandle<Result<(), NodeError>>,
    pub log: JoinHandle<Result<(), NodeError>>,
    pub side: JoinHandle<Result<(), NodeError>>,
    pub worker: Option<JoinHandle<Result<(), NodeError>>>,
    /// The collector, and the sender whose drop ends it.
    pub collector: Option<(JoinHandle<()>, Sender<()>)>,
}

/// A server's threads, and the channels and data that they share with request handlers.
pub struct ServerThreads {
    /// Whether the log had no entry at the start.
    pub is_first_start: bool,
    pub control: Sender<Message>,
    pub side: SyncSender<HistoryRequest>,
    pub history: HistoryCollector,
    pub worker: (Sender<WorkerMessage>, Option<Receiver<WorkerMessage>>),
    pub kept: watch::Receiver<u64>,
    pub gap: watch::Sender<HistoryGap>,
    pub role: watch::Receiver<Role>,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    pub events: Arc<EventLog>,
    pub rate: Arc<EndRate>,
    pub samples: Arc<RunningSeries>,
    pub pools: Arc<ReportedPools>,
    pub pressure: Arc<Pressure>,
    pub meters: Arc<Meters>,
    pub ended: Arc<Notify>,
    pub handles: ThreadHandles,
    pub records: Records,
    pub retention: Arc<AppliedRetention>,
    pub audit: HistoryCollector,
    pub refusals: Arc<RefusalTally>,
    pub tree: grey_store::TreeFile,
    pub(crate) room: Arc<DiskRoom>,
}

impl ServerThreads {
    /// A client of the control thread.
    pub fn control_client(&self) -> ControlClient {
        ControlClient { sender: self.control.clone(), kept: self.kept.clone(), gap: self.gap.subscribe() }
    }
}

/// Options for [`start_server_threads`].
pub struct ServerThreadsOptions {
    pub server: u64,
    /// The cluster to which the log must belong.
    pub cluster: Digest,
    /// Bytes of log after which a checkpoint is due.
    pub checkpoint_bytes: u64,
    pub version: NodeVersion,
    /// How it behaves towards clients, workers and other servers.
    pub behaviour: ServerOptions,
    /// The key of the worker in the same process, where there is one.
    pub worker_key: Option<VerifyingKey>,
    /// Connections to other servers and to workers.
    pub peers: Option<Peers>,
    /// Receives the blobs that reports name.
    pub blobs_to_fetch: Option<tokio::sync::mpsc::Sender<grey_core::BlobReference>>,
    /// Receives the numbers of servers from which to fetch a snapshot.
    pub snapshots: Option<tokio::sync::mpsc::UnboundedSender<u64>>,
    /// Whether all entries of the log count as committed. Only for recovery, when no other server is left.
    pub commits_entire_log: bool,
}

/// The version of this program. With a limit, the server acts as an earlier version.
pub fn own_version(feature_level_limit: Option<u16>) -> NodeVersion {
    let newest = NodeVersion::newest(env!("CARGO_PKG_VERSION"));
    let understands = feature_level_limit.map_or(newest.understands, |limit| newest.understands.min(limit));
    NodeVersion { understands, ..newest }
}

/// Recovers a server from its disk, and starts its threads.
pub fn start_server_threads(
    disk: Arc<dyn Disk>,
    data_dir: &Path,
    options: ServerThreadsOptions,
) -> Result<ServerThreads, NodeError> {
    // If the disk is full, the reserve of an earlier process provides the space to start.
    let room = Arc::new(DiskRoom::new(data_dir.to_path_buf())?);
    // There is no log at the first start.
    let log_bytes = std::fs::metadata(data_dir.join(LOG_FILE)).map_or(0, |log| log.len());
    tracing::info!("reading the log, {} MiB", log_bytes.div_ceil(MIB));
    let (storage, mut recovered) = Storage::open_unless_log_is_lost(disk, &StorageOptions::default())?;
    if recovered.membership.voters.is_empty() {
        recovered.membership.voters = vec![FOUNDER];
    }
    if options.commits_entire_log {
        recovered.hard_state.commit = recovered.last_index;
    }
    let retention = Arc::<AppliedRetention>::default();
    let records = Records::new(storage.side.history.reader(), retention.clone());
    let tree = storage.side.tree.clone();
    let (history, audit) = (storage.side.history.collector(), storage.side.audit.collector());
    let replica_options = Options {
        id: options.server,
        seed: seed()?,
        checkpoint_bytes: options.checkpoint_bytes,
        version: options.version,
    };
    let (checkpoint_index, is_first_start) = (recovered.checkpoint_index, recovered.last_index == 0);
    let replica = Replica::new(&replica_options, recovered, Box::new(storage.log.reader()))
        .map_err(NodeError::of_part)?;
    if replica.state().meta().cluster.is_some_and(|cluster| cluster != options.cluster) {
        return Err(NodeError::ForeignKeys { directory: data_dir.display().to_string() });
    }
    let server = Server::with_options(replica, options.behaviour).map_err(NodeError::of_part)?;
    let (control, messages) = channel();
    let (worker, worker_messages) = channel();
    let (kept_sender, kept) = watch::channel(checkpoint_index);
    let gap = watch::Sender::new(HistoryGap::up_to(storage.side.gap()));
    let (role_sender, role) = watch::channel(Role::default());
    let (membership_sender, membership) = watch::channel(Arc::default());
    let events = Arc::new(EventLog::new(checkpoint_index));
    let ended = Arc::new(Notify::new());
    let meters = Arc::new(Meters::default());
    let (log_requests, log) = log_thread(storage.log, control.clone(), meters.clone())?;
    let news = HistoryProgress { kept: kept_sender, gap: gap.clone() };
    let (side_requests, side) = side_thread(storage.side, log_requests.clone(), control.clone(), news)?;
    let (rate, pressure) = (Arc::new(EndRate::new()), Arc::new(Pressure::default()));
    let samples = Arc::new(RunningSeries::default());
    let pools = Arc::new(ReportedPools::default());
    let wiring = Wiring {
        log: log_requests,
        side: side_requests.clone(),
        checkers: Checkers::start(&control)?,
        worker: options.worker_key.map(|key| (worker.clone(), key)),
        peers: options.peers,
        blobs_to_fetch: options.blobs_to_fetch,
        snapshots: options.snapshots,
        events: events.clone(),
        role: role_sender,
        membership: membership_sender,
        retention: retention.clone(),
        rate: rate.clone(),
        samples: samples.clone(),
        pools: pools.clone(),
        pressure: pressure.clone(),
        meters: meters.clone(),
        room: room.clone(),
    };
    let tell = ended.clone();
    let control_thread = spawn("control", move || {
        let outcome = Control::new(server, wiring).run(&messages);
        tell.notify_one();
        outcome
    })?;
    Ok(ServerThreads {
        is_first_start,
        control,
        side: side_requests,
        history,
        worker: (worker, Some(worker_messages)),
        kept,
        gap,
        role,
        membership,
        events,
        rate,
        samples,
        pools,
        pressure,
        meters,
        ended,
        handles: ThreadHandles { control: control_thread, log, side, worker: None, collector: None },
        records,
        retention,
        audit,
        refusals: Arc::default(),
        tree,
        room,
    })
}

/// Ends the threads, and returns the first error. The control thread comes after the writing threads, because its own
/// error may only be that one of them has ended.
pub fn end(threads: ServerThreads) -> Result<(), NodeError> {
    let ThreadHandles { control, log, side, worker, collector } = threads.handles;
    let collector = collector.map(|(handle, running)| {
        drop(running);
        handle
    });
    drop(threads.worker.0.send(WorkerMessage::End));
    drop(threads.control.send(Message::Stop));
    drop((threads.control, threads.worker, threads.events));
    let joined = |handle: JoinHandle<Result<(), NodeError>>, name| {
        handle.join().unwrap_or(Err(NodeError::ThreadEnded(name)))
    };
    let worker = worker.map_or(Ok(()), |handle| joined(handle, "worker"));
    let control = joined(control, "control");
    // The collector waits for no other thread, and continues its work after the next start.
    let collected =
        collector.map_or(Ok(()), |handle| handle.join()).map_err(|_| NodeError::ThreadEnded("collector"));
    drop(threads.side.send(HistoryRequest::Stop));
    let (side, log) = (joined(side, "history"), joined(log, "log"));
    worker.and(log).and(side).and(control).and(collected)
}

pub async fn ask<T: Send + 'static>(
    threads: &ServerThreads,
    read: impl FnOnce(&grey_core::State) -> T + Send + 'static,
) -> Result<T, NodeError> {
    let (reply, answer) = tokio::sync::oneshot::channel();
    let read = Box::new(move |replica: Result<&Replica, _>| {
        if let Ok(replica) = replica {
            // A requester that has disconnected needs no answer.
            drop(reply.send(read(replica.state())));
        }
    });
    drop(threads.control.send(Message::ReadLinearizable(read)));
    answer.await.map_err(|_| NodeError::ThreadEnded("control"))
}
