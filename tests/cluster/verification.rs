//! Verification of tasks by re-execution on other workers.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::User;
use grey_testkit::{Home, wait_until};
use serde_json::Value;

/// A server and 3 workers.
fn cluster() -> TestCluster {
    with_workers(TestCluster::founded(1))
}

fn with_workers(cluster: TestCluster) -> TestCluster {
    for name in ["w1", "w2", "w3"] {
        cluster.start_worker(name);
    }
    wait_until("the workers are there", || cluster.workers() == 3);
    cluster
}

/// Runs a job of one task file to its end, and returns its first task.
fn ended(cluster: &TestCluster, name: &str, task: &Value) -> String {
    let path = cluster.path(&format!("{name}.json"));
    std::fs::write(
        &path,
        serde_json::json!({ "version": 1, "name": name, "labels": { "of": name }, "task": [task] })
            .to_string(),
    )
    .unwrap();
    let ran = cluster.grey(&["submit", path.to_str().unwrap(), "--wait", "--json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let job: Value = serde_json::from_slice(&ran.stdout).unwrap();
    job["first_task"].as_str().unwrap().to_owned()
}

pub(super) fn verification(cluster: &TestCluster, task: &str) -> Value {
    cluster.try_json(&["task", "status", task]).map_or(Value::Null, |status| status["verification"].clone())
}

/// The workers that had a result.
fn workers(verification: &Value) -> Vec<String> {
    let results = verification["results"].as_array().unwrap().iter();
    let mut workers: Vec<String> =
        results.map(|result| result["worker"].as_str().unwrap().to_owned()).collect();
    workers.sort_unstable();
    workers.dedup();
    workers
}

#[test]
fn verified_tasks_run_again_on_other_workers_also_after_kill_of_leader() {
    let cluster = cluster();
    // A task with `verify = "always"` is verified after its end, with the index and the item that it had.
    let script = "echo $GREY_INDEX $GREY_ITEM";
    let always = serde_json::json!({
        "command": ["sh", "-c", script], "each": { "items": ["a", "b"] }, "verify": "always",
    });
    let first = ended(&cluster, "always", &always);
    wait_until("the task is verified", || verification(&cluster, &first)["verdict"] == "reproduced");
    assert_eq!(workers(&verification(&cluster, &first)).len(), 2);
    wait_until("both tasks of the job are verified", || {
        cluster.try_json(&["job", "status", "j1"]).is_some_and(|job| job["verification"]["reproduced"] == 2)
    });
    let shown = cluster.grey(&["job", "status", "j1"]);
    assert!(shown.text.ends_with("verified tasks: 2 reproduced\n"), "{}", shown.text);
    let rows = cluster.json(&["tenant", "usage", "--by", "label"])["rows"].clone();
    assert!(
        rows[0]["group"] == "of=always" && rows[1].is_null(),
        "re-executions count for the job's labels: {rows}"
    );
    // The deletion of the job's content covers the copies that its re-executions wrote.
    let copy = verification(&cluster, &first)["results"][1]["task"].as_str().unwrap().to_owned();
    assert_eq!(cluster.grey(&["task", "logs", &copy]).text, "0 a\n");
    cluster.ok(&["task", "verify", &first, "--wait"]);
    let later = verification(&cluster, &first)["results"][1]["task"].as_str().unwrap().to_owned();
    assert_ne!(later, copy);
    cluster.ok(&["job", "delete", "j1"]);
    for copy in [copy, later] {
        let deleted = cluster.grey(&["task", "logs", &copy]);
        assert!(deleted.text.is_empty() && deleted.errors.contains("is deleted"), "{}", deleted.errors);
    }

    // The server is killed while the re-executions run, and the next process has the verdict.
    let slow = serde_json::json!({ "command": ["sh", "-c", "sleep 1; echo 42"] });
    let task = ended(&cluster, "slow", &slow);
    let asked = cluster.grey(&["task", "verify", &task, "--workers", "2", "--no-wait"]);
    assert_eq!(asked.status, 0, "{}", asked.errors);
    cluster.kill_9("s1");
    cluster.start_server("s1");
    wait_until("the server answers", || cluster.workers() > 0);
    let ran = cluster.grey(&["task", "verify", &task, "--workers", "2", "--wait", "--json"]);
    assert_eq!(ran.status, 0, "{}\n{}", ran.text, ran.errors);
    let found: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!((found["verdict"].as_str(), workers(&found).len()), (Some("reproduced"), 3));
}

#[test]
fn task_that_prints_its_process_is_not_reproducible_and_leaves_evidence() {
    let cluster = cluster();
    // In a namespace of its own, the process may have the same number each time.
    let script = "echo $$ $(cat /proc/sys/kernel/random/uuid)";
    let task = ended(&cluster, "pid", &serde_json::json!({ "command": ["sh", "-c", script] }));
    let ran = cluster.grey(&["task", "verify", &task, "--wait", "--json"]);
    assert_eq!(ran.status, 1, "{}\n{}", ran.text, ran.errors);
    assert!(ran.errors.contains("do not prove that a worker is at fault"), "{}", ran.errors);
    let found: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!(found["verdict"], "not-reproducible");
    // The evidence names the attempts, whose proofs have the same hashes.
    for result in found["results"].as_array().unwrap() {
        let (task, attempt) = (result["task"].as_str().unwrap(), result["attempt"].to_string());
        let proof = cluster.grey(&["task", "proof", task, "--attempt", &attempt]);
        assert!(proof.text.contains(result["result_hash"].as_str().unwrap()), "{}", proof.text);
    }

    // Other tenants learn nothing, not even that the task exists.
    for arguments in [&["tenant", "create", "ada"][..], &["node", "list"]] {
        cluster.ok(arguments);
    }
    let token = cluster.json(&["token", "create", "hers", "--role", "submitter", "--tenant", "ada"]);
    let ask = |task: &str| {
        let mut command = cluster.command(&["task", "verify", task, "--no-wait"]);
        let ran =
            super::Ran::of(command.env("GREY_TOKEN", token["token"].as_str().unwrap()).output().unwrap());
        (ran.status, ran.text, ran.errors.replace(task, "TASK"))
    };
    let (foreign, missing) = (ask(&task), ask("t9999"));
    assert_eq!(foreign, missing);
    assert_eq!(foreign.0, 3, "{}", foreign.2);

    // Wrong requests.
    for (arguments, status, expected) in [
        (&["--workers", "0"][..], 2, "1..=8"),
        (&["--workers", "9"], 2, "1..=8"),
        (&["--wait", "--no-wait"], 2, "cannot be used with"),
        (&["--workers", "3"], 3, "3 other worker(s) are needed"),
    ] {
        let ran = cluster.grey(&[&["task", "verify", &task], arguments].concat());
        assert_eq!(ran.status, status, "{arguments:?}: {}", ran.errors);
        assert!(ran.errors.contains(expected), "{arguments:?}: {}", ran.errors);
    }
}

#[test]
fn local_cluster_refuses_verification_because_it_has_one_worker() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let ran = home.grey(&["task", "verify", "t1"]);
    assert_eq!(ran.status, 3, "{}", ran.errors);
    assert!(ran.errors.contains("a local cluster has a single worker"), "{}", ran.errors);
    let file = home.path("job.toml");
    std::fs::write(&file, "version = 1\n[[task]]\ncommand = [\"true\"]\nverify = \"always\"\n").unwrap();
    let ran = home.grey(&["submit", file.to_str().unwrap()]);
    assert_eq!(ran.status, 3, "{}", ran.errors);
    assert!(ran.errors.contains("a local cluster has a single worker"), "{}", ran.errors);
}

#[test]
fn verdict_after_the_end_of_a_job_does_not_keep_its_stream_open() {
    let cluster = cluster();
    let task = ended(&cluster, "always", &serde_json::json!({ "command": ["true"], "verify": "always" }));
    wait_until("the task is verified", || verification(&cluster, &task)["verdict"] == "reproduced");
    let (client, runtime) = (cluster.client(1), grey_testkit::runtime());
    let events_after = |id: &str| {
        let (mut body, mut text) =
            (runtime.block_on(client.stream_after("/v1/jobs/j1/events", Some(id))).unwrap(), Vec::new());
        while let Some(piece) = runtime.block_on(body.next()).unwrap() {
            text.extend(piece);
            assert!(!String::from_utf8_lossy(&text).contains("event: verified"));
        }
        String::from_utf8(text).unwrap()
    };
    let all = events_after("1.1");
    assert_eq!(events_after(all.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap()), "");
}

#[test]
fn verifications_that_cannot_start_do_not_delay_one_another() {
    let cluster = cluster();
    let large = serde_json::json!({ "command": ["true"], "memory": "64MiB", "count": 20 });
    ended(&cluster, "large", &large);
    cluster.ok(&["tenant", "quota", "default", "--max-memory", "32MiB"]);
    for number in 1..=20 {
        cluster.grey(&["task", "verify", &format!("t{number}"), "--no-wait"]);
    }
    // A pause of 5 s after each would take longer than this waits.
    wait_until("the last has its verdict", || verification(&cluster, "t20")["verdict"] == "inconclusive");
}

#[test]
fn verification_without_room_for_its_outputs_ends_and_delays_no_other() {
    let cluster = cluster();
    let large = ended(&cluster, "large", &serde_json::json!({ "command": ["true"], "output_limit": "4MiB" }));
    let small = ended(&cluster, "small", &serde_json::json!({ "command": ["true"], "output_limit": "1KiB" }));
    cluster.ok(&["tenant", "quota", "default", "--max-storage", "3MiB"]);
    for task in [&large, &small] {
        cluster.grey(&["task", "verify", task, "--no-wait"]);
    }
    wait_until("the second has its verdict", || verification(&cluster, &small)["verdict"] == "reproduced");
    let refused = verification(&cluster, &large);
    assert!(refused["verdict"] == "inconclusive" && refused.to_string().contains("storage"), "{refused}");
}

#[test]
fn verification_waits_for_room_in_the_queue_of_its_tenant() {
    let cluster = cluster();
    let task = ended(&cluster, "first", &serde_json::json!({ "command": ["true"] }));
    cluster.ok(&["tenant", "quota", "default", "--queued", "1"]);
    // No worker has this device, so the task stays in the queue.
    let other = serde_json::json!({ "command": ["true"], "devices": { "telescope": 1 } });
    let path = cluster.path("other.json");
    std::fs::write(&path, serde_json::json!({ "version": 1, "task": [other] }).to_string()).unwrap();
    cluster.ok(&["submit", path.to_str().unwrap()]);
    cluster.grey(&["task", "verify", &task, "--no-wait"]);
    wait_until("the verification waits", || cluster.said("s1").contains("re-executions wait"));
    cluster.ok(&["task", "cancel", "t2"]);
    wait_until("it has its verdict", || verification(&cluster, &task)["verdict"] == "reproduced");
}

#[test]
fn array_with_items_placeholders_and_an_earlier_stage_is_reproduced_in_batches() {
    let cluster = cluster();
    cluster.writes(
        "job.toml",
        r#"version = 2
        [[task]]
        name = "split"
        command = ["sh", "-c", 'seq 24 | split -l 2 - "$GREY_OUT/part-"']
        outputs = ["part-*"]
        [[task]]
        name = "sort"
        each = { from = "split" }
        command = ["sort", "-r", "-o", "{/}.txt", "{}"]
        outputs = ["{/}.txt"]
        verify = "always"
        [[task]]
        name = "find"
        each = { items = ["1", "2", "3", "4"] }
        inputs = [{ from = "sort", to = "sorted" }]
        env = { WANTED = "{}" }
        command = ["sh", "-c", 'cat sorted/* | grep $WANTED']
        verify = "always""#,
    );
    cluster.submits("");
    assert_eq!(cluster.runs("grey job verdicts j1 --wait"), "verified tasks: 16 reproduced\n");

    // Requests that come together share jobs, however slow the machine is.
    let tasks = cluster.tasks("j1").iter().map(|task| task["id"].as_str().unwrap().to_owned()).collect();
    let (client, before) = (cluster.client(1), cluster.rows(&["job", "list"]).len());
    let request = grey_api::calls::verify_tasks(&grey_api::VerifyTasksRequest { tasks, workers: 1 });
    let answer = grey_testkit::runtime().block_on(async { client.call(request).await }).unwrap();
    assert_eq!(answer.requested, 17, "{answer:?}");
    assert_eq!(cluster.runs("grey job verdicts j1 --wait"), "verified tasks: 17 reproduced\n");
    let jobs = cluster.rows(&["job", "list"]).len() - before;
    assert!(jobs < 17, "{jobs} jobs");
}

#[test]
fn array_with_more_tasks_than_a_tenant_has_open_verifications_is_accepted() {
    let cluster = cluster();
    // A debug build needs minutes to check them all.
    cluster.runs("grey node cordon w1 w2 w3");
    let count = grey_core::limits::TENANT_VERIFICATIONS + 1;
    cluster.writes_job(&format!("[[task]]\nexecutor = 'noop'\ncount = {count}\nverify = 'always'"));
    assert_eq!(cluster.reads("grey submit job.toml --json")["tasks"], count);
    let open = cluster.tries("grey job verdicts j1");
    assert_eq!((open.status, open.text.as_str()), (3, "no verdicts are counted for this job\n"));
}
