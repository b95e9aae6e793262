//! A node replaces a blob that its disk has damaged.

use std::path::{Path, PathBuf};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

fn blob(cluster: &TestCluster, node: &str, content: &str) -> PathBuf {
    let digest = grey_proof::Digest::of(content.as_bytes()).to_string();
    cluster.data_seen(node).join("blobs").join(&digest[..2]).join(&digest)
}

/// A fault of a disk leaves the file's time alone. On a server, that time keeps a new blob from a running sweep.
fn damage_keeping_time(blob: &Path) {
    let damaged = blob.with_extension("damaged");
    std::fs::write(&damaged, "y".repeat(100_000)).unwrap();
    std::fs::File::open(&damaged)
        .unwrap()
        .set_modified(blob.metadata().unwrap().modified().unwrap())
        .unwrap();
    std::fs::rename(damaged, blob).unwrap();
}

#[test]
fn worker_and_server_replace_damaged_copies() {
    let cluster = TestCluster::founded(2);
    let token = cluster.token("server");
    cluster.start_new_server(2, &token);
    wait_until("two servers vote", || cluster.voters() == 2);
    cluster.start_worker("w1");
    let (input, content) = (cluster.path("input"), "x".repeat(100_000));
    std::fs::write(&input, &content).unwrap();
    // The output equals the input, so both are one blob.
    let run = || {
        let ran = cluster.grey(&["run", "-q", "--stdin", input.to_str().unwrap(), "--", "cat"]);
        assert!(ran.status == 0 && ran.text == content, "{}", ran.errors);
    };
    run();
    std::fs::write(blob(&cluster, "w1", &content), "y".repeat(100_000)).unwrap();
    run();
    assert_eq!(cluster.json(&["task", "status", "t2"])["attempt"], 1);
    let leader = super::leader(&cluster).unwrap();
    damage_keeping_time(&blob(&cluster, &leader, &content));
    let followed = cluster.grey(&["task", "logs", "t1", "--follow"]);
    assert!(followed.status == 0 && followed.text == content, "{}", followed.errors);
    damage_keeping_time(&blob(&cluster, &leader, &content));
    let results = cluster.path("results");
    let saved = cluster.grey(&["job", "result", "j1", "--results", results.to_str().unwrap()]);
    assert_eq!(saved.status, 0, "{}", saved.errors);
    assert!(std::fs::read_to_string(results.join("t1/stdout")).unwrap() == content);
    assert!(cluster.grey(&["task", "logs", "t1"]).text == content);

    for server in ["s1", "s2"] {
        damage_keeping_time(&blob(&cluster, server, &content));
    }
    assert_ne!(cluster.grey(&["task", "logs", "t1"]).status, 0);
    let doctor = cluster.grey(&["doctor"]);
    assert!(doctor.status == 1 && doctor.text.contains("[files_damaged]"), "{}", doctor.text);
    // The client sends the input again.
    run();
    wait_until("both copies are good", || !cluster.grey(&["doctor"]).text.contains("files_damaged"));
}
