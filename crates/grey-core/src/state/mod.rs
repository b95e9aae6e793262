//! The replicated state: rows, the indexes derived from them, and the hash that replicas compare.

mod automation;
mod changed_rows;
mod cluster_rows;
mod committer;
mod equality;
mod indexes;
mod invariants;
mod loader;
#[cfg(feature = "mutants")]
mod mutant;
mod overlay;
mod refusals;
mod transaction;

pub use changed_rows::*;
pub(crate) use cluster_rows::*;
pub use indexes::*;
pub use loader::*;
#[cfg(feature = "mutants")]
pub use mutant::*;
pub(crate) use refusals::*;
pub use transaction::*;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_proof::Digest;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Meta;
use crate::content::{DeletedContent, StorageExpiry, StoredBytes};
use crate::fair_share::{JobService, PoolFloors, PoolServices, Running, TenantService, Waiting};
use crate::jobs::{Group, Job, KeptSpec, KeyRecord, LiveTask, StageProgress};
use crate::model::{Flow, JobId, KeyId, TaskId, TaskSpec, TenantId, WorkerId};
use crate::quotas::{HeldAmounts, QuotaRow, ResourceQuota};
use crate::secrets::SecretRow;
use crate::table::{Numbered, Table};
use crate::tenants::Tenant;
use crate::verification::{RequestedVerification, Verification, VerifiedJob};
use crate::webhooks::WebhookTable;
use crate::workers::{CapacityIndex, Totals, Worker, WorkerBreakers};
use automation::Automation;
use committer::Committer;
use loader::{decode, decode_with};
use overlay::Changes;

/// The replicated state at one index. It is a pure value without clock, randomness or IO.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub(crate) applied_index: u64,
    pub(crate) applied_term: u64,
    pub(crate) hash: Digest,
    pub(crate) meta: Meta,
    pub(crate) tenants: Table<TenantId, Tenant>,
    pub(crate) quotas: Table<TenantId, QuotaRow>,
    pub(crate) workers: Table<WorkerId, Worker>,
    pub(crate) jobs: Table<JobId, Job>,
    pub(crate) groups: Table<TaskId, Group>,
    pub(crate) specs: Table<TaskId, KeptSpec>,
    pub(crate) live: Table<TaskId, LiveTask>,
    pub(crate) keys: BTreeMap<KeyId, KeyRecord>,
    pub(crate) identity: IdentityTable,
    pub(crate) flows: Table<JobId, Arc<Flow>>,
    pub(crate) progress: Table<TaskId, StageProgress>,
    pub(crate) breakers: Table<WorkerId, WorkerBreakers>,
    pub(crate) tenant_services: Table<TenantId, TenantService>,
    pub(crate) job_services: Table<JobId, JobService>,
    pub(crate) pool_services: Table<TenantId, PoolServices>,
    /// The limits of tenants. Number 0 is the cluster's default.
    pub(crate) resource_quotas: Table<TenantId, ResourceQuota>,
    /// The stored content for which each tenant is charged.
    pub(crate) stored: Table<TenantId, StoredBytes>,
    /// The part of live jobs.
    pub(crate) job_storage: Table<JobId, StoredBytes>,
    /// The part of ended jobs, until their retention has ended.
    pub(crate) expiring: Table<StorageExpiry, StoredBytes>,
    pub(crate) deleted: Table<TaskId, DeletedContent>,
    pub(crate) verifications: Table<TaskId, Verification>,
    pub(crate) requested_verifications: Table<TaskId, RequestedVerification>,
    /// Live jobs that run a task again, with that task.
    pub(crate) reexecutions: Table<JobId, TaskId>,
    pub(crate) verified_jobs: Table<JobId, VerifiedJob>,
    /// The number of verified tasks of each tenant.
    pub(crate) verified_tasks: Table<TenantId, u64>,
    pub(crate) secrets: BTreeMap<KeyId, SecretRow>,
    pub(crate) automation: Automation,
    pub(crate) webhooks: WebhookTable,
    pub(crate) ready: BTreeMap<TenantId, Waiting>,
    /// The specification that the newest queues of `ready` share. No result depends on it.
    shared_needs: Option<Arc<TaskSpec>>,
    /// The tasks on each worker whose attempts need resources or devices.
    pub(crate) occupants: BTreeMap<WorkerId, BTreeSet<TaskId>>,
    pub(crate) running: Running,
    pub(crate) pool_floors: PoolFloors,
    pub(crate) held: HeldAmounts,
    /// Whether a quota limits stored content. Only then [`State::held`] has the output limits of attempts.
    pub(crate) limits_storage: bool,
    pub(crate) deadlines: BTreeSet<(u64, Deadline)>,
    pub(crate) seats: CapacityIndex,
    pub(crate) totals: Totals,
    /// Keys that changed since the last checkpoint, and whether that checkpoint has them. The tables keep the same for
    /// their rows. A key that came and went in between leaves no trace.
    pub(crate) dirty_keys: BTreeMap<KeyId, bool>,
    /// The same for the rows about nodes, tokens and cluster settings.
    pub(crate) dirty_identity: BTreeMap<IdentityKey, bool>,
    pub(crate) dirty_secrets: BTreeMap<KeyId, bool>,
    pub(crate) dirty_webhooks: BTreeMap<JobId, bool>,
    /// The mistake that this state's code makes on purpose, for tests of the simulator.
    #[cfg(feature = "mutants")]
    pub(crate) mutant: Option<crate::Mutant>,
}

