//! Scenarios: a simulated cluster in which the test sets links, loads, cuts and slow disks instead of a seed. All
//! checkers run.
//!
//! Servers send through their links (outboxes, windows, breakers), so a cut has the same effects as in a real cluster.
//! The same calls give the same run, bit for bit.

use std::collections::BTreeSet;

use grey_core::{JobId, Presence, Resources};
use grey_health::{BreakerState, Level};
use grey_proof::Digest;
use grey_replica::{AdmissionOptions, LinkOptions as PeerOptions, MonitorOptions, Peer, ServerOptions};

use crate::checkers::Broken;
use crate::load::{Load, LoadOptions, LoadReport};
use crate::network::{LinkOptions, NodeIndex, TUNED_RETRANSMIT_US};
use crate::server::Server;
use crate::swarm::{Limits, Plan};
use crate::trace::Trace;
use crate::world::{Event, Input, Node, Process, World};

/// Size of the log that triggers a checkpoint, in bytes, as on a real node.
const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;

/// Time for all accepted work to end without faults, in milliseconds.
const RECOVERY_MS: u64 = 60_000;
/// Number of attempts that each worker may run. It is so high that servers are the bottleneck.
const SLOTS: u32 = 64;

/// Options of a scenario.
#[derive(Debug, Clone)]
pub struct ScenarioOptions {
    pub seed: u64,
    /// Number of servers, 1 to 9.
    pub servers: usize,
    /// Number of workers, 1 to 1,000.
    pub workers: usize,
    /// Number of clients, each with its own load.
    pub clients: usize,
    /// Options of all links.
    pub links: LinkOptions,
    /// The minimum retransmission timeout of all connections, in microseconds.
    pub retransmit_us: u64,
    /// Options of the servers' admission control.
    pub admission: AdmissionOptions,
    /// Time that each entry adds to a sync of a server's disk, in microseconds. It limits the capacity of the cluster.
    pub entry_us: u64,
    /// Starts only the first server, as the only voter. The test admits and starts the other servers and the workers.
    pub first_alone: bool,
    /// Options for detecting lost workers. Workers use the same lease.
    pub watch: MonitorOptions,
}

impl ScenarioOptions {
    /// 3 servers, 4 workers and 2 clients on such links, with the default admission control, and disks on which entries
    /// add no time.
    pub fn new(seed: u64, links: LinkOptions) -> ScenarioOptions {
        ScenarioOptions {
            seed,
            servers: 3,
            workers: 4,
            clients: 2,
            links,
            retransmit_us: TUNED_RETRANSMIT_US,
            admission: AdmissionOptions::default(),
            entry_us: 0,
            first_alone: false,
            watch: MonitorOptions::default(),
        }
    }
}

/// TCP connections with a delay between the two times, in microseconds, and `loss` lost packets of a million.
pub fn links(shortest_us: u64, longest_us: u64, loss: u64) -> LinkOptions {
    LinkOptions {
        shortest_us,
        longest_us,
        loss,
        duplicate: 0,
        delay: 0,
        delay_us: 0,
        reorder: false,
        answer_lost: 0,
        unordered_workers: false,
    }
}

/// A running cluster.
pub struct Scenario {
    pub(crate) world: World,
    clients: usize,
    pub(crate) cut: BTreeSet<(NodeIndex, NodeIndex)>,
}

impl Scenario {
    /// Starts a cluster, and runs it until it has a leader and all workers.
    ///
    /// # Errors
    /// [`Broken`], also when that takes more than 10 s.
    pub fn start(options: &ScenarioOptions) -> Result<Scenario, Broken> {
        let mut scenario = Scenario::new(options);
        for _ in 0..100 {
            scenario.run_ms(100)?;
            if scenario.leader().is_some() && scenario.present_workers() == options.workers {
                return Ok(scenario);
            }
        }
        Err(Broken {
            promise: "starts",
            what: "no leader, or not every worker, after ten seconds".to_owned(),
        })
    }

    /// Makes the processes that start from now on make a deliberate mistake.
    #[cfg(feature = "mutants")]
    pub fn mutate(&mut self, mutant: grey_core::Mutant) {
        self.world.mutant = Some(mutant);
    }

