//! Finds the unfinished tasks of a live job. The cost depends on them, and not on the tasks that have ended.

use grey_core::{Job, JobId, Phase, State, TaskId, TaskRange};

/// Tasks with at least 1 attempt that are checked for one page. The scan blocks the control thread.
const MAX_CHECKED: usize = 20_000;

/// The state of a task with at least 1 attempt, as the API names it. `None` if its user has cancelled it.
fn name(phase: &Phase) -> Option<&'static str> {
    match phase {
        Phase::Ready | Phase::Backoff { .. } | Phase::InGang => Some("pending"),
        Phase::Assigned { .. } => Some("assigned"),
        Phase::Running { .. } => Some("running"),
        Phase::Stopping { .. } => None,
    }
}

/// The unfinished tasks of a job from `from` on, at most `limit`, and where the next page begins. With `wanted`, only
/// those in this state.
pub(crate) fn unfinished(
    state: &State,
    job: &Job,
    from: TaskId,
    limit: usize,
    wanted: Option<&str>,
) -> (Vec<TaskId>, Option<TaskId>) {
    let (first, mut end) = (from.max(job.info.tasks.first), job.info.tasks.end());
    if first >= end {
        return (Vec::new(), None);
    }
    let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted == name);
    let most = limit.saturating_add(1);
    let (mut found, mut cut) = (Vec::new(), None);
    for (checked, (task, live)) in state.live().range(first..end).enumerate() {
        if checked == MAX_CHECKED {
            (end, cut) = (*task, Some(*task));
            break;
        }
        if name(&live.phase).is_some_and(is_wanted) {
            found.push(*task);
            if found.len() == most {
                break;
            }
        }
    }
    if is_wanted("pending") {
        let group = state.group_of(first).map_or(first, |(group, _)| group);
        let ranges = state.groups().range(group..end).flat_map(|(_, group)| group.pending.ranges());
        let never_assigned = ranges.flat_map(|range| first.max(range.first).0..range.end().min(end).0);
        found.extend(never_assigned.take(most).map(TaskId));
        let gate = state.group_of(job.info.tasks.first).and_then(|(_, group)| state.gates().get(&group.job));
        if let Some((gate, page)) = gate.zip(TaskRange::between(first, end)) {
            for set in [&gate.waiting, &gate.unresolved] {
                found.extend(set.within(page).flat_map(TaskRange::tasks).take(most));
            }
        }
        found.sort_unstable();
    }
    let next = found.get(limit).copied().or(cut);
    found.truncate(limit);
    (found, next)
}

/// The pending and assigned tasks of a live job, and the cancelled ones that have not stopped.
pub fn waiting_ranges(state: &State, job: JobId) -> Option<[Vec<TaskRange>; 2]> {
    let tasks = state.jobs().get(&job)?.info.tasks;
    let (mut ranges, mut stopping) = (Vec::new(), Vec::new());
    for (task, live) in state.live().range(tasks.first..tasks.end()) {
        match name(&live.phase) {
            Some("running") => {}
            Some(_) => ranges.push(TaskRange::single(*task)),
            None => stopping.push(TaskRange::single(*task)),
        }
    }
    ranges
        .extend(state.groups().range(tasks.first..tasks.end()).flat_map(|(_, group)| group.pending.ranges()));
    let gated = state.gates().get(&job).into_iter().flat_map(|gate| [&gate.waiting, &gate.unresolved]);
    ranges.extend(gated.flat_map(|set| set.within(tasks)));
    Some([ranges, stopping].map(joined))
}

fn joined(mut ranges: Vec<TaskRange>) -> Vec<TaskRange> {
    ranges.sort_by_key(|range| range.first);
    ranges.dedup_by(|next, before| {
        let follows = before.end() == next.first;
        before.count += if follows { next.count } else { 0 };
        follows
    });
    ranges
}
