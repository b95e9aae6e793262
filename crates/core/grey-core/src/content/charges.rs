//! Charges for stored content, its retention, and its early removal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::discarded::DeletedFiles;
use super::rows::{DeletedContent, Retained, RetentionRow, StorageExpiry, StoredBytes};
use crate::audit::{Audited, Description};
use crate::model::{
    Answer, AttemptResult, BlobReference, JobId, MAINTENANCE_LEVEL, Rejection, TaskId, TaskRange, TenantId,
    limits, tagged_fields, tail,
};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction};

/// Changes retention times. Times that the change does not name stay. The first change must name all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRetention {
    /// In milliseconds after the end of a job. Audit records count from their own time.
    pub times_ms: BTreeMap<Retained, u64>,
}

impl Audited for SetRetention {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        self.times_ms
            .iter()
            .fold(Description::of_cluster("cluster.retention"), |described, (retained, time_ms)| {
                described.with(&format!("{}_ms", retained.name()), time_ms)
            })
    }
}

/// Ends the retention of the content of all jobs that ended at or before these times. Servers remove content only once
/// this is applied. The times only grow, and no further than the confirmed time allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseStorage {
    /// Wall clock, milliseconds since 1970.
    pub until_ms: BTreeMap<Retained, u64>,
}

/// Removes the content of an ended job before its retention has ended. Its hashes and proofs stay. The proposer takes
/// the facts from the job's record, because the state has live jobs only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteContent {
    pub tenant: TenantId,
    pub job: JobId,
    pub tasks: TaskRange,
    /// Wall clock of the job's end, milliseconds since 1970.
    pub ended_at_ms: u64,
    /// The content for which the tenant was charged.
    pub stored: StoredBytes,
    #[serde(with = "tail")]
    pub added: DeleteFields,
}

tagged_fields! {
    pub struct DeleteFields ends DeleteContent.added {
        /// The job's inputs, which are a part of `stored`. Other jobs may name them, too.
        inputs: Vec<BlobReference> = 1, since 35;
        files: Box<DeletedFiles> = 2, since 36;
    }
}

impl Audited for DeleteContent {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("job.delete", format!("job {}", self.job))
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

impl Transaction<'_> {
    pub(crate) fn retention(&self) -> Option<&RetentionRow> {
        match self.rows.cluster.get(&ClusterKey::Retention) {
            Some(ClusterRow::Retention(row)) => Some(row),
            _ => None,
        }
    }

    pub(crate) fn set_retention(&mut self, body: SetRetention) -> Result<Answer, Stop> {
        let row = self.retention().cloned().unwrap_or_default().changed(&body)?;
        self.overrule_retention_plan(&body, &row);
        self.rows.cluster.insert(ClusterKey::Retention, ClusterRow::Retention(row));
        Ok(Answer::Identity)
    }

    pub(crate) fn set_stored(&mut self, tenant: TenantId, stored: StoredBytes) {
        if stored.is_zero() {
            self.rows.stored.remove(&tenant);
        } else {
            self.rows.stored.insert(tenant, stored);
        }
    }

    fn set_expiring(&mut self, key: StorageExpiry, stored: StoredBytes) {
        if stored.is_zero() {
            self.rows.expiring.remove(&key);
        } else {
            self.rows.expiring.insert(key, stored);
        }
    }

    /// Charges a live job and its tenant for more content.
    pub(crate) fn charge_storage(&mut self, job: JobId, tenant: TenantId, more: StoredBytes) {
        if more.is_zero() || self.old_rules().lacks_storage_charges() {
            return;
        }
        let of_job = self.rows.job_storage.get(&job).copied().unwrap_or_default();
        self.rows.job_storage.insert(job, of_job.plus(more));
        let of_tenant = self.rows.stored.get(&tenant).copied().unwrap_or_default();
        self.rows.stored.insert(tenant, of_tenant.plus(more));
    }

