//! The rows of a checkpoint: those that changed since the previous one. Taking them is cheap and happens between two
//! entries. Another thread encodes them.

use core::fmt;

use serde::Serialize;

use super::automation::{TABLE_ENDED_JOB, TABLE_JOB_WAIT, TABLE_SCHEDULE, TABLE_SCHEDULE_PROGRESS};
use super::{
    State, TABLE_BREAKER, TABLE_DELETED, TABLE_EXPIRING, TABLE_FLOW, TABLE_GROUP, TABLE_IDENTITY, TABLE_JOB,
    TABLE_JOB_SERVICE, TABLE_JOB_STORAGE, TABLE_KEY, TABLE_LIVE, TABLE_META, TABLE_POOL_SERVICE,
    TABLE_POSITION, TABLE_PROGRESS, TABLE_QUOTA, TABLE_REEXECUTION, TABLE_REQUESTED_VERIFICATION,
    TABLE_RESOURCE_QUOTA, TABLE_SECRET, TABLE_SPEC, TABLE_STORED, TABLE_TENANT, TABLE_TENANT_SERVICE,
    TABLE_VERIFICATION, TABLE_VERIFIED_JOB, TABLE_VERIFIED_TASKS, TABLE_WEBHOOK, TABLE_WORKER, encode,
    numbered_row, row_key,
};
use crate::table::{Numbered, Table};

/// Rows by key. `None` deletes a row.
type EncodedRows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Changed rows with their values at the time of the call.
pub struct ChangedRows(Vec<Box<dyn FnOnce(&mut EncodedRows) + Send + Sync>>);

impl ChangedRows {
    /// Encodes the rows. `None` deletes a row.
    pub fn encode(self) -> EncodedRows {
        let mut rows = Vec::new();
        self.0.into_iter().for_each(|part| part(&mut rows));
        rows
    }

    fn table<K, V>(&mut self, number: u8, rows: &mut Table<K, V>)
    where
        K: Numbered + Send + Sync + 'static,
        V: Clone + Serialize + Send + Sync + 'static,
    {
        let pages = rows.take_changed();
        self.0.push(Box::new(move |out| {
            for page in pages {
                page.show(|key, value| out.push((numbered_row(number, key), value.map(encode))));
            }
        }));
    }
}

impl fmt::Debug for ChangedRows {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ChangedRows")
    }
}

impl State {
    /// Takes the rows that changed since the last call. Together with all earlier ones they are the state at
    /// [`State::applied_index`].
    pub fn take_changed_rows(&mut self) -> ChangedRows {
        let mut rows = ChangedRows(Vec::new());
        let meta = self.meta.clone();
        rows.0.push(Box::new(move |out| out.push((vec![TABLE_META], Some(encode(&meta))))));
        rows.table(TABLE_TENANT, &mut self.tenants);
        rows.table(TABLE_WORKER, &mut self.workers);
        rows.table(TABLE_JOB, &mut self.jobs);
        rows.table(TABLE_GROUP, &mut self.groups);
        rows.table(TABLE_SPEC, &mut self.specs);
        rows.table(TABLE_LIVE, &mut self.live);
        rows.table(TABLE_FLOW, &mut self.flows);
        rows.table(TABLE_PROGRESS, &mut self.progress);
        let keys = core::mem::take(&mut self.dirty_keys).into_keys();
        let keys: Vec<_> = keys.map(|key| (self.keys.get(&key).cloned(), key)).collect();
        let identity = core::mem::take(&mut self.dirty_identity).into_keys();
        let identity: Vec<_> = identity.map(|key| (self.identity.rows.get(&key).cloned(), key)).collect();
        rows.0.push(Box::new(move |out| {
            out.extend(keys.iter().map(|(row, key)| (row_key(TABLE_KEY, key), row.as_ref().map(encode))));
            let identity = identity.iter();
            out.extend(identity.map(|(row, key)| (row_key(TABLE_IDENTITY, key), row.as_ref().map(encode))));
        }));
        rows.table(TABLE_QUOTA, &mut self.quotas);
        rows.table(TABLE_BREAKER, &mut self.breakers);
        rows.table(TABLE_TENANT_SERVICE, &mut self.tenant_services);
        rows.table(TABLE_JOB_SERVICE, &mut self.job_services);
        rows.table(TABLE_POOL_SERVICE, &mut self.pool_services);
        rows.table(TABLE_RESOURCE_QUOTA, &mut self.resource_quotas);
        rows.table(TABLE_STORED, &mut self.stored);
        rows.table(TABLE_JOB_STORAGE, &mut self.job_storage);
        rows.table(TABLE_EXPIRING, &mut self.expiring);
        rows.table(TABLE_DELETED, &mut self.deleted);
        rows.table(TABLE_VERIFICATION, &mut self.verifications);
        rows.table(TABLE_REQUESTED_VERIFICATION, &mut self.requested_verifications);
        rows.table(TABLE_REEXECUTION, &mut self.reexecutions);
        rows.table(TABLE_VERIFIED_JOB, &mut self.verified_jobs);
        rows.table(TABLE_VERIFIED_TASKS, &mut self.verified_tasks);
        let secrets = core::mem::take(&mut self.dirty_secrets).into_keys();
        let secrets: Vec<_> = secrets.map(|key| (self.secrets.get(&key).cloned(), key)).collect();
        rows.0.push(Box::new(move |out| {
            let secrets = secrets.iter();
            out.extend(secrets.map(|(row, key)| (row_key(TABLE_SECRET, key), row.as_ref().map(encode))));
        }));
        let automation = &mut self.automation;
        rows.table(TABLE_JOB_WAIT, &mut automation.job_waits);
        rows.table(TABLE_ENDED_JOB, &mut automation.ended_jobs);
        let schedules = core::mem::take(&mut automation.dirty_schedules).into_keys();
        let schedules: Vec<_> = schedules.map(|key| (automation.schedules.get(&key).cloned(), key)).collect();
        let progress = core::mem::take(&mut automation.dirty_progress).into_keys();
        let progress: Vec<_> = progress.map(|key| (automation.progress.get(&key).cloned(), key)).collect();
        rows.0.push(Box::new(move |out| {
            let schedules = schedules.iter();
            out.extend(schedules.map(|(row, key)| (row_key(TABLE_SCHEDULE, key), row.as_ref().map(encode))));
            let progress = progress.iter();
            let progress_key = |key| row_key(TABLE_SCHEDULE_PROGRESS, key);
            out.extend(progress.map(|(row, key)| (progress_key(key), row.as_ref().map(encode))));
        }));
        let webhooks = core::mem::take(&mut self.dirty_webhooks).into_keys();
        let webhooks: Vec<_> = webhooks.map(|job| (self.webhook(job).cloned(), job)).collect();
        rows.0.push(Box::new(move |out| {
            let webhooks = webhooks.iter();
            out.extend(webhooks.map(|(row, job)| (row_key(TABLE_WEBHOOK, job), row.as_ref().map(encode))));
        }));
        let position = (self.applied_index, self.applied_term, self.hash);
        rows.0.push(Box::new(move |out| out.push((vec![TABLE_POSITION], Some(encode(&position))))));
        rows
    }

    /// [`State::take_changed_rows`], encoded.
    pub fn take_dirty_rows(&mut self) -> EncodedRows {
        self.take_changed_rows().encode()
    }
}
