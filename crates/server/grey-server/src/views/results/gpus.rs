//! The use of GPUs by an attempt, as the API shows it.

use grey_api::{GpuUsage, GpuUsageSample, HeldGpu, Problem};
use grey_core::{AttemptId, Epoch, GPU, GpuSample};

use crate::node::StoredWork;
use crate::problems::unreadable;
use crate::samples::GpuAttempt;
use crate::views::task_facts::TaskFacts;

/// The measured GPUs of an attempt. `is_running` says whether the worker still reports on it.
fn measured(
    stored: &StoredWork,
    facts: &TaskFacts,
    epoch: u32,
    is_running: bool,
) -> Result<Option<GpuAttempt>, Problem> {
    // Lists of tasks without GPUs need no further read of history.
    if facts.spec.device_milli(GPU) == 0 {
        return Ok(None);
    }
    let attempt = AttemptId { task: facts.task, epoch: Epoch(epoch) };
    let series = if is_running {
        stored.samples.gpus.series(attempt)
    } else {
        stored.records.gpu_series(attempt).map_err(|error| unreadable(&error))?
    };
    Ok(series.map(|series| GpuAttempt::new(facts.task, &facts.spec, is_running, series)))
}

pub fn shown_sample(sample: &GpuSample) -> GpuUsageSample {
    GpuUsageSample {
        age_ms: sample.age_ms,
        load_percent: sample.load.percent(),
        memory_bytes: sample.memory_bytes,
    }
}

/// The use of GPUs by an attempt of a task, if they were measured.
pub fn usage(
    stored: &StoredWork,
    facts: &TaskFacts,
    epoch: u32,
    is_running: bool,
) -> Result<Option<Box<GpuUsage>>, Problem> {
    let Some(attempt) = measured(stored, facts, epoch, is_running)? else { return Ok(None) };
    let series = &attempt.series;
    let gpus = series.gpus.iter().map(|gpu| HeldGpu {
        load_percent: gpu.load.percent(),
        peak_memory_bytes: gpu.peak_memory_bytes,
        total_memory_bytes: gpu.total_memory_bytes,
    });
    Ok(Some(Box::new(GpuUsage {
        requested_gpu_milli: attempt.requested_milli,
        load_percent: series.load_percent(),
        peak_memory_bytes: series.peak_memory_bytes(),
        gpus: gpus.collect(),
        is_shared: series.is_shared,
        latest: if is_running { series.samples.last().map(shown_sample) } else { None },
        idle: attempt.idle(),
    })))
}
