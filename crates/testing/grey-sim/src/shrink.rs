//! Shrinks a failing run: leaves out operations, classes of fault and single faults, large parts first. Keeps each run
//! that still breaks the same promise.

use std::collections::BTreeSet;

use crate::{Fault, Options, RunOutcome, run, run_until};

/// A smaller run that breaks the same promise.
#[derive(Debug, Clone)]
pub struct Smaller {
    pub options: Options,
    pub outcome: RunOutcome,
    /// Number of runs that the search took.
    pub runs: u32,
}

struct Search<'a> {
    best: Smaller,
    promise: &'static str,
    /// Number of operations in the original run.
    operations: usize,
    /// Virtual time at which the original run broke the promise, in microseconds. Runs that break nothing stop there,
    /// so they neither extend their storm nor recover from it.
    latest_us: u64,
    most_runs: u32,
    progress: &'a mut dyn FnMut(u32, &Options),
}

/// Searches for a smaller run, in at most `most_runs` runs. Returns `None` when the run does not fail.
pub fn shrink(
    options: &Options,
    most_runs: u32,
    progress: &mut dyn FnMut(u32, &Options),
) -> std::io::Result<Option<Smaller>> {
    let outcome = run(options, None)?;
    let Some(promise) = outcome.broken.as_ref().map(|broken| broken.promise) else { return Ok(None) };
    let mut options = options.clone();
    options.faults = Some(outcome.faults.clone());
    let (operations, latest_us) = (outcome.begun.len(), outcome.virtual_us);
    let best = Smaller { options: options.clone(), outcome, runs: 1 };
    let mut search = Search { best, promise, operations, latest_us, most_runs, progress };
    // First try the classes that the seed chose, by name. This is the same run.
    search.tries(options)?;
    // Repeat until nothing changes: leaving out one part can change or replace others.
    let mut size = None;
    while size != Some(search.size()) && search.best.runs < most_runs {
        size = Some(search.size());
        search.fewer_seconds()?;
        // Try large parts of every kind first, so that a limited search does not spend all its runs on one kind. Within
        // one size try operations first: most are unrelated to the failure, and every later run is shorter without
        // them.
        let mut parts = 1;
        while parts < 2 * search.most_of_a_kind() && search.best.runs < most_runs {
            search.fewer_operations(parts)?;
            search.fewer_classes(parts)?;
            search.fewer_blows(parts)?;
            parts *= 2;
        }
    }
    Ok(Some(search.best))
}

impl Search<'_> {
    /// Tries a run, and keeps it if it still breaks the promise. A run with more operations than the original one is
    /// rejected: if a class of fault is left out, another one may not fire, which extends the storm.
    fn tries(&mut self, options: Options) -> std::io::Result<bool> {
        if self.best.runs >= self.most_runs {
            return Ok(false);
        }
        self.best.runs += 1;
        (self.progress)(self.best.runs, &options);
        let outcome = run_until(&options, None, self.latest_us)?;
        let same = outcome.broken.as_ref().is_some_and(|broken| broken.promise == self.promise)
            && outcome.begun.len() <= self.operations;
        if same {
            self.best = Smaller { options, outcome, runs: self.best.runs };
        }
        Ok(same)
    }

    /// Numbers of seconds, classes, faults and operations.
    fn size(&self) -> (u64, usize, usize, usize) {
        let (options, outcome) = (&self.best.options, &self.best.outcome);
        (options.seconds, outcome.faults.len(), self.blows().len(), outcome.begun.len())
    }

    fn most_of_a_kind(&self) -> usize {
        let (_, classes, blows, operations) = self.size();
        classes.max(blows).max(operations)
    }

    fn blows(&self) -> Vec<u64> {
        self.best.outcome.blows.difference(&self.best.options.without_blows).copied().collect()
    }

    /// Tries a storm that ends when the promise is broken.
    fn fewer_seconds(&mut self) -> std::io::Result<()> {
        let seconds = self.best.outcome.virtual_us / 1_000_000 + 1;
        if seconds < self.best.options.seconds {
            self.tries(Options { seconds, ..self.best.options.clone() })?;
        }
        Ok(())
    }

    fn fewer_classes(&mut self, parts: usize) -> std::io::Result<()> {
        let left = self.best.outcome.faults.iter().copied().collect();
        self.fewer(left, parts, |options, part: &[Fault]| {
            options.faults.get_or_insert_default().retain(|fault| !part.contains(fault));
        })
    }

    fn fewer_blows(&mut self, parts: usize) -> std::io::Result<()> {
        self.fewer(self.blows(), parts, |options, part: &[u64]| options.without_blows.extend(part))
    }

    fn fewer_operations(&mut self, parts: usize) -> std::io::Result<()> {
        let left = self.best.outcome.begun.iter().copied().collect();
        self.fewer(left, parts, |options, part: &[(usize, u64)]| options.without_operations.extend(part))
    }

    /// One step of delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", 2002):
    /// divides the items into `parts`, and leaves out each part that the failure does not need.
    fn fewer<T: Copy>(
        &mut self,
        mut left: Vec<T>,
        parts: usize,
        leave_out: impl Fn(&mut Options, &[T]),
    ) -> std::io::Result<()> {
        if parts >= 2 * left.len() {
            // The previous step has tried each item alone.
            return Ok(());
        }
        let (size, mut at) = (left.len().div_ceil(parts), 0);
        while at < left.len() && self.best.runs < self.most_runs {
            let end = (at + size).min(left.len());
            let mut options = self.best.options.clone();
            leave_out(&mut options, left.get(at..end).unwrap_or_default());
            if self.tries(options)? {
                left.drain(at..end);
            } else {
                at = end;
            }
        }
        Ok(())
    }
}

/// Numbers as they are written on the command line: `3,5-9`.
pub fn ranges(numbers: &BTreeSet<u64>) -> String {
    let mut parts: Vec<(u64, u64)> = Vec::new();
    for number in numbers {
        match parts.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ => parts.push((*number, *number)),
        }
    }
    let written = parts.iter().map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    });
    written.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_ranges() {
        assert_eq!(ranges(&[3, 5, 6, 7, 9, 10].into()), "3,5-7,9-10");
        assert_eq!(ranges(&BTreeSet::new()), "");
    }
}
