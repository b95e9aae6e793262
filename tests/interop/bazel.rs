//! Bazel builds a C project of 500 files on a cluster whose leader and worker die meanwhile.

use std::path::Path;

use grey_testkit::bazel::in_project;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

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
    assert_eq!(cluster.grey(&["cluster", "disconnect", "--max", "3s"]).status, 0);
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
