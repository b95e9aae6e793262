//! Networks of tasks, and the widest one of a cluster and of a tenant.

use grey_core::{
    Abilities, Ability, Command, Entry, ExecutorKind, NetworkObstacle, RegisterWorker, Rejection,
    SandboxLevel, SetIsolation, SetNetwork, State, TaskLimits, TaskNetwork, TaskOptions, TaskSpec, TenantId,
    WorkerId, apply, plan,
};

use crate::support::{TENANT, applied, founded, founded_at_newest, register, spec, submit};

/// A task at the level `full` with a network.
fn full(network: TaskNetwork) -> TaskSpec {
    let options = TaskOptions {
        limits: Some(TaskLimits::default()),
        full_isolation: Some(()),
        internet: (network == TaskNetwork::Internet).then_some(()),
        host_network: (network == TaskNetwork::Host).then_some(()),
        ..TaskOptions::default()
    };
    TaskSpec { options: options.into(), ..spec("a") }
}

fn set(tenant: Option<TenantId>, widest: Option<TaskNetwork>) -> Command {
    Command::SetNetwork(SetNetwork { tenant, widest })
}

fn encoded(command: Command) -> Vec<u8> {
    Entry { time_ms: 0, command }.encode().unwrap()
}

/// The networks that the tenant can use now.
fn usable(state: &mut State) -> Vec<TaskNetwork> {
    let accepts = |network: &TaskNetwork| {
        applied(state, Command::Submit(submit(vec![(full(*network), 1)]))).answer.is_ok()
    };
    TaskNetwork::ALL.into_iter().filter(accepts).collect()
}

#[test]
fn host_network_needs_a_grant_and_internet_can_be_taken_away() {
    let (mut state, _) = founded_at_newest();
    let [none, internet, host] = TaskNetwork::ALL;
    assert_eq!(usable(&mut state), [none, internet]);
    for (tenant, widest, expected) in [
        (Some(TENANT), Some(host), &[none, internet, host][..]),
        (Some(TENANT), Some(none), &[none]),
        // The tenant's setting replaces that of the cluster.
        (None, Some(host), &[none]),
        (Some(TENANT), None, &[none, internet, host]),
        (None, Some(none), &[none]),
        (None, None, &[none, internet]),
    ] {
        applied(&mut state, set(tenant, widest)).answer.unwrap();
        assert_eq!(usable(&mut state), expected, "{tenant:?} {widest:?}");
    }
}

#[test]
fn refusal_names_the_task_and_the_command_that_allows_it() {
    let (mut state, _) = founded_at_newest();
    let groups = vec![(full(TaskNetwork::None), 1), (full(TaskNetwork::Host), 1)];
    let answer = applied(&mut state, Command::Submit(submit(groups))).answer;
    let Err(Rejection::OutOfBounds { field, problem, limit: 0 }) = answer else { panic!("{answer:?}") };
    assert_eq!(field, "tasks[1].network");
    let name = state.tenants().get(&TENANT).unwrap().name.to_string();
    assert!(problem.ends_with(&format!("`grey tenant network {name} host`")), "{problem}");
    assert_eq!(state.meta().tasks_submitted, 0);
}

#[test]
fn only_tasks_at_the_level_full_need_a_grant() {
    let (mut state, _) = founded_at_newest();
    let host = TaskOptions { host_network: Some(()), ..TaskOptions::default() };
    let plain = TaskSpec { options: host.into(), ..spec("a") };
    let ask = || Command::Submit(submit(vec![(plain.clone(), 1)]));
    applied(&mut state, ask()).answer.unwrap();
    // When: the cluster demands the level, the same task needs the grant.
    let least = SetIsolation { tenant: None, least: Some(SandboxLevel::Full) };
    applied(&mut state, Command::SetIsolation(least)).answer.unwrap();
    assert!(applied(&mut state, ask()).answer.is_err());
    let noop = TaskSpec { executor: ExecutorKind::Noop, command: Vec::new(), ..plain.clone() };
    applied(&mut state, Command::Submit(submit(vec![(noop, 1)]))).answer.unwrap();
    applied(&mut state, set(Some(TENANT), Some(TaskNetwork::Host))).answer.unwrap();
    applied(&mut state, ask()).answer.unwrap();
}

