//! A task's view of its own cgroups, as in a container. Runtimes size their heaps and thread pools by it.

use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags};

/// The places of a group, each with a file that only groups of that kind have. Version 2 has a single group.
pub(crate) const PLACES: [(&str, &str); 5] = [
    ("/sys/fs/cgroup", "cgroup.controllers"),
    ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us"),
    ("/sys/fs/cgroup/cpuacct", "cpuacct.usage"),
    ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
    ("/sys/fs/cgroup/pids", "pids.max"),
];

/// The directory of a group on the machine, and its place in the task's root file system.
pub(crate) type GroupView<'a> = (&'a Path, &'static Path);

/// The views of the groups that a process enters by these files. A group of version 1 can have several controllers.
pub(crate) fn views<'a>(files: impl Iterator<Item = &'a PathBuf>) -> Vec<GroupView<'a>> {
    let [unified, controllers @ ..] = PLACES;
    let mut views = Vec::new();
    for directory in files.filter_map(|file| file.parent()) {
        // Resolving the long path once is much cheaper than doing so for each file.
        let Ok(group) = rustix::fs::open(directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) else {
            continue;
        };
        let has = |(_, file): &(&str, &str)| rustix::fs::statat(&group, *file, AtFlags::empty()).is_ok();
        let places: Vec<_> =
            if has(&unified) { vec![unified] } else { controllers.into_iter().filter(has).collect() };
        views.extend(places.into_iter().map(|(place, _)| (directory, Path::new(place))));
    }
    views
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_appears_once_in_version_2_and_for_each_controller_in_version_1() {
        let places = |files: &[&str]| {
            let group = tempfile::tempdir().unwrap();
            files.iter().for_each(|file| std::fs::write(group.path().join(file), "").unwrap());
            let entry = [group.path().join("tasks")];
            views(entry.iter()).into_iter().map(|(_, place)| place.to_str().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(places(&["cgroup.controllers", "pids.max"]), ["/sys/fs/cgroup"]);
        assert_eq!(
            places(&["cpu.cfs_quota_us", "cpuacct.usage"]),
            ["/sys/fs/cgroup/cpu", "/sys/fs/cgroup/cpuacct"]
        );
    }
}