    /// Ends a charge of a live job for content that is not kept.
    pub(crate) fn discharge_storage(&mut self, job: JobId, tenant: TenantId, less: StoredBytes) {
        let Some(of_job) = self.rows.job_storage.get(&job).map(|stored| stored.minus(less)) else { return };
        if of_job.is_zero() {
            self.rows.job_storage.remove(&job);
        } else {
            self.rows.job_storage.insert(job, of_job);
        }
        let of_tenant = self.rows.stored.get(&tenant).copied().unwrap_or_default();
        self.set_stored(tenant, of_tenant.minus(less));
    }

    /// Charges the tenant for the output of an ended attempt.
    pub(crate) fn charge_output(&mut self, group: TaskId, result: &AttemptResult) -> Result<(), Stop> {
        if result.blobs().next().is_none() {
            return Ok(());
        }
        let (job, tenant) = self.job_and_tenant(group)?;
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let stored = StoredBytes::of_result(result, spec.output_limit_bytes);
        self.charge_storage(job, tenant, stored);
        Ok(())
    }

    /// Begins the retention of a job's content.
    pub(crate) fn expire_storage(&mut self, job: JobId, tenant: TenantId, ended_at_ms: u64) {
        let Some(stored) = self.rows.job_storage.get(&job).copied() else { return };
        self.rows.job_storage.remove(&job);
        let expiry_s = self.retention().cloned().unwrap_or_default().expiry_s(ended_at_ms);
        let key = StorageExpiry::new(expiry_s, tenant);
        let sum = self.rows.expiring.get(&key).copied().unwrap_or_default();
        self.rows.expiring.insert(key, sum.plus(stored));
    }

    pub(crate) fn release_storage(&mut self, body: ReleaseStorage) -> Result<Answer, Stop> {
        let Some(mut row) = self.retention().cloned() else { return Ok(Answer::Done) };
        for (retained, until_ms) in &body.until_ms {
            let allowed_ms = self.read_time().map_or(u64::MAX, |time| time.ago(row.time_ms(*retained)));
            let released_ms = row.released_until_ms.entry(*retained).or_default();
            *released_ms = (*released_ms).max(allowed_ms.min(*until_ms));
        }
        let latest_ms = row.released_until_ms.values().copied().max().unwrap_or(0);
        let latest_s = u32::try_from(latest_ms / 1_000).unwrap_or(u32::MAX);
        let last = StorageExpiry::new(latest_s, TenantId(u32::MAX));
        for (key, stored) in self.rows.base.expiring.range(..=last) {
            let released = stored.only(|retained| key.ended_until_ms() <= row.released_until_ms(retained));
            if released.is_zero() {
                continue;
            }
            let tenant = key.tenant();
            let of_tenant = self.rows.stored.get(&tenant).copied().unwrap_or_default();
            self.set_expiring(*key, stored.minus(released));
            self.set_stored(tenant, of_tenant.minus(released));
        }
        let history_ms = row.released_until_ms(Retained::History);
        for (first, deleted) in &self.rows.base.deleted {
            if deleted.ended_at_ms <= history_ms {
                self.rows.deleted.remove(first);
            }
        }
        self.expire_folded(history_ms);
        self.expire_inputs(row.released_until_ms(Retained::Inputs));
        self.expire_uploads(&row);
        self.expire_discarded(row.released_until_ms(Retained::Inputs));
        self.expire_pruned(row.released_until_ms(Retained::Inputs));
        self.release_verifications(&row)?;
        self.rows.cluster.insert(ClusterKey::Retention, ClusterRow::Retention(row));
        Ok(Answer::Identity)
    }

