//! The time from a submission to a task's first start, in reports and metrics.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::scrape;
use grey_testkit::{free_port, wait_until};
use serde_json::json;

#[test]
fn wait_counts_once_for_a_task_that_was_returned_or_retried() {
    let (cluster, port) = (TestCluster::new(1), free_port());
    cluster.init();
    let mut server = cluster.server_command(1, None);
    server.env("GREY_METRICS_LISTEN", port.to_string());
    cluster.spawn("s1", server);
    wait_until("the server leads", || super::leader(&cluster).is_some());
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    // Each task needs the whole worker, so that the second one is prefetched.
    let cores = std::thread::available_parallelism().unwrap().get();
    let script = format!("until [ -e {:?} ]; do sleep 0.05; done", cluster.path("go"));
    let task = json!({ "count": 2, "cpu": cores, "command": ["sh", "-c", script] });
    let file = cluster.path("job.json");
    std::fs::write(&file, json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    cluster.ok(&["submit", file.to_str().unwrap()]);
    let second = || cluster.json(&["task", "status", "t2"]);
    wait_until("the second task is prefetched", || second()["state"] == "assigned");
    cluster.ok(&["node", "cordon", "w1"]);
    wait_until("it has returned to the queue", || second()["state"] == "pending");
    std::fs::write(cluster.path("go"), "").unwrap();
    let unserved_ms = || {
        let tenant = &cluster.json(&["tenant", "fairness", "--over", "2m"])["tenants"][0];
        let [owed_ms, got_ms] =
            ["owed_cpu_ms", "got_cpu_ms"].map(|field| tenant[field].as_u64().unwrap_or(0));
        owed_ms.saturating_sub(got_ms) / cores as u64
    };
    let begun = Instant::now();
    wait_until("the task has waited for 3 s", || begun.elapsed() > Duration::from_secs(3));
    cluster.ok(&["node", "uncordon", "w1"]);
    cluster.ok(&["job", "wait", "j1"]);
    assert!(unserved_ms() > 2_000, "the fairness report has a wait of {} ms", unserved_ms());
    assert!(second()["result"]["attempt"].as_u64().unwrap() > 1, "{}", second());
    assert_eq!(cluster.grey(&["run", "--retries", "1", "--", "false"]).status, 1);
    let usage = &cluster.json(&["tenant", "usage"])["rows"][0];
    assert_eq!([&usage["completed"], &usage["failed"], &usage["started"]], [2, 2, 3], "{usage}");
    wait_until("all attempts are counted", || scrape(port).contains("\ngrey_task_run_seconds_count 4\n"));
    assert!(scrape(port).contains("\ngrey_task_wait_seconds_count 3\n"), "{}", scrape(port));

    // An attempt that is lost has no times, and is counted nevertheless.
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    wait_until("it runs", || cluster.json(&["task", "status", "t4"])["state"] == "running");
    cluster.kill_9("w1");
    wait_until("it is counted", || scrape(port).contains("grey_attempts_ended_total{outcome=\"lost\"} 1\n"));
}
