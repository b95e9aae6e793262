//! The leader's duties towards workers: sessions, leases, suspicion and loss. The workers are real agents; links and
//! clocks are simulated.

use std::collections::{BTreeSet, VecDeque};

use grey_agent::{Agent, AgentOptions, Output as AgentOutput, WorkerLeaseOptions};
use grey_core::{
    Abilities, Ability, AttemptId, AttemptResult, Bootstrap, Cancel, Command, FromWorker, GroupSubmission,
    LoseWorker, NodeVersion, OLDEST_SERVED_LEVEL, Outcome, Presence, RaiseFeatureLevel, RegisterWorker,
    Report, Resources, Revoked, SandboxLevel, Signer, Submit, Target, TaskDefaults, TaskSpec, TenantId,
    TenantRecord, ToWorker, Usage, UsageSource, WorkerHealth, WorkerId, WorkerMessage,
};
use grey_health::{AdmissionPolicyOptions, Amount, CapacityOptions, Level, RefusalCode};
use grey_proof::{Digest, SigningKey};
use grey_replica::{
    AdmissionOptions, LinkOptions, LogEntry, LogReader, Membership, MonitorOptions, Options, Output, Peer,
    PeerMessage, ReadError, Recovered, Replica, ReplicaError, Server, ServerOptions, ServerOutput, Ticket,
    UncheckedReport,
};

const WORKER: WorkerId = WorkerId(1);
/// The longest time until a silent worker is lost: lease, drift, rounding, and a tick.
const LOST_AFTER_MS: u64 = 3_100;

struct NoLog;

impl LogReader for NoLog {
    fn entries(&self, low: u64, _high: u64, _max_bytes: u64) -> Result<Vec<LogEntry>, ReadError> {
        Err(ReadError::Missing(low))
    }
    fn term(&self, index: u64) -> Result<u64, ReadError> {
        Err(ReadError::Missing(index))
    }
}

fn key() -> SigningKey {
    SigningKey::from_seed([3; 32])
}

/// One server, one worker, and the link between them.
struct TestCluster {
    server: Server,
    agent: Agent,
    up: bool,
    /// The number of messages to the worker that are lost next.
    swallow: usize,
    /// Whether attempts that the worker returns are lost on the way.
    lose_returns: bool,
    /// The same for its requests for tolerances.
    lose_extensions: bool,
    running: BTreeSet<AttemptId>,
    executed: Vec<AttemptId>,
    stopped: Vec<AttemptId>,
    held: VecDeque<ToWorker>,
    hold: bool,
    tickets: u64,
    /// Batches that are written and not durable, while the disk is held.
    unsynced: Vec<u64>,
    hold_disk: bool,
    /// Reports that wait for verification while `hold_checks` is set.
    unchecked: VecDeque<Box<UncheckedReport>>,
    hold_checks: bool,
    /// The worker's reports, as it sent them.
    reported: Vec<Report>,
    refused: Vec<(Ticket, ReplicaError)>,
    applied: BTreeSet<Ticket>,
}

impl TestCluster {
    fn new() -> TestCluster {
        TestCluster::with(ServerOptions {
            watch: Some(MonitorOptions::default()),
            ..ServerOptions::default()
        })
    }

