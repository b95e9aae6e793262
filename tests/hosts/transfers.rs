//! Large files over links that are slow or break. The kernel counts the bytes.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::hosts::Hosts;
use grey_testkit::wait_until;
use serde_json::{Value, json};

const MB: u64 = 1_000_000;
/// 5 MB/s.
const SLOW_KILOBITS: u32 = 40_000;

fn without_retries() -> Value {
    json!({ "retries": { "infrastructure": 0 } })
}

/// Drops the link of `w1` for 5 s after each fourth of a transfer, and returns the bytes on that link.
fn bytes_over_a_flapping_link(hosts: &Hosts, size_bytes: u64, submit: impl FnOnce() -> String) -> u64 {
    let carried = || hosts.network.sent_bytes("w1") + hosts.network.received_bytes("w1");
    let (before, job) = (carried(), submit());
    for fourth in 1..4 {
        wait_until("the transfer advances", || carried() - before > fourth * size_bytes / 4);
        hosts.network.cut("w1", &hosts.servers());
        std::thread::sleep(Duration::from_secs(5));
        hosts.network.heal();
    }
    hosts.succeeds(&job);
    carried() - before
}

#[test]
fn transfers_continue_after_the_link_has_dropped() {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    hosts.network.narrow("w1", SLOW_KILOBITS);
    hosts.random_file("input", 100 * MB);
    let input =
        bytes_over_a_flapping_link(&hosts, 100 * MB, || hosts.submit_reader("input", without_retries()));
    let mut result = None;
    let output = bytes_over_a_flapping_link(&hosts, 100 * MB, || {
        result.insert(hosts.submit_writer(100 * MB, json!({ "disconnect": "1h" }))).job.clone()
    });
    println!("100 MB cost {} MB as an input, and {} MB as an output", input / MB, output / MB);
    assert!(input.max(output) < 125 * MB);
    result.unwrap().assert_whole();
    hosts.doctor_becomes_quiet();
}

#[test]
fn transfers_finish_although_every_connection_breaks() {
    let Some(hosts) = Hosts::new(3) else { return };
    hosts.network.add_host("w1");
    for host in ["w1", "s3"] {
        hosts.network.reset_connections_after(host, 12 * MB);
    }
    hosts.found(1);
    hosts.random_file("input", 60 * MB);
    hosts.succeeds(&hosts.submit_reader("input", without_retries()));
    hosts.submit_writer(60 * MB, without_retries()).assert_whole();
    let carried = [hosts.network.received_bytes("w1"), hosts.network.sent_bytes("w1")];
    assert!(carried.iter().all(|bytes| *bytes < 100 * MB), "{carried:?}");
    hosts.doctor_becomes_quiet();
}

#[test]
fn doctor_names_a_transfer_that_stands_still() {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    hosts.random_file("input", 10 * MB);
    // Handshakes and small packets still pass, so that the worker can report it.
    let rule = "type filter hook input priority 0; ct bytes > 50000 meta length > 1400 drop";
    hosts.network.nft("w1", &format!("table ip mtu {{ chain input {{ {rule}; }}; }}"));
    let job = hosts.submit_reader("input", without_retries());
    hosts.doctor_names("transfer_stuck", "w1");
    hosts.network.nft("w1", "delete table ip mtu");
    hosts.succeeds(&job);
    hosts.doctor_becomes_quiet();
}

#[test]
fn no_server_sends_more_than_half_of_an_input_that_9_workers_share() {
    let Some(hosts) = Hosts::up(3, 9) else { return };
    for size_bytes in [2 * MB, 50 * MB] {
        let sent = || ["s1", "s2", "s3"].map(|server| hosts.network.sent_bytes(server));
        hosts.random_file("input", size_bytes);
        let before = sent();
        let on = |number| json!({ "constraints": { "labels": { "host": format!("w{number}") } } });
        let jobs: Vec<String> = (1..=9).map(|number| hosts.submit_reader("input", on(number))).collect();
        jobs.iter().for_each(|job| hosts.succeeds(job));
        let bytes: Vec<u64> = sent().iter().zip(before).map(|(after, before)| after - before).collect();
        let total: u64 = bytes.iter().sum();
        println!("for an input of {size_bytes} bytes, the servers sent {bytes:?}");
        assert!(total >= 9 * size_bytes && bytes.iter().all(|sent| 2 * sent <= total));
    }
}

#[test]
fn slow_server_does_not_hold_up_an_input() {
    let Some(hosts) = Hosts::up(3, 2) else { return };
    hosts.random_file("input", 90 * MB);
    let read_on = |worker: &str| {
        hosts.succeeds(
            &hosts.submit_reader("input", json!({ "constraints": { "labels": { "host": worker } } })),
        );
    };
    read_on("w1");
    let slow = hosts.followers()[0];
    wait_until("it has its copy", || hosts.network.received_bytes(slow) > 90 * MB);
    hosts.network.narrow(slow, SLOW_KILOBITS / 10);
    let before = hosts.network.sent_bytes(slow);
    read_on("w2");
    let sent = hosts.network.sent_bytes(slow) - before;
    assert!(sent < 10 * MB, "it has sent {sent} bytes of its share of 30 MB");
    assert!(hosts.metric("w2", r#"grey_transfer_bytes_total{direction="received"}"#) >= Some(90e6));
}

#[test]
fn server_forwards_an_output_while_it_receives_it() {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    hosts.network.narrow("w1", SLOW_KILOBITS);
    let result = hosts.submit_writer(60 * MB, json!({}));
    wait_until("2 servers have a part", || {
        hosts.servers().iter().filter(|server| hosts.network.received_bytes(server) > 10 * MB).count() >= 2
    });
    assert!(hosts.network.sent_bytes("w1") < 50 * MB);
    result.assert_whole();
}

#[test]
fn many_output_files_arrive_whether_they_are_packed_or_not() {
    let Some(hosts) = Hosts::up(3, 1) else { return };
    for files in [1_000, 1_100] {
        let (begun, results) = (Instant::now(), hosts.scratch());
        let script = format!("cd $GREY_OUT; head -c {} /dev/urandom | split -a 3 -b 8000", files * 8_000);
        let job = hosts.submit(&script, json!({ "outputs": ["x*"] }));
        hosts.succeeds(&job);
        println!("{files} output files took {:.1?}", begun.elapsed());
        hosts.ok(&["job", "result", &job, "--by-stage", "--results", results.to_str().unwrap()]);
        assert_eq!(std::fs::read_dir(results.join("work")).unwrap().count(), files);
    }
}

#[test]
fn follower_without_room_is_named_and_fetches_its_copies_later() {
    let Some(hosts) = Hosts::new(3) else { return };
    hosts.add_disk("s3", 256 * MB);
    hosts.found(1);
    let filler = hosts.random_file("s3/filler", 170 * MB);
    let result = hosts.submit_writer(60 * MB, json!({}));
    result.assert_whole();
    hosts.doctor_names("missing_copies", "s3");
    assert_eq!(hosts.metric("s3", "grey_missing_copies"), Some(1.0));
    assert!(hosts.log("s3").contains("cannot copy files"));
    std::fs::remove_file(filler).unwrap();
    hosts.doctor_becomes_quiet();
    assert!(hosts.network.received_bytes("s3") > 60 * MB);
}
