//! Owners of workers, and tenants that permit only some of them.

use grey_core::{
    Abilities, Ability, Answer, Command, CreateWorkerToken, Effect, EnrolFounder, ForgetNode, JoinTokenRow,
    NodeRole, NodeStanding, Rejection, SetNodeStanding, SetTenantOwners, Shape, Submit, TaskId, TenantId,
    TermsFields, TokenRole, WorkerId, WorkerTerms, WorkerTokenRow, demand, limits, plan, steal,
};
use grey_proof::{Certificate, Digest, Role, SigningKey, tier_with_owner};

use super::{Cluster, HOUR_MS, MINUTE_MS, SECOND_MS, task, with};
use crate::identity::{NOW, admit, assert_rows_are_all, token};
use crate::support::machines_for;
use crate::support::{announcement, new_node, submit};

fn certificate(owner: Option<&str>) -> Vec<u8> {
    let key = SigningKey::from_seed([1; 32]);
    let certificate = Certificate {
        cluster: Digest::ZERO,
        node_id: key.verifying_key().id(),
        role: Role::Worker,
        public_key: key.verifying_key(),
        tier: tier_with_owner("software", owner),
        serial: 1,
        not_before_ms: 0,
        not_after_ms: 1,
    };
    serde_json::to_vec(&certificate.sign(&key).unwrap()).unwrap()
}

/// Adds a worker with 1 core.
fn join(
    cluster: &mut Cluster,
    seed: u8,
    owner: Option<&str>,
    signs_owner: bool,
) -> Result<Answer, Rejection> {
    let id = Digest([seed; 32]);
    let token =
        JoinTokenRow { id, role: NodeRole::Worker, expires_wall_ms: NOW + HOUR_MS, created_wall_ms: NOW };
    let added = TermsFields { owner: owner.map(str::to_owned), ..TermsFields::default() };
    let row =
        WorkerTokenRow { token, uses_left: Some(1), terms: WorkerTerms { added, ..WorkerTerms::default() } };
    let create = Command::CreateWorkerToken(CreateWorkerToken { row });
    assert_eq!(create.feature_level() == 36, owner.is_some());
    cluster.apply(create)?;
    let mut node = new_node(seed, NodeRole::Worker);
    node.certificate.1 = certificate(owner);
    cluster.apply(admit(id, seed, node, NOW))?;
    let Command::RegisterWorker(mut body) = announcement(seed) else { panic!() };
    body.abilities = Abilities::for_all_options()
        .with([Ability::Interruption])
        .with(signs_owner.then_some(Ability::SignOwner));
    cluster.apply(Command::RegisterWorker(body))
}

fn owned_by(owners: &[Option<&str>]) -> Cluster {
    let mut cluster = Cluster::new(&[]);
    let founder = EnrolFounder {
        node: new_node(1, NodeRole::Server),
        token: token(1, TokenRole::Operator),
        wall_ms: NOW,
    };
    cluster.apply(Command::EnrolFounder(founder)).unwrap();
    for (seed, owner) in (2..).zip(owners) {
        join(&mut cluster, seed, *owner, true).unwrap();
    }
    cluster
}

/// Sets the list of tenant 1.
fn permit(cluster: &mut Cluster, owners: &[&str]) -> Result<Answer, Rejection> {
    let owners = owners.iter().map(|owner| (*owner).to_owned()).collect();
    cluster.apply(Command::SetTenantOwners(SetTenantOwners { tenant: TenantId(1), owners }))
}

#[test]
fn tasks_run_and_are_prefetched_only_at_permitted_owners_and_delay_nobody_elsewhere() {
    let mut cluster = owned_by(&[None, Some("cloud"), Some("cloud"), Some("lab")]);
    permit(&mut cluster, &["lab"]).unwrap();
    cluster.submit(1, task(1), 10);
    assert_eq!(cluster.held().iter().map(|(worker, _)| worker.0).collect::<Vec<_>>(), [4, 4]);
    assert!(steal(&cluster.state, 10).is_empty());
    cluster.submit(2, task(1), 10);
    assert_eq!(cluster.running(), [1, 3, 0, 0, 0]);
    assert_eq!(cluster.held().len(), 8, "each worker prefetches 1 task");
    assert_rows_are_all(&cluster.state);
}

#[test]
fn new_list_revokes_prefetched_tasks_and_makes_a_plan_in_flight_stale() {
    let mut cluster = owned_by(&[Some("cloud")]);
    cluster.apply(Command::Submit(Submit { tenant: TenantId(1), ..submit(vec![(task(1), 2)]) })).unwrap();
    let in_flight = plan(&cluster.state, 10);
    permit(&mut cluster, &["lab"]).unwrap();
    assert_eq!(cluster.apply(Command::Plan(in_flight)), Ok(Answer::Planned { placed: 0, stale: 2 }));
    permit(&mut cluster, &[]).unwrap();
    cluster.settle();
    permit(&mut cluster, &["lab"]).unwrap();
    let (worker, prefetched) = cluster.held()[1];
    assert!(cluster.effects.contains(&Effect::Revoke { worker, attempts: vec![prefetched] }));
    assert_eq!(steal(&cluster.state, 10)[&worker], [prefetched], "the first request may get lost");
    assert!(cluster.runs(TaskId(1)));
}

