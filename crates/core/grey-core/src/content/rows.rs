//! Content that the cluster stores for its tenants: logs, output files and inputs. The state has the retention times,
//! and charges each tenant for its content until the retention has ended.
//!
//! Content is charged by reference, so a tenant pays for its own references and learns nothing about those of others.
//! An input counts once for all jobs of the tenant, from its upload on. Logs and output files count for each
//! attempt, from its end on. Output that is small enough to be part of a report is not charged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::charges::{ReleaseStorage, SetRetention};
use crate::model::{AttemptResult, JobId, Rejection, TaskId, TaskRange, TenantId, limits};
use crate::state::{ClusterKey, ClusterRow, State};
use crate::table::numbered_keys;

/// A release is due when it moves a time by this part of the retention time.
const RELEASES_PER_RETENTION: u64 = 64;

/// Data with a retention time of its own. It is stored with a tag that never changes its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u16", try_from = "u16")]
pub enum Retained {
    /// Standard output and standard error.
    Logs,
    /// Output files.
    Results,
    /// Input files.
    Inputs,
    /// Records and proofs.
    History,
    /// Audit records.
    Audit,
}

impl Retained {
    pub const ALL: [Retained; 5] =
        [Retained::Logs, Retained::Results, Retained::Inputs, Retained::History, Retained::Audit];

    /// The name in the API and in flags.
    pub fn name(self) -> &'static str {
        match self {
            Retained::Logs => "logs",
            Retained::Results => "results",
            Retained::Inputs => "inputs",
            Retained::History => "history",
            Retained::Audit => "audit",
        }
    }

    /// The retention time until the cluster has its own, in milliseconds.
    fn default_ms(self) -> u64 {
        const DAY_MS: u64 = 24 * 3_600 * 1_000;
        match self {
            Retained::Logs | Retained::Results => 30 * DAY_MS,
            Retained::Inputs => 7 * DAY_MS,
            Retained::History => 90 * DAY_MS,
            Retained::Audit => 400 * DAY_MS,
        }
    }

    /// The shortest retention time, in milliseconds. A client that was told that a blob is present has a day to use it.
    fn shortest_ms(self) -> u64 {
        if self == Retained::Inputs { limits::MIN_INPUT_RETENTION_MS } else { limits::MIN_RETENTION_MS }
    }
}

impl From<Retained> for u16 {
    fn from(retained: Retained) -> u16 {
        match retained {
            Retained::Logs => 1,
            Retained::Results => 2,
            Retained::Inputs => 3,
            Retained::History => 4,
            Retained::Audit => 5,
        }
    }
}

impl TryFrom<u16> for Retained {
    type Error = &'static str;

    fn try_from(tag: u16) -> Result<Retained, &'static str> {
        Retained::ALL.into_iter().find(|retained| u16::from(*retained) == tag).ok_or("unknown retention time")
    }
}

/// The retention times of the cluster, and the times up to which retention has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRow {
    /// In milliseconds.
    pub times_ms: BTreeMap<Retained, u64>,
    /// Wall clock, milliseconds since 1970.
    pub released_until_ms: BTreeMap<Retained, u64>,
}

impl RetentionRow {
    /// The row after a change.
    ///
    /// # Errors
    /// [`Rejection::OutOfBounds`] for the first wrong time.
    pub(crate) fn changed(mut self, change: &SetRetention) -> Result<RetentionRow, Rejection> {
        self.times_ms.extend(&change.times_ms);
        let refuse = |retained: Retained, problem: &str, limit| {
            let (field, problem) = (format!("{}_ms", retained.name()), problem.to_owned());
            Err(Rejection::OutOfBounds { field, problem, limit })
        };
        for retained in Retained::ALL {
            match self.times_ms.get(&retained) {
                None => return refuse(retained, "is missing", 0),
                Some(time_ms) if *time_ms < retained.shortest_ms() => {
                    return refuse(retained, "is too short", retained.shortest_ms());
                }
                Some(time_ms) if *time_ms > limits::RETENTION_MS => {
                    return refuse(retained, "is too long", limits::RETENTION_MS);
                }
                Some(_) => {}
            }
        }
        let history_ms = self.time_ms(Retained::History);
        for retained in [Retained::Logs, Retained::Results] {
            if self.time_ms(retained) > history_ms {
                return refuse(retained, Rejection::LONGER_THAN_HISTORY, history_ms);
            }
        }
        Ok(self)
    }

