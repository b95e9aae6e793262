//! The series of ended attempts. Samples of running ones do not enter the log.

use serde::{Deserialize, Serialize};

use crate::model::{Answer, AttemptId, Effect, HistoryRecord, Series, SeriesRecord, WorkerId, limits};
use crate::state::{Stop, Transaction, refuse};

/// Series of attempts on one worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSeries {
    pub worker: WorkerId,
    pub attempts: Vec<(AttemptId, Series)>,
}

impl WorkerSeries {
    /// Whether the message keeps its limits.
    pub fn is_valid(&self) -> bool {
        self.attempts.len() <= limits::SERIES_PER_MESSAGE
            && self.attempts.iter().all(|(_, series)| series.is_valid())
    }
}

/// Stores the series of attempts in history. A worker sends it just before the report of their end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSeries(pub WorkerSeries);

impl Transaction<'_> {
    pub(crate) fn record_series(&mut self, RecordSeries(body): RecordSeries) -> Result<Answer, Stop> {
        if !body.is_valid() {
            return refuse(
                "attempts",
                "are too many, or have invalid series",
                limits::SERIES_PER_MESSAGE as u64,
            );
        }
        for (attempt, series) in body.attempts {
            let Some(live) = self.held_attempt(body.worker, attempt) else { continue };
            let (job, _) = self.job_and_tenant(live.group)?;
            self.effects.push(Effect::History(HistoryRecord::Series(attempt, SeriesRecord { job, series })));
        }
        Ok(Answer::Done)
    }
}
