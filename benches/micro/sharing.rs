//! The scheduling rules on a recorded workload, and the cost of a search for victims.
//!
//! `cargo bench -p grey-microbench --bench sharing -- TRACE CPUS` replays a trace in the Standard Workload Format
//! through the real planner, with preemption off and on. Each user is a tenant, the CPUs are 1 worker, and a
//! preempted job starts from nothing. Without arguments, it times searches and plans on a full cluster of 10,000 workers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a benchmark fails by panicking")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_core::{
    Abilities, Ability, AttemptId, Bootstrap, Command, Entry, GroupSubmission, NEWEST_FEATURE_LEVEL,
    OLDEST_FEATURE_LEVEL, PreemptionSetting, RaiseFeatureLevel, RegisterWorker, Report, Resources,
    SandboxLevel, SetPreemption, State, Submit, TaskDefaults, TaskSpec, TenantId, TenantRecord, TraceJob,
    apply_entry, limits, plan, preempt, replay,
};
use grey_proof::Digest;

/// Shorter jobs count as this long in a slowdown, in seconds.
const SLOWDOWN_BOUND_S: f64 = 10.0;

fn step(state: &mut State, command: Command) {
    let (index, time_ms) = (state.applied_index() + 1, state.meta().time_ms);
    apply_entry(state, 1, index, Entry { time_ms, command }).answer.unwrap();
}

fn cores(cores: u64) -> Resources {
    Resources { cpu_millicores: 1_000 * cores, ..Resources::default() }
}

fn cluster(tenants: usize, workers: u32, cores_each: u64, preempts: bool) -> State {
    let mut state = State::new();
    let defaults = TaskDefaults { resources: cores(1), timeout_ms: 1, output_limit_bytes: 1, priority: 100 };
    let tenants =
        (0..tenants).map(|number| TenantRecord { name: format!("user-{number}"), defaults }).collect();
    step(&mut state, Command::Bootstrap(Bootstrap { cluster: Digest::of(b"cluster"), wall_ms: 1, tenants }));
    for level in OLDEST_FEATURE_LEVEL + 1..=NEWEST_FEATURE_LEVEL {
        step(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
    }
    step(
        &mut state,
        Command::SetPreemption(SetPreemption { setting: preempts.then(PreemptionSetting::default) }),
    );
    for number in 0..workers {
        let node = Digest::of(&number.to_le_bytes());
        let worker = RegisterWorker {
            node,
            name: format!("host-{number}"),
            incarnation: 1,
            session: 1,
            capacity: cores(cores_each),
            slots: 1_024,
            sandbox: SandboxLevel::PidNamespace,
            labels: Vec::new(),
            devices: Vec::new(),
            certificate: node,
            holding: Vec::new(),
            abilities: Abilities::for_all_options().with([Ability::Interruption]),
        };
        step(&mut state, Command::RegisterWorker(worker));
    }
    state
}

fn job(tenant: usize, spec: TaskSpec, count: u32) -> Submit {
    let groups = vec![GroupSubmission { spec, count }];
    Submit { tenant: TenantId(1 + tenant as u32), groups, ..grey_fixtures::submit([]) }
}

fn task(size: u64, timeout_s: u64) -> TaskSpec {
    let timeout_ms = (1_000 * timeout_s).min(limits::TIMEOUT_MS);
    TaskSpec { resources: cores(size), timeout_ms, ..grey_fixtures::task_spec() }
}

fn replay_trace(path: &str, processors: u64) {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let (mut users, mut jobs, mut work_s) = (BTreeMap::new(), Vec::new(), 0);
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(';')) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let field =
            |number: usize| fields.get(number).and_then(|text| text.parse::<f64>().ok()).expect(line) as u64;
        // The format writes -1 for an unknown value, which becomes 0 here.
        let [submitted_s, duration_s, size, requested_s, user] = [1, 3, 4, 8, 11].map(field);
        if duration_s > 0 && (1..=processors).contains(&size) {
            let next = users.len();
            let submission =
                job(*users.entry(user).or_insert(next), task(size, duration_s.max(requested_s)), 1);
            jobs.push(TraceJob {
                submitted_ms: 1_000 * submitted_s,
                duration_ms: 1_000 * duration_s,
                submission,
            });
            work_s += duration_s * size;
        }
    }
    jobs.sort_by_key(|job| job.submitted_ms);
    println!("{} jobs of {} users on {processors} CPUs", jobs.len(), users.len());
    for preempts in [false, true] {
        let replayed = replay(cluster(users.len(), 1, processors, preempts), jobs.clone()).unwrap();
        let slowdowns = jobs.iter().zip(&replayed.jobs).map(|(job, fate)| {
            let [waited_s, duration_s] =
                [fate.waited_ms.expect("a job never ran"), job.duration_ms].map(|ms| ms as f64 / 1e3);
            ((waited_s + duration_s) / duration_s.max(SLOWDOWN_BOUND_S)).max(1.0)
        });
        println!(
            "preemption {:3}: mean bounded slowdown {:.1}, {} attempts preempted, {:.2} % of the work lost",
            if preempts { "on" } else { "off" },
            slowdowns.sum::<f64>() / jobs.len() as f64,
            replayed.preempted,
            replayed.lost_work as f64 / 1e4 / work_s as f64,
        );
    }
}

