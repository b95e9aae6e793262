//! The indexes of a job array.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The most indexes of an array.
const MAX_INDEXES: u64 = 1_000_000;

/// An array such as `1-10:3,20%2`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Array {
    /// The first index, the last one and the step of each part. The parts ascend and do not overlap.
    parts: Vec<(u32, u32, u32)>,
    /// The most elements that run at once.
    pub limit: Option<u32>,
}

fn indexes_of(&(first, last, step): &(u32, u32, u32)) -> impl Iterator<Item = u32> + use<> {
    (first..=last).step_by(step.max(1) as usize)
}

fn count_of(parts: &[(u32, u32, u32)]) -> u64 {
    parts.iter().map(|(first, last, step)| u64::from(last.saturating_sub(*first) / step.max(&1)) + 1).sum()
}

/// Runs of consecutive numbers, as parts.
fn runs(numbers: impl Iterator<Item = u32>) -> Vec<(u32, u32, u32)> {
    let mut runs: Vec<(u32, u32, u32)> = Vec::new();
    for number in numbers {
        match runs.last_mut() {
            Some((_, last, _)) if number.saturating_sub(*last) <= 1 => *last = number,
            _ => runs.push((number, number, 1)),
        }
    }
    runs
}

/// Ascending numbers as a text such as `1-3,7`.
pub fn ranges_text(numbers: impl Iterator<Item = u32>) -> String {
    Array { parts: runs(numbers), limit: None }.to_string()
}

impl Array {
    pub(crate) const EXPECTED: &str = "at most 1,000,000 indexes, such as 0-99, 1-9:2,20 or 0-99%4";

    pub fn parse(text: &str) -> Option<Array> {
        let (ranges, limit) = text.split_once('%').unwrap_or((text, "0"));
        let part = |part: &str| {
            let (ends, step) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = ends.split_once('-').unwrap_or((ends, ends));
            let [first, last, step] = [first, last, step].map(|number| number.trim().parse::<u32>().ok());
            Some((first?, last? - last?.checked_sub(first?)?.checked_rem(step?)?, step?))
        };
        let mut parts: Vec<_> =
            ranges.trim_matches(['[', ']']).split(',').map(part).collect::<Option<_>>()?;
        if count_of(&parts) > MAX_INDEXES {
            return None;
        }
        parts.sort_unstable();
        if !parts.is_sorted_by(|one, next| one.1 < next.0) {
            let mut indexes: Vec<u32> = parts.iter().flat_map(indexes_of).collect();
            indexes.sort_unstable();
            parts = runs(indexes.into_iter());
        }
        let limit = limit.trim_end_matches(']').parse().ok()?;
        Some(Array { parts, limit: (limit > 0).then_some(limit) })
    }

    pub fn parts(&self) -> &[(u32, u32, u32)] {
        &self.parts
    }

    pub fn count(&self) -> u64 {
        count_of(&self.parts)
    }

    /// All indexes, ascending.
    pub fn indexes(&self) -> impl Iterator<Item = u32> {
        self.parts.iter().flat_map(indexes_of)
    }

    /// The index of the element at a position.
    pub fn index(&self, mut position: u32) -> Option<u32> {
        self.parts.iter().find_map(|&(first, last, step)| {
            let steps = last.checked_sub(first)?.checked_div(step)?;
            let found = (position <= steps).then(|| first + position * step);
            position = position.saturating_sub(steps.saturating_add(1));
            found
        })
    }
}

impl fmt::Display for Array {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts.iter().map(|part| match part {
            (first, last, _) if first == last => first.to_string(),
            (first, last, 1) => format!("{first}-{last}"),
            (first, last, step) => format!("{first}-{last}:{step}"),
        });
        formatter.write_str(&parts.collect::<Vec<_>>().join(","))?;
        self.limit.iter().try_for_each(|limit| write!(formatter, "%{limit}"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn wrong_and_huge_arrays_are_refused() {
        assert_eq!(["", "9-1", "1-5:0", "1%x", "0-4294967295"].map(Array::parse), [const { None }; 5]);
    }

    proptest! {
        #[test]
        fn array_has_each_named_index_once(parts in prop::collection::vec((0..40u32, 0..20u32, 1..5u32), 1..4)) {
            let parts: Vec<_> = parts.into_iter().map(|(first, more, step)| (first, first + more, step)).collect();
            let expected: BTreeSet<u32> = parts.iter().flat_map(indexes_of).collect();
            let array = Array::parse(&Array { parts, limit: Some(2) }.to_string()).unwrap();
            prop_assert!(array.indexes().eq(expected.iter().copied()));
            prop_assert!((0..).map_while(|position| array.index(position)).eq(expected));
        }
    }
}
