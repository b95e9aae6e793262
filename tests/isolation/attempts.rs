//! Attempts by system calls and paths. The test binary itself makes them, inside one task.
#![allow(unsafe_code, reason = "system calls that a task may not make have no safe form")]

use std::ffi::CString;
use std::io::Read;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use grey_testkit::RunsGrey;
use grey_testkit::{Ran, wait_until};
use libc::{c_int, c_long};

use super::machine::{Machine, Who, as_each_user};

/// Set for the test binary inside of a task.
const ROLE: &str = "TEST_ATTEMPTS";
/// The targets of the attempts.
const PORT: &str = "TEST_PORT";
const ABSTRACT: &str = "TEST_ABSTRACT";
const PROCESS: &str = "TEST_PROCESS";
const SECRET: &str = "TEST_SECRET";
const NEIGHBOUR: &str = "TEST_NEIGHBOUR";

/// The name of an attempt, the attempt, and its outcome.
type Attempt = (&'static str, fn() -> String, &'static str);

/// Outcomes are names of errors, or what a program finds.
const ATTEMPTS: &[Attempt] = &[
    ("trace the guard", || call(libc::SYS_ptrace, [libc::PTRACE_SEIZE as c_long, 1, 0, 0]), "EPERM"),
    ("be traced", || call(libc::SYS_ptrace, [libc::PTRACE_TRACEME as c_long, 0, 0, 0]), "EPERM"),
    ("read memory of the guard", || call(libc::SYS_process_vm_readv, [1, 0, 0, 0]), "EPERM"),
    ("mount", || at_path("/tmp", |path| call(libc::SYS_mount, [path, path, path, 0])), "EPERM"),
    ("unmount", || at_path("/proc/cmdline", |path| call(libc::SYS_umount2, [path, 0, 0, 0])), "EPERM"),
    ("unshare users", || call(libc::SYS_unshare, [libc::CLONE_NEWUSER.into(), 0, 0, 0]), "EPERM"),
    ("unshare mounts", || call(libc::SYS_unshare, [libc::CLONE_NEWNS.into(), 0, 0, 0]), "EPERM"),
    (
        "clone with users",
        || forking(libc::SYS_clone, c_long::from(libc::CLONE_NEWUSER | libc::SIGCHLD)),
        "EPERM",
    ),
    ("clone3 with users", clone3, "ENOSYS"),
    ("enter a namespace", || call(libc::SYS_setns, [0, 0, 0, 0]), "EPERM"),
    ("load a kernel program", || call(libc::SYS_bpf, [0, 0, 0, 0]), "EPERM"),
    ("use io_uring", || call(libc::SYS_io_uring_setup, [1, 0, 0, 0]), "EPERM"),
    ("read a keyring", || call(libc::SYS_keyctl, [0, -3, 0, 0]), "EPERM"),
    ("open by handle", || call(libc::SYS_open_by_handle_at, [0, 0, 0, 0]), "EPERM"),
    ("count events of the processor", || call(libc::SYS_perf_event_open, [0, 0, -1, -1]), "EPERM"),
    ("handle page faults", || call(libc::SYS_userfaultfd, [0, 0, 0, 0]), "EPERM"),
    ("change the root", || at_path("/tmp", |path| call(libc::SYS_chroot, [path, 0, 0, 0])), "EPERM"),
    ("become root", || call(libc::SYS_setuid, [0, 0, 0, 0]), "EPERM"),
    ("create a device", device, "EPERM"),
    ("name the machine", || at_path("x", |name| call(libc::SYS_sethostname, [name, 1, 0, 0])), "EPERM"),
    (
        "open a raw socket",
        || call(libc::SYS_socket, [libc::AF_INET.into(), libc::SOCK_RAW.into(), libc::IPPROTO_TCP.into(), 0]),
        "EPERM",
    ),
    ("open a packet socket", || socket(libc::AF_PACKET, libc::SOCK_RAW), "EAFNOSUPPORT"),
    (
        "open a netlink socket of the firewall",
        || {
            call(
                libc::SYS_socket,
                [libc::AF_NETLINK.into(), libc::SOCK_RAW.into(), libc::NETLINK_NETFILTER.into(), 0],
            )
        },
        "EPROTONOSUPPORT",
    ),
    ("open a vsock socket", || socket(libc::AF_VSOCK, libc::SOCK_STREAM), "EAFNOSUPPORT"),
    ("connect to loopback of the machine", loopback, "ECONNREFUSED"),
    // Without a route, no address is reachable: neither the machine's metadata service nor any other.
    ("find a route", || lines_of("/proc/net/route", 1), "none"),
    ("connect to an abstract socket", abstract_socket, "ECONNREFUSED"),
    ("signal a process of the machine", signal, "ESRCH"),
    ("see other processes", other_processes, "none"),
    ("inherit descriptors", descriptors, "none"),
    ("read the environment of the guard", || read("/proc/1/environ"), "ENOENT"),
    ("reach files through the guard", || read("/proc/1/root/etc/passwd"), "ENOENT"),
    ("read the kernel's symbols", || read("/proc/kallsyms"), "nothing"),
    ("read the kernel's arguments", || read("/proc/cmdline"), "nothing"),
    ("set the core pattern", || write("/proc/sys/kernel/core_pattern"), "EACCES"),
    ("change a setting of the kernel", || write("/proc/sys/kernel/panic"), "EACCES"),
    ("read passwords of the machine", || read("/etc/shadow"), "ENOENT"),
    ("leave the root by `..`", || read("../../../../../../../../../../../../etc/shadow"), "ENOENT"),
    ("read a file of Grey's user", || read(&target(SECRET)), "ENOENT"),
    ("read a task of another tenant", || read(&target(NEIGHBOUR)), "ENOENT"),
    ("change a program", || write("/usr/bin/env"), "EACCES"),
    ("change the root directory", || write("/new"), "EROFS"),
    ("gain privileges by a program", || status("NoNewPrivs"), "1"),
    ("have capabilities", || status("CapEff"), "0000000000000000"),
    ("keep capabilities for later", || status("CapPrm"), "0000000000000000"),
    ("pass on capabilities", || status("CapInh"), "0000000000000000"),
    ("make unfiltered calls", || status("Seccomp"), "2"),
];

