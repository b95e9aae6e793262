//! Every process of an attempt ends with it, however hard it tries not to.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use grey_agent::{Executed, Executor, ExecutorEvent, StopReason};
use grey_core::{Outcome, SandboxLevel, TaskSpec};
use grey_exec::{ExecError, ProcessExecutor};

use crate::Test;
use crate::rig::{LEVELS, Rig, execution, fresh_attempt, lives, mark, options, script, sink, spec, text};
use crate::shim::wait_until;

pub(crate) const TESTS: &[Test] = &[
    ("timeout_ends_process_tree", timeout_ends_process_tree),
    ("task_gets_sigterm_at_timeout", task_gets_sigterm_at_timeout),
    ("files_of_stopped_task_are_kept", files_of_stopped_task_are_kept),
    ("task_option_sets_stop_grace", task_option_sets_stop_grace),
    ("stopped_program_gets_the_stop_grace", stopped_program_gets_the_stop_grace),
    ("program_below_a_shell_gets_the_stop_grace", program_below_a_shell_gets_the_stop_grace),
    ("filter_in_the_background_may_finish", filter_in_the_background_may_finish),
    ("wait_for_a_daemon_is_no_timeout", wait_for_a_daemon_is_no_timeout),
    ("cancel_ends_process_tree", cancel_ends_process_tree),
    ("infrastructure_stop_kills_without_grace", infrastructure_stop_kills_without_grace),
    ("detached_daemon_ends_with_attempt", detached_daemon_ends_with_attempt),
    ("fork_bomb_ends_with_attempt", fork_bomb_ends_with_attempt),
    ("orphans_are_reaped_during_attempt", orphans_are_reaped_during_attempt),
    ("end_of_guard_ends_attempt", end_of_guard_ends_attempt),
    ("killed_worker_leaves_no_processes", killed_worker_leaves_no_processes),
    ("unprivileged_worker_uses_user_namespaces", unprivileged_worker_uses_user_namespaces),
    ("invalid_launcher_is_refused", invalid_launcher_is_refused),
];

/// A script that leaves two processes behind that ignore SIGTERM, one in a session of its own.
fn stubborn(mark: &str) -> String {
    format!("trap '' TERM; setsid sh -c 'trap \"\" TERM; sleep {mark}' & sleep {mark}")
}

/// Runs a script, whose timeout passes once it sleeps for `mark`. A fixed timeout could pass before it has set its traps.
/// Returns the time from the timeout to the end.
fn timed_out(rig: &Rig, mut wanted: TaskSpec, mark: &str) -> (Executed, Duration) {
    let attempt = fresh_attempt();
    wanted.timeout_ms = 60_000;
    rig.executor.start(execution(attempt, wanted));
    wait_until("the sleep of the script", || lives(mark));
    let begin = Instant::now();
    rig.executor.change_timeout(attempt, 1);
    let executed = rig.next_end();
    assert_eq!(executed.outcome, Outcome::TimedOut, "{}", executed.message);
    (executed, begin.elapsed())
}

fn timeout_ends_process_tree() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let mut wanted = script(&stubborn(&mark));
        wanted.timeout_ms = 300;
        let begin = Instant::now();
        let executed = rig.run(wanted);
        assert_eq!(executed.outcome, Outcome::TimedOut);
        assert!(executed.message.contains("300 ms"), "{}", executed.message);
        assert!(!lives(&mark), "a process outlived its attempt at level {level:?}");
        let elapsed = begin.elapsed();
        assert!(elapsed >= Duration::from_millis(2_300) && elapsed < Duration::from_secs(10), "{elapsed:?}");
    }
}

fn task_gets_sigterm_at_timeout() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let mut wanted = script(&format!("trap 'echo in order; exit 0' TERM; sleep {mark} & wait"));
        wanted.options.stop_grace_ms = Some(60_000);
        let (executed, took) = timed_out(&rig, wanted, &mark);
        assert_eq!(text(&executed.stdout), "in order\n");
        assert!(took < Duration::from_secs(30), "the grace was waited for in vain");
    }
}

fn files_of_stopped_task_are_kept() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let save = "echo begun >$GREY_OUT/early; trap 'echo saved >$GREY_OUT/late; exit 0' TERM; ";
        let mark = mark();
        let at_timeout = format!("{save} sleep {mark} & wait");
        let by_signal = format!("{save} echo >$GREY_OUT/late; kill -9 $$");
        let by_output = format!("{save} yes | head -c 9000; while :; do sleep 0.01; done");
        for (wanted, outcome) in [
            (at_timeout, Outcome::TimedOut),
            (by_signal, Outcome::Signaled(9)),
            (by_output, Outcome::OutputLimit),
        ] {
            let mut wanted = script(&wanted);
            wanted.outputs = vec!["*".to_owned()];
            wanted.output_limit_bytes = 8_000;
            let executed = match outcome {
                Outcome::TimedOut => timed_out(&rig, wanted, &mark).0,
                _ => rig.run(wanted),
            };
            assert_eq!(executed.outcome, outcome, "{}", executed.message);
            let paths: Vec<&[u8]> = executed.files.iter().map(|file| file.path.as_slice()).collect();
            if outcome == Outcome::OutputLimit {
                assert!(executed.message.contains("`early` does not fit"), "{}", executed.message);
            } else {
                assert_eq!(paths, [b"early".as_slice(), b"late"], "{outcome:?}");
            }
        }
    }
}

