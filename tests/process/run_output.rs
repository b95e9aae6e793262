//! `grey run` prints output while the task runs, and tells a repeated attempt from the first one.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, Ran, finish, kill, wait_until};

/// A script that waits until a file exists.
fn until(path: &std::path::Path) -> String {
    format!("until test -e '{}'; do sleep 0.02; done", path.display())
}

/// A script whose first attempt writes one text and fails, and whose second attempt writes another one.
fn repeated(home: &Home, first: &str, second: &str) -> String {
    let (mark, go) = (home.path("mark"), home.path("go"));
    format!(
        "if test -e '{0}'; then printf '{second}'; else touch '{0}'; printf '{first}'; {1}; exit 1; fi",
        mark.display(),
        until(&go)
    )
}

#[test]
fn run_prints_both_streams_while_task_runs() {
    let home = Home::new();
    let go = home.path("go");
    let script = format!("echo out 1; echo err 1 >&2; {}; echo out 2; echo err 2 >&2; exit 3", until(&go));
    let mut command = home.command(&["run", "-q", "sh", "-c", &script]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let line = |reader: &mut dyn BufRead| {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        line
    };
    // The task ends only after its first lines were read.
    assert_eq!((line(&mut stdout), line(&mut stderr)), ("out 1\n".to_owned(), "err 1\n".to_owned()));
    std::fs::write(&go, "").unwrap();
    let (mut out, mut err) = (String::new(), String::new());
    stdout.read_to_string(&mut out).unwrap();
    stderr.read_to_string(&mut err).unwrap();
    assert_eq!((out.as_str(), err.as_str()), ("out 2\n", "err 2\n"));
    assert_eq!(child.wait().unwrap().code(), Some(3));
}

/// Starts a task with one retry, and lets its first attempt fail once its output was printed.
fn run_repeated(home: &Home, more: &[&str], first: &str, second: &str) -> Ran {
    let script = repeated(home, first, second);
    let printed = home.path("printed");
    let arguments = [&["run", "--retries", "1"], more, &["--", "sh", "-c", &script]].concat();
    let mut command = home.command(&arguments);
    let child = command.stdout(File::create(&printed).unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let text = || std::fs::read_to_string(&printed).unwrap();
    if more.is_empty() {
        wait_until("the first attempt's output is printed", || text() == first.replace("\\n", "\n"));
    } else {
        wait_until("the first attempt runs", || home.path("mark").exists());
    }
    std::fs::write(home.path("go"), "").unwrap();
    let ran = finish(child);
    Ran { text: text(), ..ran }
}

#[test]
fn run_skips_repeated_output_and_continues_after_it() {
    let home = Home::new();
    let ran = run_repeated(&home, &[], "one\\ntwo\\n", "one\\ntwo\\nthree\\n");
    assert_eq!((ran.status, ran.text.as_str()), (0, "one\ntwo\nthree\n"), "{}", ran.errors);
}

#[test]
fn run_ends_with_125_when_repeated_output_differs() {
    let home = Home::new();
    let ran = run_repeated(&home, &[], "one\\n", "two\\n");
    assert_eq!((ran.status, ran.text.as_str()), (125, "one\n"), "{}", ran.errors);
    assert!(
        ran.errors.contains("attempt 2 of task t1") && ran.errors.contains("`grey run --buffered`"),
        "{}",
        ran.errors
    );
    assert_ne!(home.json(&["task", "status", "t1"])["state"], "running");
}

#[test]
fn run_says_that_an_attempt_resumes() {
    let home = Home::new();
    let script = repeated(&home, "one\\n", "two\\n");
    let arguments = ["run", "--resume", "--retries", "1", "--", "sh", "-c", &script];
    let mut terminal = Terminal::with(home.command(&arguments));
    terminal.read_until("one");
    std::fs::write(home.path("go"), "").unwrap();
    let seen = terminal.read_until("two");
    assert!(seen.contains("attempt 2 of t1 begins, resuming from the last checkpoint"), "{seen}");
    assert_eq!(terminal.finish().status, 0);
}

#[test]
fn buffered_run_prints_only_output_of_last_attempt() {
    let home = Home::new();
    let ran = run_repeated(&home, &["--buffered"], "one\\n", "two\\n");
    assert_eq!((ran.status, ran.text.as_str()), (0, "two\n"), "{}", ran.errors);
}

#[test]
fn run_announces_different_attempt_at_terminal() {
    let home = Home::new();
    let script = repeated(&home, "one\\n", "two\\n");
    let mut terminal = Terminal::with(home.command(&["run", "--retries", "1", "--", "sh", "-c", &script]));
    terminal.read_until("one");
    std::fs::write(home.path("go"), "").unwrap();
    let seen = terminal.read_until("two");
    assert!(seen.contains("attempt 2 of t1 begins, with different output"), "{seen}");
    assert_eq!(terminal.finish().status, 0);
}

#[test]
fn silent_task_shows_its_time_at_terminal_until_it_writes() {
    let home = Home::new();
    let go = home.path("go");
    let script = format!("{}; printf part", until(&go));
    let mut terminal = Terminal::with(home.command(&["run", "--", "sh", "-c", &script]));
    terminal.read_until("t1 runs, ");
    std::fs::write(&go, "").unwrap();
    // Remarks begin on a line of their own.
    terminal.read_until("part\r\ngrey: exited with 0");
    assert_eq!(terminal.finish().status, 0);
}

#[test]
fn output_of_cancelled_task_is_printed_and_can_be_read_afterwards() {
    let home = Home::new();
    let printed = home.path("printed");
    // More than 4,096 bytes are stored apart from the result.
    let script = "trap 'echo stopped; seq 2000 >&2; echo why >&2; exit' INT; echo begun; \
                  while :; do sleep 0.05; done";
    let mut command: Command = home.command(&["run", "--", "sh", "-c", script]);
    let child = command.stdout(File::create(&printed).unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let text = || std::fs::read_to_string(&printed).unwrap();
    wait_until("it runs", || text() == "begun\n");
    kill(i32::try_from(child.id()).unwrap(), "INT");
    let ran = finish(child);
    assert_eq!((ran.status, text().as_str()), (130, "begun\nstopped\n"), "{}", ran.errors);
    wait_until("its output is kept", || home.grey(&["task", "logs", "t1"]).text == "begun\nstopped\n");
    // The shell may add a line about its own child.
    for arguments in [&["task", "logs", "t1", "--stderr"][..], &["job", "logs", "j1", "--stderr"]] {
        let text = home.grey(arguments).text;
        assert!(text.ends_with("1999\n2000\nwhy\n") && text.contains("1\n2\n3\n"), "{arguments:?}: {text}");
    }
    for arguments in
        [&["task", "logs", "t1", "--follow"][..], &["job", "logs", "j1"], &["job", "logs", "j1", "-f"]]
    {
        let ran = home.grey(arguments);
        assert_eq!((ran.status, ran.text.as_str()), (0, "begun\nstopped\n"), "{arguments:?}: {}", ran.errors);
        assert!(ran.errors.contains("why\n"), "{arguments:?}: {}", ran.errors);
    }
    let results = home.path("results");
    home.ok(&["job", "result", "j1", "--results", results.to_str().unwrap()]);
    assert_eq!(std::fs::read_to_string(results.join("t1/stdout")).unwrap(), "begun\nstopped\n");
    assert!(std::fs::read_to_string(results.join("t1/stderr")).unwrap().ends_with("2000\nwhy\n"));
}

#[test]
fn task_cancelled_in_its_retry_tells_its_attempts_apart() {
    let home = Home::new();
    let script = r#"echo try $GREY_ATTEMPT; [ $GREY_ATTEMPT = 1 ] && exit 1; exec sleep 600"#;
    let job = serde_json::json!({ "version": 1, "task": { "command": ["sh", "-c", script], "retries": 1 } });
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.json(&["submit", "job.json"]);
    wait_until("the retry runs", || home.grey(&["task", "logs", "t1"]).text == "try 2\n");
    let refusal = || home.grey(&["task", "result", "t1", "--attempt", "2"]).errors;
    assert!(refusal().contains("attempt 2 has not ended"), "{}", refusal());
    home.ok(&["job", "cancel", "j1"]);
    assert_eq!(home.grey(&["job", "wait", "j1"]).status, 1);
    assert!(refusal().contains("attempt 2 of task t1 ended without an accepted result"), "{}", refusal());
    assert!(refusal().contains("returned to the queue before its start"), "{}", refusal());
    let status = home.json(&["task", "status", "t1"]);
    assert_eq!(status["reason"], "it was cancelled; attempt 1 had failed: exit code 1");
    // The saved output is the one that the saved proof covers.
    home.ok(&["job", "result", "j1", "--results", "results"]);
    assert_eq!(std::fs::read_to_string(home.path("results/t1/stdout")).unwrap(), "try 1\n");
    let unknown = home.grey(&["job", "wait", "j9"]).errors;
    assert!(unknown.contains("no job j9") && !unknown.contains("continues"), "{unknown}");
}

#[test]
fn verification_names_a_missing_empty_directory() {
    let home = Home::new();
    home.ok(&["run", "--out", "**", "--", "sh", "-c", "mkdir $GREY_OUT/e"]);
    home.ok(&["job", "result", "j1", "--results", "r"]);
    let verify = || home.grey(&["verify", "--results", "r/t1/out", "r/t1/proof.json"]);
    assert_eq!(verify().status, 0);
    std::fs::remove_dir(home.path("r/t1/out/e")).unwrap();
    assert!(verify().text.contains("the empty directory `e` is missing"), "{}", verify().text);
}

#[test]
fn verification_tells_directory_marks_from_added_files() {
    let home = Home::new();
    let script = "cd $GREY_OUT; mkdir a d empty x; touch .grey-directory a/.grey-directory a/f d/f; \
                  install /dev/null x/.grey-directory";
    let ran =
        home.grey(&["run", "--proof", "p.json", "--out", "**", "--results", "r", "--", "sh", "-c", script]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let verify = || home.grey(&["verify", "--results", "r", "p.json"]);
    std::fs::create_dir(home.path("r/empty/unnamed")).unwrap();
    assert_eq!(verify().status, 0, "{}", verify().text);
    for added in ["d/.grey-directory", "empty/f"] {
        let path = home.path("r").join(added);
        std::fs::write(&path, "").unwrap();
        assert!(
            verify().text.contains(&format!("`{added}` is not part of the signed result")),
            "{}",
            verify().text
        );
        std::fs::remove_file(path).unwrap();
    }
}

#[test]
fn signal_cancels_the_task_while_nothing_reads_its_output() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let mut command = home.command(&["run", "--", "sh", "-c", "seq 200000 >&2; sleep 600"]);
    let (unread, writer) = std::io::pipe().unwrap();
    let mut child = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
    wait_until("the pipe fills", || rustix::io::ioctl_fionread(&unread).unwrap() > 16_384);
    kill(child.id().try_into().unwrap(), "TERM");
    wait_until("the command has ended", || child.try_wait().unwrap().is_some());
    assert_eq!(home.json(&["task", "status", "t2"])["state"], "cancelled");
}

#[test]
fn output_reaches_a_non_blocking_pipe_whole() {
    let home = Home::new();
    let (mut reader, writer) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    let mut command = home.command(&["run", "-q", "--", "sh", "-c", "seq 200000; seq 200000 >&2"]);
    let mut child = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
    drop(command);
    wait_until("the pipe fills", || rustix::io::ioctl_fionread(&reader).unwrap() > 16_384);
    let received_bytes = std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
    assert_eq!((child.wait().unwrap().code(), received_bytes), (Some(0), 2 * 1_288_895));
}

#[test]
fn quiet_run_says_why_it_has_no_result_and_what_becomes_of_its_task() {
    let home = Home::new();
    assert_eq!(home.grey(&["run", "--", "false"]).status, 1);
    let ran = home.grey(&["run", "-q", "--after", "j1", "--", "true"]);
    assert!(ran.status == 130 && ran.errors.contains("t2 cancelled"), "{ran:?}");
    let mut command = home.command(&["run", "-q", "--", "sh", "-c", "echo x; sleep 600"]);
    let ran = Ran::of(command.stdout(File::create("/dev/full").unwrap()).output().unwrap());
    assert!(ran.status == 125 && ran.errors.contains("t3 is cancelled"), "{ran:?}");
}

#[test]
fn options_that_would_lose_a_result_are_refused_first() {
    let home = Home::new();
    for (arguments, said) in [
        ("run --proof absent/ true", "cannot be written there"),
        ("run --memory 1073741824 true", "a number and a unit"),
        ("token create ada --role operator -o name", "name"),
    ] {
        let ran = home.grey(&arguments.split(' ').collect::<Vec<_>>());
        assert!(ran.status != 0 && ran.text.is_empty() && ran.errors.contains(said), "{ran:?}");
    }
    assert_eq!(home.grey(&["cluster", "retention", "--logs", "9d", "-o", "name"]).status, 2);
    assert_ne!(home.json(&["cluster", "retention"])["logs_ms"], 9 * 86_400_000);
}

#[test]
fn signal_ends_the_list_of_saved_results_while_nothing_reads_it() {
    let home = Home::new();
    let job = "version = 1\n[[task]]\ncount = 200\nexecutor = 'noop'\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml", "--wait"]);
    let mut command = home.command(&["job", "result", "j1", "--results", "r", "--json"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let unread = child.stdout.take().unwrap();
    wait_until("the pipe fills", || rustix::io::ioctl_fionread(&unread).unwrap() > 16_384);
    kill(child.id().try_into().unwrap(), "TERM");
    wait_until("the command has ended", || child.try_wait().unwrap().is_some());
    assert_eq!(child.wait().unwrap().code(), Some(143));
}

#[test]
fn saved_results_without_output_files_verify() {
    let home = Home::new();
    home.ok(&["run", "echo", "hi"]);
    home.ok(&["job", "result", "j1", "--results", "r"]);
    let ran = home.grey(&["verify", "--results", "r/t1/out", "r/t1/proof.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}
