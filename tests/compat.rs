//! Compatibility with the releases: the data and proofs of each one still open, and programs for the last one still
//! work. `tests/compat` has their files.

mod facts;
mod interfaces;
mod killed;
mod machine;
mod raise;
mod schema;
mod stored;
mod studies;
mod work;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;

/// An entry of `tests/compat/releases.json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Release {
    version: String,
    commit: String,
    /// Its newest feature level, which its kept clusters have.
    level: u16,
    /// 2 minutes after the data was written. A later clock lets records, contents and certificates expire.
    now_s: i64,
    archive_suffix: String,
    /// The address under which the kept worker knows the kept server.
    server: String,
    /// The output of tasks of the local cluster.
    local_logs: BTreeMap<String, String>,
    /// The size of the output file `big.txt` of its task `t2`.
    big_file_bytes: u64,
    /// A token of the local cluster.
    token_file: Option<String>,
    /// The task of `cluster.proof.json`.
    proved_task: String,
    /// Tasks of the founded cluster that wait for a worker with the label `zone=moon`, and their output on one.
    waiting_logs: BTreeMap<String, String>,
    /// The jobs of each cluster that ran when it stopped, or waited for such a one. They go on as soon as it starts.
    resumed_jobs: BTreeMap<String, Vec<String>>,
    /// Whether each cluster has a bill, and a bundle of the task file in `project.tar.zst`.
    has_bundles_and_bills: bool,
    /// Whether it has the archives of `tests/record_release.rs`.
    has_work: bool,
    /// Whether it watched the reads of cached tasks. Its archive then also has version 2 of task files, an environment,
    /// and their bundles.
    has_watched_work: bool,
    /// The studies in `studies.tar.zst`, each with the names of the gaps that the release could not close.
    studies: BTreeMap<String, Vec<String>>,
}

impl Release {
    fn path(&self, name: &str) -> PathBuf {
        folder().join(&self.commit).join(name)
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).unwrap()
    }

    fn resumed_jobs(&self, cluster: &str) -> &[String] {
        self.resumed_jobs.get(cluster).map_or(&[], Vec::as_slice)
    }

    /// The job list of a cluster, without the progress of the jobs that go on.
    fn jobs(&self, cluster: &str) -> Value {
        let mut list = self.json(&format!("{cluster}.jobs.json"));
        for job in list["jobs"].as_array_mut().unwrap().iter_mut().map(|job| job.as_object_mut().unwrap()) {
            if self.resumed_jobs(cluster).iter().any(|id| job["id"] == *id) {
                job.retain(|name, _| !["state", "ended", "counts", "awaited_jobs"].contains(&name.as_str()));
            }
        }
        list
    }
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/compat")
}

/// Each release in turn. The output of a test that fails ends with the version at fault.
fn releases() -> impl Iterator<Item = Release> {
    let listed = std::fs::read_to_string(folder().join("releases.json")).unwrap();
    let releases: Vec<Release> = serde_json::from_str(&listed).unwrap();
    releases.into_iter().inspect(|release| println!("release {}", release.version))
}

#[test]
fn list_of_releases_has_each_folder_of_files() {
    let entries = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let mut present: Vec<PathBuf> =
        entries.map(|path| path.join("grey.toml")).filter(|file| file.exists()).collect();
    let mut listed: Vec<PathBuf> = releases().map(|release| release.path("grey.toml")).collect();
    present.sort();
    listed.sort();
    assert!(!listed.is_empty());
    assert_eq!(listed, present);
}
