//! The inputs of each tenant, by digest. A row lets the tenant name the content, charges it once for all jobs that do,
//! and tells the planner which workers have it.
//!
//! The number of rows is limited. An input without a row is charged for each job, and only the leader that took its
//! upload knows that the tenant may name it.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::rows::{Retained, StoredBytes};
use crate::model::{
    BlobReference, Flow, Items, JobId, TaskId, TaskSpec, TenantId, WorkerId, limits, tagged_fields, tail,
};
use crate::state::{State, Transaction};
use crate::table::{RowIndex, RowKey};

/// Smaller inputs get only half of the rows, so that a flood of them leaves rows for those whose charge matters.
const SMALL_BYTES: u64 = 256 << 10;
/// The size from which the transfer of an input matters to the planner.
const LARGE_BYTES: u64 = 16 << 20;
/// The most workers that a row names.
const MAX_WORKERS: usize = 32;
/// The most rows that one entry removes.
pub(super) const MAX_EXPIRED: usize = 65_536;

pub(crate) type InputKey = (TenantId, Digest);

/// Content that a tenant has uploaded or named.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InputRow {
    pub(super) size_bytes: u64,
    /// Wall clock of its last upload or renewal, or of the last end of a job that named it.
    pub(crate) used_ms: u64,
    /// Live jobs, schedules and versions of data sets that name it.
    live: u64,
    /// Ended jobs that name it, without deleted ones.
    ended: u64,
    /// Earlier jobs are not among those.
    first_job: JobId,
    /// The last workers that got it as the largest input of a task.
    workers: Vec<WorkerId>,
    #[serde(with = "tail")]
    pub(super) added: InputFields,
}

tagged_fields! {
    pub struct InputFields ends InputRow.added {
        /// The tenant has uploaded it, so it counts without a job, too.
        uploaded: () = 1, since 36;
        payer: Payer = 2, since 36;
    }
}

/// A job whose own charge contains a blob: as an output, or as a file of a long list. The blob's row then costs nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payer {
    pub job: JobId,
    pub retained: Retained,
    /// Wall clock from which that retention time counts, milliseconds since 1970.
    pub since_ms: u64,
}

impl InputRow {
    /// The row of an upload that no job names yet.
    pub(crate) fn uploaded(size_bytes: u64, used_ms: u64) -> InputRow {
        InputRow { size_bytes, used_ms, ..InputRow::default() }
    }

    pub(super) fn of_size(size_bytes: u64) -> InputRow {
        InputRow { size_bytes, ..InputRow::default() }
    }

    pub(super) fn is_named(&self) -> bool {
        self.live > 0 || self.ended > 0
    }

    /// Whether the tenant pays for the blob in any way. An upload before level 36 is free until a job names it.
    pub(super) fn is_paid(&self) -> bool {
        self.is_named() || self.added.uploaded.is_some() || self.added.payer.is_some()
    }

    fn is_charged(&self) -> bool {
        self.is_paid() && self.added.payer.is_none()
    }

    pub(super) fn is_unused_upload(&self) -> bool {
        self.is_charged() && !self.is_named()
    }
}

/// The sums over the rows of a tenant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct InputSums {
    rows: usize,
    pub(super) charged_bytes: u64,
    /// The part of the charge that no job names.
    pub(super) unused_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InputIndex {
    tenants: BTreeMap<TenantId, InputSums>,
    /// Rows without a live user, by their last use.
    idle: BTreeSet<(u64, InputKey)>,
    /// The number of rows that name workers.
    placed: usize,
    /// The number of tenants with a row, by digest.
    pub(super) holders: BTreeMap<Digest, u32>,
    /// Rows with a payer, by its job and by its retention.
    pub(super) by_payer: BTreeSet<(JobId, InputKey)>,
    pub(super) by_retention: BTreeSet<(Retained, u64, InputKey)>,
}

