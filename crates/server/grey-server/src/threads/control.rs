//! The control thread. It owns the replica, turns requests into proposals, and executes the replica's outputs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender};
use std::time::{Duration, Instant};

use grey_core::{
    Answer, Applied, Command, Effect, Event, EventKind, FromWorker, HistoryRecord, JobId, Rejection, TaskId,
    TenantId,
};
use grey_health::Level;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::clock::wall_ms;
use grey_node::error::NodeError;
use grey_node::membership::{MembershipView, Role};
use grey_node::metrics::Meters;
use grey_node::spawn::spawn;
use grey_proof::{BlobReference, VerifyingKey};
use grey_replica::{Output, Peer, ReplicaError, Server, ServerOutput, Ticket};
use tokio::sync::{oneshot, watch};

use super::disk_room::DiskRoom;
use super::end_rate::EndRate;
use super::event_log::EventLog;
use super::peers::Peers;
use super::pressure::Pressure;
use super::report_checkers::Checkers;
use super::rest::Rest;
use super::turn::{Turn, Turns};
use crate::audit::attributed_to_cluster;
use crate::followers;
use crate::history::applied_retention::{AppliedRetention, RetentionView};
use crate::messages::{HistoryRequest, LinearizableRead, LogRequest, Message, ProposalOutcome};
use crate::metrics::{ServerSample, Tally};
use crate::pools::ReportedPools;
use crate::samples::RunningSeries;

/// The shortest time between 2 log lines about refused messages.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The channels from the control thread to the rest of the node, and the data that they share.
pub(crate) struct Wiring {
    pub(crate) log: SyncSender<LogRequest>,
    pub(crate) side: SyncSender<HistoryRequest>,
    pub(crate) checkers: Checkers,
    /// The worker of this process and its key, if there is one.
    pub(crate) worker: Option<(Sender<WorkerMessage>, VerifyingKey)>,
    /// Connections to other servers and to workers.
    pub(crate) peers: Option<Peers>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) role: watch::Sender<Role>,
    pub(crate) membership: watch::Sender<Arc<MembershipView>>,
    pub(crate) retention: Arc<AppliedRetention>,
    /// Receives the blobs that reports name, if there are other servers.
    pub(crate) blobs_to_fetch: Option<tokio::sync::mpsc::Sender<BlobReference>>,
    /// Receives the numbers of servers from which to fetch a snapshot, if there are other servers.
    pub(crate) snapshots: Option<tokio::sync::mpsc::UnboundedSender<u64>>,
    pub(crate) rate: Arc<EndRate>,
    pub(crate) samples: Arc<RunningSeries>,
    pub(crate) pools: Arc<ReportedPools>,
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) meters: Arc<Meters>,
    pub(crate) room: Arc<DiskRoom>,
}

/// A request that waits for the result of its proposal.
struct Waiting {
    reply: oneshot::Sender<ProposalOutcome>,
    tenant: Option<TenantId>,
    /// When the request arrived.
    since: Instant,
}

pub(crate) struct Control {
    server: Server,
    wiring: Wiring,
    tally: Tally,
    turns: Turns,
    rest: Rest,
    replies: BTreeMap<Ticket, Waiting>,
    pending_reads: BTreeMap<Ticket, LinearizableRead>,
    waiters: HashMap<JobId, Vec<(Option<TaskId>, oneshot::Sender<()>)>>,
    next_ticket: u64,
    last_elapse: Instant,
    refusal_logged: Option<Instant>,
    stopping: bool,
    checkpoint_requested: bool,
    ended: bool,
}

impl Control {
    pub(crate) fn new(server: Server, wiring: Wiring) -> Control {
        Control {
            tally: Tally::after(server.replica().commit_index()),
            server,
            wiring,
            turns: Turns::default(),
            rest: Rest::new(),
            replies: BTreeMap::new(),
            pending_reads: BTreeMap::new(),
            waiters: HashMap::new(),
            next_ticket: 1,
            last_elapse: Instant::now(),
            refusal_logged: None,
            stopping: false,
            checkpoint_requested: false,
            ended: false,
        }
    }

