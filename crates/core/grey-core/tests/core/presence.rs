//! Workers without heartbeats: their attempts, their new tasks, and their late messages.

use grey_core::{
    Answer, Applied, AttemptId, Command, Effect, EnrolFounder, Entry, Epoch, HistoryRecord, LoseWorker,
    NodeRole, Outcome, Phase, Presence, QuarantineOptions, QuarantineWorker, Rejection, Requester,
    SetQuarantine, State, SuspectWorker, TaskId, TaskRange, TokenRole, TokenRow, WorkerHealth, WorkerId,
    apply, limits, plan,
};
use grey_proof::Digest;

use crate::support::{
    announce, applied, finished, founded, founded_at_newest, new_node, pass, phase, register, report, spec,
    submit,
};

const WORKER: WorkerId = WorkerId(1);

/// A worker with 1 slot more than the job has tasks. It holds all of them and has started the first one.
fn busy() -> State {
    busy_in(founded().0)
}

fn busy_in(mut state: State) -> State {
    applied(&mut state, register(1, 1, 4, vec![])).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 3)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let started = report(&state, WORKER, vec![attempt(1, 1)], vec![]);
    applied(&mut state, Command::Report(started)).answer.unwrap();
    state
}

fn attempt(task: u64, epoch: u32) -> AttemptId {
    AttemptId { task: TaskId(task), epoch: Epoch(epoch) }
}

fn lose(session: u64) -> Command {
    Command::LoseWorker(LoseWorker { worker: WORKER, incarnation: 1, session })
}

fn suspect(suspected: bool) -> Command {
    Command::SuspectWorker(SuspectWorker { worker: WORKER, incarnation: 1, session: 1, suspected })
}

#[test]
fn tasks_of_lost_worker_move_to_another_with_new_epoch() {
    let mut state = busy();
    applied(&mut state, lose(1)).answer.unwrap();
    assert_eq!(state.workers()[&WORKER].presence, Presence::Lost);
    assert_eq!((1..=3).map(|task| phase(&state, task)).collect::<Vec<_>>(), [Some(Phase::Ready); 3]);
    assert!(plan(&state, 10).placements.is_empty(), "a lost worker gets nothing");

    applied(&mut state, register(2, 1, 4, vec![])).answer.unwrap();
    let planned = plan(&state, 10);
    assert!(planned.placements.iter().all(|one| one.worker == WorkerId(2) && one.epoch == Epoch(2)));
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    assert_eq!(phase(&state, 3), Some(Phase::Assigned { worker: WorkerId(2) }));
}

#[test]
fn lost_worker_has_to_register_again_and_then_holds_nothing() {
    let mut state = busy();
    let run = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(0));
    let late = report(&state, WORKER, vec![], vec![run]);
    applied(&mut state, lose(1)).answer.unwrap();
    let refused = applied(&mut state, Command::Report(late.clone())).answer;
    assert_eq!(refused, Err(Rejection::WorkerLost(WORKER)));
    assert_eq!(state.meta().log.size(), 0, "a result that cannot be proved is in no log");

    let holding = vec![attempt(1, 1), attempt(2, 1)];
    let answer = applied(&mut state, announce(1, 1, 2, 4, holding.clone())).answer;
    assert_eq!(answer, Ok(Answer::Registered { worker: WORKER, unknown: holding }));
    let refused = applied(&mut state, Command::Report(late)).answer;
    assert_eq!(refused, Err(Rejection::StaleSession { worker: WORKER, given: 1, present: 2 }));
    assert_eq!(state.workers()[&WORKER].presence, Presence::Present);
}

#[test]
fn worker_registered_in_newer_session_is_not_marked_lost() {
    let mut state = busy();
    let holding = vec![attempt(1, 1), attempt(2, 1), attempt(3, 1)];
    applied(&mut state, announce(1, 1, 2, 4, holding)).answer.unwrap();
    let refused = applied(&mut state, lose(1)).answer;
    assert_eq!(refused, Err(Rejection::StaleSession { worker: WORKER, given: 1, present: 2 }));
    assert_eq!(phase(&state, 1), Some(Phase::Running { worker: WORKER }));
}

#[test]
fn late_or_repeated_registration_changes_nothing() {
    let mut state = busy();
    let holding = vec![attempt(1, 1), attempt(2, 1), attempt(3, 1)];
    applied(&mut state, announce(1, 1, 3, 4, holding)).answer.unwrap();
    for session in [1, 2, 3] {
        let refused = applied(&mut state, announce(1, 1, session, 4, vec![])).answer;
        assert_eq!(refused, Err(Rejection::StaleSession { worker: WORKER, given: session, present: 3 }));
    }
    assert_eq!(phase(&state, 1), Some(Phase::Running { worker: WORKER }), "it still holds all of it");
}