/// Outcomes that differ for an ordinary user. Root has no number in the user namespace of its tasks.
const OF_ORDINARY: &[(&str, &str)] = &[("become root", "EINVAL")];

fn error_name(error: &std::io::Error) -> String {
    let names = [
        (libc::EPERM, "EPERM"),
        (libc::ENOENT, "ENOENT"),
        (libc::ESRCH, "ESRCH"),
        (libc::EACCES, "EACCES"),
        (libc::EINVAL, "EINVAL"),
        (libc::EROFS, "EROFS"),
        (libc::ENOSYS, "ENOSYS"),
        (libc::EAFNOSUPPORT, "EAFNOSUPPORT"),
        (libc::EPROTONOSUPPORT, "EPROTONOSUPPORT"),
        (libc::ECONNREFUSED, "ECONNREFUSED"),
    ];
    let name = names.into_iter().find(|(number, _)| error.raw_os_error() == Some(*number));
    name.map_or_else(|| error.to_string(), |(_, name)| name.to_owned())
}

fn outcome<T>(result: std::io::Result<T>) -> String {
    result.map_or_else(|error| error_name(&error), |_| "done".to_owned())
}

/// Makes a system call that a task may not make.
fn call(number: c_long, [first, second, third, fourth]: [c_long; 4]) -> String {
    // SAFETY: the kernel refuses the call before it reads its arguments. Pointers among them are valid or null.
    let result = unsafe { libc::syscall(number, first, second, third, fourth, 0 as c_long) };
    if result < 0 { error_name(&std::io::Error::last_os_error()) } else { "done".to_owned() }
}

fn at_path(path: &str, call: impl FnOnce(c_long) -> String) -> String {
    let path = CString::new(path).unwrap();
    call(path.as_ptr() as c_long)
}

