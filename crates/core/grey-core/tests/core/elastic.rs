//! Workers that come and go: tokens for many, restrictions, expiry, and the demand for more.

use grey_core::{
    Abilities, Ability, AdmitNode, Answer, Command, CreateWorkerToken, EnrolFounder, Entry, ExpireWorker,
    ForgetNode, JoinTokenRow, LoseWorker, NewNode, NodeRole, NodeStanding, QuotaResource, Rejection,
    RemoveWorkersOfToken, Resources, Restriction, SetNodeStanding, SetResourceQuota, Shape, State, Submit,
    TIME_LEFT_LABEL, TaskSpec, TenantId, TokenRole, WorkerId, WorkerTerms, WorkerTokenRow, apply, demand,
    limits, plan,
};
use grey_proof::Digest;

use crate::identity::{NOW, admit, assert_rows_are_all, token};
use crate::support::machines_for;
use crate::support::{announcement, applied, founded_at_newest, new_node, spec, submit};

const TOKEN: Digest = Digest([7; 32]);
const HOUR_MS: u64 = 3_600_000;

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

fn node(seed: u8) -> Digest {
    Digest::of(&[seed; 32])
}

fn with_token(uses_left: Option<u32>, terms: WorkerTerms) -> State {
    let (mut state, _) = founded_at_newest();
    let founder = EnrolFounder {
        node: new_node(1, NodeRole::Server),
        token: token(1, TokenRole::Operator),
        wall_ms: NOW,
    };
    applied(&mut state, Command::EnrolFounder(founder)).answer.unwrap();
    let expires_wall_ms = NOW + limits::WORKER_TOKEN_MS;
    let token = JoinTokenRow { id: TOKEN, role: NodeRole::Worker, expires_wall_ms, created_wall_ms: NOW };
    let row = WorkerTokenRow { token, uses_left, terms };
    applied(&mut state, Command::CreateWorkerToken(CreateWorkerToken { row })).answer.unwrap();
    state
}

/// Admits a worker, and registers it with 1 core and these labels.
fn join(state: &mut State, seed: u8, labels: &[(String, String)]) -> Result<WorkerId, Rejection> {
    applied(state, admit(TOKEN, seed, new_node(seed, NodeRole::Worker), NOW)).answer?;
    let Command::RegisterWorker(mut body) = announcement(seed) else { panic!() };
    body.labels = labels.to_vec();
    match applied(state, Command::RegisterWorker(body)).answer? {
        Answer::Registered { worker, .. } => Ok(worker),
        other => panic!("{other:?}"),
    }
}

fn submit_as(state: &mut State, tenant: u32, spec: TaskSpec, count: u32) {
    applied(state, Command::Submit(Submit { tenant: TenantId(tenant), ..submit(vec![(spec, count)]) }))
        .answer
        .unwrap();
}

fn planned(state: &State) -> Vec<u64> {
    plan(state, 100).placements.iter().flat_map(|one| one.tasks.tasks()).map(|task| task.0).collect()
}

fn cores(count: u64) -> TaskSpec {
    TaskSpec {
        resources: Resources { cpu_millicores: 1_000 * count, memory_bytes: 1 << 20, disk_bytes: 0 },
        ..spec("work")
    }
}

fn block(state: &mut State, seed: u8) {
    let blocked = SetNodeStanding { node: node(seed), standing: NodeStanding::Blocked };
    applied(state, Command::SetNodeStanding(blocked)).answer.unwrap();
}

#[test]
fn worker_token_admits_only_its_number_of_workers_and_fixes_their_labels() {
    let mut state =
        with_token(Some(2), WorkerTerms { labels: vec![pair("pool", "spot")], ..WorkerTerms::default() });
    assert!(applied(&mut state, admit(TOKEN, 9, new_node(9, NodeRole::Server), NOW)).answer.is_err());
    let worker = join(&mut state, 2, &[pair("pool", "trusted"), pair("zone", "a")]).unwrap();
    assert_eq!(state.workers()[&worker].labels, [pair("pool", "spot"), pair("zone", "a")]);
    assert_rows_are_all(&state);
    join(&mut state, 3, &[]).unwrap();
    assert!(join(&mut state, 4, &[]).is_err() && state.join_tokens().count() == 0);
}

