//! Dependencies between the tasks of a job, case by case.

use grey_core::{
    BlobReference, Broken, Cancel, Command, Effect, Entry, Epoch, FlowSubmission, HistoryRecord, Items,
    JobId, Outcome, Rejection, Source, StageInput, StageSubmission, State, Target, TaskId, TaskRange,
    WorkerId, limits, plan,
};
use grey_proof::Digest;

use crate::support::{TENANT, applied, finished, founded, founded_at_newest, register, report, spec, submit};

const JOB: JobId = JobId(1);

fn stage(after: &[u32]) -> StageSubmission {
    StageSubmission { groups: 1, after: after.to_vec(), inputs: Vec::new(), items: None }
}

fn with_flow(groups: &[(&str, u32)], flow: FlowSubmission) -> Command {
    let mut body = submit(groups.iter().map(|(name, count)| (spec(name), *count)).collect());
    body.flow = flow;
    Command::Submit(body)
}

/// A cluster with a worker and a job with this flow.
fn submitted(groups: &[(&str, u32)], flow: FlowSubmission) -> State {
    let (mut state, _) = founded();
    applied(&mut state, register(1, 1, 100, vec![]));
    applied(&mut state, with_flow(groups, flow)).answer.unwrap();
    state
}

/// Places all tasks that can be placed, and returns them.
fn place(state: &mut State) -> Vec<u64> {
    let planned = plan(state, 1_000);
    let tasks = planned.placements.iter().flat_map(|placement| placement.tasks.tasks());
    let tasks: Vec<u64> = tasks.map(|task| task.0).collect();
    applied(state, Command::Plan(planned));
    tasks
}

fn finish(state: &mut State, first: u64, count: u32, outcome: Outcome) -> Vec<Effect> {
    let run = finished(TaskRange { first: TaskId(first), count }, Epoch(1), outcome);
    let body = report(state, WorkerId(1), vec![], vec![run]);
    applied(state, Command::Report(body)).effects
}

fn counts(state: &State) -> (u64, u64, u64) {
    let counts = state.jobs()[&JOB].counts;
    (counts.completed, counts.failed, counts.cancelled)
}

#[test]
fn a_stage_is_placed_when_every_task_that_it_waits_for_has_succeeded() {
    // Given 2 tasks, 2 that each wait for them, and 1 that waits for these 2.
    let stages = vec![stage(&[]), stage(&[0]), stage(&[0]), stage(&[1, 2])];
    let flow = FlowSubmission { stages, ..FlowSubmission::default() };
    let mut state = submitted(&[("a", 2), ("b", 1), ("c", 1), ("d", 1)], flow);
    // When they end one after another, then each stage is placed once its dependencies have succeeded.
    assert_eq!(place(&mut state), [1, 2]);
    finish(&mut state, 1, 1, Outcome::Exited(0));
    assert_eq!(place(&mut state), [0u64; 0]);
    finish(&mut state, 2, 1, Outcome::Exited(0));
    assert_eq!(place(&mut state), [3, 4]);
    finish(&mut state, 4, 1, Outcome::Exited(0));
    assert_eq!(place(&mut state), [0u64; 0]);
    finish(&mut state, 3, 1, Outcome::Exited(0));
    assert_eq!(place(&mut state), [5]);
    let effects = finish(&mut state, 5, 1, Outcome::Exited(0));
    assert!(state.jobs().is_empty());
    let kept = effects.iter().any(|effect| matches!(effect, Effect::History(HistoryRecord::Flow(JOB, _))));
    assert!(kept, "the flow goes to history with its job");
}

