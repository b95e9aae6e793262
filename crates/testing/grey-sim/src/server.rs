//! A server: the real replica and the real store on a simulated disk, with the work of the node's threads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use grey_core::{
    Applied, Command, Effect, FromWorker, HistoryRecord, JobId, NodeStanding, NodeVersion, State, ToWorker,
};
use grey_disk::{Disk, StoreError};
use grey_proof::{Digest, VerifyingKey, stored_hash_count};
use grey_replica::{
    Options, Output, Peer, PeerMessage, PersistBatch, Replica, ReplicaError, Server as Replicated,
    ServerOptions, ServerOutput, StepLimits, TakenCheckpoint, Ticket, UncheckedReport,
};
use grey_store::{RecordKey, RecordKind, Storage, StorageOptions};

use crate::cost::{Cost, Meter, recorded_bytes, stated_bytes};
use crate::disk::SimulatedDisk;
use crate::message::{Ask, Packet, Told};
use crate::network::NodeIndex;
use crate::protocol::Recorder;
use crate::transfer::{Arrival, Arriving, Source};

/// Size of history segments. They are small, so that runs seal some.
pub const SEGMENT_BYTES: u64 = 32 * 1024;
/// The kind of the records of reports.
pub const REPORTS: RecordKind = RecordKind(1);

/// Number of threads that verify reports. All reports of a worker go to the same thread.
const CHECK_THREADS: usize = 2;

/// Requests to the log thread.
enum LogRequest {
    Persist(PersistBatch),
    Truncate(u64),
}

/// Requests to the side thread, in the order of the log.
enum HistoryRequest {
    Effects(Vec<Effect>),
    Checkpoint(Box<TakenCheckpoint>),
    /// Replace the state by a snapshot. The log thread gets the same batch afterwards.
    Install(Box<PersistBatch>),
}

/// Requests of a server to the simulated world.
pub enum Ordered {
    /// Send a message to another node.
    Send { to: NodeIndex, packet: Packet },
    /// The log thread starts a write of this many entries, with this many bytes.
    LogWork { entries: u64, bytes: u64 },
    /// The side thread starts a write of this many bytes of records.
    SideWork { bytes: u64 },
    /// Verify a report outside the control thread, for this time.
    Check { report: Box<UncheckedReport>, took_us: u64 },
    /// Schedule another turn for the remaining work.
    GoOn,
    /// An entry was applied.
    Applied { term: u64, index: u64, applied: Applied },
    /// A snapshot replaced the state.
    Installed { index: u64 },
    /// A connection was made.
    Connected,
    /// A failed write showed that a connection is broken.
    Disconnected,
    /// Its role changed.
    Role { leads: bool, leader: u64, term: u64 },
}

/// The reason why a server ends.
#[derive(Debug)]
pub enum Ended {
    /// Its storage failed. The server restarts.
    Store(StoreError),
    /// Its replica returned a fatal error.
    Replica(String),
}

impl From<StoreError> for Ended {
    fn from(error: StoreError) -> Ended {
        Ended::Store(error)
    }
}

impl From<ReplicaError> for Ended {
    fn from(error: ReplicaError) -> Ended {
        Ended::Replica(error.to_string())
    }
}

/// Options for the start of a server.
pub struct StartOptions {
    pub id: u64,
    pub servers: u64,
    /// Number of founding voters: the first servers.
    pub founders: u64,
    pub election_seed: u64,
    pub checkpoint_bytes: u64,
    pub version: NodeVersion,
    #[cfg(feature = "mutants")]
    pub mutant: Option<grey_core::Mutant>,
    pub node_mutant: Option<crate::NodeMutant>,
    /// Options for its admission control, links and leases.
    pub behaviour: ServerOptions,
    /// Whether requests that arrive during a write of the log wait for the next write.
    pub paced: bool,
    /// The virtual time that its work takes.
    pub cost: Cost,
    /// Limits of one step of the replica.
    pub steps: StepLimits,
    /// Verifying keys of the workers.
    pub keys: Arc<BTreeMap<NodeIndex, VerifyingKey>>,
    pub nodes: Arc<BTreeMap<Digest, NodeIndex>>,
    pub traces_protocol: bool,
}

