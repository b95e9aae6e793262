//! Builders of commands.

mod automation;
mod random;
mod random_contact;
mod random_sharing;
mod random_uploads;
pub mod secrets_key;
pub mod upgrading;

use grey_core::{
    Abilities, AttemptId, AttemptResult, BlobReference, Bootstrap, Command, ComparedResult, Content, Entry,
    Epoch, Finished, GroupSubmission, NEWEST_FEATURE_LEVEL, NewNode, NodeAppraisal, NodeRole, Outcome, Phase,
    RaiseFeatureLevel, RegisterWorker, Report, Resources, Retries, SandboxLevel, SealedSecret, SignedRoot,
    State, StatementVersion, Submit, TaskDefaults, TaskId, TaskLimits, TaskMount, TaskMounts, TaskRange,
    TaskSpec, TenantId, TenantRecord, Tier, Usage, WorkerId, apply,
};
use grey_proof::Digest;
pub use random::*;

pub const TENANT: TenantId = TenantId(2);

pub fn bootstrap() -> Entry {
    let defaults = TaskDefaults {
        resources: Resources { cpu_millicores: 100, memory_bytes: 1 << 20, disk_bytes: 0 },
        timeout_ms: 60_000,
        output_limit_bytes: 1 << 20,
        priority: 100,
    };
    let tenant = |name: &str| TenantRecord { name: name.to_owned(), defaults };
    let body = Bootstrap {
        cluster: Digest::of(b"cluster"),
        wall_ms: 1_000,
        tenants: vec![tenant("system"), tenant("default")],
    };
    Entry { time_ms: 0, command: Command::Bootstrap(body) }
}

/// A founded cluster, and its log so far.
pub fn founded() -> (State, Vec<Vec<u8>>) {
    let mut state = State::new();
    let bytes = bootstrap().encode().unwrap();
    assert!(apply(&mut state, 1, 1, &bytes).unwrap().answer.is_ok());
    (state, vec![bytes])
}

/// The same at the newest feature level, as in a cluster of a single process.
pub fn founded_at_newest() -> (State, Vec<Vec<u8>>) {
    let (mut state, mut log) = founded();
    for level in state.feature_level() + 1..=NEWEST_FEATURE_LEVEL {
        let command = Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level));
        log.push(Entry { time_ms: state.meta().time_ms, command: command.clone() }.encode().unwrap());
        applied(&mut state, command).answer.unwrap();
    }
    (state, log)
}

/// Applies a command and returns its result.
pub fn applied(state: &mut State, command: Command) -> grey_core::Applied {
    let entry = Entry { time_ms: state.meta().time_ms, command };
    let index = state.applied_index() + 1;
    let applied = apply(state, 1, index, &entry.encode().unwrap()).unwrap();
    state.check().unwrap();
    applied
}

/// Advances cluster time in steps of at most the limit.
pub fn pass(state: &mut State, ms: u64) {
    let target_ms = state.meta().time_ms + ms;
    while state.meta().time_ms < target_ms {
        let entry = Entry { time_ms: target_ms, command: Command::Tick };
        let index = state.applied_index() + 1;
        apply(state, 1, index, &entry.encode().unwrap()).unwrap();
        state.check().unwrap();
    }
}

pub fn spec(name: &str) -> TaskSpec {
    TaskSpec {
        name: name.to_owned(),
        resources: Resources { cpu_millicores: 100, memory_bytes: 1 << 20, disk_bytes: 0 },
        retries: Retries { failure: 1, infrastructure: 2 },
        ..grey_fixtures::task_spec()
    }
}

pub fn submit(groups: Vec<(TaskSpec, u32)>) -> Submit {
    Submit {
        tenant: TENANT,
        submitter: "somebody".to_owned(),
        groups: groups.into_iter().map(|(spec, count)| GroupSubmission { spec, count }).collect(),
        wall_ms: 2_000,
        ..grey_fixtures::submit([])
    }
}

fn devices(count: u32) -> Vec<grey_core::Devices> {
    if count == 0 { Vec::new() } else { vec![grey_core::Devices { name: "gpu".to_owned(), count }] }
}

/// The first registration of an incarnation.
pub fn register(node: u8, incarnation: u64, slots: u32, holding: Vec<AttemptId>) -> Command {
    announce(node, incarnation, 1, slots, holding)
}

/// A registration of a worker.
pub fn announce(node: u8, incarnation: u64, session: u64, slots: u32, holding: Vec<AttemptId>) -> Command {
    Command::RegisterWorker(RegisterWorker {
        node: Digest([node; 32]),
        name: format!("host-{node}"),
        incarnation,
        session,
        capacity: Resources { cpu_millicores: 1_000, memory_bytes: 1 << 30, disk_bytes: 0 },
        slots,
        sandbox: SandboxLevel::PidNamespace,
        labels: vec![("zone".to_owned(), if node.is_multiple_of(2) { "a" } else { "b" }.to_owned())],
        devices: devices(u32::from(node % 3)),
        certificate: Digest([node; 32]),
        holding,
        abilities: Abilities::default(),
    })
}

pub fn result(outcome: Outcome) -> AttemptResult {
    AttemptResult { outcome, stdout: Content::Inline(b"hello\n".to_vec()), ..grey_fixtures::attempt_result() }
}

