//! Directories of workers that tasks name. Operators declare them for each worker, and grant them to tenants.
//!
//! A worker announces its directories among its labels, which earlier servers store and show as any others. One
//! directory can need several labels, because a label is short and the list of its tenants may be long.

use serde::{Deserialize, Serialize};

use crate::model::limits;
use crate::model::rejection::{Rejection, check_size, refuse};

/// The beginning of the keys of these labels. The name of the directory follows, then a number for further labels.
const LABEL_PREFIX: &str = "grey.mount/";

pub(crate) fn is_mount_label(key: &str) -> bool {
    key.starts_with(LABEL_PREFIX)
}

/// The first word of a label's value. The tenants follow.
const READ_ONLY: &str = "ro";

const WRITABLE: &str = "rw";

/// Stands for all tenants.
const ANY_TENANT: &str = "*";

/// Directories of the private root file system that nothing of a task's own choice may replace.
const RESERVED: [&str; 12] =
    ["dev", "proc", "sys", "tmp", "etc", "usr", "bin", "sbin", "lib", "lib32", "lib64", "libx32"];

/// A directory that a task names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskMount {
    /// The name by which the operators of workers declare it.
    pub name: String,
    /// The absolute path at which the task sees it. Without one, the worker chooses the path.
    pub place: Option<String>,
    /// Whether the task may write to it, if the operator allows that, too.
    pub writable: bool,
}

impl TaskMount {
    /// Its settings as execution keys and manifests have them.
    pub(crate) fn mode_and_place(&self) -> String {
        format!("{} {}", if self.writable { "rw" } else { "ro" }, self.place.as_deref().unwrap_or(""))
    }
}

/// The directories of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskMounts {
    /// The name of the task's tenant, to which workers grant directories.
    pub tenant: String,
    /// Sorted by name, no name twice.
    pub mounts: Vec<TaskMount>,
}

/// A directory as a worker declares it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredMount {
    pub name: String,
    pub writable: bool,
    /// The tenants that may use it; `None` for all.
    pub tenants: Option<Vec<String>>,
}

/// Whether a text can be the name of a directory: 1 to 32 lower-case letters, digits, `-` and `_`.
pub fn is_mount_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=limits::MOUNT_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain)
}

/// Whether a task can choose to see something at a path: absolute, with plain parts, and outside of the directories
/// that every task has.
pub fn is_place(path: &str) -> bool {
    let Some(below) = path.strip_prefix('/') else { return false };
    let mut parts = below.split('/');
    let is_reserved = parts.next().is_none_or(|first| RESERVED.contains(&first));
    let is_plain = below.split('/').all(|part| !matches!(part, "" | "." | ".."));
    !is_reserved && is_plain && path.len() <= limits::PLACE_BYTES && !path.contains('\0')
}

/// Whether one of 2 places is the other one, or lies in it.
fn overlap(left: &str, right: &str) -> bool {
    left.split('/').zip(right.split('/')).all(|(left, right)| left == right)
}

/// Checks the places that a task has chosen.
pub(crate) fn check_places(field: &str, places: &[&str]) -> Result<(), Rejection> {
    if places.iter().any(|place| !is_place(place)) {
        let problem =
            "have a path that is not absolute, has an empty, `.` or `..` part, or lies in a system directory";
        return refuse(field, problem, limits::PLACE_BYTES as u64);
    }
    let clash = places
        .iter()
        .enumerate()
        .any(|(at, left)| places.iter().skip(at + 1).any(|right| overlap(left, right)));
    if clash { refuse(field, "have a path twice, or one inside of another", 0) } else { Ok(()) }
}

impl TaskMounts {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        check_size("mounts", self.mounts.len(), limits::MOUNTS)?;
        if self.tenant.len() > limits::NAME_BYTES {
            return refuse("mounts", "have a tenant whose name is too long", limits::NAME_BYTES as u64);
        }
        if self.mounts.iter().any(|mount| !is_mount_name(&mount.name)) {
            let problem =
                "have a name that is empty, too long, or has characters other than a-z, 0-9, `-` and `_`";
            return refuse("mounts", problem, limits::MOUNT_NAME_BYTES as u64);
        }
        if !self.mounts.is_sorted_by(|left, right| left.name < right.name) {
            return refuse("mounts", "name a directory twice or are not sorted", 0);
        }
        Ok(())
    }

    /// The paths that the task has chosen.
    pub(crate) fn places(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| mount.place.as_deref())
    }

    /// Whether a worker with these labels has each directory, and grants it to the tenant.
    pub fn are_granted_by(&self, labels: &[(String, String)]) -> bool {
        self.mounts.iter().all(|mount| self.is_granted_by(mount, labels))
    }

    /// The same for one of the directories.
    pub fn is_granted_by(&self, mount: &TaskMount, labels: &[(String, String)]) -> bool {
        grants(labels, &mount.name).any(|value| {
            let mut words = value.split(' ');
            let is_writable = words.next() == Some(WRITABLE);
            (is_writable || !mount.writable) && words.any(|word| word == ANY_TENANT || word == self.tenant)
        })
    }
}

