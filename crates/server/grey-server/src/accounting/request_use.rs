//! The part of its request that a job has used, and the request to make next time.

use std::collections::BTreeMap;

use grey_api::{GroupGpus, GroupUsage, JobGpus, JobUsage, Problem, UsedAmount};
use grey_core::{AttemptId, AttemptPointer, GPU, GpuSeries, JobId, Outcome, Resources, TaskRange, TaskSpec};

use super::damaged;
use super::gpu_use::group_gpus;
use crate::history::records::Records;
use crate::node::StoredWork;
use crate::samples::GpuAttempt;

const MAX_GROUPS: usize = 50;
/// Of a job with more reports, this many are read, evenly spread.
const MAX_REPORTS: usize = 20_000;
const MAX_SERIES: usize = 1_000;
/// Shorter attempts have no series.
const MIN_SAMPLED_US: u64 = 1_000_000;
const MIB: u64 = 1 << 20;

/// The figures of equal tasks.
#[derive(Default)]
struct Used {
    name: String,
    requested: Resources,
    requested_gpu_milli: u64,
    tasks: u64,
    out_of_memory: u64,
    cpu_millicores: Vec<u64>,
    memory_bytes: Vec<u64>,
    duration_ms: Vec<u64>,
    disk_bytes: Vec<u64>,
    gpu_attempts: Vec<GpuAttempt>,
}

pub(super) fn amount(values: &mut [u64]) -> Option<UsedAmount> {
    values.sort_unstable();
    Some(UsedAmount { highest: *values.last()?, median: *values.get((values.len() - 1) / 2)? })
}

/// The mean use of most attempts, rounded up. A few that use more only take longer.
fn advised_cpu(sorted_millicores: &[u64]) -> Option<u64> {
    let used = *sorted_millicores.get(sorted_millicores.len().checked_sub(1)? * 9 / 10)?;
    // A program with 1 busy thread is measured at slightly more than 1 CPU.
    let used = used - used / 20;
    Some(used.max(1).next_multiple_of(if used <= 1_000 { 100 } else { 500 }))
}

/// The highest peak and a quarter more, rounded up: an attempt that needs more is killed. The need of a killed attempt
/// is unknown.
fn advised_memory(highest_bytes: u64, was_killed: bool) -> u64 {
    let needed = highest_bytes.saturating_add(if was_killed { highest_bytes } else { highest_bytes / 4 });
    let step = (needed.checked_next_power_of_two().unwrap_or(0) / 8).max(16 * MIB);
    needed.max(1).checked_next_multiple_of(step).unwrap_or(needed)
}

impl Used {
    fn gpus(&self) -> Option<GroupGpus> {
        if self.requested_gpu_milli == 0 {
            return None;
        }
        Some(group_gpus(&self.name, self.requested_gpu_milli, &self.gpu_attempts))
    }

    fn shown(mut self) -> GroupUsage {
        let memory = amount(&mut self.memory_bytes);
        GroupUsage {
            gpu: self.gpus(),
            attempts: self.duration_ms.len() as u64,
            cpu_millicores: amount(&mut self.cpu_millicores).unwrap_or_default(),
            advised_cpu_millicores: advised_cpu(&self.cpu_millicores),
            memory_bytes: memory.unwrap_or_default(),
            advised_memory_bytes: memory.map(|memory| advised_memory(memory.highest, self.out_of_memory > 0)),
            duration_ms: amount(&mut self.duration_ms).unwrap_or_default(),
            disk_bytes: amount(&mut self.disk_bytes),
            requested_cpu_millicores: self.requested.cpu_millicores,
            requested_memory_bytes: self.requested.memory_bytes,
            requested_disk_bytes: self.requested.disk_bytes,
            out_of_memory: self.out_of_memory,
            tasks: self.tasks,
            name: self.name,
        }
    }
}

/// One row for each name and request, and the row of each group. `by_name` is false to tell them by request alone.
fn rows(groups: &[(TaskRange, TaskSpec)], by_name: bool) -> (Vec<Used>, Vec<usize>) {
    let (mut rows, mut known) = (Vec::<Used>::new(), BTreeMap::new());
    let places = groups.iter().map(|(tasks, spec)| {
        let (name, requested) = (if by_name { spec.name.as_str() } else { "" }, spec.resources);
        let requested_gpu_milli = spec.device_milli(GPU);
        let key = (
            name,
            requested.cpu_millicores,
            requested.memory_bytes,
            requested.disk_bytes,
            requested_gpu_milli,
        );
        let place = *known.entry(key).or_insert_with(|| {
            rows.push(Used { name: name.to_owned(), requested, requested_gpu_milli, ..Used::default() });
            rows.len() - 1
        });
        rows.get_mut(place).into_iter().for_each(|row| row.tasks += u64::from(tasks.count));
        place
    });
    let places = places.collect();
    (rows, places)
}

/// The rows by name, or by request alone if the names are too many.
fn fitting_rows(groups: &[(TaskRange, TaskSpec)]) -> (Vec<Used>, Vec<usize>) {
    let by_name = rows(groups, true);
    if by_name.0.len() <= MAX_GROUPS { by_name } else { rows(groups, false) }
}

/// The use of GPUs by the running attempts of a job with these tasks and groups.
pub async fn running_gpus(
    stored: &StoredWork,
    tasks: TaskRange,
    groups: &[(TaskRange, TaskSpec)],
) -> Result<BTreeMap<AttemptId, GpuSeries>, Problem> {
    if groups.iter().all(|(_, spec)| spec.device_milli(GPU) == 0) {
        return Ok(BTreeMap::new());
    }
    let samples = stored.samples.clone();
    let find = stored
        .live
        .control
        .read_local(move |replica| samples.gpus.attempts(replica.state(), tasks, MAX_SERIES));
    let attempts = find.await?.into_iter();
    Ok(attempts.filter_map(|attempt| Some((attempt, stored.samples.gpus.series(attempt)?))).collect())
}

