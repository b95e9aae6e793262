//! The widest network that a cluster or a tenant allows.

use serde::{Deserialize, Serialize};

use super::isolation::setting_digest;
use crate::audit::{Audited, Description};
use crate::jobs::Submit;
use crate::model::{Answer, ExecutorKind, Rejection, SandboxLevel, TaskNetwork, TaskSpec, TenantId};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Sets the widest network of a tenant's tasks, or of the tasks of all tenants without a setting. It applies to jobs
/// that are submitted afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNetwork {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    /// The widest network; `None` removes the setting.
    pub widest: Option<TaskNetwork>,
}

impl Audited for SetNetwork {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let described = match self.tenant {
            Some(tenant) => Description::of_tenant("tenant.network", transaction.tenant_name(tenant)),
            None => Description::of_cluster("cluster.network"),
        };
        described.with_setting("widest", self.widest.map(TaskNetwork::name))
    }
}

/// The widest network without any setting. A network of its own gives a task no access to machines of the cluster.
const USUAL: TaskNetwork = TaskNetwork::Internet;

fn network_key(tenant: Option<TenantId>) -> ClusterKey {
    ClusterKey::Network(setting_digest(tenant))
}

impl SetNetwork {
    /// The row of the setting.
    pub(crate) fn row(&self) -> (ClusterKey, Option<ClusterRow>) {
        (network_key(self.tenant), self.widest.map(ClusterRow::Network))
    }
}

impl State {
    /// The widest network that is set for a tenant, or for the cluster.
    pub fn network_setting(&self, tenant: Option<TenantId>) -> Option<TaskNetwork> {
        match self.cluster.get(&network_key(tenant)) {
            Some(ClusterRow::Network(widest)) => Some(*widest),
            _ => None,
        }
    }

    /// The widest network of the tasks that a tenant submits now. Its own setting replaces that of the cluster.
    pub fn widest_network(&self, tenant: TenantId) -> TaskNetwork {
        self.network_rule(tenant).unwrap_or(USUAL)
    }

    fn network_rule(&self, tenant: TenantId) -> Option<TaskNetwork> {
        self.network_setting(Some(tenant)).or_else(|| self.network_setting(None))
    }

    /// The network of a tenant's tasks below the isolation level `full`. Without a rule, they have their worker's.
    fn network_below_full(&self, tenant: TenantId) -> TaskNetwork {
        if self.old_rules().ignores_network_rules_below_full() {
            return TaskNetwork::Host;
        }
        self.network_rule(tenant).unwrap_or(TaskNetwork::Host)
    }

    /// Holds a task below the level `full` to the network rule of its tenant. A rerun may bring an earlier rule along.
    pub(crate) fn apply_network_rule(&self, tenant: TenantId, spec: &mut TaskSpec) {
        let is_ruled = spec.executor == ExecutorKind::Process && spec.options.full_isolation.is_none();
        let rule = if is_ruled { self.network_below_full(tenant) } else { TaskNetwork::Host };
        // Writing to shared options would copy them.
        if spec.needs().network_rule != rule {
            spec.options.closed_network = (rule == TaskNetwork::None).then_some(());
            spec.options.gateway_network = (rule == TaskNetwork::Internet).then_some(());
        }
    }

    /// Refuses tasks with a network that their tenant may not use.
    pub(crate) fn check_networks(&self, body: &Submit) -> Result<(), Rejection> {
        let (widest, least) = (self.widest_network(body.tenant), self.least_isolation(body.tenant));
        let is_full = |spec: &TaskSpec| {
            spec.least_isolation().max(least) >= SandboxLevel::Full && spec.executor == ExecutorKind::Process
        };
        let is_cut_off =
            |spec: &TaskSpec| spec.members() > 1 && is_full(spec) && spec.network() != TaskNetwork::Host;
        if let Some(number) = body.groups.iter().position(|group| is_cut_off(&group.spec)) {
            let problem =
                "must be `host` at the level `full`, so that the members of the gang reach each other";
            let field = format!("tasks[{number}].network");
            return Err(Rejection::OutOfBounds { field, problem: problem.to_owned(), limit: 0 });
        }
        let below_full = self.network_below_full(body.tenant);
        let needed = |spec: &TaskSpec| {
            // Only the network of its worker leads a task to the other members of its gang, and to the servers.
            let reaches_nodes = spec.members() > 1 || spec.options.api_access.is_some();
            if reaches_nodes && !is_full(spec) { TaskNetwork::Host } else { spec.network() }
        };
        let is_refused = |spec: &TaskSpec| match is_full(spec) {
            true => spec.network() > widest,
            false => spec.executor == ExecutorKind::Process && needed(spec) > below_full,
        };
        let Some(number) = body.groups.iter().position(|group| is_refused(&group.spec)) else {
            return Ok(());
        };
        let network = body.groups.get(number).map_or(TaskNetwork::None, |group| needed(&group.spec)).name();
        let tenant = self.tenants.get(&body.tenant).map_or_else(String::new, |row| row.name.to_string());
        let problem = format!(
            "is `{network}`, and the widest network of the tenant is `{}`; an operator can allow it: `grey tenant network {tenant} {network}`",
            widest.name()
        );
        Err(Rejection::OutOfBounds { field: format!("tasks[{number}].network"), problem, limit: 0 })
    }

    pub(crate) fn check_network_setting(&self) -> Result<(), String> {
        if self.old_rules().lacks_network_rules() {
            return Err("the state has a widest network, which came with a later feature level".to_owned());
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn set_network(&mut self, body: SetNetwork) -> Result<Answer, Stop> {
        if let Some(tenant) = body.tenant
            && self.rows.tenants.get(&tenant).is_none()
        {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        match body.row() {
            (key, Some(row)) => self.rows.cluster.insert(key, row),
            (key, None) => self.rows.cluster.remove(&key),
        }
        Ok(Answer::Identity)
    }
}