fn task_option_sets_stop_grace() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        assert!(rig.executor.capabilities().abilities.has(grey_core::Ability::StopGrace), "{level:?}");
        // The first script exits after more than the default grace period. The second one does not exit, and is killed
        // before the default one ends.
        for (trap, grace_ms, printed, ends_ms) in [
            ("sleep 2.5; echo in order; exit 0", 60_000, "in order\n", 2_500..30_000),
            ("", 100, "", 100..2_000),
        ] {
            let mark = mark();
            let mut wanted = script(&format!("trap '{trap}' TERM; sleep {mark} & wait"));
            wanted.options.stop_grace_ms = Some(grace_ms);
            let (executed, took) = timed_out(&rig, wanted, &mark);
            assert_eq!(text(&executed.stdout), printed);
            assert!(ends_ms.contains(&took.as_millis()), "{level:?}: it stopped after {took:?}");
        }
    }
}

fn stopped_program_gets_the_stop_grace() {
    for level in LEVELS {
        let (rig, mark) = (Rig::with(level, 4), mark());
        let stopping = format!("trap 'echo saved; exit 0' TERM; (kill -STOP $$; sleep {mark}) & wait");
        let (executed, _) = timed_out(&rig, script(&stopping), &mark);
        assert_eq!(text(&executed.stdout), "saved\n", "{level:?}");
    }
}

fn program_below_a_shell_gets_the_stop_grace() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        // It saves for longer than any process may outlive a main process that ends by itself.
        let mark = mark();
        let saving = format!("trap 'sleep 1.5; echo saved; exit 0' TERM; sleep {mark} & wait");
        let mut wanted = script(&format!("mkfifo $GREY_OUT/pipe; ({saving}); echo not reached"));
        wanted.outputs = vec!["*".to_owned()];
        wanted.options.stop_grace_ms = Some(60_000);
        let (executed, took) = timed_out(&rig, wanted, &mark);
        assert_eq!(text(&executed.stdout), "saved\n");
        assert!(executed.message.ends_with("`pipe` is a named pipe"), "{}", executed.message);
        assert!(took < Duration::from_secs(30), "the grace was waited for in vain");
    }
}

fn filter_in_the_background_may_finish() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        // The filter reads until the main process has ended.
        let wanted = script("mkfifo pipe; (sort; sleep 0.1; echo end) <pipe & exec >pipe; echo b; echo a");
        // It has 1 s, which a busy machine can use up.
        assert!((0..3).map(|_| rig.run(wanted.clone())).any(|executed| {
            (executed.outcome, text(&executed.stdout).as_str()) == (Outcome::Exited(0), "a\nb\nend\n")
        }));
    }
}

fn wait_for_a_daemon_is_no_timeout() {
    for level in LEVELS {
        let mut wanted = script("sleep 60 &");
        wanted.timeout_ms = 999;
        let rig = Rig::with(level, 4);
        // A busy machine can use up the timeout for the start alone.
        assert!((0..3).any(|_| rig.run(wanted.clone()).outcome == Outcome::Exited(0)));
    }
}

fn cancel_ends_process_tree() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let attempt = fresh_attempt();
        rig.executor.start(execution(attempt, script(&stubborn(&mark))));
        rig.expect_started(attempt);
        rig.executor.stop(attempt, StopReason::Cancelled);
        rig.executor.stop(attempt, StopReason::Cancelled);
        let executed = rig.expect_finished();
        assert_eq!(executed.outcome, Outcome::Cancelled);
        assert!(!lives(&mark));
        rig.executor.stop(attempt, StopReason::Cancelled);
        assert!(rig.is_silent());
    }
}

fn infrastructure_stop_kills_without_grace() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let attempt = fresh_attempt();
        // The script ignores SIGTERM, and its grace outlasts the rig's wait for an event. So only a kill ends it in time.
        let mut wanted = script(&stubborn(&mark));
        (wanted.timeout_ms, wanted.options.stop_grace_ms) = (600_000, Some(600_000));
        rig.executor.start(execution(attempt, wanted));
        rig.expect_started(attempt);
        wait_until("the sleep of the script", || lives(&mark));
        rig.executor.stop(attempt, StopReason::Infrastructure);
        assert_eq!(rig.expect_finished().outcome, Outcome::Infrastructure);
        assert!(!lives(&mark));
    }
}

