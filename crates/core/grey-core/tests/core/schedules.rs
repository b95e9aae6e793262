//! Schedules: their runs, their limits, and the formats.

use std::collections::BTreeSet;

use grey_core::{
    Answer, BlobReference, Command, DueRun, Effect, Entry, Epoch, InputFile, JobId, JobWebhook, MissedRuns,
    Outcome, Overlap, PauseSchedule, Rejection, RemoveSchedule, RunOutcome, SCHEDULE_LABEL,
    ScheduleDefinition, ScheduleProgress, SetSchedule, SetTenantSuspended, SkipRuns, StartScheduledRun,
    State, Submit, TaskId, TaskRange, WorkerId, apply, limits, plan,
};
use grey_proof::Digest;
use proptest::prelude::*;

use crate::support::{TENANT, applied, finished, founded, founded_at_newest, register, report, spec, submit};

const DUE_MS: u64 = 1_800_000_000_000;
const PERIOD_MS: u64 = 60_000;

fn encoded(job: Submit) -> Vec<u8> {
    Entry { time_ms: 0, command: Command::Submit(job) }.encode().unwrap()
}

pub(crate) fn definition(job: Submit, overlap: Overlap) -> ScheduleDefinition {
    ScheduleDefinition {
        cron: "* * * * *".to_owned(),
        zone: "UTC".to_owned(),
        overlap,
        missed: MissedRuns::Once,
        job: encoded(job),
        changed_by: "somebody".to_owned(),
        changed_wall_ms: 1_000,
    }
}

fn set(
    state: &mut State,
    name: &str,
    definition: ScheduleDefinition,
    replaces: bool,
) -> Result<Answer, Rejection> {
    let (tenant, name) = (TENANT, name.to_owned());
    let body = SetSchedule { tenant, name, definition, next_due_ms: DUE_MS, replaces };
    applied(state, Command::SetSchedule(Box::new(body))).answer
}

fn job() -> Submit {
    submit(vec![(spec("tick"), 1)])
}

/// A cluster with a worker and the schedule `a`.
fn scheduled(overlap: Overlap) -> State {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 100, vec![]));
    // Without a person, its runs would be separated, which this worker cannot do.
    let mut job = job();
    job.set_person(Digest([1; 32]));
    set(&mut state, "a", definition(job, overlap), false).unwrap();
    state
}

fn fire(expected: u64, waits: bool) -> Command {
    let due_ms = DUE_MS + expected * PERIOD_MS;
    let due = DueRun { expected_ms: due_ms, due_ms, next_ms: due_ms + PERIOD_MS, waits };
    demanded(Some(due))
}

fn demanded(due: Option<DueRun>) -> Command {
    let (name, submitter) = ("a".to_owned(), String::new());
    Command::StartScheduledRun(StartScheduledRun {
        tenant: TENANT,
        name,
        due,
        submitter,
        wall_ms: DUE_MS + 5,
        added: Default::default(),
    })
}

fn progress(state: &State) -> ScheduleProgress {
    state.schedule(TENANT, "a").unwrap().1.clone()
}

fn started(answer: Result<Answer, Rejection>) -> JobId {
    let Ok(Answer::Submitted { job, .. }) = answer else { panic!("{answer:?}") };
    job
}

fn place(state: &mut State) -> Vec<u64> {
    let planned = plan(state, 100);
    let tasks = planned.placements.iter().map(|placement| placement.tasks.first.0).collect();
    applied(state, Command::Plan(planned)).answer.unwrap();
    tasks
}

fn finish(state: &mut State, task: u64, outcome: Outcome) {
    let run = finished(TaskRange::single(TaskId(task)), Epoch(1), outcome);
    let body = report(state, WorkerId(1), vec![], vec![run]);
    applied(state, Command::Report(body)).answer.unwrap();
    applied(state, Command::Tick);
}

