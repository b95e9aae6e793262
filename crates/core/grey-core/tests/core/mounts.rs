//! Directories of workers that tasks name.

use grey_core::{
    Abilities, Ability, Architecture, BlobReference, Command, DeclaredMount, Entry, RegisterWorker,
    Rejection, State, TaskId, TaskOptions, TaskSpec, TaskTree, WorkerId, plan,
};
use grey_proof::Digest;

use crate::support::{applied, founded_at_newest, mounting, register, spec, submit};

/// Registers a worker with every option and these directories.
fn worker(state: &mut State, node: u8, declared: &[DeclaredMount]) {
    let Command::RegisterWorker(body) = register(node, 1, 10, Vec::new()) else { panic!("no registration") };
    let labels = declared.iter().flat_map(DeclaredMount::labels).collect();
    let abilities = Abilities::for_all_options();
    applied(state, Command::RegisterWorker(RegisterWorker { labels, abilities, ..body })).answer.unwrap();
}

fn declared(writable: bool, tenants: &[&str]) -> DeclaredMount {
    let tenants = Some(tenants.iter().map(|tenant| (*tenant).to_owned()).collect());
    DeclaredMount { name: "data".to_owned(), writable, tenants }
}

fn placed(state: &State) -> Vec<(WorkerId, TaskId)> {
    plan(state, 10).placements.iter().map(|placement| (placement.worker, placement.tasks.first)).collect()
}

#[test]
fn task_is_placed_only_where_its_directory_is_granted() {
    let (mut state, _) = founded_at_newest();
    worker(&mut state, 1, &[]);
    worker(&mut state, 2, &[declared(true, &["other"])]);
    let groups =
        vec![(mounting(spec("a"), "data", false), 1), (mounting(spec("b"), "data", true), 1), (spec("c"), 1)];
    applied(&mut state, Command::Submit(submit(groups))).answer.unwrap();
    assert_eq!(placed(&state).iter().map(|(_, task)| *task).collect::<Vec<_>>(), [TaskId(3)]);
    worker(&mut state, 3, &[declared(false, &["other", "one"])]);
    assert!(placed(&state).contains(&(WorkerId(3), TaskId(1))));
    assert_eq!(placed(&state).len(), 2, "a task may write to a read-only directory");
    worker(&mut state, 4, &[declared(true, &["one"])]);
    assert!(placed(&state).contains(&(WorkerId(4), TaskId(2))));
    // Then: a wrong placement is refused when it is applied, too.
    let mut wrong = plan(&state, 10);
    wrong.placements.iter_mut().for_each(|placement| placement.worker = WorkerId(1));
    applied(&mut state, Command::Plan(wrong)).answer.unwrap();
    assert!(state.live().keys().all(|task| *task == TaskId(3)), "{:?}", state.live());
}

#[test]
fn directories_need_full_isolation_and_valid_names_and_paths() {
    let (mut state, _) = founded_at_newest();
    let refused = |state: &mut State, change: fn(&mut TaskSpec)| {
        let mut wanted = mounting(spec("a"), "data", false);
        change(&mut wanted);
        match applied(state, Command::Submit(submit(vec![(wanted, 1)]))).answer {
            Err(Rejection::OutOfBounds { field, .. }) => assert_eq!(field, "tasks[0].mounts"),
            other => panic!("{other:?}"),
        }
    };
    refused(&mut state, |spec| spec.options.full_isolation = None);
    refused(&mut state, |spec| spec.options.mounts.as_mut().unwrap().mounts.clear());
    refused(&mut state, |spec| spec.options.mounts.as_mut().unwrap().mounts[0].name = "Data".to_owned());
    refused(&mut state, |spec| {
        spec.options.mounts.as_mut().unwrap().mounts[0].place = Some("/etc/x".to_owned())
    });
    refused(&mut state, |spec| {
        let mounts = &mut spec.options.mounts.as_mut().unwrap().mounts;
        mounts.push(mounts[0].clone());
    });
}

#[test]
fn directories_are_a_part_of_the_execution_key() {
    let plain = mounting(spec("a"), "data", false);
    let keys = [
        spec("a").exec_key(None),
        plain.exec_key(None),
        mounting(spec("a"), "data", true).exec_key(None),
        mounting(spec("a"), "other", false).exec_key(None),
    ];
    for (number, key) in keys.iter().enumerate() {
        assert!(!keys[..number].contains(key), "{number}");
    }
}

#[test]
fn published_form_of_directories_stays() {
    let options = TaskOptions {
        limits: None,
        full_isolation: None,
        ..TaskOptions::clone(&mounting(spec("a"), "data", true).options)
    };
    let value = b"\x03one\x01\x04data\x01\x05/data\x01";
    let expected = [&[1, 8, value.len() as u8][..], value].concat();
    assert_eq!(postcard::to_vec(&options).unwrap(), expected);
    assert_eq!(options.feature_level(), 18);
    let entry =
        Entry { time_ms: 0, command: Command::Submit(submit(vec![(mounting(spec("a"), "data", true), 1)])) };
    assert_eq!(grey_core::level_of_entry(&entry.encode().unwrap()), Some(18));
}

