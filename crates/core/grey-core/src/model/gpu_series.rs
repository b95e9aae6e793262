//! The use of GPUs by an attempt over time. A figure that a GPU did not report is `None`, and never 0.

use serde::{Deserialize, Serialize};

use super::limits::{DEVICES, GPU_READING_GAP_MS, IDLE_GPU_PERCENT, SERIES_SAMPLES};
use super::series::closest_neighbours;

/// The time that a reading stands for if the one before it is too long ago. Drivers average the load over up to 1 s.
const LONE_READING_MS: u64 = 1_000;

/// The figures of one GPU at one moment, as its vendor's tool reports them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GpuReading {
    /// The part of the time in which it computed.
    pub load_percent: Option<u8>,
    pub memory_bytes: Option<u64>,
    pub total_memory_bytes: Option<u64>,
}

/// Readings of the load, each weighted by the time that it stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GpuLoad {
    /// The time with a known load, in milliseconds.
    pub measured_ms: u64,
    /// The sum of the products of percent and milliseconds.
    pub percent_ms: u64,
}

impl GpuLoad {
    fn add(&mut self, other: GpuLoad) {
        self.measured_ms = self.measured_ms.saturating_add(other.measured_ms);
        self.percent_ms = self.percent_ms.saturating_add(other.percent_ms);
    }

    /// The mean load, rounded down.
    pub fn percent(self) -> Option<u64> {
        Some(self.percent_ms.checked_div(self.measured_ms)?.min(100))
    }
}

/// The use of all GPUs of an attempt since the sample before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GpuSample {
    /// The time since the start of the attempt, in milliseconds.
    pub age_ms: u64,
    pub load: GpuLoad,
    /// The memory in use on the fullest GPU.
    pub memory_bytes: Option<u64>,
}

/// The use of one GPU over the whole attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GpuTotals {
    pub load: GpuLoad,
    /// For how long all of the latest readings have had a load below [`IDLE_GPU_PERCENT`], in milliseconds.
    pub quiet_ms: u64,
    pub peak_memory_bytes: Option<u64>,
    pub total_memory_bytes: Option<u64>,
}

/// The use of its GPUs by an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GpuSeries {
    /// At most [`SERIES_SAMPLES`] over the whole run, oldest first.
    pub samples: Vec<GpuSample>,
    /// In the order of the attempt's GPUs.
    pub gpus: Vec<GpuTotals>,
    /// Whether the figures include other attempts, which had fractions of the same GPU.
    pub is_shared: bool,
}

impl GpuSeries {
    /// Whether a decoded series keeps the limits and the order.
    pub fn is_valid(&self) -> bool {
        self.samples.len() <= SERIES_SAMPLES
            && self.gpus.len() <= DEVICES as usize
            && self.samples.is_sorted_by(|left, right| left.age_ms < right.age_ms)
    }

    /// The age of the attempt at its latest sample.
    pub fn age_ms(&self) -> u64 {
        self.samples.last().map_or(0, |last| last.age_ms)
    }

    /// The mean load of the GPUs that have reported one.
    pub fn load_percent(&self) -> Option<u64> {
        let mut all = GpuLoad::default();
        for gpu in &self.gpus {
            all.add(gpu.load);
        }
        all.percent()
    }

    /// The most memory that was in use on one GPU.
    pub fn peak_memory_bytes(&self) -> Option<u64> {
        self.gpus.iter().filter_map(|gpu| gpu.peak_memory_bytes).max()
    }

    /// Adds a reading of each of the attempt's GPUs, unless the series has a later one.
    pub fn add(&mut self, age_ms: u64, readings: &[GpuReading]) {
        if age_ms <= self.age_ms() {
            return;
        }
        let gap_ms = age_ms - self.age_ms();
        // After a restart of the worker, for example, nothing is known about the gap.
        let is_after_gap = gap_ms > GPU_READING_GAP_MS;
        let span_ms = if is_after_gap { LONE_READING_MS } else { gap_ms };
        let mut sample = GpuSample { age_ms, ..GpuSample::default() };
        self.gpus.resize(readings.len(), GpuTotals::default());
        for (gpu, reading) in self.gpus.iter_mut().zip(readings) {
            let is_quiet = reading.load_percent.is_some_and(|percent| u64::from(percent) < IDLE_GPU_PERCENT);
            gpu.quiet_ms = if is_quiet && !is_after_gap { gpu.quiet_ms.saturating_add(span_ms) } else { 0 };
            if let Some(percent) = reading.load_percent {
                let load = GpuLoad { measured_ms: span_ms, percent_ms: span_ms * u64::from(percent) };
                gpu.load.add(load);
                sample.load.add(load);
            }
            gpu.peak_memory_bytes = gpu.peak_memory_bytes.max(reading.memory_bytes);
            gpu.total_memory_bytes = reading.total_memory_bytes.or(gpu.total_memory_bytes);
            sample.memory_bytes = sample.memory_bytes.max(reading.memory_bytes);
        }
        self.push(sample);
    }

    /// A full series merges its two closest neighbours, and keeps their mean load and their peak of memory.
    fn push(&mut self, sample: GpuSample) {
        if self.samples.len() >= SERIES_SAMPLES {
            let closest = closest_neighbours(self.samples.iter().map(|sample| sample.age_ms));
            let first = self.samples.remove(closest);
            if let Some(second) = self.samples.get_mut(closest) {
                second.load.add(first.load);
                second.memory_bytes = second.memory_bytes.max(first.memory_bytes);
            }
        }
        self.samples.push(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(load_percent: Option<u8>, memory_bytes: Option<u64>) -> GpuReading {
        GpuReading { load_percent, memory_bytes, total_memory_bytes: None }
    }

    #[test]
    fn gpu_series_of_a_day_is_bounded_and_keeps_the_mean_load_and_the_peak() {
        let mut series = GpuSeries::default();
        for step in 1..=17_280 {
            let memory_bytes = if step == 777 { 900 } else { 100 };
            let load_percent = if step % 2 == 0 { 100 } else { 60 };
            series.add(
                step * 5_000,
                &[reading(Some(load_percent), Some(memory_bytes)), reading(Some(0), Some(1))],
            );
        }
        assert!(series.is_valid() && series.samples.len() == SERIES_SAMPLES);
        assert_eq!((series.load_percent(), series.peak_memory_bytes()), (Some(40), Some(900)));
        assert_eq!(series.samples.iter().filter_map(|sample| sample.memory_bytes).max(), Some(900));
        assert!(matches!(series.samples[0].load.percent(), Some(39 | 40)), "{:?}", series.samples[0]);
        assert_eq!(Vec::from_iter(series.gpus.iter().map(|gpu| gpu.quiet_ms)), [0, 86_400_000]);
    }

    #[test]
    fn gpu_series_counts_neither_an_unknown_load_nor_a_gap_as_quiet() {
        let mut series = GpuSeries::default();
        series.add(1_000, &[reading(None, None)]);
        assert_eq!((series.load_percent(), series.peak_memory_bytes()), (None, None));
        series.add(3_000, &[reading(Some(0), None)]);
        assert_eq!(series.gpus[0].quiet_ms, 2_000);
        series.add(4_000, &[reading(None, None)]);
        assert_eq!(series.gpus[0].quiet_ms, 0);
        series.add(3_600_000, &[reading(Some(0), None)]);
        assert_eq!((series.gpus[0].quiet_ms, series.gpus[0].load.measured_ms), (0, 3_000));
    }
}
