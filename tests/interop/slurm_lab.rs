//! Grey beside Debian's Slurm, each on a login host and 4 nodes with 2 users. The scripts are in the folder `lab`.

use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::{conda_program, grey_binary, missing, repository, require, target_directory};

fn lab(name: &str) -> PathBuf {
    repository().join("tests/interop/lab").join(name)
}

fn run(script: &str, results: &Path, words: &[PathBuf]) {
    if !["network-namespaces", "sshd", "jq", "pip", "slurmctld", "mpich", "openmpi", "libpmi2"]
        .into_iter()
        .all(require)
    {
        return;
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(lab(script)).arg(grey_binary()).arg(results).args(words);
    assert!(python.status().unwrap().success(), "the details are in {}", results.display());
}

fn results(name: &str) -> PathBuf {
    target_directory().join("tmp/lab").join(name)
}

/// The packages on PyPI lack their tests, so `GREY_TEST_SLURM_SUITES` names a directory with the checkouts.
fn foreign_suite(name: &str) {
    let Some(checkouts) = std::env::var_os("GREY_TEST_SLURM_SUITES") else {
        return missing("slurm-suites", "GREY_TEST_SLURM_SUITES is not set");
    };
    run("suite.py", &results(name), &[name.into(), Path::new(&checkouts).join(name)]);
}

/// `GREY_TEST_SLURM_CASES` may name a directory of further cases.
#[test]
fn scripts_behave_as_on_slurm() {
    let further = std::env::var_os("GREY_TEST_SLURM_CASES").map(PathBuf::from);
    for cases in std::iter::once(lab("cases")).chain(further) {
        // Slurm's side of an earlier run would be used again.
        drop(std::fs::remove_dir_all(results("cases")));
        run("compare.py", &results("cases"), &[cases]);
    }
}

#[test]
fn suite_of_psij_passes_as_a_mapped_user() {
    foreign_suite("psij-python");
}

#[test]
fn slurm_tests_of_executorlib_pass_as_a_mapped_user() {
    foreign_suite("executorlib");
}

#[test]
fn snakemake_runs_as_a_job_that_submits_jobs() {
    run("suite.py", &results("snakemake"), &["snakemake".into()]);
}

#[test]
fn lab_of_the_manual_treats_its_people_as_slurm_does() {
    if conda_program("apptainer", "1.4", "apptainer").is_some() {
        run("over_ssh.py", &results("people"), &["lab".into()]);
    }
}

#[test]
fn root_sets_up_upgrades_and_removes_a_cluster() {
    run("over_ssh.py", &results("as_root"), &["as_root".into()]);
}

#[test]
fn keys_are_renewed_in_time_and_repaired_after_their_end() {
    if require("libfaketime") {
        run("over_ssh.py", &results("old_keys"), &["old_keys".into()]);
    }
}

#[test]
fn new_user_gets_from_bare_hosts_to_a_verified_study() {
    if conda_program("uv", "0.12", "uv").is_some() {
        run("day.py", &results("day"), &[]);
    }
}

#[test]
fn researcher_uses_the_slurm_of_a_university_from_a_laptop() {
    if conda_program("uv", "0.12", "uv").is_some() {
        run("login_node.py", &results("login_node"), &[]);
    }
}

#[test]
fn former_servers_stay_down_after_a_recovery() {
    run("over_ssh.py", &results("recovered"), &["recovered".into()]);
}
