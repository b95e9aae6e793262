//! Cost of each part for 1,000 tasks. Run it with `cargo bench -p grey-microbench --bench parts`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a benchmark fails by panicking")]

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use grey_core::{
    Abilities, Answer, Applied, AttemptResult, Bootstrap, Command, Entry, Finished, GroupSubmission,
    NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, RaiseFeatureLevel, RegisterWorker, Report, ReportCheck,
    ReportedRun, Resources, RunContext, SandboxLevel, SignedRoot, Signer, State, StatementVersion, Submit,
    TaskDefaults, TaskRange, TaskSpec, TenantRecord, Usage, UsageSource, WorkerId, apply_entry, leaves, plan,
    report_root,
};
use grey_disk::DirectoryDisk;
use grey_proof::{Digest, ReportHeader, SigningKey, derive_seed, merkle_root};
use grey_replica::{HardState, LogEntry, LogEntryKind, PersistBatch};
use grey_store::{Storage, StorageOptions};

const TASKS: u32 = 1_000;

/// A worker reads its key once.
static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::from_seed([3; 32]));
static SIGNER: LazyLock<Signer> = LazyLock::new(|| Signer {
    cluster: Digest::of(b"cluster"),
    node: KEY.verifying_key().id(),
    certificate: Digest::of(b"certificate"),
    tier: "software".into(),
});

fn spec(name: String) -> TaskSpec {
    TaskSpec { name, ..grey_fixtures::noop_spec() }
}

fn step(state: &mut State, command: Command) -> Result<Answer, grey_core::Rejection> {
    let (index, time_ms) = (state.applied_index() + 1, state.meta().time_ms);
    apply_entry(state, 1, index, Entry { time_ms, command }).answer
}

fn founded() -> State {
    let mut state = State::new();
    let defaults = TaskDefaults {
        resources: Resources::default(),
        timeout_ms: 60_000,
        output_limit_bytes: 1 << 20,
        priority: 100,
    };
    let tenants = vec![TenantRecord { name: "default".to_owned(), defaults }];
    step(&mut state, Command::Bootstrap(Bootstrap { cluster: SIGNER.cluster, wall_ms: 1, tenants })).unwrap();
    for level in OLDEST_FEATURE_LEVEL + 1..=NEWEST_FEATURE_LEVEL {
        step(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).unwrap();
    }
    let register = RegisterWorker {
        node: SIGNER.node,
        name: "host".to_owned(),
        incarnation: 1,
        session: 1,
        capacity: Resources { cpu_millicores: 2_000, memory_bytes: 1 << 30, disk_bytes: 0 },
        slots: 16_000,
        sandbox: SandboxLevel::PidNamespace,
        labels: Vec::new(),
        devices: Vec::new(),
        certificate: SIGNER.certificate,
        holding: Vec::new(),
        abilities: Abilities::default(),
    };
    step(&mut state, Command::RegisterWorker(register)).unwrap();
    state
}

fn submission(distinct: bool) -> Command {
    let groups = if distinct {
        (0..TASKS).map(|n| GroupSubmission { spec: spec(format!("n{n}")), count: 1 }).collect()
    } else {
        vec![GroupSubmission { spec: spec(String::new()), count: TASKS }]
    };
    Command::Submit(Submit { groups, ..grey_fixtures::submit([]) })
}

fn usage() -> Usage {
    Usage { started_at_ms: 1_795_512_600_000, duration_us: 1_000, cpu_time_us: 900, peak_memory_bytes: 4_096 }
}

fn result() -> AttemptResult {
    AttemptResult {
        sandbox: SandboxLevel::None,
        usage_source: UsageSource::None,
        ..grey_fixtures::attempt_result()
    }
}

/// A state with 1,000 assigned tasks, and a report of all of them.
fn reportable(distinct: bool, version: StatementVersion) -> (State, Report, Vec<ReportedRun>) {
    let mut state = founded();
    step(&mut state, submission(distinct)).unwrap();
    let planned = plan(&state, TASKS);
    step(&mut state, Command::Plan(planned.clone())).unwrap();
    let runs: Vec<ReportedRun> = planned
        .placements
        .iter()
        .flat_map(|placement| {
            let each: Vec<TaskRange> = if distinct {
                placement.tasks.tasks().map(TaskRange::single).collect()
            } else {
                vec![placement.tasks]
            };
            each.into_iter().map(|tasks| (tasks, placement.epoch))
        })
        .map(|(tasks, epoch)| {
            let (group, row) = state.group_of(tasks.first).unwrap();
            let live = &state.live()[&tasks.first];
            let assigned = vec![(live.assigned_term, live.assigned_index); tasks.count as usize];
            let spec = state.spec(group).unwrap();
            ReportedRun {
                context: Some(RunContext {
                    first_item: None,
                    job: row.job,
                    tenant: "default".into(),
                    executor: spec.executor,
                    exec_key: spec.exec_key(None),
                    assigned,
                }),
                finished: Finished {
                    tasks,
                    epoch,
                    result: result(),
                    usage: vec![usage(); tasks.count as usize],
                    manifests: Vec::new(),
                },
            }
        })
        .collect();
    let salt = derive_seed(&[9; 32], "salt");
    let root = report_root(&SIGNER, version, &salt, &runs).unwrap();
    let header = header(root);
    let signature = header.sign(&KEY).unwrap().to_vec();
    let report = Report {
        worker: WorkerId(1),
        incarnation: 1,
        session: 1,
        sequence: 1,
        slots: 16_000,
        started: Vec::new(),
        finished: runs.iter().map(|run| run.finished.clone()).collect(),
        signed: Some(SignedRoot { root, salt, signature, version }),
    };
    (state, report, runs)
}

