//! Attempts that ended in a period, read from the reports of workers.

use grey_api::Problem;
use grey_core::{Finished, Outcome, ReportRecord, RunContext, TaskId, Usage};

use super::{Period, damaged};
use crate::history::records::Records;

/// The delay with which a report may arrive. Reports are in the order of their acceptance, and the times in them are
/// those of the workers' clocks.
const MAX_REPORT_DELAY_MS: u64 = 24 * 3_600_000;
/// Reports that are decoded at once.
pub const REPORTS_READ: usize = 16;
/// Consecutive reports after the period that end the scan. One worker with a wrong clock does not end it.
const LATER_REPORTS: usize = 64;

/// An attempt that its worker has reported.
pub struct ReportedAttempt<'a> {
    /// Its place in the report.
    pub leaf: u32,
    /// Whether its result was refused, because the task was cancelled before.
    pub is_cancelled: bool,
    /// Whether it counts in bills. Reports from before the level of billing do not mark cancelled attempts.
    pub is_billed: bool,
    /// The run time that is free because of an interruption, in microseconds.
    pub(super) free_us: Option<u64>,
    pub context: &'a RunContext,
    pub(super) finished: &'a Finished,
    pub task: TaskId,
    pub(super) usage: &'a Usage,
}

/// The earliest and the latest end of a report's attempts.
fn ends(report: &ReportRecord) -> Option<(u64, u64)> {
    let ends = report.runs.iter().flat_map(|run| &run.finished.usage).map(Usage::completed_at_ms);
    ends.fold(None, |found, end| {
        let (first, last) = found.unwrap_or((end, end));
        Some((first.min(end), last.max(end)))
    })
}

/// The position of the first report that may have an attempt which ended at `from_ms` or later.
fn first_position(records: &Records, from_ms: u64) -> Result<u64, Problem> {
    let earliest_ms = from_ms.saturating_sub(MAX_REPORT_DELAY_MS);
    let Some(last) = records.last_report_position().map_err(damaged)? else { return Ok(0) };
    let (mut low, mut high) = (0, last);
    while low < high {
        let middle = low + (high - low) / 2;
        let reports = records.reports_from(middle, REPORTS_READ).map_err(damaged)?;
        let next = reports.first().map_or(high, |report| report.position);
        // The latest end of several reports, so that one worker with a slow clock hides nothing.
        let latest = reports.iter().filter_map(ends).map(|(_, last)| last).max();
        if next < high && latest.is_some_and(|latest| latest < earliest_ms) {
            low = next + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// Reads the reports that may have attempts of a period, in order.
pub struct ReportScan {
    records: Records,
    period: Period,
    /// The position of the next report.
    position: u64,
    /// Consecutive reports after the period.
    later: usize,
}

impl ReportScan {
    pub fn new(records: Records, period: Period) -> Result<ReportScan, Problem> {
        let position = first_position(&records, period.from_ms)?;
        Ok(ReportScan { records, period, position, later: 0 })
    }

    /// Continues a scan at a report.
    pub fn at(records: Records, period: Period, position: u64) -> ReportScan {
        ReportScan { records, period, position, later: 0 }
    }

    /// The next reports, at most `limit`. None are left if there are none.
    pub fn next(&mut self, limit: usize) -> Result<Vec<ReportRecord>, Problem> {
        if self.later >= LATER_REPORTS {
            return Ok(Vec::new());
        }
        let reports = self.records.reports_from(self.position, limit).map_err(damaged)?;
        let latest_ms = self.period.until_ms.saturating_add(MAX_REPORT_DELAY_MS);
        for report in &reports {
            self.position = report.position.saturating_add(1);
            let is_later = ends(report).is_some_and(|(first, _)| first > latest_ms);
            self.later = if is_later { self.later + 1 } else { 0 };
        }
        Ok(reports)
    }
}

/// The attempts of a report that ended in the period, with those whose results were refused after a cancel.
pub fn accepted_or_cancelled(
    report: &ReportRecord,
    period: Period,
) -> impl Iterator<Item = ReportedAttempt<'_>> {
    let attempts = report.runs.iter().flat_map(|run| {
        let attempts = run.finished.tasks.tasks().zip(&run.finished.usage);
        attempts.enumerate().map(move |(offset, (task, usage))| (run, offset, task, usage))
    });
    (0_u32..).zip(attempts).filter_map(move |(leaf, (run, offset, task, usage))| {
        let context = run.context.as_ref().filter(|_| period.contains(usage.completed_at_ms()))?;
        let is_refused = report.refused.binary_search(&leaf).is_ok();
        // `assigned` is (0, 0) for an attempt that its worker did not hold.
        let was_held = context.assigned.get(offset).is_some_and(|assigned| *assigned != (0, 0));
        let is_marked =
            report.added.cancelled.as_ref().is_some_and(|leaves| leaves.binary_search(&leaf).is_ok());
        let is_cancelled =
            is_marked || (is_refused && was_held && run.finished.result.outcome == Outcome::Cancelled);
        (!is_refused || is_cancelled).then_some(ReportedAttempt {
            leaf,
            is_cancelled,
            is_billed: !is_refused || is_marked,
            free_us: report.interrupted(leaf).map(|ended| ended.free_us()).filter(|free_us| *free_us > 0),
            context,
            finished: &run.finished,
            task,
            usage,
        })
    })
}

/// Calls `each` for every attempt that ended in the period, and was accepted or cancelled.
pub(super) fn ended_attempts(
    records: &Records,
    period: Period,
    mut each: impl FnMut(&ReportedAttempt<'_>) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut scan = ReportScan::new(records.clone(), period)?;
    loop {
        let reports = scan.next(REPORTS_READ)?;
        if reports.is_empty() {
            return Ok(());
        }
        for report in &reports {
            accepted_or_cancelled(report, period).try_for_each(|attempt| each(&attempt))?;
        }
    }
}
