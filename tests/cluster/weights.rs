//! Fair shares of two tenants on a saturated cluster, measured by what their tasks used.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use serde_json::Value;

use super::leader;

/// CPUs that the tasks of each tenant reserved times their duration, in milliseconds.
fn used(cluster: &TestCluster) -> Option<[u64; 2]> {
    let report = cluster.try_json(&["tenant", "usage", "--from", "1h"])?;
    let of = |tenant: &str| {
        let rows = report["rows"].as_array()?;
        rows.iter().find(|row| row["tenant"] == tenant)?["reserved_cpu_ms"].as_u64()
    };
    Some([of("one").unwrap_or_default(), of("two").unwrap_or_default()])
}

#[test]
fn weights_1_and_2_get_33_and_67_percent_through_a_lost_leader_and_a_restart() {
    // Given: a worker that two tenants could use alone for minutes.
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let status = cluster.json(&["cluster", "status"]);
    let cpu = status["workers"][0]["cpu_millicores"].as_u64().unwrap();
    // Both must begin together, because a tenant does not pay back what it has used while it was alone.
    cluster.terminate("w1");
    for (tenant, weight) in [("one", "1000"), ("two", "2000")] {
        cluster.ok(&["tenant", "create", tenant, "--weight", weight]);
        let task: Value =
            serde_json::json!({ "command": ["sleep", "0.2"], "count": 5_000, "cpu": format!("{cpu}m") });
        let file = cluster.path("saturate.json");
        std::fs::write(&file, serde_json::json!({ "version": 1, "task": [task] }).to_string()).unwrap();
        let ran = cluster.grey(&["submit", "-q", "-t", tenant, file.to_str().unwrap()]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
    }
    cluster.restart_worker("w1");
    let reaches = |total_ms: u64| {
        wait_until("the tenants use the worker", || {
            used(&cluster).is_some_and(|used| used.iter().sum::<u64>() >= total_ms)
        });
    };
    reaches(cpu * 4);
    // When: the leader is killed and starts again, and so does the worker.
    let killed = leader(&cluster).unwrap();
    cluster.kill_9(&killed);
    reaches(cpu * 8);
    cluster.start_server(&killed);
    cluster.terminate("w1");
    cluster.restart_worker("w1");
    reaches(cpu * 16);
    // Then: the first has 33 % of what was used, to within 2 tasks of 80.
    let [one, two] = used(&cluster).unwrap();
    let percent = one * 100 / (one + two);
    assert!((30..=36).contains(&percent), "{percent} %: {one} and {two}");
}
