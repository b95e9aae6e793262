//! Enforced limits of tasks, and the least isolation of a cluster and of a tenant.

use grey_core::{
    Abilities, Ability, Command, Entry, Epoch, ExecutorKind, FullObstacle, LimitsObstacle, Outcome,
    RegisterWorker, Rejection, SandboxLevel, SetIsolation, State, TaskId, TaskLimits, TaskOptions, TaskRange,
    TaskSpec, TenantId, WorkerId, apply, limits, plan,
};

use crate::support::{TENANT, applied, finished, founded, founded_at_newest, register, report, spec, submit};

const CAPS: TaskLimits = TaskLimits {
    cpu_millicores: Some(500),
    memory_bytes: Some(64 << 20),
    disk_bytes: None,
    processes: Some(64),
    open_files: None,
};

fn capped(caps: TaskLimits) -> TaskSpec {
    TaskSpec { options: TaskOptions { limits: Some(caps), ..TaskOptions::default() }.into(), ..spec("a") }
}

fn set(tenant: Option<TenantId>, least: Option<SandboxLevel>) -> Command {
    Command::SetIsolation(SetIsolation { tenant, least })
}

fn encoded(command: Command) -> Vec<u8> {
    Entry { time_ms: 0, command }.encode().unwrap()
}

/// Submits a task and returns it as stored.
fn stored(state: &mut State, spec: TaskSpec) -> TaskSpec {
    applied(state, Command::Submit(submit(vec![(spec, 1)]))).answer.unwrap();
    let task = TaskId(state.meta().tasks_submitted);
    state.spec(task).unwrap().as_ref().clone()
}

#[test]
fn settings_raise_the_isolation_of_later_tasks_only() {
    let (mut state, _) = founded_at_newest();
    assert_eq!(stored(&mut state, spec("a")), spec("a"));
    applied(&mut state, set(Some(TENANT), Some(SandboxLevel::PidNamespace))).answer.unwrap();
    let raised = stored(&mut state, spec("a"));
    assert_eq!(raised.least_isolation(), SandboxLevel::PidNamespace);
    assert!(raised.options.is_empty());
    applied(&mut state, set(None, Some(SandboxLevel::Limits))).answer.unwrap();
    assert_eq!(state.least_isolation(TENANT), SandboxLevel::Limits);
    let limited = stored(&mut state, spec("a"));
    assert_eq!(limited.options.limits, Some(TaskLimits::default()));
    // The constraints also go to workers that do not know the level.
    assert_eq!(limited.constraints.sandbox, SandboxLevel::PidNamespace);
    assert_eq!(stored(&mut state, capped(CAPS)).options.limits, Some(CAPS));
    let noop = TaskSpec { executor: ExecutorKind::Noop, command: Vec::new(), ..spec("n") };
    assert_eq!(stored(&mut state, noop.clone()), noop);
    // The first task is unchanged.
    assert_eq!(**state.spec(TaskId(1)).unwrap(), spec("a"));
    applied(&mut state, set(None, None)).answer.unwrap();
    assert_eq!(state.least_isolation(TENANT), SandboxLevel::PidNamespace);
}

#[test]
fn setting_is_refused_for_unknown_tenant_and_below_its_feature_level() {
    let (mut state, _) = founded_at_newest();
    let unknown = TenantId(99);
    let answer = applied(&mut state, set(Some(unknown), Some(SandboxLevel::Limits))).answer;
    assert_eq!(answer, Err(Rejection::UnknownTenant(unknown)));
    let (mut state, _) = founded();
    for command in [set(None, None), Command::Submit(submit(vec![(capped(CAPS), 1)]))] {
        let answer = apply(&mut state, 1, 2, &encoded(command)).unwrap().answer;
        assert_eq!(answer, Err(Rejection::FeatureLevel { needed: 11, in_force: 3 }));
    }
}

#[test]
fn caps_below_the_least_of_a_program_are_refused() {
    let (mut state, _) = founded_at_newest();
    for (caps, field, limit) in [
        (TaskLimits { memory_bytes: Some(1), ..CAPS }, "memory_bytes", limits::MIN_MEMORY_CAP_BYTES),
        (TaskLimits { cpu_millicores: Some(9), ..CAPS }, "cpu_millicores", limits::MIN_CPU_CAP_MILLICORES),
        (TaskLimits { processes: Some(0), ..CAPS }, "processes", 1),
        (TaskLimits { open_files: Some(3), ..CAPS }, "open_files", limits::MIN_OPEN_FILES),
        (TaskLimits { disk_bytes: Some(u64::MAX), ..CAPS }, "disk_bytes", limits::RESOURCE_TOTAL),
    ] {
        let answer = applied(&mut state, Command::Submit(submit(vec![(capped(caps), 1)]))).answer;
        let Err(Rejection::OutOfBounds { field: found, limit: most, .. }) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!((found, most), (format!("tasks[0].{field}"), limit));
    }
}

