//! Long tasks on a real cluster: preemption, checkpoints, guarantees, gangs and GPUs.

use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use serde_json::{Value, json};

/// A loop whose result depends on every step. It saves each step as a directory, and leaves half of the next one. It goes
/// on until the file `$1` exists, and then for the rest of its 400 steps without a pause.
const TRAINING: &str = r#"
cd "$GREY_STATE"; step=0; weight=1
test ! -e last || { read step < last/step; read weight < last/weights/0; }
echo "from $step"
while [ $step -lt 400 ]; do
  step=$((step + 1)); weight=$(( (weight * 31 + step) % 1000003 ))
  test -e "$1" && continue
  mkdir -p new/weights; echo $step > new/step; sleep 0.2; echo $weight > new/weights/0; mv new $step.done
done
echo "result $weight""#;

fn with_workers(names: &[&str]) -> TestCluster {
    let cluster = TestCluster::founded(1);
    names.iter().for_each(|name| cluster.start_worker(name));
    wait_until("the workers are there", || cluster.workers() == names.len());
    cluster
}

/// A part of the CPUs of a worker.
fn cpu(cluster: &TestCluster, parts: u64) -> String {
    format!(
        "{}m",
        cluster.json(&["cluster", "status"])["workers"][0]["cpu_millicores"].as_u64().unwrap() / parts
    )
}

/// Returns the first task.
fn submit(cluster: &TestCluster, tenant: &str, task: Value) -> String {
    std::fs::write(cluster.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let created = cluster.ok(&["submit", "-t", tenant, "job.json", "--json"]);
    serde_json::from_str::<Value>(&created).unwrap()["first_task"].as_str().unwrap().to_owned()
}

fn status(cluster: &TestCluster, task: &str) -> Value {
    cluster.try_json(&["task", "status", task]).unwrap_or_default()
}

/// Waits until this attempt or a later one runs, and returns its number. A revoked prefetch uses up a number.
fn runs(cluster: &TestCluster, task: &str, attempt: u64) -> u64 {
    let mut running = 0;
    wait_until(&format!("attempt {attempt} of {task} runs"), || {
        let status = status(cluster, task);
        running = status["attempt"].as_u64().unwrap_or(0);
        status["state"] == "running" && running >= attempt
    });
    running
}

fn training(cluster: &TestCluster) -> Value {
    json!({ "command": ["sh", "-c", TRAINING, "sh", cluster.path("hurry")], "resume": true, "cpu": cpu(cluster, 1) })
}

fn has_state(cluster: &TestCluster) {
    let stored = || cluster.json(&["tenant", "show", "default"])["stored"]["results_bytes"].as_u64();
    wait_until("a state is saved", || stored() > Some(0));
}

/// Lets the training end, and compares it with an undisturbed one.
fn assert_resumed(cluster: &TestCluster, task: &str) {
    std::fs::write(cluster.path("hurry"), "").unwrap();
    cluster.ok(&["task", "wait", task]);
    let hurry = cluster.path("hurry");
    let undisturbed =
        cluster.ok(&["run", "--resume", "--", "sh", "-c", TRAINING, "sh", hurry.to_str().unwrap()]);
    let resumed = cluster.ok(&["task", "logs", task]);
    assert!(
        !resumed.starts_with("from 0\n") && resumed.lines().last() == undisturbed.lines().last(),
        "{resumed}"
    );
}

#[test]
fn training_that_is_preempted_3_times_ends_as_an_undisturbed_one_and_proves_its_state() {
    let cluster = with_workers(&["w1"]);
    cluster.ok(&["tenant", "create", "ada"]);
    let shown = cluster.ok(&["tenant", "quota", "ada", "--guarantee", "cpu=9999"]);
    assert!(
        shown.contains("are 9999.000 cores, and the workers have") && shown.contains("preemption on"),
        "{shown}"
    );
    cluster.ok(&["cluster", "preemption", "on", "--wait", "100ms"]);
    let task = submit(&cluster, "default", training(&cluster));
    let watcher = cluster
        .command(&["job", "events", "j1"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    has_state(&cluster);
    let mut attempt = runs(&cluster, &task, 1);
    for _ in 0..3 {
        cluster.ok(&["run", "-t", "ada", "--", "true"]);
        attempt = runs(&cluster, &task, attempt + 1);
    }
    let said = status(&cluster, &task)["result"]["message"].to_string();
    assert!(
        said.contains("stopped for task t4 of another tenant") && said.contains("is not billed"),
        "{said}"
    );
    assert_resumed(&cluster, &task);
    cluster.ok(&["job", "proof", "j1", "--bundle", "bundle.jsonl"]);
    std::fs::write(cluster.path("root.json"), cluster.ok(&["cluster", "root"])).unwrap();
    let verified = cluster.ok(&[
        "verify",
        "bundle.jsonl",
        "--root",
        "root.json",
        "--task-file",
        "job.json",
        "--allow-partial",
    ]);
    assert!(verified.contains("a checkpoint"), "{verified}");
    let events = grey_testkit::finish(watcher).text;
    assert_eq!(events.matches("t1 was preempted for t").count(), 3, "{events}");
}

#[test]
fn training_resumes_after_a_drain_and_after_the_loss_of_its_worker() {
    let cluster = with_workers(&["w1"]);
    let mut task = training(&cluster);
    task["disconnect"] = "0s".into();
    let task = submit(&cluster, "default", task);
    has_state(&cluster);
    cluster.kill_9("w1");
    let mut draining = cluster.worker_command("w2", Some(&cluster.token("worker")));
    draining.args(["--drain-on-term", "1ms"]);
    cluster.spawn("w2", draining);
    runs(&cluster, &task, 2);
    cluster.terminate("w2");
    cluster.start_worker("w3");
    runs(&cluster, &task, 3);
    assert_resumed(&cluster, &task);
}

#[test]
fn state_above_the_output_limit_fails_its_attempt_and_a_retry_gets_the_one_before() {
    let cluster = with_workers(&["w1"]);
    let script = r#"cd "$GREY_STATE"; case $GREY_ATTEMPT in
        1) echo small > new; mv new a.done; exit 1;;
        2) head -c 2000000 /dev/zero > new; mv new a.done; sleep 600;;
        *) cat last;; esac"#;
    let ran = cluster.grey(&[
        "run",
        "--resume",
        "--retries",
        "2",
        "--output-limit",
        "1MiB",
        "--",
        "sh",
        "-c",
        script,
    ]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "small\n"), "{ran:?}");
    let second = cluster.json(&["task", "result", "t1", "--attempt", "2"]);
    assert!(
        second["message"].as_str().unwrap().contains("larger than the output limit of 1 MiB"),
        "{second}"
    );
}