    /// Runs until it is stopped or fails.
    pub(crate) fn run(mut self, messages: &Receiver<Message>) -> Result<(), NodeError> {
        self.publish();
        self.act()?;
        loop {
            let is_alone = || {
                let servers = self.wiring.membership.borrow().servers().count();
                self.wiring.peers.is_some() && servers == 1 && self.server.replica().leads()
            };
            let tick = self.rest.tick(self.server.state(), is_alone);
            let wait = tick.saturating_sub(self.last_elapse.elapsed());
            let wait = if self.server.is_behind() { Duration::ZERO } else { wait };
            let mut next = match messages.recv_timeout(wait) {
                Ok(message) => Some(message),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            let turn = Turn::begin();
            let elapsed_ms = u64::try_from(self.last_elapse.elapsed().as_millis()).unwrap_or(u64::MAX);
            if elapsed_ms > 0 {
                self.last_elapse += Duration::from_millis(elapsed_ms);
                self.server.set_wall_ms(wall_ms());
                self.server.elapse(elapsed_ms).map_err(NodeError::of_part)?;
            }
            while let Some(message) = next {
                self.handle(message)?;
                next = if turn.has_time() { messages.try_recv().ok() } else { None };
            }
            self.server.flush().map_err(NodeError::of_part)?;
            self.act()?;
            if let Some(peers) = &mut self.wiring.peers {
                peers.pump(&mut self.server);
            }
            self.wiring.pressure.set(self.server.level());
            self.turns.ended(&turn, &self.wiring.meters);
            if self.stopping {
                self.request_last_checkpoint()?;
            }
            if self.ended {
                return Ok(());
            }
        }
    }

    /// Requests a last checkpoint, so that the next start has no log to replay.
    fn request_last_checkpoint(&mut self) -> Result<(), NodeError> {
        if self.checkpoint_requested {
            return Ok(());
        }
        self.checkpoint_requested = self.server.replica_mut().request_checkpoint();
        if self.checkpoint_requested {
            return self.act();
        }
        // Either no entry was ever applied, or a checkpoint is in flight and this is retried after it.
        self.ended = self.server.state().applied_index() == 0;
        Ok(())
    }

    fn handle(&mut self, message: Message) -> Result<(), NodeError> {
        match message {
            Message::Propose(command, since, reply) => {
                let ticket = self.ticket();
                let tenant = match &command {
                    Command::Submit(body) => Some(body.tenant),
                    _ => None,
                };
                self.replies.insert(ticket, Waiting { reply, tenant, since });
                let waited_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
                self.server.propose_waited(ticket, attributed_to_cluster(command), waited_ms);
            }
            Message::ReadLinearizable(read) => {
                let ticket = self.ticket();
                self.pending_reads.insert(ticket, read);
                self.server.read(ticket);
            }
            Message::WaitForEnd(job, task, reply) => self.wait(job, task, reply),
            Message::FromWorker(message) => {
                if let FromWorker::Report(report) = &message {
                    self.wiring.rate.started(&report.started);
                }
                if let Some((_, key)) = &self.wiring.worker {
                    self.server.from_worker(key, message);
                }
            }
            Message::FromNode(key, connection, message) => {
                let peers = self.wiring.peers.as_ref();
                if !peers.is_some_and(|peers| peers.is_present(Peer::Worker(key.id()), connection)) {
                    return Ok(());
                }
                if let FromWorker::Report(report) = &message {
                    self.wiring.rate.started(&report.started);
                }
                self.server.from_worker(&key, message);
            }
            Message::FromServer(from, bytes) => self.take_in(from, &bytes)?,
            Message::Peer(event) => {
                if let Some(peers) = &mut self.wiring.peers {
                    peers.event(&mut self.server, event)?;
                }
            }
            Message::ReadLocal(read) => read(self.server.replica()),
            // A requester that has disconnected needs no answer.
            Message::CollectMetrics(reply) => {
                let mut sample = ServerSample::of(&self.server, &self.tally);
                if self.wiring.room.refusal().is_some() {
                    sample.level = Level::Blocked;
                }
                drop(reply.send(sample));
            }
            Message::TransferLeadership(to, reply) => match self.server.hand_over(to) {
                Err(error)
                    if !matches!(error, ReplicaError::NotLeader { .. } | ReplicaError::NoSuccessor(_)) =>
                {
                    return Err(NodeError::of_part(error));
                }
                // A requester that has disconnected needs no answer.
                answer => drop(reply.send(answer)),
            },
            Message::ReportChecked(report) => self.server.report_checked(*report),
            Message::Persisted(number) => {
                self.server.replica_mut().persisted(number).map_err(NodeError::of_part)?
            }
            Message::Checkpointed(through) => {
                self.server.replica_mut().checkpointed(through);
                self.ended = self.stopping && self.checkpoint_requested;
            }
            Message::Checkpoint => {
                // A checkpoint in flight serves as well.
                self.server.replica_mut().request_checkpoint();
            }
            Message::AwaitFiles(servers) => self.server.awaiting_files = servers,
            Message::Fetched(snapshot) => {
                self.server.replica_mut().fetched(snapshot).map_err(NodeError::of_part)?
            }
            Message::Failed(thread) => return Err(NodeError::ThreadEnded(thread)),
            Message::Stop => self.stopping = true,
        }
        Ok(())
    }

    /// Passes a message of another server to the replica. An invalid message is the sender's fault, and does not end
    /// this node.
    fn take_in(&mut self, from: u64, bytes: &[u8]) -> Result<(), NodeError> {
        if let Some(peers) = &mut self.wiring.peers {
            peers.heard(from);
        }
        match self.server.replica_mut().receive_from(from, bytes) {
            Ok(()) => Ok(()),
            Err(error @ (ReplicaError::BadMessage | ReplicaError::Refused { .. })) => {
                // A leader repeats its message with every heartbeat.
                if self.refusal_logged.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
                    self.refusal_logged = Some(Instant::now());
                    tracing::warn!(from, %error, "a message of another server was refused");
                }
                Ok(())
            }
            Err(error) => Err(NodeError::of_part(error)),
        }
    }

