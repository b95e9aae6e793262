//! The system calls that name a path or a socket, and the filter that stops a task at them.

use libc::{c_long, sock_filter};

use crate::sandbox::seccomp::{FIRST_ARGUMENT, Rule, allow, compare, filter_of, load, operation, refuse};
use grey_machine::reads::state::Access;

/// The same number on every architecture. `libc` lacks it for some.
const SYS_FCHMODAT2: c_long = 452;

/// Whether a call follows a symlink at the end of its path.
#[derive(Debug, Clone, Copy)]
pub(super) enum Follows {
    Always,
    Never,
    /// Unless the argument at this position has `AT_SYMLINK_NOFOLLOW`.
    ByFlags(usize),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Uses(Access, Follows),
    /// The flags follow the path.
    Opens,
    /// The address of a `struct open_how` follows the path.
    OpensHow,
    Executes,
}

/// The meaning of some arguments of a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Operand {
    /// The position of a path from the working directory.
    Path(usize, Action),
    /// The position of a path from the descriptor before it.
    PathAt(usize, Action),
    /// The first argument is a directory that is listed.
    Listing,
    /// The first argument is a socket that takes connections, the second its address if this is true.
    Serves(bool),
    /// The first argument is a socket, and the second the address of a server.
    Connects,
    /// After this call, paths cannot be followed, for this reason.
    Opaque(&'static str),
}

use Action::{Executes, Opens, OpensHow, Uses};
use Follows::{Always, ByFlags, Never};
use Operand::{Connects, Listing, Opaque, Path, PathAt, Serves};

const REPLACES: Action = Uses(Access::WRITE, Never);
const CHANGES: Action = Uses(Access::WRITE, Always);
const MOVES: Action = Uses(Access::MOVE, Never);
const MOUNTS: &[Operand] = &[Opaque("it changed its own view of the file system, as a container does")];
const TRACES: &[Operand] = &[Opaque(
    "it tried to trace a process, as debuggers and leak checkers do, which fails while Grey watches it",
)];

const CALLS: &[(c_long, &[Operand])] = &[
    (libc::SYS_openat, &[PathAt(1, Opens)]),
    (libc::SYS_newfstatat, &[PathAt(1, Uses(Access::STAT, ByFlags(3)))]),
    (libc::SYS_statx, &[PathAt(1, Uses(Access::STAT, ByFlags(2)))]),
    (libc::SYS_getdents64, &[Listing]),
    (libc::SYS_openat2, &[PathAt(1, OpensHow)]),
    (libc::SYS_faccessat, &[PathAt(1, Uses(Access::EXISTS, Always))]),
    (libc::SYS_faccessat2, &[PathAt(1, Uses(Access::EXISTS, ByFlags(3)))]),
    (libc::SYS_readlinkat, &[PathAt(1, Uses(Access::EXISTS, Never))]),
    (libc::SYS_chdir, &[Path(0, Uses(Access::EXISTS, Always))]),
    (libc::SYS_execve, &[Path(0, Executes)]),
    (libc::SYS_execveat, &[PathAt(1, Executes)]),
    (libc::SYS_mkdirat, &[PathAt(1, REPLACES)]),
    (libc::SYS_mknodat, &[PathAt(1, REPLACES)]),
    (libc::SYS_symlinkat, &[PathAt(2, REPLACES)]),
    (libc::SYS_linkat, &[PathAt(1, Uses(Access::READ, Always)), PathAt(3, REPLACES)]),
    (libc::SYS_unlinkat, &[PathAt(1, REPLACES)]),
    (libc::SYS_renameat2, &[PathAt(1, MOVES), PathAt(3, REPLACES)]),
    (libc::SYS_truncate, &[Path(0, CHANGES)]),
    (libc::SYS_fchmodat, &[PathAt(1, CHANGES)]),
    (SYS_FCHMODAT2, &[PathAt(1, Uses(Access::WRITE, ByFlags(3)))]),
    (libc::SYS_fchownat, &[PathAt(1, Uses(Access::WRITE, ByFlags(4)))]),
    (libc::SYS_utimensat, &[PathAt(1, Uses(Access::WRITE, ByFlags(3)))]),
    (libc::SYS_bind, &[Serves(true)]),
    (libc::SYS_listen, &[Serves(false)]),
    (libc::SYS_connect, &[Connects]),
    (libc::SYS_mount, MOUNTS),
    (libc::SYS_move_mount, MOUNTS),
    (libc::SYS_chroot, MOUNTS),
    (libc::SYS_pivot_root, MOUNTS),
    (libc::SYS_setns, MOUNTS),
    (libc::SYS_open_by_handle_at, &[Opaque("it opened a file without a path")]),
    (libc::SYS_ptrace, TRACES),
    (libc::SYS_clone, TRACES),
];