#[test]
fn failed_task_cancels_only_dependent_stages() {
    let stages = vec![stage(&[]), stage(&[0]), stage(&[1]), stage(&[])];
    let flow = FlowSubmission { stages, ..FlowSubmission::default() };
    let mut state = submitted(&[("a", 2), ("b", 3), ("c", 4), ("free", 1)], flow);
    assert_eq!(place(&mut state), [1, 2, 10]);
    // The first failure is retried, so it cancels nothing.
    finish(&mut state, 1, 1, Outcome::Exited(1));
    assert_eq!(counts(&state), (0, 0, 0));
    applied(&mut state, Command::Tick);
    let tick = Entry { time_ms: state.meta().time_ms + 5_000, command: Command::Tick };
    let index = state.applied_index() + 1;
    grey_core::apply(&mut state, 1, index, &tick.encode().unwrap()).unwrap();
    assert_eq!(place(&mut state), [1]);
    let run = finished(TaskRange::single(TaskId(1)), Epoch(2), Outcome::Exited(1));
    let body = report(&state, WorkerId(1), vec![], vec![run]);
    applied(&mut state, Command::Report(body));
    assert_eq!(counts(&state), (0, 1, 7), "b and c are cancelled; a's other task and the free one go on");
    finish(&mut state, 2, 1, Outcome::Exited(0));
    finish(&mut state, 10, 1, Outcome::Exited(0));
    assert!(state.jobs().is_empty());
}

#[test]
fn job_holds_no_more_tasks_than_its_parallel_limit() {
    let flow = FlowSubmission { parallel: Some(2), ..FlowSubmission::default() };
    let mut state = submitted(&[("a", 5)], flow);
    assert_eq!(place(&mut state), [1, 2]);
    assert_eq!(place(&mut state), [0u64; 0]);
    finish(&mut state, 2, 1, Outcome::Exited(0));
    assert_eq!(place(&mut state), [3]);
    // A plan with a waiting stage is stale, and none of it is applied.
    let placements = vec![grey_core::Placement {
        worker: WorkerId(1),
        tasks: TaskRange { first: TaskId(4), count: 2 },
        epoch: Epoch(1),
    }];
    applied(&mut state, Command::Plan(grey_core::Plan { version: 1, placements }));
    assert_eq!(state.jobs()[&JOB].held(), 2);
    assert_eq!(state.meta().stale_placements, 2);
}

#[test]
fn job_at_parallel_limit_does_not_prevent_work_stealing() {
    // Given a worker with room for 10 tasks that holds 20, and a job that waits because of its own limit.
    let (mut state, _) = founded();
    applied(&mut state, register(1, 1, 21, vec![]));
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 20)]))).answer.unwrap();
    let limited = FlowSubmission { parallel: Some(1), ..FlowSubmission::default() };
    applied(&mut state, with_flow(&[("b", 3)], limited)).answer.unwrap();
    let placements = [(1, 20), (21, 1)].map(|(first, count)| grey_core::Placement {
        worker: WorkerId(1),
        tasks: TaskRange { first: TaskId(first), count },
        epoch: Epoch(1),
    });
    let plan = grey_core::Plan { version: grey_core::PLAN_VERSION, placements: placements.to_vec() };
    applied(&mut state, Command::Plan(plan)).answer.unwrap();
    // When another worker registers, then it gets some of the 20 tasks.
    applied(&mut state, register(2, 1, 100, vec![]));
    assert_eq!(place(&mut state), [0u64; 0]);
    let asked = grey_core::steal(&state, 100);
    assert_eq!(asked[&WorkerId(1)].len(), 10);
}

#[test]
fn job_is_cancelled_beyond_its_failure_limit() {
    let flow = FlowSubmission { max_failures: Some(1), ..FlowSubmission::default() };
    let mut specification = spec("a");
    specification.retries.failure = 0;
    let (mut state, _) = founded();
    applied(&mut state, register(1, 1, 4, vec![]));
    let mut body = submit(vec![(specification, 10)]);
    body.flow = flow;
    applied(&mut state, Command::Submit(body)).answer.unwrap();
    assert_eq!(place(&mut state), [1, 2, 3, 4]);
    finish(&mut state, 1, 1, Outcome::Exited(1));
    assert_eq!(counts(&state), (0, 1, 0));
    let effects = finish(&mut state, 2, 1, Outcome::TimedOut);
    assert_eq!(counts(&state), (0, 2, 8), "two had been started and are stopped, six never will be");
    let stopped = effects.iter().filter(|effect| matches!(effect, Effect::Stop { .. })).count();
    assert_eq!(stopped, 2);
    finish(&mut state, 3, 2, Outcome::Cancelled);
    assert!(state.jobs().is_empty());
}

