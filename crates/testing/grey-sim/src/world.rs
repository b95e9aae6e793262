//! The simulated world: nodes, links, virtual time, and the handling of each event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use grey_core::{Applied, AttemptId, Command, JobId, Outcome, RaiseFeatureLevel, Resources, WorkerMessage};
use grey_proof::{Digest, VerifyingKey};
use grey_replica::{MonitorOptions, ServerOptions, UncheckedReport};

use crate::checkers::{Broken, Checkers};
use crate::clock::Clock;
use crate::cost::Cost;
use crate::disk::SimulatedDisk;
use crate::fact::{Fact, placed, stopping};
use crate::faults::{Counters, Fault};
use crate::ledger::Ledger;
use crate::load::Load;
use crate::membership_operator::Operator;
use crate::message::Packet;
use crate::network::{Network, NodeIndex, Traffic};
use crate::queue::Queue;
use crate::random::Streams;
use crate::server::{self, Server};
use crate::stored_content::StoredContent;
use crate::swarm::Plan;
use crate::tenant_operator::Orders;
use crate::trace::Trace;
use crate::upgrade::Upgrade;
use crate::worker::{self, Identity, Worker};
use crate::workload::{Client, ClientRole, bootstrap};

/// The time after which the founding proposes a feature level again, in microseconds.
const REPEAT_RAISE_US: u64 = 500_000;
/// Tick interval of servers, in microseconds.
const TICK_US: u64 = 50_000;
/// Number of the client that only reads. Clients for tenants that come and go have higher numbers.
const READER: usize = 6;
/// Messages that arrive within this many milliseconds are handled in one turn.
const TURN_MS: u64 = 8;

/// Checkers observe turns of at least this length, in microseconds.
const LONG_TURN_US: u64 = 10_000;

/// The process on a node.
pub enum Process {
    /// No process runs.
    Down,
    Server(Box<Server>),
    Worker(Box<Worker>),
    Client(Box<Client>),
    /// A client that submits at a fixed rate, without waiting for answers.
    Load(Box<Load>),
}

/// A node, with its disk, clock and faults. They exist even while its process is down.
pub struct Node {
    pub process: Process,
    /// Increases at every start and end of its process. Inputs for another life are dropped.
    pub life: u32,
    pub disk: SimulatedDisk,
    pub clock: Clock,
    pub paused_until_us: u64,
    /// End of its slowness, and the time that each input then takes.
    pub slow: (u64, u64),
    pub late_until_us: u64,
    pub slow_disk_until_us: u64,
    /// Time that each entry adds to a sync.
    pub entry_us: u64,
    /// The power fails during the next write. The value says whether that write is torn.
    pub doomed: Option<bool>,
    /// Its storage is lost or cannot be trusted.
    pub lost: bool,
    /// Its process must not start.
    pub stays_down: bool,
    /// One of its writes is or will be misdirected.
    pub at_risk: bool,
    pub wall_offset_ms: i64,
    busy_until_us: u64,
    inbox: VecDeque<Input>,
    last_ms: u64,
}

impl Node {
    pub fn new(clock: Clock) -> Node {
        Node {
            process: Process::Down,
            life: 0,
            disk: SimulatedDisk::default(),
            clock,
            paused_until_us: 0,
            slow: (0, 0),
            late_until_us: 0,
            slow_disk_until_us: 0,
            entry_us: 0,
            doomed: None,
            lost: false,
            stays_down: false,
            at_risk: false,
            wall_offset_ms: 0,
            busy_until_us: 0,
            inbox: VecDeque::new(),
            last_ms: 0,
        }
    }

    pub fn server(&self) -> Option<&Server> {
        match &self.process {
            Process::Server(server) => Some(server),
            _ => None,
        }
    }

