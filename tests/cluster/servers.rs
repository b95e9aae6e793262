//! The cluster reports within seconds that a server is lost or has to catch up, and the effect of another loss.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::falsify::falsify;
use grey_testkit::metrics::scrape;
use grey_testkit::{Ran, free_port, wait_until};
use serde_json::{Value, json};

use super::leader;

/// A few seconds, on a slow machine.
const SECONDS: Duration = Duration::from_secs(15);

fn state(cluster: &TestCluster, name: &str) -> Option<Value> {
    Some(cluster.node(name)?["replication"]["state"].clone())
}

#[test]
fn a_killed_server_is_seen_as_lost_everywhere_until_it_is_back() {
    // Given: 3 servers, whose leader exports metrics.
    let cluster = TestCluster::of_three();
    let port = free_port();
    let leads = leader(&cluster).unwrap();
    let gone = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.terminate(&leads);
    let mut command = cluster.server_command(leads[1..].parse().unwrap(), None);
    command.env("GREY_METRICS_LISTEN", port.to_string());
    cluster.spawn(&leads, command);
    wait_until("it leads again", || {
        cluster.grey(&["cluster", "transfer", &leads]);
        leader(&cluster).as_deref() == Some(leads.as_str())
    });
    wait_until("all are in step", || {
        cluster.try_json(&["cluster", "status"]).is_some_and(|status| status["losses_tolerated"] == 1)
    });
    let well = cluster.grey(&["cluster", "status"]);
    assert!(well.text.contains("servers   the loss of 2 more servers stops the cluster\n"), "{}", well.text);

    // When: one of the others is killed, and the cluster continues.
    cluster.kill_9(gone);
    let killed = Instant::now();
    wait_until("it is listed as lost", || state(&cluster, gone) == Some(json!("lost")));
    assert!(killed.elapsed() < SECONDS, "{:?}", killed.elapsed());
    cluster.ok(&["tenant", "create", "meanwhile"]);

    // Then: every view names the lost server, and the effect of another loss.
    let listed = cluster.grey(&["node", "list"]).text;
    assert!(listed.contains("lost for "), "{listed}");
    let found = cluster.node(gone).unwrap()["replication"].clone();
    assert!(found["since_ms"].as_u64() > Some(0) && found["behind_entries"].as_u64() > Some(0), "{found}");
    let status = cluster.json(&["cluster", "status"]);
    assert_eq!((&status["losses_tolerated"], status["servers"].as_array().unwrap().len()), (&json!(0), 3));
    let says = "the loss of 1 more server stops the cluster";
    let status = cluster.grey(&["cluster", "status"]).text;
    assert!(status.contains(&format!("servers   {gone} is lost for ")) && status.contains(says), "{status}");
    let doctor = cluster.grey(&["doctor"]);
    assert!(
        doctor.status == 1 && doctor.text.contains(&format!("BAD  servers   {gone} is lost")),
        "{}",
        doctor.text
    );
    wait_until("metrics have it", || {
        let text = scrape(port);
        text.contains(&format!("grey_server_state{{server=\"{gone}\",state=\"lost\"}} 1\n"))
            && text.contains("grey_losses_tolerated 0\n")
    });
    // A follower reports that it does not know the state of the others.
    let other = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads && *name != gone).unwrap();
    let mut command = cluster.command(&["cluster", "status", "--here"]);
    let here = command.env("GREY_ADDR", cluster.address(other[1..].parse().unwrap())).output().unwrap();
    let here = String::from_utf8_lossy(&here.stdout).into_owned();
    assert!(here.contains("this server does not lead"), "{here}");

    // When: it is back. Then: it is in step again, and the log has exactly one line per change.
    cluster.start_server(gone);
    wait_until("it follows", || state(&cluster, gone) == Some(json!("in_step")));
    assert_eq!(cluster.json(&["cluster", "status"])["losses_tolerated"], 1);
    cluster.ok(&["doctor"]);
    let said = cluster.said(&leads);
    let lines = |what: &str| said.lines().filter(|line| line.contains(what) && line.contains(gone)).count();
    assert_eq!((lines("a server is lost"), lines("a server is in step again")), (1, 1), "{said}");
}

#[test]
fn spare_replaces_lost_server_and_returning_server_becomes_spare() {
    // Given: three servers that vote, and a spare.
    let cluster = TestCluster::of_three();
    let token = cluster.token("server");
    let mut command = cluster.server_command(4, Some(&token));
    command.env("GREY_SPARE", "true");
    cluster.spawn("s4", command);
    let keeps_up =
        |name: &str| cluster.node(name).map(|node| node["replication"].clone()).unwrap_or_default();
    wait_until("the spare is in step", || {
        let found = keeps_up("s4");
        found["state"] == "in_step" && found["spare"] == true && found["votes"] == false
    });
    assert_eq!(cluster.voters(), 3);
    let status = cluster.grey(&["cluster", "status"]).text;
    assert!(status.contains("spare: s4\n"), "{status}");
    // When: one that votes is killed, and does not come back. Then: the spare votes in its place.
    let leads = leader(&cluster).unwrap();
    let gone = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.kill_9(gone);
    wait_until("the spare votes", || keeps_up("s4")["votes"] == true && keeps_up(gone)["votes"] == false);
    wait_until("another one may be lost", || {
        cluster.try_json(&["cluster", "status"]).is_some_and(|status| status["losses_tolerated"] == 1)
    });
    assert_eq!(cluster.voters(), 3);
    // When: it is back after all. Then: it is the spare, until an operator promotes it.
    cluster.start_server(gone);
    wait_until("it is in step, as a spare", || {
        let found = keeps_up(gone);
        found["state"] == "in_step" && found["spare"] == true && found["votes"] == false
    });
    let promoted = cluster.grey(&["node", "promote", gone]);
    assert_eq!(promoted.status, 0, "{}", promoted.errors);
    wait_until("four vote", || cluster.voters() == 4);
    let worker = cluster.token("worker");
    cluster.start_worker_with("w1", &worker);
    wait_until("the worker is there", || cluster.workers() == 1);
    let refused = cluster.grey(&["node", "promote", "w1"]);
    assert!(refused.status == 3 && refused.errors.contains("the node is a worker"), "{}", refused.errors);
}