    /// A cluster whose processes start with the next call that runs it.
    pub fn new(options: &ScenarioOptions) -> Scenario {
        let mut plan = Plan::new(options.seed, 0, Some(&BTreeSet::new()));
        (plan.links, plan.sync_us) = (options.links, (200, 800));
        (plan.checkpoint_bytes, plan.limits) = (CHECKPOINT_BYTES, Limits::real());
        let (servers, workers, clients) = (options.servers, options.workers, options.clients);
        let mut world =
            World::new(options.seed, servers, workers, clients, plan, Trace::new(options.seed, None));
        world.behaviour = ServerOptions {
            watch: Some(options.watch.clone()),
            admission: options.admission.clone(),
            links: Some(PeerOptions { seed: options.seed, ..PeerOptions::default() }),
            replace_lost_after_ms: None,
            expiry: None,
        };
        for identity in &mut world.identities {
            identity.parallel = SLOTS;
            identity.keep.lease = options.watch.lease.clone();
            identity.capacity =
                Resources { cpu_millicores: 1_000 * u64::from(SLOTS), memory_bytes: 1 << 36, disk_bytes: 0 };
        }
        for (index, node) in world.nodes.iter_mut().enumerate() {
            match index.checked_sub(servers + workers) {
                None if index < servers => node.entry_us = options.entry_us,
                None => {}
                Some(client) => node.process = Process::Load(Box::new(Load::new(client, servers))),
            }
        }
        (world.network.first_client, world.network.retransmit_us) =
            (servers + workers, options.retransmit_us);
        if options.first_alone {
            world.founders = 1;
            world.nodes.iter_mut().take(servers + workers).skip(1).for_each(|node| node.stays_down = true);
        }
        world.keeps_ledger = true;
        for index in 0..servers + workers {
            world.queue.push(index as u64, Event::Start { node: index });
        }
        Scenario { world, clients, cut: BTreeSet::new() }
    }

    /// Runs the cluster for `ms` virtual milliseconds.
    ///
    /// # Errors
    /// [`Broken`] when a checker finds a broken promise.
    pub fn run_ms(&mut self, ms: u64) -> Result<(), Broken> {
        let end_us = self.world.now_us + ms * 1_000;
        self.world.run(end_us);
        self.world.now_us = end_us;
        self.world.broken.clone().map_or(Ok(()), Err)
    }

    /// Runs the cluster for at most `ms` virtual milliseconds, and stops after the first event for which `done` is
    /// true. Returns whether there was one.
    ///
    /// # Errors
    /// [`Broken`] when a checker finds a broken promise.
    pub fn run_until(&mut self, ms: u64, mut done: impl FnMut(&Scenario) -> bool) -> Result<bool, Broken> {
        let end_us = self.world.now_us + ms * 1_000;
        while self.world.run_one(end_us) {
            if done(self) {
                return Ok(true);
            }
        }
        self.world.now_us = end_us;
        self.world.broken.clone().map_or(Ok(false), Err)
    }