#[test]
fn schedule_is_rewound_only_if_it_has_run_ahead_of_the_date() {
    const EARLIER_MS: u64 = DUE_MS - 40 * 86_400_000;
    for (confirmed_ms, has_run, is_rewound) in
        [(EARLIER_MS, true, true), (EARLIER_MS, false, false), (DUE_MS, true, false)]
    {
        let mut state = scheduled(Overlap::Allow);
        if has_run {
            started(applied(&mut state, fire(0, false)).answer);
        }
        for wall_ms in [confirmed_ms, EARLIER_MS] {
            crate::clocks::read(&mut state, crate::clocks::agreed(wall_ms));
        }
        let (expected_ms, due_ms) = (progress(&state).next_due_ms, EARLIER_MS + PERIOD_MS);
        let rewind =
            grey_core::RewindSchedule { tenant: TENANT, name: "a".to_owned(), expected_ms, next_ms: due_ms };
        assert_eq!(applied(&mut state, Command::RewindSchedule(rewind)).answer.is_ok(), is_rewound);
        let due = DueRun { expected_ms: due_ms, due_ms, next_ms: due_ms + PERIOD_MS, waits: false };
        assert_eq!(applied(&mut state, demanded(Some(due))).answer.is_ok(), is_rewound);
    }
}

#[test]
fn each_due_time_has_one_run_with_its_label_and_its_time() {
    let mut state = scheduled(Overlap::Allow);
    assert_eq!(state.due_schedules().next().unwrap().0, DUE_MS);
    let job = started(applied(&mut state, fire(0, false)).answer);
    let refused = applied(&mut state, fire(0, false)).answer;
    assert_eq!(refused, Err(Rejection::NotDue("a".to_owned())));
    assert!(applied(&mut state, fire(2, false)).answer.is_err());
    started(applied(&mut state, fire(1, false)).answer);
    let info = &state.jobs()[&job].info;
    assert_eq!(info.labels, [(SCHEDULE_LABEL.to_owned(), "a".to_owned())]);
    assert_eq!((info.submitter.as_str(), info.created_at_ms), ("somebody", DUE_MS + 5));
    let environment = &state.spec(info.tasks.first).unwrap().environment;
    assert_eq!(environment, &[("GREY_DUE".to_owned(), "2027-01-15T08:00:00.000Z".to_owned())]);
    assert_eq!(state.due_schedules().next().unwrap().0, DUE_MS + 2 * PERIOD_MS);
}

#[test]
fn run_is_skipped_while_the_previous_one_has_not_ended() {
    let mut state = scheduled(Overlap::Skip);
    let first = started(applied(&mut state, fire(0, false)).answer);
    assert_eq!(applied(&mut state, fire(1, false)).answer, Ok(Answer::Done));
    // A long run fills the list with a single entry.
    assert_eq!(applied(&mut state, fire(2, false)).answer, Ok(Answer::Done));
    let outcomes: Vec<_> = progress(&state).runs.into_iter().map(|run| run.outcome).collect();
    assert_eq!(outcomes, [RunOutcome::Submitted(first), RunOutcome::Overlapped(first)]);
    // A user learns the reason.
    assert_eq!(applied(&mut state, demanded(None)).answer, Err(Rejection::RunInProgress { job: first }));
    place(&mut state);
    finish(&mut state, 1, Outcome::Exited(0));
    started(applied(&mut state, demanded(None)).answer);
    assert_eq!(progress(&state).next_due_ms, DUE_MS + 3 * PERIOD_MS, "a demanded run changes no due time");
}

#[test]
fn missed_runs_follow_one_another() {
    let mut state = scheduled(Overlap::Skip);
    for number in 0..3 {
        started(applied(&mut state, fire(number, true)).answer);
    }
    for task in 1..=3 {
        assert_eq!(place(&mut state), [task]);
        finish(&mut state, task, Outcome::Exited(1));
        crate::support::pass(&mut state, 5_000);
        assert_eq!(place(&mut state), [task], "its retry comes first");
        let run = finished(TaskRange::single(TaskId(task)), Epoch(2), Outcome::Exited(1));
        let body = report(&state, WorkerId(1), vec![], vec![run]);
        applied(&mut state, Command::Report(body)).answer.unwrap();
        applied(&mut state, Command::Tick);
    }
}

