//! Joining, failover, a lost worker and a backup, on a cluster of several processes. `cluster.rs` has all other cases.

use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::cluster_steps::{check_large, leader, only_task, run_large};
use grey_testkit::{Ran, finish, is_alive, kill, wait_until};
use serde_json::Value;

#[test]
fn join_token_admits_one_node_of_its_role() {
    let cluster = TestCluster::founded(2);
    let token = cluster.token("worker");
    cluster.start_worker_with("w1", &token);
    wait_until("the worker is there", || cluster.workers() == 1);
    let mut second = cluster.worker_command("w2", Some(&token));
    let ran = second.output().unwrap();
    let errors = String::from_utf8_lossy(&ran.stderr).into_owned();
    assert_eq!(ran.status.code(), Some(3), "{errors}");
    assert!(errors.contains("used up"), "{errors}");
    // A server cannot join with a worker's token.
    let token = cluster.token("worker");
    let ran = cluster.server_command(2, Some(&token)).output().unwrap();
    assert!(String::from_utf8_lossy(&ran.stderr).contains("another role"));
}

#[test]
fn joined_server_has_earlier_history_and_can_replace_old_server() {
    let cluster = TestCluster::founded(2);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run_large(&cluster);
    let token = cluster.token("server");
    cluster.start_new_server(2, &token);
    wait_until("it votes", || cluster.voters() == 2);
    let log = std::fs::read_to_string(cluster.path("s2.log")).unwrap();
    assert!(log.contains("initial sync from another server is complete"), "{log}");
    assert!(!cluster.path("s2/entering").exists());
    wait_until("it has the file and its time", || cluster.blobs("s2") == 2);
    // When: the only server of that time is gone permanently.
    cluster.ok(&["node", "remove", "s1"]);
    wait_until("the other one leads", || {
        leader(&cluster).is_some_and(|name| name == "s2") && cluster.voters() == 1
    });
    cluster.kill_9("s1");
    check_large(&cluster, "again");
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
}

