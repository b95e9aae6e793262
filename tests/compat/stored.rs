//! Data directories, a snapshot and proofs of the releases, with the binary of this version.

use std::path::Path;

use grey_core::{NEWEST_FEATURE_LEVEL, OLDEST_SERVED_LEVEL};
use grey_testkit::RunsGrey;
use grey_testkit::{Ran, free_port, require, wait_until};
use serde_json::Value;

use super::machine::Machine;
use super::{Release, releases};

impl Machine {
    fn verify(&self, root: &Path, proof: &Path) {
        let verified = self.ok(&["verify", "--root", root.to_str().unwrap(), proof.to_str().unwrap()]);
        assert!(verified.contains("The proof holds"), "{verified}");
    }

    /// Fetches the proof of a task, which says what the kept one says, under the kept root.
    fn prove(&self, release: &Release, task: &str, kept: &str, root: &str) {
        let fetched = self.home.path("fetched.json");
        self.ok(&["task", "proof", task, "--out", fetched.to_str().unwrap()]);
        let proof: Value = serde_json::from_str(&std::fs::read_to_string(&fetched).unwrap()).unwrap();
        let kept = release.json(kept);
        for part in ["type", "statement", "result"] {
            assert_eq!(proof[part], kept[part], "{task}: {part}");
        }
        self.verify(&release.path(root), &fetched);
    }
}

/// Says that everything is still there as it was; more may have come.
pub(super) fn assert_holds(now: &Value, kept: &Value, place: &str) {
    match (now, kept) {
        (Value::Object(now), Value::Object(kept)) => {
            for (name, kept) in kept {
                let now = now.get(name).unwrap_or_else(|| panic!("{place}.{name} is gone"));
                assert_holds(now, kept, &format!("{place}.{name}"));
            }
        }
        (Value::Array(now), Value::Array(kept)) => {
            assert_eq!(now.len(), kept.len(), "{place}");
            for (number, (now, kept)) in now.iter().zip(kept).enumerate() {
                assert_holds(now, kept, &format!("{place}[{number}]"));
            }
        }
        _ => assert_eq!(now, kept, "{place}"),
    }
}

#[test]
fn a_kept_local_directory_opens_with_its_jobs_results_and_proofs_and_goes_on() {
    for release in releases() {
        let machine = Machine::with(&release, "local");
        // Then: every job, task and result is what it was.
        assert_holds(&machine.json(&["job", "list"]), &release.jobs("local"), "jobs");
        for (job, kept) in release.json("local.results.json").as_object().unwrap() {
            assert_holds(&machine.json(&["job", "result", job]), kept, job);
        }
        for (task, logs) in &release.local_logs {
            assert_eq!(machine.ok(&["task", "logs", task]), *logs);
        }
        let results = machine.home.path("results");
        machine.ok(&["task", "result", "t2", "--results", results.to_str().unwrap()]);
        assert_eq!(std::fs::metadata(results.join("big.txt")).unwrap().len(), release.big_file_bytes);
        for (task, kept) in [("t1", "local.t1.proof.json"), ("t2", "local.t2.proof.json")] {
            machine.prove(&release, task, kept, "local.root.json");
        }
        // Then: a token is good for what it was made for.
        if let Some(file) = &release.token_file {
            let mut listing = machine.command(&["task", "list", "--json"]);
            let listed = Ran::of(listing.env("GREY_TOKEN", release.text(file).trim()).output().unwrap());
            assert_eq!(listed.status, 0, "{}", listed.errors);
        }
        // Then: the cluster finishes the work that ran, and takes and runs new work.
        machine.assert_jobs_complete(release.resumed_jobs("local"));
        assert_eq!(machine.ok(&["run", "--", "echo", "more"]), "more\n");
        machine.ok(&["down"]);
        let count = |list: Value| list["jobs"].as_array().unwrap().len();
        assert_eq!(count(machine.json(&["job", "list"])), count(release.jobs("local")) + 1);
    }
}

