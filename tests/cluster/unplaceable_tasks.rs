//! A task that waits for a worker which the cluster does not have.

use std::fs::File;
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, kill, wait_until};

#[test]
fn unplaceable_task_shows_reason_while_it_waits() {
    // Given: a cluster whose only worker has far less memory than a task asks for.
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    // When: it is run.
    let said = cluster.path("said");
    let mut command = cluster.command(&["run", "--memory", "200TiB", "--", "true"]);
    let waits = command.stdout(Stdio::null()).stderr(File::create(&said).unwrap()).spawn().unwrap();
    // Then: the waiting command prints the reason, and there is no estimate of the start.
    let text = || std::fs::read_to_string(&said).unwrap();
    wait_until("it says why it waits", || text().contains("waits: no worker has the 200 TiB of memory"));
    let explained = cluster.json(&["task", "explain", "t1"]);
    assert_eq!(explained["feasible"], false, "{explained}");
    assert_eq!(explained.get("estimated_wait_ms"), None, "{explained}");
    let shown = cluster.grey(&["task", "explain", "t1"]).text;
    assert!(shown.contains("estimate  none: it starts when a worker joins that can run it"), "{shown}");
    kill(i32::try_from(waits.id()).unwrap(), "INT");
    assert_ne!(finish(waits).status, 0);
    assert_eq!(text().matches("waits:").count(), 1, "once: {}", text());
    // When: the worker is lost. Then: a task that fits it is not told that the worker is full.
    cluster.kill_9("w1");
    wait_until("the worker is lost", || cluster.workers() == 0);
    let job = cluster.task_file("small", "true");
    cluster.ok(&["submit", job.to_str().unwrap()]);
    let shown = cluster.grey(&["task", "explain", "t2"]).text;
    assert!(shown.contains("every worker that could run it is lost"), "{shown}");
    assert!(shown.contains("estimate  unknown"), "{shown}");
    let doctor = cluster.grey(&["doctor"]).text;
    assert!(
        doctor.contains("BAD  workers   0 present, 1 lost") && doctor.contains("[no_workers]"),
        "{doctor}"
    );
}

#[test]
fn status_and_doctor_name_cordoned_and_quarantined_workers() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.start_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster.ok(&["node", "cordon", "w1"]);
    cluster.ok(&["node", "quarantine", "w2"]);
    let status = cluster.grey(&["cluster", "status"]).text;
    assert!(status.contains("present, cordoned") && status.contains("present, quarantined"), "{status}");
    let finding = || {
        let doctor = cluster.grey(&["doctor"]).text;
        doctor.lines().filter(|line| line.contains(" workers ")).collect::<String>()
    };
    assert!(
        finding().starts_with("ok") && finding().contains("w1 takes no tasks: cordoned"),
        "{}",
        finding()
    );
    cluster.ok(&["submit", cluster.task_file("waits", "true").to_str().unwrap()]);
    assert!(finding().starts_with("BAD") && finding().contains("no worker takes tasks"), "{}", finding());
    let fairness = cluster.grey(&["tenant", "fairness", "--over", "1h"]).text;
    assert!(!fairness.contains("no tenant had work"), "{fairness}");
}

