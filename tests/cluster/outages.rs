//! Attempts that outlive an outage of the servers, of the network or of their worker's process.

use std::process::Stdio;
use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::scrape;
use grey_testkit::switch::Weather;
use grey_testkit::{finish, is_alive, kill, processes_with, wait_until};
use serde_json::{Value, json};

/// Longer than the lease of a worker.
const OUTAGE: Duration = Duration::from_secs(5);

fn with_worker() -> TestCluster {
    let cluster = TestCluster::founded_behind_a_switch(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster
}

fn status(cluster: &TestCluster, task: &str) -> Value {
    cluster.try_json(&["task", "status", task]).unwrap_or_default()
}

/// Waits until an attempt has a tolerance of at least this length.
fn tolerates(cluster: &TestCluster, task: &str, tolerance_ms: u64) {
    wait_until("it has its tolerance", || {
        status(cluster, task)["tolerance_ms"].as_u64() >= Some(tolerance_ms)
    });
}

/// Submits a script that runs in the cluster's directory, with more fields of its task.
fn submit(cluster: &TestCluster, script: &str, mut task: Value) {
    task["command"] = json!(["sh", "-c", format!("cd '{}'; {script}", cluster.path("").display())]);
    task["cpu"] = "10m".into();
    std::fs::write(cluster.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let ran = cluster.grey(&["submit", "job.json"]);
    assert_eq!(ran.status, 0, "{ran:?}");
}

fn create(cluster: &TestCluster, name: &str) {
    std::fs::write(cluster.path(name), "").unwrap();
}

fn created(cluster: &TestCluster, name: &str) {
    wait_until(&format!("the task has created {name}"), || cluster.path(name).exists());
}

fn cut(cluster: &TestCluster, is_cut: bool) {
    cluster.switch().set_all(Weather { cut_inwards: is_cut, cut_outwards: is_cut, ..Weather::default() });
}

fn disconnected(cluster: &TestCluster, task: &str, expected: bool) {
    let holds = || {
        let status = status(cluster, task);
        status.is_object() && status["disconnected"].is_object() == expected
    };
    wait_until(if expected { "it is disconnected" } else { "it is in contact" }, holds);
}

#[test]
fn run_has_one_attempt_and_all_output_through_a_stopped_server_a_cut_link_and_a_slow_restart() {
    let cluster = with_worker();
    // In each outage, the task writes far more than a pipe holds.
    let script = format!(
        "cd '{}'; for n in 1 2 3; do until test -e go$n; do sleep 0.05; done; seq $n 300000; touch done$n; done",
        cluster.path("").display()
    );
    let mut run = cluster.command(&["run", "--disconnect", "10m", "--", "sh", "-c", &script]);
    let printed = std::fs::File::create(cluster.path("printed")).unwrap();
    let run = run.stdout(printed).stderr(Stdio::piped()).spawn().unwrap();
    let writes = |number: u8| {
        create(&cluster, &format!("go{number}"));
        created(&cluster, &format!("done{number}"));
    };
    tolerates(&cluster, "t1", 600_000);

    cluster.kill_9("s1");
    std::thread::sleep(OUTAGE);
    writes(1);
    cluster.start_server("s1");
    cluster.ok(&["run", "--", "true"]);

    cluster.kill_9("w1");
    disconnected(&cluster, "t1", true);
    writes(2);
    cluster.restart_worker("w1");
    disconnected(&cluster, "t1", false);

    // The task ends while the link is cut.
    cut(&cluster, true);
    disconnected(&cluster, "t1", true);
    writes(3);
    cut(&cluster, false);

    let ran = finish(run);
    assert_eq!(ran.status, 0, "{ran:?}");
    let expected: String =
        (1..=3).flat_map(|first| first..=300_000).map(|line| format!("{line}\n")).collect();
    assert!(std::fs::read_to_string(cluster.path("printed")).unwrap() == expected, "{}", ran.errors);
    assert_eq!(status(&cluster, "t1")["attempt"], 1);
}

#[test]
fn attempt_without_a_setting_outlives_a_restart_of_the_only_server_that_is_shorter_than_its_age() {
    let cluster = with_worker();
    submit(&cluster, "until test -e go; do sleep 0.1; done", json!({}));
    tolerates(&cluster, "t1", 25_000);
    cluster.terminate("s1");
    std::thread::sleep(OUTAGE);
    cluster.start_server("s1");
    cluster.ok(&["run", "--", "true"]);
    create(&cluster, "go");
    cluster.ok(&["job", "wait", "j1"]);
    assert_eq!(status(&cluster, "t1")["attempt"], 1);
}

#[test]
fn end_of_the_tolerance_sends_sigterm_then_sigkill_before_the_task_runs_elsewhere() {
    let cluster = with_worker();
    let script = "trap 'date +%s%N >term.$GREY_ATTEMPT' TERM; while :; do date +%s%N >>alive.$GREY_ATTEMPT; sleep 0.02; done";
    submit(&cluster, script, json!({ "disconnect": "8s", "stop_grace": "2s" }));
    tolerates(&cluster, "t1", 8_000);
    cluster.kill_9("w1");
    cluster.start_worker("w2");
    created(&cluster, "alive.2");
    let times = |name: &str| -> Vec<u64> {
        let text = std::fs::read_to_string(cluster.path(name)).unwrap();
        text.lines().map(|line| line.parse::<u64>().unwrap() / 1_000_000).collect()
    };
    wait_until("the second attempt has run for a while", || times("alive.2").len() > 20);
    let (first, terminated_ms) = (times("alive.1"), times("term.1")[0]);
    let last_ms = *first.last().unwrap();
    assert!(terminated_ms - first[0] > 6_000, "it ended long before its tolerance");
    assert!(last_ms > terminated_ms + 500, "it got no grace");
    assert!(last_ms < times("alive.2")[0], "they ran at the same time");
    cluster.ok(&["job", "cancel", "j1"]);
}

#[test]
fn cancel_and_timeout_from_the_outage_reach_a_returning_worker() {
    let cluster = with_worker();
    let script = "trap 'touch stopped.$GREY_TASK; exit 1' TERM; sleep 600 & wait";
    submit(&cluster, script, json!({ "disconnect": "1h", "count": 2 }));
    for task in ["t1", "t2"] {
        tolerates(&cluster, task, 3_600_000);
    }
    cut(&cluster, true);
    disconnected(&cluster, "t1", true);
    cluster.ok(&["task", "cancel", "t1"]);
    cluster.ok(&["task", "timeout", "t2", "1s"]);
    assert!(!cluster.path("stopped.t1").exists());
    cut(&cluster, false);
    assert_eq!(cluster.grey(&["job", "wait", "j1"]).status, 1);
    assert!(cluster.path("stopped.t1").exists());
    assert_eq!(status(&cluster, "t2")["result"]["outcome"], "timed_out");
}

#[test]
fn wait_is_shown_outlasts_block_and_remove_and_ends_when_the_machine_is_declared_off() {
    let cluster = with_worker();
    cluster.ok(&["tenant", "disconnect", "default", "--default", "2h"]);
    cluster.ok(&["cluster", "disconnect", "--max", "1h"]);
    submit(&cluster, "touch begun.$GREY_ATTEMPT; exec sleep 600", json!({}));
    tolerates(&cluster, "t1", 3_600_000);
    assert_eq!(status(&cluster, "t1")["tolerance_ms"], 3_600_000);
    let refused = cluster.grey(&["node", "declare-off", "w1"]);
    assert!(refused.status != 0 && refused.errors.contains("is in contact"), "{refused:?}");
    let shim = cluster.shim("w1").unwrap();
    cluster.kill_9("w1");
    disconnected(&cluster, "t1", true);
    for command in ["status", "explain"] {
        let text = cluster.grey(&["task", command, "t1"]).text;
        assert!(
            text.contains("`w1` is disconnected; unless it returns, the task runs elsewhere at"),
            "{text}"
        );
    }
    assert!(scrape(cluster.metrics_port("s1")).contains("grey_disconnected_attempts 1\n"));

    cluster.start_worker("w2");
    cluster.ok(&["node", "block", "w1"]);
    let removal = cluster
        .command(&["node", "remove", "w1"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    cluster.ok(&["run", "--", "sleep", "4"]);
    assert!(status(&cluster, "t1")["disconnected"].is_object() && !cluster.path("begun.2").exists());

    kill(shim, "KILL");
    cluster.ok(&["node", "declare-off", "w1"]);
    created(&cluster, "begun.2");
    assert_eq!(finish(removal).status, 0);
    let records = cluster.rows(&["audit", "list", "--limit", "100"]);
    assert!(records.iter().any(|record| record["action"] == "node.declare_off"), "{records:?}");
    cluster.ok(&["job", "cancel", "j1"]);
}

#[test]
fn wait_ends_when_the_worker_returns_without_the_attempt() {
    let cluster = with_worker();
    submit(&cluster, "touch begun.$GREY_ATTEMPT; sleep 600; true", json!({ "disconnect": "1h" }));
    tolerates(&cluster, "t1", 3_600_000);
    let shim = cluster.shim("w1").unwrap();
    cluster.kill_9("w1");
    kill(shim, "KILL");
    let script = format!("cd '{}'; touch", cluster.path("").display());
    wait_until("the machine is empty", || !is_alive(shim) && processes_with(&script).is_empty());
    disconnected(&cluster, "t1", true);
    cluster.restart_worker("w1");
    created(&cluster, "begun.2");
    cluster.ok(&["job", "cancel", "j1"]);
}
