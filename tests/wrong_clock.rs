//! A local cluster that starts with a wrong clock.

use grey_api::ClockStatus;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, require, wait_until};
use serde_json::{Value, json};

/// Runs a command with a shifted clock, which a cluster that it starts keeps.
fn grey_at(home: &Home, shift: &str, arguments: &[&str]) -> Ran {
    let mut command = home.command(arguments);
    command.env(
        "LD_PRELOAD",
        format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH),
    );
    command.envs([("FAKETIME", shift), ("FAKETIME_DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")]);
    // The shortest retention time sets the interval of scans.
    Ran::of(command.env("GREY_RETAIN_LOGS", "2s").output().unwrap())
}

/// Restarts the cluster, checks the proof of a new task, and waits for a scan.
fn restart_at(home: &Home, shift: &str) {
    home.ok(&["down"]);
    assert_eq!(grey_at(home, shift, &["run", "--proof", "proof.json", "--", "true"]).status, 0);
    let verified = home.grey(&["verify", "proof.json"]);
    assert_eq!(verified.status, 0, "{shift}: {}{}", verified.text, verified.errors);
    wait_until("a scan has ended", || retention(home)["looked_at_ms"].is_u64());
}

fn retention(home: &Home) -> Value {
    home.get::<Value>("/v1/cluster").unwrap()["retention"].take()
}

#[test]
fn results_outlast_wrong_clocks_until_the_operator_accepts_one() {
    if !require("libfaketime") {
        return;
    }
    let home = Home::new();
    let script = "head -c 100000 /dev/urandom > $GREY_OUT/o";
    let ran = grey_at(&home, "+0d", &["run", "--out", "o", "--results", "first", "--", "sh", "-c", script]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    home.ok(&["cluster", "retention", "--results", "1d"]);
    for shift in ["+40d", "-40d", "+0d", "+41d"] {
        restart_at(&home, shift);
        let fetched = home.grey(&["job", "result", "j1", "--results", &format!("at{shift}")]);
        assert_eq!(fetched.status, 0, "{shift}: {}", fetched.errors);
        assert_eq!(retention(&home)["removed_blobs"], json!(0), "{shift}");
        assert_eq!(retention(&home)["planned"]["times"], json!({ "results_ms": 86_400_000 }), "{shift}");
    }
    assert!(home.get::<ClockStatus>("/v1/cluster/clock").unwrap().retention_delay_ms > 40 * 86_400_000);
    let refused = home.grey(&["cluster", "clock", "--accept"]);
    assert!(refused.status != 0 && refused.errors.contains("differ by 41 days"), "{}", refused.errors);
    let accepted = grey_at(&home, "+41d", &["cluster", "clock", "--accept"]);
    assert!(accepted.text.contains("on time"), "{}{}", accepted.text, accepted.errors);
    wait_until("the result is removed", || retention(&home)["removed_blobs"] == json!(1));
    wait_until("the shorter time is in force", || retention(&home)["results_ms"] == 86_400_000);
}
