//! The simulated cluster: the real core, replica, store and agents in one thread on virtual time, under seeded faults.
//! Checkers watch the cluster's promises, and report the seed that breaks one.
//!
//! [`run`] simulates one seed. The same options give the same [`RunOutcome`], bit for bit, in any process.

mod attackers;
mod checkers;
mod client_driver;
mod clock;
mod cost;
mod disk;
mod fact;
mod faults;
mod ledger;
mod load;
mod membership_operator;
mod message;
mod mixed_tenants;
mod mutant;
mod network;
mod process_lifecycle;
mod protocol;
mod queue;
mod random;
mod sampling;
mod scenario;
mod scenario_actions;
mod schedule_operator;
mod server;
mod shim;
mod shrink;
mod sparse_file;
mod steady;
mod stored_content;
mod storm;
mod swarm;
mod tenant_operator;
mod trace;
mod transfer;
mod upgrade;
mod wall_clocks;
mod worker;
mod workload;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use checkers::Broken;
pub use faults::{Counters, Fault, UnknownFault};
#[cfg(feature = "mutants")]
pub use grey_core::Mutant;
pub use ledger::{Ledger, Run};
pub use load::{CLIENT_BACKOFF_US, LoadOptions, LoadReport, Refused, Work};
pub use message::Told;
pub use mutant::NodeMutant;
pub use network::{DEFAULT_RETRANSMIT_US, LinkOptions, NodeIndex, TUNED_RETRANSMIT_US};
pub use sampling::SampledCluster;
pub use scenario::{Scenario, ScenarioOptions, links};
pub use shrink::{Smaller, ranges, shrink};

use cost::Cost;
use swarm::Plan;
use trace::Trace;
use world::{Event, World};

/// Number of clients: 6 of 3 tenants, and 1 that only reads. Those of tenants that come and go are added.
const CLIENTS: usize = 7;
/// Default length of a storm, in seconds.
pub const STORM_SECONDS: u64 = 30;

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    pub seed: u64,
    /// Number of servers, 1 to 9.
    pub servers: usize,
    /// Number of workers, 1 to 1,000.
    pub workers: usize,
    /// How long the storm lasts, in virtual seconds.
    pub seconds: u64,
    /// The enabled classes of fault. Without them the seed chooses.
    pub faults: Option<BTreeSet<Fault>>,
    /// Faults to leave out, by number.
    pub without_blows: BTreeSet<u64>,
    /// Operations to leave out, by client and number.
    pub without_operations: BTreeSet<(usize, u64)>,
    /// The deliberate mistake that every server and worker makes.
    #[cfg(feature = "mutants")]
    pub mutant: Option<grey_core::Mutant>,
    /// The deliberate mistake of the code around the core.
    pub node_mutant: Option<NodeMutant>,
}

impl Options {
    /// Default options for a seed.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            servers: 5,
            workers: 20,
            seconds: STORM_SECONDS,
            faults: None,
            without_blows: BTreeSet::new(),
            without_operations: BTreeSet::new(),
            #[cfg(feature = "mutants")]
            mutant: None,
            node_mutant: None,
        }
    }
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct RunOutcome {
    /// Hash over all events.
    pub trace_hash: u64,
    pub events: u64,
    /// Duration of the run.
    pub virtual_us: u64,
    /// How often each fault fired.
    pub counters: Counters,
    /// Number of operations of clients that were answered.
    pub operations: u64,
    pub broken: Option<Broken>,
    pub last_events: Vec<String>,
    /// The planned faults, by number.
    pub blows: BTreeSet<u64>,
    /// The enabled classes of fault.
    pub faults: BTreeSet<Fault>,
    /// Operations that clients began, by client and number.
    pub begun: BTreeSet<(usize, u64)>,
    /// Number of linearizability searches that gave up.
    pub undecided: u64,
}

impl RunOutcome {
    /// Requested classes of fault that never fired.
    pub fn silent(&self, options: &Options) -> Vec<Fault> {
        options.faults.as_ref().map(|faults| self.counters.silent(faults)).unwrap_or_default()
    }
}