/// Adds the attempts with measured GPUs to their rows. Returns whether some may be left out.
fn add_gpu_attempts(
    records: &Records,
    tasks: TaskRange,
    groups: &[(TaskRange, TaskSpec)],
    (rows, places): (&mut [Used], &[usize]),
    mut running: BTreeMap<AttemptId, GpuSeries>,
) -> Result<bool, Problem> {
    let ended = records.gpu_series_of(tasks, MAX_SERIES).map_err(damaged)?;
    let is_partial = ended.len() >= MAX_SERIES || running.len() >= MAX_SERIES;
    // A series is stored just before its attempt ends.
    for (attempt, _) in &ended {
        running.remove(attempt);
    }
    for (attempts, is_running) in [(ended, false), (Vec::from_iter(running), true)] {
        for (AttemptId { task, .. }, series) in attempts {
            let group = groups.partition_point(|(tasks, _)| tasks.end() <= task);
            if let Some((_, spec)) = groups.get(group)
                && let Some(row) = places.get(group).and_then(|place| rows.get_mut(*place))
            {
                row.gpu_attempts.push(GpuAttempt::new(task, spec, is_running, series));
            }
        }
    }
    Ok(is_partial)
}

/// The part of [`job_usage`] that is about GPUs.
pub fn job_gpus(
    records: &Records,
    tasks: TaskRange,
    groups: &[(TaskRange, TaskSpec)],
    running: BTreeMap<AttemptId, GpuSeries>,
) -> Result<JobGpus, Problem> {
    let (mut rows, places) = fitting_rows(groups);
    let lacks_groups = rows.len() > MAX_GROUPS;
    rows.truncate(MAX_GROUPS);
    let lacks_attempts = add_gpu_attempts(records, tasks, groups, (&mut rows, &places), running)?;
    Ok(JobGpus {
        groups: rows.iter().filter_map(Used::gpus).collect(),
        is_partial: lacks_groups || lacks_attempts,
    })
}

/// Reads the ended attempts of a job with these tasks and groups. `running` comes from [`running_gpus`].
pub fn job_usage(
    records: &Records,
    job: JobId,
    tasks: TaskRange,
    groups: &[(TaskRange, TaskSpec)],
    running: BTreeMap<AttemptId, GpuSeries>,
) -> Result<JobUsage, Problem> {
    let (mut rows, places) = fitting_rows(groups);
    let mut positions = records.report_positions(tasks).map_err(damaged)?;
    // Cache hits have used nothing.
    positions.retain(|position| *position < AttemptPointer::FIRST_OF_HITS);
    let mut is_partial = positions.len() > MAX_REPORTS || rows.len() > MAX_GROUPS;
    rows.truncate(MAX_GROUPS);
    is_partial |= add_gpu_attempts(records, tasks, groups, (&mut rows, &places), running)?;
    let mut series_left = MAX_SERIES;
    for position in positions.iter().step_by(positions.len().div_ceil(MAX_REPORTS).max(1)) {
        let Some(report) = records.report(*position).map_err(damaged)? else { continue };
        let runs =
            report.runs.iter().filter(|run| run.context.as_ref().is_some_and(|context| context.job == job));
        for run in runs.map(|run| &run.finished) {
            let group = groups.partition_point(|(tasks, _)| tasks.end() <= run.tasks.first);
            let row = places.get(group).and_then(|place| rows.get_mut(*place));
            let has_run = matches!(
                run.result.outcome,
                Outcome::Exited(_)
                    | Outcome::Signaled(_)
                    | Outcome::TimedOut
                    | Outcome::OutOfMemory
                    | Outcome::OutputLimit
                    | Outcome::OutputRefused
            );
            let Some(row) = row.filter(|_| has_run) else { continue };
            for (task, usage) in run.tasks.tasks().zip(&run.usage) {
                row.out_of_memory += u64::from(run.result.outcome == Outcome::OutOfMemory);
                row.cpu_millicores.push(usage.cpu_time_us.saturating_mul(1_000) / usage.duration_us.max(1));
                row.memory_bytes.push(usage.peak_memory_bytes);
                row.duration_ms.push(usage.duration_us / 1_000);
                if usage.duration_us >= MIN_SAMPLED_US && series_left > 0 {
                    series_left -= 1;
                    let series = records.series(AttemptId { task, epoch: run.epoch }).map_err(damaged)?;
                    row.disk_bytes
                        .extend(series.and_then(|series| {
                            series.samples().iter().map(|sample| sample.disk_bytes).max()
                        }));
                }
            }
        }
    }
    Ok(JobUsage { job: job.to_string(), groups: rows.into_iter().map(Used::shown).collect(), is_partial })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_covers_the_use_and_is_a_round_amount() {
        for (used, advised) in [(0, 100), (480, 500), (1_020, 1_000), (1_300, 1_500), (7_900, 8_000)] {
            assert_eq!(advised_cpu(&[used]), Some(advised));
        }
        assert_eq!(advised_cpu(&[]), None);
        assert_eq!(
            advised_cpu(&[[900; 19].as_slice(), &[4_000]].concat()),
            Some(900),
            "1 attempt of 20 only takes longer"
        );
        for (used_mib, advised_mib) in [(0, 16), (3, 16), (100, 128), (700, 896), (9_000, 12_288)] {
            assert_eq!(advised_memory(used_mib * MIB, false), advised_mib * MIB);
        }
        assert_eq!(advised_memory(64 * MIB, true), 128 * MIB);
    }
}
