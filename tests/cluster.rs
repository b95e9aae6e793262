//! A cluster of several processes: servers that create and join it, workers, and its state after some of them
//! were killed.

mod admission;
mod backup;
mod batches;
mod bombs;
mod browser;
mod bucket;
mod client_certificate;
mod copied_disks;
mod cosign;
mod damaged_blobs;
mod deletion;
mod directories;
mod elastic;
mod exec;
mod expired_certificates;
mod follow;
mod hung_servers;
mod lag;
mod leadership_change;
mod login;
mod maintenance;
mod mounts;
mod no_quorum;
mod one_address;
mod outages;
mod owners;
mod ports;
mod quarantine;
mod rekey;
mod sampling;
mod schedules;
mod secrets;
mod servers;
mod sharing;
mod shortage;
mod token_renewal;
mod traces;
mod transfers;
mod unplaceable_tasks;
mod upgrade;
mod uploads;
mod verification;
mod waiting_times;
mod webhooks;
mod weights;
mod worker_rights;
mod worker_troubles;

use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::{exposed, free_port, listed, scrape};
use grey_testkit::{Ran, finish, is_alive, kill, wait_until};
use serde_json::Value;

/// Name of the leader, if the node list has it.
fn leader(cluster: &TestCluster) -> Option<String> {
    let found = cluster.rows(&["node", "list"]).into_iter().find(|node| node["leads"] == true)?;
    Some(found["name"].as_str()?.to_owned())
}

/// The only task of a job.
fn only_task(cluster: &TestCluster, job: &str) -> Value {
    let mut tasks = cluster.rows(&["task", "list", "--job", job]);
    assert_eq!(tasks.len(), 1, "{tasks:?}");
    tasks.remove(0)
}

