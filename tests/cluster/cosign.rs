//! A proof needs the signatures of a quorum of the servers, and does not wait for the others.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{kill, wait_until};
use serde_json::Value;

use super::leader;

/// Longer than a proof may wait for a server that does not answer, and shorter than a person would wait.
const PROMPT: Duration = Duration::from_secs(30);

/// Runs a command and keeps its proof.
fn prove(cluster: &TestCluster, name: &str) {
    let path = cluster.path(name);
    let ran = cluster.grey(&["run", "--proof", path.to_str().unwrap(), "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

/// The output of `grey verify` for a proof, and whether the proof holds.
fn verified(cluster: &TestCluster, name: &str, arguments: &[&str]) -> (Value, bool) {
    let (root, proof) = (cluster.path("root.json"), cluster.path(name));
    let mut all = vec!["verify", "--json", "--root", root.to_str().unwrap(), proof.to_str().unwrap()];
    all.extend(arguments);
    let ran = cluster.grey(&all);
    let said: Value = serde_json::from_slice(&ran.stdout).unwrap_or_else(|_| panic!("{}", ran.errors));
    assert_eq!(said["holds"], ran.status == 0);
    (said, ran.status == 0)
}

fn cosigners(cluster: &TestCluster, name: &str) -> usize {
    let (said, holds) = verified(cluster, name, &[]);
    assert!(holds, "{said}");
    said["cosigners"].as_array().unwrap().len()
}

/// Creates proofs until one has 3 signatures. A proof is complete soon after a majority has signed, and lacks
/// later signatures.
fn wait_for_all(cluster: &TestCluster, name: &str) {
    wait_until("all three sign", || {
        prove(cluster, name);
        cosigners(cluster, name) == 3
    });
}

/// The checks that a proof fails when so many signatures are required.
fn refused(cluster: &TestCluster, name: &str, quorum: usize) -> Vec<String> {
    let (said, _) = verified(cluster, name, &["--quorum", &quorum.to_string()]);
    let checks = said["checks"].as_array().unwrap().iter();
    let refused = checks.filter(|check| !check["refusal"].is_null());
    refused.map(|check| check["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn proof_is_cosigned_by_reachable_servers_without_waiting_for_others() {
    // Given: three servers that vote.
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let root = cluster.grey(&["cluster", "root"]);
    assert_eq!(root.status, 0, "{}", root.errors);
    std::fs::write(cluster.path("root.json"), root.stdout).unwrap();
    // Then: all of them sign the log's root, and a quorum of 4 fails.
    wait_for_all(&cluster, "three.json");
    assert!(refused(&cluster, "three.json", 3).is_empty());
    assert_eq!(refused(&cluster, "three.json", 4), ["quorum"]);
    let path = cluster.path("three.json");
    let root = cluster.path("root.json");
    let ran =
        cluster.grey(&["verify", "--verbose", "--root", root.to_str().unwrap(), path.to_str().unwrap()]);
    assert!(ran.text.contains("3 certified server(s) signed the log's root"), "{}", ran.text);
    assert!(ran.text.contains("A proof does not have the number of servers"), "{}", ran.text);
    // When: one server hangs. Then: a proof is still complete soon.
    let follower = ["s1", "s2", "s3"].into_iter().find(|name| leader(&cluster).as_deref() != Some(name));
    let follower = follower.unwrap();
    kill(cluster.process_id(follower), "STOP");
    let begun = Instant::now();
    prove(&cluster, "hung.json");
    assert!(begun.elapsed() < PROMPT, "it took {:?}", begun.elapsed());
    assert_eq!(cosigners(&cluster, "hung.json"), 2);
    // When: it is gone.
    kill(cluster.process_id(follower), "CONT");
    cluster.kill_9(follower);
    prove(&cluster, "two.json");
    assert_eq!(cosigners(&cluster, "two.json"), 2);
    assert!(refused(&cluster, "two.json", 2).is_empty());
    assert_eq!(refused(&cluster, "two.json", 3), ["quorum"]);
    // Then: a root file with a quorum of 3 rejects this proof, and accepts one with 3 signatures.
    let asking = cluster.grey(&["cluster", "root", "--quorum", "3"]);
    assert_eq!(asking.status, 0, "{}", asking.errors);
    std::fs::write(cluster.path("asking.json"), asking.stdout).unwrap();
    for (name, status) in [("two.json", 1), ("three.json", 0)] {
        let (root, proof) = (cluster.path("asking.json"), cluster.path(name));
        let ran = cluster.grey(&["verify", "--root", root.to_str().unwrap(), proof.to_str().unwrap()]);
        assert_eq!(ran.status, status, "{name}: {}{}", ran.text, ran.errors);
    }
    // When: it is back. Then: it also signs the reports that it missed, as soon as the others wait for it again.
    cluster.start_server(follower);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    wait_for_all(&cluster, "again.json");
    // Earlier proofs do not change.
    assert_eq!(cosigners(&cluster, "two.json"), 2);
}

#[test]
fn server_with_differing_log_does_not_cosign_and_logs_difference() {
    // Given: 3 servers that have each stored hashes of the log of reports.
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    // Roots depend on the stored hash of these reports until the log has twice as many.
    (0..16).for_each(|_| prove(&cluster, "first.json"));
    wait_for_all(&cluster, "before.json");
    cluster.fill_log();
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // When: the stored hashes of one of them change.
    let follower = ["s1", "s2", "s3"].into_iter().find(|name| leader(&cluster).as_deref() != Some(name));
    let follower = follower.unwrap();
    cluster.terminate(follower);
    let hashes = cluster.path(follower).join("tree.hashes");
    let mut bytes = std::fs::read(&hashes).unwrap();
    assert!(!bytes.is_empty());
    bytes.iter_mut().for_each(|byte| *byte ^= 1);
    std::fs::write(&hashes, bytes).unwrap();
    cluster.start_server(follower);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // Then: the others sign without it. It logs the difference once they ask it. Until they reach it again,
    // they complete proofs without asking it.
    wait_until("it says so", || {
        prove(&cluster, "after.json");
        assert_eq!(cosigners(&cluster, "after.json"), 2);
        cluster.said(follower).contains("the logs of two servers differ")
    });
    assert_eq!(cosigners(&cluster, "before.json"), 3);
}
