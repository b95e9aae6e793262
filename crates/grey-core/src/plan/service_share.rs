//! Fair share by service over time. The tenant with the least service over its weight goes next (`service.rs`). Within
//! a tenant the order is priority with age, then submission.
//!
//! A task goes to the worker with the tightest fit. If it fits nowhere, a full worker prefetches it and starts it as
//! soon as an attempt ends there. A worker prefetches as many short tasks as it completes within [`CONTROL_LOOP_US`],
//! beside its attempts that have turned out to be long.
//! All other tasks wait in the queue, where later tasks can still overtake them. A task that needs more room than 1
//! ending attempt leaves gets a reservation.

use core::cell::RefCell;
use core::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};

use super::reservation::{Reservation, needs_devices_of_several};
use super::room::{Room, Run, times_fitting};
use crate::capacity_index::{ByLoad, FULL, FreeCapacity};
use crate::command::{Placement, Plan};
use crate::ids::{TaskId, TaskRange, TenantId, WorkerId};
use crate::limits;
use crate::quota_room::QuotaRoom;
use crate::rows::Tenant;
use crate::service::{Charges, expected_us};
use crate::spec::{Resources, TaskSpec};
use crate::state::State;
use crate::waiting::{InOrder, Waiting};

/// The version in plans of this rule.
pub const VERSION: u16 = 5;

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
/// Kinds of a tenant's tasks that a plan skips because they cannot be placed. Real tenants have far fewer kinds.
const KINDS_PASSED_OVER: usize = 16_384;
/// Full workers that are checked for a task.
const MAX_FULL_WORKERS_CHECKED: usize = 32;
/// Attempts of a full worker that are checked to see whether a task fits once one of them has ended.
const MAX_OCCUPANTS_CHECKED: usize = 16;
/// Reservations of a plan. Further large tasks wait for the next plans.
const RESERVATIONS: usize = 16;
/// Tasks without room that a plan returns. They may replace prefetched tasks.
const BLOCKED_KEPT: usize = 64;
/// The first of these tasks, for which a worker stops prefetching short tasks.
const GIVES_WAY_TO: usize = 8;
/// Workers that are compared for a reservation.
const RESERVED_AMONG: usize = 4;

/// A tenant with waiting tasks. The lowest is next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    service: u128,
    /// Ties go to the tenant that holds the fewest tasks, then to the lowest id.
    held: u64,
    /// The position of the tenant among those with waiting tasks, which are in the order of their ids.
    place: usize,
}

/// A tenant with waiting tasks.
struct Place<'a> {
    tenant: TenantId,
    row: &'a Tenant,
    waiting: &'a Waiting,
    /// The position of its line, which begins with its first turn.
    line: Option<usize>,
}

/// A tenant's waiting tasks, without those that the plan has placed.
struct Line<'a> {
    tenant: TenantId,
    weight_milli: u32,
    waiting: InOrder<'a>,
    current: Option<Run<'a>>,
    /// No task of `current` has a shorter timeout.
    timeout_ms: u64,
    passed_over: usize,
    /// The room of the tenant's quota beside the placements of this plan.
    quota: QuotaRoom<'a>,
}

impl Line<'_> {
    /// Counts a kind that cannot be placed. `None` once there were too many.
    fn pass_over(&mut self) -> Option<()> {
        self.passed_over += 1;
        (self.passed_over <= KINDS_PASSED_OVER).then_some(())
    }
}

/// Waiting tasks for which the plan found no room. They are the first of their kind.
pub(super) struct Blocked<'a> {
    pub(super) tenant: TenantId,
    /// The tenant's service, including this plan.
    pub(super) service: u128,
    /// The service that the tenant is charged for 1 more task.
    pub(super) charge: u128,
    /// The rank of the tasks, and the first of them.
    pub(super) rank: (u64, TaskId),
    pub(super) spec: &'a TaskSpec,
    pub(super) expected_us: u64,
    pub(super) count: u32,
}