#[test]
fn init_says_that_it_joins_no_cluster() {
    let cluster = TestCluster::new(1);
    let address = cluster.join();
    let arguments = ["cluster", "init", "--name", "s1", "--listen", &address, "--join", &address];
    let ran = Ran::of(cluster.command(&arguments).env("GREY_DATA", cluster.path("s1")).output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert!(ran.errors.contains("this is a new cluster"), "{}", ran.errors);
}

#[test]
fn repeated_init_changes_nothing_and_server_without_init_is_refused() {
    let cluster = TestCluster::new(1);
    let first = cluster.init();
    let again = cluster.init();
    assert_eq!(first["cluster"], again["cluster"]);
    assert_eq!((first["before"].as_bool(), again["before"].as_bool()), (Some(false), Some(true)));
    // `init` refuses arguments that contradict the existing cluster.
    let papers = std::fs::read(cluster.path("s1").join("node.json")).unwrap();
    let port = free_port().to_string();
    let (here, elsewhere) = (cluster.join(), format!("127.0.0.1:{port}"));
    for (name, address, founded, asked) in
        [("other", here.as_str(), "s1", "other"), ("s1", &elsewhere, here.as_str(), elsewhere.as_str())]
    {
        let arguments = ["cluster", "init", "--name", name, "--listen", address, "--advertise", address];
        let mut command = cluster.command(&arguments);
        let ran = Ran::of(command.env("GREY_DATA", cluster.path("s1")).output().unwrap());
        assert_eq!((ran.status, ran.text.as_str()), (3, ""), "{}", ran.errors);
        for said in [founded, asked, "Nothing was changed"] {
            assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
        }
    }
    assert_eq!(papers, std::fs::read(cluster.path("s1").join("node.json")).unwrap());
    assert_eq!(cluster.init()["cluster"], first["cluster"]);
    // Provisioning can repeat `init` without knowing whether the server runs.
    cluster.start_server("s1");
    wait_until("it leads", || leader(&cluster).is_some());
    assert_eq!(cluster.init()["before"], true);
    let data = cluster.path("nowhere");
    let arguments = ["server", "--data-dir", data.to_str().unwrap(), "--listen", "127.0.0.1:1"];
    let ran = cluster.grey(&arguments);
    assert_eq!(ran.status, 1, "{}", ran.errors);
    assert!(ran.errors.contains("grey cluster init") && ran.errors.contains("--join"), "{}", ran.errors);
}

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
fn node_name_is_unique_until_its_node_is_lost() {
    let cluster = TestCluster::founded(2);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    // Given: another machine under the same name.
    let token = cluster.token("worker");
    let namesake = |directory: &str, token: &str| {
        let mut command = cluster.worker_command("w1", Some(token));
        command.env("GREY_DATA", cluster.path(directory));
        command
    };
    // Then: it is refused, and its token stays valid. A worker cannot have a server's name either.
    let ran = Ran::of(namesake("w1-again", &token).output().unwrap());
    assert_eq!(ran.status, 3, "{}", ran.errors);
    for said in ["the name w1 already belongs to a worker", "--name", "The token was not used up"] {
        assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
    }
    let ran = Ran::of(
        cluster.worker_command("s1", Some(&token)).env("GREY_DATA", cluster.path("w9")).output().unwrap(),
    );
    assert!(
        ran.status == 3 && ran.errors.contains("the name s1 already belongs to a server"),
        "{}",
        ran.errors
    );
    // When: the first one is gone, with its disk.
    cluster.kill_9("w1");
    wait_until("it is lost", || cluster.workers() == 0);
    // Then: the name is free. If two workers join at once, one of them gets it.
    let another = cluster.token("worker");
    cluster.spawn("first", namesake("w1-again", &token));
    cluster.spawn("second", namesake("w1-third", &another));
    let refused = |name: &str| cluster.said(name).contains("the name w1 already belongs to a worker");
    wait_until("one is refused", || refused("first") || refused("second"));
    wait_until("the other one is there", || cluster.workers() == 1);
    assert!(refused("first") != refused("second"));
}

#[test]
fn leader_kill_interrupts_no_task_and_loses_no_result() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run_large(&cluster);
    let go = cluster.path("go");
    let script = format!("echo begun; until test -e '{}'; do sleep 0.05; done; echo over", go.display());
    let submitted = cluster.json(&["submit", cluster.task_file("long", &script).to_str().unwrap()]).unwrap();
    let job = submitted["job"].as_str().unwrap().to_owned();
    wait_until("the task runs", || {
        cluster.json(&["job", "status", &job]).is_some_and(|job| job["counts"]["running"] == 1)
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
fn killed_worker_tasks_run_elsewhere_and_blocked_worker_can_return() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let script = "test $GREY_ATTEMPT != 1 || sleep 600";
    let submitted = cluster.json(&["submit", cluster.task_file("long", script).to_str().unwrap()]);
    let job = submitted.unwrap()["job"].as_str().unwrap().to_owned();
    wait_until("the task runs", || {
        cluster.json(&["job", "status", &job]).is_some_and(|job| job["counts"]["running"] == 1)
    });
    cluster.kill_9("w1");
    cluster.start_worker("w2");
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    assert_eq!(only_task(&cluster, &job)["attempt"], 2);
    assert_eq!(cluster.grey(&["node", "block", "w2"]).status, 0);
    assert_eq!(cluster.node("w2").unwrap()["standing"], "blocked");
    let refused = cluster.grey(&["submit", cluster.task_file("waits", "true").to_str().unwrap()]);
    assert_eq!(refused.status, 0, "{}", refused.errors);
    wait_until("the blocked worker is lost", || {
        cluster.node("w2").is_some_and(|node| node["presence"] == "lost")
    });
    // The blocked worker learns this and waits. Only a removed one ends.
    wait_until("it says so", || cluster.said("w2").contains("this node is blocked"));
    wait_until("it logs the end of its lease", || cluster.said("w2").contains("no leader renewed the lease"));
    assert_eq!(cluster.grey(&["node", "unblock", "w2"]).status, 0);
    wait_until("the worker is back", || cluster.workers() == 1);
}

#[test]
fn cluster_without_majority_acknowledges_nothing_and_recovers_with_it() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    assert_eq!(cluster.grey(&["run", "--", "true"]).status, 0);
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
    let known = cluster.json(&["cluster", "status", "--here"]).unwrap();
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
fn leader_can_be_removed_and_replaced_by_new_server() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let removed = cluster.grey(&["node", "remove", &leads]);
    assert_eq!(removed.status, 0, "{}", removed.errors);
    wait_until("another leads, and it is forgotten", || {
        leader(&cluster).is_some_and(|name| name != leads) && cluster.node(&leads).is_none()
    });
    assert_eq!(cluster.status_of(&leads), Some(3), "it hears so, and ends");
    assert!(cluster.said(&leads).contains("removed from the cluster"), "{}", cluster.said(&leads));
    let token = cluster.token("server");
    cluster.start_new_server(4, &token);
    wait_until("the new one follows", || cluster.node("s4").is_some());
    wait_until("it votes", || cluster.voters() == 3);
    // The cluster tolerates the loss of another server.
    wait_until("all servers have the same state", || cluster.states_agree(3));
    let other = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.kill_9(other);
    cluster.start_worker("w1");
    let ran = cluster.grey(&["run", "--", "echo", "fine"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "fine\n"), "{}", ran.errors);
}

/// Runs a task that leaves a file too large for its report.
fn run_large(cluster: &TestCluster) {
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
fn check_large(cluster: &TestCluster, results: &str) {
    let output = cluster.grey(&["task", "result", "t1", "--results", results]);
    assert_eq!(output.status, 0, "{}", output.errors);
    assert_eq!(std::fs::read(cluster.path(results).join("o")).unwrap(), vec![7; 200_000]);
    let proof = cluster.grey(&["task", "proof", "t1", "--out", "p.json"]);
    assert_eq!(proof.status, 0, "{}", proof.errors);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "--root", "root.json", "--results", results, "p.json"]);
    assert_eq!(verified.status, 0, "{}", verified.errors);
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
    wait_until("it has the file", || cluster.blobs("s2") == 1);
    // When: the only server of that time is gone permanently.
    assert_eq!(cluster.grey(&["node", "remove", "s1"]).status, 0);
    wait_until("the other one leads", || {
        leader(&cluster).is_some_and(|name| name == "s2") && cluster.voters() == 1
    });
    cluster.kill_9("s1");
    check_large(&cluster, "again");
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
}

