//! The replicated state: rows, the indexes derived from them, and the hash that replicas compare.

mod automation;
mod changed_rows;
mod committer;
mod equality;
mod identity_key;
mod loader;

pub(crate) use automation::{Automation, AutomationChanges};
pub use changed_rows::ChangedRows;
use committer::Committer;
pub use loader::{StateLoader, WorkRow};
use loader::{decode, decode_with};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_proof::Digest;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::breaker::WorkerBreakers;
use crate::capacity_index::{CapacityIndex, FreeCapacity, Totals};
use crate::command::IdempotencyKey;
use crate::flow::{Flow, StageProgress};
use crate::identity::IdentityKey;
use crate::identity_table::IdentityTable;
use crate::ids::{JobId, TaskId, TaskRange, TenantId, WorkerId};
use crate::kept_spec::KeptSpec;
use crate::level::NEWEST_FEATURE_LEVEL;
use crate::overlay::Changes;
use crate::pool::{PoolFloors, PoolServices};
use crate::quota::QuotaRow;
use crate::quota_room::HeldAmounts;
use crate::resource_quota::{Limited, ResourceQuota};
use crate::rows::{Group, Job, KeyId, KeyRecord, LiveTask, Meta, Phase, Tenant, Worker};
use crate::running::Running;
use crate::secret::SecretRow;
use crate::service::{JobService, TenantService};
use crate::spec::{ExecutorKind, Resources, TaskSpec};
use crate::storage::{DeletedContent, StorageExpiry, StoredBytes};
use crate::table::{Numbered, Table};
use crate::verification::{RequestedVerification, Verification, VerifiedJob};
use crate::waiting::{TaskKind, Waiting};
use crate::webhook::WebhookTable;

/// The position of a waiting task in its tenant's queue: by priority and age, then by submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadyKey {
    /// [`Group::rank`], lowest first.
    pub rank: u64,
    /// The lowest waiting task of the group, or a task that waits for a new assignment.
    pub task: TaskId,
    pub group: TaskId,
}

/// An event that is due at a cluster time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deadline {
    /// The end of a task's back-off.
    Backoff(TaskId),
    /// The expiry of an idempotency key.
    Key(KeyId),
    /// The time at which the cluster asks a worker to end an attempt.
    Overdue(TaskId),
    /// The end of a worker's quarantine.
    Quarantine(WorkerId),
    /// The next change of phase of a worker's circuit breakers.
    Breaker(WorkerId),
}

/// The reason why rows are not a valid state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// A row does not decode.
    #[error("state row {key} of table {table} does not decode")]
    Row {
        table: u8,
        /// The key of the row in hexadecimal.
        key: String,
    },
    /// A newer version wrote the rows.
    #[error(
        "the state has feature level {level}; this version understands up to {NEWEST_FEATURE_LEVEL}; install \
         a newer one"
    )]
    FeatureLevel {
        /// The feature level of the state.
        level: u16,
    },
    /// The rows decode but contradict one another.
    #[error("the state breaks an invariant: {0}")]
    Invariant(String),
}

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
    pub(crate) mutant: Option<crate::mutant::Mutant>,
}

const TABLE_META: u8 = 1;
const TABLE_TENANT: u8 = 2;
const TABLE_WORKER: u8 = 3;
const TABLE_JOB: u8 = 4;
const TABLE_GROUP: u8 = 5;
const TABLE_SPEC: u8 = 6;
const TABLE_LIVE: u8 = 7;
const TABLE_KEY: u8 = 8;
const TABLE_POSITION: u8 = 9;
const TABLE_FLOW: u8 = 10;
const TABLE_PROGRESS: u8 = 11;
const TABLE_IDENTITY: u8 = 12;
const TABLE_QUOTA: u8 = 13;
const TABLE_BREAKER: u8 = 14;
const TABLE_TENANT_SERVICE: u8 = 15;
const TABLE_JOB_SERVICE: u8 = 16;
const TABLE_POOL_SERVICE: u8 = 17;
const TABLE_RESOURCE_QUOTA: u8 = 40;
const TABLE_STORED: u8 = 41;
const TABLE_JOB_STORAGE: u8 = 42;
const TABLE_EXPIRING: u8 = 43;
const TABLE_DELETED: u8 = 44;
const TABLE_VERIFICATION: u8 = 45;
const TABLE_REQUESTED_VERIFICATION: u8 = 46;
const TABLE_REEXECUTION: u8 = 47;
const TABLE_VERIFIED_JOB: u8 = 48;
const TABLE_VERIFIED_TASKS: u8 = 49;
const TABLE_SECRET: u8 = 51;
const TABLE_WEBHOOK: u8 = 56;

