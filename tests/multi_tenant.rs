//! Tenants that share a cluster: quotas, fair shares and separation, on the real core, replica, store and agents under
//! virtual time. Metrics come from a real node.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_core::{
    Answer, Cancel, ChangeTimeout, Command, CreateTenant, IdempotencyKey, JobId, Outcome, QuotaResource,
    RaiseFeatureLevel, RateLimit, Rejection, Resources, SetResourceQuota, SetTenantQuota, Submit, Target,
    TaskDefaults, TaskId, TaskRange, TaskSpec, TenantId,
};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::metrics::scrape;
use grey_testkit::{Home, free_port, kill};
use simulation::{Simulation, WALL_MS, task};

/// The duration of every attempt, in milliseconds.
const ATTEMPT_MS: u64 = 100;

/// A cluster at the newest feature level, and tenants with these weights.
fn cluster(weights_milli: &[u32]) -> (Simulation, Vec<TenantId>) {
    let mut simulation = Simulation::new();
    for level in simulation.state().feature_level() + 1..=grey_core::NEWEST_FEATURE_LEVEL {
        simulation.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).unwrap();
    }
    let defaults = TaskDefaults {
        resources: Resources::default(),
        timeout_ms: 60_000,
        output_limit_bytes: 1,
        priority: 100,
    };
    let tenants = (0..).zip(weights_milli).map(|(number, weight_milli)| {
        let create = CreateTenant { name: format!("tenant-{number}"), defaults, weight_milli: *weight_milli };
        match simulation.propose(Command::CreateTenant(create)) {
            Ok(Answer::TenantCreated { tenant }) => tenant,
            other => panic!("{other:?}"),
        }
    });
    let tenants = tenants.collect();
    simulation.behave(|_| (ATTEMPT_MS, Outcome::Exited(0)));
    (simulation, tenants)
}

fn job(tenant: TenantId, spec: TaskSpec, count: u32) -> Submit {
    let groups = vec![grey_core::GroupSubmission { spec, count }];
    Submit { tenant, submitter: "tester".to_owned(), groups, wall_ms: WALL_MS, ..grey_fixtures::submit([]) }
}

fn submit(simulation: &mut Simulation, tenant: TenantId, spec: TaskSpec, count: u32) -> (JobId, TaskRange) {
    match simulation.propose(Command::Submit(job(tenant, spec, count))) {
        Ok(Answer::Submitted { job, tasks, .. }) => (job, tasks),
        other => panic!("{other:?}"),
    }
}

fn limit(simulation: &mut Simulation, tenant: TenantId, limits: &[(QuotaResource, u64)]) {
    let limits = limits.iter().map(|(limited, most)| (limited.clone(), Some(*most))).collect();
    let change = SetResourceQuota { tenant: Some(tenant), limits };
    simulation.propose(Command::SetResourceQuota(change)).unwrap();
}

/// Attempts of these tasks that run now, by the clock of their start.
fn running(simulation: &Simulation, tasks: TaskRange) -> usize {
    let started = simulation.workers.iter().flat_map(|worker| &worker.started);
    started
        .filter(|(at_ms, attempt)| tasks.contains(attempt.task) && at_ms + ATTEMPT_MS > simulation.now_ms)
        .count()
}

#[test]
fn test_quota_enforcement() {
    let (mut simulation, tenants) = cluster(&[1_000, 1_000]);
    let [limited, free] = tenants[..] else { panic!("2 tenants") };
    simulation.add_worker(4_000);
    simulation.add_worker(4_000);
    // Given: a tenant that may run 3 tasks, and use 1.2 cores and 8 MiB.
    let quota =
        [(QuotaResource::ConcurrentTasks, 3), (QuotaResource::Cpu, 1_200), (QuotaResource::Memory, 8 << 20)];
    limit(&mut simulation, limited, &quota);
    // Then: a task that can never fit is refused, with the field and the limit.
    let refused = simulation.propose(Command::Submit(job(limited, task(1_201), 1))).unwrap_err();
    let Rejection::AboveQuota { field, limit: most, .. } = &refused else { panic!("{refused:?}") };
    assert_eq!((field.as_str(), *most), ("tasks[0].cpu_millicores", 1_200));
    // When: both tenants submit more than fits at once.
    let (small, small_tasks) = submit(&mut simulation, limited, task(100), 12);
    let (large, large_tasks) = submit(&mut simulation, limited, task(600), 6);
    let (others, _) = submit(&mut simulation, free, task(500), 40);
    // A job that must not wait is refused while the quota is in use.
    let must_not_wait = Submit { within_quota: true, ..job(limited, task(100), 1) };
    let refused = simulation.propose(Command::Submit(must_not_wait)).unwrap_err();
    assert!(matches!(refused, Rejection::QuotaInUse { .. }), "{refused:?}");
    let mut most = (0, 0, 0);
    while [small, large, others].iter().any(|job| !simulation.ended.contains_key(job)) {
        simulation.run(5);
        let row = &simulation.state().tenants()[&limited];
        let usage = (row.held_tasks, row.usage.cpu_millicores, row.usage.memory_bytes);
        assert!(usage.0 <= 3 && usage.1 <= 1_200 && usage.2 <= 8 << 20, "above the quota: {usage:?}");
        let runs = (running(&simulation, small_tasks), running(&simulation, large_tasks));
        assert!(runs.0 + runs.1 <= 3, "{runs:?} tasks run");
        most = (most.0.max(usage.0), most.1.max(usage.1), most.2.max(runs.1));
        assert!(simulation.now_ms < 30_000, "it does not end");
    }
    // Then: the tenant used what it may have, and everything that was accepted ended.
    assert_eq!(most, (3, 1_200, 2));
    assert_eq!(simulation.counts(small).completed + simulation.counts(large).completed, 18);
    assert_eq!(simulation.counts(others).completed, 40);
}

