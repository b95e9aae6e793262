//! Ports of tasks that run on another machine than the server.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::forwarding::{ECHO_SERVER, forwarded};
use grey_testkit::{Home, finish, free_port, require, wait_until};
use serde_json::json;

#[test]
fn port_carries_connections_leaves_audit_records_and_ends_with_the_task() {
    if !require("python3") {
        return;
    }
    let (cluster, port) = (TestCluster::founded(1), free_port().to_string());
    cluster.start_worker("w1");
    let task = json!({ "command": ["python3", "-c", ECHO_SERVER, port] });
    std::fs::write(cluster.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    cluster.ok(&["submit", "job.json"]);
    let forwarding = forwarded(cluster.command(&["task", "port", "t1", &format!("0:{port}")]));
    wait_until("the audit log names the port", || {
        let records = cluster.rows(&["audit", "list", "--limit", "100"]);
        records.iter().any(|record| {
            record["action"] == "task.exec" && record.to_string().contains(&format!("port {port}"))
        })
    });
    let busy = cluster.grey(&["task", "port", "t1", &port]);
    assert!(busy.status != 0 && busy.errors.contains("chooses a free local port"), "{busy:?}");
    cluster.ok(&["task", "timeout", "t1", "1ms"]);
    assert_eq!(finish(forwarding).status, 0);
    assert!(cluster.grey(&["task", "proof", "t1"]).text.contains("process+entered"));
    let late = cluster.grey(&["task", "port", "t1", "0:80"]);
    assert!(late.status != 0 && late.errors.contains("has finished"), "{late:?}");
}

#[test]
fn forwarded_port_answers_another_unix_user_only_at_an_address_beyond_loopback() {
    if !require("python3") || !require("root") {
        return;
    }
    let home = Home::new();
    let port = free_port().to_string();
    home.ok(&["run", "--detach", "--", "python3", "-c", ECHO_SERVER, &port]);
    for (address, of_other_user) in [("127.0.0.1", ""), ("127.0.0.2", ""), ("0.0.0.0", "hello\n")] {
        let mut command = home.command(&["task", "port", "t1", &format!("0:{port}"), "--address", address]);
        let mut forwarding = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(forwarding.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let (local, _) = line.split_once(" leads to").unwrap();
        let path = local.replace("0.0.0.0", "127.0.0.1").replace(':', "/");
        let script = format!("exec 3<>/dev/tcp/{path}; echo hello >&3; head -n 1 <&3");
        let answer = |uid: u32| {
            let output = Command::new("bash").args(["-c", &script]).current_dir("/").uid(uid).output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };
        wait_until("its own user gets an answer", || answer(0) == "hello\n");
        let answered = answer(65_534);
        forwarding.kill().unwrap();
        forwarding.wait().unwrap();
        assert_eq!(answered, of_other_user, "{address}");
    }
}
