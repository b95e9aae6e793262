//! Nodes, tokens and tenants: rules for the commands that change them.

use std::collections::BTreeMap;

use grey_core::{
    AdmitNode, Answer, AttemptId, Command, CordonNode, CreateJoinToken, CreateTenant, CreateToken,
    EnrolFounder, Entry, Epoch, ForgetNode, JoinTokenRow, LoadError, LoseWorker, NewNode, NodeRole, NodeRow,
    NodeStanding, NodeVersion, Outcome, PLAN_VERSION, Phase, Placement, Plan, RaiseFeatureLevel, Recover,
    RecoverySource, Rejection, RenewNode, RevokeJoinToken, RevokeToken, Revoked, SetNodeAddress,
    SetNodeStanding, SetNodeVersion, SetTenantSuspended, State, TaskId, TaskRange, TenantId, Tier, TokenRole,
    TokenRow, WorkerId, apply, limits, plan, steal,
};
use grey_proof::Digest;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::support::{
    TENANT, announcement, announcement_in, applied, finished, founded, new_node, phase, report, spec, submit,
};

pub(crate) const NOW: u64 = 1_000_000;

pub(crate) fn token(seed: u8, role: TokenRole) -> TokenRow {
    TokenRow {
        id: Digest::of(&[seed, 3]),
        name: "somebody".to_owned(),
        role,
        tenant: role.is_of_tenant().then_some(TENANT),
        expires_wall_ms: NOW + 1_000,
        created_wall_ms: NOW,
        created_by: "the founder".to_owned(),
    }
}

fn enrolled() -> State {
    let (mut state, _) = founded();
    let body = EnrolFounder {
        node: new_node(1, NodeRole::Server),
        token: token(1, TokenRole::Operator),
        wall_ms: NOW,
    };
    let answer = applied(&mut state, Command::EnrolFounder(body.clone())).answer;
    assert_eq!(answer, Ok(Answer::Admitted { server: Some(1) }));
    let again = applied(&mut state, Command::EnrolFounder(body)).answer;
    assert!(matches!(again, Err(Rejection::NotAdmitted(_))), "{again:?}");
    state
}

pub(crate) fn join_token(state: &mut State, seed: u8, role: NodeRole) -> Digest {
    let id = Digest::of(&[seed, 4]);
    let token = JoinTokenRow { id, role, expires_wall_ms: NOW + 1_000, created_wall_ms: NOW };
    applied(state, Command::CreateJoinToken(CreateJoinToken { token })).answer.unwrap();
    id
}

pub(crate) fn admit(token: Digest, nonce: u8, node: NewNode, wall_ms: u64) -> Command {
    Command::AdmitNode(AdmitNode { token, nonce: [nonce; 32], node, wall_ms })
}

/// Checks that the rows alone give the same state.
pub(crate) fn assert_rows_are_all(state: &State) {
    let rows = state.all_rows();
    let loaded = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(loaded == *state);
    assert_eq!(loaded.nodes().count(), state.nodes().count());
    for row in state.nodes() {
        assert_eq!(loaded.node_of_key(&row.tls_key), Some(row));
        assert_eq!(row.server.and_then(|number| loaded.node_of_server(number)), row.server.map(|_| row));
    }
}

#[test]
fn join_token_admits_one_node_and_server_numbers_are_never_reused() {
    let mut state = enrolled();
    let first = join_token(&mut state, 1, NodeRole::Server);
    let second = join_token(&mut state, 2, NodeRole::Worker);
    let answer = applied(&mut state, admit(first, 1, new_node(2, NodeRole::Server), NOW)).answer;
    assert_eq!(answer, Ok(Answer::Admitted { server: Some(2) }));
    let answer = applied(&mut state, admit(second, 2, new_node(3, NodeRole::Worker), NOW)).answer;
    assert_eq!(answer, Ok(Answer::Admitted { server: None }));
    assert_eq!(state.join_tokens().count(), 0);
    assert_eq!(state.node_of_server(2).unwrap().name, "host-2");
    assert!(state.certificate(&Digest::of(&[3, 2])).is_some());
    assert_rows_are_all(&state);
    // A server's number is never reused.
    let node = Digest::of(&[2; 32]);
    applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing: NodeStanding::Leaving }))
        .answer
        .unwrap();
    applied(&mut state, Command::ForgetNode(ForgetNode { node })).answer.unwrap();
    assert_eq!(state.node_of_server(2), None);
    assert!(state.certificate(&Digest::of(&[2, 2])).is_some(), "what it signed can still be proved");
    let third = join_token(&mut state, 3, NodeRole::Server);
    let answer = applied(&mut state, admit(third, 3, new_node(4, NodeRole::Server), NOW)).answer;
    assert_eq!(answer, Ok(Answer::Admitted { server: Some(3) }));
    assert_rows_are_all(&state);
}

