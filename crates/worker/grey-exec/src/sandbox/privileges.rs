//! How the first process of an attempt at the isolation level `full`, of a separated one, or of a mapped user, gives up
//! what Grey may do.

use std::io;
use std::path::Path;

use grey_core::UnixUser;
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Gid, Resource, Rlimit, Signal, Uid};
use rustix::thread::{CapabilitySet, CapabilitySets};

use super::landlock;
use super::seccomp::{self, Sockets};
use crate::os::system;
use crate::user::Identity;

/// Leaves this process without capabilities, as `user` if there is one, and able to write only to `writable` and to open
/// only these sockets. It must have `no_new_privs`.
pub(crate) fn give_up(
    user: Option<UnixUser>,
    groups: &[Gid],
    writable: &[&Path],
    sockets: Sockets,
) -> io::Result<()> {
    change_identity(user, groups)?;
    landlock::restrict(writable)?;
    filter(sockets)
}

fn filter(sockets: Sockets) -> io::Result<()> {
    system::filter_calls(
        seccomp::with_sockets(sockets).ok_or(Errno::NOSYS)?,
        system::Speculation::AsForSandboxes,
    )
}

/// Leaves this process, the gateway of a task, without capabilities and files.
pub(crate) fn become_gateway(user: Option<UnixUser>) -> io::Result<()> {
    rustix::thread::set_no_new_privs(true)?;
    change_identity(user, &[])?;
    // The task has the same user, and must not reach the files of the machine through this process.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    landlock::forbid_files()?;
    filter(Sockets::Internet)
}

/// The kernel counts processes and message queues for each user, so one attempt could use them up for all of its tenant.
/// Its cgroup and its IPC namespace bound them instead.
fn lift_limits_of_user() -> io::Result<()> {
    for resource in [Resource::Nproc, Resource::Msgqueue] {
        let raise_to = |most| rustix::process::setrlimit(resource, Rlimit { current: most, maximum: most });
        // In a container, even root may be unable to raise a hard limit.
        raise_to(None).or_else(|_| raise_to(rustix::process::getrlimit(resource).maximum))?;
    }
    Ok(())
}

/// Leaves this process without capabilities, as a mapped user below the level `full`. It must have `no_new_privs`.
pub(crate) fn become_user(identity: &Identity) -> io::Result<()> {
    // All processes with the worker's session keyring could read each other's keys, whatever their users.
    system::new_session_keyring()?;
    set_ids(Some(identity.user), &identity.groups)
}

/// Leaves this process without capabilities, as a separated task below the level `full`. It must have `no_new_privs`.
pub(crate) fn become_separated(identity: Option<&Identity>, is_watched: bool) -> io::Result<()> {
    system::new_session_keyring()?;
    if let Some(identity) = identity {
        return change_identity(Some(identity.user), &identity.groups);
    }
    // Until it becomes the program, this process has a copy of the shim's memory, and the user of the task's other
    // processes. A watched one is the first of its task, and its tracer could not attach otherwise.
    if !is_watched {
        rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    }
    change_identity(None, &[])
}

fn change_identity(user: Option<UnixUser>, groups: &[Gid]) -> io::Result<()> {
    if user.is_some() {
        lift_limits_of_user()?;
    }
    set_ids(user, groups)
}

fn set_ids(user: Option<UnixUser>, groups: &[Gid]) -> io::Result<()> {
    if let Some(user) = user {
        let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
        rustix::thread::set_thread_groups(groups)?;
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)?;
    }
    // With `no_new_privs`, no program gives them back.
    let none = CapabilitySet::empty();
    let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
    rustix::thread::set_capabilities(None, sets)?;
    // A change of the user has removed the signal.
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
}
