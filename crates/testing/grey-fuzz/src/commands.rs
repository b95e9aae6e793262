//! Targets for log entries: arbitrary bytes, and sequences of mostly valid commands.

use grey_core::{
    AbandonVerification, Abilities, Answer, AttemptId, AttemptResult, Bootstrap, Cancel, ChangeTimeout,
    Command, ComparedResult, Constraints, Content, CountWait, Devices, Entry, Epoch, ExecutorKind,
    ExtendLease, Finished, FlowSubmission, GpuReading, GpuSeries, GroupSubmission, IdempotencyKey, Items,
    JobId, LoseWorker, Outcome, ParkAttempt, Placement, Plan, QuarantineWorker, RecordGpuSeries,
    RecordSeries, RegisterWorker, Rejection, Report, Resources, Retries, Revoked, Sample, SandboxLevel,
    Series, SetQuarantine, SignedRoot, Source, StageInput, StageSubmission, StartVerification, State,
    StatementVersion, Submit, SuspectWorker, Target, TaskDefaults, TaskId, TaskLimits, TaskMount, TaskMounts,
    TaskOptions, TaskRange, TaskSpec, TenantId, TenantRecord, Usage, VerifyTask, WorkerGpuSeries, WorkerId,
    WorkerSeries, apply, check_report, plan, steal,
};
use grey_proof::{Digest, SigningKey};

use crate::bytes::Bytes;
use crate::{automation, identities};

/// Maximum number of steps of a sequence.
const STEPS: usize = 64;
/// Maximum number of tasks that a plan of a sequence places.
const PLANNED: u32 = 200;

pub(crate) fn founding() -> Entry {
    let defaults = TaskDefaults {
        resources: Resources { cpu_millicores: 100, memory_bytes: 1 << 20, disk_bytes: 0 },
        timeout_ms: 60_000,
        output_limit_bytes: 1 << 20,
        priority: 100,
    };
    let tenant = |name: &str| TenantRecord { name: name.to_owned(), defaults };
    let tenants = vec![tenant("system"), tenant("default")];
    let body = Bootstrap { cluster: Digest::of(b"cluster"), wall_ms: 1_000, tenants };
    Entry { time_ms: 0, command: Command::Bootstrap(body) }
}

/// Applies an entry. It must keep the invariants of the state, or change nothing. Returns `None` if it halts the
/// server.
pub(crate) fn applied(state: &mut State, term: u64, bytes: &[u8]) -> Option<Result<Answer, Rejection>> {
    let (before, index) = (state.hash(), state.applied_index() + 1);
    match apply(state, term, index, bytes) {
        Ok(applied) => {
            state.check().expect("the invariants hold after an entry");
            assert_eq!(state.applied_index(), index);
            if let Err(Rejection::InternalBug { what, .. }) = &applied.answer {
                panic!("a bug of Grey's own: {what}");
            }
            Some(applied.answer)
        }
        Err(error) => {
            assert!(error.must_halt(), "{error}");
            assert_eq!(state.hash(), before, "an entry that halts changes nothing");
            None
        }
    }
}

/// Checks that a state reads back from its rows, and that at most 2 rows count as changed after that.
pub(crate) fn round_trips(state: &State) {
    let rows = state.all_rows();
    let loaded = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())));
    let mut loaded = loaded.expect("the rows of a state are one");
    assert!(&loaded == state, "the rows of a state are that state");
    assert!(loaded.take_dirty_rows().len() <= 2, "what was loaded has not changed");
}

/// Plans, and checks that the plan is deterministic and within its budget.
fn planned(state: &State, budget: u32) -> Plan {
    let first = plan(state, budget);
    assert_eq!(first, plan(state, budget), "the same state gives the same plan");
    let tasks: u64 = first.placements.iter().map(|placement| u64::from(placement.tasks.count)).sum();
    assert!(tasks <= u64::from(budget), "a plan keeps its budget");
    first
}

