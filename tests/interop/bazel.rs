//! Bazel builds a C project of 500 files on a cluster whose leader and worker die meanwhile. It also builds with the settings
//! of other services, and so does BuildStream.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::bazel::in_project;
use grey_testkit::cluster::TestCluster;
use grey_testkit::python::installed;
use grey_testkit::shell::bash;
use grey_testkit::{repository, require, wait_until};

const SCRIPT: &str = r#"
    outputs() { (cd bazel-bin && find app app.objects report test -type f -exec sha256sum {} + | sort); }
    says() { grep "$1" ../said || { cat ../said; false; }; }
    bazel test //...
    outputs >../local
    bazel clean

    grey tenant create team
    token=$(grey token create team --role submitter --tenant team)
    echo "build --remote_executor=$SERVER --tls_certificate=$work/s1/browser-ca.pem --remote_instance_name=team
          build --remote_header='authorization=Bearer $token' --remote_download_all --jobs=16" >.bazelrc
    bazel test //... &>../said &
    has_jobs() { grey job status "j$1" &>/dev/null; }
    await has_jobs 20; await has_jobs 60; kill -9 $LEADER
    await has_jobs 100; await has_jobs 140; kill -9 $WORKER
    wait $! || says 'Build completed successfully'
    says ' 50[0-9] remote\.'
    outputs | diff - ../local

    bazel clean
    bazel test //... &>../said || says 'Build completed successfully'
    says ' 50[0-9] remote cache hit'
    says '(cached) PASSED'
    outputs | diff - ../local

    bazel test //:test --test_arg=fail --test_output=errors &>../said && false
    says '^checked'
    bazel build //:broken &>../said && false
    says 'this file is broken'

    grey task proof --of bazel-bin/app >../proof.json
    grey cluster root >../root.json
    grey verify --root ../root.json ../proof.json"#;

fn builds(version: &str) {
    let cluster = TestCluster::of_three();
    cluster.ok(&["cluster", "disconnect", "--max", "3s"]);
    ["w1", "w2"].into_iter().for_each(|worker| cluster.start_worker(worker));
    wait_until("the workers have joined", || cluster.workers() == 2);
    let leader =
        (1..=3).find(|number| cluster.node(&format!("s{number}")).unwrap()["leads"] == true).unwrap();
    let mut shell = cluster.command_of(Path::new("bash"), &[]);
    shell.env("SERVER", cluster.address(leader % 3 + 1).replace("https", "grpcs"));
    shell.env("LEADER", cluster.process_id(&format!("s{leader}")).to_string());
    shell.env("WORKER", cluster.process_id("w1").to_string());
    in_project(&mut shell, version, 500, SCRIPT);
}

#[test]
fn bazel_7_builds_the_local_outputs_through_faults() {
    builds("7.7.1");
}

#[test]
fn bazel_9_builds_the_local_outputs_through_faults() {
    builds("9.0.0");
}

/// A cluster with a worker, and the line that runs a script of `tests/bazel`.
fn with_worker(script: &str) -> (TestCluster, String) {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker has joined", || cluster.workers() == 1);
    (cluster, format!(". {:?}", repository().join("tests/bazel").join(script)))
}

#[test]
fn bazel_builds_with_the_settings_of_other_services() {
    let (cluster, script) = with_worker("usual_settings.sh");
    let mut shell = cluster.command_of(Path::new("bash"), &[]);
    in_project(shell.env("SERVER", cluster.address(1).replace("https", "grpcs")), "7.7.1", 1, &script);
}

#[test]
fn buildstream_builds_in_its_own_root_file_system() {
    if !require("bwrap") || !require("user-namespaces") {
        return;
    }
    let Some(packages) = installed(&["buildstream==2.8.1"]) else { return };
    let (cluster, script) = with_worker("buildstream.sh");
    let mut shell = cluster.command_of(Path::new("bash"), &[]);
    bash(shell.env("SERVER", cluster.address(1)).env("PYTHONPATH", packages), &script);
}