pub(crate) const TABLE_META: u8 = 1;

pub(crate) const TABLE_TENANT: u8 = 2;

pub(crate) const TABLE_WORKER: u8 = 3;

pub(crate) const TABLE_JOB: u8 = 4;

pub(crate) const TABLE_GROUP: u8 = 5;

pub(crate) const TABLE_SPEC: u8 = 6;

pub(crate) const TABLE_LIVE: u8 = 7;

pub(crate) const TABLE_KEY: u8 = 8;

pub(crate) const TABLE_POSITION: u8 = 9;

pub(crate) const TABLE_FLOW: u8 = 10;

pub(crate) const TABLE_PROGRESS: u8 = 11;

pub(crate) const TABLE_IDENTITY: u8 = 12;

pub(crate) const TABLE_QUOTA: u8 = 13;

pub(crate) const TABLE_BREAKER: u8 = 14;

pub(crate) const TABLE_TENANT_SERVICE: u8 = 15;

pub(crate) const TABLE_JOB_SERVICE: u8 = 16;

pub(crate) const TABLE_POOL_SERVICE: u8 = 17;

pub(crate) const TABLE_RESOURCE_QUOTA: u8 = 40;

pub(crate) const TABLE_STORED: u8 = 41;

pub(crate) const TABLE_JOB_STORAGE: u8 = 42;

pub(crate) const TABLE_EXPIRING: u8 = 43;

pub(crate) const TABLE_DELETED: u8 = 44;

pub(crate) const TABLE_VERIFICATION: u8 = 45;

pub(crate) const TABLE_REQUESTED_VERIFICATION: u8 = 46;

pub(crate) const TABLE_REEXECUTION: u8 = 47;

pub(crate) const TABLE_VERIFIED_JOB: u8 = 48;

pub(crate) const TABLE_VERIFIED_TASKS: u8 = 49;

pub(crate) const TABLE_SECRET: u8 = 51;

pub(crate) const TABLE_WEBHOOK: u8 = 56;

/// The key of a stored row: the table's number and the big-endian key, so that rows sort like the tables.
pub(crate) trait RowKey: Ord + Clone {
    fn write(&self, out: &mut Vec<u8>);
    fn read(bytes: &[u8]) -> Option<Self>;
}

