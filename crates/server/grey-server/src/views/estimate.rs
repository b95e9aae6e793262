//! Estimates how long a waiting task will wait, from the durations of similar tasks, the running times so far, and the
//! number of running tasks.

use grey_core::{AttemptId, Devices, Phase, Resources, State, TaskId, TaskRange, TaskSpec, expected_wait_us};
use grey_disk::StoreError;
use grey_node::clock::wall_ms;

use super::quota::wait::waits_for_removal;
use super::waiting_reason::closed_reason;
use crate::history::records::Records;
use crate::threads::EndRate;

/// The most ended attempts whose durations are read.
const DURATIONS: usize = 256;
/// The most live tasks that are scanned, because the scan blocks the control thread.
const MAX_TASKS_SCANNED: usize = 20_000;
/// The most tasks that count as running.
const RUNNING: usize = 1_024;

/// Tasks of the same job as a waiting one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peers {
    /// The run of equal tasks that it belongs to.
    pub(crate) group: TaskRange,
    /// All tasks of its job.
    pub(crate) job: TaskRange,
    /// Attempts of the job that run.
    pub(crate) running: Vec<AttemptId>,
    /// Whether the end of any attempt makes room for the task. Otherwise the rate of ends says nothing about its wait.
    pub(crate) follows_any: bool,
    /// The submission of the first task of the queue; wall clock, milliseconds since 1970. Attempts that ended earlier
    /// say nothing about the tasks that run now.
    pub(crate) queued_at_ms: u64,
}

/// An estimate and its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Estimate {
    pub(crate) wait_ms: u64,
    pub(crate) from: &'static str,
}

/// The data for an estimate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Only one tenant has waiting tasks, so its own tasks give the best estimate.
    Peers(Peers),
    /// Several tenants wait, and the planner's rule determines when the task starts.
    Share(Estimate),
    /// Nothing is known: several tenants wait and it is open which of their tasks start first, no worker takes tasks,
    /// stored content fills the quota, or the task alone exceeds it.
    Nothing,
}

/// Collects the data for an estimate from the state.
pub(crate) fn basis(state: &State, task: TaskId) -> Option<Basis> {
    let spec = state.group_of(task).and_then(|(first, _)| state.spec(first));
    if spec.is_some_and(|spec| state.waits_for_secrets_key(spec) || closed_reason(state, spec).is_some())
        || waits_for_removal(state, task)
        || state.lacking_quota(task).is_some_and(|(usage, needed)| needed > usage.limit)
    {
        return Some(Basis::Nothing);
    }
    if state.ready().len() <= 1 {
        return peers(state, task).map(Basis::Peers);
    }
    let share = |wait_us: u64| Basis::Share(Estimate { wait_ms: wait_us / 1_000, from: "share" });
    Some(expected_wait_us(state, task).map_or(Basis::Nothing, share))
}

/// Collects the tasks of a live task's job from the state.
fn peers(state: &State, task: TaskId) -> Option<Peers> {
    let (first, group) = state.group_of(task)?;
    let spec = state.spec(first)?;
    let (parallel, counts) =
        (state.flow(group.job).and_then(|flow| flow.parallel), state.jobs().get(&group.job)?.counts);
    let is_held_back = state.lacking_quota(task).is_some()
        || parallel.is_some_and(|most| counts.assigned + counts.running >= u64::from(most));
    let follows_any = !is_held_back
        && state.live().values().take(RUNNING).all(|live| {
            let Some(worker) = live.phase.worker().and_then(|worker| state.workers().get(&worker)) else {
                return true;
            };
            let leaves_enough = |ending: &TaskSpec| {
                let has = |needed: &Devices| {
                    ending.devices.iter().any(|held| held.name == needed.name && held.count >= needed.count)
                };
                let or_free = |of: fn(&Resources) -> u64| {
                    of(&ending.resources).max(of(&worker.capacity).saturating_sub(of(&worker.charged)))
                };
                let room = Resources {
                    cpu_millicores: ending.resources.cpu_millicores,
                    memory_bytes: or_free(|resources| resources.memory_bytes),
                    disk_bytes: or_free(|resources| resources.disk_bytes),
                };
                spec.resources.fits(&room) && spec.devices.iter().all(has)
            };
            worker.suits(spec) && state.spec(live.group).is_some_and(|ending| leaves_enough(ending))
        });
    let job = state.jobs().get(&group.job)?.info.tasks;
    let live = state.live().range(job.first..job.end()).take(MAX_TASKS_SCANNED);
    // An assigned task starts within moments, unless it is prefetched.
    let runs = |task: TaskId, phase: Phase| match phase {
        Phase::Running { .. } => true,
        Phase::Assigned { .. } => !state.is_prefetched(task),
        _ => false,
    };
    let running = live.filter(|(task, live)| runs(**task, live.phase)).take(RUNNING);
    let running = running.map(|(task, live)| AttemptId { task: *task, epoch: live.epoch }).collect();
    let head = state.ready().values().flatten().next().and_then(|key| state.groups().get(&key.group));
    let queued_at_ms = state.jobs().get(&head.unwrap_or(group).job)?.info.created_at_ms;
    Some(Peers { group: group.tasks, job, running, follows_any, queued_at_ms })
}