#[test]
fn suspected_worker_keeps_attempts_and_gets_no_new_ones_until_heard() {
    let mut state = busy();
    applied(&mut state, Command::Submit(submit(vec![(spec("b"), 1)]))).answer.unwrap();
    applied(&mut state, suspect(true)).answer.unwrap();
    assert!(state.workers()[&WORKER].is_suspect());
    assert!(plan(&state, 10).placements.is_empty());
    assert_eq!(phase(&state, 1), Some(Phase::Running { worker: WORKER }));
    let run = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(0));
    let body = report(&state, WORKER, vec![], vec![run]);
    assert!(applied(&mut state, Command::Report(body)).answer.is_ok(), "its results count");

    applied(&mut state, suspect(false)).answer.unwrap();
    assert_eq!(plan(&state, 10).placements.len(), 1);
}

fn standing(state: &State) -> WorkerHealth {
    state.workers()[&WORKER].quarantine.standing
}

#[test]
fn lost_worker_returns_through_quarantine_and_probation() {
    let mut state = busy();
    applied(&mut state, lose(1)).answer.unwrap();
    applied(&mut state, announce(1, 1, 2, 4, vec![])).answer.unwrap();
    assert!(matches!(standing(&state), WorkerHealth::Quarantined { silent: false, .. }));
    assert!(plan(&state, 10).placements.is_empty(), "in quarantine it gets nothing");
    assert!(
        state.next_deadline_ms().is_some(),
        "its end is a deadline, so that an idle cluster wakes up for it"
    );

    pass(&mut state, 30_000);
    assert_eq!(standing(&state), WorkerHealth::Probation { successes: 0 });
    applied(&mut state, Command::Submit(submit(vec![(spec("b"), 20)]))).answer.unwrap();
    let mut done = 0;
    while standing(&state) != WorkerHealth::Active {
        let planned = plan(&state, 10);
        applied(&mut state, Command::Plan(planned)).answer.unwrap();
        assert_eq!(state.workers()[&WORKER].held, 2, "on probation it gets a little");
        let live = state.live().iter().find(|(_, live)| live.phase.worker() == Some(WORKER));
        let (task, epoch) = live.map(|(task, live)| (*task, live.epoch)).unwrap();
        let run = finished(TaskRange::single(task), epoch, Outcome::Exited(0));
        let body = report(&state, WORKER, vec![], vec![run]);
        applied(&mut state, Command::Report(body)).answer.unwrap();
        done += 1;
    }
    assert_eq!(done, QuarantineOptions::default().probation_successes);
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    assert_eq!(state.workers()[&WORKER].held, 4);
}

#[test]
fn quarantined_worker_keeps_attempts_and_gets_no_new_ones() {
    let mut state = busy();
    let quarantine = |session: u64| {
        Command::QuarantineWorker(QuarantineWorker { worker: WORKER, incarnation: 1, session })
    };
    let stale = applied(&mut state, quarantine(7)).answer;
    assert_eq!(stale, Err(Rejection::StaleSession { worker: WORKER, given: 7, present: 1 }));
    applied(&mut state, quarantine(1)).answer.unwrap();
    assert!(matches!(standing(&state), WorkerHealth::Quarantined { silent: false, .. }));
    assert_eq!(state.workers()[&WORKER].presence, Presence::Present);
    assert_eq!(state.workers()[&WORKER].held, 3, "what it has it keeps");
    applied(&mut state, Command::Submit(submit(vec![(spec("b"), 3)]))).answer.unwrap();
    assert!(plan(&state, 10).placements.is_empty());
    pass(&mut state, 30_000);
    assert_eq!(standing(&state), WorkerHealth::Probation { successes: 0 });
}

#[test]
fn quarantine_is_capped_at_tenth_of_workers_and_then_counts_alerts() {
    let (mut state, _) = founded();
    for node in 1..=20 {
        applied(&mut state, register(node, 1, 4, vec![])).answer.unwrap();
    }
    for worker in (1..=20).map(WorkerId) {
        applied(&mut state, Command::LoseWorker(LoseWorker { worker, incarnation: 1, session: 1 }))
            .answer
            .unwrap();
    }
    let quarantined = state
        .workers()
        .values()
        .filter(|row| matches!(row.quarantine.standing, WorkerHealth::Quarantined { .. }))
        .count();
    assert_eq!((quarantined, state.meta().quarantine_alerts), (2, 18));
    for node in 1..=20 {
        applied(&mut state, announce(node, 1, 2, 4, vec![])).answer.unwrap();
    }
    let working = state.workers().values().filter(|row| row.usable_slots() > 0).count();
    assert_eq!(working, 18, "what the whole cluster suffers shuts out a tenth of it");
}