    /// Publishes the nodes, tenants, tokens and retention settings of the applied state.
    fn publish(&self) {
        self.wiring.retention.publish(RetentionView::of(self.server.state()));
        self.wiring.membership.send_replace(Arc::new(MembershipView::of(self.server.state())));
    }

    fn ticket(&mut self) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        ticket
    }

    fn wait(&mut self, job: JobId, task: Option<TaskId>, reply: oneshot::Sender<()>) {
        let state = self.server.state();
        let submitted = job.0 <= state.meta().jobs_submitted;
        let ended = match (state.jobs().get(&job), task) {
            (None, _) => submitted,
            // A job stays in the state until its cancelled attempts have stopped.
            (Some(_), None) => false,
            (Some(_), Some(task)) => !state.is_unfinished(task),
        };
        if ended {
            // A requester that has disconnected needs no answer.
            let _ = reply.send(());
        } else {
            let waiting = self.waiters.entry(job).or_default();
            // Drop the requests that have timed out, so that a client's repeated requests do not accumulate.
            waiting.retain(|(_, reply)| !reply.is_closed());
            waiting.push((task, reply));
        }
    }

    /// Answers the requests that wait for the end of a job or task, after an event of the job.
    fn wake(&mut self, event: &Event) {
        let Some(waiting) = self.waiters.remove(&event.job) else { return };
        let state = self.server.state();
        let has_ended = !state.jobs().contains_key(&event.job);
        let mut still = Vec::new();
        for (task, reply) in waiting {
            let ended = has_ended || task.is_some_and(|task| !state.is_unfinished(task));
            if ended {
                let _ = reply.send(());
            } else if !reply.is_closed() {
                still.push((task, reply));
            }
        }
        if !still.is_empty() {
            self.waiters.insert(event.job, still);
        }
    }

    /// Answers a proposal or read that was refused.
    fn refuse(&mut self, ticket: Ticket, error: ReplicaError) {
        // A requester that has disconnected needs no answer.
        if let Some(read) = self.pending_reads.remove(&ticket) {
            read(Err(error));
        } else if let Some(waiting) = self.replies.remove(&ticket) {
            drop(waiting.reply.send(ProposalOutcome::Refused(error)));
        }
    }

    fn to_log(&self, request: LogRequest) -> Result<(), NodeError> {
        self.wiring.log.send(request).map_err(|_| NodeError::ThreadEnded("log"))
    }

    fn to_side(&self, request: HistoryRequest) -> Result<(), NodeError> {
        self.wiring.side.send(request).map_err(|_| NodeError::ThreadEnded("history"))
    }

    /// Executes the replica's outputs.
    fn act(&mut self) -> Result<(), NodeError> {
        for output in self.server.outputs().map_err(NodeError::of_part)? {
            let output = match output {
                ServerOutput::Replica(output) => output,
                ServerOutput::ToWorker { message, .. } => {
                    if let Some((worker, _)) = &self.wiring.worker {
                        // The worker's thread ends before this one only when the node ends.
                        drop(worker.send(WorkerMessage::FromLeader(message)));
                    }
                    continue;
                }
                ServerOutput::Samples(sampled) => {
                    self.wiring.samples.add(self.server.state(), sampled);
                    continue;
                }
                ServerOutput::GpuSamples(sampled) => {
                    self.wiring.samples.gpus.set(self.server.state(), sampled);
                    continue;
                }
                ServerOutput::CheckReport(report) => {
                    self.wiring.checkers.verify(report)?;
                    continue;
                }
                ServerOutput::Refused(ticket, error) => {
                    self.refuse(ticket, error);
                    continue;
                }
            };
            match output {
                // A snapshot goes to the side thread first, which passes it on to the log thread.
                Output::Persist(batch) if batch.raft_snapshot.is_some() => {
                    self.to_side(HistoryRequest::Install(Box::new(batch)))?;
                }
                Output::Persist(batch) => self.to_log(LogRequest::Persist(batch))?,
                Output::Truncate(through) => self.to_log(LogRequest::Truncate(through))?,
                // With links, messages wait in their outboxes. Without links, there is no other server.
                Output::Send { .. } => {}
                Output::Applied { index, ticket, applied, .. } => self.applied(index, ticket, applied)?,
                Output::Unknown(ticket) => self.unknown(ticket),
                Output::Readable(ticket) => {
                    if let Some(read) = self.pending_reads.remove(&ticket) {
                        read(Ok(self.server.replica()));
                    }
                }
                Output::Checkpoint(checkpoint) => {
                    self.to_side(HistoryRequest::Checkpoint(Box::new(checkpoint)))?;
                }
                // The server has already sent the revocation to the worker.
                Output::Revoke { .. } => {}
                Output::Follower { server, state } => followers::tell(self.server.replica(), server, state),
                // The server proposes membership changes itself, and tracks their results.
                Output::Reconfigured { .. } => {}
                Output::FetchSnapshot { from } => {
                    if let Some(snapshots) = &self.wiring.snapshots {
                        // The receiver ends only with the node.
                        let _ = snapshots.send(from);
                    }
                }
                Output::Installed { index, replaced } => {
                    self.wiring.events.skip_to(index);
                    spawn("drop-state", move || drop(replaced))?;
                    tracing::warn!(
                        index,
                        "installed a snapshot; fetching the records of finished jobs from another server"
                    );
                    self.publish();
                }
                Output::Role { leads, leader, term } => {
                    tracing::info!(leads, leader, term, "role");
                    self.wiring.role.send_replace(Role { leads, leader });
                }
            }
        }
        self.log_violations();
        Ok(())
    }

    /// Logs broken invariants. The server continues: a majority decides whether its state is wrong.
    fn log_violations(&mut self) {
        for violation in self.server.replica_mut().take_violations() {
            tracing::error!(
                invariant = %violation.invariant,
                detail = violation.detail,
                "an invariant of the protocol is broken; please report it"
            );
        }
    }

    /// Requests the blobs that a report names. If the queue is full, the collector fetches them later.
    fn tell_named(&self, record: &HistoryRecord) {
        if let (Some(blobs_to_fetch), HistoryRecord::Report(report)) = (&self.wiring.blobs_to_fetch, record) {
            let blobs = report.runs.iter().flat_map(|run| run.finished.result.blobs());
            for (_, blob) in blobs {
                let _ = blobs_to_fetch.try_send(blob);
            }
        }
    }

    fn unknown(&mut self, ticket: Ticket) {
        if let Some(read) = self.pending_reads.remove(&ticket) {
            let leader = self.server.replica().leader();
            read(Err(ReplicaError::NotLeader { leader }));
        } else if let Some(waiting) = self.replies.remove(&ticket) {
            drop(waiting.reply.send(ProposalOutcome::Unknown));
        }
    }

    fn applied(&mut self, index: u64, ticket: Option<Ticket>, applied: Applied) -> Result<(), NodeError> {
        let (mut kept, mut events, mut ended) = (Vec::new(), Vec::new(), 0);
        self.rest.has_applied();
        let is_counted = self.tally.is_due(index, self.server.replica().leads());
        if is_counted {
            self.time(&applied.effects);
        }
        for effect in applied.effects {
            match effect {
                Effect::Event(event) => {
                    if let EventKind::AttemptEnded { task, .. } = &event.kind {
                        self.wiring.rate.ended(*task);
                        ended += 1;
                    }
                    if is_counted {
                        self.count(&event);
                    }
                    self.wake(&event);
                    events.push(event);
                }
                Effect::History(record) => {
                    self.tell_named(&record);
                    if let HistoryRecord::Report(report) = &record {
                        self.wiring.pools.note_reads(self.server.state(), report);
                    }
                    kept.push(Effect::History(record));
                }
                Effect::LogGrew { .. } => kept.push(effect),
                Effect::StateDropped(index) => self.wiring.retention.drop_state(index),
                // The server has already sent these to the worker.
                Effect::Assign(_)
                | Effect::Stop { .. }
                | Effect::KeyboardInterrupt { .. }
                | Effect::Interrupt { .. }
                | Effect::Revoke { .. }
                | Effect::StateSaved { .. }
                | Effect::ChangeTimeout { .. }
                | Effect::Tolerate { .. } => {}
            }
        }
        self.wiring.events.add(events);
        if ended > 0 {
            self.wiring.rate.count(ended);
        }
        let routine = match &applied.answer {
            Ok(answer) => answer.is_routine(),
            Err(_) => true,
        };
        if let Ok(Answer::TenantCreated { tenant }) = applied.answer {
            // A whole view for each of many new tenants would take quadratic time.
            self.wiring
                .membership
                .send_modify(|view| Arc::make_mut(view).add_tenant(self.server.state(), tenant));
        } else if !routine || !self.wiring.membership.borrow().has_secrets_keys_of(self.server.state()) {
            self.publish();
        }
        if let Err(Rejection::InternalBug { index, what }) = &applied.answer {
            tracing::error!(index, what, "an invariant broke; the entry's effects were discarded");
        }
        // Every index is sent, even without effects, because readers wait for it.
        self.to_side(HistoryRequest::Effects(index, kept))?;
        if let Some(Waiting { reply, tenant, since }) = ticket.and_then(|ticket| self.replies.remove(&ticket))
        {
            self.wiring.meters.committed(since.elapsed());
            let level = tenant.map_or_else(|| self.server.level(), |tenant| self.server.level_for(tenant));
            drop(reply.send(ProposalOutcome::Applied(applied.answer, level)));
        }
        Ok(())
    }

    /// Counts how long the reported tasks waited and ran.
    fn time(&mut self, effects: &[Effect]) {
        let state = self.server.state();
        let records = || {
            effects.iter().filter_map(|effect| match effect {
                Effect::History(record) => Some(record),
                _ => None,
            })
        };
        let submitted = |job: JobId| state.jobs().get(&job).map(|job| job.info.created_at_ms);
        for record in records() {
            if let HistoryRecord::Report(report) = record {
                self.tally.times.reported(report, submitted);
            }
        }
        // A job's record can come before the report of the same entry.
        for record in records() {
            if let HistoryRecord::Job(job, record) = record {
                self.tally.times.job_ended(*job, record.info.created_at_ms);
            }
        }
    }

    /// Counts an event for the metrics.
    fn count(&mut self, event: &Event) {
        match &event.kind {
            EventKind::AttemptEnded { outcome, .. } => self.tally.attempt_ended(outcome),
            EventKind::Ended(counts) => self.tally.job_ended(counts),
            // Schedules submit jobs without a request.
            EventKind::Submitted => {
                if let Some(job) = self.server.state().jobs().get(&event.job) {
                    self.tally.submitted(job.info.tenant, job.counts.total());
                }
            }
            EventKind::Preempted { by: (_, by), lost_ms, .. } => {
                if let Some(job) = self.server.state().jobs().get(&event.job) {
                    self.tally.preempted((job.info.tenant, *by), *lost_ms);
                }
            }
            EventKind::AttemptStarted(_) | EventKind::Cancelled(_) | EventKind::Verified { .. } => {}
        }
    }
}

