//! The leader's metrics against the responses of the API.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::scrape;
use grey_testkit::patience;
use serde_json::Value;

/// How long a server returns the same metrics.
const METRICS_CACHE: Duration = Duration::from_millis(250);

/// The sum of a metric over its labels, as far as they contain `label`.
fn sum(metrics: &str, name: &str, label: &str) -> u64 {
    let samples = metrics.lines().filter(|line| !line.starts_with('#') && line.contains(label));
    let values = samples.filter_map(|line| {
        let (sample, value) = line.split_once(' ')?;
        (sample.split('{').next() == Some(name)).then(|| value.parse::<f64>().unwrap() as u64)
    });
    values.sum()
}

/// Names and values of metrics, with the values from the API. `None` while there is no leader.
fn compare(cluster: &TestCluster) -> Option<Vec<(&'static str, u64, u64)>> {
    let nodes = cluster.rows(&["node", "list"]);
    let leader = nodes.iter().find(|node| node["leads"] == true)?["name"].as_str()?;
    let (tenants, status) =
        (cluster.try_json(&["tenant", "list"])?, cluster.try_json(&["cluster", "status"])?);
    let jobs = cluster.rows(&["job", "list", "--state", "active", "--limit", "0"]);
    let tasks = |field: &str| {
        tenants.as_array().into_iter().flatten().filter_map(|tenant| tenant[field].as_u64()).sum::<u64>()
    };
    let metrics = scrape(cluster.metrics_port(leader));
    // The metric counts a worker on probation or in quarantine as such.
    let present = |node: &&Value| node["presence"] == "present" && node["health"] == "active";
    Some(vec![
        ("pending tasks", sum(&metrics, "grey_tasks", "state=\"pending\""), tasks("queued_tasks")),
        ("held tasks", sum(&metrics, "grey_tasks", "state=\"held\""), tasks("held_tasks")),
        ("jobs", sum(&metrics, "grey_jobs", ""), jobs.len() as u64),
        ("term", sum(&metrics, "grey_raft_term", ""), status["term"].as_u64()?),
        (
            "present workers",
            sum(&metrics, "grey_workers", "presence=\"present\""),
            nodes.iter().filter(present).count() as u64,
        ),
        ("broken invariants", sum(&metrics, "grey_invariant_violations_total", ""), 0),
        ("internal bugs", sum(&metrics, "grey_internal_bugs_total", ""), 0),
    ])
}

/// Waits until the metrics of the leader say the same as the API. No tenant may submit meanwhile.
pub fn metrics_are_true(cluster: &TestCluster) {
    let begun = Instant::now();
    loop {
        let pairs = compare(cluster);
        if pairs.as_ref().is_some_and(|pairs| pairs.iter().all(|(_, metric, api)| metric == api)) {
            return;
        }
        assert!(begun.elapsed() < patience(), "the metrics and the API differ: {pairs:?}");
        std::thread::sleep(METRICS_CACHE);
    }
}