/// The result of a step of a plan for a tenant.
struct Step {
    /// `None` if a worker was reserved instead.
    placement: Option<Placement>,
    /// The service that the tenant is charged.
    service: u128,
}

/// The place of a task.
enum Choice {
    /// This worker, for at most this many tasks.
    Place(FreeCapacity, u32),
    /// No worker yet. One is reserved for the task.
    Reserve,
}

/// An unfinished plan.
pub(super) struct Planner<'a> {
    pub(super) room: Room<'a>,
    totals: [u64; 3],
    /// The resources of the task that the plan placed last on each worker, if it needs any.
    placed: BTreeMap<WorkerId, Resources>,
    /// The last entry of `placed`.
    last_placed: Option<(WorkerId, Resources)>,
    charges: Charges,
    /// The resources of each worker's long attempts, as far as the plan needed them.
    long_running: RefCell<BTreeMap<WorkerId, Resources>>,
    /// Whether each worker is stalled before this plan, as far as the plan needed it.
    stalled: RefCell<BTreeMap<WorkerId, bool>>,
    /// Tasks without room of the first tenants, at most [`BLOCKED_KEPT`].
    pub(super) blocked: Vec<Blocked<'a>>,
}

pub(super) fn plan(state: &State, budget: u32) -> Plan {
    Plan { version: VERSION, placements: Planner::new(state).fill(budget) }
}

