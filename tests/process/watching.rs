//! Tasks and jobs as people see them: causes of failures, output, and next steps.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use grey_api::{JobCreated, JobStatus, TaskList};
use grey_testkit::RunsGrey;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, Ran, finish, kill, wait_until};
use serde_json::json;

fn submit(home: &Home, job: serde_json::Value) -> JobCreated {
    home.post("/v1/jobs", "application/json", job.to_string(), None).unwrap()
}

#[test]
fn exit_code_of_failed_task_is_in_status_and_events() {
    let home = Home::new();
    assert_eq!(home.grey(&["run", "-q", "--", "sh", "-c", "exit 7"]).status, 7);
    let status = home.grey(&["task", "status", "t1"]).text;
    assert!(status.contains("failed: exit code 7"), "{status}");
    let mut events = home.command(&["events"]);
    let mut events = events.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut listening = String::new();
    let mut stderr = BufReader::new(events.stderr.take().unwrap());
    while !listening.contains("listening") {
        assert!(stderr.read_line(&mut listening).unwrap() > 0, "{listening}");
    }
    assert_eq!(home.grey(&["run", "-q", "--", "sh", "-c", "exit 7"]).status, 7);
    let (mut seen, mut stdout) = (String::new(), BufReader::new(events.stdout.take().unwrap()));
    while !seen.contains("job failed: 1 of 1 task(s)") {
        assert!(stdout.read_line(&mut seen).unwrap() > 0, "{seen}");
    }
    assert!(seen.contains("j2 t2 failed: exit code 7"), "{seen}");
    kill(i32::try_from(events.id()).unwrap(), "INT");
    assert_eq!(finish(events).status, 0);
}

#[test]
fn job_log_has_both_streams_of_every_task() {
    let home = Home::new();
    let task = |script: &str| json!({ "command": ["sh", "-c", script] });
    let tasks = [task("echo said >&2; exit 4"), task("echo out"), task("true")];
    let job = submit(home_with_cluster(&home), json!({ "tasks": tasks })).job;
    for arguments in [&["job", "logs", &job, "--follow"][..], &["job", "logs", &job], &["logs", &job]] {
        let ran = home.grey(arguments);
        assert_eq!((ran.status, ran.text.as_str()), (0, "out\n"), "{arguments:?}: {}", ran.errors);
        assert!(ran.errors.contains("said\n"), "{arguments:?}: {}", ran.errors);
    }
    assert_eq!(home.grey(&["job", "logs", &job, "--stderr"]).text, "said\n");
}

/// The same home, with a running cluster.
fn home_with_cluster(home: &Home) -> &Home {
    home.ok(&["run", "-q", "--", "true"]);
    home
}

#[test]
fn interrupted_wait_leaves_job_alone_and_writes_no_report() {
    let home = Home::new();
    home_with_cluster(&home);
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = [\"sleep\", \"600\"]\n").unwrap();
    let arguments = ["submit", "job.toml", "--wait", "--results", "results", "--junit", "report.xml"];
    let mut command = home.command(&arguments);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let job = || home.json(&["job", "list"])["jobs"][0].clone();
    wait_until("the task runs", || job()["counts"]["running"] == 1);
    kill(i32::try_from(child.id()).unwrap(), "INT");
    let ran = finish(child);
    assert_eq!(ran.status, 130, "{}", ran.errors);
    assert!(ran.errors.contains("j2 continues: `grey job wait j2`, `grey job cancel j2`"), "{}", ran.errors);
    assert!(!home.path("report.xml").exists() && !home.path("results").exists());
    assert_eq!(job()["state"], "active");
    home.ok(&["cancel", "j2"]);
}

#[test]
fn sigterm_to_grey_run_cancels_its_task() {
    let home = Home::new();
    home_with_cluster(&home);
    let script = "trap 'echo saved; exit 0' TERM; echo begun; sleep 600 & wait";
    let mut command = home.command(&["run", "--", "sh", "-c", script]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("it has begun", || home.grey(&["task", "logs", "t2"]).text == "begun\n");
    kill(i32::try_from(child.id()).unwrap(), "TERM");
    let ran = finish(child);
    assert_eq!((ran.status, ran.text.as_str()), (130, "begun\nsaved\n"), "{}", ran.errors);
    assert!(ran.errors.contains("t2 cancelled"), "{}", ran.errors);
}

#[test]
fn third_signal_ends_grey_run_while_its_cluster_hangs() {
    let home = Home::new();
    home_with_cluster(&home);
    let mut command = home.command(&["run", "--", "sleep", "600"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut said, mut stderr) = (String::new(), BufReader::new(child.stderr.take().unwrap()));
    let mut read_until = |text: &str| {
        while !said.contains(text) {
            assert!(stderr.read_line(&mut said).unwrap() > 0, "{said}");
        }
    };
    read_until("task t2");
    let (command, cluster) = (i32::try_from(child.id()).unwrap(), home.process_id());
    kill(cluster, "STOP");
    kill(command, "INT");
    read_until("interrupting t2");
    kill(command, "INT");
    read_until("cancelling t2");
    kill(command, "INT");
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_until("the command ends", || child.try_wait().unwrap().is_some());
    }));
    kill(cluster, "CONT");
    assert_eq!((ended.is_ok(), child.wait().unwrap().code()), (true, Some(130)));
    read_until("detached");
}