/// A cluster at the newest feature level with this many workers, each registered once.
fn with_workers(count: u8) -> State {
    let (mut state, _) = founded_at_newest();
    for node in 1..=count {
        applied(&mut state, register(node, 1, 4, vec![])).answer.unwrap();
    }
    state
}

fn of(worker: WorkerId, suspected: bool) -> Command {
    Command::SuspectWorker(SuspectWorker { worker, incarnation: 1, session: 1, suspected })
}

fn loss_of(worker: WorkerId) -> Command {
    Command::LoseWorker(LoseWorker { worker, incarnation: 1, session: 1 })
}

fn is_quarantined(state: &State, worker: WorkerId) -> bool {
    matches!(state.workers()[&worker].quarantine.standing, WorkerHealth::Quarantined { .. })
}

#[test]
fn workers_lost_all_together_are_not_quarantined() {
    // Given: all workers lose contact, as after a power failure. Some are lost before others.
    let mut state = with_workers(3);
    let workers = [WorkerId(1), WorkerId(2), WorkerId(3)];
    for worker in workers {
        applied(&mut state, of(worker, true)).answer.unwrap();
    }
    for worker in workers {
        applied(&mut state, loss_of(worker)).answer.unwrap();
    }
    assert_eq!(state.meta().quarantine_alerts, 0, "nobody belongs in quarantine");
    // When: they register again.
    for node in 1..=3 {
        applied(&mut state, announce(node, 1, 2, 4, vec![])).answer.unwrap();
    }
    // Then: all of them get tasks at once.
    let usable: Vec<u32> = state.workers().values().map(|row| row.usable_slots()).collect();
    assert_eq!(usable, [4, 4, 4]);
}

#[test]
fn lost_worker_is_quarantined_only_while_another_is_reachable() {
    let mut state = with_workers(2);
    applied(&mut state, of(WORKER, true)).answer.unwrap();
    applied(&mut state, loss_of(WORKER)).answer.unwrap();
    assert!(is_quarantined(&state, WORKER));
    // This is the last reachable worker, so no other one could take over its tasks.
    applied(&mut state, loss_of(WorkerId(2))).answer.unwrap();
    assert!(!is_quarantined(&state, WorkerId(2)));
    applied(&mut state, announce(2, 1, 2, 4, vec![])).answer.unwrap();
    assert_eq!(state.workers()[&WorkerId(2)].usable_slots(), 4);
}

#[test]
fn loss_of_all_workers_does_not_end_probation() {
    let mut state = with_workers(1);
    applied(
        &mut state,
        Command::QuarantineWorker(QuarantineWorker { worker: WORKER, incarnation: 1, session: 1 }),
    )
    .answer
    .unwrap();
    pass(&mut state, 30_000);
    assert_eq!(standing(&state), WorkerHealth::Probation { successes: 0 });
    applied(&mut state, loss_of(WORKER)).answer.unwrap();
    applied(&mut state, announce(1, 1, 2, 4, vec![])).answer.unwrap();
    assert_eq!(standing(&state), WorkerHealth::Probation { successes: 0 });
}

#[test]
fn loss_of_only_worker_quarantines_it_below_feature_level() {
    let mut state = busy();
    applied(&mut state, lose(1)).answer.unwrap();
    assert!(is_quarantined(&state, WORKER), "logs that were written so are replayed so");
}

#[test]
fn job_that_ends_with_lost_attempt_has_time_of_loss() {
    let no_retry = |name: &str| {
        let mut spec = spec(name);
        spec.retries.infrastructure = 0;
        Command::Submit(submit(vec![(spec, 1)]))
    };
    let end_of = |lost: Applied| {
        lost.answer.unwrap();
        lost.effects.into_iter().find_map(|effect| match effect {
            Effect::History(HistoryRecord::Job(_, record)) => Some(record.ended_at_ms),
            _ => None,
        })
    };
    let mut state = with_workers(1);
    applied(&mut state, no_retry("a")).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let lost = loss_of(WORKER).requested_by(Requester::cluster(9_000));
    assert_eq!(end_of(applied(&mut state, lost)), Some(9_000));
    // A worker that starts again has lost its attempts, too.
    applied(&mut state, register(1, 2, 4, vec![])).answer.unwrap();
    applied(&mut state, no_retry("b")).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let started = report(&state, WORKER, vec![attempt(2, 1)], vec![]);
    applied(&mut state, Command::Report(started)).answer.unwrap();
    let again = register(1, 3, 4, vec![]).requested_by(Requester::cluster(12_000));
    assert_eq!(end_of(applied(&mut state, again)), Some(12_000));
}

