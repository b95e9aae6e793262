//! Attempts outlive their worker until the lease ends, and the next worker goes on with them.

use std::io::{BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use grey_agent::{Executed, Executor, ExecutorEvent, OutputStream, StopReason};
use grey_core::{AttemptId, Epoch, Outcome, SandboxLevel, TaskId};
use grey_exec::{ProcessExecutor, ProcessOptions, boot_ns};
use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketType};

use crate::Test;
use crate::limits;
use crate::rig::{LEVELS, bytes, execution, lives, mark, options, script, sink, text};
use crate::shim::{kill, processes, wait_until};

pub(crate) const TESTS: &[Test] = &[
    ("attempt_survives_killed_worker", attempt_survives_killed_worker),
    ("next_worker_gets_result_of_ended_attempt", next_worker_gets_result_of_ended_attempt),
    ("probe_of_a_killed_worker_costs_no_attempt", probe_of_a_killed_worker_costs_no_attempt),
    ("timeout_applies_without_worker", timeout_applies_without_worker),
    ("adopted_attempt_can_be_stopped", adopted_attempt_can_be_stopped),
    (
        "adopted_attempt_without_thread_takes_stop_and_timeout",
        adopted_attempt_without_thread_takes_stop_and_timeout,
    ),
    ("output_limit_applies_to_adopted_attempt", output_limit_applies_to_adopted_attempt),
    ("end_of_lease_ends_all_attempts", end_of_lease_ends_all_attempts),
    ("guards_enforce_lease_while_shim_is_stopped", guards_enforce_lease_while_shim_is_stopped),
    ("attempts_without_lease_end_with_worker", attempts_without_lease_end_with_worker),
    ("attempts_end_if_no_worker_adopts_them", attempts_end_if_no_worker_adopts_them),
    ("shim_ends_with_worker_that_holds_nothing", shim_ends_with_worker_that_holds_nothing),
    ("worker_of_other_protocol_ends_old_shim", worker_of_other_protocol_ends_old_shim),
    ("shim_refuses_invalid_messages", shim_refuses_invalid_messages),
];

pub(crate) const ATTEMPT: AttemptId = AttemptId { task: TaskId(1), epoch: Epoch(3) };
/// Longer than a test takes.
pub(crate) const LONG_MS: u64 = 60_000;

fn outliving(root: &Path) -> ProcessOptions {
    ProcessOptions { shim_socket: Some(root.join("shim.sock")), ..options(&root.join("work"), 4) }
}

/// Runs a worker in a copy of this binary, which a test starts.
pub(crate) fn played(role: &str, arguments: &[String]) -> bool {
    let [root, level, lease_ms, timeout_ms, text] = arguments else { return false };
    if role != "play-outlived" {
        return false;
    }
    let (sink, events) = sink();
    let is_full = level == SandboxLevel::Full.name();
    let is_limited = is_full || level == SandboxLevel::Limits.name();
    let level = LEVELS.into_iter().find(|known| known.name() == level).unwrap_or(SandboxLevel::PidNamespace);
    let executor = ProcessExecutor::with_highest_level(outliving(root.as_ref()), sink, level).unwrap();
    let lease_ms: u64 = lease_ms.parse().unwrap();
    if lease_ms > 0 {
        executor.hold_until(boot_ns() + lease_ms * 1_000_000);
    }
    let mut wanted = script(text);
    (wanted.timeout_ms, wanted.output_limit_bytes) = (timeout_ms.parse().unwrap(), 200_000);
    wanted.options.limits = is_limited.then_some(limits::CAPS);
    wanted.options.full_isolation = is_full.then_some(());
    let mut starting = execution(ATTEMPT, wanted);
    starting.record = b"kept".to_vec();
    executor.start(starting);
    for event in events {
        println!("{}", if matches!(event, ExecutorEvent::Started(_)) { "started" } else { "ended" });
    }
    true
}

/// A worker that runs a script and is about to be killed.
pub(crate) struct First {
    /// `None` after `kill`.
    root: Option<tempfile::TempDir>,
    level: SandboxLevel,
    worker: Child,
}

impl First {
    /// Returns when the script runs.
    pub(crate) fn new(level: SandboxLevel, lease_ms: u64, timeout_ms: u64, text: &str) -> First {
        let root = tempfile::tempdir().unwrap();
        let mut worker = Command::new("/proc/self/exe")
            .args(["play-outlived".as_ref(), root.path().as_os_str()])
            .args([level.name(), &lease_ms.to_string(), &timeout_ms.to_string(), text])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(worker.stdout.take().unwrap()).lines();
        let first = First { root: Some(root), level, worker };
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        first
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.root.as_ref().unwrap().path().join(name)
    }

