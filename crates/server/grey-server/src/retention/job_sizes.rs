//! Finds the jobs with the most output during a scan, in bounded memory.

use std::collections::BTreeMap;

use grey_core::JobId;

/// The most jobs whose size is summed up. Then the smaller half is dropped.
const MAX_JOBS: usize = 8_192;

#[derive(Default)]
pub(super) struct JobSizes(BTreeMap<JobId, u64>);

impl JobSizes {
    pub(super) fn add(&mut self, job: JobId, size_bytes: u64) {
        let sum = self.0.entry(job).or_default();
        *sum = sum.saturating_add(size_bytes);
        if self.0.len() > MAX_JOBS {
            self.0 = self.largest(MAX_JOBS / 2).into_iter().collect();
        }
    }

    pub(super) fn largest(&self, count: usize) -> Vec<(JobId, u64)> {
        let mut sizes: Vec<(JobId, u64)> = self.0.iter().map(|(job, bytes)| (*job, *bytes)).collect();
        sizes.sort_by_key(|(_, bytes)| core::cmp::Reverse(*bytes));
        sizes.truncate(count);
        sizes
    }
}
