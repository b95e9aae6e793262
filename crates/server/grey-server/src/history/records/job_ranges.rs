//! Reads the records of many ended jobs at once.

use std::ops::Range;

use grey_core::{FlowRecord, JobId, JobRecord};
use grey_disk::StoreError;
use grey_store::RecordKey;

use super::{FLOW, JOB, Records, decode, decode_job};

/// A read of several jobs ends at this size.
const JOBS_READ_BYTES: usize = 4 << 20;

type JobWithFlow = (JobId, JobRecord, Option<FlowRecord>);

impl Records {
    /// Some ended jobs from `first` on, at most `limit`, with their flows. One search costs more than many records.
    pub(crate) fn jobs_from(&self, first: JobId, limit: usize) -> Result<Vec<JobWithFlow>, StoreError> {
        let jobs = self.job_records(&(first.0..first.0.saturating_add(limit as u64)), limit)?;
        let Some((last, _)) = jobs.last() else { return Ok(Vec::new()) };
        let key = |key| RecordKey { kind: FLOW, key, subkey: 0 };
        let flows = self.reader.scan(key(first.0), key(last.key.saturating_add(1)), limit, false)?;
        let flow_of =
            |job| flows.iter().find(|(key, _)| key.key == job).map(|(_, bytes)| decode(bytes)).transpose();
        jobs.iter().map(|(key, bytes)| Ok((JobId(key.key), decode_job(bytes)?, flow_of(key.key)?))).collect()
    }

    pub(super) fn job_records(
        &self,
        jobs: &Range<u64>,
        limit: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StoreError> {
        let key = |key| RecordKey { kind: JOB, key, subkey: 0 };
        self.reader.scan_within(key(jobs.start), key(jobs.end), (limit, JOBS_READ_BYTES), false)
    }

    /// Ended jobs below `before`, newest first, at most `limit`, and fewer if they are large.
    pub fn jobs_before(&self, before: JobId, limit: usize) -> Result<Vec<(JobId, JobRecord)>, StoreError> {
        let from = RecordKey { kind: JOB, key: 0, subkey: 0 };
        let to = RecordKey { kind: JOB, key: before.0, subkey: 0 };
        self.reader
            .scan_within(from, to, (limit, JOBS_READ_BYTES), true)?
            .into_iter()
            .map(|(key, bytes)| Ok((JobId(key.key), decode_job(&bytes)?)))
            .collect()
    }
}
