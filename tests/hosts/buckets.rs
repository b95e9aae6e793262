//! A real store that some of the nodes cannot reach.

use std::time::Instant;

use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::hosts::{Hosts, OPERATOR, STORE};
use grey_testkit::wait_until;
use serde_json::json;

fn with_bucket(workers: usize) -> Option<(Hosts, TestBucket)> {
    let hosts = Hosts::new(3)?;
    let bucket = hosts.add_bucket()?;
    hosts.found(workers);
    Some((hosts, bucket))
}

/// Sends a new input to each worker, and gets an output from each.
fn move_files(hosts: &Hosts, workers: usize) {
    hosts.random_file("input", 2_000_000);
    for number in 1..=workers {
        let there = json!({ "constraints": { "labels": { "host": format!("w{number}") } } });
        hosts.succeeds(&hosts.submit_reader("input", there.clone()));
        hosts.submit_writer(2_000_000, there).assert_whole();
    }
}

#[test]
fn server_without_the_bucket_stalls_nobody_and_does_not_lead() {
    let Some((hosts, _bucket)) = with_bucket(3) else { return };
    let earlier = hosts.stored_result();
    for server in [hosts.followers()[0], hosts.leader()] {
        let begun = Instant::now();
        hosts.network.cut(server, &[STORE]);
        move_files(&hosts, 3);
        println!("without the bucket on {server}, 6 tasks took {:.1?}", begun.elapsed());
        hosts.doctor_names("bucket_unreachable", server);
        wait_until("another server leads", || hosts.leader() != server);
        earlier.assert_whole();
        hosts.network.heal();
        hosts.doctor_becomes_quiet();
    }
}

#[test]
fn server_with_a_refused_key_stalls_nobody() {
    let Some((hosts, _bucket)) = with_bucket(3) else { return };
    let server = hosts.followers()[0];
    let restart_with = |key| {
        hosts.stop(server, "TERM");
        hosts.set_variable(server, "AWS_SECRET_ACCESS_KEY", key);
        hosts.start(server);
    };
    restart_with("expired");
    hosts.doctor_names("bucket_unreachable", server);
    move_files(&hosts, 3);
    restart_with(grey_testkit::bucket::SECRET_KEY);
    hosts.doctor_becomes_quiet();
}

#[test]
fn outputs_wait_for_a_bucket_that_nobody_reaches() {
    let Some((hosts, _bucket)) = with_bucket(1) else { return };
    hosts.network.narrow("w1", 40_000);
    let result = hosts.submit_writer(30_000_000, json!({}));
    wait_until("the upload has begun", || hosts.network.sent_bytes("w1") > 5_000_000);
    hosts.network.mute(STORE);
    hosts.doctor_names("bucket_unreachable", "");
    let task = hosts.task_of(&result.job);
    wait_until("the task names its wait", || hosts.ok(&["task", "status", &task]).contains("bucket"));
    assert_eq!(hosts.ok(&["run", "--", "echo", "hi"]), "hi\n");
    hosts.network.heal();
    result.assert_whole();
    hosts.doctor_becomes_quiet();
}

#[test]
fn worker_and_client_without_a_way_to_the_bucket_use_the_servers() {
    let Some((hosts, _bucket)) = with_bucket(1) else { return };
    hosts.network.cut(STORE, &["w1", OPERATOR]);
    for round in 1..=3 {
        let begun = Instant::now();
        move_files(&hosts, 1);
        println!("round {round} took {:.1?}", begun.elapsed());
    }
    assert_eq!(hosts.log("w1").matches("a server relays the file").count(), 1);
    hosts.network.heal();
    wait_until("the worker finds its way", || {
        hosts.log("w1").contains("the bucket answers this worker again")
    });
    hosts.doctor_becomes_quiet();
}