#[test]
fn gang_waits_for_enough_permitted_workers_and_only_their_pools_grow() {
    let mut cluster = owned_by(&[Some("cloud"), None, Some("lab")]);
    permit(&mut cluster, &["campus", "lab"]).unwrap();
    cluster.submit(1, with(task(1), |options| options.gang = Some(2)), 2);
    assert!(cluster.held().is_empty());
    let pools = [None, Some("cloud"), Some("campus")].map(|owner| {
        (
            Shape {
                cpu_millicores: 1_000,
                memory_bytes: 1 << 30,
                owner: owner.map(str::to_owned),
                ..Shape::default()
            },
            9,
        )
    });
    assert_eq!(machines_for(&demand(&cluster.state), &pools), [0, 0, 2]);
    join(&mut cluster, 9, Some("campus"), true).unwrap();
    cluster.settle();
    assert!(cluster.running()[0] == 2 && cluster.held().iter().all(|(worker, _)| worker.0 >= 3));
}

#[test]
fn task_preempts_only_at_permitted_owners_and_its_claim_ends_with_the_permission() {
    for (owner, worker) in [("cloud", 1), ("lab", 2)] {
        let mut cluster = owned_by(&[Some("cloud"), Some("lab")]).preempting();
        permit(&mut cluster, &[owner]).unwrap();
        cluster.submit(2, task(1), 2);
        cluster.wait(5 * MINUTE_MS);
        let newcomer = cluster.submit(1, task(1), 1);
        cluster.wait(MINUTE_MS);
        cluster.wait(SECOND_MS);
        assert_eq!(cluster.state.claims()[&newcomer].workers, [WorkerId(worker)]);
        permit(&mut cluster, &["campus"]).unwrap();
        assert!(cluster.state.claims().is_empty());
        cluster.obey();
        assert_eq!(cluster.running(), [0, 2, 0, 0, 0]);
    }
}

#[test]
fn certificate_keeps_its_owner_after_the_worker_has_left() {
    let mut cluster = owned_by(&[Some("lab")]);
    let grey_core::Worker { node, certificate, .. } = cluster.state.workers()[&WorkerId(1)];
    assert_eq!(cluster.state.owner_of(&node), Some("lab"));
    cluster
        .apply(Command::SetNodeStanding(SetNodeStanding { node, standing: NodeStanding::Leaving }))
        .unwrap();
    cluster.apply(Command::ForgetNode(ForgetNode { node })).unwrap();
    assert_eq!(cluster.state.owner_of(&node), None);
    assert_eq!(cluster.state.owner_of_certificate(&certificate).as_deref(), Some("lab"));
}

#[test]
fn odd_names_long_lists_and_owned_workers_of_earlier_versions_are_refused() {
    let mut cluster = owned_by(&[]);
    for name in ["", "Lab", "-lab", "l\u{430}b", "a+owner=b", &"a".repeat(limits::OWNER_BYTES + 1)] {
        assert!(
            permit(&mut cluster, &[name]).is_err() && join(&mut cluster, 2, Some(name), true).is_err(),
            "{name}"
        );
    }
    let many: Vec<String> = (0..=limits::TENANT_OWNERS).map(|number| format!("{number:03}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert!(permit(&mut cluster, &many).is_err() && permit(&mut cluster, &many[1..]).is_ok());
    assert!(permit(&mut cluster, &["b", "a"]).is_err());
    assert!(
        join(&mut cluster, 2, Some("lab"), false).unwrap_err().to_string().contains("upgrade the worker")
    );
    join(&mut cluster, 3, None, false).unwrap();
}

#[test]
fn certificates_of_workers_that_have_left_move_to_history_when_the_next_one_joins() {
    let mut cluster = owned_by(&[None]);
    let id = |seed| new_node(seed, NodeRole::Worker).certificate.0;
    for seed in 3..=20 {
        join(&mut cluster, seed, Some("lab"), true).unwrap();
        let node = new_node(seed, NodeRole::Worker).node;
        cluster
            .apply(Command::SetNodeStanding(SetNodeStanding { node, standing: NodeStanding::Leaving }))
            .unwrap();
        cluster.apply(Command::ForgetNode(ForgetNode { node })).unwrap();
    }
    let kept = (1..=20).filter(|seed| cluster.state.certificate(&id(*seed)).is_some());
    assert_eq!(Vec::from_iter(kept), [1, 2, 20]);
    let moved = cluster.effects.iter().filter_map(|effect| match effect {
        Effect::History(grey_core::HistoryRecord::Certificate(record)) => {
            Some((record.id, record.bytes.clone()))
        }
        _ => None,
    });
    assert!(moved.eq((3..20).map(|seed| (id(seed), certificate(Some("lab"))))));
    assert_rows_are_all(&cluster.state);
}
