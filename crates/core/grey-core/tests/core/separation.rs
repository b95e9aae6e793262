//! Which tasks are separated, and the network rules below the isolation level `full`.

use grey_core::{
    Answer, Command, ExecutorKind, RunAs, SAFETY_LEVEL, SetNetwork, State, Submit, TaskNetwork, TaskSpec,
};

use crate::support::{TENANT, applied, founded, founded_at_newest, spec, submit};

fn ada() -> RunAs {
    RunAs { name: "ada".to_owned(), uid: 1_501 }
}

fn program() -> TaskSpec {
    TaskSpec { executor: ExecutorKind::Process, command: vec!["true".to_owned()], ..spec("a") }
}

fn is_separated(job: &Submit) -> bool {
    job.groups[0].spec.needs().is_separated
}

#[test]
fn decide_separation_spares_only_operators_and_mapped_users() {
    for (is_of_operator, user, expected) in
        [(false, None, true), (true, None, false), (false, Some(ada()), false)]
    {
        let mut job = submit(vec![(program(), 1)]);
        job.set_run_as(user.as_ref());
        job.decide_separation(is_of_operator, None);
        assert_eq!(is_separated(&job), expected, "{is_of_operator} {user:?}");
    }
    let mut without_program = submit(vec![(TaskSpec { executor: ExecutorKind::Noop, ..spec("a") }, 1)]);
    without_program.decide_separation(false, None);
    assert!(!is_separated(&without_program));
}

#[test]
fn job_that_an_operator_starts_again_does_not_gain_the_rights_of_the_worker() {
    let mut of_stranger = submit(vec![(program(), 1)]);
    of_stranger.decide_separation(false, None);
    of_stranger.decide_separation(true, None);
    assert!(is_separated(&of_stranger));

    let mut of_mapped_user = submit(vec![(program(), 1)]);
    of_mapped_user.decide_separation(true, Some(&ada()));
    assert!(is_separated(&of_mapped_user));

    of_stranger.set_run_as(Some(&ada()));
    of_stranger.decide_separation(false, None);
    assert!(!is_separated(&of_stranger));
}

/// The network that a task has after its submission under a rule.
fn network_under(state: &mut State, widest: Option<TaskNetwork>, task: TaskSpec) -> Option<TaskNetwork> {
    applied(state, Command::SetNetwork(SetNetwork { tenant: Some(TENANT), widest })).answer.unwrap();
    let answer = applied(state, Command::Submit(submit(vec![(task, 1)]))).answer;
    let Ok(Answer::Submitted { tasks, .. }) = answer else { return None };
    Some(state.spec(tasks.first).unwrap().needs().network_rule)
}

#[test]
fn network_rule_binds_tasks_below_full_and_replaces_an_earlier_one() {
    let (mut state, _) = founded_at_newest();
    let mut rerun = program();
    rerun.options.closed_network = Some(());
    for rule in TaskNetwork::ALL {
        assert_eq!(network_under(&mut state, Some(rule), program()), Some(rule));
        assert_eq!(network_under(&mut state, Some(rule), rerun.clone()), Some(rule));
    }
    assert_eq!(network_under(&mut state, None, rerun), Some(TaskNetwork::Host));

    let mut on_host = program();
    on_host.options.host_network = Some(());
    assert_eq!(network_under(&mut state, Some(TaskNetwork::Internet), on_host), None);
}

#[test]
fn network_rule_binds_no_task_below_full_before_its_level() {
    let (mut state, _) = founded();
    for level in state.feature_level() + 1..SAFETY_LEVEL {
        applied(&mut state, Command::RaiseFeatureLevel(grey_core::RaiseFeatureLevel::to(level)))
            .answer
            .unwrap();
    }
    assert_eq!(network_under(&mut state, Some(TaskNetwork::None), program()), Some(TaskNetwork::Host));
}

#[test]
fn separated_task_below_full_takes_no_result_of_an_operator() {
    let (state, _) = founded_at_newest();
    let mut separated = program();
    separated.options.separated = Some(());
    assert_ne!(state.selection_digest(TENANT, &separated), state.selection_digest(TENANT, &program()));
}
