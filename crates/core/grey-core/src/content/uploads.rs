//! Uploads count against the storage quota from their first byte.
//!
//! A large upload has a *reservation* while it arrives, and a finished one has a row of inputs. When no row is left, only
//! its size is noted, in the tenant's *pool*, and only the leader knows its digest.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::inputs::{InputKey, InputRow, MAX_EXPIRED, Payer, keys_of, set_entry};
use super::rows::{Retained, RetentionRow};
use crate::model::{Answer, BlobReference, JobId, Rejection, TaskId, TenantId};
use crate::state::{State, Stop, Transaction, too_many};
use crate::table::RowIndex;

/// The most unfinished uploads of a tenant.
pub const MAX_UNFINISHED_UPLOADS: usize = 1_024;
/// Uploads in the pool expire together if they came on the same day.
const POOL_PERIOD_MS: u64 = 24 * 3_600 * 1_000;
/// The pause of an upload for which running tasks leave no room.
const RUNNING_RETRY_MS: u64 = 1_000;

/// Room in the quota for an upload that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadReservation {
    pub size_bytes: u64,
    /// The digest of an upload in parts. Any other one cannot outlive its request.
    pub digest: Option<Digest>,
    /// Wall clock of its last request, milliseconds since 1970.
    pub used_ms: u64,
    /// The same for the last request that got URLs of the bucket.
    pub signed_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReservedUploads {
    /// The number of each tenant's reservations, and their size.
    tenants: BTreeMap<TenantId, (usize, u64)>,
    by_use: BTreeSet<(u64, InputKey)>,
}

impl RowIndex<InputKey, UploadReservation> for ReservedUploads {
    fn set(&mut self, key: &InputKey, row: &UploadReservation, present: bool) {
        let sums = self.tenants.entry(key.0).or_default();
        *sums = match *sums {
            (count, bytes) if present => (count + 1, bytes.wrapping_add(row.size_bytes)),
            (count, bytes) => (count - 1, bytes.wrapping_sub(row.size_bytes)),
        };
        if sums.0 == 0 {
            self.tenants.remove(&key.0);
        }
        set_entry(&mut self.by_use, (row.used_ms, *key), present);
    }
}

/// Uploads of a tenant that have no row, in bytes by a time of the wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadSums {
    /// The pool, by the end of the period in which they came.
    pub(super) pooled: BTreeMap<u64, u64>,
    /// Deleted ones, by the time at which servers have removed them.
    pub(super) deleted: BTreeMap<u64, u64>,
}

pub(super) fn total<'a>(amounts: impl Iterator<Item = (&'a u64, &'a u64)>) -> u64 {
    amounts.map(|(_, bytes)| *bytes).fold(0, u64::saturating_add)
}

fn pool_period(wall_ms: u64) -> u64 {
    wall_ms.div_ceil(POOL_PERIOD_MS).saturating_mul(POOL_PERIOD_MS)
}

/// Makes, renews or enlarges the reservation of an upload, or ends it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveUpload {
    pub tenant: TenantId,
    pub id: Digest,
    pub reservation: Option<UploadReservation>,
}

/// Notes how a tenant has come by some blobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordBlobs {
    pub tenant: TenantId,
    pub blobs: Vec<BlobReference>,
    pub origin: BlobOrigin,
    /// The time of upload and the size of those that were in the pool, which they leave.
    pub pooled: Vec<(u64, u64)>,
    /// Wall clock of the proposer, milliseconds since 1970.
    pub wall_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobOrigin {
    /// The tenant has uploaded them. They must fit into its quota, in place of these reservations.
    Upload { reservations: Vec<Digest> },
    /// The tenant has read them or asked for them, which keeps them for longer.
    Renewal,
    /// The job of this task pays for them.
    Job { task: TaskId, payer: Payer },
    /// An operator has uploaded them after their deletion. They belong to no tenant.
    Operator,
}

/// A row of inputs, as the leader needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownBlob {
    pub size_bytes: u64,
    /// Wall clock, milliseconds since 1970.
    pub used_ms: u64,
    pub payer: Option<JobId>,
}

impl State {
    /// The row of a blob that a tenant may name.
    pub fn known_blob(&self, tenant: TenantId, digest: Digest) -> Option<KnownBlob> {
        let row = self.inputs.get(&(tenant, digest))?;
        let payer = row.added.payer.map(|payer| payer.job);
        Some(KnownBlob { size_bytes: row.size_bytes, used_ms: row.used_ms, payer })
    }

    pub fn upload_reservation(&self, tenant: TenantId, id: Digest) -> Option<UploadReservation> {
        self.reserved_uploads.get(&(tenant, id)).copied()
    }