#[test]
fn leader_kill_interrupts_no_task_and_loses_no_result() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run_large(&cluster);
    let go = cluster.path("go");
    let script = format!("echo begun; until test -e '{}'; do sleep 0.05; done; echo over", go.display());
    let submitted = cluster.json(&["submit", cluster.task_file("long", &script).to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap().to_owned();
    wait_until("the task runs", || {
        cluster.try_json(&["job", "status", &job]).is_some_and(|job| job["counts"]["running"] == 1)
    });
    let killed = leader(&cluster).unwrap();
    cluster.kill_9(&killed);
    // Another server leads, and the running attempt continues.
    let after = cluster.grey(&["run", "--", "echo", "after"]);
    assert_eq!((after.status, after.text.as_str()), (0, "after\n"), "{}", after.errors);
    std::fs::write(&go, "").unwrap();
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    assert_eq!(only_task(&cluster, &job)["attempt"], 1);
    let new = leader(&cluster).unwrap();
    assert_ne!(new, killed);
    // Content that only the killed server and one other had can be read, and so can its proof.
    check_large(&cluster, "again");
    // The killed one comes back, catches up, and agrees.
    cluster.start_server(&killed);
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

#[test]
fn terminated_leader_transfers_leadership() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let process = cluster.process_id(&leads);
    kill(process, "TERM");
    wait_until("it has ended", || !is_alive(process));
    let new = leader(&cluster).expect("another one leads at once");
    assert_ne!(new, leads);
}

#[test]
fn cluster_without_majority_acknowledges_nothing_and_recovers_with_it() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.ok(&["run", "--", "true"]);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    cluster.kill_9("s2");
    cluster.kill_9("s3");
    let mut command =
        cluster.command(&["submit", "--key", "k", cluster.task_file("one", "echo one").to_str().unwrap()]);
    let errors = std::fs::File::create(cluster.path("submit.log")).unwrap();
    let mut waiting = command.stdout(Stdio::piped()).stderr(errors).spawn().unwrap();
    // Then: the remaining server answers the client, and with a refusal.
    wait_until("the server refuses the submission", || {
        assert_eq!(waiting.try_wait().unwrap(), None, "the client has exited: {}", cluster.said("submit"));
        cluster.said("submit").contains("this server knows no leader at the moment; trying again")
    });
    let known = cluster.json(&["cluster", "status", "--here"]);
    assert_eq!(known["jobs_submitted"], 1, "one of three applied it");
    // When: the majority is back. Then: the same client gets its job.
    cluster.start_server("s2");
    let ran = finish(waiting);
    assert_eq!((ran.status, ran.text.as_str()), (0, "j2\n"), "{}", cluster.said("submit"));
    let again = cluster.grey(&[
        "submit",
        "--key",
        "k",
        "--wait",
        cluster.task_file("one", "echo one").to_str().unwrap(),
    ]);
    assert_eq!(again.status, 0, "{}", again.errors);
    let jobs = cluster.rows(&["job", "list"]);
    assert_eq!(jobs.iter().filter(|job| job["name"] == "one").count(), 1, "the key is one job's: {jobs:?}");
    cluster.start_server("s3");
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

#[test]
fn killed_worker_tasks_run_elsewhere_and_blocked_worker_can_return() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let script = "test $GREY_ATTEMPT != 1 || sleep 600";
    let submitted = cluster.json(&["submit", cluster.task_file("long", script).to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap().to_owned();
    wait_until("the task runs", || {
        cluster.try_json(&["job", "status", &job]).is_some_and(|job| job["counts"]["running"] == 1)
    });
    cluster.kill_9("w1");
    cluster.start_worker("w2");
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    assert_eq!(only_task(&cluster, &job)["attempt"], 2);
    cluster.ok(&["node", "block", "w2"]);
    assert_eq!(cluster.node("w2").unwrap()["standing"], "blocked");
    let refused = cluster.grey(&["submit", cluster.task_file("waits", "true").to_str().unwrap()]);
    assert_eq!(refused.status, 0, "{}", refused.errors);
    wait_until("the blocked worker is lost", || {
        cluster.node("w2").is_some_and(|node| node["presence"] == "lost")
    });
    // The blocked worker learns this and waits. Only a removed one ends.
    wait_until("it says so", || cluster.said("w2").contains("this node is blocked"));
    wait_until("it logs the end of its lease", || cluster.said("w2").contains("no leader renewed the lease"));
    cluster.ok(&["node", "unblock", "w2"]);
    wait_until("the worker is back", || cluster.workers() == 1);
}

#[test]
fn snapshot_restores_whole_cluster_on_new_server() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.ok(&["tenant", "create", "ada"]);
    let token = cluster.json(&["token", "create", "hers", "--role", "submitter", "--tenant", "ada"]);
    run_large(&cluster);
    let as_ada = |arguments: &[&str]| {
        let mut command = cluster.command(arguments);
        Ran::of(command.env("GREY_TOKEN", token["token"].as_str().unwrap()).output().unwrap())
    };
    std::fs::create_dir(cluster.path("raw")).unwrap();
    std::fs::write(cluster.path("raw/a"), "hers\n").unwrap();
    cluster.ok(&["data", "add", "-t", "ada", "rows", "raw"]);
    let refused = as_ada(&["data", "delete", "rows"]);
    assert!(refused.errors.contains("the data set rows@1 belongs to"), "{}", refused.errors);
    let foreign = as_ada(&["data", "list", "-t", "default"]);
    assert!(foreign.errors.contains("unknown_tenant"), "{}", foreign.errors);
    let waits = cluster.json(&["submit", cluster.task_file("waits", "sleep 600").to_str().unwrap()]);
    let taken = cluster.try_json(&["cluster", "snapshot", "all.snapshot"]).expect("it is taken");
    assert_eq!(
        taken["contents"], 4,
        "the input, which is also the output, its time, a pack and an index: {taken}"
    );
    assert!(!cluster.path("all.snapshot.part").exists());
    let mode = std::fs::metadata(cluster.path("all.snapshot")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "it holds what a server's disk does");
    assert_eq!(cluster.json(&["cluster", "snapshot", "--check", "all.snapshot"])["index"], taken["index"]);
    // The backup does not have later changes.
    cluster.ok(&["tenant", "create", "eve"]);
    for name in ["s1", "s2", "s3", "w1"] {
        cluster.kill_9(name);
    }
    let root_key = cluster.path("s1/root.key");
    let restore = |file: &str, root_key: &std::path::Path, name: &str| {
        let arguments =
            ["cluster", "restore", file, "--root-key", root_key.to_str().unwrap(), "--name", name, "--json"];
        let mut command = cluster.command(&arguments);
        let listen = cluster.address(4).trim_start_matches("https://").to_owned();
        command.env("GREY_DATA", cluster.path(name)).env("GREY_LISTEN", listen);
        Ran::of(command.output().unwrap())
    };
    // `restore` writes nothing for a damaged state, another cluster's root key or a directory in use.
    let mut bytes = std::fs::read(cluster.path("all.snapshot")).unwrap();
    // The state is at the start. A damaged file alone would not stop a restore.
    bytes[4_000] ^= 1;
    std::fs::write(cluster.path("damaged.snapshot"), bytes).unwrap();
    std::fs::write(cluster.path("other.key"), "00".repeat(32)).unwrap();
    for (file, key, name, said) in [
        ("damaged.snapshot", &root_key, "s4", "is damaged at byte"),
        ("all.snapshot", &cluster.path("other.key"), "s4", "the root key does not belong to the cluster"),
        ("all.snapshot", &root_key, "s1", "is not empty"),
        ("no.snapshot", &root_key, "s4", "no.snapshot"),
    ] {
        let ran = restore(file, key, name);
        assert!(ran.status == 1 && ran.errors.contains(said), "{file} {name}: {}", ran.errors);
        assert!(!cluster.path("s4/node.json").exists());
    }
    let ran = restore("all.snapshot", &root_key, "s4");
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let restored: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!(
        (restored["server"].as_u64(), restored["cluster"].clone()),
        (Some(4), taken["cluster"].clone())
    );
    cluster.start_server("s4");
    wait_until("it leads", || leader(&cluster).is_some_and(|name| name == "s4"));
    // Then: earlier clients work as before, and earlier results are there with their proofs.
    check_large(&cluster, "again");
    let tenants = cluster.rows(&["tenant", "list"]);
    assert!(tenants.iter().any(|tenant| tenant["name"] == "ada"), "{tenants:?}");
    assert!(!tenants.iter().any(|tenant| tenant["name"] == "eve"), "it came after the snapshot");
    let job = cluster.json(&["job", "status", waits["job"].as_str().unwrap()]);
    assert_eq!(job["counts"]["pending"], 1, "{job}");
    cluster.ok(&["job", "cancel", waits["job"].as_str().unwrap()]);
    cluster.start_worker("w2");
    let ran = as_ada(&["run", "--in", "data:rows", "--", "cat", "rows/a"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "hers\n"), "{}", ran.errors);
    let made =
        cluster.command(&["job", "list"]).env("GREY_TOKEN", restored_token(&cluster)).output().unwrap();
    assert!(made.status.success(), "the token that was made is an operator's");
}

fn restored_token(cluster: &TestCluster) -> String {
    std::fs::read_to_string(cluster.path("s4/operator.token")).unwrap().trim().to_owned()
}