/// Applies one entry of arbitrary bytes to a busy state.
pub(crate) fn entry(data: &[u8]) {
    if let Ok(entry) = Entry::decode(data) {
        let encoded = entry.encode();
        if let Ok(bytes) = &encoded {
            assert_eq!(Entry::decode(bytes).as_ref(), Ok(&entry), "an entry reads back as written");
        }
        if let Command::Report(report) = &entry.command {
            let key = SigningKey::from_seed([1; 32]).verifying_key();
            assert!(check_report(&busy(), report, &key).is_err() || report.signed.is_none());
        }
    }
    for state in [State::new(), busy(), identities::enrolled()] {
        let mut first = state.clone();
        let mut second = state;
        let answer = applied(&mut first, 2, data);
        assert_eq!(answer, applied(&mut second, 2, data));
        assert_eq!(first.hash(), second.hash(), "replicas agree");
        assert!(first == second);
        planned(&first, 50);
    }
}

/// A state with jobs, workers and attempts, the same every time.
pub(crate) fn busy() -> State {
    static BUSY: std::sync::LazyLock<State> = std::sync::LazyLock::new(|| {
        let mut state = State::new();
        for bytes in busy_log() {
            applied(&mut state, 1, &bytes);
        }
        state
    });
    BUSY.clone()
}

fn busy_log() -> Vec<Vec<u8>> {
    let mut state = State::new();
    let mut log = Vec::new();
    for step in BUSY_STEPS {
        let mut bytes = Bytes::new(step);
        let entry = if log.is_empty() { founding() } else { next(&state, &mut bytes) };
        let encoded = entry.encode().expect("a step of the corpus is encoded");
        applied(&mut state, 1, &encoded);
        log.push(encoded);
    }
    log
}

/// Founds a cluster, then adds workers, a flow, plans, reports and a cancel.
const BUSY_STEPS: [&[u8]; 11] = [
    &[],
    &[0, 0, 1, 1, 30, 0, 0, 1],
    &[0, 0, 1, 2, 8, 0, 0, 2],
    &[0, 0, 0, 1, 1, 3, 2, 5, 1, 9, 7, 9, 0, 1, 1, 1, 1, 2, 0, 0],
    &[0, 0, 0, 0, 0, 2, 12, 20, 3, 4, 0, 0],
    &[0, 0, 2, 30],
    &[0, 0, 4, 0, 90, 60, 0, 0, 0],
    &[0, 0, 4, 1, 200, 120, 1, 0, 0],
    &[0, 0, 2, 10],
    &[0, 0, 5, 0, 2, 0],
    &[0, 0, 7, 1, 2, 0, 9],
];

pub(crate) fn entry_corpus() -> Vec<Vec<u8>> {
    let mut corpus = busy_log();
    let state = busy();
    // Add one of each kind that the log lacks, so that mutations reach every kind.
    for step in
        [&[0, 0, 3, 1, 4, 0, 3][..], &[0, 0, 6, 0, 255], &[0, 0, 8, 1, 1], &[0, 0, 9, 0, 0], &[0, 0, 10]]
    {
        corpus.push(next(&state, &mut Bytes::new(step)).encode().expect("a command is encoded"));
    }
    corpus.extend(identities::entries());
    corpus
}

/// Applies commands that the bytes choose to one state. The invariants hold after each, no rejection is an internal
/// bug, and another replica ends with the same state.
pub(crate) fn sequence(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let (mut state, mut log) = (State::new(), Vec::new());
    for number in 0..STEPS {
        if number > 0 && bytes.is_empty() {
            break;
        }
        let encoded = if number == 0 {
            founding().encode().expect("the founding is encoded")
        } else if bytes.chance(32) {
            bytes.slice(64).to_vec()
        } else {
            match next(&state, &mut bytes).encode() {
                Ok(encoded) => encoded,
                Err(_) => continue,
            }
        };
        if applied(&mut state, 1, &encoded).is_some() {
            log.push(encoded);
        }
        if number % 16 == 15 {
            round_trips(&state);
        }
    }
    let mut other = State::new();
    for encoded in &log {
        applied(&mut other, 1, encoded);
    }
    assert_eq!(state.hash(), other.hash(), "replicas agree");
    assert!(state == other);
    round_trips(&state);
    let stolen = steal(&state, PLANNED);
    assert_eq!(stolen, steal(&state, PLANNED));
    let plan = planned(&state, PLANNED);
    let tasks: u64 = plan.placements.iter().map(|placement| u64::from(placement.tasks.count)).sum();
    let entry = Entry { time_ms: state.meta().time_ms, command: Command::Plan(plan) };
    let answer = applied(&mut state, 1, &entry.encode().expect("a plan is encoded"));
    assert_eq!(
        answer,
        Some(Ok(Answer::Planned { placed: tasks, stale: 0 })),
        "what is planned can be placed"
    );
}

