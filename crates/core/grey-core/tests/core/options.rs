//! Options of tasks: in entries, rows and plans.

use grey_core::{
    Abilities, Ability, Command, Effect, Entry, EntryError, ListedOptions, NEWEST_FEATURE_LEVEL,
    RegisterWorker, Rejection, SpecOptions, State, TaskId, TaskOptions, TaskSpec, WorkerId, apply, limits,
    plan,
};
use grey_proof::Digest;

use crate::support::{applied, founded, founded_at_newest, register, report, spec, submit};

const WORKER: u8 = 3;
const SPEC: u8 = 6;
const OPTIONS: TaskOptions = TaskOptions {
    stop_grace_ms: Some(30_000),
    offered_input: None,
    private_inputs: None,
    time_order: None,
    absent_files: None,
    output_directories: None,
    keep_all: None,
    limits: None,
    full_isolation: None,
    secrets: None,
    mounts: None,
    internet: None,
    host_network: None,
    trees: None,
    array_part: None,
    avoided_nodes: None,
    reexecutions: None,
    after_jobs: None,
    unmet_job: None,
    listed_bytes: None,
    webhook: None,
    description: None,
    expected_ms: None,
    disconnect_ms: None,
    sized_pools: None,
    directories: None,
    optional_outputs: None,
    large_outputs: None,
    inputs_in_place: None,
    keep_on_cancel: None,
    image_layers: None,
    environment_layers: None,
    environment_parts: None,
    architecture: None,
    run_as: None,
    separated: None,
    closed_network: None,
    gateway_network: None,
    person: None,
    download_cache: None,
    input_times: None,
    list_changes: None,
    best_effort_outputs: None,
    at_most_once: None,
    cancellations: None,
    placement: None,
    worker_name: None,
    gang_names: None,
    listed_blobs: None,
    output_bytes: None,
    links: None,
    placeholders: None,
    cache: None,
    cached_tasks: None,
    gang: None,
    resume: None,
    card_part: None,
    rendezvous: None,
    saved_state: None,
    shared_card: None,
    non_preemptible: None,
    preempts: None,
    gpu_model: None,
    gpu_memory_bytes: None,
    gang_end: None,
    workdir: None,
    warning: None,
    requeue: None,
    restarts: None,
    secret_env: None,
    own_binary: None,
    output_paths: None,
    sealed_env: None,
    after_failure: None,
    refresh: None,
    unproved_key: None,
    read_check: None,
    no_index: None,
    placeholders_everywhere: None,
    allow_empty: None,
    keep_going: None,
    was_empty: None,
    partial_rerun: None,
    channel: None,
    api_access: None,
    grantor: None,
    no_entering: None,
    retimed: None,
    tally: None,
    reproducible: None,
    entered: None,
    user: None,
};

fn patient(name: &str) -> TaskSpec {
    TaskSpec { options: OPTIONS.into(), ..spec(name) }
}

/// A registration of a worker that understands these options.
fn understanding(node: u8, numbers: &[u16]) -> Command {
    match register(node, 1, 10, Vec::new()) {
        Command::RegisterWorker(body) => Command::RegisterWorker(RegisterWorker {
            abilities: Abilities::of_numbers(numbers.to_vec()),
            ..body
        }),
        other => other,
    }
}

fn encoded(command: Command) -> Vec<u8> {
    Entry { time_ms: 0, command }.encode().unwrap()
}

#[test]
fn entry_needs_options_level_only_if_it_has_options() {
    let plain = encoded(Command::Submit(submit(vec![(spec("a"), 1)])));
    let with = encoded(Command::Submit(submit(vec![(spec("a"), 1), (patient("b"), 2)])));
    let level = |bytes: &[u8]| grey_core::level_of_entry(bytes).unwrap();
    assert_eq!((level(&plain), level(&with)), (3, 9));
    assert_eq!(level(&encoded(understanding(1, &[]))), 3);
    assert_eq!(level(&encoded(understanding(1, &[1]))), 9);
    let Command::Submit(read) = Entry::decode(&with).unwrap().command else { panic!("no submission") };
    assert_eq!(
        [&*read.groups[0].spec.options, &*read.groups[1].spec.options],
        [&TaskOptions::default(), &OPTIONS]
    );
}

#[test]
fn unknown_or_misplaced_option_does_not_decode() {
    let body = submit(vec![(spec("a"), 1)]);
    let with = |listed: &[u8]| {
        let mut bytes = encoded(Command::Submit(submit(vec![(patient("a"), 1)])));
        bytes.truncate(12);
        bytes.extend(postcard::to_vec(&body).unwrap());
        bytes.extend(listed);
        Entry::decode(&bytes)
    };
    // The index 0 with 1 option: tag 1, whose value is the 1 byte 5.
    assert!(with(&[1, 0, 1, 1, 1, 5]).is_ok());
    for wrong in [
        &[][..],
        &[0],
        &[1, 0, 0],
        &[1, 1, 1, 1, 1, 5],
        &[1, 0, 1, 99, 1, 5],
        &[1, 0, 2, 1, 1, 5, 1, 1, 5],
        &[2, 0, 1, 1, 1, 5, 0, 1, 1, 1, 5],
        &[1, 0, 1, 1, 2, 5, 5],
        &[1, 0, 1, 1, 1, 5, 0],
    ] {
        assert!(matches!(with(wrong), Err(EntryError::Malformed { .. })), "{wrong:?}");
    }
}