/// The key of a stored row: the table's number and the big-endian key, so that rows sort like the tables.
trait RowKey: Ord + Clone {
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

fn row_key<K: RowKey>(table: u8, key: &K) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(16);
    bytes.push(table);
    key.write(&mut bytes);
    bytes
}

/// The key of a row in a table by number. Tenants and workers have shorter numbers.
fn numbered_row(table: u8, number: u64) -> Vec<u8> {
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

fn encode<V: Serialize>(value: &V) -> Vec<u8> {
    // Serialising to memory fails only for types without a known length, and rows have none.
    postcard::to_allocvec(value).unwrap_or_default()
}

/// Rows that are added to the indexes after the changes of an entry.
#[derive(Default)]
struct Indexed {
    groups: Vec<TaskId>,
    released: Vec<TaskRange>,
    live: Vec<TaskId>,
    keys: Vec<KeyId>,
    workers: Vec<WorkerId>,
    breakers: Vec<WorkerId>,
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

    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    pub fn tenants(&self) -> &Table<TenantId, Tenant> {
        &self.tenants
    }

    pub fn tenant_named(&self, name: &str) -> Option<(TenantId, &Tenant)> {
        self.tenants.iter().find(|(_, tenant)| &*tenant.name == name).map(|(id, tenant)| (*id, tenant))
    }

    /// The quota of a tenant, if it has its own.
    pub fn quota(&self, tenant: TenantId) -> Option<&QuotaRow> {
        self.quotas.get(&tenant)
    }

    /// Whether a tenant's idempotency key is stored. A submission with such a key creates no new job.
    pub fn knows_key(&self, tenant: TenantId, key: &str) -> bool {
        self.keys.contains_key(&(tenant, key.to_owned()))
    }

    /// The job and the tasks of an earlier submission with the same idempotency key and body.
    pub fn job_of_key(&self, tenant: TenantId, key: &IdempotencyKey) -> Option<(JobId, TaskRange)> {
        let record = self.keys.get(&(tenant, key.key.clone()))?;
        (record.body == key.body).then_some((record.job, record.tasks))
    }

    /// The tasks that the submission with a tenant's idempotency key created.
    pub fn tasks_of_key(&self, tenant: TenantId, key: &str) -> Option<TaskRange> {
        self.keys.get(&(tenant, key.to_owned())).map(|record| record.tasks)
    }

    pub fn workers(&self) -> &Table<WorkerId, Worker> {
        &self.workers
    }

    /// The circuit breakers of a worker. `None` without recent failures.
    pub fn breakers(&self, worker: WorkerId) -> Option<&WorkerBreakers> {
        self.breakers.get(&worker)
    }

    /// The number of attempts that a worker's executor may still be given by its breaker. [`u32::MAX`] without one.
    pub fn executor_room(&self, worker: WorkerId, executor: ExecutorKind) -> u32 {
        self.breakers.get(&worker).map_or(u32::MAX, |row| row.room(executor))
    }

    /// Jobs that have not ended.
    pub fn jobs(&self) -> &Table<JobId, Job> {
        &self.jobs
    }

    /// Groups of jobs that have not ended.
    pub fn groups(&self) -> &Table<TaskId, Group> {
        &self.groups
    }

    /// Tasks that were assigned at least once and have not ended.
    pub fn live(&self) -> &Table<TaskId, LiveTask> {
        &self.live
    }

    pub fn spec(&self, group: TaskId) -> Option<&Arc<TaskSpec>> {
        self.specs.get(&group).map(|spec| &**spec)
    }

    /// The flow of a live job, if it has one.
    pub fn flow(&self, job: JobId) -> Option<&Arc<Flow>> {
        self.flows.get(&job)
    }

    /// The progress of the stage of a task, if the job is live and has stages.
    pub fn stage_progress(&self, task: TaskId) -> Option<&StageProgress> {
        let (_, progress) = self.progress.range(..=task).next_back()?;
        progress.tasks.contains(task).then_some(progress)
    }

    /// The group of a task, if its job is live.
    pub fn group_of(&self, task: TaskId) -> Option<(TaskId, &Group)> {
        let (first, group) = self.groups.range(..=task).next_back()?;
        group.tasks.contains(task).then_some((*first, group))
    }

    /// The waiting tasks of each tenant, in the order of their placement.
    pub fn ready(&self) -> &BTreeMap<TenantId, Waiting> {
        &self.ready
    }

    /// The number of attempts that run on a worker, from its reports.
    pub fn running_on(&self, worker: WorkerId) -> u32 {
        self.running.on(worker)
    }

    /// The number of a tenant's running tasks, and their total resources.
    pub fn running_of(&self, tenant: TenantId) -> (u64, Resources) {
        self.running.of(tenant)
    }

    /// The earliest deadline, in cluster milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        // Jobs that waited for an ended one go on at once.
        let is_due_now = !self.automation.ended_jobs.is_empty();
        is_due_now.then_some(0).or_else(|| self.deadlines.first().map(|(due_ms, _)| *due_ms))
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

    /// Stages and jobs whose wait for others ends with these changes.
    fn released(&self, changes: &Changes) -> Vec<TaskRange> {
        let went_on = changes.progress.iter().filter_map(|(first, now)| {
            let before = self.progress.get(&first)?;
            let now = now?;
            (before.waiting && !now.waiting).then_some(now.tasks)
        });
        went_on.chain(self.automation.released(&changes.automation, &self.jobs)).collect()
    }

    /// Removes the rows that are about to change from the indexes. Returns the rows to add again afterwards.
    fn unindex(&mut self, changes: &Changes) -> Indexed {
        let mut indexed = Indexed { released: self.released(changes), ..Indexed::default() };
        for (group, now) in changes.groups.iter() {
            self.index_group(group, false);
            indexed.groups.extend(now.filter(|now| !now.pending.is_empty()).map(|_| group));
        }
        for (task, now) in changes.live.iter() {
            self.index_live(task, false);
            // An assigned attempt that needs no resources is in no index.
            let is_indexed = |now: &&LiveTask| {
                now.phase.worker().is_none()
                    || now.clock.is_some()
                    || self.limits_storage
                    || self.specs.get(&now.group).is_some_and(|spec| spec.needs_room())
            };
            indexed.live.extend(now.filter(is_indexed).map(|_| task));
        }
        for (key, now) in &changes.keys {
            self.index_key(key, false);
            indexed.keys.extend(now.as_ref().map(|_| key.clone()));
        }
        for (worker, _) in changes.workers.iter() {
            self.index_worker(worker, false);
            indexed.workers.push(worker);
        }
        for (tenant, now) in changes.pool_services.iter() {
            self.pool_floors.set(tenant, self.pool_services.get(&tenant), false);
            self.pool_floors.set(tenant, now, true);
        }
        for (worker, _) in changes.breakers.iter() {
            self.index_breakers(worker, false);
            indexed.breakers.push(worker);
        }
        indexed
    }

    fn index(&mut self, indexed: Indexed) {
        for group in indexed.groups {
            self.index_group(group, true);
        }
        for tasks in indexed.released {
            let groups = self.groups.range(tasks.first..tasks.end()).map(|(first, _)| *first);
            for group in groups.collect::<Vec<_>>() {
                self.index_group(group, true);
            }
        }
        for task in indexed.live {
            self.index_live(task, true);
        }
        for key in indexed.keys {
            self.index_key(&key, true);
        }
        for worker in indexed.workers {
            self.index_worker(worker, true);
        }
        for worker in indexed.breakers {
            self.index_breakers(worker, true);
        }
    }

    fn index_breakers(&mut self, worker: WorkerId, present: bool) {
        if let Some(due_ms) = self.breakers.get(&worker).and_then(WorkerBreakers::deadline_ms) {
            self.set_deadline(due_ms, Deadline::Breaker(worker), present);
        }
    }

    pub(crate) fn index_worker(&mut self, worker: WorkerId, present: bool) {
        let Some(row) = self.workers.get(&worker) else { return };
        let deadline_ms = row.quarantine.deadline_ms();
        self.seats.set(&FreeCapacity::of(worker, row), present);
        self.totals.set(row, present);
        if let Some(due_ms) = deadline_ms {
            self.set_deadline(due_ms, Deadline::Quarantine(worker), present);
        }
    }

    fn set_ready(&mut self, job: JobId, key: ReadyKey, present: bool) {
        // A group is removed in the same entry as its job, and its tenant was indexed before that entry.
        let Some(tenant) = self.jobs.get(&job).map(|job| job.info.tenant) else { return };
        if !present && self.ready.get_mut(&tenant).is_none_or(|line| line.remove_first(&key)) {
            return;
        }
        let Some(spec) = self.specs.get(&key.group) else { return };
        // The tasks of such a job have workers of their own, apart from those of equal tasks.
        let is_limited = spec.options.avoided_nodes.is_some()
            || self.flows.get(&job).is_some_and(|flow| flow.parallel.is_some());
        let limited_by = is_limited.then_some(job);
        if present {
            let line = self.ready.entry(tenant).or_default();
            line.insert(spec, limited_by, key, &mut self.shared_needs);
        } else if let Some(line) = self.ready.get_mut(&tenant) {
            line.remove(&TaskKind::of(spec, limited_by), &key);
            if line.is_empty() {
                self.ready.remove(&tenant);
            }
        }
    }

    fn index_group(&mut self, first: TaskId, present: bool) {
        let Some(group) = self.groups.get(&first) else { return };
        let Some(task) = group.pending.first() else { return };
        if self.waits_for_others(first, group.job) {
            return;
        }
        let key = ReadyKey { rank: group.rank(), task, group: first };
        self.set_ready(group.job, key, present);
    }

    fn index_live(&mut self, task: TaskId, present: bool) {
        let Some(live) = self.live.get(&task) else { return };
        let (of_group, phase, clock) = (live.group, live.phase, live.clock);
        let started_ms = clock.map(|clock| clock.started_ms);
        if let Some(worker) = phase.worker()
            && let Some(spec) = self.specs.get(&of_group)
        {
            if spec.needs_room() {
                let tasks = self.occupants.entry(worker).or_default();
                if present {
                    tasks.insert(task);
                } else {
                    tasks.remove(&task);
                    if tasks.is_empty() {
                        self.occupants.remove(&worker);
                    }
                }
            }
            self.index_held(of_group, present);
        }
        match phase {
            Phase::Ready => {
                let Some(group) = self.groups.get(&of_group) else { return };
                let key = ReadyKey { rank: group.rank(), task, group: of_group };
                self.set_ready(group.job, key, present);
            }
            Phase::Backoff { until_ms } => self.set_deadline(until_ms, Deadline::Backoff(task), present),
            Phase::Running { worker } => {
                self.index_running(worker, of_group, started_ms, present);
                if let Some(clock) = clock {
                    self.set_deadline(clock.overdue_ms, Deadline::Overdue(task), present);
                }
            }
            // A cancelled attempt that had started runs until the end of its `stop_grace`.
            Phase::Stopping { worker } if clock.is_some() => {
                self.index_running(worker, of_group, started_ms, present)
            }
            Phase::Assigned { .. } | Phase::Stopping { .. } => {}
        }
    }

    fn index_running(&mut self, worker: WorkerId, group: TaskId, started_ms: Option<u64>, present: bool) {
        let job = self.groups.get(&group).and_then(|group| self.jobs.get(&group.job));
        if let (Some(job), Some(spec)) = (job, self.specs.get(&group)) {
            self.running.set(worker, job.info.tenant, spec, started_ms, present);
        }
    }

    fn index_held(&mut self, group: TaskId, present: bool) {
        let limits_storage = self.limits_storage;
        let Some(spec) = self.specs.get(&group) else { return };
        if !limits_storage && spec.devices.is_empty() {
            return;
        }
        if let Some(job) = self.groups.get(&group).and_then(|group| self.jobs.get(&group.job)) {
            self.held.set(job.info.tenant, spec, 1, limits_storage, present);
        }
    }

    fn has_storage_quota(&self) -> bool {
        self.resource_quotas.values().any(|quota| quota.get(&Limited::Storage).is_some())
    }

    /// Begins or ends the count of the output limits of held attempts, after quotas have changed.
    fn index_output_limits(&mut self) {
        let limits_storage = self.has_storage_quota();
        if limits_storage == self.limits_storage {
            return;
        }
        self.limits_storage = limits_storage;
        self.held = HeldAmounts::default();
        let held = self.live.values().filter(|live| live.phase.worker().is_some()).map(|live| live.group);
        for group in held.collect::<Vec<_>>() {
            self.index_held(group, true);
        }
    }

    fn index_key(&mut self, key: &KeyId, present: bool) {
        let Some(expires_at_ms) = self.keys.get(key).and_then(|record| record.expires_at_ms) else { return };
        self.set_deadline(expires_at_ms, Deadline::Key(key.clone()), present);
    }

    fn set_deadline(&mut self, due_ms: u64, deadline: Deadline, present: bool) {
        if present {
            self.deadlines.insert((due_ms, deadline));
        } else {
            self.deadlines.remove(&(due_ms, deadline));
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

    /// Rebuilds a state from the rows of a checkpoint. See [`StateLoader`].
    ///
    /// # Errors
    /// As [`StateLoader::row`] and [`StateLoader::finish`].
    pub fn load<'a>(rows: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Result<State, LoadError> {
        let mut loader = StateLoader::default();
        rows.into_iter().try_for_each(|(key, value)| loader.row(key, value))?;
        loader.finish()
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