/// Adds an entry to an index, or removes it.
pub(super) fn set_entry<T: Ord>(index: &mut BTreeSet<T>, entry: T, present: bool) {
    if present {
        index.insert(entry);
    } else {
        index.remove(&entry);
    }
}

impl RowIndex<InputKey, InputRow> for InputIndex {
    fn set(&mut self, key: &InputKey, row: &InputRow, present: bool) {
        let (sums, holders) =
            (self.tenants.entry(key.0).or_default(), self.holders.entry(key.1).or_default());
        let bytes = if present { row.size_bytes } else { row.size_bytes.wrapping_neg() };
        sums.charged_bytes = sums.charged_bytes.wrapping_add(if row.is_charged() { bytes } else { 0 });
        sums.unused_bytes = sums.unused_bytes.wrapping_add(if row.is_unused_upload() { bytes } else { 0 });
        let placed = usize::from(!row.workers.is_empty());
        if present {
            (sums.rows, *holders, self.placed) = (sums.rows + 1, *holders + 1, self.placed + placed);
        } else {
            (sums.rows, *holders, self.placed) = (sums.rows - 1, *holders - 1, self.placed - placed);
        }
        if sums.rows == 0 {
            self.tenants.remove(&key.0);
        }
        if *holders == 0 {
            self.holders.remove(&key.1);
        }
        set_entry(&mut self.idle, (row.used_ms, *key), present && row.live == 0);
        if let Some(payer) = row.added.payer {
            set_entry(&mut self.by_payer, (payer.job, *key), present);
            set_entry(&mut self.by_retention, (payer.retained, payer.since_ms, *key), present);
        }
    }
}

/// All keys of a tenant.
pub(super) fn keys_of(tenant: TenantId) -> core::ops::RangeInclusive<InputKey> {
    (tenant, Digest::ZERO)..=(tenant, Digest([u8::MAX; 32]))
}

impl RowKey for InputKey {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        out.extend_from_slice(&self.1.0);
    }

    fn read(bytes: &[u8]) -> Option<InputKey> {
        let (tenant, digest) = bytes.split_first_chunk::<4>()?;
        Some((TenantId::read(tenant)?, Digest(digest.try_into().ok()?)))
    }
}

/// The distinct inputs of a job.
#[derive(Debug, Default)]
pub struct JobInputs {
    sizes: BTreeMap<Digest, u64>,
    /// The size of the files that lists name and that the job does not name by digest.
    unnamed_bytes: u64,
}

impl JobInputs {
    pub(crate) fn of<'a>(
        specs: impl Iterator<Item = &'a TaskSpec>,
        items: impl Iterator<Item = Items>,
    ) -> JobInputs {
        let (mut inputs, mut specs) = (JobInputs::default(), specs.peekable());
        let first = specs.peek().copied().map(|first| &first.options);
        inputs.unnamed_bytes = first.and_then(|options| options.listed_bytes).unwrap_or(0);
        let listed = first.and_then(|options| options.listed_blobs.as_deref()).unwrap_or_default();
        let lists = items.filter_map(|items| if let Items::Listed(list) = items { Some(list) } else { None });
        let blobs = specs.flat_map(TaskSpec::blobs).chain(lists).chain(listed.iter().copied());
        inputs.sizes.extend(blobs.map(|blob| (blob.digest, blob.size_bytes)));
        inputs
    }

    /// The blobs of a data set, and the size of its further ones.
    pub(super) fn of_blobs(blobs: &[BlobReference], unnamed_bytes: u64) -> JobInputs {
        let sizes = blobs.iter().map(|blob| (blob.digest, blob.size_bytes)).collect();
        JobInputs { sizes, unnamed_bytes }
    }

    /// The inputs of a job that was accepted.
    pub fn of_job<'a>(specs: impl Iterator<Item = &'a TaskSpec>, flow: Option<&Flow>) -> JobInputs {
        JobInputs::of(specs, flow.iter().flat_map(|flow| &flow.stages).filter_map(|stage| stage.items))
    }

    /// Those that have a charge.
    pub fn blobs(&self) -> impl Iterator<Item = BlobReference> {
        let blobs = self.sizes.iter().map(|(&digest, &size_bytes)| BlobReference { digest, size_bytes });
        blobs.filter(|blob| blob.size_bytes > 0)
    }

    /// The size of all.
    pub fn stored(&self) -> StoredBytes {
        let inputs = self.sizes.values().copied().fold(self.unnamed_bytes, u64::saturating_add);
        StoredBytes { inputs, ..StoredBytes::default() }
    }
}

