//! Work stealing: the choice of unstarted attempts that workers should return, because another worker could start them
//! at once.
//!
//! It is a pure function of the state, like the planner. The leader sends a revoke request, and the worker either
//! returns the attempt or starts it. The first of the two in the log counts for that epoch. A returned task goes back
//! to the queue, and the planner assigns it with a new epoch.

use std::collections::BTreeMap;

use super::revocation::to_revoke;
use crate::jobs::{LiveTask, Phase};
use crate::model::{AttemptId, WorkerId};
use crate::state::State;
use crate::workers::Worker;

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
    let asked = of_cordoned(state, budget);
    if !asked.is_empty() {
        return asked;
    }
    to_revoke(state, budget)
}
