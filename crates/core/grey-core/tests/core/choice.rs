//! Order and placement of tasks: priority with age, constraints and devices. Also changes of timeouts.

use grey_core::{
    Abilities, Answer, AttemptId, ChangeTimeout, Command, Constraints, Devices, Effect, Entry, Epoch,
    HistoryRecord, Outcome, Placement, Plan, Rejection, ResolveTasks, SandboxLevel, State, Target, TaskId,
    TaskRange, TaskSpec, TenantId, Tier, TimeoutWarning, WorkerId, apply, limits, plan,
};
use proptest::prelude::*;

use crate::support::{
    TENANT, announce, applied, finished, founded, founded_at_newest, register, report, spec, submit,
};

/// Advances cluster time in steps of at most the limit.
fn pass(state: &mut State, ms: u64) {
    let target_ms = state.meta().time_ms + ms;
    while state.meta().time_ms < target_ms {
        let time_ms = target_ms.min(state.meta().time_ms + limits::TIME_STEP_MS);
        let entry = Entry { time_ms, command: Command::Tick };
        let index = state.applied_index() + 1;
        apply(state, 1, index, &entry.encode().unwrap()).unwrap().answer.unwrap();
    }
}

fn with_priority(priority: u8) -> TaskSpec {
    TaskSpec { priority, ..spec("p") }
}

fn submit_one(state: &mut State, spec: TaskSpec) -> TaskId {
    let answer = applied(state, Command::Submit(submit(vec![(spec, 1)]))).answer;
    let Ok(Answer::Submitted { tasks, .. }) = answer else { panic!("{answer:?}") };
    tasks.first
}

/// The tenant's waiting tasks in the order of their queue.
fn line(state: &State) -> Vec<TaskId> {
    state.ready().get(&TENANT).into_iter().flatten().map(|key| key.task).collect()
}

