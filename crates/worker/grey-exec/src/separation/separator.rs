//! Decides what each separated attempt sees of the machine.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_core::UnixUser;
use parking_lot::Mutex;
use rustix::process::Gid;

use super::Reserved;
use super::private_paths::{self, outermost};
use crate::os::fence::Fence;
use crate::protocol::plan::{OwnFile, Plan};
use crate::sandbox::network::spec::RESOLVER_FILE;
use crate::sandbox::separation::{Separation, TEMPORARY_DIRECTORIES};
use crate::user::{Identity, closed_above};

/// How long one search for private paths serves further attempts.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The directory with the sockets of the machine's services.
const SERVICES: &str = "/run";
/// The parts of it that programs need: accounts, GPUs, removable disks, and the programs of NixOS.
const NEEDED_SERVICES: [&str; 11] = [
    "/run/systemd/userdb",
    "/run/nslcd",
    "/run/samba/winbindd",
    "/run/udev/data",
    "/run/nvidia",
    "/run/nvidia-fabricmanager",
    "/run/nvidia-persistenced",
    "/run/nvidia-topologyd",
    "/run/media",
    "/run/current-system",
    "/run/opengl-driver",
];
/// Services that ask the network for names, and so would carry data past a network rule.
const RESOLVERS: [&str; 2] = ["/run/systemd/resolve", "/run/nscd"];
/// Device nodes that only the members of a group may use.
const GPU_NODES: [&str; 3] = ["/dev/kfd", "/dev/dri/renderD128", "/dev/nvidiactl"];
/// The name of a separated task's user, as at the level `full`.
const USER_NAME: &str = "task";

/// Why a worker cannot separate tasks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Inseparable {
    #[error(
        "the system refuses namespaces to Grey; run Grey as root, or allow it user namespaces (on Ubuntu by an AppArmor \
         profile)"
    )]
    NoNamespaces,
    #[error(
        "Grey runs as root without CAP_SYS_ADMIN; give it that capability, or run it as an ordinary user"
    )]
    NoOwnUser,
    #[error("{0}; it needs Linux 5.12, and a container must allow a /proc of its own")]
    Refused(String),
    #[error("tasks of the previous version still run")]
    EarlierShim,
}

/// Prepares separated attempts.
pub(crate) struct Separator {
    switches_users: bool,
    /// The private paths of the worker's settings.
    named: Vec<PathBuf>,
    reserved: Vec<Reserved>,
    last_search: Mutex<Option<Search>>,
}

struct Search {
    time: Instant,
    private: Vec<PathBuf>,
    /// The reserved directories, by all of their paths.
    reserved: Vec<Reserved>,
}

/// The paths of the machine that one attempt needs, wherever they lie.
#[derive(Default)]
pub(crate) struct Needed {
    pub(crate) shown: Vec<PathBuf>,
    pub(crate) writable: Vec<PathBuf>,
}

impl Separator {
    pub(crate) fn new(
        fence: Fence,
        named: Vec<PathBuf>,
        reserved: Vec<Reserved>,
    ) -> Result<Separator, Inseparable> {
        if fence == Fence::Subreaper {
            return Err(Inseparable::NoNamespaces);
        }
        // A task must never stay root: even in a user namespace, files in `/proc/sys` would belong to it.
        let switches_users = fence == Fence::Namespaces;
        if !switches_users && rustix::process::geteuid().is_root() {
            return Err(Inseparable::NoOwnUser);
        }
        Ok(Separator { switches_users, named, reserved, last_search: Mutex::default() })
    }

    /// Whether tasks get the user of their tenant.
    pub(crate) fn switches_users(&self) -> bool {
        self.switches_users
    }

    /// One sentence for `grey doctor`.
    pub(crate) fn description(&self) -> String {
        let rights = if self.switches_users {
            "They run as the Unix user of their tenant."
        } else {
            "All files but their own are read-only."
        };
        format!(
            "Tasks of other people are separated from each other, from Grey's files and from this account. {rights}"
        )
    }

    fn search(&self) -> io::Result<Search> {
        let mut reserved = Vec::new();
        for Reserved { path, tenants } in &self.reserved {
            for path in private_paths::with_aliases(std::slice::from_ref(path))? {
                reserved.push(Reserved { path, tenants: tenants.clone() });
            }
        }
        let private = private_paths::find(&self.named, !self.switches_users)?;
        Ok(Search { time: Instant::now(), private, reserved })
    }