/// The event as the API shows it.
pub fn event_message(event: &Event) -> grey_api::EventMessage {
    let mut message = grey_api::EventMessage {
        index: event.index,
        job: event.job.to_string(),
        kind: String::new(),
        task: None,
        attempt: None,
        outcome: None,
        exit_code: None,
        retry: None,
        tasks: None,
        failed: None,
        verdict: None,
        for_task: None,
        lost_ms: None,
    };
    let kind = match &event.kind {
        EventKind::Submitted => "submitted",
        EventKind::AttemptStarted(attempt) => {
            message.task = Some(attempt.task.to_string());
            message.attempt = Some(attempt.epoch.0);
            "attempt_started"
        }
        EventKind::AttemptEnded { task, outcome, exit_code, retry } => {
            message.task = Some(task.to_string());
            message.exit_code = *exit_code;
            message.outcome = Some((*outcome).to_owned());
            message.retry = Some(*retry);
            "attempt_ended"
        }
        EventKind::Preempted { attempt, by: (task, _), lost_ms } => {
            (message.task, message.attempt) = (Some(attempt.task.to_string()), Some(attempt.epoch.0));
            (message.for_task, message.lost_ms) = (Some(task.to_string()), Some(*lost_ms));
            "preempted"
        }
        EventKind::Cancelled(tasks) => {
            message.tasks = Some(*tasks);
            "cancelled"
        }
        EventKind::Verified { task, verdict } => {
            message.task = Some(task.to_string());
            message.verdict = Some(verdict.name().to_owned());
            "verified"
        }
        EventKind::Ended(counts) => {
            message.tasks = Some(counts.total());
            message.failed = Some(counts.failed);
            "job_ended"
        }
    };
    message.kind = kind.to_owned();
    message
}