pub(crate) fn sequence_corpus() -> Vec<Vec<u8>> {
    let whole: Vec<u8> = BUSY_STEPS.iter().skip(1).flat_map(|step| [&[0][..], step].concat()).collect();
    let twice = [whole.clone(), whole.clone()].concat();
    let mut random = crate::Random::seeded(21);
    let joined = identities::STEPS.iter().flat_map(|step| [&[0, 0, 0, 11][..], step].concat()).collect();
    let mut corpus = vec![whole, twice, joined];
    corpus.extend((0..6).map(|_| random.bytes(400)));
    corpus
}

/// The command that the bytes choose in a state, with the time at which it is proposed.
pub(crate) fn next(state: &State, bytes: &mut Bytes<'_>) -> Entry {
    let passed_ms = match bytes.below(4) {
        0 => u64::from(bytes.byte()),
        1 => 10_000,
        2 => bytes.near(0),
        _ => u64::from(bytes.byte()) * 100,
    };
    let command = match bytes.below(15) {
        0 => Command::Submit(submit(state, bytes)),
        1 => register(state, bytes),
        2 => Command::Plan(planned(state, u32::from(bytes.byte()))),
        3 => Command::Plan(Plan { version: 1, placements: placements(state, bytes) }),
        4 => report(state, bytes),
        5 => match (tenant(bytes), target(state, bytes), bytes.near(2_000)) {
            (tenant, Target::Task(task), wall_ms) if wall_ms % 2 == 1 => {
                Command::KeyboardInterrupt(grey_core::KeyboardInterrupt { tenant, task, wall_ms })
            }
            (tenant, target, wall_ms) if wall_ms % 4 == 2 => {
                let by = grey_core::Canceller { name: (wall_ms % 3).to_string(), uid: None };
                Command::CancelBy(grey_core::CancelBy { cancel: Cancel { tenant, target, wall_ms }, by })
            }
            (tenant, target, wall_ms) => Command::Cancel(Cancel { tenant, target, wall_ms }),
        },
        6 => revoked(state, bytes),
        7 => {
            let (tenant, target) = (tenant(bytes), target(state, bytes));
            match (target, bytes.near(60_000)) {
                (grey_core::Target::Job(job), number) if number % 4 == 1 => {
                    let (unit, spare_tasks) = ("call".to_owned(), number / 4 % 2);
                    let tally = grey_core::WorkTally { unit, parts: Vec::new(), spare_tasks };
                    Command::SetTally(grey_core::SetTally { tenant, job, tally })
                }
                (_, timeout_ms) => Command::ChangeTimeout(ChangeTimeout { tenant, target, timeout_ms }),
            }
        }
        8 | 9 => presence(state, bytes),
        11 => identities::command(bytes),
        12 => verification(state, bytes),
        13 => {
            let submission = submit(state, bytes);
            Command::Submit(automation::waiting(state, bytes, submission))
        }
        14 => {
            let submission = Submit { key: None, ..submit(state, bytes) };
            automation::schedule(state, bytes, submission)
        }
        _ => Command::Tick,
    };
    Entry { time_ms: state.meta().time_ms.saturating_add(passed_ms), command }
}