    fn with(server: ServerOptions) -> TestCluster {
        let membership = Membership { voters: vec![1], ..Membership::default() };
        let recovered = Recovered { membership, ..Recovered::default() };
        let options =
            Options { id: 1, seed: 5, checkpoint_bytes: u64::MAX, version: NodeVersion::newest("test") };
        let replica = Replica::new(&options, recovered, Box::new(NoLog)).unwrap();
        let agent = AgentOptions {
            signer: Signer {
                cluster: Digest::of(b"c"),
                node: key().verifying_key().id(),
                certificate: Digest::of(b"certificate"),
                tier: "software".into(),
            },
            name: "host".to_owned(),
            incarnation: 1,
            is_successor: true,
            capacity: Resources { cpu_millicores: 2_000, memory_bytes: 1 << 30, disk_bytes: 0 },
            sandbox: SandboxLevel::PidNamespace,
            abilities: Abilities::for_all_options(),
            labels: Vec::new(),
            devices: Vec::new(),
            parallel: 4,
            lease: Some(WorkerLeaseOptions::default()),
            salt_seed: [9; 32],
        };
        let mut cluster = TestCluster {
            server: Server::with_options(replica, server).unwrap(),
            agent: Agent::new(agent, key(), [], &[]).unwrap(),
            up: true,
            swallow: 0,
            lose_returns: false,
            lose_extensions: false,
            running: BTreeSet::new(),
            executed: Vec::new(),
            stopped: Vec::new(),
            held: VecDeque::new(),
            hold: false,
            tickets: 1,
            unsynced: Vec::new(),
            hold_disk: false,
            unchecked: VecDeque::new(),
            hold_checks: false,
            reported: Vec::new(),
            refused: Vec::new(),
            applied: BTreeSet::new(),
        };
        cluster.server.connected(cluster.peer()).unwrap();
        cluster.settle();
        let resources = Resources { cpu_millicores: 100, memory_bytes: 1, disk_bytes: 0 };
        let defaults = TaskDefaults { resources, timeout_ms: 1_000, output_limit_bytes: 1_000, priority: 1 };
        let tenants = vec![TenantRecord { name: "default".to_owned(), defaults }];
        cluster.propose(Command::Bootstrap(Bootstrap { cluster: Digest::of(b"c"), wall_ms: 1, tenants }));
        for level in cluster.server.state().feature_level() + 1..=OLDEST_SERVED_LEVEL {
            cluster.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        }

        cluster.elapse(2_000);
        assert_eq!(cluster.presence(), Presence::Present);
        cluster
    }

    fn peer(&self) -> Peer {
        Peer::Worker(key().verifying_key().id())
    }

    fn presence(&self) -> Presence {
        self.server.state().workers()[&WORKER].presence
    }

    fn propose(&mut self, command: Command) -> Ticket {
        let ticket = Ticket(self.tickets);
        self.server.propose(ticket, command);
        self.tickets += 1;
        self.settle();
        ticket
    }

    fn submit(&mut self, count: u32) -> Ticket {
        self.submit_of(count, 100)
    }

    fn submit_of(&mut self, count: u32, cpu_millicores: u64) -> Ticket {
        let spec = TaskSpec {
            resources: Resources { cpu_millicores, memory_bytes: 1, disk_bytes: 0 },
            priority: 1,
            output_limit_bytes: 1_000,
            ..grey_fixtures::task_spec()
        };
        self.propose(Command::Submit(Submit {
            groups: vec![GroupSubmission { spec, count }],
            ..grey_fixtures::submit([])
        }))
    }

