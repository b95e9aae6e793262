//! Tasks on the oldest supported kernels.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Home, Ran, grey_binary, missing, require, wait_until};

const OLD_KERNEL: &str = include_str!("../interop/lab/old_kernel.py");

/// A command of `grey` under the filter. A node that it starts keeps the filter.
fn on_kernel(kernel: &str, command: &Command) -> Command {
    let mut python = Command::new("python3");
    python.args(["-c", OLD_KERNEL, kernel, grey_binary()]).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => python.env(name, value),
            None => python.env_remove(name),
        };
    }
    python.current_dir(command.get_current_dir().unwrap());
    python
}

/// `None` on a machine without Python or filters.
fn runs_on(kernel: &str, home: &Home, words: &[&str]) -> Option<Ran> {
    if !require("python3") {
        return None;
    }
    let ran = Ran::of(on_kernel(kernel, home.command(words).current_dir(home.path(""))).output().unwrap());
    if ran.status == 77 {
        missing("seccomp", "the kernel refuses a filter");
        return None;
    }
    Some(ran)
}

#[test]
fn task_runs_with_standard_descriptors_only_on_linux_5_10() {
    let list = ["run", "--quiet", "--", "sh", "-c", "echo /proc/self/fd/*"];
    let Some(ran) = runs_on("5.10", &Home::new(), &list) else { return };
    assert_eq!((ran.status, ran.text), (0, Home::new().grey(&list).text), "{}", ran.errors);
}

#[test]
fn cache_watches_the_reads_of_a_task_on_rhel_8() {
    let (home, outside) = (Home::new(), tempfile::tempdir().unwrap());
    let file = outside.path().join("data");
    let words = ["run", "--cache", "--", "cat", file.to_str().unwrap()];
    for (text, is_changed, is_hit) in [("one", true, false), ("one", false, true), ("two!", true, false)] {
        if is_changed {
            std::fs::write(&file, text).unwrap();
        }
        let Some(ran) = runs_on("rhel8", &home, &words) else { return };
        assert_eq!((ran.status, ran.text.as_str()), (0, text), "{}", ran.errors);
        assert_eq!(ran.errors.contains("cache hit"), is_hit, "{}", ran.errors);
    }
}

#[test]
fn node_names_the_system_call_that_its_kernel_lacks() {
    let Some(ran) = runs_on("437", &Home::new(), &["run", "true"]) else { return };
    assert_eq!(ran.status, 125, "{}", ran.errors);
    assert!(ran.errors.contains("lacks the system call(s) openat2"), "{}", ran.errors);
}

#[test]
fn restarted_worker_adopts_its_task_on_rhel_8() {
    if runs_on("rhel8", &Home::new(), &["--version"]).is_none() {
        return;
    }
    let cluster = TestCluster::founded(1);
    let token = cluster.token("worker");
    let start = || cluster.spawn("w1", on_kernel("rhel8", &cluster.worker_command("w1", Some(&token))));
    start();
    let script =
        format!("cd {}; echo run >>runs; until test -e go; do sleep 0.05; done", cluster.path("").display());
    cluster.ok(&["run", "--detach", "--disconnect", "10m", "--", "sh", "-c", &script]);
    wait_until("the task runs", || cluster.path("runs").exists());
    cluster.kill_9("w1");
    start();
    wait_until("the worker has adopted it", || cluster.said("w1").contains("adopting the running attempts"));
    std::fs::write(cluster.path("go"), "").unwrap();
    cluster.ok(&["task", "wait", "t1"]);
    assert_eq!(std::fs::read_to_string(cluster.path("runs")).unwrap(), "run\n");
}