    pub(crate) fn delete_content(&mut self, mut body: DeleteContent) -> Result<Answer, Stop> {
        let (job, tasks) = (body.job, body.tasks);
        let meta = &self.rows.meta;
        let was_submitted = job.0 > 0
            && job.0 <= meta.jobs_submitted
            && tasks.count > 0
            && tasks.end().0 <= meta.tasks_submitted.saturating_add(1);
        if !was_submitted || !self.rows.tenants.contains(&body.tenant) {
            return Err(Rejection::UnknownJob(job).into());
        }
        if self.rows.jobs.contains(&job) {
            return Err(Rejection::ContentInUse { job, by: job }.into());
        }
        if self.rows.deleted.contains(&tasks.first) || self.is_folded(job) {
            return Ok(Answer::Identity);
        }
        if let Some(by) = self.user_of(tasks) {
            return Err(Rejection::ContentInUse { job, by }.into());
        }
        if self.rows.meta.feature_level >= MAINTENANCE_LEVEL {
            self.fold_deletions();
        } else if self.rows.base.deleted.len() >= limits::DELETED_JOBS {
            return Err(Rejection::OutOfBounds {
                field: "jobs".to_owned(),
                problem: "with deleted files are too many; wait until their records expire".to_owned(),
                limit: limits::DELETED_JOBS as u64,
            }
            .into());
        }
        let shared_bytes =
            self.delete_inputs(body.tenant, job, body.added.inputs.as_deref().unwrap_or_default());
        body.stored.inputs = body.stored.inputs.saturating_sub(shared_bytes);
        self.release_deleted(&body);
        self.discard_files(&body);
        let deleted = DeletedContent { job, tasks, ended_at_ms: body.ended_at_ms };
        self.rows.deleted.insert(tasks.first, deleted);
        Ok(Answer::Identity)
    }

    /// The live job that uses output files of these tasks, if there is one.
    fn user_of(&self, tasks: TaskRange) -> Option<JobId> {
        let overlaps = |range: &TaskRange| range.first < tasks.end() && tasks.first < range.end();
        let flows = self.rows.base.flows.iter();
        let uses = flows.filter(|(_, flow)| {
            let inputs = flow.stages.iter().flat_map(|stage| &stage.inputs);
            inputs.flat_map(|input| &input.tasks).any(overlaps)
        });
        uses.map(|(job, _)| *job).next()
    }

    /// Ends the charge for deleted content. If the retention times have changed since the job's end, the charge is in a
    /// row that is not known. The tenant's first rows after that end give it back instead, which only changes the time
    /// at which the charges of other jobs end, by at most the width of a row.
    fn release_deleted(&mut self, body: &DeleteContent) {
        let Some(retention) = self.retention().cloned() else { return };
        let key = StorageExpiry::new(retention.expiry_s(body.ended_at_ms), body.tenant);
        let rest = self.release_from(key, body.stored);
        if self.old_rules().releases_one_row() {
            return;
        }
        let is_expired = |retained| retention.released_until_ms(retained) >= body.ended_at_ms;
        if !self.old_rules().keeps_expired_charge() {
            // A row of the default times outlasts the content. The search below would take the charges of later jobs.
            let usual = StorageExpiry::new(RetentionRow::default().expiry_s(body.ended_at_ms), body.tenant);
            if usual != key {
                self.release_from(usual, rest.only(is_expired));
            }
        }
        let mut rest = rest.only(|retained| !is_expired(retained));
        let ended_s = u32::try_from(body.ended_at_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
        // A job of a level without charges has no row, and must not take the charges of much later jobs.
        let width_ms = retention.width_s().max(RetentionRow::default().width_s()).saturating_mul(1_000);
        for (key, _) in self.rows.base.expiring.range(StorageExpiry::new(ended_s, body.tenant)..) {
            if rest.is_zero() || key.ended_until_ms() > body.ended_at_ms.saturating_add(width_ms) {
                break;
            }
            if key.tenant() == body.tenant {
                rest = self.release_from(*key, rest);
            }
        }
    }

    /// Takes up to `wanted` from a row and its tenant. Returns the part that the row did not have.
    fn release_from(&mut self, key: StorageExpiry, wanted: StoredBytes) -> StoredBytes {
        let stored = self.rows.expiring.get(&key).copied().unwrap_or_default();
        let released = stored.at_most(wanted);
        let of_tenant = self.rows.stored.get(&key.tenant()).copied().unwrap_or_default();
        if !released.is_zero() {
            self.set_expiring(key, stored.minus(released));
            self.set_stored(key.tenant(), of_tenant.minus(released));
        }
        wanted.minus(released)
    }
}
