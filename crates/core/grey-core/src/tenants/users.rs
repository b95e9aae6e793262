//! The Unix user of each tenant at the isolation level `full`.

use serde::{Deserialize, Serialize};

use super::people::Uid;
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, TaskSpec, TenantId, UnixUser, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// The choices of operators for a tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChosenUsers {
    current: Option<UnixUser>,
    /// Its present and former user ids. Files and running attempts keep them, so no other tenant may get one.
    reserved: Vec<u32>,
}

/// Chooses the user of the attempts that are assigned afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantUser {
    pub tenant: TenantId,
    /// Each is the tenant's automatic id if it is unset. Without both, the tenant has no chosen user.
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    /// Whether `uid` may be a former one of another tenant, which corrects a wrong choice.
    pub reassigns: bool,
}

impl Audited for SetTenantUser {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let shown = |id: Option<u32>| id.map_or_else(|| "auto".to_owned(), |id| id.to_string());
        Description::of_tenant("tenant.user", transaction.tenant_name(self.tenant))
            .with("uid", shown(self.uid))
            .with("gid", shown(self.gid))
            .with_some("reassign", self.reassigns.then_some(true))
    }
}

impl State {
    /// The user of a tenant's tasks. `None` while each attempt has its own, as before level 36.
    pub fn user_of(&self, tenant: TenantId) -> Option<UnixUser> {
        self.chosen_user(tenant).or_else(|| self.automatic_id(tenant).map(UnixUser::with_own_group))
    }

    pub fn chosen_user(&self, tenant: TenantId) -> Option<UnixUser> {
        self.tenant_users.get(&tenant)?.current
    }

    /// The tenant whose chosen user has this id.
    pub(super) fn tenant_with_user(&self, uid: u32) -> Option<TenantId> {
        self.tenant_users
            .keys()
            .copied()
            .find(|tenant| self.chosen_user(*tenant).is_some_and(|user| user.uid == uid))
    }

    /// Whether a task runs only on workers that give it the user of its tenant. Nothing but a mount has files that outlast
    /// an attempt. The automatic user is not binding, or clusters whose workers are not root would stop.
    pub(crate) fn needs_user(&self, tenant: TenantId, spec: &TaskSpec) -> bool {
        spec.options.mounts.is_some() && self.chosen_user(tenant).is_some()
    }

    fn automatic_id(&self, tenant: TenantId) -> Option<u32> {
        let row = self.tenants.get(&tenant).filter(|_| !self.old_rules().lacks_tenant_users())?;
        Some(UnixUser::automatic_id(&self.meta.cluster.unwrap_or_default(), tenant, &row.name))
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tenant_user(&mut self, body: SetTenantUser) -> Result<Answer, Stop> {
        let SetTenantUser { tenant, uid, gid, reassigns } = body;
        let automatic = self.rows.base.automatic_id(tenant).ok_or(Rejection::UnknownTenant(tenant))?;
        let user = UnixUser { uid: uid.unwrap_or(automatic), gid: gid.unwrap_or(automatic) };
        for (field, id) in [("uid", user.uid), ("gid", user.gid)] {
            if id != automatic {
                UnixUser::check_ordinary(field, id)?;
            }
        }
        if let Some(row) = self.rows.users.get(&Uid(user.uid)) {
            let problem = format!(
                "belongs to the mapped user `{}`, and every token of the tenant would get it; choose another one",
                row.user.name
            );
            return refuse("uid", &problem, 0);
        }
        let mut row = self.rows.tenant_users.get(&tenant).cloned().unwrap_or_default();
        if user.uid != automatic && !row.reserved.contains(&user.uid) {
            if row.reserved.len() >= limits::TENANT_USERS {
                let problem = "is new, and the tenant has had too many users; choose a former one";
                return refuse("uid", problem, limits::TENANT_USERS as u64);
            }
            self.free_uid(user.uid, reassigns)?;
            row.reserved.push(user.uid);
        }
        row.current = uid.or(gid).map(|_| user);
        self.rows.tenant_users.insert(tenant, row);
        Ok(Answer::Identity)
    }

    /// Makes sure that no tenant has a claim to a user id.
    fn free_uid(&mut self, uid: u32, reassigns: bool) -> Result<(), Stop> {
        let state = self.rows.base;
        let Some((other, row)) = state.tenant_users.iter().find(|(_, row)| row.reserved.contains(&uid))
        else {
            return Ok(());
        };
        let name = self.tenant_name(*other);
        let problem = if row.current.is_some_and(|user| user.uid == uid) {
            format!("is the user of the tenant `{name}`; choose another one")
        } else if !reassigns {
            format!(
                "was the user of the tenant `{name}`; give its files another owner, and then use `--reassign`"
            )
        } else if state.tenants.get(other).is_some_and(|tenant| tenant.held_tasks > 0) {
            format!(
                "was the user of the tenant `{name}`, whose tasks may still have it; wait until none of them runs"
            )
        } else {
            let mut row = row.clone();
            row.reserved.retain(|reserved| *reserved != uid);
            self.rows.tenant_users.insert(*other, row);
            return Ok(());
        };
        refuse("uid", &problem, 0)
    }
}