/// A verification of a task, the start of its re-executions, or its end without them.
fn verification(state: &State, bytes: &mut Bytes<'_>) -> Command {
    let requested = state.requested_verifications().next().map(|(task, ..)| task);
    match bytes.below(8) {
        4 => {
            let sampling =
                grey_core::Sampling { floor_ppm: u32::from(bytes.below(4)) * 400_000, key: [7; 32] };
            Command::SetSampling(grey_core::SetSampling { sampling: bytes.chance(2).then_some(sampling) })
        }
        5 => Command::ClearSuspicion(grey_core::ClearSuspicion { node: Digest([bytes.below(4); 32]) }),
        6 => {
            let submission = Submit { key: None, ..submit(state, bytes) };
            let tasks = state.requested_verifications().take(submission.groups.len()).map(|(task, ..)| task);
            Command::StartChecks(Box::new(grey_core::StartChecks { tasks: tasks.collect(), submission }))
        }
        0 => {
            let submission = Submit { key: None, ..submit(state, bytes) };
            let task = requested.unwrap_or(TaskId(bytes.near(1)));
            Command::StartVerification(Box::new(StartVerification { task, submission }))
        }
        1 => {
            let task = requested.unwrap_or(TaskId(bytes.near(1)));
            let reason = String::from_utf8_lossy(bytes.slice(8)).into_owned();
            Command::AbandonVerification(AbandonVerification { task, reason })
        }
        _ => {
            let first = TaskId(bytes.near(1));
            let live = state
                .group_of(first)
                .and_then(|(_, group)| Some((group.job, state.jobs().get(&group.job)?.info.tasks)));
            let ended = (JobId(bytes.near(1)), TaskRange { first, count: bytes.below(4).into() });
            let (job, tasks) = live.unwrap_or(ended);
            Command::VerifyTask(VerifyTask {
                tenant: tenant(bytes),
                submitter: String::new(),
                job,
                tasks,
                ended_at_ms: bytes.chance(2).then(|| bytes.near(5_000)),
                reexecutions: bytes.below(4).into(),
                added: Default::default(),
                first: ComparedResult {
                    task: first,
                    epoch: Epoch(1),
                    node: Digest([bytes.below(4); 32]),
                    outcome: Outcome::Exited(0),
                    result_hash: Digest([bytes.below(2); 32]),
                },
            })
        }
    }
}

fn tenant(bytes: &mut Bytes<'_>) -> TenantId {
    TenantId(match bytes.below(8) {
        0..=5 => 2,
        6 => 1,
        _ => bytes.near(3) as u32,
    })
}

fn resources(bytes: &mut Bytes<'_>) -> Resources {
    let amount = |bytes: &mut Bytes<'_>| match bytes.below(8) {
        0 => bytes.near(1 << 48),
        other => u64::from(other) * 100,
    };
    Resources { cpu_millicores: amount(bytes), memory_bytes: amount(bytes), disk_bytes: 0 }
}

fn devices(bytes: &mut Bytes<'_>) -> Vec<Devices> {
    match bytes.below(4) {
        0 => vec![Devices { name: "gpu".to_owned(), count: u32::from(bytes.byte()) }],
        _ => Vec::new(),
    }
}

fn labels(bytes: &mut Bytes<'_>) -> Vec<(String, String)> {
    match bytes.below(4) {
        0 => vec![("zone".to_owned(), if bytes.chance(2) { "a" } else { "b" }.to_owned())],
        _ => Vec::new(),
    }
}

