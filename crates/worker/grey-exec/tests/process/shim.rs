//! The shim: its loss and replacement, and the isolation between its attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use grey_agent::{Executor, ExecutorEvent};
use grey_core::{AttemptId, Outcome, SandboxLevel};
use grey_exec::ProcessExecutor;

use crate::Test;
use crate::rig::{LEVELS, Rig, execution, fresh_attempt, lives, mark, options, script, sink, spec, text};

pub(crate) const TESTS: &[Test] = &[
    ("end_of_shim_ends_all_attempts", || alone("end_of_shim_ends_all_attempts")),
    ("shim_killed_at_any_moment_gives_one_end", || alone("shim_killed_at_any_moment_gives_one_end")),
    ("unresponsive_shim_is_replaced", || alone("unresponsive_shim_is_replaced")),
    ("unresponsive_shim_ends_with_lease", || alone("unresponsive_shim_ends_with_lease")),
    ("shim_memory_has_no_task_data", || alone("shim_memory_has_no_task_data")),
    (
        "guards_share_relocated_constants_as_a_read_only_file",
        guards_share_relocated_constants_as_a_read_only_file,
    ),
    ("attempts_share_no_descriptors", || alone("attempts_share_no_descriptors")),
    ("end_of_worker_without_shim_socket_ends_attempts", end_of_worker_without_shim_socket_ends_attempts),
];

/// Tests that look at every child of their process, and so run in one of their own.
const ALONE: &[Test] = &[
    ("end_of_shim_ends_all_attempts", end_of_shim_ends_all_attempts),
    ("shim_killed_at_any_moment_gives_one_end", shim_killed_at_any_moment_gives_one_end),
    ("unresponsive_shim_is_replaced", unresponsive_shim_is_replaced),
    ("unresponsive_shim_ends_with_lease", unresponsive_shim_ends_with_lease),
    ("shim_memory_has_no_task_data", shim_memory_has_no_task_data),
    ("attempts_share_no_descriptors", attempts_share_no_descriptors),
];

fn alone(name: &str) {
    let output = Command::new("/proc/self/exe").args(["play-alone", name]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs a single test or a worker in a copy of this binary, which a test starts.
pub(crate) fn played(role: &str, arguments: &[String]) -> bool {
    match (role, arguments) {
        ("play-alone", [name]) => {
            let (_, test) = ALONE.iter().find(|(known, _)| known == name).expect("no such test");
            test();
            true
        }
        ("play-many", [level, directory, mark]) => {
            play_many(level, directory, mark);
            true
        }
        _ => false,
    }
}

pub(crate) fn kill(signal: &str, pid: u32) {
    assert!(Command::new("kill").args([signal, &pid.to_string()]).status().unwrap().success());
}

/// State and parent of every process.
pub(crate) fn processes() -> BTreeMap<u32, (char, u32)> {
    let entries = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let pid = path.file_name()?.to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(path.join("stat")).ok()?;
        let mut fields = stat.rsplit(')').next()?.split_whitespace();
        Some((pid, (fields.next()?.chars().next()?, fields.next()?.parse().ok()?)))
    });
    entries.collect()
}

pub(crate) fn children(parent: u32) -> Vec<u32> {
    processes().into_iter().filter(|(_, (_, above))| *above == parent).map(|(pid, _)| pid).collect()
}

/// The targets of a process's descriptors.
fn descriptors(pid: u32) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/fd"));
    let links = entries.into_iter().flatten().map(|entry| std::fs::read_link(entry.unwrap().path()));
    links.filter_map(Result::ok).collect()
}

/// The guard of a running attempt is the child of the shim that has its directory open.
pub(crate) fn guard(rig: &Rig, attempt: AttemptId) -> u32 {
    let directory = rig.directory(attempt);
    let holds = |pid: &u32| descriptors(*pid).contains(&directory);
    let shims = children(std::process::id()).into_iter().filter(|pid| is_shim(*pid));
    shims.flat_map(children).find(holds).expect("the attempt has no guard")
}

