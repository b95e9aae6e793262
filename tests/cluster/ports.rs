//! Ports of tasks that run on another machine than the server.

use grey_testkit::cluster::TestCluster;
use grey_testkit::forwarding::{ECHO_SERVER, forwarded};
use grey_testkit::{finish, free_port, require, wait_until};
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
    assert_eq!(cluster.grey(&["submit", "job.json"]).status, 0);
    let forwarding = forwarded(cluster.command(&["task", "port", "t1", &format!("0:{port}")]));
    wait_until("the audit log names the port", || {
        let records = cluster.rows(&["audit", "list", "--limit", "100"]);
        records.iter().any(|record| {
            record["action"] == "task.exec" && record.to_string().contains(&format!("port {port}"))
        })
    });
    let busy = cluster.grey(&["task", "port", "t1", &port]);
    assert!(busy.status != 0 && busy.errors.contains("chooses a free local port"), "{busy:?}");
    assert_eq!(cluster.grey(&["task", "timeout", "t1", "1ms"]).status, 0);
    assert_eq!(finish(forwarding).status, 0);
    assert!(cluster.grey(&["task", "proof", "t1"]).text.contains("process+entered"));
    let late = cluster.grey(&["task", "port", "t1", "0:80"]);
    assert!(late.status != 0 && late.errors.contains("has finished"), "{late:?}");
}
