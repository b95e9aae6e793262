//! A data directory whose file system answers like NFS. `tests/hosts/machines.rs` has a real mount.

use grey_testkit::RunsGrey;
use grey_testkit::machine::within;
use grey_testkit::{Home, Ran, missing, require};

/// Runs a program under a filter that refuses the flags of `renameat2`, `fallocate`, and on request all locks. Exits
/// with status 77 if this machine has no such filters.
const LIKE_NFS: &str = r#"
import ctypes, errno, os, struct, sys
numbers = {"x86_64": (316, 285, 73), "aarch64": (276, 47, 32)}
renameat2, fallocate, flock = numbers.get(os.uname().machine) or sys.exit(77)
allowed, fails = (0x06, 0, 0, 0x7FFF0000), lambda error: (0x06, 0, 0, 0x50000 | error)
steps = [
    (0x20, 0, 0, 0),  # the number of the system call
    (0x15, 0, 1, fallocate), fails(errno.EOPNOTSUPP),
    (0x15, 0, 1, flock), allowed if sys.argv[1] == "locks" else fails(errno.ENOLCK),
    (0x15, 0, 3, renameat2),
    (0x20, 0, 0, 48),  # its flags
    (0x15, 1, 0, 0), fails(errno.EINVAL),
    allowed,
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
libc = ctypes.CDLL(None)
libc.prctl(38, 1, 0, 0, 0)
if libc.prctl(22, 2, program, 0, 0) != 0:
    sys.exit(77)
os.execv(sys.argv[2], sys.argv[2:])
"#;

#[test]
fn local_cluster_starts_twice_on_nfs_and_says_if_that_has_no_locks() {
    if !require("python3") {
        return;
    }
    let home = Home::new();
    let run = |locks| {
        let command = home.command(&["run", "--", "mkdir", "-p", "left/behind"]);
        Ran::of(within(&["python3", "-c", LIKE_NFS, locks], &command).output().unwrap())
    };
    let refused = run("no locks");
    if refused.status == 77 {
        return missing("seccomp", "the kernel refuses a filter");
    }
    assert!(refused.errors.contains("has no locks"), "{refused:?}");
    for _ in 0..2 {
        let ran = run("locks");
        assert_eq!((ran.status, home.grey(&["down"]).status), (0, 0), "{}", ran.errors);
    }
    assert!(!home.data().join("attempts/t1-e1").exists());
    assert_eq!(home.log().matches("reserve").count(), 2, "{}", home.log());
}
