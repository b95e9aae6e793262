//! The least isolation that a cluster or a tenant demands.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, SandboxLevel, TenantId};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Sets the least isolation of a tenant's tasks, or of all tasks. It applies to jobs that are submitted afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetIsolation {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    /// The least isolation; `None` removes the setting.
    pub least: Option<SandboxLevel>,
}

impl Audited for SetIsolation {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.isolation", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.isolation"),
        };
        described.with_setting("least", self.least.map(SandboxLevel::name))
    }
}

impl SetIsolation {
    pub(crate) fn feature_level(&self) -> u16 {
        if self.least >= Some(SandboxLevel::Full) { 17 } else { 11 }
    }
}

/// The digest in the key of a setting: it has the tenant's number, or is zero for the cluster.
pub(crate) fn setting_digest(tenant: Option<TenantId>) -> Digest {
    let mut digest = Digest::ZERO;
    if let Some(TenantId(number)) = tenant {
        let bytes = std::iter::once(1).chain(number.to_be_bytes());
        digest.0.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
    }
    digest
}

pub(crate) fn isolation_key(tenant: Option<TenantId>) -> ClusterKey {
    ClusterKey::Isolation(setting_digest(tenant))
}

impl State {
    /// The least isolation that is set for a tenant, or for the cluster.
    pub fn isolation_setting(&self, tenant: Option<TenantId>) -> Option<SandboxLevel> {
        match self.cluster.get(&isolation_key(tenant)) {
            Some(ClusterRow::Isolation(least)) => Some(*least),
            _ => None,
        }
    }

    /// The least isolation of the tasks that a tenant submits now.
    pub fn least_isolation(&self, tenant: TenantId) -> SandboxLevel {
        let settings = [self.isolation_setting(None), self.isolation_setting(Some(tenant))];
        settings.into_iter().flatten().max().unwrap_or(SandboxLevel::None)
    }

    pub(crate) fn check_isolation(&self) -> Result<(), String> {
        if self.old_rules().lacks_isolation_settings() {
            return Err("the state has a least isolation, which came with a later feature level".to_owned());
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn set_isolation(&mut self, body: SetIsolation) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant
            && self.rows.tenants.get(&tenant).is_none()
        {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let key = isolation_key(body.tenant);
        match body.least {
            Some(least) => self.rows.cluster.insert(key, ClusterRow::Isolation(least)),
            None => self.rows.cluster.remove(&key),
        }
        Ok(Answer::Identity)
    }

    /// The least isolation of the tasks that a tenant submits in this entry.
    pub(crate) fn least_isolation(&self, tenant: TenantId) -> SandboxLevel {
        self.rows.base.least_isolation(tenant)
    }
}
