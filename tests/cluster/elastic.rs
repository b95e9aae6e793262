//! Workers that come and go on a real cluster: tokens for templates, leaving, expiry and the autoscaler.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use serde_json::{Value, json};

pub(super) fn succeeds(cluster: &TestCluster, line: &str) -> String {
    cluster.ok(&line.split(' ').collect::<Vec<_>>()).trim().to_owned()
}

fn start(cluster: &TestCluster, name: &str, token: &str, options: &[&str]) {
    let mut command = cluster.worker_command(name, Some(token));
    command.args(options);
    cluster.spawn(name, command);
}

fn submit(cluster: &TestCluster, task: Value) {
    std::fs::write(cluster.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    succeeds(cluster, "submit job.json");
}

fn reason(cluster: &TestCluster, task: &str) -> String {
    cluster.try_json(&["task", "explain", task]).unwrap_or_default()["reason"].to_string()
}

#[test]
fn template_token_fixes_labels_and_tenants_and_takes_its_workers_with_it() {
    let cluster = TestCluster::founded(1);
    succeeds(&cluster, "tenant create ada");
    let token = succeeds(
        &cluster,
        "cluster token --role worker --uses unlimited --label pool=spot --only-tenant ada",
    );
    ["w1", "w2"].iter().for_each(|name| {
        start(&cluster, name, &token, &["--label", "pool=own", "--cpus", "1", "--ephemeral"])
    });
    wait_until("the workers are there", || cluster.workers() == 2);
    let shown = succeeds(&cluster, "node show w1");
    assert!(
        ["offers    1 cores", "pool=spot", "only for  ada"].iter().all(|line| shown.contains(line)),
        "{shown}"
    );
    submit(&cluster, json!({ "command": ["true"] }));
    succeeds(&cluster, "run -t ada --proof proof.json -- true");
    assert!(reason(&cluster, "t1").contains("is for other tenants"));
    assert_eq!(cluster.rows(&["node", "drain", "--label", "pool=spot"]).len(), 2);
    assert_eq!(cluster.grey(&["node", "uncordon", "w9", "w1"]).status, 1);
    assert_eq!(cluster.rows(&["node", "list", "--state", "cordoned"])[0]["name"], "w2");
    assert!(cluster.grey(&["node", "list"]).errors.contains("2 worker(s) are present, with 2 cores"));
    let listed = &cluster.rows(&["token", "list", "--join"])[0];
    assert_eq!(listed["terms"]["workers"], 2);
    succeeds(&cluster, &format!("token revoke --join {} --remove-workers", listed["id"].as_str().unwrap()));
    assert_eq!(["w1", "w2"].map(|name| cluster.status_of(name)), [Some(0); 2]);
    assert!(succeeds(&cluster, "audit list").contains("join-token.revoke"));
    succeeds(&cluster, "task proof t2");
}

#[test]
fn worker_leaves_when_idle_and_at_its_deadline_and_joins_again_from_its_directory() {
    let cluster = TestCluster::founded(1);
    let token = succeeds(&cluster, "cluster token --role worker --uses 3");
    let leaves = || {
        assert_eq!(cluster.status_of("w1"), Some(0));
        wait_until("its node is gone", || cluster.node("w1").is_none());
    };
    submit(&cluster, json!({ "command": ["sleep", "3"] }));
    start(&cluster, "w1", &token, &["--idle-exit", "2s"]);
    succeeds(&cluster, "task wait t1");
    leaves();
    submit(&cluster, json!({ "command": ["true"], "timeout": "3h" }));
    submit(&cluster, json!({ "command": ["sleep", "600"] }));
    start(&cluster, "w1", &token, &["--deadline", "15s"]);
    wait_until("the long task is too long", || reason(&cluster, "t2").contains("expected to take 3 h"));
    leaves();
    let tasks = ["t2", "t3"].map(|task| cluster.json(&["task", "status", task]));
    assert_eq!(
        tasks.map(|task| format!("{} {}", task["state"], task["attempt"])),
        [r#""pending" 0"#, r#""pending" 1"#]
    );
}

#[test]
fn only_the_lost_worker_of_a_template_expires() {
    let cluster = TestCluster::new(1);
    // A new worker also counts as lost until it connects, which takes seconds on a busy machine.
    cluster.set_variables(vec![("GREY_EXPIRE_WORKERS_AFTER", "15s".to_owned())]);
    cluster.init();
    let cluster = cluster.led();
    cluster.start_worker("own");
    start(&cluster, "rented", &succeeds(&cluster, "cluster token --role worker --uses 5"), &[]);
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster.kill_9("own");
    wait_until("the first worker is lost", || cluster.workers() == 1);
    cluster.kill_9("rented");
    wait_until("the second one has expired", || cluster.node("rented").is_none());
    assert_eq!(cluster.node("own").unwrap()["presence"], "lost");
}

#[test]
fn autoscaler_backs_off_and_keeps_its_machines_through_a_kill() {
    let cluster = TestCluster::founded(1);
    let (grey, directory) = (grey_testkit::grey_binary(), cluster.path("").display().to_string());
    // The machines of the second pool boot once the file `boot` exists.
    let pools = format!(
        r#"[[pool]]
        name = "broken"
        cpus = 1
        memory = "1GiB"
        max = 1
        start = ["sh", "-c", "echo no capacity; exit 1"]
        [[pool]]
        name = "slow"
        cpus = 1
        memory = "1GiB"
        max = 2
        idle = "3s"
        worker = ["{grey}", "worker"]
        start = ["setsid", "--fork", "sh", "-c", """cd {directory}; echo $GREY_MACHINE$GREY_TOKEN >> started
            timeout 100 sh -c 'until test -e boot; do sleep 0.1; done' && TMPDIR=$PWD sh"""]
        stop = ["sh", "-c", "echo $GREY_MACHINE >> {directory}/stopped"]"#
    );
    std::fs::write(cluster.path("pools.toml"), pools).unwrap();
    let lines = |name: &str| {
        let text = std::fs::read_to_string(cluster.path(name)).unwrap_or_default();
        text.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>()
    };
    let autoscale = ["autoscale", "--config", "pools.toml"];
    submit(&cluster, json!({ "command": ["true"], "cpu": 1, "count": 5 }));
    cluster.spawn("autoscaler", cluster.command(&autoscale));
    wait_until("2 machines start", || {
        lines("started").len() == 2 && reason(&cluster, "t1").contains("pool `slow` is on its way")
    });
    wait_until("the first pool pauses", || {
        cluster.said("autoscaler").contains("no capacity; the pool pauses for 10 s")
    });
    assert!(cluster.grey(&autoscale).errors.contains("another autoscaler"));
    cluster.kill_9("autoscaler");
    std::fs::write(cluster.path("boot"), "").unwrap();
    succeeds(&cluster, "job wait j1");
    cluster.spawn("autoscaler", cluster.command(&autoscale));
    wait_until("both machines are stopped", || lines("stopped").len() == 2);
    assert_eq!((lines("started"), cluster.workers()), (lines("stopped"), 0));
}

#[test]
fn autoscaler_asks_the_slurm_cluster_of_its_pool_without_the_filters_of_the_shell() {
    let cluster = TestCluster::founded(1);
    let pool =
        "[pool]\nname = 'a'\ncpus = 1\nmemory = '1GiB'\nmin = 1\nmax = 1\ntime = '1h'\nslurm = ['-M', 'gpu']";
    std::fs::write(cluster.path("pools.toml"), pool).unwrap();
    // This Slurm forgets each job at once.
    let install = r#"mkdir bin; for name in sbatch squeue scancel; do
        printf '#!/bin/sh\necho "$0 $*$SQUEUE_PARTITION$SCANCEL_STATE" >> calls' > bin/$name; chmod +x bin/$name; done"#;
    assert!(cluster.command_of("sh".as_ref(), &["-ec", install]).status().unwrap().success());
    let mut autoscaler = cluster.command(&["autoscale", "--config", "pools.toml"]);
    autoscaler
        .env("PATH", cluster.path("bin"))
        .envs([("SQUEUE_PARTITION", "other"), ("SCANCEL_STATE", "PENDING")]);
    cluster.spawn("autoscaler", autoscaler);
    wait_until("the machine is given up", || cluster.said("autoscaler").contains("is stopped"));
    let calls = std::fs::read_to_string(cluster.path("calls")).unwrap();
    for name in ["bin/squeue", "bin/scancel"] {
        assert!(
            calls.lines().any(|call| call.contains(name) && call.ends_with(" --clusters=gpu")),
            "{calls}"
        );
    }
    assert!(cluster.grey(&["doctor"]).text.contains("pool_failing"));
}

/// Starts an autoscaler whose machines are processes, with these further keys of its pool.
fn autoscale(cluster: &TestCluster, keys: &str) {
    let pool = format!(
        "[pool]\nname = 'a'\ncpus = 1\nmemory = '1GiB'\nmax = 1\nworker = ['{}', 'worker']\nwork_dir = '{}'\n{keys}",
        grey_testkit::grey_binary(),
        cluster.path("").display()
    );
    std::fs::write(cluster.path("pools.toml"), pool).unwrap();
    cluster.spawn("autoscaler", cluster.command(&["autoscale", "--config", "pools.toml"]));
}

#[test]
fn pool_refuses_a_larger_task_confirms_a_hit_without_a_machine_and_drops_one_that_is_not_needed() {
    let cluster = TestCluster::founded(1);
    let boot = format!("test -e {}/stuck || sh", cluster.path("").display());
    autoscale(&cluster, &format!("idle = '2s'\nstart = ['setsid', '--fork', 'sh', '-c', '{boot}']"));
    let events = |words: &str| cluster.said("autoscaler").matches(words).count();
    let cached = ["run", "--cache", "--", "sort", "/etc/passwd"];
    let first = cluster.ok(&cached);
    let refused = cluster.grey(&["run", "--detach", "--gpu", "2", "--", "true"]);
    assert!(refused.status == 125 && refused.errors.contains("no pool fits it"), "{}", refused.errors);
    wait_until("the machine is stopped", || events("is stopped") == 1);

    std::fs::write(cluster.path("stuck"), "").unwrap();
    assert_eq!((cluster.ok(&cached), events("is starting")), (first, 1));

    let task = succeeds(&cluster, "run --detach -- true");
    wait_until("a machine starts", || events("is starting") == 2);
    assert!(
        cluster.json(&["task", "status", &task])["reason"].to_string().contains("pool `a` is on its way")
    );
    succeeds(&cluster, &format!("task cancel {task}"));
    wait_until("the machine is given up", || events("is stopped") == 2);
    assert_eq!(cluster.rows(&["token", "list", "--join"]).len(), 0);
}

#[test]
fn task_is_returned_when_its_machine_is_signalled_and_fails_when_it_has_used_up_a_whole_one() {
    let cluster = TestCluster::founded(1);
    let token = succeeds(&cluster, "cluster token --role worker --uses 2");
    let script = format!(
        "touch {}/$GREY_ATTEMPT; until test -e {0}/signal; do sleep 0.02; done",
        cluster.path("").display()
    );
    submit(
        &cluster,
        json!({ "command": ["sh", "-c", format!("{script}; test $GREY_ATTEMPT = 2 || exit 143; sleep 600")] }),
    );
    start(&cluster, "w1", &token, &["--drain-on-term", "10m", "--ephemeral"]);
    wait_until("the task runs", || cluster.path("1").exists());
    grey_testkit::kill(cluster.process_id("w1"), "TERM");
    std::fs::write(cluster.path("signal"), "").unwrap();
    assert_eq!(cluster.status_of("w1"), Some(0));
    assert_eq!(cluster.json(&["task", "status", "t1"])["state"], "pending");

    start(&cluster, "w2", &token, &["--deadline", "12s", "--lifetime", "12s"]);
    assert_ne!(cluster.grey(&["task", "wait", "t1"]).status, 0);
    let result = &cluster.json(&["task", "status", "t1"])["result"];
    assert!(
        result["outcome"] == "timed_out" && result["message"].to_string().contains("`--resume`"),
        "{result}"
    );
}

#[test]
fn worker_without_a_gpu_driver_follows_the_only_server_to_another_address() {
    let cluster = TestCluster::founded(2);
    let [first, second] =
        [1, 2].map(|number| cluster.address(number).trim_start_matches("https://").to_owned());
    std::fs::write(cluster.path("address"), first).unwrap();
    let config = format!("[worker]\nserver_file = '{}'", cluster.path("address").display());
    std::fs::write(cluster.path("w1.toml"), config).unwrap();
    let install =
        "mkdir bin; printf '#!/bin/sh\necho no driver; exit 9' > bin/nvidia-smi; chmod +x bin/nvidia-smi";
    assert!(cluster.command_of("sh".as_ref(), &["-ec", install]).status().unwrap().success());
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(["--config", "w1.toml", "--device", "auto"]).env("PATH", cluster.path("bin"));
    cluster.spawn("w1", worker);
    wait_until("the doctor names the driver", || {
        let said = cluster.grey(&["doctor"]).text;
        said.contains("gpus_not_listed") && said.contains("no driver")
    });

    cluster.terminate("s1");
    let mut server =
        cluster.command(&["server", "--name", "s1", "--listen", &second, "--advertise", &second]);
    server.env("GREY_DATA", cluster.path("s1"));
    cluster.spawn("s1", server);
    std::fs::write(cluster.path("address"), &second).unwrap();
    let mut run = cluster.command(&["run", "--", "echo", "moved"]);
    let ran = grey_testkit::Ran::of(run.env("GREY_ADDR", cluster.address(2)).output().unwrap());
    assert_eq!((ran.status, ran.text.as_str()), (0, "moved\n"), "{}", ran.errors);
}
