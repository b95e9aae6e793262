//! The system calls of shims and guards that have no safe form.
//!
//! These processes have one thread. [`SingleThread`] proves it where more threads would be unsound.
#![allow(unsafe_code, reason = "fork, exec and signals have no safe form; each use says why it is sound")]

use std::ffi::{CStr, CString};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{io, ptr};

use rustix::process::{Pid, Resource, Rlimit};
use rustix::thread::UnshareFlags;

use super::fence::Fence;

/// Proof that the calling process had one thread when it was made, and starts none: only a shim and its guards hold
/// one.
pub(crate) struct SingleThread(());

impl SingleThread {
    /// Checks it by counting the process's threads, which `/proc/self/task` shows as links.
    pub(crate) fn verify() -> io::Result<SingleThread> {
        let threads = std::fs::metadata("/proc/self/task")?.nlink().saturating_sub(2);
        if threads == 1 { Ok(SingleThread(())) } else { Err(io::Error::from_raw_os_error(libc::EBUSY)) }
    }
}

/// Numbers in memory that this process shares with those that it forks later.
pub(crate) struct SharedNumbers(&'static [AtomicU64]);

impl SharedNumbers {
    /// Creates `count` zeroes, which exist while one of the processes lives. Unused ones take no memory.
    pub(crate) fn new(_proof: &SingleThread, count: usize) -> io::Result<SharedNumbers> {
        let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
        let size_bytes = count.checked_mul(size_of::<AtomicU64>()).ok_or(io::ErrorKind::InvalidInput)?;
        // SAFETY: the kernel chooses an address where nothing lies.
        let pages = unsafe { libc::mmap(ptr::null_mut(), size_bytes, access, kind, -1, 0) };
        if pages == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: a page is aligned for every number; the pages hold `count` numbers, begin as zeroes and are never
        // unmapped; every process uses them through this type.
        Ok(SharedNumbers(unsafe { std::slice::from_raw_parts(pages.cast::<AtomicU64>(), count) }))
    }

    /// The number at a position; 0 beyond the last one.
    pub(crate) fn read(&self, position: usize) -> u64 {
        self.0.get(position).map_or(0, |number| number.load(Ordering::SeqCst))
    }

    pub(crate) fn write(&self, position: usize, value: u64) {
        self.0.get(position).into_iter().for_each(|number| number.store(value, Ordering::SeqCst));
    }

    /// Makes the numbers read-only for this process, which must not write them afterwards.
    pub(crate) fn protect(&self) -> io::Result<()> {
        let pages = self.0.as_ptr().cast_mut().cast();
        // SAFETY: the pages hold nothing but the numbers, which can be loaded from memory that cannot be written.
        let result = unsafe { libc::mprotect(pages, size_of_val(self.0), libc::PROT_READ) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

/// The result of a fork.
pub(crate) enum Forked {
    /// This is the new process.
    Child,
    /// This is the old process; with the pid of the new one.
    Parent(Pid),
}

/// Forks. The child has one thread too and may do whatever the parent may.
pub(crate) fn fork(_proof: &SingleThread) -> io::Result<Forked> {
    // SAFETY: the process has one thread, so no lock can be held by a thread that the child lacks.
    let pid = unsafe { libc::fork() };
    match pid {
        0 => Ok(Forked::Child),
        pid => {
            Pid::from_raw(pid).filter(|_| pid > 0).map(Forked::Parent).ok_or_else(io::Error::last_os_error)
        }
    }
}

/// The stack of a process that runs until it becomes a program, in bytes.
const BRIEF_STACK_BYTES: usize = 256 * 1024;

/// Runs `brief` in a new process that shares this one's memory. Returns when the new process has executed a program or
/// has ended, as it does when `brief` returns. A copy of the memory would cost more than all that `brief` does.
///
/// Only a process that can be killed from outside may wait like this, because it handles nothing else meanwhile.
pub(crate) fn run_until_exec<F: FnMut()>(_proof: &SingleThread, mut brief: F) -> io::Result<Pid> {
    extern "C" fn enter<F: FnMut()>(brief: *mut libc::c_void) -> libc::c_int {
        // SAFETY: the pointer is to the closure below, which nobody else uses while this process shares the memory.
        unsafe { (*brief.cast::<F>())() };
        exit_now(1)
    }
    // Words of 16 bytes, so that the top is aligned for every platform.
    let mut stack = vec![0u128; BRIEF_STACK_BYTES / size_of::<u128>()];
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: the process has one thread, which CLONE_VFORK holds until the new process has left the shared memory, so
    // both never run in it at once, and stack and closure live through that. Descriptors, signal actions and the
    // working directory are copies. Memory that the closure allocates and does not free before exec is leaked, no more.
    let pid = unsafe {
        let top = stack.as_mut_ptr_range().end;
        libc::clone(enter::<F>, top.cast(), flags, (&raw mut brief).cast())
    };
    if pid > 0 { Pid::from_raw(pid) } else { None }.ok_or_else(io::Error::last_os_error)
}

/// As [`run_until_exec`], but the kernel creates the process in a cgroup of version 2, which `group` is open on.
#[cfg(target_arch = "x86_64")]
pub(crate) fn run_in_group_until_exec<F: FnMut()>(
    _proof: &SingleThread,
    group: BorrowedFd<'_>,
    mut brief: F,
) -> io::Result<Pid> {
    extern "C" fn enter<F: FnMut()>(brief: *mut libc::c_void) -> ! {
        // SAFETY: the pointer is to the closure below, which nobody else uses while this process shares the memory.
        unsafe { (*brief.cast::<F>())() };
        exit_now(1)
    }
    const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;
    let mut stack = vec![0u128; BRIEF_STACK_BYTES / size_of::<u128>()];
    let into = u64::try_from(group.as_raw_fd()).map_err(io::Error::other)?;
    let flags = u64::try_from(libc::CLONE_VM | libc::CLONE_VFORK).map_err(io::Error::other)?;
    let order = CloneOrder {
        flags: flags | CLONE_INTO_CGROUP,
        exit_signal: libc::SIGCHLD as u64,
        stack: stack.as_mut_ptr().expose_provenance() as u64,
        stack_bytes: BRIEF_STACK_BYTES as u64,
        group: into,
        ..CloneOrder::default()
    };
    let result: i64;
    // SAFETY: as for `run_until_exec`. The new process begins behind the system call with a stack of its own, on which it
    // calls `enter`, and that does not return. The kernel keeps all registers but the 3 that are named as lost.
    unsafe {
        std::arch::asm!(
            "syscall",
            "test rax, rax",
            "jnz 2f",
            "xor ebp, ebp",
            "mov rdi, r12",
            "call r13",
            "ud2",
            "2:",
            inlateout("rax") libc::SYS_clone3 => result,
            in("rdi") &raw const order,
            in("rsi") size_of::<CloneOrder>(),
            in("r12") &raw mut brief,
            in("r13") enter::<F> as extern "C" fn(*mut libc::c_void) -> !,
            lateout("rcx") _,
            lateout("r11") _,
        );
    }
    drop(stack);
    match i32::try_from(result) {
        Ok(error @ ..0) => Err(io::Error::from_raw_os_error(error.saturating_neg())),
        pid => pid.ok().and_then(Pid::from_raw).ok_or_else(|| io::Error::from_raw_os_error(libc::ESRCH)),
    }
}

/// Other architectures have other instructions for it, so that their attempts enter the group themselves.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn run_in_group_until_exec<F: FnMut()>(
    _proof: &SingleThread,
    _group: BorrowedFd<'_>,
    _brief: F,
) -> io::Result<Pid> {
    Err(io::Error::from_raw_os_error(libc::ENOSYS))
}

/// The structure `clone_args` of the kernel.
#[cfg(target_arch = "x86_64")]
#[repr(C)]
#[derive(Default)]
struct CloneOrder {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_bytes: u64,
    tls: u64,
    set_tid: u64,
    set_tid_count: u64,
    group: u64,
}

/// Forks a child into the namespaces that `fence` needs from the first instruction on. The child has one thread too and
/// may do whatever this process may.
pub(crate) fn fork_guard(_proof: &SingleThread, fence: Fence) -> io::Result<Forked> {
    let namespaces = match fence {
        Fence::Namespaces => libc::CLONE_NEWPID,
        Fence::UserNamespaces => libc::CLONE_NEWUSER | libc::CLONE_NEWPID,
        Fence::Subreaper => 0,
    };
    let flags = libc::c_long::from(libc::SIGCHLD | namespaces);
    // SAFETY: without CLONE_VM the child has a copy of this one thread and its stack, as after fork(2); no pointer is
    // passed. The C library does not notice, but has no state about processes that the child would use.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) };
    match i32::try_from(pid) {
        Ok(0) => Ok(Forked::Child),
        Ok(pid) if pid > 0 => {
            Pid::from_raw(pid).map(Forked::Parent).ok_or_else(|| io::Error::from_raw_os_error(libc::ESRCH))
        }
        _ => Err(io::Error::last_os_error()),
    }
}

/// Reaps a child that has ended. Returns its usage with that of its own reaped children; `None` if no child has ended.
pub(crate) fn reap(_proof: &SingleThread) -> io::Result<Option<(Pid, Consumed)>> {
    loop {
        // SAFETY: the structure is plain numbers, for which zeroes are a value, and lives through the call; the status
        // is not asked for.
        let (result, usage) = unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            (libc::wait4(-1, ptr::null_mut(), libc::WNOHANG, &raw mut usage), usage)
        };
        if result >= 0 {
            return Ok(Pid::from_raw(result).map(|pid| (pid, consumed(&usage))));
        }
        match io::Error::last_os_error() {
            error if error.kind() == io::ErrorKind::Interrupted => {}
            error if error.raw_os_error() == Some(libc::ECHILD) => return Ok(None),
            error => return Err(error),
        }
    }
}

/// Closes every descriptor above standard error except `kept`. For a forked process that never uses the others.
pub(crate) fn close_all_but(_proof: &SingleThread, kept: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut kept: Vec<libc::c_uint> =
        kept.iter().filter_map(|descriptor| libc::c_uint::try_from(descriptor.as_raw_fd()).ok()).collect();
    kept.sort_unstable();
    let mut first: libc::c_uint = 3;
    for number in kept {
        if first < number {
            // SAFETY: the caller's promise: owners of what is closed live on in the parent only.
            unsafe { close_between(first, number.saturating_sub(1), 0) }?;
        }
        first = first.max(number.saturating_add(1));
    }
    // SAFETY: as above.
    unsafe { close_between(first, libc::c_uint::MAX, 0) }
}

/// The usual soft descriptor limit of programs. Some fail with higher descriptor numbers.
const DEFAULT_DESCRIPTORS: u64 = 1_024;

/// Raises this process's soft descriptor limit to its hard limit. Returns the soft limit for tasks: this process's
/// earlier limit or the usual one, whichever is higher, up to the hard limit.
pub fn raise_descriptors() -> Option<u64> {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    rustix::process::setrlimit(Resource::Nofile, raised).ok()?;
    let before = limit.current?.max(DEFAULT_DESCRIPTORS);
    Some(limit.maximum.map_or(before, |most| before.min(most)))
}

/// Undoes [`raise_descriptors`], for a process whose programs expect the usual limit.
pub(crate) fn lower_descriptors(before: Option<u64>) {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    // To lower a limit is always allowed.
    let _ = before.map(|before| {
        let lowered = Rlimit { current: Some(before), maximum: limit.maximum };
        rustix::process::setrlimit(Resource::Nofile, lowered)
    });
}

/// Exits without running the exit handlers of a parent.
pub(crate) fn exit_now(status: i32) -> ! {
    // SAFETY: `_exit` takes no pointer and does not return.
    unsafe { libc::_exit(status) }
}

/// Enters new namespaces.
pub(crate) fn unshare(_proof: &SingleThread, flags: UnshareFlags) -> io::Result<()> {
    // SAFETY: no caller shares out its descriptor table, and there is no other thread to be surprised.
    unsafe { rustix::thread::unshare_unsafe(flags) }.map_err(io::Error::from)
}

/// Runs `build` on a thread with a network namespace of its own. Returns the namespace, which exists while its
/// descriptor is open or a process is in it.
pub(crate) fn new_network<T: Send + 'static>(build: fn() -> io::Result<T>) -> io::Result<(OwnedFd, T)> {
    let create = move || {
        // SAFETY: only this thread changes its namespace, and it ends at once.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) }?;
        Ok((std::fs::File::open("/proc/thread-self/ns/net")?.into(), build()?))
    };
    std::thread::Builder::new().spawn(create)?.join().map_err(|_| io::Error::other("its thread panicked"))?
}

/// Runs `build` on a thread with a mount namespace of its own. Returns the namespace, which exists while its descriptor
/// is open or a process is in it.
pub(crate) fn new_mounts(build: impl FnOnce() -> io::Result<()> + Send) -> io::Result<OwnedFd> {
    let create = || {
        // SAFETY: only this thread changes its namespace, its root directory and its mask of modes, and it ends at once.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }?;
        let namespace = std::fs::File::open("/proc/thread-self/ns/mnt")?;
        build()?;
        Ok(OwnedFd::from(namespace))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, create)?;
        thread.join().map_err(|_| io::Error::other("its thread panicked"))?
    })
}

