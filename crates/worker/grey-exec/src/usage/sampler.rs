//! Samples all running attempts in rounds. A round that costs more makes the pause after it longer, so that sampling
//! takes a bounded part of a CPU, whatever runs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use grey_core::{AttemptId, Sample};
use parking_lot::{Mutex, MutexGuard};
use rustix::time::{ClockId, clock_gettime};

use super::processes::Processes;
use crate::cgroup::{Group, Groups};
use crate::directory::AttemptDirectory;
use crate::directory::disk_use::{DEPTH, DiskUse, measure};
use crate::os::clock::{in_ns, monotonic_ns};
use crate::shim_client::mailbox::Mailbox;

pub(crate) const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a round is this many times its CPU time.
const PAUSE_FACTOR: u32 = 200;
/// The same for the measurement of one attempt's files, so that a task with many does not slow the samples of all.
const DISK_PAUSE_FACTOR: u32 = 5_000;
const MAX_DISK_PAUSE: Duration = Duration::from_secs(600);

/// The places from which an attempt's use is read.
pub(crate) struct Source {
    /// Its start, in nanoseconds of the monotonic clock.
    pub(crate) started_ns: u64,
    pub(crate) directory: PathBuf,
    /// Its cgroup. Without one, the processes below its guard count.
    pub(crate) group: Option<Group>,
    pub(crate) mailbox: Arc<Mailbox>,
}

/// The highest amounts in the samples of an attempt, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Peaks {
    pub(crate) memory_bytes: u64,
    /// Memory of its cgroup that the system can reclaim.
    pub(crate) cached_bytes: u64,
}

#[derive(Default)]
struct Seen {
    last: Sample,
    peaks: Peaks,
    guard: Option<i32>,
    /// When its files are measured again, in nanoseconds of the monotonic clock.
    disk_due_ns: u64,
}

struct Watched {
    source: Source,
    seen: Mutex<Seen>,
}

/// The attempts that run.
#[derive(Default)]
pub(crate) struct Sampler(Mutex<BTreeMap<AttemptId, Arc<Watched>>>);

/// An attempt is sampled until this is dropped.
pub(crate) struct Sampling<'a> {
    sampler: &'a Sampler,
    attempt: AttemptId,
    watched: Arc<Watched>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The CPU time of this thread. Unlike the wall clock, it does not grow with the load of the machine.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

impl Sampler {
    pub(crate) fn watch(&self, attempt: AttemptId, source: Source) -> Sampling<'_> {
        let watched = Arc::new(Watched { source, seen: Mutex::default() });
        locked(&self.0).insert(attempt, watched.clone());
        Sampling { sampler: self, attempt, watched }
    }

    /// Samples every attempt. Returns the samples, and the pause before the next round.
    pub(crate) fn round(&self, groups: Option<&Groups>) -> (Vec<(AttemptId, Sample)>, Duration) {
        let begun = thread_time();
        // Most attempts end within milliseconds, and a sample of them tells nothing.
        let since_ns = monotonic_ns().saturating_sub(in_ns(MIN_PAUSE) / 4);
        let mut watched = locked(&self.0).clone();
        watched.retain(|_, one| one.source.started_ns <= since_ns);
        let needs_processes = watched.values().any(|one| one.source.group.is_none());
        let processes =
            if needs_processes { Processes::read().unwrap_or_default() } else { Processes::default() };
        let samples =
            watched.iter().filter_map(|(attempt, one)| Some((*attempt, one.sample(groups, &processes)?)));
        let samples = samples.collect();
        let pause = thread_time().saturating_sub(begun).saturating_mul(PAUSE_FACTOR);
        (samples, pause.clamp(MIN_PAUSE, MAX_PAUSE))
    }
}

