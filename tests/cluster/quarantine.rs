//! Quarantine of workers: after a single loss and on an operator's order, and not after a loss of all workers at once.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

fn health(cluster: &TestCluster, worker: &str) -> Option<String> {
    Some(cluster.node(worker)?["health"].as_str()?.to_owned())
}

/// A cluster of one server and two workers.
fn with_workers() -> TestCluster {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.start_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster
}

#[test]
fn workers_returning_after_cluster_outage_skip_quarantine() {
    // Given: a cluster whose workers stay away for longer than the server waits for them.
    let cluster = with_workers();
    for name in ["w1", "w2", "s1"] {
        cluster.kill_9(name);
    }
    cluster.start_server("s1");
    for worker in ["w1", "w2"] {
        wait_until("it is lost", || cluster.node(worker).is_some_and(|node| node["presence"] == "lost"));
    }
    // When: they are back.
    cluster.restart_worker("w1");
    cluster.restart_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    // Then: neither is in quarantine.
    for worker in ["w1", "w2"] {
        assert_eq!(health(&cluster, worker).as_deref(), Some("active"), "{worker}");
    }
    // When: only one is lost. Then: it is in quarantine.
    cluster.kill_9("w1");
    wait_until("it is in quarantine", || health(&cluster, "w1").as_deref() == Some("quarantined"));
}

#[test]
fn an_operator_puts_workers_into_quarantine_and_releases_them() {
    let cluster = with_workers();
    for worker in ["w1", "w2"] {
        let ordered = cluster.json(&["node", "quarantine", worker]);
        assert_eq!(ordered["health"], "quarantined", "{ordered}");
        assert!(cluster.grey(&["node", "list"]).text.contains("present, quarantined"));
    }
    let submitted = cluster.json(&["submit", cluster.task_file("waits", "echo ran").to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap();
    assert_eq!(cluster.json(&["job", "status", job])["counts"]["pending"], 1);
    let released = cluster.json(&["node", "release", "w2"]);
    assert_eq!(released["health"], "active", "{released}");
    let waited = cluster.grey(&["job", "wait", job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    assert_eq!(health(&cluster, "w1").as_deref(), Some("quarantined"), "only one was released");
    let server = cluster.grey(&["node", "quarantine", "s1"]);
    assert!(server.status == 3 && server.errors.contains("the node is a server"), "{}", server.errors);
}

#[test]
fn status_and_doctor_tell_a_blocked_worker_from_a_lost_one() {
    let cluster = with_workers();
    cluster.ok(&["node", "block", "w1"]);
    let status = cluster.grey(&["cluster", "status"]).text;
    assert!(status.lines().any(|line| line.starts_with("w1 ") && line.contains("blocked")), "{status}");
    assert!(status.contains("blob(s), measured ") || status.contains("not measured yet"), "{status}");
    let doctor = cluster.grey(&["doctor"]).text;
    assert!(doctor.contains("1 present, 0 lost, 1 blocked"), "{doctor}");
}
