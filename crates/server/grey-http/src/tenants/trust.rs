//! The owners that a tenant permits, and its Unix user.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{PermittedOwners, TenantUserRequest};
use grey_core::{Command, SetTenantOwners, SetTenantUser, limits};
use grey_server::auth::Principal;
use grey_server::node::Node;

use crate::reply::{Refusal, json, parse, whole};
use crate::tenants;

/// `POST /v1/tenants/{name}/owners`.
pub(crate) async fn set_owners(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = tenants::id_of(&node.live, &principal, &name)?;
    let PermittedOwners { mut owners } = parse(&whole(body)?, "the owners")?;
    owners.sort_unstable();
    owners.dedup();
    // The state refuses a list beyond its limits, and the log need not carry more than shows the excess.
    owners.truncate(limits::TENANT_OWNERS + 1);
    let owners = owners.iter().map(|owner| owner.chars().take(limits::OWNER_BYTES + 1).collect()).collect();
    node.live.control.propose(Command::SetTenantOwners(SetTenantOwners { tenant, owners })).await?;
    json(&tenants::named(&node, &principal, &name).await?)
}

/// `POST /v1/tenants/{name}/user`.
pub(crate) async fn set_user(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = tenants::id_of(&node.live, &principal, &name)?;
    let TenantUserRequest { uid, gid, reassign } = parse(&whole(body)?, "the user")?;
    node.live
        .control
        .propose(Command::SetTenantUser(SetTenantUser { tenant, uid, gid, reassigns: reassign }))
        .await?;
    json(&tenants::named(&node, &principal, &name).await?)
}
