//! Deleted content disappears from every server, also from one that was down. Copies disappear from workers.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

use super::{leader, uploads};

/// The task prints it in capitals, because its record keeps the command.
const SECRET: &str = "CORRECT-HORSE-BATTERY";

/// Whether a server has the text in its history.
fn has_secret(cluster: &TestCluster, server: &str) -> bool {
    let files = std::fs::read_dir(cluster.data_seen(server)).unwrap().flatten();
    let segments = files.filter(|file| file.file_name().to_string_lossy().ends_with(".seg"));
    segments
        .map(|file| std::fs::read(file.path()).unwrap_or_default())
        .any(|content| content.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()))
}

#[test]
fn deleted_content_disappears_from_every_server_also_from_one_that_was_down() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let script = format!("echo {} | tr a-z A-Z; seq 3000 >&2", SECRET.to_lowercase());
    let ran = cluster.grey(&["run", "-q", "--", "sh", "-c", &script]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let servers = ["s1", "s2", "s3"];
    wait_until("every server has the content", || {
        servers.iter().all(|server| has_secret(&cluster, server) && cluster.blobs(server) == 1)
    });
    // When: a follower is down while the content is deleted, and the leader changes afterwards.
    let leading = leader(&cluster).unwrap();
    let (down, next) = match servers.into_iter().filter(|server| *server != leading).collect::<Vec<_>>()[..] {
        [down, next] => (down, next),
        _ => panic!("{leading} is none of the servers"),
    };
    cluster.kill_9(down);
    let deleted = cluster.json(&["job", "delete", "j1"]);
    assert_eq!(deleted["deleted_bytes"], 13_893);
    let refused = cluster.grey(&["task", "logs", "t1"]);
    assert!(refused.errors.contains("is deleted"), "{}", refused.errors);
    let is_clean = |server: &&str| !has_secret(&cluster, server) && cluster.blobs(server) == 0;
    wait_until("the running servers have removed it", || [leading.as_str(), next].iter().all(is_clean));
    cluster.start_server(down);
    wait_until("the third server has removed it, too", || is_clean(&down));
    cluster.kill_9(&leading);
    wait_until("another server leads", || leader(&cluster).is_some_and(|name| name != leading));
    let refused = cluster.grey(&["task", "logs", "t1"]);
    assert!(refused.errors.contains("is deleted"), "{}", refused.errors);
    let ran = cluster.grey(&["task", "proof", "t1", "--out", "p.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

#[test]
fn worker_removes_its_copies_of_inputs_and_outputs_and_fetches_them_again() {
    let cluster = TestCluster::founded(1);
    let (config, input) = (cluster.path("worker.toml"), cluster.path("input"));
    std::fs::write(&config, "[worker]\ncache_time = \"1s\"\n").unwrap();
    std::fs::write(&input, vec![b'x'; 100_000]).unwrap();
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.arg("--config").arg(&config);
    cluster.spawn("w1", worker);
    let run = || {
        let ran = cluster.grey(&["run", "-q", "--stdin", input.to_str().unwrap(), "--", "tr", "x", "y"]);
        assert_eq!((ran.status, ran.text.len()), (0, 100_000), "{}", ran.errors);
    };
    run();
    assert_eq!(cluster.blobs("s1"), 2);
    wait_until("the worker has removed its copies", || cluster.blobs("w1") == 0);
    assert_eq!(cluster.grey(&["task", "logs", "t1"]).text, "y".repeat(100_000));
    run();
}

#[test]
fn new_server_says_that_records_have_expired() {
    // Given: a cluster whose first job has expired, and whose log is compacted.
    let cluster = TestCluster::founded(2);
    cluster.ok(&["submit", cluster.task_file("old", "true").to_str().unwrap()]);
    cluster.ok(&["job", "cancel", "j1"]);
    let retain = |time| {
        cluster.grey(&["cluster", "retention", "--now", "--history", time, "--logs", time, "--results", time])
    };
    let errors = |command: &[&str]| cluster.grey(command).errors;
    wait_until("the job is removed", || {
        retain("1s");
        cluster.json(&["cluster", "status"])["retention"]["removed_segments"].as_u64() > Some(0)
    });
    assert_eq!(retain("90d").status, 0);
    cluster.fill_log();
    // When: a server that has joined later leads.
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("it leads", || {
        cluster.grey(&["cluster", "transfer", "s2"]);
        super::leader(&cluster).as_deref() == Some("s2")
    });
    // Then: it knows that records are missing.
    wait_until("it says so", || errors(&["job", "status", "j1"]).contains("no longer kept"));
    assert!(errors(&["tenant", "usage", "--from", "1h", "-q"]).contains("may be missing"));
}

#[test]
fn upload_with_the_content_of_a_deleted_job_stays() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let printed = cluster.grey(&["run", "--", "seq", "5000"]).text;
    cluster.ok(&["run", "--", "seq", "6000"]);
    cluster.ok(&["job", "delete", "j1"]);
    wait_until("its content is removed", || cluster.blobs("s1") == 1);
    let client = cluster.client(1);
    let upload = client.post_bytes("/v1/blobs", "application/octet-stream", printed.into(), None);
    let _: grey_api::BlobCreated = grey_testkit::runtime().block_on(upload).unwrap();
    // When: another deletion causes a scan before a record names the upload.
    let looked = || cluster.json(&["cluster", "status"])["retention"]["blob_bytes"].as_u64();
    cluster.ok(&["job", "delete", "j2"]);
    wait_until("a scan has found only the upload", || looked() == Some(23_893));
}

#[test]
fn deletion_keeps_identical_uploads_when_inputs_have_a_short_retention() {
    let (cluster, runtime) = (TestCluster::founded(1), grey_testkit::runtime());
    cluster.start_worker("w1");
    wait_until("the cluster has retention times", || {
        cluster.grey(&["cluster", "retention", "--inputs", "24h"]).status == 0
    });
    let script = "seq 5000; seq 6000 >&2; seq 70000 >$GREY_OUT/x";
    cluster.ok(&["run", "--out", "x", "--", "sh", "-c", script]);
    let tenant = uploads::client(&cluster, 1, &uploads::limited_tenant(&cluster));
    for (client, last) in [(tenant, 5_000), (cluster.client(1), 6_000)] {
        let lines: String = (1..=last).map(|number: u32| number.to_string() + "\n").collect();
        runtime.block_on(client.post_blob(lines.into())).unwrap();
    }
    cluster.ok(&["job", "delete", "j1"]);
    let looked = || cluster.json(&["cluster", "status"])["retention"]["blob_bytes"].as_u64();
    wait_until("a scan has removed only the output file", || looked() == Some(23_893 + 28_893));
}

#[test]
fn deletion_keeps_content_that_a_running_attempt_may_have_uploaded() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    // The upload below then gets no longer promise than that of a worker.
    wait_until("the cluster has retention times", || {
        cluster.grey(&["cluster", "retention", "--inputs", "24h"]).status == 0
    });
    let script = "seq 5000; seq 6000 >&2";
    let printed = cluster.grey(&["run", "--", "sh", "-c", script]).text;
    cluster.ok(&["submit", cluster.task_file("slow", "sleep 600").to_str().unwrap()]);
    wait_until("it runs", || cluster.json(&["task", "status", "t2"])["state"] == "running");
    // Once it is pruned, the server cannot tell this upload from that of the attempt, whose report is still to come.
    let client = uploads::client(&cluster, 1, &uploads::limited_tenant(&cluster));
    grey_testkit::runtime().block_on(client.post_blob(printed.into())).unwrap();
    cluster.ok(&["tenant", "prune", "red"]);
    cluster.ok(&["job", "delete", "j1"]);
    let looked = || cluster.json(&["cluster", "status"])["retention"]["blob_bytes"].as_u64();
    wait_until("a scan has removed only the other stream", || looked() == Some(23_893));
}

#[test]
fn attempts_on_a_worker_share_the_download_of_an_input() {
    const INPUT_BYTES: usize = 16 << 20;
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    std::fs::write(cluster.path("input"), vec![b'x'; INPUT_BYTES]).unwrap();
    let task = serde_json::json!({ "command": ["true"], "count": 8, "cpu": "10m", "stdin": "input" });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    let most = std::thread::scope(|scope| {
        let job = scope.spawn(|| cluster.ok(&["submit", "job.json", "--wait"]));
        let mut most = 0;
        while !job.is_finished() {
            let incoming = std::fs::read_dir(cluster.data_seen("w1").join("blobs/incoming"));
            most = most.max(incoming.map_or(0, Iterator::count));
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        most
    });
    assert!(most <= 1, "{most} downloads at once");
}
