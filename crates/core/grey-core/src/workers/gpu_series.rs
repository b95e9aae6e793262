//! The use of GPUs by ended attempts. That of running ones does not enter the log.

use serde::{Deserialize, Serialize};

use crate::model::{Answer, AttemptId, Effect, GpuSeries, GpuSeriesRecord, HistoryRecord, WorkerId, limits};
use crate::state::{Stop, Transaction, refuse};

/// The use of GPUs by attempts on one worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerGpuSeries {
    pub worker: WorkerId,
    pub attempts: Vec<(AttemptId, GpuSeries)>,
}

impl WorkerGpuSeries {
    /// Whether the message keeps its limits.
    pub fn is_valid(&self) -> bool {
        self.attempts.len() <= limits::SERIES_PER_MESSAGE
            && self.attempts.iter().all(|(_, series)| series.is_valid())
    }
}

/// Stores the use of GPUs by attempts in history. A worker sends it just before the report of their end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordGpuSeries(pub WorkerGpuSeries);

impl Transaction<'_> {
    pub(crate) fn record_gpu_series(
        &mut self,
        RecordGpuSeries(body): RecordGpuSeries,
    ) -> Result<Answer, Stop> {
        if !body.is_valid() {
            let limit = limits::SERIES_PER_MESSAGE as u64;
            return refuse("attempts", "are too many, or have invalid series", limit);
        }
        for (attempt, series) in body.attempts {
            let Some(live) = self.held_attempt(body.worker, attempt) else { continue };
            let (job, _) = self.job_and_tenant(live.group)?;
            let record = GpuSeriesRecord { job, series };
            self.effects.push(Effect::History(HistoryRecord::GpuSeries(attempt, record)));
        }
        Ok(Answer::Done)
    }
}