fn header(root: Digest) -> ReportHeader {
    let Signer { cluster, node, certificate, .. } = *SIGNER;
    ReportHeader {
        cluster,
        worker_id: node,
        certificate,
        incarnation: 1,
        sequence: 1,
        leaf_count: TASKS,
        root,
    }
}

fn applied(mut state: State, command: Command) -> (State, Applied) {
    let (index, time_ms) = (state.applied_index() + 1, state.meta().time_ms);
    let applied = apply_entry(&mut state, 1, index, Entry { time_ms, command });
    assert!(applied.answer.is_ok());
    (state, applied)
}

/// A state with 1,000 assigned tasks, and the effects of their assignment.
fn assigned(distinct: bool) -> (State, Applied) {
    let mut state = founded();
    step(&mut state, submission(distinct)).unwrap();
    let planned = plan(&state, TASKS);
    applied(state, Command::Plan(planned))
}

/// A state without these tasks, and the effects of their end.
fn reported(distinct: bool) -> (State, Applied) {
    let (state, report, _) = reportable(distinct, StatementVersion::V2);
    applied(state, Command::Report(report))
}

fn core(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("core");
    group.throughput(Throughput::Elements(u64::from(TASKS)));
    for (name, distinct) in [("equal", false), ("different", true)] {
        group.bench_function(format!("submit/{name}"), |bencher| {
            let setup = || (founded(), submission(distinct));
            bencher.iter_batched_ref(
                setup,
                |(state, command)| step(state, command.clone()),
                BatchSize::LargeInput,
            );
        });
        group.bench_function(format!("plan and apply/{name}"), |bencher| {
            let setup = || {
                let mut state = founded();
                step(&mut state, submission(distinct)).unwrap();
                state
            };
            let run = |state: &mut State| {
                let planned = plan(state, TASKS);
                step(state, Command::Plan(planned))
            };
            bencher.iter_batched_ref(setup, run, BatchSize::LargeInput);
        });
        group.bench_function(format!("report/{name}"), |bencher| {
            let setup = || reportable(distinct, StatementVersion::V2);
            let run = |(state, report, _): &mut (State, Report, Vec<ReportedRun>)| {
                step(state, Command::Report(report.clone()))
            };
            bencher.iter_batched_ref(setup, run, BatchSize::LargeInput);
        });
        let (planned, reported) = (assigned(distinct), reported(distinct));
        for (entry, (state, applied)) in [("plan", planned), ("report", reported)] {
            let index = state.applied_index();
            group.bench_function(format!("invariants of a {entry}/{name}"), |bencher| {
                bencher.iter(|| {
                    let mut invariants = grey_replica::Invariants::new(1, (index - 1, 1));
                    invariants.applied(index, 1, &state, &applied);
                    assert_eq!(invariants.count(), 0);
                });
            });
        }
    }
    group.finish();
}

fn proof(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("proof");
    group.throughput(Throughput::Elements(u64::from(TASKS)));
    for (name, distinct, version) in [
        ("equal", false, StatementVersion::V2),
        ("different", true, StatementVersion::V2),
        ("equal/version 1", false, StatementVersion::V1),
        ("different/version 1", true, StatementVersion::V1),
    ] {
        let (state, report, runs) = reportable(distinct, version);
        let salt = report.signed.as_ref().unwrap().salt;
        group.bench_function(format!("worker states and signs/{name}"), |bencher| {
            bencher.iter(|| {
                let root = report_root(&SIGNER, version, &salt, &runs).unwrap();
                header(root).sign(&KEY).unwrap()
            });
        });
        group.bench_function(format!("leader checks/{name}"), |bencher| {
            let verifying = KEY.verifying_key();
            // The leader owns the report, so only the benchmark copies it.
            bencher.iter_batched(
                || report.clone(),
                |report| {
                    ReportCheck::new(&state, report, &verifying).unwrap().verify().confirm(&state).unwrap()
                },
                BatchSize::LargeInput,
            );
        });
        group.bench_function(format!("leaves/{name}"), |bencher| {
            bencher.iter(|| leaves(&SIGNER, version, &salt, &runs).unwrap());
        });
    }
    let hashes: Vec<Digest> = (0..TASKS).map(|n| Digest::of(&n.to_le_bytes())).collect();
    group.bench_function("merkle root", |bencher| bencher.iter(|| merkle_root(&hashes)));
    group.finish();
}

fn store(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("store");
    for size in [200usize, 60_000, 1_000_000] {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let (mut storage, _) = Storage::open(disk, &StorageOptions::default()).unwrap();
        let data = Bytes::from(vec![7u8; size]);
        let mut index = 0;
        group.throughput(Throughput::Bytes(size as u64));
        group.bench_function(format!("append and sync/{size} bytes"), |bencher| {
            bencher.iter(|| {
                index += 1;
                let entry = LogEntry { term: 1, index, kind: LogEntryKind::Normal, data: data.clone() };
                let hard_state = (index == 1).then_some(HardState { term: 1, vote: 1, commit: 0 });
                storage
                    .log
                    .append(&[PersistBatch {
                        number: index,
                        hard_state,
                        entries: vec![entry],
                        ..PersistBatch::default()
                    }])
                    .unwrap();
                if index.is_multiple_of(64) {
                    storage.log.truncate_through(index).unwrap();
                }
            });
        });
    }
    group.finish();
}

criterion_group!(benches, core, proof, store);
criterion_main!(benches);