pub(crate) fn spec(bytes: &mut Bytes<'_>) -> TaskSpec {
    let spec = TaskSpec {
        name: String::from_utf8_lossy(bytes.slice(3)).into_owned(),
        executor: if bytes.chance(3) { ExecutorKind::Noop } else { ExecutorKind::Process },
        command: vec!["true".to_owned()],
        environment: Vec::new(),
        stdin: None,
        inputs: Vec::new(),
        outputs: Vec::new(),
        resources: resources(bytes),
        devices: devices(bytes),
        constraints: Constraints { labels: labels(bytes), ..Constraints::default() },
        priority: bytes.byte(),
        retries: Retries { failure: bytes.below(3).into(), infrastructure: bytes.below(3).into() },
        timeout_ms: 60_000,
        output_limit_bytes: 1 << 20,
        options: TaskOptions::default().into(),
    };
    // Do not read another byte, or stored inputs would change their meaning.
    let grace_ms = spec.priority.is_multiple_of(8).then(|| spec.priority.into());
    let mount = TaskMount { name: "data".to_owned(), place: None, writable: spec.priority >= 128 };
    let is_mounting = spec.priority % 8 == 1;
    let options = TaskOptions {
        stop_grace_ms: grace_ms,
        limits: is_mounting.then(TaskLimits::default),
        full_isolation: is_mounting.then_some(()),
        mounts: is_mounting.then(|| TaskMounts { tenant: "one".to_owned(), mounts: vec![mount] }),
        ..TaskOptions::default()
    };
    TaskSpec { options: options.into(), ..spec }
}

fn submit(state: &State, bytes: &mut Bytes<'_>) -> Submit {
    let keyed = bytes.chance(4);
    let groups: Vec<GroupSubmission> = (0..bytes.below(5))
        .map(|_| GroupSubmission {
            count: match bytes.below(16) {
                0 => bytes.near(1_000_000) as u32,
                1 => 0,
                other => u32::from(other),
            },
            spec: spec(bytes),
        })
        .collect();
    let flow = flow(state, groups.len(), bytes);
    let key =
        keyed.then(|| IdempotencyKey { key: bytes.below(4).to_string(), body: Digest([bytes.below(3); 32]) });
    let (tenant, labels) = (tenant(bytes), labels(bytes));
    let (submitter, name) = ("somebody".to_owned(), String::new());
    // As in `spec`, no further byte is read.
    let within_quota = groups.len() == 3;
    let wall_ms = bytes.near(2_000);
    Submit { tenant, submitter, name, labels, key, groups, flow, wall_ms, within_quota }
}

/// A flow with a stage for each group. Most stages wait for earlier ones.
fn flow(state: &State, groups: usize, bytes: &mut Bytes<'_>) -> FlowSubmission {
    if !bytes.chance(2) {
        return FlowSubmission::default();
    }
    let stage = |number: u32, bytes: &mut Bytes<'_>| {
        let after: Vec<u32> = match bytes.below(4) {
            0 => Vec::new(),
            1 => (0..number).collect(),
            2 => number.checked_sub(1).into_iter().collect(),
            _ => vec![bytes.byte().into()],
        };
        let task = state.live().keys().next().copied().unwrap_or(TaskId(1));
        let sources = match after.first() {
            Some(first) => vec![Source::Stage(*first)],
            None => vec![Source::Tasks(TaskRange { first: task, count: bytes.near(1) as u32 })],
        };
        let inputs = vec![StageInput { path: "in".to_owned(), sources }];
        StageSubmission {
            groups: 1,
            after,
            inputs: if bytes.chance(3) { inputs } else { Vec::new() },
            items: bytes.chance(4).then(|| Items::Numbers(bytes.number() as i64)),
        }
    };
    FlowSubmission {
        parallel: bytes.chance(3).then(|| bytes.byte().into()),
        max_failures: bytes.chance(4).then(|| bytes.below(3).into()),
        stages: (0u32..).zip(0..groups).map(|(number, _)| stage(number, bytes)).collect(),
    }
}

/// A worker of the state, with its incarnation, its session and the attempts that it holds.
fn worker(state: &State, bytes: &mut Bytes<'_>) -> (WorkerId, u64, u64, Vec<AttemptId>) {
    let known: Vec<WorkerId> = state.workers().keys().copied().collect();
    let worker = bytes.pick(&known).unwrap_or(WorkerId(1));
    let held = state.live().iter().filter(|(_, live)| live.phase.worker() == Some(worker));
    let held = held.map(|(task, live)| AttemptId { task: *task, epoch: live.epoch }).collect();
    let row = state.workers().get(&worker);
    (worker, row.map_or(1, |row| row.incarnation), row.map_or(1, |row| row.session), held)
}

