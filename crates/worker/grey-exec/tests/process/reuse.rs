//! A worker uses the inputs of an earlier attempt again, and nothing that the earlier one did shows.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;

use grey_agent::{Captured, Execution, Executor};
use grey_core::{DirectoryReference, InputDirectory, Outcome, SandboxLevel, TaskSpec};
use grey_directory::{Blob, Builder, Kind, LARGE_FILE_BYTES, encode_times, walk_order};
use grey_proof::Digest;
use grey_testkit::require;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use crate::Test;
use crate::rig::{Rig, execution, fresh_attempt, script, text};

pub(crate) const TESTS: &[Test] = &[
    (
        "task_after_random_changes_sees_what_a_fresh_worker_shows",
        task_after_random_changes_sees_what_a_fresh_worker_shows,
    ),
    (
        "outputs_after_random_changes_are_those_of_a_worker_without_reuse",
        outputs_after_random_changes_are_those_of_a_worker_without_reuse,
    ),
    ("input_that_was_stored_as_an_output_is_not_reused", input_that_was_stored_as_an_output_is_not_reused),
    (
        "inputs_are_reused_only_by_their_person_in_a_namespace",
        inputs_are_reused_only_by_their_person_in_a_namespace,
    ),
    (
        "file_that_is_still_open_reaches_only_its_own_person",
        file_that_is_still_open_reaches_only_its_own_person,
    ),
    (
        "directory_that_is_still_open_reaches_only_its_own_person",
        directory_that_is_still_open_reaches_only_its_own_person,
    ),
    ("kept_inputs_are_checked_again_and_can_be_evicted", kept_inputs_are_checked_again_and_can_be_evicted),
];

const ROUNDS: u32 = 25;
/// Prints how many files are older than the attempt.
const COUNT_REUSED: &str =
    "find . -type f -exec stat -c %.9W {} + | awk -v t=$(stat -c %.9W ~) '$1 < t' | wc -l";

#[derive(Clone, Copy)]
enum Thing {
    File(u8),
    Link,
    Directory,
}

#[derive(Default)]
struct Project(BTreeMap<String, Thing>);

impl Project {
    fn of_files() -> Project {
        Project(
            (0..150)
                .map(|number| {
                    (format!("{}/{}/{}", number % 3, number / 3 % 5, number / 15), Thing::File(number))
                })
                .collect(),
        )
    }

    /// Puts something at a random path, in the place of everything that is in its way.
    fn edit(&mut self, random: &mut TestRng) {
        let depth = [1, 2, 3, 3, 3, 3, 3, 4][random.random_range(0..8)];
        let path = Vec::from_iter((0..depth).map(|_| random.random_range(0..6).to_string())).join("/");
        self.0.retain(|other, _| {
            !format!("{other}/").starts_with(&format!("{path}/")) && !path.starts_with(other)
        });
        let things = [Thing::File(random.random()), Thing::File(255), Thing::Link, Thing::Directory];
        self.0.extend(things.get(random.random_range(0..5)).map(|thing| (path, *thing)));
    }

    fn execution(&self, rig: &Rig, mut spec: TaskSpec, has_times: bool) -> Execution {
        let mut blobs = Vec::new();
        let mut builder = Builder::default();
        let mut things = Vec::from_iter(&self.0);
        things.sort_by(|left, right| walk_order(left.0.as_bytes(), right.0.as_bytes()));
        for (path, thing) in things {
            let kind = match thing {
                Thing::File(255) => {
                    let large = vec![7; LARGE_FILE_BYTES as usize];
                    let blob = Blob::of(&large);
                    blobs.push((blob, large));
                    Kind::Named { executable: false, blob }
                }
                Thing::File(byte) => {
                    Kind::Small { executable: byte % 7 == 0, bytes: std::slice::from_ref(byte) }
                }
                Thing::Link => Kind::Link(b"0"),
                Thing::Directory => Kind::Directory,
            };
            builder.add(path.as_bytes(), kind).unwrap();
        }
        let (summary, index) = builder.finish();
        let content = DirectoryReference {
            digest: summary.digest,
            files: summary.files,
            size_bytes: summary.size_bytes,
            index,
        };
        spec.options.directories = Some(vec![InputDirectory { path: String::new(), content }]);
        let times = encode_times([&[][..], &Vec::from_iter(1_000..2_000)]);
        spec.options.input_times = has_times.then(|| Blob::of(&times).into());
        blobs.extend(builder.take_blobs().into_iter().chain([(Blob::of(&times), times)]));
        let stored =
            blobs.iter().map(|(blob, bytes)| (blob.digest, rig.file(&blob.digest.to_string(), bytes)));
        Execution { blobs: stored.collect(), ..execution(fresh_attempt(), spec) }
    }
}

