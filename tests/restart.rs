//! Workers that restart while tasks run: the tasks continue, count once, and never run twice at the same time.

use std::ops::Deref;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{is_alive, kill, wait_until};
use serde_json::Value;

/// Held by the running test. A worker has to restart within its lease of a few seconds, which may fail if all
/// tests start theirs at once.
static TURN: Mutex<()> = Mutex::new(());

/// A cluster without others of this file at the same time.
struct Alone {
    cluster: TestCluster,
    _turn: MutexGuard<'static, ()>,
}

impl Deref for Alone {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

/// A cluster of one server and one worker.
fn with_worker() -> Alone {
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    Alone { cluster, _turn: turn }
}

/// Submits a job of one task that needs almost no resources.
fn submit(cluster: &TestCluster, name: &str, script: &str) -> String {
    let path = cluster.path(&format!("{name}.json"));
    let task = serde_json::json!({ "name": name, "command": ["sh", "-c", script], "cpu": "100m" });
    std::fs::write(&path, serde_json::json!({ "version": 1, "name": name, "task": [task] }).to_string())
        .unwrap();
    let submitted = cluster.json(&["submit", path.to_str().unwrap()]);
    submitted["job"].as_str().unwrap().to_owned()
}

fn only_task(cluster: &TestCluster, job: &str) -> Value {
    let mut tasks = cluster.rows(&["task", "list", "--job", job]);
    assert_eq!(tasks.len(), 1, "{tasks:?}");
    tasks.remove(0)
}

fn runs(cluster: &TestCluster, job: &str) -> bool {
    cluster.try_json(&["job", "status", job]).is_some_and(|job| job["counts"]["running"] == 1)
}

/// A script that records when it begins, waits for a file, and records when it ends.
fn noting(cluster: &TestCluster, go: &str) -> String {
    let (times, go) = (cluster.path("times"), cluster.path(go));
    let note = |word: &str| format!("echo {word} $GREY_ATTEMPT $(date +%s%N) >>'{}'", times.display());
    format!(
        "{}; echo begun; until test -e '{}'; do sleep 0.02; echo waits >&2; done; seq 1 20000; echo over; {}",
        note("begun"),
        go.display(),
        note("over")
    )
}

fn notes(cluster: &TestCluster) -> Vec<(String, u64, u128)> {
    let text = std::fs::read_to_string(cluster.path("times")).unwrap_or_default();
    let note = |line: &str| {
        let mut words = line.split(' ');
        let (word, attempt, at) = (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some((word.to_owned(), attempt, at))
    };
    text.lines().filter_map(note).collect()
}

/// Output of a complete run of [`noting`].
fn printed() -> String {
    let numbers: String = (1..=20_000).map(|number| format!("{number}\n")).collect();
    format!("begun\n{numbers}over\n")
}

#[test]
fn task_of_killed_worker_continues_and_counts_once() {
    let cluster = with_worker();
    // On a busy machine, a restart can take longer than the lease.
    cluster.ok(&["cluster", "disconnect", "--default", "10m"]);
    let job = submit(&cluster, "long", &noting(&cluster, "go"));
    wait_until("the task runs", || runs(&cluster, &job) && !notes(&cluster).is_empty());
    let shim_before = cluster.shim("w1").expect("a worker has a shim");
    // When: the worker is killed several times, and the task continues without it.
    for round in 1..=3 {
        cluster.kill_9("w1");
        cluster.restart_worker("w1");
        wait_until("the worker has taken it over", || {
            let log = std::fs::read_to_string(cluster.path("w1.log")).unwrap();
            log.matches("adopting the running attempts").count() == round
        });
    }
    cluster.kill_9("w1");
    std::fs::write(cluster.path("go"), "").unwrap();
    std::thread::sleep(Duration::from_millis(300));
    cluster.restart_worker("w1");
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    // Then: the task ran once, and its output is complete.
    let task = only_task(&cluster, &job);
    assert_eq!(task["attempt"], 1, "{task}");
    assert_eq!(cluster.shim("w1"), Some(shim_before));
    let words: Vec<(String, u64)> =
        notes(&cluster).into_iter().map(|(word, epoch, _)| (word, epoch)).collect();
    assert_eq!(words, [("begun".to_owned(), 1), ("over".to_owned(), 1)]);
    let id = task["id"].as_str().unwrap();
    assert_eq!(cluster.grey(&["task", "logs", id]).text, printed());
    let proof = cluster.grey(&["task", "proof", id, "--out", "p.json"]);
    assert_eq!(proof.status, 0, "{}", proof.errors);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "--root", "root.json", "p.json"]);
    assert_eq!(verified.status, 0, "{}", verified.errors);
    // The measured duration includes the time without a worker.
    let noted = notes(&cluster);
    let took_us = u64::try_from((noted[1].2 - noted[0].2) / 1_000).unwrap();
    let status = cluster.json(&["task", "status", id]);
    let duration_us = status["result"]["duration_us"].as_u64().unwrap_or_else(|| panic!("{status}"));
    assert!(duration_us >= took_us && duration_us < took_us + 2_000_000, "{duration_us} for {took_us}");
    // Then: the task's directory is deleted, and the worker runs other tasks.
    wait_until("its directory is gone", || {
        std::fs::read_dir(cluster.path("w1/attempts")).unwrap().count() == 0
    });
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
}

