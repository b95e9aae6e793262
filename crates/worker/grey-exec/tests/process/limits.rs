//! Enforced limits, with the cgroups of this machine. Where it has none, the tests say so and check nothing.
//!
//! A script that uses too much first checks that its group has the expected limits, so that it cannot harm the machine.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_agent::{Executed, Executor, ExecutorEvent, StopReason};
use grey_core::{Ability, Outcome, SandboxLevel, TaskLimits, TaskSpec, UsageSource};

use crate::Test;
use crate::outlive::{First, LONG_MS, Left};
use crate::rig::{Rig, execution, fresh_attempt, lives, mark, script, spec, text};
use crate::shim::wait_until;

pub(crate) const TESTS: &[Test] = &[
    ("limits_memory_cap_ends_task_as_out_of_memory", memory_cap_ends_task_as_out_of_memory),
    ("limits_killed_child_fails_task_that_exits_with_0", killed_child_fails_task_that_exits_with_0),
    ("limits_process_cap_stops_fork_bomb_and_spares_others", process_cap_stops_fork_bomb_and_spares_others),
    ("limits_processor_cap_slows_busy_task", processor_cap_slows_busy_task),
    ("limits_busy_neighbours_leave_a_task_its_processor", busy_neighbours_leave_a_task_its_processor),
    ("limits_disk_cap_ends_task", disk_cap_ends_task),
    ("limits_open_files_are_capped", open_files_are_capped),
    ("limits_usage_includes_hidden_children", usage_includes_hidden_children),
    ("limits_group_is_reused_without_earlier_usage", group_is_reused_without_earlier_usage),
    ("limits_groups_are_removed_with_their_executor", groups_are_removed_with_their_executor),
    ("limits_adopted_attempt_stays_in_its_group", adopted_attempt_stays_in_its_group),
    ("limits_shim_removes_the_groups_of_a_killed_worker", shim_removes_the_groups_of_a_killed_worker),
    ("limits_next_worker_sweeps_groups_without_attempts", next_worker_sweeps_groups_without_attempts),
    ("limits_cost_of_short_attempts", cost_of_short_attempts),
];

const MEMORY_BYTES: u64 = 64 << 20;
const PROCESSES: u32 = 64;

/// Caps of tasks that use too much.
pub(crate) const CAPS: TaskLimits = TaskLimits {
    cpu_millicores: None,
    memory_bytes: Some(MEMORY_BYTES),
    disk_bytes: None,
    processes: Some(PROCESSES),
    open_files: None,
};

/// Ends a script with status 99 unless its group has the limits of [`capped`].
const CHECKED: &str = r#"
own() { sed -n "s/^[0-9]*:$1://p" /proc/self/cgroup; }
memory=$(cat "/sys/fs/cgroup/memory$(own memory)/memory.limit_in_bytes" "/sys/fs/cgroup$(own '')/memory.max" 2>/dev/null)
processes=$(cat "/sys/fs/cgroup/pids$(own pids)/pids.max" "/sys/fs/cgroup$(own '')/pids.max" 2>/dev/null)
[ "$memory $processes" = "67108864 64" ] || { echo "$memory $processes"; exit 99; }
"#;
/// Doubles a text until it has 128 MiB.
const MEMORY_BOMB: &str =
    "x=0123456789abcdef; i=0; while [ $i -lt 23 ]; do x=$x$x; i=$((i+1)); done; echo ${#x}";

/// An executor, if this machine can enforce limits.
fn rig() -> Option<Rig> {
    let rig = Rig::new();
    let capabilities = rig.executor.capabilities();
    if capabilities.abilities.has(Ability::Limits) {
        return Some(rig);
    }
    grey_testkit::missing("control-groups", capabilities.notes.last().map_or("", String::as_str));
    None
}

fn capped(text_of_script: &str) -> TaskSpec {
    let mut wanted = script(&format!("{CHECKED}{text_of_script}"));
    // In User Mode Linux, new memory is slow.
    wanted.timeout_ms = 60_000;
    wanted.options.limits = Some(CAPS);
    wanted
}

fn assert_out_of_memory(executed: &Executed) {
    assert_eq!(executed.outcome, Outcome::OutOfMemory, "{executed:?}");
    assert_eq!((executed.sandbox, executed.usage_source), (SandboxLevel::Limits, UsageSource::ControlGroup));
    for part in ["its cap is 64MiB", "--memory 128MiB"] {
        assert!(executed.message.contains(part), "{}", executed.message);
    }
    let peak_bytes = executed.usage.peak_memory_bytes;
    assert!((MEMORY_BYTES / 2..=MEMORY_BYTES).contains(&peak_bytes), "{peak_bytes}");
}

