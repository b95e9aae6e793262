//! Studies that were published with a release. Their readers cannot edit the commit, so every later `grey verify` reads
//! their task files by the rules under which they ran. `studies.sh` records them.

use std::collections::BTreeSet;
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, require};
use serde_json::Value;

use super::machine::unpack;
use super::{Release, releases};

/// A reader without a cluster, who has the published files of a release's studies and a clone of each repository.
fn reader_of(release: &Release) -> Home {
    let home = Home::new();
    unpack(&release.path("studies.tar.zst"), &home.path(""));
    let mut present = BTreeSet::new();
    for entry in std::fs::read_dir(home.path("")).unwrap() {
        let entry = entry.unwrap();
        if !entry.path().is_dir() {
            continue;
        }
        let mut git = Command::new("git");
        git.args(["clone", "--quiet", "repository.bundle", "clone"]).current_dir(entry.path());
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        let cloned = git.output().unwrap();
        assert!(cloned.status.success(), "{}", String::from_utf8_lossy(&cloned.stderr));
        present.insert(entry.file_name().into_string().unwrap());
    }
    assert_eq!(present, release.studies.keys().cloned().collect());
    home
}

/// Checks a study against a commit. Returns the exit status and the verdict.
fn verify(home: &Home, study: &str, commit: &str, flags: &[&str]) -> (i32, Value) {
    let mut command = home.command(&["verify", "--root", "root.json", "study.bundle", "--strict", "--json"]);
    command.args(["--task-file", "clone/job.toml", "--results", "results", "--commit", commit]).args(flags);
    let ran = Ran::of(command.current_dir(home.path(study)).output().unwrap());
    let verdict = serde_json::from_str(&ran.text).unwrap_or_else(|_| panic!("{study}: {}", ran.errors));
    (ran.status, verdict)
}

fn gaps_of(verdict: &Value) -> Vec<&str> {
    let gaps = verdict["gaps"].as_array().unwrap();
    gaps.iter().map(|gap| gap["name"].as_str().unwrap()).collect()
}

#[test]
fn published_studies_verify_against_their_commits_without_a_new_gap() {
    if !require("git") {
        return;
    }
    for release in releases().filter(|release| !release.studies.is_empty()) {
        let home = reader_of(&release);
        for (study, gaps) in &release.studies {
            let allowed: Vec<&str> = gaps.iter().flat_map(|gap| ["--allow", gap]).collect();
            let (status, verdict) = verify(&home, study, "v1", &allowed);
            assert_eq!(status, 0, "{study}: {verdict:#}");
            assert_eq!(gaps_of(&verdict), *gaps, "{study}: {verdict:#}");

            // The next commit has other commands.
            let (status, verdict) = verify(&home, study, "main", &allowed);
            assert_eq!(status, 1, "{study}: {verdict:#}");
            assert_eq!(verdict["outcome"], "contradicted", "{study}: {verdict:#}");
        }
    }
}
