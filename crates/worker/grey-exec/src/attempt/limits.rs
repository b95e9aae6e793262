//! The limits around one attempt at the isolation level `limits`.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_core::{Outcome, Resources, TaskLimits, TaskSpec};
use parking_lot::Mutex;

use crate::cgroup::{Caps, Counters, Group, GroupUsage, Groups};
use crate::directory::disk_use::{DEPTH, DiskUse, measure};
use crate::protocol::plan::ResourceCaps;

/// The default maximum of processes and threads of a task.
const DEFAULT_PROCESSES: u32 = 4_096;
/// The largest step by which the memory of a task grows.
const HUGE_PAGE_BYTES: u64 = 2 * 1024 * 1024;
/// The shortest interval between 2 measurements of a task's files.
const MIN_DISK_INTERVAL: Duration = Duration::from_millis(200);
/// The longest.
const MAX_DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Measurements take at most this part of a CPU, as long as they take less than a second.
const DISK_PART: u32 = 10;
/// The nesting of directories that attempts measure at the same time.
const SHALLOW_DEPTH: usize = 8;
/// A task whose last measurement took longer than this waits for its turn.
const LONG_MEASUREMENT: Duration = Duration::from_millis(20);

/// Measures the files of a task, and returns the time that it took. Few files need no turn: the thread also stores the
/// task's output, and must not wait for the measurements of large tasks.
fn measure_in_turn(
    turn: &Mutex<()>,
    is_large: bool,
    measure: impl Fn(usize) -> io::Result<DiskUse>,
) -> (io::Result<DiskUse>, Duration) {
    let timed = |depth| {
        let begun = Instant::now();
        (measure(depth), begun.elapsed())
    };
    match (!is_large).then(|| timed(SHALLOW_DEPTH)) {
        None | Some((Ok(DiskUse::TooDeep), _)) => {
            let _turn = turn.lock();
            timed(DEPTH)
        }
        Some(measured) => measured,
    }
}

/// The cgroups of a worker, and the caps of tasks that name none.
pub(crate) struct Limits {
    groups: Groups,
    defaults: TaskLimits,
    resources: Resources,
    /// Held during a measurement of many files, so that many tasks together do not slow down the disk.
    measuring: Mutex<()>,
    /// The directory with the locks of cores, if tasks are kept to their own cores and devices.
    pub(crate) core_locks: Option<PathBuf>,
}

impl Limits {
    pub(crate) fn new(
        groups: Groups,
        defaults: TaskLimits,
        resources: Resources,
        core_locks: Option<PathBuf>,
    ) -> Limits {
        Limits { groups, defaults, resources, measuring: Mutex::default(), core_locks }
    }

    pub(crate) fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Prepares the limits of an attempt. A cap that the task does not name is the worker's default, or what the task
    /// has reserved if that is more.
    pub(crate) fn reserve(&self, spec: &TaskSpec, named: &TaskLimits) -> io::Result<ResourceCaps> {
        let half = |amount: u64| amount / 2;
        let reserved = &spec.resources;
        let memory_default = self.defaults.memory_bytes.unwrap_or(half(self.resources.memory_bytes));
        let disk_default = self.defaults.disk_bytes.unwrap_or(half(self.resources.disk_bytes));
        let processes = named.processes.or(self.defaults.processes).unwrap_or(DEFAULT_PROCESSES);
        let caps = Caps {
            cpu_millicores: named
                .cpu_millicores
                .or(self.defaults.cpu_millicores.map(|cap| cap.max(reserved.cpu_millicores))),
            memory_bytes: named.memory_bytes.unwrap_or(memory_default.max(reserved.memory_bytes)),
            // The gateway of the task's network is a process beside it.
            processes: u64::from(processes).saturating_add(u64::from(spec.options.internet.is_some())),
        };
        let group = self.groups.take(caps, reserved.cpu_millicores)?;
        Ok(ResourceCaps {
            cgroup_files: self.groups.cgroup_files(&group),
            open_files: named.open_files.or(self.defaults.open_files).map(u64::from),
            disk_bytes: named.disk_bytes.unwrap_or(disk_default.max(reserved.disk_bytes)),
            group,
        })
    }

    /// Ends what is left of an attempt, and frees its group.
    pub(crate) fn open_again(&self, resource_caps: &ResourceCaps) {
        if let Err(error) = self.groups.put_back(resource_caps.group) {
            tracing::warn!(%error, "the cgroup of an attempt was not freed");
        }
    }
}

/// The limits of a running attempt.
pub(crate) struct Capped<'a> {
    limits: &'a Limits,
    resource_caps: ResourceCaps,
    measure_at: Instant,
    /// Whether the last measurement was long.
    is_large: bool,
    /// Whether the attempt goes on under the next worker.
    is_left: bool,
    /// The counters of its group, once all of its processes have ended.
    after: Option<Counters>,
}