    /// The paths to hide from the tasks of a tenant.
    fn private_paths(&self, tenant: &str) -> io::Result<Vec<PathBuf>> {
        let mut last = self.last_search.lock();
        let search = match last.take() {
            Some(search) if search.time.elapsed() < SEARCH_INTERVAL => last.insert(search),
            _ => last.insert(self.search()?),
        };
        let mut paths = search.private.clone();
        for reserved in &search.reserved {
            if !reserved.tenants.iter().any(|granted| granted == tenant) {
                paths.push(reserved.path.clone());
            }
        }
        Ok(paths)
    }

    /// The paths at which a task with the worker's user finds nothing of the machine's.
    pub(crate) fn covered_paths(&self, tenant: &str) -> io::Result<Vec<PathBuf>> {
        let mut covered = self.private_paths(tenant)?;
        covered.push(SERVICES.into());
        covered.extend(TEMPORARY_DIRECTORIES.map(PathBuf::from));
        Ok(covered)
    }

    /// Separates the task of a plan. `user` is that of its tenant.
    pub(crate) fn separate(
        &self,
        tenant: &str,
        user: Option<UnixUser>,
        needed: Needed,
        plan: &mut Plan,
    ) -> io::Result<()> {
        let Needed { mut shown, mut writable } = needed;
        shown.extend_from_slice(&plan.layers);
        writable.push(plan.directory.clone());
        let mut hidden = self.private_paths(tenant)?;
        let identity = self.identity(user)?;
        if let Some(identity) = &identity {
            // The task's own files must keep their paths, which lead through directories that only root can enter.
            let closed = || shown.iter().chain(&writable).filter_map(|path| closed_above(path)).collect();
            let closed: Vec<PathBuf> = identity.run(closed)?;
            hidden.extend(closed);
        }
        if identity.is_none() || plan.has_own_network {
            hidden.push(SERVICES.into());
            shown.extend(needed_services(plan.has_own_network));
        }
        let hidden = outermost(hidden);
        shown.retain(|path| {
            let is_temporary = TEMPORARY_DIRECTORIES.iter().any(|directory| path.starts_with(directory));
            is_temporary || hidden.iter().any(|directory| path.starts_with(directory))
        });
        add_account(identity.as_ref(), plan)?;
        plan.separation = Some(Separation { identity, hidden, shown, writable });
        Ok(())
    }

    fn identity(&self, user: Option<UnixUser>) -> io::Result<Option<Identity>> {
        if !self.switches_users {
            return Ok(None);
        }
        let Some(user) = user.filter(|user| user.is_unprivileged()) else {
            return Err(io::Error::other("its assignment names no ordinary user"));
        };
        let nodes = GPU_NODES.iter().filter_map(|node| Path::new(node).metadata().ok());
        let groups: BTreeSet<u32> = nodes.map(|facts| facts.gid()).filter(|gid| *gid != 0).collect();
        Ok(Some(Identity { user, groups: groups.into_iter().map(Gid::from_raw).collect() }))
    }
}

/// The parts of [`SERVICES`] that a task still sees.
fn needed_services(has_own_network: bool) -> Vec<PathBuf> {
    let mut needed = NEEDED_SERVICES.map(PathBuf::from).to_vec();
    if !has_own_network {
        needed.extend(RESOLVERS.map(PathBuf::from));
    }
    needed.retain(|path| path.symlink_metadata().is_ok());
    // This file is often a symlink into the directory of a network manager.
    if let Ok(file) = Path::new(RESOLVER_FILE).canonicalize()
        && !needed.iter().any(|directory| file.starts_with(directory))
    {
        needed.push(file);
    }
    needed
}

/// Gives the task an account whose home is its own. No user database knows the user of a tenant, and the home of the
/// worker's user is hidden, so programs such as `ssh`, Java and Python's `getpass` would fail.
fn add_account(identity: Option<&Identity>, plan: &mut Plan) -> io::Result<()> {
    let own = UnixUser { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() };
    let UnixUser { uid, gid } = identity.map_or(own, |identity| identity.user);
    let home = plan.environment.iter().find_map(|variable| variable.strip_prefix(b"HOME="));
    let home = String::from_utf8_lossy(home.unwrap_or(b"/tmp")).into_owned();
    let lines = [
        ("/etc/passwd", format!("{USER_NAME}:x:{uid}:{gid}:{USER_NAME}:{home}:/bin/sh\n")),
        ("/etc/group", format!("{USER_NAME}:x:{gid}:\n")),
    ];
    for (path, line) in lines {
        let machine = match std::fs::read(path) {
            // An image may have no accounts at all.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read?,
        };
        // The first line with an id counts.
        plan.own_files.push(OwnFile { path: path.into(), content: [line.into_bytes(), machine].concat() });
    }
    plan.set_default_variable("USER", USER_NAME);
    plan.set_default_variable("LOGNAME", USER_NAME);
    Ok(())
}