#[test]
fn option_is_refused_below_its_feature_level() {
    let (mut state, _) = founded();
    let answer = apply(&mut state, 1, 2, &encoded(Command::Submit(submit(vec![(patient("a"), 1)])))).unwrap();
    let refused = Rejection::FeatureLevel { needed: 9, in_force: 3 };
    assert_eq!(answer.answer, Err(refused));
}

#[test]
fn stop_grace_is_bounded() {
    let (mut state, _) = founded_at_newest();
    let grace = |ms| TaskSpec {
        options: TaskOptions { stop_grace_ms: Some(ms), ..OPTIONS.clone() }.into(),
        ..spec("a")
    };
    let ask = |ms| Command::Submit(submit(vec![(grace(ms), 1)]));
    assert!(applied(&mut state, ask(limits::STOP_GRACE_MS)).answer.is_ok());
    let answer = applied(&mut state, ask(limits::STOP_GRACE_MS + 1)).answer;
    let Err(Rejection::OutOfBounds { field, limit, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!((field.as_str(), limit), ("tasks[0].stop_grace_ms", limits::STOP_GRACE_MS));
}

fn place_all(state: &mut State) -> Vec<(WorkerId, TaskId)> {
    let planned = plan(state, 100);
    let effects = applied(state, Command::Plan(planned)).effects;
    let placed = effects.into_iter().filter_map(|effect| match effect {
        Effect::Assign(assignment) => {
            assert_eq!(assignment.spec.options, state.spec(assignment.group).unwrap().options);
            Some((assignment.placement.worker, assignment.placement.tasks.first))
        }
        _ => None,
    });
    placed.collect()
}

#[test]
fn a_task_with_an_option_is_placed_only_on_a_worker_that_names_it() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, understanding(1, &[])).answer.unwrap();
    applied(&mut state, understanding(2, &[7])).answer.unwrap();
    let groups = vec![(patient("a"), 1), (spec("b"), 1), (patient("c"), 1)];
    applied(&mut state, Command::Submit(submit(groups))).answer.unwrap();
    let placed = place_all(&mut state);
    assert_eq!(placed.iter().map(|(_, task)| *task).collect::<Vec<_>>(), [TaskId(2)]);
    applied(&mut state, understanding(3, &[9, 1, 1])).answer.unwrap();
    assert_eq!(state.workers()[&WorkerId(3)].abilities.numbers(), [1, 9]);
    assert_eq!(place_all(&mut state), [(WorkerId(3), TaskId(1)), (WorkerId(3), TaskId(3))]);
}

#[test]
fn options_are_persisted_and_rows_without_them_stay_unchanged() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, understanding(1, &[])).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer.unwrap();
    let before = state.all_rows();
    applied(&mut state, understanding(2, &[1, 300])).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(patient("b"), 1)]))).answer.unwrap();
    let load = |rows: &[(Vec<u8>, Vec<u8>)]| {
        State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())))
    };
    let rows = state.all_rows();
    let read = load(&rows).unwrap();
    assert!(read == state);
    assert_eq!(*read.spec(TaskId(2)).unwrap().options, OPTIONS);
    assert_eq!(read.workers()[&WorkerId(2)].abilities.numbers(), [1, 300]);
    for table in [WORKER, SPEC] {
        let first = rows.iter().position(|(key, _)| key[0] == table).unwrap();
        assert!(before.contains(&rows[first]), "a row without options changed");
        // No version writes an empty list behind a row.
        let mut longer = rows.clone();
        longer[first].1.push(0);
        assert!(load(&longer).is_err());
    }
}

#[test]
fn waiting_tasks_share_equal_options_in_memory_also_after_a_load() {
    let (mut state, _) = founded_at_newest();
    let other = TaskSpec { options: TaskOptions { stop_grace_ms: Some(1), ..OPTIONS }.into(), ..spec("c") };
    for groups in [vec![(patient("a"), 1), (patient("b"), 1)], vec![(other, 1)], vec![(patient("d"), 1)]] {
        applied(&mut state, Command::Submit(submit(groups))).answer.unwrap();
    }
    let rows = state.all_rows();
    let loaded = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    for state in [&state, &loaded] {
        let options = |task| -> &TaskOptions { &state.spec(TaskId(task)).unwrap().options };
        assert_eq!([2, 3, 4].map(|task| std::ptr::eq(options(1), options(task))), [true, false, true]);
        assert_eq!([3, 4].map(|task| options(task).stop_grace_ms), [Some(1), Some(30_000)]);
    }
}

