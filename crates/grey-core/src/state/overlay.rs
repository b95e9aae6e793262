//! The overlay through which an entry is applied. Reads fall through to the state. Writes stay in the overlay until
//! the whole entry has succeeded.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use super::automation::AutomationChanges;
use super::cluster_rows::{IdentityKey, IdentityRow};
use crate::cluster::Meta;
use crate::content::{DeletedContent, StorageExpiry, StoredBytes};
use crate::fair_share::{JobService, PoolServices, TenantService};
use crate::jobs::{EndedJob, Group, Job, JobWait, KeptSpec, KeyRecord, LiveTask, StageProgress};
use crate::model::{Flow, JobId, KeyId, TaskId, TenantId, WorkerId};
use crate::quotas::{QuotaRow, ResourceQuota};
use crate::schedules::{Schedule, ScheduleProgress};
use crate::secrets::SecretRow;
use crate::table::{Changed, Numbered, Table};
use crate::tenants::Tenant;
use crate::verification::{RequestedVerification, Verification, VerifiedJob};
use crate::webhooks::WebhookRow;
use crate::workers::{Worker, WorkerBreakers};

/// A table with an entry's changes on top.
pub(crate) struct Layer<'a, K, V> {
    base: &'a Table<K, V>,
    changes: Changed<K, V>,
}

impl<'a, K: Numbered, V: Clone> Layer<'a, K, V> {
    fn new(base: &'a Table<K, V>) -> Layer<'a, K, V> {
        Layer { base, changes: Changed::default() }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.changes.get(*key) {
            Some(changed) => changed.as_ref(),
            None => self.base.get(key),
        }
    }

    /// The row for writing. It counts as changed afterwards.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let base = self.base;
        self.changes.get_or_add(*key, || base.get(key).cloned())?.as_mut()
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changes.set(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        let base = self.base;
        self.changes.remove(*key, || base.contains_key(key));
    }
}

/// A map whose keys are not numbers, with an entry's changes on top.
pub(crate) struct KeyLayer<'a, K, V> {
    base: &'a BTreeMap<K, V>,
    changes: BTreeMap<K, Option<V>>,
}

impl<K: Ord + Clone, V: Clone> KeyLayer<'_, K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.changes.get(key) {
            Some(changed) => changed.as_ref(),
            None => self.base.get(key),
        }
    }

    /// The row for writing. It counts as changed afterwards.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        if !self.changes.contains_key(key) {
            let row = self.base.get(key)?.clone();
            self.changes.insert(key.clone(), Some(row));
        }
        self.changes.get_mut(key)?.as_mut()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.changes.insert(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if self.base.contains_key(key) {
            self.changes.insert(key.clone(), None);
        } else {
            self.changes.remove(key);
        }
    }
}

/// All tables with an entry's changes on top.
pub(crate) struct Overlay<'a> {
    pub(crate) base: &'a State,
    pub(crate) meta: Meta,
    pub(crate) quotas: Layer<'a, TenantId, QuotaRow>,
    pub(crate) tenants: Layer<'a, TenantId, Tenant>,
    pub(crate) workers: Layer<'a, WorkerId, Worker>,
    pub(crate) jobs: Layer<'a, JobId, Job>,
    pub(crate) groups: Layer<'a, TaskId, Group>,
    pub(crate) specs: Layer<'a, TaskId, KeptSpec>,
    pub(crate) live: Layer<'a, TaskId, LiveTask>,
    pub(crate) keys: KeyLayer<'a, KeyId, KeyRecord>,
    pub(crate) identity: KeyLayer<'a, IdentityKey, IdentityRow>,
    pub(crate) secrets: KeyLayer<'a, KeyId, SecretRow>,
    pub(crate) webhooks: KeyLayer<'a, JobId, WebhookRow>,
    pub(crate) flows: Layer<'a, JobId, Arc<Flow>>,
    pub(crate) progress: Layer<'a, TaskId, StageProgress>,
    pub(crate) breakers: Layer<'a, WorkerId, WorkerBreakers>,
    pub(crate) tenant_services: Layer<'a, TenantId, TenantService>,
    pub(crate) pool_services: Layer<'a, TenantId, PoolServices>,
    pub(crate) job_services: Layer<'a, JobId, JobService>,
    pub(crate) resource_quotas: Layer<'a, TenantId, ResourceQuota>,
    pub(crate) stored: Layer<'a, TenantId, StoredBytes>,
    pub(crate) job_storage: Layer<'a, JobId, StoredBytes>,
    pub(crate) expiring: Layer<'a, StorageExpiry, StoredBytes>,
    pub(crate) deleted: Layer<'a, TaskId, DeletedContent>,
    pub(crate) verifications: Layer<'a, TaskId, Verification>,
    pub(crate) requested_verifications: Layer<'a, TaskId, RequestedVerification>,
    pub(crate) reexecutions: Layer<'a, JobId, TaskId>,
    pub(crate) verified_jobs: Layer<'a, JobId, VerifiedJob>,
    pub(crate) verified_tasks: Layer<'a, TenantId, u64>,
    pub(crate) job_waits: Layer<'a, JobId, JobWait>,
    pub(crate) ended_jobs: Layer<'a, JobId, EndedJob>,
    pub(crate) schedules: KeyLayer<'a, KeyId, Arc<Schedule>>,
    pub(crate) schedule_progress: KeyLayer<'a, KeyId, ScheduleProgress>,
}