    /// Advances both clocks, in steps of 50 ms.
    fn elapse(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.server.elapse(50).unwrap();
            self.agent.elapse(50_000);
            if self.agent.is_down() && self.up {
                self.agent.announce();
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        loop {
            let mut moved = false;
            self.server.flush().unwrap();
            for output in self.server.outputs().unwrap() {
                moved = true;
                match output {
                    ServerOutput::Replica(Output::Persist(batch)) => self.unsynced.push(batch.number),
                    ServerOutput::Replica(Output::Applied { ticket: Some(ticket), .. }) => {
                        assert!(self.applied.insert(ticket));
                    }
                    ServerOutput::Refused(ticket, error) => self.refused.push((ticket, error)),
                    ServerOutput::ToWorker { message, .. } if self.up => self.deliver(message),
                    ServerOutput::CheckReport(report) => self.unchecked.push_back(report),
                    _ => {}
                }
            }
            while let Some(parcel) = self.server.take(self.peer()) {
                moved = true;
                self.server.sent(self.peer(), parcel.number);
                match parcel.message {
                    PeerMessage::Worker(message) if self.up => self.deliver(message),
                    PeerMessage::Worker(_) => {}
                    PeerMessage::Server(_) => panic!("there is no other server"),
                }
            }
            while !self.hold_checks && self.check_one() {
                moved = true;
            }
            if !self.hold_disk {
                for number in core::mem::take(&mut self.unsynced) {
                    moved = true;
                    self.server.replica_mut().persisted(number).unwrap();
                }
            }
            self.agent.settle().unwrap();
            let outputs: Vec<AgentOutput> = self.agent.outputs().collect();
            for output in outputs {
                moved = true;
                self.serve(output);
            }
            if !moved {
                return;
            }
        }
    }

    /// Verifies the oldest report that waits for it.
    fn check_one(&mut self) -> bool {
        let report = self.unchecked.pop_front();
        report.map(|report| self.server.report_checked(report.verify())).is_some()
    }

    fn deliver(&mut self, message: ToWorker) {
        if self.swallow > 0 && !matches!(message.message, WorkerMessage::Heard(_)) {
            self.swallow -= 1;
        } else if self.hold {
            self.held.push_back(message);
        } else {
            self.agent.receive(message, 1);
        }
    }

    fn serve(&mut self, output: AgentOutput) {
        match output {
            AgentOutput::Send(FromWorker::Revoked(_)) if self.lose_returns => {}
            AgentOutput::Send(FromWorker::Extend(_)) if self.lose_extensions => {}
            AgentOutput::Send(message) if self.up => {
                if let FromWorker::Report(report) = &message {
                    self.reported.push(report.clone());
                }
                self.server.from_worker(&key().verifying_key(), message);
            }
            AgentOutput::Execute(start) => {
                self.executed.push(start.attempt);
                self.running.insert(start.attempt);
                self.agent.started(start.attempt);
            }
            AgentOutput::Stop(attempt, reason) => {
                let outcome = reason.outcome();
                self.stopped.push(attempt);
                self.finish(attempt, outcome);
            }
            AgentOutput::Tolerate(..) => {}
            AgentOutput::Persist(_) => self.agent.persisted(),
            AgentOutput::Adopt(start) => drop(self.running.insert(start.attempt)),
            AgentOutput::Send(_) | AgentOutput::ChangeTimeout(..) | AgentOutput::Release(_) => {}
        }
    }

    fn finish(&mut self, attempt: AttemptId, outcome: Outcome) {
        self.running.remove(&attempt);
        let result =
            AttemptResult { outcome, usage_source: UsageSource::None, ..grey_fixtures::attempt_result() };
        let usage = Usage { started_at_ms: 1, duration_us: 1, cpu_time_us: 1, peak_memory_bytes: 1 };
        self.agent.finished(attempt, result, usage);
    }

    fn finish_all(&mut self) {
        for attempt in self.running.clone() {
            self.finish(attempt, Outcome::Exited(0));
        }
        self.settle();
    }
}

#[test]
fn connected_worker_keeps_lease_and_is_never_suspected() {
    let mut cluster = TestCluster::new();
    cluster.submit(2);
    for _ in 0..600 {
        cluster.elapse(50);
        assert!(!cluster.server.state().workers()[&WORKER].is_suspect());
        assert!(cluster.agent.has_lease());
    }
    assert!(cluster.stopped.is_empty());
    assert_eq!(cluster.running.len(), 2);
}

#[test]
fn silent_worker_is_suspected_and_loses_lease_before_it_is_lost() {
    let mut cluster = TestCluster::new();
    cluster.submit(2);
    cluster.elapse(200);
    cluster.up = false;
    let (mut suspected_ms, mut ended_ms) = (None, None);
    let mut silent_ms = 0;
    while cluster.presence() != Presence::Lost {
        cluster.elapse(50);
        silent_ms += 50;
        if cluster.server.state().workers()[&WORKER].is_suspect() && suspected_ms.is_none() {
            suspected_ms = Some(silent_ms);
        }
        if !cluster.agent.has_lease() && ended_ms.is_none() {
            ended_ms = Some(silent_ms);
        }
        assert!(silent_ms <= LOST_AFTER_MS + 500, "it should be lost by now");
    }
    assert!(suspected_ms.unwrap() < silent_ms, "suspicion comes first");
    assert!(ended_ms.unwrap() <= silent_ms, "the worker stopped before it was given up");
    assert!(cluster.running.is_empty(), "nothing runs without a lease");

    // When: it returns. Then: it runs the tasks again, under a new epoch.
    cluster.up = true;
    cluster.elapse(1_500);
    assert_eq!(cluster.presence(), Presence::Present);
    cluster.elapse(30_000);
    assert_eq!(cluster.running.len(), 2);
    assert!(cluster.running.iter().all(|attempt| attempt.epoch.0 == 2));
    cluster.finish_all();
    cluster.elapse(100);
    assert!(cluster.server.state().jobs().is_empty(), "the job has ended");
}

#[test]
fn lost_assignment_is_sent_again_with_same_epoch() {
    let mut cluster = TestCluster::new();
    cluster.swallow = 1;
    cluster.submit(1);
    assert!(cluster.running.is_empty(), "the assignment was lost");
    cluster.elapse(1_000);
    assert_eq!(cluster.running.len(), 1);
    assert_eq!(cluster.executed[0].epoch.0, 1, "it is the same attempt, sent again");
    assert_eq!(cluster.executed.len(), 1);
}

#[test]
fn lost_answer_to_report_causes_no_second_run() {
    let mut cluster = TestCluster::new();
    cluster.submit(1);
    cluster.elapse(100);
    cluster.swallow = 1;
    cluster.finish_all();
    cluster.elapse(1_500);
    assert!(cluster.server.state().jobs().is_empty());
    assert!(cluster.agent.is_idle());
    assert_eq!(cluster.executed.len(), 1);
    assert_eq!(cluster.server.state().meta().refused_results, 0);
}

/// A worker that has returned attempts for an idle one, and their number. The cluster has not received the answer.
fn with_returns_that_were_lost() -> (TestCluster, usize) {
    let mut cluster = TestCluster::new();
    cluster.submit_of(3, 1_000);
    cluster.elapse(100);
    assert_eq!((cluster.agent.held(), cluster.running.len()), (3, 2));
    cluster.lose_returns = true;
    let other = SigningKey::from_seed([4; 32]).verifying_key().id();
    cluster.propose(Command::RegisterWorker(RegisterWorker {
        node: other,
        name: "other".to_owned(),
        incarnation: 1,
        session: 1,
        capacity: Resources { cpu_millicores: 2_000, memory_bytes: 1 << 30, disk_bytes: 0 },
        slots: 4,
        sandbox: SandboxLevel::PidNamespace,
        labels: Vec::new(),
        devices: Vec::new(),
        certificate: Digest::of(b"certificate"),
        holding: Vec::new(),
        abilities: Abilities::default(),
    }));
    cluster.elapse(200);
    let given_back = 3 - cluster.agent.held();
    assert!(given_back > 0, "it was asked");
    cluster.lose_returns = false;
    (cluster, given_back)
}

#[test]
fn lost_revoke_answer_is_requested_again_without_idle_worker() {
    let (mut cluster, given_back) = with_returns_that_were_lost();

    // When: the other worker is lost before the answer arrives, so that no worker is idle.
    cluster.propose(Command::LoseWorker(LoseWorker { worker: WorkerId(2), incarnation: 1, session: 1 }));
    cluster.elapse(3_000);

    // Then: the cluster receives the answer, and assigns the attempts again.
    let live = cluster.server.state().live();
    let again = live.iter().filter(|(_, live)| live.epoch.0 == 2).count();
    assert_eq!((cluster.agent.held(), again), (3, given_back));
    for _ in 0..3 {
        cluster.finish_all();
        cluster.elapse(100);
    }
    assert!(cluster.server.state().jobs().is_empty());
    assert_eq!(cluster.executed.len(), 3, "none ran twice");
}

#[test]
fn lost_revoke_answer_is_requested_again_after_cancel() {
    let (mut cluster, _) = with_returns_that_were_lost();
    let job = *cluster.server.state().jobs().keys().next().unwrap();
    cluster.propose(Command::Cancel(Cancel { tenant: TenantId(1), target: Target::Job(job), wall_ms: 1 }));
    cluster.elapse(3_000);
    assert!(cluster.server.state().jobs().is_empty(), "nobody holds what is to be stopped");
}

/// A worker with 4 tasks, of which 2 have ended in 2 unverified reports.
fn with_two_unchecked_reports() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.submit(4);
    cluster.hold_checks = true;
    for attempt in cluster.running.clone().into_iter().take(2) {
        cluster.finish(attempt, Outcome::Exited(0));
        cluster.settle();
    }
    assert_eq!(cluster.unchecked.len(), 2);
    cluster
}

