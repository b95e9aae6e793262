//! Programs inside of running attempts.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use grey_agent::{Executor, StopReason};
use grey_core::{Ability, AttemptId, Outcome, TaskLimits, TaskSpec};
use grey_exec::{ExecNews, ExecOrder, ExecReports, ExecStreams, TerminalSize};

use crate::Test;
use crate::rig::{Rig, execution, fresh_attempt, lives, mark, script};
use crate::shim::wait_until;

pub(crate) const TESTS: &[Test] = &[
    ("exec_shares_files_and_processes_of_the_task", shares_files_and_processes_of_the_task),
    ("exec_gives_a_terminal", gives_a_terminal),
    ("exec_ends_with_its_user_and_with_the_attempt", ends_with_its_user_and_with_the_attempt),
    ("exec_reports_why_a_program_cannot_start", reports_why_a_program_cannot_start),
];

const PATIENCE: Duration = Duration::from_secs(20);

fn order(command: &[&str]) -> ExecOrder {
    ExecOrder { command: command.iter().map(|word| (*word).to_owned()).collect(), terminal: None }
}

/// Starts a task that waits for a file, at the highest level of this machine.
fn begun(rig: &Rig) -> AttemptId {
    let mut spec: TaskSpec =
        script("echo mine >file; export OWN=1; until test -e go; do sleep 0.02; done; cat go");
    let tags = rig.executor.capabilities().abilities;
    if tags.has(Ability::FullIsolation) {
        spec.options.limits = Some(TaskLimits::default());
        spec.options.full_isolation = Some(());
    }
    let attempt = fresh_attempt();
    rig.executor.start(execution(attempt, spec));
    rig.expect_started(attempt);
    attempt
}

fn next(reports: &ExecReports) -> ExecNews {
    let begun = Instant::now();
    loop {
        if let Some(news) = reports.news() {
            return news;
        }
        assert!(begun.elapsed() < PATIENCE, "no report of {}", reports.as_raw_fd());
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Reads a stream to its end. Terminals without programs report an error there.
fn all(stream: OwnedFd) -> String {
    let (mut file, mut found, begun) = (File::from(stream), Vec::new(), Instant::now());
    let mut buffer = [0; 4_096];
    while begun.elapsed() < PATIENCE {
        match file.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => found.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(2));
            }
            Err(_) => break,
        }
    }
    String::from_utf8(found).unwrap()
}

fn shares_files_and_processes_of_the_task() {
    let rig = Rig::new();
    let attempt = begun(&rig);
    let text =
        "until test -s file; do sleep 0.02; done; cat file; id -u >user; cat; echo $GREY_TASK >&2; exit 7";
    let ExecStreams { stdin, stdout, stderr, reports } =
        rig.executor.exec(attempt, &order(&["sh", "-c", text])).unwrap();
    assert_eq!(next(&reports), ExecNews::Started);
    File::from(stdin).write_all(b"typed\n").unwrap();
    assert_eq!(all(stdout), "mine\ntyped\n");
    assert_eq!(all(stderr.unwrap()), format!("{}\n", attempt.task));
    assert_eq!(next(&reports), ExecNews::Ended(7));
    // The end of the task kills programs inside of it, so a second one ends it.
    let _streams = rig.executor.exec(attempt, &order(&["sh", "-c", "echo done >new; mv new go"])).unwrap();
    let executed = rig.expect_finished();
    assert_eq!(
        (executed.outcome, crate::rig::text(&executed.stdout)),
        (Outcome::Exited(0), "done\n".to_owned())
    );
    assert!(rig.executor.exec(attempt, &order(&["true"])).is_err());
}

fn gives_a_terminal() {
    let rig = Rig::new();
    let attempt = begun(&rig);
    let size = TerminalSize { columns: 91, rows: 17 };
    let text = "test -t 0 && test -t 2 && true <>/dev/ptmx && stty size; echo $TERM; tty; read line; echo $line >$(tty); kill -INT $$";
    let terminal = ExecOrder { terminal: Some((size, "dumb".to_owned())), ..order(&["sh", "-c", text]) };
    let ExecStreams { stdin, stdout, stderr, reports } = rig.executor.exec(attempt, &terminal).unwrap();
    assert!(stderr.is_none());
    assert_eq!(next(&reports), ExecNews::Started);
    // At the level `full`, the terminal is one of the attempt.
    let (stdin, stdout) = match reports.terminal() {
        Some(terminal) => (terminal.try_clone().unwrap(), terminal),
        None => (stdin, stdout),
    };
    File::from(stdin).write_all(b"typed\n").unwrap();
    assert_eq!(next(&reports), ExecNews::Ended(130));
    // The terminal echoes the input between any 2 lines of the program.
    let output = all(stdout);
    let without_echo = output.replacen("typed\r\n", "", 1);
    let lines: Vec<&str> = without_echo.split("\r\n").collect();
    assert!(
        matches!(lines[..], ["17 91", "dumb", path, "typed", ""] if path.starts_with("/dev/pts/")),
        "{output:?}"
    );
    rig.executor.stop(attempt, StopReason::Cancelled);
    rig.expect_finished();
}

fn ends_with_its_user_and_with_the_attempt() {
    let rig = Rig::new();
    let attempt = begun(&rig);
    let (first, second) = (mark(), mark());
    let abandoned = rig.executor.exec(attempt, &order(&["sleep", &first])).unwrap();
    assert_eq!(next(&abandoned.reports), ExecNews::Started);
    assert!(lives(&first));
    drop(abandoned);
    wait_until("the program of a user who is gone has ended", || !lives(&first));
    let last = rig.executor.exec(attempt, &order(&["sleep", &second])).unwrap();
    assert_eq!(next(&last.reports), ExecNews::Started);
    rig.executor.stop(attempt, StopReason::Cancelled);
    assert_eq!(rig.expect_finished().outcome, Outcome::Cancelled);
    assert!(matches!(next(&last.reports), ExecNews::Gone | ExecNews::Ended(_)));
    assert!(!lives(&second));
}

fn reports_why_a_program_cannot_start() {
    let rig = Rig::new();
    let attempt = begun(&rig);
    for (program, expected) in [("no-such-program", 127), ("./file", 126)] {
        let streams = rig.executor.exec(attempt, &order(&[program])).unwrap();
        let ExecNews::NotStarted(code, why) = next(&streams.reports) else { panic!("{program} has started") };
        assert_eq!(code, expected, "{why}");
    }
    rig.executor.stop(attempt, StopReason::Cancelled);
    rig.expect_finished();
}
