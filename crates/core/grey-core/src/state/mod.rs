//! The replicated state: its tables, the indexes derived from them, and the hash that replicas compare.

mod cluster_rows;
mod declare;
mod indexes;
mod invariants;
mod loader;
#[cfg(feature = "mutants")]
mod mutant;
mod refusals;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use cluster_rows::*;
use grey_proof::Digest;
pub use indexes::*;
pub use loader::*;
#[cfg(feature = "mutants")]
pub use mutant::*;
pub(crate) use refusals::*;
pub use transaction::*;

use crate::billing::{MeteredDay, PriceLists, TenantDay};
use crate::cluster::{DateRow, Drafts, Meta};
use crate::content::{
    DataIndex, DataKey, DataVersion, DeletedContent, DiscardedByTime, InputIndex, InputKey, InputRow,
    ReservedUploads, StorageExpiry, StoredBytes, UploadReservation, UploadSums,
};
use crate::fair_share::{JobService, PoolFloors, PoolServices, Running, TenantService, Waiting};
use crate::jobs::{
    Dependents, EndedJob, Gate, Generation, Group, Job, JobWait, KeptSpec, KeyRecord, LiveTask, SavedState,
    StageProgress,
};
use crate::model::{
    Entered, Flow, Interruption, JobId, KeyId, TaskId, TaskSpec, TenantId, Tolerance, WorkerId, decode_whole,
};
use crate::preemption::{Claim, PreemptionSetting};
use crate::quotas::{HeldAmounts, QuotaRow, ResourceQuota};
use crate::schedules::{DueSchedules, Schedule, ScheduleBytes, ScheduleProgress};
use crate::secrets::SecretRow;
use crate::table::{ChangedRows, Committer, EncodedRows, KeyedTable, Layer, Stored, Table, encode_row};
use crate::tenants::{ChosenUsers, DisconnectSetting, Person, Tenant, Uid, UserRow, UsersByPerson};
use crate::tokens::{GrantedJobs, TokenPerson};
use crate::verification::{
    MarkPage, Marks, Reputation, RequestedVerification, Sampling, Verification, VerifiedJob,
};
use crate::webhooks::{WebhookIndex, WebhookRow};
use crate::workers::{
    CapacityIndex, Disconnection, ParkedJobs, Partition, Restriction, SharedCards, Totals, Worker,
    WorkerBreakers,
};

/// The table of the row of the cluster as a whole, which has no key. It never gets a tail, so that every version can
/// read the feature level.
const META_TABLE: u8 = 1;
/// The table of the row with the index, term and hash of the last applied entry.
const POSITION_TABLE: u8 = 9;