    /// Starts a new life of the node, with or without a process.
    pub fn begin_life(&mut self, now_us: u64, process: Process) {
        self.life += 1;
        self.process = process;
        self.clock.started_us = now_us;
        self.last_ms = 0;
        self.inbox.clear();
        (self.paused_until_us, self.busy_until_us) = (0, 0);
        self.doomed = None;
    }
}

/// An input to a process.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most inputs are packets: a box each would cost more")]
pub enum Input {
    Packet(NodeIndex, Box<Packet>),
    Timer,
    LogDone,
    SideDone,
    Checked(Box<UncheckedReport>),
    /// A server continues with the work that its last turn left.
    GoOn,
    JournalDone,
    /// A client retries a request.
    Again(u64),
    /// A request of a client has timed out.
    TimeOut(u64),
    /// A client begins its next operation.
    Next,
}

/// A scheduled event.
#[derive(Debug)]
pub enum Event {
    /// A message arrives.
    Arrive { from: NodeIndex, to: NodeIndex, packet: Box<Packet> },
    /// An input to a process, if it still has the same life.
    Input { node: NodeIndex, life: u32, input: Input },
    /// A paused or busy node continues.
    Resume { node: NodeIndex },
    /// A fault of the plan.
    FaultInjection(usize),
    /// The power of a node fails.
    PowerCut { node: NodeIndex, life: u32, torn: bool },
    /// Check whether a node has misdirected a write.
    Misdirected { node: NodeIndex },
    /// A disk has free space again.
    Room { node: NodeIndex },
    /// A node starts.
    Start { node: NodeIndex },
    /// An attempt may have ended while its worker is down.
    Outlived { node: NodeIndex, life: u32 },
    /// The storm ends.
    Heal,
    /// Check whether the cluster has recovered.
    Look,
}

/// The simulated world.
pub struct World {
    pub now_us: u64,
    pub queue: Queue<Event>,
    pub nodes: Vec<Node>,
    pub servers: usize,
    /// Number of founding voters. The other servers join later.
    pub founders: usize,
    pub workers: usize,
    /// The operator that admits nodes and replaces servers, if the run has one.
    pub operator: Option<Operator>,
    /// The operator's orders for tenants and workers.
    pub orders: Orders,
    pub upgrade: Upgrade,
    /// Stored content of jobs, for the operator.
    pub content: StoredContent,
    /// Commands of attackers, for the next leader.
    pub forged: Vec<Command>,
    /// Acknowledged jobs, for clients that read the jobs of all tenants.
    pub published: Vec<JobId>,
    /// Number of times that the storm was extended because a class of fault had not fired.
    pub extensions: u32,
    pub identities: Vec<Identity>,
    pub network: Network,
    pub chance: Streams,
    pub plan: Plan,
    /// Options for the servers' admission control, links and leases.
    pub behaviour: ServerOptions,
    pub counters: Counters,
    pub trace: Trace,
    /// The virtual time that work takes.
    pub cost: Cost,
    pub checkers: Checkers,
    /// The cluster's decisions, if `keeps_ledger` is set.
    pub ledger: Ledger,
    pub keeps_ledger: bool,
    /// The trace of the consensus protocol, if the run has one.
    pub protocol: Option<String>,
    pub cluster: Digest,
    pub keys: Arc<BTreeMap<NodeIndex, VerifyingKey>>,
    pub by_node: Arc<BTreeMap<Digest, NodeIndex>>,
    pub broken: Option<Broken>,
    pub calm: bool,
    pub healed_us: u64,
    pub finished: bool,
    pub skipped_operations: BTreeSet<(usize, u64)>,
    pub skipped_blows: BTreeSet<u64>,
    pub seed: u64,
    pub operations: u64,
    pub begun: BTreeSet<(usize, u64)>,
    #[cfg(feature = "mutants")]
    pub mutant: Option<grey_core::Mutant>,
    pub node_mutant: Option<crate::NodeMutant>,
    highest_applied: u64,
    founded_term: u64,
    /// The feature level that the founding has proposed last, and when.
    founding_raise: (u16, u64),
}

