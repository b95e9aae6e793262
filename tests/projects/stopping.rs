//! The files and the output of tasks that are stopped, and tasks that a local cluster cannot run.

use std::fs::{read_to_string, write};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use grey_api::{JobCreated, TaskResult, TaskStatus};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, Ran, finish, kill, require, wait_until};
use serde_json::{Value, json};

/// Writes a file that is too large for a report. When it is stopped, it writes another one and exits with 0.
const TRAIN: &str =
    "trap 'echo last >saved; exit 0' TERM INT; head -c 300000 /dev/zero >model; echo begun; sleep 600 & wait";
const KEEPING: [&str; 10] =
    ["run", "--keep-on-cancel", "--out", "*", "--results", "r", "--", "sh", "-c", TRAIN];

/// Starts `grey run`, and returns when its task has printed `begun`.
pub fn begun(mut command: Command) -> Child {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "begun\n", "{:?}", finish(child));
    child
}

pub fn interrupted(child: Child) -> Ran {
    kill(child.id().cast_signed(), "INT");
    let ran = finish(child);
    assert_eq!(ran.status, 130, "{ran:?}");
    ran
}

#[test]
fn files_of_a_cancelled_job_come_back_and_are_no_result() {
    let home = Home::new();
    let submit = |version: u8, task: &str| {
        let file = format!(
            "version = {version}\n[[task]]\nname = 'train'\ncommand = ['sh', '-c', \"{TRAIN}\"]\noutputs = ['*']\n\
             cache = 'always'\n[[task]]\nname = 'list'\nafter_any = ['train']\ninputs = [{{ from = 'train' }}]\n\
             command = ['find', '.', '-type', 'f']\n"
        );
        write(home.path("job.toml"), file).unwrap();
        let ran = home.grey(&["submit", "job.toml"]);
        assert_eq!(ran.status, 0, "{ran:?}");
        wait_until("it has begun", || home.grey(&["task", "logs", task]).text == "begun\n");
    };
    // When: the first stage of a file of version 2 is cancelled, and its results are fetched at once.
    submit(2, "t1");
    home.ok(&["task", "cancel", "t1"]);
    let ran = home.grey(&["job", "result", "j1", "--by-task", "--results", "r"]);
    assert_eq!(read_to_string(home.path("r/t1/out/saved")).ok().as_deref(), Some("last\n"), "{ran:?}");
    // Then: it has no result and no proof, and the next stage gets nothing.
    let task = home.get::<TaskStatus>("/v1/tasks/t1").unwrap();
    assert_eq!((task.state.as_str(), task.result, task.kept.unwrap().exit_code), ("cancelled", None, 130));
    assert_eq!(home.get::<TaskResult>("/v1/tasks/t1/result").unwrap().outcome, "cancelled");
    assert_ne!(home.grey(&["task", "proof", "t1"]).status, 0);
    home.ok(&["task", "wait", "t2"]);
    assert_eq!(home.grey(&["task", "logs", "t2"]).text, "");
    // Then: the same task is no cache hit, and keeps its files also when its job is cancelled.
    submit(2, "t3");
    home.ok(&["job", "cancel", "j2"]);
    home.ok(&["task", "result", "t3", "--results", "again"]);
    assert_eq!(home.path("again/model").metadata().unwrap().len(), 300_000);
    // Then: version 1 keeps only the logs.
    submit(1, "t5");
    home.ok(&["job", "cancel", "j3"]);
    assert_eq!(home.grey(&["job", "wait", "j3"]).status, 1);
    assert_eq!(home.get::<TaskStatus>("/v1/tasks/t5").unwrap().kept, None);
}

#[test]
fn ctrl_c_brings_the_files_of_a_remote_worker_unless_it_is_lost() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let run = || {
        let mut command = cluster.command(&KEEPING);
        command.current_dir(cluster.path(""));
        begun(command)
    };
    let ran = interrupted(run());
    assert_eq!(read_to_string(cluster.path("r/saved")).ok().as_deref(), Some("last\n"), "{ran:?}");
    assert_eq!(cluster.path("r/model").metadata().unwrap().len(), 300_000);
    let child = run();
    cluster.kill_9("w1");
    // No program answers the first Ctrl-C, so it takes a second one.
    kill(child.id().cast_signed(), "INT");
    wait_until("it is interrupted", || cluster.json(&["task", "status", "t2"])["state"] == "cancelled");
    let ran = interrupted(child);
    assert!(ran.errors.contains("t2 has kept no files"), "{ran:?}");
}

