//! Directories on their way between a client, servers and workers.

use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, wait_until};

#[test]
fn directories_arrive_whole_while_one_node_after_another_is_killed() {
    storm(&TestCluster::of_three(), |cluster, name| cluster.blobs(name));
}

/// Sends a directory through 2 tasks and back, and kills a node each time that `blobs` of it have changed.
pub(super) fn storm(cluster: &TestCluster, blobs: impl Fn(&TestCluster, &str) -> usize) {
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    std::fs::create_dir(cluster.path("p")).unwrap();
    for number in 0..1_200 {
        let repeats = if number % 100 == 0 { 400_000 } else { 2_000 };
        std::fs::write(cluster.path(&format!("p/{number}")), format!("{number} ").repeat(repeats)).unwrap();
    }
    let job = r#"version = 1
        defaults = { retries = { infrastructure = 50 }, output_limit = "1GiB" }
        task = [
          { name = "a", project = "p", command = ["sh", "-c", "cp * $GREY_OUT"], outputs = ["*"] },
          { inputs = [{ from = "a" }], command = ["mv", "a", "b"], outputs = ["b"] },
        ]"#;
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    let submit = || {
        let mut submit =
            cluster.command(&["submit", "job.toml", "--key", "once", "--wait", "--results", "r"]);
        submit.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap()
    };
    let first = submit();
    for name in ["s1", "w1", "s2", "w1", "s3"] {
        let before = blobs(cluster, name);
        let has_ended = || cluster.json(&["job", "status", "j1"]).is_some_and(|job| job["ended"] == true);
        wait_until("it gets more content", || blobs(cluster, name) != before || before > 12 || has_ended());
        cluster.kill_9(name);
        if name == "w1" { cluster.restart_worker(name) } else { cluster.start_server(name) }
    }
    for task in ["t1", "t2"] {
        let state = || Some(cluster.json(&["task", "status", task])?["state"].as_str()?.to_owned());
        wait_until("the task has ended", || {
            !matches!(state().as_deref(), Some("pending" | "assigned" | "running"))
        });
    }
    // A command may give up in such a storm. Its repetition continues the same job.
    finish(first);
    let ran = finish(submit());
    assert_eq!(ran.status, 0, "{ran:?}");
    let compared = std::process::Command::new("diff")
        .arg("-r")
        .args([cluster.path("p"), cluster.path("r/t2/out/b")])
        .status();
    assert!(compared.unwrap().success());
}
