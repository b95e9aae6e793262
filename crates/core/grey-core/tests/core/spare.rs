//! Spare servers: their creation, and their replacement of other servers.

use std::collections::BTreeMap;

use grey_core::{
    AdmitNode, Command, CreateJoinToken, EnrolFounder, Entry, ForgetNode, JoinTokenRow, LoadError, Meta,
    NodeRole, NodeStanding, Recover, RecoverySource, Rejection, SetNodeStanding, SetSpare, State, TokenRole,
    TokenRow,
};
use grey_proof::Digest;

use crate::support::{applied, founded, founded_at_newest, new_node};

const NOW: u64 = 1_000_000;

fn node(seed: u8) -> Digest {
    Digest::of(&[seed; 32])
}

/// Servers 1 to 3 and worker 4.
fn with_servers(mut state: State) -> State {
    let token = TokenRow {
        id: Digest::of(b"operator"),
        name: "operator".to_owned(),
        role: TokenRole::Operator,
        tenant: None,
        expires_wall_ms: NOW + 1_000,
        created_wall_ms: NOW,
        created_by: String::new(),
    };
    let founder = EnrolFounder { node: new_node(1, NodeRole::Server), token, wall_ms: NOW };
    applied(&mut state, Command::EnrolFounder(founder)).answer.unwrap();
    for seed in 2..=4 {
        let role = if seed == 4 { NodeRole::Worker } else { NodeRole::Server };
        let id = Digest::of(&[seed, 4]);
        let token = JoinTokenRow { id, role, expires_wall_ms: NOW + 1_000, created_wall_ms: NOW };
        applied(&mut state, Command::CreateJoinToken(CreateJoinToken { token })).answer.unwrap();
        let admit = AdmitNode { token: id, nonce: [seed; 32], node: new_node(seed, role), wall_ms: NOW };
        applied(&mut state, Command::AdmitNode(admit)).answer.unwrap();
    }
    state
}

fn set(seed: u8, spare: bool, replaces: Option<u8>) -> Command {
    Command::SetSpare(SetSpare { node: node(seed), spare, replaces: replaces.map(node) })
}

fn stands(seed: u8, standing: NodeStanding) -> Command {
    Command::SetNodeStanding(SetNodeStanding { node: node(seed), standing })
}

fn spares(state: &State) -> Vec<u8> {
    (1..=4).filter(|seed| state.is_spare(&node(*seed))).collect()
}

#[test]
fn spare_replaces_server_which_becomes_spare_in_same_entry() {
    let mut state = with_servers(founded_at_newest().0);
    assert_eq!((spares(&state), state.meant_to_vote().count()), (vec![], 3));
    applied(&mut state, set(3, true, None)).answer.unwrap();
    assert_eq!(spares(&state), [3]);
    applied(&mut state, set(3, false, Some(1))).answer.unwrap();
    assert_eq!((spares(&state), state.meant_to_vote().count()), (vec![1], 2));
    applied(&mut state, set(1, false, None)).answer.unwrap();
    assert!(spares(&state).is_empty());
}

#[test]
fn invalid_spare_command_is_refused_and_changes_nothing() {
    let mut state = with_servers(founded_at_newest().0);
    applied(&mut state, set(3, true, None)).answer.unwrap();
    applied(&mut state, stands(2, NodeStanding::Leaving)).answer.unwrap();
    for (what, command) in [
        ("a worker", set(4, true, None)),
        ("nobody", set(9, true, None)),
        ("one that leaves", set(2, true, None)),
        ("the last one that votes", set(1, true, None)),
        ("the last one that votes, by leaving", stands(1, NodeStanding::Leaving)),
        ("in the place of one that leaves", set(3, false, Some(2))),
        ("in its own place", set(3, false, Some(3))),
        ("a spare in the place of another, and yet a spare", set(3, true, Some(1))),
        ("no spare in the place of another", set(1, false, Some(3))),
    ] {
        let refused = applied(&mut state, command).answer;
        assert!(
            matches!(refused, Err(Rejection::NotAdmitted(_) | Rejection::UnknownNode(_))),
            "{what}: {refused:?}"
        );
        assert_eq!(spares(&state), [3], "{what}");
    }
    let mut earlier = with_servers(founded().0);
    let refused = applied(&mut earlier, set(3, true, None)).answer;
    assert!(matches!(refused, Err(Rejection::FeatureLevel { needed: 9, .. })), "{refused:?}");
}