#[test]
fn invalid_join_is_refused_and_consumes_no_token() {
    let mut state = enrolled();
    let good = join_token(&mut state, 1, NodeRole::Worker);
    let spent = join_token(&mut state, 2, NodeRole::Worker);
    applied(&mut state, admit(spent, 7, new_node(9, NodeRole::Worker), NOW)).answer.unwrap();
    let worker = || new_node(2, NodeRole::Worker);
    let refused: Vec<(&str, Command)> = vec![
        ("an unknown token", admit(Digest::of(b"no"), 1, worker(), NOW)),
        ("a used token", admit(spent, 1, worker(), NOW)),
        ("another role", admit(good, 1, new_node(2, NodeRole::Server), NOW)),
        ("a used nonce", admit(good, 7, worker(), NOW)),
        ("the key of a node that is in", admit(good, 1, new_node(9, NodeRole::Worker), NOW)),
        ("the TLS key of another", admit(good, 1, NewNode { tls_key: Digest::of(&[9, 1]), ..worker() }, NOW)),
        ("a serial of another", admit(good, 1, NewNode { serial: 9, ..worker() }, NOW)),
        ("a node that is not its key's", admit(good, 1, NewNode { node: Digest::of(b"x"), ..worker() }, NOW)),
        ("nothing known of it", admit(good, 1, NewNode { tier: Tier::None, ..worker() }, NOW)),
        ("a worker with an address", admit(good, 1, NewNode { address: "h:1".to_owned(), ..worker() }, NOW)),
        ("no name", admit(good, 1, NewNode { name: String::new(), ..worker() }, NOW)),
        ("an endless certificate", {
            let certificate = (Digest::of(b"c"), vec![0; limits::CERTIFICATE_BYTES + 1]);
            admit(good, 1, NewNode { certificate, ..worker() }, NOW)
        }),
    ];
    for (what, command) in refused {
        let hash = (state.nodes().count(), state.join_tokens().count());
        assert!(applied(&mut state, command).answer.is_err(), "{what}");
        assert_eq!(hash, (state.nodes().count(), state.join_tokens().count()), "{what}");
    }
    applied(&mut state, admit(good, 1, worker(), NOW)).answer.unwrap();
    let late = join_token(&mut state, 5, NodeRole::Worker);
    let answer = applied(&mut state, admit(late, 3, new_node(5, NodeRole::Worker), NOW + 1_001)).answer;
    assert!(matches!(answer, Err(Rejection::NotAdmitted(_))), "{answer:?}");
}

#[test]
fn local_cluster_admits_no_node() {
    let (mut state, _) = founded();
    let token = join_token(&mut state, 1, NodeRole::Worker);
    let answer = applied(&mut state, admit(token, 1, new_node(2, NodeRole::Worker), NOW)).answer;
    assert!(matches!(answer, Err(Rejection::NotAdmitted(_))), "{answer:?}");
}

#[test]
fn a_server_needs_an_address_that_can_be_dialled() {
    let mut state = enrolled();
    let token = join_token(&mut state, 1, NodeRole::Server);
    let long = format!("{}:1", "h".repeat(limits::ADDRESS_BYTES));
    for address in ["", "host", "host:", ":7654", "host:0", "host:99999", "ho st:1", "h\u{e4}st:1", &long] {
        let node = NewNode { address: address.to_owned(), ..new_node(2, NodeRole::Server) };
        assert!(applied(&mut state, admit(token, 1, node, NOW)).answer.is_err(), "{address}");
    }
    let node = Digest::of(&[1; 32]);
    let moved = SetNodeAddress { node, address: "[::1]:9".to_owned() };
    applied(&mut state, Command::SetNodeAddress(moved)).answer.unwrap();
    assert_eq!(state.node(&node).unwrap().address, "[::1]:9");
}

#[test]
fn renewal_keeps_latest_certificates_and_is_refused_when_blocked() {
    let mut state = enrolled();
    let node = Digest::of(&[1; 32]);
    let renew = |number: u8| RenewNode {
        node,
        nonce: [number; 32],
        tls_key: Digest::of(&[number, 1]),
        tier: Tier::Software,
        evidence: Digest::of(b"evidence"),
        serial: u64::from(number),
        certificate: Some((Digest::of(&[number, 2]), vec![1])),
        wall_ms: NOW,
    };
    for number in 100..110 {
        applied(&mut state, Command::RenewNode(renew(number))).answer.unwrap();
    }
    let row = state.node(&node).unwrap();
    assert_eq!(row.certificates.len(), limits::NODE_CERTIFICATES);
    assert_eq!(row.certificates.last(), Some(&Digest::of(&[109, 2])));
    assert!(state.certificate(&Digest::of(&[1, 2])).is_none());
    assert_eq!(state.node_of_key(&Digest::of(&[109, 1])).map(|row| row.node), Some(node));
    assert_eq!(state.node_of_key(&Digest::of(&[1, 1])), None);
    assert_rows_are_all(&state);
    let token = join_token(&mut state, 1, NodeRole::Server);
    applied(&mut state, admit(token, 1, new_node(2, NodeRole::Server), NOW)).answer.unwrap();
    let standing = NodeStanding::Blocked;
    applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    assert!(applied(&mut state, Command::RenewNode(renew(120))).answer.is_err());
    // A server must remain that can undo the block.
    let node = Digest::of(&[2; 32]);
    assert!(
        applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.is_err()
    );
}

