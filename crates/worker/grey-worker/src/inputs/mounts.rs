//! Directories of this machine that tasks name.
//!
//! A network file system can vanish, or stop answering. So each directory has a thread that looks at it. An attempt gets
//! what that thread has seen, and its guard compares the identity of the directory once more.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_agent::SharedDirectory;
use grey_core::{DeclaredMount, TaskMount, TaskMounts, is_place};
use grey_exec::Aliases;
use grey_node::config::MountConfig;
use grey_node::error::{GatherError, NodeError};
use grey_node::spawn::spawn;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags};

/// The interval between 2 looks at a directory.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// A directory that has not answered for this long is treated as absent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a start waits for the first look at all directories.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// Tasks see a directory here if its own path belongs to a system directory.
const FALLBACK_PLACE: &str = "/mnt";

/// The declared directories.
#[derive(Default)]
pub(crate) struct Mounts(Vec<Arc<Watched>>);

struct Watched {
    config: MountConfig,
    seen: Mutex<Seen>,
    /// Notified of the first look.
    looked: Condvar,
}

#[derive(Default)]
struct Seen {
    /// The directory, or why it is absent.
    found: Option<Result<Directory, String>>,
    looked_at: Option<Instant>,
}

/// A directory without symbolic links in its path.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Directory {
    source: PathBuf,
    device: u64,
    inode: u64,
    /// Whether something is mounted there.
    is_mounted: bool,
}

/// Looks at a directory. `before` is the last one that was found.
fn look(path: &Path, data_dir: &Path, before: Option<&Directory>) -> Result<Directory, String> {
    // The operator's links are followed once. A tenant that can write above the directory could change them later.
    let source = match before {
        Some(before) => before.source.clone(),
        None => path.canonicalize().map_err(|error| error.to_string())?,
    };
    if Aliases::of(data_dir).map_err(|error| error.to_string())?.are_shown_by(&source) {
        return Err(format!("it shows Grey's own data in {}", data_dir.display()));
    }
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let facts = || {
        let opened = rustix::fs::openat2(CWD, &source, flags, Mode::empty(), resolve)?;
        let more = rustix::fs::statx(&opened, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)?;
        Ok((rustix::fs::fstat(&opened)?, more.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)))
    };
    let (facts, is_mounted) = facts().map_err(|error: rustix::io::Errno| error.to_string())?;
    if before.is_some_and(|before| before.is_mounted) && !is_mounted {
        return Err("its file system is not mounted any more".to_owned());
    }
    Ok(Directory { source, device: facts.st_dev, inode: facts.st_ino, is_mounted })
}

impl Watched {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    /// The directory, if it has answered lately.
    fn directory(&self) -> Result<Directory, String> {
        let seen = self.seen();
        match (&seen.found, seen.looked_at) {
            (Some(found), Some(at)) if at.elapsed() < ANSWER_TIMEOUT => found.clone(),
            _ => Err("its file system does not answer".to_owned()),
        }
    }

    fn note(&self, found: Result<Directory, String>) {
        let mut seen = self.seen();
        let (name, path) = (&self.config.name, self.config.path.display());
        match (&found, &seen.found) {
            (Err(reason), Some(Ok(_)) | None) => {
                tracing::warn!(mount = name, %path, reason, "a directory for tasks is not available");
            }
            (Ok(_), Some(Err(_))) => {
                tracing::info!(mount = name, %path, "a directory for tasks is available again")
            }
            _ => {}
        }
        (seen.found, seen.looked_at) = (Some(found), Some(Instant::now()));
        self.looked.notify_all();
    }

    fn declared(&self) -> DeclaredMount {
        let MountConfig { name, writable, tenants, .. } = &self.config;
        DeclaredMount { name: name.clone(), writable: *writable, tenants: tenants.clone() }
    }

    /// The directory as a task of a tenant sees it.
    fn show(&self, tenant: &str, wanted: &TaskMount) -> Result<SharedDirectory, String> {
        let is_granted =
            self.config.tenants.as_ref().is_none_or(|tenants| tenants.iter().any(|one| one == tenant));
        if !is_granted || wanted.writable && !self.config.writable {
            return Err("the worker does not grant it any more".to_owned());
        }
        let Directory { source, device, inode, .. } = self.directory()?;
        // Shells complete the name of a directory with a slash.
        let own: PathBuf = self.config.path.components().collect();
        let own = own.to_str().filter(|path| is_place(path));
        let place = match (&wanted.place, own) {
            (Some(place), _) => PathBuf::from(place),
            (None, Some(own)) => PathBuf::from(own),
            (None, None) => Path::new(FALLBACK_PLACE).join(&wanted.name),
        };
        Ok(SharedDirectory { source, device, inode, place, writable: wanted.writable })
    }
}

/// Looks at a directory again and again, until nobody needs it.
fn watch(watched: &Weak<Watched>, data_dir: &Path) {
    let mut before = None;
    while let Some(watched) = watched.upgrade() {
        let found = look(&watched.config.path, data_dir, before.as_ref());
        if let Ok(found) = &found {
            before = Some(found.clone());
        }
        watched.note(found);
        drop(watched);
        std::thread::sleep(LOOK_INTERVAL);
    }
}

impl Mounts {
    /// Looks at each directory for the first time. One that does not answer stays absent until it does.
    pub(crate) fn start(configs: &[MountConfig], data_dir: &Path) -> Result<Mounts, NodeError> {
        let data_dir = data_dir.canonicalize().map_err(NodeError::io("find", data_dir.display()))?;
        let mut mounts = Vec::with_capacity(configs.len());
        for config in configs {
            let watched =
                Arc::new(Watched { config: config.clone(), seen: Mutex::default(), looked: Condvar::new() });
            let (weak, data_dir) = (Arc::downgrade(&watched), data_dir.clone());
            spawn("mount", move || watch(&weak, &data_dir))?;
            mounts.push(watched);
        }
        let begun = Instant::now();
        for watched in &mounts {
            let left = START_TIMEOUT.saturating_sub(begun.elapsed());
            watched.looked.wait_while_for(&mut watched.seen(), |seen| seen.looked_at.is_none(), left);
        }
        Ok(Mounts(mounts))
    }

