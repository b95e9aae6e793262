//! Groups that repeat some tasks of an array. Each task keeps its index, and so its item and its execution key.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::model::limits;

/// The indexes of a group's tasks in their array.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ArrayPart {
    /// Ascending. A run reaches to the next one, or to the group's end.
    runs: Vec<IndexRun>,
}

/// Tasks with consecutive indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct IndexRun {
    /// The first task's distance from the first task of the group.
    position: u32,
    index: u32,
}

impl ArrayPart {
    /// The most runs of a part. It keeps the specification that workers get below 8 KiB more.
    pub const MAX_RUNS: usize = 1_024;

    /// Gives the task at `position`, which follows the last one, a higher index than that. Returns false if the part is
    /// full.
    pub fn push(&mut self, position: u32, index: u32) -> bool {
        if !self.runs.is_empty() && self.index_of(position) == index {
            return true;
        }
        let has_room = self.runs.len() < Self::MAX_RUNS;
        self.runs.extend(has_room.then_some(IndexRun { position, index }));
        has_room
    }

    /// The index of the task at this distance from the first task of the group.
    pub fn index_of(&self, position: u32) -> u32 {
        let earlier = self.runs.get(..self.runs.partition_point(|run| run.position <= position));
        earlier
            .and_then(<[_]>::last)
            .map_or(position, |run| run.index.saturating_add(position - run.position))
    }

    /// The indexes of a group of `count` tasks.
    pub fn ranges(&self, count: u32) -> impl Iterator<Item = Range<u32>> {
        let ends = self.runs.iter().skip(1).map(|run| run.position).chain([count]);
        let range = |(run, end): (&IndexRun, u32)| {
            run.index..run.index.saturating_add(end.saturating_sub(run.position))
        };
        self.runs.iter().zip(ends).map(range)
    }

    /// Whether each of `count` tasks has an index of an array, and the indexes ascend.
    pub(crate) fn is_valid(&self, count: u32) -> bool {
        let ascends =
            |end: u32, range: Range<u32>| (end <= range.start && !range.is_empty()).then_some(range.end);
        self.runs.len() <= Self::MAX_RUNS
            && self.runs.first().is_some_and(|run| run.position == 0)
            && self.ranges(count).try_fold(0, ascends).is_some_and(|end| end <= limits::ARRAY_TASKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(indexes: &[u32]) -> ArrayPart {
        let mut part = ArrayPart::default();
        assert!((0..).zip(indexes).all(|(position, index)| part.push(position, *index)));
        part
    }

    #[test]
    fn part_returns_the_indexes_that_it_got() {
        let indexes = [0, 1, 5, 7, 8, 9];
        assert_eq!([0, 1, 2, 3, 4, 5].map(|position| part(&indexes).index_of(position)), indexes);
        assert_eq!(part(&indexes).ranges(6).collect::<Vec<_>>(), [0..2, 5..6, 7..10]);
    }

    #[test]
    fn full_part_only_continues_its_last_run() {
        let mut full = part(&(0..1_024).map(|half| 2 * half).collect::<Vec<_>>());
        assert!(!full.push(1_024, 2_048) && full.push(1_024, 2_047) && full.is_valid(1_025));
    }

    #[test]
    fn part_is_invalid_without_an_ascending_index_for_each_task() {
        assert!(part(&[3, 9]).is_valid(2) && part(&[limits::ARRAY_TASKS - 1]).is_valid(1));
        assert!(!part(&[]).is_valid(1) && !part(&[9, 3]).is_valid(2) && !part(&[3, 9]).is_valid(1));
        assert!(!part(&[limits::ARRAY_TASKS - 1]).is_valid(2));
    }
}
