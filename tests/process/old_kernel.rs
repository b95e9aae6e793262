//! Tasks on the oldest supported kernels.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, grey_binary, missing, require};

/// Runs a program under a filter that answers like Linux 5.9 and 5.10: `close_range` does not know the flag
/// `CLOSE_RANGE_CLOEXEC` there. Ends with status 77 if this machine has no such filters.
const LINUX_5_10: &str = r#"
import ctypes, os, struct, sys
steps = [
    (0x20, 0, 0, 0),           # the number of the system call
    (0x15, 0, 3, 436),         # close_range
    (0x20, 0, 0, 32),          # its flags
    (0x45, 0, 1, 4),           # CLOSE_RANGE_CLOEXEC
    (0x06, 0, 0, 0x00050016),  # fails with EINVAL
    (0x06, 0, 0, 0x7FFF0000),  # allowed
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
libc = ctypes.CDLL(None, use_errno=True)
libc.prctl(38, 1, 0, 0, 0)
if libc.prctl(22, 2, program, 0, 0) != 0 or libc.syscall(436, 900, 900, 4) != -1:
    sys.exit(77)
os.execv(sys.argv[1], sys.argv[1:])
"#;

#[test]
fn task_runs_with_standard_descriptors_only_on_linux_5_10() {
    if !require("python3") {
        return;
    }
    let list = ["run", "--quiet", "--", "sh", "-c", "echo /proc/self/fd/*"];
    let (old, new) = (Home::new(), Home::new());
    let command = old.command(&list);
    let mut python = Command::new("python3");
    python.args(["-c", LINUX_5_10, grey_binary()]).args(list);
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => python.env(name, value),
            None => python.env_remove(name),
        };
    }
    let ran = Ran::of(python.current_dir(old.path("")).output().unwrap());
    if ran.status == 77 {
        return missing("seccomp", "the kernel refuses a filter");
    }
    assert_eq!((ran.status, ran.text), (0, new.grey(&list).text), "{}", ran.errors);
}