fn recover(cluster: &TestCluster, name: &str, more: &[&str]) -> Ran {
    let mut command = cluster.command(&[&["cluster", "recover"], more].concat());
    Ran::of(command.env("GREY_DATA", cluster.path(name)).output().unwrap())
}

#[test]
fn recover_restarts_cluster_from_one_remaining_server() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run_large(&cluster);
    let waits = cluster.json(&["submit", cluster.task_file("waits", "sleep 600").to_str().unwrap()]).unwrap();
    wait_until("it runs", || {
        cluster
            .json(&["job", "status", waits["job"].as_str().unwrap()])
            .is_some_and(|job| job["counts"]["running"] == 1)
    });
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // A majority has its content before the result counts, and the others soon after.
    wait_until("all servers have its file", || {
        (1..=3).all(|number| cluster.blobs(&format!("s{number}")) == 1)
    });
    let number = cluster.node("s2").unwrap()["server"].as_u64().unwrap();
    // `recover` refuses to give up data that running servers still have.
    let running = recover(&cluster, "s2", &["--yes"]);
    assert!(running.status == 1 && running.errors.contains("is in use by process"), "{}", running.errors);
    cluster.kill_9("s2");
    let alive = recover(&cluster, "s2", &["--yes"]);
    assert!(alive.status == 1 && alive.errors.contains("answers at"), "{}", alive.errors);
    for name in ["s1", "s3", "w1"] {
        cluster.kill_9(name);
    }
    let unsure = recover(&cluster, "s2", &[]);
    assert!(unsure.status == 1 && unsure.errors.contains("--yes"), "{}", unsure.errors);
    // When: the operator confirms that only this server is left.
    let recovered = recover(&cluster, "s2", &["--yes", "--json"]);
    assert_eq!(recovered.status, 0, "{}", recovered.errors);
    let recovered: Value = serde_json::from_slice(&recovered.stdout).unwrap();
    let mut forgotten: Vec<&str> =
        recovered["forgotten"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
    forgotten.sort_unstable();
    assert_eq!((recovered["server"].as_u64(), forgotten), (Some(number), vec!["s1", "s3", "w1"]));
    let again = recover(&cluster, "s2", &["--yes"]);
    assert!(again.status == 1 && again.errors.contains("is already the only voter"), "{}", again.errors);
    cluster.start_server("s2");
    wait_until("it leads", || leader(&cluster).is_some_and(|name| name == "s2"));
    assert_eq!(cluster.rows(&["node", "list"]).len(), 1);
    // Then: acknowledged results are there, and the running task waits for a worker.
    check_large(&cluster, "again");
    let job = cluster.json(&["job", "status", waits["job"].as_str().unwrap()]).unwrap();
    assert_eq!(job["counts"]["pending"], 1, "{job}");
    let task = cluster.json(&["task", "status", waits["first_task"].as_str().unwrap()]).unwrap();
    assert_eq!(task["reason"], "no worker is registered");
    assert_eq!(cluster.grey(&["job", "cancel", waits["job"].as_str().unwrap()]).status, 0);
    // Then: other nodes can join. An earlier server is no member.
    cluster.start_server("s3");
    cluster.start_worker("w2");
    let token = cluster.token("server");
    cluster.start_new_server(4, &token);
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
    wait_until("two vote", || cluster.voters() == 2);
    assert_eq!(cluster.node("s3"), None);
    let jobs = cluster.rows(&["job", "list"]);
    let newest = jobs[0]["id"].as_str().unwrap().trim_start_matches('j').parse::<u64>().unwrap();
    assert!(newest > 1_000_000_000, "numbers of the lost part could be given out again: {newest}");
}

