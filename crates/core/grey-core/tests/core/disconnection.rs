//! Attempts that outlive the lease of their worker: their tolerances, and the wait for them.

use grey_core::{
    Ability, AttemptId, Cancel, Command, CountWait, DeclareOff, DisconnectSetting, Effect, Epoch,
    ExtendLease, GpuReading, GpuSeries, HistoryRecord, LoseWorker, NOTES_LEVEL, Note, NoteKind, Outcome,
    Phase, RecordGpuSeries, RecordSeries, Sample, Series, SetDisconnect, State, Target, TaskId, TaskRange,
    TaskSpec, TenantId, Tolerance, WorkerGpuSeries, WorkerId, WorkerSeries, limits, plan,
};
use grey_proof::Digest;

use crate::support::{
    TENANT, announce, applied, finished, founded_at_newest, pass, phase, report, spec, submit,
};

const WORKER: WorkerId = WorkerId(1);
const ATTEMPT: AttemptId = AttemptId { task: TaskId(1), epoch: Epoch(1) };
const RUNNING: Option<Phase> = Some(Phase::Running { worker: WORKER });
const HOUR_MS: u64 = 3_600_000;

fn register(
    state: &mut State,
    life: (u64, u64),
    holding: &[AttemptId],
    abilities: &[Ability],
) -> Vec<Effect> {
    let Command::RegisterWorker(mut body) = announce(1, life.0, life.1, 4, holding.to_vec()) else {
        panic!()
    };
    body.abilities = abilities.iter().copied().collect();
    let registered = applied(state, Command::RegisterWorker(body));
    registered.answer.unwrap();
    registered.effects
}

/// Submits a task and starts it. Returns the effects of its placement.
fn start(state: &mut State, spec: TaskSpec) -> Vec<Effect> {
    applied(state, Command::Submit(submit(vec![(spec, 1)]))).answer.unwrap();
    let planned = plan(state, 10);
    let attempt = AttemptId { task: planned.placements[0].tasks.first, epoch: Epoch(1) };
    let effects = applied(state, Command::Plan(planned)).effects;
    let started = report(state, WORKER, vec![attempt], vec![]);
    applied(state, Command::Report(started)).answer.unwrap();
    effects
}

fn idle() -> State {
    let mut state = founded_at_newest().0;
    register(&mut state, (1, 1), &[], &[Ability::Tolerance]);
    state
}

fn running() -> State {
    let mut state = idle();
    start(&mut state, spec("a"));
    state
}

fn fixed(disconnect_ms: u64) -> TaskSpec {
    let mut spec = spec("a");
    spec.options.disconnect_ms = Some(disconnect_ms);
    spec
}

fn extend(state: &mut State, age_ms: u64) -> Tolerance {
    let body = ExtendLease { worker: WORKER, incarnation: 1, session: 1, attempts: vec![(ATTEMPT, age_ms)] };
    match &applied(state, Command::ExtendLease(body)).effects[..] {
        [Effect::Tolerate { tolerances, .. }] => tolerances[0].1,
        other => panic!("{other:?}"),
    }
}

fn lose(state: &mut State) {
    applied(state, Command::LoseWorker(LoseWorker { worker: WORKER, incarnation: 1, session: 1 }))
        .answer
        .unwrap();
}

/// An attempt of 80 seconds whose worker is lost, with the rest of its wait.
fn disconnected() -> (State, u64) {
    let mut state = running();
    let wait_ms = extend(&mut state, 80_000).wait_ms();
    lose(&mut state);
    (state, wait_ms)
}

fn count(state: &State, waited_ms: u64) -> Command {
    let counted_index = state.disconnections()[&WORKER].counted_index;
    Command::CountWait(CountWait { worker: WORKER, counted_index, waited_ms })
}

fn set(
    state: &mut State,
    tenant: Option<TenantId>,
    default_ms: Option<u64>,
    longest_ms: Option<u64>,
) -> bool {
    let setting = DisconnectSetting { default_ms, longest_ms };
    applied(state, Command::SetDisconnect(SetDisconnect { tenant, setting })).answer.is_ok()
}

#[test]
fn tolerance_grows_ahead_of_the_age_up_to_10_minutes_and_never_shrinks() {
    let mut state = running();
    assert_eq!(state.tolerance(ATTEMPT.task), None);
    let longest = [4_000, 80_000, 5_000, HOUR_MS].map(|age_ms| extend(&mut state, age_ms).longest_ms);
    assert_eq!(longest, [6_000, 100_000, 100_000, limits::GROWN_TOLERANCE_MS]);
    assert!(!state.tolerance(ATTEMPT.task).unwrap().is_outgrown(u64::MAX));
}