#[test]
fn server_removed_while_it_was_off_learns_of_it_under_a_leader_that_it_does_not_know() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let gone = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.terminate(gone);
    cluster.spawn("s4", cluster.server_command(4, Some(&cluster.token("server"))));
    wait_until("the new server leads", || {
        cluster.grey(&["cluster", "transfer", "s4"]);
        leader(&cluster).as_deref() == Some("s4")
    });
    let removed = cluster.grey(&["node", "remove", gone]);
    assert_eq!(removed.status, 0, "{}", removed.errors);
    cluster.start_server(gone);
    assert_eq!(cluster.status_of(gone), Some(3));
    assert!(cluster.said(gone).contains("removed from the cluster"), "{}", cluster.said(gone));
}

#[test]
fn server_with_diverged_state_exits_and_refuses_to_restart() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let wrong = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.terminate(wrong);
    falsify(&cluster.path(wrong));
    cluster.start_server(wrong);
    for number in 1..=20 {
        let name = format!("t{number}");
        let ran = cluster.grey(&["tenant", "create", &name]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
    }
    assert_eq!(cluster.status_of(wrong), Some(3));
    let said = cluster.said(wrong);
    assert!(said.contains("differs from the state of the majority of servers"), "{said}");
    let again = Ran::of(cluster.server_command(wrong[1..].parse().unwrap(), None).output().unwrap());
    assert!(
        again.status == 3 && again.errors.contains("This server answers no requests"),
        "{}",
        again.errors
    );
    // The other servers continue.
    cluster.ok(&["tenant", "create", "after"]);
}

#[test]
fn server_with_another_address_than_the_cluster_knows_logs_both() {
    let cluster = TestCluster::founded(3);
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("two vote", || cluster.voters() == 2);
    cluster.terminate("s1");
    let [known, other] =
        [1, 3].map(|number| cluster.address(number).trim_start_matches("https://").to_owned());
    let mut command = cluster.command(&["server", "--name", "s1", "--listen", &other, "--advertise", &other]);
    command.env("GREY_DATA", cluster.path("s1"));
    cluster.spawn("s1", command);
    wait_until("it says that it cannot be reached", || {
        let said = cluster.said("s1");
        said.lines().any(|line| {
            line.contains("other nodes cannot reach this server")
                && line.contains(&known)
                && line.contains(&other)
        })
    });
}

#[test]
fn connected_worker_learns_of_servers_that_join() {
    let cluster = TestCluster::founded(4);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    for number in 2..=4 {
        cluster.start_new_server(number, &cluster.token("server"));
        wait_until("the server votes", || cluster.voters() == number);
    }
    // The worker stores the servers for its next start.
    let last = cluster.address(4).replace("https://", "");
    let has_it = |entry: std::fs::DirEntry| {
        std::fs::read(entry.path()).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&last))
    };
    wait_until("the worker knows the last server", || {
        std::fs::read_dir(cluster.path("w1")).unwrap().flatten().any(has_it)
    });
    // When: the only server of the worker's connection is killed. Then: the worker finds the next leader.
    cluster.kill_9("s1");
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
}

#[test]
fn replaced_server_leaves_all_blobs_to_its_successor() {
    // Given: the outputs of an ended job, and the files of an array that waits.
    let cluster = TestCluster::founded(2);
    cluster.start_worker("w1");
    let script = "cd $GREY_OUT; for n in $(seq 200); do seq $n 3000 > $n; done";
    cluster.ok(&["run", "--out", "*", "--", "sh", "-c", script]);
    cluster.terminate("w1");
    std::fs::write(cluster.path("item.txt"), "an item").unwrap();
    let job = "version = 1\n[[task]]\neach = { files = 'item.txt' }\ncommand = ['true']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    cluster.ok(&["submit", "job.toml"]);
    let blobs = cluster.blobs("s1");
    // When: the only server is replaced at once.
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("the new server is there", || cluster.node("s2").is_some());
    // The leader refuses while a server that starts slowly counts as lost.
    wait_until("the old one is removed", || cluster.grey(&["node", "remove", "s1"]).status == 0);
    // Then: the new one has them all.
    assert_eq!(cluster.blobs("s2"), blobs);
}

#[test]
fn whatif_takes_the_successor_of_a_lost_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.kill_9("w1");
    wait_until("it is lost", || cluster.workers() == 0);
    std::fs::remove_dir_all(cluster.path("w1")).unwrap();
    cluster.start_worker("w1");
    wait_until("its successor is there", || cluster.workers() == 1);
    let job = "version = 1\n[[task]]\ncount = 200\ncommand = ['sleep', '600']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    cluster.ok(&["submit", "job.toml"]);
    let tenants = |more: &[&str]| cluster.json(&[&["whatif"], more].concat())["tenants"][0].clone();
    let without = tenants(&["--without", "w1"]);
    assert!(without["then"]["waiting"].as_u64() > without["now"]["waiting"].as_u64(), "{without}");
    cluster.kill_9("w1");
    wait_until("the successor is lost", || cluster.workers() == 0);
    let replaced = tenants(&["--without", "w1", "--more", "w1=1"]);
    assert!(replaced["then"]["started"].as_u64() > Some(0), "{replaced}");
}