fn memory_cap_ends_task_as_out_of_memory() {
    let Some(rig) = rig() else { return };
    assert_out_of_memory(&rig.run(capped(MEMORY_BOMB)));
    assert_eq!(rig.run(capped("echo well")).outcome, Outcome::Exited(0));
}

fn killed_child_fails_task_that_exits_with_0() {
    let Some(rig) = rig() else { return };
    let executed = rig.run(capped(&format!("({MEMORY_BOMB}) >/dev/null 2>&1; echo went on; exit 0")));
    assert_out_of_memory(&executed);
}

fn process_cap_stops_fork_bomb_and_spares_others() {
    let Some(rig) = rig() else { return };
    let bomb = fresh_attempt();
    let mut wanted = capped("bomb() { bomb | bomb & bomb; }; bomb 2>/dev/null; sleep 60");
    wanted.timeout_ms = 2_000;
    wanted.options.stop_grace_ms = Some(0);
    rig.executor.start(execution(bomb, wanted));
    rig.expect_started(bomb);
    // When: the bomb runs, other tasks start and end as usual.
    let begin = Instant::now();
    let mut others = 0;
    let ended = loop {
        let other = fresh_attempt();
        rig.executor.start(execution(other, script("true")));
        let mut ended = None;
        loop {
            match rig.event() {
                ExecutorEvent::Finished(executed) if executed.attempt == other => {
                    assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
                    break;
                }
                ExecutorEvent::Finished(executed) => ended = Some(executed),
                _ => {}
            }
        }
        others += 1;
        if ended.is_some() || begin.elapsed() > Duration::from_secs(20) {
            break ended;
        }
    };
    let ended = ended.map_or_else(|| rig.expect_finished(), |executed| *executed);
    assert_ne!(ended.outcome, Outcome::Exited(99), "{}", text(&ended.stdout));
    println!("{others} other tasks ended beside a fork bomb");
}

fn processor_cap_slows_busy_task() {
    let Some(rig) = rig() else { return };
    let mut wanted = script("while :; do :; done");
    wanted.timeout_ms = 1_500;
    wanted.options.stop_grace_ms = Some(0);
    wanted.options.limits = Some(TaskLimits { cpu_millicores: Some(200), ..TaskLimits::default() });
    let executed = rig.run(wanted);
    assert_eq!(executed.outcome, Outcome::TimedOut);
    let share = executed.usage.cpu_time_us as f64 / executed.usage.duration_us as f64;
    assert!(share > 0.0 && share < 0.3, "the task had {share} CPUs");
}

/// Compares the speed of a task that has reserved one of two CPUs with its speed beside ten that have reserved a
/// tenth of the other one each, and prints both.
fn busy_neighbours_leave_a_task_its_processor() {
    const NEIGHBOURS: usize = 10;
    let Some(first) = rig() else { return };
    let is_full = first.executor.capabilities().abilities.has(Ability::FullIsolation);
    drop(first);
    let rig = Rig::with(SandboxLevel::PidNamespace, NEIGHBOURS + 2);
    let reserving = |cpu_millicores: u64, text_of_script: &str, at_full: bool| {
        let mut wanted = script(text_of_script);
        wanted.resources.cpu_millicores = cpu_millicores;
        wanted.timeout_ms = 120_000;
        wanted.options.stop_grace_ms = Some(0);
        wanted.options.limits = Some(TaskLimits::default());
        wanted.options.full_isolation = at_full.then_some(());
        wanted
    };
    for at_full in [false, true].into_iter().take(1 + usize::from(is_full)) {
        // The elapsed time and the CPU time of the same work, in microseconds.
        let count = || {
            let work = "i=0; while [ $i -lt 1000000 ]; do i=$((i+1)); done";
            let executed = rig.run(reserving(1_000, work, at_full));
            assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
            rig.executor.release(executed.attempt);
            (executed.usage.duration_us, executed.usage.cpu_time_us)
        };
        let (mut alone, mut beside) = ((0, 0), (0, 0));
        let mut of_neighbours = (0, 0);
        for _ in 0..3 {
            let (duration_us, cpu_time_us) = count();
            alone = (alone.0 + duration_us, alone.1 + cpu_time_us);
            let neighbours: Vec<_> = (0..NEIGHBOURS).map(|_| fresh_attempt()).collect();
            for neighbour in &neighbours {
                let busy = reserving(100, "while :; do :; done", at_full);
                rig.executor.start(execution(*neighbour, busy));
            }
            for _ in &neighbours {
                assert!(matches!(rig.event(), ExecutorEvent::Started(_)));
            }
            let (duration_us, cpu_time_us) = count();
            beside = (beside.0 + duration_us, beside.1 + cpu_time_us);
            neighbours.iter().for_each(|neighbour| rig.executor.stop(*neighbour, StopReason::Cancelled));
            for _ in &neighbours {
                let ended = rig.next_end();
                of_neighbours =
                    (of_neighbours.0 + ended.usage.duration_us, of_neighbours.1 + ended.usage.cpu_time_us);
                rig.executor.release(ended.attempt);
            }
        }
        let speed = alone.0 as f64 / beside.0 as f64;
        println!(
            "full: {at_full}; elapsed and CPU time in µs: {alone:?} alone, {beside:?} beside {NEIGHBOURS}; \
             {:.0} % of the speed",
            100.0 * speed
        );
        // Other programs of the machine change that speed, but they take as much from the neighbours. Without weights,
        // all have the same share. With half of its speed on 2 CPUs, the task has 3.3 times the share of a neighbour.
        let share = |times: (u64, u64)| times.1 as f64 / times.0 as f64;
        let lead = share(beside) / share(of_neighbours);
        println!("{lead:.1} times the share of a neighbour");
        assert!(lead > 3.4, "{lead}");
    }
}

