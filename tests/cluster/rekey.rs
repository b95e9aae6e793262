//! Replacement of the issuing key: new certificates for all nodes, old proofs that stay valid, and failures of servers.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, wait_until};
use serde_json::Value;

use super::leader;

/// The issuing key as the cluster's status has it.
fn issuing_key(cluster: &TestCluster) -> Value {
    cluster.try_json(&["cluster", "status"]).map(|status| status["issuing_key"].clone()).unwrap_or_default()
}

/// The certificate of the issuing key that a node's certificates come from.
fn issuer(cluster: &TestCluster, name: &str) -> Value {
    let bytes = std::fs::read(cluster.path(name).join("node.json")).unwrap_or_default();
    let file: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    file["issuer"].clone()
}

fn secret(cluster: &TestCluster, name: &str) -> Option<Vec<u8>> {
    std::fs::read(cluster.path(name).join("authority.key")).ok()
}

/// Waits until the certificates of all these nodes come from one key other than `before`, and all servers among
/// them have it.
fn wait_for_next(cluster: &TestCluster, names: &[&str], before: &Value) -> Value {
    wait_until("every node's certificates come from the next issuing key", || {
        let issuers: Vec<Value> = names.iter().map(|name| issuer(cluster, name)).collect();
        let one = issuers.iter().all(|issuer| *issuer == issuers[0] && issuer.is_object());
        let servers = names.iter().filter(|name| name.starts_with('s'));
        let secrets: Vec<Option<Vec<u8>>> = servers.map(|name| secret(cluster, name)).collect();
        one && issuers[0] != *before && secrets.iter().all(|secret| *secret == secrets[0] && secret.is_some())
    });
    issuer(cluster, names[0])
}

fn rekey(cluster: &TestCluster, root_key: &Path) -> grey_testkit::Ran {
    cluster.grey(&["cluster", "rekey", "--root-key", root_key.to_str().unwrap(), "--json"])
}

/// Replaces the issuing key, and checks the number of the new one.
fn rekeyed(cluster: &TestCluster, number: u64) {
    let ran = rekey(cluster, &cluster.path("root.key"));
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let key: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!((key["serial"].as_u64(), key["here"].as_bool()), (Some(number), Some(true)), "{key}");
    assert!(key["warning"].is_null(), "{key}");
}

/// Checks that the proof in a file holds under the cluster's first root file.
fn verify(cluster: &TestCluster, proof: &str) {
    let verified = cluster.grey(&["verify", "--root", "root.json", proof]);
    assert_eq!(verified.status, 0, "{proof}: {}{}", verified.text, verified.errors);
}

/// Gets a task's proof into a file, and checks it; returns the worker's certificate in it.
fn prove(cluster: &TestCluster, task: &str, file: &str) -> Value {
    let proof = cluster.grey(&["task", "proof", task, "--out", file]);
    assert_eq!(proof.status, 0, "{}", proof.errors);
    verify(cluster, file);
    let proof: Value = serde_json::from_slice(&std::fs::read(cluster.path(file)).unwrap()).unwrap();
    proof["certificate"].clone()
}

fn run(cluster: &TestCluster, word: &str) {
    let ran = cluster.grey(&["run", "--", "echo", word]);
    assert_eq!((ran.status, ran.text.trim()), (0, word), "{}", ran.errors);
}

/// Three servers and a worker. The operator has the root key and the root file.
fn at_work() -> TestCluster {
    let cluster = TestCluster::of_three();
    std::fs::rename(cluster.path("s1").join("root.key"), cluster.path("root.key")).unwrap();
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster
}

