//! Commands that outlast the token with which they began.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, finish};

/// A command that has only the default context.
fn in_context(cluster: &TestCluster, arguments: &[&str]) -> Command {
    let mut command = cluster.command(arguments);
    command.env_remove("GREY_ADDR").env_remove("GREY_TOKEN").env_remove("GREY_CA");
    command
}

/// Creates a token, and saves the context with it.
fn log_in(cluster: &TestCluster, token_name: &str, address: &str) {
    let created = cluster.json(&["token", "create", token_name, "--role", "operator"]);
    let (token, ca) = (created["token"].as_str().unwrap(), cluster.path("ca.pem"));
    drop(in_context(cluster, &["context", "remove", "work"]).output().unwrap());
    let add = ["context", "add", "work", address, "--ca", ca.to_str().unwrap(), "--token", token, "--use"];
    let ran = Ran::of(in_context(cluster, &add).output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

/// Starts `grey run` with the token `first`, and waits for the task's first line. The task ends with the file `end`.
fn running(cluster: &TestCluster) -> (Child, impl Iterator<Item = String> + use<>) {
    cluster.start_worker("w1");
    log_in(cluster, "first", &cluster.address(1));
    let script = "echo begun; until test -e end; do sleep 0.1; done; echo ended";
    let mut run = in_context(cluster, &["run", "--", "sh", "-c", script]);
    let mut run = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "begun");
    (run, lines)
}

fn revoke_first_token_and_end_task(cluster: &TestCluster) {
    let tokens = cluster.rows(&["token", "list"]);
    let first = tokens.iter().find(|token| token["name"] == "first").unwrap();
    let revoked = cluster.grey(&["token", "revoke", first["id"].as_str().unwrap()]);
    assert_eq!(revoked.status, 0, "{}", revoked.errors);
    // The program may end with its task, so its status says nothing.
    cluster.grey(&["task", "exec", "t1", "--", "touch", "end"]);
}

#[test]
fn run_continues_with_the_new_token_of_its_context() {
    let cluster = TestCluster::founded(1);
    let (run, lines) = running(&cluster);
    log_in(&cluster, "second", &cluster.address(1));
    revoke_first_token_and_end_task(&cluster);
    let ran = finish(run);
    assert_eq!((ran.status, lines.collect::<Vec<_>>()), (0, vec!["ended".to_owned()]), "{}", ran.errors);
}

#[test]
fn run_takes_no_token_from_a_context_that_names_another_address_by_now() {
    let cluster = TestCluster::founded(1);
    let (run, _lines) = running(&cluster);
    log_in(&cluster, "second", &cluster.address(1).replace("127.0.0.1", "localhost"));
    revoke_first_token_and_end_task(&cluster);
    let ran = finish(run);
    assert_eq!(ran.status, 125, "{}", ran.errors);
    assert!(ran.errors.contains("t1"), "{}", ran.errors);
}
