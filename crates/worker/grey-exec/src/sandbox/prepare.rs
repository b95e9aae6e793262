//! The worker's part of the isolation level `full`: users and network namespaces of attempts, and what of the machine a
//! task sees.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_core::{ATTEMPT_USERS, FullObstacle, UnixUser};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

use super::aliases::Aliases;
use super::network::loopback::LoopbackNetwork;
use super::network::spec::Network;
use super::prepared_root::{Prepared, PreparedRoots};
use super::spec::{Confinement, Entry, EntryContent};
use crate::os::fence::Fence;
use crate::os::namespace_file::NamespaceFile;
use crate::user::database::Account;
use grey_machine::distribution::SYSTEM;
use grey_machine::distribution::{JAVA_SETTINGS, SETTINGS};
use grey_machine::restrictions::Restrictions;

/// The files with the accounts that a task sees.
const ACCOUNTS: [&str; 2] = ["/etc/passwd", "/etc/group"];
/// The topology of CPUs and memory, which numeric libraries read.
const TOPOLOGY: &str = "/sys/devices/system";
/// Java ignores all cgroups of version 1 unless a part of this one is mounted.
const PROCESSOR_SET: &str = "/sys/fs/cgroup/cpuset/cpuset.cpus";

/// Why the level `full` cannot be enforced here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", Restrictions::here().explain_full(*.obstacle))]
pub(crate) struct Unconfinable {
    pub(crate) obstacle: FullObstacle,
    /// The system's error.
    pub(crate) detail: String,
}

/// Prepares attempts at the level `full`.
pub(crate) struct Confiner {
    /// The first user for attempts whose assignment names none, as under an earlier cluster. `None` if all keep Grey's.
    first_user: Option<u32>,
    /// The part of the root file system that all attempts share.
    shared: Vec<Entry>,
    /// The same as mounts that guards copy. A guard without privileges outside of its user namespace cannot.
    prepared: Option<PreparedRoots>,
    pool: Mutex<Pool>,
}

/// The parts that an attempt sees beside those that all attempts share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Sees {
    /// These parts, which other attempts may have as well. Its guard can enter a prepared root.
    Common(Vec<Entry>),
    /// Parts of its own.
    Own,
}

#[derive(Default)]
struct Pool {
    /// Users of running attempts, as distances from the first one.
    used: BTreeSet<u32>,
    networks: Vec<LoopbackNetwork>,
}

impl Confiner {
    /// `work_dir` is the parent of all attempts' directories.
    pub(crate) fn new(fence: Fence, work_dir: &Path) -> Confiner {
        let digest = Digest::of(work_dir.as_os_str().as_encoded_bytes());
        let first_user = UnixUser::first_of_attempts(&digest);
        let has_privileges = fence == Fence::Namespaces;
        Confiner {
            first_user: has_privileges.then_some(first_user),
            shared: shared_entries(),
            prepared: if has_privileges { PreparedRoots::new(work_dir, &ACCOUNTS) } else { None },
            pool: Mutex::default(),
        }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        // No code panics between two changes that belong together.
        self.pool.lock()
    }

    /// Whether tasks can have another user than Grey.
    pub(crate) fn switches_users(&self) -> bool {
        self.first_user.is_some()
    }

    /// Returns the surroundings of a new attempt. With a prepared root, they are complete. Otherwise the caller adds the
    /// parts that not all attempts have. Without a `user` or a `network`, it gets one that no other attempt has at the same
    /// time. Its guard sees to any other network.
    pub(crate) fn confine(
        &self,
        user: Option<UnixUser>,
        home: &Path,
        memory_cap_bytes: u64,
        network: Option<&Network>,
        sees: Sees,
    ) -> io::Result<(Confinement, Confined<'_>)> {
        if let Some(UnixUser { uid, gid }) =
            user.filter(|user| !self.switches_users() || !user.is_unprivileged())
        {
            return Err(io::Error::other(format!("this worker runs no task as {uid}:{gid}")));
        }
        let mut confined = Confined { confiner: self, user, network: None, prepared: None, is_left: false };
        if let Some(first) = self.first_user {
            let mut pool = self.pool();
            if user.is_none() {
                let free = (0..ATTEMPT_USERS).find(|number| !pool.used.contains(number));
                let number = free.ok_or_else(|| io::Error::other("all users of attempts are in use"))?;
                pool.used.insert(number);
                confined.user = Some(UnixUser::with_own_group(first.saturating_add(number)));
            }
            if network.is_none() {
                confined.network = pool.networks.pop();
            }
            drop(pool);
            if network.is_none() && confined.network.is_none() {
                confined.network = Some(LoopbackNetwork::new()?);
            }
        }
        // Files about names differ between networks.
        let common = match sees {
            Sees::Common(common) if network.is_none() => Some(common),
            _ => None,
        };
        confined.prepared = self
            .prepared
            .as_ref()
            .zip(common.as_ref())
            .and_then(|(root, common)| root.current(&self.shared, common));
        let mut entries = match &confined.prepared {
            Some(prepared) => {
                let content = EntryContent::Prepared(NamespaceFile::of(&prepared.namespace)?);
                let start = common.into_iter().flatten().filter(|entry| entry.content == EntryContent::Start);
                start.chain([Entry { path: PathBuf::from("/"), content }]).collect()
            }
            None => self.shared.clone(),
        };
        entries.extend(accounts(confined.user, home));
        let namespace =
            confined.network.as_ref().map(|network| NamespaceFile::of(&network.namespace)).transpose()?;
        let memory_bytes = super::spec::shared_memory_bytes(memory_cap_bytes);
        let mut confinement = Confinement { user: confined.user, network: namespace, memory_bytes, entries };
        network.into_iter().for_each(|network| network.describe_names(&mut confinement));
        Ok((confinement, confined))
    }