#[test]
fn newcomer_behind_long_tasks_stops_exactly_1_of_them() {
    let cluster = with_workers(&["w1"]);
    cluster.ok(&["tenant", "create", "ada"]);
    let (cpu, stubborn) = (cpu(&cluster, 4), json!(["sh", "-c", "trap '' TERM; sleep 3600"]));
    submit(&cluster, "default", json!({ "command": stubborn, "count": 50, "cpu": cpu, "stop_grace": "10m" }));
    for task in 1..=4 {
        runs(&cluster, &format!("t{task}"), 1);
    }
    cluster.ok(&["cluster", "preemption", "on", "--wait", "1s", "--min-run", "0s", "--max-grace", "1s"]);
    let newcomer = submit(&cluster, "ada", json!({ "command": ["sleep", "3600"], "cpu": cpu }));
    runs(&cluster, &newcomer, 1);
    let tasks = cluster.rows(&["task", "list", "--job", "j1"]);
    let victims: Vec<&Value> =
        tasks.iter().filter(|task| task["result"]["outcome"] == "interrupted").collect();
    assert_eq!(victims.len(), 1, "{tasks:?}");
    assert!(
        victims[0]["reason"].as_str().unwrap().starts_with("its last attempt was stopped for task t51"),
        "{victims:?}"
    );
    cluster.ok(&["job", "cancel", "j2"]);
    cluster.kill_9("w1");
}

