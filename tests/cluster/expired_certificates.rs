//! A cluster that was off for so long that every certificate of its nodes has expired.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, wait_until};

use super::only_task;

const MONTH_S: i64 = 35 * 24 * 3_600;
const ALL: [&str; 4] = ["s1", "s2", "s3", "w1"];

#[test]
fn cluster_with_expired_certificates_restarts_and_keeps_its_jobs() {
    // Given: a cluster with a job that has ended, and one that waits because the worker is cordoned.
    let cluster = TestCluster::of_three_with_clocks();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let ran = cluster.grey(&["run", "--", "echo", "before"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    cluster.ok(&["node", "cordon", "w1"]);
    let file = cluster.task_file("waits", "echo after a month");
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let waits = submitted["job"].as_str().unwrap();
    // When: everything is switched off, and on again a month later.
    for name in ALL {
        cluster.terminate(name);
    }
    for name in ALL.into_iter().chain(["w2", "operator"]) {
        cluster.clock().set(name, MONTH_S);
    }
    for name in ["s1", "s2", "s3"] {
        cluster.start_server(name);
    }
    cluster.restart_worker("w1");
    wait_until("all servers have the same state", || cluster.states_agree(3));
    wait_until("the worker is back", || cluster.workers() == 1);
    // Then: it has the old job and runs the waiting one, whose proof holds.
    let logs = cluster.grey(&["job", "logs", "j1"]);
    assert!(logs.text.contains("before"), "{}{}", logs.text, logs.errors);
    cluster.ok(&["node", "uncordon", "w1"]);
    let waited = cluster.grey(&["job", "wait", waits]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    let (proof, root) = (cluster.path("proof.json"), cluster.path("root.json"));
    let task = only_task(&cluster, waits)["id"].as_str().unwrap().to_owned();
    cluster.ok(&["task", "proof", &task, "--out", proof.to_str().unwrap()]);
    std::fs::write(&root, cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "--root", root.to_str().unwrap(), proof.to_str().unwrap()]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
    // When: a worker is removed while it is off, and its certificate expires. Then: it learns of its removal
    // when it is back.
    cluster.terminate("w1");
    cluster.ok(&["node", "remove", "w1"]);
    wait_until("it is forgotten", || cluster.node("w1").is_none());
    cluster.clock().set("w1", 2 * MONTH_S);
    cluster.restart_worker("w1");
    assert_eq!(cluster.status_of("w1"), Some(3), "{}", cluster.said("w1"));
    assert!(cluster.said("w1").contains("removed from the cluster"), "{}", cluster.said("w1"));
    // Then: nodes can join.
    cluster.start_worker("w2");
    wait_until("another worker is there", || cluster.workers() == 1);
}

#[test]
fn cluster_with_expired_issuing_key_and_operator_token_is_revived_by_the_root_key() {
    let cluster = TestCluster::of_three_with_clocks();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    for name in ALL {
        cluster.terminate(name);
    }
    for name in ALL.into_iter().chain(["operator"]) {
        cluster.clock().set(name, 12 * MONTH_S);
    }
    for name in ["s1", "s2", "s3"] {
        cluster.start_server(name);
    }
    cluster.restart_worker("w1");
    let hint = || cluster.grey(&["cluster", "status"]).errors;
    wait_until("the error names the way out", || hint().contains("GREY_ACCEPT_EXPIRED=true"));
    let accepting = |arguments: &[&str]| {
        let mut command = cluster.command(&[arguments, &["--root-key", "s1/root.key"]].concat());
        let ran = Ran::of(command.env("GREY_ACCEPT_EXPIRED", "true").output().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        ran.text
    };
    let token = accepting(&["token", "create", "ada", "--role", "operator"]);
    std::fs::write(cluster.path("operator.token"), token).unwrap();
    let statuses = (1..=3).map(|number| {
        let mut command = cluster.command(&["cluster", "status", "--addr", &cluster.address(number)]);
        Ran::of(command.env("GREY_ACCEPT_EXPIRED", "true").output().unwrap()).text
    });
    let statuses: String = statuses.collect();
    assert!(statuses.contains("no server forwards") && !statuses.contains("reach a majority"), "{statuses}");
    accepting(&["cluster", "rekey"]);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    wait_until("the worker is back", || cluster.workers() == 1);
    let ran = cluster.grey(&["run", "--proof", "proof.json", "--", "echo", "again"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "again\n"), "{}", ran.errors);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "--root", "root.json", "proof.json"]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
}