    /// Takes over an attempt of an earlier worker.
    pub(crate) fn resume(&self, confinement: &Confinement) -> Confined<'_> {
        self.reserve(confinement);
        let user = confinement.user;
        Confined { confiner: self, user, network: None, prepared: None, is_left: false }
    }

    /// Keeps the user of an attempt from others.
    pub(crate) fn reserve(&self, confinement: &Confinement) {
        self.pool().used.extend(self.number(confinement.user));
    }

    fn number(&self, user: Option<UnixUser>) -> Option<u32> {
        user.zip(self.first_user)
            .and_then(|(user, first)| user.uid.checked_sub(first))
            .filter(|number| *number < ATTEMPT_USERS)
    }

    /// The directory of the machine by which all tasks would see the work directory, and so Grey's other data.
    pub(crate) fn view_of(&self, work_dir: &Path) -> io::Result<Option<&Path>> {
        let aliases = Aliases::of(work_dir)?;
        let views = self.shared.iter().filter(|entry| matches!(entry.content, EntryContent::View(_)));
        Ok(views.map(|entry| entry.path.as_path()).find(|path| aliases.are_shown_by(path)))
    }

    /// Frees what only later attempts would need.
    pub(crate) fn rest(&self) {
        self.prepared.iter().for_each(PreparedRoots::rest);
    }

    /// Lets each attempt build its whole root file system.
    pub(crate) fn without_prepared_root(self) -> Confiner {
        Confiner { prepared: None, ..self }
    }

    /// One sentence for `grey doctor`.
    pub(crate) fn description(&self) -> String {
        let user = match self.switches_users() {
            true => "the Unix user of its tenant",
            false => {
                "a user namespace of its own; all attempts have Grey's user, so tenants that share a mount can read each other's files"
            }
        };
        format!(
            "The level `full` gives each attempt a private root file system, only a loopback interface unless it asks for a network, and {user}."
        )
    }
}

/// User and network of a running attempt. They are free again when it is dropped.
pub(crate) struct Confined<'a> {
    confiner: &'a Confiner,
    user: Option<UnixUser>,
    network: Option<LoopbackNetwork>,
    /// Kept until its guard has entered it.
    prepared: Option<Arc<Prepared>>,
    is_left: bool,
}

impl Confined<'_> {
    /// Leaves them to an attempt that goes on under the next worker.
    pub(crate) fn leave(mut self) {
        self.is_left = true;
    }
}

impl Drop for Confined<'_> {
    fn drop(&mut self) {
        if self.is_left {
            return;
        }
        let number = self.confiner.number(self.user);
        let unused = self.network.take().filter(LoopbackNetwork::is_unused);
        let mut pool = self.confiner.pool();
        number.map(|number| pool.used.remove(&number));
        pool.networks.extend(unused);
    }
}

fn shared_entries() -> Vec<Entry> {
    let named = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(JAVA_SETTINGS.as_bytes());
    let settings = std::fs::read_dir("/etc").into_iter().flatten().flatten();
    let java = settings.filter(|entry| named(&entry.file_name())).map(|entry| entry.path());
    let paths =
        SYSTEM.iter().chain(&SETTINGS).chain([&TOPOLOGY, &PROCESSOR_SET]).map(PathBuf::from).chain(java);
    let shown = paths.filter_map(|path| {
        let kind = path.symlink_metadata().ok()?.file_type();
        let content = match kind.is_symlink() {
            true => EntryContent::Link(std::fs::read_link(&path).ok()?),
            false => EntryContent::View(path.clone()),
        };
        Some(Entry { path, content })
    });
    // Programs look up the name of their own host, which is the worker's.
    let own_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hosts = format!("127.0.0.1 localhost\n::1 localhost\n127.0.1.1 {own_name}\n");
    let written = [
        ("/etc/hosts", hosts.as_str()),
        ("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n"),
    ];
    let written = written.map(|(path, text)| Entry {
        path: path.into(),
        content: EntryContent::File(text.as_bytes().to_vec()),
    });
    shown.chain(written).collect()
}