#[test]
fn rekey_renews_certificates_of_all_nodes_and_old_proofs_stay_valid() {
    let cluster = at_work();
    run(&cluster, "before");
    let old = prove(&cluster, "t1", "before.json");
    let first = issuer(&cluster, "w1");
    // When: the root key is another cluster's. Then: the command fails with this reason, and nothing has changed.
    std::fs::write(cluster.path("other.key"), "42".repeat(32)).unwrap();
    let refused = rekey(&cluster, &cluster.path("other.key"));
    assert_eq!(refused.status, 1, "{}", refused.errors);
    assert!(refused.errors.contains("not to this one; nothing was changed"), "{}", refused.errors);
    assert_eq!(issuing_key(&cluster)["serial"], 1);
    assert_eq!(issuer(&cluster, "w1"), first);
    // When: the root key certifies the next issuing key.
    rekeyed(&cluster, 2);
    // Then: every server has it, and the certificates of all nodes come from it.
    let second = wait_for_next(&cluster, &["s1", "s2", "s3", "w1"], &first);
    for name in ["s1", "s2", "s3"] {
        wait_until("nothing is left over", || !cluster.path(name).join("authority.next").exists());
    }
    // Then: old proofs hold, and old tasks can be proved again. New tasks can be proved too, under another certificate.
    run(&cluster, "after");
    verify(&cluster, "before.json");
    assert_eq!(prove(&cluster, "t1", "again.json"), old);
    assert_ne!(prove(&cluster, "t2", "after.json"), old);
    // When: a server and a worker join. Then: their certificates come from it, too.
    let token = cluster.token("server");
    cluster.start_new_server(4, &token);
    wait_until("it votes", || cluster.voters() == 4);
    cluster.start_worker("w2");
    wait_until("both workers are there", || cluster.workers() == 2);
    wait_for_next(&cluster, &["s1", "s4", "w1", "w2"], &first);
    // When: a server is removed. Then: the status warns that it knows the key, until the next key, which it
    // does not get.
    cluster.ok(&["node", "remove", "s4"]);
    wait_until("it is gone", || cluster.node("s4").is_none());
    cluster.kill_9("s4");
    let status = cluster.grey(&["cluster", "status"]);
    assert!(
        status.text.contains("1 removal(s) or block(s) of servers that know the issuing key"),
        "{}",
        status.text
    );
    assert_eq!(issuing_key(&cluster)["servers_left"], 1);
    rekeyed(&cluster, 3);
    wait_for_next(&cluster, &["s1", "s2", "s3", "w1", "w2"], &second);
    assert_ne!(secret(&cluster, "s4"), secret(&cluster, "s1"));
    assert_eq!(issuing_key(&cluster)["servers_left"], 0);
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

#[test]
fn next_leader_uses_new_issuing_key_after_its_creator_is_killed() {
    let cluster = at_work();
    run(&cluster, "before");
    let first = issuer(&cluster, "w1");
    let made_by = leader(&cluster).unwrap();
    rekeyed(&cluster, 2);
    cluster.kill_9(&made_by);
    // Then: the next leader has the key, and admits nodes with it.
    let left: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| *name != made_by).collect();
    wait_until("another one leads", || leader(&cluster).is_some_and(|leads| leads != made_by));
    cluster.start_worker("w2");
    wait_until("the new worker is there", || cluster.workers() >= 2);
    let second = wait_for_next(&cluster, &[left[0], left[1], "w1", "w2"], &first);
    run(&cluster, "after");
    prove(&cluster, "t1", "before.json");
    prove(&cluster, "t2", "after.json");
    // When: the killed server is back. Then: it uses the key that it created.
    cluster.start_server(&made_by);
    wait_for_next(&cluster, &["s1", "s2", "s3", "w1", "w2"], &first);
    assert_eq!(issuer(&cluster, &made_by), second);
    // When: a server that was down during the next replacement is back. Then: it fetches the new key.
    cluster.kill_9(left[0]);
    wait_until("somebody leads", || leader(&cluster).is_some());
    rekeyed(&cluster, 3);
    cluster.start_server(left[0]);
    wait_for_next(&cluster, &["s1", "s2", "s3", "w1", "w2"], &second);
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

#[test]
fn rekey_without_majority_keeps_old_key_and_can_be_repeated() {
    let cluster = at_work();
    let leads = leader(&cluster).unwrap();
    let others: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| **name != leads).collect();
    // When: neither follower can store the key.
    for name in &others {
        std::fs::create_dir(cluster.path(name).join("authority.next")).unwrap();
    }
    let refused = rekey(&cluster, &cluster.path("root.key"));
    // Then: the replacement is refused, and the old key stays in use.
    assert_ne!(refused.status, 0);
    assert!(refused.errors.contains("1 of 3 voter(s) have stored"), "{}", refused.errors);
    assert!(refused.errors.contains("a lost or leaving server gets no key"), "{}", refused.errors);
    assert_eq!(issuing_key(&cluster)["serial"], 1);
    cluster.start_worker("w2");
    wait_until("a node enters", || cluster.workers() == 2);
    // The old key also stays in use after a restart, with the leftovers of the attempt.
    cluster.kill_9(&leads);
    cluster.start_server(&leads);
    wait_until("somebody leads", || leader(&cluster).is_some());
    for name in &others {
        std::fs::remove_dir(cluster.path(name).join("authority.next")).unwrap();
    }
    let first = issuer(&cluster, "w1");
    wait_until("all servers have the same state", || cluster.states_agree(3));
    rekeyed(&cluster, 2);
    wait_for_next(&cluster, &["s1", "s2", "s3", "w1", "w2"], &first);
}

