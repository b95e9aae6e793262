//! Steps that many tests of clusters take.

use crate::RunsGrey;
use serde_json::Value;

use crate::cluster::TestCluster;

/// Name of the leader, if the node list has it.
pub fn leader(cluster: &TestCluster) -> Option<String> {
    let found = cluster.rows(&["node", "list"]).into_iter().find(|node| node["leads"] == true)?;
    Some(found["name"].as_str()?.to_owned())
}

/// The only task of a job.
pub fn only_task(cluster: &TestCluster, job: &str) -> Value {
    let mut tasks = cluster.rows(&["task", "list", "--job", job]);
    assert_eq!(tasks.len(), 1, "{tasks:?}");
    tasks.remove(0)
}

/// Runs a task that leaves a file too large for its report.
pub fn run_large(cluster: &TestCluster) {
    std::fs::write(cluster.path("big"), vec![7; 200_000]).unwrap();
    let ran = cluster.grey(&[
        "run",
        "--in",
        "big",
        "--out",
        "o",
        "--results",
        "r",
        "--",
        "sh",
        "-c",
        "cp big $GREY_OUT/o",
    ]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

/// Checks that the output of [`run_large`] can be read and proved.
pub fn check_large(cluster: &TestCluster, results: &str) {
    let output = cluster.grey(&["task", "result", "t1", "--results", results]);
    assert_eq!(output.status, 0, "{}", output.errors);
    assert_eq!(std::fs::read(cluster.path(results).join("o")).unwrap(), vec![7; 200_000]);
    let proof = cluster.grey(&["task", "proof", "t1", "--out", "p.json"]);
    assert_eq!(proof.status, 0, "{}", proof.errors);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "--root", "root.json", "--results", results, "p.json"]);
    assert_eq!(verified.status, 0, "{}", verified.errors);
}
