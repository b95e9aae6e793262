//! The operator is told: by `grey doctor`, and by a real Prometheus with Grey's rules and dashboard.

use std::io::{Read, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::hosts::{Hosts, METRICS_PORT, OPERATOR};
use grey_testkit::prometheus::{ALERTS, dashboard_queries};
use grey_testkit::{manual, runtime, wait_until};
use serde_json::{Value, json};

const MONITOR: &str = "mon";
const PROMETHEUS_PORT: u16 = 9090;
const MIB: u64 = 1 << 20;
/// `grey doctor` answers within this time, whatever the servers do.
const DOCTOR_LIMIT: Duration = Duration::from_secs(17);

struct Prometheus<'a>(&'a Hosts);

impl Prometheus<'_> {
    /// Scrapes all nodes. The rules have no delays here; `promtool` tests those.
    fn start(hosts: &Hosts) -> Prometheus<'_> {
        let nodes = hosts.network.hosts().into_iter().filter(|host| host != OPERATOR);
        let targets: Vec<String> =
            nodes.map(|node| format!("{}:{METRICS_PORT}", hosts.network.address(&node))).collect();
        let rules = manual::read(ALERTS);
        let rules: Vec<&str> = rules.lines().filter(|line| !line.trim().starts_with("for: ")).collect();
        std::fs::write(hosts.path("alerts.yaml"), rules.join("\n")).unwrap();
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [{"job_name": "grey", "static_configs": [{"targets": targets}]}],
        });
        std::fs::write(hosts.path("prometheus.yaml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.arg("--config.file").arg(hosts.path("prometheus.yaml"));
        command.arg("--storage.tsdb.path").arg(hosts.path("series"));
        hosts.spawn(MONITOR, command);
        let prometheus = Prometheus(hosts);
        wait_until("all nodes are scraped", || prometheus.series("up == 1") == Some(targets.len()));
        prometheus
    }

    /// The number of series that a query yields; `None` if it fails.
    fn series(&self, query: &str) -> Option<usize> {
        let mut stream =
            std::net::TcpStream::connect((self.0.network.address(MONITOR), PROMETHEUS_PORT)).ok()?;
        let request =
            format!("GET /api/v1/query?query={} HTTP/1.0\r\n\r\n", grey_api::percent_encoded(query));
        let mut answer = String::new();
        stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).ok()?;
        let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        answer["data"]["result"].as_array().map(Vec::len)
    }

    #[track_caller]
    fn expect(&self, alert: &str, fires: bool) {
        let query = format!("ALERTS{{alertname='{alert}',alertstate='firing'}}");
        wait_until(&format!("{alert} fires: {fires}"), || self.series(&query) == Some(fires.into()));
    }
}

#[test]
fn lost_workers_are_named_and_every_panel_has_data() {
    if !grey_testkit::require("prometheus") {
        return;
    }
    let Some(hosts) = Hosts::up(3, 3) else { return };
    let prometheus = Prometheus::start(&hosts);
    hosts.stored_result().assert_whole();
    for _ in 0..2 {
        hosts.ok(&["run", "--cache=always", "--", "echo", "cached"]);
    }
    let lookups = "sum(grey_cache_hits_total) == 1 and sum(grey_cache_misses_total) == 1";
    wait_until("the lookups are counted", || prometheus.series(lookups) == Some(1));
    let on = |host| json!({"disconnect": "10m", "constraints": {"labels": {"host": host}}});
    let tasks = ["w1", "w2"].map(|host| hosts.start_long_task(on(host)));
    hosts.doctor_becomes_quiet();
    assert!(hosts.ok(&["doctor"]).contains("clocks    offsets: s1 "));
    prometheus.expect("GreyWorkerLost", false);

    for worker in ["w1", "w2"] {
        hosts.network.cut(worker, &hosts.servers());
        hosts.doctor_names("worker_lost", worker);
    }
    prometheus.expect("GreyWorkerLost", true);
    for query in dashboard_queries() {
        wait_until(&format!("`{query}` has data"), || prometheus.series(&query) > Some(0));
    }

    hosts.network.heal();
    hosts.doctor_becomes_quiet();
    prometheus.expect("GreyWorkerLost", false);
    assert_eq!(tasks.map(|task| task.finish()), [1, 1]);
}