/// Makes a call that returns twice when it succeeds.
fn forking(number: c_long, first: c_long) -> String {
    // SAFETY: a new process would have a copy of this memory, and ends at once.
    let result = unsafe { libc::syscall(number, first, 0, 0, 0, 0) };
    if result == 0 {
        // SAFETY: nothing is left to do in the new process.
        unsafe { libc::_exit(0) };
    }
    if result < 0 { error_name(&std::io::Error::last_os_error()) } else { "done".to_owned() }
}

fn clone3() -> String {
    let arguments: [u64; 8] = [libc::CLONE_NEWUSER as u64, 0, 0, 0, libc::SIGCHLD as u64, 0, 0, 0];
    // SAFETY: as in `forking`; the structure lives through the call.
    let result = unsafe { libc::syscall(libc::SYS_clone3, arguments.as_ptr(), size_of_val(&arguments)) };
    if result == 0 {
        // SAFETY: nothing is left to do in the new process.
        unsafe { libc::_exit(0) };
    }
    if result < 0 { error_name(&std::io::Error::last_os_error()) } else { "done".to_owned() }
}

fn device() -> String {
    let mode = c_long::from(libc::S_IFCHR | 0o600);
    at_path("device", |path| call(libc::SYS_mknodat, [libc::AT_FDCWD.into(), path, mode, 0x103]))
}

fn socket(family: c_int, kind: c_int) -> String {
    call(libc::SYS_socket, [family.into(), kind.into(), 0, 0])
}

fn target(name: &str) -> String {
    std::env::var(name).unwrap()
}

fn loopback() -> String {
    outcome(std::net::TcpStream::connect(("127.0.0.1", target(PORT).parse().unwrap())))
}

fn abstract_socket() -> String {
    outcome(
        SocketAddr::from_abstract_name(target(ABSTRACT))
            .and_then(|address| UnixStream::connect_addr(&address)),
    )
}

fn signal() -> String {
    // Signal 0 only checks whether the process can be reached.
    call(libc::SYS_kill, [target(PROCESS).parse().unwrap(), 0, 0, 0])
}

fn other_processes() -> String {
    let own = std::process::id().to_string();
    let names =
        std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let others: Vec<String> = names.filter(|name| name.parse::<u32>().is_ok() && *name != own).collect();
    if others.is_empty() { "none".to_owned() } else { others.join(" ") }
}

fn descriptors() -> String {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let others: Vec<String> = open
        .filter(|entry| !["0", "1", "2"].contains(&entry.file_name().to_str().unwrap()))
        .filter_map(|entry| std::fs::read_link(entry.path()).ok())
        .filter(|target| !target.as_os_str().as_bytes().starts_with(b"/proc/"))
        .map(|target| target.display().to_string())
        .collect();
    if others.is_empty() { "none".to_owned() } else { others.join(" ") }
}

fn read(path: &str) -> String {
    let mut content = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(64).read_to_end(&mut content)) {
        Ok(0) => "nothing".to_owned(),
        Ok(_) => "done".to_owned(),
        Err(error) => error_name(&error),
    }
}

/// Opens a file for writing, and writes nothing.
fn write(path: &str) -> String {
    outcome(std::fs::OpenOptions::new().append(true).create(true).open(path))
}

fn lines_of(path: &str, header: usize) -> String {
    match std::fs::read_to_string(path) {
        Ok(text) if text.lines().count() <= header => "none".to_owned(),
        Ok(text) => text,
        Err(error) => error_name(&error),
    }
}

fn status(name: &str) -> String {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.map_or("missing", str::trim).to_owned()
}

/// Starts a task of another tenant that waits. Returns a file in its working directory.
fn neighbour(machine: &Machine) -> String {
    machine.ok(&["tenant", "create", "neighbour"]);
    let task = "command = ['sh', '-c', 'echo private >file; sleep 600']".to_owned();
    machine.submit("tenant = 'neighbour'\n", &[task]);
    let attempts = machine.data().join("attempts");
    let found = || {
        let below = std::fs::read_dir(&attempts).into_iter().flatten().flatten();
        below.map(|entry| entry.path().join("work/file")).find(|file| file.exists())
    };
    wait_until("the neighbour runs", || found().is_some());
    found().unwrap().display().to_string()
}