#[test]
fn snapshot_restores_whole_cluster_on_new_server() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    assert_eq!(cluster.grey(&["tenant", "create", "ada"]).status, 0);
    let token = cluster.json(&["token", "create", "hers", "--role", "submitter", "--tenant", "ada"]).unwrap();
    run_large(&cluster);
    let waits = cluster.json(&["submit", cluster.task_file("waits", "sleep 600").to_str().unwrap()]).unwrap();
    let taken = cluster.json(&["cluster", "snapshot", "all.snapshot"]).expect("it is taken");
    assert_eq!(taken["contents"], 1, "the input and the output are the same: {taken}");
    assert!(!cluster.path("all.snapshot.part").exists());
    let mode = std::fs::metadata(cluster.path("all.snapshot")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "it holds what a server's disk does");
    assert_eq!(
        cluster.json(&["cluster", "snapshot", "--check", "all.snapshot"]).unwrap()["index"],
        taken["index"]
    );
    // The backup does not have later changes.
    assert_eq!(cluster.grey(&["tenant", "create", "eve"]).status, 0);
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
    // `restore` writes nothing for a damaged backup, another cluster's root key or a directory in use.
    let mut bytes = std::fs::read(cluster.path("all.snapshot")).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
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
    let job = cluster.json(&["job", "status", waits["job"].as_str().unwrap()]).unwrap();
    assert_eq!(job["counts"]["pending"], 1, "{job}");
    assert_eq!(cluster.grey(&["job", "cancel", waits["job"].as_str().unwrap()]).status, 0);
    cluster.start_worker("w2");
    let mut command = cluster.command(&["run", "--", "echo", "hers"]);
    let ran = Ran::of(command.env("GREY_TOKEN", token["token"].as_str().unwrap()).output().unwrap());
    assert_eq!((ran.status, ran.text.as_str()), (0, "hers\n"), "{}", ran.errors);
    let made =
        cluster.command(&["job", "list"]).env("GREY_TOKEN", restored_token(&cluster)).output().unwrap();
    assert!(made.status.success(), "the token that was made is an operator's");
}

fn restored_token(cluster: &TestCluster) -> String {
    std::fs::read_to_string(cluster.path("s4/operator.token")).unwrap().trim().to_owned()
}