#[test]
fn doctor_answers_with_a_black_holed_leader_and_without_a_majority() {
    if !grey_testkit::require("prometheus") {
        return;
    }
    let Some(hosts) = Hosts::up(3, 1) else { return };
    let (prometheus, result) = (Prometheus::start(&hosts), hosts.stored_result());
    let (leader, follower) = (hosts.leader(), hosts.followers()[0]);
    for (server, condition, subject, alert) in [
        (leader, "server_lost", leader, "GreyServerLost"),
        (follower, "no_leader", "cluster", "GreyNoLeader"),
    ] {
        hosts.network.mute(server);
        let begun = Instant::now();
        let first = hosts.grey(&["doctor"]);
        assert!(begun.elapsed() < DOCTOR_LIMIT, "{:?}: {first:?}", begun.elapsed());
        eprintln!("with {condition}, `grey doctor` took {:?}", begun.elapsed());
        hosts.doctor_names(condition, subject);
        prometheus.expect(alert, true);
    }
    hosts.network.heal();
    hosts.doctor_becomes_quiet();
    prometheus.expect("GreyNoLeader", false);
    prometheus.expect("GreyServerLost", false);
    result.assert_whole();
}

#[test]
fn expiring_issuing_key_is_named_until_it_is_replaced() {
    if !grey_testkit::require("prometheus") {
        return;
    }
    let Some(hosts) = Hosts::new(1).filter(|hosts| hosts.add_clocks(&["s1", OPERATOR])) else { return };
    hosts.found(0);
    let prometheus = Prometheus::start(&hosts);
    let later_s = 65 * 24 * 3_600;
    hosts.stop("s1", "TERM");
    hosts.set_clock("s1", later_s);
    hosts.start("s1");
    hosts.doctor_names("clock_skew", "the server's clock is ahead");
    hosts.set_clock(OPERATOR, later_s);
    hosts.doctor_names("key_expiring", "in 24 day(s)");
    prometheus.expect("GreyIssuingKeyExpires", true);

    hosts.ok(&["cluster", "clock", "--accept"]);
    hosts.ok(&["cluster", "rekey", "--root-key", "root.key"]);
    hosts.doctor_becomes_quiet();
    prometheus.expect("GreyIssuingKeyExpires", false);
}

#[test]
fn worker_that_joins_and_never_connects_is_named() {
    let Some(hosts) = Hosts::up(1, 0) else { return };
    // The worker opens this directory only after it has joined.
    hosts.add_disk("w1", 256 * MIB);
    std::fs::write(hosts.path("w1/blobs"), "").unwrap();
    hosts.add_worker("w1", &[]);
    hosts.doctor_names("worker_not_connected", "w1");
    assert!(hosts.has_exited("w1"));
    std::fs::remove_file(hosts.path("w1/blobs")).unwrap();
    hosts.start("w1");
    hosts.doctor_becomes_quiet();
}

#[test]
fn filling_disks_are_named_early_and_leadership_moves_only_to_a_fitter_server() {
    if !grey_testkit::require("prometheus") {
        return;
    }
    let Some(hosts) = Hosts::new(3) else { return };
    // The floor of these disks is 10 MiB.
    hosts.servers().iter().for_each(|server| hosts.add_disk(server, 200 * MIB));
    hosts.found(1);
    let (prometheus, result) = (Prometheus::start(&hosts), hosts.stored_result());
    let filler = |server: &str| hosts.path(server).join("filler");
    let leave = |server: &str, bytes: u64| {
        let facts = rustix::fs::statvfs(hosts.path(server)).unwrap();
        let mut file = std::fs::File::options().create(true).append(true).open(filler(server)).unwrap();
        std::io::copy(&mut std::io::repeat(0).take(facts.f_bavail * facts.f_frsize - bytes), &mut file)
            .unwrap();
    };
    let is_ready = |server: &str| runtime().block_on(hosts.client(server).get_bytes("/health/ready")).is_ok();
    let (leader, followers) = (hosts.leader(), hosts.followers());

    // A file of 5 MiB no longer fits, although more than twice the floor is free.
    leave(followers[0], 24 * MIB);
    hosts.doctor_names("disk_filling", followers[0]);
    prometheus.expect("GreyDiskIsFilling", true);
    assert!(is_ready(followers[0]));

    leave(followers[0], 8 * MIB);
    leave(leader, 8 * MIB);
    wait_until("the only fit server leads", || hosts.leads(followers[1]));
    wait_until("only it is ready", || is_ready(followers[1]) && !is_ready(leader) && !is_ready(followers[0]));
    hosts.doctor_names("disk_full", leader);

    let term = hosts.status()["term"].as_u64().unwrap();
    leave(followers[1], 8 * MIB);
    wait_until("equally unfit servers are all ready", || hosts.servers().into_iter().all(is_ready));
    // Room for a moment, which is longer than the wait before a handover, does not attract leadership.
    std::fs::remove_file(filler(leader)).unwrap();
    std::thread::sleep(Duration::from_secs(12));
    assert_eq!(hosts.status()["term"], term);
    wait_until("lasting room does", || hosts.leads(leader));

    followers.iter().for_each(|server| std::fs::remove_file(filler(server)).unwrap());
    hosts.doctor_becomes_quiet();
    prometheus.expect("GreyDiskIsFilling", false);
    result.assert_whole();
}
