//! The free capacity of workers, with the placements of a plan so far.

use core::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use super::reservation::{End, Reservation};
use crate::fair_share::ReadyKey;
use crate::model::{
    Constraints, Epoch, ExecutorKind, GPU, JobId, Resources, TaskId, TaskRange, TaskSpec, WorkerId,
    multiplied, times_fitting,
};
use crate::state::State;
use crate::workers::{ByRoom, CapacityIndex, Exclusion, FreeCapacity, SharedCards};

/// How many sizes of task a plan remembers as fitting nowhere.
const UNPLACEABLE_CACHE_SIZE: usize = 16;

/// Sets of requirements whose workers a plan remembers.
const CONSTRAINT_CACHE_SIZE: usize = 64;

/// If fewer than 1 in this many workers meet a task's requirements, only these are searched. Otherwise the full index
/// is.
const SPARSE_MATCH_RATIO: usize = 4;

/// The most workers that a plan checks to see whether tasks that are blocked by a quota could run anywhere.
const QUOTA_WORKERS_CHECKED: usize = 16_384;

static NONE: CapacityIndex = CapacityIndex::EMPTY;

/// A key that sorts after every entry of the index by free resources.
const AFTER_ALL: ByRoom = (u64::MAX, u64::MAX, WorkerId(u32::MAX));

/// The free capacity of each worker: the state's index, overlaid with the changes that this plan has made.
pub(crate) struct Room<'a> {
    pub(crate) state: &'a State,
    /// The seat of the last placement, and the specification of its task. The next tasks usually go to the same
    /// worker, so the seat is written to `moved` and `seats` only by [`Room::settle`].
    open: Option<(FreeCapacity, &'a TaskSpec)>,
    pub(crate) moved: BTreeMap<WorkerId, FreeCapacity>,
    pub(crate) seats: CapacityIndex,
    /// The number of seats with a free slot.
    pub(crate) with_slots: usize,
    /// Whether `seats` contains all seats, so that the state's index is not needed.
    owns_index: bool,
    /// Changed seats that were skipped in the state's index so far.
    pub(crate) skipped: usize,
    /// For each amount of free CPU, the first seat in the state's index with at least that much that this plan has
    /// not changed. Later searches begin there, so they do not skip the same changed seats again.
    first_unchanged: BTreeMap<u64, ByRoom>,
    /// Tasks that fit nowhere. This stays true for the rest of the plan, because free room only shrinks.
    unfit: Vec<&'a TaskSpec>,
    /// Sets of requirements, with the workers that meet them.
    kinds: Vec<(&'a TaskSpec, Vec<WorkerId>)>,
    /// Devices that this plan has assigned.
    devices: BTreeMap<(WorkerId, &'a str), u64>,
    /// The shared GPUs of the workers on which this plan has placed tasks that need a fraction of one.
    cards: BTreeMap<WorkerId, SharedCards>,
    /// Probes that this plan has assigned to executors with a half-open breaker.
    probes: BTreeMap<(WorkerId, ExecutorKind), u32>,
    /// Workers that were checked and rejected so far.
    pub(crate) looked_at: usize,
    /// Workers that were checked for tasks without room in their tenant's quota.
    checked_for_quota: usize,
    /// How many more tasks each job may place, for jobs that have such a limit.
    rooms: BTreeMap<JobId, u32>,
    /// Workers with a claim. They get no task that needs a fraction of a GPU, because it could land on the GPU that
    /// the victims are vacating.
    pub(super) claimed: BTreeSet<WorkerId>,
    /// Workers that are reserved for a large task.
    pub(super) reserved: BTreeMap<WorkerId, Reservation>,
    /// The expected end of the task that is being placed.
    pub(super) end: End,
    /// Set if a restricted worker has refused the task that is being placed. Other tasks of its kind may then still
    /// fit.
    pub(super) exclusion: Cell<Option<Exclusion>>,
}

/// Neighbouring waiting tasks of a group.
pub(crate) struct Run<'a> {
    pub(crate) group: TaskId,
    pub(crate) job: JobId,
    /// The requirements of the tasks. Its other fields may belong to another task of the same kind: see
    /// [`KindFacts`](crate::fair_share::KindFacts).
    pub(crate) spec: &'a TaskSpec,
    /// The next tasks.
    pub(crate) range: TaskRange,
    /// The tasks after them.
    others: core::slice::Iter<'a, TaskRange>,
    pub(crate) epoch: Epoch,
}

impl<'a> Run<'a> {
    /// The waiting tasks of a key. The outer `None` means that the state contradicts itself or an epoch is exhausted,
    /// the inner one that the key has no tasks.
    pub(crate) fn next_of(state: &'a State, key: &ReadyKey, spec: &'a TaskSpec) -> Option<Option<Run<'a>>> {
        let group = key.group;
        let row = state.groups.get(&group)?;
        let job = row.job;
        if let Some(live) = state.live.get(&key.task) {
            let (range, others) = (TaskRange::single(key.task), [].iter());
            return Some(Some(Run { group, job, spec, range, others, epoch: live.epoch.next()? }));
        }
        let mut others = row.pending.ranges().iter();
        Some(others.next().map(|range| Run { group, job, spec, range: *range, others, epoch: Epoch(1) }))
    }

    /// The run without its first `count` tasks. `None` if no task remains.
    pub(crate) fn after(mut self, count: u32) -> Option<Run<'a>> {
        if count < self.range.count {
            let first = TaskId(self.range.first.0 + u64::from(count));
            self.range = TaskRange { first, count: self.range.count - count };
        } else {
            self.range = *self.others.next()?;
        }
        Some(self)
    }
}