/// The largest input of a task, if it is large. Its index stands for a directory, or for a layer in parts.
fn largest_input(spec: &TaskSpec) -> Option<Digest> {
    let directories = spec.options.directories.iter().flatten().map(|directory| &directory.content);
    let directories = directories.map(|content| (content.size_bytes, content.index.digest));
    let parts = spec.options.environment_parts.zip(spec.index_of_parts().map(|index| index.digest));
    let blobs = spec.blobs().map(|blob| (blob.size_bytes, blob.digest));
    let (size_bytes, digest) = blobs.chain(directories).chain(parts).max()?;
    (size_bytes >= LARGE_BYTES).then_some(digest)
}

impl State {
    /// Whether a tenant has uploaded or named this content within the retention time of inputs.
    pub fn has_input(&self, tenant: TenantId, digest: Digest) -> bool {
        self.inputs.contains_key(&(tenant, digest))
    }

    /// Whether a live job, a schedule or a data set of a tenant names this blob.
    pub fn is_input_in_use(&self, tenant: TenantId, digest: Digest) -> bool {
        self.inputs.get(&(tenant, digest)).is_some_and(|row| row.live > 0)
    }

    /// Whether any tenant has uploaded or named this blob, and still may use it.
    pub fn is_input(&self, digest: Digest) -> bool {
        self.inputs.index.holders.contains_key(&digest)
    }

    pub(super) fn input_sums(&self, tenant: TenantId) -> InputSums {
        self.inputs.index.tenants.get(&tenant).copied().unwrap_or_default()
    }

    /// The bytes by which a job with these inputs raises the charge of its tenant, and the part of them that the tenant
    /// may be paying for as uploads. The state cannot tell, so the proposer moves those to the job afterwards.
    pub(crate) fn new_input_bytes(&self, tenant: TenantId, inputs: &JobInputs) -> (u64, u64) {
        let is_new =
            |blob: &BlobReference| !self.inputs.get(&(tenant, blob.digest)).is_some_and(InputRow::is_paid);
        let new_bytes = inputs
            .blobs()
            .filter(is_new)
            .map(|blob| blob.size_bytes)
            .fold(inputs.unnamed_bytes, u64::saturating_add);
        let in_rows = inputs.unnamed_bytes.min(self.input_sums(tenant).unused_bytes);
        (new_bytes, new_bytes.min(in_rows.saturating_add(self.pooled_bytes(tenant))))
    }

    /// The last use and the size of each charged row of a tenant that no live job names.
    pub(crate) fn idle_inputs(&self, tenant: TenantId) -> impl Iterator<Item = (u64, u64)> {
        let rows = self.inputs.range(keys_of(tenant)).map(|(_, row)| row);
        rows.filter(|row| row.live == 0 && row.is_charged()).map(|row| (row.used_ms, row.size_bytes))
    }

    /// The workers that probably have the largest input of a group's tasks.
    pub(crate) fn workers_with_input(&self, tenant: TenantId, group: TaskId) -> Option<&[WorkerId]> {
        if self.inputs.index.placed == 0 {
            return None;
        }
        let row = self.inputs.get(&(tenant, largest_input(self.spec(group)?)?))?;
        Some(row.workers.as_slice()).filter(|workers| !workers.is_empty())
    }

