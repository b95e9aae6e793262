//! Placement rate, and how it scales with the size of the cluster. Run it with `cargo bench --bench scheduler`.
//!
//! A synthetic cluster in memory, the real core: workers of 16 cores and 64 slots, tenants that take turns,
//! every task submitted singly. It is filled, and then kept full for a while: some workers report, as many
//! tasks are submitted, and the planner fills the gaps. Only the planner and the applying of its plans are
//! timed, by the CPU time that they take.
//!
//! `cargo bench --bench scheduler -- 1000 100 100000` measures one size: workers, tenants and pending tasks.
//! With `pools` after them, 1 worker in 4 has a label, and 1 tenant in 2 needs it. That run also times the submissions,
//! and the entry that closes gaps in service.
//!
//! Before that, while no memory has been freed, it measures the memory of a waiting task: resident memory
//! before and after tasks were submitted singly, and before and after an array.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a benchmark fails by panicking")]

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use grey_core::{
    Abilities, Answer, AttemptResult, Bootstrap, Command, Content, Entry, Epoch, Finished, FlowSubmission,
    GroupSubmission, NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, Outcome, RaiseFeatureLevel, RegisterWorker,
    Report, Resources, SandboxLevel, SignedRoot, State, StatementVersion, Submit, TaskDefaults, TaskId,
    TaskRange, TaskSpec, TenantId, TenantRecord, Usage, UsageSource, WorkerId, apply_entry, plan,
};
use grey_proof::Digest;
use rustix::time::{ClockId, clock_gettime};

/// Placements that are timed in the steady state, beside those that fill the cluster.
const STEADY_PLACEMENTS: u64 = 200_000;
/// Tasks that end between two plans of the steady state.
const ENDED_PER_TURN: u64 = 1_024;
/// Waiting tasks whose memory is measured, as one array and submitted singly.
const ARRAY_TASKS: u32 = 1_000_000;
const SINGLE_TASKS: u64 = 100_000;
const NEED: Resources = Resources { cpu_millicores: 500, memory_bytes: 256 << 20, disk_bytes: 0 };

struct Cluster {
    state: State,
    held: BTreeMap<WorkerId, Vec<TaskId>>,
    order: VecDeque<WorkerId>,
    sequences: BTreeMap<WorkerId, u64>,
    tenants: u32,
    submitted: u64,
    has_pools: bool,
}

#[derive(Default)]
struct Timed {
    placed: u64,
    planning: Duration,
    applying: Duration,
}

impl Timed {
    fn rate(&self) -> f64 {
        self.placed as f64 / (self.planning + self.applying).as_secs_f64()
    }

    fn each_us(&self, time: Duration) -> f64 {
        time.as_secs_f64() * 1e6 / self.placed as f64
    }
}

/// The CPU time of this process, which has 1 thread.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

impl Cluster {
    fn step(&mut self, command: Command) -> Answer {
        let (index, time_ms) = (self.state.applied_index() + 1, self.state.meta().time_ms);
        apply_entry(&mut self.state, 1, index, Entry { time_ms, command }).answer.unwrap()
    }

    fn new(workers: u32, tenants: u32, has_pools: bool) -> Cluster {
        let mut cluster = Cluster {
            state: State::new(),
            held: BTreeMap::new(),
            order: VecDeque::new(),
            sequences: BTreeMap::new(),
            tenants,
            submitted: 0,
            has_pools,
        };
        let defaults =
            TaskDefaults { resources: NEED, timeout_ms: 60_000, output_limit_bytes: 1 << 20, priority: 100 };
        let tenant = |number| TenantRecord { name: format!("tenant-{number}"), defaults };
        let tenants = (0..tenants).map(tenant).collect();
        cluster.step(Command::Bootstrap(Bootstrap { cluster: Digest::of(b"cluster"), wall_ms: 1, tenants }));
        for level in OLDEST_FEATURE_LEVEL + 1..=NEWEST_FEATURE_LEVEL {
            cluster.step(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        }
        for number in 0..workers {
            let node = Digest::of(&number.to_le_bytes());
            let answer = cluster.step(Command::RegisterWorker(RegisterWorker {
                node,
                name: format!("host-{number}"),
                incarnation: 1,
                session: 1,
                capacity: Resources { cpu_millicores: 16_000, memory_bytes: 64 << 30, disk_bytes: 0 },
                slots: 64,
                sandbox: SandboxLevel::PidNamespace,
                labels: if has_pools && number % 4 == 0 { label() } else { Vec::new() },
                devices: Vec::new(),
                certificate: node,
                holding: Vec::new(),
                abilities: Abilities::default(),
            }));
            let Answer::Registered { worker, .. } = answer else { panic!("{answer:?}") };
            cluster.order.push_back(worker);
        }
        cluster
    }

    fn submit(&mut self, count: u64) {
        for number in self.submitted..self.submitted + count {
            let mut spec = spec(number.to_string());
            if self.has_pools && number % u64::from(self.tenants) % 2 == 0 {
                spec.constraints.labels = label();
            }
            self.submit_equal(TenantId(1 + (number % u64::from(self.tenants)) as u32), spec, 1);
        }
        self.submitted += count;
    }

    fn submit_equal(&mut self, tenant: TenantId, spec: TaskSpec, count: u32) {
        self.step(Command::Submit(Submit {
            tenant,
            groups: vec![GroupSubmission { spec, count }],
            flow: FlowSubmission::default(),
            ..grey_fixtures::submit([])
        }));
    }

    fn place(&mut self, timed: &mut Timed) -> u64 {
        let begun = processor_time();
        let planned = plan(&self.state, 16_384);
        timed.planning += processor_time() - begun;
        for placement in &planned.placements {
            self.held.entry(placement.worker).or_default().extend(placement.tasks.tasks());
        }
        let begun = processor_time();
        let answer = self.step(Command::Plan(planned));
        timed.applying += processor_time() - begun;
        let Answer::Planned { placed, stale: 0 } = answer else { panic!("{answer:?}") };
        timed.placed += placed;
        placed
    }

    /// Whole workers report everything that they hold, one after another, until so many tasks have ended.
    fn end(&mut self, count: u64) -> u64 {
        let mut ended = 0;
        while ended < count {
            let worker = self.order.pop_front().unwrap();
            self.order.push_back(worker);
            let tasks = self.held.remove(&worker).unwrap_or_default();
            if tasks.is_empty() {
                continue;
            }
            ended += tasks.len() as u64;
            let sequence = self.sequences.entry(worker).or_default();
            *sequence += 1;
            let report = Report {
                worker,
                incarnation: 1,
                session: 1,
                sequence: *sequence,
                slots: 64,
                started: Vec::new(),
                finished: tasks.into_iter().map(finished).collect(),
                signed: Some(SignedRoot {
                    root: Digest::of(b"root"),
                    salt: [1; 32],
                    signature: vec![7; 64],
                    version: StatementVersion::V2,
                }),
            };
            self.step(Command::Report(report));
        }
        ended
    }
}

fn label() -> Vec<(String, String)> {
    vec![("zone".to_owned(), "a".to_owned())]
}

fn spec(name: String) -> TaskSpec {
    TaskSpec { name, resources: NEED, ..grey_fixtures::task_spec() }
}

fn finished(task: TaskId) -> Finished {
    Finished {
        tasks: TaskRange::single(task),
        epoch: Epoch(1),
        result: AttemptResult {
            outcome: Outcome::Exited(0),
            sandbox: SandboxLevel::PidNamespace,
            usage_source: UsageSource::ResourceUsage,
            stdout: Content::EMPTY,
            stderr: Content::EMPTY,
            files: Vec::new(),
            message: String::new(),
            added: Default::default(),
        },
        usage: vec![Usage::default()],
        manifests: Vec::new(),
    }
}

/// Resident memory in bytes; zero where there is no `/proc`.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * 4_096
}