/// The share of the CPUs that each tenant uses from the 2nd to the 12th second, in percent. The first tenant's
/// tasks take `times` as long as those of the others.
fn shares(weights_milli: &[u32], times: u64) -> Vec<f64> {
    const WINDOW_MS: std::ops::Range<u64> = 2_000..12_000;
    let (mut simulation, tenants) = cluster(weights_milli);
    simulation.add_worker(4_000);
    let mut tasks: Vec<TaskRange> = Vec::new();
    for tenant in &tenants {
        tasks.push(submit(&mut simulation, *tenant, task(1_000), 1_000).1);
    }
    let longer = tasks[0];
    let duration_ms = move |task: TaskId| ATTEMPT_MS * if longer.contains(task) { times } else { 1 };
    simulation.behave(move |start| (duration_ms(start.attempt.task), Outcome::Exited(0)));
    simulation.run(WINDOW_MS.end);
    let mut used_ms = vec![0u64; tenants.len()];
    for (at_ms, attempt) in simulation.workers.iter().flat_map(|worker| &worker.started) {
        let end_ms = (at_ms + duration_ms(attempt.task)).min(WINDOW_MS.end);
        let tenant = tasks.iter().position(|tasks| tasks.contains(attempt.task)).unwrap();
        used_ms[tenant] += end_ms.saturating_sub(*(at_ms.max(&WINDOW_MS.start)));
    }
    let all: u64 = used_ms.iter().sum();
    let available = 4 * (WINDOW_MS.end - WINDOW_MS.start);
    assert!(all * 100 >= available * 90, "the cluster was not saturated: {all} of {available} ms");
    used_ms.iter().map(|used_ms| *used_ms as f64 * 100.0 / all as f64).collect()
}

fn assert_near(shares: &[f64], expected: &[f64]) {
    println!("shares {shares:?}");
    let is_near = |(share, expected): (&f64, &f64)| (share - expected).abs() <= 2.0;
    assert!(shares.iter().zip(expected).all(is_near), "{shares:?} instead of {expected:?}");
}

#[test]
fn test_fair_scheduling() {
    assert_near(&shares(&[1_000, 1_000], 1), &[50.0, 50.0]);
    // Long tasks get no larger share.
    assert_near(&shares(&[1_000, 1_000, 1_000], 5), &[33.3, 33.3, 33.3]);
}

#[test]
fn test_weighted_fair_scheduling() {
    assert_near(&shares(&[1_000, 2_000], 1), &[33.3, 66.7]);
    assert_near(&shares(&[1_000, 2_000], 4), &[33.3, 66.7]);
}

