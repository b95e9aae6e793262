//! Finds the cgroups that this process may divide.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use grey_core::LimitsObstacle;

use super::Unenforceable;
use crate::os::mount_table::{MOUNT_TABLE, Mount};

/// The group in which `grey-worker.service` starts the worker. The worker creates it where systemd does not, because
/// version 2 allows processes only in groups without divided controllers.
pub(crate) const WORKER_GROUP: &str = "grey-worker";

/// The system's lists of mounts and of this process's groups.
pub(crate) struct Mounted {
    /// As `/proc/self/mountinfo`.
    pub(crate) mounts: Vec<u8>,
    /// As `/proc/self/cgroup`.
    pub(crate) groups: String,
}

impl Mounted {
    pub(crate) fn here() -> io::Result<Mounted> {
        Ok(Mounted {
            mounts: std::fs::read(MOUNT_TABLE)?,
            groups: std::fs::read_to_string("/proc/self/cgroup")?,
        })
    }
}

/// The directories of the groups below which the worker creates its own.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// A directory for each controller. Several may have the same.
    Version1 { memory: PathBuf, processes: PathBuf, quota: PathBuf, accounting: PathBuf },
    /// One directory, whose controllers the groups below it may use.
    Version2 { group: PathBuf },
}

/// The directory of a group in a mount. A container may see only a part of the groups.
fn directory(mount: &Mount<'_>, group: &str) -> PathBuf {
    mount.at.join(Path::new(group).strip_prefix(&mount.root).unwrap_or(Path::new("")))
}

fn missing(detail: impl Into<String>) -> Unenforceable {
    Unenforceable { obstacle: LimitsObstacle::MissingController, detail: detail.into() }
}

impl Found {
    /// Prefers version 2, if it has the controllers.
    pub(crate) fn among(mounted: &Mounted) -> Result<Found, Unenforceable> {
        let of_type = |name: &'static [u8]| {
            Mount::all_in(&mounted.mounts).filter(move |mount| mount.file_system == name)
        };
        let (version_1, unified) = (of_type(b"cgroup").collect::<Vec<_>>(), of_type(b"cgroup2").next());
        if version_1.is_empty() && unified.is_none() {
            let detail = "no file system of type cgroup or cgroup2 is mounted".to_owned();
            return Err(Unenforceable { obstacle: LimitsObstacle::NoControlGroups, detail });
        }
        let mut own = BTreeMap::new();
        for line in mounted.groups.lines() {
            let mut fields = line.splitn(3, ':').skip(1);
            if let (Some(controllers), Some(group)) = (fields.next(), fields.next()) {
                own.extend(controllers.split(',').map(|controller| (controller, group)));
            }
        }
        let unified = unified.zip(own.get("")).map(|(mount, group)| directory(&mount, group));
        let has_version_1 = version_1.iter().any(|mount| mount.has("memory"));
        match unified {
            Some(group) if !has_version_1 => Found::version_2(group),
            _ => {
                let of = |controller: &str| {
                    let mount = version_1.iter().find(|mount| mount.has(controller));
                    let found = mount.zip(own.get(controller)).map(|(mount, group)| directory(mount, group));
                    found.ok_or_else(|| missing(format!("version 1 has no controller `{controller}`")))
                };
                let (memory, processes) = (of("memory")?, of("pids")?);
                Ok(Found::Version1 { memory, processes, quota: of("cpu")?, accounting: of("cpuacct")? })
            }
        }
    }

    fn version_2(own: PathBuf) -> Result<Found, Unenforceable> {
        let is_workers = own.file_name().is_some_and(|name| name == WORKER_GROUP);
        let group = own.parent().filter(|_| is_workers).map_or(own.clone(), Path::to_path_buf);
        let file = group.join("cgroup.controllers");
        let controllers = std::fs::read_to_string(&file)
            .map_err(|error| missing(format!("{}: {error}", file.display())))?;
        for needed in ["memory", "pids", "cpu"] {
            if !controllers.split_ascii_whitespace().any(|controller| controller == needed) {
                return Err(missing(format!("{} does not list `{needed}`", file.display())));
            }
        }
        Ok(Found::Version2 { group })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = "\
24 1 0:22 / /proc rw - proc proc rw
30 24 0:26 / /sys/fs/cgroup/memory rw,relatime shared:9 - cgroup cgroup rw,memory
31 24 0:27 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
32 24 0:28 /docker/a /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
33 24 0:29 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw";
    const OWN: &str = "4:memory:/a/b\n3:pids:/\n2:cpu,cpuacct:/docker/a/c\n0::/a";

    #[test]
    fn version_1_directories_follow_mounts_and_own_groups() {
        let of_latin_1 = b"25 1 8:1 / /media/Daten\xe4 rw - vfat /dev/a rw\n";
        let mounted = Mounted { mounts: [of_latin_1, VERSION_1.as_bytes()].concat(), groups: OWN.to_owned() };
        let expected = Found::Version1 {
            memory: "/sys/fs/cgroup/memory/a/b".into(),
            processes: "/sys/fs/cgroup/pids/".into(),
            quota: "/sys/fs/cgroup/cpu,cpuacct/c".into(),
            accounting: "/sys/fs/cgroup/cpu,cpuacct/c".into(),
        };
        assert_eq!(Found::among(&mounted), Ok(expected));
    }

    #[test]
    fn missing_control_groups_and_controllers_are_named() {
        let found = |mounts: &str| {
            let mounted = Mounted { mounts: mounts.into(), groups: OWN.to_owned() };
            Found::among(&mounted).unwrap_err()
        };
        assert_eq!(found("24 1 0:22 / /proc rw - proc proc rw").obstacle, LimitsObstacle::NoControlGroups);
        let without_pids: Vec<&str> = VERSION_1.lines().filter(|line| !line.contains("pids")).collect();
        let error = found(&without_pids.join("\n"));
        assert_eq!(error.obstacle, LimitsObstacle::MissingController);
        assert!(error.detail.contains("`pids`"), "{error}");
    }
}