declare::declare_state! {
    tables {
        /// Its rows follow [`Meta`] at once, because a loader must know the draft before it reads others.
        drafts: Drafts = 1;
        tenants: Table<TenantId, Tenant> = 2;
        workers: Table<WorkerId, Worker> = 3;
        jobs: Table<JobId, Job> = 4;
        groups: Table<TaskId, Group> = 5;
        specs: Table<TaskId, KeptSpec> = 6;
        live: Table<TaskId, LiveTask> = 7;
        keys: KeyedTable<KeyId, KeyRecord> = 8;
        flows: Table<JobId, Arc<Flow>> = 10;
        progress: Table<TaskId, StageProgress> = 11;
        /// Nodes, tokens and settings of the cluster.
        cluster: KeyedTable<ClusterKey, ClusterRow, ClusterIndex> = 12;
        quotas: Table<TenantId, QuotaRow> = 13;
        breakers: Table<WorkerId, WorkerBreakers> = 14;
        tenant_services: Table<TenantId, TenantService> = 15;
        job_services: Table<JobId, JobService> = 16;
        pool_services: Table<TenantId, PoolServices> = 17;
        /// The limits of tenants. Number 0 is the cluster's default.
        resource_quotas: Table<TenantId, ResourceQuota> = 40;
        /// The stored content for which each tenant is charged.
        stored: Table<TenantId, StoredBytes> = 41;
        /// The part of live jobs.
        job_storage: Table<JobId, StoredBytes> = 42;
        /// The part of ended jobs, until their retention has ended.
        expiring: Table<StorageExpiry, StoredBytes> = 43;
        deleted: Table<TaskId, DeletedContent> = 44;
        verifications: Table<TaskId, Verification> = 45;
        requested_verifications: Table<TaskId, RequestedVerification> = 46;
        /// Live jobs that run a task again, with that task.
        reexecutions: Table<JobId, TaskId> = 47;
        verified_jobs: Table<JobId, VerifiedJob> = 48;
        /// The number of open verifications of each tenant.
        verified_tasks: Table<TenantId, u64> = 49;
        secrets: KeyedTable<KeyId, SecretRow> = 51;
        job_waits: KeyedTable<JobId, JobWait, Dependents> = 52;
        ended_jobs: Table<JobId, EndedJob> = 53;
        schedules: KeyedTable<KeyId, Arc<Schedule>, ScheduleBytes> = 54;
        schedule_progress: KeyedTable<KeyId, ScheduleProgress, DueSchedules> = 55;
        webhooks: KeyedTable<JobId, WebhookRow, WebhookIndex> = 56;
        /// The tolerances of attempts that may outlive the lease of their worker.
        tolerances: Table<TaskId, Tolerance> = 57;
        disconnections: Table<WorkerId, Disconnection> = 58;
        /// Number 0 is the cluster's.
        disconnect_settings: Table<TenantId, DisconnectSetting> = 59;
        inputs: KeyedTable<InputKey, InputRow, InputIndex> = 60;
        parked: KeyedTable<TaskId, JobId, ParkedJobs> = 61;
        prices: PriceLists = 62;
        metered_days: Table<TenantDay, MeteredDay> = 63;
        gates: Table<JobId, Gate> = 64;
        /// Only the cluster has a row, with the number 0, while preemption is on.
        preemption: Table<TenantId, PreemptionSetting> = 65;
        claims: Table<TaskId, Claim> = 66;
        interruptions: Table<TaskId, Interruption> = 67;
        /// Gangs that have an attempt, by their first member.
        gangs: Table<TaskId, Generation> = 68;
        /// A gang has 1 state, which is that of its first member.
        saved_states: Table<TaskId, SavedState> = 69;
        shared_cards: Table<WorkerId, SharedCards> = 70;
        restrictions: Table<WorkerId, Restriction> = 71;
        /// The number of live jobs that use each set of secret variables.
        secret_env_jobs: KeyedTable<KeyId, u64> = 72;
        /// The encrypted bytes of these sets.
        secret_env_bytes: Table<TenantId, u64> = 73;
        /// The attempts that have run, of live tasks with the option `requeue`.
        restarts: Table<TaskId, u32> = 74;
        /// The tenants whose clients may put their own results into the cache.
        unproved_results: Table<TenantId, bool> = 75;
        /// The tenants whose tasks nobody may enter. Number 0 is the cluster.
        forbids_entering: Table<TenantId, bool> = 76;
        /// The live tasks whose work was entered, or may have been.
        entered: Table<TaskId, Entered> = 77;
        /// Only the cluster has a row, with the number 0, while sampling is on.
        sampling: Table<TenantId, Sampling> = 78;
        reputations: KeyedTable<Digest, Reputation> = 79;
        /// Live jobs that run several tasks again, with these tasks in the order of their own.
        check_batches: Table<JobId, Vec<TaskId>> = 80;
        marks: KeyedTable<MarkPage, Marks> = 81;
        /// The number of each job's deferred verifications.
        deferred: Table<JobId, u32> = 82;
        /// The number of each tenant's rows in `verified_jobs`.
        verified_job_counts: Table<TenantId, u64> = 83;
        /// The only owners whose workers run a tenant's tasks, ascending. No list is empty.
        tenant_owners: Table<TenantId, Vec<String>> = 84;
        tenant_users: Table<TenantId, ChosenUsers> = 85;
        /// Unfinished uploads, by tenant and id.
        reserved_uploads: KeyedTable<InputKey, UploadReservation, ReservedUploads> = 87;
        upload_sums: Table<TenantId, UploadSums> = 88;
        /// The time at which each blob was deleted.
        discarded: KeyedTable<Digest, u64, DiscardedByTime> = 89;
        /// Only the cluster has a row, with the number 0.
        date: Table<TenantId, DateRow> = 90;
        /// The tasks whose attempts have asked for a tolerance before their start.
        fetching: Table<TaskId, bool> = 92;
        /// The live tasks whose newest checkpoint was dropped, each with the worker that had it.
        dropped_checkpoints: Table<TaskId, Arc<str>> = 93;
        users: KeyedTable<Uid, UserRow, UsersByPerson> = 94;
        /// The login name behind each token that a login has made.
        logins: KeyedTable<Digest, String> = 95;
        /// Only the cluster has a row, with the number 0, while submitters need a Unix user.
        requires_users: Table<TenantId, bool> = 96;
        /// The tokens from which the live jobs with `api_access` have their right.
        grantors: KeyedTable<JobId, Digest, GrantedJobs> = 97;
        tenant_aliases: Table<TenantId, Vec<String>> = 98;
        /// The further tenants of people, ascending. No list is empty.
        members: KeyedTable<Person, Vec<TenantId>> = 99;
        partitions: KeyedTable<KeyId, Arc<Partition>> = 101;
        /// The names of the workers of each row of `gangs`, by rank.
        gang_names: Table<TaskId, Arc<[Arc<str>]>> = 102;
        /// The time at which each input was pruned.
        pruned: KeyedTable<Digest, u64> = 103;
        /// Only the cluster has a row, with the number 0.
        public_queue: Table<TenantId, bool> = 104;
        /// Whether only its owner may change a job of a tenant. Number 0 is the cluster.
        ownership: Table<TenantId, bool> = 105;
        token_persons: KeyedTable<Digest, TokenPerson> = 106;
        data_versions: KeyedTable<DataKey, Arc<DataVersion>, DataIndex> = 107;
        /// The highest number that each data set had when a version of it was last deleted.
        deleted_data: KeyedTable<KeyId, u32> = 108;
    }
    indexes {
        ready: BTreeMap<TenantId, Waiting>;
        /// The tasks on each worker whose attempts need resources or devices.
        occupants: BTreeMap<WorkerId, BTreeSet<TaskId>>;
        running: Running;
        pool_floors: PoolFloors;
        held: HeldAmounts;
        /// Whether a quota limits stored content. Only then [`State::held`] has the output limits of attempts.
        limits_storage: bool;
        deadlines: BTreeSet<(u64, Deadline)>;
        seats: CapacityIndex;
        totals: Totals;
    }
    local {
        /// The specification that the newest queues of `ready` share.
        shared_needs: Option<Arc<TaskSpec>>;
        /// The mistake that this state's code makes on purpose, for tests of the simulator.
        #[cfg(feature = "mutants")]
        mutant: Option<Mutant>;
    }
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

    fn position(&self) -> (u64, u64, Digest) {
        (self.applied_index, self.applied_term, self.hash)
    }

    /// Commits the changes of an entry and extends the hash by them.
    fn commit(&mut self, index: u64, term: u64, changes: Changes) {
        let indexed = self.unindex(&changes);
        let has_new_quotas = changes.resource_quotas.iter().next().is_some();
        let mut committer = Committer::new(&self.hash, index, term);
        self.commit_rows(changes, &mut committer);
        (self.applied_index, self.applied_term, self.hash) = (index, term, committer.finish());
        self.index(indexed);
        if has_new_quotas {
            self.index_output_limits();
        }
    }

    /// All rows in the order of their keys.
    pub fn all_rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = vec![(vec![META_TABLE], encode_row(&self.meta))];
        self.encode_tables(&mut rows);
        let position = (vec![POSITION_TABLE], encode_row(&self.position()));
        rows.insert(rows.partition_point(|row| *row < position), position);
        rows
    }

    /// Takes the rows that changed since the last call. Together with all earlier ones they are the state at
    /// [`State::applied_index`].
    pub fn take_changed_rows(&mut self) -> ChangedRows {
        let mut rows = ChangedRows::default();
        rows.add_single(META_TABLE, self.meta.clone());
        self.take_changes_of_tables(&mut rows);
        rows.add_single(POSITION_TABLE, self.position());
        rows
    }

    /// [`State::take_changed_rows`], encoded.
    pub fn take_dirty_rows(&mut self) -> EncodedRows {
        self.take_changed_rows().encode()
    }

    fn load_row(&mut self, table: u8, key: &[u8], value: &[u8]) -> Option<()> {
        match (table, key) {
            (META_TABLE, []) => self.meta = decode_whole(value)?,
            (POSITION_TABLE, []) => (self.applied_index, self.applied_term, self.hash) = decode_whole(value)?,
            _ => self.load_into_table(table, key, value)?,
        }
        Some(())
    }
}
