//! A tenant that submits one job after another during faults, and the checks of its jobs afterwards.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::RunsGrey;
use serde_json::Value;

use crate::cluster::{FILLER, TestCluster};
use crate::poll::comes_true;
use crate::{Ran, wait_until};

/// How long a tenant rests between two submissions.
const PACE: Duration = Duration::from_millis(100);
/// Tasks of each submission.
pub const TASKS: usize = 3;

/// Submits a job of a few tasks under a key, which is its name. Returns whether it was acknowledged.
pub fn submit_one(cluster: &TestCluster, binary: &Path, key: u64, script: &str) -> bool {
    let file = cluster.path(&format!("{key}.json"));
    let task = serde_json::json!({
        "name": "t", "count": TASKS, "command": ["sh", "-c", script], "cpu": "100m",
        "retries": { "infrastructure": 50 },
    });
    let job = serde_json::json!({ "version": 1, "name": key.to_string(), "task": [task] });
    std::fs::write(&file, job.to_string()).unwrap();
    let arguments = ["submit", "-q", "--key", &key.to_string(), file.to_str().unwrap()];
    Ran::of(cluster.command_of(binary, &arguments).output().unwrap()).status == 0
}

/// Submits one job after another, each under a key and with the next of the binaries, until `ends` is set.
/// Returns the acknowledged keys.
pub fn submit(cluster: &TestCluster, binaries: &[&Path], ends: &AtomicBool, from: u64) -> BTreeSet<u64> {
    let mut acknowledged = BTreeSet::new();
    for (key, binary) in (from..).zip(binaries.iter().cycle()) {
        if ends.load(Ordering::Relaxed) {
            break;
        }
        // About half of what two workers can do on two CPUs.
        std::thread::sleep(PACE);
        if submit_one(cluster, binary, key, "sleep 0.05") {
            acknowledged.insert(key);
        }
    }
    acknowledged
}

/// Ends a tenant when its creator ends, also after a panic.
pub struct EndsWithMe<'a>(pub &'a AtomicBool);

impl Drop for EndsWithMe<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Jobs of this tenant, newest first, without those that only fill the state.
fn own_jobs(cluster: &TestCluster) -> Vec<Value> {
    let mut jobs = cluster.rows(&["job", "list", "--limit", "0"]);
    jobs.retain(|job| job["tenant"] == "default" && job["name"] != FILLER);
    jobs
}

/// Waits until every acknowledged job is done, once, and all servers agree.
pub fn settle(cluster: &TestCluster, acknowledged: &BTreeSet<u64>) {
    done(cluster, acknowledged);
    agree(cluster);
}

/// Waits until all servers have the same state.
pub fn agree(cluster: &TestCluster) {
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

/// Waits until every acknowledged job is done, once.
pub fn done(cluster: &TestCluster, acknowledged: &BTreeSet<u64>) {
    let mut jobs = Vec::new();
    let have_ended = comes_true(&mut || {
        jobs = own_jobs(cluster);
        !jobs.is_empty() && jobs.iter().all(|job| job["ended"] == true)
    });
    if !have_ended {
        jobs.retain(|job| job["ended"] != true);
        let nodes = cluster.grey(&["node", "list"]).text;
        let tasks = cluster.grey(&["task", "list", "-o", "wide", "--limit", "100"]).text;
        let why = jobs.first().and_then(|job| job["first_task"].as_str());
        let why = why.map(|task| cluster.grey(&["task", "explain", task]).text);
        panic!("{} job(s) do not end: {jobs:?}\n{nodes}\n{tasks}\n{why:?}", jobs.len());
    }
    jobs.retain(|job| job["name"].as_str().unwrap().parse::<u64>().is_ok());
    let names: Vec<u64> = jobs.iter().map(|job| job["name"].as_str().unwrap().parse().unwrap()).collect();
    let distinct: BTreeSet<u64> = names.iter().copied().collect();
    assert_eq!(distinct.len(), names.len(), "a key is one job's");
    assert!(distinct.is_superset(acknowledged), "lost: {:?}", acknowledged - &distinct);
    for job in &jobs {
        assert_eq!(job["counts"]["completed"], TASKS, "{job}");
    }
}