/// Keeps the longest time of a piece of work.
fn timed<T>(longest: &mut Duration, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let done = work();
    *longest = begun.elapsed().max(*longest);
    done
}

/// 10 tenants fill the cluster. Then 90 others submit tasks and gangs.
fn time_turns() {
    let mut state = cluster(100, 10_000, 16, true);
    (0..10).for_each(|tenant| step(&mut state, Command::Submit(job(tenant, task(2, 86_400), 8_000))));
    while let planned = plan(&state, 16_384)
        && !planned.placements.is_empty()
    {
        step(&mut state, Command::Plan(planned));
    }
    let mut held = BTreeMap::<_, Vec<AttemptId>>::new();
    for (task, live) in state.live() {
        held.entry(live.phase.worker().unwrap())
            .or_default()
            .push(AttemptId { task: *task, epoch: live.epoch });
    }
    for (worker, started) in held {
        let (finished, signed) = (Vec::new(), None);
        let report = Report {
            worker,
            incarnation: 1,
            session: 1,
            sequence: 1,
            slots: 1_024,
            started,
            finished,
            signed,
        };
        step(&mut state, Command::Report(report));
    }
    for tenant in 10..100 {
        let (mut spec, members) = (task(1 + tenant as u64 % 16, 86_400), (tenant % 10 == 0).then_some(64));
        spec.options.gang = members;
        step(&mut state, Command::Submit(job(tenant, spec, members.unwrap_or(1_000))));
    }
    state.pass_time_until(120_000);
    let [mut search, mut claims, mut planning] = [Duration::ZERO; 3];
    for _ in 0..40 {
        state.pass_time_until(state.meta().time_ms + 500);
        let found = timed(&mut search, || preempt(&state, state.meta().time_ms));
        timed(&mut claims, || step(&mut state, Command::Preempt(found)));
        let planned = timed(&mut planning, || plan(&state, 2_048));
        step(&mut state, Command::Plan(planned));
    }
    println!("the longest of 40 turns, with {} claims in the end:", state.claims().len());
    println!("search for victims {search:.1?}, applying its claims {claims:.1?}, plan {planning:.1?}");
}

fn main() {
    match &std::env::args().skip(1).filter(|argument| argument != "--bench").collect::<Vec<_>>()[..] {
        [] => time_turns(),
        [path, processors] => replay_trace(path, processors.parse().expect("a number of CPUs")),
        // Cargo also runs every benchmark of a workspace as a test.
        [flag] if flag == "--test" => {}
        _ => panic!("the arguments are TRACE CPUS, or none"),
    }
}