/// By HTTP/1.0 a reader gets no live output, like one that comes between the end of the program and its report.
#[test]
fn followed_log_of_a_cancelled_task_waits_for_the_report_of_its_stop() {
    let home = Home::new();
    home_with_cluster(&home);
    let script = "trap 'sleep 1; echo saved; exit 0' TERM; echo begun; sleep 600 & wait";
    submit(&home, json!({ "tasks": [{ "command": ["sh", "-c", script], "stop_grace_ms": 20_000 }] }));
    wait_until("it has begun", || home.grey(&["task", "logs", "t2"]).text == "begun\n");
    let mut socket = UnixStream::connect(home.data().join("grey.sock")).unwrap();
    home.post::<serde_json::Value>("/v1/tasks/t2/cancel", "application/json", "{}".to_owned(), None).unwrap();
    socket.write_all(b"GET /v1/tasks/t2/logs?follow=true HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let response = std::io::read_to_string(socket).unwrap();
    assert!(response.ends_with("\r\n\r\nbegun\nsaved\n"), "{response}");
}

#[test]
fn wait_for_cancelled_job_lasts_until_its_task_has_stopped() {
    let home = Home::new();
    home_with_cluster(&home);
    let script = "trap 'sleep 1; echo saved; exit 0' TERM; echo begun; sleep 600 & wait";
    let task = json!({ "command": ["sh", "-c", script], "stop_grace_ms": 20_000 });
    let job = submit(&home, json!({ "tasks": [task] })).job;
    wait_until("it has begun", || home.grey(&["job", "logs", &job]).text == "begun\n");
    home.grey(&["job", "cancel", &job]);
    let status = |query: &str| home.get::<JobStatus>(&format!("/v1/jobs/{job}{query}")).unwrap();
    assert!(!status("").ended, "its task still runs");
    assert!(status("?wait_ms=30000").ended);
    let waited = home.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 1, "{}", waited.errors);
    assert_eq!(home.grey(&["job", "logs", &job]).text, "begun\nsaved\n");
}

#[test]
fn run_and_saved_results_say_that_a_cancelled_task_still_stops() {
    let home = Home::new();
    let script = "trap '' TERM; echo begun; sleep 600";
    // It keeps no files, for which a fetch would wait.
    let mut run = home.command(&["run", "--reproducible", "--stop-grace", "5m", "--", "sh", "-c", script]);
    let mut run = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut begun = [0; 6];
    run.stdout.as_mut().unwrap().read_exact(&mut begun).unwrap();
    home.ok(&["job", "cancel", "j1"]);
    let mut notes = BufReader::new(run.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    assert!(notes.any(|note| note.contains("t1 is cancelled, and has until the end of its `stop_grace`")));
    let saved = home.grey(&["job", "result", "j1", "--results", home.path("results").to_str().unwrap()]);
    assert!(saved.errors.contains("results of j1 are incomplete: cancelled tasks"), "{}", saved.errors);
    kill(run.id().try_into().unwrap(), "TERM");
    assert_eq!(finish(run).status, 130);
}

#[test]
fn one_failure_among_many_tasks_is_found_and_named() {
    let home = Home::new();
    home_with_cluster(&home);
    let tasks = json!([{ "executor": "noop", "count": 12_000 }, { "command": ["sh", "-c", "exit 9"] }]);
    let job = submit(&home, json!({ "tasks": tasks })).job;
    let waited = home.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 1);
    assert!(waited.errors.contains("1 failed: exited with 9, first t12002"), "{}", waited.errors);
    let listed = home.grey(&["task", "list", "--job", &job, "--state", "failed"]).text;
    let lines: Vec<&str> = listed.lines().collect();
    assert_eq!(lines.len(), 2, "{listed}");
    assert!(lines[0].starts_with("TASK") && lines[1].starts_with("t12002"), "{listed}");
    // One page has it, although thousands of others are before it.
    let page: TaskList = home.get(&format!("/v1/jobs/{job}/tasks?state=failed&limit=10")).unwrap();
    assert_eq!((page.tasks.len(), page.next), (1, None));
    let none = home.grey(&["task", "list", "--job", &job, "--state", "cancelled"]).text;
    assert_eq!(none.lines().count(), 1, "{none}");
    let page: TaskList = home.get(&format!("/v1/jobs/{job}/tasks?state=completed&limit=10")).unwrap();
    assert_eq!((page.tasks.len(), page.tasks[0].id.as_str(), page.next.as_deref()), (10, "t2", Some("t12")));
}