macro_rules! numeric_row_key {
    ($($name:ident($inner:ty)),*) => {$(
        impl Numbered for $name {
            fn number(self) -> u64 {
                u64::from(self.0)
            }
        }

        impl RowKey for $name {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0.to_be_bytes());
            }
            fn read(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(|bytes| $name(<$inner>::from_be_bytes(bytes)))
            }
        }
    )*};
}

numeric_row_key!(TenantId(u32), WorkerId(u32), JobId(u64), TaskId(u64));

impl RowKey for StorageExpiry {
    fn write(&self, out: &mut Vec<u8>) {
        TaskId(self.0).write(out);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        TaskId::read(bytes).map(|TaskId(number)| StorageExpiry(number))
    }
}

impl RowKey for KeyId {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        out.extend_from_slice(self.1.as_bytes());
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (tenant, key) = bytes.split_first_chunk::<4>()?;
        Some((TenantId(u32::from_be_bytes(*tenant)), String::from_utf8(key.to_vec()).ok()?))
    }
}

pub(crate) fn row_key<K: RowKey>(table: u8, key: &K) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(16);
    bytes.push(table);
    key.write(&mut bytes);
    bytes
}

/// The key of a row in a table by number. Tenants and workers have shorter numbers.
pub(crate) fn numbered_row(table: u8, number: u64) -> Vec<u8> {
    match (table, u32::try_from(number)) {
        (
            TABLE_TENANT | TABLE_QUOTA | TABLE_TENANT_SERVICE | TABLE_POOL_SERVICE | TABLE_RESOURCE_QUOTA
            | TABLE_STORED | TABLE_VERIFIED_TASKS,
            Ok(number),
        ) => row_key(table, &TenantId(number)),
        (TABLE_WORKER | TABLE_BREAKER, Ok(number)) => row_key(table, &WorkerId(number)),
        _ => row_key(table, &TaskId(number)),
    }
}

pub(crate) fn encode<V: Serialize>(value: &V) -> Vec<u8> {
    // Serialising to memory fails only for types without a known length, and rows have none.
    postcard::to_allocvec(value).unwrap_or_default()
}

