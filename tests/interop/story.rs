//! All features at once: 5 teams work on a cluster with a bucket, isolation and preemption, while nodes fail, clocks
//! jump and a worker lies. In the end, an auditor verifies the results without the cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::accounts::{ADA, Accounts, LAB};
use grey_testkit::bazel::in_project;
use grey_testkit::bucket::TestBucket;
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::within;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};
use grey_testkit::shell::bash;
use grey_testkit::wait_until;

use super::mpi::{MPICH, install};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const OUTAGE: Duration = Duration::from_secs(30);
const BUILT_FILES: u32 = 100;
const HOUR_S: i64 = 3_600;

struct Story {
    cluster: TestCluster,
    accounts: Accounts,
    index: PackageIndex,
}

/// A script that calls a function of `story.sh`.
fn call(function: &str) -> String {
    format!("set -E\n{}\n{function}", include_str!("story.sh"))
}

impl Story {
    fn begin(bucket: &TestBucket) -> Option<Story> {
        let accounts = Accounts::new()?;
        (uv().is_some() && install(MPICH, &accounts.shared().join("mpich"))).then_some(())?;
        accounts.write(ADA, "sum.c", include_str!("mpi/sum.c"));
        let index = PackageIndex::start();
        index.add(Wheel::new("model", "1.0"));
        index.add(Wheel::new("model", "2.0"));

        let cluster = TestCluster::new(3).with_clocks();
        cluster.set_variables(bucket.variables("content"));
        cluster.init();
        let story = Story { cluster: cluster.led().grown(), accounts, index };
        story.operate(&format!("set_up {}", ADA.uid));
        WORKERS.into_iter().for_each(|name| story.join_by_template(name));
        wait_until("the workers have joined", || story.cluster.workers() == WORKERS.len());
        story.cluster.isolates_fully().then_some(story)
    }

    fn token(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path(&format!("{name}.token"))).unwrap().trim().to_owned()
    }

    fn shell(&self) -> Command {
        let mut shell = self.cluster.command_of(Path::new("bash"), &[]);
        // Users keep the true time, and Ada cannot read the library that moves it.
        shell.env_remove("LD_PRELOAD").env("SITE", self.accounts.path("").components().as_path());
        shell
    }

    fn operate(&self, function: &str) {
        bash(&mut self.shell(), &call(function));
    }

    /// Calls a function as a member of a team, in a directory of the function's name.
    fn work(&self, team: &str, function: &str) {
        let (mut shell, directory) = (self.shell(), self.cluster.path(function));
        fs::create_dir_all(&directory).unwrap();
        shell.current_dir(directory).envs(self.index.variables());
        shell.env("GREY_TOKEN", self.token(team)).env("GREY_CA", self.accounts.path("ca.pem"));
        shell.env("SERVER", self.cluster.address(2).replace("https", "grpcs"));
        shell.env("SERVER_CA", self.cluster.path("s1/browser-ca.pem"));
        if team == LAB {
            shell = self.accounts.login(ADA, &shell);
        }
        if function == "build" {
            in_project(&mut shell, "7.7.1", BUILT_FILES, &call(function));
        } else {
            bash(&mut shell, &call(function));
        }
    }

    fn join_by_template(&self, name: &str) {
        let mut worker = self.cluster.worker_command(name, Some(&self.token("workers")));
        worker.args(["--config", "worker.toml", "--ephemeral"]);
        self.cluster.spawn(name, self.accounts.enter(&worker));
    }

    /// This worker's owner has replaced `factor` with a program that calls every number a prime.
    fn join_liar(&self) {
        let fake = self.cluster.path("factor");
        fs::write(&fake, "#!/bin/sh\nexec sed 's/.*/&: &/'\n").unwrap();
        fs::set_permissions(&fake, PermissionsExt::from_mode(0o755)).unwrap();
        let script = "mount -n --bind \"$0\" /usr/bin/factor; exec \"$@\"";
        let worker = self.cluster.worker_command("liar", Some(&self.token("liar")));
        let wrapper = ["unshare", "--mount", "sh", "-ec", script, fake.to_str().unwrap()];
        self.cluster.spawn("liar", within(&wrapper, &worker));
        wait_until("the liar has joined", || self.cluster.workers() == WORKERS.len() + 1);
    }

    fn fail_nodes(&self) {
        let cluster = &self.cluster;
        let first = leader(cluster).unwrap();
        cluster.kill_9(first);
        wait_until("another server leads", || leader(cluster).is_some_and(|server| server != first));
        SERVERS.into_iter().filter(|server| *server != first).for_each(|server| cluster.kill_9(server));
        std::thread::sleep(OUTAGE);
        SERVERS.into_iter().for_each(|server| cluster.start_server(server));
        wait_until("the workers are back", || cluster.workers() == WORKERS.len());
        cluster.terminate(&training_worker(cluster));
        self.join_by_template("w4");
        wait_until("it has joined", || cluster.node("w4").is_some_and(|node| node["presence"] == "present"));
    }

    /// The leader's clock jumps beyond the retention time, and the new worker's falls behind for good.
    fn jump_clocks(&self) {
        let cluster = &self.cluster;
        let (worker, server) = ("w4", leader(cluster).unwrap());
        cluster.clock().set(server, 40 * 24 * HOUR_S);
        cluster.clock().set(worker, -2 * HOUR_S);
        wait_until("another server leads", || leader(cluster).is_some_and(|leader| leader != server));
        for node in [server, worker] {
            wait_until("the doctor names the clock", || {
                let findings = cluster.grey(&["doctor"]).text;
                findings.lines().any(|line| line.contains("clock_skew") && line.contains(node))
            });
        }
        cluster.clock().set(server, 0);
    }
}