#[test]
fn a_restarted_worker_does_not_read_its_whole_binary_again() {
    let cluster = with_worker();
    cluster.kill_9("w1");
    cluster.restart_worker("w1");
    let ran = cluster.grey(&["run", "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let counters = std::fs::read_to_string(format!("/proc/{}/io", cluster.process_id("w1"))).unwrap();
    let read = counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap();
    let read_bytes: u64 = read.parse().unwrap();
    let binary_bytes = std::fs::metadata(grey_testkit::grey_binary()).unwrap().len();
    assert!(read_bytes < binary_bytes / 2, "it read {read_bytes} bytes; its binary has {binary_bytes}");
}

#[test]
fn task_ended_without_worker_is_reported_by_restarted_worker() {
    let cluster = with_worker();
    let (go, over) = (cluster.path("go"), cluster.path("over"));
    let script = format!(
        "echo begun; until test -e '{}'; do sleep 0.02; done; echo left >$GREY_OUT/f; touch '{}'; echo over",
        go.display(),
        over.display()
    );
    let file = cluster.path("ends.json");
    // The next worker has to know the item to find the output.
    let each = serde_json::json!({ "items": ["f"], "placeholders": "everywhere" });
    let task = serde_json::json!({ "each": each, "command": ["sh", "-c", script], "outputs": ["{}"] });
    std::fs::write(&file, serde_json::json!({ "version": 1, "name": "ends", "task": [task] }).to_string())
        .unwrap();
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap();
    wait_until("the task runs", || runs(&cluster, job));
    cluster.kill_9("w1");
    std::fs::write(go, "").unwrap();
    wait_until("it has ended", || over.exists());
    assert!(runs(&cluster, job), "nobody can have reported it");
    cluster.restart_worker("w1");
    let waited = cluster.grey(&["job", "wait", job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    let task = only_task(&cluster, job);
    assert_eq!(task["attempt"], 1, "{task}");
    let id = task["id"].as_str().unwrap();
    assert_eq!(cluster.grey(&["task", "logs", id]).text, "begun\nover\n");
    let result = cluster.grey(&["task", "result", id, "--results", "r"]);
    assert_eq!(result.status, 0, "{}", result.errors);
    assert_eq!(std::fs::read_to_string(cluster.path("r/f")).unwrap(), "left\n");
}

/// Checks that two attempts of a task never run at the same time. Each attempt records the time continuously.
fn the_lease_parts_two_attempts(leave: impl FnOnce(&TestCluster)) -> Alone {
    let cluster = with_worker();
    let alive = cluster.path("alive");
    let beats = format!("while :; do date +%s%N >>{}.$GREY_ATTEMPT; sleep 0.02; done", alive.display());
    let job = submit(&cluster, "beats", &beats);
    wait_until("it runs", || runs(&cluster, &job) && cluster.path("alive.1").exists());
    leave(&cluster);
    cluster.start_worker("w2");
    wait_until("it runs again", || cluster.path("alive.2").exists());
    // Long enough to notice a first attempt that continues.
    std::thread::sleep(Duration::from_millis(500));
    let times = |epoch: u64| -> Vec<u128> {
        let text = std::fs::read_to_string(cluster.path(&format!("alive.{epoch}"))).unwrap();
        text.lines().map(|line| line.parse().unwrap()).collect()
    };
    let (first, second) = (times(1), times(2));
    let (last, begun) = (first.last().unwrap(), second.first().unwrap());
    assert!(last < begun, "they ran at the same time: {last} and {begun}");
    assert!(last - first[0] > 1_000_000_000, "it ended long before its lease");
    assert_eq!(only_task(&cluster, &job)["attempt"], 2);
    cluster.ok(&["job", "cancel", &job]);
    cluster
}

#[test]
fn attempt_of_killed_worker_ends_with_lease_before_task_reruns() {
    let mut left = None;
    let cluster = the_lease_parts_two_attempts(|cluster| {
        left = cluster.shim("w1");
        cluster.kill_9("w1");
    });
    let left = left.expect("a worker has a shim");
    wait_until("the shim has ended", || !is_alive(left));
    assert_eq!(cluster.shim("w1"), None);
}

#[test]
fn worker_returning_after_its_lease_reruns_task() {
    let cluster = with_worker();
    let began = cluster.path("began");
    let job = submit(&cluster, "long", &format!("touch {}.$GREY_ATTEMPT; exec sleep 600", began.display()));
    let has_begun = |epoch: u64| cluster.path(&format!("began.{epoch}")).exists();
    // Given: a task that ended with the lease of its worker, and its shim, which waits for the next worker.
    wait_until("it runs", || runs(&cluster, &job) && has_begun(1));
    let shim = cluster.shim("w1").unwrap();
    let guards = || std::fs::read_to_string(format!("/proc/{shim}/task/{shim}/children")).unwrap();
    assert!(!guards().is_empty(), "the attempt has a guard");
    cluster.kill_9("w1");
    wait_until("its lease has ended", || guards().is_empty());
    assert!(is_alive(shim), "it waits for results to be fetched");
    cluster.restart_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    wait_until("it runs again", || has_begun(2));
    cluster.ok(&["job", "cancel", &job]);
}

#[test]
fn attempt_of_paused_worker_ends_with_lease_before_task_reruns() {
    let cluster = the_lease_parts_two_attempts(|cluster| kill(cluster.process_id("w1"), "STOP"));
    kill(cluster.process_id("w1"), "CONT");
    wait_until("both workers are there", || cluster.workers() == 2);
}

#[test]
fn attempt_of_paused_worker_and_shim_ends_before_task_reruns() {
    let mut stopped = Vec::new();
    let cluster = the_lease_parts_two_attempts(|cluster| {
        stopped = vec![cluster.shim("w1").expect("a worker has a shim"), cluster.process_id("w1")];
        stopped.iter().for_each(|process| kill(*process, "STOP"));
    });
    stopped.iter().for_each(|process| kill(*process, "CONT"));
    wait_until("both workers are there", || cluster.workers() == 2);
}

#[test]
fn task_of_killed_shim_runs_again() {
    let cluster = with_worker();
    let job = submit(&cluster, "long", &noting(&cluster, "go"));
    wait_until("the task runs", || runs(&cluster, &job) && !notes(&cluster).is_empty());
    let killed = cluster.shim("w1").unwrap();
    kill(killed, "KILL");
    wait_until("it runs again", || notes(&cluster).len() == 2);
    std::fs::write(cluster.path("go"), "").unwrap();
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    let task = only_task(&cluster, &job);
    assert_eq!(task["attempt"], 2, "{task}");
    let words: Vec<(String, u64)> =
        notes(&cluster).into_iter().map(|(word, epoch, _)| (word, epoch)).collect();
    assert_eq!(words, [("begun".to_owned(), 1), ("begun".to_owned(), 2), ("over".to_owned(), 2)]);
    assert_eq!(cluster.grey(&["task", "logs", task["id"].as_str().unwrap()]).text, printed());
    assert!(cluster.shim("w1").is_some_and(|shim| shim != killed));
}

#[test]
fn cancel_and_timeout_change_reach_tasks_after_worker_restart() {
    let cluster = with_worker();
    let pid = cluster.path("pid");
    let job = submit(&cluster, "endless", &format!("echo $$ >'{}'; exec sleep 600", pid.display()));
    let trap = cluster.path("trapped");
    let script = format!("trap 'touch {}; exit 0' TERM; while :; do sleep 0.02; done", trap.display());
    let gentle = submit(&cluster, "gentle", &script);
    let slow = submit(&cluster, "slow", "sleep 600");
    wait_until("all run", || [&job, &gentle, &slow].iter().all(|job| runs(&cluster, job)));
    // When: one task is cancelled while no worker runs, and another one gets a shorter timeout.
    cluster.kill_9("w1");
    cluster.ok(&["job", "cancel", &gentle]);
    cluster.ok(&["job", "timeout", &slow, "1s"]);
    assert!(!trap.exists(), "nobody can have told it");
    cluster.restart_worker("w1");
    // Then: both stop, and the third one continues.
    wait_until("it was told in order", || trap.exists());
    wait_until("both have stopped", || cluster.node("w1").is_some_and(|node| node["held"] == 1));
    let ended = only_task(&cluster, &slow);
    assert_eq!((ended["state"].as_str(), ended["attempt"].as_u64()), (Some("failed"), Some(1)), "{ended}");
    assert!(runs(&cluster, &job));
    assert_eq!(only_task(&cluster, &gentle)["state"], "cancelled");
    cluster.ok(&["job", "cancel", &job]);
    wait_until("nothing is held", || cluster.node("w1").is_some_and(|node| node["held"] == 0));
}

#[test]
fn terminated_worker_leaves_running_task_to_its_successor() {
    let cluster = with_worker();
    // Given: a worker without tasks, which stops its shim when it ends.
    let idle = cluster.shim("w1").unwrap();
    cluster.terminate("w1");
    wait_until("the shim has ended", || !is_alive(idle));
    cluster.restart_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1 && cluster.shim("w1").is_some());
    // When: a task runs, and the worker restarts as for an upgrade.
    let job = submit(&cluster, "long", &noting(&cluster, "go"));
    wait_until("the task runs", || runs(&cluster, &job) && !notes(&cluster).is_empty());
    let attempt = only_task(&cluster, &job)["attempt"].clone();
    cluster.terminate("w1");
    cluster.restart_worker("w1");
    std::fs::write(cluster.path("go"), "").unwrap();
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    assert_eq!(only_task(&cluster, &job)["attempt"], attempt);
    // A second worker on the same directory is refused, also while a shim is there.
    let second = grey_testkit::Ran::of(cluster.worker_command("w1", None).output().unwrap());
    assert!(second.status == 1 && second.errors.contains("is in use by process"), "{}", second.errors);
}

#[test]
fn waiting_task_keeps_its_retries_when_its_worker_restarts() {
    let cluster = with_worker();
    let go = cluster.path("go");
    let script = format!("until test -e '{}'; do sleep 0.05; done", go.display());
    // The tasks need more than the worker has, so some of them wait on it.
    let count = std::thread::available_parallelism().unwrap().get() + 4;
    let task = serde_json::json!({ "command": ["sh", "-c", script], "count": count, "retries": { "infrastructure": 0 } });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    cluster.ok(&["submit", "job.json"]);
    let waits =
        |task: &Value| task["reason"].as_str().is_some_and(|text| text.contains("it is next on worker"));
    let tasks = || cluster.rows(&["task", "list", "--job", "j1", "--limit", "1000"]);
    wait_until("a task waits on the worker", || tasks().iter().any(waits));
    cluster.terminate("w1");
    cluster.restart_worker("w1");
    std::fs::write(&go, "").unwrap();
    assert_eq!(cluster.grey(&["job", "wait", "j1"]).status, 0, "{:?}", tasks());
}

#[test]
fn assigned_task_with_inputs_says_that_its_worker_prepares_them() {
    let cluster = with_worker();
    let job = "version = 1\n[[task]]\ncommand = ['true']\ninputs = ['job.toml']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    let says_so = |number: usize| {
        wait_until("the worker is there", || cluster.workers() == 1);
        cluster.grey(&["node", "release", "w1"]);
        grey_testkit::kill(cluster.process_id("w1"), "STOP");
        cluster.ok(&["submit", "job.toml"]);
        let mut reason = Value::Null;
        wait_until("the task is assigned, or its worker is lost", || {
            let task = only_task(&cluster, &format!("j{number}"));
            reason = task["reason"].clone();
            task["state"] == "assigned" || cluster.workers() == 0
        });
        grey_testkit::kill(cluster.process_id("w1"), "CONT");
        reason == "worker w1 prepares its inputs"
    };
    // On a busy machine, the silence of the worker can be noticed first.
    assert!((1..=3).any(says_so));
}

#[test]
fn task_that_fails_with_its_worker_says_so() {
    let cluster = with_worker();
    // The first attempt of j2 fails by itself.
    for script in ["sleep 600", "test $GREY_ATTEMPT = 1 && exit 7; sleep 600"] {
        let task = serde_json::json!({
            "command": ["sh", "-c", script], "cpu": "100m", "retries": { "failure": 1, "infrastructure": 0 },
        });
        let job = serde_json::json!({ "version": 1, "task": [task] });
        std::fs::write(cluster.path("job.json"), job.to_string()).unwrap();
        cluster.ok(&["submit", "job.json"]);
    }
    wait_until("the tasks run", || {
        runs(&cluster, "j1") && only_task(&cluster, "j2")["attempt"] == 2 && runs(&cluster, "j2")
    });
    cluster.kill_9("w1");
    let reason = "it lost its worker, and `retries.infrastructure` (0) allows no further attempt";
    for (job, attempt, earlier) in [("j1", 1, ""), ("j2", 2, "; attempt 1 had failed: exit code 7")] {
        assert_eq!(cluster.grey(&["job", "wait", job]).status, 1);
        let task = only_task(&cluster, job);
        assert_eq!(
            (&task["reason"], &task["attempt"]),
            (&format!("{reason}{earlier}").into(), &attempt.into())
        );
        cluster.ok(&["job", "logs", job]);
        // Only the second task has left a result.
        assert_eq!(cluster.grey(&["job", "result", job, "--results", job]).status, i32::from(attempt == 1));
    }
}

#[test]
fn lost_task_has_failed_although_another_task_of_its_job_was_cancelled() {
    let cluster = with_worker();
    let task = serde_json::json!({
        "command": ["sh", "-c", "trap '' TERM; echo deaf; sleep 600"], "count": 2, "cpu": "100m",
        "stop_grace": "5m", "retries": { "infrastructure": 0 },
    });
    let job = serde_json::json!({ "version": 1, "task": [task] });
    std::fs::write(cluster.path("job.json"), job.to_string()).unwrap();
    cluster.ok(&["submit", "job.json"]);
    let states = || ["t1", "t2"].map(|task| cluster.json(&["task", "status", task])["state"].clone());
    wait_until("the tasks run", || states() == ["running", "running"]);
    wait_until("the first ignores its stop", || cluster.grey(&["task", "logs", "t1"]).text == "deaf\n");
    let attempt = || cluster.json(&["task", "status", "t1"])["attempt"].clone();
    cluster.ok(&["task", "cancel", "t1"]);
    assert_eq!(attempt(), 1);
    cluster.kill_9("w1");
    assert_eq!(cluster.grey(&["job", "wait", "j1"]).status, 1);
    assert_eq!((states(), attempt()), (["cancelled".into(), "failed".into()], 1.into()));
    // Nothing is owed without a worker. Each task has asked for 100m until the end of a lease of 3 s.
    cluster.start_worker("w2");
    wait_until("another worker is there", || {
        cluster.node("w2").is_some_and(|node| node["presence"] == "present")
    });
    let fairness = cluster.json(&["tenant", "fairness"]);
    assert!(fairness["tenants"][0]["owed_cpu_ms"].as_u64() > Some(450), "{fairness}");
}

#[test]
fn task_that_is_lost_in_its_retry_does_not_end_with_its_earlier_failure() {
    let cluster = with_worker();
    let task = serde_json::json!({
        "command": ["sh", "-c", "[ $GREY_ATTEMPT = 1 ] && exit 7; sleep 600"],
        "retries": { "failure": 1, "infrastructure": 0 },
    });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    cluster.ok(&["submit", "job.json"]);
    wait_until("the retry runs", || {
        cluster
            .try_json(&["task", "status", "t1"])
            .is_some_and(|task| task["state"] == "running" && task["attempt"] == 2)
    });
    cluster.kill_9("w1");
    assert_eq!(cluster.grey(&["task", "wait", "t1"]).status, 125);
    assert!(cluster.grey(&["job", "wait", "j1"]).errors.contains("lost its worker"));
    let asked = serde_json::json!({ "tasks": ["t1"] });
    let ended: serde_json::Value =
        grey_testkit::runtime().block_on(cluster.client(1).post("/v1/tasks/ended", &asked, None)).unwrap();
    assert!(ended["ended"][0]["state"] == "failed" && ended["ended"][0]["result"].is_null(), "{ended}");
}
