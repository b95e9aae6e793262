//! `grey cluster up` with Debian's sshd on hosts in namespaces. The scenarios are in `interop/lab/over_ssh.py`.

use std::process::Command;

use grey_testkit::{grey_binary, repository, require, target_directory};

fn scenario(name: &str) {
    if !["network-namespaces", "sshd", "python3"].into_iter().all(require) {
        return;
    }
    let directory = target_directory().join("tmp/over_ssh").join(name);
    let mut python = Command::new("python3");
    python.arg("-B").arg(repository().join("tests/interop/lab/over_ssh.py")).arg(grey_binary());
    let status = python.arg(&directory).arg(name).status().unwrap();
    assert!(status.success(), "the hosts' files are in {}", directory.display());
}

#[test]
fn ordinary_user_with_a_shared_home_sets_up_upgrades_and_removes_a_cluster() {
    scenario("as_user");
}

#[test]
fn interrupted_or_failed_setup_is_repaired_by_the_next_command() {
    scenario("troubles");
}

#[test]
fn root_restores_a_cluster_whose_only_server_is_lost() {
    scenario("restore_as_root");
}

#[test]
fn ordinary_user_restores_a_cluster_whose_only_server_is_lost() {
    scenario("restore_as_user");
}

#[test]
fn cluster_that_root_sets_up_keeps_strangers_apart() {
    scenario("strangers_as_root");
}

#[test]
fn cluster_that_an_ordinary_user_sets_up_keeps_strangers_apart() {
    scenario("strangers_as_user");
}