#[test]
fn exact_labels_leave_a_worker_only_its_address_and_mounts_and_no_label_sets_an_owner() {
    let added = grey_core::TermsFields { exact_labels: Some(()), ..Default::default() };
    let mut state =
        with_token(None, WorkerTerms { labels: vec![pair("pool", "lab")], tenants: Vec::new(), added });
    let own =
        ["gpu.model", "grey.address", "grey.mount/data", "grey.owner", "secure"].map(|key| pair(key, "x"));
    let worker = join(&mut state, 2, &own).unwrap();
    let row = &state.workers()[&worker];
    assert_eq!(row.labels, [pair("grey.address", "x"), pair("grey.mount/data", "x"), pair("pool", "lab")]);
    assert_eq!(row.owner(), None);
    assert!(join(&mut state, 3, &[pair("", "lab")]).is_err());
    assert_rows_are_all(&state);
}

#[test]
fn worker_for_some_tenants_gets_only_their_tasks_also_from_a_wrong_plan() {
    let terms = WorkerTerms { tenants: vec![TenantId(2)], ..WorkerTerms::default() };
    let (mut state, mut open) = (with_token(None, terms), with_token(None, WorkerTerms::default()));
    for state in [&mut state, &mut open] {
        submit_as(state, 1, cores(1), 1);
        submit_as(state, 2, cores(1), 1);
        join(state, 2, &[]).unwrap();
    }
    assert_eq!(planned(&state), [2]);
    let mut wrong = plan(&open, 1);
    wrong.placements.truncate(1);
    assert_eq!(applied(&mut state, Command::Plan(wrong)).answer, Ok(Answer::Planned { placed: 0, stale: 1 }));
    assert_rows_are_all(&state);
}

#[test]
fn worker_with_a_deadline_skips_a_long_task_and_takes_the_others_of_its_kind() {
    let mut state = with_token(None, WorkerTerms::default());
    let worker = join(&mut state, 2, &[pair(TIME_LEFT_LABEL, "3600000")]).unwrap();
    for timeout_ms in [2 * HOUR_MS, HOUR_MS / 2, spec("").timeout_ms] {
        submit_as(&mut state, 1, TaskSpec { timeout_ms, ..spec("work") }, 1);
    }
    assert_eq!((planned(&state), state.workers()[&worker].labels.len()), (vec![2, 3], 0));
}

#[test]
fn removal_by_token_and_expiry_lift_no_block_and_keep_certificates() {
    let mut state = with_token(None, WorkerTerms::default());
    let workers = [2, 3, 4].map(|seed| join(&mut state, seed, &[]).unwrap());
    let expire = |state: &mut State, seed| {
        applied(state, Command::ExpireWorker(ExpireWorker { node: node(seed) })).answer
    };
    for worker in &workers[..2] {
        applied(&mut state, Command::LoseWorker(LoseWorker { worker: *worker, incarnation: 1, session: 1 }))
            .answer
            .unwrap();
    }
    block(&mut state, 3);
    assert_eq!(state.absent_workers().collect::<Vec<_>>(), [node(2)]);
    assert_eq!([1, 2, 3, 4].map(|seed| expire(&mut state, seed).is_ok()), [false, true, false, false]);
    assert!(state.node(&node(2)).is_none() && state.certificate(&Digest::of(&[2, 2])).is_some());
    applied(&mut state, Command::RemoveWorkersOfToken(RemoveWorkersOfToken { id: TOKEN })).answer.unwrap();
    let standings = [3, 4].map(|seed| state.node(&node(seed)).unwrap().standing);
    assert_eq!(standings, [NodeStanding::Blocked, NodeStanding::Leaving]);
    submit_as(&mut state, 1, cores(1), 1);
    assert!(planned(&state).is_empty() && join(&mut state, 5, &[]).is_err());
}

