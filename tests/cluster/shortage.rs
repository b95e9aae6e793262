//! A worker whose machine lacks something that tasks need: they wait for it, and nothing fails.

use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::{SmallDisk, within};
use grey_testkit::wait_until;
use serde_json::{Value, json};

use super::leader;

/// Starts a worker on a small disk, where one can be mounted.
fn on_small_disk(cluster: &TestCluster) -> Option<SmallDisk> {
    let disk = SmallDisk::mount(&cluster.path("disk"))?;
    let token = cluster.token("worker");
    let mut command = cluster.worker_command("w1", Some(&token));
    command.env("GREY_DATA", cluster.path("disk/data"));
    cluster.spawn("w1", disk.enter(&command));
    wait_until("the worker is there", || cluster.workers() == 1);
    Some(disk)
}

/// Starts the server s2 on a small disk, where one can be mounted, and makes it the leader.
fn leader_on_small_disk(cluster: &TestCluster) -> Option<SmallDisk> {
    let disk = SmallDisk::mount_of_size(&cluster.path("disk"), 64)?;
    let mut command = cluster.server_command(2, Some(&cluster.token("server")));
    command.env("GREY_DATA", cluster.path("disk/data"));
    cluster.spawn("s2", disk.enter(&command));
    wait_until("the new server leads", || {
        cluster.grey(&["cluster", "transfer", "s2"]);
        leader(cluster).as_deref() == Some("s2")
    });
    Some(disk)
}

#[test]
fn input_waits_for_disk_space() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = on_small_disk(&cluster) else { return };
    let input = cluster.path("input");
    std::fs::write(&input, vec![b'1'; 3_000_000]).unwrap();
    disk.fill();
    let run = |name| {
        cluster.grey(&["run", "--name", name, "--in", input.to_str().unwrap(), "--", "wc", "-c", "input"])
    };
    let tasks = || cluster.rows(&["task", "list"]);
    std::thread::scope(|scope| {
        let (waiting, cancelled) = (scope.spawn(|| run("waits")), scope.spawn(|| run("cancelled")));
        wait_until("the worker says so", || cluster.said("w1").contains("wait for space"));
        wait_until("both tasks are there", || tasks().len() == 2);
        // A cancellation does not wait for space.
        let task = tasks().into_iter().find(|task| task["name"] == "cancelled").unwrap();
        cluster.ok(&["task", "cancel", task["id"].as_str().unwrap()]);
        assert_ne!(cancelled.join().unwrap().status, 0);
        disk.free();
        let ran = waiting.join().unwrap();
        assert_eq!((ran.status, ran.text.trim()), (0, "3000000 input"), "{}", ran.errors);
    });
    // On a busy machine the disk was full for so long that the worker has returned the task.
    let was_returned = cluster.said("w1").contains("returns the tasks");
    assert!(was_returned || tasks().iter().all(|task| task["attempt"] == 1), "{:?}", tasks());
    cluster.terminate("w1");
}

#[test]
fn worker_with_full_disk_returns_its_tasks_and_takes_others_when_it_has_room() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = on_small_disk(&cluster) else { return };
    disk.fill();
    std::fs::write(cluster.path("input"), vec![b'1'; 300_000]).unwrap();
    let task = serde_json::json!({
        "count": 4, "command": ["true"], "inputs": ["input"], "retries": { "failure": 0, "infrastructure": 0 },
    });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    cluster.ok(&["submit", "job.json"]);
    wait_until("the task says why it waits", || {
        cluster.grey(&["task", "explain", "t1"]).text.contains("full disk")
    });
    let doctor = cluster.grey(&["doctor"]);
    let finding = "w1 takes no tasks: disk full [worker_disk_full]";
    assert!(doctor.status == 1 && doctor.text.contains(finding), "{}", doctor.text);
    cluster.start_worker("w2");
    let waited = cluster.grey(&["job", "wait", "j1"]);
    assert_eq!(waited.status, 0, "{}", waited.errors);

    cluster.ok(&["node", "cordon", "w2"]);
    disk.free();
    assert_eq!(cluster.grey(&["run", "--", "echo", "again"]).text, "again\n");
    cluster.terminate("w1");
}

#[test]
fn worker_offers_no_more_memory_than_its_operator_allows() {
    let cluster = TestCluster::founded(1);
    let mut command = cluster.worker_command("w1", Some(&cluster.token("worker")));
    command.env("GREY_WORKER_MEMORY", "256MiB");
    cluster.spawn("w1", command);
    wait_until("the worker is there", || cluster.workers() == 1);
    assert_eq!(cluster.json(&["cluster", "status"])["workers"][0]["memory_bytes"], 256 << 20);
}

#[test]
fn worker_without_inodes_takes_no_tasks() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = on_small_disk(&cluster) else { return };
    disk.use_up_inodes();
    wait_until("the doctor names the worker", || {
        cluster.grey(&["doctor"]).text.contains("w1 takes no tasks: disk full")
    });
    cluster.kill_9("w1");
}

