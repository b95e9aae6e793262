//! Workers that run as root with few capabilities, as in a pod.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::within;
use grey_testkit::{Ran, require, wait_until};

const LEAST: [&str; 8] =
    ["sys_admin", "net_admin", "setuid", "setgid", "chown", "dac_override", "fowner", "kill"];

/// A command with the least capabilities for the level `full`, except for one.
fn without(lacking: &str, command: &Command) -> Command {
    let kept: Vec<&str> = LEAST.into_iter().filter(|name| *name != lacking).collect();
    let bounds = format!("--bounding-set=-all,+{}", kept.join(",+"));
    within(&["setpriv", &bounds, "--inh-caps=-all"], command)
}

fn demanding_full(cluster: &TestCluster, name: &str, token: &str, lacking: &str) -> Command {
    let mut command = without(lacking, &cluster.worker_command(name, Some(token)));
    command.env("GREY_WORKER_ISOLATION", "full");
    command
}

#[test]
fn worker_without_a_capability_names_it_and_does_not_offer_full() {
    if !require("root") {
        return;
    }
    let cluster = TestCluster::founded(1);
    cluster.spawn("w1", without("", &cluster.worker_command("w1", Some(&cluster.token("worker")))));
    if !cluster.isolates_fully() {
        return;
    }
    let token = cluster.token("worker");
    for lacking in LEAST {
        cluster.spawn(lacking, demanding_full(&cluster, "w2", &token, lacking));
        assert_ne!(cluster.status_of(lacking), Some(0));
        let said = cluster.said(lacking);
        assert!(said.contains(&format!("lacks CAP_{}, which", lacking.to_uppercase())), "{said}");
    }
    assert_eq!(cluster.node("w2"), None);

    // When: the level is not demanded, the worker joins with a lower one.
    cluster.spawn("w2", without("fowner", &cluster.worker_command("w2", Some(&token))));
    wait_until("both workers are there", || cluster.workers() == 2);
    assert_eq!(cluster.node("w2").unwrap()["sandbox"], "limits");
    assert!(cluster.grey(&["node", "show", "w2"]).text.contains("lacks CAP_FOWNER"));
    assert!(cluster.said("w2").contains("lacks CAP_FOWNER"));
    assert_eq!(cluster.path("w2/attempts").read_dir().unwrap().count(), 0);
}

#[test]
fn worker_that_demands_full_neither_starts_nor_adopts_a_task_below_it() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    if !cluster.isolates_fully() {
        return;
    }
    let mark = cluster.path("mark");
    let file = cluster.task_file("below", &format!("echo ran >>{}; sleep 600", mark.display()));
    cluster.ok(&["submit", file.to_str().unwrap()]);
    wait_until("the task runs", || mark.exists());
    cluster.terminate("w1");
    let mut command = cluster.worker_command("w1", None);
    command.env("GREY_WORKER_ISOLATION", "full");
    cluster.spawn("w1", command);
    wait_until("its next attempt is refused", || {
        cluster.grey(&["task", "show", "t1"]).text.contains("runs no task below")
    });
    assert_eq!(std::fs::read_to_string(&mark).unwrap(), "ran\n");

    let refused = cluster.grey(&["run", "--sandbox", "limits", "--", "true"]);
    assert!(refused.status == 125 && refused.errors.contains("`grey cluster isolation full`"), "{refused:?}");
    cluster.ok(&["cluster", "isolation", "full"]);
    assert_eq!(cluster.grey(&["run", "--", "id", "-un"]).text, "task\n");
}

#[test]
fn doctor_beside_a_worker_is_content_while_that_runs() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let doctor = || {
        let mut command = cluster.command(&["doctor"]);
        command.env_clear().env("HOME", cluster.path("w1")).env("GREY_DATA", cluster.path("w1"));
        Ran::of(command.env("GREY_WORKER_MEMORY", "96MiB").output().unwrap())
    };
    let ran = doctor();
    assert!(
        ran.status == 0 && ran.text.contains("CPU, 96") && !ran.text.contains("local cluster"),
        "{ran:?}"
    );
    cluster.terminate("w1");
    assert_eq!(doctor().status, 1);
}

#[test]
fn first_process_of_a_container_obeys_sigterm_while_it_joins() {
    if !require("root") {
        return;
    }
    let token = TestCluster::founded(1).token("worker");
    let (home, silent) = (grey_testkit::Home::new(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    silent.set_nonblocking(true).unwrap();
    let mut worker = home.command(&["worker", "--join", &silent.local_addr().unwrap().to_string()]);
    let unshare = ["unshare", "--pid", "--mount-proc", "--kill-child"];
    let mut container = within(&unshare, worker.env("GREY_JOIN_TOKEN", token)).spawn().unwrap();
    wait_until("the worker tries to join", || silent.accept().is_ok());
    let first = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id())).unwrap();
    assert!(Command::new("kill").arg(first.trim()).status().unwrap().success());
    wait_until("it has exited", || container.try_wait().unwrap().is_some());
    assert_eq!(container.wait().unwrap().code(), Some(143));
}
