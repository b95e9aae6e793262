//! The default and the cap of the tolerance for lost contact, for the tasks of a tenant or of the cluster.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, CLUSTER, Rejection, TenantId, amount, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// Tolerances for lost contact, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DisconnectSetting {
    /// The fixed tolerance of tasks that name none.
    pub default_ms: Option<u64>,
    /// The cap of every tolerance.
    pub longest_ms: Option<u64>,
}

/// Replaces the setting of a tenant or of the cluster. Running attempts keep the tolerance that they were granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDisconnect {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    pub setting: DisconnectSetting,
}

impl Audited for SetDisconnect {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.disconnect", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.disconnect"),
        };
        let DisconnectSetting { default_ms, longest_ms } = self.setting;
        described.with_setting("default_ms", default_ms).with_setting("longest_ms", longest_ms)
    }
}

impl State {
    /// The setting of a tenant, or of the cluster.
    pub fn disconnect_setting(&self, tenant: Option<TenantId>) -> DisconnectSetting {
        self.disconnect_settings.get(&tenant.unwrap_or(CLUSTER)).copied().unwrap_or_default()
    }

    /// The setting that holds for a tenant's tasks: its own default replaces the cluster's, and the lower cap counts.
    pub fn disconnect_in_force(&self, tenant: TenantId) -> DisconnectSetting {
        let (own, cluster) = (self.disconnect_setting(Some(tenant)), self.disconnect_setting(None));
        DisconnectSetting {
            default_ms: own.default_ms.or(cluster.default_ms),
            longest_ms: own.longest_ms.into_iter().chain(cluster.longest_ms).min(),
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn set_disconnect(&mut self, body: SetDisconnect) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let DisconnectSetting { default_ms, longest_ms } = body.setting;
        for (field, value) in [("default_ms", default_ms), ("longest_ms", longest_ms)] {
            if value > Some(limits::DISCONNECT_MS) {
                return refuse(field, "is too long", limits::DISCONNECT_MS);
            }
        }
        if let Some(longest_ms) = longest_ms.filter(|longest_ms| default_ms > Some(*longest_ms)) {
            return refuse(
                "default_ms",
                &format!("is above the cap of {}", amount::time(longest_ms)),
                longest_ms,
            );
        }
        let key = body.tenant.unwrap_or(CLUSTER);
        if body.setting == DisconnectSetting::default() {
            self.rows.disconnect_settings.remove(&key);
        } else {
            self.rows.disconnect_settings.insert(key, body.setting);
        }
        Ok(Answer::Identity)
    }
}
