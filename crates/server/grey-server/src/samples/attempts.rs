//! The series of running attempts, as their workers send them to the leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_api::UsageSample;
use grey_core::{AttemptId, Series, State, TaskId, TenantId, WorkerSeries};
use parking_lot::{Mutex, MutexGuard};

use super::gpus::RunningGpus;
use crate::auth::Scope;

/// Attempts with their whole series. Further ones have only their latest samples.
const MAX_WHOLE_SERIES: usize = 20_000;
/// The interval at which the series of ended attempts are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

struct Running {
    tenant: TenantId,
    series: Series,
}

struct Kept {
    attempts: BTreeMap<AttemptId, Running>,
    swept: Instant,
}

/// The series of the attempts that run.
pub struct RunningSeries {
    kept: Mutex<Kept>,
    pub gpus: RunningGpus,
}

impl Default for RunningSeries {
    fn default() -> RunningSeries {
        let kept = Kept { attempts: BTreeMap::new(), swept: Instant::now() };
        RunningSeries { kept: Mutex::new(kept), gpus: RunningGpus::default() }
    }
}

/// A series as the API shows it.
pub fn shown(series: &Series) -> impl Iterator<Item = UsageSample> + '_ {
    series.with_rates().map(|(sample, cpu_millicores)| UsageSample {
        age_ms: sample.age_ms,
        cpu_millicores,
        cpu_time_us: sample.cpu_time_us,
        memory_bytes: sample.memory_bytes,
        disk_bytes: sample.disk_bytes,
    })
}

impl RunningSeries {
    fn kept(&self) -> MutexGuard<'_, Kept> {
        // No code panics between two changes that belong together.
        self.kept.lock()
    }

    /// Adds the samples of attempts that their sender holds.
    pub fn add(&self, state: &State, sampled: WorkerSeries) {
        let held =
            |attempt: &AttemptId| state.live().get(&attempt.task).filter(|live| live.epoch == attempt.epoch);
        let mut kept = self.kept();
        if kept.swept.elapsed() >= SWEEP_INTERVAL {
            kept.swept = Instant::now();
            kept.attempts
                .retain(|attempt, _| held(attempt).is_some_and(|live| live.phase.worker().is_some()));
        }
        let keeps_all = kept.attempts.len() < MAX_WHOLE_SERIES;
        for (attempt, further) in sampled.attempts {
            let live = held(&attempt).filter(|live| live.phase.worker() == Some(sampled.worker));
            let job = live.and_then(|live| state.jobs().get(&state.groups().get(&live.group)?.job));
            let Some(tenant) = job.map(|job| job.info.tenant) else { continue };
            let running =
                kept.attempts.entry(attempt).or_insert(Running { tenant, series: Series::default() });
            if !keeps_all && let [_, last] = *running.series.samples() {
                running.series = Series::default();
                running.series.push(last);
            }
            let skipped = if keeps_all { 0 } else { further.samples().len().saturating_sub(1) };
            further.samples().iter().skip(skipped).for_each(|sample| running.series.push(*sample));
        }
    }

    pub fn series(&self, attempt: AttemptId) -> Option<Series> {
        Some(self.kept().attempts.get(&attempt)?.series.clone())
    }

    pub(crate) fn latest(&self, attempt: AttemptId) -> Option<UsageSample> {
        shown(&self.kept().attempts.get(&attempt)?.series).last()
    }

    /// The tasks in a scope with the highest CPU use in their latest sample. Some may have ended since.
    pub fn busiest(&self, scope: Scope) -> Vec<TaskId> {
        let mut found: Vec<(u64, u64, TaskId)> = Vec::new();
        for (attempt, running) in self.kept().attempts.iter().filter(|(_, running)| scope.has(running.tenant))
        {
            let latest = running.series.with_rates().last();
            found.extend(latest.map(|(sample, millicores)| (millicores, sample.memory_bytes, attempt.task)));
        }
        found.sort_unstable_by(|left, right| right.cmp(left));
        found.into_iter().map(|(.., task)| task).collect()
    }
}
