//! Invariants of the state. The simulator and the property tests check them after every entry, and a node after
//! loading.

use super::State;
use crate::jobs::Sums;

impl State {
    /// Checks every invariant. The error names the first broken one. The cost grows with all live work.
    pub fn check(&self) -> Result<(), String> {
        self.check_meta()?;
        let mut sums = Sums::default();
        self.check_live(&mut sums)?;
        self.check_groups(&mut sums)?;
        self.check_jobs(&sums)?;
        self.check_workers(&sums)?;
        self.check_disconnections()?;
        self.check_gangs()?;
        self.check_gang_names()?;
        self.check_partitions()?;
        self.check_claims()?;
        self.check_saved_states()?;
        self.check_flows()?;
        self.check_gates()?;
        self.check_cluster_rows()?;
        self.check_services()?;
        self.check_pool_services()?;
        self.check_queue_quotas()?;
        self.check_resource_quotas()?;
        self.check_storage()?;
        self.check_data_sets()?;
        self.check_verifications()?;
        self.check_secrets()?;
        self.check_secret_envs()?;
        self.check_token_persons()?;
        self.check_grants()?;
        self.check_restarts()?;
        self.check_entered()?;
        self.check_people()?;
        self.check_job_waits()?;
        self.check_schedules()?;
        self.check_webhooks()?;
        self.check_tenants(&sums)
    }
}
