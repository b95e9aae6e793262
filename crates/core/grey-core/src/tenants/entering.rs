//! The prohibition of entering running tasks, for a tenant or for the cluster.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, CLUSTER, Rejection, TaskId, TenantId};
use crate::state::{State, Stop, Transaction};

/// Allows or forbids further programs and connections, also in tasks that run already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEntering {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    pub is_allowed: bool,
}

impl Audited for SetEntering {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.entering", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.entering"),
        };
        described.with("allowed", self.is_allowed)
    }
}

/// The setting that keeps users out of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForbiddenBy {
    Task,
    Tenant,
    Cluster,
}

impl ForbiddenBy {
    pub fn name(self) -> &'static str {
        match self {
            ForbiddenBy::Task => "the task itself",
            ForbiddenBy::Tenant => "its tenant",
            ForbiddenBy::Cluster => "the cluster",
        }
    }
}

impl State {
    /// The own setting of a tenant, or of the cluster.
    pub fn forbids_entering(&self, tenant: Option<TenantId>) -> bool {
        self.forbids_entering.get(&tenant.unwrap_or(CLUSTER)) == Some(&true)
    }

    /// The widest setting that forbids entering a task of a live job. No setting overrides another one.
    pub fn entering_forbidden_by(&self, task: TaskId) -> Option<ForbiddenBy> {
        let (first, group) = self.group_of(task)?;
        if self.forbids_entering(None) {
            Some(ForbiddenBy::Cluster)
        } else if self.forbids_entering(Some(self.jobs.get(&group.job)?.info.tenant)) {
            Some(ForbiddenBy::Tenant)
        } else {
            self.specs.get(&first)?.options.no_entering.map(|()| ForbiddenBy::Task)
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn set_entering(&mut self, body: SetEntering) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        self.rows.forbids_entering.insert(body.tenant.unwrap_or(CLUSTER), !body.is_allowed);
        Ok(Answer::Identity)
    }
}