fn measure_memory() {
    let mut cluster = Cluster::new(1, 100, false);
    let before = resident_bytes();
    cluster.submit_equal(TenantId(1), spec(String::new()), ARRAY_TASKS);
    let array_bytes = resident_bytes().saturating_sub(before) as f64 / f64::from(ARRAY_TASKS);
    let before = resident_bytes();
    cluster.submit(SINGLE_TASKS);
    let single_bytes = resident_bytes().saturating_sub(before) as f64 / SINGLE_TASKS as f64;
    println!("bytes a waiting task: {single_bytes:.0} submitted singly, {array_bytes:.3} in an array\n");
}

/// Returns the lower of the 2 rates.
fn measure(workers: u32, tenants: u32, pending: u64, has_pools: bool) -> f64 {
    let mut cluster = Cluster::new(workers, tenants, has_pools);
    let slots = u64::from(workers) * 64;
    cluster.submit(pending + slots);
    let mut filling = Timed::default();
    while cluster.place(&mut filling) > 0 {}
    let (mut steady, mut submitting) = (Timed::default(), Duration::ZERO);
    while steady.placed < STEADY_PLACEMENTS {
        let ended = cluster.end(ENDED_PER_TURN);
        let begun = processor_time();
        cluster.submit(ended);
        submitting += processor_time() - begun;
        cluster.place(&mut steady);
    }
    println!(
        "{workers:>7} {tenants:>8} {pending:>9} {:>14.0} {:>13.0} {:>10.2} {:>10.2}",
        filling.rate(),
        steady.rate(),
        steady.each_us(steady.planning),
        steady.each_us(steady.applying),
    );
    if has_pools {
        let (index, begun) = (cluster.state.applied_index() + 1, processor_time());
        apply_entry(&mut cluster.state, 1, index, Entry { time_ms: 60_000, command: Command::Tick })
            .answer
            .unwrap();
        let (submission_us, gaps_us) = (steady.each_us(submitting), (processor_time() - begun).as_micros());
        println!("a submission takes {submission_us:.2} µs, and closing the gaps {gaps_us} µs");
    }
    filling.rate().min(steady.rate())
}

fn main() {
    // Cargo also runs every benchmark of a workspace as a test. This one does nothing then.
    if std::env::args().any(|argument| argument == "--test") {
        return;
    }
    let header = "workers  tenants   pending  filling /s    steady /s    plan µs   apply µs";
    let size: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    if let [workers, tenants, pending] = size[..] {
        println!("{header}");
        measure(workers, tenants, pending.into(), std::env::args().any(|argument| argument == "pools"));
        return;
    }
    measure_memory();
    let mut lowest = f64::INFINITY;
    println!("{header}");
    for (workers, tenants, pending) in [
        (1_000, 100, 100_000),
        (10_000, 100, 100_000),
        (1_000, 1_000, 100_000),
        (1_000, 100, 1_000_000),
        // The target for the last row is at most 20 % more planning time per task than in the one before.
        (1_000, 1_000, 10_000),
        (1_000, 1_000, 1_000_000),
    ] {
        lowest = lowest.min(measure(workers, tenants, pending, false));
    }
    grey_testkit::figures::note("scheduler_placements_per_s", lowest);
}
