//! Clocks that are wrong by hours or weeks, in either direction.

use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::hosts::{Hosts, OPERATOR};
use grey_testkit::wait_until;
use serde_json::json;

const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;
/// Enough for a pass of retention.
const WRONG_FOR: Duration = Duration::from_secs(8);

fn with_clocks(servers: usize) -> Option<Hosts> {
    let hosts = Hosts::new(servers)?;
    (hosts.add_clocks(&hosts.servers()) && hosts.add_clocks(&["w1", OPERATOR])).then_some(())?;
    hosts.found(1);
    Some(hosts)
}

/// The output of a cached task, which differs in each real run.
fn cached(hosts: &Hosts, name: &str) -> String {
    hosts.ok(&["run", "--cache=always", "--", "sh", "-c", "head -c 90000 /dev/urandom | base64", name])
}

/// Checks that results, the cache and tokens from before a trouble are whole after it, and that new ones work.
fn loses_nothing(hosts: &Hosts, trouble: impl FnOnce()) {
    let (result, hit) = (hosts.stored_result(), cached(hosts, "before"));
    let token = hosts.ok(&["cluster", "token", "--role", "worker"]);
    hosts.ok(&["schedule", "create", "daily", "--cron", "0 3 * * *", "--", "true"]);
    trouble();
    hosts.doctor_becomes_quiet();
    wait_until("the schedule is due within a day", || {
        let due_ms = hosts.try_json(&["schedule", "show", "daily"]).unwrap_or_default()["next"][0]["at_ms"]
            .as_i64()
            .unwrap();
        due_ms - hosts.try_json(&["cluster", "clock"]).unwrap_or_default()["time_ms"].as_i64().unwrap()
            <= DAY_S * 1_000
    });
    result.assert_whole();
    assert!(cached(hosts, "before") == hit, "the cache has lost a result");
    hosts.stored_result();
    assert!(cached(hosts, "after") == cached(hosts, "after"), "the cache takes no new result");
    hosts.add_worker("w2", &["--join-token", token.trim()]);
    hosts.wait_for_workers(2);
}

fn restart_with_clock(hosts: &Hosts, server: &str, seconds: i64) {
    hosts.stop(server, "TERM");
    hosts.set_clock(server, seconds);
    hosts.start(server);
}

#[test]
fn only_server_loses_nothing_to_a_start_with_a_wrong_clock() {
    for days in [40, -40] {
        let Some(hosts) = with_clocks(1) else { return };
        loses_nothing(&hosts, || {
            restart_with_clock(&hosts, "s1", days * DAY_S);
            std::thread::sleep(WRONG_FOR);
            hosts.doctor_names("clock_", "");
            restart_with_clock(&hosts, "s1", 0);
        });
    }
}

#[test]
fn leader_with_a_wrong_clock_steps_down_and_loses_nothing() {
    let Some(hosts) = with_clocks(3) else { return };
    loses_nothing(&hosts, || {
        let task = hosts.start_long_task(json!({ "disconnect": "5m" }));
        for seconds in [2 * HOUR_S, 40 * DAY_S, -40 * DAY_S] {
            let wrong = hosts.leader();
            hosts.set_clock(wrong, seconds);
            wait_until("another server leads", || hosts.leader() != wrong);
            hosts.doctor_names("clock_skew", wrong);
            let offset = format!("grey_server_clock_offset_seconds{{server=\"{wrong}\"}}");
            wait_until("the leader shows the offset", || {
                hosts
                    .metric(hosts.leader(), &offset)
                    .is_some_and(|offset| (offset - seconds as f64).abs() < 5.0)
            });
            let meanwhile = hosts.stored_result();
            hosts.set_clock(wrong, 0);
            hosts.doctor_becomes_quiet();
            wait_until("it leads again", || hosts.grey(&["cluster", "transfer", wrong]).status == 0);
            meanwhile.assert_whole();
        }
        assert_eq!(task.finish(), 1);
    });
}

#[test]
fn cluster_that_was_off_for_a_month_works_by_itself() {
    for servers in [1, 3] {
        let Some(hosts) = with_clocks(servers) else { return };
        let earlier = hosts.stored_result();
        let nodes = [hosts.servers(), vec!["w1"]].concat();
        nodes.iter().for_each(|node| hosts.power_off(node));
        nodes.iter().chain([&OPERATOR]).for_each(|host| hosts.set_clock(host, 31 * DAY_S));
        nodes.iter().for_each(|node| hosts.start(node));
        hosts.wait_for_workers(1);
        hosts.stored_result();
        assert!(cached(&hosts, "after") == cached(&hosts, "after"), "the cache takes no new result");
        if servers == 1 {
            hosts.doctor_names("clock_step", "");
            earlier.assert_whole();
            hosts.ok(&["cluster", "clock", "--accept"]);
        }
        hosts.doctor_becomes_quiet();
        let expired = hosts.grey(&["job", "result", &earlier.job, "--results", "expired"]);
        assert!(expired.errors.contains("no longer kept"), "{}", expired.errors);
    }
}

#[test]
fn worker_with_a_wrong_clock_signs_the_time_of_the_cluster() {
    let Some(hosts) = with_clocks(1) else { return };
    std::fs::write(hosts.path("root.json"), hosts.ok(&["cluster", "root"])).unwrap();
    for (seconds, offset) in [
        (2 * HOUR_S, "2 hours ahead"),
        (-2 * HOUR_S, "2 hours behind"),
        (40 * DAY_S, "40 days ahead"),
        (-40 * DAY_S, "40 days behind"),
    ] {
        if seconds.abs() > DAY_S {
            restart_with_clock(&hosts, "w1", seconds);
        } else {
            hosts.set_clock("w1", seconds);
        }
        hosts.doctor_names("clock_skew", &format!("w1: its clock is {offset}"));
        let job = hosts.stored_result().job;
        let ended_ms = hosts.json(&["job", "status", &job])["ended_at_ms"].as_u64().unwrap();
        assert!(
            ended_ms.abs_diff(hosts.json(&["cluster", "clock"])["time_ms"].as_u64().unwrap()) < 600_000,
            "{offset}"
        );
        std::fs::write(hosts.path("proof.json"), hosts.ok(&["task", "proof", &hosts.task_of(&job)])).unwrap();
        hosts.ok(&["verify", "--root", "root.json", "proof.json"]);
    }
    hosts.set_clock("w1", 0);
    hosts.doctor_becomes_quiet();
}
