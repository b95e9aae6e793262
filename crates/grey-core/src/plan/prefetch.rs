//! Prefetching. A full worker holds a task, and starts it as soon as an attempt ends there. It prefetches as many short
//! tasks as it completes within [`CONTROL_LOOP_US`], beside its attempts that have turned out to be long.
//!
//! A prefetched task takes the room of the next attempt that ends, and the worker gets no other task meanwhile. So a long
//! task is prefetched only where that costs no other task its turn.

use core::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::service_share::Planner;
use crate::fair_share::expected_us;
use crate::model::{JobId, Resources, TaskId, TaskSpec, TenantId, WorkerId, times_fitting};
use crate::state::State;
use crate::workers::{FULL, FreeCapacity};

/// Time from an attempt's end until its worker receives the next one, in microseconds. Shorter tasks are prefetched to
/// fill this time.
pub(super) const CONTROL_LOOP_US: u64 = 50_000;

/// The run time from which an attempt is long, whatever its job's mean, in milliseconds. It covers late reports of short
/// ones.
const LONG_RUN_MS: u64 = 4 * CONTROL_LOOP_US / 1_000;

/// A full worker on which nothing has started for this long prefetches no task, in milliseconds. Its attempts may run for
/// hours, and a prefetch saves only [`CONTROL_LOOP_US`].
const STALLED_MS: u64 = 100 * CONTROL_LOOP_US / 1_000;

/// Attempts of a worker that are checked for long ones.
const MAX_LONG_CHECKED: usize = 256;

/// Attempts of a full worker that are checked to see whether a task fits once one of them has ended.
const MAX_OCCUPANTS_CHECKED: usize = 64;

/// The first tasks without room, for which a worker prefetches at most 1 short task.
pub(super) const GIVES_WAY_TO: usize = 8;

/// A task that fits nowhere.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) tenant: TenantId,
    /// The service of its turn.
    pub(super) service: u128,
    pub(super) spec: &'a TaskSpec,
    pub(super) expected_us: u64,
    /// Whether it must stay in the queue until it can start: it is a victim, or the quota of its tenant or the limit of its
    /// job allows no further task.
    pub(super) stays_queued: bool,
}

/// An attempt whose end makes room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) resources: Resources,
    /// Its expected duration, or its run time so far if that is longer.
    pub(super) duration_ms: u64,
}

impl Ending {
    fn leaves(&self, free: &Resources, needed: &Resources) -> bool {
        needed.fits(&free.saturating_add(&self.resources))
    }
}

/// The facts of a plan that decide on prefetches.
#[derive(Default)]
pub(super) struct Prefetches {
    /// The room that was free on each worker before the plan made it overfull.
    pub(super) free_before: BTreeMap<WorkerId, Resources>,
    /// Tenants whose quota has stopped a task, with the service of that turn.
    pub(super) limited_tenants: BTreeMap<TenantId, u128>,
    /// The same for the limits of jobs.
    pub(super) limited_jobs: BTreeMap<JobId, u128>,
    /// The workers on which this plan has placed tasks that have a limit, with their owners.
    pub(super) placed_limited: BTreeMap<WorkerId, BTreeSet<(TenantId, JobId)>>,
    /// The resources of each worker's long attempts, as far as the plan needed them.
    long_running: RefCell<BTreeMap<WorkerId, Resources>>,
    /// Whether each worker is stalled before this plan, as far as the plan needed it.
    stalled: RefCell<BTreeMap<WorkerId, bool>>,
    /// The attempts of each worker before this plan, as far as the plan needed them.
    endings: RefCell<BTreeMap<WorkerId, Vec<Ending>>>,
    /// The owners of each worker's attempts, as far as the plan needed them.
    owners: RefCell<BTreeMap<WorkerId, BTreeSet<(TenantId, JobId)>>>,
}

impl State {
    /// [`STALLED_MS`], or the wait of preemption if that is shorter: a prefetched task cannot preempt.
    pub(super) fn stalled_ms(&self) -> u64 {
        self.preemption().map_or(STALLED_MS, |setting| setting.wait_ms.clamp(LONG_RUN_MS, STALLED_MS))
    }
}

