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
mod people;
mod ports;
mod quarantine;
mod rekey;
mod sampling;
mod schedules;
mod secrets;
mod servers;
mod sharing;
mod shortage;
mod stored_files;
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

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::cluster_steps::{check_large, leader, only_task, run_large};
use grey_testkit::metrics::{exposed, listed, scrape};
use grey_testkit::{Ran, free_port, wait_until};
use serde_json::Value;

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
    // A majority has an output before the result counts, and the others soon after.
    let output = grey_proof::Digest::of(&[7; 200_000]).to_string();
    wait_until("the server that will remain has the output", || {
        let folders = std::fs::read_dir(cluster.path("s2/blobs")).unwrap().flatten();
        let mut files = folders.flat_map(|folder| folder.path().read_dir().into_iter().flatten().flatten());
        files.any(|file| output.ends_with(file.file_name().to_str().unwrap()))
    });
    // However long this task has run, the cluster does not wait for its worker to return.
    cluster.ok(&["cluster", "disconnect", "--default", "0s"]);
    let waits = cluster.json(&["submit", cluster.task_file("waits", "sleep 600").to_str().unwrap()]);
    wait_until("it runs", || {
        cluster
            .try_json(&["job", "status", waits["job"].as_str().unwrap()])
            .is_some_and(|job| job["counts"]["running"] == 1)
    });
    wait_until("all servers have the same state", || cluster.states_agree(3));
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
    let job = cluster.json(&["job", "status", waits["job"].as_str().unwrap()]);
    assert_eq!(job["counts"]["pending"], 1, "{job}");
    let task = cluster.json(&["task", "status", waits["first_task"].as_str().unwrap()]);
    assert_eq!(task["reason"], "no worker is registered");
    cluster.ok(&["job", "cancel", waits["job"].as_str().unwrap()]);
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
fn tenant_token_runs_tasks_on_every_server_and_lists_no_nodes() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.ok(&["tenant", "create", "ada"]);
    let created = cluster.json(&["token", "create", "ada-token", "--role", "submitter", "--tenant", "ada"]);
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

    let look = cluster.json(&["top"]);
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
