//! The permission of a tenant's clients to put results into the cache that no worker has signed.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, TenantId};
use crate::state::{State, Stop, Transaction};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowUnprovedResults {
    pub tenant: TenantId,
    pub is_allowed: bool,
}

impl Audited for AllowUnprovedResults {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let name = transaction.tenant_name(self.tenant);
        Description::new("tenant.cache", format!("tenant {name}"))
            .in_tenant(name)
            .with("unproved", self.is_allowed)
    }
}

impl State {
    pub fn allows_unproved_results(&self, tenant: TenantId) -> bool {
        self.unproved_results.get(&tenant) == Some(&true)
    }
}

impl Transaction<'_> {
    pub(crate) fn allow_unproved_results(&mut self, body: AllowUnprovedResults) -> Result<Answer, Stop> {
        if !self.rows.tenants.contains(&body.tenant) {
            return Err(Rejection::UnknownTenant(body.tenant).into());
        }
        self.rows.unproved_results.insert(body.tenant, body.is_allowed);
        Ok(Answer::Identity)
    }
}