#[test]
fn job_that_its_failure_limit_stops_does_not_end_before_the_failure() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 100, vec![]));
    let flow = FlowSubmission { max_failures: Some(0), ..FlowSubmission::default() };
    let once =
        grey_core::TaskSpec { retries: grey_core::Retries { failure: 0, infrastructure: 0 }, ..spec("a") };
    applied(&mut state, Command::Submit(grey_core::Submit { flow, ..submit(vec![(once, 2)]) }))
        .answer
        .unwrap();
    assert_eq!(place(&mut state), [1, 2]);
    finish(&mut state, 1, 1, Outcome::Exited(1));
    let ended_at_ms =
        finish(&mut state, 2, 1, Outcome::Cancelled).into_iter().find_map(|effect| match effect {
            Effect::History(HistoryRecord::Job(_, record)) => Some(record.ended_at_ms),
            _ => None,
        });
    assert_eq!(ended_at_ms, Some(5_007));
}

#[test]
fn cancel_stops_waiting_attempts_before_running_ones() {
    let mut state = submitted(&[("a", 4)], FlowSubmission::default());
    assert_eq!(place(&mut state), [1, 2, 3, 4]);
    let started = vec![grey_core::AttemptId { task: TaskId(3), epoch: Epoch(1) }];
    let body = report(&state, WorkerId(1), started, vec![]);
    applied(&mut state, Command::Report(body)).answer.unwrap();
    let cancel = grey_core::Cancel { tenant: TENANT, target: grey_core::Target::Job(JOB), wall_ms: 9_000 };
    let stopped =
        applied(&mut state, Command::Cancel(cancel)).effects.into_iter().filter_map(|effect| match effect {
            Effect::Stop { attempt, .. } => Some(attempt.task.0),
            _ => None,
        });
    assert_eq!(stopped.collect::<Vec<_>>(), [4, 2, 1, 3]);
}

#[test]
fn invalid_flow_is_refused_whole_with_its_field() {
    let takes = |number| StageSubmission {
        inputs: vec![StageInput { path: "in".to_owned(), sources: vec![Source::Stage(number)] }],
        ..stage(&[0])
    };
    let outside = StageSubmission {
        inputs: vec![StageInput { path: "../in".to_owned(), sources: vec![Source::Stage(0)] }],
        ..stage(&[0])
    };
    let wrong: Vec<(Vec<StageSubmission>, &str)> = vec![
        (vec![stage(&[1]), stage(&[0])], "after"),
        (vec![stage(&[0]), stage(&[])], "after"),
        (vec![stage(&[]), stage(&[7])], "after"),
        (vec![stage(&[])], "after"),
        (vec![stage(&[]), StageSubmission { groups: 0, ..stage(&[]) }], "after"),
        (vec![stage(&[]), takes(1)], "inputs_from"),
        (vec![stage(&[]), outside], "inputs_from"),
    ];
    for (stages, expected) in wrong {
        let (mut state, _) = founded();
        let flow = FlowSubmission { stages: stages.clone(), ..FlowSubmission::default() };
        let answer = applied(&mut state, with_flow(&[("a", 1), ("b", 1)], flow)).answer;
        let Err(Rejection::OutOfBounds { field, .. }) = answer else { panic!("{stages:?}: {answer:?}") };
        assert_eq!(field, expected, "{stages:?}");
        assert!(state.jobs().is_empty() && state.meta().jobs_submitted == 0);
    }
    let (mut state, _) = founded();
    let flow = FlowSubmission { parallel: Some(0), ..FlowSubmission::default() };
    assert!(applied(&mut state, with_flow(&[("a", 1)], flow)).answer.is_err());
}

