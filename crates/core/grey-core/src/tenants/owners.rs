//! The owners whose workers may run a tenant's tasks.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, TenantId, WorkerId, check_owner, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// Sets the only owners whose workers get a tenant's tasks, also those that wait already. Running attempts go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantOwners {
    pub tenant: TenantId,
    /// Ascending. Empty for all workers, with or without an owner.
    pub owners: Vec<String>,
}

impl Audited for SetTenantOwners {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let owners = if self.owners.is_empty() { "*".to_owned() } else { self.owners.join(",") };
        Description::of_tenant("tenant.owners", transaction.tenant_name(self.tenant)).with("owners", owners)
    }
}

/// Whether a tenant's list of owners permits a worker with this one.
pub(crate) fn is_permitted(owners: &[String], owner: Option<&str>) -> bool {
    owners.is_empty()
        || owner.is_some_and(|owner| owners.binary_search_by(|one| one.as_str().cmp(owner)).is_ok())
}

impl State {
    /// The only owners whose workers run a tenant's tasks, ascending. Empty for all.
    pub fn permitted_owners(&self, tenant: TenantId) -> &[String] {
        self.tenant_owners.get(&tenant).map_or(&[], Vec::as_slice)
    }

    pub fn permits(&self, tenant: TenantId, owner: Option<&str>) -> bool {
        is_permitted(self.permitted_owners(tenant), owner)
    }

    pub(crate) fn permits_worker(&self, tenant: TenantId, worker: WorkerId) -> bool {
        let owner = || self.workers.get(&worker)?.owner();
        self.tenant_owners.get(&tenant).is_none_or(|owners| is_permitted(owners, owner()))
    }

    /// Whether a tenant is sure to permit every worker that `other` permits. Searches share their results only then.
    pub(crate) fn permits_workers_of(&self, tenant: TenantId, other: TenantId) -> bool {
        self.tenant_owners.get(&tenant).is_none_or(|owners| owners == self.permitted_owners(other))
    }

    /// Whether the tenant of this name takes a result from a worker of this owner.
    pub(crate) fn permits_result(&self, tenant: &str, owner: impl FnOnce() -> Option<String>) -> bool {
        let has_name = |id: &TenantId| self.tenants.get(id).is_some_and(|row| &*row.name == tenant);
        let list = self.tenant_owners.iter().find(|(id, _)| has_name(id));
        list.is_none_or(|(_, owners)| is_permitted(owners, owner().as_deref()))
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tenant_owners(&mut self, body: SetTenantOwners) -> Result<Answer, Stop> {
        let SetTenantOwners { tenant, owners } = body;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        if owners.len() > limits::TENANT_OWNERS {
            return refuse("owners", "are too many", limits::TENANT_OWNERS as u64);
        }
        if !owners.is_sorted_by(|one, next| one < next) {
            return refuse("owners", "name an owner twice or are not sorted", 0);
        }
        owners.iter().try_for_each(|owner| check_owner("owners", owner))?;
        if owners.is_empty() {
            self.rows.tenant_owners.remove(&tenant);
        } else {
            self.withdraw_from_others(tenant, |owner| is_permitted(&owners, owner));
            self.rows.tenant_owners.insert(tenant, owners);
        }
        Ok(Answer::Identity)
    }
}