#[test]
fn decoded_submission_shares_the_equal_options_of_neighbours() {
    let other = TaskSpec { options: TaskOptions { stop_grace_ms: Some(1), ..OPTIONS }.into(), ..spec("c") };
    let command = Command::Submit(submit(vec![(patient("a"), 1), (patient("b"), 1), (other, 1)]));
    let entry = Entry { time_ms: 1, command };
    let decoded = Entry::decode(&entry.encode().unwrap()).unwrap();
    assert_eq!(decoded, entry);
    let Command::Submit(decoded) = decoded.command else { panic!("{decoded:?}") };
    let options = |group: usize| -> &TaskOptions { &decoded.groups[group].spec.options };
    assert_eq!([1, 2].map(|group| std::ptr::eq(options(0), options(group))), [true, false]);
}

#[test]
fn attempt_is_overdue_only_after_its_stop_grace() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, understanding(1, &[1])).answer.unwrap();
    let groups = vec![(spec("a"), 1), (patient("b"), 1)];
    applied(&mut state, Command::Submit(submit(groups))).answer.unwrap();
    place_all(&mut state);
    let started = [1, 2].map(|task| grey_core::AttemptId { task: TaskId(task), epoch: grey_core::Epoch(1) });
    let body = report(&state, WorkerId(1), started.to_vec(), Vec::new());
    applied(&mut state, Command::Report(body)).answer.unwrap();
    let overdue_ms = |task| state.live()[&TaskId(task)].clock.unwrap().overdue_ms;
    assert_eq!(overdue_ms(2) - overdue_ms(1), 30_000);
}

#[test]
fn listed_options_round_trip_to_their_specs() {
    let mut specs = vec![spec("a"), patient("b"), spec("c"), patient("d")];
    let before = specs.clone();
    let listed = ListedOptions::of(specs.iter());
    let bytes = postcard::to_vec(&listed).unwrap();
    specs.iter_mut().for_each(|spec| spec.options = SpecOptions::default());
    let read: ListedOptions = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(read.put_into(specs.iter_mut()), Some(()));
    assert_eq!(specs, before);
    assert!(ListedOptions::of([spec("a")].iter()).is_empty());
    assert_eq!(listed.put_into(specs.iter_mut().take(2)), None);
}

#[test]
fn stage_with_items_has_1_array_or_parts_of_it() {
    let part = |first_index: Option<u32>| {
        let array_part = first_index.map(|index| {
            let mut part = grey_core::ArrayPart::default();
            part.push(0, index);
            part
        });
        TaskSpec { options: TaskOptions { array_part, ..TaskOptions::default() }.into(), ..spec("a") }
    };
    let checked = |first_indexes: [Option<u32>; 2]| {
        let mut body = submit(first_indexes.map(|first| (part(first), 5)).to_vec());
        let items = Some(grey_core::Items::Numbers(1));
        body.flow.stages =
            vec![grey_core::StageSubmission { groups: 2, after: vec![], inputs: vec![], items }];
        grey_core::validate::submission(&body).ok()
    };
    assert_eq!(checked([Some(0), Some(70)]), Some(10));
    assert_eq!(checked([None, Some(70)]), None);
    assert_eq!(checked([Some(0), Some(grey_core::limits::ARRAY_TASKS - 4)]), None);
    assert_eq!(part(Some(70)).index_of(grey_core::TaskId(6), grey_core::TaskId(8)), 72);
    assert_eq!(postcard::to_vec(&part(Some(70)).options).unwrap(), [1, 20, 3, 1, 0, 70]);
    assert_eq!(part(Some(70)).options.feature_level(), 34);
}

/// A published option keeps its tag, its type and its level.
#[test]
fn published_options_keep_their_form() {
    assert_eq!(
        Abilities::for_all_options().numbers(),
        [
            1, 2, 5, 6, 8, 9, 13, 14, 20, 22, 23, 24, 27, 28, 31, 32, 33, 34, 35, 36, 42, 43, 44, 45, 46, 47,
            50, 53, 54, 68, 76, 90, 92, 93, 94, 95, 96, 256, 257, 258, 259, 260, 264, 268, 270, 271, 280,
            281, 282, 283, 284, 285, 286, 287, 288, 289, 290
        ]
    );
    assert_eq!(OPTIONS.required().iter().collect::<Vec<_>>(), [("stop_grace_ms", Ability::StopGrace)]);
    assert_eq!(postcard::to_vec(&OPTIONS).unwrap(), [1, 1, 3, 0xb0, 0xea, 1]);
    assert!(OPTIONS.feature_level() == 9 && 9 <= NEWEST_FEATURE_LEVEL);
    assert_eq!(TaskOptions::default().feature_level(), 3);
    let own = TaskOptions {
        avoided_nodes: Some(vec![Digest([7; 32])]),
        reexecutions: Some(2),
        ..TaskOptions::default()
    };
    let nodes = [&[2, 3, 33, 1][..], &[7; 32]].concat();
    assert_eq!(postcard::to_vec(&own).unwrap(), [&nodes[..], &[4, 1, 2]].concat());
    assert_eq!((own.feature_level(), own.required().iter().count()), (14, 0));
}