fn output_of(rig: &Rig, execution: Execution) -> String {
    let executed = rig.run_execution(execution);
    assert_eq!(executed.outcome, Outcome::Exited(0), "{} {}", executed.message, text(&executed.stderr));
    let output = text(&executed.stdout);
    rig.executor.release(executed.attempt);
    output
}

fn of_person(person: &str, mut spec: TaskSpec) -> TaskSpec {
    spec.options.person = Some(Box::new(Digest::of(person.as_bytes())));
    spec
}

fn reused_by(rig: &Rig, tenant: &str, spec: TaskSpec) -> String {
    let execution = Project::of_files().execution(rig, spec, false);
    let job = format!("j{}", execution.attempt.task.0);
    output_of(rig, Execution { tenant: tenant.into(), job, ..execution })
}

fn reused(rig: &Rig, tenant: &str) -> String {
    reused_by(rig, tenant, of_person("ada", script(COUNT_REUSED)))
}

/// `GREY_TEST_SEED` chooses other changes.
fn task_after_random_changes_sees_what_a_fresh_worker_shows() {
    if !require("temporary-disk") || !require("python3") {
        return;
    }
    let seed: u8 = std::env::var("GREY_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let full = crate::full::rig();
    let levels: &[bool] = if full.is_some() { &[false, true] } else { &[false] };
    let rig = full.unwrap_or_else(Rig::new);
    for is_full in levels {
        let mut project = Project::default();
        let mut reused_files = 0;
        for round in 0..ROUNDS {
            if project.0.len() < 120 {
                project = Project::of_files();
            }
            (0..random.random_range(0..4)).for_each(|_| project.edit(&mut random));
            let has_times = random.random();
            let run = |tenant: String, changes: u32| {
                let line =
                    format!("{COUNT_REUSED} >&2; exec /usr/bin/python3 -c \"$0\" {seed}-{round} {changes}");
                let mut spec = of_person("ada", script(&line));
                spec.command.push(include_str!("reuse.py").to_owned());
                let mut spec = if *is_full { crate::full::full(spec) } else { spec };
                spec.options.user = is_full.then_some(grey_core::UnixUser { uid: 70_000, gid: 70_000 });
                let executed = rig.run_execution(Execution {
                    tenant: tenant.into(),
                    ..project.execution(&rig, spec, has_times)
                });
                assert_eq!(
                    executed.outcome,
                    Outcome::Exited(0),
                    "{} {}",
                    executed.message,
                    text(&executed.stderr)
                );
                let seen = (text(&executed.stdout), text(&executed.stderr).trim().parse::<u32>().unwrap());
                rig.executor.release(executed.attempt);
                seen
            };
            let (expected, of_others) = run(format!("new-{is_full}-{round}"), 0);
            let (seen, own) = run("t".to_owned(), random.random_range(0..12));
            let different = seen.lines().zip(expected.lines()).find(|(seen, expected)| seen != expected);
            assert!(seen == expected && of_others == 0, "seed {seed}, round {round}: {different:?}");
            reused_files += own;
        }
        assert!(reused_files > ROUNDS * 40, "only {reused_files} files were used again");
    }
}

/// A worker that keeps inputs passes over the directories that are untouched. The other one looks at every file.
fn outputs_after_random_changes_are_those_of_a_worker_without_reuse() {
    if !require("temporary-disk") || !require("python3") {
        return;
    }
    let rigs = [SandboxLevel::PidNamespace, SandboxLevel::ProcessGroup].map(|level| Rig::with(level, 1));
    let mut outputs = 0;
    for round in 0..ROUNDS {
        let [kept, plain] = rigs.each_ref().map(|rig| {
            let line = format!("exec /usr/bin/python3 -c \"$0\" {round} {} >/dev/null", round % 8);
            let mut spec = of_person("ada", script(&line));
            spec.command.push(include_str!("reuse.py").to_owned());
            let patterns = [&["**"][..], &["**", "1/2"], &["*/*/3"]][round as usize % 3];
            spec.options.optional_outputs = Some(patterns.iter().map(ToString::to_string).collect());
            let executed = rig.run_execution(Project::of_files().execution(rig, spec, true));
            rig.executor.release(executed.attempt);
            let files = executed.files.into_iter().map(|file| match file.content {
                // The paths of its packs differ between workers.
                Captured::Directory(directory, _) => (file.path, Captured::Directory(directory, Vec::new())),
                content => (file.path, content),
            });
            (executed.outcome, Vec::from_iter(files), executed.message)
        });
        assert_eq!(kept, plain, "round {round}");
        outputs += kept.1.len();
    }
    assert!(outputs > 50, "only {outputs} outputs");
}

fn input_that_was_stored_as_an_output_is_not_reused() {
    if !require("temporary-disk") {
        return;
    }
    let rig = Rig::new();
    let mut project = Project::of_files();
    project.0.insert("1/2/large".to_owned(), Thing::File(255));
    let mut spec = of_person("ada", script("true"));
    spec.outputs = vec!["1/2".to_owned()];
    let executed = rig.run_execution(project.execution(&rig, spec, true));
    let large = executed.files.iter().find(|file| file.path == b"1/2/large").unwrap();
    let Captured::File { path, .. } = &large.content else { panic!("{large:?}") };
    // As the store does.
    std::fs::hard_link(path, rig.root.path().join("blob")).unwrap();
    rig.executor.release(executed.attempt);
    let next = of_person("ada", script("stat -c %h 1/2/large"));
    assert_eq!(output_of(&rig, project.execution(&rig, next, true)), "1\n");
}

fn inputs_are_reused_only_by_their_person_in_a_namespace() {
    if !require("temporary-disk") {
        return;
    }
    for (level, again) in [(SandboxLevel::PidNamespace, "150\n"), (SandboxLevel::ProcessGroup, "0\n")] {
        let rig = Rig::with(level, 1);
        assert_eq!(["a", "b", "a"].map(|tenant| reused(&rig, tenant)), ["0\n", "0\n", again]);
        let unknown = script(COUNT_REUSED);
        for other in [of_person("bob", unknown.clone()), unknown.clone(), unknown] {
            assert_eq!(reused_by(&rig, "a", other), "0\n");
        }
    }
}

/// Pairs of tasks, of which the second must not get the files of the first one.
fn unrelated_tasks(line: &str) -> [[TaskSpec; 2]; 3] {
    let unknown = script(line);
    let ada = of_person("ada", script(line));
    let bob = of_person("bob", script(line));
    [[bob, ada.clone()], [ada, unknown.clone()], [unknown.clone(), unknown]]
}

/// Runs an attempt that waits for the file `go`, and returns its output. `meanwhile` runs before that file appears.
fn output_after(rig: &Rig, execution: Execution, meanwhile: impl FnOnce(&std::path::Path)) -> String {
    let attempt = execution.attempt;
    rig.executor.start(execution);
    rig.expect_started(attempt);
    meanwhile(&rig.directory(attempt).join("work"));
    let go = rig.directory(attempt).join("tmp/go");
    std::fs::write(&go, "").unwrap();
    let executed = rig.expect_finished();
    std::fs::remove_file(go).unwrap();
    let output = text(&executed.stdout);
    rig.executor.release(attempt);
    output
}

const WAIT: &str = "until [ -e $TMPDIR/go ]; do sleep 0.01; done";

fn file_that_is_still_open_reaches_only_its_own_person() {
    let rig = Rig::new();
    let pairs = unrelated_tasks(&format!("{WAIT}; cat 1/2/6"));
    for (number, [earlier, later]) in pairs.into_iter().enumerate() {
        let mut kept = None;
        let earlier = Project::of_files().execution(&rig, earlier, false);
        let expected = output_after(&rig, earlier, |work| {
            kept = Some(File::options().write(true).open(work.join("1/2/6")).unwrap());
        });
        assert_eq!(expected, "a");
        let later = Project::of_files().execution(&rig, later, false);
        let seen = output_after(&rig, later, |_| kept.unwrap().write_all_at(b"!", 0).unwrap());
        assert_eq!(seen, expected, "pair {number}");
    }
}

fn directory_that_is_still_open_reaches_only_its_own_person() {
    let rig = Rig::new();
    let pairs = unrelated_tasks(&format!("{WAIT}; ls"));
    for (number, [earlier, later]) in pairs.into_iter().enumerate() {
        let mut kept = None;
        let tenant = format!("t{number}");
        let of_tenant =
            |spec| Execution { tenant: tenant.as_str().into(), ..execution(fresh_attempt(), spec) };
        output_after(&rig, of_tenant(earlier), |work| kept = Some(File::open(work).unwrap()));
        let seen = output_after(&rig, of_tenant(later), |_| {
            // This fails if the directory was removed.
            let _ = rustix::fs::mkdirat(kept.unwrap(), "added", rustix::fs::Mode::RWXU);
        });
        assert_eq!(seen, "", "pair {number}");
    }
}

fn kept_inputs_are_checked_again_and_can_be_evicted() {
    if !require("temporary-disk") {
        return;
    }
    let rig = Rig::new();
    reused(&rig, "a");
    let kept = || {
        let entries = rig.root.path().join("work").read_dir().unwrap();
        Vec::from_iter(entries.map(|entry| entry.unwrap().path().join("0/0/0")).filter(|file| file.exists()))
    };
    std::fs::write(&kept()[0], "x").unwrap();
    assert_eq!(reused(&rig, "a"), "149\n");
    rig.executor.evict_caches();
    assert_eq!((kept().len(), reused(&rig, "a").as_str()), (0, "0\n"));
    drop(rig.executor);
    assert!(kept().is_empty());
}
