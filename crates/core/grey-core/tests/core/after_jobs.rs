//! Jobs that start after other jobs, case by case.

use grey_core::{
    AfterJob, Answer, Cancel, Command, Effect, Entry, Epoch, HistoryRecord, JobId, JobRecord, Outcome,
    Rejection, State, Submit, Target, TaskId, TaskRange, TenantId, WorkerId, apply, limits, plan,
};

use crate::support::{TENANT, applied, finished, founded, founded_at_newest, register, report, spec, submit};

fn after(jobs: &[(u64, bool, Option<bool>)], tasks: u32) -> Submit {
    let mut job = submit(vec![(spec("later"), tasks)]);
    let jobs = jobs.iter().map(|(job, any_result, ended)| AfterJob {
        job: JobId(*job),
        any_result: *any_result,
        ended: *ended,
    });
    job.groups[0].spec.options.after_jobs = Some(jobs.collect());
    job
}

/// A cluster with a worker and a job `j1` of 2 tasks.
fn with_first() -> State {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 1_000, vec![]));
    let mut first = spec("first");
    first.retries.failure = 0;
    applied(&mut state, Command::Submit(submit(vec![(first, 2)]))).answer.unwrap();
    state
}

fn place(state: &mut State) -> Vec<u64> {
    let planned = plan(state, 1_000);
    let tasks = planned.placements.iter().flat_map(|placement| placement.tasks.tasks());
    let tasks = tasks.map(|task| task.0).collect();
    applied(state, Command::Plan(planned)).answer.unwrap();
    tasks
}

fn finish(state: &mut State, first: u64, count: u32, outcome: Outcome) {
    let run = finished(TaskRange { first: TaskId(first), count }, Epoch(1), outcome);
    let body = report(state, WorkerId(1), vec![], vec![run]);
    applied(state, Command::Report(body)).answer.unwrap();
}

/// Applies ticks while one is due at once, and returns the records of jobs that ended.
fn settle(state: &mut State) -> (usize, Vec<(JobId, JobRecord)>) {
    let (mut ticks, mut ended) = (0, Vec::new());
    while state.next_deadline_ms().is_some_and(|due_ms| due_ms <= state.meta().time_ms) {
        ticks += 1;
        for effect in applied(state, Command::Tick).effects {
            if let Effect::History(HistoryRecord::Job(job, record)) = effect {
                ended.push((job, *record));
            }
        }
    }
    (ticks, ended)
}

fn ask(state: &mut State, job: Submit) -> Result<Answer, Rejection> {
    applied(state, Command::Submit(job)).answer
}

#[test]
fn job_starts_once_all_jobs_before_it_have_succeeded() {
    let mut state = with_first();
    ask(&mut state, after(&[(1, false, None)], 3)).unwrap();
    ask(&mut state, after(&[(1, true, None), (2, false, None)], 1)).unwrap();
    assert_eq!(place(&mut state), [1, 2]);
    finish(&mut state, 1, 1, Outcome::Exited(0));
    assert_eq!(settle(&mut state).0, 0);
    assert_eq!(place(&mut state), [0u64; 0]);
    finish(&mut state, 2, 1, Outcome::Exited(0));
    assert_eq!(settle(&mut state), (1, vec![]));
    assert_eq!(place(&mut state), [3, 4, 5]);
    finish(&mut state, 3, 3, Outcome::Exited(0));
    settle(&mut state);
    assert_eq!(place(&mut state), [6]);
    assert!(state.job_wait(JobId(3)).is_none());
}

#[test]
fn plan_cannot_start_a_job_that_waits() {
    let mut state = with_first();
    ask(&mut state, after(&[(1, false, None)], 3)).unwrap();
    let tasks = TaskRange { first: TaskId(3), count: 1 };
    let placements = vec![grey_core::Placement { worker: WorkerId(1), tasks, epoch: Epoch(1) }];
    let answer = applied(&mut state, Command::Plan(grey_core::Plan { version: 1, placements })).answer;
    assert_eq!(answer, Ok(Answer::Planned { placed: 0, stale: 1 }));
}

#[test]
fn failure_cancels_dependents_and_theirs_and_the_record_names_the_cause() {
    let mut state = with_first();
    ask(&mut state, after(&[(1, false, None)], 3)).unwrap();
    ask(&mut state, after(&[(2, false, None)], 1)).unwrap();
    ask(&mut state, after(&[(1, true, None)], 1)).unwrap();
    place(&mut state);
    finish(&mut state, 1, 1, Outcome::Exited(1));
    finish(&mut state, 2, 1, Outcome::Exited(0));
    let (ticks, ended) = settle(&mut state);
    assert_eq!(ticks, 1, "a chain ends within an entry");
    let causes: Vec<_> = ended
        .iter()
        .map(|(job, record)| (job.0, record.counts.cancelled, record.groups[0].1.options.unmet_job))
        .collect();
    assert_eq!(causes, [(2, 3, Some(JobId(1))), (3, 1, Some(JobId(2)))]);
    // The end of a failed job suffices for the last one.
    assert_eq!(place(&mut state), [7]);
}