#[test]
fn leader_renews_leases_and_holds_back_reports_during_verification() {
    let mut cluster = with_two_unchecked_reports();
    cluster.elapse(2_000);
    assert!(cluster.agent.has_lease());
    assert_eq!(cluster.server.state().live().len(), 4);
    cluster.hold_checks = false;
    cluster.settle();
    assert_eq!(cluster.server.state().live().len(), 2);
    assert_eq!(cluster.agent.unreported(), 0);
}

#[test]
fn a_report_that_is_being_verified_is_not_verified_again() {
    let mut cluster = with_two_unchecked_reports();
    for again in cluster.reported.clone() {
        if again.signed.is_some() {
            cluster.server.from_worker(&key().verifying_key(), FromWorker::Report(again));
        }
    }
    cluster.settle();
    assert_eq!(cluster.unchecked.len(), 2);
}

#[test]
fn report_verified_for_earlier_session_is_ignored() {
    let mut cluster = with_two_unchecked_reports();
    let earlier = core::mem::take(&mut cluster.unchecked);
    cluster.agent.unavailable();
    cluster.elapse(100);
    assert_eq!(cluster.unchecked.len(), 2, "the worker sends its reports again in the new session");
    cluster.unchecked.extend(earlier);
    cluster.unchecked.rotate_left(2);
    assert!(cluster.check_one() && cluster.check_one());
    cluster.settle();
    assert_eq!(cluster.server.state().live().len(), 4);
    cluster.hold_checks = false;
    cluster.settle();
    assert_eq!(cluster.server.state().live().len(), 2);
}

