//! Attempts in the reports of workers, read from history.

use std::sync::Arc;

use grey_api::{ErrorCode, Problem};
use grey_core::{Outcome, ReportRecord, ReportedRun};

use super::records::{FoundAttempt, Records};
use crate::problems::unreadable;

/// One attempt with its report.
pub(crate) struct Attempt {
    pub(crate) found: FoundAttempt,
    pub(crate) report: Arc<ReportRecord>,
}

/// The report that was read last. Neighbouring tasks of a list are mostly in the same report.
#[derive(Default)]
pub(crate) struct LastReport(Option<Arc<ReportRecord>>);

impl LastReport {
    pub(crate) fn attempt(&mut self, records: &Records, found: FoundAttempt) -> Result<Attempt, Problem> {
        let position = found.pointer.position;
        if let Some(report) = self.0.as_ref().filter(|report| report.position == position) {
            return Ok(Attempt { found, report: report.clone() });
        }
        let report = records.report(position).map_err(|error| unreadable(&error))?;
        let missing = || {
            // It was there a moment ago, when the attempt was found.
            let removed = records.incomplete_until_ms() > 0;
            let code = if removed { ErrorCode::NotRetained } else { ErrorCode::Internal };
            Problem::new(code, format!("report {position} is no longer in history"))
        };
        let report = Arc::new(report.ok_or_else(missing)?);
        self.0 = Some(report.clone());
        Ok(Attempt { found, report })
    }
}

/// The run of a leaf, and the leaf's offset within the run.
pub(crate) fn run_of(report: &ReportRecord, mut leaf: u32) -> Option<(&ReportedRun, u32)> {
    for run in &report.runs {
        if leaf < run.finished.tasks.count {
            return Some((run, leaf));
        }
        leaf -= run.finished.tasks.count;
    }
    None
}

impl Attempt {
    /// The attempt's run and its offset within the run.
    pub(crate) fn run(&self) -> Option<(&ReportedRun, u32)> {
        run_of(&self.report, self.found.pointer.leaf)
    }

    pub(crate) fn outcome(&self) -> Option<Outcome> {
        self.run().map(|(run, _)| run.finished.result.outcome)
    }
}
