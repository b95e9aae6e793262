//! The least isolation of tasks, their widest network, their tolerance for lost contact, and who may enter or change them.
//! The cluster has one of each, and a tenant can have its own. Only the cluster decides who sees its queue.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{
    DisconnectSetting, EnteringSetting, LeastIsolation, OwnershipSetting, Problem, QueueSetting,
    WidestNetwork,
};
use grey_core::{
    Command, SandboxLevel, SetDisconnect, SetEntering, SetIsolation, SetNetwork, SetOwnership,
    SetPublicQueue, TaskNetwork, TenantId,
};
use grey_request::named;
use grey_server::auth::Principal;
use grey_server::node::Node;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::reply::{Refusal, json, parse, whole};
use crate::tenants;

/// A bound, as the body of a request.
pub(crate) trait TaskBound: DeserializeOwned + Serialize {
    const NAME: &'static str;

    /// The command that sets it for a tenant, or for the cluster.
    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem>;
}

impl TaskBound for LeastIsolation {
    const NAME: &'static str = "the isolation";

    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem> {
        let least = named("least", self.least.clone(), &SandboxLevel::ALL, SandboxLevel::name)?;
        Ok(Command::SetIsolation(SetIsolation { tenant, least }))
    }
}

impl TaskBound for WidestNetwork {
    const NAME: &'static str = "the network";

    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem> {
        let widest = named("widest", self.widest.clone(), &TaskNetwork::ALL, TaskNetwork::name)?;
        Ok(Command::SetNetwork(SetNetwork { tenant, widest }))
    }
}

impl TaskBound for DisconnectSetting {
    const NAME: &'static str = "the tolerance";

    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem> {
        let setting =
            grey_core::DisconnectSetting { default_ms: self.default_ms, longest_ms: self.longest_ms };
        Ok(Command::SetDisconnect(SetDisconnect { tenant, setting }))
    }
}

impl TaskBound for EnteringSetting {
    const NAME: &'static str = "the permission";

    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem> {
        Ok(Command::SetEntering(SetEntering { tenant, is_allowed: self.allowed }))
    }
}

impl TaskBound for OwnershipSetting {
    const NAME: &'static str = "the setting";

    fn command(&self, tenant: Option<TenantId>) -> Result<Command, Problem> {
        Ok(Command::SetOwnership(SetOwnership { tenant, is_enforced: self.enforced }))
    }
}

impl TaskBound for QueueSetting {
    const NAME: &'static str = "the setting";

    fn command(&self, _: Option<TenantId>) -> Result<Command, Problem> {
        Ok(Command::SetPublicQueue(SetPublicQueue { is_public: self.public }))
    }
}

/// `POST /v1/cluster/isolation`, `/network`, `/disconnect`, `/entering`, `/ownership` and `/queue`.
pub(crate) async fn of_cluster<B: TaskBound>(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: B = parse(&whole(body)?, B::NAME)?;
    node.live.control.propose(wanted.command(None)?).await?;
    json(&wanted)
}

/// `POST /v1/tenants/{name}/isolation`, `/network`, `/disconnect`, `/entering` and `/ownership`.
pub(crate) async fn of_tenant<B: TaskBound>(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = tenants::id_of(&node.live, &principal, &name)?;
    let wanted: B = parse(&whole(body)?, B::NAME)?;
    node.live.control.propose(wanted.command(Some(tenant))?).await?;
    json(&tenants::named(&node, &principal, &name).await?)
}