#[test]
fn cancelled_job_counts_as_unsuccessful_and_a_waiting_one_can_be_cancelled() {
    let mut state = with_first();
    ask(&mut state, after(&[(1, false, None)], 1)).unwrap();
    ask(&mut state, after(&[(1, false, None)], 1)).unwrap();
    let cancel =
        |job| Command::Cancel(Cancel { tenant: TENANT, target: Target::Job(JobId(job)), wall_ms: 3_000 });
    applied(&mut state, cancel(3)).answer.unwrap();
    assert!(state.job_wait(JobId(3)).is_none());
    applied(&mut state, cancel(1)).answer.unwrap();
    assert_eq!(settle(&mut state).1.len(), 1);
    assert!(state.jobs().is_empty());
}

#[test]
fn job_that_had_ended_counts_by_its_record() {
    let mut state = with_first();
    place(&mut state);
    finish(&mut state, 1, 2, Outcome::Exited(0));
    assert_eq!(ask(&mut state, after(&[(1, false, None)], 1)), Err(Rejection::JobJustEnded(JobId(1))));
    ask(&mut state, after(&[(1, false, Some(true))], 1)).unwrap();
    ask(&mut state, after(&[(1, true, Some(false))], 1)).unwrap();
    assert_eq!(place(&mut state), [3, 4]);
    // It is accepted, so that the outcome does not depend on the time of the submission.
    ask(&mut state, after(&[(1, false, Some(false))], 1)).unwrap();
    assert_eq!(settle(&mut state).1[0].1.groups[0].1.options.unmet_job, Some(JobId(1)));
}

#[test]
fn foreign_missing_and_malformed_dependencies_are_refused() {
    let mut state = with_first();
    let foreign = Submit { tenant: TenantId(1), ..after(&[(1, false, None)], 1) };
    assert_eq!(ask(&mut state, foreign), Err(Rejection::UnknownJob(JobId(1))));
    for missing in [0, 2, u64::MAX] {
        let refused = ask(&mut state, after(&[(missing, false, Some(true))], 1));
        assert_eq!(refused, Err(Rejection::UnknownJob(JobId(missing))));
    }
    let many: Vec<_> = (1..=limits::AFTER_JOBS as u64 + 1).map(|job| (job, false, None)).collect();
    let mut second = after(&[(1, false, None)], 1);
    second.groups.insert(0, submit(vec![(spec("x"), 1)]).groups.remove(0));
    let mut noted = submit(vec![(spec("x"), 1)]);
    noted.groups[0].spec.options.unmet_job = Some(JobId(1));
    for wrong in
        [after(&[], 1), after(&[(1, false, None), (1, true, None)], 1), after(&many, 1), second, noted]
    {
        assert!(matches!(ask(&mut state, wrong), Err(Rejection::OutOfBounds { .. })));
    }
}

#[test]
fn end_of_a_job_reaches_many_dependents_in_bounded_entries() {
    let mut state = with_first();
    let dependents = 3 * limits::RELEASED_GROUPS;
    for _ in 0..dependents {
        let entry = Entry { time_ms: 0, command: Command::Submit(after(&[(1, false, None)], 1)) };
        let index = state.applied_index() + 1;
        apply(&mut state, 1, index, &entry.encode().unwrap()).unwrap().answer.unwrap();
    }
    assert_eq!(place(&mut state), [1, 2]);
    finish(&mut state, 1, 2, Outcome::Exited(0));
    let (ticks, _) = settle(&mut state);
    assert!((3..=4).contains(&ticks), "{ticks}");
    assert_eq!(state.ready().values().flat_map(|waiting| waiting.iter()).count(), dependents);
}

#[test]
fn dependencies_need_their_feature_level() {
    let (mut state, _) = founded();
    let entry = Entry { time_ms: 0, command: Command::Submit(after(&[(1, false, None)], 1)) };
    let refused = Rejection::FeatureLevel { needed: 19, in_force: 3 };
    assert_eq!(apply(&mut state, 1, 2, &entry.encode().unwrap()).unwrap().answer, Err(refused));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Published bytes of the options and the rows.
#[test]
fn published_bytes_stay_the_same() {
    let mut state = with_first();
    let mut options = after(&[(1, false, None), (300, true, Some(false))], 1).groups.remove(0).spec.options;
    options.unmet_job = Some(JobId(9));
    assert_eq!(hex(&postcard::to_vec(&options).unwrap()), "020f0902010000ac0201010010 0109".replace(' ', ""));
    ask(&mut state, after(&[(1, true, None)], 1)).unwrap();
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    assert_eq!(hex(&rows[&vec![52, 0, 0, 0, 0, 0, 0, 0, 2]]), "01010100");
    let cancel = Cancel { tenant: TENANT, target: Target::Job(JobId(1)), wall_ms: 3_000 };
    applied(&mut state, Command::Cancel(cancel)).answer.unwrap();
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    assert_eq!(hex(&rows[&vec![53, 0, 0, 0, 0, 0, 0, 0, 1]]), "00b817");
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    let changed: std::collections::BTreeMap<_, _> = state.take_dirty_rows().into_iter().collect();
    assert!(rows.iter().all(|(key, value)| changed[key].as_ref() == Some(value)));
}