fn disk_cap_ends_task() {
    let Some(rig) = rig() else { return };
    let writing = |text_of_script: &str| {
        let mut wanted = script(text_of_script);
        wanted.options.limits = Some(TaskLimits { disk_bytes: Some(8 << 20), ..TaskLimits::default() });
        rig.run(wanted)
    };
    // 40 MB at most, in files of 1 MB, then a single file.
    let many = "i=0; while [ $i -lt 40 ]; do head -c 1000000 /dev/zero > f$i; i=$((i+1)); done; sleep 60";
    // These end before the first measurement, and hide the failure.
    let quick = "for i in 1 2 3; do head -c 3000000 /dev/zero > f$i; done";
    let sparse = "truncate -s 8000000 large; head -c 1000000 /dev/zero >> large; true";
    for wanted in [many, "exec head -c 20000000 /dev/zero > large", quick, sparse] {
        let executed = writing(wanted);
        assert_eq!(executed.outcome, Outcome::OutputLimit, "{executed:?}");
        for part in ["disk cap of 8MiB", "disk = \"16MiB\""] {
            assert!(executed.message.contains(part), "{}", executed.message);
        }
    }
    assert_eq!(writing("head -c 1000000 /dev/zero > small; sleep 0.5").outcome, Outcome::Exited(0));
}

fn open_files_are_capped() {
    let Some(rig) = rig() else { return };
    let mut wanted = script("ulimit -n; ulimit -Hn");
    wanted.options.limits = Some(TaskLimits { open_files: Some(32), ..TaskLimits::default() });
    assert_eq!(text(&rig.run(wanted).stdout), "32\n32\n");
}

fn usage_includes_hidden_children() {
    let Some(rig) = rig() else { return };
    // The CPU time of a child that its parent does not wait for is missing in the kernel's resource usage.
    let busy = "i=0; while [ $i -lt 50000 ]; do i=$((i+1)); done";
    let executed =
        rig.run(capped(&format!("({busy}; touch done) & while ! test -e done; do sleep 0.02; done")));
    assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
    assert_eq!(executed.usage_source, UsageSource::ControlGroup);
    assert!(executed.usage.cpu_time_us > 5_000, "{:?}", executed.usage);
}

fn group_is_reused_without_earlier_usage() {
    let Some(rig) = rig() else { return };
    let own = "sed -n 's/.*\\(grey-.*\\)/\\1/p' /proc/self/cgroup | sort -u | head -1";
    let first = rig.run(capped(&format!("head -c 20000000 /dev/zero | tail -c 15000000 | wc -c >&2; {own}")));
    let second = rig.run(capped(own));
    // Before Linux 6.12, version 2 cannot reset the peak of a group.
    let is_version_2 = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    assert!(is_version_2 || first.stdout == second.stdout, "the group was not used again");
    assert!(first.usage.peak_memory_bytes > 15_000_000, "{:?}", first.usage);
    assert!(second.usage.peak_memory_bytes < 12_000_000, "{:?}", second.usage);
    assert!(second.usage.cpu_time_us < first.usage.cpu_time_us + 1_000_000);
}