    pub fn time_ms(&self, retained: Retained) -> u64 {
        self.times_ms.get(&retained).copied().unwrap_or_else(|| retained.default_ms())
    }

    /// The time up to which retention has ended; 0 if nothing was released yet.
    pub fn released_until_ms(&self, retained: Retained) -> u64 {
        self.released_until_ms.get(&retained).copied().unwrap_or(0)
    }

    /// The release that is due, if one of its times moves far enough. `ago` gives the latest date of an age.
    pub fn due_release(&self, ago: impl Fn(u64) -> u64) -> Option<ReleaseStorage> {
        // Audit records belong to no job, and need no release.
        let of_jobs = [Retained::Logs, Retained::Results, Retained::Inputs, Retained::History];
        let until_ms = of_jobs.map(|retained| (retained, ago(self.time_ms(retained))));
        let is_due = until_ms.iter().any(|&(retained, until_ms)| {
            until_ms.saturating_sub(self.released_until_ms(retained))
                > self.time_ms(retained) / RELEASES_PER_RETENTION
        });
        is_due.then(|| ReleaseStorage { until_ms: until_ms.into() })
    }

    /// The time at which the charge for a job that ended at `ended_at_ms` is released with others, in seconds. Few
    /// such times exist, so the rows of a tenant are few, however many jobs end.
    pub(crate) fn expiry_s(&self, ended_at_ms: u64) -> u32 {
        let width_s = self.width_s();
        let after_s = ended_at_ms.div_ceil(1_000).div_ceil(width_s).saturating_mul(width_s);
        u32::try_from(after_s).unwrap_or(u32::MAX)
    }

    /// The interval of these times, in seconds.
    pub(crate) fn width_s(&self) -> u64 {
        let times_ms = [Retained::Logs, Retained::Results, Retained::Inputs].map(|kind| self.time_ms(kind));
        let (shortest_ms, longest_ms) =
            (times_ms.iter().min().copied().unwrap_or(0), times_ms.iter().max().copied().unwrap_or(0));
        (shortest_ms / 16_000).max(longest_ms / 256_000).max(1)
    }
}

/// Amounts of stored content, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBytes {
    pub logs: u64,
    pub results: u64,
    pub inputs: u64,
}

impl StoredBytes {
    pub fn total(&self) -> u64 {
        self.logs.saturating_add(self.results).saturating_add(self.inputs)
    }

    /// The logs and output files of an attempt. Its task's output limit bounds the charge, whatever a worker reports.
    pub fn of_result(result: &AttemptResult, limit_bytes: u64) -> StoredBytes {
        let mut stored = StoredBytes::default();
        for (is_stream, blob) in result.blobs() {
            let sum = if is_stream { &mut stored.logs } else { &mut stored.results };
            *sum = sum.saturating_add(blob.size_bytes);
        }
        stored.results = result
            .directories()
            .map(|directory| directory.size_bytes)
            .fold(stored.results, u64::saturating_add);
        stored.logs = stored.logs.min(limit_bytes);
        stored.results = stored.results.min(limit_bytes - stored.logs);
        stored
    }

    #[must_use]
    pub fn plus(self, more: StoredBytes) -> StoredBytes {
        StoredBytes {
            logs: self.logs.saturating_add(more.logs),
            results: self.results.saturating_add(more.results),
            inputs: self.inputs.saturating_add(more.inputs),
        }
    }