#[test]
fn fixed_tolerance_comes_from_task_then_tenant_then_cluster_below_the_lowest_cap() {
    let mut state = idle();
    let started = |state: &mut State, spec: TaskSpec| {
        start(state, spec);
        let tolerance = state.tolerance(*state.live().keys().last().unwrap()).unwrap();
        assert_eq!(tolerance.shortest_ms, tolerance.longest_ms);
        tolerance.longest_ms / HOUR_MS
    };
    assert!(set(&mut state, None, Some(HOUR_MS), Some(8 * HOUR_MS)));
    assert_eq!(started(&mut state, spec("a")), 1);
    assert!(set(&mut state, Some(TENANT), Some(2 * HOUR_MS), Some(24 * HOUR_MS)));
    assert_eq!(started(&mut state, spec("a")), 2);
    assert_eq!(started(&mut state, fixed(6 * HOUR_MS)), 6);
    assert_eq!(started(&mut state, fixed(12 * HOUR_MS)), 8);
    assert!(!set(&mut state, None, Some(2), Some(1)), "the default is above the cap");
    assert!(!set(&mut state, None, Some(limits::DISCONNECT_MS + 1), None));
    assert!(!set(&mut state, Some(TenantId(9)), Some(1), None));
}

#[test]
fn attempt_on_a_worker_of_an_earlier_release_keeps_the_lease() {
    let mut state = founded_at_newest().0;
    register(&mut state, (1, 1), &[], &[]);
    start(&mut state, fixed(HOUR_MS));
    lose(&mut state);
    assert_eq!(phase(&state, 1), Some(Phase::Ready));
}

#[test]
fn loss_of_a_worker_moves_young_attempts_at_once_and_older_ones_after_the_counted_wait() {
    let mut state = running();
    start(&mut state, spec("young"));
    let wait_ms = extend(&mut state, 80_000).wait_ms();
    lose(&mut state);
    assert_eq!((phase(&state, 1), phase(&state, 2)), (RUNNING, Some(Phase::Ready)));
    pass(&mut state, HOUR_MS);
    let nearly_all = count(&state, wait_ms - 1);
    applied(&mut state, nearly_all.clone()).answer.unwrap();
    applied(&mut state, nearly_all).answer.unwrap();
    assert_eq!(phase(&state, 1), RUNNING, "neither cluster time nor a repeated entry counts");
    let rest = count(&state, 1);
    applied(&mut state, rest).answer.unwrap();
    assert_eq!((phase(&state, 1), state.disconnected(ATTEMPT.task)), (Some(Phase::Ready), None));
}

#[test]
fn returning_worker_keeps_its_attempt_and_learns_of_a_cancel() {
    let (mut state, _) = disconnected();
    let cancel = Cancel { tenant: TENANT, target: Target::Task(ATTEMPT.task), wall_ms: 9_000 };
    let mut cancelled = state.clone();
    register(&mut state, (1, 2), &[ATTEMPT], &[Ability::Tolerance]);
    assert_eq!((phase(&state, 1), state.disconnected(ATTEMPT.task)), (RUNNING, None));

    applied(&mut cancelled, Command::Cancel(cancel)).answer.unwrap();
    let effects = register(&mut cancelled, (1, 2), &[ATTEMPT], &[Ability::Tolerance]);
    assert!(
        effects.iter().any(|effect| matches!(effect, Effect::Stop { attempt: ATTEMPT, .. })),
        "{effects:?}"
    );
}

#[test]
fn wait_ends_for_a_rebooted_worker_and_not_for_a_copy_of_its_disk() {
    let (mut rebooted, _) = disconnected();
    let mut copied = rebooted.clone();
    register(&mut rebooted, (2, 1), &[], &[Ability::Tolerance, Ability::Successor]);
    assert_eq!(phase(&rebooted, 1), Some(Phase::Ready));

    register(&mut copied, (2, 1), &[], &[Ability::Tolerance]);
    // The copy knows nothing about the original, even after its own restart.
    register(&mut copied, (3, 1), &[], &[Ability::Tolerance, Ability::Successor]);
    assert!(phase(&copied, 1) == RUNNING && copied.disconnected(ATTEMPT.task).is_some());
}

#[test]
fn declaring_a_machine_off_ends_the_wait_and_is_refused_for_a_worker_in_contact() {
    let off = Command::DeclareOff(DeclareOff { node: Digest([1; 32]) });
    assert!(applied(&mut running(), off.clone()).answer.is_err());
    let (mut state, _) = disconnected();
    applied(&mut state, off.clone()).answer.unwrap();
    assert_eq!(phase(&state, 1), Some(Phase::Ready));
    applied(&mut state, off).answer.unwrap();
}

