//! The use of resources by an attempt over time.

use serde::{Deserialize, Serialize};

use super::limits::SERIES_SAMPLES;

/// The use of resources at one moment of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sample {
    /// The time since the start of the attempt, in milliseconds.
    pub age_ms: u64,
    /// CPU time since the start, in microseconds.
    pub cpu_time_us: u64,
    /// Memory without cached files, in bytes.
    pub memory_bytes: u64,
    /// The size of its files on the disk, in bytes.
    pub disk_bytes: u64,
}

/// At most [`SERIES_SAMPLES`] samples over the whole run of an attempt, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Series(Vec<Sample>);

/// The position of the first of those two neighbouring samples that cover the least time together.
pub(super) fn closest_neighbours(ages_ms: impl Iterator<Item = u64> + Clone) -> usize {
    let starts = core::iter::once(0).chain(ages_ms.clone());
    let spans = starts.zip(ages_ms.skip(1)).map(|(start_ms, end_ms)| end_ms.saturating_sub(start_ms));
    spans.enumerate().min_by_key(|(_, span_ms)| *span_ms).map_or(0, |(place, _)| place)
}

impl Series {
    pub fn samples(&self) -> &[Sample] {
        &self.0
    }

    /// Whether a decoded series keeps the limit and the order.
    pub fn is_valid(&self) -> bool {
        self.0.len() <= SERIES_SAMPLES && self.0.is_sorted_by(|left, right| left.age_ms < right.age_ms)
    }

    /// Adds a sample, unless the series has a later one. A full series merges its two closest neighbours, and keeps
    /// their peaks. The latest sample stays as it is.
    pub fn push(&mut self, sample: Sample) {
        if self.0.last().is_some_and(|last| last.age_ms >= sample.age_ms) {
            return;
        }
        if self.0.len() >= SERIES_SAMPLES {
            let closest = closest_neighbours(self.0.iter().map(|sample| sample.age_ms));
            let first = self.0.remove(closest);
            if let Some(second) = self.0.get_mut(closest) {
                second.memory_bytes = second.memory_bytes.max(first.memory_bytes);
                second.disk_bytes = second.disk_bytes.max(first.disk_bytes);
            }
        }
        self.0.push(sample);
    }

    /// Each sample with the mean number of CPUs since the one before it, in thousandths.
    pub fn with_rates(&self) -> impl Iterator<Item = (Sample, u64)> + '_ {
        let before = core::iter::once(Sample::default()).chain(self.0.iter().copied());
        self.0.iter().zip(before).map(|(sample, before)| {
            let used_us = sample.cpu_time_us.saturating_sub(before.cpu_time_us);
            (*sample, used_us.checked_div(sample.age_ms.saturating_sub(before.age_ms)).unwrap_or(0))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_a_day_is_bounded_evenly_spread_and_keeps_peaks_and_rates() {
        let mut series = Series::default();
        for second in 1..=86_400 {
            let memory_bytes = if second == 777 { 900 } else { 100 };
            series.push(Sample {
                age_ms: second * 1_000,
                cpu_time_us: second * 500_000,
                memory_bytes,
                disk_bytes: 0,
            });
        }
        assert!(series.is_valid() && series.samples().len() == SERIES_SAMPLES);
        assert_eq!(series.samples().iter().map(|sample| sample.memory_bytes).max(), Some(900));
        assert!(series.with_rates().all(|(_, millicores)| millicores == 500));
        let widest = series.samples().array_windows::<2>().map(|[one, next]| next.age_ms - one.age_ms).max();
        assert!(widest < Some(3 * 86_400_000 / SERIES_SAMPLES as u64), "{widest:?}");
    }

    #[test]
    fn series_ignores_a_sample_that_is_not_the_latest() {
        let mut series = Series::default();
        [5, 5, 4, 6].into_iter().for_each(|age_ms| series.push(Sample { age_ms, ..Sample::default() }));
        assert_eq!(series.samples().iter().map(|sample| sample.age_ms).collect::<Vec<_>>(), [5, 6]);
    }
}
