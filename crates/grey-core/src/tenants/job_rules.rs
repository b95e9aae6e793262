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

/// Lets only its owner and the administrators change a job.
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

    /// The own setting of a tenant, or of the cluster.
    pub fn enforces_ownership(&self, tenant: Option<TenantId>) -> bool {
        self.ownership.get(&tenant.unwrap_or(CLUSTER)) == Some(&true)
    }
}

impl Transaction<'_> {
    pub(crate) fn set_public_queue(&mut self, body: SetPublicQueue) -> Result<Answer, Stop> {
        self.rows.public_queue.insert(CLUSTER, body.is_public);
        Ok(Answer::Identity)
    }

    pub(crate) fn set_ownership(&mut self, body: SetOwnership) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        self.rows.ownership.insert(body.tenant.unwrap_or(CLUSTER), body.is_enforced);
        Ok(Answer::Identity)
    }
}
