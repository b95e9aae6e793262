//! The operator's settings of the tolerance for lost contact.

use grey_api::DisconnectSetting;
use grey_core::{State, TenantId};

/// The setting of a tenant or of the cluster; `None` without one.
pub fn setting(state: &State, tenant: Option<TenantId>) -> Option<DisconnectSetting> {
    let grey_core::DisconnectSetting { default_ms, longest_ms } = state.disconnect_setting(tenant);
    Some(DisconnectSetting { default_ms, longest_ms })
        .filter(|setting| *setting != DisconnectSetting::default())
}
