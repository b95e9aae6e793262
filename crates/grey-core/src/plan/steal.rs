//! Work stealing: the choice of unstarted attempts that workers should return, because another worker could start them
//! at once.
//!
//! It is a pure function of the state, like the planner. The leader sends a revoke request, and the worker either
//! returns the attempt or starts it. The first of the two in the log counts for that epoch. A returned task goes back
//! to the queue, and the planner assigns it with a new epoch.

use std::collections::BTreeMap;

use super::plan;
use super::revocation::to_revoke;
use crate::jobs::{LiveTask, Phase};
use crate::model::{AttemptId, SERVICE_LEVEL, WorkerId};
use crate::state::State;
use crate::workers::{FreeCapacity, Worker};

/// Unstarted attempts on cordoned workers and on executors with an open breaker. They are revoked even if no other
/// worker has room, and wait in the queue. The selection can include attempts whose start is not reported yet. These
/// stay on their worker.
fn of_cordoned(state: &State, budget: u32) -> BTreeMap<WorkerId, Vec<AttemptId>> {
    let mut asked: BTreeMap<WorkerId, Vec<AttemptId>> = BTreeMap::new();
    let freed = |worker: &Worker| worker.cordoned && worker.held > 0;
    if !state.workers.values().any(freed) && state.breakers.is_empty() {
        return asked;
    }
    let is_left_alone = |worker: WorkerId, live: &LiveTask| {
        let Some(row) = state.breakers.get(&worker) else { return false };
        state.specs.get(&live.group).is_some_and(|spec| row.is_open(spec.executor))
    };
    let unstarted = state.live.iter().rev().filter_map(|(task, live)| match live.phase {
        Phase::Assigned { worker }
            if state.workers.get(&worker).is_some_and(freed) || is_left_alone(worker, live) =>
        {
            Some((worker, AttemptId { task: *task, epoch: live.epoch }))
        }
        _ => None,
    });
    for (worker, attempt) in unstarted.take(budget as usize) {
        asked.entry(worker).or_default().push(attempt);
    }
    asked
}

/// Attempts to revoke, by worker, at most `budget` of them. Attempts on cordoned workers and on executors with an open
/// breaker come first. Others follow only when the planner can place no waiting task.
pub fn steal(state: &State, budget: u32) -> BTreeMap<WorkerId, Vec<AttemptId>> {
    let mut asked = of_cordoned(state, budget);
    if !asked.is_empty() {
        return asked;
    }
    if state.feature_level() >= SERVICE_LEVEL {
        return to_revoke(state, budget);
    }
    if !plan(state, 1).placements.is_empty() {
        return asked;
    }
    let mut idle: Vec<(WorkerId, Worker)> = state
        .workers
        .iter()
        .map(|(id, row)| (row, FreeCapacity::of(*id, row)))
        .filter(|(row, seat)| {
            seat.slots_free > 0 && seat.free.cpu_millicores > 0 && row.held < row.started_at_once()
        })
        .map(|(row, seat)| (seat.worker, row.clone()))
        .collect();
    if idle.is_empty() {
        return asked;
    }
    // These workers hold attempts that they cannot have started.
    let overfull = state.workers.iter().filter(|(_, worker)| worker.is_overfull() && !worker.cordoned);
    let mut holders: BTreeMap<WorkerId, Worker> =
        overfull.map(|(id, worker)| (*id, worker.clone())).collect();
    if holders.is_empty() {
        return asked;
    }
    let mut left = budget;
    // The latest attempts are the least likely to have started.
    for (task, live) in state.live.iter().rev() {
        let Phase::Assigned { worker } = live.phase else { continue };
        let (Some(holder), Some(spec)) = (holders.get_mut(&worker), state.specs.get(&live.group)) else {
            continue;
        };
        if left == 0 {
            break;
        }
        if !holder.is_relieved_of(spec) {
            continue;
        }
        let taker = idle.iter_mut().find(|(id, taker)| {
            taker.usable_slots() > taker.held
                && taker.held < taker.started_at_once()
                && taker.could_start(spec)
                && state.executor_room(*id, spec.executor) == u32::MAX
        });
        let Some((_, taker)) = taker else { continue };
        if holder.release(spec).is_none() || taker.charge(spec, 1).is_none() {
            continue;
        }
        left -= 1;
        asked.entry(worker).or_default().push(AttemptId { task: *task, epoch: live.epoch });
    }
    asked
}