#[test]
fn replaced_certificates_stay_for_proofs_from_level_27_on() {
    let mut state = enrolled();
    raise_to(&mut state, 27);
    for number in 100..110 {
        let certificate = Some((Digest::of(&[number, 2]), vec![1]));
        applied(&mut state, Command::RenewNode(RenewNode { certificate, ..renewal(1, number) }))
            .answer
            .unwrap();
    }
    assert!(state.certificate(&Digest::of(&[1, 2])).is_some());
    assert_rows_are_all(&state);
}

#[test]
fn worker_registers_only_while_its_node_is_admitted() {
    let mut state = enrolled();
    let token = join_token(&mut state, 1, NodeRole::Worker);
    let certificate = new_node(2, NodeRole::Worker).certificate.0;
    let node = Digest::of(&[2; 32]);
    let announced = |session: u64, certificate: Digest| {
        let Command::RegisterWorker(mut body) = crate::support::announce(2, 1, session, 4, Vec::new()) else {
            panic!("an announcement is a registration")
        };
        (body.node, body.certificate) = (node, certificate);
        Command::RegisterWorker(body)
    };
    assert!(applied(&mut state, announced(1, certificate)).answer.is_err());
    applied(&mut state, admit(token, 1, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    assert!(applied(&mut state, announced(1, Digest::of(b"another"))).answer.is_err());
    applied(&mut state, announced(1, certificate)).answer.unwrap();
    let tier = |state: &State| state.workers().values().next().unwrap().tier;
    assert_eq!(tier(&state), Tier::Software);
    let standing = |standing| Command::SetNodeStanding(SetNodeStanding { node, standing });
    applied(&mut state, standing(NodeStanding::Blocked)).answer.unwrap();
    assert_eq!(tier(&state), Tier::Blocked);
    assert!(applied(&mut state, announced(2, certificate)).answer.is_err());
    applied(&mut state, standing(NodeStanding::Admitted)).answer.unwrap();
    applied(&mut state, announced(2, certificate)).answer.unwrap();
    assert_eq!(tier(&state), Tier::Software);
}

#[test]
fn token_tenant_must_match_role_and_expired_tokens_are_removed() {
    let mut state = enrolled();
    // The 2 readers need later feature levels.
    for (number, role) in (10..).zip(
        TokenRole::ALL
            .into_iter()
            .filter(|role| !matches!(role, TokenRole::AuditReader | TokenRole::CacheReader)),
    ) {
        applied(&mut state, Command::CreateToken(CreateToken::new(token(number, role)))).answer.unwrap();
        let tenant = (!role.is_of_tenant()).then_some(TENANT);
        let wrong = TokenRow { tenant, ..token(number + 50, role) };
        assert!(applied(&mut state, Command::CreateToken(CreateToken::new(wrong))).answer.is_err());
    }
    let unknown = TokenRow { tenant: Some(TenantId(99)), ..token(80, TokenRole::Viewer) };
    assert!(applied(&mut state, Command::CreateToken(CreateToken::new(unknown))).answer.is_err());
    let past = TokenRow { expires_wall_ms: NOW, ..token(81, TokenRole::Viewer) };
    assert!(applied(&mut state, Command::CreateToken(CreateToken::new(past))).answer.is_err());
    let again = applied(&mut state, Command::CreateToken(CreateToken::new(token(10, TokenRole::Viewer))));
    assert!(again.answer.is_err());
    assert_eq!(state.tokens().count(), 6);
    let id = Digest::of(&[10, 3]);
    applied(&mut state, Command::RevokeToken(RevokeToken { id })).answer.unwrap();
    assert_eq!(
        applied(&mut state, Command::RevokeToken(RevokeToken { id })).answer,
        Err(Rejection::UnknownToken(id))
    );
    let left = join_token(&mut state, 1, NodeRole::Worker);
    applied(&mut state, Command::RevokeJoinToken(RevokeJoinToken { id: left })).answer.unwrap();
    let later = TokenRow {
        created_wall_ms: NOW + 5_000,
        expires_wall_ms: NOW + 6_000,
        ..token(90, TokenRole::Operator)
    };
    applied(&mut state, Command::CreateToken(CreateToken::new(later))).answer.unwrap();
    assert_eq!(state.tokens().count(), 1, "the others have expired by then");
    assert_rows_are_all(&state);
}

#[test]
fn suspended_tenant_cannot_submit_and_tenant_names_are_unique() {
    let mut state = enrolled();
    let defaults = state.tenants().values().next().unwrap().defaults;
    let create = |name: &str, weight_milli: u32| {
        Command::CreateTenant(CreateTenant { name: name.to_owned(), defaults, weight_milli })
    };
    let answer = applied(&mut state, create("ada", 2_000)).answer;
    assert_eq!(answer, Ok(Answer::TenantCreated { tenant: TenantId(3) }));
    for (name, weight) in
        [("ada", 1_000), ("", 1_000), ("a\nb", 1_000), ("bob", 0), ("bob", limits::WEIGHT_MILLI + 1)]
    {
        assert!(applied(&mut state, create(name, weight)).answer.is_err(), "{name:?} {weight}");
    }
    let tenant = TenantId(3);
    let suspend = |suspended| Command::SetTenantSuspended(SetTenantSuspended { tenant, suspended });
    let submit = || {
        let mut body = crate::support::submit(vec![(crate::support::spec("t"), 1)]);
        body.tenant = tenant;
        Command::Submit(body)
    };
    applied(&mut state, suspend(true)).answer.unwrap();
    assert_eq!(applied(&mut state, submit()).answer, Err(Rejection::TenantSuspended(tenant)));
    applied(&mut state, suspend(false)).answer.unwrap();
    assert!(applied(&mut state, submit()).answer.is_ok());
    assert_rows_are_all(&state);
}

/// Creates tenants until one is refused. Returns their number, and the refusal.
fn fill_with_tenants(state: &mut State) -> (usize, Rejection) {
    let defaults = state.tenants().values().next().unwrap().defaults;
    loop {
        let name = format!("t{}", state.tenants().len());
        let command = Command::CreateTenant(CreateTenant { name, defaults, weight_milli: 1_000 });
        let entry = Entry { time_ms: 0, command }.encode().unwrap();
        let index = state.applied_index() + 1;
        if let Err(refused) = apply(state, 1, index, &entry).unwrap().answer {
            return (state.tenants().len(), refused);
        }
    }
}

#[test]
fn cluster_has_room_for_more_tenants_from_level_20_on() {
    let (mut state, _) = founded();
    let (count, refused) = fill_with_tenants(&mut state);
    assert_eq!(
        (count, refused.to_string().as_str()),
        (1_024, "the cluster's tenants are at their limit of 1024")
    );
    for level in state.feature_level() + 1..=20 {
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    assert_eq!(fill_with_tenants(&mut state).0, 10_000);
    state.check().unwrap();
}

#[test]
fn blocked_worker_gets_no_task_even_if_its_tier_is_accepted() {
    let mut state = enrolled();
    let token = join_token(&mut state, 1, NodeRole::Worker);
    applied(&mut state, admit(token, 1, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    applied(&mut state, announcement(2)).answer.unwrap();
    let node = Digest::of(&[2; 32]);
    let stands = |standing| Command::SetNodeStanding(SetNodeStanding { node, standing });
    applied(&mut state, stands(NodeStanding::Blocked)).answer.unwrap();
    let mut spec = crate::support::spec("t");
    spec.constraints.tier = Tier::Blocked;
    applied(&mut state, Command::Submit(crate::support::submit(vec![(spec, 1)]))).answer.unwrap();
    assert!(plan(&state, 10).placements.is_empty());
    applied(&mut state, stands(NodeStanding::Admitted)).answer.unwrap();
    assert_eq!(plan(&state, 10).placements.len(), 1);
}

/// A cluster with 2 workers. The first is node 2.
fn with_two_workers() -> State {
    let mut state = enrolled();
    for node in 2..=3 {
        let token = join_token(&mut state, node, NodeRole::Worker);
        applied(&mut state, admit(token, node, new_node(node, NodeRole::Worker), NOW)).answer.unwrap();
        applied(&mut state, announcement(node)).answer.unwrap();
    }
    state
}

fn cordon(node: u8, cordoned: bool) -> Command {
    Command::CordonNode(CordonNode { node: Digest::of(&[node; 32]), cordoned })
}

#[test]
fn cordoned_worker_gets_no_new_task_even_after_registering_again() {
    let mut state = with_two_workers();
    applied(&mut state, cordon(2, true)).answer.unwrap();
    assert_rows_are_all(&state);
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 20)]))).answer.unwrap();
    let placed_on = |state: &State| {
        let mut workers: Vec<u32> =
            plan(state, 100).placements.iter().map(|placement| placement.worker.0).collect();
        workers.dedup();
        workers
    };
    assert_eq!(placed_on(&state), [2]);
    // A placement that was planned before the cordon is stale.
    let placements = vec![Placement {
        worker: WorkerId(1),
        tasks: TaskRange { first: TaskId(1), count: 1 },
        epoch: Epoch(1),
    }];
    let answer = applied(&mut state, Command::Plan(Plan { version: PLAN_VERSION, placements })).answer;
    assert_eq!(answer, Ok(Answer::Planned { placed: 0, stale: 1 }));
    applied(&mut state, announcement_in(2, 2)).answer.unwrap();
    assert_eq!(placed_on(&state), [2]);
    // Blocking and admitting the node again does not end its cordon.
    for standing in [NodeStanding::Blocked, NodeStanding::Admitted] {
        let node = Digest::of(&[2; 32]);
        applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    }
    assert_eq!(placed_on(&state), [2]);
    applied(&mut state, cordon(2, false)).answer.unwrap();
    assert_eq!(placed_on(&state), [1, 2]);
    assert_rows_are_all(&state);
}

