//! Prices and bills, through the real binary.

use std::fs;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};
use serde_json::{Value, json};

fn submit(home: &Home, task: &Value, flags: &[&str]) {
    fs::write(home.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    home.ok(&[&["submit", "job.json"], flags].concat());
}

fn usage(home: &Home) -> Value {
    home.json(&["tenant", "usage"])["rows"][0].clone()
}

/// Writes the bill, and returns the row that the cluster reports and the row that `grey verify` computes.
fn billed(home: &Home) -> (Value, Value) {
    fs::write(home.path("root.json"), home.ok(&["cluster", "root"])).unwrap();
    let report = home.json(&["tenant", "usage", "--bill", "bill.jsonl"]);
    let verified = home.json(&["verify", "--root", "root.json", "bill.jsonl"]);
    let prices = report.get("prices").cloned().unwrap_or(json!([]));
    assert_eq!((&verified["holds"], &verified["prices"]), (&json!(true), &prices));
    let mut reported = report["rows"][0].clone();
    reported.as_object_mut().unwrap().retain(|name, _| !["started", "waiting_ms"].contains(&name.as_str()));
    (reported, verified["usage"][0].clone())
}

#[test]
fn cancelled_attempt_is_billed_with_its_signed_usage() {
    let home = Home::new();
    home.ok(&["cluster", "prices", "currency=EUR", "cpu_hour=3600"]);
    let script = "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done; echo result 42; sleep 600";
    submit(&home, &json!({ "command": ["sh", "-c", script] }), &[]);
    wait_until("it has the result", || home.grey(&["task", "logs", "t1"]).text.contains("result 42"));
    home.ok(&["job", "cancel", "j1"]);
    wait_until("its worker reports the end", || usage(&home)["cancelled"] == 1);

    let (reported, verified) = billed(&home);
    assert_eq!(reported, verified);
    let cpu_ms = reported["cpu_ms"].as_u64().unwrap();
    assert!(cpu_ms > 20, "{reported}");
    assert_eq!(reported["cost_micros"].as_u64().unwrap() / 1_000, cpu_ms, "1 EUR a second");
    let text = home.ok(&["verify", "--root", "root.json", "bill.jsonl"]);
    assert!(text.contains("COST EUR") && text.contains("cpu_hour=3600"), "{text}");
    let proofs = home.grey(&["tenant", "usage", "--proofs", "proofs.jsonl"]);
    assert!(proofs.errors.contains("0 proof(s)") && proofs.errors.contains("--bill"), "{}", proofs.errors);
}

#[test]
fn new_prices_leave_the_cost_of_past_usage_and_are_audited() {
    let home = Home::new();
    assert!(home.grey(&["cluster", "prices", "cpu_hour=1"]).errors.contains("need a currency"));
    assert!(home.grey(&["cluster", "prices", "cpus=1"]).errors.contains("reserved_cpu_hour"));
    home.ok(&["cluster", "prices", "currency=EUR", "reserved_cpu_hour=3600"]);
    submit(&home, &json!({ "command": ["sleep", "0.3"], "cpu": "500m" }), &["--wait"]);
    let before = usage(&home);
    let cost = before["cost_micros"].as_u64().unwrap();
    assert!(cost >= 150_000 && cost / 1_000 == before["reserved_cpu_ms"], "{before}");

    let past = home.grey(&["cluster", "prices", "--from", "2020-01-01", "reserved_cpu_hour=1"]);
    assert!(past.status != 0 && past.errors.contains("in the past"), "{}", past.errors);
    home.ok(&["cluster", "prices", "reserved_cpu_hour=0", "cpu_hour=0.5"]);
    let listed = home.ok(&["cluster", "prices", "--from", "2999-01-01", "gpu_hour=2"]);
    assert!(listed.lines().last().unwrap().ends_with("cpu_hour=0.5 gpu_hour=2"), "{listed}");
    assert_eq!(usage(&home), before);
    let audit = home.ok(&["audit", "list", "--json"]);
    assert!(audit.contains("cluster.prices") && audit.contains("reserved_cpu_hour 3600.000000"), "{audit}");

    home.ok(&["cluster", "prices", "currency=USD"]);
    let mixed = home.grey(&["tenant", "usage"]);
    assert!(mixed.errors.contains("currency changes") && !mixed.text.contains("COST"), "{}", mixed.text);
}

#[test]
fn devices_and_stored_content_have_prices() {
    let home = Home::new();
    let started = home.command(&["cluster", "status"]).env("GREY_WORKER_DEVICES", "gpu=2").output().unwrap();
    assert!(started.status.success());
    home.ok(&["cluster", "prices", "currency=EUR", "gpu_hour=3600", "storage_gib_month=1000000"]);
    let script = "head -c 20000000 /dev/zero; sleep 0.3";
    submit(&home, &json!({ "command": ["sh", "-c", script], "devices": { "gpu": 2 } }), &["--wait"]);
    // A change of the prices ends a measurement.
    home.ok(&["cluster", "prices", "cpu_hour=0.000001"]);
    wait_until("the report has the measurement", || usage(&home)["stored_mib_s"].as_u64() > Some(0));
    let (reported, verified) = billed(&home);
    assert_eq!(reported, verified);
    let gpu_ms = reported["device_ms"]["gpu"].as_u64().unwrap();
    assert!(
        gpu_ms >= 600 && reported["cost_micros"].as_u64().unwrap() > gpu_ms * 1_000 + 1_000,
        "{reported}"
    );
    let csv = home.ok(&["tenant", "usage", "--csv"]);
    assert!(csv.lines().next().unwrap().ends_with("cost,currency,stored_mib_s,device_ms.gpu"), "{csv}");
}

#[test]
fn bill_has_each_certificate_once_and_refuses_changes() {
    let home = Home::new();
    submit(&home, &json!({ "executor": "noop", "count": 2_500 }), &["--wait"]);
    let (reported, verified) = billed(&home);
    assert_eq!((&reported, &verified["completed"]), (&verified, &json!(2_500)));
    home.ok(&["tenant", "usage", "--proofs", "proofs.jsonl"]);
    let [bill, proofs] =
        ["bill.jsonl", "proofs.jsonl"].map(|name| fs::read_to_string(home.path(name)).unwrap());
    assert!(bill.len() > 4 << 20, "it has several pages");
    assert!(bill.len() * 2 < proofs.len(), "{} and {} bytes", bill.len(), proofs.len());
    let of_kind =
        |kind: &str| -> Vec<&str> { bill.lines().filter(|line| line[2..].starts_with(kind)).collect() };
    assert_eq!(of_kind("certificate").len(), 2, "those of the worker and of the server");

    let attempt = of_kind("attempt")[0];
    let (head, _) = bill.split_once(attempt).unwrap();
    let from_ms = serde_json::from_str::<Value>(head.lines().next().unwrap()).unwrap()["from_ms"].to_string();
    for (changed, refusal) in [
        (format!("{head}{attempt}\n{attempt}\n"), "twice"),
        (format!("{head}{}\n", attempt.replace("\"cpu_time_us\":0", "\"cpu_time_us\":9")), "signed root"),
        (format!("{}{attempt}\n", head.replace(of_kind("certificate")[0], "")), "no earlier line"),
        (format!("{}{attempt}\n", head.replacen(&from_ms, &format!("{from_ms}0"), 1)), "period"),
    ] {
        fs::write(home.path("changed.jsonl"), changed).unwrap();
        let ran = home.grey(&["verify", "--root", "root.json", "changed.jsonl"]);
        assert!(ran.status == 1 && ran.text.contains(refusal), "{refusal}: {}{}", ran.text, ran.errors);
    }
}
