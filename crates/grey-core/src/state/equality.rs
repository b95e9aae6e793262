//! Equality of states.

use super::State;

/// Compares the replicated data. The rows that wait for a checkpoint differ between replicas.
impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        self.applied_index == other.applied_index
            && self.applied_term == other.applied_term
            && self.hash == other.hash
            && self.meta == other.meta
            && self.tenants == other.tenants
            && self.quotas == other.quotas
            && self.identity == other.identity
            && self.workers == other.workers
            && self.jobs == other.jobs
            && self.groups == other.groups
            && self.specs == other.specs
            && self.live == other.live
            && self.keys == other.keys
            && self.flows == other.flows
            && self.progress == other.progress
            && self.breakers == other.breakers
            && self.tenant_services == other.tenant_services
            && self.pool_services == other.pool_services
            && self.job_services == other.job_services
            && self.resource_quotas == other.resource_quotas
            && self.stored == other.stored
            && self.job_storage == other.job_storage
            && self.expiring == other.expiring
            && self.deleted == other.deleted
            && self.verifications == other.verifications
            && self.requested_verifications == other.requested_verifications
            && self.reexecutions == other.reexecutions
            && self.verified_jobs == other.verified_jobs
            && self.verified_tasks == other.verified_tasks
            && self.secrets == other.secrets
            && self.automation == other.automation
            && self.webhooks == other.webhooks
            && self.occupants == other.occupants
            && self.running == other.running
            && self.pool_floors == other.pool_floors
            && self.held == other.held
            && self.ready == other.ready
            && self.deadlines == other.deadlines
            && self.seats == other.seats
            && self.totals == other.totals
    }
}
