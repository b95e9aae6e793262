//! Tasks that take all that they can get. Each ends with a named outcome, and the next task runs as usual.

use grey_api::TaskResult;
use grey_testkit::RunsGrey;

use super::machine::{Machine, as_each_user};

/// An attempt: its name, its limits, its script, its outcome, and a part of its message or standard error.
struct Bomb {
    name: &'static str,
    limits: &'static str,
    script: &'static str,
    outcome: &'static str,
    says: &'static str,
}

/// Ends a script that does not run in a cgroup, which would let it harm the machine.
const CHECKED: &str = "test -e /sys/fs/cgroup/pids.max -o -e /sys/fs/cgroup/pids/pids.max || exit 99; ";

const BOMBS: &[Bomb] = &[
    Bomb {
        name: "heap",
        limits: "memory = '64MiB'",
        script: "x=0123456789abcdef; while :; do x=$x$x; done",
        outcome: "out_of_memory",
        says: "its cap is 64MiB",
    },
    Bomb {
        name: "a child out of memory while its parent succeeds",
        limits: "memory = '64MiB'",
        script: "(x=0123456789abcdef; while :; do x=$x$x; done) 2>/dev/null; exit 0",
        outcome: "out_of_memory",
        says: "its cap is 64MiB",
    },
    Bomb {
        name: "shared memory",
        limits: "memory = '64MiB'",
        script: "head -c 60000000 /dev/zero >/dev/shm/a",
        outcome: "exited",
        says: "No space left",
    },
    Bomb {
        name: "files in memory",
        limits: "memory = '512MiB'",
        script: "cd /dev/shm; seq 70000 | xargs touch 2>&1 | tail -1 >&2; exit 1",
        outcome: "exited",
        says: "No space left",
    },
    Bomb {
        name: "a sparse file of 1 TB",
        limits: "disk = '64MiB'",
        script: "exec truncate -s 1T sparse",
        outcome: "output_limit",
        says: "disk cap of 64MiB",
    },
    Bomb {
        name: "disk",
        limits: "disk = '32MiB'",
        script: "i=0; while :; do head -c 1000000 /dev/zero >f$i; i=$((i+1)); done",
        outcome: "output_limit",
        says: "disk cap of 32MiB",
    },
    Bomb {
        name: "processes",
        limits: "processes = 64\ntimeout = '2s'\nstop_grace = '0s'",
        script: "bomb() { bomb | bomb & bomb; }; (bomb) 2>/dev/null; exec sleep 60",
        outcome: "timed_out",
        says: "timeout of 2 s",
    },
    Bomb {
        name: "standard output",
        limits: "output_limit = '1MiB'",
        script: "exec cat /dev/zero",
        outcome: "output_limit",
        says: "larger than its limit",
    },
    Bomb {
        name: "deep directories",
        limits: "timeout = '60s'",
        script: "i=0; while [ $i -lt 3000 ]; do mkdir d && cd -P d || break; i=$((i+1)); done; sleep 50",
        outcome: "output_limit",
        says: "directories more than",
    },
];

/// Compares the result of an attempt with what was expected.
fn difference(machine: &Machine, bomb: &Bomb, task: &str) -> Option<String> {
    let result: TaskResult = serde_json::from_str(&machine.ok(&["task", "result", task, "--json"])).unwrap();
    let says = match result.outcome.as_str() {
        "exited" => machine.grey(&["task", "logs", task]).errors,
        _ => result.message.clone(),
    };
    let is_expected = result.outcome == bomb.outcome && result.sandbox == "full" && says.contains(bomb.says);
    (!is_expected).then(|| format!("{}: {} instead of {}: {says}", bomb.name, result.outcome, bomb.outcome))
}

#[test]
fn tasks_that_take_everything_end_with_a_named_outcome() {
    as_each_user(|machine| {
        let tasks: Vec<String> = BOMBS
            .iter()
            .map(|Bomb { limits, script, .. }| {
                format!("command = ['sh', '-c', '''{CHECKED}{script}''']\ncpu = '100m'\n{limits}")
            })
            .collect();
        let job = machine.submit("", &tasks);
        assert_eq!(machine.grey(&["job", "wait", &job]).status, 1);
        let listed = machine.ok(&["task", "list", "--job", &job, "-o", "name"]);
        let wrong: Vec<String> = BOMBS
            .iter()
            .zip(listed.lines())
            .filter_map(|(bomb, task)| difference(machine, bomb, task))
            .collect();
        assert!(wrong.is_empty() && listed.lines().count() == BOMBS.len(), "{:?}: {wrong:#?}", machine.who());
        assert_eq!(machine.run(&[], "true").status, 0);
    });
}

#[test]
fn task_with_the_lowest_cap_on_open_files_starts_and_finds_its_host() {
    as_each_user(|machine| {
        let task =
            "open_files = 16\ncommand = ['sh', '-c', 'test $(ulimit -n) = 16 && getent hosts $(uname -n)']";
        machine.ok(&["job", "wait", &machine.submit("", &[task.to_owned()])]);
    });
}

#[test]
fn shared_memory_takes_most_of_the_cap_and_a_bus_error_names_it() {
    as_each_user(|machine| {
        let ran = machine.run(&["--memory", "256MiB"], "fallocate -l 150MiB /dev/shm/a && kill -BUS $$");
        assert!(ran.status == 135 && ran.errors.contains("/dev/shm is full, which holds 192 MiB"), "{ran:?}");
    });
}
