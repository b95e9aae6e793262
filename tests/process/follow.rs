//! Streams that are followed while they are written, through the real binary.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout, Stdio};

use grey_api::JobCreated;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};

/// A cluster with nothing to do.
fn ready() -> Home {
    let home = Home::queueing();
    home.ok(&["run", "--", "true"]);
    home
}

fn submit(home: &Home, script: &str, more: serde_json::Value) -> String {
    let mut task = serde_json::json!({ "command": ["sh", "-c", script] });
    task.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let created: JobCreated = home.post("/v1/tasks", "application/json", task.to_string(), None).unwrap();
    created.first_task
}

fn following(home: &Home, arguments: &[&str]) -> (Child, BufReader<ChildStdout>) {
    let mut command = home.command(&[&["task", "logs", "--follow"], arguments].concat());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stdout = BufReader::new(child.stdout.take().unwrap());
    (child, stdout)
}

fn line(reader: &mut impl BufRead) -> String {
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    line
}

#[test]
fn followed_log_shows_lines_while_task_runs_and_loses_none() {
    let home = ready();
    // Given a task that waits, after its first line, for a file that is made only once that line was seen.
    let go = home.path("go");
    let script =
        format!("echo first; until test -e '{}'; do sleep 0.02; done; seq 3000; printf last", go.display());
    let task = submit(&home, &script, serde_json::json!({}));
    let (mut child, mut stdout) = following(&home, &[&task]);
    assert_eq!(line(&mut stdout), "first\n");
    let so_far = home.grey(&["task", "logs", &task]);
    assert_eq!(
        (so_far.status, so_far.text.as_str()),
        (0, "first\n"),
        "without --follow there is what there is"
    );
    std::fs::write(&go, "").unwrap();
    // Then: every byte arrives once and in order, also the part that is in a file, and the stream ends with the task.
    let mut rest = String::new();
    stdout.read_to_string(&mut rest).unwrap();
    let numbers: String = (1..=3_000).map(|number| format!("{number}\n")).collect();
    assert_eq!(rest, format!("{numbers}last"));
    assert_eq!(child.wait().unwrap().code(), Some(0));
    // The stream of an ended task is printed completely.
    let again = home.grey(&["task", "logs", "-f", &task]);
    assert_eq!(again.text, format!("first\n{numbers}last"));
}

#[test]
fn followed_log_continues_with_next_attempt() {
    let home = ready();
    // The first attempt ends only when its first line was seen: the second would be followed alone otherwise.
    let (mark, go) = (home.path("mark"), home.path("go"));
    let script = format!(
        "echo out; echo err >&2; if test -e '{0}'; then echo second; else touch '{0}'; \
         until test -e '{1}'; do sleep 0.02; done; exit 1; fi",
        mark.display(),
        go.display()
    );
    let more = serde_json::json!({ "retries": { "failure": 1 } });
    let task = submit(&home, &script, more);
    let (child, mut stdout) = following(&home, &[&task]);
    assert_eq!(line(&mut stdout), "out\n");
    std::fs::write(&go, "").unwrap();
    let mut rest = String::new();
    stdout.read_to_string(&mut rest).unwrap();
    let ended = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!((ended.status.code(), rest.as_str()), (Some(0), "out\nsecond\n"), "{errors}");
    assert!(errors.contains("attempt 2"), "{errors}");
    assert_eq!(
        home.grey(&["task", "logs", "-f", "--stderr", &task]).text,
        "err\n",
        "of an ended task, the latest"
    );
}

#[test]
fn followed_binary_log_arrives_complete() {
    let home = ready();
    let script = "head -c 30000000 /dev/zero | tr '\\0' '\\377'";
    let task = submit(&home, script, serde_json::json!({}));
    let (mut child, mut stdout) = following(&home, &[&task]);
    let mut bytes = Vec::new();
    stdout.read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes.len(), 30_000_000);
    assert!(bytes.iter().all(|byte| *byte == 0xff));
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn followed_log_ends_when_task_is_cancelled_before_or_after_start() {
    let home = ready();
    let task = submit(&home, "echo begun; sleep 1000", serde_json::json!({}));
    let (mut child, mut stdout) = following(&home, &[&task]);
    assert_eq!(line(&mut stdout), "begun\n");
    // Given: a task that never starts, and a client that follows it.
    let absent = serde_json::json!({ "constraints": { "labels": { "zone": "nowhere" } } });
    let waiting = submit(&home, "true", absent);
    let (mut other, mut nothing) = following(&home, &[&waiting]);
    wait_until("it is waited for", || {
        home.get::<grey_api::TaskStatus>(&format!("/v1/tasks/{waiting}"))
            .is_ok_and(|task| task.state == "pending")
    });
    for id in [&task, &waiting] {
        home.ok(&["task", "cancel", id]);
    }
    assert_eq!(line(&mut stdout), "");
    assert_eq!(line(&mut nothing), "");
    assert_eq!((child.wait().unwrap().code(), other.wait().unwrap().code()), (Some(0), Some(0)));
}