/// A server that is up.
pub struct Server {
    server: Replicated,
    /// Index of the checkpoint from which it restarted.
    pub restored_index: u64,
    /// Number of reports that this checkpoint covers.
    pub restored_reports: u64,
    storage: Storage,
    log_queue: VecDeque<LogRequest>,
    log_busy: bool,
    /// Number of requests in the present write. With `paced`, later ones wait for the next write.
    writing: usize,
    pub paced: bool,
    linked: bool,
    /// The other servers; empty without links.
    others: Vec<u64>,
    connected: BTreeSet<Peer>,
    /// Feature level that each other server understands.
    greeted: BTreeMap<u64, u16>,
    /// Peers to which writes fail.
    away: BTreeSet<Peer>,
    side_queue: VecDeque<HistoryRequest>,
    side_busy: bool,
    replies: BTreeMap<u64, (NodeIndex, u64)>,
    reads: BTreeMap<u64, (NodeIndex, u64, JobId)>,
    next_ticket: u64,
    keys: Arc<BTreeMap<NodeIndex, VerifyingKey>>,
    nodes: Arc<BTreeMap<Digest, NodeIndex>>,
    cost: Cost,
    /// Work of the control thread in its present turn.
    pub meter: Meter,
    /// End of the work of each thread that verifies reports, in microseconds of the world.
    checking_until_us: [u64; CHECK_THREADS],
    /// Bytes to hash for the report that arrived in this turn.
    check_bytes: u64,
    /// Whether another turn is scheduled for the remaining work.
    goes_on: bool,
    disk: Arc<dyn Disk>,
    /// Size of the pieces of a snapshot transfer.
    piece_bytes: usize,
    source: Source,
    arriving: Option<Arriving>,
    /// Number of the next transfer. Each life of a server starts at another number, so that it rejects pieces for an
    /// earlier life.
    next_transfer: u64,
    node_mutant: Option<crate::NodeMutant>,
    pub ordered: Vec<Ordered>,
    pub protocol: Option<Recorder>,
}

/// The founding voters, for a disk without a membership.
pub fn founding(founders: u64) -> Vec<u64> {
    (1..=founders).collect()
}