#[test]
fn test_resource_isolation() {
    let (mut simulation, tenants) = cluster(&[1_000, 1_000]);
    let [red, blue] = tenants[..] else { panic!("2 tenants") };
    let key = |body: &[u8]| Some(IdempotencyKey { key: "same".to_owned(), body: Digest::of(body) });
    let mut keyed = |tenant, body: &[u8]| {
        simulation.propose(Command::Submit(Submit { key: key(body), ..job(tenant, task(100), 2) }))
    };
    // Given: jobs of two tenants under the same idempotency key. Each has its own.
    let Ok(Answer::Submitted { job: of_red, tasks, duplicate: false }) = keyed(red, b"red") else { panic!() };
    let Ok(Answer::Submitted { job: of_blue, duplicate: false, .. }) = keyed(blue, b"blue") else { panic!() };
    // Then: no tenant can change work of the other. The refusal is that of work that does not exist.
    let cancel = |tenant, target| Command::Cancel(Cancel { tenant, target, wall_ms: WALL_MS });
    let timeout = |tenant, target| Command::ChangeTimeout(ChangeTimeout { tenant, target, timeout_ms: 1 });
    let missing = simulation.propose(cancel(blue, Target::Job(JobId(99)))).unwrap_err();
    assert_eq!(missing, Rejection::UnknownJob(JobId(99)));
    for command in [cancel(blue, Target::Job(of_red)), timeout(blue, Target::Job(of_red))] {
        assert_eq!(simulation.propose(command), Err(Rejection::UnknownJob(of_red)));
    }
    for command in [cancel(blue, Target::Task(tasks.first)), timeout(blue, Target::Task(tasks.first))] {
        assert_eq!(simulation.propose(command), Err(Rejection::UnknownTask(tasks.first)));
    }
    assert_eq!(simulation.counts(of_red).pending, 2);
    // Usage, quotas and keys of one tenant do not count for the other.
    limit(&mut simulation, red, &[(QuotaResource::ConcurrentTasks, 0)]);
    simulation.add_worker(1_000);
    simulation.run(50);
    let state = simulation.state();
    assert_eq!((state.tenants()[&red].held_tasks, state.tenants()[&blue].held_tasks), (0, 2));
    assert!(state.limits_of(blue).is_empty());
    simulation.run_until("blue's job has ended", |simulation| simulation.ended.contains_key(&of_blue));
    assert_eq!(simulation.counts(of_red).pending, 2);
}

#[test]
fn test_noisy_neighbor_prevention() {
    let (mut simulation, tenants) = cluster(&[1_000, 1_000]);
    let [noisy, quiet] = tenants[..] else { panic!("2 tenants") };
    simulation.add_worker(4_000);
    // Given: a tenant whose tasks would keep the cluster busy for 250 s, and that submits until it is refused.
    let rate = RateLimit { tasks_per_second: 10, burst: 10_000 };
    let quota =
        SetTenantQuota { tenant: noisy, weight_milli: None, queued_tasks: None, rate: Some(Some(rate)) };
    simulation.propose(Command::SetTenantQuota(quota)).unwrap();
    submit(&mut simulation, noisy, task(1_000), 10_000);
    let refused = simulation.propose(Command::Submit(job(noisy, task(1_000), 100))).unwrap_err();
    assert!(matches!(refused, Rejection::RateExceeded { .. }), "{refused:?}");
    simulation.run(1_000);
    // When: another tenant submits one task after another.
    let mut longest_ms = 0;
    for _ in 0..20 {
        let (of_quiet, tasks) = submit(&mut simulation, quiet, task(1_000), 1);
        let since_ms = simulation.now_ms;
        simulation.run_until("the task has started", |simulation| running(simulation, tasks) > 0);
        longest_ms = longest_ms.max(simulation.now_ms - since_ms);
        simulation.run_until("the task has ended", |simulation| simulation.ended.contains_key(&of_quiet));
    }
    println!("the longest wait was {longest_ms} ms");
    // Then: each starts when the next attempt ends, and at the latest when a prefetched one was revoked.
    assert!(
        longest_ms <= 2 * ATTEMPT_MS,
        "a task waited for {longest_ms} ms behind another tenant's backlog"
    );
}

