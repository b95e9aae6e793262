//! The steps of a guard that only an attempt at the isolation level `full` needs, or one that is separated, has a
//! network rule or runs as a mapped user.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use grey_core::UnixUser;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, Stat};
use rustix::process::{Gid, Uid};

use super::Failure;
use crate::cgroup::handles::CgroupHandles;
use crate::directory::{HANDED_OVER, OUT, TEMPORARY, WORK};
use crate::os::system::SingleThread;
use crate::protocol::plan::{Plan, Stage};
use crate::sandbox::control_groups::{self, GroupView};
use crate::sandbox::network::gateway::Started;
use crate::sandbox::network::namespace;
use crate::sandbox::network::spec::Network;
use crate::sandbox::private_root::{self, LARGE_TEMPORARY_FILES, SHARED_MEMORY, TEMPORARY_FILES};
use crate::sandbox::privileges;
use crate::sandbox::seccomp::Sockets;
use crate::sandbox::spec::Confinement;

/// The positions that a failed probe reports, for [`grey_core::FullObstacle`].
pub(crate) const ROOT_REFUSED: u64 = 1;
pub(crate) const USER_REFUSED: u64 = 2;
pub(crate) const FILTER_REFUSED: u64 = 3;
/// An attempt reports this position, too.
pub(crate) const NETWORK_REFUSED: u64 = 4;
/// The name of standard input in the attempt's directory, until it is open.
const STDIN: &str = "stdin";

fn at(stage: Stage, position: u64) -> impl FnOnce(io::Error) -> Failure {
    move |error| Failure { stage, error, position }
}

/// Gives the attempt's files to its user.
///
/// A task can open its standard input again, for reading and writing. So it gets a copy.
pub(crate) fn give_files(
    plan: &Plan,
    streams: [&OwnedFd; 2],
    copy: impl FnOnce(File, File) -> io::Result<()>,
) -> Result<(), Failure> {
    let stdin = plan.directory.join(STDIN);
    if let Some(source) = &plan.stdin {
        let copied = File::open(source).and_then(|source| {
            copy(source, OpenOptions::new().write(true).create_new(true).mode(0o600).open(&stdin)?)
        });
        copied.map_err(Failure::at(Stage::Stdin))?;
    }
    plan.user().map_or(Ok(()), |user| hand_over(plan, user, streams)).map_err(Failure::at(Stage::Fence))
}

/// Opens the standard input that [`give_files`] has left in the attempt's directory, which now has this path.
pub(crate) fn take_stdin(plan: &Plan, directory: &Path) -> Result<File, Failure> {
    let copy = directory.join(STDIN);
    let opened = match &plan.stdin {
        Some(_) => File::open(&copy).and_then(|file| std::fs::remove_file(&copy).map(|()| file)),
        None => File::open("/dev/null"),
    };
    opened.map_err(Failure::at(Stage::Stdin))
}

/// Enters the network of an attempt below the level `full`, if it has one. Returns the gateway.
pub(crate) fn enter_own_network(
    thread: &SingleThread,
    plan: &Plan,
    cgroups: &CgroupHandles,
) -> Result<Option<Started>, Failure> {
    if !plan.has_own_network {
        return Ok(None);
    }
    namespace::enter(thread, plan.user(), plan.network.as_ref(), None, cgroups)
        .map_err(at(Stage::Fence, NETWORK_REFUSED))
}

/// Enters the attempt's root file system. Returns standard input, and the gateway.
pub(crate) fn enter(
    thread: &SingleThread,
    plan: &Plan,
    confinement: &Confinement,
    cgroups: &CgroupHandles,
) -> Result<(File, Option<Started>), Failure> {
    let entered = namespace::enter(
        thread,
        confinement.user,
        plan.network.as_ref(),
        confinement.network.as_ref(),
        cgroups,
    );
    let gateway = entered.map_err(at(Stage::Fence, NETWORK_REFUSED))?;
    let groups = control_groups::views(plan.resource_caps.iter().flat_map(|caps| &caps.cgroup_files));
    enter_root(thread, plan, confinement, &groups).map_err(at(Stage::Fence, ROOT_REFUSED))?;
    // Opened here, the file belongs to the new root file system, which Landlock can check.
    Ok((take_stdin(plan, Path::new("."))?, gateway))
}

/// Enters the root file system, and makes the attempt's directory the working directory. Links of an image decide where
/// its path leads, so the guard must not use that path again.
fn enter_root(
    thread: &SingleThread,
    plan: &Plan,
    confinement: &Confinement,
    groups: &[GroupView<'_>],
) -> io::Result<()> {
    let directory = &plan.directory;
    let identity = |facts: Stat| (facts.st_dev, facts.st_ino);
    let own = identity(rustix::fs::stat(directory)?);
    private_root::enter(
        thread,
        directory,
        plan.stable_path.as_deref(),
        confinement,
        groups,
        plan.propagation(),
    )?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let found = rustix::fs::openat2(CWD, directory, flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS)?;
    if identity(rustix::fs::fstat(&found)?) != own {
        return Err(rustix::io::Errno::NOENT.into());
    }
    Ok(rustix::process::fchdir(found)?)
}

/// Gives a user the files of an attempt. The attempt's directory itself stays Grey's, with the captured output.
fn hand_over(plan: &Plan, user: UnixUser, streams: [&OwnedFd; 2]) -> io::Result<()> {
    let (uid, gid) = (Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid)));
    for name in [WORK, OUT, TEMPORARY] {
        rustix::fs::chown(plan.directory.join(name), uid, gid)?;
    }
    if plan.stdin.is_some() {
        rustix::fs::chown(plan.directory.join(STDIN), uid, gid)?;
    }
    // A program may open its standard streams again, by `/dev/stdout` for example.
    for stream in streams {
        rustix::fs::fchown(stream, uid, gid)?;
    }
    Ok(rustix::fs::chmod(&plan.directory, Mode::from_raw_mode(HANDED_OVER))?)
}

/// Restricts the first process of an attempt.
pub(crate) fn restrict(
    directory: &Path,
    confinement: &Confinement,
    groups: &[Gid],
    network: Option<&Network>,
) -> io::Result<()> {
    let own = [SHARED_MEMORY, TEMPORARY_FILES, LARGE_TEMPORARY_FILES].map(Path::new);
    let shared = confinement
        .entries
        .iter()
        .filter(|entry| entry.is_writable_mount())
        .map(|entry| entry.path.as_path());
    let writable: Vec<&Path> = own.into_iter().chain([directory]).chain(shared).collect();
    let sockets = match network {
        None | Some(Network::Internet(_)) => Sockets::Internet,
        Some(Network::Host) => Sockets::All,
    };
    privileges::give_up(confinement.user, groups, &writable, sockets)
}
