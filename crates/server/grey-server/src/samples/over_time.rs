//! The progress of jobs and the load of the cluster. Every server watches its own state, so a new leader has them, too.

use std::collections::{BTreeMap, VecDeque};

use grey_api::{ClusterLoad, JobProgress, LoadPoint, ProgressPoint};
use grey_core::{Counts, JobId, Presence, State};
use parking_lot::{Mutex, MutexGuard};

/// The points of the load over 1 hour.
const MAX_LOAD_POINTS: usize = 360;
const MAX_JOBS: usize = 1_000;
const MAX_PROGRESS_POINTS: usize = 128;
const HOUR_MS: u64 = 3_600_000;

/// A job that is this young when the server first sees it began with no ended task.
const NEW_JOB_MS: u64 = 5_000;

/// A live job, with its counts and the wall clock at its submission.
pub type WatchedJob = (JobId, Counts, u64);

/// The progress of one job.
#[derive(Default)]
struct Progress {
    points: Vec<ProgressPoint>,
    /// The least time between two points. It doubles whenever the points are too many.
    step_ms: u64,
}

impl Progress {
    fn add(&mut self, at_ms: u64, counts: &Counts) {
        let ended = counts.total() - counts.live();
        // The wait in the queue is no part of the rate.
        if ended == 0 && counts.running == 0 {
            self.points.clear();
        }
        if self.points.last().is_some_and(|last| at_ms < last.at_ms.saturating_add(self.step_ms)) {
            return;
        }
        self.points.push(ProgressPoint { at_ms, ended });
        if self.points.len() > MAX_PROGRESS_POINTS {
            self.points = self.points.iter().copied().step_by(2).collect();
            let first_ms = self.points.first().map_or(at_ms, |first| first.at_ms);
            self.step_ms = at_ms.saturating_sub(first_ms) / self.points.len() as u64;
        }
    }

    /// The progress up to a last point. `left` tasks have not ended then.
    fn shown(&self, last: ProgressPoint, left: u64) -> JobProgress {
        let earlier = self.points.iter().copied().filter(|point| point.at_ms < last.at_ms);
        let points: Vec<ProgressPoint> = earlier.chain([last]).collect();
        let first = points.first().copied().unwrap_or(last);
        let (ended, span_ms) =
            (last.ended.saturating_sub(first.ended), last.at_ms.saturating_sub(first.at_ms));
        JobProgress {
            tasks_per_hour: ended.saturating_mul(HOUR_MS).checked_div(span_ms).filter(|_| ended > 0),
            remaining_ms: left.saturating_mul(span_ms).checked_div(ended).filter(|_| left > 0),
            points,
        }
    }
}

#[derive(Default)]
struct Kept {
    jobs: BTreeMap<JobId, Progress>,
    load: VecDeque<LoadPoint>,
}

/// The figures of this server.
#[derive(Default)]
pub struct OverTime(Mutex<Kept>);

impl OverTime {
    fn kept(&self) -> MutexGuard<'_, Kept> {
        // No code panics between two changes that belong together.
        self.0.lock()
    }

    /// The progress of a job that has these counts at a time: now, or at its end.
    pub fn progress(&self, job: JobId, at_ms: u64, counts: &Counts) -> JobProgress {
        let last = ProgressPoint { at_ms, ended: counts.total() - counts.live() };
        self.kept().jobs.get(&job).map(|progress| progress.shown(last, counts.live())).unwrap_or_default()
    }

    pub fn load(&self) -> ClusterLoad {
        ClusterLoad { points: self.kept().load.iter().copied().collect() }
    }

    pub fn add(&self, at_ms: u64, jobs: &[WatchedJob], load: Option<LoadPoint>) {
        let mut kept = self.kept();
        for (job, counts, created_at_ms) in jobs {
            let progress = kept.jobs.entry(*job).or_insert_with(|| {
                let is_new = at_ms.checked_sub(*created_at_ms).is_some_and(|age_ms| age_ms < NEW_JOB_MS);
                let start = is_new.then_some(ProgressPoint { at_ms: *created_at_ms, ended: 0 });
                Progress { points: start.into_iter().collect(), step_ms: 0 }
            });
            progress.add(at_ms, counts);
        }
        // Ended jobs make room first, the oldest one first.
        let surplus = kept.jobs.len().saturating_sub(MAX_JOBS);
        let is_unwatched =
            |job: &JobId, _: &mut Progress| jobs.binary_search_by(|(live, ..)| job.cmp(live)).is_err();
        kept.jobs.extract_if(.., is_unwatched).take(surplus).for_each(drop);
        kept.load.extend(load);
        if kept.load.len() > MAX_LOAD_POINTS {
            kept.load.pop_front();
        }
    }
}

