//! The ended jobs of each tenant, so that a tenant's lists do not read the records of its neighbours.
//!
//! The index is in memory, and follows history when it is asked. Records arrive in any order, so it remembers the ranges
//! of numbers without one: live jobs, records that a new server still fetches, and all later jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use grey_core::{JobId, JobInfo, JobRecord, TenantId};
use grey_disk::StoreError;

use super::{Records, undecodable};

/// Records that are read at once.
const JOBS_READ: usize = 1_024;

#[derive(Debug)]
pub(super) struct TenantIndex {
    jobs: BTreeMap<TenantId, BTreeSet<u64>>,
    /// Ascending.
    gaps: Vec<Range<u64>>,
    /// The job of the first record.
    first: u64,
}

impl Default for TenantIndex {
    fn default() -> TenantIndex {
        TenantIndex { jobs: BTreeMap::new(), gaps: Vec::from_iter(Some(1..u64::MAX)), first: 0 }
    }
}

impl Records {
    fn catch_up(&self, index: &mut TenantIndex) -> Result<(), StoreError> {
        let mut gaps = Vec::new();
        for mut gap in index.gaps.iter().cloned() {
            loop {
                let records = self.job_records(&gap, JOBS_READ)?;
                for (key, bytes) in &records {
                    // A record begins with this field.
                    let (info, _) = postcard::take_from_bytes::<JobInfo>(bytes).map_err(|_| undecodable())?;
                    index.jobs.entry(info.tenant).or_default().insert(key.key);
                    gaps.extend((gap.start < key.key).then_some(gap.start..key.key));
                    gap.start = key.key.saturating_add(1);
                }
                if records.is_empty() || gap.is_empty() {
                    break;
                }
            }
            gaps.extend((!gap.is_empty()).then_some(gap));
        }
        let first = self.job_records(&(1..u64::MAX), 1)?.first().map_or(0, |(key, _)| key.key);
        if first > index.first {
            index.jobs.values_mut().for_each(|jobs| *jobs = jobs.split_off(&first));
            gaps.retain(|gap| gap.end > first);
            gaps.insert(0, 1..first);
        }
        index.first = first;
        index.gaps = gaps;
        Ok(())
    }

    /// Like [`Records::jobs_before`], for the jobs of some tenants.
    pub fn jobs_of_tenants_before(
        &self,
        tenants: &[TenantId],
        before: JobId,
        limit: usize,
    ) -> Result<Vec<(JobId, JobRecord)>, StoreError> {
        let mut index = self.tenant_index.lock();
        self.catch_up(&mut index)?;
        let mut found = Vec::new();
        let mut below = before.0;
        while found.len() < limit {
            let last = |tenant| Some((*index.jobs.get(tenant)?.range(..below).next_back()?, *tenant));
            let Some((job, tenant)) = tenants.iter().filter_map(last).max() else { break };
            below = job;
            match self.job(JobId(job))? {
                Some(record) => found.push((JobId(job), record)),
                // It has expired.
                None => drop(index.jobs.entry(tenant).or_default().remove(&job)),
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grey_core::{HistoryRecord, TaskId, TaskRange};
    use grey_disk::DirectoryDisk;
    use grey_store::{Storage, StorageOptions};

    use super::*;
    use crate::history::records::encoded;

    #[test]
    fn index_finds_the_same_jobs_as_a_scan_whatever_the_order_of_their_ends() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let mut storage = Storage::open(disk, &StorageOptions::default()).unwrap().0;
        let records = Records::new(storage.side.history.reader(), Arc::default());
        for step in 1..211_u64 {
            let job = step * 89 % 211;
            let info = JobInfo {
                tenant: TenantId(job as u32 % 5),
                submitter: String::new(),
                name: String::new(),
                labels: Vec::new(),
                created_at_ms: 0,
                tasks: TaskRange::single(TaskId(job)),
                key: None,
            };
            let record =
                JobRecord { info, counts: Default::default(), ended_at_ms: step, groups: Vec::new() };
            let mut appended = Vec::new();
            encoded(&HistoryRecord::Job(JobId(job), record.into()), &mut appended);
            storage.side.append(appended.iter().map(|(key, bytes)| (*key, bytes.as_slice()))).unwrap();
            let tenants = [TenantId(1), TenantId(step as u32 % 5)];
            let mut expected = records.jobs_before(JobId(200), 1_000).unwrap();
            expected.retain(|(_, record)| tenants.contains(&record.info.tenant));
            expected.truncate(30);
            assert_eq!(records.jobs_of_tenants_before(&tenants, JobId(200), 30).unwrap(), expected);
        }
    }
}