/// The changes of an entry, independent of the state that they were derived from.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) meta: Meta,
    pub(crate) quotas: Changed<TenantId, QuotaRow>,
    pub(crate) tenants: Changed<TenantId, Tenant>,
    pub(crate) workers: Changed<WorkerId, Worker>,
    pub(crate) jobs: Changed<JobId, Job>,
    pub(crate) groups: Changed<TaskId, Group>,
    pub(crate) specs: Changed<TaskId, KeptSpec>,
    pub(crate) live: Changed<TaskId, LiveTask>,
    pub(crate) keys: BTreeMap<KeyId, Option<KeyRecord>>,
    pub(crate) identity: BTreeMap<IdentityKey, Option<IdentityRow>>,
    pub(crate) secrets: BTreeMap<KeyId, Option<SecretRow>>,
    pub(crate) webhooks: BTreeMap<JobId, Option<WebhookRow>>,
    pub(crate) flows: Changed<JobId, Arc<Flow>>,
    pub(crate) progress: Changed<TaskId, StageProgress>,
    pub(crate) breakers: Changed<WorkerId, WorkerBreakers>,
    pub(crate) tenant_services: Changed<TenantId, TenantService>,
    pub(crate) pool_services: Changed<TenantId, PoolServices>,
    pub(crate) job_services: Changed<JobId, JobService>,
    pub(crate) resource_quotas: Changed<TenantId, ResourceQuota>,
    pub(crate) stored: Changed<TenantId, StoredBytes>,
    pub(crate) job_storage: Changed<JobId, StoredBytes>,
    pub(crate) expiring: Changed<StorageExpiry, StoredBytes>,
    pub(crate) deleted: Changed<TaskId, DeletedContent>,
    pub(crate) verifications: Changed<TaskId, Verification>,
    pub(crate) requested_verifications: Changed<TaskId, RequestedVerification>,
    pub(crate) reexecutions: Changed<JobId, TaskId>,
    pub(crate) verified_jobs: Changed<JobId, VerifiedJob>,
    pub(crate) verified_tasks: Changed<TenantId, u64>,
    pub(crate) automation: AutomationChanges,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(base: &'a State) -> Overlay<'a> {
        Overlay {
            base,
            meta: base.meta.clone(),
            quotas: Layer::new(&base.quotas),
            tenants: Layer::new(&base.tenants),
            workers: Layer::new(&base.workers),
            jobs: Layer::new(&base.jobs),
            groups: Layer::new(&base.groups),
            specs: Layer::new(&base.specs),
            live: Layer::new(&base.live),
            keys: KeyLayer { base: &base.keys, changes: BTreeMap::new() },
            identity: KeyLayer { base: &base.identity.rows, changes: BTreeMap::new() },
            secrets: KeyLayer { base: &base.secrets, changes: BTreeMap::new() },
            webhooks: KeyLayer { base: &base.webhooks.rows, changes: BTreeMap::new() },
            flows: Layer::new(&base.flows),
            progress: Layer::new(&base.progress),
            breakers: Layer::new(&base.breakers),
            tenant_services: Layer::new(&base.tenant_services),
            pool_services: Layer::new(&base.pool_services),
            job_services: Layer::new(&base.job_services),
            resource_quotas: Layer::new(&base.resource_quotas),
            stored: Layer::new(&base.stored),
            job_storage: Layer::new(&base.job_storage),
            expiring: Layer::new(&base.expiring),
            deleted: Layer::new(&base.deleted),
            verifications: Layer::new(&base.verifications),
            requested_verifications: Layer::new(&base.requested_verifications),
            reexecutions: Layer::new(&base.reexecutions),
            verified_jobs: Layer::new(&base.verified_jobs),
            verified_tasks: Layer::new(&base.verified_tasks),
            job_waits: Layer::new(&base.automation.job_waits),
            ended_jobs: Layer::new(&base.automation.ended_jobs),
            schedules: KeyLayer { base: &base.automation.schedules, changes: BTreeMap::new() },
            schedule_progress: KeyLayer { base: &base.automation.progress, changes: BTreeMap::new() },
        }
    }

    pub(crate) fn into_changes(self) -> Changes {
        Changes {
            meta: self.meta,
            quotas: self.quotas.changes,
            tenants: self.tenants.changes,
            workers: self.workers.changes,
            jobs: self.jobs.changes,
            groups: self.groups.changes,
            specs: self.specs.changes,
            live: self.live.changes,
            keys: self.keys.changes,
            identity: self.identity.changes,
            secrets: self.secrets.changes,
            webhooks: self.webhooks.changes,
            flows: self.flows.changes,
            progress: self.progress.changes,
            breakers: self.breakers.changes,
            tenant_services: self.tenant_services.changes,
            pool_services: self.pool_services.changes,
            job_services: self.job_services.changes,
            resource_quotas: self.resource_quotas.changes,
            stored: self.stored.changes,
            job_storage: self.job_storage.changes,
            expiring: self.expiring.changes,
            deleted: self.deleted.changes,
            verifications: self.verifications.changes,
            requested_verifications: self.requested_verifications.changes,
            reexecutions: self.reexecutions.changes,
            verified_jobs: self.verified_jobs.changes,
            verified_tasks: self.verified_tasks.changes,
            automation: AutomationChanges {
                job_waits: self.job_waits.changes,
                ended_jobs: self.ended_jobs.changes,
                schedules: self.schedules.changes,
                progress: self.schedule_progress.changes,
            },
        }
    }
}