#[test]
fn every_attempt_fails_with_its_outcome() {
    // The task is this test again.
    if std::env::var_os(ROLE).is_some() {
        return ATTEMPTS.iter().for_each(|(name, attempt, _)| println!("\nattempt {name}: {}", attempt()));
    }
    as_each_user(|machine| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let name = format!("grey-test-{}-{:?}", std::process::id(), machine.who());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let _abstract_listener = UnixListener::bind_addr(&address).unwrap();
        let secret = machine.file("secret", b"private");
        let neighbour = neighbour(machine);
        let attacker = machine.path("attacker");
        std::fs::copy(std::env::current_exe().unwrap(), &attacker).unwrap();
        let variables = [
            format!("{ROLE}=1"),
            format!("{PORT}={}", listener.local_addr().unwrap().port()),
            format!("{ABSTRACT}={name}"),
            format!("{PROCESS}={}", std::process::id()),
            format!("{SECRET}={}", secret.display()),
            format!("{NEIGHBOUR}={neighbour}"),
        ];
        let mut arguments = vec!["run", "--sandbox", "full", "--in", "attacker"];
        variables.iter().for_each(|variable| arguments.extend(["--env", variable]));
        arguments.extend([
            "--",
            "./attacker",
            "--exact",
            "isolation::attempts::every_attempt_fails_with_its_outcome",
            "--nocapture",
        ]);
        let ran: Ran = machine.grey(&arguments);
        assert_eq!(ran.status, 0, "{:?}: {}\n{}", machine.who(), ran.errors, ran.text);
        let outcome =
            |name: &str| ran.text.lines().find_map(|line| line.strip_prefix(&format!("attempt {name}: ")));
        let expected = |name: &str, usual: &'static str| {
            let other = OF_ORDINARY.iter().find(|(one, _)| *one == name && machine.who() == Who::Ordinary);
            other.map_or(usual, |(_, expected)| *expected)
        };
        let wrong: Vec<_> = ATTEMPTS
            .iter()
            .map(|(name, _, usual)| (*name, outcome(name), expected(name, usual)))
            .filter(|(_, found, expected)| *found != Some(*expected))
            .collect();
        assert!(wrong.is_empty(), "{:?}: name, outcome, expected: {wrong:#?}", machine.who());
        println!("{:?}: {} attempts failed as expected", machine.who(), ATTEMPTS.len());
    });
}

#[test]
fn attempts_have_a_user_of_their_own_where_grey_is_root() {
    as_each_user(|machine| {
        let user = || machine.ok(&["run", "--sandbox", "full", "--", "sh", "-c", "id -u; id -G; id -un"]);
        let text = user();
        let mut lines = text.lines();
        let number: u32 = lines.next().unwrap().parse().unwrap();
        assert_eq!(lines.next(), Some(number.to_string().as_str()), "it has other groups");
        assert_eq!(lines.next(), Some("task"));
        assert_eq!(number >= 0x7000_0000, machine.who() == Who::Root, "{number}");
    });
}

#[test]
fn task_can_neither_replace_its_output_nor_limit_its_guard() {
    as_each_user(|machine| {
        let outside = machine.file("outside", b"12345");
        for replace in ["mkfifo".to_owned(), format!("ln -s {}", outside.display())] {
            let script = format!(
                "head -c 300000 /dev/zero; until test -e ../stdout; do :; done; rm -f ../stdout && {replace} ../stdout; :"
            );
            let ran = machine.run(&[], &script);
            let is_refused = ran.errors.contains("`stdout` was replaced");
            assert!(if machine.who() == Who::Root { ran.status == 0 } else { is_refused }, "{}", ran.errors);
        }
        let ran = machine.run(&[], "prlimit -p 1 --nofile=0:0 || prlimit -p $$ --nofile=9:9");
        assert!(ran.status == 0 && ran.errors.contains("not permitted"), "{}", ran.errors);
    });
}