impl State {
    /// The state before the first entry.
    pub fn new() -> State {
        State::default()
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    pub fn applied_term(&self) -> u64 {
        self.applied_term
    }

    /// Hash over every change since the first entry, in order. All replicas have the same hash at the same index.
    pub fn hash(&self) -> Digest {
        self.hash
    }

    /// Commits the changes of an entry and extends the hash by them.
    pub(crate) fn commit(&mut self, index: u64, term: u64, changes: Changes) {
        let indexed = self.unindex(&changes);
        let has_new_quotas = changes.resource_quotas.iter().next().is_some();
        let mut committer = Committer::new(&self.hash, index, term);
        if changes.meta != self.meta {
            committer.value(Some(&changes.meta));
            self.meta = changes.meta;
        }
        committer.table(TABLE_TENANT, &mut self.tenants, changes.tenants);
        committer.table(TABLE_WORKER, &mut self.workers, changes.workers);
        committer.table(TABLE_JOB, &mut self.jobs, changes.jobs);
        committer.table(TABLE_GROUP, &mut self.groups, changes.groups);
        committer.table(TABLE_SPEC, &mut self.specs, changes.specs);
        committer.table(TABLE_LIVE, &mut self.live, changes.live);
        let keys = &mut self.keys;
        committer.keyed(TABLE_KEY, &mut self.dirty_keys, changes.keys, |key, value| match value {
            Some(value) => keys.insert(key, value),
            None => keys.remove(&key),
        });
        committer.table(TABLE_FLOW, &mut self.flows, changes.flows);
        committer.table(TABLE_PROGRESS, &mut self.progress, changes.progress);
        let identity = &mut self.identity;
        committer.keyed(TABLE_IDENTITY, &mut self.dirty_identity, changes.identity, |key, value| {
            identity.set(key, value)
        });
        committer.table(TABLE_QUOTA, &mut self.quotas, changes.quotas);
        committer.table(TABLE_BREAKER, &mut self.breakers, changes.breakers);
        committer.table(TABLE_TENANT_SERVICE, &mut self.tenant_services, changes.tenant_services);
        committer.table(TABLE_JOB_SERVICE, &mut self.job_services, changes.job_services);
        committer.table(TABLE_POOL_SERVICE, &mut self.pool_services, changes.pool_services);
        committer.table(TABLE_RESOURCE_QUOTA, &mut self.resource_quotas, changes.resource_quotas);
        committer.table(TABLE_STORED, &mut self.stored, changes.stored);
        committer.table(TABLE_JOB_STORAGE, &mut self.job_storage, changes.job_storage);
        committer.table(TABLE_EXPIRING, &mut self.expiring, changes.expiring);
        committer.table(TABLE_DELETED, &mut self.deleted, changes.deleted);
        committer.table(TABLE_VERIFICATION, &mut self.verifications, changes.verifications);
        committer.table(
            TABLE_REQUESTED_VERIFICATION,
            &mut self.requested_verifications,
            changes.requested_verifications,
        );
        committer.table(TABLE_REEXECUTION, &mut self.reexecutions, changes.reexecutions);
        committer.table(TABLE_VERIFIED_JOB, &mut self.verified_jobs, changes.verified_jobs);
        committer.table(TABLE_VERIFIED_TASKS, &mut self.verified_tasks, changes.verified_tasks);
        let secrets = &mut self.secrets;
        committer.keyed(TABLE_SECRET, &mut self.dirty_secrets, changes.secrets, |key, value| match value {
            Some(value) => secrets.insert(key, value),
            None => secrets.remove(&key),
        });
        self.automation.commit(&mut committer, changes.automation);
        let webhooks = &mut self.webhooks;
        let set = |job, row| webhooks.set(job, row);
        committer.keyed(TABLE_WEBHOOK, &mut self.dirty_webhooks, changes.webhooks, set);
        self.hash = committer.finish();
        self.applied_index = index;
        self.applied_term = term;
        self.index(indexed);
        if has_new_quotas {
            self.index_output_limits();
        }
    }

    /// All rows in the order of their keys.
    pub fn all_rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        fn table<'a, K: RowKey + 'a, V: Serialize + 'a>(
            out: &mut Vec<(Vec<u8>, Vec<u8>)>,
            number: u8,
            rows: impl IntoIterator<Item = (&'a K, &'a V)>,
        ) {
            out.extend(rows.into_iter().map(|(key, value)| (row_key(number, key), encode(value))));
        }
        let mut rows = vec![(vec![TABLE_META], encode(&self.meta))];
        table(&mut rows, TABLE_TENANT, &self.tenants);
        table(&mut rows, TABLE_WORKER, &self.workers);
        table(&mut rows, TABLE_JOB, &self.jobs);
        table(&mut rows, TABLE_GROUP, &self.groups);
        table(&mut rows, TABLE_SPEC, &self.specs);
        table(&mut rows, TABLE_LIVE, &self.live);
        table(&mut rows, TABLE_KEY, &self.keys);
        rows.push((vec![TABLE_POSITION], encode(&(self.applied_index, self.applied_term, self.hash))));
        table(&mut rows, TABLE_FLOW, &self.flows);
        table(&mut rows, TABLE_PROGRESS, &self.progress);
        table(&mut rows, TABLE_IDENTITY, &self.identity.rows);
        table(&mut rows, TABLE_QUOTA, &self.quotas);
        table(&mut rows, TABLE_BREAKER, &self.breakers);
        table(&mut rows, TABLE_TENANT_SERVICE, &self.tenant_services);
        table(&mut rows, TABLE_JOB_SERVICE, &self.job_services);
        table(&mut rows, TABLE_POOL_SERVICE, &self.pool_services);
        table(&mut rows, TABLE_RESOURCE_QUOTA, &self.resource_quotas);
        table(&mut rows, TABLE_STORED, &self.stored);
        table(&mut rows, TABLE_JOB_STORAGE, &self.job_storage);
        table(&mut rows, TABLE_EXPIRING, &self.expiring);
        table(&mut rows, TABLE_DELETED, &self.deleted);
        table(&mut rows, TABLE_VERIFICATION, &self.verifications);
        table(&mut rows, TABLE_REQUESTED_VERIFICATION, &self.requested_verifications);
        table(&mut rows, TABLE_REEXECUTION, &self.reexecutions);
        table(&mut rows, TABLE_VERIFIED_JOB, &self.verified_jobs);
        table(&mut rows, TABLE_VERIFIED_TASKS, &self.verified_tasks);
        table(&mut rows, TABLE_SECRET, &self.secrets);
        self.automation.add_rows(&mut rows);
        table(&mut rows, TABLE_WEBHOOK, &self.webhooks.rows);
        rows
    }

    fn load_row(&mut self, table: u8, key: &[u8], value: &[u8]) -> Option<()> {
        fn insert<K: RowKey + Numbered, V: DeserializeOwned + Clone>(
            rows: &mut Table<K, V>,
            key: &[u8],
            value: &[u8],
        ) -> Option<()> {
            rows.load(K::read(key)?, decode(value)?);
            Some(())
        }
        match table {
            TABLE_META => self.meta = decode(value)?,
            TABLE_TENANT => insert(&mut self.tenants, key, value)?,
            TABLE_WORKER => {
                let (worker, options) = decode_with(value)?;
                self.workers.load(WorkerId::read(key)?, Worker { options, ..worker });
            }
            TABLE_JOB => insert(&mut self.jobs, key, value)?,
            TABLE_GROUP => insert(&mut self.groups, key, value)?,
            TABLE_SPEC => {
                let (spec, options) = decode_with(value)?;
                self.specs.load(TaskId::read(key)?, TaskSpec { options, ..spec }.into());
            }
            TABLE_LIVE => insert(&mut self.live, key, value)?,
            TABLE_KEY => drop(self.keys.insert(KeyId::read(key)?, decode(value)?)),
            TABLE_FLOW => insert(&mut self.flows, key, value)?,
            TABLE_PROGRESS => insert(&mut self.progress, key, value)?,
            TABLE_IDENTITY => drop(self.identity.set(IdentityKey::read(key)?, Some(decode(value)?))),
            TABLE_QUOTA => insert(&mut self.quotas, key, value)?,
            TABLE_BREAKER => insert(&mut self.breakers, key, value)?,
            TABLE_TENANT_SERVICE => insert(&mut self.tenant_services, key, value)?,
            TABLE_POOL_SERVICE => insert(&mut self.pool_services, key, value)?,
            TABLE_JOB_SERVICE => insert(&mut self.job_services, key, value)?,
            TABLE_RESOURCE_QUOTA => insert(&mut self.resource_quotas, key, value)?,
            TABLE_STORED => insert(&mut self.stored, key, value)?,
            TABLE_JOB_STORAGE => insert(&mut self.job_storage, key, value)?,
            TABLE_EXPIRING => insert(&mut self.expiring, key, value)?,
            TABLE_DELETED => insert(&mut self.deleted, key, value)?,
            TABLE_VERIFICATION => insert(&mut self.verifications, key, value)?,
            TABLE_REQUESTED_VERIFICATION => insert(&mut self.requested_verifications, key, value)?,
            TABLE_REEXECUTION => insert(&mut self.reexecutions, key, value)?,
            TABLE_VERIFIED_JOB => insert(&mut self.verified_jobs, key, value)?,
            TABLE_VERIFIED_TASKS => insert(&mut self.verified_tasks, key, value)?,
            TABLE_SECRET => drop(self.secrets.insert(KeyId::read(key)?, decode(value)?)),
            TABLE_WEBHOOK => drop(self.webhooks.set(JobId::read(key)?, Some(decode(value)?))),
            TABLE_POSITION => (self.applied_index, self.applied_term, self.hash) = decode(value)?,
            _ => self.automation.load_row(table, key, value)?,
        }
        Some(())
    }
}