impl<'a> Room<'a> {
    pub(crate) fn new(state: &'a State) -> Room<'a> {
        Room {
            state,
            open: None,
            moved: BTreeMap::new(),
            seats: CapacityIndex::default(),
            with_slots: state.seats.by_slots.len(),
            owns_index: false,
            skipped: 0,
            first_unchanged: BTreeMap::new(),
            unfit: Vec::new(),
            kinds: Vec::new(),
            devices: BTreeMap::new(),
            cards: BTreeMap::new(),
            probes: BTreeMap::new(),
            looked_at: 0,
            checked_for_quota: 0,
            rooms: BTreeMap::new(),
            claimed: BTreeSet::new(),
            reserved: BTreeMap::new(),
            end: End::default(),
            exclusion: Cell::new(None),
        }
    }

    /// Assigns tasks to a seat.
    pub(crate) fn take(
        &mut self,
        seat: &mut FreeCapacity,
        spec: &'a TaskSpec,
        count: u32,
    ) -> Option<Resources> {
        let total = multiplied(&spec.resources, count)?;
        for kind in spec.whole_devices() {
            let given = self.devices.entry((seat.worker, &kind.name)).or_default();
            *given = given.saturating_add(u64::from(kind.count).saturating_mul(u64::from(count)));
        }
        if let Some(part) = spec.options.card_part {
            let of_state = || self.state.shared_cards.get(&seat.worker).cloned().unwrap_or_default();
            let cards = self.cards.entry(seat.worker).or_insert_with(of_state);
            *self.devices.entry((seat.worker, GPU)).or_default() +=
                (0..count).filter(|_| cards.plan(part)).count() as u64;
        }
        if self.probes_left(spec, seat.worker) != u32::MAX {
            *self.probes.entry((seat.worker, spec.executor)).or_default() += count;
        }
        if self.open.as_ref().is_none_or(|(open, _)| open.worker != seat.worker) {
            self.settle();
            if self.owns_index || self.moved.contains_key(&seat.worker) {
                self.seats.set(seat, false);
            }
        }
        seat.slots_free -= count;
        self.with_slots -= usize::from(seat.slots_free == 0);
        seat.charge(&total);
        self.open = Some((*seat, spec));
        Some(total)
    }

    /// Writes the seat of the last placement into `moved` and `seats`.
    pub(crate) fn settle(&mut self) {
        if let Some((seat, _)) = self.open.take() {
            self.seats.set(&seat, true);
            self.moved.insert(seat.worker, seat);
        }
    }

    /// A shortcut that returns the seat of the last placement, if it has room for another task with the same
    /// requirements. It must still be the tightest fit, because it has only become fuller and no other seat has
    /// changed.
    pub(crate) fn fitting_again(&self, spec: &TaskSpec) -> Option<(FreeCapacity, u32)> {
        let (seat, last) = self.open.as_ref()?;
        let is_alike =
            core::ptr::eq(*last, spec) || (last.resources == spec.resources && last.is_of_same_kind(spec));
        if !is_alike
            || !self.reserved.is_empty()
            || seat.slots_free == 0
            || !self.fits_now(spec, seat)
            || self.is_excluded(seat.worker)
        {
            return None;
        }
        let limits = [self.times_devices_free(spec, seat.worker), self.probes_left(spec, seat.worker)];
        let count = limits.into_iter().fold(times_fitting(&spec.resources, &seat.free), u32::min);
        (count > 0).then_some((*seat, count))
    }

    /// Counts up to `count` tasks against their job's limit, if it has one. Returns how many the limit allows.
    pub(crate) fn take_of_job(&mut self, group: TaskId, count: u32) -> u32 {
        match self.limited_job(group).and_then(|job| self.rooms.get_mut(&job)) {
            Some(room) => {
                let count = count.min(*room);
                *room -= count;
                count
            }
            None => count,
        }
    }

    /// Whether a task with the same requirements and no more resources was found to fit nowhere.
    pub(crate) fn is_unfit(&self, spec: &TaskSpec) -> bool {
        self.unfit.iter().any(|unfit| unfit.suits_workers_of(spec))
    }

    /// Notes that a task fits nowhere.
    pub(crate) fn note_unfit(&mut self, spec: &'a TaskSpec) {
        if self.unfit.len() < UNPLACEABLE_CACHE_SIZE && self.exclusion.get().is_none() {
            self.unfit.push(spec);
        }
    }

    /// The seat with the tightest fit for a task, and the number of such tasks that fit there.
    pub(crate) fn fitting(
        &mut self,
        spec: &'a TaskSpec,
        rare: Option<&[WorkerId]>,
    ) -> Option<(FreeCapacity, u32)> {
        self.settle();
        let seat = match rare {
            Some(workers) => self.tightest_of(spec, workers),
            None => self.tightest(spec),
        }?;
        let devices = self.times_devices_free(spec, seat.worker);
        let probes = self.probes_left(spec, seat.worker);
        Some((seat, times_fitting(&spec.resources, &seat.free).min(devices.max(1)).min(probes)))
    }

    /// The job of a group, if it limits the number of its held tasks, runs a task again, or has a parked attempt.
    pub(crate) fn limited_job(&self, group: TaskId) -> Option<JobId> {
        if self.state.flows.is_empty() && self.state.reexecutions.is_empty() && self.state.parked.is_empty() {
            return None;
        }
        let job = self.state.groups.get(&group)?.job;
        let is_limited = self.state.flows.get(&job).is_some_and(|flow| flow.parallel.is_some());
        (is_limited || self.state.reexecutions.contains_key(&job) || self.state.has_parked(job))
            .then_some(job)
    }

    pub(crate) fn room_of_job(&mut self, group: TaskId) -> Option<u32> {
        let job = self.limited_job(group)?;
        let held = u32::try_from(self.state.jobs.get(&job)?.held()).unwrap_or(u32::MAX);
        let room = match self.state.flows.get(&job).and_then(|flow| flow.parallel) {
            _ if self.state.has_parked(job) => 0,
            Some(parallel) => parallel.saturating_sub(held),
            // Re-executions avoid each other's nodes. Each placement changes where the others may go, so a plan
            // places only one.
            None => 1,
        };
        Some(*self.rooms.entry(job).or_insert(room))
    }

    /// Whether any worker that takes tasks could run this one when empty. After [`QUOTA_WORKERS_CHECKED`] workers in this
    /// plan, the answer is no.
    pub(crate) fn is_suited_by_any(&mut self, tenant: crate::model::TenantId, spec: &TaskSpec) -> bool {
        let left = QUOTA_WORKERS_CHECKED.saturating_sub(self.checked_for_quota);
        let mut workers = self.state.workers.values().take(left);
        workers.any(|row| {
            self.checked_for_quota += 1;
            row.usable_slots() > 0 && row.suits(spec) && self.state.permits(tenant, row.owner())
        })
    }

    /// The workers that meet a task's requirements, if they are few enough to check each.
    pub(crate) fn rare_kind(&mut self, spec: &'a TaskSpec) -> Option<Vec<WorkerId>> {
        if spec.devices.is_empty() && spec.constraints == Constraints::default() && spec.options.is_empty() {
            return None;
        }
        let few = self.state.workers.len() / SPARSE_MATCH_RATIO;
        self.workers_of_kind(spec).filter(|workers| workers.len() < few).cloned()
    }

    /// The workers that meet a task's requirements, unless the plan has too many kinds of tasks.
    pub(super) fn workers_of_kind(&mut self, spec: &'a TaskSpec) -> Option<&Vec<WorkerId>> {
        let choice = spec.worker_choice();
        let position = match self.kinds.iter().position(|(other, _)| other.worker_choice() == choice) {
            Some(position) => position,
            None if self.kinds.len() >= CONSTRAINT_CACHE_SIZE => return None,
            None => {
                let of_kind = self.state.workers.iter().filter(|(_, row)| row.is_of_kind(spec));
                self.kinds.push((spec, of_kind.map(|(worker, _)| *worker).collect()));
                self.looked_at += self.state.workers.len();
                self.kinds.len() - 1
            }
        };
        self.kinds.get(position).map(|(_, workers)| workers)
    }

    /// A worker's seat with the changes of this plan, if it has a free slot and could run the task when empty.
    pub(crate) fn suitable(&self, spec: &TaskSpec, worker: WorkerId) -> Option<FreeCapacity> {
        let row = self.state.workers.get(&worker)?;
        let seat = self.moved.get(&worker).copied().unwrap_or_else(|| FreeCapacity::of(worker, row));
        (seat.slots_free > 0
            && row.suits(spec)
            && self.probes_left(spec, worker) > 0
            && !self.is_excluded(worker))
        .then_some(seat)
    }

    /// Whether a restricted worker excludes the task that is being placed.
    fn is_excluded(&self, worker: WorkerId) -> bool {
        let Some(exclusion) = self.end.applicant.and_then(|task| self.state.exclusion(worker, task)) else {
            return false;
        };
        self.exclusion.set(self.exclusion.get().max(Some(exclusion)));
        true
    }

    /// Like [`Room::suitable`], for a task that waits on the worker. Executors with a half-open breaker are excluded,
    /// because a probe has to start at once.
    pub(crate) fn suitable_to_wait(&self, spec: &TaskSpec, worker: WorkerId) -> Option<FreeCapacity> {
        self.suitable(spec, worker).filter(|_| self.probes_left(spec, worker) == u32::MAX)
    }

    /// The number of attempts that a worker's executor may still be given. [`u32::MAX`] without a breaker.
    pub(crate) fn probes_left(&self, spec: &TaskSpec, worker: WorkerId) -> u32 {
        if self.state.breakers.is_empty() {
            return u32::MAX;
        }
        match self.state.executor_room(worker, spec.executor) {
            u32::MAX => u32::MAX,
            room => room.saturating_sub(self.probes.get(&(worker, spec.executor)).copied().unwrap_or(0)),
        }
    }

    /// The number of such tasks for which a worker has free devices.
    pub(crate) fn times_devices_free(&self, spec: &TaskSpec, worker: WorkerId) -> u32 {
        if spec.devices.is_empty() {
            return u32::MAX;
        }
        let Some(row) = self.state.workers.get(&worker) else { return 0 };
        let times = spec.devices.iter().map(|needed| {
            let kind = row.devices.iter().find(|kind| kind.name == needed.name);
            let given = self.devices.get(&(worker, needed.name.as_str())).copied().unwrap_or(0);
            let free = kind
                .map_or(0, |kind| u64::from(kind.count).saturating_sub(kind.charged.saturating_add(given)));
            let free = match spec.options.card_part.filter(|_| needed.name == GPU) {
                Some(_) if self.claimed.contains(&worker) => 0,
                Some(part) => {
                    let cards = self.cards.get(&worker).or_else(|| self.state.shared_cards.get(&worker));
                    cards.unwrap_or(&SharedCards::default()).room_for(part, free)
                }
                None => free,
            };
            u32::try_from(free).unwrap_or(u32::MAX).checked_div(needed.count).unwrap_or(u32::MAX)
        });
        times.min().unwrap_or(u32::MAX)
    }

    /// Whether a task fits on a seat and can start at once.
    pub(crate) fn fits_now(&self, spec: &TaskSpec, seat: &FreeCapacity) -> bool {
        spec.resources.fits(&seat.free)
            && self.times_devices_free(spec, seat.worker) > 0
            && (self.reserved.is_empty()
                || self.reserved.get(&seat.worker).is_none_or(|kept| kept.admits(spec, self.end)))
    }

    pub(crate) fn tightest_of(&mut self, spec: &TaskSpec, workers: &[WorkerId]) -> Option<FreeCapacity> {
        self.looked_at += workers.len();
        let seats = workers.iter().filter_map(|worker| self.suitable(spec, *worker));
        seats
            .filter(|seat| self.fits_now(spec, seat))
            .min_by_key(|seat| (seat.free.cpu_millicores, seat.free.memory_bytes, seat.worker))
    }

    /// The seat with the least free cpu, then memory, on which a task can start at once.
    pub(crate) fn tightest(&mut self, spec: &TaskSpec) -> Option<FreeCapacity> {
        let from = (spec.resources.cpu_millicores, 0, WorkerId(0));
        let mut in_vain = 0;
        let mut fitting = |worker: WorkerId| {
            let seat = self.suitable(spec, worker).filter(|seat| self.fits_now(spec, seat));
            in_vain += usize::from(seat.is_none());
            seat
        };
        let moved = self
            .seats
            .by_free_resources
            .range(from..)
            .find_map(|key| fitting(key.2).map(|seat| (*key, seat)));
        let (mut untouched, mut skipped, mut first_unchanged) = (None, 0, None);
        let begin = self.first_unchanged.get(&from.0).copied().unwrap_or(from);
        for key in self.of_state().by_free_resources.range(begin..) {
            if self.moved.contains_key(&key.2) {
                skipped += 1;
                continue;
            }
            first_unchanged.get_or_insert(*key);
            if let Some(seat) = fitting(key.2) {
                untouched = Some((*key, seat));
                break;
            }
        }
        self.first_unchanged.insert(from.0, first_unchanged.unwrap_or(AFTER_ALL));
        self.skipped += skipped;
        self.looked_at += in_vain;
        moved.into_iter().chain(untouched).min_by_key(|(key, _)| *key).map(|(_, seat)| seat)
    }

    /// The state's index. Empty once this plan has its own copy.
    pub(crate) fn of_state(&self) -> &'a CapacityIndex {
        if self.owns_index { &NONE } else { &self.state.seats }
    }

    /// Switches to a private copy of the state's index once that pays. Until then, every search has to skip the seats
    /// that this plan has changed, which costs more with each placement. The copy is made when more seats have been
    /// skipped than the index has.
    pub(crate) fn copy_index_if_cheaper(&mut self) {
        if self.owns_index || self.skipped <= self.state.seats.by_free_resources.len() {
            return;
        }
        self.settle();
        // Building the sets from all keys at once is several times faster than inserting them one by one.
        let (moved, own, state) = (&self.moved, &self.seats, &self.state.seats);
        let rooms = state.by_free_resources.iter().filter(|key| !moved.contains_key(&key.2));
        let by_free_resources = own.by_free_resources.iter().chain(rooms).copied().collect();
        let slots = state.by_slots.iter().filter(|key| !moved.contains_key(&key.1));
        let by_slots = own.by_slots.iter().chain(slots).copied().collect();
        let loads = state.by_load.iter().filter(|key| !moved.contains_key(&key.1));
        let by_load = own.by_load.iter().chain(loads).copied().collect();
        self.seats = CapacityIndex { by_free_resources, by_slots, by_load, ..CapacityIndex::EMPTY };
        self.owns_index = true;
    }
}