    #[must_use]
    pub(crate) fn minus(self, less: StoredBytes) -> StoredBytes {
        StoredBytes {
            logs: self.logs.saturating_sub(less.logs),
            results: self.results.saturating_sub(less.results),
            inputs: self.inputs.saturating_sub(less.inputs),
        }
    }

    /// The amounts of this many equal attempts.
    #[must_use]
    pub fn times(self, attempts: u32) -> StoredBytes {
        let attempts = u64::from(attempts);
        StoredBytes {
            logs: self.logs.saturating_mul(attempts),
            results: self.results.saturating_mul(attempts),
            inputs: self.inputs.saturating_mul(attempts),
        }
    }

    /// The smaller of both amounts, for each kind.
    #[must_use]
    pub(crate) fn at_most(self, most: StoredBytes) -> StoredBytes {
        StoredBytes {
            logs: self.logs.min(most.logs),
            results: self.results.min(most.results),
            inputs: self.inputs.min(most.inputs),
        }
    }

    /// The part with these retention times.
    #[must_use]
    pub(crate) fn only(self, is_included: impl Fn(Retained) -> bool) -> StoredBytes {
        let part = |retained, amount| if is_included(retained) { amount } else { 0 };
        StoredBytes {
            logs: part(Retained::Logs, self.logs),
            results: part(Retained::Results, self.results),
            inputs: part(Retained::Inputs, self.inputs),
        }
    }

    pub(crate) fn is_zero(&self) -> bool {
        *self == StoredBytes::default()
    }
}

/// Key of a tenant's content whose retention ends together: the end of the latest job that it may belong to, in seconds
/// since 1970, and the tenant's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorageExpiry(pub(crate) u64);

impl StorageExpiry {
    pub(crate) fn new(ended_until_s: u32, tenant: TenantId) -> StorageExpiry {
        StorageExpiry(u64::from(ended_until_s) << 32 | u64::from(tenant.0))
    }

    pub(crate) fn tenant(self) -> TenantId {
        TenantId((self.0 & u64::from(u32::MAX)) as u32)
    }

    /// Wall clock, milliseconds since 1970.
    pub(crate) fn ended_until_ms(self) -> u64 {
        (self.0 >> 32).saturating_mul(1_000)
    }
}

/// A job whose content was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedContent {
    pub job: JobId,
    /// The first task is the key of the row.
    pub tasks: TaskRange,
    /// Wall clock of the job's end, milliseconds since 1970. The row stays until the retention of its record has ended.
    pub ended_at_ms: u64,
}

impl State {
    /// The cluster's retention times. Unset before level 13 is in force, and until a server has set them.
    pub fn retention(&self) -> Option<&RetentionRow> {
        match self.cluster.get(&ClusterKey::Retention) {
            Some(ClusterRow::Retention(row)) => Some(row),
            _ => None,
        }
    }

    /// The stored content for which a tenant is charged.
    pub fn stored_by(&self, tenant: TenantId) -> StoredBytes {
        let inputs = self.input_sums(tenant).charged_bytes.saturating_add(self.uploads_without_rows(tenant));
        let shared = StoredBytes { inputs, ..StoredBytes::default() };
        self.stored.get(&tenant).copied().unwrap_or_default().plus(shared)
    }

    /// The size of the logs and that of the output files of a live job.
    pub fn output_bytes(&self, job: JobId) -> (u64, u64) {
        self.job_storage.get(&job).map_or((0, 0), |stored| (stored.logs, stored.results))
    }

    /// The live jobs that have stored output, with its size.
    pub fn jobs_with_output(&self) -> impl Iterator<Item = (JobId, u64)> {
        let sizes =
            self.job_storage.iter().map(|(job, stored)| (*job, stored.logs.saturating_add(stored.results)));
        sizes.filter(|(_, bytes)| *bytes > 0)
    }

