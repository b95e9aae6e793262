//! Verification of tasks by re-execution.

mod sampling;

use grey_core::{
    AbandonVerification, Answer, Applied, Command, Content, Effect, Entry, Epoch, EventKind, JobId,
    LoseWorker, Outcome, RaiseFeatureLevel, Rejection, ReleaseStorage, Retained, SetRetention,
    StartVerification, State, TaskId, TaskOptions, TaskRange, TaskSpec, TenantId, Verdict, VerdictCounts,
    VerifyTask, WorkerId, apply, limits, plan,
};
use grey_proof::Digest;

use crate::support::{TENANT, applied, compared, finished, founded, pass, register, report, spec, submit};

/// A cluster with workers on the nodes 1, 2, …
fn cluster(workers: u8) -> State {
    cluster_at(grey_core::NEWEST_FEATURE_LEVEL, workers)
}

fn cluster_at(level: u16, workers: u8) -> State {
    let (mut state, _) = founded();
    for level in state.feature_level() + 1..=level {
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    for node in 1..=workers {
        applied(&mut state, register(node, 1, 64, Vec::new())).answer.unwrap();
    }
    state
}

fn verified(name: &str) -> TaskSpec {
    TaskSpec { options: TaskOptions { reexecutions: Some(1), ..TaskOptions::default() }.into(), ..spec(name) }
}

/// Places everything that waits, and returns the worker of each task.
fn place(state: &mut State) -> Vec<(TaskId, WorkerId)> {
    let mut placed = Vec::new();
    loop {
        let planned = plan(state, 100);
        if planned.placements.is_empty() {
            return placed;
        }
        let applied = applied(state, Command::Plan(planned));
        assert!(matches!(applied.answer, Ok(Answer::Planned { stale: 0, .. })), "{:?}", applied.answer);
        for effect in applied.effects {
            if let Effect::Assign(assignment) = effect {
                assert!(assignment.spec.options.is_empty(), "a worker learns that its result is checked");
                let tasks = assignment.placement.tasks.tasks();
                placed.extend(tasks.map(|task| (task, assignment.placement.worker)));
            }
        }
    }
}

/// Reports the end of a task whose standard output is `output`.
fn end(state: &mut State, task: TaskId, outcome: Outcome, output: &str) -> Applied {
    let live = &state.live()[&task];
    let worker = live.phase.worker().unwrap();
    let mut ended = finished(TaskRange::single(task), live.epoch, outcome);
    ended.result.stdout = Content::Inline(output.as_bytes().to_vec());
    let body = report(state, worker, Vec::new(), vec![ended]);
    let applied = applied(state, Command::Report(body));
    assert_eq!(applied.answer, Ok(Answer::Reported { duplicate: false }));
    applied
}

/// Starts the re-executions of a task, as the leader does.
fn start(state: &mut State, task: TaskId) -> (JobId, TaskRange) {
    let submission = submit(vec![(spec("again"), 1)]);
    let command = Command::StartVerification(Box::new(StartVerification { task, submission }));
    match applied(state, command).answer {
        Ok(Answer::Submitted { job, tasks, .. }) => (job, tasks),
        other => panic!("{other:?}"),
    }
}

fn verdicts(applied: &Applied) -> Vec<(JobId, TaskId, Verdict)> {
    let events = applied.effects.iter().filter_map(|effect| match effect {
        Effect::Event(event) => Some(event),
        _ => None,
    });
    let verdicts = events.filter_map(|event| match event.kind {
        EventKind::Verified { task, verdict } => Some((event.job, task, verdict)),
        _ => None,
    });
    verdicts.collect()
}

/// The verdicts that an entry has appended to the log.
fn leaves(applied: &Applied) -> Vec<grey_core::VerdictLeaf> {
    let leaves = applied.effects.iter().filter_map(|effect| match effect {
        Effect::History(grey_core::HistoryRecord::Verdict(leaf)) => Some((**leaf).clone()),
        _ => None,
    });
    leaves.collect()
}

/// The request of a verification of the first task of the first job, which has ended on node 1.
fn request(reexecutions: u16) -> VerifyTask {
    VerifyTask {
        tenant: TENANT,
        submitter: "auditor".to_owned(),
        job: JobId(1),
        tasks: TaskRange::single(TaskId(1)),
        ended_at_ms: Some(5_007),
        reexecutions,
        first: compared(TaskId(1), 1, 9),
        added: Default::default(),
    }
}

/// A cluster in which task 1 has ended on node 1.
fn with_ended_task(workers: u8) -> State {
    let mut state = cluster(1);
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer.unwrap();
    assert_eq!(place(&mut state), [(TaskId(1), WorkerId(1))]);
    end(&mut state, TaskId(1), Outcome::Exited(0), "hello\n");
    for node in 2..=workers {
        applied(&mut state, register(node, 1, 64, Vec::new())).answer.unwrap();
    }
    state
}

#[test]
fn verify_always_is_requested_by_entry_that_ends_task_and_reproduces_it_on_another_worker() {
    let mut state = cluster(3);
    applied(&mut state, Command::Submit(submit(vec![(verified("a"), 1)]))).answer.unwrap();
    let [(task, worker)] = place(&mut state)[..] else { panic!("not placed") };
    assert_eq!(state.verification(task), None);
    end(&mut state, task, Outcome::Exited(0), "42\n");
    let (found, request, row) = state.requested_verifications().next().unwrap();
    assert_eq!((found, request.submitter.as_str(), row.verdict), (task, "", None));
    assert_eq!(row.first.node, state.workers()[&worker].node);
    let (job, tasks) = start(&mut state, task);
    assert_eq!((state.requested_verifications().count(), state.verified_by(job)), (0, Some(task)));
    let [(again, other)] = place(&mut state)[..] else { panic!("not placed") };
    assert_eq!(again, tasks.first);
    assert_ne!(other, worker, "the same worker checks itself");
    let ended = end(&mut state, again, Outcome::Exited(0), "42\n");
    assert_eq!(verdicts(&ended), [(JobId(1), task, Verdict::Reproduced)]);
    let found = leaves(&ended).remove(0).findings;
    assert_eq!((state.verification(task), found.checks.len(), found.started), (None, 1, Some(job)));
    assert_eq!(found.checks[0].0.result_hash, found.first.0.result_hash);
    assert_eq!(
        state.verdicts_of(JobId(1)),
        Some(VerdictCounts { reproduced: 1, ..VerdictCounts::default() })
    );
}

#[test]
fn re_executions_run_on_distinct_workers_and_different_hashes_leave_evidence() {
    let mut state = with_ended_task(4);
    applied(&mut state, Command::VerifyTask(request(3))).answer.unwrap();
    let (_, tasks) = start(&mut state, TaskId(1));
    assert_eq!(tasks.count, 3);
    let mut placed = place(&mut state);
    placed.sort_unstable_by_key(|(_, worker)| *worker);
    let workers: Vec<WorkerId> = placed.iter().map(|(_, worker)| *worker).collect();
    assert_eq!(workers, [WorkerId(2), WorkerId(3), WorkerId(4)]);
    let last = placed.iter().map(|(task, _)| (*task, end(&mut state, *task, Outcome::Exited(0), "pid 7\n")));
    let (_, ended) = last.last().unwrap();
    assert_eq!(verdicts(&ended), [(JobId(1), TaskId(1), Verdict::NotReproducible)]);
    let checks = leaves(&ended).remove(0).findings.checks;
    let nodes: Vec<Digest> = checks.iter().map(|(result, _)| result.node).collect();
    assert_eq!(nodes, [Digest([2; 32]), Digest([3; 32]), Digest([4; 32])]);
    assert!(checks.iter().all(|(result, _)| result.epoch == Epoch(1) && tasks.contains(result.task)));
}

#[test]
fn lost_re_execution_returns_to_free_worker_and_never_joins_another_one() {
    let mut state = with_ended_task(3);
    applied(&mut state, Command::VerifyTask(request(2))).answer.unwrap();
    start(&mut state, TaskId(1));
    assert_eq!(place(&mut state).len(), 2);
    let lose = Command::LoseWorker(LoseWorker { worker: WorkerId(2), incarnation: 1, session: 1 });
    applied(&mut state, lose).answer.unwrap();
    assert_eq!(place(&mut state), [], "the workers 1 and 3 have a result or an attempt");
    applied(&mut state, crate::support::announce(2, 1, 2, 64, Vec::new())).answer.unwrap();
    // The loss led to a short quarantine.
    pass(&mut state, 600_000);
    let [(_, worker)] = place(&mut state)[..] else { panic!("not placed") };
    assert_eq!(worker, WorkerId(2));
}

#[test]
fn verdict_is_inconclusive_without_comparable_result() {
    // A re-execution is cancelled, and another one has the same result.
    let mut state = with_ended_task(3);
    applied(&mut state, Command::VerifyTask(request(2))).answer.unwrap();
    let (job, _) = start(&mut state, TaskId(1));
    let cancel = grey_core::Cancel { tenant: TENANT, target: grey_core::Target::Job(job), wall_ms: 9_000 };
    let cancelled = applied(&mut state, Command::Cancel(cancel));
    assert_eq!(verdicts(&cancelled), [(JobId(1), TaskId(1), Verdict::Inconclusive)]);
    let reason = |applied: &Applied| leaves(applied).remove(0).findings.reason;
    assert_eq!(reason(&cancelled), "2 of 2 re-execution(s) ended without a result");
    // A timeout depends on the speed of the worker.
    applied(&mut state, Command::VerifyTask(request(1))).answer.unwrap();
    start(&mut state, TaskId(1));
    let [(again, _)] = place(&mut state)[..] else { panic!("not placed") };
    let ended = end(&mut state, again, Outcome::TimedOut, "");
    assert_eq!(verdicts(&ended), [(JobId(1), TaskId(1), Verdict::Inconclusive)]);
    assert_eq!(reason(&ended), "an attempt ended with `timed_out`, which can depend on its worker");
    // A secret of the task was removed meanwhile.
    applied(&mut state, Command::VerifyTask(request(1))).answer.unwrap();
    start(&mut state, TaskId(1));
    let [(again, _)] = place(&mut state)[..] else { panic!("not placed") };
    let ended = end(&mut state, again, Outcome::InputRefused, "");
    assert_eq!(reason(&ended), "an attempt ended with `input_refused`, so its program did not start");
    // The inputs are gone.
    applied(&mut state, Command::VerifyTask(request(1))).answer.unwrap();
    let abandon = AbandonVerification { task: TaskId(1), reason: "its inputs are gone".to_owned() };
    let abandoned = applied(&mut state, Command::AbandonVerification(abandon.clone()));
    assert_eq!(verdicts(&abandoned), [(JobId(1), TaskId(1), Verdict::Inconclusive)]);
    assert_eq!(reason(&abandoned), "its inputs are gone");
    let again = applied(&mut state, Command::AbandonVerification(abandon)).answer;
    assert_eq!(again, Err(Rejection::UnknownTask(TaskId(1))));
}

#[test]
fn request_is_refused_without_enough_other_workers_or_for_unknown_or_live_task() {
    let mut state = with_ended_task(2);
    let ask = |state: &mut State, body| applied(state, Command::VerifyTask(body)).answer;
    let Err(Rejection::OutOfBounds { field, limit, .. }) = ask(&mut state, request(2)) else { panic!() };
    assert_eq!((field.as_str(), limit), ("workers", 1));
    assert!(matches!(ask(&mut state, request(0)), Err(Rejection::OutOfBounds { limit: 8, .. })));
    assert!(matches!(ask(&mut state, request(9)), Err(Rejection::OutOfBounds { limit: 8, .. })));
    applied(&mut state, Command::Submit(submit(vec![(spec("b"), 1)]))).answer.unwrap();
    let live = VerifyTask {
        job: JobId(2),
        tasks: TaskRange::single(TaskId(2)),
        first: compared(TaskId(2), 1, 9),
        ..request(1)
    };
    assert_eq!(ask(&mut state, live.clone()), Err(Rejection::UnknownTask(TaskId(2))));
    place(&mut state);
    assert_eq!(ask(&mut state, live), Err(Rejection::UnknownTask(TaskId(2))));
    let missing = VerifyTask { job: JobId(3), ..request(1) };
    assert_eq!(ask(&mut state, missing), Err(Rejection::UnknownTask(TaskId(1))));
    // A repeated request joins the first one.
    assert_eq!(ask(&mut state, request(1)), Ok(Answer::Done));
    let before = state.verification(TaskId(1)).cloned();
    assert_eq!(ask(&mut state, VerifyTask { submitter: "other".to_owned(), ..request(1) }), Ok(Answer::Done));
    assert_eq!(state.verification(TaskId(1)).cloned(), before);
}

#[test]
fn re_executions_are_started_once_and_under_quota_of_tenant() {
    let mut state = with_ended_task(2);
    applied(&mut state, Command::VerifyTask(request(1))).answer.unwrap();
    let ask = |state: &mut State, tenant, count| {
        let submission = grey_core::Submit { tenant, ..submit(vec![(spec("again"), count)]) };
        let body = StartVerification { task: TaskId(1), submission };
        applied(state, Command::StartVerification(Box::new(body))).answer
    };
    assert_eq!(ask(&mut state, TenantId(1), 1), Err(Rejection::UnknownTask(TaskId(1))));
    assert!(matches!(ask(&mut state, TENANT, 2), Err(Rejection::OutOfBounds { .. })));
    let limit = |queued_tasks| {
        Command::SetTenantQuota(grey_core::SetTenantQuota {
            tenant: TENANT,
            weight_milli: None,
            queued_tasks: Some(queued_tasks),
            rate: None,
        })
    };
    applied(&mut state, limit(Some(0))).answer.unwrap();
    assert!(matches!(ask(&mut state, TENANT, 1), Err(Rejection::QueueFull { .. })));
    assert_eq!(state.requested_verifications().count(), 1, "the leader tries again");
    applied(&mut state, limit(None)).answer.unwrap();
    assert!(ask(&mut state, TENANT, 1).is_ok());
    assert_eq!(ask(&mut state, TENANT, 1), Err(Rejection::UnknownTask(TaskId(1))));
}

#[test]
fn verified_tasks_of_released_levels_count_from_submission_until_records_expire() {
    let mut state = cluster_at(35, 2);
    let most = u32::try_from(limits::TENANT_VERIFICATIONS).unwrap();
    let times_ms = Retained::ALL.map(|retained| (retained, 86_400_000));
    applied(&mut state, Command::SetRetention(SetRetention { times_ms: times_ms.into() })).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(verified("a"), most)]))).answer.unwrap();
    let more = |state: &mut State| applied(state, Command::Submit(submit(vec![(verified("b"), 1)]))).answer;
    let full =
        Rejection::QueueFull { what: "verified tasks".to_owned(), limit: limits::TENANT_VERIFICATIONS };
    assert_eq!(more(&mut state), Err(full.clone()));
    // One task ends, and the others never get a result.
    let (task, _) = place(&mut state)[0];
    end(&mut state, task, Outcome::Exited(0), "");
    let cancel =
        grey_core::Cancel { tenant: TENANT, target: grey_core::Target::Job(JobId(1)), wall_ms: 9_000 };
    applied(&mut state, Command::Cancel(cancel)).answer.unwrap();
    for attempt in state.live().keys().copied().collect::<Vec<_>>() {
        let live = &state.live()[&attempt];
        let ended = finished(TaskRange::single(attempt), live.epoch, Outcome::Cancelled);
        let body = report(&state, live.phase.worker().unwrap(), Vec::new(), vec![ended]);
        applied(&mut state, Command::Report(body)).answer.unwrap();
    }
    assert!(state.jobs().is_empty());
    assert_eq!(state.verdicts_of(JobId(1)).unwrap().total(), 1);
    assert!(more(&mut state).is_ok());
    let release = |until_ms| {
        Command::ReleaseStorage(ReleaseStorage { until_ms: [(Retained::History, until_ms)].into() })
    };
    applied(&mut state, release(8_999)).answer.unwrap();
    assert!(state.verification(task).is_some());
    applied(&mut state, release(9_000)).answer.unwrap();
    assert_eq!((state.verification(task), state.verdicts_of(JobId(1))), (None, None));
}