impl<'a> Planner<'a> {
    pub(super) fn new(state: &'a State) -> Planner<'a> {
        let totals = state.totals.divisors();
        Planner {
            room: Room::new(state),
            totals,
            placed: BTreeMap::new(),
            last_placed: None,
            charges: Charges::default(),
            long_running: RefCell::default(),
            stalled: RefCell::default(),
            blocked: Vec::new(),
        }
    }

    /// Places waiting tasks, at most `budget` of them.
    pub(super) fn fill(&mut self, budget: u32) -> Vec<Placement> {
        let state = self.room.state;
        let mut left = budget.min(limits::PLAN_TASKS);
        let mut placements = Vec::new();
        if state.seats.is_empty() {
            return placements;
        }
        let (mut turns, mut places) = (Vec::new(), Vec::new());
        for (tenant, waiting) in &state.ready {
            let Some(row) = state.tenants.get(tenant) else { continue };
            let service = state.service_so_far(*tenant);
            // The mistake of favouring the tenant with the most service.
            #[cfg(feature = "mutants")]
            let service = match state.mutant {
                Some(crate::mutant::Mutant::FavourTheRich) => (u128::MAX / 2).saturating_sub(service),
                _ => service,
            };
            let (held, place) = (row.held_tasks, places.len());
            turns.push(Reverse(Turn { service, held, place }));
            places.push(Place { tenant: *tenant, row, waiting, line: None });
        }
        // Building the heap takes 1 pass over all waiting tenants. It sorts only those whose turn comes.
        let mut turns = BinaryHeap::from(turns);
        let mut lines: Vec<Line<'a>> = Vec::new();
        while left > 0 && placements.len() < limits::PLAN_PLACEMENTS && self.room.with_slots > 0 {
            // The next tenant is one of the two below the first one in the heap.
            let next = turns.as_slice().iter().skip(1).take(2).map(|next| next.0.service).min();
            let Some(mut first) = turns.peek_mut() else { break };
            let turn = &mut first.0;
            let Some(place) = places.get_mut(turn.place) else { break };
            let Place { tenant, row, waiting, .. } = *place;
            let line = *place.line.get_or_insert_with(|| {
                lines.push(Line {
                    tenant,
                    weight_milli: row.weight_milli,
                    waiting: waiting.iter(),
                    current: None,
                    timeout_ms: 0,
                    passed_over: 0,
                    quota: state.quota_room(tenant, row),
                });
                lines.len() - 1
            });
            let Some(line) = lines.get_mut(line) else { break };
            // The tenant goes on until it has as much service as the next one.
            let ahead = next.map(|service| service.saturating_sub(turn.service));
            let Some(step) = self.next_step(turn, line, left, ahead) else {
                PeekMut::pop(first);
                continue;
            };
            turn.service = turn.service.saturating_add(step.service);
            if let Some(placement) = step.placement {
                turn.held = turn.held.saturating_add(u64::from(placement.tasks.count));
                left -= placement.tasks.count;
                placements.push(placement);
            }
        }
        self.room.settle();
        placements
    }

    /// Places the tenant's next task that fits, and further ones of its run, at most `most`. `None` if none fits.
    fn next_step(
        &mut self,
        turn: &Turn,
        line: &mut Line<'a>,
        most: u32,
        ahead: Option<u128>,
    ) -> Option<Step> {
        let state = self.room.state;
        loop {
            if line.quota.is_full() {
                return None;
            }
            let (run, is_next) = match line.current.take() {
                Some(run) => (run, false),
                None => {
                    let (key, needs) = line.waiting.peek_with_needs()?;
                    let spec: &'a TaskSpec = match needs {
                        Some(needs) => {
                            line.timeout_ms = needs.timeout_ms;
                            &needs.spec
                        }
                        None => {
                            let spec = state.spec(key.group)?;
                            line.timeout_ms = spec.timeout_ms;
                            spec
                        }
                    };
                    match Run::next_of(state, key, spec)? {
                        Some(run) => (run, true),
                        None => {
                            line.waiting.next();
                            continue;
                        }
                    }
                }
            };
            if state.waits_for_secrets_key(run.spec) || self.room.room_of_job(run.group) == Some(0) {
                if is_next {
                    line.waiting.skip_kind();
                }
                line.pass_over()?;
                continue;
            }
            let within_quota = line.quota.times(run.spec);
            if within_quota == 0 {
                if line.quota.never_fits(run.spec).is_none() && self.room.is_suited_by_any(run.spec) {
                    line.quota.hold_back_for(run.spec);
                }
                if is_next {
                    line.waiting.skip_kind();
                }
                line.pass_over()?;
                continue;
            }
            let expected_us = self.expected_us(&run, line.timeout_ms);
            let choice = self.choose(run.spec, expected_us);
            let charge = self.charges.of(&run.spec.resources, expected_us, &self.totals, line.weight_milli);
            let Some(choice) = choice else {
                if self.blocked.len() < BLOCKED_KEPT {
                    let rank = state.groups.get(&run.group)?.rank();
                    self.blocked.push(Blocked {
                        tenant: line.tenant,
                        service: turn.service,
                        charge,
                        rank: (rank, run.range.first),
                        spec: run.spec,
                        expected_us,
                        count: run.range.count,
                    });
                }
                #[cfg(feature = "mutants")]
                if state.makes(crate::mutant::Mutant::StopAtTheUnfit) {
                    line.passed_over += KINDS_PASSED_OVER / 4 * run.range.count as usize;
                }
                line.pass_over()?;
                if is_next {
                    line.waiting.skip_kind();
                }
                continue;
            };
            if is_next {
                line.waiting.next();
            }
            let (range, epoch) = (run.range, run.epoch);
            let Choice::Place(mut seat, fitting) = choice else {
                // Later tasks of the tenant would take the quota, and the next plan would make no reservation.
                line.quota.take(run.spec, 1);
                line.current = run.after(1);
                return Some(Step { placement: None, service: charge });
            };
            // This many tasks take the tenant past the next one.
            let in_turn = match ahead {
                Some(ahead) if ahead < charge => 1,
                Some(ahead) => u32::try_from(ahead / charge + 1).unwrap_or(u32::MAX),
                None => u32::MAX,
            };
            let count =
                range.count.min(most).min(in_turn).min(seat.slots_free).min(fitting).min(within_quota);
            let count = self.room.take_of_job(run.group, count);
            self.take(&mut seat, run.spec, count)?;
            line.quota.take(run.spec, count);
            line.current = run.after(count);
            let placement =
                Placement { worker: seat.worker, tasks: TaskRange { first: range.first, count }, epoch };
            return Some(Step { placement: Some(placement), service: charge.saturating_mul(count.into()) });
        }
    }