#[test]
fn waiting_task_gains_one_priority_level_per_ageing_step() {
    let (mut state, _) = founded();
    let low = submit_one(&mut state, with_priority(10));
    // Given: 9 steps of waiting count less than 10 levels of priority, and as much as 9.
    pass(&mut state, 9 * limits::AGEING_STEP_MS);
    let (ten_above, nine_above) =
        (submit_one(&mut state, with_priority(20)), submit_one(&mut state, with_priority(19)));
    assert_eq!(line(&state), [ten_above, low, nine_above]);
    // When: the first task has waited for 10 steps.
    pass(&mut state, limits::AGEING_STEP_MS + 1);
    // Then: a later task with 10 more levels of priority goes behind it.
    let late = submit_one(&mut state, with_priority(20));
    assert_eq!(line(&state), [ten_above, low, nine_above, late]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn task_order_follows_priority_plus_age_at_any_time(
        steps in proptest::collection::vec((0u64..200_000, any::<u8>()), 1..30),
        later_ms in 0u64..2_000_000,
    ) {
        let (mut state, _) = founded();
        let mut submitted = Vec::new();
        for (wait_ms, priority) in steps {
            pass(&mut state, wait_ms);
            let at_ms = state.meta().time_ms;
            submitted.push((submit_one(&mut state, with_priority(priority)), at_ms, priority));
        }
        pass(&mut state, later_ms);
        // The current rank of a task: its priority levels in milliseconds of ageing, plus the time that it has waited.
        let now_ms = state.meta().time_ms;
        let worth = |at_ms: u64, priority: u8| u64::from(priority) * limits::AGEING_STEP_MS + (now_ms - at_ms);
        submitted.sort_by_key(|(task, at_ms, priority)| (core::cmp::Reverse(worth(*at_ms, *priority)), *task));
        let expected: Vec<TaskId> = submitted.iter().map(|(task, _, _)| *task).collect();
        prop_assert_eq!(line(&state), expected);
    }

    #[test]
    fn task_older_by_255_ageing_steps_precedes_any_priority(priority in any::<u8>(), mine in any::<u8>()) {
        let (mut state, _) = founded();
        let first = submit_one(&mut state, with_priority(mine));
        pass(&mut state, 255 * limits::AGEING_STEP_MS);
        submit_one(&mut state, with_priority(priority));
        prop_assert_eq!(line(&state)[0], first);
    }
}

/// 3 workers: w1 in zone b with 1 device, w2 in zone a with 2, w3 in zone b with none.
fn three_workers() -> State {
    let (mut state, _) = founded();
    for node in [1, 2, 3] {
        applied(&mut state, register(node, 1, 20, vec![])).answer.unwrap();
    }
    state
}

fn placed(state: &mut State) -> Vec<(WorkerId, TaskRange)> {
    let planned = plan(state, 1_000);
    let placements = planned.placements.iter().map(|one| (one.worker, one.tasks)).collect();
    let tasks: u64 = planned.placements.iter().map(|one| u64::from(one.tasks.count)).sum();
    let answer = applied(state, Command::Plan(planned)).answer;
    assert_eq!(answer, Ok(Answer::Planned { placed: tasks, stale: 0 }));
    placements
}

fn in_zone(zone: &str) -> Constraints {
    Constraints { labels: vec![("zone".to_owned(), zone.to_owned())], ..Constraints::default() }
}

fn gpus(count: u32) -> Vec<Devices> {
    vec![Devices { name: "gpu".to_owned(), count }]
}

#[test]
fn a_task_goes_only_where_its_constraints_hold() {
    let mut state = three_workers();
    let cases = [
        (TaskSpec { constraints: in_zone("a"), ..spec("zone") }, Some(WorkerId(2))),
        (TaskSpec { devices: gpus(2), ..spec("two devices") }, Some(WorkerId(2))),
        (TaskSpec { devices: gpus(1), constraints: in_zone("b"), ..spec("both") }, Some(WorkerId(1))),
        (TaskSpec { devices: gpus(3), ..spec("too many") }, None),
        (TaskSpec { constraints: in_zone("c"), ..spec("nowhere") }, None),
        (
            TaskSpec {
                constraints: Constraints { tier: Tier::Hardware, ..Constraints::default() },
                ..spec("trust")
            },
            None,
        ),
        (
            TaskSpec {
                constraints: Constraints { sandbox: SandboxLevel::PidNamespace, ..in_zone("a") },
                ..spec("sandbox")
            },
            Some(WorkerId(2)),
        ),
    ];
    for (spec, expected) in cases {
        let name = spec.name.clone();
        let task = submit_one(&mut state, spec);
        let found = placed(&mut state).into_iter().find(|(_, tasks)| tasks.contains(task));
        assert_eq!(found.map(|(worker, _)| worker), expected, "{name}");
    }
}

#[test]
fn placement_violating_constraints_is_stale() {
    let mut state = three_workers();
    let task = submit_one(&mut state, TaskSpec { constraints: in_zone("a"), ..spec("zone") });
    let placement = Placement { worker: WorkerId(1), tasks: TaskRange::single(task), epoch: Epoch(1) };
    let answer = applied(&mut state, Command::Plan(Plan { version: 3, placements: vec![placement] })).answer;
    assert_eq!(answer, Ok(Answer::Planned { placed: 0, stale: 1 }));
}

#[test]
fn excess_device_tasks_leave_no_device_idle() {
    let mut state = three_workers();
    let body = submit(vec![(TaskSpec { devices: gpus(1), ..spec("gpu") }, 5)]);
    applied(&mut state, Command::Submit(body)).answer.unwrap();
    placed(&mut state);
    let charged = |state: &State, worker: u32| state.workers()[&WorkerId(worker)].devices[0].charged;
    assert_eq!(charged(&state, 1) + charged(&state, 2), 3);
    assert!(
        charged(&state, 1) >= 1 && charged(&state, 2) >= 2,
        "no device lies idle while a task waits for one"
    );
    // When: a task ends, its device is free again.
    let task = state.live().iter().find(|(_, live)| live.phase.worker() == Some(WorkerId(1))).unwrap().0;
    let run = finished(TaskRange::single(*task), Epoch(1), Outcome::Exited(0));
    let before = charged(&state, 1);
    let body = report(&state, WorkerId(1), vec![], vec![run]);
    applied(&mut state, Command::Report(body)).answer.unwrap();
    assert_eq!(charged(&state, 1), before - 1);
}

#[test]
fn invalid_devices_or_label_constraints_are_refused_with_field() {
    let (mut state, _) = founded();
    let named = |name: &str, count| vec![Devices { name: name.to_owned(), count }];
    let twice = [gpus(1), gpus(1)].concat();
    for devices in
        [named("", 1), named("GPU", 1), named("a-b", 1), named("gpu", 0), named("gpu", 1_025), twice]
    {
        let body = submit(vec![(TaskSpec { devices, ..spec("a") }, 1)]);
        let answer = applied(&mut state, Command::Submit(body)).answer;
        let Err(Rejection::OutOfBounds { field, .. }) = answer else { panic!("{answer:?}") };
        assert_eq!(field, "tasks[0].devices");
    }
    let unsorted = [("b", "1"), ("a", "1")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    let constraints = Constraints { labels: unsorted.to_vec(), ..Constraints::default() };
    let answer =
        applied(&mut state, Command::Submit(submit(vec![(TaskSpec { constraints, ..spec("a") }, 1)]))).answer;
    let Err(Rejection::OutOfBounds { field, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!(field, "tasks[0].constraints.labels");
}

fn change(state: &mut State, tenant: TenantId, target: Target, timeout_ms: u64) -> grey_core::Applied {
    applied(state, Command::ChangeTimeout(ChangeTimeout { tenant, target, timeout_ms }))
}

#[test]
fn timeout_change_reaches_running_retried_and_unstarted_tasks() {
    let (mut state, _) = founded();
    applied(&mut state, register(1, 1, 2, vec![])).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 4)]))).answer.unwrap();
    placed(&mut state);
    let (job, task) = (Target::Job(grey_core::JobId(1)), |number| Target::Task(TaskId(number)));
    // When: the timeout of one running task is changed.
    let one = change(&mut state, TENANT, task(1), 5_000);
    assert_eq!(one.answer, Ok(Answer::TimeoutChanged { tasks: 1 }));
    let told = Effect::ChangeTimeout {
        worker: WorkerId(1),
        attempts: vec![AttemptId { task: TaskId(1), epoch: Epoch(1) }],
        timeout_ms: 5_000,
    };
    assert_eq!(one.effects, [told]);
    // Then: a waiting task of an array cannot change alone, and another tenant changes nothing.
    let not_started = change(&mut state, TENANT, task(3), 5_000).answer;
    assert!(matches!(not_started, Err(Rejection::NotStarted { .. })), "{not_started:?}");
    let foreign = change(&mut state, TenantId(1), task(1), 5_000).answer;
    assert_eq!(foreign, Err(Rejection::UnknownTask(TaskId(1))));
    for (wrong, said) in [(0, "is zero"), (limits::TIMEOUT_MS + 1, "is too long")] {
        let answer = change(&mut state, TENANT, job, wrong).answer;
        assert!(
            matches!(&answer, Err(Rejection::OutOfBounds { problem, .. }) if problem == said),
            "{answer:?}"
        );
    }
    // When: the first task fails and is retried, it keeps its own timeout.
    let run = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(1));
    let body = report(&state, WorkerId(1), vec![], vec![run]);
    applied(&mut state, Command::Report(body)).answer.unwrap();
    pass(&mut state, 1_000);
    let planned = plan(&state, 1);
    let effects = applied(&mut state, Command::Plan(planned)).effects;
    let timeouts = |effects: &[Effect]| -> Vec<(TaskId, u64)> {
        let assigned = effects.iter().filter_map(|effect| match effect {
            Effect::Assign(one) => Some((one.placement.tasks.first, one.timeout_ms)),
            _ => None,
        });
        assigned.collect()
    };
    assert_eq!(timeouts(&effects), [(TaskId(1), 5_000)]);
    // When: the timeout of the job is changed, all 4 tasks have it.
    let all = change(&mut state, TENANT, job, 9_000);
    assert_eq!(all.answer, Ok(Answer::TimeoutChanged { tasks: 4 }));
    applied(&mut state, register(2, 1, 9, vec![])).answer.unwrap();
    let planned = plan(&state, 10);
    let effects = applied(&mut state, Command::Plan(planned)).effects;
    assert_eq!(timeouts(&effects), [(TaskId(3), 9_000)]);
    // When: a worker registers again, it gets the timeout again, because the first message may have been lost.
    let holding = vec![AttemptId { task: TaskId(2), epoch: Epoch(1) }];
    let effects = applied(&mut state, announce(1, 1, 2, 2, holding)).effects;
    let again = effects.iter().filter(|effect| matches!(effect, Effect::ChangeTimeout { .. })).count();
    assert_eq!(again, 1);
    // Then: an ended task has no timeout.
    change(&mut state, TENANT, Target::Task(TaskId(99)), 1).answer.unwrap_err();
}