fn detached_daemon_ends_with_attempt() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let begin = Instant::now();
        let executed = rig
            .run(script(&format!("(setsid sleep {mark} &) ; (setsid sh -c 'sleep {mark}; :' &); echo done")));
        assert_eq!(executed.outcome, Outcome::Exited(0));
        assert_eq!(text(&executed.stdout), "done\n");
        assert!(!lives(&mark), "a daemon outlived its attempt at level {level:?}");
        assert!(begin.elapsed() < Duration::from_secs(5));
    }
}

fn fork_bomb_ends_with_attempt() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        // Every process leaves its session, starts a successor and ends, so a list of processes is always outdated.
        let bomb = r#"trap '' TERM; (setsid sh "$0" "$0" "$1" & sleep 0.01) & (setsid sh -c 'exec sleep "$0"' "$1" &)"#;
        let mut wanted =
            script(&format!("cat >bomb <<'END'\n{bomb}\nEND\nsh bomb bomb {mark}; sleep {mark}"));
        wanted.timeout_ms = 400;
        let executed = rig.run(wanted);
        assert_eq!(executed.outcome, Outcome::TimedOut, "{}", executed.message);
        assert!(!lives(&mark), "a process outlived its attempt at level {level:?}");
    }
}

fn orphans_are_reaped_during_attempt() {
    let rig = Rig::new();
    let executed = rig.run(script(
        "for i in $(seq 50); do (sleep 0.01 &); done; sleep 0.3; grep -l '^State:.Z' /proc/[0-9]*/status | wc -l",
    ));
    assert_eq!(text(&executed.stdout), "0\n");
}

fn end_of_guard_ends_attempt() {
    let rig = Rig::new();
    let mark = mark();
    let attempt = fresh_attempt();
    rig.executor.start(execution(attempt, spec(&["sleep", &mark])));
    rig.expect_started(attempt);
    crate::shim::kill("-KILL", crate::shim::guard(&rig, attempt));
    assert_eq!(rig.expect_finished().outcome, Outcome::Infrastructure);
    assert!(!lives(&mark));
}

/// Runs a worker in a copy of this binary, which a test starts.
pub(crate) fn played(role: &str, arguments: &[String]) -> bool {
    let [directory, command @ ..] = arguments else { return false };
    if role != "play-worker" {
        return false;
    }
    let (sink, events) = sink();
    let executor = ProcessExecutor::new(options(directory.as_ref(), 1), sink).unwrap();
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    println!("level {}", executor.capabilities().sandbox.name());
    executor.start(execution(fresh_attempt(), spec(&command)));
    for event in events {
        match event {
            ExecutorEvent::Started(_) => println!("started"),
            ExecutorEvent::Finished(executed) => {
                println!("{:?} {:?} {}", executed.outcome, text(&executed.stdout), executed.message);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    true
}

fn killed_worker_leaves_no_processes() {
    let root = tempfile::tempdir().unwrap();
    let mark = mark();
    let mut worker = Command::new("/proc/self/exe")
        .args(["play-worker".as_ref(), root.path().as_os_str()])
        .args(["setsid", "--wait", "sleep", &mark])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(worker.stdout.take().unwrap()).lines();
    assert_eq!(lines.nth(1).unwrap().unwrap(), "started");
    worker.kill().unwrap();
    worker.wait().unwrap();
    let (sink, _events) = sink();
    let _next_life = ProcessExecutor::new(options(root.path(), 1), sink).unwrap();
    // A guard unlocks its directory a moment before the kernel ends the rest of its namespace.
    crate::shim::wait_until("the end of every process", || !lives(&mark));
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0, "the directory was not swept");
}

fn unprivileged_worker_uses_user_namespaces() {
    if !grey_testkit::require("root") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    std::os::unix::fs::chown(root.path(), Some(65_534), Some(65_534)).unwrap();
    let output = Command::new("/proc/self/exe")
        .args(["play-worker".as_ref(), root.path().as_os_str()])
        .args(["sh", "-c", "sleep 0.3; id -u; echo $PPID"])
        .uid(65_534)
        .gid(65_534)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.get(1), Some(&"started"), "{said} {}", String::from_utf8_lossy(&output.stderr));
    let isolated = lines.first() == Some(&"level pid-namespace");
    let expected = if isolated { r#"Exited(0) "65534\n1\n" "# } else { r#"Exited(0) "65534\n"# };
    assert!(lines.get(2).is_some_and(|line| line.starts_with(expected)), "{said}");
}

fn invalid_launcher_is_refused() {
    for launcher in ["/bin/true", "/bin/cat", "/nowhere"] {
        let root = tempfile::tempdir().unwrap();
        let mut options = options(root.path(), 1);
        options.launcher = launcher.into();
        let result = ProcessExecutor::with_highest_level(options, sink().0, SandboxLevel::PidNamespace);
        assert!(matches!(result, Err(ExecError::Launcher { .. })), "{launcher} was taken for a launcher");
    }
}