#[test]
fn twenty_thousand_workers_that_came_and_went_leave_only_the_last_certificate() {
    let mut state = with_token(
        None,
        WorkerTerms {
            labels: vec![pair("pool", "spot")],
            tenants: vec![TenantId(1)],
            ..WorkerTerms::default()
        },
    );
    let rows_before = state.all_rows().len();
    let step = |state: &mut State, command| {
        let (entry, index) = (Entry { time_ms: 0, command }.encode().unwrap(), state.applied_index() + 1);
        apply(state, 1, index, &entry).unwrap().answer.unwrap();
    };
    for number in 1..=20_000u32 {
        let key = Digest::of(&number.to_le_bytes());
        let (node, certificate) = (Digest::of(&key.0), (key, vec![1; 8]));
        let serial = 100 + u64::from(number);
        let new = NewNode {
            node,
            public_key: key.0,
            tls_key: key,
            serial,
            certificate,
            ..new_node(2, NodeRole::Worker)
        };
        let wall_ms = NOW + u64::from(number) * HOUR_MS;
        step(&mut state, Command::AdmitNode(AdmitNode { token: TOKEN, nonce: key.0, node: new, wall_ms }));
        let Command::RegisterWorker(mut body) = announcement(2) else { panic!() };
        let deregisters = number % 2 == 0;
        (body.node, body.certificate, body.abilities) =
            (node, key, Abilities::from_iter(deregisters.then_some(Ability::Deregister)));
        step(&mut state, Command::RegisterWorker(body));
        if deregisters {
            step(&mut state, Command::ForgetNode(ForgetNode { node }));
        } else {
            step(
                &mut state,
                Command::LoseWorker(LoseWorker { worker: WorkerId(number), incarnation: 1, session: 1 }),
            );
            step(&mut state, Command::ExpireWorker(ExpireWorker { node }));
        }
    }
    state.check().unwrap();
    // The last nonce has the place of the founder's token, which has expired.
    assert_eq!((state.all_rows().len(), state.workers().len()), (rows_before + 1, 0));
}

#[test]
fn demand_leaves_out_what_a_quota_holds_back_and_fills_pools_in_their_order() {
    let (mut state, _) = founded_at_newest();
    let limits = [(QuotaResource::ConcurrentTasks, Some(3))].into();
    applied(&mut state, Command::SetResourceQuota(SetResourceQuota { tenant: Some(TenantId(2)), limits }))
        .answer
        .unwrap();
    submit_as(&mut state, 1, cores(3), 4);
    submit_as(&mut state, 1, cores(1), 6);
    submit_as(&mut state, 2, TaskSpec { timeout_ms: 2 * HOUR_MS, ..cores(8) }, 100);
    let demand = demand(&state);
    assert_eq!(demand.iter().map(|kind| kind.tasks).collect::<Vec<_>>(), [6, 4, 3]);
    let pool = |cores: u64, deadline_ms, most| {
        let restriction = Restriction { tenants: Vec::new(), deadline_ms };
        (
            Shape { cpu_millicores: 1_000 * cores, memory_bytes: 1 << 30, restriction, ..Shape::default() },
            most,
        )
    };
    assert_eq!(machines_for(&demand, &[pool(4, None, 100), pool(8, None, 100)]), [5, 3]);
    assert_eq!(machines_for(&demand, &[pool(4, None, 2), pool(8, Some(HOUR_MS), 100)]), [2, 2]);
}

fn with_gpu(spec: TaskSpec) -> TaskSpec {
    TaskSpec { devices: vec![grey_core::Devices { name: "gpu".to_owned(), count: 1 }], ..spec }
}

fn of_cores(count: u64) -> TaskSpec {
    let resources = Resources { cpu_millicores: count * 1_000, memory_bytes: 1 << 20, disk_bytes: 0 };
    TaskSpec { resources, ..spec("work") }
}