/// Content that is not in the state.
pub fn blob(seed: u8, size_bytes: u64) -> BlobReference {
    BlobReference { digest: Digest([seed; 32]), size_bytes }
}

pub fn finished(tasks: TaskRange, epoch: Epoch, outcome: Outcome) -> Finished {
    let usage = Usage { started_at_ms: 5_000, duration_us: 7_000, cpu_time_us: 10, peak_memory_bytes: 4_096 };
    Finished {
        tasks,
        epoch,
        result: result(outcome),
        usage: vec![usage; tasks.count as usize],
        manifests: Vec::new(),
    }
}

/// The next report of the worker's current incarnation.
pub fn report(state: &State, worker: WorkerId, started: Vec<AttemptId>, finished: Vec<Finished>) -> Report {
    let row = &state.workers()[&worker];
    let signed = (!finished.is_empty()).then(|| SignedRoot {
        root: Digest::of(b"root"),
        salt: [1; 32],
        signature: vec![7; 64],
        version: StatementVersion::V1,
    });
    Report {
        worker,
        incarnation: row.incarnation,
        session: row.session,
        sequence: row.last_sequence + 1,
        slots: row.slots,
        started,
        finished,
        signed,
    }
}

/// An encrypted value with the version that follows the stored one.
pub fn sealed(state: &State, tenant: TenantId, name: &str, key: u8) -> SealedSecret {
    SealedSecret {
        version: state.secret(tenant, name).map_or(0, |secret| secret.version) + 1,
        key: Digest([key; 32]),
        nonce: [3; 12],
        sealed: vec![key; 40],
        changed_wall_ms: 1_000,
        changed_by: "somebody".to_owned(),
    }
}

/// A verdict on the evidence of a node.
pub fn appraisal(tier: Tier) -> NodeAppraisal {
    NodeAppraisal {
        tier,
        claimed: "tpm".to_owned(),
        lab: false,
        policy: Digest::ZERO,
        claims: vec![("register 7".to_owned(), "00".to_owned())],
        note: String::new(),
        wall_ms: 1_000_000,
        until_wall_ms: None,
    }
}

/// A result that a node reported.
pub fn compared(task: TaskId, node: u8, hash: u8) -> ComparedResult {
    ComparedResult {
        task,
        epoch: Epoch(1),
        node: Digest([node; 32]),
        outcome: Outcome::Exited(0),
        result_hash: Digest([hash; 32]),
    }
}

/// The same task with a directory of its worker.
pub fn mounting(mut spec: TaskSpec, name: &str, writable: bool) -> TaskSpec {
    let mount = TaskMount { name: name.to_owned(), place: Some("/data".to_owned()), writable };
    spec.options.limits = Some(TaskLimits::default());
    spec.options.full_isolation = Some(());
    spec.options.mounts = Some(TaskMounts { tenant: "one".to_owned(), mounts: vec![mount] });
    spec
}

/// The phase of a live task.
pub fn phase(state: &State, task: u64) -> Option<Phase> {
    state.live().get(&TaskId(task)).map(|live| live.phase)
}

/// A joining node. The same number gives the same node.
pub fn new_node(seed: u8, role: NodeRole) -> NewNode {
    let public_key = [seed; 32];
    NewNode {
        node: Digest::of(&public_key),
        public_key,
        tls_key: Digest::of(&[seed, 1]),
        name: format!("host-{seed}"),
        role,
        address: if role == NodeRole::Server { format!("10.0.0.{seed}:7654") } else { String::new() },
        tier: Tier::Software,
        evidence: Digest::of(b"evidence"),
        serial: u64::from(seed),
        certificate: (Digest::of(&[seed, 2]), vec![seed; 8]),
    }
}

/// The registration of the worker on such a node.
pub fn announcement(seed: u8) -> Command {
    announcement_in(seed, 1)
}

/// The same in a later session.
pub fn announcement_in(seed: u8, session: u64) -> Command {
    let Command::RegisterWorker(mut body) = announce(seed, 1, session, 4, Vec::new()) else { unreachable!() };
    body.node = Digest::of(&[seed; 32]);
    body.certificate = Digest::of(&[seed, 2]);
    Command::RegisterWorker(body)
}

/// A version of a data set whose directory and index follow from `seed`.
pub fn data_version(
    tenant: TenantId,
    name: &str,
    seed: u8,
    blobs: &[grey_core::BlobReference],
) -> grey_core::AddData {
    let index = blob(seed, 4);
    let content = grey_core::DataContent {
        directory: grey_core::DirectoryReference { digest: index.digest, files: 1, size_bytes: 5, index },
        file: None,
        source: String::new(),
        added_by: "ada".to_owned(),
        owner: grey_proof::Digest::ZERO,
        added_wall_ms: 10,
    };
    grey_core::AddData { tenant, name: name.to_owned(), content, blobs: blobs.to_vec(), other_bytes: 0 }
}

/// The number of machines that each pool needs, if it has none yet.
pub fn machines_for(demand: &[grey_core::Demand], pools: &[(grey_core::Shape, u32)]) -> Vec<usize> {
    let offer = |(shape, available): &(grey_core::Shape, u32)| grey_core::PoolOffer {
        shape: shape.clone(),
        machines: Vec::new(),
        available: *available,
    };
    let plans = grey_core::plan_machines(demand, &Vec::from_iter(pools.iter().map(offer)));
    plans.iter().map(grey_core::PoolPlan::machines).collect()
}