/// Estimates the wait of a task that has `ahead` tasks before it. The best data are the durations of its own group.
/// Without them it takes those of its job, then the rate at which any attempts end, then the running times of its peers
/// so far, which give a lower bound. `None` without any data.
pub(crate) fn estimate(
    ahead: u64,
    peers: &Peers,
    records: &Records,
    rate: &EndRate,
) -> Result<Option<Estimate>, StoreError> {
    let running_ms = rate.running_times_ms(&peers.running);
    let mut durations = records.durations_ms(peers.group, DURATIONS)?;
    if durations.is_empty() {
        durations = records.durations_ms(peers.job, DURATIONS)?;
    }
    let of_durations = median(durations).and_then(|typical_ms| waves(ahead, typical_ms, &running_ms));
    if let Some(wait_ms) = of_durations {
        return Ok(Some(Estimate { wait_ms, from: "durations" }));
    }
    let queued_s = wall_ms().saturating_sub(peers.queued_at_ms) / 1_000;
    if let Some(wait_ms) = rate.time_for_ms(ahead.saturating_add(1), queued_s).filter(|_| peers.follows_any) {
        return Ok(Some(Estimate { wait_ms, from: "rate" }));
    }
    let so_far = at_least(ahead, running_ms);
    Ok(so_far.map(|wait_ms| Estimate { wait_ms, from: "running_times" }))
}

fn median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// The wait if each task takes `typical_ms` and the number of running tasks stays the same. Running tasks end in the
/// order of their remaining time, and each makes room for one task.
fn waves(ahead: u64, typical_ms: u64, running_ms: &[u64]) -> Option<u64> {
    let mut left: Vec<u64> =
        running_ms.iter().map(|so_far_ms| typical_ms.saturating_sub(*so_far_ms)).collect();
    left.sort_unstable();
    let at_once = left.len() as u64;
    let (wave, place) = (ahead.checked_div(at_once)?, ahead.checked_rem(at_once)?);
    let first_ms = left.get(usize::try_from(place).ok()?)?;
    Some(wave.saturating_mul(typical_ms).saturating_add(*first_ms))
}

/// A lower bound of the wait, if later tasks take as long as the running ones have run so far. There is none for tasks
/// that directly follow the running ones, which may end at any moment.
fn at_least(ahead: u64, running_ms: Vec<u64>) -> Option<u64> {
    let wave = ahead.checked_div(running_ms.len() as u64)?;
    let wait_ms = wave.saturating_mul(median(running_ms)?);
    (wait_ms > 0).then_some(wait_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_tasks_free_slots_in_order_of_remaining_time() {
        // 3 tasks run and take 10 s each: 2, 5 and 9 s are left.
        let running = [8_000, 5_000, 1_000];
        for (ahead, expected) in [(0, 2_000), (1, 5_000), (2, 9_000), (3, 12_000), (7, 25_000)] {
            assert_eq!(waves(ahead, 10_000, &running), Some(expected), "{ahead} are ahead");
        }
        assert_eq!(waves(0, 10_000, &[30_000]), Some(0), "one that takes longer may end at any moment");
        assert_eq!(waves(4, 10_000, &[]), None, "nobody knows when the first of them starts");
        assert_eq!(waves(u64::MAX, u64::MAX, &[0]), Some(u64::MAX));
    }

    #[test]
    fn wait_estimate_without_ended_tasks_bounds_later_waves_only() {
        let running = || vec![4_000, 6_000, 5_000];
        assert_eq!(at_least(2, running()), None);
        assert_eq!(at_least(3, running()), Some(5_000));
        assert_eq!(at_least(8, running()), Some(10_000));
        assert_eq!(at_least(8, vec![]), None);
    }
}
