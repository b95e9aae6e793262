//! The status of a cluster's storage.

use grey_api::{StorageStatus, StorageUser};
use grey_core::State;

use crate::auth::Scope;
use crate::node::StoredWork;

/// The tenants and the jobs that a status names.
const SHOWN: usize = 3;

/// The status as a function of the state, for the thread that has it.
pub fn status(stored: &StoredWork, scope: Scope) -> impl FnOnce(&State) -> StorageStatus + Send + use<> {
    let bucket = stored.blobs.store_url();
    let mut status =
        StorageStatus { bucket, holds_back: stored.blobs.local.holds_back(), ..StorageStatus::default() };
    let mut jobs = stored.retention.largest_jobs();
    move |state| {
        if scope != Scope::All {
            return status;
        }
        let tenants = state.tenants().iter().map(|(id, tenant)| (&tenant.name, state.stored_by(*id).total()));
        let mut tenants: Vec<_> = tenants.filter(|(_, bytes)| *bytes > 0).collect();
        tenants.sort_by_key(|(_, bytes)| core::cmp::Reverse(*bytes));
        jobs.retain(|(job, _)| !state.jobs().contains_key(job));
        jobs.extend(state.jobs_with_output());
        jobs.sort_by_key(|(_, bytes)| core::cmp::Reverse(*bytes));
        let user = |name: String, stored_bytes| StorageUser { name, stored_bytes };
        status.largest_tenants =
            tenants.iter().take(SHOWN).map(|(name, bytes)| user(name.to_string(), *bytes)).collect();
        status.largest_jobs =
            jobs.iter().take(SHOWN).map(|(job, bytes)| user(job.to_string(), *bytes)).collect();
        status
    }
}