    /// The expected run time of a run's tasks. None of them has a timeout below `timeout_ms`.
    fn expected_us(&self, run: &Run<'_>, timeout_ms: u64) -> u64 {
        let state = self.room.state;
        let of_job_us = expected_us(&state.job_service(run.job));
        if of_job_us <= timeout_ms.saturating_mul(1_000) {
            return of_job_us;
        }
        let timeout_ms = state.spec(run.group).map_or(timeout_ms, |spec| spec.timeout_ms);
        of_job_us.min(timeout_ms.saturating_mul(1_000))
    }

    fn take(&mut self, seat: &mut FreeCapacity, spec: &'a TaskSpec, count: u32) -> Option<()> {
        self.room.take(seat, spec, count)?;
        if spec.needs_room() {
            let placed = (seat.worker, spec.resources);
            if self.last_placed != Some(placed) {
                self.placed.insert(placed.0, placed.1);
                self.last_placed = Some(placed);
            }
        }
        if let Some(kept) = self.room.reserved.get_mut(&seat.worker) {
            kept.took(spec, self.room.ends_ms);
        }
        Some(())
    }

    fn choose(&mut self, spec: &'a TaskSpec, expected_us: u64) -> Option<Choice> {
        if let Some((seat, fitting)) = self.room.fitting_again(spec) {
            return Some(Choice::Place(seat, fitting));
        }
        let is_short = expected_us <= CONTROL_LOOP_US;
        // Short tasks can fit where others do not, even on a reserved worker.
        if !is_short && self.room.reserved.is_empty() && self.room.is_unfit(spec) {
            return None;
        }
        self.room.copy_index_if_cheaper();
        self.room.ends_ms = self.room.state.meta.time_ms.saturating_add(expected_us.div_ceil(1_000));
        let rare = self.room.rare_kind(spec);
        if let Some((seat, fitting)) = self.room.fitting(spec, rare.as_deref()) {
            let fitting = if self.room.reserved.contains_key(&seat.worker) { 1 } else { fitting };
            return Some(Choice::Place(seat, fitting));
        }
        let is_free = |seat: &&FreeCapacity| !self.room.reserved.contains_key(&seat.worker);
        // Mostly the least loaded worker of all prefetches the task.
        let first = if rare.is_none() { self.least_loaded_of_all(spec) } else { None };
        if let Some(choice) =
            first.iter().find(is_free).and_then(|seat| self.prefetch(seat, spec, expected_us))
        {
            return Some(choice);
        }
        let seats = self.least_loaded(spec, rare.as_deref());
        let is_free = |seat: &&FreeCapacity| !self.room.reserved.contains_key(&seat.worker);
        let prefetching =
            seats.iter().filter(is_free).find_map(|seat| self.prefetch(seat, spec, expected_us));
        if prefetching.is_some() {
            return prefetching;
        }
        if self.reserve(spec, &seats) {
            return Some(Choice::Reserve);
        }
        if !is_short {
            self.room.note_unfit(spec);
        }
        None
    }