#[test]
fn replacing_run_starts_once_the_previous_one_has_stopped() {
    let mut state = scheduled(Overlap::Replace);
    started(applied(&mut state, fire(0, false)).answer);
    assert_eq!(place(&mut state), [1]);
    let replaced = applied(&mut state, fire(1, false));
    assert!(replaced.effects.iter().any(|effect| matches!(effect, Effect::Stop { .. })));
    assert_eq!(place(&mut state), [0u64; 0]);
    finish(&mut state, 1, Outcome::Cancelled);
    assert_eq!(place(&mut state), [2]);
    // A run that has not started ends at once.
    started(applied(&mut state, fire(2, false)).answer);
    started(applied(&mut state, fire(3, false)).answer);
    finish(&mut state, 2, Outcome::Cancelled);
    assert_eq!(place(&mut state), [4]);
}

#[test]
fn refused_run_stays_due_until_the_leader_gives_it_up() {
    let mut state = scheduled(Overlap::Skip);
    let suspended = |suspended| Command::SetTenantSuspended(SetTenantSuspended { tenant: TENANT, suspended });
    applied(&mut state, suspended(true)).answer.unwrap();
    assert_eq!(applied(&mut state, fire(0, false)).answer, Err(Rejection::TenantSuspended(TENANT)));
    assert_eq!(progress(&state).next_due_ms, DUE_MS);
    let skip = |next_ms, reason: &str| {
        let (name, reason) = ("a".to_owned(), reason.to_owned());
        let body = SkipRuns { tenant: TENANT, name, expected_ms: DUE_MS, next_ms, reason, wall_ms: DUE_MS };
        Command::SkipRuns(body)
    };
    applied(&mut state, skip(DUE_MS, "later")).answer.unwrap();
    assert_eq!((progress(&state).delayed_by.as_str(), progress(&state).runs.len()), ("later", 0));
    applied(&mut state, skip(DUE_MS + PERIOD_MS, "suspended")).answer.unwrap();
    assert_eq!(progress(&state).runs[0].outcome, RunOutcome::Skipped("suspended".to_owned()));
    assert!(applied(&mut state, skip(DUE_MS + PERIOD_MS, "suspended")).answer.is_err());
    applied(&mut state, suspended(false)).answer.unwrap();
    started(applied(&mut state, fire(1, false)).answer);
}

#[test]
fn paused_schedule_is_not_due_and_keeps_its_place() {
    let mut state = scheduled(Overlap::Skip);
    let pause =
        |paused| Command::PauseSchedule(PauseSchedule { tenant: TENANT, name: "a".to_owned(), paused });
    applied(&mut state, pause(true)).answer.unwrap();
    assert!(!state.has_active_schedules());
    assert!(applied(&mut state, fire(0, false)).answer.is_err());
    started(applied(&mut state, demanded(None)).answer);
    applied(&mut state, pause(false)).answer.unwrap();
    assert_eq!(state.due_schedules().next().unwrap().0, DUE_MS);
}

#[test]
fn replaced_schedule_keeps_its_runs_and_uses_no_due_time_twice() {
    let mut state = scheduled(Overlap::Allow);
    assert_eq!(
        set(&mut state, "a", definition(job(), Overlap::Skip), false),
        Err(Rejection::ScheduleExists("a".to_owned()))
    );
    started(applied(&mut state, fire(0, false)).answer);
    let refused = set(&mut state, "a", definition(job(), Overlap::Skip), true);
    assert_eq!(refused, Err(Rejection::NotDue("a".to_owned())));
    let body = SetSchedule {
        tenant: TENANT,
        name: "a".to_owned(),
        definition: definition(job(), Overlap::Skip),
        next_due_ms: DUE_MS + 1,
        replaces: true,
    };
    applied(&mut state, Command::SetSchedule(Box::new(body))).answer.unwrap();
    assert_eq!(progress(&state).runs.len(), 1);
}

