//! The isolation level `full`, with the user that runs the tests. `tests/isolation.rs` of the workspace has the attacks.

use std::time::{Duration, Instant};

use grey_agent::Executor;
use grey_core::{Ability, AttemptId, Epoch, Outcome, SandboxLevel, TaskId, TaskLimits, TaskSpec};

use crate::Test;
use crate::outlive::{First, LONG_MS};
use crate::rig::{Rig, bytes, execution, fresh_attempt, input, script, spec, text};
use crate::shim::wait_until;

pub(crate) const TESTS: &[Test] = &[
    ("full_task_sees_its_own_files_only", task_sees_its_own_files_only),
    ("full_inputs_and_outputs_work_as_at_other_levels", inputs_and_outputs_work_as_at_other_levels),
    ("full_streams_can_be_opened_again", streams_can_be_opened_again),
    ("full_adopted_attempt_keeps_its_level_and_its_user", adopted_attempt_keeps_its_level_and_its_user),
    ("full_cost_of_short_attempts", cost_of_short_attempts),
];

/// An executor, if this machine can enforce the level.
pub(crate) fn rig() -> Option<Rig> {
    let rig = Rig::new();
    let capabilities = rig.executor.capabilities();
    if capabilities.abilities.has(Ability::FullIsolation) {
        return Some(rig);
    }
    grey_testkit::missing("full-isolation", capabilities.notes.last().map_or("", String::as_str));
    None
}

pub(crate) fn full(mut spec: TaskSpec) -> TaskSpec {
    spec.options.limits = Some(TaskLimits::default());
    spec.options.full_isolation = Some(());
    spec
}

fn task_sees_its_own_files_only() {
    let Some(rig) = rig() else { return };
    let secret = rig.file("secret", b"x");
    let attempt = fresh_attempt();
    let own = rig.directory(attempt);
    let wanted = format!(
        "pwd; echo $HOME; ls {}; cat {} 2>&1; id -un; ls {}; touch /tmp/a /dev/shm/b; ls /tmp $TMPDIR",
        own.parent().unwrap().display(),
        secret.display(),
        own.display()
    );
    let executed = rig.run_execution(execution(attempt, full(script(&wanted))));
    assert_eq!(
        (executed.outcome, executed.sandbox),
        (Outcome::Exited(0), SandboxLevel::Full),
        "{executed:?}"
    );
    let work = own.join("work").display().to_string();
    let shown = text(&executed.stdout);
    let mut lines = shown.lines();
    assert_eq!([lines.next(), lines.next()], [Some(work.as_str()); 2], "{shown}");
    assert_eq!(lines.next(), Some(own.file_name().unwrap().to_str().unwrap()), "{shown}");
    assert!(lines.next().unwrap().ends_with("No such file or directory"), "{shown}");
    assert_eq!(lines.next(), Some("task"), "{shown}");
}

fn inputs_and_outputs_work_as_at_other_levels() {
    let Some(rig) = rig() else { return };
    let tool = rig.file("tool", b"#!/bin/sh\ncat data/in >$GREY_OUT/copy && mv moved $GREY_OUT/ && cat\n");
    let data = rig.file("data", &vec![b'x'; 100_000]);
    let mut wanted = execution(fresh_attempt(), full(spec(&["./tool"])));
    let inner = std::sync::Arc::make_mut(&mut wanted.spec);
    inner.inputs =
        vec![input("tool", &tool, true), input("data/in", &data, false), input("moved", &data, false)];
    inner.outputs = vec!["*".to_owned()];
    wanted.inputs = vec![tool, data.clone(), data];
    wanted.stdin = Some(rig.file("stdin", b"typed"));
    let executed = rig.run_execution(wanted);
    assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
    assert_eq!(text(&executed.stdout), "typed");
    assert_eq!(executed.files.len(), 2);
    assert!(executed.files.iter().all(|file| bytes(&file.content).len() == 100_000));
    rig.executor.release(executed.attempt);
    assert!(!rig.directory(executed.attempt).exists());
}

fn streams_can_be_opened_again() {
    let Some(rig) = rig() else { return };
    let mut wanted = execution(
        fresh_attempt(),
        full(script("cat /dev/stdin; echo out >/dev/stdout; echo error >/dev/stderr; echo x >/dev/null")),
    );
    wanted.stdin = Some(rig.file("stdin", b"typed\n"));
    let executed = rig.run_execution(wanted);
    assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
    assert_eq!((text(&executed.stdout), text(&executed.stderr)), ("typed\nout\n".into(), "error\n".into()));
}

fn adopted_attempt_keeps_its_level_and_its_user() {
    if rig().is_none() {
        return;
    }
    let text_of_script = "id -u; touch began; until test -e go; do sleep 0.01; done; id -u; ls /root";
    let first = First::new(SandboxLevel::Full, LONG_MS, LONG_MS, text_of_script);
    let work = first.file("work/t1-e3/work");
    wait_until("it has begun", || work.join("began").exists());
    let next = first.kill().next();
    next.adopt(text_of_script);
    // When: another attempt starts, it gets another user.
    let other = AttemptId { task: TaskId(2), epoch: Epoch(1) };
    next.executor().start(execution(other, full(script("id -u"))));
    let others = next.expect_finished();
    assert_eq!((others.attempt, others.outcome), (other, Outcome::Exited(0)), "{others:?}");
    std::fs::write(work.join("go"), "").unwrap();
    let executed = next.expect_finished();
    assert_eq!(
        (executed.outcome, executed.sandbox),
        (Outcome::Exited(2), SandboxLevel::Full),
        "{executed:?}"
    );
    let shown = text(&executed.stdout);
    let users: Vec<&str> = shown.lines().collect();
    assert_eq!(users.first(), users.last());
    assert_eq!(text(&others.stdout).trim() == users[0], !rustix::process::geteuid().is_root());
    next.executor().release(other);
    next.ends();
}

/// Compares the levels `pid-namespace` and `full`, and prints the rates.
fn cost_of_short_attempts() {
    let Some(rig) = rig() else { return };
    let round = |wanted: &TaskSpec, durations_us: &mut Vec<u64>| {
        let begin = Instant::now();
        for _ in 0..100 {
            rig.executor.start(execution(fresh_attempt(), wanted.clone()));
        }
        for _ in 0..100 {
            let executed = rig.next_end();
            assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
            durations_us.push(executed.usage.duration_us);
            rig.executor.release(executed.attempt);
        }
        begin.elapsed()
    };
    let (plain, isolated) = (spec(&["true"]), full(spec(&["true"])));
    let (mut at_pid_namespace, mut at_full) = (Duration::ZERO, Duration::ZERO);
    let mut durations_us = [Vec::new(), Vec::new()];
    for _ in 0..10 {
        at_pid_namespace += round(&plain, &mut durations_us[0]);
        at_full += round(&isolated, &mut durations_us[1]);
    }
    let rate = |time: Duration| 1_000.0 / time.as_secs_f64();
    println!("1000 x true: {:.0}/s at pid-namespace, {:.0}/s at full", rate(at_pid_namespace), rate(at_full));
    let [plain_us, full_us] = durations_us.map(|mut all| {
        all.sort_unstable();
        (all[all.len() / 10], all[all.len() / 2])
    });
    println!("fastest 10 % and median, in µs: {plain_us:?} at pid-namespace, {full_us:?} at full");
    assert!(at_full < 5 * at_pid_namespace, "{at_full:?} instead of {at_pid_namespace:?}");
}