    /// The reservations of a tenant, with their ids.
    pub fn upload_reservations(&self, tenant: TenantId) -> impl Iterator<Item = (Digest, UploadReservation)> {
        self.reserved_uploads.range(keys_of(tenant)).map(|((_, id), row)| (*id, *row))
    }

    /// The tenant of each reservation without a request after a time, oldest first.
    pub fn tenants_of_idle_uploads(&self, until_ms: u64) -> impl Iterator<Item = TenantId> {
        let by_use = self.reserved_uploads.index.by_use.iter();
        by_use.take_while(move |(used_ms, _)| *used_ms <= until_ms).map(|(_, key)| key.0)
    }

    /// The part of a tenant's inputs that no job names: finished and unfinished uploads.
    pub fn unused_upload_bytes(&self, tenant: TenantId) -> u64 {
        self.input_sums(tenant).unused_bytes.saturating_add(self.uploads_without_rows(tenant))
    }

    fn reserved_by(&self, tenant: TenantId) -> (usize, u64) {
        self.reserved_uploads.index.tenants.get(&tenant).copied().unwrap_or_default()
    }

    pub(super) fn pooled_bytes(&self, tenant: TenantId) -> u64 {
        self.upload_sums.get(&tenant).map_or(0, |sums| total(sums.pooled.iter()))
    }

    pub(super) fn uploads_without_rows(&self, tenant: TenantId) -> u64 {
        self.reserved_by(tenant).1.saturating_add(self.pooled_bytes(tenant))
    }

    /// Refuses `needed` more bytes unless they fit. The refusal has a time if a short wait can make room.
    pub fn check_upload(&self, tenant: TenantId, needed: u64, wall_ms: u64) -> Result<(), Rejection> {
        let Some(usage) = self.storage_usage(tenant).filter(|_| needed > 0) else { return Ok(()) };
        let (quota, limit) = (usage.limited.name(), usage.limit);
        // Without this, a tenant that uploads and deletes in turn would fill the disks.
        let deleted =
            || self.upload_sums.get(&tenant).into_iter().flat_map(|sums| sums.deleted.range(wall_ms..));
        let used = usage.used.saturating_add(total(deleted()).saturating_sub(limit));
        let fits = |used: u64| used.saturating_add(needed) <= limit;
        let retry_after_ms = if fits(used) {
            return Ok(());
        } else if fits(usage.used) {
            deleted().next().map(|(done_ms, _)| (done_ms - wall_ms).saturating_add(1))
        } else {
            fits(self.stored_by(tenant).total()).then_some(RUNNING_RETRY_MS)
        };
        Err(Rejection::QuotaInUse { quota, needed, used, limit, retry_after_ms })
    }
}