fn is_shim(pid: u32) -> bool {
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.ends_with(b"\0__grey-launch\0"))
}

/// The shim of a worker that has one.
fn shim(parent: u32) -> Option<u32> {
    children(parent).into_iter().find(|pid| is_shim(*pid))
}

fn the_shim(parent: u32) -> u32 {
    wait_until("a shim", || shim(parent).is_some());
    shim(parent).unwrap()
}

pub(crate) fn wait_until(what: &str, reached: impl Fn() -> bool) {
    let begin = Instant::now();
    while !reached() {
        assert!(begin.elapsed() < Duration::from_secs(30), "{what} did not come");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Starts attempts and returns when all of them run.
fn start_all(rig: &Rig, attempts: &[AttemptId], text: &str) {
    attempts.iter().for_each(|attempt| rig.executor.start(execution(*attempt, script(text))));
    for _ in attempts {
        assert!(matches!(rig.event(), ExecutorEvent::Started(_)));
    }
}

fn end_of_shim_ends_all_attempts() {
    for level in LEVELS {
        let rig = Rig::with(level, 8);
        let mark = mark();
        let running = [(); 4].map(|()| fresh_attempt());
        start_all(&rig, &running, &format!("echo said; trap '' TERM; setsid sleep {mark} & sleep {mark}"));
        wait_until("their output", || {
            running.iter().all(|attempt| rig.directory(*attempt).join("stdout").exists())
        });
        let first = the_shim(std::process::id());
        kill("-KILL", first);
        for _ in running {
            let executed = rig.expect_finished();
            assert_eq!(executed.outcome, Outcome::Infrastructure);
            assert!(executed.message.contains("shim"), "{}", executed.message);
            assert_eq!(text(&executed.stdout), "said\n", "what it wrote is not lost");
        }
        assert!(!lives(&mark), "a process outlived its shim at level {level:?}");
        let later: Vec<AttemptId> = (0..20).map(|_| fresh_attempt()).collect();
        later.iter().for_each(|attempt| rig.executor.start(execution(*attempt, spec(&["true"]))));
        let mut ended = BTreeSet::new();
        while ended.len() < later.len() {
            if let ExecutorEvent::Finished(executed) = rig.event() {
                assert_eq!(executed.outcome, Outcome::Exited(0), "{}", executed.message);
                assert!(ended.insert(executed.attempt), "an attempt ended twice");
            }
        }
        let second = the_shim(std::process::id());
        assert!(second != first && !processes().contains_key(&first), "the lost shim was not reaped");
        assert!(rig.is_silent());
        drop(rig);
        wait_until("the shim's end", || children(std::process::id()).is_empty());
    }
}

fn shim_killed_at_any_moment_gives_one_end() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let (over, kills) = (AtomicBool::new(false), AtomicU32::new(0));
        let (mut good, mut lost) = (0, 0);
        std::thread::scope(|scope| {
            let killer = scope.spawn(|| {
                while !over.load(Ordering::SeqCst) {
                    if let Some(pid) = shim(std::process::id()) {
                        // The shim may have ended since.
                        let killed = rustix::process::kill_process(
                            rustix::process::Pid::from_raw(pid.cast_signed()).unwrap(),
                            rustix::process::Signal::KILL,
                        );
                        kills.fetch_add(u32::from(killed.is_ok()), Ordering::SeqCst);
                    }
                    // Leave some attempts the time to end.
                    std::thread::sleep(Duration::from_millis(15));
                }
            });
            // Continue until the shim was lost under many attempts, however fast they are on this machine.
            while kills.load(Ordering::SeqCst) <= 10 {
                let attempts: BTreeSet<AttemptId> = (0..150).map(|_| fresh_attempt()).collect();
                attempts.iter().for_each(|attempt| rig.executor.start(execution(*attempt, spec(&["true"]))));
                let mut ended = BTreeSet::new();
                while ended.len() < attempts.len() {
                    if let ExecutorEvent::Finished(executed) = rig.event() {
                        match executed.outcome {
                            Outcome::Exited(0) => good += 1,
                            Outcome::Infrastructure => lost += 1,
                            other => panic!("{other:?} {}", executed.message),
                        }
                        assert!(ended.insert(executed.attempt), "an attempt ended twice");
                    }
                }
                assert!(rig.is_silent());
                assert_eq!(ended, attempts);
            }
            over.store(true, Ordering::SeqCst);
            killer.join().unwrap();
        });
        let kills = kills.load(Ordering::SeqCst);
        println!("{kills} shims were killed at {level:?}: {good} attempts ran, {lost} could not");
        let after = rig.run(spec(&["true"]));
        assert_eq!(after.outcome, Outcome::Exited(0), "{}", after.message);
        drop(rig);
        wait_until("the end of every child", || children(std::process::id()).is_empty());
    }
}