#[test]
fn waiting_job_shows_its_reason_at_terminal_and_in_top() {
    let home = Home::queueing();
    home_with_cluster(&home);
    let zone = json!({ "labels": { "zone": "moon" } });
    let job =
        submit(&home, json!({ "name": "far", "tasks": [{ "command": ["true"], "constraints": zone }] })).job;
    let mut terminal = Terminal::with(home.command(&["job", "wait", &job]));
    terminal.read_until("waits: no worker has the label zone=moon");
    kill(terminal.process_id(), "INT");
    terminal.read_until(&format!("{job} continues"));
    assert_eq!(terminal.finish().status, 130);
    let top = home.grey(&["top"]).text;
    let line = top.lines().find(|line| line.contains("far")).unwrap_or_else(|| panic!("{top}"));
    assert!(line.starts_with(&job) && line.ends_with("no worker has the label zone=moon"), "{top}");
    home.ok(&["cancel", &job]);
}

#[test]
fn junit_report_has_stable_names_and_stderr_of_failures() {
    let home = Home::new();
    let file = "version = 1\nname = \"build\"\n[[task]]\nname = \"unit\"\ncommand = [\"true\"]\n\
                [[task]]\nname = \"lint\"\neach = [\"a&b\"]\n\
                command = [\"sh\", \"-c\", \"echo FAILED; echo 'a < b' >&2; exit 2\"]\n";
    std::fs::write(home.path("job.toml"), file).unwrap();
    let report = |name: &str| {
        assert_eq!(home.grey(&["submit", "job.toml", "--wait", "--junit", name]).status, 1);
        std::fs::read_to_string(home.path(name)).unwrap()
    };
    let names = |text: &str| {
        let lines = text.lines().filter(|line| line.contains("<testcase"));
        lines.filter_map(|line| Some(line.split_once(" time=")?.0.to_owned())).collect::<Vec<_>>()
    };
    let (first, second) = (report("1.xml"), report("2.xml"));
    assert_eq!(names(&first), names(&second));
    assert!(first.contains("<testcase name=\"unit\" classname=\"build\""), "{first}");
    assert!(first.contains("<system-err>a &lt; b\n</system-err>"), "{first}");
    assert!(first.contains(">t2 (a&amp;b): ") && first.contains("<system-out>FAILED\n<"), "{first}");
}

#[test]
fn down_names_the_retries_that_running_tasks_need() {
    let home = Home::new();
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    assert!(home.grey(&["job", "timeout", "j1", "20m"]).text.contains("may run for 20 min from"));
    let said = home.grey(&["down"]).errors;
    assert!(
        said.contains("1 job(s) were not finished") && said.contains("`retries.infrastructure`"),
        "{said}"
    );
}

#[test]
fn limits_in_messages_have_units() {
    let home = Home::new();
    let run = |arguments: &[&str]| -> Ran { home.grey(&[&["run"], arguments].concat()) };
    let refused = run(&["--memory", "200TiB", "--", "true"]);
    assert_eq!(refused.status, 125);
    assert!(refused.errors.contains("asks for 200 TiB of memory"), "{}", refused.errors);
    let stopped = run(&["--output-limit", "1MiB", "--", "head", "-c", "2000000", "/dev/zero"]);
    assert!(stopped.errors.contains("larger than its limit of 1 MiB"), "{}", stopped.errors);
    let late = run(&["--timeout", "1s", "--", "sleep", "60"]);
    assert!(late.errors.contains("longer than its timeout of 1 s"), "{}", late.errors);
    let circle = json!({ "tasks": [{ "command": ["true"], "name": "a", "after": ["a"] }] }).to_string();
    let refused =
        home.post::<JobCreated>("/v1/jobs", "application/json", circle, None).unwrap_err().to_string();
    assert!(!refused.contains("the limit is 0"), "{refused}");
    assert!(refused.contains("in a circle: `a` waits for `a`"), "{refused}");
    let large = "x".repeat(140_000);
    let large = json!({ "tasks": [{ "command": ["true"], "env": { "A": large } }] }).to_string();
    let refused =
        home.post::<JobCreated>("/v1/jobs", "application/json", large, None).unwrap_err().to_string();
    assert!(refused.contains("the limit is 128 KiB altogether; write large values to a file"), "{refused}");
}

