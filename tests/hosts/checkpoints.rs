//! Tasks whose checkpoints, inputs or outputs wait for a bucket or a slow link.

use std::path::{Path, PathBuf};

use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::hosts::{Hosts, STORE};
use grey_testkit::wait_until;
use serde_json::{Value, json};

/// Its only worker has 1 CPU.
fn with_bucket(flags: &[&str]) -> Option<(Hosts, TestBucket)> {
    let hosts = Hosts::new(1)?;
    let bucket = hosts.add_bucket()?;
    hosts.found(0);
    hosts.add_worker("w1", &[&["--cpus", "1"], flags].concat());
    hosts.wait_for_workers(1);
    Some((hosts, bucket))
}

fn whole_worker() -> Value {
    json!({ "cpu": 1, "retries": { "infrastructure": 0 } })
}

/// Starts a task that writes a checkpoint when it is stopped. Its next attempt copies the one that it gets, and finishes.
fn start_resumable(hosts: &Hosts, bytes: u64) -> (String, PathBuf) {
    let (directory, mut keys) = (hosts.scratch(), whole_worker());
    (keys["resume"], keys["stop_grace"]) = (json!(true), json!("20s"));
    let script = format!(
        r#"cd {}
        if test -e runs; then cp "$GREY_STATE/last" resumed || true; exit; fi
        head -c {bytes} /dev/urandom | tee written >"$GREY_STATE/new"
        trap 'mv "$GREY_STATE/new" "$GREY_STATE/1.done"; exit 1' TERM
        touch runs; while true; do sleep 0.2 || true; done"#,
        directory.display()
    );
    let job = hosts.submit(&script, keys);
    wait_until("the task runs", || directory.join("runs").exists());
    (job, directory)
}

fn has_resumed(directory: &Path) -> bool {
    std::fs::read(directory.join("resumed")).ok() == Some(std::fs::read(directory.join("written")).unwrap())
}

#[test]
fn preempted_task_gives_up_its_cpu_while_its_checkpoint_waits_for_the_bucket() {
    let Some((hosts, _bucket)) = with_bucket(&[]) else { return };
    hosts.ok(&["tenant", "create", "ada"]);
    hosts.ok(&["tenant", "quota", "ada", "--guarantee", "cpu=1"]);
    hosts.ok(&["cluster", "preemption", "on", "--wait", "1s", "--min-run", "0s", "--max-grace", "5s"]);
    let (job, directory) = start_resumable(&hosts, 1_000_000);
    hosts.network.cut(STORE, &["s1", "w1"]);
    hosts.ok(&["run", "-t", "ada", "--cpu", "100m", "--", "true"]);
    let task = hosts.task_of(&job);
    hosts.doctor_names("checkpoint_old", &task);
    assert!(hosts.ok(&["task", "status", &task]).contains("to be stored"));
    assert!(hosts.metric("w1", "grey_worker_unsaved_checkpoint_age_seconds") >= Some(15.0));
    hosts.network.heal();
    hosts.succeeds(&job);
    assert!(has_resumed(&directory));
    hosts.doctor_becomes_quiet();
}

#[test]
fn tasks_give_up_their_cpu_while_their_inputs_or_outputs_wait_for_the_bucket() {
    let Some((hosts, _bucket)) = with_bucket(&[]) else { return };
    hosts.ok(&["node", "drain", "w1"]);
    hosts.random_file("input", 2_000_000);
    let reader = hosts.submit_reader("input", whole_worker());
    let writer = hosts.submit_writer(2_000_000, whole_worker());
    hosts.network.cut(STORE, &["s1", "w1"]);
    hosts.ok(&["node", "uncordon", "w1"]);
    wait_until("the worker holds both, and runs neither", || {
        hosts.metric("w1", r#"grey_worker_attempts{state="waiting"}"#) == Some(2.0)
    });
    hosts.succeeds(&hosts.submit("true", whole_worker()));
    hosts.network.heal();
    hosts.succeeds(&reader);
    writer.assert_whole();
    hosts.doctor_becomes_quiet();
}

#[test]
fn leaving_worker_stays_while_its_last_checkpoint_advances() {
    let Some(hosts) = Hosts::up(3, 0) else { return };
    hosts.add_worker("w1", &["--ephemeral", "--upload-timeout", "15s"]);
    let (job, directory) = start_resumable(&hosts, 36_000_000);
    // The upload takes 72 s, and a worker without uploads leaves after 60 s at the latest.
    hosts.network.narrow("w1", 4_000);
    hosts.signal("w1", "TERM");
    for bytes in [15_000_000, 30_000_000] {
        wait_until("the upload advances", || hosts.network.sent_bytes("w1") > bytes);
    }
    wait_until("the worker exits", || hosts.has_exited("w1"));
    hosts.add_worker("w2", &[]);
    hosts.succeeds(&job);
    assert!(has_resumed(&directory));
    hosts.doctor_becomes_quiet();
}

#[test]
fn leaving_worker_reports_the_checkpoint_that_it_drops() {
    for (timeout, reason) in [("3s", "3 s without progress"), ("1h", "a second signal")] {
        let Some((hosts, _bucket)) = with_bucket(&["--ephemeral", "--upload-timeout", timeout]) else {
            return;
        };
        let (job, directory) = start_resumable(&hosts, 1_000_000);
        let task = hosts.task_of(&job);
        hosts.network.cut(STORE, &["s1", "w1"]);
        hosts.signal("w1", "TERM");
        if timeout == "1h" {
            hosts.doctor_names("checkpoint_old", &task);
            hosts.signal("w1", "TERM");
        }
        wait_until("the worker exits", || hosts.has_exited("w1"));
        assert!(hosts.log("w1").contains("the last checkpoint of a task is dropped"));
        hosts.doctor_names("checkpoint_dropped", &task);
        if timeout == "1h" {
            // A second signal leaves it no time to deregister.
            hosts.ok(&["node", "remove", "w1"]);
        }
        hosts.network.heal();
        hosts.add_worker("w2", &[]);
        hosts.succeeds(&job);
        let status = hosts.ok(&["task", "status", &task]);
        assert!(
            !has_resumed(&directory) && status.contains("lost work") && status.contains(reason),
            "{status}"
        );
        hosts.doctor_becomes_quiet();
    }
}