impl Transaction<'_> {
    pub(super) fn change_upload_sums<T>(
        &mut self,
        tenant: TenantId,
        change: impl FnOnce(&mut UploadSums) -> T,
    ) -> T {
        let mut sums = self.rows.upload_sums.get(&tenant).cloned().unwrap_or_default();
        let result = change(&mut sums);
        sums.pooled.retain(|_, bytes| *bytes > 0);
        if sums == UploadSums::default() {
            self.rows.upload_sums.remove(&tenant);
        } else if self.rows.upload_sums.get(&tenant) != Some(&sums) {
            self.rows.upload_sums.insert(tenant, sums);
        }
        result
    }

    pub(crate) fn reserve_upload(&mut self, body: ReserveUpload) -> Result<Answer, Stop> {
        let (ReserveUpload { tenant, id, reservation }, base) = (body, self.rows.base);
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let Some(mut row) = reservation else {
            self.rows.reserved_uploads.remove(&(tenant, id));
            return Ok(Answer::Done);
        };
        let before = base.upload_reservation(tenant, id);
        if before.is_none() && base.reserved_by(tenant).0 >= MAX_UNFINISHED_UPLOADS {
            return Err(too_many("unfinished uploads", MAX_UNFINISHED_UPLOADS as u64));
        }
        let more = row.size_bytes.saturating_sub(before.map_or(0, |before| before.size_bytes));
        base.check_upload(tenant, more, row.used_ms)?;
        row.signed_ms = row.signed_ms.max(before.and_then(|before| before.signed_ms));
        self.rows.reserved_uploads.insert((tenant, id), row);
        Ok(Answer::Done)
    }

    pub(crate) fn record_blobs(&mut self, body: RecordBlobs) -> Result<Answer, Stop> {
        let RecordBlobs { tenant, blobs, origin, pooled, wall_ms } = body;
        if origin != BlobOrigin::Operator && !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let mut freed = self.change_upload_sums(tenant, |sums| {
            let before = total(sums.pooled.iter());
            for (at_ms, bytes) in pooled {
                sums.pooled.entry(pool_period(at_ms)).and_modify(|sum| *sum = sum.saturating_sub(bytes));
            }
            before - total(sums.pooled.iter())
        });
        if origin != BlobOrigin::Renewal {
            blobs.iter().for_each(|blob| self.restore_discarded(blob.digest));
        }
        match origin {
            BlobOrigin::Upload { reservations } => {
                for key in reservations.into_iter().map(|id| (tenant, id)) {
                    freed = freed
                        .saturating_add(self.rows.reserved_uploads.get(&key).map_or(0, |row| row.size_bytes));
                    self.rows.reserved_uploads.remove(&key);
                }
                let charged = self.charge_uploads(tenant, &blobs, wall_ms);
                self.rows.base.check_upload(tenant, charged.saturating_sub(freed), wall_ms)?;
            }
            BlobOrigin::Renewal => {
                for blob in blobs {
                    // A free row has to expire.
                    if let Some(row) =
                        self.rows.inputs.get_mut(&(tenant, blob.digest)).filter(|row| row.is_paid())
                    {
                        row.used_ms = row.used_ms.max(wall_ms);
                    }
                }
            }
            BlobOrigin::Job { task, payer } => {
                if let Some(deleted) = self.rows.base.deleted_of(task) {
                    return Err(Rejection::ContentDeleted(deleted.job).into());
                }
                self.set_payer(tenant, &blobs, payer, wall_ms);
            }
            BlobOrigin::Operator => {}
        }
        Ok(Answer::Done)
    }

    /// The row of a blob, which is new if the tenant can have one after `added` others.
    fn row_for(
        &mut self,
        tenant: TenantId,
        blob: &BlobReference,
        added: &mut usize,
    ) -> Option<&mut InputRow> {
        let key = (tenant, blob.digest);
        if !self.rows.inputs.contains(&key) && self.rows.base.has_row_for(tenant, blob.size_bytes, *added) {
            self.rows.inputs.insert(key, InputRow::of_size(blob.size_bytes));
            *added += 1;
        }
        self.rows.inputs.get_mut(&key)
    }

    /// Returns the bytes by which the tenant's charge has grown.
    fn charge_uploads(&mut self, tenant: TenantId, blobs: &[BlobReference], wall_ms: u64) -> u64 {
        let (mut in_rows, mut pooled, mut added) = (0u64, 0u64, 0);
        for blob in blobs {
            let Some(row) = self.row_for(tenant, blob, &mut added) else {
                pooled = pooled.saturating_add(blob.size_bytes);
                continue;
            };
            in_rows = in_rows.saturating_add(if row.is_paid() { 0 } else { row.size_bytes });
            (row.added.uploaded, row.used_ms) = (Some(()), row.used_ms.max(wall_ms));
        }
        self.change_upload_sums(tenant, |sums| {
            let sum = sums.pooled.entry(pool_period(wall_ms)).or_default();
            *sum = sum.saturating_add(pooled);
        });
        in_rows.saturating_add(pooled)
    }

    fn set_payer(&mut self, tenant: TenantId, blobs: &[BlobReference], payer: Payer, wall_ms: u64) {
        // The row counts again in the entry that ends the charge of the job.
        let since_s = self.retention().cloned().unwrap_or_default().expiry_s(payer.since_ms);
        let (payer, mut added) = (Payer { since_ms: u64::from(since_s) * 1_000, ..payer }, 0);
        for blob in blobs {
            let row = if payer.retained == Retained::Inputs {
                self.rows.inputs.get_mut(&(tenant, blob.digest)).filter(|row| row.is_unused_upload())
            } else {
                self.row_for(tenant, blob, &mut added)
            };
            if let Some(row) = row {
                (row.added.payer, row.used_ms) = (Some(payer), row.used_ms.max(wall_ms));
            }
        }
    }

    /// Ends the charges of the pool whose retention is over, and the payments of such jobs.
    pub(super) fn expire_uploads(&mut self, retention: &RetentionRow) {
        let (base, inputs_ms) = (self.rows.base, retention.released_until_ms(Retained::Inputs));
        for tenant in base.upload_sums.keys() {
            self.change_upload_sums(*tenant, |sums| {
                sums.pooled.retain(|at_ms, _| *at_ms > inputs_ms);
                sums.deleted.retain(|at_ms, _| *at_ms > inputs_ms);
            });
        }
        let (first, last) = (*keys_of(TenantId(0)).start(), *keys_of(TenantId(u32::MAX)).end());
        let over = Retained::ALL.into_iter().flat_map(|kind| {
            base.inputs
                .index
                .by_retention
                .range((kind, 0, first)..=(kind, retention.released_until_ms(kind), last))
        });
        for (.., key) in over.take(MAX_EXPIRED) {
            let Some(row) = self.rows.inputs.get_mut(key) else { continue };
            row.added.payer = None;
            if !row.is_paid() {
                self.rows.inputs.remove(key);
            }
        }
    }
}
