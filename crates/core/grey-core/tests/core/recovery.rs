//! The recovery of a cluster that has lost the majority of its servers.

use grey_core::{Answer, Command, NodeRole, Presence, Recover, RecoverySource, TokenRole, limits, plan};
use grey_proof::Digest;

use crate::identity::{NOW, admit, assert_rows_are_all, at_work, join_token, newcomer, token};
use crate::support::{announcement, announcement_in, applied, new_node, spec, submit};

#[test]
fn recovery_with_survivor_reuses_no_epoch_or_number() {
    let mut state = at_work();
    let survivor = Digest::of(&[2; 32]);
    let before = state.live().clone();
    let command = Command::Recover(Recover { keeper: RecoverySource::Survivor(survivor), wall_ms: NOW });
    assert_eq!(applied(&mut state, command).answer, Ok(Answer::Admitted { server: Some(2) }));
    // All other nodes are removed, and the worker's task waits.
    assert_eq!(state.nodes().map(|row| row.name.as_str()).collect::<Vec<_>>(), ["host-2"]);
    assert!(state.workers().values().all(|worker| worker.presence == Presence::Lost));
    assert!(state.live().values().all(|live| live.phase.worker().is_none()));
    assert!(applied(&mut state, announcement_in(3, 2)).answer.is_err(), "what it was told is not known");
    // The next attempt has a later epoch, and new tasks get numbers that the lost part cannot have used.
    let token = join_token(&mut state, 9, NodeRole::Worker);
    applied(&mut state, admit(token, 9, new_node(9, NodeRole::Worker), NOW)).answer.unwrap();
    applied(&mut state, announcement(9)).answer.unwrap();
    let again = plan(&state, 10);
    applied(&mut state, Command::Plan(again)).answer.unwrap();
    let held = state.live().iter().filter(|(_, live)| live.phase.worker().is_some());
    let held: Vec<_> = held.map(|(task, live)| (*task, live.epoch)).collect();
    assert_eq!(held.len(), 2);
    for (task, epoch) in held {
        assert!(before.get(&task).is_none_or(|before| before.epoch < epoch), "{task} is the same attempt");
    }
    let Ok(Answer::Submitted { job, tasks, .. }) =
        applied(&mut state, Command::Submit(submit(vec![(spec("b"), 1)]))).answer
    else {
        panic!("it is not taken")
    };
    assert_eq!((job.0, tasks.first.0), (limits::NUMBERS_SKIPPED + 2, limits::NUMBERS_SKIPPED + 3));
    assert_rows_are_all(&state);
}

#[test]
fn recovery_with_newcomer_removes_all_earlier_nodes() {
    let mut state = at_work();
    let command = Command::Recover(Recover { keeper: newcomer(7), wall_ms: NOW });
    assert_eq!(applied(&mut state, command).answer, Ok(Answer::Admitted { server: Some(3) }));
    assert_eq!(state.nodes().map(|row| row.name.as_str()).collect::<Vec<_>>(), ["host-7"]);
    assert!(state.tokens().any(|row| row.id == Digest::of(&[7, 3])));
    assert_eq!(state.issuers().collect::<Vec<_>>(), [[7]]);
    assert!(
        applied(&mut state, announcement_in(3, 2)).answer.is_err(),
        "the recovered cluster has none of the earlier workers"
    );
    assert!(state.certificate(&Digest::of(&[3, 2])).is_some(), "what it signed can still be proved");
    assert_rows_are_all(&state);
    // Neither a worker nor an unknown node can continue the cluster, and a refusal changes nothing.
    for keeper in [
        RecoverySource::Survivor(Digest::of(b"nobody")),
        RecoverySource::Newcomer {
            node: Box::new(new_node(9, NodeRole::Worker)),
            token: token(9, TokenRole::Operator),
            issuers: Vec::new(),
        },
        newcomer(7),
    ] {
        let whole = state.all_rows();
        let answer =
            applied(&mut state, Command::Recover(Recover { keeper: keeper.clone(), wall_ms: NOW })).answer;
        assert!(answer.is_err(), "{keeper:?}");
        let counted = |rows: Vec<(Vec<u8>, Vec<u8>)>| rows.len();
        assert_eq!(counted(whole), counted(state.all_rows()), "{keeper:?}");
    }
}
