//! The trust policy, and the consequences of a node's tier.

use grey_core::{
    AdmitNode, Answer, AppraiseNode, Command, CreateJoinToken, Effect, EnrolFounder, Epoch, JoinTokenRow,
    NodeRole, NodeStanding, Outcome, Rejection, SetNodeStanding, SetTrustPolicy, State, TaskId, TaskRange,
    TaskSpec, Tier, TokenRole, TokenRow, WorkerId, limits, plan,
};
use grey_proof::Digest;

use crate::support::{
    announcement, applied, appraisal, finished, founded_at_newest, new_node, report, spec, submit,
};

const NOW_MS: u64 = 1_000_000;

/// A cluster with 2 workers, nodes 1 and 3, whose evidence gave these tiers.
fn cluster(tiers: [Tier; 2]) -> State {
    let (mut state, _) = founded_at_newest();
    let token = TokenRow {
        id: Digest::of(b"token"),
        name: "operator".to_owned(),
        role: TokenRole::Operator,
        tenant: None,
        expires_wall_ms: NOW_MS + 1_000,
        created_wall_ms: NOW_MS,
        created_by: String::new(),
    };
    let founder = EnrolFounder { node: new_node(8, NodeRole::Server), token, wall_ms: NOW_MS };
    applied(&mut state, Command::EnrolFounder(founder)).answer.unwrap();
    for (seed, tier) in [1, 3].into_iter().zip(tiers) {
        let id = Digest::of(&[seed, 4]);
        let (role, expires_wall_ms) = (NodeRole::Worker, NOW_MS + 1_000);
        let token = JoinTokenRow { id, role, expires_wall_ms, created_wall_ms: NOW_MS };
        applied(&mut state, Command::CreateJoinToken(CreateJoinToken { token })).answer.unwrap();
        let admit = AdmitNode { token: id, nonce: [seed; 32], node: new_node(seed, role), wall_ms: NOW_MS };
        applied(&mut state, Command::AdmitNode(admit)).answer.unwrap();
        applied(&mut state, announcement(seed)).answer.unwrap();
        appraise(&mut state, seed, tier).unwrap();
    }
    state
}

fn appraise(state: &mut State, seed: u8, tier: Tier) -> Result<Answer, Rejection> {
    let command = AppraiseNode { node: Digest::of(&[seed; 32]), appraisal: appraisal(tier) };
    applied(state, Command::AppraiseNode(command)).answer
}

fn sensitive() -> TaskSpec {
    let mut spec = spec("sensitive");
    spec.constraints.tier = Tier::MeasuredTpm;
    spec
}

#[test]
fn result_of_worker_whose_tier_fell_is_refused_and_task_runs_elsewhere() {
    // Given: a task on a worker with a security module.
    let mut state = cluster([Tier::MeasuredTpm, Tier::Software]);
    applied(&mut state, Command::Submit(submit(vec![(sensitive(), 1), (spec("plain"), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let worker = state.live()[&TaskId(1)].phase.worker().unwrap();
    assert_eq!(worker, WorkerId(1));
    // When: its evidence is not valid any more.
    let fell = Command::AppraiseNode(AppraiseNode {
        node: state.workers()[&worker].node,
        appraisal: appraisal(Tier::Software),
    });
    let stopped = applied(&mut state, fell).effects;
    // Then: the task is stopped, and a result that the worker reports all the same is refused.
    assert!(
        stopped
            .iter()
            .any(|effect| matches!(effect, Effect::Stop { attempt, .. } if attempt.task == TaskId(1)))
    );
    let ended = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(0));
    let body = report(&state, worker, Vec::new(), vec![ended]);
    applied(&mut state, Command::Report(body)).answer.unwrap();
    let refused = state.meta().refused_results;
    assert_eq!((refused, state.jobs().values().next().unwrap().counts.completed), (1, 0));
    // Then: no worker has the tier, until the other one proves it.
    assert!(plan(&state, 10).placements.iter().all(|placement| placement.tasks.first != TaskId(1)));
    appraise(&mut state, 3, Tier::Hardware).unwrap();
    let placed = plan(&state, 10).placements;
    let again = placed.iter().find(|placement| placement.tasks.first == TaskId(1)).unwrap();
    assert_eq!((again.worker, again.epoch), (WorkerId(2), Epoch(2)));
}

#[test]
fn registration_repeats_the_order_to_stop_a_task_above_the_tier_of_its_worker() {
    let mut state = cluster([Tier::MeasuredTpm, Tier::Software]);
    applied(&mut state, Command::Submit(submit(vec![(sensitive(), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    appraise(&mut state, 1, Tier::Software).unwrap();
    let attempt = grey_core::AttemptId { task: TaskId(1), epoch: Epoch(1) };
    let Command::RegisterWorker(mut again) = announcement(1) else { unreachable!() };
    again.session += 1;
    again.holding = vec![attempt];
    let effects = applied(&mut state, Command::RegisterWorker(again)).effects;
    assert!(effects.contains(&Effect::Stop { worker: WorkerId(1), attempt }), "{effects:?}");
}

#[test]
fn node_with_refused_evidence_gets_no_tasks() {
    let mut state = cluster([Tier::None, Tier::Software]);
    applied(&mut state, Command::Submit(submit(vec![(spec("any"), 20)]))).answer.unwrap();
    let placed = plan(&state, 100).placements;
    assert!(
        !placed.is_empty() && placed.iter().all(|placement| placement.worker == WorkerId(2)),
        "{placed:?}"
    );
    assert_eq!(state.appraisal_of(&Digest::of(&[1; 32])).unwrap().tier, Tier::None);
}

#[test]
fn appraisal_is_bounded_and_only_of_nodes_that_belong_to_the_cluster() {
    let mut state = cluster([Tier::Software; 2]);
    let node = Digest::of(&[1; 32]);
    assert!(matches!(appraise(&mut state, 9, Tier::Software), Err(Rejection::UnknownNode(_))));
    assert!(matches!(appraise(&mut state, 1, Tier::Blocked), Err(Rejection::OutOfBounds { .. })));
    let mut long = appraisal(Tier::Software);
    long.note = "n".repeat(limits::APPRAISAL_BYTES);
    let long = applied(&mut state, Command::AppraiseNode(AppraiseNode { node, appraisal: long }));
    assert!(matches!(long.answer, Err(Rejection::OutOfBounds { .. })));
    let file = vec![0; limits::TRUST_POLICY_BYTES + 1];
    let policy = applied(&mut state, Command::SetTrustPolicy(SetTrustPolicy { file, lab: false }));
    assert!(matches!(policy.answer, Err(Rejection::OutOfBounds { .. })));
    let block = SetNodeStanding { node, standing: NodeStanding::Blocked };
    applied(&mut state, Command::SetNodeStanding(block)).answer.unwrap();
    assert!(matches!(appraise(&mut state, 1, Tier::Hardware), Err(Rejection::NotAdmitted(_))));
}

#[test]
fn evidence_under_laboratory_root_shows_in_certified_tier() {
    let mut of_lab = appraisal(Tier::Hardware);
    assert_eq!(of_lab.certified_tier(), "hardware");
    of_lab.lab = true;
    assert_eq!(of_lab.certified_tier(), "lab-hardware");
    of_lab.tier = Tier::Software;
    assert_eq!(of_lab.certified_tier(), "software", "nobody vouches for software");
}