#[test]
fn attempts_that_end_while_the_servers_are_away_use_no_retry() {
    let mut state = running();
    for epoch in 1..10 {
        let mut run = finished(TaskRange::single(ATTEMPT.task), Epoch(epoch), Outcome::Infrastructure);
        run.result.message = "the worker's lease expired".to_owned();
        let ended = report(&state, WORKER, vec![], vec![run]);
        applied(&mut state, Command::Report(ended)).answer.unwrap();
        let planned = plan(&state, 10);
        applied(&mut state, Command::Plan(planned)).answer.unwrap();
        assert_eq!(phase(&state, 1), Some(Phase::Assigned { worker: WORKER }), "after attempt {epoch}");
    }
}

#[test]
fn task_that_runs_at_most_once_fails_however_its_started_attempt_is_lost() {
    let expire: fn(&mut State) = |state| {
        let mut run = finished(TaskRange::single(ATTEMPT.task), ATTEMPT.epoch, Outcome::Infrastructure);
        run.result.message = "the worker's lease expired".to_owned();
        let ended = report(state, WORKER, vec![], vec![run]);
        applied(state, Command::Report(ended)).answer.unwrap();
    };
    let leave: fn(&mut State) = |state| {
        let revoked = grey_core::Revoked { worker: WORKER, incarnation: 1, attempts: vec![ATTEMPT] };
        applied(state, Command::Revoked(revoked)).answer.unwrap();
    };
    let reboot: fn(&mut State) = |state| drop(register(state, (2, 1), &[], &[Ability::Successor]));
    for (name, end) in [("expire", expire), ("leave", leave), ("reboot", reboot), ("lose", lose)] {
        let mut state = founded_at_newest().0;
        register(&mut state, (1, 1), &[], &[]);
        let mut once = spec("a");
        once.options.at_most_once = Some(());
        assert!(applied(&mut state, Command::Submit(submit(vec![(once.clone(), 1)]))).answer.is_err());
        start(&mut state, TaskSpec { retries: grey_core::Retries { failure: 0, infrastructure: 0 }, ..once });
        end(&mut state);
        assert_eq!(phase(&state, 1), None, "{name}");
    }
}

#[test]
fn result_uses_a_retry_by_its_notes_and_only_without_them_by_its_words() {
    let of = |kind| Some(vec![Note::new(kind, "other words")]);
    for (message, notes, is_spared) in [
        ("other words", of(NoteKind::LeaseExpired), true),
        ("other words", of(NoteKind::Returned), true),
        ("other words", of(NoteKind::CheckpointDropped), false),
        ("the worker's lease expired", Some(Vec::new()), false),
        ("its worker returned it: why", Some(Vec::new()), false),
        ("the worker's lease expired", None, true),
        ("its worker returned it: why", None, true),
        ("other words", None, false),
    ] {
        let mut state = running();
        let mut run = finished(TaskRange::single(ATTEMPT.task), ATTEMPT.epoch, Outcome::Infrastructure);
        run.result.message = message.to_owned();
        run.result.added.notes.clone_from(&notes);
        let ended = Command::Report(report(&state, WORKER, vec![], vec![run]));
        assert_eq!(ended.feature_level() == NOTES_LEVEL, notes.is_some());
        applied(&mut state, ended).answer.unwrap();
        assert_eq!(phase(&state, 1) == Some(Phase::Ready), is_spared, "{message}: {notes:?}");
    }
}

#[test]
fn dropped_checkpoint_follows_from_the_notes_and_only_without_them_from_the_words() {
    let words = "its last checkpoint was dropped: why";
    let mut result = grey_fixtures::attempt_result();
    for message in [words.to_owned(), format!("its worker returned it: {words}")] {
        result.message = message;
        assert_eq!(result.dropped_checkpoint(), Some(words));
    }
    result.added.notes = Some(Vec::new());
    assert_eq!(result.dropped_checkpoint(), None);
    result.added.add_notes([Note::new(NoteKind::CheckpointDropped, "other words")]);
    assert_eq!(result.dropped_checkpoint(), Some("other words"));
}

#[test]
fn report_with_too_many_or_too_long_notes_is_refused() {
    let long = Note { kind: NoteKind::FilesLeftOut, text: "é".repeat(limits::MESSAGE_BYTES) };
    let cut = Note::new(long.kind, &long.text);
    for (notes, is_accepted) in [
        (vec![cut.clone(); limits::RESULT_NOTES], true),
        (vec![cut; limits::RESULT_NOTES + 1], false),
        (vec![long], false),
    ] {
        let mut state = running();
        let mut run = finished(TaskRange::single(ATTEMPT.task), ATTEMPT.epoch, Outcome::Exited(0));
        run.result.added.notes = Some(notes);
        let ended = Command::Report(report(&state, WORKER, vec![], vec![run]));
        assert_eq!(applied(&mut state, ended).answer.is_ok(), is_accepted);
    }
}