#[test]
fn limited_task_waits_for_a_worker_that_enforces_limits() {
    let (mut state, _) = founded_at_newest();
    let announce = |state: &mut State, node: u8, abilities: Abilities| {
        let Command::RegisterWorker(body) = register(node, 1, 10, Vec::new()) else { panic!() };
        applied(state, Command::RegisterWorker(RegisterWorker { abilities, ..body })).answer.unwrap();
    };
    announce(
        &mut state,
        1,
        Abilities::from_iter([Ability::StopGrace, Ability::NoLimits(LimitsObstacle::NotDelegated)]),
    );
    let worker = &state.workers()[&WorkerId(1)];
    assert_eq!(worker.isolation(), SandboxLevel::PidNamespace);
    assert_eq!(worker.abilities.limits_obstacle(), Some(LimitsObstacle::NotDelegated));
    applied(&mut state, Command::Submit(submit(vec![(capped(CAPS), 1)]))).answer.unwrap();
    assert!(plan(&state, 10).placements.is_empty());
    announce(&mut state, 2, Abilities::from_iter([Ability::StopGrace, Ability::Limits]));
    assert_eq!(state.workers()[&WorkerId(2)].isolation(), SandboxLevel::Limits);
    let placements = plan(&state, 10).placements;
    assert_eq!(placements.iter().map(|placement| placement.worker).collect::<Vec<_>>(), [WorkerId(2)]);
}

#[test]
fn fully_isolated_task_waits_for_a_worker_that_enforces_the_level() {
    let (mut state, _) = founded_at_newest();
    let announce = |state: &mut State, node: u8, abilities: Abilities| {
        let Command::RegisterWorker(body) = register(node, 1, 10, Vec::new()) else { panic!() };
        applied(state, Command::RegisterWorker(RegisterWorker { abilities, ..body })).answer.unwrap();
    };
    applied(&mut state, set(Some(TENANT), Some(SandboxLevel::Full))).answer.unwrap();
    announce(
        &mut state,
        1,
        Abilities::from_iter([
            Ability::StopGrace,
            Ability::Limits,
            Ability::NoFullIsolation(FullObstacle::NoPrivateRoot),
        ]),
    );
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer.unwrap();
    // Then: the task has both levels' options, and the first worker gets only tasks without them.
    assert_eq!(state.spec(TaskId(1)).unwrap().least_isolation(), SandboxLevel::Full);
    assert_eq!(state.spec(TaskId(1)).unwrap().options.limits, Some(TaskLimits::default()));
    assert_eq!(state.workers()[&WorkerId(1)].abilities.full_obstacle(), Some(FullObstacle::NoPrivateRoot));
    assert!(plan(&state, 10).placements.is_empty());
    announce(&mut state, 2, Abilities::for_all_options());
    assert_eq!(state.workers()[&WorkerId(2)].isolation(), SandboxLevel::Full);
    let placements = plan(&state, 10).placements;
    assert_eq!(placements.iter().map(|placement| placement.worker).collect::<Vec<_>>(), [WorkerId(2)]);
}

#[test]
fn full_isolation_has_its_feature_level_and_needs_limits() {
    let level = |command: Command| grey_core::level_of_entry(&encoded(command)).unwrap();
    assert_eq!(level(set(None, Some(SandboxLevel::Full))), 17);
    let mut wanted = capped(CAPS);
    wanted.options.full_isolation = Some(());
    assert_eq!(level(Command::Submit(submit(vec![(wanted.clone(), 1)]))), 17);
    // The option has no content: its tag 5 and 0 bytes.
    let alone = TaskOptions { full_isolation: Some(()), ..TaskOptions::default() };
    assert_eq!(postcard::to_vec(&alone).unwrap(), [1, 5, 0]);
    wanted.options = alone.into();
    let (mut state, _) = founded_at_newest();
    let answer = applied(&mut state, Command::Submit(submit(vec![(wanted, 1)]))).answer;
    assert!(matches!(answer, Err(Rejection::OutOfBounds { .. })), "{answer:?}");
}

#[test]
fn published_forms_of_limits_and_settings_stay() {
    let options = capped(CAPS).options;
    let caps = [1, 0xf4, 3, 1, 0x80, 0x80, 0x80, 0x20, 0, 1, 64, 0];
    let expected = [&[1, 2, caps.len() as u8][..], &caps].concat();
    assert_eq!(postcard::to_vec(&options).unwrap(), expected);
    let entry = encoded(set(Some(TENANT), Some(SandboxLevel::Limits)));
    assert_eq!(entry, [&[11, 0, 38, 0][..], &[0; 8], &[1, 2, 1, 3]].concat());
    let (mut state, _) = founded_at_newest();
    applied(&mut state, set(Some(TENANT), Some(SandboxLevel::Limits))).answer.unwrap();
    let mut key = vec![12, 11, 1, 0, 0, 0, 2];
    key.resize(34, 0);
    assert!(state.all_rows().contains(&(key, vec![10, 3])));
}

#[test]
fn report_of_a_limited_attempt_needs_its_feature_level() {
    let (mut state, _) = founded_at_newest();
    let Command::RegisterWorker(body) = register(1, 1, 10, Vec::new()) else { panic!() };
    let abilities = Abilities::for_all_options();
    applied(&mut state, Command::RegisterWorker(RegisterWorker { abilities, ..body })).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(capped(CAPS), 1)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let ended = finished(TaskRange::single(TaskId(1)), Epoch(1), Outcome::Exited(0));
    let level = |command: &Command| grey_core::level_of_entry(&encoded(command.clone())).unwrap();
    let mut body = report(&state, WorkerId(1), Vec::new(), vec![ended]);
    assert_eq!(level(&Command::Report(body.clone())), 3);
    body.finished[0].result.sandbox = SandboxLevel::Limits;
    assert_eq!(level(&Command::Report(body.clone())), 11);
    body.finished[0].result.sandbox = SandboxLevel::Full;
    assert_eq!(level(&Command::Report(body)), 17);
}
