//! A set of tasks as sorted, disjoint, non-adjacent ranges: a million waiting tasks of an array are one range.

use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ids::{TaskId, TaskRange};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RangeSet {
    ranges: Ranges,
}

/// Most sets have at most 1 range. These need no memory beside their row.
#[derive(Debug, Clone)]
enum Ranges {
    One([TaskRange; 1]),
    Any(Vec<TaskRange>),
}

impl Default for Ranges {
    fn default() -> Ranges {
        Ranges::Any(Vec::new())
    }
}

impl Ranges {
    fn as_slice(&self) -> &[TaskRange] {
        match self {
            Ranges::One(range) => range,
            Ranges::Any(ranges) => ranges,
        }
    }

    /// Replaces the ranges at these positions.
    fn replace(&mut self, positions: Range<usize>, by: &[TaskRange]) {
        match (&mut *self, by) {
            (Ranges::One(range), _) if positions.is_empty() => {
                *self = Ranges::Any(range.to_vec());
                self.replace(positions, by);
            }
            (Ranges::One(_), []) => *self = Ranges::default(),
            (Ranges::One(range), [only]) => *range = [*only],
            (Ranges::One(_), several) => *self = Ranges::Any(several.to_vec()),
            (Ranges::Any(ranges), _) => {
                ranges.splice(positions, by.iter().copied());
                if let [only] = **ranges {
                    *self = Ranges::One([only]);
                }
            }
        }
    }
}

/// The two forms are equal if their ranges are.
impl PartialEq for Ranges {
    fn eq(&self, other: &Ranges) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Ranges {}

impl Serialize for Ranges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_slice().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Ranges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Ranges, D::Error> {
        let ranges = Vec::deserialize(deserializer)?;
        Ok(if let [only] = *ranges { Ranges::One([only]) } else { Ranges::Any(ranges) })
    }
}

impl RangeSet {
    /// The set of one range. It is empty if the range is.
    pub fn of(range: TaskRange) -> RangeSet {
        RangeSet { ranges: if range.count == 0 { Ranges::default() } else { Ranges::One([range]) } }
    }

    /// The ranges, ascending.
    pub fn ranges(&self) -> &[TaskRange] {
        self.ranges.as_slice()
    }

    pub fn first(&self) -> Option<TaskId> {
        self.ranges().first().map(|range| range.first)
    }

    /// The number of tasks.
    pub fn count(&self) -> u64 {
        self.ranges().iter().map(|range| u64::from(range.count)).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.ranges().is_empty()
    }

    fn position(&self, task: TaskId) -> Option<usize> {
        let after = self.ranges().partition_point(|range| range.first <= task);
        let position = after.checked_sub(1)?;
        self.ranges().get(position).filter(|range| range.contains(task)).map(|_| position)
    }

    pub fn contains(&self, task: TaskId) -> bool {
        self.position(task).is_some()
    }

    /// Removes `part` if the set contains all of it. Otherwise changes nothing and returns `false`.
    #[must_use]
    pub fn remove(&mut self, part: TaskRange) -> bool {
        let Some(position) = self.position(part.first) else { return false };
        let Some(whole) = self.ranges().get(position).copied() else { return false };
        if part.count == 0 || part.end() > whole.end() {
            return false;
        }
        let before = part.first.0 - whole.first.0;
        let after = whole.end().0 - part.end().0;
        // Both lie within `whole`, whose count is a u32.
        let left = TaskRange { first: whole.first, count: before as u32 };
        let right = TaskRange { first: part.end(), count: after as u32 };
        match (before, after) {
            (0, 0) => self.ranges.replace(position..position + 1, &[]),
            (0, _) => self.ranges.replace(position..position + 1, &[right]),
            (_, 0) => self.ranges.replace(position..position + 1, &[left]),
            (_, _) => self.ranges.replace(position..position + 1, &[left, right]),
        }
        true
    }

    /// Adds tasks. The set may have some of them already.
    pub fn insert(&mut self, tasks: TaskRange) {
        let begin = self.ranges().partition_point(|range| range.end() < tasks.first);
        let end = self.ranges().partition_point(|range| range.first <= tasks.end());
        let touched = self.ranges().get(begin..end).unwrap_or_default();
        let first = touched.first().map_or(tasks.first, |range| range.first.min(tasks.first));
        let last = touched.last().map_or(tasks.end(), |range| range.end().max(tasks.end()));
        if let Some(joined) = TaskRange::between(first, last) {
            self.ranges.replace(begin..end, &[joined]);
        }
    }

    /// The parts of `tasks` that the set has, ascending.
    pub fn within(&self, tasks: TaskRange) -> impl Iterator<Item = TaskRange> {
        let later =
            self.ranges().iter().skip(self.ranges().partition_point(|range| range.end() <= tasks.first));
        later.map_while(move |range| range.overlap(tasks))
    }

    /// Removes the parts of `tasks` that the set has, and returns them.
    pub fn take(&mut self, tasks: TaskRange) -> Vec<TaskRange> {
        let taken: Vec<TaskRange> = self.within(tasks).collect();
        let begin = self.ranges().partition_point(|range| range.end() <= tasks.first);
        let touched = self.ranges().get(begin..begin + taken.len()).unwrap_or_default();
        if let Some((first, last)) = touched.first().zip(touched.last()) {
            let rest =
                [TaskRange::between(first.first, tasks.first), TaskRange::between(tasks.end(), last.end())];
            self.ranges.replace(begin..begin + taken.len(), &rest.into_iter().flatten().collect::<Vec<_>>());
        }
        taken
    }

    /// Empties the set.
    pub fn clear(&mut self) {
        self.ranges = Ranges::default();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn one_range_needs_no_memory_beside_its_row() {
        assert_eq!(size_of::<RangeSet>(), size_of::<Vec<TaskRange>>());
    }

    proptest! {
        #[test]
        fn range_set_matches_set_of_tasks_after_removals(
            count in 1u32..200,
            parts in proptest::collection::vec((0u64..220, 0u32..40), 0..40),
        ) {
            let mut set = RangeSet::of(TaskRange { first: TaskId(10), count });
            let mut model: BTreeSet<u64> = (10..10 + u64::from(count)).collect();
            for (first, length) in parts {
                let part = TaskRange { first: TaskId(first), count: length };
                let whole = length > 0 && part.tasks().all(|task| model.contains(&task.0));
                prop_assert_eq!(set.remove(part), whole);
                if whole {
                    for task in part.tasks() {
                        model.remove(&task.0);
                    }
                }
                prop_assert_eq!(set.count(), model.len() as u64);
                let bytes = postcard::to_vec(&set).unwrap();
                let ranges = set.ranges().to_vec();
                prop_assert_eq!(&bytes, &postcard::to_vec(&ranges).unwrap(), "kept as its ranges");
                prop_assert_eq!(&postcard::from_bytes::<RangeSet>(&bytes).unwrap(), &set);
                prop_assert_eq!(set.first().map(|task| task.0), model.first().copied());
                for task in 0..230 {
                    prop_assert_eq!(set.contains(TaskId(task)), model.contains(&task));
                }
            }
        }
    }
}
