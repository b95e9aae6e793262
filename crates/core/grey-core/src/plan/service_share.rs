//! The main loop of the planner, which shares the cluster by service over time. The tenant with the least service for
//! its weight goes next. Its tasks go by priority, which rises as they wait, and then by submission. Tenants that
//! wait for the same pool lend each other their turns (`pool_order.rs`).
//!
//! A task goes to the worker with the tightest fit. If it fits nowhere, a full worker may prefetch it
//! (`prefetch.rs`). All other tasks wait in the queue, where later tasks can still overtake them. If one finishing
//! attempt may not release enough room for a task, the task reserves a worker (`reservation.rs`).

use core::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};

use super::line::{Line, Lines, Queue, QueueId};
use super::pool_order::PoolOrder;
use super::prefetch::{CONTROL_LOOP_US, Candidate, Ending, Prefetches};
use super::reservation::{End, Reservation, needs_devices_of_several, sufficient};
use super::room::{Room, Run};
use crate::fair_share::{Charges, ReadyKey, expected_us, names_pool, pools_of};
use crate::model::{Placement, TaskId, TaskRange, TaskSpec, TenantId, WorkerId, limits};
use crate::state::State;
use crate::workers::{ByLoad, Exclusion, FULL, FreeCapacity, Plan};

/// The version of this scheduling rule, which every plan records.
pub const VERSION: u16 = 6;

/// Full workers that are checked for a task.
const MAX_FULL_WORKERS_CHECKED: usize = 32;

/// The most reservations in one plan. Further large tasks wait for a later plan.
const RESERVATIONS: usize = 16;

/// The most blocked tasks that a plan remembers. Revocation checks whether they should replace prefetched tasks.
const BLOCKED_KEPT: usize = 64;

/// How many groups a plan skips one by one because they would run past a worker's deadline. After that it skips whole
/// kinds, which is faster but can miss a shorter task.
const TOO_LONG_SKIPPED: usize = 256;

/// Workers that are compared for a reservation.
const RESERVED_AMONG: usize = 4;

/// A waiting tenant's position in the order of turns. The lowest goes next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    service: u128,
    /// Ties go to the tenant that holds the fewest tasks, then to the lowest id.
    held: u64,
    /// The place of the tenant in [`Lines`].
    place: usize,
}

/// Waiting tasks for which the plan found no room. Only the first run of each kind is recorded.
#[derive(Clone, Copy)]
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
    /// See [`Candidate::stays_queued`].
    pub(super) stays_queued: bool,
    pub(super) count: u32,
}

/// A turn in which a task that needs a pool was not placed. Once there is room, a rival in that pool may borrow the
/// turn.
pub(super) struct Lender<'a> {
    pub(super) tenant: TenantId,
    pub(super) service: u128,
    pub(super) spec: &'a TaskSpec,
}

/// The result of a step of a plan for a tenant.
struct Step {
    /// The number of placed tasks; 0 if workers were reserved instead.
    count: u32,
    /// The service that the tenant of the tasks is charged.
    service: u128,
    /// The place of that tenant in [`Lines`]. If the turn was lent, this is the borrower.
    place: usize,
}

/// Where a task goes.
enum Choice {
    /// This worker, for at most this many tasks.
    Place(FreeCapacity, u32),
    /// No worker yet. This one is reserved for the task.
    Reserve(WorkerId),
    /// These workers, each for this many members of a gang.
    PlaceGang(Vec<(FreeCapacity, u32)>),
    /// No workers yet. These are to be reserved for a gang.
    ReserveGang(Vec<(WorkerId, Reservation)>),
}

impl Choice {
    /// The worker of the first task.
    fn worker(&self) -> Option<WorkerId> {
        match self {
            Choice::Place(FreeCapacity { worker, .. }, _) | Choice::Reserve(worker) => Some(*worker),
            Choice::PlaceGang(seats) => seats.first().map(|(seat, _)| seat.worker),
            Choice::ReserveGang(reservations) => reservations.first().map(|(worker, _)| *worker),
        }
    }
}

