//! The resources of this machine.

use std::io;
use std::path::{Path, PathBuf};

use grey_core::Resources;
use grey_core::limits::RESOURCE_TOTAL;

/// A worker keeps this part of its container's memory for itself, up to `MAX_RESERVE_BYTES`.
const RESERVE_PART: u64 = 8;
const MAX_RESERVE_BYTES: u64 = 512 * 1024 * 1024;

/// A resource of the machine that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{what} cannot be read: {source}")]
pub struct MachineError {
    what: &'static str,
    source: io::Error,
}

/// The settings that decide which part of a machine a worker offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Allotment {
    /// The operator's choice, which wins as far as the machine has it.
    pub cpu_millicores: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    /// The requests of the worker's pod. Each counts only without a limit.
    pub requested_cpu_millicores: Option<u64>,
    pub requested_memory_bytes: Option<u64>,
}

impl Allotment {
    /// The part of [`machine_resources`] that a worker offers in the cgroups of this process.
    pub fn of(&self, machine: Resources) -> Resources {
        self.within(machine, cpu_limit_millicores(), memory_limit_bytes())
    }

    fn within(&self, machine: Resources, cpu_limit: Option<u64>, memory_limit: Option<u64>) -> Resources {
        let cpu = self.cpu_millicores.or(cpu_limit).or(self.requested_cpu_millicores);
        let memory = self.memory_bytes.or(memory_limit.or(self.requested_memory_bytes).map(without_reserve));
        // The machine's amount counts whole cores only.
        let most_cpu = machine.cpu_millicores.max(cpu_limit.unwrap_or(0));
        Resources {
            cpu_millicores: most_cpu.min(cpu.unwrap_or(u64::MAX)),
            memory_bytes: machine.memory_bytes.min(memory.unwrap_or(u64::MAX)),
            disk_bytes: machine.disk_bytes.min(self.disk_bytes.unwrap_or(u64::MAX)),
        }
    }
}

fn without_reserve(bytes: u64) -> u64 {
    bytes.saturating_sub((bytes / RESERVE_PART).min(MAX_RESERVE_BYTES))
}

/// The cap on all tasks together that keeps a container below its limit, at which Kubernetes kills the worker, too.
pub fn memory_for_all_tasks(offered_bytes: u64) -> Option<u64> {
    memory_limit_bytes()
        .filter(|limit| offered_bytes < *limit)
        .map(|limit| without_reserve(limit).max(offered_bytes))
}

/// CPU, memory and disk of this machine, as far as this process may use them: CPUs by affinity and
/// cgroup, memory by the machine's total and the cgroups above this process, disk by the free space at `path`.
/// Each is at most `RESOURCE_TOTAL`.
///
/// # Errors
/// When one of them cannot be read.
pub fn machine_resources(path: &Path) -> Result<Resources, MachineError> {
    let unreadable = |what: &'static str| move |source: io::Error| MachineError { what, source };
    let processors = std::thread::available_parallelism().map_err(unreadable("the number of CPUs"))?;
    let information = std::fs::read_to_string("/proc/meminfo").map_err(unreadable("/proc/meminfo"))?;
    let total = memory_total_bytes(&information)
        .ok_or_else(|| unreadable("/proc/meminfo")(io::Error::from(io::ErrorKind::InvalidData)))?;
    let disk =
        rustix::fs::statvfs(path).map_err(io::Error::from).map_err(unreadable("the free disk space"))?;
    let resources = Resources {
        cpu_millicores: (processors.get() as u64).saturating_mul(1_000),
        memory_bytes: memory_limit_bytes().unwrap_or(total),
        disk_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
    };
    Ok(Resources {
        cpu_millicores: resources.cpu_millicores.min(RESOURCE_TOTAL),
        memory_bytes: resources.memory_bytes.min(RESOURCE_TOTAL),
        disk_bytes: resources.disk_bytes.min(RESOURCE_TOTAL),
    })
}

fn memory_total_bytes(information: &str) -> Option<u64> {
    let line = information.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1_024)
}

/// The lowest memory limit of the cgroups above this process, if the machine has more.
fn memory_limit_bytes() -> Option<u64> {
    let limit =
        |group: &Path| number(group, "memory.max", 0).or_else(|| number(group, "memory.limit_in_bytes", 0));
    let total = memory_total_bytes(&std::fs::read_to_string("/proc/meminfo").ok()?)?;
    lowest("memory", limit).filter(|limit| *limit < total)
}