#[test]
fn task_names_busy_devices_and_the_quota_that_a_reservation_holds() {
    let cluster = TestCluster::founded(1);
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(["--device", "gpu=2"]);
    cluster.spawn("w1", worker);
    let submit = |cpu: &str, devices: &str| {
        let task = format!("command = ['sleep', '300']\ncpu = '{cpu}'\ndevices = {{ {devices} }}");
        std::fs::write(cluster.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
        cluster.ok(&["submit", "job.toml"]);
    };
    (0..2).for_each(|_| submit("10m", "gpu = 1"));
    // This end gives a rate, which says nothing about tasks with devices.
    cluster.ok(&["run", "--cpu", "10m", "--", "true"]);
    cluster.ok(&["tenant", "quota", "default", "--max-cpu", "120m"]);
    submit("100m", "gpu = 2");
    submit("50m", "");
    let explained = |task| cluster.grey(&["task", "explain", task]).text;
    let first = explained("t4");
    assert!(first.contains("the devices are in use") && !first.contains("rate"), "{first}");
    assert!(explained("t5").contains("is kept for the earlier task t4"), "{}", explained("t5"));
}

#[test]
fn task_that_waits_for_memory_gets_no_estimate_from_smaller_tasks() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let status = cluster.json(&["cluster", "status"]);
    let memory_bytes = status["workers"][0]["memory_bytes"].as_u64().unwrap();
    let submit = |percent: u64| {
        let memory = memory_bytes / 100 * percent;
        let task = format!("command = ['sleep', '300']\ncpu = '10m'\nmemory = '{memory}B'");
        std::fs::write(cluster.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
        cluster.ok(&["submit", "job.toml"]);
    };
    (0..2).for_each(|_| submit(40));
    cluster.ok(&["run", "--cpu", "10m", "--memory", "16MiB", "--", "true"]);
    submit(90);
    let explained = || cluster.grey(&["task", "explain", "t4"]).text;
    assert!(explained().contains("is full") && !explained().contains("rate"), "{}", explained());

    // The cordon outlasts the tasks that fill the quota.
    cluster.ok(&["tenant", "quota", "default", "--max-concurrent", "2"]);
    assert!(explained().contains("at most 2 tasks"), "{}", explained());
    cluster.ok(&["node", "cordon", "w1"]);
    assert!(explained().contains("is cordoned"), "{}", explained());
}

#[test]
fn task_names_a_reservation_and_trees_beyond_the_limit_are_refused() {
    let cluster = TestCluster::founded(1);
    std::fs::write(cluster.path("worker.toml"), "[worker]\ntrees_size = '6MiB'\n").unwrap();
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(["--device", "gpu=2", "--config"]).arg(cluster.path("worker.toml"));
    cluster.spawn("w1", worker);
    let submit = |gpus: u32| {
        let task = format!("command = ['sleep', '300']\ncpu = '10m'\ndevices = {{ gpu = {gpus} }}");
        std::fs::write(cluster.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
        cluster.ok(&["submit", "job.toml"]);
    };
    submit(1);
    wait_until("the first task runs", || {
        cluster.try_json(&["task", "status", "t1"]).is_some_and(|task| task["state"] == "running")
    });
    submit(2);
    submit(1);
    let explained = cluster.grey(&["task", "explain", "t3"]).text;
    assert!(explained.contains("get the free room, or it is reserved for an earlier task"), "{explained}");
    cluster.ok(&["job", "cancel", "j2"]);
    if !cluster.isolates_fully() {
        return;
    }
    // The worker has room for 2 of these trees.
    for name in ["a", "b", "c"] {
        std::fs::create_dir(cluster.path(name)).unwrap();
        std::fs::write(cluster.path(name).join("file"), name.repeat(2 << 20)).unwrap();
    }
    let run = ["run", "--tree", "/opt/a=a", "--tree", "/opt/b=b"];
    let refused = cluster.grey(&[&run[..], &["--tree", "/opt/c=c", "--", "true"]].concat());
    assert!(refused.errors.contains("archives are larger than 6 MiB"), "{refused:?}");
    assert!(refused.errors.contains("the tree at /opt/c: "), "{refused:?}");
    cluster.ok(&[&run[..], &["--", "true"]].concat());
    // Neither of 2 tasks may hold a tree while it waits for the room that the other one holds.
    std::fs::create_dir(cluster.path("d")).unwrap();
    std::fs::write(cluster.path("d/file"), "d".repeat(2 << 20)).unwrap();
    let both = [["/opt/1=a", "/opt/2=c"], ["/opt/1=b", "/opt/2=d"]].map(|[first, second]| {
        let mut run =
            cluster.command(&["run", "--cpu", "10m", "--tree", first, "--tree", second, "--", "true"]);
        run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for ran in both.map(finish) {
        assert_eq!(ran.status, 0, "{ran:?}");
    }
    assert!(!cluster.said("w1").contains("the disk is full"), "{}", cluster.said("w1"));
}

#[test]
fn cancel_during_the_unpacking_of_an_archive_fails_no_other_task() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    if !cluster.isolates_fully() {
        return;
    }
    let mut archive = tar::Builder::new(File::create(cluster.path("many.tar")).unwrap());
    for number in 0..10_000 {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        archive.append_data(&mut header, number.to_string(), std::io::empty()).unwrap();
    }
    archive.finish().unwrap();
    let task = "command = ['true']\ncpu = '10m'\nretries = { infrastructure = 0 }\ntrees = { '/opt/a' = 'many.tar' }";
    std::fs::write(cluster.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
    cluster.ok(&["submit", "job.toml"]);
    wait_until("the worker unpacks", || {
        std::fs::read_dir(cluster.path("w1/trees")).is_ok_and(|mut trees| trees.next().is_some())
    });
    cluster.grey(&["job", "cancel", "j1"]);
    cluster.ok(&["submit", "job.toml"]);
    let waited = cluster.grey(&["job", "wait", "j2"]);
    assert_eq!(waited.status, 0, "{waited:?}");
}