#[test]
fn attempt_revoked_during_verification_is_left_out_of_proposal() {
    let mut cluster = with_two_unchecked_reports();
    let row = cluster.server.state().workers()[&WORKER].clone();
    let first = cluster.reported.iter().find(|report| report.signed.is_some()).unwrap().finished[0].clone();
    let leaves = cluster.server.state().meta().log.size();
    // Given: the worker returns an attempt that its own report lists as ended.
    let attempt = AttemptId { task: first.tasks.first, epoch: first.epoch };
    let taken = Revoked { worker: WORKER, incarnation: row.incarnation, attempts: vec![attempt] };
    cluster.server.from_worker(&key().verifying_key(), FromWorker::Revoked(taken));
    cluster.settle();
    cluster.hold_checks = false;
    cluster.settle();
    assert_eq!(
        cluster.server.state().meta().refused_results,
        0,
        "no report has a leaf that nobody can prove"
    );
    assert_eq!(cluster.server.state().meta().log.size(), leaves + 1, "only the other result was accepted");
}

#[test]
fn worker_ignores_messages_of_earlier_session() {
    let mut cluster = TestCluster::new();
    cluster.hold = true;
    cluster.submit(1);
    cluster.hold = false;
    cluster.agent.unavailable();
    cluster.elapse(100);
    assert_eq!(cluster.executed.len(), 1, "the new session brought it");
    for late in cluster.held.drain(..).collect::<Vec<_>>() {
        cluster.agent.receive(late, 1);
    }
    cluster.elapse(2_000);
    assert_eq!(cluster.executed.len(), 1);
    assert!(cluster.agent.has_lease());
}

#[test]
fn paused_leader_declares_no_worker_lost() {
    let mut cluster = TestCluster::new();
    cluster.submit(1);
    cluster.elapse(200);
    // Given: the server's process pauses for 60 s, and the worker's heartbeats wait in its queue.
    cluster.server.elapse(60_000).unwrap();
    cluster.settle();
    cluster.elapse(500);
    assert_eq!(cluster.presence(), Presence::Present);
    assert_eq!(cluster.running.len(), 1);
}

