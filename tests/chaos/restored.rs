//! A snapshot that is taken under load, and the cluster that is restored from it.

use std::time::Instant;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, free_port, wait_until};

/// Name and data directory of the restored server.
const NAME: &str = "restored";

/// Takes a snapshot, restores it on a server of its own, and checks that it has all jobs that were acknowledged before.
/// The server is removed afterwards. `root_key` is a copy of the cluster's key.
pub fn restore_from_snapshot(cluster: &TestCluster, root_key: &str) {
    let (file, begun) = (cluster.path("taken.snapshot"), Instant::now());
    let (file, port) = (file.to_str().unwrap(), free_port());
    let before = cluster.rows(&["job", "list", "--limit", "0"]);
    wait_until("a snapshot is taken", || cluster.grey(&["cluster", "snapshot", file]).status == 0);
    println!(
        "{} MiB of snapshot taken after {:.1?}",
        std::fs::metadata(file).unwrap().len() >> 20,
        begun.elapsed()
    );
    let listen = format!("127.0.0.1:{port}");
    let mut restore = cluster.command(&["cluster", "restore", file, "--root-key", root_key, "--name", NAME]);
    restore.env("GREY_DATA", cluster.path(NAME)).env("GREY_LISTEN", &listen);
    let restored = Ran::of(restore.output().unwrap());
    assert_eq!(restored.status, 0, "{}", restored.errors);
    let mut server = cluster.command(&["server", "--name", NAME, "--listen", &listen]);
    server.env("GREY_DATA", cluster.path(NAME));
    cluster.spawn(NAME, server);
    let token = std::fs::read_to_string(cluster.path(NAME).join("operator.token")).unwrap();
    let list = || {
        let mut list = cluster.command(&["job", "list", "--limit", "0", "--output", "name"]);
        list.env("GREY_ADDR", format!("https://{listen}")).env("GREY_TOKEN", token.trim());
        Ran::of(list.output().unwrap())
    };
    wait_until("the restored server has the jobs", || list().status == 0);
    println!("restored after {:.1?}", begun.elapsed());
    let text = list().text;
    let restored: std::collections::BTreeSet<&str> = text.lines().collect();
    let lost: Vec<_> = before.iter().filter(|job| !restored.contains(job["id"].as_str().unwrap())).collect();
    assert!(!before.is_empty() && lost.is_empty(), "not restored: {lost:?}");
    cluster.kill_9(NAME);
    std::fs::remove_dir_all(cluster.path(NAME)).unwrap();
    std::fs::remove_file(file).unwrap();
}