fn unresponsive_shim_is_replaced() {
    let rig = Rig::new();
    let first = the_shim(std::process::id());
    kill("-STOP", first);
    // The worker notices it after 10 s.
    let executed = rig.run(spec(&["true"]));
    assert_eq!(executed.outcome, Outcome::Infrastructure, "{}", executed.message);
    let executed = rig.run(spec(&["true"]));
    assert_eq!(executed.outcome, Outcome::Exited(0), "{}", executed.message);
    assert!(rig.is_silent() && the_shim(std::process::id()) != first);
}

fn unresponsive_shim_ends_with_lease() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mark = mark();
        let attempt = fresh_attempt();
        rig.executor.start(execution(attempt, spec(&["sleep", &mark])));
        rig.expect_started(attempt);
        kill("-STOP", the_shim(std::process::id()));
        let begun = Instant::now();
        rig.executor.hold_until(grey_exec::boot_ns() + 500_000_000);
        assert_eq!(rig.expect_finished().outcome, Outcome::Infrastructure);
        assert!(begun.elapsed() >= Duration::from_millis(500) && begun.elapsed() < Duration::from_secs(5));
        assert!(!lives(&mark));
    }
}

/// Whether a process has `secret` in its writable memory or its environment.
fn remembers(pid: u32, secret: &[u8]) -> bool {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let mut memory = std::fs::File::open(format!("/proc/{pid}/mem")).unwrap();
    let mut looked_at = 0;
    for line in maps.lines().filter(|line| line.contains(" rw")) {
        let (first, last) = line.split(' ').next().unwrap().split_once('-').unwrap();
        let number = |text: &str| u64::from_str_radix(text, 16).unwrap();
        let mut bytes = vec![0; usize::try_from(number(last) - number(first)).unwrap()];
        memory.seek(SeekFrom::Start(number(first))).unwrap();
        memory.read_exact(&mut bytes).unwrap();
        looked_at += bytes.len();
        if bytes.windows(secret.len()).any(|window| window == secret) {
            return true;
        }
    }
    assert!(looked_at > 100_000, "the memory was not read");
    std::fs::read(format!("/proc/{pid}/environ"))
        .unwrap()
        .windows(secret.len())
        .any(|window| window == secret)
}

fn shim_memory_has_no_task_data() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let secret = "a-word-that-only-one-task-knows";
        let attempt = fresh_attempt();
        let mut wanted = script(&format!("cat; echo {secret}; sleep 1000"));
        wanted.environment = vec![("SECRET".to_owned(), secret.to_owned())];
        let mut knowing = execution(attempt, wanted);
        knowing.stdin = Some(rig.file("stdin", secret.as_bytes()));
        rig.executor.start(knowing);
        rig.expect_started(attempt);
        assert!(remembers(guard(&rig, attempt), secret.as_bytes()), "this test finds nothing");
        assert!(!remembers(the_shim(std::process::id()), secret.as_bytes()));
        let other = fresh_attempt();
        start_all(&rig, &[other], "sleep 1000");
        let guard = guard(&rig, other);
        assert!(!remembers(guard, secret.as_bytes()), "a guard knows of another's task");
        let [program] = children(guard)[..] else { panic!("not one program") };
        assert!(!remembers(program, secret.as_bytes()), "a task knows of another's");
        assert!(std::fs::read(format!("/proc/{guard}/environ")).unwrap().is_empty());
    }
}

