//! The planning rule of feature levels below [`crate::SERVICE_LEVEL`]. Tenants take turns by weighted
//! dominant-resource fairness over the resources that their tasks hold (Ghodsi et al., NSDI 2011). A task goes to the
//! worker with the tightest fit. If all workers are full, it waits on the one with the most free slots.

use core::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use crate::fair_share::InOrder;
use crate::model::{Placement, Resources, TaskRange, TaskSpec, TenantId, WorkerId, limits};
use crate::plan::{Room, Run};
use crate::state::State;
use crate::tenants::Tenant;
use crate::workers::{BySlots, FreeCapacity, Plan};

/// The version in plans of this rule.
const VERSION: u16 = 3;

/// Tasks that a tenant may place in 1 turn while others wait. It limits the deviation from a fair share.
const TURN_TASKS: u32 = 64;

/// Waiting tasks, or runs of them, that a plan may skip because they cannot be placed. It limits the cost of a plan
/// when most of them do not fit.
const MAX_SKIPPED_RUNS: u32 = 16_384;

/// This many rejected workers use up as much of the skip budget as 1 skipped task.
const REJECTED_WORKERS_PER_SKIP: usize = 64;

/// A tenant with the placements of the plan so far.
struct Line<'a> {
    weight_milli: u32,
    usage: Resources,
    held: u64,
    waiting: InOrder<'a>,
    current: Option<Run<'a>>,
    /// Whether the mistake `FavourTheRich` is active.
    #[cfg(feature = "mutants")]
    rich_first: bool,
}

/// A tenant's dominant share over its weight. The lowest is next; ties go to the lowest id.
#[derive(PartialEq, Eq)]
struct Share {
    /// Amount and total of its largest dimension.
    dominant: (u64, u64),
    weight_milli: u32,
    tenant: TenantId,
    /// The index of the tenant's line.
    line: usize,
}

impl Ord for Share {
    fn cmp(&self, other: &Share) -> Ordering {
        // share / weight < other / other_weight without a division: each product stays below 2^116.
        let weighed = |share: &Share, other: &Share| {
            u128::from(share.dominant.0.min(limits::RESOURCE_TOTAL))
                * u128::from(other.weight_milli)
                * u128::from(other.dominant.1)
        };
        weighed(self, other).cmp(&weighed(other, self)).then(self.tenant.cmp(&other.tenant))
    }
}

impl PartialOrd for Share {
    fn partial_cmp(&self, other: &Share) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An unfinished plan.
struct Planner<'a> {
    room: Room<'a>,
    /// The remaining skip budget.
    patience: u32,
}

/// Places waiting tasks, at most `budget` of them. An empty plan means that nothing can be placed now.
pub(super) fn plan(state: &State, budget: u32) -> Plan {
    let mut left = budget.min(limits::PLAN_TASKS);
    let mut placements = Vec::new();
    if state.seats.is_empty() {
        return Plan { version: VERSION, placements };
    }
    let totals = state.totals.divisors();
    let waiting = state.ready().iter().filter_map(|(id, keys)| Some((*id, state.tenants().get(id)?, keys)));
    let (tenants, mut lines): (Vec<TenantId>, Vec<Line<'_>>) =
        waiting.map(|(id, tenant, keys)| (id, line(tenant, keys.iter()))).unzip();
    #[cfg(feature = "mutants")]
    for line in &mut lines {
        line.rich_first = state.mutant == Some(crate::Mutant::FavourTheRich);
    }
    // Building the heap takes 1 pass over all waiting tenants. It sorts only those whose turn comes.
    let shares: Vec<_> = tenants
        .into_iter()
        .zip(lines.iter().enumerate())
        .map(|(tenant, (at, line))| Reverse(share(tenant, at, line, &totals)))
        .collect();
    let mut shares = BinaryHeap::from(shares);
    let mut planner = Planner { room: Room::new(state), patience: MAX_SKIPPED_RUNS };
    while left > 0 && placements.len() < limits::PLAN_PLACEMENTS {
        let alone = shares.len() == 1;
        let Some(mut next) = shares.peek_mut() else { break };
        let turn = if alone { left } else { left.min(TURN_TASKS) };
        let (tenant, at) = (next.0.tenant, next.0.line);
        let Some(line) = lines.get_mut(at) else { break };
        if let Some(placement) = planner.place_next(line, turn) {
            left -= placement.tasks.count;
            placements.push(placement);
            *next = Reverse(share(tenant, at, line, &totals));
        } else {
            PeekMut::pop(next);
        }
    }
    Plan { version: VERSION, placements }
}

fn line<'a>(tenant: &Tenant, waiting: InOrder<'a>) -> Line<'a> {
    Line {
        weight_milli: tenant.weight_milli.max(1),
        usage: tenant.usage,
        held: tenant.held_tasks,
        waiting,
        current: None,
        #[cfg(feature = "mutants")]
        rich_first: false,
    }
}

