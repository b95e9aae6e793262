//! Clusters of the releases that were killed under load, so that only their logs have their work. `killed.sh` records
//! them. Each log replays by the rules of its own levels.

use std::sync::Arc;

use grey_disk::DirectoryDisk;
use grey_store::{Storage, StorageOptions};
use grey_testkit::RunsGrey;
use serde_json::Value;

use super::machine::Machine;
use super::stored::assert_holds;
use super::{Release, releases};

/// Each of the 35 acknowledged jobs has an entry of its own, and most have further ones for plans and reports.
const MIN_TAIL_ENTRIES: u64 = 70;

/// The files of a killed cluster, and what its clients had learnt.
pub(super) struct Killed {
    pub(super) machine: Machine,
    /// The content of `recorded.json`.
    pub(super) facts: Value,
}

impl Killed {
    pub(super) fn unpack(release: &Release, cluster: &str) -> Killed {
        let (machine, facts) = Machine::recorded(release, &format!("{cluster}.killed"));
        Killed { machine, facts }
    }

    pub(super) fn fact(&self, name: &str) -> &str {
        self.facts[name].as_str().unwrap()
    }

    fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.machine.home.path(file)).unwrap()
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_str(&self.text(file)).unwrap()
    }

    fn names_in(&self, folder: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.machine.home.path(folder)).unwrap();
        let names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert!(!names.is_empty(), "{folder}");
        names
    }

    pub(super) fn assert_is_whole(&self) {
        self.assert_results_are_kept();
        self.assert_proofs_are_kept();
        self.assert_unfinished_jobs_complete();
    }

    pub(super) fn assert_results_are_kept(&self) {
        self.assert_results_are_kept_except(None);
    }

    /// The same, without one field of each result.
    pub(super) fn assert_results_are_kept_except(&self, field: Option<&str>) {
        for file in self.names_in("results") {
            let job = file.strip_suffix(".json").unwrap();
            // Some of the jobs have failed, so the exit status says nothing.
            let ran = self.machine.grey(&["job", "result", job, "--json"]);
            let now = serde_json::from_str(&ran.text).unwrap_or_else(|_| panic!("{job}: {}", ran.errors));
            let mut kept = self.json(&format!("results/{file}"));
            // This task was cancelled in its first attempt. 0.1.0 showed 0 for that, and later releases replay it as 1.
            if kept[0]["state"] == "cancelled" {
                kept[0]["attempt"] = 1.into();
            }
            for task in kept.as_array_mut().unwrap() {
                if let Some(field) = field
                    && let Some(result) = task.get_mut("result").and_then(Value::as_object_mut)
                {
                    result.remove(field);
                }
            }
            assert_holds(&now, &kept, job);
        }
        let task = &self.json(&format!("results/{}.json", self.fact("files_job")))[0];
        self.machine.ok(&["task", "result", task["id"].as_str().unwrap(), "--results", "fetched"]);
        let reversed: String = (1..=20_000).rev().map(|number| format!("{number}\n")).collect();
        assert!(self.text("fetched/reversed.txt") == reversed, "the output file differs");
    }

    /// The tree of reports comes from the log too, and must have the leaves that the release has published.
    pub(super) fn assert_proofs_are_kept(&self) {
        self.machine.ok(&["job", "proof", self.fact("proved_job"), "--out", "again"]);
        for name in self.names_in("proofs") {
            let file = format!("again/{name}");
            let now = self.json(&file);
            let kept = self.json(&format!("proofs/{name}"));
            for part in ["type", "statement", "result"] {
                assert_eq!(now[part], kept[part], "{name}: {part}");
            }
            self.machine.ok(&["verify", "--root", "root.json", &file]);
        }
    }

    fn assert_unfinished_jobs_complete(&self) {
        let finished = self.names_in("results");
        let mut unfinished: Vec<String> = self.text("acknowledged").lines().map(str::to_owned).collect();
        unfinished.retain(|job| !finished.contains(&format!("{job}.json")));
        assert!(unfinished.len() > 1, "the cluster had no load: {unfinished:?}");
        self.machine.assert_jobs_complete(&unfinished);

        // The task that ran at the kill runs again, with its input.
        let task = &self.machine.json(&["job", "result", self.fact("interrupted_job")])[0];
        assert_eq!(task["attempt"], 2, "{task}");
        assert_eq!(self.machine.ok(&["task", "logs", task["id"].as_str().unwrap()]), "20000\n");
    }
}

#[test]
fn killed_directories_have_a_long_tail_behind_their_checkpoint() {
    for release in releases() {
        for (cluster, directory) in [("local", "data"), ("cluster", "s1")] {
            let killed = Killed::unpack(&release, cluster);
            let disk = DirectoryDisk::open(&killed.machine.home.path(directory)).unwrap();
            let (_, found) = Storage::open(Arc::new(disk), &StorageOptions::default()).unwrap();
            let tail = found.last_index - found.checkpoint_index;
            println!("{cluster}: {tail} entries behind the checkpoint at {}", found.checkpoint_index);
            assert!(tail >= MIN_TAIL_ENTRIES);
            // The server has never stopped, so its tail begins with the founding.
            assert_eq!(found.checkpoint_index > 0, cluster == "local");
        }
    }
}

#[test]
fn killed_local_cluster_opens_with_every_acknowledged_job_result_and_proof() {
    for release in releases() {
        Killed::unpack(&release, "local").assert_is_whole();
    }
}

#[test]
fn killed_server_and_worker_go_on_with_every_acknowledged_job_result_and_proof() {
    for release in releases() {
        let mut killed = Killed::unpack(&release, "cluster");
        let server = killed.fact("server").to_owned();
        killed.machine.take_own_network();
        killed.machine.start("s1", &["server", "--name", "s1", "--listen", &server, "--advertise", &server]);
        killed.machine.start("w1", &["worker", "--name", "w1", "--join", &server]);
        killed.machine.operate("s1", &server);
        killed.assert_is_whole();
        assert_eq!(killed.machine.level(), u64::from(release.level.max(grey_core::OLDEST_SERVED_LEVEL)));
    }
}