/// The lowest CPU quota of these cgroups, up to the cores on which this process may run.
fn cpu_limit_millicores() -> Option<u64> {
    let limit = lowest("cpu", |group| {
        let quota_us = number(group, "cpu.max", 0).or_else(|| number(group, "cpu.cfs_quota_us", 0))?;
        let period_us = number(group, "cpu.max", 1).or_else(|| number(group, "cpu.cfs_period_us", 0))?;
        quota_us.saturating_mul(1_000).checked_div(period_us)
    })?;
    let cores = rustix::thread::sched_getaffinity(None).ok()?.count();
    Some(limit.min(u64::from(cores).saturating_mul(1_000)))
}

/// A word of a cgroup's file; `None` for `max` and `-1`, which mean no limit.
fn number(group: &Path, file: &str, position: usize) -> Option<u64> {
    std::fs::read_to_string(group.join(file)).ok()?.split_ascii_whitespace().nth(position)?.parse().ok()
}

fn lowest(controller: &str, limit: impl Fn(&Path) -> Option<u64>) -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    groups.lines().flat_map(|line| directories(line, controller)).filter_map(|group| limit(&group)).min()
}

/// The directories of the group that a line of `/proc/self/cgroup` names, and of those above it. A container has its own
/// group in the last one.
fn directories(line: &str, controller: &str) -> Vec<PathBuf> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { return Vec::new() };
    // The line of version 2 names no controller.
    let Some(name) = controllers.split(',').find(|name| ["", controller].contains(name)) else {
        return Vec::new();
    };
    let root = Path::new("/sys/fs/cgroup").join(name);
    Path::new(group.trim_start_matches('/')).ancestors().map(|group| root.join(group)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_total_is_read_in_bytes() {
        assert_eq!(memory_total_bytes("MemFree: 1 kB\nMemTotal:       2048 kB\n"), Some(2 * 1024 * 1024));
        assert_eq!(memory_total_bytes("MemTotal: many"), None);
    }

    #[test]
    fn offer_is_the_choice_or_the_limit_or_the_request_or_the_machine() {
        let offer = |allotment: Allotment, cpu_millicores, cpu_limit, memory_limit: Option<u64>| {
            let machine =
                Resources { cpu_millicores, memory_bytes: memory_limit.unwrap_or(64 << 30), disk_bytes: 1 };
            let offered = allotment.within(machine, cpu_limit, memory_limit);
            (offered.cpu_millicores, offered.memory_bytes >> 20)
        };
        let none = Allotment::default();
        let pod =
            Allotment { requested_cpu_millicores: Some(250), requested_memory_bytes: Some(1 << 30), ..none };
        let chosen = Allotment { cpu_millicores: Some(1_000), memory_bytes: Some(8 << 30), ..pod };
        assert_eq!(offer(none, 8_000, None, None), (8_000, 65_536));
        assert_eq!(offer(pod, 8_000, None, None), (250, 896));
        assert_eq!(offer(pod, 1_000, Some(500), Some(2 << 30)), (500, 1_792));
        assert_eq!(offer(pod, 2_000, Some(2_500), Some(16 << 30)), (2_500, 15_872));
        assert_eq!(offer(chosen, 1_000, Some(500), Some(2 << 30)), (1_000, 2_048));
    }

    #[test]
    fn offered_disk_is_at_most_the_size_of_the_volume() {
        let machine = Resources { cpu_millicores: 1, memory_bytes: 1, disk_bytes: 100 };
        let offer = |disk_bytes| Allotment { disk_bytes, ..Allotment::default() }.of(machine).disk_bytes;
        assert_eq!([None, Some(20), Some(200)].map(offer), [100, 20, 100]);
    }

    #[test]
    fn limits_are_read_from_the_cgroup_and_its_ancestors() {
        let paths = |line: &str| directories(line, "memory");
        assert_eq!(
            paths("0::/a/b"),
            ["/sys/fs/cgroup/a/b", "/sys/fs/cgroup/a", "/sys/fs/cgroup"].map(PathBuf::from)
        );
        assert_eq!(paths("9:memory:/"), [PathBuf::from("/sys/fs/cgroup/memory")]);
        assert!(paths("3:cpu,cpuacct:/a").is_empty() && paths("nonsense").is_empty());
    }

    #[test]
    fn machine_resources_are_nonzero() {
        let resources = machine_resources(Path::new("/")).unwrap();
        assert!(resources.cpu_millicores >= 1_000 && resources.memory_bytes > 0 && resources.disk_bytes > 0);
    }
}