impl World {
    /// A world without any event.
    pub fn new(seed: u64, servers: usize, workers: usize, clients: usize, plan: Plan, trace: Trace) -> World {
        let mut chance = Streams::new(seed);
        let cluster = Digest::of(b"a simulated cluster");
        let mut identities = Vec::new();
        for number in 0..workers {
            let capacity = Resources {
                cpu_millicores: 1_000 * chance.process.between(2, 8),
                memory_bytes: 1 << 30,
                disk_bytes: 0,
            };
            let parallel = u32::try_from(chance.process.between(1, 6)).unwrap_or(1);
            identities.push(Identity::new(
                u8::try_from(number).unwrap_or(u8::MAX),
                cluster,
                capacity,
                parallel,
            ));
        }
        let largest_millicores =
            identities.iter().map(|identity| identity.capacity.cpu_millicores).max().unwrap_or(1_000);
        let place = |number: usize| servers + number;
        let keys = identities.iter().enumerate().map(|(number, one)| (place(number), one.verifying_key));
        let by_node = identities.iter().enumerate().map(|(number, one)| (one.node, place(number)));
        let mut counters = Counters::default();
        let nodes = (0..servers + workers + clients).map(|number| {
            let drift = plan.drift_ppm.saturating_mul(2);
            let drift_ppm = chance.clock.below(drift + 1) as i64 - plan.drift_ppm as i64;
            if drift_ppm != 0 {
                counters.count(Fault::Drift);
            }
            let mut node = Node::new(Clock { drift_ppm, started_us: 0 });
            if plan.has(Fault::Skew) {
                node.wall_offset_ms = chance.clock.below(3_600_000) as i64;
                counters.count(Fault::Skew);
            }
            if let Some(client) = number.checked_sub(servers + workers) {
                let role = match client.checked_sub(READER) {
                    None => ClientRole::Tenant,
                    Some(0) => ClientRole::Reader,
                    Some(mixed) => ClientRole::Mixed(u32::try_from(mixed - 1).unwrap_or(0)),
                };
                let mut client = Client::new(client, seed, servers as u64, role);
                client.largest_millicores = largest_millicores;
                node.process = Process::Client(Box::new(client));
            }
            node
        });
        let nodes: Vec<Node> = nodes.collect();
        let planned_tasks = plan.limits.steps.planned_tasks;
        World {
            now_us: 0,
            queue: Queue::default(),
            network: Network::new(nodes.len(), plan.links),
            nodes,
            servers,
            founders: servers,
            workers,
            operator: None,
            orders: Orders::default(),
            upgrade: Upgrade::default(),
            content: StoredContent::default(),
            forged: Vec::new(),
            published: Vec::new(),
            extensions: 0,
            keys: Arc::new(keys.collect()),
            by_node: Arc::new(by_node.collect()),
            identities,
            chance,
            plan,
            behaviour: ServerOptions { watch: Some(MonitorOptions::default()), ..ServerOptions::default() },
            counters,
            trace,
            cost: Cost::FREE,
            checkers: Checkers::new(planned_tasks),
            ledger: Ledger::default(),
            keeps_ledger: false,
            protocol: None,
            cluster,
            broken: None,
            calm: false,
            healed_us: 0,
            finished: false,
            skipped_operations: BTreeSet::new(),
            skipped_blows: BTreeSet::new(),
            seed,
            operations: 0,
            begun: BTreeSet::new(),
            #[cfg(feature = "mutants")]
            mutant: None,
            node_mutant: None,
            highest_applied: 0,
            founded_term: 0,
            founding_raise: (0, 0),
        }
    }

    pub fn node(&mut self, index: NodeIndex) -> Option<&mut Node> {
        self.nodes.get_mut(index)
    }

    pub fn name(&self, index: NodeIndex) -> String {
        match index.checked_sub(self.servers) {
            None => format!("server-{}", index + 1),
            Some(worker) if worker < self.workers => format!("worker-{worker}"),
            Some(client) => format!("client-{}", client - self.workers),
        }
    }