#[test]
fn members_of_a_gang_on_2_workers_find_each_other_and_start_again_together() {
    let cluster = with_workers(&["w1", "w2"]);
    let script = r#"
import os, socket, sys, time
rank, place = os.environ["GREY_RANK"], (os.environ["GREY_GANG_HOSTS"].split(",")[0], int(os.environ["GREY_GANG_PORT"]))
if os.environ["GREY_ATTEMPT"] == "1":
    sys.exit(3) if rank == "1" else time.sleep(600)
if rank == "0":
    print(socket.create_server(place).accept()[0].makefile().read())
while rank == "1" and (peer := socket.socket()).connect_ex(place):
    time.sleep(0.1)
if rank == "1":
    peer.sendall(f"rank 1 of {os.environ['GREY_GANG_SIZE']}".encode())
"#;
    if !grey_testkit::require("python3") {
        return;
    }
    let cpu = cpu(&cluster, 1);
    let run = |retries| {
        cluster.grey(&[
            "run",
            "--gang",
            "2",
            "--cpu",
            &cpu,
            "--retries",
            retries,
            "--",
            "python3",
            "-c",
            script,
        ])
    };
    let ran = run("1");
    assert_eq!((ran.status, ran.text.as_str()), (0, "rank 1 of 2\n"), "{ran:?}");
    assert_ne!(status(&cluster, "t1")["result"]["node"], status(&cluster, "t2")["result"]["node"]);
    let ran = run("0");
    assert!(ran.status == 125 && ran.errors.contains("member t4 of its gang did not succeed"), "{ran:?}");
    let too_large = submit(&cluster, "default", json!({ "command": ["true"], "gang": 3, "cpu": cpu }));
    assert_eq!(
        status(&cluster, &too_large)["reason"],
        "its gang has 3 members, and all workers together fit 2"
    );
}

/// No machine of the tests has a GPU, so a script prints what `nvidia-smi` prints for 2 of them.
#[test]
fn worker_finds_its_gpus_and_tasks_ask_for_models_and_parts() {
    let cluster = TestCluster::founded(1);
    let (tools, card) = (cluster.path("tools"), "NVIDIA A100-SXM4-80GB, 81920");
    std::fs::create_dir(&tools).unwrap();
    std::fs::write(
        tools.join("nvidia-smi"),
        format!("#!/bin/sh\necho 'GPU-1a, {card}'; echo 'GPU-2b, {card}'\n"),
    )
    .unwrap();
    std::fs::set_permissions(tools.join("nvidia-smi"), PermissionsExt::from_mode(0o755)).unwrap();
    let doctor = grey_testkit::Ran::of(cluster.command(&["doctor"]).env("PATH", &tools).output().unwrap());
    assert!(
        doctor.text.contains("2 GPU(s): NVIDIA A100-SXM4-80GB; a worker offers them with `--device auto`"),
        "{doctor:?}"
    );
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(["--device", "auto"]).env("PATH", &tools);
    cluster.spawn("w1", worker);

    let show = "echo $CUDA_VISIBLE_DEVICES";
    let whole = ["run", "--gpu", "2", "--gpu-model", "a100", "--gpu-memory", "80GB", "--", "sh", "-c", show];
    assert_eq!(cluster.ok(&whole), "0,1\n");
    let wait = format!("{show}; until test -e '{}'; do sleep 0.1; done", cluster.path("go").display());
    submit(
        &cluster,
        "default",
        json!({ "command": ["sh", "-c", wait], "gpu": 0.5, "count": 3, "cpu": "10m" }),
    );
    ["t2", "t3", "t4"].iter().for_each(|task| {
        runs(&cluster, task, 1);
    });
    std::fs::write(cluster.path("go"), "").unwrap();
    cluster.ok(&["job", "wait", "j2"]);
    assert_eq!(["t2", "t3", "t4"].map(|task| cluster.ok(&["task", "logs", task])), ["0\n", "0\n", "1\n"]);
    let other = submit(&cluster, "default", json!({ "command": ["true"], "gpu_model": "H100" }));
    assert!(status(&cluster, &other)["reason"].as_str().unwrap().contains("GPUs of the model `H100`"));
}

#[test]
fn worker_keeps_neither_replaced_checkpoints_nor_all_that_it_cannot_store() {
    let cluster = with_workers(&["w1"]);
    let script = r#"cd "$GREY_STATE"
        save() { head -c 100000 /dev/urandom >new; mv new $1.done; }
        for step in 1 2 3 4; do save $step; while test -e $step.done; do sleep 0.1; done; done
        touch "$1/saved"; until test -e "$1/away"; do sleep 0.1; done
        for step in 5 6; do save $step-a; save $step-b; while test -e $step-a.done; do sleep 0.1; done; done
        touch "$1/pruned""#;
    let command = json!(["sh", "-ec", script, "sh", cluster.path("")]);
    submit(&cluster, "default", json!({ "command": command, "resume": true, "disconnect": "5m" }));
    wait_until("3 checkpoints are saved", || cluster.path("saved").exists());
    wait_until("the worker has the blobs of only 1", || cluster.blobs("w1") <= 3);
    cluster.kill_9("s1");
    std::fs::write(cluster.path("away"), "").unwrap();
    wait_until("replaced checkpoints disappear without a server", || cluster.path("pruned").exists());
    cluster.kill_9("w1");
}