    pub(crate) fn kill(mut self) -> Left {
        Left { root: self.root.take().unwrap(), level: self.level }
    }
}

impl Drop for First {
    fn drop(&mut self) {
        let killed = self.worker.kill().and_then(|()| self.worker.wait());
        assert!(killed.is_ok() || std::thread::panicking());
    }
}

/// The directory of a killed worker, whose shim may still run.
pub(crate) struct Left {
    root: tempfile::TempDir,
    level: SandboxLevel,
}

impl Left {
    pub(crate) fn next(self) -> Next {
        self.next_running(4)
    }

    /// Starts the next worker, which runs up to `max_running` attempts at a time.
    fn next_running(self, max_running: usize) -> Next {
        let (sink, events) = sink();
        let options = ProcessOptions { max_running, ..outliving(self.root.path()) };
        let executor = ProcessExecutor::with_highest_level(options, sink, self.level).unwrap();
        Next { executor: Some(executor), events, root: self.root }
    }

    /// The error of a next worker that does not start.
    pub(crate) fn refusal(&self) -> grey_exec::ExecError {
        let started = ProcessExecutor::with_highest_level(outliving(self.root.path()), sink().0, self.level);
        started.err().expect("the worker has started")
    }

    /// Kills the shim, and so its attempts.
    pub(crate) fn kill_shim(&self) {
        let shim = rustix::net::sockopt::socket_peercred(self.shim_socket()).unwrap();
        rustix::process::kill_process(shim.pid, rustix::process::Signal::KILL).unwrap();
    }

    pub(crate) fn door_path(&self) -> PathBuf {
        self.root.path().join("shim.sock")
    }

    fn shim_socket(&self) -> OwnedFd {
        let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
        let address = SocketAddrUnix::new(self.door_path()).unwrap();
        rustix::net::connect(&socket, &address).unwrap();
        socket
    }
}

pub(crate) struct Next {
    executor: Option<ProcessExecutor>,
    events: Receiver<ExecutorEvent>,
    root: tempfile::TempDir,
}

impl Next {
    pub(crate) fn executor(&self) -> &ProcessExecutor {
        self.executor.as_ref().unwrap()
    }

    pub(crate) fn adopt(&self, text: &str) {
        let found = self.executor().adoptable();
        let [one] = &found[..] else { panic!("not one attempt: {found:?}") };
        assert_eq!((one.attempt, one.record.as_slice()), (ATTEMPT, &b"kept"[..]));
        let mut wanted = script(text);
        (wanted.timeout_ms, wanted.output_limit_bytes) = (one.timeout_ms, 200_000);
        self.executor().adopt(execution(ATTEMPT, wanted));
        assert!(self.executor().adoptable().is_empty());
    }

    pub(crate) fn event(&self) -> ExecutorEvent {
        self.events.recv_timeout(Duration::from_secs(60)).expect("the executor said nothing")
    }

    pub(crate) fn expect_started(&self) {
        assert_eq!(self.event(), ExecutorEvent::Started(ATTEMPT));
    }

    /// The end of an attempt. Skips the event of its start.
    pub(crate) fn expect_finished(&self) -> Executed {
        loop {
            if let ExecutorEvent::Finished(executed) = self.event() {
                return *executed;
            }
        }
    }

    /// Releases the last attempt and drops the executor. The shim must then end.
    pub(crate) fn ends(mut self) {
        self.executor().release(ATTEMPT);
        assert!(!self.root.path().join("work/t1-e3").exists());
        drop(self.executor.take());
        let shim_socket = self.root.path().join("shim.sock");
        wait_until("the end of the shim", || !answers(&shim_socket));
    }
}

fn answers(shim_socket: &Path) -> bool {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
    rustix::net::connect(&socket, &SocketAddrUnix::new(shim_socket).unwrap()).is_ok()
}