/// The releases whose local clusters this version raises.
fn releases_of_earlier_levels() -> impl Iterator<Item = Release> {
    releases().filter(|release| release.level < NEWEST_FEATURE_LEVEL)
}

#[test]
fn kept_local_directory_is_copied_once_before_its_level_rises() {
    for release in releases_of_earlier_levels() {
        let name = format!("before-level-{}", release.level + 1);
        let machine = Machine::with(&release, "local");
        let (data, moved) = (machine.home.data(), machine.home.path("later"));
        assert_eq!(machine.ok(&["run", "--", "echo", "more"]), "more\n");
        assert_eq!(machine.json(&["cluster", "status"])["feature_level"], NEWEST_FEATURE_LEVEL);
        assert!(machine.log().contains(&name), "{}", machine.log());
        machine.ok(&["down"]);
        // When: the owner goes back to the copy.
        std::fs::rename(data, &moved).unwrap();
        std::fs::rename(moved.join(&name), data).unwrap();
        // Then: it has the earlier work and no later one, at the earlier level, so it is copied again.
        let (jobs, kept) = (machine.json(&["job", "list"]), release.jobs("local"));
        assert_holds(&jobs, &kept, "jobs");
        assert_eq!(jobs["jobs"].as_array().unwrap().len(), kept["jobs"].as_array().unwrap().len());
        let results = machine.home.path("results");
        machine.ok(&["task", "result", "t2", "--results", results.to_str().unwrap()]);
        assert_eq!(std::fs::metadata(results.join("big.txt")).unwrap().len(), release.big_file_bytes);
        machine.ok(&["down"]);
        std::fs::remove_dir_all(data.join(&name)).unwrap();
        // Then: a cluster at the newest level makes no copy.
        machine.ok(&["job", "list"]);
        for entry in std::fs::read_dir(data).unwrap() {
            let entry = entry.unwrap();
            assert!(!entry.file_name().to_string_lossy().starts_with("before-level-"), "{entry:?}");
        }
    }
}

#[test]
fn kept_local_directory_stays_at_its_level_while_it_cannot_be_copied() {
    for release in releases_of_earlier_levels() {
        let machine = Machine::with(&release, "local");
        let obstacle = machine.home.data().join(format!("before-level-{}.part", release.level + 1));
        std::fs::write(&obstacle, "no folder").unwrap();
        let ran = machine.grey(&["run", "--", "echo", "more"]);
        if release.level >= OLDEST_SERVED_LEVEL {
            assert_eq!(ran.text, "more\n", "{}", ran.errors);
        } else {
            // Its jobs can only be read.
            assert_eq!(ran.status, 125, "{}", ran.errors);
            assert!(
                ran.errors.contains("cannot save a copy") && ran.errors.contains("`grey down`"),
                "{}",
                ran.errors
            );
            assert!(machine.status()["health"].to_string().contains("cannot save a copy"));
            assert_holds(&machine.json(&["job", "list"]), &release.jobs("local"), "jobs");
            for (task, logs) in &release.local_logs {
                assert_eq!(machine.ok(&["task", "logs", task]), *logs);
            }
        }
        assert_eq!(machine.level(), u64::from(release.level));
        assert!(machine.log().contains("cannot be copied"), "{}", machine.log());
        machine.ok(&["down"]);
        std::fs::remove_file(obstacle).unwrap();
        assert_eq!(machine.json(&["cluster", "status"])["feature_level"], NEWEST_FEATURE_LEVEL);
    }
}

