//! One server of the control plane: a replica with admission control, links to peers, and the leader's duties towards
//! workers. Like the replica, it does no IO.

use std::collections::{BTreeMap, VecDeque};

use grey_core::{
    Answer, Applied, AttemptId, Command, Effect, FromWorker, Heartbeat, NodeVersion, RecordGpuSeries,
    RecordSeries, RegisterWorker, Rejection, ReportAnswer, Requester, State, TenantId, ToWorker,
    WorkerGpuSeries, WorkerId, WorkerMessage, WorkerSeries, limits,
};
use grey_health::{Advice, BreakerState, CallOutcome, CallRefused, Level};
use grey_proof::{Digest, VerifyingKey};

use crate::admission::{AdmissionControl, AdmissionOptions, RequestClass};
use crate::error::ReplicaError;
use crate::expiry::{Expiry, ExpiryOptions};
use crate::links::{LinkOptions, Links, OutgoingMessage, Peer, PeerMessage, Waiting};
use crate::members::RECONCILE_INTERVAL_MS;
use crate::offers::offers_for;
use crate::output::Output;
use crate::replica::{Replica, Ticket};
use crate::reports::{Reports, UncheckedReport};
use crate::revocations::PendingRevocations;
use crate::worker_monitor::{Endings, MonitorOptions, WorkerMonitor};

/// Tickets of the server's own proposals have this bit; clients' must not.
const INTERNAL_TICKET_BIT: u64 = 1 << 63;

/// A request or an event of a server. The caller handles them in order.
#[derive(Debug)]
pub enum ServerOutput {
    /// An output of the replica, without effects and answers for workers.
    Replica(Output),
    /// Send a message to a worker.
    ToWorker { node: Digest, message: ToWorker },
    /// Verify a report, then call [`Server::report_checked`]; those of one worker in order.
    CheckReport(Box<UncheckedReport>),
    /// A worker has sampled its running attempts.
    Samples(WorkerSeries),
    /// A worker has sampled the GPUs of its running attempts.
    GpuSamples(WorkerGpuSeries),
    /// A proposal or a read was refused. Nothing was proposed, and admission control charged nothing.
    Refused(Ticket, ReplicaError),
}

/// A worker that has announced itself to this server.
pub(crate) struct Session {
    pub(crate) incarnation: u64,
    pub(crate) session: u64,
    pub(crate) key: VerifyingKey,
    /// Its number, once the announcement was applied.
    pub(crate) worker: Option<WorkerId>,
    /// The offers that the worker understands and has not got yet.
    offers: Vec<WorkerMessage>,
    next_number: u64,
    pub(crate) reports: Reports,
}

/// The purpose of a proposal or a read of the server's own.
pub(crate) enum Pending {
    Registration {
        node: Digest,
        session: u64,
    },
    Report {
        node: Digest,
        session: u64,
        sequence: u64,
        worker: WorkerId,
        endings: Endings,
    },
    /// A message of a worker that needs no answer.
    Unanswered,
    /// A change of the cluster's nodes.
    Member,
    Watched(WorkerId),
    Confirmation {
        asked_ms: u64,
    },
}

/// Options of a server towards clients, workers and other servers.
#[derive(Debug, Clone, Default)]
pub struct ServerOptions {
    /// Failure detection of workers. Without it no worker is ever suspected or lost: for a cluster of 1 server whose
    /// only worker lives in the same process.
    pub watch: Option<MonitorOptions>,
    /// Admission control.
    pub admission: AdmissionOptions,
    /// Outboxes for other servers and for workers. Without them messages leave as outputs, unbounded: for the same
    /// cluster of 1 server.
    pub links: Option<LinkOptions>,
    /// The time in milliseconds until a spare takes the place of a lost voter; never if unset.
    pub replace_lost_after_ms: Option<u64>,
    /// The removal of lost workers; they stay if it is unset.
    pub expiry: Option<ExpiryOptions>,
}