#[test]
fn verification_survives_checkpoint() {
    let mut state = with_ended_task(3);
    applied(&mut state, Command::VerifyTask(request(2))).answer.unwrap();
    start(&mut state, TaskId(1));
    place(&mut state);
    let rows = state.all_rows();
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    assert_eq!(read.verification(TaskId(1)), state.verification(TaskId(1)));
}

#[test]
fn verification_is_refused_below_its_feature_level() {
    let (mut state, _) = founded();
    for level in state.feature_level() + 1..14 {
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    for command in [Command::VerifyTask(request(1)), Command::Submit(submit(vec![(verified("a"), 1)]))] {
        let answer = applied(&mut state, command).answer;
        assert!(matches!(answer, Err(Rejection::FeatureLevel { needed: 14, .. })), "{answer:?}");
    }
}

#[test]
fn verification_commands_keep_their_encoding() {
    let submission = submit(vec![(TaskSpec { options: stopped_late().into(), ..spec("again") }, 1)]);
    let commands = [
        Command::VerifyTask(request(2)),
        Command::StartVerification(Box::new(StartVerification { task: TaskId(1), submission })),
        Command::AbandonVerification(AbandonVerification { task: TaskId(1), reason: "gone".to_owned() }),
    ];
    let digests = commands.map(|command| {
        let entry = Entry { time_ms: 7, command };
        let bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        assert_eq!(grey_core::level_of_entry(&bytes), Some(14));
        let mut longer = bytes.clone();
        longer.push(0);
        assert!(apply(&mut cluster(1), 1, 99, &longer).unwrap().answer.is_err());
        Digest::of(&bytes).to_string().chars().take(16).collect::<String>()
    });
    assert_eq!(digests, ["37b3732028ca09f8", "0fda3c1f968d7bf7", "9d9fa747e4cd2746"]);
}

fn stopped_late() -> TaskOptions {
    TaskOptions { stop_grace_ms: Some(9), ..TaskOptions::default() }
}