fn attempt_survives_killed_worker() {
    for level in LEVELS {
        let text_of = |root: &Path| {
            format!(
                "cd {}; echo one; touch began; until test -e go; do sleep 0.01; done; echo two >&2; seq 1 30000; echo x >>times",
                root.display()
            )
        };
        let root = tempfile::tempdir().unwrap();
        let text = text_of(root.path());
        let first = First::new(level, LONG_MS, LONG_MS, &text);
        wait_until("it has begun", || root.path().join("began").exists());
        let ran_from = Instant::now();
        let left = first.kill();
        // Given: without a worker, the attempt writes more than a pipe holds.
        std::fs::write(root.path().join("go"), "").unwrap();
        let times = root.path().join("times");
        let script = root.path().display().to_string();
        wait_until("it can write no more", || times.exists() || has_filled_its_pipe(&script));
        assert!(!times.exists(), "somebody took what it wrote");
        let ran_alone = ran_from.elapsed();
        // When: the next worker starts.
        let next = left.next();
        next.adopt(&text);
        let executed = next.expect_finished();
        // Then: the whole output is there, once.
        assert_eq!(executed.outcome, Outcome::Exited(0), "{}", executed.message);
        let expected: String = (1..=30_000).map(|number| format!("{number}\n")).collect();
        assert_eq!(text_of_captured(&executed), (format!("one\n{expected}"), "two\n".to_owned()));
        assert_eq!(std::fs::read_to_string(root.path().join("times")).unwrap(), "x\n");
        assert_eq!(executed.sandbox, level);
        let ran = Duration::from_micros(executed.usage.duration_us);
        assert!(ran >= ran_alone, "{ran:?} are less than the {ran_alone:?} without a worker");
        assert!(executed.usage.peak_memory_bytes > 0 && executed.usage.started_at_ms > 1_700_000_000_000);
        next.ends();
    }
}

/// Whether the standard output of a process with `word` in its command line is a full pipe.
fn has_filled_its_pipe(word: &str) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let is_full = |process: PathBuf| {
        let pipe = std::fs::File::open(process.join("fd/1")).ok()?;
        let size_bytes = rustix::pipe::fcntl_getpipe_size(&pipe).ok()?;
        let unread_bytes = rustix::io::ioctl_fionread(&pipe).ok()?;
        // A write of a page blocks until all of it fits.
        Some(unread_bytes + 4_096 > size_bytes as u64)
    };
    let has_word = |process: &PathBuf| {
        let line = std::fs::read(process.join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(word)
    };
    processes.filter(has_word).filter_map(is_full).any(|is_full| is_full)
}

fn text_of_captured(executed: &Executed) -> (String, String) {
    (text(&executed.stdout), text(&executed.stderr))
}

fn next_worker_gets_result_of_ended_attempt() {
    for level in LEVELS {
        let first = First::new(level, LONG_MS, LONG_MS, "echo first; sleep 0.3; echo last; exit 7");
        wait_until("its first line was taken", || first.file("work/t1-e3/stdout").exists());
        let left = first.kill();
        std::thread::sleep(Duration::from_millis(700));
        let next = left.next();
        next.adopt("");
        let executed = next.expect_finished();
        assert_eq!(executed.outcome, Outcome::Exited(7), "{}", executed.message);
        assert_eq!(text(&executed.stdout), "first\nlast\n");
        let duration_us = executed.usage.duration_us;
        assert!((300_000..650_000).contains(&duration_us), "it is not its own time: {duration_us}");
        next.ends();
    }
}

fn probe_of_a_killed_worker_costs_no_attempt() {
    const PROBE: AttemptId = AttemptId { task: TaskId(0), epoch: Epoch(0) };
    let level = SandboxLevel::PidNamespace;
    let next = First::new(level, LONG_MS, LONG_MS, "sleep 60").kill().next();
    // Given: a worker that has ended before it released its probe.
    next.executor().start(execution(PROBE, script("true")));
    assert_eq!(next.expect_finished().attempt, PROBE);
    let Next { executor, root, .. } = next;
    drop(executor);
    let is_free = || std::fs::File::open(root.path().join("work")).unwrap().try_lock().is_ok();
    wait_until("the last thread of the worker has ended", is_free);
    let next = Left { root, level }.next();
    next.adopt("sleep 60");
    next.executor().stop(ATTEMPT, StopReason::Cancelled);
    assert_eq!(next.expect_finished().outcome, Outcome::Cancelled);
    next.ends();
}

fn timeout_applies_without_worker() {
    for level in LEVELS {
        let mark = mark();
        let text = format!("trap 'exit 3' TERM; sleep {mark} & wait");
        let left = First::new(level, LONG_MS, 400, &text).kill();
        wait_until("its end", || !lives(&mark));
        let next = left.next();
        next.adopt("");
        let executed = next.expect_finished();
        assert_eq!(executed.outcome, Outcome::TimedOut, "{}", executed.message);
        assert!(executed.message.contains("400 ms"), "{}", executed.message);
        next.ends();
    }
}