fn with_tree(place: &str) -> TaskSpec {
    let blob = BlobReference { digest: Digest([7; 32]), size_bytes: 300 };
    let mut wanted = mounting(spec("a"), "data", false);
    wanted.options.mounts = None;
    wanted.options.trees = Some(vec![TaskTree { place: place.to_owned(), blob }]);
    wanted
}

#[test]
fn archives_are_inputs_of_their_task_and_an_image_can_name_its_command() {
    let (mut state, _) = founded_at_newest();
    let mut submitted = |spec: TaskSpec| applied(&mut state, Command::Submit(submit(vec![(spec, 1)]))).answer;
    assert_eq!(with_tree("/").blobs().count(), 1);
    assert_ne!(with_tree("/").exec_key(None), with_tree("/opt/env").exec_key(None));
    let without_command = |place: &str| TaskSpec { command: Vec::new(), ..with_tree(place) };
    submitted(without_command("/")).unwrap();
    for (wrong, field) in [
        (without_command("/opt/env"), "command"),
        (with_tree("/usr/env"), "trees"),
        (with_tree("env"), "trees"),
        (
            TaskSpec {
                options: TaskOptions {
                    limits: None,
                    full_isolation: None,
                    ..TaskOptions::clone(&with_tree("/").options)
                }
                .into(),
                ..spec("a")
            },
            "trees",
        ),
    ] {
        let Err(Rejection::OutOfBounds { field: found, .. }) = submitted(wrong) else { panic!("{field}") };
        assert_eq!(found, format!("tasks[0].{field}"));
    }
}

#[test]
fn published_form_of_archives_stays() {
    let options =
        TaskOptions { limits: None, full_isolation: None, ..TaskOptions::clone(&with_tree("/e").options) };
    let expected = [&[1, 9, 38, 1, 2, b'/', b'e'][..], &[7; 32], &[0xac, 2]].concat();
    assert_eq!(postcard::to_vec(&options).unwrap(), expected);
    assert_eq!(options.feature_level(), 18);
}

fn with_layers(seeds: &[u8]) -> TaskSpec {
    let blob = |seed: &u8| BlobReference { digest: Digest([*seed; 32]), size_bytes: 300 };
    let mut wanted = spec("a");
    wanted.options.environment_layers = Some(seeds.iter().map(blob).collect());
    wanted
}

#[test]
fn layers_of_an_environment_are_ordered_inputs_and_need_no_isolation() {
    let (mut state, _) = founded_at_newest();
    let [one, other] = [[1, 2], [2, 1]].map(|seeds| with_layers(&seeds));
    assert_eq!(one.blobs().count(), 2);
    assert_ne!(one.exec_key(None), other.exec_key(None));
    assert_ne!(
        grey_core::Definition::of(&one, false).digests(),
        grey_core::Definition::of(&other, false).digests()
    );
    for (seeds, is_valid) in
        [(&[][..], false), (&[1], true), (&[1, 2, 3, 4], true), (&[1, 2, 3, 4, 5], false)]
    {
        let answer = applied(&mut state, Command::Submit(submit(vec![(with_layers(seeds), 1)]))).answer;
        assert_eq!(answer.is_ok(), is_valid, "{answer:?}");
    }
}

#[test]
fn task_waits_for_its_architecture_and_does_not_hold_up_others() {
    let (mut state, _) = founded_at_newest();
    let join = |state: &mut State, node, name| {
        let Command::RegisterWorker(body) = register(node, 1, 10, Vec::new()) else {
            panic!("no registration")
        };
        let abilities = Abilities::for_all_options().with([Ability::Architecture(Architecture::named(name))]);
        applied(state, Command::RegisterWorker(RegisterWorker { abilities, ..body })).answer.unwrap();
    };
    let groups = ["aarch64", "x86_64"].map(|name| {
        let mut wanted = spec(name);
        wanted.options.architecture = Some(Architecture::named(name));
        (wanted, 1)
    });
    applied(&mut state, Command::Submit(submit(groups.to_vec()))).answer.unwrap();
    join(&mut state, 1, "x86_64");
    assert_eq!(placed(&state), [(WorkerId(1), TaskId(2))]);
    join(&mut state, 2, "aarch64");
    assert!(placed(&state).contains(&(WorkerId(2), TaskId(1))));
}

#[test]
fn only_the_build_of_an_environment_keeps_its_cache_key_with_other_secret_variables() {
    for (own_binary, argument, is_equal) in [
        (Some(()), "build-environment", true),
        (None, "build-environment", false),
        (Some(()), "other", false),
    ] {
        let [one, other] = [1, 2].map(|seed| {
            let mut build = TaskSpec { command: vec!["@grey".to_owned(), argument.to_owned()], ..spec("a") };
            build.options.own_binary = own_binary;
            build.options.read_check = Some(grey_core::ReadCheck::Off);
            build.options.secret_env = Some(Digest([seed; 32]));
            grey_core::Selection::of(&build)
        });
        assert_eq!(one.differences(&other).is_empty(), is_equal, "{own_binary:?} {argument}");
    }
}