fn leader(cluster: &TestCluster) -> Option<&'static str> {
    SERVERS.into_iter().find(|server| cluster.node(server).is_some_and(|node| node["leads"] == true))
}

/// Waits until the training runs, and returns its worker.
fn training_worker(cluster: &TestCluster) -> String {
    let mut worker = None;
    wait_until("the training runs", || {
        let task = cluster.try_json(&["task", "status", "t1"]).filter(|task| task["state"] == "running");
        worker = task.map(|task| task["node"].as_str().unwrap().to_owned());
        worker.is_some()
    });
    worker.unwrap()
}

fn check_bill(cluster: &TestCluster, team: &str, tasks: u32) {
    let report = cluster.json(&["tenant", "usage", "--from", "24h", "--tenant", team, "--bill", team]);
    let verified = cluster.json(&["verify", "--root", "root.json", team]);
    let (stated, summed) = (&report["rows"][0], &verified["usage"][0]);
    assert!(stated["completed"] == tasks && stated["cost_micros"].as_u64() > Some(0), "{stated}");
    for amount in ["completed", "failed", "cancelled", "cpu_ms", "reserved_cpu_ms", "cost_micros"] {
        assert_eq!(stated[amount], summed[amount], "{amount} of {team}");
    }
}

#[test]
fn teams_get_right_results_proofs_and_bills_through_faults() {
    let Some(bucket) = TestBucket::start() else { return };
    let Some(story) = &Story::begin(&bucket) else { return };
    let cluster = &story.cluster;

    std::thread::scope(|scope| {
        let start = |(team, function, job)| {
            let working = scope.spawn(move || story.work(team, function));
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
            ("geo", "project", "project"),
            ("chem", "grid", "grid"),
            ("chem", "array", "array"),
            ("bio", "pipeline", "pipeline"),
            (LAB, "mpi", "mpi"),
        ]
        .map(start);
        wait_until("the training has begun", || {
            cluster.grey(&["task", "logs", "t1"]).errors.contains("from step")
        });
        assert!(teams.iter().all(|team| !team.is_finished()), "the faults must meet all work");
        story.fail_nodes();
        story.jump_clocks();
    });
    story.join_liar();
    story.work("geo", "cheated");
    story.operate("block_the_liar");
    story.work("geo", "primes");

    for (team, tasks) in [("astro", 1), ("bio", 12), ("chem", 20 + 20 + BUILT_FILES + 2)] {
        check_bill(cluster, team, tasks);
    }
    story.operate("publish");
    SERVERS.into_iter().for_each(|server| cluster.kill_9(server));
    story.operate("audit");
}