fn adopted_attempt_can_be_stopped() {
    for level in LEVELS {
        let mark = mark();
        let next = First::new(level, LONG_MS, 2_000, &format!("echo here; sleep {mark}")).kill().next();
        next.adopt("");
        next.expect_started();
        let tail = next.executor().tail(ATTEMPT, OutputStream::Stdout).expect("it can be followed");
        wait_until("its output", || tail.read(0, 100).unwrap() == (b"here\n".to_vec(), false));
        next.executor().change_timeout(ATTEMPT, LONG_MS);
        std::thread::sleep(Duration::from_millis(2_200));
        assert!(lives(&mark), "it has the time that it had before");
        next.executor().stop(ATTEMPT, StopReason::Cancelled);
        assert_eq!(next.expect_finished().outcome, Outcome::Cancelled);
        assert!(!lives(&mark));
        next.ends();
    }
}

fn adopted_attempt_without_thread_takes_stop_and_timeout() {
    for level in LEVELS {
        for outcome in [Outcome::Cancelled, Outcome::TimedOut] {
            let mark = mark();
            let left = First::new(level, LONG_MS, LONG_MS, &format!("sleep {mark}")).kill();
            wait_until("it runs", || lives(&mark));
            // Given: another attempt has the only thread of the next worker.
            let next = left.next_running(1);
            let other = AttemptId { task: TaskId(2), epoch: Epoch(1) };
            next.executor().start(execution(other, script("sleep 60")));
            assert_eq!(next.event(), ExecutorEvent::Started(other));
            next.adopt("");
            // When: the queued attempt is stopped or gets another timeout. Then: this takes effect before it has a
            // thread.
            match outcome {
                Outcome::Cancelled => next.executor().stop(ATTEMPT, StopReason::Cancelled),
                _ => next.executor().change_timeout(ATTEMPT, 300),
            }
            wait_until("its end", || !lives(&mark));
            next.executor().stop(other, StopReason::Cancelled);
            assert_eq!(next.expect_finished().attempt, other);
            let executed = next.expect_finished();
            assert_eq!((executed.attempt, executed.outcome), (ATTEMPT, outcome), "{}", executed.message);
            next.executor().release(other);
            next.ends();
        }
    }
}

fn output_limit_applies_to_adopted_attempt() {
    for level in LEVELS {
        let first = First::new(level, LONG_MS, LONG_MS, "head -c 150000 /dev/zero; sleep 0.3; exec yes");
        wait_until("most was taken", || {
            first.file("work/t1-e3/stdout").metadata().is_ok_and(|file| file.len() == 150_000)
        });
        let next = first.kill().next();
        next.adopt("");
        next.expect_started();
        let executed = next.expect_finished();
        assert_eq!(executed.outcome, Outcome::OutputLimit, "{}", executed.message);
        assert_eq!(bytes(&executed.stdout).len(), 200_000);
        next.ends();
    }
}

fn end_of_lease_ends_all_attempts() {
    for level in LEVELS {
        let mark = mark();
        let begun = Instant::now();
        let stubborn = format!("trap '' TERM; setsid sleep {mark} & sleep {mark}");
        let left = First::new(level, 1_500, LONG_MS, &stubborn).kill();
        let shim = rustix::net::sockopt::socket_peercred(left.shim_socket()).unwrap().pid;
        let shim = shim.as_raw_nonzero().get().cast_unsigned();
        wait_until("a process without a worker", || lives(&mark));
        wait_until("the end of the attempt", || !lives(&mark));
        let elapsed = begun.elapsed();
        assert!(elapsed >= Duration::from_millis(1_500) && elapsed < Duration::from_secs(5), "{elapsed:?}");
        wait_until("the end of the shim", || processes().get(&shim).is_none_or(|(state, _)| *state == 'Z'));
        // The next worker finds no attempt and starts another shim.
        let next = left.next();
        assert!(next.executor().adoptable().is_empty());
        next.ends();
    }
}