/// The next tasks of a queue, and the place that the plan has found for them.
struct Offer<'a> {
    key: &'a ReadyKey,
    run: Run<'a>,
    choice: Choice,
    expected_us: u64,
    /// The service that the tenant is charged for 1 task.
    charge: u128,
    within_quota: u32,
    /// Whether a quota or the job limits the number of attempts.
    has_limit: bool,
    /// The service of the tenant whose turn this is.
    service: u128,
}

/// The reason why a queue has no [`Offer`].
enum NoOffer {
    /// Its next tasks were skipped. Others may fit.
    Skipped,
    /// The plan places no more tasks of the tenant.
    Ended,
}

/// An unfinished plan.
pub(super) struct Planner<'a> {
    pub(super) room: Room<'a>,
    pub(super) placements: Vec<Placement>,
    /// Workers that were checked for gangs.
    pub(super) checked_for_gangs: usize,
    skipped_as_too_long: usize,
    totals: [u64; 3],
    /// The task that the plan placed last on each worker, if it needs room.
    pub(super) placed: BTreeMap<WorkerId, Ending>,
    /// The latest write to `placed`, kept to avoid repeating it.
    last_placed: Option<(WorkerId, Ending)>,
    charges: Charges,
    /// Built on first use, so that plans without pools do not pay for it.
    pool_order: Option<PoolOrder>,
    pub(super) prefetches: Prefetches,
    /// The first tasks that found no room, in the order of turns, at most [`BLOCKED_KEPT`].
    pub(super) blocked: Vec<Blocked<'a>>,
    /// The smallest tasks that found no room, at most [`BLOCKED_KEPT`]. A task is left out if another one in the list
    /// would fit wherever it does.
    pub(super) smallest_blocked: Vec<(TenantId, &'a TaskSpec)>,
    /// Caches the workers of each set of owners that a tenant permits.
    permitted_workers: BTreeMap<&'a [String], Vec<WorkerId>>,
    smallest_disk_bytes: Option<u64>,
    /// The task for which each reserved worker is kept.
    pub(super) reserved_for: BTreeMap<WorkerId, Blocked<'a>>,
    /// The first turns in which a task that needs a pool was not placed, at most [`BLOCKED_KEPT`].
    pub(super) lenders: Vec<Lender<'a>>,
}

pub(super) fn plan(state: &State, budget: u32) -> Plan {
    Plan { version: VERSION, placements: Planner::new(state).fill(budget) }
}

/// The service that a plan charges each tenant for its reservations. A reservation uses up a turn just as a placement
/// does, but the log does not record it, so it has to be computed by planning.
pub fn reserved_service(state: &State) -> BTreeMap<TenantId, u128> {
    let (mut planner, mut sums) = (Planner::new(state), BTreeMap::<TenantId, u128>::new());
    planner.fill(limits::PLAN_TASKS);
    for task in planner.reserved_for.values() {
        let sum = sums.entry(task.tenant).or_default();
        *sum = sum.saturating_add(task.charge);
    }
    sums
}

/// The workers that a plan reserves. Only tasks that end in time, or leave enough room, can go there.
pub fn reserved_workers(state: &State) -> Vec<WorkerId> {
    let mut planner = Planner::new(state);
    planner.fill(limits::PLAN_TASKS);
    planner.reserved_for.into_keys().collect()
}

/// Returns the first run of a queue without removing it.
fn next_run<'a>(state: &'a State, queue: &mut Queue<'a>) -> Result<(&'a ReadyKey, Run<'a>), NoOffer> {
    let (key, needs) = queue.waiting.peek_with_needs().ok_or(NoOffer::Ended)?;
    let spec: &'a TaskSpec = match needs {
        Some(needs) => &needs.spec,
        None => state.spec(key.group).ok_or(NoOffer::Ended)?,
    };
    queue.timeout_ms = needs.map_or(spec.timeout_ms, |needs| needs.timeout_ms);
    let Some(run) = Run::next_of(state, key, spec).ok_or(NoOffer::Ended)? else {
        queue.waiting.next();
        return Err(NoOffer::Skipped);
    };
    Ok((key, run))
}

