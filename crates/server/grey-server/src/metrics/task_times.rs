//! How long tasks wait and run. The control thread counts them in plain numbers while its server leads.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{ExecutorKind, JobId, Outcome, ReportRecord, TaskId};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// The upper bounds of times, in seconds. The last bucket has all longer ones.
const BOUNDS: [f64; 13] =
    [0.01, 0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3_600.0, 14_400.0, 86_400.0, f64::INFINITY];

/// The most tasks in `TaskTimes::failed` and in `TaskTimes::starts`.
const MAX_TASKS: usize = 65_536;

/// A histogram of one thread.
#[derive(Debug, Clone, Default)]
pub(super) struct Times {
    counts: [u64; BOUNDS.len()],
    sum_ms: u64,
}

impl Times {
    fn add(&mut self, time_ms: u64) {
        let seconds = time_ms as f64 / 1_000.0;
        let bucket = BOUNDS.iter().position(|bound| seconds <= *bound);
        if let Some(count) = bucket.and_then(|bucket| self.counts.get_mut(bucket)) {
            *count += 1;
        }
        self.sum_ms = self.sum_ms.saturating_add(time_ms);
    }
}

impl EncodeMetric for Times {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), core::fmt::Error> {
        let buckets: Vec<(f64, u64)> = BOUNDS.into_iter().zip(self.counts).collect();
        let (sum, count) = (self.sum_ms as f64 / 1_000.0, self.counts.iter().sum());
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// The times of tasks that run processes.
#[derive(Debug, Clone, Default)]
pub struct TaskTimes {
    /// From the submission of a task to its first start.
    pub(super) waits: Times,
    /// Of each attempt.
    pub(super) runs: Times,
    /// The newest tasks with a failed attempt, whose next start is not their first. The epoch does not tell that: it also
    /// rises when a task returns to the queue before its start.
    failed: BTreeSet<TaskId>,
    /// The first starts of tasks whose job has left the state, until the job's record arrives. The state can be several
    /// entries ahead of the effects.
    starts: BTreeMap<(JobId, TaskId), u64>,
}

impl TaskTimes {
    /// Counts the attempts of a report. `submitted` has the time of a live job's submission.
    pub(crate) fn reported(&mut self, report: &ReportRecord, submitted: impl Fn(JobId) -> Option<u64>) {
        for run in &report.runs {
            let Some(context) = run.context.as_ref().filter(|run| run.executor == ExecutorKind::Process)
            else {
                continue;
            };
            let submitted = submitted(context.job);
            for (task, usage) in run.finished.tasks.tasks().zip(&run.finished.usage) {
                // The task was cancelled while it waited on its worker.
                if run.finished.result.outcome == Outcome::Cancelled && usage.duration_us == 0 {
                    continue;
                }
                self.runs.add(usage.duration_us / 1_000);
                let is_first = match run.finished.result.outcome.is_success() {
                    true => !self.failed.remove(&task),
                    false => self.failed.insert(task),
                };
                if self.failed.len() > MAX_TASKS {
                    self.failed.pop_first();
                }
                if is_first {
                    self.started(context.job, task, usage.started_at_ms, submitted);
                }
            }
        }
    }

    fn started(&mut self, job: JobId, task: TaskId, started_at_ms: u64, submitted_ms: Option<u64>) {
        match submitted_ms {
            // Two machines measured the times, and their clocks may differ.
            Some(submitted_ms) => self.waits.add(started_at_ms.saturating_sub(submitted_ms)),
            None => drop(self.starts.insert((job, task), started_at_ms)),
        }
        if self.starts.len() > MAX_TASKS {
            self.starts.pop_first();
        }
    }

    /// Counts the remaining waits of a job that has ended.
    pub(crate) fn job_ended(&mut self, job: JobId, submitted_ms: u64) {
        let of_job = (job, TaskId(0))..=(job, TaskId(u64::MAX));
        for (_, started_at_ms) in self.starts.extract_if(of_job, |_, _| true) {
            self.waits.add(started_at_ms.saturating_sub(submitted_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_is_counted_when_the_record_of_its_job_comes_with_a_later_entry() {
        let mut times = TaskTimes::default();
        times.started(JobId(1), TaskId(1), 1_300, None);
        times.started(JobId(2), TaskId(2), 9_000, None);
        times.job_ended(JobId(1), 1_000);
        assert_eq!((times.waits.sum_ms, times.starts.len()), (300, 1));
    }

    #[test]
    fn time_is_counted_in_bucket_with_its_upper_bound() {
        let mut times = Times::default();
        [0, 10, 11, 1_000, 90_000_000].into_iter().for_each(|time_ms| times.add(time_ms));
        assert_eq!(times.counts, [2, 1, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(times.sum_ms, 90_001_021);
    }
}