#[test]
fn inputs_are_charged_while_the_schedule_exists() {
    let mut state = scheduled(Overlap::Skip);
    let with_input = |size_bytes| {
        let mut task = spec("a");
        let blob = BlobReference { digest: Digest::of(&u64::to_le_bytes(size_bytes)), size_bytes };
        task.inputs = vec![InputFile { path: "in".to_owned(), blob, executable: false }];
        definition(submit(vec![(task, 1)]), Overlap::Skip)
    };
    set(&mut state, "b", with_input(5_000), false).unwrap();
    assert_eq!(state.stored_by(TENANT).inputs, 5_000);
    set(&mut state, "b", with_input(7_000), true).unwrap();
    set(&mut state, "c", with_input(7_000), false).unwrap();
    applied(&mut state, Command::RemoveSchedule(RemoveSchedule { tenant: TENANT, name: "c".to_owned() }))
        .answer
        .unwrap();
    assert_eq!(state.stored_by(TENANT).inputs, 7_000);
    let remove = RemoveSchedule { tenant: TENANT, name: "b".to_owned() };
    applied(&mut state, Command::RemoveSchedule(remove.clone())).answer.unwrap();
    assert_eq!(state.stored_by(TENANT).inputs, 0);
    let again = applied(&mut state, Command::RemoveSchedule(remove)).answer;
    assert_eq!(again, Err(Rejection::UnknownSchedule("b".to_owned())));
}

#[test]
fn wrong_schedules_are_refused() {
    let (mut state, _) = founded_at_newest();
    for name in ["", "a/b", "-a", "a b", "ä", &"a".repeat(limits::NAME_BYTES + 1)] {
        assert!(set(&mut state, name, definition(job(), Overlap::Skip), false).is_err(), "{name}");
    }
    let mut labelled = job();
    labelled.labels = vec![("schedule".to_owned(), "x".to_owned())];
    let mut timed = job();
    timed.groups[0].spec.environment = vec![("GREY_DUE".to_owned(), "x".to_owned())];
    let foreign = Submit { tenant: grey_core::TenantId(1), ..job() };
    let keyed =
        Submit { key: Some(grey_core::IdempotencyKey { key: "k".to_owned(), body: Digest::ZERO }), ..job() };
    let mut large = job();
    large.groups[0].spec.name = "x".repeat(limits::NAME_BYTES);
    large.groups = vec![large.groups[0].clone(); 10_000];
    let mut notifying = job();
    let webhook = JobWebhook { url: "https://ci.example/hook".to_owned(), secret: "MISSING".to_owned() };
    notifying.groups[0].spec.options.webhook = Some(webhook);
    for wrong in [labelled, timed, foreign, keyed, large, notifying, submit(vec![])] {
        assert!(set(&mut state, "a", definition(wrong, Overlap::Skip), false).is_err());
    }
    let other = Entry { time_ms: 0, command: Command::Tick }.encode().unwrap();
    let no_job = ScheduleDefinition { job: other, ..definition(job(), Overlap::Skip) };
    assert_eq!(set(&mut state, "a", no_job, false), Err(Rejection::Malformed));
    for number in 0..limits::TENANT_SCHEDULES {
        set(&mut state, &format!("s{number}"), definition(job(), Overlap::Skip), false).unwrap();
    }
    let full = set(&mut state, "a", definition(job(), Overlap::Skip), false);
    assert!(matches!(full, Err(Rejection::QueueFull { .. })));
    set(&mut state, "s0", definition(job(), Overlap::Allow), true).unwrap();
}