fn attempt(bytes: &mut Bytes<'_>) -> AttemptId {
    AttemptId { task: TaskId(bytes.near(5)), epoch: Epoch(bytes.near(1) as u32) }
}

fn register(state: &State, bytes: &mut Bytes<'_>) -> Command {
    let node = Digest([bytes.below(4); 32]);
    let slots = match bytes.byte() {
        255 => bytes.near(16_384) as u32,
        other => u32::from(other),
    };
    let known = state.workers().iter().find(|(_, row)| row.node == node);
    let restart = bytes.below(4);
    let (incarnation, session) = match (known, restart) {
        (Some((_, row)), 0 | 1) => (row.incarnation, row.session.saturating_add(restart.into())),
        (Some((_, row)), 2) => (row.incarnation.saturating_add(1), 1),
        _ => (bytes.near(1), bytes.near(1)),
    };
    let keeps = bytes.byte();
    let mut holding: Vec<AttemptId> = state
        .live()
        .iter()
        .filter(|(_, live)| live.phase.worker() == known.map(|(id, _)| *id) && known.is_some())
        .map(|(task, live)| AttemptId { task: *task, epoch: live.epoch })
        .filter(|attempt| (attempt.task.0 as u8).wrapping_mul(31) >= keeps)
        .collect();
    if bytes.chance(8) {
        holding.push(attempt(bytes));
    }
    Command::RegisterWorker(RegisterWorker {
        node,
        name: "host".to_owned(),
        incarnation,
        session,
        capacity: if bytes.chance(4) {
            resources(bytes)
        } else {
            Resources { cpu_millicores: 4_000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 }
        },
        slots,
        sandbox: SandboxLevel::PidNamespace,
        labels: labels(bytes),
        devices: devices(bytes),
        certificate: node,
        holding,
        abilities: if slots.is_multiple_of(2) { Abilities::for_all_options() } else { Abilities::default() },
    })
}

fn placements(state: &State, bytes: &mut Bytes<'_>) -> Vec<Placement> {
    let waiting: Vec<TaskId> = state.ready().values().flatten().map(|key| key.task).collect();
    (0..bytes.below(4))
        .map(|_| {
            let first = bytes.pick(&waiting).unwrap_or(TaskId(1));
            Placement {
                worker: worker(state, bytes).0,
                tasks: TaskRange { first: TaskId(bytes.near(first.0)), count: bytes.near(2) as u32 },
                epoch: Epoch(bytes.near(1) as u32),
            }
        })
        .collect()
}

fn finished(tasks: TaskRange, epoch: Epoch, outcome: Outcome, usages: usize) -> Finished {
    let usage = Usage { started_at_ms: 5_000, duration_us: 7_000, cpu_time_us: 10, peak_memory_bytes: 4_096 };
    let result = AttemptResult {
        outcome,
        stdout: Content::Inline(b"hello\n".to_vec()),
        ..grey_fixtures::attempt_result()
    };
    Finished { tasks, epoch, result, usage: vec![usage; usages], manifests: Vec::new() }
}

const OUTCOMES: [Outcome; 5] =
    [Outcome::Exited(0), Outcome::Exited(3), Outcome::TimedOut, Outcome::Infrastructure, Outcome::Cancelled];

