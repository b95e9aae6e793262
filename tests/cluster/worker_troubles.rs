//! A worker's report reaches the operator and the task's tenant, as far as it is about that worker. The test sends the
//! report itself, with the keys of a real worker.

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::channel::{connect, credentials};
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, runtime, wait_until};
use grey_wire::{NodePlaneClient, NodeTrouble, ReportTroublesRequest};

/// Reports to the follower as `w1`, and claims to be `w2`.
fn report(cluster: &TestCluster, troubles: &[(&str, u64, &str)]) {
    let identity = credentials(&cluster.path("w1"));
    let status = cluster.json(&["cluster", "status"]);
    let id = status["cluster"].as_str().unwrap().parse().unwrap();
    let follower = cluster.address(if status["leader"] == 1 { 2 } else { 1 }).replace("https://", "");
    let other: Digest = cluster.node("w2").unwrap()["id"].as_str().unwrap().parse().unwrap();
    let troubles = troubles.iter().map(|&(condition, task, detail)| NodeTrouble {
        condition: condition.to_owned(),
        task,
        detail: detail.to_owned(),
    });
    let request = ReportTroublesRequest { troubles: troubles.collect(), worker: other.0.to_vec().into() };
    runtime().block_on(async {
        let mut client = NodePlaneClient::new(connect((id, &follower), Some(&identity)).await.unwrap());
        client.report_troubles(request).await.unwrap();
    });
}

#[test]
fn worker_speaks_only_of_itself_and_its_attempts_and_is_named_when_lost() {
    let cluster = TestCluster::founded(2);
    cluster.start_new_server(2, &cluster.token("server"));
    let job = cluster.task_file("long", "sleep 300");
    for (worker, task) in [("w1", "t1"), ("w2", "t2")] {
        cluster.start_worker(worker);
        cluster.ok(&["submit", job.to_str().unwrap()]);
        wait_until("the task runs", || {
            cluster.try_json(&["task", "status", task]).is_some_and(|task| task["state"] == "running")
        });
        cluster.ok(&["node", "cordon", "w1"]);
    }
    wait_until("all is well", || cluster.voters() == 2 && cluster.grey(&["doctor"]).status == 0);
    cluster.ok(&["tenant", "create", "red"]);
    let red = cluster.json(&["token", "create", "ada", "--role", "tenant-admin", "--tenant", "red"]);

    let long = format!("slow\nok\x1b[2J{}", "x".repeat(9_000));
    let troubles = [
        ("checkpoint_old", 1, "unsaved"),
        ("transfer_stuck", 0, &long),
        ("checkpoint_old", 2, "forged"),
        ("bucket_unreachable", 0, "forged"),
        ("unknown", 0, "forged"),
    ];
    // A report expires, so each look gets a fresh one.
    let shown = |command: &[&str]| {
        report(&cluster, &troubles);
        cluster.grey(command)
    };
    let doctor = shown(&["doctor"]);
    assert!(doctor.status == 1 && doctor.text.contains("w1: t1: unsaved [checkpoint_old]"), "{doctor:?}");
    assert!(
        doctor.text.lines().any(|line| line.contains("w1: slow ok [2J") && line.len() < 500),
        "{doctor:?}"
    );
    assert!(!doctor.text.contains("forged") && !shown(&["task", "status", "t2"]).text.contains("forged"));
    for command in
        [&["task", "status", "t1"][..], &["task", "explain", "t1"], &["cluster", "status"], &["top"]]
    {
        assert!(shown(command).text.contains("unsaved"), "{command:?}");
        let as_red = Ran::of(
            cluster.command(command).env("GREY_TOKEN", red["token"].as_str().unwrap()).output().unwrap(),
        );
        assert!(!format!("{}{}", as_red.text, as_red.errors).contains("unsaved"), "{as_red:?}");
    }
    report(&cluster, &[]);
    cluster.ok(&["doctor"]);

    cluster.ok(&["node", "uncordon", "w1"]);
    cluster.kill_9("w2");
    wait_until("the worker is lost", || cluster.workers() == 1);
    let doctor = cluster.grey(&["doctor"]);
    assert!(doctor.status == 1 && doctor.text.contains("BAD  workers   w2 is lost"), "{doctor:?}");
}
