//! The service at which tenants return under earlier rules of fair share.

use crate::model::TenantId;
use crate::state::Transaction;
use crate::tenants::Tenant;

impl Transaction<'_> {
    /// The service at which a tenant returns while pauses earn credit.
    pub(crate) fn old_return_service(&self, tenant: TenantId) -> Option<u128> {
        if self.old_rules().lacks_service() {
            None
        } else if self.old_rules().compares_with_all_active() {
            self.lowest_of_active(tenant)
        } else if self.contends(tenant) {
            None
        } else {
            self.lowest_of_contending(true, None)
        }
    }

    /// The service at which a tenant returns to a cluster in which nobody waits, while idle use is a debt.
    pub(crate) fn old_idle_service(&self, except: Option<TenantId>) -> Option<u128> {
        let holding = self
            .rows
            .base
            .tenants
            .iter()
            .filter(|(other, row)| row.held_tasks > 0 && Some(**other) != except);
        let holding = holding.map(|(other, _)| self.settled_service(*other));
        if self.old_rules().credits_free_room() {
            holding.min()
        } else {
            holding.max().max(self.highest_of_two())
        }
    }

    /// The lowest settled service of tenants with live tasks. `None` if `tenant` has some itself.
    fn lowest_of_active(&self, tenant: TenantId) -> Option<u128> {
        let is_active = |row: &Tenant| row.queued_tasks > 0 || row.held_tasks > 0;
        if self.rows.tenants.get(&tenant).is_none_or(is_active) {
            return None;
        }
        let others = self.rows.base.tenants.iter().filter(|(other, row)| **other != tenant && is_active(row));
        others.map(|(other, _)| self.rows.base.tenant_service(*other).settled).min()
    }

    /// The highest settled service that 2 tenants have reached. One may only have started at that of the other, so a
    /// newcomer below it would go first for service that nobody got.
    fn highest_of_two(&self) -> Option<u128> {
        let services = self.rows.base.tenants.keys().map(|tenant| Some(self.settled_service(*tenant)));
        services.fold((None, None), |(first, second), next| (first.max(next), second.max(first.min(next)))).1
    }
}
