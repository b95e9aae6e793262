//! A task on each worker that runs through a whole round of faults.

use std::path::PathBuf;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use serde_json::{Value, json};

use super::crowd::HEAVY_WEIGHT;

const TENANT: &str = "long";
/// Prints numbered lines until a file exists, and then their count.
const SCRIPT: &str = "n=0; until test -e \"$0\"; do n=$((n+1)); echo $n; sleep 0.2; done; echo $n lines";

pub struct LongTasks<'a> {
    cluster: &'a TestCluster,
    end: PathBuf,
    /// The tasks on `w1` and `w2`.
    tasks: [String; 2],
}

fn succeeds(cluster: &TestCluster, arguments: &[&str]) {
    wait_until(&arguments.join(" "), || cluster.grey(arguments).status == 0);
}

fn status(cluster: &TestCluster, task: &str) -> Value {
    cluster.try_json(&["task", "status", task]).unwrap_or_default()
}

impl<'a> LongTasks<'a> {
    pub fn start(cluster: &'a TestCluster, round: u64) -> LongTasks<'a> {
        // It exists from the second round on.
        cluster.grey(&["tenant", "create", TENANT]);
        // Beside 1,000 tenants, its first task alone is more than an equal share, and the second one would wait.
        succeeds(cluster, &["tenant", "quota", TENANT, "--weight", HEAVY_WEIGHT]);
        let end = cluster.path(&format!("end-of-round-{round}"));
        let task = json!({ "command": ["sh", "-c", SCRIPT, end], "cpu": "10m", "disconnect": "10m" });
        std::fs::write(cluster.path("long.json"), json!({ "version": 1, "task": [task] }).to_string())
            .unwrap();
        // The faults of earlier rounds can earn a worker a quarantine of minutes.
        for worker in ["w1", "w2"] {
            succeeds(cluster, &["node", "release", worker]);
        }
        let tasks = ["w2", "w1"].map(|other| {
            succeeds(cluster, &["node", "cordon", other]);
            let job = cluster.json(&["submit", "-t", TENANT, "long.json"]);
            let task = job["first_task"].as_str().unwrap().to_owned();
            wait_until("the long task runs", || status(cluster, &task)["tolerance_ms"].is_u64());
            succeeds(cluster, &["node", "uncordon", other]);
            task
        });
        LongTasks { cluster, end, tasks }
    }

    /// Waits for the attempt that follows the loss of the shim of `w1`. It survives faults only once it has a tolerance.
    pub fn wait_for_second_attempt(&self) {
        wait_until("the long task runs again", || {
            let status = status(self.cluster, &self.tasks[0]);
            status["attempt"] == 2 && status["tolerance_ms"].is_u64()
        });
    }

    /// Ends the tasks, and checks that each ran once, with all its output. The attempts of `w1` end with its shim.
    pub fn finish(self, has_lost_a_shim: bool) {
        std::fs::write(&self.end, "").unwrap();
        for (task, attempts) in self.tasks.iter().zip([1 + u64::from(has_lost_a_shim), 1]) {
            wait_until("the long task ends", || status(self.cluster, task)["state"] == "completed");
            assert_eq!(status(self.cluster, task)["attempt"], attempts, "{task}");
            let text = self.cluster.grey(&["task", "logs", task]).text;
            let count = text.lines().count() - 1;
            let numbers: String = (1..=count).map(|number| format!("{number}\n")).collect();
            assert_eq!(text, format!("{numbers}{count} lines\n"));
            println!("{task} ran through the round: {count} lines, attempt {attempts}");
        }
    }
}