#[test]
fn unfinished_tasks_are_listed_by_state_in_pages() {
    let home = Home::queueing();
    home_with_cluster(&home);
    let runs = json!({ "command": ["sleep", "600"], "cpu_millicores": 1, "count": 3 });
    let waits = json!({ "command": ["true"], "constraints": { "labels": { "is": "nowhere" } }, "count": 3 });
    let ended = json!({ "executor": "noop", "count": 3_000 });
    let job = submit(&home, json!({ "tasks": [ended, runs, waits] })).job;
    let page = |query: &str| -> (Vec<String>, Option<String>) {
        let list: TaskList = home.get(&format!("/v1/{query}")).unwrap();
        (list.tasks.into_iter().map(|task| task.id).collect(), list.next)
    };
    wait_until("they run", || page(&format!("jobs/{job}/tasks?state=running")).0.len() == 3);
    let ids = |ids: &[u32]| ids.iter().map(|id| format!("t{id}")).collect::<Vec<_>>();
    for (state, first) in [("running", 3_002), ("pending", 3_005)] {
        for all in [format!("jobs/{job}/tasks"), "tasks".to_owned()] {
            let begin = page(&format!("{all}?state={state}&limit=2"));
            assert_eq!(begin, (ids(&[first, first + 1]), Some(format!("t{}", first + 2))), "{all}");
            let rest = page(&format!("{all}?state={state}&limit=2&from=t{}", first + 2));
            assert_eq!(rest, (ids(&[first + 2]), None), "{all}");
        }
    }
    home.grey(&["job", "cancel", &job]);
    let none = (Vec::new(), None);
    wait_until("none runs", || page(&format!("jobs/{job}/tasks?state=running")) == none);
}

#[test]
fn wait_for_a_job_survives_a_crash_of_the_cluster() {
    let home = Home::new();
    home_with_cluster(&home);
    let job = submit(&home, json!({ "tasks": [{ "command": ["sh", "-c", "sleep 3; echo done"] }] })).job;
    let waiting = home.command(&["job", "wait", &job]).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("it runs", || {
        !home.grey(&["task", "list", "--state", "running", "-o", "name"]).text.is_empty()
    });
    home.kill_9();
    home.ok(&["job", "list"]);
    let waited = finish(waiting);
    assert_eq!(waited.status, 0, "{}", waited.errors);
}

/// Passes a connection on to the cluster. It breaks at a request for a job while `breaks` is above 0.
fn relay(mut client: UnixStream, cluster: &Path, breaks: &AtomicU32) {
    let mut server = UnixStream::connect(cluster).unwrap();
    let (mut answers, mut back) = (server.try_clone().unwrap(), client.try_clone().unwrap());
    std::thread::spawn(move || std::io::copy(&mut answers, &mut back));
    let mut part = [0; 8192];
    while let Ok(length @ 1..) = client.read(&mut part) {
        let is_broken = part[..length].starts_with(b"GET /v1/jobs/")
            && breaks.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if is_broken || server.write_all(&part[..length]).is_err() {
            break;
        }
    }
    let _ = (client.shutdown(Shutdown::Both), server.shutdown(Shutdown::Both));
}

#[test]
fn submit_waits_for_its_job_when_the_first_requests_after_the_submission_break() {
    let home = Home::new();
    home_with_cluster(&home);
    let (socket, cluster) = (home.path("relay.sock"), home.data().join("grey.sock"));
    let listener = UnixListener::bind(&socket).unwrap();
    let breaks = Arc::new(AtomicU32::new(3));
    let left = breaks.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (cluster, breaks) = (cluster.clone(), breaks.clone());
            std::thread::spawn(move || relay(client, &cluster, &breaks));
        }
    });
    let file = home.path("job.toml");
    std::fs::write(&file, "version = 1\n[[task]]\ncommand = [\"true\"]\n").unwrap();
    let address = format!("unix:{}", socket.display());
    let ran = home.grey(&["--addr", &address, "submit", file.to_str().unwrap(), "--wait"]);
    assert_eq!((ran.status, left.load(Ordering::SeqCst)), (0, 0), "{}", ran.errors);
}
