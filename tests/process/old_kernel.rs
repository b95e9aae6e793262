//! Tasks on the oldest supported kernels.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Home, Ran, grey_binary, missing, require, wait_until};

/// Runs a program under a seccomp filter, which refuses what its first argument names. `5.10` is the flag
/// `CLOSE_RANGE_CLOEXEC`, which Linux 5.9 and 5.10 lack. `rhel8` also stands for the calls from 335 on that RHEL 8.9 lacks,
/// and the request `PTRACE_GET_SYSCALL_INFO`. A number is that call. Exits with 77 if this machine has no such filters.
const OLD_KERNEL: &str = r#"
import ctypes, errno, os, platform, struct, sys
LOAD, IS, HAS, RETURN, FAIL, ALLOW = 0x20, 0x15, 0x45, 0x06, 0x00050000, 0x7FFF0000
def refuse(call, error):
    return [(LOAD, 0, 0, 0), (IS, 0, 1, call), (RETURN, 0, 0, FAIL | error)]
def refuse_if(call, offset, test, value, error):
    return [(LOAD, 0, 0, 0), (IS, 0, 3, call), (LOAD, 0, 0, offset), (test, 0, 1, value), (RETURN, 0, 0, FAIL | error)]
steps = refuse_if(436, 32, HAS, 4, errno.EINVAL)
for word in sys.argv[1].split(","):
    if word == "rhel8":
        for call in set(range(335, 480)) - {*range(424, 434), 436, 437, 439}:
            steps += refuse(call, errno.ENOSYS)
        steps += refuse_if({"x86_64": 101, "aarch64": 117}[platform.machine()], 16, IS, 0x420E, errno.EIO)
    elif word.isdigit():
        steps += refuse(int(word), errno.ENOSYS)
steps.append((RETURN, 0, 0, ALLOW))
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
libc = ctypes.CDLL(None, use_errno=True)
libc.prctl(38, 1, 0, 0, 0)
if libc.prctl(22, 2, program, 0, 0) != 0 or libc.syscall(436, 900, 900, 4) != -1:
    sys.exit(77)
os.execv(sys.argv[2], sys.argv[2:])
"#;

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