#[test]
fn forgotten_server_and_recovery_survivor_are_no_spares() {
    let mut state = with_servers(founded_at_newest().0);
    for seed in [2, 3] {
        applied(&mut state, set(seed, true, None)).answer.unwrap();
    }
    applied(&mut state, stands(3, NodeStanding::Leaving)).answer.unwrap();
    applied(&mut state, Command::ForgetNode(ForgetNode { node: node(3) })).answer.unwrap();
    assert_eq!(spares(&state), [2]);
    let recover = Recover { keeper: RecoverySource::Survivor(node(2)), wall_ms: NOW };
    applied(&mut state, Command::Recover(recover)).answer.unwrap();
    assert_eq!((spares(&state), state.meant_to_vote().count()), (vec![], 1));
}

#[test]
fn spare_encoding_is_stable_and_needs_its_feature_level() {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let command = SetSpare { node: Digest([1; 32]), spare: false, replaces: Some(Digest([2; 32])) };
    let entry = Entry { time_ms: 0x0102_0304, command: Command::SetSpare(command) };
    let bytes = entry.encode().unwrap();
    assert_eq!(Entry::decode(&bytes).unwrap(), entry);
    let expected = format!("090021000403020100000000{}0001{}", "01".repeat(32), "02".repeat(32));
    assert_eq!(hex(&bytes), expected);

    let mut state = with_servers(founded_at_newest().0);
    applied(&mut state, set(3, true, None)).answer.unwrap();
    let mut rows: BTreeMap<Vec<u8>, Vec<u8>> = state.all_rows().into_iter().collect();
    let key = [&[12, 9][..], &node(3).0].concat();
    assert_eq!(hex(&rows[&key]), "08");

    let load = |rows: &BTreeMap<Vec<u8>, Vec<u8>>| {
        State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())))
    };
    assert!(load(&rows).unwrap() == state);
    let mut meta: Meta = postcard::from_bytes(&rows[&vec![1]]).unwrap();
    meta.feature_level = 8;
    rows.insert(vec![1], postcard::to_vec(&meta).unwrap());
    let refused = load(&rows).err().unwrap();
    assert!(
        matches!(&refused, LoadError::Invariant(_)) && refused.to_string().contains("spare"),
        "{refused}"
    );
}

#[test]
fn only_a_lost_worker_is_surplus_and_only_in_a_crowded_cluster() {
    let mut state = with_servers(founded_at_newest().0);
    applied(&mut state, crate::support::announcement(4)).answer.unwrap();
    assert_eq!(state.surplus_worker(1), None);
    let lose = grey_core::LoseWorker { worker: grey_core::WorkerId(1), incarnation: 1, session: 1 };
    applied(&mut state, Command::LoseWorker(lose)).answer.unwrap();
    assert_eq!([2, 1].map(|crowded| state.surplus_worker(crowded)), [None, Some(node(4))]);
    let leaves = SetNodeStanding { node: node(4), standing: NodeStanding::Leaving };
    applied(&mut state, Command::SetNodeStanding(leaves)).answer.unwrap();
    assert_eq!(state.surplus_worker(1), None);
    applied(&mut state, Command::ForgetNode(ForgetNode { node: node(4) })).answer.unwrap();
    assert!(state.workers().is_empty());
}

#[test]
fn new_worker_replaces_one_that_a_recovery_has_left() {
    let mut state = with_servers(founded_at_newest().0);
    applied(&mut state, crate::support::announcement(4)).answer.unwrap();
    let recover = Recover { keeper: RecoverySource::Survivor(node(1)), wall_ms: NOW };
    applied(&mut state, Command::Recover(recover)).answer.unwrap();
    let token = crate::identity::join_token(&mut state, 9, NodeRole::Worker);
    let admit = crate::identity::admit(token, 9, new_node(9, NodeRole::Worker), crate::identity::NOW);
    applied(&mut state, admit).answer.unwrap();
    applied(&mut state, crate::support::announcement(9)).answer.unwrap();
    assert_eq!(state.workers().values().map(|worker| worker.node).collect::<Vec<_>>(), [node(9)]);
}