impl Server {
    /// Starts a server from its disk.
    pub fn start(disk: &SimulatedDisk, options: StartOptions) -> Result<Server, Ended> {
        let store = StorageOptions { segment_bytes: SEGMENT_BYTES };
        let (storage, mut recovered) = Storage::open(Arc::new(disk.clone()), &store)?;
        if recovered.membership.voters.is_empty() {
            recovered.membership.voters = founding(options.founders);
        }
        let restored_index = recovered.checkpoint_index;
        // The replica may apply later entries at once, so count the reports before it starts.
        let rows = recovered.rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()));
        let restored = State::load(rows).map_err(|error| Ended::Replica(error.to_string()))?;
        let restored_reports = restored.meta().log.size();
        let protocol =
            options.traces_protocol.then(|| Recorder::new(options.id, &recovered, &storage.log.reader()));
        let replica = Replica::with_limits(
            &Options {
                id: options.id,
                seed: options.election_seed,
                checkpoint_bytes: options.checkpoint_bytes,
                version: options.version,
                #[cfg(feature = "mutants")]
                mutant: options.mutant,
            },
            recovered,
            Box::new(storage.log.reader()),
            options.steps,
        )?;
        let linked = options.behaviour.links.is_some();
        let others = (1..=options.servers).filter(|other| linked && *other != options.id).collect();
        Ok(Server {
            server: Replicated::with_options(replica, options.behaviour)?,
            restored_index,
            restored_reports,
            storage,
            log_queue: VecDeque::new(),
            log_busy: false,
            writing: 0,
            paced: options.paced,
            linked,
            others,
            connected: BTreeSet::new(),
            greeted: BTreeMap::new(),
            away: BTreeSet::new(),
            side_queue: VecDeque::new(),
            side_busy: false,
            replies: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_ticket: 1,
            keys: options.keys,
            nodes: options.nodes,
            cost: options.cost,
            meter: Meter::new(options.cost),
            checking_until_us: [0; CHECK_THREADS],
            check_bytes: 0,
            goes_on: false,
            disk: Arc::new(disk.clone()),
            piece_bytes: usize::try_from(options.steps.message_bytes / 4).unwrap_or(usize::MAX),
            source: Source::default(),
            arriving: None,
            next_transfer: options.election_seed << 16,
            node_mutant: options.node_mutant,
            ordered: Vec::new(),
            protocol,
        })
    }

    fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    fn send(&mut self, to: NodeIndex, packet: Packet) {
        self.ordered.push(Ordered::Send { to, packet });
    }

    pub fn replica(&self) -> &Replica {
        self.server.replica()
    }

    /// Advances the node's monotonic time. The rest of the turn handles the outputs.
    pub fn elapse(&mut self, elapsed_ms: u64) -> Result<(), Ended> {
        self.server.elapse(elapsed_ms)?;
        for position in 0..self.others.len() {
            let Some(peer) = self.others.get(position).map(|other| Peer::Server(*other)) else { continue };
            if !self.connected.contains(&peer) && self.server.may_connect(peer).is_ok() {
                if self.away.contains(&peer) {
                    self.server.disconnected(peer);
                } else {
                    self.connect(peer)?;
                }
            }
        }
        self.source.elapse(elapsed_ms);
        if let Some(mut arriving) = self.arriving.take() {
            let arrival = arriving.elapse(elapsed_ms, &self.disk);
            self.arrived(arriving, arrival)?;
        }
        Ok(())
    }

    /// Continues or ends a snapshot transfer.
    fn arrived(&mut self, arriving: Arriving, arrival: Result<Arrival, StoreError>) -> Result<(), Ended> {
        // If the disk is full, the leader requests the transfer again later.
        match arrival.unwrap_or(Arrival::Ended(None)) {
            Arrival::Waits => self.arriving = Some(arriving),
            Arrival::Ask(from, asked) => {
                self.arriving = Some(arriving);
                self.send(from, *asked);
            }
            Arrival::Ended(snapshot) => self.server.replica_mut().fetched(snapshot)?,
        }
        Ok(())
    }

    fn connect(&mut self, peer: Peer) -> Result<(), Ended> {
        if self.linked && self.connected.insert(peer) {
            self.server.connected(peer)?;
            self.ordered.push(Ordered::Connected);
        }
        Ok(())
    }

    /// Sets whether writes to a peer fail. The server detects that only when it writes.
    pub fn set_away(&mut self, peer: Peer, away: bool) {
        if away {
            self.away.insert(peer);
        } else {
            self.away.remove(&peer);
        }
    }

    /// Sets the peers to which writes fail. Writes to all others succeed.
    pub fn set_all_away(&mut self, away: BTreeSet<Peer>) {
        self.away = away;
    }

    pub fn real(&mut self) -> &mut Replicated {
        &mut self.server
    }

    /// Sends all messages that the links allow. A failed write closes the connection.
    fn post(&mut self) {
        for peer in self.server.busy_peers() {
            if !self.connected.contains(&peer) {
                continue;
            }
            while let Some(parcel) = self.server.take(peer) {
                if self.away.contains(&peer) {
                    self.server.not_sent(peer, parcel.number);
                    self.server.disconnected(peer);
                    self.connected.remove(&peer);
                    self.ordered.push(Ordered::Disconnected);
                    break;
                }
                self.server.sent(peer, parcel.number);
                match (peer, parcel.message) {
                    (Peer::Server(to), PeerMessage::Server(bytes)) => self.send_engine(to, bytes),
                    (Peer::Worker(node), PeerMessage::Worker(message)) => self.send_worker(node, message),
                    _ => {}
                }
            }
        }
    }

    fn send_engine(&mut self, to: u64, bytes: Vec<u8>) {
        let to = usize::try_from(to.saturating_sub(1)).unwrap_or(usize::MAX);
        self.meter.coded(&bytes);
        self.send(to, Packet::Engine(bytes));
    }

    fn send_worker(&mut self, node: Digest, message: ToWorker) {
        if let Some(to) = self.nodes.get(&node).copied() {
            self.send(to, Packet::ToWorker(message));
        }
    }

    /// Records the version that another server announces when it connects.
    pub fn greeted(&mut self, server: u64, version: NodeVersion) {
        if self.greeted.get(&server) != Some(&version.understands) {
            self.greeted.insert(server, version.understands);
            self.server.heard_version(server, version);
        }
    }

    /// Handles a message.
    pub fn receive(&mut self, from: NodeIndex, packet: Packet) -> Result<(), Ended> {
        match packet {
            Packet::Engine(bytes) => {
                self.meter.coded(&bytes);
                match self.server.replica_mut().receive(&bytes) {
                    // The message is invalid, and the state of this server is unchanged.
                    Ok(()) | Err(ReplicaError::Refused { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Packet::Wanted(wanted) => {
                let applied_index = self.server.state().applied_index();
                let side = &self.storage.side;
                match self.source.answer(from, &wanted, side, applied_index, self.piece_bytes)? {
                    Some(pieces) => pieces.into_iter().for_each(|piece| self.send(from, piece)),
                    // The other server requests it again.
                    None => {
                        self.server.replica_mut().request_checkpoint();
                    }
                }
            }
            Packet::Piece(piece) => {
                if let Some(mut arriving) = self.arriving.take() {
                    let arrival = arriving.take(piece, &self.disk);
                    self.arrived(arriving, arrival)?;
                }
            }
            Packet::Request { number, ask } => {
                let ticket = self.ticket();
                match ask {
                    Ask::Propose(mut command) => {
                        if self.node_mutant == Some(crate::NodeMutant::TrustSender)
                            && let Command::Cancel(body) = &mut *command
                            && let grey_core::Target::Job(job) = body.target
                            && let Some(row) = self.server.state().jobs().get(&job)
                        {
                            body.tenant = row.info.tenant;
                        }
                        self.replies.insert(ticket.0, (from, number));
                        self.server.propose(ticket, *command);
                    }
                    Ask::Read(job) => {
                        if let Some(protocol) = &mut self.protocol {
                            protocol.asked(ticket.0);
                        }
                        self.reads.insert(ticket.0, (from, number, job));
                        self.server.read(ticket);
                    }
                }
            }
            Packet::FromWorker(FromWorker::Report(report))
                if self.node_mutant == Some(crate::NodeMutant::TrustReports) =>
            {
                let ticket = self.ticket();
                self.server.propose(ticket, Command::Report(report));
            }
            Packet::FromWorker(FromWorker::Register(mut body))
                if self.node_mutant == Some(crate::NodeMutant::TrustCertificate) =>
            {
                let owner =
                    self.keys.values().find(|key| Digest::of(&key.id().0) == body.certificate).copied();
                if let Some(key) = owner {
                    body.node = key.id();
                    self.connect(Peer::Worker(key.id()))?;
                    self.server.from_worker(&key, FromWorker::Register(body));
                }
            }
            Packet::FromWorker(message) => {
                if let FromWorker::Report(report) = &message {
                    self.check_bytes = stated_bytes(report);
                }
                let key = self.keys.get(&from).map(|key| (*key, key.id()));
                // The server accepts connections by the standing of the node in its own state.
                if let Some((key, node)) = key.filter(|(_, node)| !self.has_blocked(node)) {
                    self.connect(Peer::Worker(node))?;
                    self.server.from_worker(&key, message);
                }
            }
            Packet::ToWorker(_) | Packet::Reply { .. } => {}
        }
        self.act()
    }

    fn has_blocked(&self, node: &Digest) -> bool {
        let row = self.server.replica().state().node(node);
        row.is_some_and(|row| row.standing == NodeStanding::Blocked)
    }

    /// Handles a report that was verified outside the control thread.
    pub fn report_checked(&mut self, report: UncheckedReport) -> Result<(), Ended> {
        self.server.report_checked(report.verify());
        self.act()
    }

    /// Assigns a report to its verifying thread. Returns when it is verified.
    pub fn checked_at_us(&mut self, now_us: u64, report: &UncheckedReport, took_us: u64) -> u64 {
        let [first, ..] = report.node().0;
        let Some(until_us) = self.checking_until_us.get_mut(usize::from(first) % CHECK_THREADS) else {
            return now_us;
        };
        *until_us = now_us.max(*until_us) + took_us;
        *until_us
    }

    /// Runs a turn for the work that an earlier one left.
    pub fn go_on(&mut self) -> Result<(), Ended> {
        self.goes_on = false;
        self.act()
    }

    /// Handles the outputs of the server, within the limits of one turn.
    pub fn act(&mut self) -> Result<(), Ended> {
        self.server.flush()?;
        for output in self.server.outputs()? {
            match output {
                #[cfg(feature = "mutants")]
                ServerOutput::CheckReport(report)
                    if self.server.state().makes(grey_core::Mutant::VerifyInTurn) =>
                {
                    self.meter.checked(self.check_bytes);
                    self.server.report_checked(report.verify());
                }
                ServerOutput::CheckReport(report) => {
                    self.ordered
                        .push(Ordered::Check { report, took_us: self.cost.stated_us(self.check_bytes) });
                }
                // Simulated workers sample nothing.
                ServerOutput::Samples(_) | ServerOutput::GpuSamples(_) => {}
                ServerOutput::Replica(output) => self.carry_out(output)?,
                ServerOutput::ToWorker { node, message } => self.send_worker(node, message),
                ServerOutput::Refused(ticket, error) => {
                    let told = match error {
                        ReplicaError::NotLeader { leader } => Told::NotLeader(leader),
                        ReplicaError::Overloaded | ReplicaError::NotRaised { .. } => Told::Overloaded(None),
                        ReplicaError::AdmissionControl(refusal) => Told::Overloaded(Some(refusal)),
                        // Only an operator proposes commands that are not in force yet, and retries them.
                        ReplicaError::Rejected(_) => Told::Overloaded(None),
                        error => return Err(error.into()),
                    };
                    self.tell(ticket, told);
                }
            }
        }
        if self.server.is_behind() && !self.goes_on {
            self.goes_on = true;
            self.ordered.push(Ordered::GoOn);
        }
        if let Some(protocol) = &mut self.protocol {
            protocol.turned(self.server.replica());
        }
        self.post();
        Ok(())
    }

    fn tell(&mut self, ticket: Ticket, told: Told) {
        let asked = self.reads.remove(&ticket.0).map(|(node, number, _)| (node, number));
        if let Some((node, number)) = asked.or_else(|| self.replies.remove(&ticket.0)) {
            let advice = self.server.advice();
            self.send(node, Packet::Reply { number, told, advice });
        }
    }

    fn carry_out(&mut self, output: Output) -> Result<(), Ended> {
        if let (Some(protocol), Output::Persist(batch)) = (&mut self.protocol, &output) {
            protocol.writes(batch);
        }
        match output {
            // A snapshot goes to the side thread first, and then to the log thread.
            Output::Persist(batch) if batch.raft_snapshot.is_some() => {
                self.tell_side(HistoryRequest::Install(Box::new(batch)));
            }
            Output::Persist(batch) => self.tell_log(LogRequest::Persist(batch)),
            Output::Send { to, bytes, .. } => self.send_engine(to, bytes),
            Output::Applied { term, index, ticket, leads, applied } => {
                self.meter.applied(&applied, leads);
                let kept = applied
                    .effects
                    .iter()
                    .filter(|effect| matches!(effect, Effect::History(_) | Effect::LogGrew { .. }));
                let kept: Vec<Effect> = kept.cloned().collect();
                if !kept.is_empty() {
                    self.tell_side(HistoryRequest::Effects(kept));
                }
                if let Some(ticket) = ticket {
                    self.tell(ticket, Told::Applied(applied.answer.clone()));
                }
                self.ordered.push(Ordered::Applied { term, index, applied });
            }
            Output::Unknown(ticket) => self.tell(ticket, Told::Unknown),
            Output::Readable(ticket) => {
                if let Some((_, _, job)) = self.reads.get(&ticket.0).copied() {
                    let counts = self.server.state().jobs().get(&job).map(|job| job.counts);
                    if let Some(protocol) = &mut self.protocol {
                        protocol.answered(ticket.0, self.server.state().applied_index());
                    }
                    self.tell(ticket, Told::Read(counts));
                }
            }
            Output::Checkpoint(checkpoint) => {
                self.tell_side(HistoryRequest::Checkpoint(Box::new(checkpoint)))
            }
            Output::FetchSnapshot { from } => self.fetch(from)?,
            Output::Truncate(through) => self.tell_log(LogRequest::Truncate(through)),
            Output::Role { leads, leader, term } => {
                self.ordered.push(Ordered::Role { leads, leader, term });
            }
            Output::Installed { index, .. } => self.ordered.push(Ordered::Installed { index }),
            Output::Revoke { .. } | Output::Reconfigured { .. } | Output::Follower { .. } => {}
        }
        Ok(())
    }

    fn fetch(&mut self, from: u64) -> Result<(), Ended> {
        self.next_transfer += 1 << 8;
        let from = usize::try_from(from.saturating_sub(1)).unwrap_or(usize::MAX);
        match Arriving::begin(from, self.next_transfer, &self.disk) {
            Ok((arriving, asked)) => {
                self.arriving = Some(arriving);
                self.send(from, asked);
                Ok(())
            }
            Err(_) => Ok(self.server.replica_mut().fetched(None)?),
        }
    }

    fn tell_log(&mut self, request: LogRequest) {
        self.log_queue.push_back(request);
        self.wake_log();
    }

    fn wake_log(&mut self) {
        if !self.log_busy && !self.log_queue.is_empty() {
            self.log_busy = true;
            self.writing = self.log_queue.len();
            let batches = self.log_queue.iter().filter_map(|request| match request {
                LogRequest::Persist(batch) => Some(&batch.entries),
                LogRequest::Truncate(_) => None,
            });
            let (entries, bytes) = batches
                .flatten()
                .fold((0, 0), |(entries, bytes), entry| (entries + 1, bytes + entry.data.len() as u64));
            self.ordered.push(Ordered::LogWork { entries, bytes });
        }
    }

    fn tell_side(&mut self, request: HistoryRequest) {
        self.side_queue.push_back(request);
        self.wake_side();
    }

    fn wake_side(&mut self) {
        if !self.side_busy && !self.side_queue.is_empty() {
            self.side_busy = true;
            let effects = self.side_queue.iter().filter_map(|request| match request {
                HistoryRequest::Effects(effects) => Some(effects),
                HistoryRequest::Checkpoint(_) | HistoryRequest::Install(_) => None,
            });
            let bytes = effects.flatten().map(recorded_bytes).sum();
            self.ordered.push(Ordered::SideWork { bytes });
        }
    }

    /// Whether a write is in flight.
    pub fn is_writing(&self) -> bool {
        self.log_busy || self.side_busy
    }

    /// The log thread has finished. One sync writes all waiting requests, or with `paced` only those that waited when
    /// it began.
    pub fn log_done(&mut self) -> Result<(), Ended> {
        self.write_log()?;
        self.log_busy = false;
        self.act()?;
        self.wake_log();
        Ok(())
    }

    fn write_log(&mut self) -> Result<(), Ended> {
        let count = if self.paced { self.writing.min(self.log_queue.len()) } else { self.log_queue.len() };
        let (mut batches, mut truncate) = (Vec::new(), None);
        for request in self.log_queue.drain(..count) {
            match request {
                LogRequest::Persist(batch) => batches.push(batch),
                LogRequest::Truncate(index) => truncate = Some(index),
            }
        }
        self.storage.log.write(&batches, truncate)?;
        if let Some(protocol) = &mut self.protocol {
            protocol.stored(batches.len());
        }
        if let Some(last) = batches.last().map(|batch: &PersistBatch| batch.number) {
            self.server.replica_mut().persisted(last)?;
        }
        Ok(())
    }

    /// The side thread has finished all waiting requests, up to the first checkpoint or snapshot.
    pub fn side_done(&mut self) -> Result<(), Ended> {
        self.write_side()?;
        self.side_busy = false;
        self.act()?;
        self.wake_side();
        Ok(())
    }

    fn write_side(&mut self) -> Result<(), Ended> {
        let side = &mut self.storage.side;
        let mut records = Vec::new();
        while let Some(request) = self.side_queue.pop_front() {
            match request {
                HistoryRequest::Effects(effects) => {
                    for effect in effects {
                        match effect {
                            Effect::History(HistoryRecord::Report(record)) => {
                                let key = RecordKey { kind: REPORTS, key: record.position, subkey: 0 };
                                records.push((key, postcard::to_vec(&record).unwrap_or_default()));
                            }
                            Effect::History(HistoryRecord::Audit(leaf)) => {
                                // Reports and audit records share the positions of the log.
                                let key = RecordKey { kind: REPORTS, key: leaf.position, subkey: 0 };
                                records.push((key, leaf.bytes));
                            }
                            Effect::History(HistoryRecord::Verdict(leaf)) => {
                                let key = RecordKey { kind: REPORTS, key: leaf.position, subkey: 0 };
                                records.push((key, leaf.record().encode().unwrap_or_default()));
                            }
                            Effect::LogGrew { hashes, .. } => side.tree.append(&hashes)?,
                            _ => {}
                        }
                    }
                }
                HistoryRequest::Checkpoint(checkpoint) => {
                    side.append(records.iter().map(|(key, value)| (*key, value.as_slice())))?;
                    let checkpoint = checkpoint.encode();
                    side.write_checkpoint(&checkpoint)?;
                    self.server.replica_mut().checkpointed(checkpoint.truncate_through);
                    return Ok(());
                }
                HistoryRequest::Install(batch) => {
                    side.append(records.iter().map(|(key, value)| (*key, value.as_slice())))?;
                    if let Some(raft_snapshot) = &batch.raft_snapshot {
                        side.install(raft_snapshot)?;
                        // The file of an interrupted transfer is closed now. On a real server, only that transfer fails.
                        self.source = Source::default();
                    }
                    self.tell_log(LogRequest::Persist(*batch));
                    return Ok(());
                }
            }
        }
        side.append(records.iter().map(|(key, value)| (*key, value.as_slice())))?;
        Ok(())
    }

    /// Starts the writes that were in flight when the power failed. The disk decides how much of them it keeps.
    pub fn write_in_vain(&mut self) {
        if self.log_busy {
            drop(self.write_log());
        }
        if self.side_busy {
            drop(self.write_side());
        }
    }

    /// The stored hashes of the tree over the first `size` reports. `None` if one is not written yet, or came with a
    /// snapshot.
    pub fn tree_hashes(&self, size: u64) -> Option<Vec<Digest>> {
        (0..stored_hash_count(size)).map(|at| self.storage.side.tree.read(at).ok()).collect()
    }

    /// Digests of the reports in history, by position.
    pub fn history(&self) -> Result<BTreeMap<u64, Digest>, StoreError> {
        let from = RecordKey { kind: REPORTS, key: 0, subkey: 0 };
        let to = RecordKey { kind: REPORTS, key: u64::MAX, subkey: 0 };
        let found = self.storage.side.history.reader().scan(from, to, usize::MAX, false)?;
        Ok(found.into_iter().map(|(key, value)| (key.key, Digest::of(&value))).collect())
    }

    /// Proposes commands of the operator, who reads their outcome from the state.
    pub fn propose(&mut self, commands: Vec<Command>) -> Result<(), Ended> {
        for command in commands {
            let ticket = self.ticket();
            self.server.propose(ticket, command);
        }
        self.act()
    }
}