/// A replica with its workers, admission control and links.
pub struct Server {
    pub(crate) replica: Replica,
    admission: AdmissionControl,
    links: Option<Links>,
    pub(crate) replace_lost_after_ms: Option<u64>,
    /// The servers that do not have all files yet. As spares, they replace no voter.
    pub awaiting_files: Vec<u64>,
    pub(crate) expiry: Expiry,
    /// The versions that other servers have reported.
    pub(crate) versions: BTreeMap<u64, NodeVersion>,
    watch_options: Option<MonitorOptions>,
    watch: Option<WorkerMonitor>,
    pub(crate) sessions: BTreeMap<Digest, Session>,
    pending: BTreeMap<u64, Pending>,
    recalls: PendingRevocations,
    queue: Vec<(Ticket, Vec<u8>)>,
    pub(crate) outputs: VecDeque<ServerOutput>,
    next_ticket: u64,
    /// The number of the last report that was given out for verification.
    pub(crate) last_check: u64,
    now_ms: u64,
    /// Wall clock for audit records of the server's own changes; 0 if unknown.
    wall_ms: u64,
    since_reconcile_ms: u64,
    /// The commit index at the last reconciliation of the membership. A learner that has this entry may vote. Under
    /// load, no learner ever has the newest one.
    pub(crate) committed_before: u64,
}

impl Server {
    /// A server with the default admission control and without links; see [`ServerOptions`].
    pub fn new(replica: Replica, watch: Option<MonitorOptions>) -> Server {
        Server::of(replica, watch, AdmissionControl::default(), None)
    }

    /// A server with options.
    ///
    /// # Errors
    /// [`ReplicaError::Health`] when options lie outside their bounds.
    pub fn with_options(replica: Replica, options: ServerOptions) -> Result<Server, ReplicaError> {
        let links = options.links.map(Links::new).transpose()?;
        let server = Server::of(replica, options.watch, AdmissionControl::new(&options.admission)?, links);
        let expiry = Expiry::new(options.expiry);
        Ok(Server { replace_lost_after_ms: options.replace_lost_after_ms, expiry, ..server })
    }

    fn of(
        replica: Replica,
        watch: Option<MonitorOptions>,
        admission: AdmissionControl,
        links: Option<Links>,
    ) -> Server {
        Server {
            replica,
            admission,
            links,
            replace_lost_after_ms: None,
            awaiting_files: Vec::new(),
            expiry: Expiry::default(),
            versions: BTreeMap::new(),
            watch_options: watch,
            watch: None,
            sessions: BTreeMap::new(),
            pending: BTreeMap::new(),
            recalls: PendingRevocations::default(),
            queue: Vec::new(),
            outputs: VecDeque::new(),
            next_ticket: 1,
            last_check: 0,
            now_ms: 0,
            wall_ms: 0,
            since_reconcile_ms: 0,
            committed_before: u64::MAX,
        }
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The replica, for messages between servers, disks and membership.
    pub fn replica_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }

    /// The state as of the last applied entry.
    pub fn state(&self) -> &State {
        self.replica.state()
    }

    /// Stores the version that another server has reported. The leader proposes to store it in the state.
    pub fn heard_version(&mut self, server: u64, version: NodeVersion) {
        // The sender belongs to the cluster, perhaps by an entry that is not applied here yet.
        self.versions.insert(server, version);
        if self.versions.len() > limits::SERVERS {
            let state = self.replica.state();
            self.versions.retain(|known, _| *known == server || state.node_of_server(*known).is_some());
        }
    }

    /// Queues a client's command if admission control accepts it; [`Server::flush`] proposes it. The outcome arrives
    /// with the same ticket, which must be below 2^63 and is used once.
    pub fn propose(&mut self, ticket: Ticket, command: Command) {
        self.propose_waited(ticket, command, 0);
    }

    /// Like [`Server::propose`], for a command that has already waited for `waited_ms`. This counts as queueing delay.
    pub fn propose_waited(&mut self, ticket: Ticket, command: Command, waited_ms: u64) {
        let entrant = self.admission.entrant(self.replica.state(), &command);
        if let Err(error) = self.enter(ticket, command, entrant, waited_ms) {
            self.outputs.push_back(ServerOutput::Refused(ticket, error));
        }
    }

