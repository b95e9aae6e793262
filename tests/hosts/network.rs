//! Packet loss and partial cuts on real sockets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_api::{Client, ClientError};
use grey_testkit::RunsGrey;
use grey_testkit::hosts::Hosts;
use grey_testkit::{NDJSON, runtime, wait_until};
use serde_json::{Value, json};

/// 50 submissions per second.
const SUBMIT_INTERVAL: Duration = Duration::from_millis(20);

/// The length of a run under loss. `GREY_TEST_LOSS_SECONDS` shortens it.
fn loss_duration() -> Duration {
    Duration::from_secs(std::env::var("GREY_TEST_LOSS_SECONDS").map_or(600, |text| text.parse().unwrap()))
}

async fn submit(client: &Client) -> Result<Value, ClientError> {
    client.post_bytes("/v1/tasks", NDJSON, "{\"executor\":\"noop\"}\n".into(), None).await
}

/// Submits at a fixed rate to each server in turn, without retries. Returns the sorted latencies, and the errors.
fn submit_for(hosts: &Hosts, duration: Duration) -> (Vec<Duration>, Vec<String>) {
    let clients: Vec<Arc<Client>> =
        hosts.servers().iter().map(|server| hosts.client(server).into()).collect();
    runtime().block_on(async {
        let (mut requests, mut ticks) = (Vec::new(), tokio::time::interval(SUBMIT_INTERVAL));
        let begun = Instant::now();
        for client in clients.iter().cycle().take_while(|_| begun.elapsed() < duration) {
            let client = client.clone();
            // Latency counts from the time when the request was due, so that a stall cannot hide requests.
            let due = ticks.tick().await;
            requests.push(tokio::spawn(async move { submit(&client).await.map(|_| due.elapsed()) }));
        }
        let (mut latencies, mut errors) = (Vec::new(), Vec::new());
        for request in requests {
            match request.await.unwrap() {
                Ok(latency) => latencies.push(latency),
                Err(error) => errors.push(error.to_string()),
            }
        }
        latencies.sort();
        (latencies, errors)
    })
}

fn terms(hosts: &Hosts) -> Vec<f64> {
    hosts.servers().iter().map(|server| hosts.metric(server, "grey_raft_term").unwrap()).collect()
}

#[track_caller]
fn assert_lease_was_kept(hosts: &Hosts, worker: &str) {
    let log = hosts.log(worker);
    assert!(!log.contains("no leader renewed the lease"), "{log}");
}

/// Gives all hosts the retransmission timeout of Linux before 6.15. The route overrides the socket's option.
fn retransmit_slowly(hosts: &Hosts) {
    for host in hosts.network.hosts() {
        let route = "$(ip -4 route show dev eth0 scope link | cut -d' ' -f1)";
        hosts.network.shell(&host, &format!("ip route change {route} dev eth0 rto_min 200ms"));
    }
}

fn works_under_loss(percent: u32, prepare: impl FnOnce(&Hosts)) {
    let Some(hosts) = Hosts::new(3) else { return };
    ["w1", "w2"].iter().for_each(|host| hosts.network.add_host(host));
    prepare(&hosts);
    hosts.found(2);
    let (task, before) = (hosts.start_long_task(json!({})), terms(&hosts));
    hosts.network.lose(percent);
    let (latencies, errors) = submit_for(&hosts, loss_duration());
    let quantiles = [500, 990, 999].map(|permille| latencies[latencies.len() * permille / 1_000].as_millis());
    println!("{percent} % loss, {} submissions: p50, p99 and p99.9 are {quantiles:?} ms", latencies.len());
    assert_eq!(terms(&hosts), before, "there was an election");
    assert_eq!(errors.first(), None, "{} submissions failed", errors.len());
    hosts.stored_result();
    if percent > 1 {
        hosts.doctor_names("network_lossy", "of its packets");
    } else {
        assert!(quantiles[2] < 500);
    }
    ["w1", "w2"].iter().for_each(|worker| assert_lease_was_kept(&hosts, worker));
    hosts.network.heal();
    assert_eq!(task.finish(), 1);
    wait_until("all jobs have finished", || hosts.status()["jobs_live"] == 0);
    assert_eq!(hosts.ok(&["task", "list", "--state", "failed", "-o", "name"]), "");
    hosts.doctor_becomes_quiet();
}