#[test]
fn cordoned_worker_returns_unstarted_attempts_and_keeps_running_ones() {
    let mut state = with_two_workers();
    applied(&mut state, cordon(3, true)).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 3)]))).answer.unwrap();
    let planned = plan(&state, 100);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let attempt = |task: u64| AttemptId { task: TaskId(task), epoch: Epoch(1) };
    let started = crate::support::report(&state, WorkerId(1), vec![attempt(1)], Vec::new());
    applied(&mut state, Command::Report(started)).answer.unwrap();
    assert!(steal(&state, 10).is_empty(), "nobody else may have it");
    applied(&mut state, cordon(2, true)).answer.unwrap();
    // No other worker has room, so the tasks wait for one.
    let asked = steal(&state, 10);
    assert_eq!(asked, BTreeMap::from([(WorkerId(1), vec![attempt(3), attempt(2)])]));
    assert_eq!(steal(&state, 1)[&WorkerId(1)].len(), 1);
    let attempts = asked[&WorkerId(1)].clone();
    let given = Revoked { worker: WorkerId(1), incarnation: 1, attempts };
    assert_eq!(applied(&mut state, Command::Revoked(given)).answer, Ok(Answer::Revoked { revoked: 2 }));
    assert_eq!(state.workers()[&WorkerId(1)].held, 1);
    assert!(plan(&state, 10).placements.is_empty() && steal(&state, 10).is_empty());
    applied(&mut state, cordon(3, false)).answer.unwrap();
    assert_eq!(plan(&state, 10).placements[0].worker, WorkerId(2));
    assert_rows_are_all(&state);
}