/// The newest live jobs of several tasks, newest first.
pub(crate) fn watched_jobs(state: &State) -> Vec<WatchedJob> {
    // A cluster can have very many jobs of 1 task, and the control thread does nothing else meanwhile.
    let newest = state.jobs().iter().rev().take(10 * MAX_JOBS).filter(|(_, job)| job.info.tasks.count > 1);
    newest.take(MAX_JOBS).map(|(id, job)| (*id, job.counts, job.info.created_at_ms)).collect()
}

pub(crate) fn load_of(state: &State, at_ms: u64) -> LoadPoint {
    let present = state.workers().values().filter(|worker| worker.presence == Presence::Present);
    let capacity_cpu_millicores =
        present.map(|worker| worker.capacity.cpu_millicores).fold(0, u64::saturating_add);
    let mut point = LoadPoint {
        at_ms,
        running_tasks: 0,
        waiting_tasks: 0,
        reserved_cpu_millicores: 0,
        capacity_cpu_millicores,
    };
    for (id, tenant) in state.tenants() {
        let (running, reserved) = state.running_of(*id);
        point.running_tasks += running;
        point.waiting_tasks += (tenant.queued_tasks + tenant.held_tasks).saturating_sub(running);
        point.reserved_cpu_millicores = point.reserved_cpu_millicores.saturating_add(reserved.cpu_millicores);
    }
    point
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(pending: u64, running: u64, completed: u64) -> Counts {
        Counts { pending, running, completed, ..Counts::default() }
    }

    #[test]
    fn rate_and_remaining_time_leave_out_the_wait_in_the_queue() {
        let figures = OverTime::default();
        for (at_ms, counts) in
            [(0, counts(40, 0, 0)), (600_000, counts(40, 0, 0)), (630_000, counts(36, 4, 0))]
        {
            figures.add(at_ms, &[(JobId(1), counts, 0)], None);
        }
        let progress = figures.progress(JobId(1), 660_000, &counts(26, 4, 10));
        assert_eq!((progress.tasks_per_hour, progress.remaining_ms), (Some(600), Some(180_000)));
        assert_eq!(figures.progress(JobId(1), 640_000, &counts(36, 4, 0)).remaining_ms, None);
        assert_eq!(figures.progress(JobId(2), 660_000, &counts(1, 1, 1)), JobProgress::default());
    }

    #[test]
    fn points_and_jobs_are_bounded_and_a_live_job_outlasts_ended_ones() {
        let figures = OverTime::default();
        for turn in 2..5_000 {
            figures.add(
                turn * 2_000,
                &[(JobId(turn), counts(1, 1, 0), 0), (JobId(1), counts(1, 1, turn), 0)],
                None,
            );
        }
        let kept = figures.kept();
        assert_eq!(kept.jobs.len(), MAX_JOBS);
        let points = &kept.jobs[&JobId(1)].points;
        assert!(
            (MAX_PROGRESS_POINTS / 2..=MAX_PROGRESS_POINTS).contains(&points.len()) && points[0].ended == 0
        );
    }
}