#[test]
fn exec_key_covers_stage_inputs_and_items() {
    let taken = |count| grey_core::Stage {
        tasks: TaskRange::single(TaskId(9)),
        after: vec![0],
        inputs: vec![grey_core::OutputsOf {
            path: "in".to_owned(),
            tasks: vec![TaskRange { first: TaskId(1), count }],
        }],
        items: None,
    };
    let listed = |text: &[u8]| Items::Listed(BlobReference { digest: Digest::of(text), size_bytes: 9 });
    let with = |items| grey_core::Stage { inputs: Vec::new(), items, ..taken(1) };
    let spec = spec("a");
    let keys = [
        spec.exec_key(None),
        spec.exec_key(Some(&taken(1))),
        spec.exec_key(Some(&taken(2))),
        spec.exec_key(Some(&with(Some(Items::Numbers(1))))),
        spec.exec_key(Some(&with(Some(Items::Numbers(2))))),
        spec.exec_key(Some(&with(Some(listed(b"a"))))),
        spec.exec_key(Some(&with(Some(listed(b"b"))))),
    ];
    let distinct: std::collections::BTreeSet<Digest> = keys.into_iter().collect();
    assert_eq!(distinct.len(), keys.len());
    assert_eq!(spec.exec_key(Some(&with(None))), spec.exec_key(None));
}

#[test]
fn flow_submission_encoding_is_stable() {
    let inputs = vec![StageInput {
        path: "in".to_owned(),
        sources: vec![Source::Stage(0), Source::Tasks(TaskRange { first: TaskId(300), count: 2 })],
    }];
    let last =
        StageSubmission { groups: 1, after: vec![0], inputs, items: Some(grey_core::Items::Numbers(-3)) };
    let flow = FlowSubmission { parallel: Some(7), max_failures: Some(300), stages: vec![stage(&[]), last] };
    let entry = Entry { time_ms: 0x0102_0304, command: with_flow(&[("a", 2), ("b", 1)], flow) };
    let bytes = entry.encode().unwrap();
    assert_eq!(Entry::decode(&bytes).unwrap(), entry);
    assert_eq!(Digest::of(&bytes).to_string().get(..16), Some("0dd7d903e36b56be"));
}

#[test]
fn cancel_propagates_to_stages_that_depend_on_later_ones() {
    // Given the most stages that are allowed, each of which waits for 7 later ones in the list.
    let (mut state, _) = founded();
    let stages = limits::STAGES as u32;
    let mut job = submit((0..stages).map(|_| (spec("a"), 1)).collect());
    let stage = |number: u32| StageSubmission {
        groups: 1,
        after: (number + 1..(number + 8).min(stages)).collect(),
        inputs: Vec::new(),
        items: None,
    };
    job.flow.stages = (0..stages).map(stage).collect();
    applied(&mut state, Command::Submit(job)).answer.unwrap();
    // When the one without dependencies is cancelled.
    let last = Target::Task(TaskId(u64::from(stages)));
    let cancelled =
        applied(&mut state, Command::Cancel(Cancel { tenant: TENANT, target: last, wall_ms: 3_000 }));
    // Then all stages are cancelled, each because of one that it waited for.
    assert!(state.jobs().is_empty());
    let record = cancelled.effects.iter().find_map(|effect| match effect {
        Effect::History(HistoryRecord::Flow(_, record)) => Some(record),
        _ => None,
    });
    let broken = &record.unwrap().broken;
    assert_eq!(broken.last(), Some(&Some(Broken::Own)));
    let after = |broken: &Option<Broken>| matches!(broken, Some(Broken::After(_)));
    assert!(broken[..broken.len() - 1].iter().all(after));
}