#[test]
fn hint_excludes_no_worker_and_reaches_only_those_that_announce_it() {
    for (abilities, expected) in [(&[][..], None), (&[Ability::SizedPools], Some(()))] {
        let (mut state, mut sized) = (founded_at_newest().0, spec("a"));
        register(&mut state, (1, 1), &[], abilities);
        sized.options.sized_pools = Some(());
        let sent = start(&mut state, sized).into_iter().find_map(|effect| match effect {
            Effect::Assign(assignment) => Some(assignment.spec.options.sized_pools),
            _ => None,
        });
        assert_eq!(sent, Some(expected));
    }
}

#[test]
fn series_is_stored_only_for_an_attempt_that_its_sender_holds() {
    let (mut state, mut series) = (running(), Series::default());
    series.push(Sample { age_ms: 1_000, ..Sample::default() });
    for (worker, epoch, expected) in [(1, 1, 1), (2, 1, 0), (1, 2, 0)] {
        let attempts = vec![(AttemptId { epoch: Epoch(epoch), ..ATTEMPT }, series.clone())];
        let body = RecordSeries(WorkerSeries { worker: WorkerId(worker), attempts });
        let effects = applied(&mut state, Command::RecordSeries(body)).effects;
        let stored =
            effects.iter().filter(|effect| matches!(effect, Effect::History(HistoryRecord::Series(..))));
        assert_eq!(stored.count(), expected);
    }
}

#[test]
fn gpu_series_is_stored_only_for_an_attempt_that_its_sender_holds() {
    let mut state = running();
    let mut series = GpuSeries::default();
    series.add(100, &[GpuReading { load_percent: Some(1), memory_bytes: Some(7), total_memory_bytes: None }]);
    assert_eq!(postcard::to_vec(&series).unwrap(), [1, 100, 100, 100, 1, 7, 1, 100, 100, 100, 1, 7, 0, 0]);
    for (worker, epoch, expected) in [(1, 1, 1), (2, 1, 0), (1, 2, 0)] {
        let attempts = vec![(AttemptId { epoch: Epoch(epoch), ..ATTEMPT }, series.clone())];
        let body = RecordGpuSeries(WorkerGpuSeries { worker: WorkerId(worker), attempts });
        let command = Command::RecordGpuSeries(body);
        assert_eq!(command.feature_level(), 38);
        let effects = applied(&mut state, command).effects;
        let stored =
            effects.iter().filter(|effect| matches!(effect, Effect::History(HistoryRecord::GpuSeries(..))));
        assert_eq!(stored.count(), expected);
    }
}

/// An attempt without retries that has fetched its inputs for this long.
fn fetching(mut spec: TaskSpec, age_ms: u64) -> State {
    let mut state = idle();
    spec.retries.infrastructure = 0;
    applied(&mut state, Command::Submit(submit(vec![(spec, 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    extend(&mut state, age_ms);
    state
}

#[test]
fn loss_uses_no_retry_while_inputs_are_fetched_but_a_failure_or_a_later_loss_does() {
    let failure = finished(TaskRange::single(ATTEMPT.task), Epoch(1), Outcome::Infrastructure);
    for (started, ended, expected) in
        [(vec![], vec![], Some(Phase::Ready)), (vec![ATTEMPT], vec![], None), (vec![], vec![failure], None)]
    {
        let mut state = fetching(spec("a"), 300);
        let reported = report(&state, WORKER, started, ended);
        applied(&mut state, Command::Report(reported)).answer.unwrap();
        lose(&mut state);
        assert_eq!(phase(&state, 1), expected);
    }
}

#[test]
fn wait_for_a_fetching_attempt_ends_when_its_worker_can_start_it() {
    for holding in [&[ATTEMPT][..], &[]] {
        let mut state = fetching(fixed(HOUR_MS), 300);
        lose(&mut state);
        assert!(state.disconnected(ATTEMPT.task).unwrap().0.left_ms >= HOUR_MS - limits::LEASE_MS);
        register(&mut state, (1, 2), holding, &[Ability::Tolerance]);
        assert_eq!(phase(&state, 1), Some(Phase::Assigned { worker: WORKER }));
        assert_eq!(state.disconnected(ATTEMPT.task), None);
    }
}
