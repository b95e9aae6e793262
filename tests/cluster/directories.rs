//! Directories on their way between a client, servers and workers.

use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::switch::{Switch, Transfer};
use grey_testkit::{finish, is_thorough, wait_until};

/// The ways of a directory to a task and from it, on disks as in a bucket.
const TRANSFERS: [Transfer; 4] = [
    Transfer::SentBy("submit"),
    Transfer::FetchedBy("worker"),
    Transfer::SentBy("worker"),
    Transfer::FetchedBy("server"),
];

#[test]
fn directories_arrive_whole_while_one_node_after_another_is_killed() {
    let cluster = TestCluster::founded_behind_a_switch(3).grown();
    storm(&cluster, cluster.switch(), &[Transfer::FetchedBy("submit")]);
}

/// Sends a directory through 2 tasks and back. The switch stops each of `TRANSFERS` and `more` in its middle, and lets it
/// go on only after nodes that take part in it were killed.
pub(super) fn storm(cluster: &TestCluster, switch: &Switch, more: &[Transfer]) {
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    std::fs::create_dir(cluster.path("p")).unwrap();
    // Fewer files would travel one by one, and not as a directory.
    let (large_files, small_repeats) = if is_thorough() { (12, 2_000) } else { (3, 200) };
    for number in 0..1_200 {
        let repeats = if number % 100 == 0 && number / 100 < large_files { 400_000 } else { small_repeats };
        std::fs::write(cluster.path(&format!("p/{number}")), format!("{number} ").repeat(repeats)).unwrap();
    }
    // Without new data among the outputs, the worker would have nothing to send.
    let job = r#"version = 1
        defaults = { retries = { infrastructure = 50 }, output_limit = "1GiB" }
        task = [
          { name = "a", project = "p", command = ["sh", "-c", "cp * $GREY_OUT; cat 100 200 >$GREY_OUT/new"], outputs = ["*"] },
          { inputs = [{ from = "a" }], command = ["mv", "a", "b"], outputs = ["b"] },
        ]"#;
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    let submit = || {
        let mut submit =
            cluster.command(&["submit", "job.toml", "--key", "once", "--wait", "--results", "r"]);
        submit.env("GREY_ADDR", cluster.advertised_addresses());
        submit.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut left = [&TRANSFERS, more].concat();
    switch.hold(&left);
    let (mut client, mut completed) = (submit(), 0);
    while !left.is_empty() {
        wait_until(&format!("one of {left:?} is in flight"), || {
            // A command may give up in such a storm. Its repetition continues the same job.
            if let Some(status) = client.try_wait().unwrap() {
                assert!(!status.success(), "the results arrived without {left:?}");
                client = submit();
            }
            // Each task gets a wait of its own.
            let now = cluster
                .try_json(&["job", "status", "j1"])
                .and_then(|job| job["counts"]["completed"].as_u64());
            let before = completed;
            completed = before.max(now.unwrap_or(0));
            switch.held().is_some() || completed > before
        });
        let Some((transfer, server)) = switch.held() else { continue };
        let killed = match transfer {
            Transfer::SentBy("worker") | Transfer::FetchedBy("worker") => vec!["w1".to_owned()],
            // Any server may be the one that fetches or relays.
            Transfer::FetchedBy(_) => ["s1", "s2", "s3"].map(str::to_owned).to_vec(),
            Transfer::SentBy(_) => vec![format!("s{server}")],
        };
        for name in &killed {
            cluster.kill_9(name);
            if name == "w1" { cluster.restart_worker(name) } else { cluster.start_server(name) }
        }
        switch.release(transfer);
        left.retain(|other| *other != transfer);
    }
    for task in ["t1", "t2"] {
        let state = || Some(cluster.try_json(&["task", "status", task])?["state"].as_str()?.to_owned());
        wait_until("the task has ended", || {
            !matches!(state().as_deref(), Some("pending" | "assigned" | "running"))
        });
    }
    finish(client);
    let ran = finish(submit());
    assert_eq!(ran.status, 0, "{ran:?}");
    let new = [100, 200].map(|name| std::fs::read(cluster.path(&format!("p/{name}"))).unwrap()).concat();
    std::fs::write(cluster.path("p/new"), new).unwrap();
    let compared = std::process::Command::new("diff")
        .arg("-r")
        .args([cluster.path("p"), cluster.path("r/t2/out/b")])
        .status();
    assert!(compared.unwrap().success());
}