/// The calls that newer architectures lack.
#[cfg(target_arch = "x86_64")]
const OLDER_CALLS: &[(c_long, &[Operand])] = &[
    (libc::SYS_open, &[Path(0, Opens)]),
    (libc::SYS_creat, &[Path(0, CHANGES)]),
    (libc::SYS_stat, &[Path(0, Uses(Access::STAT, Always))]),
    (libc::SYS_lstat, &[Path(0, Uses(Access::STAT, Never))]),
    (libc::SYS_getdents, &[Listing]),
    (libc::SYS_access, &[Path(0, Uses(Access::EXISTS, Always))]),
    (libc::SYS_readlink, &[Path(0, Uses(Access::EXISTS, Never))]),
    (libc::SYS_mkdir, &[Path(0, REPLACES)]),
    (libc::SYS_mknod, &[Path(0, REPLACES)]),
    (libc::SYS_symlink, &[Path(1, REPLACES)]),
    (libc::SYS_link, &[Path(0, Uses(Access::READ, Always)), Path(1, REPLACES)]),
    (libc::SYS_unlink, &[Path(0, REPLACES)]),
    (libc::SYS_rmdir, &[Path(0, REPLACES)]),
    (libc::SYS_rename, &[Path(0, MOVES), Path(1, REPLACES)]),
    (libc::SYS_renameat, &[PathAt(1, MOVES), PathAt(3, REPLACES)]),
    (libc::SYS_chmod, &[Path(0, CHANGES)]),
    (libc::SYS_chown, &[Path(0, CHANGES)]),
    (libc::SYS_lchown, &[Path(0, REPLACES)]),
    (libc::SYS_utime, &[Path(0, CHANGES)]),
    (libc::SYS_utimes, &[Path(0, CHANGES)]),
    (libc::SYS_futimesat, &[PathAt(1, CHANGES)]),
];
/// `renameat` on 64-bit Arm, the only other architecture with a filter.
#[cfg(not(target_arch = "x86_64"))]
const OLDER_CALLS: &[(c_long, &[Operand])] = &[(38, &[PathAt(1, MOVES), PathAt(3, REPLACES)])];

pub(super) fn operands(number: u64) -> &'static [Operand] {
    let found = CALLS.iter().chain(OLDER_CALLS).find(|(call, _)| u64::try_from(*call) == Ok(number));
    found.map_or(&[], |(_, operands)| operands)
}

/// The use that `open` makes of its path, and whether it follows a symlink there.
pub(super) fn of_open(flags: u64) -> (Access, bool) {
    let has = |flag: libc::c_int| flags & u64::from(flag.unsigned_abs()) == u64::from(flag.unsigned_abs());
    let access = if has(libc::O_PATH) || has(libc::O_TMPFILE) {
        Access::STAT
    } else if has(libc::O_CREAT | libc::O_EXCL) {
        return (Access::WRITE, false);
    } else if [libc::O_WRONLY, libc::O_RDWR, libc::O_CREAT, libc::O_TRUNC].into_iter().any(has) {
        Access::READ.and(Access::WRITE)
    } else {
        Access::READ
    };
    (access, !has(libc::O_NOFOLLOW))
}

/// `None` on an architecture for which Grey has no filter.
pub(super) fn filter() -> Option<Vec<sock_filter>> {
    let stop = operation(libc::BPF_RET, libc::SECCOMP_RET_TRACE, 0, 0);
    // Libraries implement `fstat` like this, and call it several times for each file that they open.
    let unless_of_descriptor = |flags: u32| {
        vec![
            load(FIRST_ARGUMENT + 8 * flags),
            compare(libc::BPF_JSET, libc::AT_EMPTY_PATH.cast_unsigned(), 0, 2),
            load(FIRST_ARGUMENT),
            compare(libc::BPF_JEQ, libc::AT_FDCWD.cast_unsigned(), 0, 1),
            stop,
            allow(),
        ]
    };
    let operations = |call| match call {
        libc::SYS_newfstatat => unless_of_descriptor(3),
        libc::SYS_statx => unless_of_descriptor(2),
        libc::SYS_clone => {
            let untraced = compare(libc::BPF_JSET, libc::CLONE_UNTRACED.cast_unsigned(), 0, 1);
            vec![load(FIRST_ARGUMENT), untraced, stop, allow()]
        }
        // It opens files without system calls. Programs do without it, as they must in most containers.
        libc::SYS_io_uring_setup => vec![refuse(libc::ENOSYS)],
        _ => vec![stop],
    };
    let calls = CALLS.iter().chain(OLDER_CALLS).map(|(call, _)| *call).chain([libc::SYS_io_uring_setup]);
    let rule = |call| {
        u32::try_from(call).ok().map(|first| Rule { first, last: first, operations: operations(call) })
    };
    let mut rules = calls.map(rule).collect::<Option<Vec<_>>>()?;
    rules.sort_unstable_by_key(|rule| rule.first);
    filter_of(&rules, stop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::seccomp::ARCHITECTURE;
    use crate::sandbox::seccomp::tests::decide;

    #[test]
    fn filter_stops_at_each_call_with_a_path_and_at_no_other() {
        let (filter, architecture) = (filter().unwrap(), ARCHITECTURE.unwrap());
        for call in 0..600u32 {
            let has_path = !operands(call.into()).is_empty() && c_long::from(call) != libc::SYS_clone;
            assert_eq!(decide(&filter, architecture, call, 0) == libc::SECCOMP_RET_TRACE, has_path, "{call}");
            assert_eq!(decide(&filter, 3, call, 0), libc::SECCOMP_RET_TRACE);
        }
    }
}
