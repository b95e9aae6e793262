//! Servers that hang: their connections stay open, and nothing answers.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use bytes::Bytes;
use grey_api::ErrorCode;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{code, finish, kill, wait_until};

use super::leader;

#[test]
fn task_keeps_running_when_the_leader_hangs() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    let starts = cluster.path("starts");
    let file = cluster.task_file("long", &format!("echo >> '{}'; sleep 600", starts.display()));
    cluster.ok(&["submit", file.to_str().unwrap()]);
    let started = || std::fs::read(&starts).map_or(0, |lines| lines.len());
    let survives = || {
        wait_until("the task runs, and all servers have the same state", || {
            let task = cluster.try_json(&["task", "status", "t1"]);
            let runs = |task: serde_json::Value| task["state"] == "running" && task["attempt"] == started();
            task.is_some_and(runs) && cluster.states_agree(3)
        });
        let (before, hung) = (started(), cluster.process_id(&leader(&cluster).unwrap()));
        kill(hung, "STOP");
        // The fault lasts for longer than the lease.
        std::thread::sleep(std::time::Duration::from_secs(5));
        kill(hung, "CONT");
        // The worker runs another task only after it has reported on the first.
        cluster.ok(&["run", "--cpu", "0.01", "--", "true"]);
        let task = cluster.json(&["task", "status", "t1"]);
        task["state"] == "running" && task["attempt"] == before
    };
    // On a busy machine, an election can take longer than the lease.
    assert!((0..3).any(|_| survives()), "{}", cluster.said("w1"));
    assert!(cluster.said("w1").contains("the server is silent"), "{}", cluster.said("w1"));
}

#[test]
fn connected_clients_leave_a_server_that_hangs() {
    streams_end_although_server_hangs(&TestCluster::of_three(), "s1");
}

#[test]
fn streams_through_a_follower_continue_when_the_leader_hangs() {
    let cluster = TestCluster::of_three();
    wait_until("a follower is the first server of the clients", || {
        cluster.grey(&["cluster", "transfer", "s3"]);
        leader(&cluster).as_deref() == Some("s3")
    });
    streams_end_although_server_hangs(&cluster, "s3");
}

fn streams_end_although_server_hangs(cluster: &TestCluster, server: &str) {
    cluster.start_worker("w1");
    let go = cluster.path("go");
    let script = format!("echo begun; until test -e '{}'; do sleep 0.05; done; echo over", go.display());
    let file = cluster.task_file("long", &script);
    cluster.ok(&["submit", file.to_str().unwrap()]);
    let start = |arguments: &[&str]| {
        let mut command = cluster.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let (waiting, mut following) = (start(&["job", "wait", "j1"]), start(&["job", "logs", "j1", "--follow"]));
    let mut submitting = start(&["submit", "-", "-o", "jsonl"]);
    let mut input = submitting.stdin.take().unwrap();
    writeln!(input, r#"{{"executor":"noop"}}"#).unwrap();
    let mut jobs = BufReader::new(submitting.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(jobs.next().is_some() && lines.next().unwrap().ends_with("begun"));
    // When: the server hangs until the clients have ended.
    kill(cluster.process_id(server), "STOP");
    std::fs::write(&go, "").unwrap();
    writeln!(input, r#"{{"executor":"noop"}}"#).unwrap();
    drop(input);
    for client in [waiting, following, submitting] {
        let ran = finish(client);
        assert_eq!(ran.status, 0, "{}", ran.errors);
    }
    assert_eq!(jobs.count(), 1);
    assert!(lines.last().unwrap().ends_with("over"));
    kill(cluster.process_id(server), "CONT");
}

#[test]
fn uploads_downloads_and_cancels_are_repeated_when_the_leader_hangs() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("a follower is the first server of the client", || {
        cluster.grey(&["cluster", "transfer", "s3"]);
        leader(&cluster).as_deref() == Some("s3") && cluster.workers() == 1 && cluster.states_agree(3)
    });
    std::fs::write(cluster.path("input"), "x".repeat(300_000)).unwrap();
    cluster.ok(&["run", "--", "seq", "50000"]);
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    kill(cluster.process_id("s3"), "STOP");
    let commands: [&[&str]; 5] = [
        &["run", "--cpu", "0.01", "--in", "input", "--", "cat", "input", "input"],
        &["job", "logs", "j1"],
        &["job", "result", "j1", "--results", "results"],
        &["job", "cancel", "j2"],
        &["cluster", "snapshot", "backup"],
    ];
    let ran = std::thread::scope(|scope| {
        let cluster = &cluster;
        commands.map(|arguments| scope.spawn(move || cluster.grey(arguments))).map(|ran| ran.join().unwrap())
    });
    kill(cluster.process_id("s3"), "CONT");
    for (arguments, ran) in commands.iter().zip(&ran) {
        assert_eq!(ran.status, 0, "{arguments:?}: {}", ran.errors);
    }
    assert_eq!((ran[0].text.len(), ran[1].text.lines().count()), (600_000, 50_000));
    assert!(std::fs::read_to_string(cluster.path("results/t1/stdout")).unwrap().ends_with("\n50000\n"));
}

#[test]
fn upload_through_a_follower_ends_when_the_leader_hangs() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let client = cluster.client(if leads == "s1" { 2 } else { 1 }).with_retries(None);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (sender, pieces) = tokio::sync::mpsc::channel(1);
    let upload = runtime.spawn(async move {
        client.post_pieces("/v1/blobs", "application/octet-stream", pieces, None).await.map(drop)
    });
    // The body keeps moving into the buffers of the connection, so only a probe shows that the leader hangs.
    let send = || drop(sender.try_send(Ok(Bytes::from("x"))));
    send();
    let incoming = cluster.path(&leads).join("blobs/incoming");
    wait_until("it has begun to come", || std::fs::read_dir(&incoming).unwrap().count() == 1);
    kill(cluster.process_id(&leads), "STOP");
    wait_until("the upload has ended", || {
        send();
        upload.is_finished()
    });
    kill(cluster.process_id(&leads), "CONT");
    match runtime.block_on(upload).unwrap().unwrap_err() {
        // The follower closes the connection with its answer, and a write can notice that first.
        grey_api::ClientError::Broken { .. } => {}
        refused => assert_eq!(code(&refused), ErrorCode::Unavailable),
    }
}