#[test]
fn python_prints_at_once_unless_the_task_says_otherwise() {
    if !require("python3") {
        return;
    }
    let home = Home::new();
    let script = "import time; print('begun'); time.sleep(600)";
    interrupted(begun(home.command(&["run", "--timeout", "50s", "--", "python3", "-c", script])));
    assert_eq!(home.grey(&["task", "logs", "t1"]).text, "begun\n");
    for (variable, expected) in [("PYTHONUNBUFFERED=", "\n"), ("REMOTE_ACTION_DIGEST=1", "")] {
        assert_eq!(home.grey(&["run", "-e", variable, "--", "printenv", "PYTHONUNBUFFERED"]).text, expected);
    }
}

#[test]
fn local_cluster_refuses_what_its_present_worker_cannot_run() {
    let home = Home::new();
    let run = |flags: &str, labels: &str| {
        let line = format!("run {flags} -- true");
        let mut command = home.command(&line.split(' ').collect::<Vec<_>>());
        finish(command.env("GREY_WORKER_LABELS", labels).stderr(Stdio::piped()).spawn().unwrap())
    };
    for (flags, says) in [
        ("--constraint zone=b", "GREY_WORKER_LABELS=zone=b"),
        ("--gpu 1", "GREY_WORKER_DEVICES=auto to detect this machine's GPUs, or GREY_WORKER_DEVICES=gpu=1"),
        ("--workers n17", "the local cluster's only worker is `"),
        ("--tier hardware", "no worker has the tier hardware"),
        ("--gang 1000 --cpu 1", "its gang has 1000 members"),
        // This machine lacks the directory, or already the isolation level.
        ("--mount data", "the task cannot run on the local cluster: no worker "),
    ] {
        let ran = run(flags, "zone=a");
        assert!(ran.status == 125 && ran.errors.contains(says), "{flags}: {ran:?}");
    }
    // The first submission after a restart does not go by the worker of the previous start.
    for (labels, status) in [("zone=b", 0), ("zone=a", 125)] {
        home.ok(&["down"]);
        assert_eq!(run("--constraint zone=b", labels).status, status);
    }
}

#[test]
fn local_cluster_queues_what_it_cannot_run_unless_the_command_would_wait() {
    let home = Home::new();
    let task = json!({ "command": ["echo", "late"], "constraints": { "labels": { "zone": "moon" } } });
    let job = json!({ "version": 1, "task": [{ "command": ["true"] }, task] });
    write(home.path("job.json"), job.to_string()).unwrap();
    write(home.path("tasks.jsonl"), format!("{task}\n")).unwrap();
    let grey = |line: &str| home.grey(&line.split(' ').collect::<Vec<_>>());
    for line in [
        "submit -q job.json",
        "submit -q tasks.jsonl",
        "run -q --detach --constraint zone=moon true",
        "job rerun -q j1 --all",
        "schedule create -q yearly job.json --cron @yearly",
        "schedule run -q yearly",
    ] {
        let ran = grey(line);
        assert_eq!(ran.status, 0, "{line}: {ran:?}");
        assert_has(&ran.errors, &["so it waits", "GREY_WORKER_LABELS=zone=moon"]);
    }
    for line in ["submit --wait job.json", "submit --wait tasks.jsonl", "job rerun j1 --all --wait"] {
        let ran = grey(line);
        assert!(
            ran.status != 0 && ran.errors.contains("cannot run on the local cluster: "),
            "{line}: {ran:?}"
        );
    }
    assert_has(&home.fails("echo a | grey map --constraint zone=moon echo"), &["on the local cluster: "]);

    let post =
        |path: &str, task: &Value| home.post::<JobCreated>(path, "application/json", task.to_string(), None);
    assert_has(&post("/v1/tasks", &task).unwrap().notes[0], &["no worker has the label zone=moon"]);

    // The advice of the warning works.
    assert_eq!(grey("down").status, 0);
    let waited =
        home.command(&["job", "wait", "j1"]).env("GREY_WORKER_LABELS", "zone=moon").output().unwrap();
    assert!(waited.status.success(), "{waited:?}");
    assert_eq!(grey("logs t2").text, "late\n");
}