#[test]
fn cordon_applies_only_to_workers_and_ends_when_node_is_forgotten() {
    let mut state = with_two_workers();
    for (node, refused) in [(1, "the node is a server"), (9, "")] {
        let answer = applied(&mut state, cordon(node, true)).answer.unwrap_err();
        assert!(answer.to_string().contains(refused), "{answer}");
    }
    applied(&mut state, cordon(2, true)).answer.unwrap();
    let (node, standing) = (Digest::of(&[2; 32]), NodeStanding::Leaving);
    applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    applied(&mut state, Command::ForgetNode(ForgetNode { node })).answer.unwrap();
    assert_rows_are_all(&state);
    let token = join_token(&mut state, 4, NodeRole::Worker);
    applied(&mut state, admit(token, 4, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    applied(&mut state, announcement_in(2, 2)).answer.unwrap();
    assert!(state.workers().values().all(|worker| !worker.cordoned));
    assert_rows_are_all(&state);
}

#[test]
fn forget_node_removes_its_worker_once_all_attempts_have_ended() {
    // Given: a cordoned worker with a running attempt, at an earlier feature level.
    let mut state = with_two_workers();
    applied(&mut state, cordon(3, true)).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let (node, standing) = (Digest::of(&[2; 32]), NodeStanding::Leaving);
    applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    let mut earlier = state.clone();
    applied(&mut earlier, Command::ForgetNode(ForgetNode { node })).answer.unwrap();
    assert_eq!(earlier.workers().len(), 2, "its row stays, as it always did");
    // When the level is in force, then the attempt must end first, here because its worker is lost.
    for level in state.feature_level() + 1..=7 {
        let newest = runs_newest(&state);
        applied(&mut state, newest).answer.unwrap();
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    let refused = applied(&mut state, Command::ForgetNode(ForgetNode { node })).answer.unwrap_err();
    assert!(refused.to_string().contains("attempts have not finished yet"), "{refused}");
    let (worker, row) = state.workers().iter().find(|(_, row)| row.node == node).unwrap();
    let lose = LoseWorker { worker: *worker, incarnation: row.incarnation, session: row.session };
    applied(&mut state, Command::LoseWorker(lose)).answer.unwrap();
    applied(&mut state, Command::ForgetNode(ForgetNode { node })).answer.unwrap();
    assert_eq!(state.workers().keys().copied().collect::<Vec<_>>(), [WorkerId(2)]);
    assert!(state.node(&node).is_none());
    assert!(state.certificate(&new_node(2, NodeRole::Worker).certificate.0).is_some(), "for its proofs");
    assert_rows_are_all(&state);
    // The node joins again as a new worker.
    let token = join_token(&mut state, 4, NodeRole::Worker);
    applied(&mut state, admit(token, 4, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    applied(&mut state, announcement_in(2, 1)).answer.unwrap();
    assert_eq!(state.workers().keys().copied().collect::<Vec<_>>(), [WorkerId(2), WorkerId(3)]);
    assert_rows_are_all(&state);
}

#[test]
fn reports_of_blocked_worker_are_refused_until_it_is_unblocked() {
    // Given: a worker that is blocked after it has sent the result of an attempt, and before that is applied.
    let mut state = with_two_workers();
    applied(&mut state, cordon(3, true)).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let node = Digest::of(&[2; 32]);
    let worker = state.workers().iter().find(|(_, row)| row.node == node).map(|(id, _)| *id).unwrap();
    let attempt = AttemptId { task: TaskId(1), epoch: Epoch(1) };
    let tasks = TaskRange { first: TaskId(1), count: 1 };
    let ended = finished(tasks, Epoch(1), Outcome::Exited(0));
    let report = Command::Report(report(&state, worker, vec![attempt], vec![ended]));
    let stand = |standing| Command::SetNodeStanding(SetNodeStanding { node, standing });
    applied(&mut state, stand(NodeStanding::Blocked)).answer.unwrap();
    // Below the level the result counts, as in every earlier version.
    let mut earlier = state.clone();
    applied(&mut earlier, report.clone()).answer.unwrap();
    assert!(earlier.jobs().is_empty(), "the job has ended");
    // From this level on it does not count, and nothing else changes.
    for level in state.feature_level() + 1..=8 {
        let newest = runs_newest(&state);
        applied(&mut state, newest).answer.unwrap();
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    let refused = applied(&mut state, report.clone());
    assert!(refused.answer.unwrap_err().to_string().contains("the node is blocked"));
    assert_eq!(refused.effects, []);
    assert_eq!(phase(&state, 1), Some(Phase::Assigned { worker }));
    assert_rows_are_all(&state);
    // The result counts if the node leaves, or is admitted again.
    for standing in [NodeStanding::Leaving, NodeStanding::Admitted] {
        let mut state = state.clone();
        applied(&mut state, stand(standing)).answer.unwrap();
        applied(&mut state, report.clone()).answer.unwrap();
        assert!(state.jobs().is_empty(), "{standing:?}");
    }
}

/// The version of the first server, which understands every level.
fn runs_newest(state: &State) -> Command {
    let server = state.nodes().find(|row| row.role == NodeRole::Server).unwrap();
    Command::SetNodeVersion(SetNodeVersion { node: server.node, version: NodeVersion::newest("1") })
}

#[test]
fn certificate_belongs_to_one_node_only() {
    let mut state = enrolled();
    let token = join_token(&mut state, 1, NodeRole::Worker);
    let taken = new_node(1, NodeRole::Server).certificate;
    let thief = NewNode { certificate: taken.clone(), ..new_node(2, NodeRole::Worker) };
    assert!(applied(&mut state, admit(token, 1, thief, NOW)).answer.is_err());
    applied(&mut state, admit(token, 1, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    let renewal = RenewNode { certificate: Some(taken.clone()), ..renewal(2, 50) };
    assert!(applied(&mut state, Command::RenewNode(renewal)).answer.is_err());
    assert_eq!(state.certificate(&taken.0).map(|(node, _)| *node), Some(Digest::of(&[1; 32])));
    // A removed node joins again with its earlier certificate.
    let node = Digest::of(&[2; 32]);
    let standing = NodeStanding::Leaving;
    applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    applied(&mut state, Command::ForgetNode(ForgetNode { node })).answer.unwrap();
    let token = join_token(&mut state, 2, NodeRole::Worker);
    applied(&mut state, admit(token, 2, new_node(2, NodeRole::Worker), NOW)).answer.unwrap();
    assert_rows_are_all(&state);
}

#[test]
fn worker_tier_follows_latest_evidence_and_is_blocked_when_leaving() {
    let mut state = enrolled();
    let token = join_token(&mut state, 1, NodeRole::Worker);
    let trusted = NewNode { tier: Tier::Hardware, ..new_node(2, NodeRole::Worker) };
    applied(&mut state, admit(token, 1, trusted, NOW)).answer.unwrap();
    applied(&mut state, announcement(2)).answer.unwrap();
    let tier = |state: &State| state.workers().values().next().unwrap().tier;
    assert_eq!(tier(&state), Tier::Hardware);
    let node = Digest::of(&[2; 32]);
    let stands = |standing| Command::SetNodeStanding(SetNodeStanding { node, standing });
    applied(&mut state, Command::RenewNode(renewal(2, 50))).answer.unwrap();
    assert_eq!(tier(&state), Tier::Software);
    applied(&mut state, stands(NodeStanding::Leaving)).answer.unwrap();
    applied(&mut state, Command::RenewNode(renewal(2, 51))).answer.unwrap();
    assert_eq!(tier(&state), Tier::Blocked);
}

fn renewal(node: u8, number: u8) -> RenewNode {
    RenewNode {
        node: Digest::of(&[node; 32]),
        nonce: [number; 32],
        tls_key: Digest::of(&[number, 1]),
        tier: Tier::Software,
        evidence: Digest::of(b"evidence"),
        serial: u64::from(number),
        certificate: None,
        wall_ms: NOW,
    }
}

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Changes the first row of a kind. The kind's number precedes the row.
fn changed<T: Serialize + DeserializeOwned>(rows: &mut Rows, kind: u8, change: impl FnOnce(&mut T)) {
    let value = rows.iter_mut().find(|(key, _)| key.starts_with(&[12, kind])).unwrap().1;
    let mut row: T = postcard::from_bytes(&value[1..]).unwrap();
    change(&mut row);
    value.truncate(1);
    value.extend(postcard::to_vec(&row).unwrap());
}

/// Moves the first row of a kind to another digest.
fn moved(rows: &mut Rows, kind: u8) {
    let key = rows.keys().find(|key| key.starts_with(&[12, kind])).unwrap().clone();
    let value = rows.remove(&key).unwrap();
    rows.insert([&[12, kind], &[7; 32][..]].concat(), value);
}

#[test]
fn load_rejects_inconsistent_identity_rows_with_reason() {
    type Change = fn(&mut Rows);
    let cases: [(&str, Change); 12] = [
        ("under another key", |rows| moved(rows, 1)),
        ("under another key", |rows| moved(rows, 3)),
        ("under another key", |rows| moved(rows, 4)),
        ("under another key", |rows| {
            let nonce = rows.iter().find(|(key, _)| key.starts_with(&[12, 5])).unwrap().1.clone();
            *rows.iter_mut().find(|(key, _)| key.starts_with(&[12, 4])).unwrap().1 = nonce;
        }),
        ("not its key's", |rows| changed::<NodeRow>(rows, 1, |row| row.public_key = [9; 32])),
        ("never given", |rows| {
            changed::<NodeRow>(rows, 1, |row| row.server = row.server.map(|number| number + 90));
        }),
        ("never given", |rows| changed::<NodeRow>(rows, 1, |row| row.server = row.server.map(|_| 0))),
        ("a number that its role has not", |rows| {
            changed::<NodeRow>(rows, 1, |row| row.role = NodeRole::Worker)
        }),
        ("share a key or a number", |rows| {
            let mut keys = Vec::new();
            for (_, value) in rows.iter().filter(|(key, _)| key.starts_with(&[12, 1])) {
                keys.push(postcard::from_bytes::<NodeRow>(&value[1..]).unwrap().tls_key);
            }
            changed::<NodeRow>(rows, 1, |row| row.tls_key = keys[1]);
        }),
        ("is cordoned", |rows| changed::<NodeRow>(rows, 1, |row| row.cordoned = true)),
        ("certificate", |rows| moved(rows, 2)),
        ("of no tenant", |rows| {
            changed::<TokenRow>(rows, 4, |row| {
                (row.role, row.tenant) = (TokenRole::Viewer, Some(TenantId(77)))
            });
        }),
    ];
    let mut state = enrolled();
    let used = join_token(&mut state, 1, NodeRole::Server);
    applied(&mut state, admit(used, 1, new_node(2, NodeRole::Server), NOW)).answer.unwrap();
    join_token(&mut state, 2, NodeRole::Worker);
    let whole: Rows = state.all_rows().into_iter().collect();
    for (number, (wrong, change)) in cases.into_iter().enumerate() {
        let mut rows = whole.clone();
        change(&mut rows);
        match State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))) {
            Err(LoadError::Invariant(said)) if said.contains(wrong) => {}
            other => panic!("case {number}, {wrong}: {:?}", other.map(|state| state.hash())),
        }
    }
}

pub(crate) fn newcomer(seed: u8) -> RecoverySource {
    RecoverySource::Newcomer {
        node: Box::new(new_node(seed, NodeRole::Server)),
        token: token(seed, TokenRole::Operator),
        issuers: vec![(Digest::of(&[seed, 8]), vec![seed])],
    }
}

/// Servers 1 and 2, and a worker that runs 1 of 2 tasks.
pub(crate) fn at_work() -> State {
    let mut state = enrolled();
    for (seed, role) in [(2, NodeRole::Server), (3, NodeRole::Worker)] {
        let token = join_token(&mut state, seed, role);
        applied(&mut state, admit(token, seed, new_node(seed, role), NOW)).answer.unwrap();
    }
    applied(&mut state, announcement(3)).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 2)]))).answer.unwrap();
    let first = plan(&state, 10);
    applied(&mut state, Command::Plan(first)).answer.unwrap();
    assert!(state.live().values().any(|live| live.phase.worker().is_some()), "a task is held");
    state
}