    /// Whether a tenant can have a row for content of this size, after `added` others.
    pub(crate) fn has_row_for(&self, tenant: TenantId, size_bytes: u64, added: usize) -> bool {
        let part = if size_bytes < SMALL_BYTES { 2 } else { 1 };
        let own = self.input_sums(tenant).rows;
        own + added < limits::TENANT_INPUTS / part && self.inputs.len() + added < limits::INPUTS / part
    }
}

impl Transaction<'_> {
    /// Counts a new job as a user of its inputs; without one, a schedule. Returns the part that no row charges.
    pub(crate) fn hold_inputs(
        &mut self,
        tenant: TenantId,
        job: Option<JobId>,
        inputs: &JobInputs,
    ) -> StoredBytes {
        let (mut rest, mut added) = (inputs.stored(), 0);
        if self.old_rules().lacks_input_rows() {
            return rest;
        }
        for blob in inputs.blobs() {
            let key = (tenant, blob.digest);
            // A schedule has no number that tells later which rows count it. The size of schedules bounds their rows.
            if !self.rows.inputs.contains(&key)
                && (job.is_none() || self.rows.base.has_row_for(tenant, blob.size_bytes, added))
            {
                self.rows.inputs.insert(key, InputRow::default());
                added += 1;
            }
            let next_job = JobId(self.rows.meta.jobs_submitted.saturating_add(1));
            let Some(row) = self.rows.inputs.get_mut(&key) else { continue };
            if !row.is_named() {
                (row.first_job, row.size_bytes) = (job.unwrap_or(next_job), blob.size_bytes);
            }
            row.live += 1;
            rest.inputs = rest.inputs.saturating_sub(blob.size_bytes);
        }
        rest
    }

    /// The row that counts a job among its users; without a job, any row.
    fn input_of(&mut self, key: &InputKey, job: Option<JobId>) -> Option<&mut InputRow> {
        self.rows
            .inputs
            .get(key)
            .filter(|row| row.is_named() && job.is_none_or(|job| row.first_job <= job))?;
        self.rows.inputs.get_mut(key)
    }

    /// Begins the retention of the inputs of a job that has ended. Those of a removed schedule have none.
    pub(crate) fn let_go_of_inputs(
        &mut self,
        tenant: TenantId,
        job: Option<JobId>,
        inputs: &JobInputs,
        wall_ms: u64,
    ) {
        for blob in inputs.blobs() {
            if let Some(row) = self.input_of(&(tenant, blob.digest), job) {
                row.live = row.live.saturating_sub(1);
                row.ended += u64::from(job.is_some());
                row.used_ms = row.used_ms.max(wall_ms);
            }
        }
    }

    /// Removes a deleted job from the users of its inputs. Returns the size of those that rows had charged.
    pub(crate) fn delete_inputs(&mut self, tenant: TenantId, job: JobId, blobs: &[BlobReference]) -> u64 {
        let mut bytes = 0u64;
        for blob in blobs {
            if let Some(row) = self.input_of(&(tenant, blob.digest), Some(job)) {
                row.ended = row.ended.saturating_sub(1);
                bytes = bytes.saturating_add(blob.size_bytes);
            }
        }
        bytes
    }

    /// Removes the rows that nothing has used after a time.
    pub(crate) fn expire_inputs(&mut self, until_ms: u64) {
        let idle = self.rows.base.inputs.index.idle.iter();
        for (_, key) in idle.take_while(|(used_ms, _)| *used_ms <= until_ms).take(MAX_EXPIRED) {
            self.rows.inputs.remove(key);
        }
    }

    /// Notes that a worker fetches the largest input of a task.
    pub(crate) fn note_input_on(&mut self, worker: WorkerId, tenant: TenantId, spec: &TaskSpec) {
        let Some(key) = largest_input(spec).map(|digest| (tenant, digest)) else { return };
        if self.rows.inputs.get(&key).is_some_and(|row| !row.workers.contains(&worker))
            && let Some(row) = self.rows.inputs.get_mut(&key)
        {
            row.workers.insert(0, worker);
            row.workers.truncate(MAX_WORKERS);
        }
    }
}