fn order(node: u8, quarantined: bool) -> Command {
    Command::SetQuarantine(SetQuarantine { node: Digest([node; 32]), quarantined })
}

#[test]
fn operator_quarantine_ignores_cap_and_can_be_released() {
    let mut state = busy_in(founded_at_newest().0);
    applied(&mut state, register(2, 1, 4, vec![])).answer.unwrap();
    for node in [1, 2] {
        applied(&mut state, order(node, true)).answer.unwrap();
        assert!(is_quarantined(&state, WorkerId(node.into())), "no cap bounds an operator's order");
    }
    assert_eq!(state.workers()[&WORKER].held, 3, "what it has it keeps");
    assert_eq!(state.meta().quarantine_alerts, 0);
    // An ordered quarantine ends like any other.
    pass(&mut state, 30_000);
    assert_eq!(standing(&state), WorkerHealth::Probation { successes: 0 });
    // When: an operator releases the worker from its probation or its quarantine.
    applied(&mut state, order(1, false)).answer.unwrap();
    assert_eq!(state.workers()[&WORKER].quarantine, Default::default(), "and what was before is forgotten");
    applied(&mut state, order(1, true)).answer.unwrap();
    applied(&mut state, order(1, false)).answer.unwrap();
    assert_eq!(state.workers()[&WORKER].usable_slots(), 4);
}

#[test]
fn quarantine_release_does_not_make_silent_worker_present() {
    let mut state = with_workers(2);
    applied(&mut state, of(WORKER, true)).answer.unwrap();
    applied(&mut state, order(1, false)).answer.unwrap();
    assert!(state.workers()[&WORKER].is_suspect());
    applied(&mut state, loss_of(WORKER)).answer.unwrap();
    applied(&mut state, order(1, false)).answer.unwrap();
    assert_eq!(state.workers()[&WORKER].usable_slots(), 0);
    applied(&mut state, announce(1, 1, 2, 4, vec![])).answer.unwrap();
    assert_eq!(standing(&state), WorkerHealth::Active, "it was released while it was away");
}

#[test]
fn quarantine_order_for_non_worker_is_refused() {
    let mut state = with_workers(1);
    let refused = applied(&mut state, order(9, true)).answer;
    assert_eq!(refused, Err(Rejection::UnknownNode(Digest([9; 32]))));
    let (node, token) = (
        new_node(3, NodeRole::Server),
        TokenRow {
            id: Digest::of(b"operator"),
            name: "operator".to_owned(),
            role: TokenRole::Operator,
            tenant: None,
            expires_wall_ms: 2,
            created_wall_ms: 1,
            created_by: String::new(),
        },
    );
    let server = node.node;
    applied(&mut state, Command::EnrolFounder(EnrolFounder { node, token, wall_ms: 1 })).answer.unwrap();
    let of_server = Command::SetQuarantine(SetQuarantine { node: server, quarantined: true });
    let refused = applied(&mut state, of_server).answer.unwrap_err();
    assert!(refused.to_string().contains("has not registered as a worker"), "{refused}");
}

#[test]
fn worker_with_overdue_attempt_is_quarantined_and_reminded_to_end_it() {
    let mut state = busy();
    let asked = |state: &mut State, ms: u64| {
        let target_ms = state.meta().time_ms + ms;
        let mut asked = 0;
        while state.meta().time_ms < target_ms {
            let bytes = Entry { time_ms: target_ms, command: Command::Tick }.encode().unwrap();
            let index = state.applied_index() + 1;
            let effects = apply(state, 1, index, &bytes).unwrap().effects;
            state.check().unwrap();
            asked += effects
                .iter()
                .filter(|effect| {
                    matches!(effect, Effect::ChangeTimeout { worker: WORKER, attempts, timeout_ms: 60_000 }
                        if *attempts == [attempt(1, 1)])
                })
                .count();
        }
        asked
    };
    let grace_ms = limits::TIMEOUT_GRACE_MS;
    assert_eq!(asked(&mut state, 60_000 + grace_ms - 1), 0, "the worker's own clock comes first");
    assert_eq!(asked(&mut state, 1), 1);
    assert!(matches!(standing(&state), WorkerHealth::Quarantined { .. }));
    assert_eq!(asked(&mut state, 2 * grace_ms), 2, "and again");
    assert_eq!(phase(&state, 1), Some(Phase::Running { worker: WORKER }), "it may still run");

    // When: the attempt has ended, the cluster sends no further request.
    let run = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::TimedOut);
    let body = report(&state, WORKER, vec![], vec![run]);
    applied(&mut state, Command::Report(body)).answer.unwrap();
    assert_eq!(asked(&mut state, 10 * grace_ms), 0);
}