    /// The labels of the worker: those of its operator, and one or more for each directory that is there.
    pub(crate) fn labels(&self, own: &[(String, String)]) -> Vec<(String, String)> {
        let present = self.0.iter().filter(|watched| watched.directory().is_ok());
        let announced = present.flat_map(|watched| watched.declared().labels());
        own.iter().cloned().chain(announced).collect::<BTreeMap<_, _>>().into_iter().collect()
    }

    /// All directories of a tenant with their full rights, if `workdir` lies in one of them. A task that works on shared
    /// files also expects its programs and data at their usual paths.
    pub(crate) fn around(&self, tenant: &str, workdir: &Path) -> Vec<SharedDirectory> {
        let granted = self.0.iter().filter_map(|watched| {
            let MountConfig { name, writable, .. } = &watched.config;
            watched.show(tenant, &TaskMount { name: name.clone(), place: None, writable: *writable }).ok()
        });
        let mut granted: Vec<SharedDirectory> = granted.collect();
        // Places cannot lie inside of each other. The innermost one with `workdir` comes first, and so stays.
        granted.sort_by_key(|shared| {
            core::cmp::Reverse(workdir.starts_with(&shared.place).then(|| shared.place.clone()))
        });
        let mut shown: Vec<SharedDirectory> = Vec::new();
        for shared in granted {
            let overlaps = |other: &SharedDirectory| {
                other.place.starts_with(&shared.place) || shared.place.starts_with(&other.place)
            };
            if (!shown.is_empty() || workdir.starts_with(&shared.place)) && !shown.iter().any(overlaps) {
                shown.push(shared);
            }
        }
        shown
    }

    /// The directories that a task names, as it sees them.
    pub(crate) fn directories(
        &self,
        tenant: &str,
        wanted: Option<&TaskMounts>,
    ) -> Result<Vec<SharedDirectory>, GatherError> {
        let wanted = wanted.into_iter().flat_map(|wanted| &wanted.mounts);
        let shown = wanted.map(|wanted| {
            let declared = self.0.iter().find(|watched| watched.config.name == wanted.name);
            let shown = declared.ok_or_else(|| "the worker does not declare it any more".to_owned());
            shown.and_then(|watched| watched.show(tenant, wanted)).map_err(|reason| {
                GatherError::Absent(format!(
                    "the directory `{}` is not available here: {reason}",
                    wanted.name
                ))
            })
        });
        shown.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn config(path: &Path) -> MountConfig {
        MountConfig {
            name: "data".to_owned(),
            path: path.to_path_buf(),
            writable: false,
            tenants: Some(vec!["ada".to_owned()]),
        }
    }

    fn wanted(tenant: &str, writable: bool) -> TaskMounts {
        let mount = TaskMount { name: "data".to_owned(), place: Some("/d".to_owned()), writable };
        TaskMounts { tenant: tenant.to_owned(), mounts: vec![mount] }
    }

    #[test]
    fn directory_is_shown_to_its_tenant_and_announced_while_it_exists() {
        let root = tempfile::tempdir().unwrap();
        let (data, grey, link) =
            (root.path().join("data"), root.path().join("grey"), root.path().join("link"));
        std::fs::create_dir(&data).unwrap();
        std::fs::create_dir(&grey).unwrap();
        symlink(&data, &link).unwrap();
        let mounts = Mounts::start(&[config(&link)], &grey).unwrap();
        let shown = mounts.directories("ada", Some(&wanted("ada", false))).unwrap();
        assert_eq!(shown[0].source, data.canonicalize().unwrap());
        assert_eq!(mounts.labels(&[]).len(), 1);
        // Then: the worker checks the tenant itself, whatever the task's options say.
        assert!(mounts.directories("eve", Some(&wanted("ada", false))).is_err());
        assert!(mounts.directories("ada", Some(&wanted("ada", true))).is_err());
        assert_eq!(mounts.directories("eve", None).unwrap(), []);
    }

    #[test]
    fn path_with_a_trailing_slash_keeps_its_place() {
        let found = Directory { source: "/data".into(), device: 1, inode: 2, is_mounted: false };
        let watched =
            Watched { config: config(Path::new("/data/")), seen: Mutex::default(), looked: Condvar::new() };
        watched.note(Ok(found));
        let mount = TaskMount { name: "data".to_owned(), place: None, writable: false };
        assert_eq!(watched.show("ada", &mount).unwrap().place, Path::new("/data"));
    }

    #[test]
    fn link_that_changes_later_and_greys_own_data_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let (data, grey, link) =
            (root.path().join("data"), root.path().join("grey"), root.path().join("link"));
        std::fs::create_dir(&data).unwrap();
        std::fs::create_dir(&grey).unwrap();
        let found = look(&data, &grey, None).unwrap();
        assert!(look(root.path(), &grey, None).is_err(), "it shows Grey's data");
        assert!(look(&grey, &grey, None).is_err());
        // When: a tenant replaces the directory by a link to Grey's data.
        std::fs::rename(&data, &link).unwrap();
        symlink(&grey, &data).unwrap();
        assert!(look(&data, &grey, Some(&found)).is_err());
        let mounted = Directory { is_mounted: true, source: link, ..found };
        assert!(look(&data, &grey, Some(&mounted)).unwrap_err().contains("not mounted"));
    }
}