#[test]
fn changed_timeout_of_a_single_task_is_in_the_record_of_its_job() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 2, vec![])).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer.unwrap();
    placed(&mut state);
    change(&mut state, TENANT, Target::Task(TaskId(1)), 5_000).answer.unwrap();
    let run = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(0));
    let body = report(&state, WorkerId(1), vec![], vec![run]);
    let effects = applied(&mut state, Command::Report(body)).effects;
    let recorded = effects.iter().find_map(|effect| match effect {
        Effect::History(HistoryRecord::Job(_, record)) => Some(record.groups[0].1.timeout_ms),
        _ => None,
    });
    assert_eq!(recorded, Some(5_000));
}

#[test]
fn changed_timeout_of_one_warned_task_marks_its_array_for_the_cache() {
    let (mut state, _) = founded_at_newest();
    let Command::RegisterWorker(mut worker) = register(1, 1, 2, vec![]) else { panic!("no registration") };
    worker.abilities = Abilities::for_all_options();
    applied(&mut state, Command::RegisterWorker(worker)).answer.unwrap();
    let mut warned = spec("a");
    warned.options.cache = Some(());
    warned.options.warning = Some(TimeoutWarning::DEFAULT);
    applied(&mut state, Command::Submit(submit(vec![(warned, 2)]))).answer.unwrap();
    let (job, misses) = (grey_core::JobId(1), vec![(TaskId(1), None), (TaskId(2), None)]);
    let found = ResolveTasks { job, misses, hits: Vec::new(), wall_ms: 0, added: Default::default() };
    applied(&mut state, Command::ResolveTasks(found)).answer.unwrap();
    placed(&mut state);
    let is_marked = |state: &State| state.spec(TaskId(1)).unwrap().job_facts().was_retimed;
    assert!(!is_marked(&state));
    // The array keeps its timeout, so only the mark tells a lookup that this result may be partial.
    change(&mut state, TENANT, Target::Task(TaskId(2)), 5_000).answer.unwrap();
    assert!(is_marked(&state));
}