#[test]
fn restored_cluster_has_new_issuing_key_and_proves_earlier_tasks() {
    let cluster = TestCluster::founded(1);
    std::fs::rename(cluster.path("s1").join("root.key"), cluster.path("root.key")).unwrap();
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run(&cluster, "first");
    let first = issuer(&cluster, "w1");
    rekeyed(&cluster, 2);
    wait_for_next(&cluster, &["s1", "w1"], &first);
    run(&cluster, "second");
    let taken = cluster.grey(&["cluster", "snapshot", "taken"]);
    assert_eq!(taken.status, 0, "{}", taken.errors);
    cluster.kill_9("s1");
    cluster.kill_9("w1");
    // When: the cluster is restored from a backup in another directory.
    let address = cluster.address(1).replace("https://", "");
    let arguments = [
        "cluster",
        "restore",
        "taken",
        "--root-key",
        "root.key",
        "--listen",
        &address,
        "--advertise",
        &address,
    ];
    let data = cluster.path("restored");
    let mut command = cluster.command(&[&arguments[..], &["--name", "s1"]].concat());
    let restored = grey_testkit::Ran::of(command.env("GREY_DATA", &data).output().unwrap());
    assert_eq!(restored.status, 0, "{}", restored.errors);
    std::fs::copy(data.join("operator.token"), cluster.path("operator.token")).unwrap();
    let mut server = cluster.server_command(1, None);
    server.env("GREY_DATA", &data);
    cluster.spawn("restored", server);
    wait_until("it leads", || leader(&cluster).is_some());
    // Then: no earlier server knows its key, and all earlier tasks can be proved.
    let key = issuing_key(&cluster);
    assert_eq!((key["serial"].as_u64(), key["servers_left"].as_u64()), (Some(1), Some(0)), "{key}");
    assert_ne!(secret(&cluster, "restored"), secret(&cluster, "s1"));
    prove(&cluster, "t1", "first.json");
    prove(&cluster, "t2", "second.json");
    // Then: this key can be replaced, too.
    rekeyed(&cluster, 2);
    prove(&cluster, "t1", "first.json");
    prove(&cluster, "t2", "second.json");
}

#[test]
fn unstorable_certificate_is_used_and_requested_only_once() {
    let cluster = TestCluster::founded(1);
    std::fs::rename(cluster.path("s1").join("root.key"), cluster.path("root.key")).unwrap();
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let vouching = |file: &str| -> Value {
        let proof: Value = serde_json::from_slice(&std::fs::read(cluster.path(file)).unwrap()).unwrap();
        proof["log"]["servers"].clone()
    };
    run(&cluster, "before");
    prove(&cluster, "t1", "before.json");
    let first = issuer(&cluster, "s1");
    let said = |what: &[&str]| {
        let log = cluster.said("s1");
        log.lines().filter(|line| what.iter().all(|what| line.contains(what))).count()
    };
    // When: the server needs another certificate, and cannot store it.
    let chain = cluster.path("s1").join("tls.chain");
    std::fs::remove_file(&chain).unwrap();
    std::fs::create_dir(&chain).unwrap();
    rekeyed(&cluster, 2);
    wait_until("it has tried to keep it twice", || said(&["in use but could not be stored"]) >= 2);
    // Then: it uses the certificate all the same.
    assert_eq!(issuer(&cluster, "s1"), first);
    run(&cluster, "after");
    prove(&cluster, "t2", "after.json");
    assert_ne!(vouching("after.json"), vouching("before.json"));
    // Then: it has requested the certificate only once, although it has tried to store it several times.
    let asked = || said(&["a node renewed its certificate", "name=\"s1\""]);
    assert_eq!(asked(), 1, "{}", cluster.said("s1"));
    // When: the server can write again. Then: it stores the certificate that it has.
    std::fs::remove_dir(&chain).unwrap();
    wait_for_next(&cluster, &["s1"], &first);
    assert_eq!(asked(), 1, "{}", cluster.said("s1"));
}

#[test]
fn rekey_that_another_one_has_overtaken_says_so() {
    let cluster = TestCluster::founded(1);
    let (client, runtime, nothing) = (cluster.client(1), grey_testkit::runtime(), serde_json::json!({}));
    let asked = runtime.block_on(client.post("/v1/cluster/authority/request", &nothing, None)).unwrap();
    let certified = grey_deploy::keys::certify(
        &grey_deploy::keys::root_key_in(&cluster.path("root.key")).unwrap(),
        &asked,
    )
    .unwrap();
    rekeyed(&cluster, 2);
    let late =
        runtime.block_on(client.post::<_, Value>("/v1/cluster/authority", &certified, None)).unwrap_err();
    assert!(late.to_string().contains("another `grey cluster rekey` came first"), "{late}");
}

#[test]
fn rekey_asks_again_if_the_leader_changes_before_the_key_is_certified() {
    let cluster = TestCluster::of_three();
    // The command reads the root key between its 2 requests, so a pipe holds it there.
    let root_key = cluster.path("held.key");
    assert!(Command::new("mkfifo").arg(&root_key).status().unwrap().success());
    let mut command = cluster.command(&["cluster", "rekey", "--root-key", "held.key"]);
    let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut pipe = File::options().write(true).open(&root_key).unwrap();
    std::fs::rename(cluster.path("root.key"), &root_key).unwrap();
    cluster.ok(&["cluster", "transfer"]);
    pipe.write_all(&std::fs::read(&root_key).unwrap()).unwrap();
    drop(pipe);
    let ran = finish(running);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}