impl Options {
    /// The arguments of `grey sim` that repeat this run.
    pub fn arguments(&self) -> String {
        let usual = Options::new(self.seed);
        let mut text = format!("--seed {}", self.seed);
        for (name, value, usual) in [
            ("servers", self.servers as u64, usual.servers as u64),
            ("workers", self.workers as u64, usual.workers as u64),
            ("seconds", self.seconds, usual.seconds),
        ] {
            if value != usual {
                text.push_str(&format!(" --{name} {value}"));
            }
        }
        if let Some(faults) = &self.faults {
            let names: Vec<&str> = faults.iter().map(|fault| fault.name()).collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(",") };
            text.push_str(&format!(" --faults {names}"));
        }
        if !self.without_blows.is_empty() {
            text.push_str(&format!(" --without-faults {}", ranges(&self.without_blows)));
        }
        let mut clients: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();
        for (client, operation) in &self.without_operations {
            clients.entry(*client).or_default().insert(*operation);
        }
        for (client, operations) in clients {
            text.push_str(&format!(" --without-operations {client}:{}", ranges(&operations)));
        }
        text
    }
}

/// Simulates one seed. Writes every event to `file`, if there is one.
pub fn run(options: &Options, file: Option<Box<dyn Write>>) -> std::io::Result<RunOutcome> {
    run_until(options, file, u64::MAX)
}

/// Simulates one seed. Also returns the trace of the consensus protocol: a line of JSON for each step of a server, with
/// its state after the step.
pub fn trace_protocol(options: &Options) -> std::io::Result<(RunOutcome, String)> {
    simulate(options, None, u64::MAX, Some(String::new()))
}

/// Simulates one seed until a virtual time. Stopping a run there breaks no promise.
fn run_until(options: &Options, file: Option<Box<dyn Write>>, stop_us: u64) -> std::io::Result<RunOutcome> {
    simulate(options, file, stop_us, None).map(|(outcome, _)| outcome)
}

fn simulate(
    options: &Options,
    file: Option<Box<dyn Write>>,
    stop_us: u64,
    protocol: Option<String>,
) -> std::io::Result<(RunOutcome, String)> {
    let plan = Plan::new(options.seed, options.seconds, options.faults.as_ref());
    let trace = Trace::new(options.seed, file);
    let (blows, faults) = (plan.blows.clone(), plan.faults.clone());
    let servers = options.servers + if plan.has(Fault::Replace) { membership_operator::SPARES } else { 0 };
    // Only admitted nodes can be cordoned, leave, and report their version.
    let forms = [
        Fault::Replace,
        Fault::Cordon,
        Fault::WorkerLeave,
        Fault::Upgrade,
        Fault::StolenCertificate,
        Fault::ReplayedJoin,
    ]
    .iter()
    .any(|fault| plan.has(*fault));
    let mixed_clients = if plan.has(Fault::MixedTenants) { plan.mixed.clients() as usize } else { 0 };
    let clients = CLIENTS + mixed_clients;
    let mut world = World::new(options.seed, servers, options.workers, clients, plan, trace);
    world.protocol = protocol;
    if forms {
        world.form_of(options.servers);
    }
    if faults.contains(&Fault::Links) {
        world.use_links();
    }
    world.cost = Cost::at_scale(world.plan.limits.scale);
    world.skipped_blows = options.without_blows.clone();
    world.skipped_operations = options.without_operations.clone();
    #[cfg(feature = "mutants")]
    {
        world.mutant = options.mutant;
    }
    world.node_mutant = options.node_mutant;
    for index in 0..servers + options.workers {
        world.queue.push(index as u64, Event::Start { node: index });
    }
    for client in 0..clients {
        let node = servers + options.workers + client;
        world.later(1_000_000 + 100_000 * client as u64, node, world::Input::Next);
    }
    for (position, blow) in blows.iter().enumerate() {
        world.queue.push(blow.at_us, Event::FaultInjection(position));
    }
    let storm_us = options.seconds.max(3) * 1_000_000;
    world.queue.push(storm_us, Event::Heal);
    let end_us = storm_us + storm::MAX_EXTENSION_US + 2 * storm::recovery_us(options.workers);
    // A panic is a broken promise, and is reported with its seed.
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| world.run(end_us.min(stop_us)))) {
        let said = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let said = said.or_else(|| panic.downcast_ref::<String>().cloned());
        world.break_promise("never-panics", said.unwrap_or_else(|| "a panic without words".to_owned()));
    }
    if world.broken.is_none() && !world.finished && end_us <= stop_us {
        world.break_promise("recovers", "nothing more happens, and it is not over".to_owned());
    }
    let protocol = world.protocol.take().unwrap_or_default();
    let outcome = RunOutcome {
        trace_hash: world.trace.hash(),
        events: world.trace.events(),
        virtual_us: world.now_us,
        counters: world.counters,
        operations: world.operations,
        broken: world.broken,
        last_events: world.trace.finish()?,
        blows: blows.iter().map(|blow| blow.number).collect(),
        faults,
        begun: world.begun,
        undecided: world.checkers.undecided(),
    };
    Ok((outcome, protocol))
}