    /// Jobs whose content was deleted, and whose record may still exist.
    pub fn deleted_content(&self) -> impl Iterator<Item = &DeletedContent> {
        self.deleted.values()
    }

    /// The deleted content that a task belonged to.
    pub(crate) fn deleted_of(&self, task: TaskId) -> Option<&DeletedContent> {
        let (_, deleted) = self.deleted.range(..=task).next_back()?;
        deleted.tasks.contains(task).then_some(deleted)
    }

    /// The earliest time at which retention has released `needed` bytes of a tenant's content: wall clock, milliseconds
    /// since 1970. `None` if live jobs hold too much of it.
    pub fn storage_is_free_at_ms(&self, tenant: TenantId, needed: u64) -> Option<u64> {
        let retention = self.retention()?;
        let kept_ms = retention.time_ms(Retained::Inputs);
        let inputs =
            self.idle_inputs(tenant).map(|(used_ms, bytes)| (used_ms.saturating_add(kept_ms), bytes));
        let mut released: Vec<(u64, u64)> = inputs.collect();
        for (key, stored) in self.expiring.iter().filter(|(key, _)| key.tenant() == tenant) {
            let amounts = [
                (Retained::Logs, stored.logs),
                (Retained::Results, stored.results),
                (Retained::Inputs, stored.inputs),
            ];
            let released_at = |kind| key.ended_until_ms().saturating_add(retention.time_ms(kind));
            released.extend(
                amounts
                    .iter()
                    .filter(|(_, amount)| *amount > 0)
                    .map(|(kind, amount)| (released_at(*kind), *amount)),
            );
        }
        released.sort_unstable();
        let mut sum = 0u64;
        released.into_iter().find_map(|(at_ms, amount)| {
            sum = sum.saturating_add(amount);
            (sum >= needed).then_some(at_ms)
        })
    }

    /// The rows of stored content match one another, and belong to known tenants.
    pub(crate) fn check_storage(&self) -> Result<(), String> {
        let mut sums: BTreeMap<TenantId, StoredBytes> = BTreeMap::new();
        for (job, stored) in &self.job_storage {
            let row = self.jobs.get(job).ok_or_else(|| format!("the stored content of {job} outlived it"))?;
            let sum = sums.entry(row.info.tenant).or_default();
            *sum = sum.plus(*stored);
        }
        let of_schedules = self.schedules.iter();
        let of_schedules = of_schedules.map(|((tenant, _), schedule)| (*tenant, schedule.stored));
        let of_data =
            self.data_versions.iter().map(|((tenant, ..), version)| (*tenant, version.own_charge()));
        let of_ended = self.expiring.iter().map(|(key, stored)| (key.tenant(), *stored));
        for (tenant, stored) in of_ended.chain(of_schedules).chain(of_data) {
            let sum = sums.entry(tenant).or_default();
            *sum = sum.plus(stored);
        }
        let has_rows = !self.stored.is_empty() || !self.deleted.is_empty() || self.retention().is_some();
        if has_rows && self.old_rules().lacks_storage_charges() {
            return Err("the state has stored content, which came with a later feature level".to_owned());
        }
        for (tenant, stored) in &self.stored {
            let sum = sums.remove(tenant).unwrap_or_default();
            if sum != *stored || sum.is_zero() || !self.tenants.contains_key(tenant) {
                return Err(format!(
                    "tenant {tenant} is charged for {stored:?} of content, its jobs say {sum:?}"
                ));
            }
        }
        if let Some((tenant, sum)) = sums.into_iter().find(|(_, sum)| !sum.is_zero()) {
            return Err(format!("tenant {tenant} is charged for no content, its jobs say {sum:?}"));
        }
        for (first, deleted) in &self.deleted {
            if *first != deleted.tasks.first || self.jobs.contains_key(&deleted.job) {
                return Err(format!("the content of {} is deleted, and the job lives", deleted.job));
            }
        }
        Ok(())
    }
}

numbered_keys!(StorageExpiry(u64));
