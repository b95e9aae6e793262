//! Programs that expect a container: they read their cgroup, and talk over a loopback interface.

use grey_testkit::RunsGrey;
use grey_testkit::forwarding::{ECHO_SERVER, forwarded};
use grey_testkit::{finish, require};

use super::machine::as_each_user;

#[test]
fn task_finds_its_own_limits_in_its_control_group_and_cannot_change_them() {
    as_each_user(|machine| {
        let script = "cd /sys/fs/cgroup; cut -d: -f3 /proc/self/cgroup | sort -u
            cat memory.max memory/memory.limit_in_bytes
            echo 1G >memory.max || echo 1G >memory/memory.limit_in_bytes || echo refused";
        let ran = machine.run(&["--memory", "96MiB"], script);
        assert_eq!(ran.text, "/\n100663296\nrefused\n", "{:?}: {ran:?}", machine.who());
    });
}

#[test]
fn tasks_listen_at_the_same_port_of_their_own_loopback_and_users_reach_each() {
    if !require("python3") {
        return;
    }
    as_each_user(|machine| {
        let task = format!(
            "command = ['python3', '-c', \"\"\"{ECHO_SERVER}\"\"\", '8888']\ncpu = '100m'\ncount = 2"
        );
        let job = machine.submit("", &[task]);
        let forwarding =
            ["t2", "t3"].map(|task| forwarded(machine.command(&["task", "port", task, "0:8888"])));
        machine.ok(&["job", "cancel", &job]);
        assert_eq!(forwarding.map(|child| finish(child).status), [0, 0]);
    });
}