    fn enter(
        &mut self,
        ticket: Ticket,
        command: Command,
        entrant: RequestClass,
        waited_ms: u64,
    ) -> Result<(), ReplicaError> {
        // Check for leadership first, so that a follower charges nothing for a refusal.
        self.replica.must_take_proposals()?;
        self.admission.ask(&entrant, self.now_ms)?;
        let bytes = self.replica.encode(command)?;
        self.admission.admit(ticket, entrant, bytes.len() as u64, waited_ms, self.now_ms)?;
        self.queue.push((ticket, bytes));
        Ok(())
    }

    /// Sets the wall clock of audit records. No decision depends on it.
    pub fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
    }

    /// Queues a command of the server's own, within the capacity that is reserved for it.
    pub(crate) fn propose_own(&mut self, pending: Pending, command: Command) {
        let entrant =
            if matches!(pending, Pending::Watched(_)) { RequestClass::Life } else { RequestClass::Ending };
        let ticket = self.ticket(pending);
        let command = match self.wall_ms {
            0 => command,
            wall_ms => command.requested_by(Requester::cluster(wall_ms)),
        };
        if self.enter(ticket, command, entrant, 0).is_err()
            && let Some(pending) = self.pending.remove(&ticket.0)
        {
            self.proposal_failed(&pending);
        }
    }

    /// Requests a linearizable read.
    pub fn read(&mut self, ticket: Ticket) {
        let admitted = self.admission.admit_read(ticket).map_err(ReplicaError::from);
        if let Err(error) = admitted.and_then(|()| self.replica.read(ticket)) {
            self.admission.read_ended(ticket);
            self.outputs.push_back(ServerOutput::Refused(ticket, error));
        }
    }

    /// The load level of admission control. Every refusal contains it, and so do answers to clients near the limit.
    pub fn level(&self) -> Level {
        self.admission.level()
    }

    /// The load level for one tenant, which includes the tenant's queue.
    pub fn level_for(&self, tenant: TenantId) -> Level {
        self.admission.level_for(self.replica.state(), tenant)
    }

    /// The advice to senders at this level.
    pub fn advice(&self) -> Advice {
        self.admission.advice()
    }

    /// Accepted proposals in flight.
    pub fn under_way(&self) -> usize {
        self.admission.under_way()
    }

    /// Whether a connection to a peer may be tried now. The caller reports the result with [`Server::connected`] or
    /// [`Server::disconnected`].
    ///
    /// # Errors
    /// [`CallRefused`] when it failed too often or too recently.
    pub fn may_connect(&mut self, peer: Peer) -> Result<(), CallRefused> {
        let now_ms = self.now_ms;
        self.links.as_mut().map_or(Ok(()), |links| links.may_connect(peer, now_ms))
    }

    /// Reports a new connection to a peer, opened by either side. It starts with a small window and an empty outbox.
    ///
    /// # Errors
    /// [`ReplicaError::Health`] at the maximum of peers.
    pub fn connected(&mut self, peer: Peer) -> Result<(), ReplicaError> {
        let now_ms = self.now_ms;
        match &mut self.links {
            Some(links) => Ok(links.connected(peer, now_ms)?),
            None => Ok(()),
        }
    }

    /// Reports that the connection to a peer was lost, or could not be made.
    pub fn disconnected(&mut self, peer: Peer) {
        let Some(links) = &mut self.links else { return };
        links.disconnected(peer, self.now_ms);
        match peer {
            Peer::Server(server) => self.replica.unreachable(server),
            // Its queued messages are lost, and the session needs every one of them.
            Peer::Worker(node) => drop(self.sessions.remove(&node)),
        }
    }

    /// Peers with messages that are queued or being written. For the others, [`Server::take`] returns nothing.
    pub fn busy_peers(&self) -> Vec<Peer> {
        self.links.as_ref().map(Links::busy).unwrap_or_default()
    }

    /// The next message to write to a peer, if it is connected, its window has room and its breaker allows it. The
    /// caller then calls [`Server::sent`] or [`Server::not_sent`]. Always `None` without links.
    pub fn take(&mut self, peer: Peer) -> Option<OutgoingMessage> {
        loop {
            let sending = self.links.as_mut()?.take(peer, self.now_ms)?;
            let message = match (sending.message, peer) {
                (Waiting::Server(bytes), _) => Some(PeerMessage::Server(bytes)),
                (Waiting::Worker { incarnation, session, message }, Peer::Worker(node)) => {
                    self.numbered(node, incarnation, session, message).map(PeerMessage::Worker)
                }
                (Waiting::Worker { .. }, Peer::Server(_)) => None,
            };
            match message {
                Some(message) => {
                    let (number, deadline_ms) = (sending.number, sending.deadline_ms);
                    return Some(OutgoingMessage { number, deadline_ms, message });
                }
                None => self.sent(peer, sending.number),
            }
        }
    }

    /// Reports that a parcel was written.
    pub fn sent(&mut self, peer: Peer, number: u64) {
        if let Some(links) = &mut self.links {
            links.settled(peer, number, CallOutcome::Succeeded, self.now_ms);
        }
    }

    /// Reports that a parcel could not be written.
    pub fn not_sent(&mut self, peer: Peer, number: u64) {
        let Some(links) = &mut self.links else { return };
        links.settled(peer, number, CallOutcome::Failed, self.now_ms);
        self.lost_on_the_way(peer);
    }

    /// The load level of a peer's outbox; `None` for one that was never connected.
    pub fn outbox_level(&self, peer: Peer) -> Option<Level> {
        self.links.as_ref()?.level(peer)
    }

    /// The state of the breaker for another server; `None` for a worker, and for a server that was never tried.
    pub fn breaker_state(&mut self, peer: Peer) -> Option<BreakerState> {
        let now_ms = self.now_ms;
        self.links.as_mut()?.breaker_state(peer, now_ms)
    }

    /// Handles the loss of a message to a peer.
    fn lost_on_the_way(&mut self, peer: Peer) {
        match peer {
            Peer::Server(server) => self.replica.unreachable(server),
            Peer::Worker(node) => self.end_session(node),
        }
    }

    /// Ends the session of a worker. This is necessary after a lost message, because the worker waits for every number.
    pub(crate) fn end_session(&mut self, node: Digest) {
        if let Some(links) = &mut self.links {
            links.clear(node);
        }
        if let Some(known) = self.sessions.remove(&node) {
            self.unavailable(node, known.incarnation, known.session);
        }
    }

    /// Advances the time by the node's monotonic clock. Call it before handling messages that arrived meanwhile,
    /// because the server grants leases by the time since its leadership was confirmed.
    pub fn elapse(&mut self, elapsed_ms: u64) -> Result<(), ReplicaError> {
        self.now_ms = self.now_ms.saturating_add(elapsed_ms);
        self.replica.elapse(elapsed_ms)?;
        let now_ms = self.now_ms;
        self.admission.tick(now_ms);
        let late = self.links.as_mut().map(|links| links.tick(now_ms)).unwrap_or_default();
        late.into_iter().for_each(|peer| self.lost_on_the_way(peer));
        self.since_reconcile_ms = self.since_reconcile_ms.saturating_add(elapsed_ms);
        if self.since_reconcile_ms >= RECONCILE_INTERVAL_MS {
            self.since_reconcile_ms = 0;
            self.reconcile_membership(now_ms)?;
        }
        let Some(watch) = &mut self.watch else { return Ok(()) };
        #[cfg(feature = "mutants")]
        if self.replica.mutant == Some(grey_core::Mutant::SuspectWhileLate) {
            watch.suspect_while_late(self.replica.state(), now_ms);
        }
        let commands = watch.tick(self.replica.state(), now_ms)?;
        if watch.wants_confirmation(now_ms) {
            let ticket = self.ticket(Pending::Confirmation { asked_ms: now_ms });
            if self.replica.read(ticket).is_err() {
                self.pending.remove(&ticket.0);
            }
        }
        for (worker, command) in commands {
            self.propose_own(Pending::Watched(worker), command);
        }
        Ok(())
    }

    /// Forgets the ticket of a proposal that was not made.
    pub(crate) fn forget(&mut self, ticket: Ticket) {
        self.pending.remove(&ticket.0);
    }

    pub(crate) fn ticket(&mut self, pending: Pending) -> Ticket {
        let number = INTERNAL_TICKET_BIT | self.next_ticket;
        self.next_ticket += 1;
        self.pending.insert(number, pending);
        Ticket(number)
    }

    /// Handles a worker's message; `key` has authenticated its connection. Pass the messages of one connection in
    /// order, and none of an earlier connection after one of a later connection.
    pub fn from_worker(&mut self, key: &VerifyingKey, message: FromWorker) {
        let node = key.id();
        match message {
            FromWorker::Register(body) => self.announced(node, key, body),
            FromWorker::Report(report) => self.reported(node, report),
            FromWorker::Revoked(body) => {
                // Ignore it until the worker's latest announcement is applied: the worker may hold returned attempts
                // again.
                let known = self.sessions.get(&node).is_some_and(|known| {
                    known.incarnation == body.incarnation && known.worker == Some(body.worker)
                });
                if known {
                    self.propose_own(Pending::Unanswered, Command::Revoked(body));
                }
            }
            FromWorker::Extend(body) => self.propose_for(node, body.worker, Command::ExtendLease(body)),
            FromWorker::Save(body) => self.propose_for(node, body.worker, Command::SaveState(body)),
            FromWorker::Series(body) => {
                self.propose_for(node, body.worker, Command::RecordSeries(RecordSeries(body)))
            }
            FromWorker::Samples(body) if self.speaks_for(node, body.worker) && body.is_valid() => {
                self.outputs.push_back(ServerOutput::Samples(body));
            }
            FromWorker::GpuSeries(body) => {
                self.propose_for(node, body.worker, Command::RecordGpuSeries(RecordGpuSeries(body)))
            }
            FromWorker::GpuSamples(body) if self.speaks_for(node, body.worker) && body.is_valid() => {
                self.outputs.push_back(ServerOutput::GpuSamples(body));
            }
            FromWorker::Park(body) if !self.replica.state().is_parked(body.attempt.task) => {
                self.propose_for(node, body.worker, Command::ParkAttempt(body))
            }
            FromWorker::Samples(_) | FromWorker::GpuSamples(_) | FromWorker::Park(_) => {}
            FromWorker::Heartbeat(heartbeat) => self.heartbeat(node, heartbeat),
        }
    }

    fn speaks_for(&self, node: Digest, worker: WorkerId) -> bool {
        self.sessions.get(&node).is_some_and(|known| known.worker == Some(worker))
    }

    /// Proposes a command of a node about its own worker.
    fn propose_for(&mut self, node: Digest, worker: WorkerId, command: Command) {
        if self.speaks_for(node, worker) {
            self.propose_own(Pending::Unanswered, command);
        }
    }

    fn announced(&mut self, node: Digest, key: &VerifyingKey, body: RegisterWorker) {
        let newer = |known: &Session| (body.incarnation, body.session) > (known.incarnation, known.session);
        // A node can announce only itself. An announcement that is not newer than the session has been answered.
        if body.node != node || self.sessions.get(&node).is_some_and(|known| !newer(known)) {
            return;
        }
        if !self.replica.leads() || !self.replica.state().is_served() {
            return self.unavailable(node, body.incarnation, body.session);
        }
        let offers = offers_for(&body.abilities);
        let session = body.session;
        let opened = Session {
            incarnation: body.incarnation,
            session,
            key: *key,
            worker: None,
            offers,
            next_number: 0,
            reports: Reports::default(),
        };
        self.sessions.insert(node, opened);
        self.propose_own(Pending::Registration { node, session }, Command::RegisterWorker(body));
    }

    pub(crate) fn unavailable(&mut self, node: Digest, incarnation: u64, session: u64) {
        let message = WorkerMessage::Unavailable { leader: self.replica.leader() };
        match &mut self.links {
            // If the outbox refuses it, the worker's own timeout ends the wait.
            Some(links) => drop(links.push_worker(node, incarnation, session, message, self.now_ms)),
            None => {
                let message = ToWorker { incarnation, session, number: 0, message };
                self.outputs.push_back(ServerOutput::ToWorker { node, message });
            }
        }
    }

    fn heartbeat(&mut self, node: Digest, heartbeat: Heartbeat) {
        let known = self.sessions.get(&node).is_some_and(|known| {
            (known.incarnation, known.session) == (heartbeat.incarnation, heartbeat.session)
                && known.worker == Some(heartbeat.worker)
        });
        if !known {
            return self.unavailable(node, heartbeat.incarnation, heartbeat.session);
        }
        let granted = match &mut self.watch {
            Some(watch) => watch.heard(heartbeat.worker, self.now_ms),
            None => self.watch_options.is_none(),
        };
        if granted {
            self.send_in(node, heartbeat.session, WorkerMessage::Heard(heartbeat.number));
        }
        let due = self.recalls.due(self.replica.state(), heartbeat.worker, self.now_ms);
        if !due.is_empty() {
            self.recall(heartbeat.worker, due);
        }
    }

    /// Sends within a session, if it is still the node's.
    pub(crate) fn send_in(&mut self, node: Digest, session: u64, message: WorkerMessage) {
        let known = self.sessions.get(&node).filter(|known| known.session == session);
        let Some(incarnation) = known.map(|known| known.incarnation) else { return };
        if let Some(links) = &mut self.links {
            if !links.push_worker(node, incarnation, session, message, self.now_ms) {
                self.end_session(node);
            }
        } else if let Some(message) = self.numbered(node, incarnation, session, message) {
            self.outputs.push_back(ServerOutput::ToWorker { node, message });
        }
    }

    /// A message with its number, if its session is still the node's.
    fn numbered(
        &mut self,
        node: Digest,
        incarnation: u64,
        session: u64,
        message: WorkerMessage,
    ) -> Option<ToWorker> {
        if matches!(message, WorkerMessage::Unavailable { .. }) {
            return Some(ToWorker { incarnation, session, number: 0, message });
        }
        let known = self.sessions.get_mut(&node).filter(|known| known.session == session)?;
        let number = known.next_number;
        known.next_number += 1;
        Some(ToWorker { incarnation: known.incarnation, session, number, message })
    }

    /// Sends to a worker that is registered here. The others lose nothing: after their announcement, they receive what
    /// they lack.
    fn send_to(&mut self, worker: WorkerId, message: WorkerMessage) {
        let Some(node) = self.replica.state().workers().get(&worker).map(|row| row.node) else { return };
        let session = self.sessions.get(&node).filter(|known| known.worker == Some(worker));
        if let Some(session) = session.map(|known| known.session) {
            self.send_in(node, session, message);
        }
    }

    /// Revokes attempts of a worker, and again until the state shows the result.
    fn recall(&mut self, worker: WorkerId, attempts: Vec<AttemptId>) {
        self.recalls.asked(self.replica.state(), worker, &attempts, self.now_ms);
        self.send_to(worker, WorkerMessage::Revoke(attempts));
    }

    /// Proposes all queued commands. They share one sync of the disk.
    pub fn flush(&mut self) -> Result<(), ReplicaError> {
        if self.queue.is_empty() {
            return Ok(());
        }
        let queue = core::mem::take(&mut self.queue);
        for (ticket, error) in self.replica.propose_encoded(queue)? {
            self.admission.dropped(ticket, self.now_ms);
            match self.pending.remove(&ticket.0) {
                Some(pending) => self.proposal_failed(&pending),
                None => self.outputs.push_back(ServerOutput::Refused(ticket, error)),
            }
        }
        Ok(())
    }

    /// Whether work is left for another step. The next call of [`Server::outputs`] does it.
    pub fn is_behind(&self) -> bool {
        self.replica.is_behind()
    }

    /// The pending outputs, in order. The caller drains them after every call.
    pub fn outputs(&mut self) -> Result<Vec<ServerOutput>, ReplicaError> {
        self.replica.go_on()?;
        let replica: Vec<Output> = self.replica.outputs().collect();
        for output in replica {
            self.translate(output)?;
        }
        Ok(self.outputs.drain(..).collect())
    }

    fn translate(&mut self, output: Output) -> Result<(), ReplicaError> {
        match output {
            Output::Applied { term, index, ticket, leads, mut applied } => {
                if let Some(ticket) = ticket {
                    self.admission.applied(ticket, self.now_ms);
                }
                // This entry may have raised the feature level.
                if self.replica.leads() {
                    self.begin_watch()?;
                }
                let pending = ticket.and_then(|ticket| self.pending.remove(&ticket.0));
                let ticket = if pending.is_some() { None } else { ticket };
                if let Some(pending) = pending {
                    self.answered(&pending, &applied)?;
                }
                applied.effects = self.dispatch_worker_effects(applied.effects, leads);
                let output = Output::Applied { term, index, ticket, leads, applied };
                self.outputs.push_back(ServerOutput::Replica(output));
            }
            Output::Unknown(ticket) => {
                self.admission.dropped(ticket, self.now_ms);
                self.admission.read_ended(ticket);
                match self.pending.remove(&ticket.0) {
                    Some(pending) => self.proposal_failed(&pending),
                    None => self.outputs.push_back(ServerOutput::Replica(Output::Unknown(ticket))),
                }
            }
            Output::Readable(ticket) => match self.pending.remove(&ticket.0) {
                Some(Pending::Confirmation { asked_ms }) => {
                    if let Some(watch) = &mut self.watch {
                        watch.confirmed(asked_ms);
                    }
                }
                _ => {
                    self.admission.read_ended(ticket);
                    self.outputs.push_back(ServerOutput::Replica(Output::Readable(ticket)));
                }
            },
            Output::Send { to, class, bytes } => match &mut self.links {
                Some(links) => {
                    if !links.push_server(to, class, bytes, self.now_ms) {
                        self.replica.unreachable(to);
                    }
                }
                None => self.outputs.push_back(ServerOutput::Replica(Output::Send { to, class, bytes })),
            },
            Output::Reconfigured { ticket, changed } => match self.pending.remove(&ticket.0) {
                Some(_) => {}
                None => {
                    self.outputs.push_back(ServerOutput::Replica(Output::Reconfigured { ticket, changed }));
                }
            },
            Output::Revoke { worker, attempts } => self.recall(worker, attempts),
            Output::Role { leads, leader, term } => {
                self.change_role(leads)?;
                self.outputs.push_back(ServerOutput::Replica(Output::Role { leads, leader, term }));
            }
            other => self.outputs.push_back(ServerOutput::Replica(other)),
        }
        Ok(())
    }

    fn change_role(&mut self, leads: bool) -> Result<(), ReplicaError> {
        if !leads {
            self.watch = None;
            self.recalls = PendingRevocations::default();
            // Notify the workers, so that they look for the new leader at once instead of waiting for an answer.
            for (node, known) in core::mem::take(&mut self.sessions) {
                self.unavailable(node, known.incarnation, known.session);
            }
            return Ok(());
        }
        self.begin_watch()
    }

    /// Begins to watch the workers, once they can register. Before that, their silence says nothing about them.
    fn begin_watch(&mut self) -> Result<(), ReplicaError> {
        if self.watch.is_none()
            && self.replica.state().is_served()
            && let Some(options) = &self.watch_options
        {
            self.watch = Some(WorkerMonitor::new(options, self.replica.state(), self.now_ms)?);
        }
        Ok(())
    }

    /// Sends the effects for workers, if this server leads. Returns the others.
    fn dispatch_worker_effects(&mut self, effects: Vec<Effect>, leads: bool) -> Vec<Effect> {
        let mut kept = Vec::with_capacity(effects.len());
        for effect in effects {
            let (worker, message) = match effect {
                Effect::History(_) | Effect::LogGrew { .. } | Effect::Event(_) | Effect::StateDropped(_) => {
                    kept.push(effect);
                    continue;
                }
                _ if !leads => continue,
                Effect::Revoke { worker, attempts } => {
                    self.recall(worker, attempts);
                    continue;
                }
                Effect::Assign(assigned) => {
                    (assigned.placement.worker, WorkerMessage::Assign(Box::new(assigned)))
                }
                Effect::Stop { worker, attempt } => (worker, WorkerMessage::Stop(attempt)),
                Effect::KeyboardInterrupt { worker, attempt } => {
                    (worker, WorkerMessage::KeyboardInterrupt(attempt))
                }
                Effect::Interrupt { worker, attempt, grace_ms } => {
                    (worker, WorkerMessage::Interrupt(attempt, grace_ms))
                }
                Effect::StateSaved { worker, attempt, digest } => {
                    (worker, WorkerMessage::Saved(attempt, digest))
                }
                Effect::ChangeTimeout { worker, attempts, timeout_ms } => {
                    (worker, WorkerMessage::ChangeTimeout(attempts, timeout_ms))
                }
                Effect::Tolerate { worker, tolerances } => (worker, WorkerMessage::Tolerate(tolerances)),
            };
            self.send_to(worker, message);
        }
        kept
    }

    /// Handles the answer to a proposal of the server's own.
    fn answered(&mut self, pending: &Pending, applied: &Applied) -> Result<(), ReplicaError> {
        match (pending, &applied.answer) {
            (Pending::Registration { node, session }, Ok(Answer::Registered { worker, unknown })) => {
                let Some(known) = self.sessions.get_mut(node).filter(|known| known.session == *session)
                else {
                    return Ok(());
                };
                known.worker = Some(*worker);
                let offers = core::mem::take(&mut known.offers);
                self.recalls.forget(*worker);
                if let Some(watch) = &mut self.watch {
                    watch.registered(*worker, self.replica.state(), self.now_ms)?;
                }
                // Once registered, the worker sends its unanswered reports again.
                for offer in offers {
                    self.send_in(*node, *session, offer);
                }
                let message = WorkerMessage::Registered { worker: *worker, unknown: unknown.clone() };
                self.send_in(*node, *session, message);
            }
            (Pending::Registration { .. }, _) => self.proposal_failed(pending),
            (Pending::Report { node, session, sequence, worker, endings }, answer) => {
                if let (Ok(_), Some(watch)) = (answer, &mut self.watch) {
                    watch.ended(*worker, *endings, self.now_ms)?;
                }
                let answer = match answer {
                    Ok(_) => ReportAnswer::Accepted,
                    Err(Rejection::ReportOutOfOrder { .. }) => ReportAnswer::TooEarly,
                    Err(_) => ReportAnswer::Unregistered,
                };
                self.answer_report(*node, *session, *sequence, answer);
            }
            (Pending::Watched(worker), _) => {
                if let Some(watch) = &mut self.watch {
                    watch.settled(*worker);
                }
            }
            (Pending::Unanswered | Pending::Member | Pending::Confirmation { .. }, _) => {}
        }
        Ok(())
    }

    /// Handles a proposal or a read of the server's own that has failed.
    fn proposal_failed(&mut self, pending: &Pending) {
        match pending {
            Pending::Registration { node, session } | Pending::Report { node, session, .. } => {
                let known = self.sessions.get(node).filter(|known| known.session == *session);
                if let Some(incarnation) = known.map(|known| known.incarnation) {
                    self.sessions.remove(node);
                    self.unavailable(*node, incarnation, *session);
                }
            }
            Pending::Watched(worker) => {
                if let Some(watch) = &mut self.watch {
                    watch.lost(*worker);
                }
            }
            Pending::Unanswered | Pending::Member | Pending::Confirmation { .. } => {}
        }
    }
}