#[test]
fn followed_log_ends_when_nothing_reads_it() {
    let home = ready();
    let script = "while :; do echo more; sleep 0.1; done";
    let task = submit(&home, script, serde_json::json!({}));
    let (child, mut stdout) = following(&home, &[&task]);
    assert_eq!(line(&mut stdout), "more\n");
    drop(stdout);
    assert_eq!(grey_testkit::finish(child).status, 0);
}

#[test]
fn followed_job_log_prints_tasks_in_order() {
    let home = ready();
    let created: JobCreated = home
        .post(
            "/v1/tasks",
            "application/json",
            r#"{"command":["sh","-c","echo $GREY_INDEX"],"count":3}"#,
            None,
        )
        .unwrap();
    let ran = home.grey(&["job", "logs", "-f", &created.job]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "0\n1\n2\n"), "{}", ran.errors);
    for wrong in [&["task", "logs", "-f", "t99"][..], &["task", "logs", "-f", "x"]] {
        assert_eq!(home.grey(wrong).status, if wrong[3] == "x" { 3 } else { 1 }, "{wrong:?}");
    }
}

#[test]
fn followed_job_passes_thousands_of_tasks_without_output_quickly() {
    let home = ready();
    let go = home.path("go");
    let last = format!("echo out; until test -e '{}'; do sleep 0.02; done; echo err >&2", go.display());
    let tasks = serde_json::json!([
        { "count": 5_000, "executor": "noop" },
        { "command": ["sh", "-c", last] },
        { "command": ["echo", "end"] },
    ]);
    let file = serde_json::json!({ "version": 1, "task": tasks });
    std::fs::write(home.path("job.json"), file.to_string()).unwrap();
    let job = home.grey(&["submit", "-o", "name", home.path("job.json").to_str().unwrap()]).text;
    wait_until("the tasks without output end", || {
        home.grey(&["job", "status", "--json", job.trim()]).text.contains(r#""completed": 5001"#)
    });
    let mut command = home.command(&["job", "logs", "--follow", job.trim()]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    assert_eq!(line(&mut stdout), "out\n");
    std::fs::write(&go, "").unwrap();
    assert_eq!(line(&mut stdout), "end\n");
    let mut errors = String::new();
    child.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    assert!(errors.contains("err\n"), "{errors}");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn reader_that_continues_gets_the_next_attempt_and_not_the_latest() {
    let home = ready();
    let task =
        submit(&home, "echo $GREY_ATTEMPT; exit 1", serde_json::json!({ "retries": { "failure": 2 } }));
    assert_eq!(home.grey(&["task", "wait", &task]).status, 1);
    let after =
        |attempt| home.get::<u32>(&format!("/v1/tasks/{task}/logs?follow=true&after={attempt}")).unwrap();
    assert_eq!([after(0), after(1), after(2)], [3, 2, 3]);
}

#[test]
fn followed_job_log_obeys_an_interrupt_between_ended_tasks() {
    let home = ready();
    let go = home.path("go");
    let first = format!("echo begun; until test -e '{}'; do sleep 0.05; done", go.display());
    let job = serde_json::json!({ "tasks": [
        { "command": ["sh", "-c", first], "cpu_millicores": 10 }, { "command": ["seq", "20000"], "count": 20 },
    ]});
    home.post::<JobCreated>("/v1/jobs", "application/json", job.to_string(), None).unwrap();
    wait_until("the others have ended", || home.json(&["job", "status", "j2"])["counts"]["completed"] == 20);
    let mut command = home.command(&["job", "logs", "j2", "--follow"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(child.stdout.take().unwrap());
    assert_eq!(line(&mut printed), "begun\n");
    std::fs::write(go, "").unwrap();
    // The pipe holds less than one task's output, so the command is still at the first of them.
    assert_eq!(line(&mut printed), "1\n");
    grey_testkit::kill(child.id().try_into().unwrap(), "INT");
    assert!(printed.lines().count() < 10 * 20_000);
    assert_eq!(grey_testkit::finish(child).status, 130);
}

#[test]
fn followed_log_obeys_an_interrupt_behind_a_stalled_reader() {
    let home = ready();
    let task = submit(&home, "seq 1000000; sleep 600", serde_json::json!({}));
    let (mut child, mut stdout) = following(&home, &[&task]);
    assert_eq!(line(&mut stdout), "1\n");
    wait_until("the pipe fills up", || rustix::io::ioctl_fionread(stdout.get_ref()).unwrap() >= 32 * 1024);
    grey_testkit::kill(child.id().try_into().unwrap(), "INT");
    wait_until("the command has ended", || child.try_wait().unwrap().is_some());
    assert_eq!(child.wait().unwrap().code(), Some(130));
}