/// The accounts that a task sees: its own, `root` and `nobody`.
fn accounts(user: Option<UnixUser>, home: &Path) -> Vec<Entry> {
    let (uid, gid) = match user {
        Some(user) => (user.uid, user.gid),
        None => (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw()),
    };
    account_files(
        &format!("task:x:{uid}:{gid}:task:{}:/bin/sh\n", home.display()),
        &format!("task:x:{gid}:\n"),
    )
}

/// Gives a task the account of a mapped user instead.
pub(crate) fn show_account(account: &Account, home: &Path, confinement: &mut Confinement) {
    let (Account { name, shell, .. }, UnixUser { uid, gid }) = (account, account.identity.user);
    let user = format!("{name}:x:{uid}:{gid}:{name}:{}:{shell}\n", home.display());
    confinement.user = Some(account.identity.user);
    confinement.entries.retain(|entry| ACCOUNTS.iter().all(|path| entry.path != Path::new(path)));
    confinement.entries.extend(account_files(&user, account.group_lines()));
}

fn account_files(own_user: &str, own_groups: &str) -> Vec<Entry> {
    let users = format!("{own_user}root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/sh\n");
    let groups = format!("{own_groups}root:x:0:\nnogroup:x:65534:\n");
    let files = ACCOUNTS.into_iter().zip([users, groups]);
    files
        .map(|(path, text)| Entry { path: path.into(), content: EntryContent::File(text.into_bytes()) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_USER: u32 = 0x7000_0000;

    fn numbered(number: u32) -> Option<UnixUser> {
        FIRST_USER.checked_add(number).map(UnixUser::with_own_group)
    }

    #[test]
    fn assigned_user_is_refused_if_it_is_privileged_or_the_worker_is_not() {
        let takes = |first_user, uid, gid| {
            let confiner =
                Confiner { first_user, shared: Vec::new(), prepared: None, pool: Mutex::default() };
            confiner.pool().networks.push(LoopbackNetwork::stand_in());
            confiner.confine(Some(UnixUser { uid, gid }), Path::new("/w"), 8, None, Sees::Own).is_ok()
        };
        assert!(takes(Some(FIRST_USER), 1_000, 1_001) && !takes(None, 1_000, 1_001));
        for id in [0, 999, 65_534, u32::MAX] {
            assert!(!takes(Some(FIRST_USER), id, 1_000) && !takes(Some(FIRST_USER), 1_000, id), "{id}");
        }
    }

    #[test]
    fn running_attempts_without_an_assigned_user_never_share_one() {
        let (shared, pool) = (Vec::new(), Mutex::default());
        let confiner = Confiner { first_user: Some(FIRST_USER), shared, prepared: None, pool };
        let held = Confinement { user: numbered(1), ..Confinement::default() };
        confiner.reserve(&held);
        // A network namespace needs privileges, so the test takes users only.
        let take = || {
            confiner.pool().networks.push(LoopbackNetwork::stand_in());
            confiner.confine(None, Path::new("/w"), 8, None, Sees::Own).unwrap()
        };
        let ((first, running), (second, _running)) = (take(), take());
        assert_eq!((first.user, second.user), (numbered(0), numbered(2)));
        drop(running);
        assert_eq!(take().0.user, numbered(0));
        // When: the held attempt ends, its user is free.
        drop(confiner.resume(&held));
        let (_, _running) = take();
        assert_eq!(take().0.user, numbered(1));
    }

    #[test]
    fn work_directory_among_the_programs_of_the_machine_is_found() {
        let confiner = Confiner::new(Fence::UserNamespaces, Path::new("/w"));
        let view = |work_dir: &str| confiner.view_of(Path::new(work_dir)).unwrap();
        assert_eq!(
            (view("/usr/local/var/grey/attempts"), view("/var/lib/grey/attempts")),
            (Some(Path::new("/usr")), None)
        );
    }

    #[test]
    fn accounts_name_the_tasks_user_first() {
        let [users, _] = &accounts(Some(UnixUser { uid: 5, gid: 6 }), Path::new("/w"))[..] else {
            panic!("not 2 files")
        };
        let EntryContent::File(text) = &users.content else { panic!("no file") };
        assert!(text.starts_with(b"task:x:5:6:task:/w:/bin/sh\n"));
    }
}