#[test]
fn a_kept_server_and_its_worker_go_on_with_what_they_had() {
    for release in releases() {
        let mut machine = Machine::with(&release, "cluster");
        machine.take_own_network();
        let server = release.server.as_str();
        machine.start("s1", &["server", "--name", "s1", "--listen", server, "--advertise", server]);
        machine.start("w1", &["worker", "--name", "w1", "--join", server]);
        machine.operate("s1", server);
        assert_holds(&machine.json(&["job", "list"]), &release.jobs("cluster"), "jobs");
        assert_holds(&machine.json(&["cluster", "root"]), &release.json("cluster.root.json"), "root");
        machine.prove(&release, &release.proved_task, "cluster.proof.json", "cluster.root.json");
        wait_until("the worker is back", || {
            machine.ok(&["node", "list", "-o", "jsonl"]).contains("\"presence\":\"present\"")
        });
        assert_eq!(machine.ok(&["run", "--", "echo", "more"]), "more\n");
        // Then: the server has a certificate for browsers, although its cluster was founded without one.
        if require("curl") {
            let (ca_file, url) =
                (machine.home.path("s1").join("ca.pem"), format!("https://{server}/health/live"));
            let ran =
                machine.like_browser("curl", &["-sS", "--fail", "--cacert", ca_file.to_str().unwrap(), &url]);
            assert_eq!(ran.status, 0, "{}", ran.errors);
        }
        // Then: tasks that have waited since run with their inputs and secrets, once a worker fits.
        machine.stop_latest();
        machine.start("w1", &["worker", "--name", "w1", "--join", server, "--label", "zone=moon"]);
        for (task, logs) in &release.waiting_logs {
            machine.assert_completes(task, logs);
        }
        machine.assert_jobs_complete(release.resumed_jobs("cluster"));
    }
}

#[test]
fn a_kept_snapshot_restores_and_its_proofs_hold() {
    for release in releases() {
        let mut machine = Machine::with(&release, "cluster");
        let path = |name: &str| machine.home.path(name).to_str().unwrap().to_owned();
        let (snapshot, root_key, restored) = (path("kept.snapshot"), path("s1/root.key"), path("restored"));
        machine.ok(&["cluster", "snapshot", "--check", &snapshot]);
        let address = format!("127.0.0.1:{}", free_port());
        let server = ["--name", "s1", "--listen", &address, "--advertise", &address];
        let restore = ["--data-dir", &restored, "cluster", "restore", &snapshot, "--root-key", &root_key];
        machine.ok(&[&restore[..], &server[..]].concat());
        machine.start("restored", &[&["server"], &server[..]].concat());
        machine.operate("restored", &address);
        let copy = machine.home.path("restored").join(format!("before-level-{}", release.level + 1));
        assert_eq!(copy.exists(), release.level < OLDEST_SERVED_LEVEL);
        assert_holds(&machine.json(&["job", "list"]), &release.jobs("cluster"), "jobs");
        machine.prove(&release, &release.proved_task, "cluster.proof.json", "cluster.root.json");
    }
}

#[test]
fn kept_proofs_verify_offline_under_their_roots() {
    for release in releases() {
        let machine = Machine::with(&release, "local");
        for (root, proof) in [
            ("local.root.json", "local.t1.proof.json"),
            ("local.root.json", "local.t2.proof.json"),
            ("cluster.root.json", "cluster.proof.json"),
        ] {
            machine.verify(&release.path(root), &release.path(proof));
        }
    }
}

#[test]
fn kept_bundles_and_bills_verify_offline_under_their_roots() {
    for release in releases().filter(|release| release.has_bundles_and_bills) {
        let machine = Machine::with(&release, "project");
        for cluster in ["local", "cluster"] {
            let path = |name: &str| release.path(&format!("{cluster}.{name}")).to_str().unwrap().to_owned();
            let (root, bundle, bill) = (path("root.json"), path("cached.bundle"), path("bill.json"));
            let verified = machine.ok(&[
                "verify",
                "--root",
                &root,
                &bundle,
                "--task-file",
                "cached.toml",
                "--allow-partial",
            ]);
            machine.ok(&["verify", "--root", &root, &bundle]);
            assert!(verified.contains("holds    proofs"), "{verified}");
            let is_unknown = verified.contains("it is unknown whether somebody entered");
            assert_eq!(is_unknown, release.version == "0.3.0", "{verified}");
            let verified = machine.ok(&["verify", "--root", &root, &bill]);
            assert!(verified.contains("All proofs hold"), "{verified}");
        }
    }
}
