//! The rules by which people see and change each other's jobs. Servers enforce them when a request arrives.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, CLUSTER, Rejection, TenantId};
use crate::state::{State, Stop, Transaction};

/// Lets everybody see the outlines of all live jobs, and the devices that they hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPublicQueue {
    pub is_public: bool,
}

/// Decides whether only its owner and the administrators may change a job or a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetOwnership {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    pub is_enforced: bool,
}

impl Audited for SetPublicQueue {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.queue").with("public", self.is_public)
    }
}

impl Audited for SetOwnership {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.ownership", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.ownership"),
        };
        described.with("enforced", self.is_enforced)
    }
}

impl State {
    pub fn has_public_queue(&self) -> bool {
        self.public_queue.get(&CLUSTER) == Some(&true)
    }

    /// The rule in force for a tenant, or for all tenants that have no setting of their own.
    pub fn enforces_ownership(&self, tenant: Option<TenantId>) -> bool {
        let of_cluster = self.ownership.get(&CLUSTER).copied();
        let of_tenant = tenant.and_then(|tenant| self.ownership.get(&tenant)).copied();
        if self.old_rules().shares_jobs_by_default() {
            return of_tenant == Some(true) || of_cluster == Some(true);
        }
        of_tenant.or(of_cluster).unwrap_or(true)
    }
}

impl Transaction<'_> {
    pub(crate) fn set_public_queue(&mut self, body: SetPublicQueue) -> Result<Answer, Stop> {
        self.rows.public_queue.insert(CLUSTER, body.is_public);
        Ok(Answer::Identity)
    }

    /// Removes each `off` of an earlier level, where it spelled the default and was no decision against ownership.
    pub(crate) fn turn_ownership_on(&mut self) {
        let state = self.rows.base;
        for (tenant, is_enforced) in state.ownership.iter() {
            if !is_enforced {
                self.rows.ownership.remove(tenant);
            }
        }
    }

    pub(crate) fn set_ownership(&mut self, body: SetOwnership) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        self.rows.ownership.insert(body.tenant.unwrap_or(CLUSTER), body.is_enforced);
        Ok(Answer::Identity)
    }
}