fn raise_to(state: &mut State, newest: u16) {
    for level in state.feature_level() + 1..=newest {
        let servers: Vec<Digest> =
            state.nodes().filter(|row| row.server.is_some()).map(|row| row.node).collect();
        for node in servers {
            let version = SetNodeVersion { node, version: NodeVersion::newest("1") };
            applied(state, Command::SetNodeVersion(version)).answer.unwrap();
        }
        applied(state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
}

#[test]
fn leaving_worker_registers_again_only_to_finish_its_attempts() {
    let mut state = with_two_workers();
    applied(&mut state, cordon(3, true)).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    for number in [2, 3] {
        let (node, standing) = (Digest::of(&[number; 32]), NodeStanding::Leaving);
        applied(&mut state, Command::SetNodeStanding(SetNodeStanding { node, standing })).answer.unwrap();
    }
    raise_to(&mut state, 25);
    assert!(applied(&mut state, announcement_in(2, 2)).answer.is_err());
    raise_to(&mut state, 26);
    applied(&mut state, announcement_in(2, 2)).answer.unwrap();
    assert!(applied(&mut state, announcement_in(3, 2)).answer.is_err(), "it holds no attempt");
    applied(&mut state, Command::Submit(submit(vec![(spec("t"), 1)]))).answer.unwrap();
    assert!(plan(&state, 10).placements.is_empty());
    assert_rows_are_all(&state);
}

#[test]
fn tasks_of_a_former_incarnation_wait_for_the_end_of_its_lease() {
    let mut state = at_work();
    raise_to(&mut state, grey_core::NEWEST_FEATURE_LEVEL);
    let Command::RegisterWorker(mut copy) = announcement(3) else { panic!("it is no registration") };
    copy.incarnation += 1;
    applied(&mut state, Command::RegisterWorker(copy)).answer.unwrap();
    crate::support::pass(&mut state, limits::FORMER_LEASE_MS - 100);
    assert!(plan(&state, 10).placements.is_empty());
    crate::support::pass(&mut state, 200);
    assert!(!plan(&state, 10).placements.is_empty());
}

#[test]
fn identity_command_encodings_are_stable() {
    let node = Digest::of(&[2; 32]);
    let defaults = founded().0.tenants().values().next().unwrap().defaults;
    let id = Digest::of(b"id");
    let token = JoinTokenRow { id, role: NodeRole::Worker, expires_wall_ms: 300, created_wall_ms: 2 };
    let certificate = Some((id, vec![1, 2]));
    let commands = [
        Command::EnrolFounder(EnrolFounder {
            node: new_node(1, NodeRole::Server),
            token: self::token(1, TokenRole::Operator),
            wall_ms: NOW,
        }),
        admit(id, 5, new_node(2, NodeRole::Worker), NOW),
        Command::RenewNode(RenewNode { certificate, ..renewal(2, 9) }),
        Command::SetNodeStanding(SetNodeStanding { node, standing: NodeStanding::Blocked }),
        Command::SetNodeAddress(SetNodeAddress { node, address: "host:7654".to_owned() }),
        Command::ForgetNode(ForgetNode { node }),
        Command::CreateJoinToken(CreateJoinToken { token }),
        Command::RevokeJoinToken(RevokeJoinToken { id }),
        Command::CreateToken(CreateToken::new(self::token(2, TokenRole::Viewer))),
        Command::RevokeToken(RevokeToken { id }),
        Command::CreateTenant(CreateTenant { name: "ada".to_owned(), defaults, weight_milli: 300 }),
        Command::SetTenantSuspended(SetTenantSuspended { tenant: TENANT, suspended: true }),
        Command::Recover(Recover { keeper: RecoverySource::Survivor(node), wall_ms: NOW }),
        Command::Recover(Recover { keeper: newcomer(3), wall_ms: NOW }),
        Command::CordonNode(CordonNode { node, cordoned: true }),
    ];
    let mut found = Vec::new();
    for command in commands {
        let entry = Entry { time_ms: 0x0102_0304, command };
        let bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        found.push(Digest::of(&bytes).to_string().chars().take(16).collect::<String>());
    }
    let published = [
        "aacbe7cb13e3f665",
        "4dd9474ce6962f60",
        "4a96c848c06af101",
        "d30a0b63082fd794",
        "15f37f0d788b500b",
        "87840a5be80fc1b4",
        "4bc28c2ccefbaead",
        "d6019a93d47759c5",
        "ef2becf14b8b07eb",
        "a1d23e88b5ece8c3",
        "5813ff30ca38ce47",
        "e3017314fea5db16",
        "44b178203687602e",
        "788ec7a170304736",
        "36f41e4c9f34976f",
    ];
    assert_eq!(found, published);
}