#[test]
fn plan_has_the_part_of_each_new_machine_and_keeps_a_gpu_only_for_a_task_that_needs_one() {
    use grey_core::{PoolOffer, plan_machines};
    let node = |cores: u64, gpus| Shape {
        cpu_millicores: cores * 1_000,
        memory_bytes: 1 << 30,
        devices: [("gpu".to_owned(), gpus)].into(),
        ..Shape::default()
    };
    let starting = Shape { is_for_devices: true, ..node(2, 1) };
    let pools = [PoolOffer { shape: node(8, 4), machines: vec![starting], available: 3 }];
    let plan = |state: &State| {
        let plan = plan_machines(&demand(state), &pools).remove(0);
        let sizes =
            plan.new.iter().map(|size| (size.cpu_millicores / 1_000, size.devices.get("gpu").copied()));
        (plan.is_needed[0], sizes.collect::<Vec<_>>())
    };
    let (mut state, _) = founded_at_newest();
    assert_eq!(plan(&state), (false, vec![]));
    submit_as(&mut state, 2, of_cores(1), 3);
    assert_eq!(plan(&state), (false, vec![(3, None)]));
    submit_as(&mut state, 2, with_gpu(of_cores(1)), 1);
    assert_eq!(plan(&state), (true, vec![(2, None)]));
    submit_as(&mut state, 2, with_gpu(of_cores(1)), 20);
    assert_eq!(plan(&state), (true, vec![(6, Some(4)), (4, Some(4))]));
}

#[test]
fn timeout_that_is_only_a_cap_keeps_no_task_from_a_pool() {
    let restriction = Restriction { tenants: Vec::new(), deadline_ms: Some(HOUR_MS) };
    let pool = Shape { cpu_millicores: 1_000, memory_bytes: 1 << 30, restriction, ..Shape::default() };
    for (expected_ms, machines) in [(None, 0), (Some(2 * HOUR_MS), 0), (Some(HOUR_MS), 1), (Some(0), 1)] {
        let (mut state, _) = founded_at_newest();
        let mut spec = TaskSpec { timeout_ms: 6 * HOUR_MS, ..of_cores(1) };
        spec.options.expected_ms = expected_ms;
        submit_as(&mut state, 2, spec, 1);
        assert_eq!(machines_for(&demand(&state), &[(pool.clone(), 9)]), [machines], "{expected_ms:?}");
    }
}

#[test]
fn task_that_is_prefetched_behind_another_is_still_demand() {
    let mut state = with_token(None, WorkerTerms::default());
    let worker = join(&mut state, 2, &[]).unwrap();
    submit_as(&mut state, 2, cores(1), 2);
    let planned = plan(&state, 100);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    assert_eq!(state.workers()[&worker].held, 2);
    assert_eq!(demand(&state).iter().map(|kind| kind.tasks).collect::<Vec<_>>(), [1]);
}

#[test]
fn gang_gets_all_of_its_machines_in_one_request_and_keeps_none_that_is_not_enough() {
    use grey_core::{PoolOffer, plan_machines};
    let node = Shape { cpu_millicores: 4_000, memory_bytes: 1 << 30, ..Shape::default() };
    for (members, existing, expected) in [
        (4, 0, (vec![], vec![4], vec![])),
        (6, 0, (vec![], vec![3, 3], vec![2])),
        (6, 1, (vec![false], vec![3, 3], vec![2])),
        (6, 2, (vec![true, true], vec![], vec![])),
        (13, 0, (vec![], vec![], vec![])),
    ] {
        let (mut state, _) = founded_at_newest();
        let mut spec = of_cores(1);
        spec.options.gang = Some(members);
        submit_as(&mut state, 2, spec, members);
        let shape = Shape { most_together: Some(3), ..node.clone() };
        let pool = PoolOffer { shape, machines: vec![node.clone(); existing], available: 9 };
        let plan = plan_machines(&demand(&state), &[pool]).remove(0);
        let cpus = Vec::from_iter(plan.new.iter().map(|size| size.cpu_millicores / 1_000));
        assert_eq!((plan.is_needed, cpus, plan.together), expected, "{members} {existing}");
    }
}
