//! Blobs that a tenant has deleted, with their job or as unused uploads.
//!
//! The tenant loses its row, and with it the right to read the blob. The digest is noted as *discarded*, which hides the
//! blob from operators, too, and tells servers to remove it although they have promised to keep it.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::charges::DeleteContent;
use super::inputs::{MAX_EXPIRED, keys_of, set_entry};
use super::rows::Retained;
use super::uploads::total;
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, TenantId};
use crate::state::{State, Stop, Transaction};
use crate::table::RowIndex;

/// The most discarded blobs. The oldest make room, which servers have usually removed long before.
const MAX_DISCARDED: usize = 1 << 18;
/// Deleted amounts are summed over this time.
const SUM_PERIOD_MS: u64 = 60_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DiscardedByTime(BTreeSet<(u64, Digest)>);

impl RowIndex<Digest, u64> for DiscardedByTime {
    fn set(&mut self, key: &Digest, at_ms: &u64, present: bool) {
        set_entry(&mut self.0, (*at_ms, *key), present);
    }
}

/// The times of a deletion: wall clock of the proposer, milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalTimes {
    pub at_ms: u64,
    /// Servers have removed the blobs by then.
    pub done_ms: u64,
}

/// Files of a deleted job that the state may not know as such.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFiles {
    pub times: RemovalTimes,
    pub inputs: Vec<Digest>,
    pub outputs: Vec<Digest>,
}

/// Deletes the finished uploads of a tenant that no job names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneUploads {
    pub tenant: TenantId,
    pub times: RemovalTimes,
    /// The blobs of the tenant's pool, as far as the proposer knows them.
    pub pooled: Vec<Digest>,
}

impl Audited for PruneUploads {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("tenant.prune", "unused uploads".to_owned())
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

impl State {
    /// The time of the latest deletion of blobs that is still known.
    pub fn last_discard_ms(&self) -> Option<u64> {
        self.discarded.index.0.last().map(|(at_ms, _)| *at_ms)
    }

    /// Whether a blob was deleted, and no tenant has it any more.
    pub fn is_discarded(&self, digest: Digest) -> bool {
        self.discarded.contains_key(&digest) && !self.is_input(digest)
    }

    /// The deleted blobs from a digest on, each with the time of its deletion. A tenant may still have some of them.
    pub fn deleted_blobs_from(&self, first: Digest) -> impl Iterator<Item = (Digest, u64)> {
        self.discarded.range(first..).map(|(key, at_ms)| (*key, *at_ms))
    }
}

impl Transaction<'_> {
    pub(crate) fn prune_uploads(&mut self, body: PruneUploads) -> Result<Answer, Stop> {
        let PruneUploads { tenant, times, pooled } = body;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let mut digests = BTreeSet::from_iter(pooled);
        let mut bytes =
            self.change_upload_sums(tenant, |sums| total(core::mem::take(&mut sums.pooled).iter()));
        let unused = self.rows.base.inputs.range(keys_of(tenant)).filter(|(_, row)| row.is_unused_upload());
        for (key, row) in unused {
            self.rows.inputs.remove(key);
            digests.insert(key.1);
            bytes = bytes.saturating_add(row.size_bytes);
        }
        self.discard(tenant, digests, bytes, times);
        Ok(Answer::Identity)
    }

    /// Takes the files of a deleted job from its tenant, except those of other jobs, and uploads that only equal an
    /// output. The job no longer counts among the users of its inputs, and `body.stored` has only those without a row.
    pub(super) fn discard_files(&mut self, body: &DeleteContent) {
        let (Some(files), tenant) = (&body.added.files, body.tenant) else { return };
        let named = body.added.inputs.iter().flatten().map(|blob| blob.digest);
        let inputs: BTreeSet<Digest> = named.chain(files.inputs.iter().copied()).collect();
        let (first, last) = keys_of(tenant).into_inner();
        let paid = self.rows.base.inputs.index.by_payer.range((body.job, first)..=(body.job, last));
        let mut digests: BTreeSet<Digest> =
            paid.map(|(_, key)| &key.1).chain(&inputs).chain(&files.outputs).copied().collect();
        let mut bytes = body.stored.inputs;
        digests.retain(|digest| {
            let Some(row) = self.rows.inputs.get_mut(&(tenant, *digest)) else { return true };
            let payer = row.added.payer.take_if(|payer| payer.job == body.job);
            let is_listed = payer.is_some_and(|payer| payer.retained == Retained::Inputs);
            let is_last_user = (is_listed || inputs.contains(digest)) && !row.is_named();
            if is_last_user && row.added.uploaded.take().is_some() && !is_listed {
                bytes = bytes.saturating_add(row.size_bytes);
            }
            let goes = !row.is_paid();
            if goes {
                self.rows.inputs.remove(&(tenant, *digest));
            }
            goes
        });
        self.discard(tenant, digests, bytes, files.times);
    }

    /// Notes deleted blobs, and that `uploaded_bytes` of them take room for a while.
    pub(super) fn discard(
        &mut self,
        tenant: TenantId,
        digests: BTreeSet<Digest>,
        uploaded_bytes: u64,
        times: RemovalTimes,
    ) {
        let known = &self.rows.base.discarded;
        for (_, key) in known.index.0.iter().take((known.len() + digests.len()).saturating_sub(MAX_DISCARDED))
        {
            self.rows.discarded.remove(key);
        }
        for digest in digests.into_iter().take(MAX_DISCARDED) {
            self.rows.discarded.insert(digest, times.at_ms);
        }
        self.change_upload_sums(tenant, |sums| {
            let done_ms = times.done_ms.div_ceil(SUM_PERIOD_MS).saturating_mul(SUM_PERIOD_MS);
            let sum = sums.deleted.entry(done_ms).or_default();
            *sum = sum.saturating_add(uploaded_bytes);
            sums.deleted.retain(|done_ms, bytes| *done_ms >= times.at_ms && *bytes > 0);
        });
    }

    pub(super) fn restore_discarded(&mut self, digest: Digest) {
        self.rows.discarded.remove(&digest);
    }

    /// Forgets the deletions up to a time, since which all earlier promises have run out.
    pub(super) fn expire_discarded(&mut self, until_ms: u64) {
        let by_time = self.rows.base.discarded.index.0.iter();
        for (_, key) in by_time.take_while(|(at_ms, _)| *at_ms <= until_ms).take(MAX_EXPIRED) {
            self.rows.discarded.remove(key);
        }
    }
}
