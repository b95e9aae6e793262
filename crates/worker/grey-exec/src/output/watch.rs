//! Measures the output files of an attempt while it runs, so that it is stopped soon after they exceed its limit.

use std::time::{Duration, Instant};

use grey_core::TaskSpec;
use rustix::event::Timespec;

use super::{collect, places};
use crate::directory::AttemptDirectory;
use crate::os::clock::timespec;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same as a multiple of the time that a measurement takes: at most 5 % of a CPU.
const TIMES_ITS_COST: u32 = 20;

/// When the output files of an attempt are measured next.
pub(crate) struct OutputWatch {
    /// `None` for a task that its output files cannot fail.
    due: Option<Instant>,
}

impl OutputWatch {
    pub(crate) fn new(spec: &TaskSpec) -> OutputWatch {
        let is_limited = !places::patterns(spec).is_empty() && spec.options.best_effort_outputs.is_none();
        OutputWatch { due: is_limited.then(|| Instant::now() + INTERVAL) }
    }

    /// Ends the measurements.
    pub(crate) fn end(&mut self) {
        self.due = None;
    }

    /// The time until the next measurement.
    pub(crate) fn timeout(&self) -> Option<Timespec> {
        let left = self.due?.saturating_duration_since(Instant::now());
        Some(timespec(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX).saturating_add(1)))
    }

    /// Whether the files are larger than `left_bytes`. Measures them only when it is time.
    pub(crate) fn is_over(&mut self, directory: &AttemptDirectory, spec: &TaskSpec, left_bytes: u64) -> bool {
        let begun = Instant::now();
        if self.due.is_none_or(|due| begun < due) {
            return false;
        }
        // The task may change its files meanwhile. Files that cannot be measured are checked when they are collected.
        let is_over = collect::size_bytes(directory, spec).is_some_and(|bytes| bytes > left_bytes);
        self.due = Some(Instant::now() + INTERVAL.max(begun.elapsed().saturating_mul(TIMES_ITS_COST)));
        is_over
    }
}
