//! `grey bench` against a cluster that runs already.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_api::ClusterStatus;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, finish, kill};

#[test]
fn bench_measures_named_cluster_and_reports_its_address() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let address = format!("unix:{}", home.data().join("grey.sock").display());
    let status = || -> ClusterStatus { serde_json::from_value(home.json(&["cluster", "status"])).unwrap() };
    let before = status().tasks_submitted;
    let ran = home.grey(&[
        "bench",
        "--addr",
        &address,
        "--json",
        "--tasks",
        "40",
        "--batch",
        "10",
        "--samples",
        "3",
        "--processes",
        "2",
    ]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let report: serde_json::Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!(report["cluster"], address.as_str());
    assert_eq!((&report["noop_distinct"]["tasks"], &report["processes"]["tasks"]), (&40.into(), &2.into()));
    assert!(
        report["processes"]["node_cpu_us_per_task"].is_null(),
        "nobody knows that of a cluster elsewhere"
    );
    assert!(ran.errors.contains(&address), "{}", ran.errors);
    // Three samples of two latencies, two figures of 40 tasks and one of 2: every one of them ran there.
    assert_eq!(status().tasks_submitted - before, 6 + 80 + 2);

    let refused = home.grey(&["bench", "--addr", &address, "--dir", "elsewhere"]);
    assert_eq!(refused.status, 2);
    assert!(refused.errors.contains("--dir sets the directory of a temporary cluster"), "{}", refused.errors);
}

/// Runs the benchmark until it prints a text, and ends it by a signal.
fn stop_at(home: &Home, arguments: &[&str], text: &str, (signal, status): (&str, i32)) {
    let mut bench =
        home.command(&[&["bench", "--only", "commit", "--samples", "10000000"], arguments].concat());
    let mut bench = bench.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    assert!(BufReader::new(bench.stderr.as_mut().unwrap()).lines().any(|line| line.unwrap().contains(text)));
    kill(i32::try_from(bench.id()).unwrap(), signal);
    assert_eq!(finish(bench).status, status);
}

#[test]
fn stopped_bench_leaves_no_directory_and_no_jobs() {
    let home = Home::new();
    std::fs::create_dir(home.path("own")).unwrap();
    stop_at(&home, &["--dir", "own"], "commit latency", ("INT", 130));
    assert_eq!(std::fs::read_dir(home.path("own")).unwrap().count(), 0);

    // This task takes the only place of the tenant.
    home.ok(&["tenant", "quota", "default", "--max-concurrent", "1"]);
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    let address = format!("unix:{}", home.data().join("grey.sock").display());
    stop_at(&home, &["--addr", &address], "j2 waits: ", ("TERM", 143));
    assert_eq!(home.json(&["job", "status", "j2"])["state"], "cancelled");
}

#[test]
fn bench_fails_if_its_tasks_are_cancelled() {
    let home = Home::new();
    home.ok(&["tenant", "quota", "default", "--max-concurrent", "1"]);
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    let address = format!("unix:{}", home.data().join("grey.sock").display());
    let mut bench = home.command(&["bench", "--addr", &address, "--only", "processes", "--processes", "1"]);
    let bench = bench.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    grey_testkit::wait_until("its job is cancelled", || home.grey(&["job", "cancel", "j2"]).status == 0);
    let ran = finish(bench);
    assert!(ran.status != 0 && ran.errors.contains("job j2 did not complete"), "{ran:?}");
}