impl Watched {
    /// `None` if the attempt has just ended.
    fn sample(&self, groups: Option<&Groups>, processes: &Processes) -> Option<Sample> {
        let (last, guard, disk_due_ns) = {
            let seen = locked(&self.seen);
            (seen.last, seen.guard, seen.disk_due_ns)
        };
        let (cpu_time_us, memory_bytes, cached_bytes, guard) = match &self.source.group {
            Some(group) => {
                let now = groups?.sample(group).ok()?;
                (now.cpu_time_us, now.memory_bytes, now.cached_bytes, None)
            }
            None => {
                let guard = guard.or_else(|| self.source.mailbox.guard_pid())?;
                let (cpu_time_us, memory_bytes) = processes.below(guard)?;
                (cpu_time_us, memory_bytes, 0, Some(guard))
            }
        };
        let now_ns = monotonic_ns();
        let disk = (now_ns >= disk_due_ns).then(|| self.measure_files());
        // Another attempt may have got the cgroup meanwhile.
        if self.source.mailbox.is_over() {
            return None;
        }
        let sample = Sample {
            age_ms: now_ns.saturating_sub(self.source.started_ns) / 1_000_000,
            // The time of a process is missing between its end and the moment at which its parent reaps it.
            cpu_time_us: cpu_time_us.max(last.cpu_time_us),
            memory_bytes,
            disk_bytes: disk.and_then(|(bytes, _)| bytes).unwrap_or(last.disk_bytes),
        };
        let mut seen = locked(&self.seen);
        (seen.last, seen.guard) = (sample, guard);
        seen.disk_due_ns = disk.map_or(disk_due_ns, |(_, pause)| now_ns.saturating_add(in_ns(pause)));
        seen.peaks.memory_bytes = seen.peaks.memory_bytes.max(memory_bytes);
        seen.peaks.cached_bytes = seen.peaks.cached_bytes.max(cached_bytes);
        Some(sample)
    }

    /// The size of the attempt's files, if they can be measured, and the pause before the next measurement.
    fn measure_files(&self) -> (Option<u64>, Duration) {
        let begun = thread_time();
        let directory = AttemptDirectory::open(self.source.directory.clone());
        let bytes =
            match directory.and_then(|directory| measure(directory.descriptor(), &[], u64::MAX, DEPTH)) {
                Ok(DiskUse::Bytes(bytes)) => Some(bytes),
                _ => None,
            };
        (bytes, thread_time().saturating_sub(begun).saturating_mul(DISK_PAUSE_FACTOR).min(MAX_DISK_PAUSE))
    }
}

impl Sampling<'_> {
    pub(crate) fn peaks(&self) -> Peaks {
        locked(&self.watched.seen).peaks
    }
}

impl Drop for Sampling<'_> {
    fn drop(&mut self) {
        locked(&self.sampler.0).remove(&self.attempt);
    }
}

impl Peaks {
    /// The most memory that an attempt has needed. The kernel knows the peak of its largest process, and that of its
    /// cgroup, which includes cached files. Each figure misses something, so the highest lower bound counts.
    pub(crate) fn needed_bytes(self, largest_process_bytes: u64, group_peak_bytes: Option<u64>) -> u64 {
        let seen_bytes = self.memory_bytes.max(largest_process_bytes);
        group_peak_bytes
            .map_or(seen_bytes, |peak| seen_bytes.max(peak.saturating_sub(self.cached_bytes)).min(peak))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_memory_leaves_out_cached_files_and_keeps_peaks_between_samples() {
        let peaks = |memory_bytes, cached_bytes| Peaks { memory_bytes, cached_bytes };
        assert_eq!(peaks(2, 299).needed_bytes(3, Some(301)), 3, "it wrote a large file");
        assert_eq!(peaks(0, 1).needed_bytes(50, Some(201)), 200, "4 processes, between two samples");
        assert_eq!(peaks(10, 300).needed_bytes(200, Some(310)), 200, "a peak before the file");
        assert_eq!(peaks(400, 0).needed_bytes(100, None), 400, "several processes without a cgroup");
        assert_eq!(peaks(0, 0).needed_bytes(9, Some(4)), 4, "libraries that another group has cached");
    }
}