#[test]
fn test_concurrent_tenant_submission() {
    const JOBS: u64 = 20;
    let (mut simulation, tenants) = cluster(&[1_000; 8]);
    for tenant in &tenants {
        let quota = SetTenantQuota {
            tenant: *tenant,
            weight_milli: None,
            queued_tasks: Some(Some(3 * (JOBS - 5))),
            rate: None,
        };
        simulation.propose(Command::SetTenantQuota(quota)).unwrap();
    }
    // Given: submissions of all tenants that are in flight together, because the disk does not answer.
    simulation.hold_disk = true;
    let mut tickets: Vec<(TenantId, u64)> = Vec::new();
    for _ in 0..JOBS {
        for tenant in &tenants {
            tickets.push((*tenant, simulation.begin(Command::Submit(job(*tenant, task(100), 3)))));
        }
    }
    simulation.hold_disk = false;
    simulation.run(50);
    // Then: each tenant has exactly the jobs that fit its quota, and no number is given twice.
    let mut accepted: BTreeMap<TenantId, u64> = BTreeMap::new();
    let (mut jobs, mut tasks) = (BTreeSet::new(), BTreeSet::new());
    for (tenant, ticket) in tickets {
        match simulation.answer(ticket).expect("an answer") {
            Ok(Answer::Submitted { job, tasks: range, duplicate: false }) => {
                assert!(jobs.insert(*job) && range.tasks().all(|task| tasks.insert(task)), "{job} is shared");
                assert_eq!(simulation.state().jobs()[job].info.tenant, tenant);
                *accepted.entry(tenant).or_default() += 1;
            }
            Err(Rejection::QueueFull { limit, .. }) => assert_eq!(*limit, 3 * (JOBS - 5)),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(accepted.len(), tenants.len());
    assert!(accepted.values().all(|jobs| *jobs == JOBS - 5), "{accepted:?}");
    simulation.add_worker(4_000);
    simulation.add_worker(4_000);
    simulation.run_until("all jobs have ended", |simulation| simulation.state().jobs().is_empty());
    assert!(jobs.iter().all(|job| simulation.counts(*job).completed == 3));
}

#[test]
fn test_observability_separation() {
    let (home, port) = (Home::new(), free_port());
    let metrics = port.to_string();
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--metrics-listen", metrics.as_str(), "-o", "jsonl"];
    let mut node = home.command(&arguments).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let said: serde_json::Value = serde_json::from_str(&line).unwrap();
    // Given: two tenants with different quotas and work.
    for (name, most, runs) in [("red", "2", 3), ("blue", "5", 1)] {
        let created = home.json(&["tenant", "create", name, "--max-concurrent", most]);
        let quota = &created["quota"];
        assert_eq!(
            (quota["tenant_id"].as_str(), quota["max_concurrent_tasks"].as_u64()),
            (Some(name), most.parse().ok())
        );
        for _ in 0..runs {
            home.ok(&["run", "-t", name, "--", "true"]);
        }
    }
    // Then: metrics tell them apart.
    let text = scrape(port);
    let value = |sample: &str| {
        let found = text.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        found.and_then(|value| value.parse::<f64>().ok())
    };
    for (name, tasks) in [("red", 3.0), ("blue", 1.0)] {
        assert_eq!(value(&format!("grey_submitted_tasks_total{{tenant=\"{name}\"}}")), Some(tasks), "{name}");
        assert_eq!(value(&format!("grey_tasks{{tenant=\"{name}\",state=\"held\"}}")), Some(0.0), "{name}");
    }
    // A tenant's token sees the jobs and the usage of its tenant only.
    let token = home.grey(&["token", "create", "viewer", "--role", "viewer", "-t", "red"]).text;
    let as_red = |arguments: &[&str]| {
        let mut command = home.command(arguments);
        command.env("GREY_ADDR", said["address"].as_str().unwrap()).env("GREY_TOKEN", token.trim());
        grey_testkit::Ran::of(command.env_remove("GREY_DATA").output().unwrap())
    };
    assert_eq!(as_red(&["tenant", "list", "-o", "name"]).text, "red\n");
    assert_eq!(as_red(&["job", "list", "-o", "name"]).text.lines().count(), 3);
    assert_ne!(as_red(&["tenant", "show", "blue"]).status, 0);
    kill(i32::try_from(node.id()).unwrap(), "INT");
    assert!(node.wait().unwrap().success());
}

#[test]
fn waiting_task_names_limit_of_its_tenant_and_larger_one_is_refused() {
    let home = Home::new();
    let create = ["tenant", "create", "red", "--max-concurrent", "1", "--max-memory", "1GiB"];
    home.ok(&create);
    let file = |name: &str, memory: &str| {
        let task = serde_json::json!({
            "count": 2, "command": ["sleep", "60"], "cpu": "100m", "memory": memory,
        });
        std::fs::write(home.path(name), serde_json::json!({ "version": 1, "task": [task] }).to_string())
            .unwrap();
    };
    file("job.json", "16MiB");
    home.ok(&["submit", "-t", "red", "job.json"]);
    grey_testkit::wait_until("a task runs", || home.json(&["task", "status", "t1"])["state"] == "running");
    let explained = home.json(&["task", "explain", "t2"]);
    assert_eq!(explained["reason"], "tenant red has 1 of at most 1 tasks on workers");
    let refused = home.grey(&["submit", "-t", "red", "--within-quota", "job.json"]);
    assert!(refused.status == 3 && refused.errors.contains("quota_in_use"), "{}", refused.errors);
    file("large.json", "2GiB");
    let refused = home.grey(&["submit", "-t", "red", "large.json"]);
    assert!(refused.status == 3 && refused.errors.contains("`tasks[0].memory_bytes`"), "{}", refused.errors);
    // The cluster's default applies where the tenant has no limit of its own.
    let quota = home.json(&["cluster", "quota", "--max-concurrent", "7", "--max-cpu", "1.5"]);
    assert_eq!(
        (quota["max_concurrent_tasks"].as_u64(), quota["max_cpu_units"].as_u64()),
        (Some(7), Some(1_500))
    );
    let shown = home.json(&["tenant", "show", "red"])["quota"].clone();
    assert_eq!(
        (shown["max_concurrent_tasks"].as_u64(), shown["max_cpu_units"].as_u64()),
        (Some(1), Some(1_500))
    );
    home.ok(&["job", "cancel", "j1"]);
    kill(home.process_id(), "INT");
}
