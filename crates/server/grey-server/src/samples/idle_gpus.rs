//! The rule by which GPUs count as held and idle, and the request that would have been enough. A GPU whose load is
//! unknown is never idle.

use grey_api::IdleGpus;
use grey_core::limits::IDLE_GPU_PERCENT;
use grey_core::{DEVICE_MILLI, GPU, GpuSeries, GpuTotals, TaskId, TaskSpec};

/// A running attempt may leave a GPU quiet for less than this, to load its data or to write a checkpoint.
const MIN_QUIET_MS: u64 = 60_000;
/// Readings of less time are too few to judge a whole attempt.
const MIN_MEASURED_MS: u64 = 5_000;
/// The driver takes up to this part of a GPU's memory for itself, in thousandths.
const DRIVER_MEMORY_MILLI: u64 = 20;
/// Advised fractions of a GPU are multiples of this, in thousandths.
const FRACTION_STEP_MILLI: u64 = 100;

/// An attempt with measured GPUs.
pub struct GpuAttempt {
    pub task: TaskId,
    pub requested_milli: u64,
    /// The members of a gang cannot request a fraction.
    needs_whole_gpus: bool,
    pub is_running: bool,
    pub series: GpuSeries,
}

impl GpuAttempt {
    pub fn new(task: TaskId, spec: &TaskSpec, is_running: bool, series: GpuSeries) -> GpuAttempt {
        let needs_whole_gpus = spec.options.gang.is_some();
        GpuAttempt { task, requested_milli: spec.device_milli(GPU), needs_whole_gpus, is_running, series }
    }

    /// Whether a GPU's mean load is low, and known for most of the attempt.
    fn is_unused(&self, gpu: &GpuTotals) -> bool {
        gpu.load.measured_ms >= MIN_MEASURED_MS.max(self.series.age_ms() / 2)
            && gpu.load.percent().is_some_and(|percent| percent < IDLE_GPU_PERCENT)
    }

    /// For how long a GPU has been idle: up to now for a running attempt, and over the whole run for a finished one.
    fn idle_ms(&self, gpu: &GpuTotals) -> Option<u64> {
        if self.is_running && gpu.quiet_ms >= MIN_QUIET_MS {
            Some(gpu.quiet_ms)
        } else if !self.is_running && self.is_unused(gpu) {
            Some(gpu.load.measured_ms)
        } else {
            None
        }
    }

    /// The thousandths of a GPU that the attempt has needed. Of an unused one, it still needs the memory.
    fn needed_of(&self, gpu: &GpuTotals) -> u64 {
        if !self.is_unused(gpu) {
            return DEVICE_MILLI;
        }
        let has_computed = gpu.load.percent_ms > 0;
        let memory = gpu.peak_memory_bytes.zip(gpu.total_memory_bytes);
        match memory.and_then(|(peak, total)| peak.saturating_mul(DEVICE_MILLI).checked_div(total)) {
            None if has_computed => DEVICE_MILLI,
            None => 0,
            Some(memory_milli) if memory_milli <= DRIVER_MEMORY_MILLI && !has_computed => 0,
            // A quarter more, as for the memory of the machine.
            Some(memory_milli) => {
                let with_room = memory_milli.saturating_add(memory_milli / 4);
                with_room.clamp(1, DEVICE_MILLI).next_multiple_of(FRACTION_STEP_MILLI)
            }
        }
    }

    /// The request that would have been enough, in thousandths. `None` while a running attempt may still be starting.
    pub fn needed_milli(&self) -> Option<u64> {
        if self.is_running && self.series.age_ms() < MIN_QUIET_MS {
            return None;
        }
        let needed_milli: u64 = self.series.gpus.iter().map(|gpu| self.needed_of(gpu)).sum();
        // A request above 1 GPU has no fraction.
        let step_milli = if needed_milli > DEVICE_MILLI || self.needs_whole_gpus { DEVICE_MILLI } else { 1 };
        Some(needed_milli.next_multiple_of(step_milli))
    }

