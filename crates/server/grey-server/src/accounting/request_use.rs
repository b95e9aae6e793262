//! The part of its request that a job has used, and the request to make next time.

use std::collections::BTreeMap;

use grey_api::{GroupUsage, JobUsage, Problem, UsedAmount};
use grey_core::{AttemptId, AttemptPointer, JobId, Outcome, Resources, TaskRange, TaskSpec};

use super::damaged;
use crate::history::records::Records;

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
    tasks: u64,
    out_of_memory: u64,
    cpu_millicores: Vec<u64>,
    memory_bytes: Vec<u64>,
    duration_ms: Vec<u64>,
    disk_bytes: Vec<u64>,
}

fn amount(values: &mut [u64]) -> Option<UsedAmount> {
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
    fn shown(mut self) -> GroupUsage {
        let memory = amount(&mut self.memory_bytes);
        GroupUsage {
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
        let key = (name, requested.cpu_millicores, requested.memory_bytes, requested.disk_bytes);
        let place = *known.entry(key).or_insert_with(|| {
            rows.push(Used { name: name.to_owned(), requested, ..Used::default() });
            rows.len() - 1
        });
        rows.get_mut(place).into_iter().for_each(|row| row.tasks += u64::from(tasks.count));
        place
    });
    let places = places.collect();
    (rows, places)
}

/// Reads the ended attempts of a job with these tasks and groups.
pub fn job_usage(
    records: &Records,
    job: JobId,
    tasks: TaskRange,
    groups: &[(TaskRange, TaskSpec)],
) -> Result<JobUsage, Problem> {
    let (mut rows, places) = Some(rows(groups, true))
        .filter(|(rows, _)| rows.len() <= MAX_GROUPS)
        .unwrap_or_else(|| rows(groups, false));
    let mut positions = records.report_positions(tasks).map_err(damaged)?;
    // Cache hits have used nothing.
    positions.retain(|position| *position < AttemptPointer::FIRST_OF_HITS);
    let is_partial = positions.len() > MAX_REPORTS || rows.len() > MAX_GROUPS;
    rows.truncate(MAX_GROUPS);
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