proptest! {
    /// Leaders that see an older state, and repeat their proposals, submit each due time once.
    #[test]
    fn due_times_are_accepted_once_in_order_and_replayed_alike(
        proposals in proptest::collection::vec((0u64..8, 0u64..4, 1u64..4, any::<bool>()), 1..60),
    ) {
        let (mut state, mut log) = founded_at_newest();
        let body = SetSchedule {
            tenant: TENANT,
            name: "a".to_owned(),
            definition: definition(job(), Overlap::Allow),
            next_due_ms: DUE_MS,
            replaces: false,
        };
        let mut commands = vec![Command::SetSchedule(Box::new(body))];
        commands.extend(proposals.iter().map(|(expected, later, next, is_repeated)| {
            let expected_ms = DUE_MS + expected * PERIOD_MS;
            let due_ms = expected_ms + if *is_repeated { 0 } else { later * PERIOD_MS };
            demanded(Some(DueRun { expected_ms, due_ms, next_ms: due_ms + next * PERIOD_MS, waits: false }))
        }));
        let mut submitted = Vec::new();
        for command in commands {
            let due = if let Command::StartScheduledRun(fire) = &command { fire.due } else { None };
            let bytes = Entry { time_ms: 0, command }.encode().unwrap();
            let index = state.applied_index() + 1;
            let answer = apply(&mut state, 1, index, &bytes).unwrap().answer;
            if let (Some(due), Ok(Answer::Submitted { .. })) = (due, answer) {
                submitted.push(due.due_ms);
            }
            log.push(bytes);
        }
        state.check().unwrap();
        prop_assert!(submitted.is_sorted_by(|left, right| left < right), "{submitted:?}");
        prop_assert_eq!(submitted.iter().collect::<BTreeSet<_>>().len(), state.jobs().len());
        let mut other = State::new();
        for (index, bytes) in (1..).zip(&log) {
            apply(&mut other, 1, index, bytes).unwrap();
        }
        prop_assert!(other == state);
    }
}

#[test]
fn schedules_need_their_feature_level() {
    let (mut state, _) = founded();
    let entry = Entry { time_ms: 0, command: demanded(None) }.encode().unwrap();
    let refused = Rejection::FeatureLevel { needed: 19, in_force: 3 };
    assert_eq!(apply(&mut state, 1, 2, &entry).unwrap().answer, Err(refused));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Published bytes of the entries and the rows.
#[test]
fn published_bytes_stay_the_same() {
    let mut state = scheduled(Overlap::Replace);
    let stored = definition(job(), Overlap::Replace);
    set(&mut state, "a", stored.clone(), true).unwrap();
    assert!(stored.job.len() < 128);
    let job = format!("{:02x}{}", stored.job.len(), hex(&stored.job));
    let defined = format!("092a202a202a202a202a035554430101{job}08736f6d65626f6479e807");
    let due = "80a0f1c2b134";
    let set = SetSchedule {
        tenant: TENANT,
        name: "a".to_owned(),
        definition: stored,
        next_due_ms: DUE_MS,
        replaces: true,
    };
    let name = "a".to_owned();
    let encoded = [
        Command::SetSchedule(Box::new(set)),
        Command::RemoveSchedule(RemoveSchedule { tenant: TENANT, name: name.clone() }),
        Command::PauseSchedule(PauseSchedule { tenant: TENANT, name: name.clone(), paused: true }),
        fire(0, true),
        Command::SkipRuns(SkipRuns {
            tenant: TENANT,
            name,
            expected_ms: DUE_MS,
            next_ms: 7,
            reason: "b".to_owned(),
            wall_ms: 8,
        }),
    ]
    .map(|command| hex(&Entry { time_ms: 0x01020304, command }.encode().unwrap()));
    let header = |kind: &str| format!("1300{kind}000403020100000000");
    assert_eq!(
        encoded,
        [
            format!("{}020161{defined}{due}01", header("3d")),
            format!("{}020161", header("3e")),
            format!("{}02016101", header("3f")),
            format!("{}02016101{due}{due}e0f4f4c2b134010085a0f1c2b134", header("40")),
            format!("{}020161{due}07016208", header("41")),
        ]
    );
    applied(&mut state, fire(0, false)).answer.unwrap();
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    assert_eq!(hex(&rows[&vec![54, 0, 0, 0, 2, b'a']]), format!("{defined}01000000"));
    let run = format!("01{due}85a0f1c2b1340001");
    assert_eq!(hex(&rows[&vec![55, 0, 0, 0, 2, b'a']]), format!("00e0f4f4c2b134{due}00{run}0101"));
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    let changed: std::collections::BTreeMap<_, _> = state.take_dirty_rows().into_iter().collect();
    assert!(rows.iter().all(|(key, value)| changed[key].as_ref() == Some(value)));
}
