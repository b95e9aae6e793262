//! The aliases and the members of a tenant.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, MemberList, MemberRequest, Problem, TenantAliases, TenantMember};
use grey_core::{Command, Person, SetTenantAliases, SetTenantMember, TenantId, limits};
use grey_server::auth::Principal;
use grey_server::node::{LiveState, Node};

use super::people::person;
use crate::reply::{Refusal, json, parse, whole};
use crate::tenants;

/// `POST /v1/tenants/{name}/aliases`.
pub(crate) async fn set_aliases(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = tenants::id_of(&node.live, &principal, &name)?;
    let TenantAliases { aliases } = parse(&whole(body)?, "the aliases")?;
    // The state refuses a list beyond its limits, and the log need not carry more than shows the excess.
    let aliases = aliases.iter().take(limits::TENANT_ALIASES + 1);
    let aliases = aliases.map(|alias| alias.chars().take(limits::NAME_BYTES + 1).collect()).collect();
    node.live.control.propose(Command::SetTenantAliases(SetTenantAliases { tenant, aliases })).await?;
    // The path may have had an alias that is gone now.
    json(&tenants::named(&node, &principal, &node.live.tenant_name(tenant)).await?)
}

async fn members_of(live: &LiveState, tenant: TenantId) -> Result<Response, Refusal> {
    live.control.read_linearizable(|_| ()).await?;
    let membership = live.membership();
    let shown = |person: &Person| match person {
        Person::Login(name) => Some(TenantMember { name: name.clone(), token: None }),
        Person::Token(id) => {
            Some(TenantMember { name: membership.tokens.get(id)?.name.clone(), token: Some(id.to_string()) })
        }
    };
    let own = membership.members.iter().filter(|(_, tenants)| tenants.contains(&tenant));
    let mut members: Vec<TenantMember> = own.filter_map(|(person, _)| shown(person)).collect();
    members.sort_by(|left, right| left.name.cmp(&right.name));
    json(&MemberList { members })
}

/// `GET /v1/tenants/{name}/members`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    members_of(&node.live, tenants::id_of(&node.live, &principal, &name)?).await
}

/// `POST /v1/tenants/{name}/members`.
pub(crate) async fn set(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = tenants::id_of(&node.live, &principal, &name)?;
    let MemberRequest { token, login, remove } = parse(&whole(body)?, "the member")?;
    let invalid = |detail: &str| Problem::new(ErrorCode::InvalidRequest, detail).field("token");
    let person = person(&node, token.as_deref(), login.as_deref())?;
    let person = person.ok_or_else(|| invalid("a member needs `token` or `login`"))?;
    if let Person::Token(id) = &person
        && node.live.membership().tokens.get(id).is_some_and(|row| row.tenant.is_none_or(|own| own == tenant))
    {
        let problem =
            invalid("the token belongs to this tenant or to the whole cluster, so it needs no membership");
        return Err(problem.hint("`grey token revoke` ends its access").into());
    }
    node.live
        .control
        .propose(Command::SetTenantMember(SetTenantMember { tenant, person, is_member: !remove }))
        .await?;
    members_of(&node.live, tenant).await
}