#[test]
fn worker_paused_past_its_lease_stops_its_attempts_at_once() {
    let mut cluster = TestCluster::new();
    cluster.submit(1);
    cluster.elapse(200);
    cluster.agent.elapse(10_000_000);
    cluster.settle();
    assert_eq!(cluster.stopped.len(), 1);
    cluster.elapse(2_000);
    assert_eq!(cluster.running.len(), 1, "it runs again under a new lease");
}

#[test]
fn leader_ignores_worker_messages_with_foreign_key() {
    let mut cluster = TestCluster::new();
    let foreign = SigningKey::from_seed([7; 32]).verifying_key();
    let row = cluster.server.state().workers()[&WORKER].clone();
    let heartbeat = grey_core::Heartbeat {
        worker: WORKER,
        incarnation: row.incarnation,
        session: row.session,
        number: 9,
    };
    cluster.submit_of(6, 1_000);
    cluster.elapse(100);
    let held: Vec<AttemptId> = cluster
        .server
        .state()
        .live()
        .iter()
        .map(|(task, live)| AttemptId { task: *task, epoch: live.epoch })
        .collect();
    let taken = Revoked { worker: WORKER, incarnation: row.incarnation, attempts: held };
    cluster.server.from_worker(&foreign, FromWorker::Revoked(taken));
    cluster.elapse(100);
    assert!(
        cluster.server.state().live().values().all(|live| live.epoch.0 == 1),
        "a stranger gives nothing back"
    );
    cluster.up = false;
    for _ in 0..LOST_AFTER_MS / 50 + 10 {
        cluster.server.from_worker(&foreign, FromWorker::Heartbeat(heartbeat));
        cluster.elapse(50);
    }
    assert_eq!(cluster.presence(), Presence::Lost, "a stranger's heartbeats keep nobody alive");
}

/// Admission control with little shared capacity, and links.
fn small() -> ServerOptions {
    let capacity = CapacityOptions {
        heartbeats: Amount { count: 4, bytes: 1 << 20 },
        endings: Amount { count: 8, bytes: 1 << 20 },
        shared: Amount { count: 20, bytes: 1 << 20 },
    };
    ServerOptions {
        watch: Some(MonitorOptions::default()),
        admission: AdmissionOptions {
            policy: AdmissionPolicyOptions { capacity, ..AdmissionPolicyOptions::default() },
            ..AdmissionOptions::default()
        },
        links: Some(LinkOptions::default()),
        ..ServerOptions::default()
    }
}

#[test]
fn heartbeats_results_and_cancels_pass_while_submissions_are_refused() {
    let mut cluster = TestCluster::with(small());
    // Each heartbeat repeats an unanswered request for a tolerance, and those proposals share the room of cancels.
    cluster.lose_extensions = true;
    cluster.submit(2);
    cluster.elapse(200);
    assert_eq!(cluster.running.len(), 2);
    let long = cluster.submit(1);
    cluster.elapse(100);
    let job = *cluster.server.state().jobs().keys().next_back().unwrap();
    assert!(cluster.applied.contains(&long));
    // Given: a stopped disk, and a flood that has used up the capacity for proposals.
    cluster.hold_disk = true;
    let flood: Vec<Ticket> = (0..60).map(|_| cluster.submit(1)).collect();
    assert_eq!(cluster.refused.len(), 40);
    for (_, error) in &cluster.refused {
        let ReplicaError::AdmissionControl(refused) = error else { panic!("{error}") };
        assert_eq!((refused.refusal.code, refused.refusal.limit), (RefusalCode::Proposals, 20));
        assert_eq!((refused.refusal.usage, refused.level), (20, Level::Blocked));
        assert!(refused.refusal.retry_after_ms.is_some());
    }
    // Then: the server handles the worker's heartbeats for longer than a lease lasts.
    cluster.elapse(10_000);
    assert!(cluster.agent.has_lease(), "load is not death");
    assert!(!cluster.server.state().workers()[&WORKER].is_suspect());
    // When: a cancel arrives, and running attempts end.
    let cancel = cluster.propose(Command::Cancel(Cancel {
        tenant: TenantId(1),
        target: Target::Job(job),
        wall_ms: 1,
    }));
    let ended: Vec<AttemptId> = cluster.running.iter().copied().take(2).collect();
    ended.into_iter().for_each(|attempt| cluster.finish(attempt, Outcome::Exited(0)));
    cluster.elapse(500);
    assert_eq!(cluster.refused.len(), 40, "the cancel was let in");
    assert_eq!(cluster.server.under_way(), 22, "and so was the report of what ended");
    // Then: all accepted commands are applied as soon as the disk works, and new work is accepted again.
    cluster.hold_disk = false;
    cluster.elapse(200);
    assert!(cluster.applied.contains(&cancel));
    assert!(flood[..20].iter().all(|ticket| cluster.applied.contains(ticket)));
    assert!(!cluster.server.state().jobs().contains_key(&job), "it was cancelled and has stopped");
    cluster.elapse(3_000);
    assert_eq!(cluster.server.level(), Level::Normal);
    let last = cluster.submit(1);
    assert!(cluster.applied.contains(&last));
    assert_eq!(cluster.server.under_way(), 0);
}