#[test]
fn quarantine_after_quiet_hours_lasts_for_its_whole_time() {
    let mut state = busy_in(founded_at_newest().0);
    let begun_ms = state.meta().time_ms + 3_600_000;
    let apply_at = |state: &mut State, time_ms: u64, command: Command| {
        let (bytes, index) = (Entry { time_ms, command }.encode().unwrap(), state.applied_index() + 1);
        apply(state, 1, index, &bytes).unwrap().answer.unwrap();
    };
    apply_at(&mut state, begun_ms, order(1, true));
    while state.meta().time_ms < begun_ms + 29_000 {
        apply_at(&mut state, begun_ms + 29_000, Command::Tick);
    }
    assert!(is_quarantined(&state, WORKER));
    apply_at(&mut state, begun_ms + 30_000, Command::Tick);
    assert!(!is_quarantined(&state, WORKER));
}

#[test]
fn task_that_starts_after_quiet_hours_is_not_overdue() {
    let mut state = with_workers(2);
    // Given: hours without an entry. Each entry then advances cluster time by a step only.
    let mut now_ms = state.meta().time_ms + 10 * 3_600_000;
    let mut at = |state: &mut State, command: Command, elapsed_ms: u64| {
        now_ms += elapsed_ms;
        let (index, entry) = (state.applied_index() + 1, Entry { time_ms: now_ms, command });
        apply(state, 1, index, &entry.encode().unwrap()).unwrap().answer.unwrap();
        state.check().unwrap();
    };
    at(&mut state, Command::Submit(submit(vec![(spec("a"), 1)])), 0);
    let planned = plan(&state, 10);
    let worker = planned.placements[0].worker;
    at(&mut state, Command::Plan(planned), 0);
    let started = report(&state, worker, vec![attempt(1, 1)], vec![]);
    at(&mut state, Command::Report(started), 0);
    // When: cluster time catches up within a second.
    while state.meta().time_ms < 10 * 3_600_000 {
        at(&mut state, Command::Tick, 0);
    }
    // Then: only the task's own timeout of a minute counts.
    assert!(!is_quarantined(&state, worker));
    for _ in 0..8 {
        at(&mut state, Command::Tick, 10_000);
    }
    assert!(!is_quarantined(&state, worker));
    for _ in 0..3 {
        at(&mut state, Command::Tick, 10_000);
    }
    assert!(is_quarantined(&state, worker), "it has not ended the task");
}

#[test]
fn overdue_attempt_does_not_quarantine_only_worker() {
    let mut state = busy_in(founded_at_newest().0);
    pass(&mut state, 60_000 + 2 * limits::TIMEOUT_GRACE_MS);
    assert!(!is_quarantined(&state, WORKER));
}

#[test]
fn drained_workers_end_without_quarantine_and_do_not_raise_its_limit() {
    let (mut state, _) = founded_at_newest();
    for node in 1..=33 {
        applied(&mut state, register(node, 1, 4, vec![])).answer.unwrap();
    }
    let lose = |state: &mut State, worker| {
        applied(state, Command::LoseWorker(LoseWorker { worker, incarnation: 1, session: 1 }))
            .answer
            .unwrap();
        matches!(state.workers()[&worker].quarantine.standing, WorkerHealth::Quarantined { .. })
    };
    for worker in (1..=30).map(WorkerId) {
        let drains = grey_core::Report { slots: 0, ..report(&state, worker, vec![], vec![]) };
        applied(&mut state, Command::Report(drains)).answer.unwrap();
        assert!(!lose(&mut state, worker), "{worker}");
    }
    assert_eq!(state.meta().quarantine_alerts, 0);
    assert_eq!([31, 32].map(|worker| lose(&mut state, WorkerId(worker))), [true, false], "1 of 3");
}