    /// The virtual time, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.world.now_us
    }

    /// Hash over all events: equal for equal runs.
    pub fn trace_hash(&self) -> u64 {
        self.world.trace.hash()
    }

    /// Position of a server, by its number from 0.
    pub fn server(&self, number: usize) -> NodeIndex {
        number
    }

    /// Position of a worker, by its number from 0.
    pub fn worker(&self, number: usize) -> NodeIndex {
        self.world.servers + number
    }

    /// Position of a client, by its number from 0.
    pub fn client(&self, number: usize) -> NodeIndex {
        self.world.servers + self.world.workers + number
    }

    /// Starts a load of a client, with a new report.
    pub fn load(&mut self, client: usize, options: LoadOptions) {
        let (index, now_us) = (self.client(client), self.world.now_us);
        if let Some(load) = self.world.load(index) {
            load.begin(options, now_us);
        }
        self.world.later(now_us, index, Input::Next);
    }

    /// The report of a client's load so far.
    pub fn report(&mut self, client: usize) -> LoadReport {
        let index = self.client(client);
        self.world.load(index).map(|load| load.reported()).unwrap_or_default()
    }

    /// Cancels a job of a client.
    pub fn cancel(&mut self, client: usize, job: JobId) {
        let index = self.client(client);
        self.world.load_cancel(index, job);
    }

    /// Cuts all links between two groups of nodes, in both directions. A connection between them breaks at its next
    /// write.
    pub fn cut(&mut self, one: &[NodeIndex], other: &[NodeIndex]) {
        for (left, right) in one.iter().flat_map(|left| other.iter().map(move |right| (*left, *right))) {
            for (from, to) in [(left, right), (right, left)] {
                self.world.network.cut(from, to, u64::MAX);
                self.cut.insert((from, to));
                self.look_whether_away(from, to);
            }
        }
    }

    /// Ends every cut.
    pub fn heal(&mut self) {
        for (from, to) in std::mem::take(&mut self.cut) {
            self.world.network.join(from, to);
            self.look_whether_away(from, to);
        }
    }

    /// Updates whether a server can write to a peer: writes fail while the link is cut or the peer is down.
    pub(crate) fn look_whether_away(&mut self, from: NodeIndex, to: NodeIndex) {
        let away = self.cut.contains(&(from, to)) || !self.world.is_up(to);
        let worker = to.checked_sub(self.world.servers).and_then(|number| self.world.identities.get(number));
        let peer = match worker {
            Some(identity) => Peer::Worker(identity.node),
            None => Peer::Server(to as u64 + 1),
        };
        if let Some(server) = self.real(from) {
            server.set_away(peer, away);
        }
    }

    /// Sets the time that each entry adds to a sync of a server's disk, in microseconds.
    pub fn set_entry_cost(&mut self, server: usize, entry_us: u64) {
        if let Some(node) = self.world.nodes.get_mut(server) {
            node.entry_us = entry_us;
        }
        if let Some(server) = self.real(server) {
            server.paced = entry_us > 0;
        }
    }

    /// Adds 20 to 400 ms to every sync of a server, for `for_ms`.
    pub fn slow_disk(&mut self, server: usize, for_ms: u64) {
        let until_us = self.world.now_us + for_ms * 1_000;
        if let Some(node) = self.world.nodes.get_mut(server) {
            node.slow_disk_until_us = until_us;
        }
    }

    pub(crate) fn real(&mut self, server: usize) -> Option<&mut Server> {
        match self.world.nodes.get_mut(server).map(|node| &mut node.process) {
            Some(Process::Server(server)) => Some(server),
            _ => None,
        }
    }

    pub(crate) fn seen(&self, server: usize) -> Option<&Server> {
        self.world.nodes.get(server).and_then(Node::server)
    }

    /// The server that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        self.world.leader()
    }

    /// The term of a server. The leader changes only with the term.
    pub fn term(&self, server: usize) -> u64 {
        self.seen(server).map_or(0, |server| server.replica().term())
    }

    /// The level of a server's admission control.
    pub fn level(&mut self, server: usize) -> Option<Level> {
        self.real(server).map(|server| server.real().level())
    }

    /// Number of a server's proposals in flight.
    pub fn depth(&mut self, server: usize) -> usize {
        self.real(server).map_or(0, |server| server.real().under_way())
    }

    /// State of a server's breaker for another server.
    pub fn breaker(&mut self, server: usize, other: usize) -> Option<BreakerState> {
        self.real(server)?.real().breaker_state(Peer::Server(other as u64 + 1))
    }

    /// Level of a server's outbox for another server.
    pub fn outbox_level(&mut self, server: usize, other: usize) -> Option<Level> {
        self.real(server)?.real().outbox_level(Peer::Server(other as u64 + 1))
    }

    /// Bytes sent from one node to another, without messages that a cut, flapping or loss dropped.
    pub fn taken_bytes(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.world.network.taken_bytes(from, to)
    }

    /// Number of workers that are present and not suspect, in the leader's state.
    pub fn present_workers(&self) -> usize {
        let state = self.leader().and_then(|leader| self.seen(leader)).map(|server| server.replica().state());
        let there = |state: &grey_core::State| {
            let present = state.workers().values().filter(|row| row.presence == Presence::Present);
            present.filter(|row| !row.is_suspect()).count()
        };
        state.map_or(0, there)
    }

    /// Number of live jobs in a server's state.
    pub fn jobs(&self, server: usize) -> usize {
        self.seen(server).map_or(0, |server| server.replica().state().jobs().len())
    }

    /// Index of the last entry that a server has applied, and the hash of its state.
    pub fn state(&self, server: usize) -> Option<(u64, Digest)> {
        let state = self.seen(server)?.replica().state();
        Some((state.applied_index(), state.hash()))
    }

    /// Ends all cuts and disk delays. Then runs the cluster until [`Scenario::unfinished`] returns `None`. Returns the
    /// time that it took, in milliseconds.
    ///
    /// # Errors
    /// [`Broken`] when a checker finds a broken promise, or when it takes more than a minute.
    pub fn finish(&mut self) -> Result<u64, Broken> {
        self.heal();
        let began_us = self.world.now_us;
        for server in 0..self.world.servers {
            self.set_entry_cost(server, 0);
            self.slow_disk(server, 0);
        }
        loop {
            let missing = self.unfinished();
            let took_ms = (self.world.now_us - began_us) / 1_000;
            match missing {
                None => break,
                Some(what) if took_ms >= RECOVERY_MS => {
                    return Err(Broken { promise: "recovers", what: format!("after a minute: {what}") });
                }
                Some(_) => self.run_ms(50)?,
            }
        }
        self.world.tell_the_end();
        self.world.broken.clone().map_or(Ok((self.world.now_us - began_us) / 1_000), Err)
    }

    /// The next missing condition of these: every client has its answers, all accepted work has ended, and all servers
    /// have the same state. `None` when all hold.
    pub fn unfinished(&self) -> Option<String> {
        for client in 0..self.clients {
            let node = self.world.nodes.get(self.client(client));
            if let Some(Process::Load(load)) = node.map(|node| &node.process)
                && !load.is_idle(self.world.now_us)
            {
                return Some(format!("client {client} waits for answers"));
            }
        }
        self.world.missing()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn scenario_run_is_reproducible_and_depends_on_seed() {
        let run = |seed: u64| {
            let mut scenario =
                Scenario::start(&ScenarioOptions::new(seed, links(1_000, 20_000, 50_000))).unwrap();
            let (per_second, lasts_ms, patience_ms) = (40, 1_000, 20_000);
            let attempt_us = 5_000;
            let load = LoadOptions { per_second, lasts_ms, patience_ms, attempt_us, obeys: false };
            scenario.load(0, load);
            scenario.cut(&[0], &[1]);
            scenario.run_ms(1_000).unwrap();
            scenario.finish().unwrap();
            scenario.trace_hash()
        };
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}
