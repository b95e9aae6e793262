//! Nodes that start from a copy of their data directory, such as a founder from the files of `grey cluster init`.

use std::path::Path;
use std::process::{Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, finish, grey_binary, wait_until};

/// A cluster of 3 servers, with a copy of the founder's first directory in `founding`.
fn with_founding_files() -> TestCluster {
    let cluster = TestCluster::new(3);
    cluster.init();
    std::fs::rename(cluster.path("s1"), cluster.path("founding")).unwrap();
    let founded = Ran::of(join(&cluster).output().unwrap());
    assert!(founded.text.contains("founds the cluster"), "{}{}", founded.text, founded.errors);
    cluster.led().grown()
}

/// The script with which a container prepares the directory of s1.
fn join(cluster: &TestCluster) -> Command {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/image");
    let binaries = Path::new(grey_binary()).parent().unwrap();
    let path = format!("{}:{}:{}", scripts.display(), binaries.display(), std::env::var("PATH").unwrap());
    let mut join = cluster.command_of(&scripts.join("grey-join"), &["server"]);
    join.env("PATH", path).env("GREY_NODE_NAME", "s1").env("GREY_FOUNDER", "s1");
    join.env("GREY_DATA", cluster.path("s1")).env("GREY_JOIN_TOKEN_FILE", cluster.path("join.token"));
    join.env("GREY_FOUNDING", cluster.path("founding")).env("GREY_OPERATOR", cluster.path(""));
    join
}

fn copy(cluster: &TestCluster, from: &str, to: &str) {
    let copied = Command::new("cp").arg("-a").args([from, to].map(|name| cluster.path(name))).status();
    assert!(copied.unwrap().success());
}

fn lose_disk_of_founder(cluster: &TestCluster) {
    cluster.kill_9("s1");
    std::fs::remove_dir_all(cluster.path("s1")).unwrap();
}

#[test]
fn container_founds_no_cluster_beside_servers_that_respond() {
    let cluster = with_founding_files();
    lose_disk_of_founder(&cluster);
    wait_until("the others lead", || cluster.grey(&["job", "list"]).status == 0);
    let token = std::fs::read(cluster.path("operator.token")).unwrap();
    std::fs::write(cluster.path("operator.token"), "revoked").unwrap();
    assert_eq!(Ran::of(join(&cluster).output().unwrap()).status, 1);
    std::fs::write(cluster.path("operator.token"), token).unwrap();

    // Without a majority the script waits for a token.
    cluster.kill_9("s2");
    std::fs::remove_file(cluster.path("join.token")).unwrap();
    let waiting = join(&cluster).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("the script has decided", || {
        cluster.path("join.token").exists() || cluster.path("s1/node.json").exists()
    });
    cluster.start_server("s2");
    let ran = finish(waiting);
    assert!(ran.text.contains("has a token"), "{}{}", ran.text, ran.errors);
}

#[test]
fn founder_that_begins_again_ends_no_other_node() {
    let cluster = with_founding_files();
    cluster.start_worker("w1");
    cluster.ok(&["run", "true"]);
    lose_disk_of_founder(&cluster);
    wait_until("the others lead", || cluster.grey(&["job", "list"]).status == 0);
    copy(&cluster, "founding", "s1");
    cluster.start_server("s1");
    wait_until("a server names the second cluster", || {
        ["s2", "s3"].iter().any(|name| cluster.said(name).contains("never had this server"))
    });
    cluster.terminate("w1");
    cluster.restart_worker("w1");
    let others = format!("{},{}", cluster.address(2), cluster.address(3));
    let ran = cluster.grey(&["--addr", &others, "run", "true"]);
    assert!(ran.status == 0 && ran.errors.contains("job j2"), "{}", ran.errors);
    assert!(["s2", "s3", "w1"].iter().all(|name| !cluster.said(name).contains("was removed from")));
}

#[test]
fn worker_and_its_tasks_end_before_its_copy_runs_them() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.terminate("w1");
    copy(&cluster, "w1", "clone");
    cluster.restart_worker("w1");
    // The first attempt holds a lock until it ends. The second one fails if it cannot take the lock.
    let (lock, started) = (cluster.path("task.lock"), cluster.path("started"));
    let script = format!(
        "flock -n '{}' sh -c \"test $GREY_ATTEMPT -gt 1 || {{ touch '{}'; sleep 600; }}\"",
        lock.display(),
        started.display()
    );
    cluster.ok(&["submit", cluster.task_file("alone", &script).to_str().unwrap()]);
    wait_until("the task runs", || started.exists());
    cluster.restart_worker("clone");
    assert_eq!(cluster.grey(&["job", "wait", "j1"]).status, 0, "the attempts have overlapped");
    assert_eq!(cluster.status_of("w1"), Some(3));
    assert!(cluster.said("w1").contains("has started with a copy of"), "{}", cluster.said("w1"));
    cluster.ok(&["run", "true"]);
}

#[test]
fn server_names_the_rollback_of_its_disk_without_flooding_its_log() {
    let cluster = TestCluster::of_three();
    cluster.terminate("s3");
    copy(&cluster, "s3", "earlier");
    cluster.start_server("s3");
    // The leader may send its last entries again, which would fill a smaller gap. So may the queue of a connection that
    // was down when they were made.
    wait_until("all servers have the same state", || cluster.states_agree(3));
    for tenant in ["red", "green", "blue"] {
        cluster.ok(&["tenant", "create", tenant]);
        wait_until("all servers have the same state", || cluster.states_agree(3));
    }
    cluster.terminate("s3");
    std::fs::remove_dir_all(cluster.path("s3")).unwrap();
    std::fs::rename(cluster.path("earlier"), cluster.path("s3")).unwrap();
    cluster.start_server("s3");
    let lines = || cluster.said("s3").matches("rollback of its disk").count();
    wait_until("the server names the cause", || lines() > 0);
    wait_until("it is lost", || cluster.grey(&["node", "list"]).text.contains("lost"));
    assert!(lines() < 10, "{}", cluster.said("s3"));
}
