//! All features at once: 3 teams work on a cluster with a bucket, full isolation and preemption, while its nodes fail.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use grey_testkit::bazel::in_project;
use grey_testkit::bucket::TestBucket;
use grey_testkit::cluster::TestCluster;
use grey_testkit::shell::bash;
use grey_testkit::wait_until;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const OUTAGE: Duration = Duration::from_secs(30);
const BUILT_FILES: u32 = 100;
const SETUP: &str = "
    grey cluster isolation full
    grey cluster preemption on --wait 5s --min-run 5s --max-grace 2s
    grey cluster prices currency=EUR cpu_hour=1 reserved_cpu_hour=2 --from 2020-01-01
    grey cluster root >root.json
    for team in astro bio chem; do
      grey -q tenant create $team
      grey token create $team --role tenant-admin --tenant $team >$team.token
    done
    grey cluster token --role worker --uses unlimited >workers.token";

fn token(cluster: &TestCluster, name: &str) -> String {
    std::fs::read_to_string(cluster.path(&format!("{name}.token"))).unwrap().trim().to_owned()
}

fn join_by_template(cluster: &TestCluster, name: &str) {
    let mut worker = cluster.worker_command(name, Some(&token(cluster, "workers")));
    worker.args(["--config", "worker.toml", "--ephemeral"]);
    cluster.spawn(name, worker);
}

/// Runs a function of `story.sh`.
fn work(cluster: &TestCluster, shared: &Path, team: &str, function: &str) {
    let mut shell = cluster.command_of(Path::new("bash"), &[]);
    shell
        .env("GREY_TOKEN", token(cluster, team))
        .env("ROOT", cluster.path("root.json"))
        .env("SHARED", shared);
    shell
        .env("SERVER", cluster.address(2).replace("https", "grpcs"))
        .env("SERVER_CA", cluster.path("s1/browser-ca.pem"));
    std::fs::create_dir(cluster.path(function)).unwrap();
    shell.current_dir(cluster.path(function));
    let script = format!("set -E\n{}\n{function}", include_str!("story.sh"));
    if function == "build" {
        in_project(&mut shell, "7.7.1", BUILT_FILES, &script);
    } else {
        bash(&mut shell, &script);
    }
}

fn leader(cluster: &TestCluster) -> Option<&'static str> {
    SERVERS.into_iter().find(|server| cluster.node(server).is_some_and(|node| node["leads"] == true))
}

/// The worker on which the training runs, if it does.
fn training_worker(cluster: &TestCluster) -> Option<String> {
    let task = cluster.json(&["task", "status", "t1"]).filter(|task| task["state"] == "running")?;
    Some(task["node"].as_str().unwrap().to_owned())
}

fn faults(cluster: &TestCluster) {
    let first = leader(cluster).unwrap();
    cluster.kill_9(first);
    wait_until("another server leads", || leader(cluster).is_some_and(|server| server != first));
    SERVERS.into_iter().filter(|server| *server != first).for_each(|server| cluster.kill_9(server));
    std::thread::sleep(OUTAGE);
    SERVERS.into_iter().for_each(|server| cluster.start_server(server));
    let mut leaving = None;
    wait_until("the training runs", || {
        leaving = training_worker(cluster);
        leaving.is_some() && cluster.workers() == 3
    });
    cluster.terminate(&leaving.unwrap());
    join_by_template(cluster, "w4");
}

fn check_bill(cluster: &TestCluster, team: &str, tasks: u32) {
    let report =
        cluster.json(&["tenant", "usage", "--from", "24h", "--tenant", team, "--bill", team]).unwrap();
    let verified = cluster.json(&["verify", "--root", "root.json", team]).unwrap();
    let (stated, summed) = (&report["rows"][0], &verified["usage"][0]);
    assert!(stated["completed"] == tasks && stated["cost_micros"].as_u64() > Some(0), "{stated}");
    for amount in ["completed", "failed", "cancelled", "cpu_ms", "reserved_cpu_ms", "cost_micros"] {
        assert_eq!(stated[amount], summed[amount], "{amount} of {team}");
    }
}

#[test]
fn three_teams_get_right_results_proofs_and_bills_through_faults() {
    let Some(bucket) = TestBucket::start() else { return };
    let cluster = TestCluster::new(3);
    cluster.set_variables(bucket.variables("content"));
    cluster.init();
    let cluster = &cluster.led().grown();
    bash(&mut cluster.command_of(Path::new("bash"), &[]), SETUP);
    // A task has its own /tmp, so a mount cannot keep a path there.
    let directory = tempfile::tempdir_in("/var/tmp").unwrap();
    let shared = directory.path();
    std::fs::set_permissions(shared, PermissionsExt::from_mode(0o777)).unwrap();
    let mounts =
        format!("[worker.mounts]\nhome = {{ path = {shared:?}, writable = true, tenants = ['chem'] }}\n");
    std::fs::write(cluster.path("worker.toml"), mounts).unwrap();
    ["w1", "w2", "w3"].into_iter().for_each(|name| join_by_template(cluster, name));
    wait_until("the workers have joined", || cluster.workers() == 3);
    if !cluster.isolates_fully() {
        return;
    }

    std::thread::scope(|scope| {
        let start = |(team, function, job)| {
            let working = scope.spawn(move || work(cluster, shared, team, function));
            // An upload of 1 GiB can take longer than the usual patience.
            while cluster.rows(&["job", "list", "--name", job]).is_empty() {
                assert!(!working.is_finished(), "{function} has submitted nothing");
                std::thread::sleep(Duration::from_millis(500));
            }
            working
        };
        let teams = [
            ("astro", "training", "training"),
            ("chem", "build", "bazel"),
            ("chem", "grid", "grid"),
            ("chem", "array", "array"),
            ("bio", "pipeline", "pipeline"),
        ]
        .map(start);
        wait_until("the training has begun", || {
            cluster.grey(&["task", "logs", "t1"]).errors.contains("from step")
        });
        assert!(teams.iter().all(|team| !team.is_finished()), "the faults must meet all work");
        faults(cluster);
    });
    for (team, tasks) in [("astro", 1), ("bio", 11), ("chem", 20 + 20 + BUILT_FILES + 2)] {
        check_bill(cluster, team, tasks);
    }
}