fn guards_enforce_lease_while_shim_is_stopped() {
    for level in LEVELS {
        let mark = mark();
        let begun_ns = boot_ns();
        let first =
            First::new(level, 1_500, LONG_MS, &format!("trap '' TERM; setsid sleep {mark} & sleep {mark}"));
        wait_until("it runs", || lives(&mark));
        let worker = first.worker.id();
        let shim = processes().into_iter().find(|(_, (_, parent))| *parent == worker).unwrap().0;
        // When: only its guard is left to end the attempt.
        kill("-STOP", shim);
        kill("-STOP", worker);
        wait_until("the end of the attempt", || !lives(&mark));
        assert!(boot_ns() - begun_ns >= 1_500_000_000, "it ended before its lease");
        // Then: the next worker receives the reason.
        let left = first.kill();
        kill("-CONT", shim);
        let next = left.next();
        next.adopt("");
        let executed = next.expect_finished();
        assert_eq!(executed.outcome, Outcome::Infrastructure, "{}", executed.message);
        assert!(executed.message.contains("lease"), "{}", executed.message);
        next.ends();
    }
}

fn attempts_without_lease_end_with_worker() {
    for level in LEVELS {
        let mark = mark();
        let left = First::new(level, 0, LONG_MS, &format!("sleep {mark}")).kill();
        wait_until("the end of the attempt", || !lives(&mark));
        let next = left.next();
        next.adopt("");
        let executed = next.expect_finished();
        assert_eq!(executed.outcome, Outcome::Infrastructure, "{}", executed.message);
        assert!(executed.message.contains("lease"), "{}", executed.message);
        next.ends();
    }
}

fn attempts_end_if_no_worker_adopts_them() {
    for level in LEVELS {
        let mark = mark();
        let next = First::new(level, LONG_MS, LONG_MS, &format!("sleep {mark}")).kill().next();
        assert_eq!(next.executor().adoptable().len(), 1);
        next.executor().release(ATTEMPT);
        assert!(!lives(&mark) && next.executor().adoptable().is_empty());
        next.ends();
    }
}

fn shim_ends_with_worker_that_holds_nothing() {
    let next = First::new(SandboxLevel::PidNamespace, LONG_MS, LONG_MS, "sleep 0.3").kill().next();
    next.adopt("");
    assert_eq!(next.expect_finished().outcome, Outcome::Exited(0));
    next.ends();
}

fn worker_of_other_protocol_ends_old_shim() {
    for level in LEVELS {
        let mark = mark();
        let left = First::new(level, LONG_MS, LONG_MS, &format!("sleep {mark}")).kill();
        let socket = left.shim_socket();
        rustix::net::send(&socket, b"H\xff\0\0\0", SendFlags::empty()).unwrap();
        let mut answer = [0; 64];
        let (count, _) = rustix::net::recv(&socket, &mut answer, rustix::net::RecvFlags::empty()).unwrap();
        assert_eq!(answer[..count], *b"H\x01\0\0\0\x01\0\0\0", "it says its protocol and that it holds one");
        wait_until("the end of the attempt", || !lives(&mark));
        let shim_socket = left.root.path().join("shim.sock");
        wait_until("the end of the shim", || !answers(&shim_socket));
    }
}

fn shim_refuses_invalid_messages() {
    let mark = mark();
    let left =
        First::new(SandboxLevel::PidNamespace, LONG_MS, LONG_MS, &format!("echo said; sleep {mark}")).kill();
    let mut chance = 0x9E37_79B9_7F4A_7C15_u64;
    for round in 0..300 {
        let socket = left.shim_socket();
        if round % 3 > 0 {
            rustix::net::send(&socket, b"H\x01\0\0\0", SendFlags::NOSIGNAL).unwrap();
        }
        for _ in 0..4 {
            let mut message = Vec::new();
            for _ in 0..chance % 90 + 1 {
                chance =
                    chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                message.push((chance >> 33) as u8);
            }
            // Messages about attempts that are not held are valid. A lease and an end are left out, because they would
            // take effect.
            message[0] = *b"SXTRPHhserp\0\xff".get(chance as usize % 13).unwrap();
            // The shim may have closed the connection.
            let _ = rustix::net::send(&socket, &message, SendFlags::NOSIGNAL);
        }
    }
    wait_until("a process that nothing has happened to", || lives(&mark));
    let next = left.next();
    next.adopt("");
    next.expect_started();
    next.executor().stop(ATTEMPT, StopReason::Infrastructure);
    let executed = next.expect_finished();
    assert_eq!((executed.outcome, text(&executed.stdout).as_str()), (Outcome::Infrastructure, "said\n"));
    next.ends();
}
