//! The use of GPUs by running attempts, as their workers send it to the leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_core::{AttemptId, Epoch, GpuSeries, State, TaskRange, WorkerGpuSeries, WorkerId};
use parking_lot::Mutex;

/// A series without news for this long no longer describes the present.
const MAX_SILENCE: Duration = Duration::from_secs(120);
/// The interval at which the series of ended attempts are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

struct Received {
    at: Instant,
    series: GpuSeries,
}

#[derive(Default)]
struct Kept {
    attempts: BTreeMap<AttemptId, Received>,
    swept: Option<Instant>,
}

/// The series of the attempts that hold GPUs.
#[derive(Default)]
pub struct RunningGpus(Mutex<Kept>);

/// The worker that holds an attempt.
fn holder(state: &State, attempt: &AttemptId) -> Option<WorkerId> {
    let live = state.live().get(&attempt.task)?;
    if live.epoch == attempt.epoch { live.phase.worker() } else { None }
}

impl RunningGpus {
    /// Replaces the series of attempts that their sender holds.
    pub fn set(&self, state: &State, sampled: WorkerGpuSeries) {
        let mut kept = self.0.lock();
        let now = Instant::now();
        if kept.swept.is_none_or(|swept| now - swept >= SWEEP_INTERVAL) {
            kept.swept = Some(now);
            kept.attempts.retain(|attempt, _| holder(state, attempt).is_some());
        }
        for (attempt, series) in sampled.attempts {
            if holder(state, &attempt) == Some(sampled.worker) {
                kept.attempts.insert(attempt, Received { at: now, series });
            }
        }
    }

    /// The series of an attempt, which may have ended since.
    pub fn series(&self, attempt: AttemptId) -> Option<GpuSeries> {
        let kept = self.0.lock();
        let received = kept.attempts.get(&attempt).filter(|received| received.at.elapsed() < MAX_SILENCE)?;
        Some(received.series.clone())
    }

    /// The first `limit` running attempts of these tasks that have a series.
    pub fn attempts(&self, state: &State, tasks: TaskRange, limit: usize) -> Vec<AttemptId> {
        let [from, to] = [tasks.first, tasks.end()].map(|task| AttemptId { task, epoch: Epoch(0) });
        let kept = self.0.lock();
        let known = kept.attempts.range(from..to).map(|(attempt, _)| *attempt);
        known.filter(|attempt| holder(state, attempt).is_some()).take(limit).collect()
    }
}