fn guards_share_relocated_constants_as_a_read_only_file() {
    let (rig, attempt) = (Rig::with(LEVELS[0], 1), fresh_attempt());
    start_all(&rig, &[attempt], "sleep 1000");
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", guard(&rig, attempt))).unwrap();
    assert!(maps.lines().any(|line| line.contains(" r--p ") && line.contains("grey-relro")), "{maps}");
}

fn attempts_share_no_descriptors() {
    for level in LEVELS {
        let rig = Rig::with(level, 8);
        let attempts = [(); 8].map(|()| fresh_attempt());
        start_all(&rig, &attempts, "exec sleep 1000");
        let mut owners: BTreeMap<PathBuf, u32> = BTreeMap::new();
        let shared = ["/dev/null", "anon_inode:[signalfd]"].map(PathBuf::from);
        let mut claim = |pid: u32| {
            let links: BTreeSet<PathBuf> = descriptors(pid).into_iter().collect();
            let own: Vec<PathBuf> = links.into_iter().filter(|link| !shared.contains(link)).collect();
            for link in &own {
                let other = owners.insert(link.clone(), pid);
                assert_eq!(other, None, "{} is open in {pid} as well", link.display());
            }
            own.len()
        };
        for attempt in attempts {
            let guard = guard(&rig, attempt);
            // Its channel, two pipes, the lock of the directory.
            assert_eq!(claim(guard), 4, "{:?}", descriptors(guard));
            let [program] = children(guard)[..] else { panic!("not one program") };
            let open = descriptors(program);
            assert!(open.len() == 3 && open.first() == shared.first(), "{open:?}");
        }
    }
}

fn play_many(level: &str, directory: &str, mark: &str) {
    let (sink, events) = sink();
    let level = LEVELS.into_iter().find(|known| known.name() == level).unwrap();
    let options = options(directory.as_ref(), 8);
    let executor = ProcessExecutor::with_highest_level(options, sink, level).unwrap();
    for _ in 0..8 {
        executor.start(execution(
            fresh_attempt(),
            script(&format!("trap '' TERM; setsid sleep {mark} & sleep {mark}")),
        ));
    }
    for event in events {
        println!("{}", if matches!(event, ExecutorEvent::Started(_)) { "started" } else { "ended" });
    }
}

fn end_of_worker_without_shim_socket_ends_attempts() {
    for level in [SandboxLevel::PidNamespace, SandboxLevel::ProcessGroup] {
        let root = tempfile::tempdir().unwrap();
        let mark = mark();
        let mut worker = Command::new("/proc/self/exe")
            .args(["play-many", level.name(), root.path().to_str().unwrap(), &mark])
            .process_group(0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(worker.stdout.take().unwrap()).lines();
        assert!(lines.take(8).all(|line| line.unwrap() == "started"));
        let below = children(worker.id());
        assert_eq!(below, [the_shim(worker.id())], "a shim and nothing else");
        let guards = children(the_shim(worker.id()));
        assert_eq!(guards.len(), 8, "{guards:?}");
        worker.kill().unwrap();
        worker.wait().unwrap();
        wait_until("the end of the shim and of every guard", || {
            let left = processes();
            below.iter().chain(&guards).all(|pid| left.get(pid).is_none_or(|(state, _)| *state == 'Z'))
        });
        let (sink, _events) = sink();
        let _next_life = ProcessExecutor::new(options(root.path(), 1), sink).unwrap();
        assert!(!lives(&mark), "a process outlived its worker");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0, "the directory was not swept");
    }
}