    /// Passes a fact to the checkers. A broken promise ends the run.
    pub fn tell(&mut self, fact: &Fact<'_>) {
        if self.keeps_ledger {
            self.ledger.note(self.now_us, fact);
        }
        if self.broken.is_none() {
            self.broken = self.checkers.observe(self.now_us, fact).err();
        }
    }

    /// Records a broken promise that no checker has to detect.
    pub fn break_promise(&mut self, promise: &'static str, what: String) {
        if self.broken.is_none() {
            self.broken = Some(Broken { promise, what });
        }
    }

    /// Handles all events until `end_us`, or until the run has finished or a promise is broken.
    pub fn run(&mut self, end_us: u64) {
        while self.run_one(end_us) {}
    }

    /// Handles the next event. Returns whether there was one, and the run may continue.
    pub fn run_one(&mut self, end_us: u64) -> bool {
        if self.broken.is_some() || self.finished || self.queue.next_us().is_none_or(|at_us| at_us > end_us) {
            return false;
        }
        let Some((at_us, event)) = self.queue.pop() else { return false };
        self.now_us = at_us;
        self.happen(event);
        true
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrive { from, to, packet } => {
                self.trace.fold(&[self.now_us, 1, from as u64, to as u64, packet.bytes() as u64]);
                if self.trace.is_written() {
                    let (from, to) = (self.name(from), self.name(to));
                    self.trace.say(self.now_us, || format!("{from} > {to}: {}", packet.describe()));
                }
                self.give(to, None, Input::Packet(from, packet));
            }
            Event::Input { node, life, input } => {
                self.trace.fold(&[self.now_us, 2, node as u64, u64::from(life)]);
                self.give(node, Some(life), input);
            }
            Event::Resume { node } => self.resume(node),
            Event::FaultInjection(number) => self.blow(number),
            Event::PowerCut { node, life, torn } => self.power_cut(node, life, torn),
            Event::Misdirected { node } => self.after_misdirection(node),
            Event::Room { node } => {
                if let Some(node) = self.node(node) {
                    node.disk.set_full(false);
                }
            }
            Event::Start { node } => self.start(node),
            Event::Outlived { node, life } => self.outlived(node, life),
            Event::Heal => self.end_storm(),
            Event::Look => self.look(),
        }
    }

    /// Schedules an input to the node's process. It is dropped if that process ends before.
    pub fn later(&mut self, at_us: u64, node: NodeIndex, input: Input) {
        if let Some(life) = self.nodes.get(node).map(|node| node.life) {
            self.queue.push(at_us, Event::Input { node, life, input });
        }
    }

    /// Passes an input to a process, now or when it continues.
    fn give(&mut self, index: NodeIndex, life: Option<u32>, input: Input) {
        let now_us = self.now_us;
        let Some(node) = self.nodes.get_mut(index) else { return };
        if matches!(node.process, Process::Down) || life.is_some_and(|life| life != node.life) {
            return;
        }
        let until_us = node.paused_until_us.max(node.busy_until_us);
        if until_us > now_us || !node.inbox.is_empty() {
            if node.inbox.is_empty() {
                self.queue.push(until_us.max(now_us), Event::Resume { node: index });
            }
            let is_alive = node.paused_until_us <= now_us && matches!(input, Input::Timer);
            node.inbox.push_back(input);
            if is_alive {
                self.watch_shim(index);
            }
            return;
        }
        self.step(index, input);
    }

    fn resume(&mut self, index: NodeIndex) {
        loop {
            let now_us = self.now_us;
            let Some(node) = self.nodes.get_mut(index) else { return };
            let until_us = node.paused_until_us.max(node.busy_until_us);
            if node.inbox.is_empty() {
                return;
            }
            if until_us > now_us {
                self.queue.push(until_us, Event::Resume { node: index });
                return;
            }
            let Some(input) = node.inbox.pop_front() else { return };
            self.step(index, input);
        }
    }

    /// A process handles one input.
    fn step(&mut self, index: NodeIndex, input: Input) {
        let now_us = self.now_us;
        let Some(node) = self.nodes.get_mut(index) else { return };
        if now_us < node.slow.0 {
            node.busy_until_us = now_us + node.slow.1;
        }
        match &mut node.process {
            Process::Down => {}
            Process::Server(_) => self.server_step(index, input),
            Process::Worker(_) => self.worker_step(index, input),
            Process::Client(_) => self.client_step(index, input),
            Process::Load(_) => self.load_step(index, input),
        }
    }

    fn server_step(&mut self, index: NodeIndex, input: Input) {
        let now_us = self.now_us;
        if self.plan.has(Fault::Links) && matches!(input, Input::Timer) {
            self.look_at_connections(index);
        }
        let Some(node) = self.nodes.get_mut(index) else { return };
        let local_ms = node.clock.local_us(now_us) / 1_000;
        let mut elapsed_ms = local_ms.saturating_sub(node.last_ms);
        // A server that handles several messages in one turn reads its clock once.
        let is_soon = matches!(input, Input::Packet(..) | Input::Checked(_) | Input::GoOn);
        if elapsed_ms < TURN_MS && is_soon {
            elapsed_ms = 0;
        } else {
            node.last_ms = local_ms;
        }
        let greeting = match &input {
            Input::Packet(from, packet) if matches!(**packet, Packet::Engine(_)) => {
                Some((*from as u64 + 1, self.version(*from)))
            }
            _ => None,
        };
        let Some(node) = self.nodes.get_mut(index) else { return };
        let clock = node.clock;
        let late = now_us < node.late_until_us;
        let Process::Server(server) = &mut node.process else { return };
        if let Some((from, version)) = greeting {
            server.greeted(from, version);
        }
        let mut outcome = if elapsed_ms > 0 { server.elapse(elapsed_ms) } else { Ok(()) };
        if outcome.is_ok() {
            outcome = match input {
                Input::Packet(from, packet) => server.receive(from, *packet),
                Input::LogDone => server.log_done(),
                Input::SideDone => server.side_done(),
                Input::Checked(report) => server.report_checked(*report),
                Input::GoOn => server.go_on(),
                Input::Timer => {
                    let mut at_us = clock.real_us(clock.local_us(now_us) + TICK_US);
                    if late {
                        self.counters.count(Fault::LateTick);
                        at_us += self.chance.clock.below(600_000);
                    }
                    let acted = server.act();
                    self.later(at_us, index, Input::Timer);
                    acted
                }
                _ => Ok(()),
            };
        }
        if outcome.is_ok() {
            outcome = self.found(index);
        }
        self.carry_out_server(index);
        if let Err(ended) = outcome {
            self.server_ended(index, ended);
        }
    }

    /// The first leader founds the cluster. Later, each leader carries out the operator's next steps.
    fn found(&mut self, index: NodeIndex) -> Result<(), server::Ended> {
        let (cluster, founded_term) = (self.cluster, self.founded_term);
        let Some(server) = self.nodes.get(index).and_then(Node::server) else { return Ok(()) };
        let replica = server.replica();
        // A real server drains its outputs once in a turn. A request here would give this turn a second step.
        if !replica.leads() || replica.is_behind() {
            return Ok(());
        }
        if replica.state().meta().cluster.is_none() && replica.term() > founded_term {
            self.founded_term = replica.term();
            // Enrol the first server before there is any work: later it is refused.
            let enrolment = self.operator.is_some().then(|| self.enrolment());
            let commands = std::iter::once(bootstrap(cluster)).chain(enrolment).collect();
            return match self.nodes.get_mut(index).map(|node| &mut node.process) {
                Some(Process::Server(server)) => server.propose(commands),
                _ => Ok(()),
            };
        }
        if !replica.state().is_served() {
            return self.raise_founded(index);
        }
        self.operate(index)?;
        self.carry_out_orders(index)?;
        self.carry_out_forgeries(index)?;
        self.carry_out_upgrade(index)
    }

    /// Proposes the next feature level of a new cluster, and again if that proposal gets lost.
    fn raise_founded(&mut self, index: NodeIndex) -> Result<(), server::Ended> {
        let Some(Process::Server(server)) = self.nodes.get_mut(index).map(|node| &mut node.process) else {
            return Ok(());
        };
        let state = server.replica().state();
        let level = state.feature_level() + 1;
        let (proposed, at_us) = self.founding_raise;
        let is_in_flight = proposed == level && self.now_us < at_us + REPEAT_RAISE_US;
        if is_in_flight || state.meta().cluster.is_none() || state.may_raise_to(level).is_err() {
            return Ok(());
        }
        self.founding_raise = (level, self.now_us);
        server.propose(vec![Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))])
    }

    /// Ends the turn of a server. Its requests take effect at the end of the turn, when the next one may begin.
    fn carry_out_server(&mut self, index: NodeIndex) {
        let Some(node) = self.nodes.get_mut(index) else { return };
        let Process::Server(server) = &mut node.process else { return };
        if let (Some(text), Some(recorder)) = (&mut self.protocol, &mut server.protocol) {
            recorder.drain(self.now_us, text);
        }
        let worked_us = server.meter.end_turn();
        let orders = std::mem::take(&mut server.ordered);
        let violations = server.real().replica_mut().take_violations();
        let end_us = self.turned(index, worked_us);
        for order in orders {
            match order {
                server::Ordered::Send { to, packet } => self.send_at(end_us, index, to, packet),
                server::Ordered::LogWork { entries, bytes } => {
                    let entry_us = self.nodes.get(index).map_or(0, |node| node.entry_us);
                    let took_us = self.sync_us(index) + entries * entry_us + self.cost.coded_us(bytes);
                    self.later(end_us + took_us, index, Input::LogDone);
                    self.maybe_doom(index, end_us + took_us);
                }
                server::Ordered::SideWork { bytes } => {
                    let at_us = end_us + 2 * self.sync_us(index) + self.cost.coded_us(bytes);
                    self.later(at_us, index, Input::SideDone);
                }
                server::Ordered::Check { report, took_us } => {
                    let server = self.nodes.get_mut(index).map(|node| &mut node.process);
                    if let Some(Process::Server(server)) = server {
                        let at_us = server.checked_at_us(end_us, &report, took_us);
                        self.later(at_us, index, Input::Checked(report));
                    }
                }
                server::Ordered::GoOn => self.later(end_us, index, Input::GoOn),
                server::Ordered::Applied { term, index: at, applied } => {
                    self.applied(index, term, at, &applied)
                }
                server::Ordered::Connected | server::Ordered::Disconnected => {
                    if self.plan.has(Fault::Links) {
                        self.counters.count(Fault::Links);
                    }
                }
                server::Ordered::Installed { index: at } => self.installed(index, at),
                server::Ordered::Role { leads, leader, term } => {
                    self.trace.fold(&[self.now_us, 3, index as u64, u64::from(leads), leader, term]);
                    let name = self.name(index);
                    self.trace.say(self.now_us, || {
                        let role = if leads { "leads".to_owned() } else { format!("follows {leader}") };
                        format!("{name} {role} in term {term}")
                    });
                    if leads {
                        self.tell(&Fact::Leads { server: index as u64 + 1, term });
                    } else {
                        self.follows(index);
                    }
                }
            }
        }
        // The checkers go first, because they name the broken promise more precisely.
        if let Some(violation) = violations.first() {
            let name = self.name(index);
            let what = format!("{name}: {}: {}", violation.invariant, violation.detail);
            self.break_promise("invariants-hold", what);
        }
    }

    /// Accounts for the turn of a node's thread, which is busy until its end. `worked_us` is the part that counts
    /// against the limit. Returns the end.
    fn turned(&mut self, index: NodeIndex, (took_us, worked_us): (u64, u64)) -> u64 {
        let end_us = self.now_us + took_us;
        if let Some(node) = self.nodes.get_mut(index) {
            node.busy_until_us = node.busy_until_us.max(end_us);
        }
        if worked_us >= LONG_TURN_US {
            let name = self.name(index);
            self.tell(&Fact::Turned { name: &name, worked_us });
        }
        end_us
    }

    fn maybe_doom(&mut self, index: NodeIndex, done_us: u64) {
        let now_us = self.now_us;
        let Some(node) = self.nodes.get_mut(index) else { return };
        if let Some(torn) = node.doomed.take() {
            let life = node.life;
            let at_us = now_us + (done_us - now_us) / 2;
            self.queue.push(at_us, Event::PowerCut { node: index, life, torn });
        }
    }

    fn applied(&mut self, index: NodeIndex, term: u64, at: u64, applied: &Applied) {
        let first = at > self.highest_applied;
        self.highest_applied = self.highest_applied.max(at);
        if first && self.plan.has(Fault::MixedTenants) {
            self.content.note(applied);
        }
        let Some(server) = self.nodes.get(index).and_then(Node::server) else { return };
        let state = server.replica().state();
        let exact = state.applied_index() == at;
        let placed = if first && exact { placed(state, applied) } else { Vec::new() };
        let stopping = if first && exact { stopping(state, applied) } else { Vec::new() };
        let hash = if exact { state.hash().0 } else { [0; 32] };
        let [a, b, c, d, ..] = hash;
        let short = u64::from(u32::from_le_bytes([a, b, c, d]));
        self.trace.fold(&[self.now_us, 4, index as u64, term, at, short]);
        if self.trace.is_written() || (first && !matches!(applied.answer, Ok(grey_core::Answer::Done))) {
            let name = self.name(index);
            self.trace
                .say(self.now_us, || format!("{name} applies {at} of term {term}: {:?}", applied.answer));
        }
        if self.broken.is_none() {
            let server = index as u64 + 1;
            let placed = &placed;
            let fact =
                Fact::Applied { server, term, index: at, first, state, applied, placed, stopping: &stopping };
            if self.keeps_ledger {
                self.ledger.note(self.now_us, &fact);
            }
            self.broken = self.checkers.observe(self.now_us, &fact).err();
        }
    }

    /// The duration of a sync.
    fn sync_us(&mut self, index: NodeIndex) -> u64 {
        let (fast_us, slow_us) = self.plan.sync_us;
        let took_us = self.chance.disk.between(fast_us, slow_us);
        let slow = self.nodes.get(index).is_some_and(|node| self.now_us < node.slow_disk_until_us);
        if slow { took_us + self.chance.disk.between(20_000, 400_000) } else { took_us }
    }

    fn worker_step(&mut self, index: NodeIndex, input: Input) {
        if let Input::Packet(_, packet) = &input
            && let Packet::ToWorker(told) = &**packet
            && let WorkerMessage::Assign(assignment) = &told.message
        {
            let placement = &assignment.placement;
            self.tell(&Fact::Given { tasks: placement.tasks, epoch: placement.epoch });
        }
        let Some(node) = self.nodes.get_mut(index) else { return };
        let local_us = node.clock.local_us(self.now_us);
        let Process::Worker(worker) = &mut node.process else { return };
        worker.elapse_to(local_us);
        let outcome = match input {
            Input::Packet(from, packet) => {
                if let Packet::ToWorker(told) = *packet {
                    worker.receive(from as u64 + 1, told);
                }
                Ok(())
            }
            Input::JournalDone => worker.journal_done(),
            _ => Ok(()),
        };
        let outcome = outcome.and_then(|()| worker.settle());
        let capacity = worker.capacity();
        let clock = node.clock;
        let worked_us = worker.meter.end_turn();
        let orders = std::mem::take(&mut worker.ordered);
        if std::mem::take(&mut worker.adopted) > 0 {
            self.counters.count(Fault::WorkerRestart);
        }
        let end_us = self.turned(index, worked_us);
        let identity = index.checked_sub(self.servers).and_then(|number| self.identities.get(number));
        let Some(who) = identity.map(|identity| identity.node) else { return };
        for order in orders {
            match order {
                worker::Ordered::Send { server, message } => {
                    let to = usize::try_from(server.saturating_sub(1)).unwrap_or(usize::MAX);
                    self.send_at(end_us, index, to, Packet::FromWorker(message));
                }
                worker::Ordered::JournalWork => {
                    let at_us = end_us + self.sync_us(index);
                    self.later(at_us, index, Input::JournalDone);
                    self.maybe_doom(index, at_us);
                }
                worker::Ordered::WakeAt(local_us) => {
                    let at_us = clock.real_us(local_us).max(self.now_us + 1);
                    self.later(at_us, index, Input::Timer);
                }
                worker::Ordered::Started { attempt, needs } => {
                    self.trace.fold(&[
                        self.now_us,
                        5,
                        index as u64,
                        attempt.task.0,
                        u64::from(attempt.epoch.0),
                    ]);
                    if self.trace.is_written() {
                        let name = self.name(index);
                        let (task, epoch) = (attempt.task, attempt.epoch);
                        self.trace.say(self.now_us, || format!("{name} starts {task}/{epoch}"));
                    }
                    self.tell(&Fact::Started { worker: who, attempt, needs, capacity });
                }
                worker::Ordered::Stopped { attempt, outcome } => self.attempt_ended(index, attempt, outcome),
            }
        }
        if let Err(reason) = outcome {
            self.worker_ended(index, &reason);
        }
    }

    /// Records the end of an attempt's process.
    pub fn attempt_ended(&mut self, index: NodeIndex, attempt: AttemptId, outcome: Option<Outcome>) {
        let (task, epoch) = (attempt.task, attempt.epoch);
        self.trace.fold(&[self.now_us, 6, index as u64, task.0, u64::from(epoch.0)]);
        if self.trace.is_written() {
            let name = self.name(index);
            self.trace.say(self.now_us, || format!("{name}: {task}/{epoch} is {outcome:?}"));
        }
        let worker = index.checked_sub(self.servers).and_then(|number| self.identities.get(number));
        if let Some(worker) = worker.map(|identity| identity.node) {
            self.tell(&Fact::Stopped { worker, attempt, outcome });
        }
    }

    pub fn send(&mut self, from: NodeIndex, to: NodeIndex, packet: Packet) {
        self.send_at(self.now_us, from, to, packet);
    }

    /// Sends a message that leaves its node at `at_us`.
    fn send_at(&mut self, at_us: u64, from: NodeIndex, to: NodeIndex, packet: Packet) {
        if let Packet::ToWorker(told) = &packet
            && self.keeps_ledger
        {
            self.ledger.told(&told.message);
        }
        let traffic = match packet {
            Packet::Reply { .. } => Traffic::Answer,
            Packet::FromWorker(_) | Packet::ToWorker(_) => Traffic::Worker,
            Packet::Engine(_) | Packet::Wanted(_) | Packet::Piece(_) | Packet::Request { .. } => {
                Traffic::Plain
            }
        };
        let bytes = packet.bytes();
        let arrivals = self.network.send(
            at_us,
            (from, to),
            bytes,
            traffic,
            &mut self.chance.network,
            &mut self.counters,
        );
        let packet = Box::new(packet);
        if let [Some(first_us), second] = arrivals {
            if let Some(at_us) = second {
                self.queue.push(at_us, Event::Arrive { from, to, packet: packet.clone() });
            }
            self.queue.push(first_us, Event::Arrive { from, to, packet });
        }
    }
}