/// Whether a worker with these labels has a directory of this name, for any tenant.
pub fn has_mount(labels: &[(String, String)], name: &str) -> bool {
    grants(labels, name).next().is_some()
}

/// The values of a directory's labels.
fn grants<'a>(labels: &'a [(String, String)], name: &'a str) -> impl Iterator<Item = &'a str> {
    labels.iter().filter_map(move |(key, value)| {
        let named = key.strip_prefix(LABEL_PREFIX)?;
        let own = named.split_once('/').map_or(named, |(own, _)| own);
        (own == name).then_some(value.as_str())
    })
}

impl DeclaredMount {
    /// The labels that announce the directory.
    pub fn labels(&self) -> Vec<(String, String)> {
        let mode = if self.writable { WRITABLE } else { READ_ONLY };
        let any = [ANY_TENANT.to_owned()];
        let mut values = vec![mode.to_owned()];
        for tenant in self.tenants.as_deref().unwrap_or(&any) {
            match values.last_mut() {
                Some(value) if value.len() + 1 + tenant.len() <= limits::NAME_BYTES => {
                    value.push(' ');
                    value.push_str(tenant);
                }
                _ => values.push(format!("{mode} {tenant}")),
            }
        }
        let key = |number: usize| match number {
            0 => format!("{LABEL_PREFIX}{}", self.name),
            _ => format!("{LABEL_PREFIX}{}/{number}", self.name),
        };
        values.into_iter().enumerate().map(|(number, value)| (key(number), value)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    fn wanted(tenant: &str, writable: bool) -> TaskMounts {
        let mount = TaskMount { name: "data".to_owned(), place: None, writable };
        TaskMounts { tenant: tenant.to_owned(), mounts: vec![mount] }
    }

    #[test]
    fn labels_grant_a_directory_to_its_tenants_only() {
        let declared = |writable, tenants: Option<&[&str]>| DeclaredMount {
            name: "data".to_owned(),
            writable,
            tenants: tenants.map(|tenants| tenants.iter().map(|tenant| (*tenant).to_owned()).collect()),
        };
        let labels = declared(false, Some(&["ada", "bob"])).labels();
        assert_eq!(labels, [("grey.mount/data".to_owned(), "ro ada bob".to_owned())]);
        assert!(wanted("ada", false).are_granted_by(&labels) && wanted("bob", false).are_granted_by(&labels));
        assert!(!wanted("ad", false).are_granted_by(&labels) && !wanted("ada", true).are_granted_by(&labels));
        assert!(!wanted("ro", false).are_granted_by(&labels));
        let labels = declared(true, None).labels();
        assert!(wanted("eve", false).are_granted_by(&labels) && wanted("eve", true).are_granted_by(&labels));
        assert!(has_mount(&labels, "data") && !has_mount(&labels, "dat"));
        assert!(!wanted("ada", false).are_granted_by(&declared(false, Some(&[])).labels()));
    }

    #[test]
    fn long_list_of_tenants_takes_several_labels() {
        let tenants: Vec<String> = (0..100).map(|number| format!("tenant-{number:03}")).collect();
        let declared =
            DeclaredMount { name: "data".to_owned(), writable: false, tenants: Some(tenants.clone()) };
        let labels = declared.labels();
        assert!(labels.len() < 12 && labels.iter().all(|(_, value)| value.len() <= limits::NAME_BYTES));
        assert!(tenants.iter().all(|tenant| wanted(tenant, false).are_granted_by(&labels)));
        assert!(!wanted("tenant-100", false).are_granted_by(&labels));
    }

    #[test]
    fn places_are_absolute_distinct_and_outside_of_system_directories() {
        assert!(["/data", "/opt/env", "/var/lib/x", "/mnt/ü b"].into_iter().all(is_place));
        for wrong in
            ["", "/", "data", "/data/", "/a/../b", "/a//b", "/./a", "/usr/share/x", "/etc", "/tmp/a", "/a\0"]
        {
            assert!(!is_place(wrong), "{wrong}");
        }
        assert!(check_places("mounts", &["/a", "/ab", "/b/a"]).is_ok());
        assert!(check_places("mounts", &["/a/b", "/a"]).is_err());
        assert!(check_places("mounts", &["/a", "/a"]).is_err());
    }
}
