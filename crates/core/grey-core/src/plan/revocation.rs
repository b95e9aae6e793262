//! Selects prefetched attempts to revoke. A prefetched attempt waits for another one to end, so revoking it loses no
//! work. Its task returns to the queue and is placed in its turn.

use std::collections::BTreeMap;

use super::prefetch::{CONTROL_LOOP_US, Candidate, GIVES_WAY_TO};
use super::service_share::{Blocked, Lender, Planner};
use crate::fair_share::{expected_us, shared_pool};
use crate::jobs::Phase;
use crate::model::{AttemptId, TaskId, TaskSpec, TenantId, WorkerId, limits};
use crate::state::State;
use crate::workers::{FreeCapacity, Presence, Worker};

/// Attempts that are checked at most for prefetched ones.
const MAX_ATTEMPTS_CHECKED: usize = 16_384;

/// An attempt that its worker cannot have started.
struct Prefetched<'a> {
    attempt: AttemptId,
    assigned_index: u64,
    group: TaskId,
    spec: &'a TaskSpec,
    expected_us: u64,
    tenant: TenantId,
    /// The service that the tenant is charged for the attempt.
    charge: u128,
    rank: (u64, TaskId),
}

/// Attempts to revoke, by worker, at most `budget` of them. An attempt is revoked in 4 cases:
/// - its worker has prefetched too many,
/// - another worker has room for it, while it waits for resources or is beyond its worker's slots,
/// - its worker is stalled, and preemption is on, a task has a reservation, or tasks of another tenant or rank would
///   overtake it elsewhere,
/// - it blocks a task that goes first, by priority within its tenant or by service between tenants.
pub(crate) fn to_revoke(state: &State, budget: u32) -> BTreeMap<WorkerId, Vec<AttemptId>> {
    let mut asked: BTreeMap<WorkerId, Vec<AttemptId>> = BTreeMap::new();
    let is_reachable = |row: &Worker| row.presence != Presence::Lost && !row.is_suspect();
    let crowded =
        Vec::from_iter(state.workers.iter().filter(|(_, row)| row.held > row.slots && is_reachable(row)));
    if state.seats.overfull.is_empty() && crowded.is_empty() {
        return asked;
    }
    // Tasks that can be placed at once need no revocation.
    let mut planner = Planner::new(state);
    planner.fill(limits::PLAN_TASKS);
    let mut blocked = core::mem::take(&mut planner.blocked);
    let has_reservations = !planner.room.reserved.is_empty();
    let (mut left, mut looked_at) = (budget, 0);
    for (_, worker) in &state.seats.overfull {
        let Some(row) = state.workers.get(worker).filter(|row| is_reachable(row)) else { continue };
        looked_at += state.occupants.get(worker).map_or(0, |tasks| tasks.len());
        if looked_at > MAX_ATTEMPTS_CHECKED {
            break;
        }
        let prefetched = prefetched(state, *worker, row);
        // The worker with its started attempts only.
        let mut seat = FreeCapacity::of(*worker, row);
        for one in &prefetched {
            seat.discharge(&one.spec.resources);
        }
        let is_stalled =
            planner.is_stalled(*worker, |task| prefetched.iter().any(|one| one.attempt.task == task));
        for one in prefetched {
            if left == 0 {
                return asked;
            }
            if one.spec.resources.fits(&seat.free) {
                // The attempt fits beside the started ones, so it is not waiting.
                seat.charge(&one.spec.resources);
                continue;
            }
            // Halving the expected duration allows more prefetched tasks than the planner would send. With this
            // margin, a small change of the estimate does not move tasks back and forth.
            let keeps = state.permits(one.tenant, row.owner())
                && !row.lacks_devices(one.spec)
                && planner.fitting_beyond(&seat, one.spec, one.expected_us / 2) > 0;
            let is_of_other_rank =
                |other: &Blocked<'_>| (other.tenant, other.rank.0) != (one.tenant, one.rank.0);
            let is_revoked = !keeps
                || planner.finds_room(one.spec, one.group, one.expected_us)
                || (is_stalled
                    && (state.preemption().is_some()
                        || has_reservations
                        || blocked.iter().any(is_of_other_rank)))
                || (one.expected_us > CONTROL_LOOP_US && one.gives_way(&mut blocked, &planner, &seat));
            if is_revoked {
                left -= 1;
                asked.entry(*worker).or_default().push(one.attempt);
            } else {
                seat.charge(&one.spec.resources);
            }
        }
    }
    // A worker also limits the number of attempts that it runs. It lowers its slots when the others would wait for long.
    for (worker, row) in crowded {
        if asked.contains_key(worker) {
            continue;
        }
        looked_at += row.held as usize;
        if looked_at > MAX_ATTEMPTS_CHECKED {
            break;
        }
        let surplus = unstarted(state, *worker).into_iter().rev().take((row.held - row.slots) as usize);
        for one in surplus {
            if left > 0 && planner.finds_room(one.spec, one.group, one.expected_us) {
                left -= 1;
                asked.entry(*worker).or_default().push(one.attempt);
            }
        }
    }
    asked
}