impl<'a> Planner<'a> {
    pub(super) fn new(state: &'a State) -> Planner<'a> {
        let totals = state.totals.divisors();
        Planner {
            room: Room::new(state),
            placements: Vec::new(),
            checked_for_gangs: 0,
            skipped_as_too_long: 0,
            totals,
            placed: BTreeMap::new(),
            last_placed: None,
            charges: Charges::default(),
            pool_order: None,
            prefetches: Prefetches::default(),
            blocked: Vec::new(),
            smallest_blocked: Vec::new(),
            permitted_workers: BTreeMap::new(),
            smallest_disk_bytes: None,
            reserved_for: BTreeMap::new(),
            lenders: Vec::new(),
        }
    }

    /// Places waiting tasks, at most `budget` of them.
    pub(super) fn fill(&mut self, budget: u32) -> Vec<Placement> {
        let state = self.room.state;
        let mut left = budget.min(limits::PLAN_TASKS);
        if state.seats.is_empty() {
            return Vec::new();
        }
        let mut lines = Lines::new(state);
        lines.after_claims = self.place_claims();
        let turns = lines.tenants().enumerate().map(|(place, (tenant, row, _))| {
            let service = state.service_so_far(tenant);
            // The mistake of favouring the tenant with the most service.
            #[cfg(feature = "mutants")]
            let service = match state.mutant {
                Some(crate::Mutant::FavourTheRich) => (u128::MAX / 2).saturating_sub(service),
                _ => service,
            };
            Reverse(Turn { service, held: row.held_tasks, place })
        });
        // Building the heap takes 1 pass over all waiting tenants. It sorts only those whose turn comes.
        let mut turns: BinaryHeap<_> = turns.collect();
        while left > 0 && self.placements.len() < limits::PLAN_PLACEMENTS && self.room.with_slots > 0 {
            // The runner-up is one of the two children of the heap's root.
            let next = turns.as_slice().iter().skip(1).take(2).map(|next| next.0.service).min();
            let Some(mut first) = turns.peek_mut() else { break };
            let turn = &mut first.0;
            let Some(line) = lines.line(turn.place) else { break };
            if line.borrowed > 0 {
                turn.service = turn.service.saturating_add(core::mem::take(&mut line.borrowed));
                continue;
            }
            // The tenant keeps its turn until its service has caught up with the runner-up's.
            let ahead = next.map(|service| service.saturating_sub(turn.service));
            let step = match self.next_step(turn, &mut lines, left, ahead) {
                Ok(step) => step,
                Err(NoOffer::Skipped) => continue,
                Err(NoOffer::Ended) => {
                    PeekMut::pop(first);
                    continue;
                }
            };
            if step.place == turn.place {
                turn.service = turn.service.saturating_add(step.service);
                turn.held = turn.held.saturating_add(step.count.into());
            } else if let Some(line) = lines.line(step.place) {
                line.borrowed = line.borrowed.saturating_add(step.service);
            }
            // A gang is placed whole, even if that exceeds the budget.
            left = left.saturating_sub(step.count);
        }
        self.room.settle();
        core::mem::take(&mut self.placements)
    }

    /// Plays one turn. It places up to `most` tasks from the tenant's next run, or lends the turn to a rival in the
    /// same pool.
    fn next_step(
        &mut self,
        turn: &Turn,
        lines: &mut Lines<'a>,
        most: u32,
        ahead: Option<u128>,
    ) -> Result<Step, NoOffer> {
        let state = self.room.state;
        let line = lines.line(turn.place).ok_or(NoOffer::Ended)?;
        let queue = line.first_queue();
        let offer = self.offer(line, queue, turn.service)?;
        // The number of tasks after which the tenant has more service than the runner-up.
        let in_turn = match ahead {
            Some(ahead) if ahead < offer.charge => 1,
            Some(ahead) => u32::try_from(ahead / offer.charge + 1).unwrap_or(u32::MAX),
            None => u32::MAX,
        };
        let pools = pools_of(offer.run.spec);
        if pools.is_empty() || !state.counts_pools() {
            return self.accept(line, (turn.place, queue), offer, most.min(in_turn));
        }
        let worker = offer.choice.worker().and_then(|worker| state.workers.get(&worker));
        let order = self.pool_order.get_or_insert_with(|| PoolOrder::new(state, lines));
        let rival = worker.and_then(|row| order.rival(state, lines, (turn.place, &pools), row));
        let most = if order.is_contested(turn.place, &pools) { 1 } else { most.min(in_turn) };
        let line = lines.line(turn.place).ok_or(NoOffer::Ended)?;
        let Some((place, of_rival)) = rival else {
            return self.accept(line, (turn.place, queue), offer, most);
        };
        if let Choice::Reserve(worker) = offer.choice {
            self.room.reserved.remove(&worker);
            self.reserved_for.remove(&worker);
        }
        line.queue(queue).current = Some((offer.key, offer.run));
        let line = lines.line(place).ok_or(NoOffer::Ended)?;
        let offer = self.offer(line, Some(of_rival), turn.service);
        offer.and_then(|offer| self.accept(line, (place, Some(of_rival)), offer, 1)).map_err(|reason| {
            if let NoOffer::Ended = reason {
                line.pool_queues.clear();
            }
            NoOffer::Skipped
        })
    }

    /// Finds a worker for the next tasks of a queue, and takes them out of the queue. `service` belongs to the tenant
    /// whose turn it is, which is the lender if the turn is borrowed.
    fn offer(&mut self, line: &mut Line<'a>, id: QueueId, service: u128) -> Result<Offer<'a>, NoOffer> {
        let state = self.room.state;
        if !line.is_open() {
            self.prefetches.limited_tenants.entry(line.tenant).or_insert(service);
            return Err(NoOffer::Ended);
        }
        let queue = line.queue(id);
        let is_next = queue.current.is_none();
        let (key, run) = match queue.current.take() {
            Some(current) => current,
            None => next_run(state, queue)?,
        };
        let timeout_ms = queue.timeout_ms;
        let pass_over = |line: &mut Line<'a>| {
            line.passed_over += 1;
            if is_next {
                line.queue(id).waiting.skip_kind();
            }
            Err(NoOffer::Skipped)
        };
        if state.waits_for_secrets_key(run.spec) {
            return pass_over(line);
        }
        let room_of_job = self.room.room_of_job(run.group);
        let members = run.spec.members();
        if room_of_job.is_some_and(|room| room < members) {
            self.prefetches.limited_jobs.entry(run.job).or_insert(service);
            return pass_over(line);
        }
        let within_quota = line.quota.times(run.spec);
        if within_quota < members {
            if line.quota.never_fits(run.spec).is_none() && self.room.is_suited_by_any(line.tenant, run.spec)
            {
                line.quota.hold_back_for(run.spec);
                self.prefetches.limited_tenants.entry(line.tenant).or_insert(service);
            }
            return pass_over(line);
        }
        let expected_us = self.expected_us(&run, timeout_ms);
        let charge = self.charges.of(&run.spec.resources, expected_us, &self.totals, line.weight_milli);
        let stays_queued =
            within_quota == 1 || room_of_job == Some(1) || state.interruptions.contains_key(&run.range.first);
        let choice = self.choose(
            run.group,
            &Candidate { tenant: line.tenant, service, spec: run.spec, expected_us, stays_queued },
        );
        if !matches!(choice, Some(Choice::Place(..) | Choice::PlaceGang(_)))
            && self.lenders.len() < BLOCKED_KEPT
            && state.counts_pools()
            && names_pool(&run.spec.devices, &run.spec.constraints)
        {
            self.lenders.push(Lender { tenant: line.tenant, service, spec: run.spec });
        }
        let blocked = || Blocked {
            tenant: line.tenant,
            service,
            charge,
            rank: (key.rank, run.range.first),
            spec: run.spec,
            expected_us,
            stays_queued,
            count: run.range.count,
        };
        if let Some(Choice::Reserve(worker)) = choice {
            self.reserved_for.insert(worker, blocked());
        }
        let Some(choice) = choice else {
            // The task would run past a worker's deadline. Skip only its group, as a shorter task of the same kind
            // may follow.
            if self.room.exclusion.get() == Some(Exclusion::Deadline)
                && self.skipped_as_too_long < TOO_LONG_SKIPPED
            {
                self.skipped_as_too_long += 1;
                if is_next {
                    line.queue(id).waiting.next();
                }
                return Err(NoOffer::Skipped);
            }
            if self.blocked.len() < BLOCKED_KEPT {
                self.blocked.push(blocked());
            }
            self.note_smallest((line.tenant, run.spec));
            #[cfg(feature = "mutants")]
            if state.makes(crate::Mutant::StopAtTheUnfit) {
                line.passed_over += super::line::KINDS_PASSED_OVER / 4 * run.range.count as usize;
            }
            return pass_over(line);
        };
        if is_next {
            line.queue(id).waiting.next();
        }
        let has_limit = within_quota < u32::MAX || room_of_job.is_some();
        Ok(Offer { key, run, choice, expected_us, charge, within_quota, has_limit, service })
    }

    fn note_smallest(&mut self, task: (TenantId, &'a TaskSpec)) {
        let state = self.room.state;
        let covers = |one: &(TenantId, &TaskSpec), other: &(TenantId, &TaskSpec)| {
            one.1.suits_workers_of(other.1) && state.permits_workers_of(one.0, other.0)
        };
        if self.smallest_blocked.iter().any(|known| covers(known, &task)) {
            return;
        }
        self.smallest_blocked.retain(|known| !covers(&task, known));
        if self.smallest_blocked.len() < BLOCKED_KEPT {
            self.smallest_blocked.push(task);
        }
    }

    /// Places at most `most` tasks of an offer, and returns the others to their queue.
    fn accept(
        &mut self,
        line: &mut Line<'a>,
        (place, queue): (usize, QueueId),
        offer: Offer<'a>,
        most: u32,
    ) -> Result<Step, NoOffer> {
        let Offer { key, run, choice, expected_us, charge, within_quota, has_limit, service } = offer;
        let members = run.spec.members();
        let (placed, count) = match choice {
            // A reservation counts against the quota. Otherwise the tenant's later tasks would use the quota up, and
            // the large task would lose its reservation in the next plan.
            Choice::Reserve(_) => (0, 1),
            Choice::ReserveGang(reservations) => {
                let (tenant, rank, spec) = (line.tenant, (key.rank, run.group), run.spec);
                let gang = Blocked {
                    tenant,
                    service,
                    charge,
                    rank,
                    spec,
                    expected_us,
                    stays_queued: false,
                    count: 1,
                };
                self.reserved_for.extend(reservations.iter().map(|(worker, _)| (*worker, gang)));
                self.room.reserved.extend(reservations);
                (0, members)
            }
            Choice::PlaceGang(seats) => {
                self.place_gang(&run, seats, expected_us).ok_or(NoOffer::Ended)?;
                (members, members)
            }
            Choice::Place(mut seat, fitting) => {
                let count = run.range.count.min(most).min(seat.slots_free).min(fitting).min(within_quota);
                let count = self.room.take_of_job(run.group, count);
                self.take(&mut seat, (run.spec, expected_us), count).ok_or(NoOffer::Ended)?;
                if has_limit {
                    self.prefetches
                        .placed_limited
                        .entry(seat.worker)
                        .or_default()
                        .insert((line.tenant, run.job));
                }
                let tasks = TaskRange { first: run.range.first, count };
                self.placements.push(Placement { worker: seat.worker, tasks, epoch: run.epoch });
                (count, count)
            }
        };
        line.quota.take(run.spec, count);
        if let Some(order) = &mut self.pool_order {
            for used in pools_of(run.spec) {
                let one = used.service(expected_us, self.totals, line.weight_milli);
                order.charge(place, used.pool, one.saturating_mul(count.into()));
            }
        }
        line.queue(queue).current = run.after(count).map(|run| (key, run));
        Ok(Step { count: placed, service: charge.saturating_mul(count.into()), place })
    }

    /// The expected run time of a run's tasks. None of them has a timeout below `timeout_ms`.
    pub(super) fn expected_us(&self, run: &Run<'_>, timeout_ms: u64) -> u64 {
        let state = self.room.state;
        let of_job_us = expected_us(&state.job_service(run.job));
        if of_job_us <= timeout_ms.saturating_mul(1_000) {
            return of_job_us;
        }
        let timeout_ms = state.spec(run.group).map_or(timeout_ms, |spec| spec.timeout_ms);
        of_job_us.min(timeout_ms.saturating_mul(1_000))
    }

    pub(super) fn end_of(&self, group: TaskId, expected_us: u64) -> End {
        let state = self.room.state;
        // Only reservations need the job, so the lookup is skipped when there are none.
        let job = (!self.room.reserved.is_empty()).then(|| Some(state.groups.get(&group)?.job)).flatten();
        let after = |duration_ms: u64| state.meta.time_ms.saturating_add(duration_ms);
        End {
            time_ms: after(expected_us.div_ceil(1_000)),
            measured_by: job.filter(|job| state.job_service(*job).ended > 0),
            latest_ms: job
                .and_then(|_| state.spec(group))
                .map(|spec| after(spec.timeout_ms.saturating_add(spec.options.stop_grace_ms.unwrap_or(0)))),
            applicant: if state.has_exclusions() { state.applicant(group) } else { None },
        }
    }

    pub(super) fn take(
        &mut self,
        seat: &mut FreeCapacity,
        (spec, expected_us): (&'a TaskSpec, u64),
        count: u32,
    ) -> Option<()> {
        if !spec.resources.fits(&seat.free) && seat.load() <= FULL {
            self.prefetches.free_before.insert(seat.worker, seat.free);
        }
        self.room.take(seat, spec, count)?;
        if spec.needs_room() {
            let placed =
                (seat.worker, Ending { resources: spec.resources, duration_ms: expected_us / 1_000 });
            if self.last_placed != Some(placed) {
                self.placed.insert(placed.0, placed.1);
                self.last_placed = Some(placed);
            }
        }
        if let Some(kept) = self.room.reserved.get_mut(&seat.worker) {
            kept.took(spec, self.room.end);
        }
        Some(())
    }

    fn choose(&mut self, group: TaskId, task: &Candidate<'a>) -> Option<Choice> {
        let Candidate { spec, expected_us, .. } = *task;
        if self.room.state.has_exclusions() {
            self.room.exclusion.set(None);
            self.room.end = self.end_of(group, expected_us);
        }
        if spec.options.gang.is_some() {
            self.room.end = self.end_of(group, expected_us);
            return match self.seats_for(spec).into_values().find(|seats| seats.roster.missing() == 0) {
                Some(seats) => Some(Choice::PlaceGang(seats.workers)),
                None if self.room.reserved.len() >= RESERVATIONS => None,
                None => self.reserve_for_gang(group, spec).map(Choice::ReserveGang),
            };
        }
        let large = self.large_workers(task);
        // Prefer a worker that already has the task's input, but only if the task can start there at once.
        if let Some(workers) =
            self.room.state.workers_with_input(task.tenant, group).filter(|_| large.is_none())
        {
            self.room.end = self.end_of(group, expected_us);
            if let Some(choice) = self.place_among(spec, Some(workers)) {
                return Some(choice);
            }
        }
        if let Some((seat, fitting)) = self.room.fitting_again(spec).filter(|_| large.is_none()) {
            return Some(Choice::Place(seat, fitting));
        }
        let is_short = expected_us <= CONTROL_LOOP_US;
        // This shortcut is not for short tasks, which can be prefetched or backfill where a long task of the same
        // size cannot.
        if !is_short && self.room.reserved.is_empty() && self.room.is_unfit(spec) {
            return None;
        }
        self.room.copy_index_if_cheaper();
        self.room.end = self.end_of(group, expected_us);
        let suits_any_disk = large.is_none();
        let rare = large.or_else(|| self.room.rare_kind(spec)).or_else(|| self.rare_owners(task.tenant));
        if let Some(choice) = self.place_among(spec, rare.as_deref()) {
            return Some(choice);
        }
        let prefetch = |planner: &Planner<'_>, seat: &FreeCapacity| {
            Some(Choice::Place(*seat, planner.prefetch(seat, task)?))
        };
        // Try the least loaded worker before building a list, because it usually takes the task.
        let first = if rare.is_none() { self.least_loaded_of_all(spec) } else { None };
        let is_free = |seat: &&FreeCapacity| !self.room.reserved.contains_key(&seat.worker);
        if let Some(choice) = first.iter().find(is_free).and_then(|seat| prefetch(self, seat)) {
            return Some(choice);
        }
        let mut seats = self.least_loaded(spec, rare.as_deref());
        // The least loaded workers of the cluster may all be idle ones of other partitions.
        if seats.is_empty()
            && rare.is_none()
            && (spec.options.placement.is_some() || spec.partition().is_some())
            && let Some(workers) = self.room.workers_of_kind(spec).cloned()
        {
            seats = self.least_loaded(spec, Some(&workers));
        }
        let is_free = |seat: &&FreeCapacity| !self.room.reserved.contains_key(&seat.worker);
        let prefetching = seats.iter().filter(is_free).find_map(|seat| prefetch(self, seat));
        if prefetching.is_some() {
            return prefetching;
        }
        if let Some(worker) = self.reserve(spec, group, &seats) {
            return Some(Choice::Reserve(worker));
        }
        if !is_short && suits_any_disk {
            self.room.note_unfit(spec);
        }
        None
    }

    /// The workers whose disk can hold a task with its inputs, if there are any and others cannot.
    fn large_workers(&mut self, task: &Candidate<'a>) -> Option<Vec<WorkerId>> {
        let state = self.room.state;
        let input_bytes = Some(task.spec.input_bytes()).filter(|bytes| *bytes > 0)?;
        let needed_bytes = input_bytes.saturating_add(task.spec.resources.disk_bytes);
        let smallest = || state.workers.values().map(|row| row.capacity.disk_bytes).min().unwrap_or(0);
        if needed_bytes <= *self.smallest_disk_bytes.get_or_insert_with(smallest) {
            return None;
        }
        self.room.looked_at += state.workers.len();
        let large = state.workers.iter().filter(|(_, row)| {
            row.capacity.disk_bytes >= needed_bytes
                && row.usable_slots() > 0
                && row.suits(task.spec)
                && state.permits(task.tenant, row.owner())
        });
        Some(Vec::from_iter(large.map(|(worker, _)| *worker))).filter(|workers| !workers.is_empty())
    }

    /// The workers that a tenant permits, if they are so few that the least loaded ones of the cluster may include none.
    fn rare_owners(&mut self, tenant: TenantId) -> Option<Vec<WorkerId>> {
        let state = self.room.state;
        let workers =
            self.permitted_workers.entry(state.tenant_owners.get(&tenant)?.as_slice()).or_insert_with(|| {
                self.room.looked_at += state.workers.len();
                state.workers.keys().copied().filter(|worker| state.permits_worker(tenant, *worker)).collect()
            });
        // If the task fits on none of these workers, another tenant's task of the same kind may still fit elsewhere.
        // This mark keeps the kind from being remembered as unfit.
        self.room.exclusion.set(self.room.exclusion.get().max(Some(Exclusion::Owner)));
        (workers.len() < state.workers.len() / 2).then(|| workers.clone())
    }

    /// The tightest fit among some workers, or among all.
    fn place_among(&mut self, spec: &'a TaskSpec, workers: Option<&[WorkerId]>) -> Option<Choice> {
        let (seat, fitting) = self.room.fitting(spec, workers)?;
        Some(Choice::Place(seat, if self.room.reserved.contains_key(&seat.worker) { 1 } else { fitting }))
    }

    /// Whether a worker has room for a task. If so, the room is taken.
    pub(super) fn finds_room(&mut self, spec: &'a TaskSpec, group: TaskId, expected_us: u64) -> bool {
        self.room.end = self.end_of(group, expected_us);
        let rare = self.room.rare_kind(spec);
        let found = self.room.fitting(spec, rare.as_deref());
        let is_taken =
            found.is_some_and(|(mut seat, _)| self.take(&mut seat, (spec, expected_us), 1).is_some());
        self.room.settle();
        is_taken
    }

    /// The first worker that [`Planner::least_loaded`] returns if no kind of worker is rare.
    fn least_loaded_of_all(&mut self, spec: &TaskSpec) -> Option<FreeCapacity> {
        let mut skipped = 0;
        let is_unchanged = |(_, worker): &&ByLoad| {
            let has_moved = self.room.moved.contains_key(worker);
            skipped += usize::from(has_moved);
            !has_moved
        };
        let suitable = |(_, worker): &ByLoad| self.room.suitable_to_wait(spec, *worker);
        let mut moved = self.room.seats.by_load.iter().take(MAX_FULL_WORKERS_CHECKED);
        let others = self.room.of_state().by_load.iter().filter(is_unchanged);
        let first = others.take(MAX_FULL_WORKERS_CHECKED).find_map(suitable);
        let found =
            moved.find_map(suitable).into_iter().chain(first).min_by_key(|seat| (seat.load(), seat.worker));
        // A plan that prefetches on every worker then gets its own index.
        self.room.skipped += skipped;
        found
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

    /// Reserves the worker on which a task is expected to start first. A task that fits whichever attempt finishes
    /// next needs no reservation, because it will find room in its turn.
    fn reserve(&mut self, spec: &TaskSpec, group: TaskId, seats: &[FreeCapacity]) -> Option<WorkerId> {
        if self.room.reserved.len() >= RESERVATIONS {
            return None;
        }
        let is_free = |seat: &&FreeCapacity| {
            // The state does not include the placements of this plan yet. The next plan checks these workers again.
            !self.room.reserved.contains_key(&seat.worker)
                && !self.placed.contains_key(&seat.worker)
                && (!self.fits_after_each(seat.worker, &seat.free, spec)
                    || (spec.devices.is_empty()
                        && !self.fits_after_each(
                            seat.worker,
                            &sufficient(&seat.free, &spec.resources),
                            spec,
                        ))
                    || match self.room.times_devices_free(spec, seat.worker) {
                        0 => needs_devices_of_several(self.room.state, seat.worker, spec),
                        // The devices are free but the rest is not. A stalled worker does not prefetch the task, so
                        // without a reservation other tasks would take the devices in the meantime.
                        _ => !spec.devices.is_empty(),
                    })
        };
        let state = self.room.state;
        let of = |seat: &FreeCapacity| Some((seat.worker, Reservation::of(state, seat.worker, spec, group)?));
        let reservations = seats.iter().filter(is_free).filter_map(of).take(RESERVED_AMONG);
        let first = reservations.min_by_key(|(worker, reservation)| (reservation.starts_ms, *worker));
        let (worker, reservation) = first?;
        self.room.reserved.insert(worker, reservation);
        Some(worker)
    }
}
