//! Schedules and jobs that wait for others: their rows, and the indexes that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::committer::Committer;
use super::{RowKey, encode, row_key};
use crate::jobs::{EndedJob, Job, JobWait};
use crate::model::{JobId, KeyId, TaskRange};
use crate::schedules::{Schedule, ScheduleProgress};
use crate::table::{Changed, Table};

pub(crate) const TABLE_JOB_WAIT: u8 = 52;

pub(crate) const TABLE_ENDED_JOB: u8 = 53;

pub(crate) const TABLE_SCHEDULE: u8 = 54;

pub(crate) const TABLE_SCHEDULE_PROGRESS: u8 = 55;

#[derive(Debug, Clone, Default)]
pub(crate) struct Automation {
    pub(crate) job_waits: Table<JobId, JobWait>,
    pub(crate) ended_jobs: Table<JobId, EndedJob>,
    pub(crate) schedules: BTreeMap<KeyId, Arc<Schedule>>,
    pub(crate) progress: BTreeMap<KeyId, ScheduleProgress>,
    /// The jobs that wait for each job.
    pub(crate) dependents: BTreeMap<JobId, BTreeSet<JobId>>,
    /// The schedules that are not paused, by their next due time.
    pub(crate) due: BTreeSet<(u64, KeyId)>,
    /// The bytes of all schedules' jobs.
    pub(crate) schedule_bytes: u64,
    pub(super) dirty_schedules: BTreeMap<KeyId, bool>,
    pub(super) dirty_progress: BTreeMap<KeyId, bool>,
}

/// The changes of an entry.
#[derive(Default)]
pub(crate) struct AutomationChanges {
    pub(crate) job_waits: Changed<JobId, JobWait>,
    pub(crate) ended_jobs: Changed<JobId, EndedJob>,
    pub(crate) schedules: BTreeMap<KeyId, Option<Arc<Schedule>>>,
    pub(crate) progress: BTreeMap<KeyId, Option<ScheduleProgress>>,
}

/// Compares the replicated data and its indexes.
impl PartialEq for Automation {
    fn eq(&self, other: &Automation) -> bool {
        self.job_waits == other.job_waits
            && self.ended_jobs == other.ended_jobs
            && self.schedules == other.schedules
            && self.progress == other.progress
            && self.dependents == other.dependents
            && self.due == other.due
            && self.schedule_bytes == other.schedule_bytes
    }
}

fn decode<V: DeserializeOwned>(value: &[u8]) -> Option<V> {
    match postcard::take_from_bytes(value) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}

impl Automation {
    fn index_wait(&mut self, job: JobId, wait: &JobWait, present: bool) {
        for after in &wait.after {
            let dependents = self.dependents.entry(after.job).or_default();
            if present {
                dependents.insert(job);
                continue;
            }
            dependents.remove(&job);
            if dependents.is_empty() {
                self.dependents.remove(&after.job);
            }
        }
    }

    fn set_schedule(&mut self, key: KeyId, value: Option<Arc<Schedule>>) -> Option<Arc<Schedule>> {
        let size_bytes = |schedule: &Arc<Schedule>| schedule.definition.job.len() as u64;
        self.schedule_bytes += value.as_ref().map_or(0, size_bytes);
        let before = match value {
            Some(value) => self.schedules.insert(key, value),
            None => self.schedules.remove(&key),
        };
        self.schedule_bytes -= before.as_ref().map_or(0, size_bytes);
        before
    }

    fn set_progress(&mut self, key: KeyId, value: Option<ScheduleProgress>) -> Option<ScheduleProgress> {
        if let Some(value) = value.as_ref().filter(|value| !value.paused) {
            self.due.insert((value.next_due_ms, key.clone()));
        }
        let next_due_ms = value.as_ref().filter(|value| !value.paused).map(|value| value.next_due_ms);
        let before = match value {
            Some(value) => self.progress.insert(key.clone(), value),
            None => self.progress.remove(&key),
        };
        if let Some(before) = &before
            && Some(before.next_due_ms) != next_due_ms
        {
            self.due.remove(&(before.next_due_ms, key));
        }
        before
    }

    pub(super) fn commit(&mut self, committer: &mut Committer, changes: AutomationChanges) {
        for (job, now) in changes.job_waits.iter() {
            if let Some(before) = self.job_waits.get(&job).cloned() {
                self.index_wait(job, &before, false);
            }
            if let Some(now) = now {
                self.index_wait(job, now, true);
            }
        }
        committer.table(TABLE_JOB_WAIT, &mut self.job_waits, changes.job_waits);
        committer.table(TABLE_ENDED_JOB, &mut self.ended_jobs, changes.ended_jobs);
        let mut dirty = core::mem::take(&mut self.dirty_schedules);
        let set = |key, value| self.set_schedule(key, value);
        committer.keyed(TABLE_SCHEDULE, &mut dirty, changes.schedules, set);
        self.dirty_schedules = dirty;
        let mut dirty = core::mem::take(&mut self.dirty_progress);
        let set = |key, value| self.set_progress(key, value);
        committer.keyed(TABLE_SCHEDULE_PROGRESS, &mut dirty, changes.progress, set);
        self.dirty_progress = dirty;
    }

    /// The tasks of jobs whose wait for other jobs ends with these changes.
    pub(super) fn released<'a>(
        &'a self,
        changes: &'a AutomationChanges,
        jobs: &'a Table<JobId, Job>,
    ) -> impl Iterator<Item = TaskRange> {
        let ended =
            changes.job_waits.iter().filter(|(job, now)| now.is_none() && self.job_waits.contains_key(job));
        ended.filter_map(|(job, _)| jobs.get(&job).map(|job| job.info.tasks))
    }

    /// Adds all rows, in the order of their keys.
    pub(super) fn add_rows(&self, out: &mut Vec<(Vec<u8>, Vec<u8>)>) {
        fn add<'a, K: RowKey + 'a, V: Serialize + 'a>(
            out: &mut Vec<(Vec<u8>, Vec<u8>)>,
            table: u8,
            rows: impl IntoIterator<Item = (&'a K, &'a V)>,
        ) {
            out.extend(rows.into_iter().map(|(key, value)| (row_key(table, key), encode(value))));
        }
        add(out, TABLE_JOB_WAIT, &self.job_waits);
        add(out, TABLE_ENDED_JOB, &self.ended_jobs);
        add(out, TABLE_SCHEDULE, &self.schedules);
        add(out, TABLE_SCHEDULE_PROGRESS, &self.progress);
    }

    pub(super) fn load_row(&mut self, table: u8, key: &[u8], value: &[u8]) -> Option<()> {
        match table {
            TABLE_JOB_WAIT => {
                let (job, wait): (JobId, JobWait) = (JobId::read(key)?, decode(value)?);
                self.index_wait(job, &wait, true);
                self.job_waits.load(job, wait);
            }
            TABLE_ENDED_JOB => self.ended_jobs.load(JobId::read(key)?, decode(value)?),
            TABLE_SCHEDULE => drop(self.set_schedule(KeyId::read(key)?, Some(decode(value)?))),
            TABLE_SCHEDULE_PROGRESS => drop(self.set_progress(KeyId::read(key)?, Some(decode(value)?))),
            _ => return None,
        }
        Some(())
    }
}