/// Creates a network device whose packets are read from and written to `packets`, an open `/dev/net/tun`.
pub(crate) fn create_network_device(packets: &OwnedFd, name: &str) -> io::Result<()> {
    // SAFETY: the structure is plain numbers, for which zeroes are a value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The last byte stays zero.
    let room = request.ifr_name.split_last_mut().map_or(&mut [][..], |(_, room)| room);
    room.iter_mut().zip(name.bytes()).for_each(|(place, byte)| *place = byte as libc::c_char);
    request.ifr_ifru.ifru_flags = libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI).unwrap_or(0);
    // SAFETY: the structure lives through the call, and the kernel writes no more than its size.
    let result = unsafe { libc::ioctl(packets.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The structure `mount_attr` of the kernel.
#[repr(C)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

/// Sets attributes of a mount, as `MOUNT_ATTR_` constants have them, and of all mounts below it if `recursive`.
pub(crate) fn set_mount_attributes(mount: BorrowedFd<'_>, set: u64, recursive: bool) -> io::Result<()> {
    change_mount(mount, &MountAttributes { set, clear: 0, propagation: 0, user_namespace: 0 }, recursive)
}

/// Sets attributes of a mount and of all mounts below it. Mounts within them do not appear elsewhere afterwards.
pub(crate) fn make_private_mount(mount: BorrowedFd<'_>, set: u64) -> io::Result<()> {
    let propagation = libc::MS_PRIVATE;
    change_mount(mount, &MountAttributes { set, clear: 0, propagation, user_namespace: 0 }, true)
}

fn change_mount(mount: BorrowedFd<'_>, attributes: &MountAttributes, recursive: bool) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path is empty, and the structure lives through the call, which gets its size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            flags,
            ptr::from_ref(attributes),
            size_of::<MountAttributes>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Before Linux 5.16, a filter by default also forces the CPU's mitigations of speculation on, which slows computation.
#[derive(Debug, Clone, Copy)]
#[repr(u32)]
pub(crate) enum Speculation {
    /// The machine's own setting for filtered processes applies.
    AsForSandboxes = 0,
    /// `SECCOMP_FILTER_FLAG_SPEC_ALLOW`: the filter changes nothing about it.
    Unchanged = 4,
}

/// Applies a filter to the system calls of this thread and its descendants. It needs `no_new_privs`.
pub(crate) fn filter_calls(filter: &[libc::sock_filter], speculation: Speculation) -> io::Result<()> {
    let length = libc::c_ushort::try_from(filter.len()).map_err(io::Error::other)?;
    let program = libc::sock_fprog { len: length, filter: filter.as_ptr().cast_mut() };
    let flags = speculation as libc::c_uint;
    // SAFETY: the kernel copies the filter, which lives through the call, and does not write to it.
    let result =
        unsafe { libc::syscall(libc::SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &raw const program) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

const SECCOMP_SET_MODE_FILTER: libc::c_uint = 1;

/// The structure `landlock_ruleset_attr` of the kernel. Its fields came one after another.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handled {
    /// Rights on files that need a rule.
    pub(crate) files: u64,
    /// Rights on the network that need a rule.
    pub(crate) network: u64,
    /// Communication that stays between the restricted processes.
    pub(crate) scoped: u64,
}

/// The structure `landlock_path_beneath_attr` of the kernel.
#[repr(C, packed)]
struct PathBeneath {
    allowed: u64,
    parent: libc::c_int,
}

/// The version of Landlock; `None` where the kernel has none.
pub(crate) fn landlock_version() -> Option<u32> {
    const VERSION: libc::c_uint = 1;
    // SAFETY: with this flag, the kernel reads no structure.
    let version =
        unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, ptr::null::<Handled>(), 0usize, VERSION) };
    u32::try_from(version).ok().filter(|version| *version > 0)
}

/// Creates a set of Landlock rules. `fields` is how many fields of `handled` the kernel's version has.
pub(crate) fn landlock_rules(handled: Handled, fields: usize) -> io::Result<OwnedFd> {
    let size = fields.min(3).saturating_mul(size_of::<u64>());
    // SAFETY: the structure lives through the call, and the size is at most its own.
    let rules = unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, &raw const handled, size, 0) };
    let rules = libc::c_int::try_from(rules).map_err(io::Error::other)?;
    if rules < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just opened and belongs to nobody else.
    Ok(unsafe { OwnedFd::from_raw_fd(rules) })
}