    /// Its GPUs that are held and idle, if there are any.
    pub fn idle(&self) -> Option<IdleGpus> {
        let times_ms: Vec<u64> = self.series.gpus.iter().filter_map(|gpu| self.idle_ms(gpu)).collect();
        Some(IdleGpus {
            idle_ms: *times_ms.iter().min()?,
            task: self.task.to_string(),
            is_running: self.is_running,
            gpus: times_ms.len() as u64,
            held_gpus: self.series.gpus.len() as u64,
            advised_gpu_milli: self.needed_milli().filter(|needed| *needed < self.requested_milli),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use grey_core::GpuReading;

    use super::*;

    /// A GPU with 100 bytes of memory, of which `memory_bytes` are in use.
    pub(crate) fn gpu(load_percent: u8, memory_bytes: u64) -> GpuReading {
        GpuReading {
            load_percent: Some(load_percent),
            memory_bytes: Some(memory_bytes),
            total_memory_bytes: Some(100),
        }
    }

    /// An attempt that passes through phases, each of some seconds with a reading of each GPU.
    pub(crate) fn attempt(is_running: bool, phases: &[(u64, &[GpuReading])]) -> GpuAttempt {
        let mut series = GpuSeries::default();
        for (seconds, readings) in phases {
            for _ in 0..*seconds {
                series.add(series.age_ms() + 1_000, readings);
            }
        }
        let requested_milli = series.gpus.len() as u64 * DEVICE_MILLI;
        GpuAttempt { task: TaskId(1), requested_milli, needs_whole_gpus: false, is_running, series }
    }

    /// The number of idle GPUs, the seconds, and the advice.
    fn verdict(is_running: bool, phases: &[(u64, &[GpuReading])]) -> Option<(u64, u64, Option<u64>)> {
        let idle = attempt(is_running, phases).idle()?;
        Some((idle.gpus, idle.idle_ms / 1_000, idle.advised_gpu_milli))
    }

    #[test]
    fn finished_attempt_is_judged_by_the_mean_load_of_each_gpu() {
        let steady = |readings: &[GpuReading]| verdict(false, &[(100, readings)]);
        assert_eq!(steady(&[gpu(5, 10)]), None);
        assert_eq!(steady(&[gpu(0, 1)]), Some((1, 100, Some(0))));
        assert_eq!(steady(&[gpu(95, 80), gpu(0, 0), gpu(0, 0), gpu(0, 0)]), Some((3, 100, Some(1_000))));
        assert_eq!(steady(&[gpu(95, 80), gpu(0, 30), gpu(0, 0)]), Some((2, 100, Some(2_000))));
        assert_eq!(steady(&[gpu(3, 20)]), Some((1, 100, Some(300))), "a small model");
        assert_eq!(steady(&[gpu(0, 90)]), Some((1, 100, None)), "it needs the memory");
        assert_eq!(verdict(false, &[(20, &[gpu(90, 50)]), (80, &[gpu(0, 50)])]), None);
        assert_eq!(verdict(false, &[(4, &[gpu(0, 0)])]), None, "too short");
    }

    #[test]
    fn member_of_a_gang_is_advised_no_fraction() {
        let alone = attempt(false, &[(100, &[gpu(3, 20), gpu(0, 0)])]);
        assert_eq!(alone.needed_milli(), Some(300));
        assert_eq!(GpuAttempt { needs_whole_gpus: true, ..alone }.needed_milli(), Some(1_000));
    }

    #[test]
    fn running_attempt_is_judged_by_its_latest_minute() {
        assert_eq!(verdict(true, &[(59, &[gpu(0, 0)])]), None, "it may be loading its data");
        assert_eq!(verdict(true, &[(60, &[gpu(0, 0)])]), Some((1, 60, Some(0))));
        assert_eq!(verdict(true, &[(3_600, &[gpu(0, 0)]), (1, &[gpu(80, 50)])]), None, "it has begun");
        let left_open = verdict(true, &[(600, &[gpu(90, 50)]), (300, &[gpu(0, 50)])]);
        assert_eq!(left_open, Some((1, 300, None)));
    }

    #[test]
    fn gpu_with_an_unknown_load_is_not_idle_and_stays_in_the_advice() {
        let unknown = GpuReading::default();
        for is_running in [false, true] {
            assert_eq!(verdict(is_running, &[(100, &[unknown])]), None);
            assert_eq!(verdict(is_running, &[(100, &[gpu(0, 0)]), (200, &[unknown])]), None);
            assert_eq!(verdict(is_running, &[(100, &[unknown, gpu(0, 0)])]), Some((1, 100, Some(1_000))));
        }
    }
}
