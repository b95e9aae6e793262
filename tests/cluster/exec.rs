//! Programs inside of tasks that run on another machine than the server.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, wait_until};
use serde_json::Value;

/// Starts a task that runs until it is cancelled, and returns its id.
fn begun(cluster: &TestCluster) -> String {
    let path = cluster.path("job.json");
    let task = serde_json::json!({ "command": ["sh", "-c", "echo mine >note; sleep 300"] });
    std::fs::write(&path, serde_json::json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let ran = cluster.grey(&["submit", path.to_str().unwrap(), "--json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let job: Value = serde_json::from_slice(&ran.stdout).unwrap();
    let task = job["first_task"].as_str().unwrap().to_owned();
    wait_until("the task runs", || {
        cluster.try_json(&["task", "status", &task]).is_some_and(|status| status["state"] == "running")
    });
    task
}

#[test]
fn program_inside_of_a_task_has_its_files_and_leaves_audit_records() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let task = begun(&cluster);
    // The task may have to write its file first.
    let script = "until test -s note; do sleep 0.1; done; cat note; echo wrong >&2; exit 5";
    let ran = cluster.grey(&["task", "exec", &task, "--", "sh", "-c", script]);
    assert_eq!((ran.status, ran.text.as_str()), (5, "mine\n"), "{}", ran.errors);
    assert!(ran.errors.contains("wrong\n"), "{}", ran.errors);
    let size = 3 * 1024 * 1024;
    let ran = cluster.grey(&["task", "exec", &task, "--", "head", "-c", &size.to_string(), "/dev/zero"]);
    assert_eq!((ran.status, ran.stdout.len()), (0, size), "{}", ran.errors);
    let ran = cluster.grey(&["task", "exec", &task, "--", "no-such-program"]);
    assert_eq!(ran.status, 127, "{}", ran.errors);
    let ends = || {
        let records = cluster.rows(&["audit", "list", "--limit", "100"]);
        let ends = records.iter().filter(|record| record["action"] == "task.exec-end");
        let mut changes: Vec<_> = ends.map(|record| record["change"].as_str().unwrap().to_owned()).collect();
        changes.sort();
        changes
    };
    // The server records the end of a program after it has answered.
    wait_until("3 ends are recorded", || ends().len() == 3);
    let expected =
        ["program head, exit_code 0", "program no-such-program, exit_code 127", "program sh, exit_code 5"];
    assert_eq!(ends(), expected);
    cluster.ok(&["task", "cancel", &task]);
    // A cancelled task runs until its worker has stopped it.
    assert_eq!(cluster.grey(&["job", "wait", "j1"]).status, 1);
    let ran = cluster.grey(&["task", "exec", &task, "--", "true"]);
    assert!(ran.status != 0 && ran.errors.contains("does not run"), "{}", ran.errors);
}

#[test]
fn exec_exits_with_125_when_its_server_is_killed() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let task = begun(&cluster);
    let mut exec = cluster.command(&["task", "exec", &task, "--", "sh", "-c", "echo begun; sleep 300"]);
    let mut exec = exec.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(exec.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "begun");
    cluster.kill_9("s1");
    let ran = finish(exec);
    assert_eq!(ran.status, 125, "{}", ran.errors);
}

#[test]
fn program_whose_user_leaves_does_not_read_the_end_of_its_input() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let task = begun(&cluster);
    let script = "echo $$; cat >/dev/null && touch complete";
    let mut exec = cluster.command(&["task", "exec", "-i", &task, "--", "sh", "-c", script]);
    let mut exec = exec.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let shell = BufReader::new(exec.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    exec.kill().unwrap();
    exec.wait().unwrap();
    let inside = |script: &str| cluster.grey(&["task", "exec", &task, "--", "sh", "-c", script]).status;
    wait_until("the program has ended", || inside(&format!("kill -0 {shell}")) == 1);
    assert_eq!(inside("test -e complete"), 1);
}

#[test]
fn exec_names_its_worker_when_that_ends() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let task = begun(&cluster);
    let mut exec = cluster.command(&["task", "exec", &task, "--", "sh", "-c", "echo begun; sleep 300"]);
    let mut exec = exec.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    assert_eq!(BufReader::new(exec.stdout.take().unwrap()).lines().next().unwrap().unwrap(), "begun");
    cluster.kill_9("w1");
    let ran = finish(exec);
    assert!(ran.status == 125 && ran.errors.contains("the connection to its worker broke"), "{ran:?}");
}

#[test]
fn programs_whose_users_do_not_read_delay_no_other_traffic_of_their_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let task = begun(&cluster);
    let stalled = [1, 2, 3].map(|number| {
        let script = format!("while head -c 65536 /dev/zero; do echo >>sent{number}; done");
        let mut exec = cluster.command(&["task", "exec", &task, "--", "sh", "-c", &script]);
        exec.stdout(Stdio::piped()).spawn().unwrap()
    });
    let sent = || cluster.grey(&["task", "exec", &task, "--", "wc", "-c", "sent1", "sent2", "sent3"]);
    wait_until("all buffers are full", || {
        let [before, after] = [sent(), sent()];
        (before.status, after.status) == (0, 0) && before.text == after.text
    });
    assert_eq!(cluster.json(&["task", "status", &task])["attempt"], 1);
    for mut exec in stalled {
        exec.kill().unwrap();
        exec.wait().unwrap();
    }
}