impl<'a> Capped<'a> {
    pub(crate) fn new(limits: &'a Limits, resource_caps: ResourceCaps) -> Capped<'a> {
        Capped {
            limits,
            resource_caps,
            measure_at: Instant::now() + MIN_DISK_INTERVAL,
            is_large: false,
            is_left: false,
            after: None,
        }
    }

    /// The most memory of the attempt.
    pub(crate) fn memory_cap_bytes(&self) -> u64 {
        self.resource_caps.group.caps.memory_bytes
    }

    pub(crate) fn disk_cap_bytes(&self) -> u64 {
        self.resource_caps.disk_bytes
    }

    pub(crate) fn group(&self) -> Group {
        self.resource_caps.group
    }

    /// The cached files that an attempt without processes has left in its group, in bytes.
    pub(crate) fn left_bytes(&self) -> u64 {
        self.limits.groups.memory_bytes(&self.resource_caps.group).unwrap_or(0)
    }

    /// Leaves the attempt in its group.
    pub(crate) fn leave(mut self) {
        self.is_left = true;
    }

    /// The usage of an attempt without processes.
    pub(crate) fn usage(&mut self) -> io::Result<GroupUsage> {
        let usage = self.limits.groups.usage(&self.resource_caps.group)?;
        self.after = Some(usage.after);
        Ok(usage)
    }

    /// The time until the next measurement of the attempt's files.
    pub(crate) fn measure_in(&self) -> Duration {
        self.measure_at.saturating_duration_since(Instant::now())
    }

    /// Measures the attempt's files, if it is time. Returns the reason why the attempt has to end.
    pub(crate) fn check_disk(&mut self, directory: BorrowedFd<'_>) -> Option<String> {
        if !self.measure_in().is_zero() {
            return None;
        }
        let cap_bytes = self.resource_caps.disk_bytes;
        let (found, took) = measure_in_turn(&self.limits.measuring, self.is_large, |depth| {
            let processes = self.limits.groups.processes(&self.resource_caps.group).unwrap_or_default();
            measure(directory, &processes, cap_bytes, depth)
        });
        self.is_large = took > LONG_MEASUREMENT;
        let pause = took.saturating_mul(DISK_PART).clamp(MIN_DISK_INTERVAL, MAX_DISK_INTERVAL);
        self.measure_at = Instant::now() + pause;
        match found {
            Ok(found) => found.objection(cap_bytes).map(|what| self.explain_disk(&what)),
            Err(error) => {
                tracing::warn!(%error, "the files of a task cannot be measured; trying again");
                None
            }
        }
    }

    /// Measures the files of an attempt that has ended, which may be sooner than the next measurement.
    pub(crate) fn check_disk_at_end(&self, directory: BorrowedFd<'_>) -> Option<String> {
        let cap_bytes = self.resource_caps.disk_bytes;
        let measure = |depth| measure(directory, &[], cap_bytes, depth);
        let (found, _) = measure_in_turn(&self.limits.measuring, false, measure);
        found.ok()?.objection(cap_bytes).map(|what| self.explain_disk(&what))
    }

    /// The message for a task that is over its disk cap.
    pub(crate) fn explain_disk(&self, what: &str) -> String {
        let cap_bytes = self.resource_caps.disk_bytes;
        format!(
            "the task is over its disk cap of {}: {what}; write `disk = \"{}\"` to raise the cap",
            shown(cap_bytes),
            shown(cap_bytes.saturating_mul(2))
        )
    }

    /// Outcome and message of a task that lost a process to its memory cap, whatever its exit status.
    pub(crate) fn out_of_memory(&self, usage: &GroupUsage) -> Option<(Outcome, String)> {
        if usage.memory_kills == 0 {
            return None;
        }
        let cap_bytes = self.resource_caps.group.caps.memory_bytes;
        let used_bytes = usage.peak_memory_bytes.unwrap_or(cap_bytes);
        if used_bytes < cap_bytes.saturating_sub(cap_bytes / 10).saturating_sub(HUGE_PAGE_BYTES) {
            let message = format!(
                "the worker ran out of memory while the task used {} of its cap of {}, so the system killed {} of its \
                 processes; reserve memory for all tasks with `memory` or `--memory`",
                shown(used_bytes),
                shown(cap_bytes),
                usage.memory_kills,
            );
            return Some((Outcome::OutOfMemory, message));
        }
        let message = format!(
            "the task used {} of memory, and its cap is {}, so the system killed {} of its processes; write \
             `memory = \"{}\"` or `--memory {}` to raise the cap",
            shown(used_bytes),
            shown(cap_bytes),
            usage.memory_kills,
            shown(cap_bytes.saturating_mul(2)),
            shown(cap_bytes.saturating_mul(2)),
        );
        Some((Outcome::OutOfMemory, message))
    }
}

impl Drop for Capped<'_> {
    fn drop(&mut self) {
        let kept = match self.after {
            _ if self.is_left => return,
            None => return self.limits.open_again(&self.resource_caps),
            Some(before) => self.limits.groups.keep(Group { before, ..self.resource_caps.group }),
        };
        if let Err(error) = kept {
            tracing::warn!(%error, "the cgroup of an attempt was not removed");
        }
    }
}

/// A size as a user writes it in a task file or after a flag.
fn shown(bytes: u64) -> String {
    grey_core::amount::size(bytes).replace(' ', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_or_deep_directories_are_measured_in_turn() {
        for (is_large, depth, has_turn) in [(false, 1, false), (true, 1, true), (false, 9, true)] {
            let turn = Mutex::new(());
            let (found, _) = measure_in_turn(&turn, is_large, |most| match depth > most {
                true => Ok(DiskUse::TooDeep),
                false => Err(io::Error::other(turn.try_lock().is_none().to_string())),
            });
            assert_eq!(found.unwrap_err().to_string(), has_turn.to_string());
        }
    }

    #[test]
    fn sizes_are_shown_as_users_write_them() {
        assert_eq!(shown(64 << 20), "64MiB");
        assert_eq!(shown((64 << 20) + 4096), "64MiB");
        assert_eq!(shown(3 << 29), "1.5GiB");
        assert_eq!(shown(1000), "1kB");
    }
}