#[test]
fn reconnected_worker_starts_new_session_and_gets_missed_assignment() {
    let mut cluster = TestCluster::with(small());
    cluster.up = false;
    cluster.server.disconnected(cluster.peer());
    cluster.submit(1);
    assert!(cluster.running.is_empty());
    cluster.up = true;
    cluster.server.connected(cluster.peer()).unwrap();
    cluster.elapse(1_500);
    assert_eq!(cluster.running.len(), 1, "the session that was cut is over, and the next one brings it");
    assert_eq!(cluster.executed.len(), 1);
}

#[test]
fn failing_worker_is_quarantined_and_recovers_on_probation() {
    let mut cluster = TestCluster::new();
    cluster.submit(1_000);
    let fail_all = |cluster: &mut TestCluster, outcome: Outcome| {
        for attempt in cluster.running.clone() {
            cluster.finish(attempt, outcome);
        }
        cluster.settle();
        cluster.elapse(50);
    };
    let standing = |cluster: &TestCluster| cluster.server.state().workers()[&WORKER].quarantine.standing;
    // Given: attempts that fail by themselves do not count against the worker.
    for _ in 0..5 {
        fail_all(&mut cluster, Outcome::Exited(1));
    }
    assert_eq!(standing(&cluster), WorkerHealth::Active);
    // When: the worker cannot run its attempts.
    let mut rounds = 0;
    while standing(&cluster) == WorkerHealth::Active {
        fail_all(&mut cluster, Outcome::Infrastructure);
        rounds += 1;
        assert!(rounds < 20, "it should be in quarantine by now");
    }
    assert!(rounds > 1, "one failure is no pattern");
    fail_all(&mut cluster, Outcome::Infrastructure);
    let executed = cluster.executed.len();
    cluster.elapse(25_000);
    assert!(matches!(standing(&cluster), WorkerHealth::Quarantined { .. }));
    assert_eq!(cluster.executed.len(), executed, "it gets nothing meanwhile");
    assert_eq!(cluster.server.state().workers()[&WORKER].quarantine.times, 1, "one opening, one quarantine");
    // Then: it fails again on probation, and its next quarantine is longer. Then it succeeds.
    cluster.elapse(6_000);
    assert!(matches!(standing(&cluster), WorkerHealth::Probation { .. }));
    fail_all(&mut cluster, Outcome::Infrastructure);
    cluster.elapse(200);
    assert!(matches!(standing(&cluster), WorkerHealth::Quarantined { .. }));
    assert_eq!(cluster.server.state().workers()[&WORKER].quarantine.times, 2);
    cluster.elapse(61_000);
    for _ in 0..20 {
        fail_all(&mut cluster, Outcome::Exited(0));
    }
    assert_eq!(standing(&cluster), WorkerHealth::Active);
}

#[test]
fn worker_reports_its_task_options_with_its_registration() {
    let cluster = TestCluster::new();
    assert_eq!(
        cluster.server.state().workers()[&WORKER].abilities,
        Abilities::for_all_options().with([Ability::SignVersion2, Ability::Successor])
    );
}