/// A tenant's share: amount and total of its dominant dimension.
fn share(tenant: TenantId, at: usize, line: &Line<'_>, totals: &[u64; 3]) -> Share {
    let [cpu, memory, slots] = *totals;
    let uses = [(line.usage.cpu_millicores, cpu), (line.usage.memory_bytes, memory), (line.held, slots)];
    let dominant = uses.into_iter().fold((0, 1), |highest, next| {
        let larger = u128::from(next.0) * u128::from(highest.1) > u128::from(highest.0) * u128::from(next.1);
        if larger { next } else { highest }
    });
    #[cfg(feature = "mutants")]
    let dominant =
        if line.rich_first { (dominant.1.saturating_sub(dominant.0), dominant.1) } else { dominant };
    Share { dominant, weight_milli: line.weight_milli, tenant, line: at }
}

impl<'a> Planner<'a> {
    /// The next placement of a tenant, of at most `most` tasks; `None` when none of its waiting tasks can be placed.
    fn place_next(&mut self, line: &mut Line<'a>, most: u32) -> Option<Placement> {
        loop {
            if self.room.with_slots == 0 {
                return None;
            }
            if line.current.is_none() {
                let key = line.waiting.peek()?;
                let spec: &'a TaskSpec = self.room.state.spec(key.group)?;
                if self.room.is_unfit(spec) {
                    line.waiting.skip_kind();
                    self.patience = self.patience.checked_sub(1)?;
                    continue;
                }
                line.waiting.next();
                line.current = Run::next_of(self.room.state, key, spec)?;
            }
            let Some(run) = line.current.take() else { continue };
            let (spec, range, epoch) = (run.spec, run.range, run.epoch);
            let found = if self.room.room_of_job(run.group) == Some(0) { None } else { self.choose(spec) };
            let looks = core::mem::take(&mut self.room.looked_at) / REJECTED_WORKERS_PER_SKIP;
            self.patience = self.patience.checked_sub(u32::try_from(looks).unwrap_or(u32::MAX))?;
            let Some((mut seat, fitting)) = found else {
                self.patience = self.patience.checked_sub(1)?;
                continue;
            };
            let count = range.count.min(most).min(seat.slots_free).min(fitting);
            let count = self.room.take_of_job(run.group, count);
            let total = self.room.take(&mut seat, spec, count)?;
            line.usage = line.usage.checked_add(&total)?;
            line.held += u64::from(count);
            line.current = run.after(count);
            return Some(Placement {
                worker: seat.worker,
                tasks: TaskRange { first: range.first, count },
                epoch,
            });
        }
    }

    /// The best worker for a task and how many such tasks it should get at once.
    fn choose(&mut self, spec: &'a TaskSpec) -> Option<(FreeCapacity, u32)> {
        if self.room.is_unfit(spec) {
            return None;
        }
        self.room.copy_index_if_cheaper();
        let rare = self.room.rare_kind(spec);
        if let Some(found) = self.room.fitting(spec, rare.as_deref()) {
            return Some(found);
        }
        // Every suitable worker is full. The task waits on the one with the most free slots instead of in the queue.
        let found = match &rare {
            Some(workers) => self.emptiest_of(spec, workers),
            None => self.emptiest(spec),
        };
        let Some((seat, alone)) = found else {
            self.room.note_unfit(spec);
            return None;
        };
        Some((seat, if alone { seat.slots_free } else { 1 }))
    }

    fn emptiest_of(&mut self, spec: &TaskSpec, workers: &[WorkerId]) -> Option<(FreeCapacity, bool)> {
        self.room.looked_at += workers.len();
        let mut seats = workers.iter().filter_map(|worker| self.room.suitable_to_wait(spec, *worker));
        let first = seats.next()?;
        let mut alone = true;
        let emptiest = seats.fold(first, |best, next| {
            alone = false;
            let better = (Reverse(next.slots_free), next.worker) < (Reverse(best.slots_free), best.worker);
            if better { next } else { best }
        });
        Some((emptiest, alone))
    }

    /// The seat with the most free slots whose worker could run the task when empty, and whether it is the only one.
    fn emptiest(&mut self, spec: &TaskSpec) -> Option<(FreeCapacity, bool)> {
        let mut in_vain = 0;
        let mut suitable = |worker: WorkerId| {
            let seat = self.room.suitable_to_wait(spec, worker);
            in_vain += usize::from(seat.is_none());
            seat
        };
        let moved = self.room.seats.by_slots.iter().filter_map(|key| Some((*key, suitable(key.1)?)));
        let mut found: Vec<(BySlots, FreeCapacity)> = moved.take(2).collect();
        let (mut of_state, mut skipped) = (0, 0);
        for key in &self.room.of_state().by_slots {
            if self.room.moved.contains_key(&key.1) {
                skipped += 1;
                continue;
            }
            let seat = suitable(key.1);
            found.extend(seat.map(|seat| (*key, seat)));
            of_state += usize::from(seat.is_some());
            if of_state == 2 {
                break;
            }
        }
        self.room.skipped += skipped;
        self.room.looked_at += in_vain;
        found.sort_unstable_by_key(|(key, _)| *key);
        let (_, seat) = found.first()?;
        Some((*seat, found.len() == 1))
    }
}

impl State {
    pub(crate) fn old_plan(&self, budget: u32) -> Plan {
        plan(self, budget)
    }
}
