//! Requests that continue while leadership moves.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use grey_api::{BlobCreated, Client, ErrorCode, Trust};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, kill, wait_until};
use tokio::sync::mpsc;

use super::leader;

/// Transfers leadership, and returns the previous leader.
fn moved(cluster: &TestCluster) -> String {
    let before = leader(cluster).unwrap();
    let ran = cluster.grey(&["cluster", "transfer"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    wait_until("another one leads", || leader(cluster).is_some_and(|now| now != before));
    before
}

#[test]
fn upload_survives_leadership_change_and_tenant_upload_must_retry() {
    let cluster = TestCluster::of_three();
    cluster.ok(&["tenant", "create", "red"]);
    let made = cluster.grey(&["token", "create", "r", "--role", "submitter", "-t", "red"]);
    let operator = std::fs::read_to_string(cluster.path("operator.token")).unwrap();
    let tokens = [operator.trim().to_owned(), made.text.trim().to_owned()];
    // Given: two uploads through a follower, which has received the first half of each.
    let leads = leader(&cluster).unwrap();
    let way = (1..=3).find(|number| format!("s{number}") != leads).unwrap();
    let trust = Trust::from_pem(&std::fs::read(cluster.path("ca.pem")).unwrap()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // A tenant's upload reaches the disk only beyond 1 MiB.
    let first = "first ".repeat(200_000);
    let uploads = tokens.map(|token| {
        let client = Client::new(cluster.address(way).parse().unwrap(), Some(token));
        let client = client.with_trust(trust.clone()).with_retries(None);
        let (sender, pieces) = mpsc::channel(1);
        let upload = runtime.spawn(async move {
            let mut answer =
                client.post_pieces("/v1/blobs", "application/octet-stream", pieces, None).await?;
            Ok(serde_json::from_slice::<BlobCreated>(&answer.next().await?.unwrap()).unwrap())
        });
        runtime.block_on(sender.send(Ok(Bytes::from(first.clone())))).unwrap();
        (sender, upload)
    });
    let incoming = cluster.path(&leads).join("blobs/incoming");
    wait_until("both have begun to come", || std::fs::read_dir(&incoming).unwrap().count() == 2);
    // When: another server leads before the rest arrives.
    moved(&cluster);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // Wait for longer than the follower waits for the old leader's answer. The rest would get through before
    // that in any case.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let [all, reds] = uploads.map(|(sender, upload)| {
        runtime.block_on(sender.send(Ok(Bytes::from("second")))).unwrap();
        drop(sender);
        runtime.block_on(upload).unwrap() as Result<BlobCreated, grey_api::ClientError>
    });
    // Then: the operator's upload is stored. The tenant's is refused, because the leader must record whose
    // content it is.
    assert_eq!(all.unwrap().digest, grey_proof::Digest::of((first + "second").as_bytes()).to_string());
    let refused = reds.unwrap_err();
    let problem = refused.problem().unwrap_or_else(|| panic!("{refused}"));
    assert_eq!(problem.code, ErrorCode::Unavailable, "{problem:?}");
    assert!(
        problem.retry_after_ms.is_some() && problem.detail.contains("the leader changed during the upload"),
        "{problem:?}"
    );
}

#[test]
fn log_stream_waits_for_task_start_across_leadership_changes() {
    // Given: a client that follows a task which no worker can run yet.
    let cluster = TestCluster::of_three();
    let file = cluster.task_file("waits", "echo begun");
    assert_eq!(cluster.json(&["submit", file.to_str().unwrap()])["job"], "j1");
    let mut command = cluster.command(&["task", "logs", "t1", "--follow"]);
    let following = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let open = format!("/proc/{}/fd", following.id());
    let is_socket = |path: &std::path::Path| {
        std::fs::read_link(path).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"))
    };
    wait_until("it has asked", || {
        std::fs::read_dir(&open).unwrap().flatten().filter(|entry| is_socket(&entry.path())).count() > 0
    });
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // When: leadership moves, more than once.
    for _ in 0..2 {
        moved(&cluster);
        wait_until("all servers have the same state", || cluster.states_agree(3));
    }
    cluster.start_worker("w1");
    // Then: the client receives the output of the task.
    let ran = finish(following);
    assert_eq!((ran.status, ran.text.as_str()), (0, "begun\n"), "{}", ran.errors);
}

#[test]
fn piped_tasks_are_accepted_once_although_leader_is_killed() {
    // Given: a stream of tasks whose first lines are a job already. More lines have arrived.
    let cluster = TestCluster::of_three();
    let mut command = cluster.command(&["submit", "-", "-o", "jsonl"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut submitting = command.spawn().unwrap();
    let mut input = submitting.stdin.take().unwrap();
    let mut send = |lines: core::ops::Range<usize>| {
        for number in lines {
            writeln!(input, "{{\"executor\":\"noop\",\"name\":\"n{number}\"}}").unwrap();
        }
        input.flush().unwrap();
    };
    send(0..14_000);
    let mut answers = BufReader::new(submitting.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<serde_json::Value>(&answers.next()?.unwrap()).ok();
    let first = next().unwrap()["last_line"].as_u64().unwrap();
    assert!((1..=10_000).contains(&first), "{first}");
    // When: the leader is killed, and the rest arrives after that.
    cluster.kill_9(&leader(&cluster).unwrap());
    send(14_000..25_000);
    drop(input);
    // Then: the stream continues, and no line is lost or duplicated.
    let (mut last, mut jobs) = (first, vec![first]);
    while let Some(job) = next() {
        assert_eq!(job["first_line"], last + 1, "{job}");
        let end = job["last_line"].as_u64().unwrap();
        jobs.push(end - last);
        last = end;
    }
    assert_eq!(last, 25_000);
    let ran = finish(submitting);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let said = format!("25000 line(s) became {} job(s) of 25000 task(s)", jobs.len());
    assert!(ran.errors.contains(&said), "{}", ran.errors);
    let tasks = cluster.rows(&["job", "list"]).into_iter().rev().map(|job| job["tasks"].as_u64().unwrap());
    assert_eq!(tasks.collect::<Vec<_>>(), jobs);
}

#[test]
fn job_events_continue_when_servers_stop() {
    let cluster = TestCluster::of_three();
    let file = cluster.task_file("waits", "true");
    cluster.ok(&["submit", file.to_str().unwrap()]);
    let mut command = cluster.command(&["job", "events", "j1", "-o", "jsonl"]);
    let mut following = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains(r#""id":"j1""#));
    // When: the leader stops, and then the server of the client's connection is killed.
    let first = leader(&cluster).unwrap();
    cluster.terminate(&first);
    cluster.start_server(&first);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    cluster.kill_9(if first == "s1" { "s2" } else { "s1" });
    cluster.start_worker("w1");
    // Then: the client prints the job's end.
    let rest: Vec<String> = lines.collect();
    assert!(rest.last().is_some_and(|line| line.contains("job_ended")), "{rest:?}");
    assert!(following.wait().unwrap().success());
}

#[test]
fn worker_that_ends_during_an_election_returns_its_waiting_tasks() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    let count = std::thread::available_parallelism().unwrap().get() + 4;
    let task = serde_json::json!({ "command": ["sleep", "600"], "count": count });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    cluster.ok(&["submit", "job.json"]);
    let assigned = || cluster.try_json(&["job", "status", "j1"]).map(|job| job["counts"]["assigned"] != 0);
    let returns = || {
        wait_until("a task waits on the worker", || assigned() == Some(true) && cluster.states_agree(3));
        let killed = leader(&cluster).unwrap();
        // A busy worker can learn of the next leader before it sees the end of its connection.
        let reasons = ["the connection to a server ended", "the server is silent"];
        let ended = || reasons.iter().map(|reason| cluster.said("w1").matches(reason).count()).sum::<usize>();
        let before = ended();
        cluster.kill_9(&killed);
        wait_until("the worker has no leader", || ended() > before);
        cluster.terminate("w1");
        // The lease has not ended yet, so only the worker can have returned the tasks.
        let has_returned = assigned() == Some(false);
        cluster.start_server(&killed);
        cluster.restart_worker("w1");
        has_returned
    };
    // On a busy machine, an election can take longer than the worker waits.
    assert!((0..3).any(|_| returns()), "{}", cluster.said("w1"));
}

#[test]
fn logs_continue_after_their_server_is_killed() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    // The buffers of the connection hold less than this log.
    let file = cluster.task_file("long", "seq 4000000");
    cluster.ok(&["submit", file.to_str().unwrap(), "--wait"]);
    let mut logs = cluster.command(&["task", "logs", "t1"]);
    let mut logs = logs.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("1"));
    cluster.kill_9("s1");
    assert!(lines.eq((2..=4_000_000).map(|number| number.to_string())), "{}", finish(logs).errors);
    assert_eq!(finish(logs).status, 0);
}

#[test]
fn new_leader_knows_the_inputs_that_a_tenant_has_sent() {
    // Given: a submission whose input is sent, and which waits for room in the tenant's queue.
    let cluster = TestCluster::of_three();
    cluster.ok(&["tenant", "create", "red", "--queued", "1"]);
    let token = cluster.grey(&["token", "create", "r", "--role", "submitter", "-t", "red"]).text;
    let job = "version = 1\n[[task]]\ncommand = ['cat', 'job.toml']\ninputs = ['job.toml']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    cluster.ok(&["submit", "-t", "red", cluster.task_file("first", "true").to_str().unwrap()]);
    let errors = cluster.path("errors");
    let mut command = cluster.command(&["submit", "job.toml"]);
    command.env("GREY_TOKEN", token.trim()).stdout(Stdio::piped());
    let submitting = command.stderr(std::fs::File::create(&errors).unwrap()).spawn().unwrap();
    let said = || std::fs::read_to_string(&errors).unwrap();
    wait_until("the input is sent", || said().contains("sent 1 file"));
    // When: another server leads before the queue has room.
    moved(&cluster);
    cluster.ok(&["job", "cancel", "j1"]);
    // Then: the job is accepted without a second upload.
    assert_eq!(finish(submitting).text, "j2\n", "{}", said());
    assert_eq!(said().matches("sent 1 file").count(), 1, "{}", said());
}

#[test]
fn events_of_a_tenant_have_new_jobs_after_a_transfer() {
    events_have_new_jobs_after(|cluster| drop(moved(cluster)));
}

#[test]
fn events_have_new_jobs_after_their_server_was_blocked() {
    events_have_new_jobs_after(|cluster| {
        let blocked = leader(cluster).unwrap();
        cluster.ok(&["node", "block", &blocked]);
        wait_until("2 voters remain", || cluster.voters() == 2);
    });
}

fn events_have_new_jobs_after(change: impl FnOnce(&TestCluster)) {
    let cluster = TestCluster::of_three();
    let token = cluster.grey(&["token", "create", "r", "--role", "submitter", "-t", "default"]).text;
    let (printed, errors) = (cluster.path("printed"), cluster.path("errors"));
    let mut command = cluster.command(&["events"]);
    command.env("GREY_TOKEN", token.trim()).stdout(std::fs::File::create(&printed).unwrap());
    let mut listening = command.stderr(std::fs::File::create(&errors).unwrap()).spawn().unwrap();
    wait_until("it listens", || std::fs::read_to_string(&errors).unwrap().contains("listening"));
    // A stream can continue only after an event.
    cluster.ok(&["submit", cluster.task_file("early", "true").to_str().unwrap()]);
    let has = |text| std::fs::read_to_string(&printed).unwrap().contains(text);
    wait_until("an event is printed", || has("j1 submitted"));
    change(&cluster);
    cluster.ok(&["submit", cluster.task_file("late", "true").to_str().unwrap()]);
    cluster.ok(&["job", "cancel", "j2"]);
    wait_until("the events are printed", || has("j2 submitted") && has("j2 job ended"));
    listening.kill().unwrap();
    listening.wait().unwrap();
}

#[test]
fn events_note_a_gap_before_their_first_event() {
    let cluster = TestCluster::founded(1);
    let errors = cluster.path("errors");
    let mut command = cluster.command(&["events"]);
    let mut listening = command.stderr(std::fs::File::create(&errors).unwrap()).spawn().unwrap();
    let says = |text| std::fs::read_to_string(&errors).unwrap().contains(text);
    wait_until("it listens", || says("listening"));
    cluster.kill_9("s1");
    cluster.start_server("s1");
    wait_until("it notes the gap", || says("events since the interruption may be missing"));
    listening.kill().unwrap();
    listening.wait().unwrap();
}

#[test]
fn wait_for_a_task_outlasts_a_restart_of_the_only_server() {
    let cluster = TestCluster::founded(1);
    cluster.ok(&["submit", cluster.task_file("waits", "exit 7").to_str().unwrap()]);
    let errors = cluster.path("errors");
    let says = |text| std::fs::read_to_string(&errors).unwrap().contains(text);
    let outlasts = || {
        let mut command = cluster.command(&["task", "wait", "t1"]);
        let mut waiting =
            command.stdout(Stdio::null()).stderr(std::fs::File::create(&errors).unwrap()).spawn().unwrap();
        // Nothing shows that the command has got its first answer.
        std::thread::sleep(std::time::Duration::from_secs(1));
        cluster.kill_9("s1");
        wait_until("it tries again, or has ended", || {
            says("trying again") || waiting.try_wait().unwrap().is_some()
        });
        cluster.start_server("s1");
        wait_until("the server leads", || leader(&cluster).is_some());
        waiting.try_wait().unwrap().is_none().then_some(waiting)
    };
    let mut waiting = (0..3).find_map(|_| outlasts()).unwrap();
    cluster.start_worker("w1");
    assert_eq!(waiting.wait().unwrap().code(), Some(7));
}

#[test]
fn run_and_exec_succeed_during_transfers() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    let runs = || cluster.try_json(&["task", "status", "t1"]).is_some_and(|task| task["state"] == "running");
    for _ in 0..5 {
        wait_until("the task runs", runs);
        let start = || {
            let mut command = cluster.command(&["run", "--cpu", "0.01", "--", "echo", "hi"]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
        };
        let running: Vec<_> = (0..6).map(|_| start()).collect();
        let transferred = cluster.grey(&["cluster", "transfer"]);
        assert_eq!(transferred.status, 0, "{}", transferred.errors);
        let inside = cluster.grey(&["task", "exec", "t1", "--", "echo", "hi"]);
        // On a busy machine, the lease can end first.
        let has_restarted =
            || cluster.try_json(&["task", "status", "t1"]).is_some_and(|task| task["attempt"] != 1);
        wait_until(&format!("the task has restarted after {inside:?}"), || {
            (inside.status, inside.text.as_str()) == (0, "hi\n") || has_restarted()
        });
        for ran in running.into_iter().map(finish) {
            assert_eq!((ran.status, ran.text.as_str()), (0, "hi\n"), "{}", ran.errors);
        }
    }
}

#[test]
fn rerun_fetches_the_files_of_an_array_that_the_leader_lacks() {
    // Given: an array over files, which was submitted while a server was down.
    let cluster = TestCluster::of_three();
    let down = if leader(&cluster).unwrap() == "s3" { "s2" } else { "s3" };
    cluster.kill_9(down);
    for name in ["a.txt", "b.txt"] {
        std::fs::write(cluster.path(name), name).unwrap();
    }
    let job = "version = 1\n[[task]]\neach = { files = '*.txt' }\ncommand = ['true']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    cluster.ok(&["submit", "job.toml"]);
    cluster.ok(&["job", "cancel", "j1"]);
    // When: this server leads.
    cluster.start_server(down);
    wait_until("it leads", || {
        cluster.grey(&["cluster", "transfer", down]);
        leader(&cluster).as_deref() == Some(down)
    });
    // Then: it accepts a rerun.
    let again = cluster.grey(&["job", "rerun", "j1", "--all"]);
    assert_eq!(again.status, 0, "{}", again.errors);
}

#[test]
fn applied_change_is_not_refused_as_its_own_duplicate_during_transfers() {
    let cluster = TestCluster::of_three();
    let is_over = AtomicBool::new(false);
    let create = |thread: usize| {
        let names = (0..200).take_while(|_| !is_over.load(Ordering::Relaxed));
        let ran = names.map(|number| cluster.grey(&["tenant", "create", &format!("t{thread}x{number}")]));
        ran.map(|ran| ran.errors).filter(|errors| errors.contains("already exists")).collect::<String>()
    };
    let refusals: String = std::thread::scope(|scope| {
        let creating: Vec<_> = (0..4).map(|thread| scope.spawn(move || create(thread))).collect();
        (0..10).for_each(|_| drop(cluster.grey(&["cluster", "transfer"])));
        is_over.store(true, Ordering::Relaxed);
        creating.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(refusals, "");
}

#[test]
fn follower_that_stops_completes_a_forwarded_request() {
    let cluster = TestCluster::of_three();
    let token = std::fs::read_to_string(cluster.path("operator.token")).unwrap();
    let trust = Trust::from_pem(&std::fs::read(cluster.path("ca.pem")).unwrap()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let completes = || {
        let leads = leader(&cluster).unwrap();
        let way = (1..=3).find(|number| format!("s{number}") != leads).unwrap();
        let (name, address) = (format!("s{way}"), cluster.address(way));
        let client =
            Client::new(address.parse().unwrap(), Some(token.trim().to_owned())).with_trust(trust.clone());
        let (sender, pieces) = mpsc::channel(1);
        let upload = runtime.spawn(async move {
            client.post_pieces("/v1/blobs", "application/octet-stream", pieces, None).await?.next().await
        });
        runtime.block_on(sender.send(Ok(Bytes::from("first")))).unwrap();
        let incoming = cluster.path(&leads).join("blobs/incoming");
        wait_until("it has begun to come", || std::fs::read_dir(&incoming).unwrap().count() == 1);
        kill(cluster.process_id(&name), "TERM");
        let port = address.trim_start_matches("https://");
        wait_until("the follower listens no more", || std::net::TcpStream::connect(port).is_err());
        // The follower has the time to end, if it does not wait for the request.
        std::thread::sleep(std::time::Duration::from_millis(500));
        drop(sender);
        let is_complete = runtime.block_on(upload).unwrap().is_ok();
        wait_until("the follower has ended", || cluster.status_of(&name).is_some());
        cluster.start_server(&name);
        wait_until("all servers have the same state", || cluster.states_agree(3));
        is_complete
    };
    // On a busy machine, the request can take longer than the follower waits.
    assert!((0..3).any(|_| completes()));
}

#[test]
fn task_of_a_worker_that_is_being_removed_outlasts_a_transfer() {
    let cluster = TestCluster::of_three();
    let survives = |number: usize| {
        let (worker, task) = (format!("w{number}"), format!("t{number}"));
        cluster.start_worker(&worker);
        let go = cluster.path(&task);
        let script = format!("until test -e '{}'; do sleep 0.05; done", go.display());
        cluster.ok(&["submit", cluster.task_file("long", &script).to_str().unwrap()]);
        let status = || cluster.json(&["task", "status", &task]);
        wait_until("the task runs", || status()["state"] == "running");
        cluster.ok(&["node", "remove", &worker]);
        moved(&cluster);
        std::fs::write(go, "").unwrap();
        wait_until("the attempt has ended", || status()["state"] != "running");
        status()["state"] == "completed"
    };
    // On a busy machine, an election can take longer than the lease.
    assert!((1..=2).any(survives));
}

#[test]
fn blocked_server_is_not_ready() {
    let cluster = TestCluster::of_three();
    let number = if leader(&cluster).unwrap() == "s3" { 2 } else { 3 };
    let trust = Trust::from_pem(&std::fs::read(cluster.path("ca.pem")).unwrap()).unwrap();
    let is_ready = || {
        let client = Client::new(cluster.address(number).parse().unwrap(), None).with_trust(trust.clone());
        grey_testkit::runtime().block_on(client.with_retries(None).get_bytes("/health/ready")).is_ok()
    };
    wait_until("it is ready", is_ready);
    cluster.ok(&["node", "block", &format!("s{number}")]);
    wait_until("it is not ready", || !is_ready());
    cluster.ok(&["node", "unblock", &format!("s{number}")]);
    wait_until("it is ready again", is_ready);
}

#[test]
fn leader_that_is_removed_records_its_last_refusals() {
    let cluster = TestCluster::of_three();
    let leads = leader(&cluster).unwrap();
    let token = cluster.json(&["token", "create", "vera", "--role", "viewer", "--tenant", "default"]);
    let mut forbidden = cluster.command(&["tenant", "create", "red"]);
    assert!(
        !forbidden.env("GREY_TOKEN", token["token"].as_str().unwrap()).output().unwrap().status.success()
    );
    let removed = cluster.grey(&["node", "remove", &leads]);
    assert_eq!(removed.status, 0, "{}", removed.errors);
    wait_until("the refusal has a record", || {
        cluster.grey(&["audit", "list", "--outcome", "refused"]).text.contains("vera")
    });
}