#[test]
fn tenant_token_runs_tasks_on_every_server_and_lists_no_nodes() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    assert_eq!(cluster.grey(&["tenant", "create", "ada"]).status, 0);
    let created =
        cluster.json(&["token", "create", "ada-token", "--role", "submitter", "--tenant", "ada"]).unwrap();
    let token = created["token"].as_str().unwrap();
    for number in 1..=3 {
        let mut command = cluster.command(&["run", "--", "echo", "hers"]);
        command.env("GREY_TOKEN", token).env("GREY_ADDR", cluster.address(number));
        let ran = Ran::of(command.output().unwrap());
        assert_eq!((ran.status, ran.text.as_str()), (0, "hers\n"), "{}", ran.errors);
        let mut command = cluster.command(&["node", "list"]);
        command.env("GREY_TOKEN", token).env("GREY_ADDR", cluster.address(number));
        let ran = Ran::of(command.output().unwrap());
        assert_eq!(ran.status, 3, "{}", ran.errors);
        let mut command = cluster.command(&["job", "list"]);
        command.env("GREY_TOKEN", "grey-token-1.AAAA").env("GREY_ADDR", cluster.address(number));
        assert_eq!(Ran::of(command.output().unwrap()).status, 3);
    }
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
fn only_leader_exposes_cluster_metrics_and_top_shows_every_node() {
    let cluster = TestCluster::founded(2);
    let with_metrics = |mut command: std::process::Command| {
        let port = free_port();
        command.env("GREY_METRICS_LISTEN", port.to_string());
        (command, port)
    };
    cluster.kill_9("s1");
    let (command, first) = with_metrics(cluster.server_command(1, None));
    cluster.spawn("s1", command);
    wait_until("the first server leads", || leader(&cluster).is_some());
    let (command, second) = with_metrics(cluster.server_command(2, Some(&cluster.token("server"))));
    cluster.spawn("s2", command);
    let (command, working) = with_metrics(cluster.worker_command("w1", Some(&cluster.token("worker"))));
    cluster.spawn("w1", command);
    wait_until("all are there", || cluster.workers() == 1 && cluster.voters() == 2);

    let names = |text: &str| exposed(text).into_keys().collect::<Vec<_>>();
    let listed = |headings: &[&str]| listed(headings).into_keys().collect::<Vec<_>>();
    // The leader may change at any time on a slow machine, so take both scrapes again until one leads and one follows.
    let mut seen = None;
    wait_until("one leads and one follows", || {
        let texts = [scrape(first), scrape(second)];
        let leads = |text: &&String| text.contains("grey_raft_leads 1\n");
        let follows =
            |text: &&String| text.contains("grey_raft_leads 0\n") && !text.contains("grey_raft_leader 0\n");
        seen = texts.iter().find(leads).cloned().zip(texts.iter().find(follows).cloned());
        seen.is_some()
    });
    let (leading, following) = seen.unwrap();
    assert_eq!(names(&leading), listed(&["Every node", "Servers"]));
    assert_eq!(names(&scrape(working)), listed(&["Every node", "Workers"]));
    assert!(leading.contains("grey_workers{presence=\"present\"} 1\n"), "{leading}");
    for (sample, is_there) in [
        ("grey_raft_applied_index ", true),
        ("grey_tasks{", false),
        ("grey_workers{", false),
        ("grey_worker_registered", false),
    ] {
        assert_eq!(following.contains(sample), is_there, "{sample}");
    }
    wait_until("the worker says that a leader knows it", || {
        scrape(working).contains("grey_worker_registered 1\n")
    });

    let look = cluster.json(&["top"]).unwrap();
    let nodes = look["nodes"].as_array().unwrap().iter();
    let mut seen: Vec<(&str, Option<u64>)> =
        nodes.map(|node| (node["state"].as_str().unwrap(), node["load"]["held"].as_u64())).collect();
    seen.sort_unstable();
    assert_eq!(seen, [("follows", None), ("leads", None), ("present", Some(0))]);
}

#[test]
fn client_refuses_data_directory_of_a_server_as_local_cluster() {
    let cluster = TestCluster::founded(1);
    let directory = cluster.data_seen("s1");
    std::fs::remove_file(directory.join("root.key")).unwrap();
    let home = grey_testkit::Home::new();
    for command in [&["cluster", "status"][..], &["dev"]] {
        let ran = home.grey(&[command, &["--data-dir", directory.to_str().unwrap()]].concat());
        assert!(ran.status != 0 && ran.errors.contains("of a server or worker"), "{}", ran.errors);
    }
    assert!(!directory.join("root.key").exists() && !directory.join("grey.log").exists());
}
