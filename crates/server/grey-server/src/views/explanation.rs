//! The explanation of a task that waits: the reason, its place in the queue, and the estimated wait.

use grey_api::{Problem, TaskExplanation};
use grey_core::{Phase, State, TaskId};

use super::estimate::{Basis, basis, estimate};
use super::results::task_status;
use super::task_facts::facts;
use crate::history::reports::LastReport;
use crate::node::Node;
use crate::problems::unreadable;

/// The most tasks that are scanned to count those ahead of another. The scan blocks the control thread.
const MAX_TASKS_CHECKED: usize = 20_000;
/// The most comparisons of these tasks with workers.
const MAX_WORKERS_CHECKED: usize = 200_000;

/// Explains the state of a task: the reason, the number of tasks ahead of it, and the estimated wait.
pub async fn explanation(node: &Node, task: TaskId) -> Result<TaskExplanation, Problem> {
    let facts = facts(&node.stored, task).await?;
    let status = task_status(&node.stored, &facts, &mut LastReport::default())?;
    let found = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let group = state.group_of(task).map(|(first, _)| first);
        (
            tasks_ahead(state, task),
            basis(state, task),
            is_feasible(state, task),
            group.and_then(|group| grey_core::Demand::of_one(state, group)),
        )
    });
    let (ahead, basis, feasible, demand) = found.await?;
    let pool = ahead.and(demand).and_then(|demand| node.live.pools.find(&demand));
    let (ahead, estimated) = match (ahead, basis) {
        // The wait depends on when a suitable worker joins.
        (Some(ahead), _) if feasible == Some(false) => (Some(ahead), None),
        (Some(ahead), Some(Basis::Share(estimate))) => (Some(ahead), Some(estimate)),
        (Some(ahead), Some(Basis::Nothing)) => (Some(ahead), None),
        (Some((tasks, more)), Some(Basis::Peers(peers))) => {
            let (records, rate) = (node.stored.records.clone(), node.monitoring.rate.clone());
            // The estimate reads reports from the disk.
            let estimated =
                grey_node::memory::read_history(move || estimate(tasks, &peers, &records, &rate)).await?;
            (Some((tasks, more)), estimated.map_err(|error| unreadable(&error))?)
        }
        _ => (None, None),
    };
    let stopping = (facts.stopping > 0).then(|| match facts.disconnected {
        Some(_) => "its worker is disconnected, so its attempt may run until the worker returns or its tolerance ends".to_owned(),
        None => "it is still stopping on its worker, for at most its `stop_grace`".to_owned(),
    });
    Ok(TaskExplanation {
        task: status.id,
        state: status.state,
        reason: stopping.or(status.reason),
        feasible: feasible.filter(|_| ahead.is_some()),
        pool,
        ahead: ahead.map(|(tasks, _)| tasks),
        ahead_is_lower_bound: ahead.is_some_and(|(_, more)| more),
        estimated_wait_ms: estimated.map(|estimated| estimated.wait_ms),
        estimated_from: estimated.map(|estimated| estimated.from.to_owned()),
        cache: Vec::new(),
        only_index_differs: false,
    })
}

/// Whether any worker could run a live task if it were empty.
fn is_feasible(state: &State, task: TaskId) -> Option<bool> {
    let (group, _) = state.group_of(task)?;
    let (spec, applicant) = (state.spec(group)?, state.applicant(group)?);
    let suited = state
        .workers()
        .iter()
        .filter(|(id, worker)| worker.suits(spec) && state.exclusion(**id, applicant).is_none());
    Some(state.most_members_together(spec, suited.map(|(id, _)| *id)) >= spec.members())
}

/// How many tasks of its tenant are ahead of a waiting one in the queue, and whether that is only a lower bound. Tasks
/// that no worker suits delay no other one.
fn tasks_ahead(state: &State, task: TaskId) -> Option<(u64, bool)> {
    let (first, group) = state.group_of(task)?;
    let tenant = state.jobs().get(&group.job)?.info.tenant;
    let waits_in_group = group.pending.contains(task);
    let waits_again = state.live().get(&task).is_some_and(|live| live.phase == Phase::Ready);
    if !waits_in_group && !waits_again {
        return None;
    }
    let is_suited = is_feasible(state, task)?;
    let (mut ahead, mut workers_checked) = (0u64, 0);
    for (looked_at, key) in state.ready().get(&tenant)?.iter().enumerate() {
        // A task that waits again has a key of its own, which also names its group.
        let alone = state.live().contains_key(&key.task);
        if (waits_again && key.task == task) || (waits_in_group && !alone && key.group == first) {
            let within = group.pending.ranges().iter().map(|range| {
                let before = task.0.min(range.end().0).saturating_sub(range.first.0);
                if waits_in_group { before } else { 0 }
            });
            return Some((ahead + within.sum::<u64>(), false));
        }
        if looked_at >= MAX_TASKS_CHECKED || workers_checked >= MAX_WORKERS_CHECKED {
            return Some((ahead, true));
        }
        let spec = state.spec(key.group)?;
        let mut workers = state.workers().values().inspect(|_| workers_checked += 1);
        if is_suited && !workers.any(|worker| worker.suits(spec)) {
            continue;
        }
        ahead += if alone { 1 } else { state.groups().get(&key.group)?.pending.count() };
    }
    // The task waits for other tasks, so it is in no queue yet.
    None
}