impl State {
    /// Whether a task is assigned to a worker and waits there for other attempts to end.
    pub fn is_prefetched(&self, task: TaskId) -> bool {
        let Some(worker) = self.live.get(&task).and_then(|live| live.phase.worker()) else { return false };
        self.prefetched_on(worker).iter().any(|attempt| attempt.task == task)
    }

    pub(super) fn prefetched_on(&self, worker: WorkerId) -> Vec<AttemptId> {
        let row = self.workers.get(&worker).filter(|row| !row.charged.fits(&row.capacity));
        row.into_iter().flat_map(|row| prefetched(self, worker, row)).map(|one| one.attempt).collect()
    }
}

/// The attempts of a worker whose start it has not reported, in the order of their assignment.
fn unstarted(state: &State, worker: WorkerId) -> Vec<Prefetched<'_>> {
    let assigned = state.occupants.get(&worker).into_iter().flatten().filter_map(|task| {
        let live = state.live.get(task)?;
        let group = state.groups.get(&live.group)?;
        let job = state.jobs.get(&group.job)?;
        let (service, spec) = (state.job_service(group.job), state.specs.get(&live.group)?);
        matches!(live.phase, Phase::Assigned { .. }).then_some(Prefetched {
            attempt: AttemptId { task: *task, epoch: live.epoch },
            assigned_index: live.assigned_index,
            group: live.group,
            spec,
            // This must be the planner's estimate, or the planner would prefetch a revoked attempt again.
            expected_us: expected_us(&service).min(spec.timeout_ms.saturating_mul(1_000)),
            tenant: job.info.tenant,
            charge: service.charged / u128::from(job.held().max(1)),
            rank: (group.rank(), *task),
        })
    });
    let mut assigned: Vec<Prefetched<'_>> = assigned.collect();
    // The order within one plan is not recorded. But a plan places the tasks that fit before it prefetches any, so
    // the larger ones came later.
    assigned.sort_unstable_by_key(|one| (one.assigned_index, one.spec.resources, one.attempt));
    assigned
}

/// Those of an overfull worker that it cannot have started for lack of room.
fn prefetched<'a>(state: &'a State, worker: WorkerId, row: &Worker) -> Vec<Prefetched<'a>> {
    let mut assigned = unstarted(state, worker);
    let (mut charged, mut first) = (row.charged, assigned.len());
    while let Some(last) = first.checked_sub(1).and_then(|last| assigned.get(last)) {
        if charged.fits(&row.capacity) {
            break;
        }
        charged = charged.saturating_sub(&last.spec.resources);
        first -= 1;
    }
    assigned.split_off(first)
}

impl Prefetched<'_> {
    /// Whether this attempt should make way for a waiting task whose turn comes first, and which has either reserved
    /// this worker or could be prefetched here instead. In the second case that task is counted as placed, so that it
    /// displaces only one attempt.
    fn gives_way(&self, blocked: &mut [Blocked<'_>], planner: &Planner<'_>, seat: &FreeCapacity) -> bool {
        let state = planner.room.state;
        let own = state.service_so_far(self.tenant).saturating_sub(self.charge);
        // If this task could borrow an earlier turn in its pool, the planner would place it again in that turn. So
        // compare with the lender's service.
        let lender =
            planner.lenders.iter().find(|other| other.service < own && self.borrows_from(other, state));
        let service = lender.map_or(own, |lender| lender.service);
        let is_first = |first: &Blocked<'_>| match first.tenant == self.tenant {
            true => {
                first.rank < self.rank && (lender.is_none() || shared_pool(self.spec, first.spec).is_some())
            }
            false => first.service < service,
        };
        if planner.reserved_for.get(&seat.worker).is_some_and(is_first) {
            return true;
        }
        let goes_before = |(place, first): &(usize, &mut Blocked<'_>)| {
            let Blocked { tenant, service, spec, expected_us, stays_queued, .. } = **first;
            is_first(first)
                && first.count > 0
&& state.permits_worker(tenant, seat.worker)
                && planner.room.suitable_to_wait(spec, seat.worker).is_some()
                && planner.prefetched_by(seat, spec, expected_us) > 0
                // The first blocked tasks stop the planner from prefetching this attempt again. A later one does not,
                // so revoking helps it only if it can be prefetched here itself.
                && (*place < GIVES_WAY_TO
                    || !planner.is_held_back(seat, &Candidate { tenant, service, spec, expected_us, stays_queued }, false))
        };
        let Some((_, first)) = blocked.iter_mut().enumerate().find(goes_before) else { return false };
        first.count -= 1;
        first.service = first.service.saturating_add(first.charge);
        true
    }

    /// Whether this task could borrow the turn of `other`, because its tenant has less service in the first pool that
    /// both need.
    fn borrows_from(&self, other: &Lender<'_>, state: &State) -> bool {
        let Some(used) = shared_pool(self.spec, other.spec) else { return false };
        let weight_milli = state.tenants.get(&self.tenant).map_or(1, |row| row.weight_milli);
        let charge = used.service(self.expected_us, state.totals.divisors(), weight_milli);
        let [own, theirs] = [self.tenant, other.tenant].map(|id| state.pool_service_so_far(id, used.pool));
        other.tenant != self.tenant && own.saturating_sub(charge) < theirs
    }
}