impl Planner<'_> {
    /// The number of such tasks that a worker without room may prefetch now, if any.
    pub(super) fn prefetch(&self, seat: &FreeCapacity, task: &Candidate<'_>) -> Option<u32> {
        let Candidate { spec, expected_us, .. } = *task;
        // The task would start in the room of the victims.
        if self.room.claimed.contains(&seat.worker) {
            return None;
        }
        // Short tasks beyond the first would keep a worker full for ever, so they stop for a task that goes before them.
        let waits_here = |tenant: TenantId, first: &TaskSpec| {
            self.room.state.permits_worker(tenant, seat.worker)
                && self.room.suitable_to_wait(first, seat.worker).is_some()
                && self.room.times_devices_free(first, seat.worker) > 0
        };
        if spec.devices.is_empty() && self.keeps_processors(seat.worker, expected_us) {
            return None;
        }
        // Revocation takes the largest tasks of a plan for the prefetched ones, and would think that this one runs.
        if self.prefetches.free_before.get(&seat.worker).is_some_and(|free| spec.resources.fits(free)) {
            return None;
        }
        let is_short = expected_us <= CONTROL_LOOP_US;
        let overtakes =
            self.blocked.iter().take(GIVES_WAY_TO).any(|first| waits_here(first.tenant, first.spec));
        // The task would take the room for which an earlier one waits. A short one returns it soon, but only to the next
        // short one.
        let room = seat.free.saturating_add(&spec.resources);
        let takes_room = |(tenant, first): &(TenantId, &TaskSpec)| {
            first.resources.fits(&room) && waits_here(*tenant, first)
        };
        let delays = if is_short { self.smallest_blocked.iter().any(takes_room) } else { overtakes };
        if delays {
            return None;
        }
        let expected_us = if overtakes { CONTROL_LOOP_US + 1 } else { expected_us };
        let count = self.prefetched_by(seat, spec, expected_us);
        let is_stalled = || {
            let mut known = self.prefetches.stalled.borrow_mut();
            *known.entry(seat.worker).or_insert_with(|| self.is_stalled(seat.worker, |_| false))
        };
        let is_prefetched = count > 0
            && (self.placed.contains_key(&seat.worker) || !is_stalled())
            && !self.is_held_back(seat, &Candidate { expected_us, ..*task }, overtakes);
        is_prefetched.then_some(count)
    }

    /// Whether a task could wait long on a worker, or would take the room that another one needs first. A task that
    /// `overtakes` a held back one counts as long, or it would always take the room before that one.
    pub(super) fn is_held_back(&self, seat: &FreeCapacity, task: &Candidate<'_>, overtakes: bool) -> bool {
        let needs = &task.spec.resources;
        let fits_beside_long = || needs.fits(&seat.capacity.saturating_sub(&self.long_running(seat.worker)));
        if needs.fits(&seat.free) || (task.expected_us <= CONTROL_LOOP_US && fits_beside_long()) {
            return false;
        }
        // It could not take the room that becomes free elsewhere, and nor could another task of its owner.
        if task.stays_queued {
            return true;
        }
        // The processors would idle until the attempt with the memory or the disk space ends.
        let idles_processors = !Resources { cpu_millicores: 0, ..*needs }.fits(&seat.free)
            && (needs.cpu_millicores <= seat.free.cpu_millicores
                || !self.fits_after_each(seat.worker, &seat.free, task.spec));
        let longest_ms = if idles_processors { LONG_RUN_MS } else { STALLED_MS };
        let is_enough_soon =
            |ending: &Ending| ending.duration_ms < longest_ms && ending.leaves(&seat.free, needs);
        !self.has_ending(seat.worker, is_enough_soon)
            || ((overtakes || task.expected_us > 1_000 * LONG_RUN_MS) && self.runs_limited(seat.worker, task))
    }

    /// Whether a worker runs attempts of a tenant or a job that goes before a task, and that is at its limit. These cannot
    /// prefetch, so each end of their attempts would lose them its room.
    fn runs_limited(&self, worker: WorkerId, task: &Candidate<'_>) -> bool {
        let (state, Prefetches { limited_tenants, limited_jobs, placed_limited, owners, .. }) =
            (self.room.state, &self.prefetches);
        if limited_tenants.is_empty() && limited_jobs.is_empty() {
            return false;
        }
        let owner = |task: &TaskId| {
            let job = state.groups.get(&state.live.get(task)?.group)?.job;
            Some((state.jobs.get(&job)?.info.tenant, job))
        };
        let occupants = state.occupants.get(&worker).into_iter().flatten().take(MAX_LONG_CHECKED);
        let goes_first = |service: Option<&u128>| service.is_some_and(|service| *service <= task.service);
        let mut owners = owners.borrow_mut();
        let of_state = owners.entry(worker).or_insert_with(|| occupants.filter_map(owner).collect());
        of_state.iter().chain(placed_limited.get(&worker).into_iter().flatten()).any(|(tenant, job)| {
            (*tenant != task.tenant && goes_first(limited_tenants.get(tenant)))
                || goes_first(limited_jobs.get(job))
        })
    }

    /// Whether a worker must not prefetch a task without devices, because an earlier one waits for its devices. The end of
    /// an attempt with devices would start a long task, and the devices would idle until another one ends.
    fn keeps_processors(&self, worker: WorkerId, expected_us: u64) -> bool {
        let waits = |with_devices: bool| {
            self.blocked.iter().take(GIVES_WAY_TO).any(|first| {
                first.spec.devices.is_empty() != with_devices
                    && self.room.state.permits_worker(first.tenant, worker)
                    && self.room.suitable_to_wait(first.spec, worker).is_some()
            })
        };
        // Short tasks would overtake the long ones that this rule holds back.
        waits(true) && (expected_us > 1_000 * LONG_RUN_MS || waits(false))
    }

    /// The number of such tasks that a full worker may hold beyond its running ones. 0 while their devices are in use,
    /// because the processor that is reserved for them would be idle meanwhile.
    pub(super) fn prefetched_by(&self, seat: &FreeCapacity, spec: &TaskSpec, expected_us: u64) -> u32 {
        match self.room.times_devices_free(spec, seat.worker) {
            0 => 0,
            _ => self.fitting_beyond(seat, spec, expected_us),
        }
    }

    /// Whether the attempts of a worker have run for [`State::stalled_ms`], without those that `is_prefetched`.
    pub(super) fn is_stalled(&self, worker: WorkerId, is_prefetched: impl Fn(TaskId) -> bool) -> bool {
        let (state, stalled_ms) = (self.room.state, self.room.state.stalled_ms());
        let is_old = |task: &TaskId| {
            let clock = state.live.get(task).and_then(|live| live.clock);
            clock.is_some_and(|clock| state.meta.time_ms.saturating_sub(clock.started_ms) >= stalled_ms)
        };
        let Some(tasks) = state.occupants.get(&worker) else { return false };
        tasks.len() <= MAX_LONG_CHECKED && tasks.iter().all(|task| is_old(task) || is_prefetched(*task))
    }

    /// Like [`Planner::prefetched_by`], for processors, memory and disk only.
    pub(super) fn fitting_beyond(&self, seat: &FreeCapacity, spec: &TaskSpec, expected_us: u64) -> u32 {
        #[cfg(feature = "mutants")]
        if self.room.state.makes(crate::Mutant::PrefetchWithoutBound) {
            return seat.slots_free.max(1);
        }
        if expected_us <= CONTROL_LOOP_US {
            let ahead = |capacity: u64, long: u64| {
                let more = u128::from(capacity.saturating_sub(long)) * u128::from(CONTROL_LOOP_US)
                    / u128::from(expected_us.max(1));
                capacity.saturating_add(u64::try_from(more).unwrap_or(u64::MAX))
            };
            let capacity = &seat.capacity;
            let long = self.long_running(seat.worker);
            let room = Resources {
                cpu_millicores: ahead(capacity.cpu_millicores, long.cpu_millicores),
                memory_bytes: ahead(capacity.memory_bytes, long.memory_bytes),
                disk_bytes: ahead(capacity.disk_bytes, long.disk_bytes),
            };
            let room = room.saturating_sub(&seat.charged);
            if spec.resources.fits(&room) {
                // At most 1 capacity at a time, so that several workers share a run.
                return times_fitting(&spec.resources, &room).min(times_fitting(&spec.resources, capacity));
            }
        }
        u32::from(seat.load() <= FULL && self.fits_after_one(seat.worker, &seat.free, spec))
    }

    /// The resources of a worker's attempts that take [`LONG_RUN_MS`], by their job's measured mean or by their run time.
    /// Short tasks cannot count on them, even if both belong to the same job: its durations can differ widely.
    fn long_running(&self, worker: WorkerId) -> Resources {
        let state = self.room.state;
        *self.prefetches.long_running.borrow_mut().entry(worker).or_insert_with(|| {
            let tasks = state.occupants.get(&worker).into_iter().flatten().take(MAX_LONG_CHECKED);
            let long = tasks.filter_map(|task| {
                let live = state.live.get(task)?;
                let ran_ms = state.meta.time_ms.saturating_sub(live.clock?.started_ms);
                let spec = state.specs.get(&live.group)?;
                let service = state.job_service(state.groups.get(&live.group)?.job);
                let mean_ms = if service.ended > 0 { expected_us(&service) / 1_000 } else { 0 };
                (ran_ms.max(mean_ms) >= LONG_RUN_MS).then_some(&spec.resources)
            });
            long.fold(Resources::default(), |sum, resources| sum.saturating_add(resources))
        })
    }

    /// Whether a task fits on a worker beside the room `free` once one attempt has ended there.
    fn fits_after_one(&self, worker: WorkerId, free: &Resources, spec: &TaskSpec) -> bool {
        self.has_ending(worker, |ending| ending.leaves(free, &spec.resources))
    }

    /// Like [`Planner::fits_after_one`], whichever attempt ends.
    pub(super) fn fits_after_each(&self, worker: WorkerId, free: &Resources, spec: &TaskSpec) -> bool {
        !self.has_ending(worker, |ending| !ending.leaves(free, &spec.resources))
    }

    /// Whether one of a worker's attempts `is_wanted`, including the last one of this plan.
    fn has_ending(&self, worker: WorkerId, is_wanted: impl Fn(&Ending) -> bool) -> bool {
        // The plan's own task mostly decides, and saves reading the worker's attempts.
        if self.placed.get(&worker).is_some_and(&is_wanted) {
            return true;
        }
        let mut known = self.prefetches.endings.borrow_mut();
        known.entry(worker).or_insert_with(|| endings(self.room.state, worker)).iter().any(is_wanted)
    }
}

/// The shortest attempt of each size on a worker. Attempts that need no room leave none.
fn endings(state: &State, worker: WorkerId) -> Vec<Ending> {
    let ending = |task: &TaskId| {
        let live = state.live.get(task)?;
        let spec = state.specs.get(&live.group).filter(|spec| spec.needs_room())?;
        let ran_ms = live.clock.map_or(0, |clock| state.meta.time_ms.saturating_sub(clock.started_ms));
        let expected_ms = expected_us(&state.job_service(state.groups.get(&live.group)?.job)) / 1_000;
        Some(Ending { resources: spec.resources, duration_ms: ran_ms.max(expected_ms) })
    };
    let mut sizes: Vec<Ending> = Vec::new();
    for one in
        state.occupants.get(&worker).into_iter().flatten().take(MAX_OCCUPANTS_CHECKED).filter_map(ending)
    {
        match sizes.iter_mut().find(|size| size.resources == one.resources) {
            Some(size) => size.duration_ms = size.duration_ms.min(one.duration_ms),
            None => sizes.push(one),
        }
    }
    sizes
}