fn report(state: &State, bytes: &mut Bytes<'_>) -> Command {
    let (worker, incarnation, session, held) = worker(state, bytes);
    let (starts, ends) = (bytes.byte(), bytes.byte());
    let outcome = bytes.byte();
    let (mut started, mut runs) = (Vec::new(), Vec::new());
    for attempt in held {
        let chance = (attempt.task.0 as u8).wrapping_mul(57);
        if chance < ends {
            let outcome = OUTCOMES.get(usize::from(outcome.wrapping_add(chance / 64)) % 5).copied();
            let outcome = outcome.unwrap_or(Outcome::TimedOut);
            runs.push(finished(TaskRange::single(attempt.task), attempt.epoch, outcome, 1));
        } else if chance < starts {
            started.push(attempt);
        }
    }
    if bytes.chance(8) {
        let AttemptId { task, epoch } = attempt(bytes);
        let (count, usages) = (bytes.near(2) as u32, usize::from(bytes.below(4)));
        runs.push(finished(TaskRange { first: task, count }, epoch, Outcome::Exited(0), usages));
    }
    let signed = runs.is_empty() == bytes.chance(16);
    let last = state.workers().get(&worker).map_or(0, |row| row.last_sequence);
    Command::Report(Report {
        worker,
        incarnation,
        session,
        sequence: if bytes.chance(8) { bytes.near(last) } else { last.saturating_add(1) },
        slots: bytes.near(16) as u32,
        started,
        finished: runs,
        signed: signed.then(|| SignedRoot {
            root: Digest::of(b"root"),
            salt: [1; 32],
            signature: vec![7; 64],
            version: if last.is_multiple_of(2) { StatementVersion::V1 } else { StatementVersion::V2 },
        }),
    })
}

fn target(state: &State, bytes: &mut Bytes<'_>) -> Target {
    let jobs: Vec<JobId> = state.jobs().keys().copied().collect();
    match (bytes.below(3), bytes.pick(&jobs)) {
        (0, Some(job)) => Target::Job(job),
        _ => Target::Task(TaskId(bytes.near(3))),
    }
}

fn revoked(state: &State, bytes: &mut Bytes<'_>) -> Command {
    let (worker, incarnation, _, mut attempts) = worker(state, bytes);
    let chance = bytes.byte();
    attempts.retain(|attempt| (attempt.task.0 as u8).wrapping_mul(91) < chance);
    if bytes.chance(8) {
        attempts.push(attempt(bytes));
    }
    Command::Revoked(Revoked { worker, incarnation, attempts })
}

fn presence(state: &State, bytes: &mut Bytes<'_>) -> Command {
    let (worker, incarnation, session, _) = worker(state, bytes);
    match bytes.below(8) {
        5 => {
            let held = state.live().iter().filter(|(_, live)| live.phase.worker() == Some(worker));
            let attempts =
                held.map(|(task, live)| (AttemptId { task: *task, epoch: live.epoch }, bytes.near(9_000)));
            Command::ExtendLease(ExtendLease { worker, incarnation, session, attempts: attempts.collect() })
        }
        6 => {
            let counted_index = state.disconnections().get(&worker).map_or(0, |row| row.counted_index);
            Command::CountWait(CountWait { worker, counted_index, waited_ms: bytes.near(9_000) })
        }
        7 if bytes.chance(2) => Command::ParkAttempt(ParkAttempt { worker, attempt: attempt(bytes) }),
        7 if bytes.chance(2) => {
            let mut series = GpuSeries::default();
            series.add(bytes.near(9), &[GpuReading::default()]);
            let attempts = vec![(attempt(bytes), series)];
            Command::RecordGpuSeries(RecordGpuSeries(WorkerGpuSeries { worker, attempts }))
        }
        7 => {
            let mut series = Series::default();
            series.push(Sample { age_ms: bytes.near(9), ..Sample::default() });
            Command::RecordSeries(RecordSeries(WorkerSeries {
                worker,
                attempts: vec![(attempt(bytes), series)],
            }))
        }
        4 => {
            let node = state.workers().get(&worker).map_or(Digest::ZERO, |row| row.node);
            Command::SetQuarantine(SetQuarantine { node, quarantined: bytes.chance(2) })
        }
        0 => Command::LoseWorker(LoseWorker { worker, incarnation, session }),
        1 if bytes.chance(2) => Command::QuarantineWorker(QuarantineWorker { worker, incarnation, session }),
        other => Command::SuspectWorker(SuspectWorker { worker, incarnation, session, suspected: other > 1 }),
    }
}