/// Allows rights on everything at and below a directory.
pub(crate) fn landlock_allow(rules: &OwnedFd, parent: BorrowedFd<'_>, allowed: u64) -> io::Result<()> {
    const PATH_BENEATH: libc::c_int = 1;
    let rule = PathBeneath { allowed, parent: parent.as_raw_fd() };
    // SAFETY: the structure lives through the call and has the form of this kind of rule.
    let result = unsafe {
        libc::syscall(libc::SYS_landlock_add_rule, rules.as_raw_fd(), PATH_BENEATH, &raw const rule, 0)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Applies Landlock rules to this thread and its descendants. It needs `no_new_privs`.
pub(crate) fn landlock_restrict(rules: &OwnedFd) -> io::Result<()> {
    // SAFETY: no pointer is passed.
    let result = unsafe { libc::syscall(libc::SYS_landlock_restrict_self, rules.as_raw_fd(), 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Gives this process an empty session keyring, where it can use keyrings at all.
pub(crate) fn new_session_keyring() -> io::Result<()> {
    const JOIN_SESSION_KEYRING: libc::c_int = 1;
    // SAFETY: a null pointer asks for a keyring without a name, so the kernel reads nothing.
    let result =
        unsafe { libc::syscall(libc::SYS_keyctl, JOIN_SESSION_KEYRING, ptr::null::<libc::c_char>()) };
    let error = io::Error::last_os_error();
    if result >= 0 || matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) {
        Ok(())
    } else {
        Err(error)
    }
}

/// Marks every descriptor above standard error to be closed by the next exec.
///
/// # Errors
/// When the kernel refuses it.
pub fn close_on_exec() -> io::Result<()> {
    // SAFETY: with this flag nothing is closed now.
    match unsafe { close_between(3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) } {
        // Linux 5.9 and 5.10 have the call, but not this flag.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => close_each_on_exec(),
        marked => marked,
    }
}

/// The same for one descriptor after another.
fn close_each_on_exec() -> io::Result<()> {
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let number = entry?.file_name().to_str().and_then(|name| name.parse::<libc::c_int>().ok());
        let Some(number) = number.filter(|number| *number > 2) else { continue };
        // SAFETY: no pointer is passed, and the descriptor stays open.
        if unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// # Safety
/// Without `CLOSE_RANGE_CLOEXEC` the descriptors are closed at once, so this process must not use them again.
unsafe fn close_between(first: libc::c_uint, last: libc::c_uint, flags: libc::c_uint) -> io::Result<()> {
    // SAFETY: no pointer is passed; what happens to the descriptors is the caller's promise.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes `descriptor` a standard one: input 0, output 1, error 2.
pub(crate) fn become_standard(descriptor: BorrowedFd<'_>, number: libc::c_int) -> io::Result<()> {
    if !(0..=2).contains(&number) {
        return Err(io::Error::from_raw_os_error(libc::EBADF));
    }
    // SAFETY: the descriptor is open; the standard ones are owned by nobody in a shim and what is forked from it.
    let result = unsafe { libc::dup2(descriptor.as_raw_fd(), number) };
    if result == number { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Takes a shim's socket from standard input: closes all other inherited descriptors, and returns a close-on-exec copy
/// above the standard descriptors.
pub(crate) fn take_channel(_proof: &SingleThread) -> io::Result<OwnedFd> {
    // SAFETY: the caller is at the start of `main`, where nothing in the process owns a descriptor above the standard
    // ones.
    unsafe { close_between(3, libc::c_uint::MAX, 0) }?;
    // SAFETY: no pointer is passed, and the result is checked before it is owned.
    let copy = unsafe { libc::fcntl(0, libc::F_DUPFD_CLOEXEC, 3) };
    if copy < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `copy` was just opened and belongs to nobody else.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Blocks every signal and returns a descriptor that becomes readable when a child has ended.
pub(crate) fn child_signals() -> io::Result<OwnedFd> {
    let mut every = empty_signal_set();
    let mut child = empty_signal_set();
    // SAFETY: both sets are initialised and live through the calls; the old mask is not asked for.
    let descriptor = unsafe {
        libc::sigfillset(&raw mut every);
        libc::sigaddset(&raw mut child, libc::SIGCHLD);
        // An ignored SIGCHLD would let children vanish without a status.
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        if libc::sigprocmask(libc::SIG_SETMASK, &raw const every, ptr::null_mut()) != 0 {
            return Err(io::Error::last_os_error());
        }
        libc::signalfd(-1, &raw const child, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
    };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `descriptor` was just opened and belongs to nobody else.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// Gives every signal its default effect, as programs expect.
pub(crate) fn default_signal_actions() {
    /// The number of signals in the kernel. The C library refuses to change its own, although they may be ignored, too.
    const SIGNALS: libc::c_int = 64;
    // Handler, flags, restorer and mask as the kernel has them on 64-bit machines: the default handler is zero.
    let default = [0u64; 4];
    for signal in 1..=SIGNALS {
        // SAFETY: the kernel reads the action, whose mask has the size that is passed, and writes none back; the
        // default disposition runs no code of ours. It refuses what cannot be changed, which is at its default anyway.
        unsafe {
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                default.as_ptr(),
                ptr::null_mut::<u64>(),
                size_of::<u64>(),
            )
        };
    }
}

pub(crate) fn unblock_signals() -> io::Result<()> {
    let none = empty_signal_set();
    // SAFETY: the set is initialised and lives through the call; the old mask is not asked for.
    let result = unsafe { libc::sigprocmask(libc::SIG_SETMASK, &raw const none, ptr::null_mut()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn empty_signal_set() -> libc::sigset_t {
    // SAFETY: a signal set is plain bits, for which zeroes are a value; `sigemptyset` then makes it the empty set.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        set
    }
}

/// The usage of all reaped children, with their own reaped children.
pub(crate) fn consumed_by_children() -> Consumed {
    // SAFETY: the structure is plain numbers, for which zeroes are a value, and lives through the call.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    consumed(&usage)
}

fn consumed(usage: &libc::rusage) -> Consumed {
    let microseconds = |time: libc::timeval| {
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        seconds.saturating_mul(1_000_000).saturating_add(u64::try_from(time.tv_usec).unwrap_or(0))
    };
    Consumed {
        cpu_time_us: microseconds(usage.ru_utime).saturating_add(microseconds(usage.ru_stime)),
        peak_memory_bytes: u64::try_from(usage.ru_maxrss).unwrap_or(0).saturating_mul(1_024),
    }
}

/// Kills every process of the caller's pid namespace. Only its first process may call this, because for any other
/// caller it would be every process of the machine.
pub(crate) fn kill_namespace() -> io::Result<()> {
    if rustix::process::getpid() != Pid::INIT {
        return Err(io::Error::from_raw_os_error(libc::EPERM));
    }
    // SAFETY: no pointer is passed; the caller is the init of its namespace, so the signal stays inside it.
    let result = unsafe { libc::kill(-1, libc::SIGKILL) };
    match io::Error::last_os_error() {
        _ if result == 0 => Ok(()),
        error if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        error => Err(error),
    }
}

/// Replaces the process by a program. Returns only on an error.
pub(crate) fn exec(program: &CStr, arguments: &[CString], environment: &[CString]) -> io::Error {
    let pointers = |strings: &[CString]| -> Vec<*const libc::c_char> {
        strings.iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect()
    };
    let (arguments, environment) = (pointers(arguments), pointers(environment));
    // SAFETY: both arrays end with a null pointer, and they and their strings live through the call.
    unsafe { libc::execve(program.as_ptr(), arguments.as_ptr(), environment.as_ptr()) };
    io::Error::last_os_error()
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_process_begins_in_its_control_group() {
        let own = std::fs::read_to_string("/proc/self/cgroup").unwrap();
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        let mounted = mounts.lines().find(|line| line.contains(" - cgroup2 "));
        let above = mounted.zip(own.lines().find_map(|line| line.strip_prefix("0::/")));
        let place = above.and_then(|(mount, own)| {
            let place = std::path::Path::new(mount.split(' ').nth(4)?).join(own);
            tempfile::Builder::new().prefix("grey-test-").tempdir_in(place).ok()
        });
        let Some(place) = place else {
            return grey_testkit::missing("control-groups", "this user cannot create a group of version 2");
        };
        // Both processes share their memory, so that the first can read what the second has written.
        let (mut seen, group) = (String::new(), std::fs::File::open(place.path()).unwrap());
        let ran = run_in_group_until_exec(&SingleThread(()), group.as_fd(), || {
            seen = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
            exit_now(7)
        });
        let child = ran.unwrap();
        let (_, status) =
            rustix::process::waitpid(Some(child), rustix::process::WaitOptions::empty()).unwrap().unwrap();
        assert_eq!(status.exit_status(), Some(7));
        let name = place.path().file_name().unwrap().to_str().unwrap();
        assert!(seen.lines().any(|line| line.starts_with("0::/") && line.ends_with(name)), "{seen}");
        // Errors arrive as such.
        let no_group = std::fs::File::open("/").unwrap();
        let refused = run_in_group_until_exec(&SingleThread(()), no_group.as_fd(), || exit_now(0));
        assert_eq!(refused.unwrap_err().raw_os_error(), Some(libc::EBADF));
        std::fs::remove_dir(place.path()).unwrap();
    }
}

/// The usage of an attempt's reaped processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Consumed {
    /// CPU time in microseconds.
    pub(crate) cpu_time_us: u64,
    /// Largest resident set of one process, in bytes.
    pub(crate) peak_memory_bytes: u64,
}