#[test]
fn loss_of_1_percent_costs_no_election_and_no_submission() {
    works_under_loss(1, retransmit_slowly);
}

#[test]
fn loss_of_10_percent_costs_no_election_and_no_submission() {
    works_under_loss(10, |_| {});
}

#[test]
fn loss_of_10_percent_is_survived_with_slow_retransmissions() {
    works_under_loss(10, retransmit_slowly);
}

#[test]
fn onset_of_loss_costs_no_election() {
    // Only a new cluster has seen no stall yet.
    for _ in 0..15 {
        let Some(hosts) = Hosts::new(3) else { return };
        retransmit_slowly(&hosts);
        hosts.found(1);
        let before = terms(&hosts);
        hosts.network.lose(10);
        let (_, errors) = submit_for(&hosts, Duration::from_secs(4));
        assert_eq!((terms(&hosts), errors), (before, Vec::new()));
    }
}

/// The time until a server takes a submission.
fn time_to_submit(client: &Client) -> Duration {
    let begun = Instant::now();
    runtime().block_on(async {
        while submit(client).await.is_err() {
            assert!(begun.elapsed() < grey_testkit::patience(), "no server takes over");
            tokio::time::sleep(SUBMIT_INTERVAL).await;
        }
    });
    begun.elapsed()
}

fn fails_over_within_a_second(fail: impl Fn(&Hosts, &str), repair: impl Fn(&Hosts, &str)) {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    let task = hosts.start_long_task(json!({ "disconnect": "5m" }));
    let mut times = [(); 7].map(|()| {
        let (leader, follower) = (hosts.leader(), hosts.client(hosts.followers()[0]));
        fail(&hosts, leader);
        let time = time_to_submit(&follower);
        hosts.doctor_names("server_lost", leader);
        repair(&hosts, leader);
        hosts.doctor_becomes_quiet();
        time.as_millis()
    });
    times.sort_unstable();
    println!("failovers took {times:?} ms");
    assert!(times[times.len() / 2] < 1_000);
    assert_eq!(task.finish(), 1);
}

#[test]
fn follower_takes_over_from_a_leader_that_falls_silent() {
    fails_over_within_a_second(
        |hosts, leader| hosts.network.pull_cable(leader),
        |hosts, leader| hosts.network.plug_in(leader),
    );
}

#[test]
fn follower_takes_over_from_a_leader_that_is_killed() {
    fails_over_within_a_second(|hosts, leader| hosts.stop(leader, "KILL"), Hosts::start);
}

#[test]
fn worker_that_reaches_only_followers_keeps_its_tasks() {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    let task = hosts.start_long_task(json!({}));
    hosts.network.cut("w1", &[hosts.leader()]);
    hosts.doctor_names("worker_relayed", "w1");
    hosts.random_file("input", 2_000_000);
    hosts.succeeds(&hosts.submit_reader("input", json!({})));
    hosts.stored_result();
    // Secrets and programs inside of tasks need further calls to the leader.
    let job = hosts.submit("sleep 600", json!({}));
    let sleeper = hosts.task_of(&job);
    wait_until("the task runs", || {
        hosts.try_json(&["task", "status", &sleeper]).unwrap_or_default()["state"] == "running"
    });
    assert_eq!(hosts.ok(&["task", "exec", &sleeper, "--", "echo", "inside"]).trim(), "inside");
    hosts.ok(&["job", "cancel", &job]);
    std::fs::write(hosts.path("word"), "confidential").unwrap();
    let value = std::fs::File::open(hosts.path("word")).unwrap();
    assert!(hosts.command(&["secret", "set", "WORD"]).stdin(value).status().unwrap().success());
    hosts.ok(&["run", "--secret", "WORD", "--", "sh", "-c", "test -n \"$WORD\""]);
    hosts.network.heal();
    hosts.doctor_becomes_quiet();
    assert_lease_was_kept(&hosts, "w1");
    assert_eq!(task.finish(), 1);
}
