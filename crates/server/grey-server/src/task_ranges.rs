//! Ranges of tasks that may overlap.

use std::collections::BTreeSet;

use grey_core::{TaskId, TaskRange};

/// Ascending ranges that have each task of the given ones once.
pub fn disjoint(ranges: impl IntoIterator<Item = TaskRange>) -> Vec<TaskRange> {
    let mut sorted: Vec<TaskRange> = ranges.into_iter().collect();
    sorted.sort_unstable_by_key(|range| range.first);
    let mut covered_until = TaskId(0);
    let rest = |range: TaskRange| {
        let first = range.first.max(covered_until);
        covered_until = covered_until.max(range.end());
        let count = u32::try_from(range.end().0.checked_sub(first.0)?).ok()?;
        (count > 0).then_some(TaskRange { first, count })
    };
    sorted.into_iter().filter_map(rest).collect()
}

/// The tasks of the ranges; `None` if they are more than `limit`.
pub fn at_most(ranges: impl IntoIterator<Item = TaskRange>, limit: usize) -> Option<BTreeSet<TaskId>> {
    let tasks = disjoint(ranges).into_iter().flat_map(TaskRange::tasks);
    let tasks: BTreeSet<TaskId> = tasks.take(limit.saturating_add(1)).collect();
    (tasks.len() <= limit).then_some(tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u64, count: u32) -> TaskRange {
        TaskRange { first: TaskId(first), count }
    }

    #[test]
    fn task_of_overlapping_ranges_counts_once() {
        let ranges = [range(20, 1), range(1, 6), range(1, 6), range(2, 2), range(5, 4)];
        assert_eq!(disjoint(ranges), [range(1, 6), range(7, 2), range(20, 1)]);
        assert_eq!(at_most(ranges, 9).map(|tasks| tasks.len()), Some(9));
        assert_eq!(at_most(ranges, 8), None);
        assert_eq!(at_most([range(1, u32::MAX)], 8), None);
    }
}