    /// Places a task on a worker without room for it, if the worker may prefetch it.
    fn prefetch(&self, seat: &FreeCapacity, spec: &TaskSpec, expected_us: u64) -> Option<Choice> {
        // Short tasks beyond the first would keep a worker full for ever, so they stop for a task that goes before them.
        let waits_here = |first: &Blocked<'_>| {
            self.room.suitable_to_wait(first.spec, seat.worker).is_some()
                && self.room.times_devices_free(first.spec, seat.worker) > 0
        };
        let is_short = expected_us <= CONTROL_LOOP_US;
        let gives_way = is_short && self.blocked.iter().take(GIVES_WAY_TO).any(waits_here);
        let expected_us = if gives_way { CONTROL_LOOP_US + 1 } else { expected_us };
        let count = self.prefetched_by(seat, spec, expected_us);
        let is_stalled = || {
            let mut known = self.stalled.borrow_mut();
            *known.entry(seat.worker).or_insert_with(|| self.is_stalled(seat.worker, |_| false))
        };
        (count > 0 && (self.placed.contains_key(&seat.worker) || !is_stalled()))
            .then_some(Choice::Place(*seat, count))
    }

    /// Whether a worker has room for a task. If so, the room is taken.
    pub(super) fn finds_room(&mut self, spec: &'a TaskSpec, expected_us: u64) -> bool {
        self.room.ends_ms = self.room.state.meta.time_ms.saturating_add(expected_us.div_ceil(1_000));
        let rare = self.room.rare_kind(spec);
        let found = self.room.fitting(spec, rare.as_deref());
        let is_taken = found.is_some_and(|(mut seat, _)| self.take(&mut seat, spec, 1).is_some());
        self.room.settle();
        is_taken
    }

    /// The first worker that [`Planner::least_loaded`] returns if no kind of worker is rare.
    fn least_loaded_of_all(&self, spec: &TaskSpec) -> Option<FreeCapacity> {
        let suitable = |(_, worker): &ByLoad| self.room.suitable_to_wait(spec, *worker);
        let mut moved = self.room.seats.by_load.iter().take(MAX_FULL_WORKERS_CHECKED);
        let others = self.room.of_state().by_load.iter();
        let others = others.filter(|(_, worker)| !self.room.moved.contains_key(worker));
        let first = others.take(MAX_FULL_WORKERS_CHECKED).find_map(suitable);
        moved.find_map(suitable).into_iter().chain(first).min_by_key(|seat| (seat.load(), seat.worker))
    }

    /// Workers that could run a task but have no room for it yet, the least loaded first.
    fn least_loaded(&mut self, spec: &TaskSpec, rare: Option<&[WorkerId]>) -> Vec<FreeCapacity> {
        let mut in_vain = 0;
        let mut suitable = |worker: WorkerId| {
            let seat = self.room.suitable_to_wait(spec, worker);
            in_vain += usize::from(seat.is_none());
            seat
        };
        let mut seats: Vec<FreeCapacity> = match rare {
            Some(workers) => workers.iter().filter_map(|worker| suitable(*worker)).collect(),
            None => {
                let moved = self.room.seats.by_load.iter().take(MAX_FULL_WORKERS_CHECKED);
                let others = self.room.of_state().by_load.iter();
                let others = others.filter(|(_, worker)| !self.room.moved.contains_key(worker));
                let others = others.take(MAX_FULL_WORKERS_CHECKED);
                moved.chain(others).filter_map(|(_, worker)| suitable(*worker)).collect()
            }
        };
        self.room.looked_at += in_vain;
        seats.sort_unstable_by_key(|seat| (seat.load(), seat.worker));
        seats.truncate(MAX_FULL_WORKERS_CHECKED);
        seats
    }

    /// The number of such tasks that a full worker may hold beyond its running ones. 0 while their devices are in use,
    /// because the processor that is reserved for them would be idle meanwhile.
    pub(super) fn prefetched_by(&self, seat: &FreeCapacity, spec: &TaskSpec, expected_us: u64) -> u32 {
        match self.room.times_devices_free(spec, seat.worker) {
            0 => 0,
            _ => self.fitting_beyond(seat, spec, expected_us),
        }
    }

    /// Whether the attempts of a worker have run for [`STALLED_MS`], without those that `is_prefetched`.
    pub(super) fn is_stalled(&self, worker: WorkerId, is_prefetched: impl Fn(TaskId) -> bool) -> bool {
        let state = self.room.state;
        let is_old = |task: &TaskId| {
            let clock = state.live.get(task).and_then(|live| live.clock);
            clock.is_some_and(|clock| state.meta.time_ms.saturating_sub(clock.started_ms) >= STALLED_MS)
        };
        let Some(tasks) = state.occupants.get(&worker) else { return false };
        tasks.len() <= MAX_LONG_CHECKED && tasks.iter().all(|task| is_old(task) || is_prefetched(*task))
    }

    /// Like [`Planner::prefetched_by`], for processors, memory and disk only.
    pub(super) fn fitting_beyond(&self, seat: &FreeCapacity, spec: &TaskSpec, expected_us: u64) -> u32 {
        #[cfg(feature = "mutants")]
        if self.room.state.makes(crate::mutant::Mutant::PrefetchWithoutBound) {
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
        u32::from(seat.load() <= FULL && self.fits_after_one(seat, spec))
    }

    /// The resources of a worker's attempts that have run for [`LONG_RUN_MS`]. Short tasks cannot count on them, even if
    /// both belong to the same job: the durations of a job can differ widely from their mean.
    fn long_running(&self, worker: WorkerId) -> Resources {
        let state = self.room.state;
        *self.long_running.borrow_mut().entry(worker).or_insert_with(|| {
            let tasks = state.occupants.get(&worker).into_iter().flatten().take(MAX_LONG_CHECKED);
            let long = tasks.filter_map(|task| {
                let live = state.live.get(task)?;
                let ran_ms = state.meta.time_ms.saturating_sub(live.clock?.started_ms);
                let spec = state.specs.get(&live.group)?;
                (ran_ms >= LONG_RUN_MS).then_some(&spec.resources)
            });
            long.fold(Resources::default(), |sum, resources| sum.saturating_add(resources))
        })
    }

    /// Whether a task fits on a worker once one attempt has ended there.
    fn fits_after_one(&self, seat: &FreeCapacity, spec: &TaskSpec) -> bool {
        let state = self.room.state;
        let leaves_enough = |ending: &Resources| spec.resources.fits(&seat.free.saturating_add(ending));
        let of_state = state.occupants.get(&seat.worker).into_iter().flatten().take(MAX_OCCUPANTS_CHECKED);
        let of_state = of_state.filter_map(|task| {
            let live = state.live.get(task)?;
            state.specs.get(&live.group).map(|spec| &spec.resources)
        });
        of_state.chain(self.placed.get(&seat.worker)).any(leaves_enough)
    }

    /// Reserves the worker on which a task is expected to start first. Only for tasks that need more room than 1
    /// ending attempt leaves. All others find room in their turn.
    fn reserve(&mut self, spec: &TaskSpec, seats: &[FreeCapacity]) -> bool {
        if self.room.reserved.len() >= RESERVATIONS {
            return false;
        }
        let is_free = |seat: &&FreeCapacity| {
            // The state does not include the placements of this plan yet. The next plan checks these workers again.
            !self.room.reserved.contains_key(&seat.worker)
                && !self.placed.contains_key(&seat.worker)
                && (!self.fits_after_one(seat, spec)
                    || (self.room.times_devices_free(spec, seat.worker) == 0
                        && needs_devices_of_several(self.room.state, seat.worker, spec)))
        };
        let candidates = seats.iter().filter(is_free).take(RESERVED_AMONG);
        let reservations = candidates
            .filter_map(|seat| Some((seat.worker, Reservation::of(self.room.state, seat.worker, spec)?)));
        let first = reservations.min_by_key(|(worker, reservation)| (reservation.starts_ms, *worker));
        let Some((worker, reservation)) = first else { return false };
        self.room.reserved.insert(worker, reservation);
        true
    }
}