/// The directories of cgroups whose name is `name`.
fn groups_named(name: &str) -> Vec<std::path::PathBuf> {
    let mut waiting = vec![std::path::PathBuf::from("/sys/fs/cgroup")];
    let mut found = Vec::new();
    while let Some(directory) = waiting.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                if entry.file_name() == name {
                    found.push(entry.path());
                }
                waiting.push(entry.path());
            }
        }
    }
    found
}

fn groups_are_removed_with_their_executor() {
    let Some(rig) = rig() else { return };
    let shown = rig.run(capped("sed -n 's/.*\\(grey-[0-9a-f]*\\).*/\\1/p' /proc/self/cgroup | head -1"));
    let name = text(&shown.stdout).trim().to_owned();
    assert!(!groups_named(&name).is_empty(), "{name}");
    drop(rig);
    wait_until("the groups are removed", || groups_named(&name).is_empty());
}

/// A killed worker whose attempt writes the name of its worker's group to a file, and runs `text` once `go` exists.
fn left(root: &Path, text_of_script: &str) -> (Left, String, String) {
    let own = "sed -n 's/.*\\(grey-[0-9a-f]*\\).*/\\1/p' /proc/self/cgroup | head -1";
    let root = root.display();
    let text_of_script = format!(
        "{CHECKED}{own} >{root}/new; mv {root}/new {root}/group; until test -e {root}/go; do sleep 0.01; done\n{text_of_script}"
    );
    let first = First::new(SandboxLevel::Limits, LONG_MS, LONG_MS, &text_of_script);
    let file = PathBuf::from(format!("{root}/group"));
    wait_until("it has begun", || file.exists());
    let name = std::fs::read_to_string(file).unwrap().trim().to_owned();
    (first.kill(), text_of_script, name)
}

fn adopted_attempt_stays_in_its_group() {
    if rig().is_none() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let (left, text_of_script, name) = left(root.path(), MEMORY_BOMB);
    let next = left.next();
    next.adopt(&text_of_script);
    std::fs::write(root.path().join("go"), "").unwrap();
    assert_out_of_memory(&next.expect_finished());
    next.ends();
    wait_until("the groups are removed", || groups_named(&name).is_empty());
}

fn shim_removes_the_groups_of_a_killed_worker() {
    if rig().is_none() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let (_left, _, name) = left(root.path(), "true");
    assert!(!groups_named(&name).is_empty());
    std::fs::write(root.path().join("go"), "").unwrap();
    wait_until("the groups are removed", || groups_named(&name).is_empty());
}

fn next_worker_sweeps_groups_without_attempts() {
    if rig().is_none() {
        return;
    }
    let (root, mark) = (tempfile::tempdir().unwrap(), mark());
    let (left, _, name) = left(root.path(), &format!("sleep {mark}"));
    std::fs::write(root.path().join("go"), "").unwrap();
    wait_until("it sleeps", || lives(&mark));
    // When: the shim ends, too, the attempt is lost, and its groups stay.
    left.kill_shim();
    wait_until("the attempt is gone", || !lives(&mark));
    assert!(!groups_named(&name).is_empty());
    // Then: the next worker removes them at its start.
    let next = left.next();
    assert!(next.executor().adoptable().is_empty());
    assert!(groups_named(&name).iter().all(|group| !group.join("1").exists()));
    next.ends();
    wait_until("the groups are removed", || groups_named(&name).is_empty());
}

/// Compares the levels `pid-namespace` and `limits`, and prints the rates.
fn cost_of_short_attempts() {
    let Some(rig) = rig() else { return };
    let round = |is_limited: bool| {
        let begin = Instant::now();
        for _ in 0..100 {
            let mut wanted = spec(&["true"]);
            wanted.options.limits = is_limited.then(TaskLimits::default);
            rig.executor.start(execution(fresh_attempt(), wanted));
        }
        for _ in 0..100 {
            let executed = rig.next_end();
            assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
            rig.executor.release(executed.attempt);
        }
        begin.elapsed()
    };
    let (mut plain, mut limited) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..10 {
        plain += round(false);
        limited += round(true);
    }
    let rate = |time: Duration| 1_000.0 / time.as_secs_f64();
    println!("1000 x true: {:.0}/s at pid-namespace, {:.0}/s at limits", rate(plain), rate(limited));
    assert!(limited < 4 * plain, "limits cost too much: {limited:?} instead of {plain:?}");
}