#[test]
fn result_waits_for_disk_space() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = on_small_disk(&cluster) else { return };
    // Given: a task that writes when nothing more can be written.
    let go = cluster.path("go");
    let script = format!("until test -e '{}'; do sleep 0.05; done; head -c 3000000 /dev/zero", go.display());
    let file = cluster.task_file("large", &script);
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap();
    let runs = || cluster.try_json(&["job", "status", job]).is_some_and(|job| job["counts"]["running"] == 1);
    wait_until("the task runs", runs);
    disk.fill();
    std::fs::write(&go, "").unwrap();
    wait_until("the worker says so", || cluster.said("w1").contains("wait"));
    // Then: it waits for longer than a lease lasts without heartbeats, and completes when there is space.
    wait_until("the status names the disk", || {
        cluster.grey(&["cluster", "status"]).text.contains("disk full")
    });
    assert!(runs() && cluster.workers() == 1, "{}", cluster.said("w1"));
    disk.free();
    let waited = cluster.grey(&["job", "wait", job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    let task = cluster.rows(&["task", "list", "--job", job]).remove(0);
    assert_eq!(task["attempt"], 1, "{task}");
    assert_eq!(cluster.grey(&["task", "logs", task["id"].as_str().unwrap()]).stdout.len(), 3_000_000);
    cluster.terminate("w1");
}

fn submit_with_large_output(cluster: &TestCluster, mut task: Value) {
    task["output_limit"] = "1GiB".into();
    std::fs::write(cluster.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let ran = cluster.grey(&["submit", "job.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

#[test]
fn large_output_file_waits_for_disk_space() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = on_small_disk(&cluster) else { return };
    // Given: a task that has written more than half of the disk, and ends when nothing more can be written.
    let (written, go) = (cluster.path("written"), cluster.path("go"));
    let script = format!(
        "head -c 140000000 /dev/zero >$GREY_OUT/large; touch '{}'; until test -e '{}'; do sleep 0.05; done; seq 99999",
        written.display(),
        go.display()
    );
    submit_with_large_output(&cluster, json!({ "command": ["sh", "-c", script], "outputs": ["large"] }));
    wait_until("the file is written", || written.exists());
    disk.fill();
    std::fs::write(&go, "").unwrap();
    wait_until("the worker says so", || cluster.said("w1").contains("wait"));
    disk.free();
    let waited = cluster.grey(&["job", "wait", "j1"]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    let shown = cluster.grey(&["task", "status", "t1"]).text;
    assert!(shown.contains("completed, attempt 1\n") && shown.contains("\nworker    w1\n"), "{shown}");
    cluster.terminate("w1");
}

#[test]
fn output_that_the_disk_can_never_store_ends_its_task_at_once() {
    let cluster = TestCluster::founded(1);
    let Some(_disk) = on_small_disk(&cluster) else { return };
    // The first fits on the disk but its copy does not, and the second does not fit at all.
    for (task, size) in [("t1", "150000000"), ("t2", "300000000")] {
        submit_with_large_output(&cluster, json!({ "command": ["head", "-c", size, "/dev/zero"] }));
        let status = || cluster.json(&["task", "status", task]);
        wait_until("the task fails", || status()["state"] == "failed");
        let status = status();
        assert_eq!((&status["attempt"], &status["result"]["outcome"]), (&1.into(), &"output_limit".into()));
        assert!(
            status["result"]["message"].as_str().unwrap().contains("half of its worker's disk"),
            "{status}"
        );
    }
    cluster.terminate("w1");
}

#[test]
fn large_outputs_of_one_tenant_leave_room_for_small_tasks_of_another() {
    let cluster = TestCluster::founded(2);
    let Some(disk) = leader_on_small_disk(&cluster) else { return };
    cluster.start_worker("w1");
    cluster.ok(&["tenant", "create", "red"]);
    let job = "version = 1\n[[task]]\ncommand = ['head', '-c', '6000000', '/dev/urandom']\ncount = 200\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    cluster.ok(&["submit", "-t", "red", "job.toml"]);
    wait_until("outputs wait", || cluster.said("w1").contains("wait for space"));
    let status = || cluster.grey(&["cluster", "status"]).text;
    wait_until("the status names the tenant", || status().contains("largest   tenants: red "));
    std::fs::write(cluster.path("small"), "small\n").unwrap();
    let mut small = cluster.command(&["run", "--in", "small", "--", "sh", "-c", "cat small; seq 9000"]);
    let ran = grey_testkit::finish(small.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    assert!(ran.text.starts_with("small\n") && ran.text.ends_with("9000\n"), "{ran:?}");
    assert!(status().contains("largest   jobs: j1 "), "{}", status());
    assert!(cluster.json(&["job", "status", "j1"])["stored_bytes"].as_u64().unwrap() >= 6_000_000);
    let waiting = cluster.rows(&["task", "list", "--job", "j1", "--state", "pending"]);
    assert!(waiting[0]["reason"].as_str().unwrap().contains("waits for room on the servers"), "{waiting:?}");
    cluster.ok(&["job", "cancel", "j1"]);
    wait_until("the job has ended", || cluster.json(&["job", "status", "j1"])["ended"] == true);
    assert_eq!(cluster.json(&["cluster", "status"])["workers"][0]["asked_cpu_millicores"], 0);
    drop(disk);
}

#[test]
fn leader_with_full_disk_hands_over_to_server_with_room() {
    let cluster = TestCluster::founded(3);
    let Some(disk) = leader_on_small_disk(&cluster) else { return };
    // A server refuses new work with less than 4 MiB.
    disk.fill_except(3 << 20);
    wait_until("the server with room leads", || leader(&cluster).as_deref() == Some("s1"));
    cluster.ok(&["tenant", "create", "red"]);
    wait_until("the log names the cause", || {
        cluster
            .said("s2")
            .lines()
            .any(|line| line.contains("another server takes") && line.contains("disk_full"))
    });
    // The new leader shows the full disk, and does not hand over to that server.
    wait_until("the status names it", || {
        cluster.grey(&["cluster", "status"]).text.contains("disk of s2 is full")
    });
    assert!(cluster.grey(&["node", "list"]).text.contains("disk full"));
    assert_eq!(cluster.grey(&["doctor"]).status, 1);
    assert!(cluster.grey(&["cluster", "transfer", "s2"]).errors.contains("disk of that server is full"));
    assert!(cluster.grey(&["cluster", "transfer"]).errors.contains("that could take over is full"));
    cluster.start_new_server(3, &cluster.token("server"));
    wait_until("all servers have the same state", || cluster.voters() == 3 && cluster.states_agree(3));
    wait_until("the new server is ready", || {
        let client = cluster.client(3).with_retries(None);
        grey_testkit::runtime().block_on(client.get_bytes("/health/ready")).is_ok()
    });
    let led = || cluster.said("s2").matches("leads=true").count();
    let before = led();
    cluster.terminate("s1");
    wait_until("the other server with room leads", || leader(&cluster).as_deref() == Some("s3"));
    // On a busy machine, the server with room can be too slow to take over.
    let was_slow = ["a ready server cannot lead", "no other server took over"]
        .iter()
        .any(|text| cluster.said("s1").contains(text));
    assert!(was_slow || led() == before, "{}", cluster.said("s2"));
    cluster.terminate("s2");
}

#[test]
fn node_list_names_the_full_disk_of_a_leader_without_successor() {
    let cluster = TestCluster::founded(2);
    let Some(disk) = leader_on_small_disk(&cluster) else { return };
    wait_until("it is the only server", || {
        cluster.grey(&["node", "remove", "s1"]);
        cluster.voters() == 1
    });
    assert!(!cluster.grey(&["node", "list"]).text.contains("disk full"));
    disk.fill_except(3 << 20);
    wait_until("the list names the disk", || cluster.grey(&["node", "list"]).text.contains("disk full"));
    cluster.terminate("s2");
}

#[test]
fn a_worker_with_few_descriptors_runs_many_short_tasks_and_none_fails() {
    let cluster = TestCluster::founded(1);
    let token = cluster.token("worker");
    let limited = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"];
    cluster.spawn("w1", within(&limited, &cluster.worker_command("w1", Some(&token))));
    wait_until("the worker is there", || cluster.workers() == 1);
    let file = cluster.path("short.json");
    let task =
        serde_json::json!({ "count": 120, "command": ["sleep", "0.1"], "cpu": "1m", "memory": "1MiB" });
    std::fs::write(&file, serde_json::json!({ "version": 1, "name": "short", "task": [task] }).to_string())
        .unwrap();
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap();
    let waited = cluster.grey(&["job", "wait", job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    // No task was retried: a retry would be another attempt, after a pause.
    let tasks = cluster.rows(&["task", "list", "--job", job, "--limit", "0"]);
    assert_eq!(tasks.len(), 120);
    assert!(tasks.iter().all(|task| task["attempt"] == 1), "{}", cluster.said("w1"));
}

#[test]
fn worker_frees_its_cache_for_a_task_and_passes_on_one_that_cannot_fit() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = SmallDisk::mount_of_size(&cluster.path("disk"), 40) else { return };
    let mut command = cluster.worker_command("w1", Some(&cluster.token("worker")));
    command.env("GREY_DATA", cluster.path("disk/data"));
    cluster.spawn("w1", disk.enter(&command));
    wait_until("the worker is there", || cluster.workers() == 1);
    for name in ["a", "b", "c", "d"] {
        std::fs::write(cluster.path(name), name.repeat(12 << 20)).unwrap();
    }
    cluster.ok(&["run", "--in", "a", "--", "true"]);
    let ran = cluster.grey(&["run", "--disk", "32MiB", "--", "sh", "-c", "head -c 30M /dev/zero > scratch"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let large = || cluster.grey(&["run", "--in", "a", "--in", "b", "--in", "c", "--in", "d", "true"]);
    let ran = large();
    assert!(
        ran.status == 125 && ran.errors.contains("it needs 48 MiB for its `disk` and its inputs"),
        "{ran:?}"
    );
    cluster.start_worker("w2");
    wait_until("the large worker is there", || cluster.workers() == 2);
    let ran = large();
    assert!(ran.status == 0 && ran.errors.contains("attempt 1,"), "{ran:?}");
    cluster.terminate("w1");
}