#[test]
fn contradictory_networks_are_refused() {
    let (mut state, _) = founded_at_newest();
    let alone = TaskOptions { internet: Some(()), ..TaskOptions::default() };
    let both =
        TaskOptions { host_network: Some(()), ..TaskOptions::clone(&full(TaskNetwork::Internet).options) };
    for options in [alone, both] {
        let wanted = TaskSpec { options: options.into(), ..spec("a") };
        let answer = applied(&mut state, Command::Submit(submit(vec![(wanted, 1)]))).answer;
        assert!(matches!(answer, Err(Rejection::OutOfBounds { .. })), "{answer:?}");
    }
}

#[test]
fn task_waits_for_a_worker_that_can_be_its_gateway() {
    let (mut state, _) = founded_at_newest();
    let announce = |state: &mut State, node: u8, abilities: Abilities| {
        let Command::RegisterWorker(body) = register(node, 1, 10, Vec::new()) else { panic!() };
        applied(state, Command::RegisterWorker(RegisterWorker { abilities, ..body })).answer.unwrap();
    };
    let without = [
        Ability::StopGrace,
        Ability::Limits,
        Ability::FullIsolation,
        Ability::HostNetwork,
        Ability::NoInternet(NetworkObstacle::NoDevice),
    ];
    announce(&mut state, 1, Abilities::from_iter(without));
    let announced = &state.workers()[&WorkerId(1)].abilities;
    assert_eq!(announced.internet_obstacle(), Some(NetworkObstacle::NoDevice));
    applied(&mut state, Command::Submit(submit(vec![(full(TaskNetwork::Internet), 1)]))).answer.unwrap();
    assert!(plan(&state, 10).placements.is_empty());
    announce(&mut state, 2, Abilities::for_all_options());
    let placements = plan(&state, 10).placements;
    assert_eq!(placements.iter().map(|placement| placement.worker).collect::<Vec<_>>(), [WorkerId(2)]);
}

#[test]
fn published_forms_of_networks_stay() {
    let (mut state, _) = founded();
    for command in [set(None, None), Command::Submit(submit(vec![(full(TaskNetwork::Internet), 1)]))] {
        let answer = apply(&mut state, 1, 2, &encoded(command)).unwrap().answer;
        assert_eq!(answer, Err(Rejection::FeatureLevel { needed: 18, in_force: 3 }));
    }
    // The options have no content: their tags and 0 bytes.
    let bytes = |options: TaskOptions| postcard::to_vec(&options).unwrap();
    assert_eq!(bytes(TaskOptions { internet: Some(()), ..TaskOptions::default() }), [1, 13, 0]);
    assert_eq!(bytes(TaskOptions { host_network: Some(()), ..TaskOptions::default() }), [1, 14, 0]);
    let entry = encoded(set(Some(TENANT), Some(TaskNetwork::Host)));
    assert_eq!(entry, [&[18, 0, 58, 0][..], &[0; 8], &[1, 2, 1, 2]].concat());
    let (mut state, _) = founded_at_newest();
    let unknown = TenantId(99);
    let answer = applied(&mut state, set(Some(unknown), None)).answer;
    assert_eq!(answer, Err(Rejection::UnknownTenant(unknown)));
    applied(&mut state, set(Some(TENANT), Some(TaskNetwork::Host))).answer.unwrap();
    let mut key = vec![12, 15, 1, 0, 0, 0, 2];
    key.resize(34, 0);
    assert!(state.all_rows().contains(&(key, vec![14, 2])));
}
