//! Tenants.

pub(crate) mod capacity;
pub(crate) mod data;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod people;
pub(crate) mod prices;
pub(crate) mod quota;
pub(crate) mod schedules;
pub(crate) mod secrets;
pub(crate) mod simulation;
pub(crate) mod task_bounds;
pub(crate) mod trust;
pub(crate) mod usage;
pub(crate) mod usage_proofs;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, StoredContent, TenantDefaults, TenantList, TenantRequest, TenantStatus};
use grey_core::{
    Answer, Command, CreateTenant, Resources, SetTenantSuspended, TaskDefaults, Tenant, TenantId,
};
use grey_server::auth::{Principal, Visible, unknown_tenant};
use grey_server::node::{LiveState, Node};
use quota::Change;

use super::reply::{Refusal, json, parse, whole};

/// The longest name of a tenant, in bytes: names of hosts and of files may contain it.
const MAX_NAME_BYTES: usize = 63;

fn status(
    state: &grey_core::State,
    id: TenantId,
    tenant: &Tenant,
    rate: Option<grey_core::RateLimit>,
) -> TenantStatus {
    let ((running_tasks, running), stored) = (state.running_of(id), state.stored_by(id));
    let TaskDefaults { resources, timeout_ms, output_limit_bytes, priority } = tenant.defaults;
    TenantStatus {
        name: tenant.name.as_ref().to_owned(),
        aliases: state.aliases_of(id).to_vec(),
        suspended: tenant.suspended,
        weight_milli: tenant.weight_milli,
        defaults: TenantDefaults {
            cpu_millicores: resources.cpu_millicores,
            memory_bytes: resources.memory_bytes,
            disk_bytes: resources.disk_bytes,
            timeout_ms,
            output_limit_bytes,
            priority,
        },
        queued_tasks: tenant.queued_tasks,
        held_tasks: tenant.held_tasks,
        used_cpu_millicores: tenant.usage.cpu_millicores,
        used_memory_bytes: tenant.usage.memory_bytes,
        running_tasks: Some(running_tasks),
        running_cpu_millicores: Some(running.cpu_millicores),
        running_memory_bytes: Some(running.memory_bytes),
        stored: Some(StoredContent {
            logs_bytes: stored.logs,
            results_bytes: stored.results,
            inputs_bytes: stored.inputs,
            unused_uploads_bytes: Some(state.unused_upload_bytes(id)).filter(|bytes| *bytes > 0),
        }),
        quota: quota::shown(state, id, tenant, rate),
        quota_used: state.limits_of(id).iter().map(|usage| (usage.limited.name(), usage.used)).collect(),
        quota_parts: grey_server::views::quota::caps::of_tenant(state, id),
        least_isolation: state.isolation_setting(Some(id)).map(|least| least.name().to_owned()),
        widest_network: state.network_setting(Some(id)).map(|widest| widest.name().to_owned()),
        disconnect: grey_server::views::disconnect::setting(state, Some(id)),
        forbids_entering: state.forbids_entering(Some(id)),
        enforces_ownership: state.enforces_ownership(Some(id)),
        owners: state.permitted_owners(id).to_vec(),
        user: state.user_of(id).map(|user| grey_api::TenantUser {
            uid: user.uid,
            gid: user.gid,
            chosen: state.chosen_user(id).is_some(),
        }),
        room: None,
    }
}

/// The tenants of a scope in the current state, sorted by name, or only the one with a name or alias.
async fn of_scope(node: &Node, scope: Visible, name: Option<String>) -> Result<Vec<TenantStatus>, Problem> {
    let rate = node.admission.configured_rate;
    let found = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let tenants = match name.map(|name| state.tenant_called(&name)) {
            None => state.tenants().range(..),
            Some(Some(id)) => state.tenants().range(id..=id),
            Some(None) => return Vec::new(),
        };
        let tenants = tenants.filter(|(id, _)| scope.has(**id));
        let mut found: Vec<_> = tenants.map(|(id, tenant)| status(state, *id, tenant, rate)).collect();
        let warning = std::cell::LazyCell::new(|| grey_server::views::sharing::guarantee_warning(state));
        let guarantees = found.iter_mut().filter_map(|tenant| tenant.quota.guarantee.as_mut());
        guarantees.for_each(|guarantee| guarantee.warning.clone_from(&warning));
        found
    });
    let mut found = found.await?;
    found.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(found)
}

pub(super) async fn named(node: &Node, principal: &Principal, name: &str) -> Result<TenantStatus, Refusal> {
    let found = of_scope(node, principal.visible(), Some(name.to_owned())).await?.pop();
    found.ok_or_else(|| Refusal(unknown_tenant(&node.live.membership(), principal, Some(name))))
}

/// `GET /v1/tenants`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
) -> Result<Response, Refusal> {
    json(&TenantList { tenants: of_scope(&node, principal.visible(), None).await? })
}

/// `GET /v1/tenants/{name}`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    let status = named(&node, &principal, &name).await?;
    let room = node.live.control.read_local(move |replica| {
        let state = replica.state();
        state.tenant_called(&name).map(|id| grey_server::views::room::of_tenant(state, id))
    });
    json(&TenantStatus { room: room.await?, ..status })
}

fn is_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let ends = !name.starts_with('-') && !name.ends_with('-');
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(plain) && ends
}

/// `POST /v1/tenants`.
pub(crate) async fn create(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: TenantRequest = parse(&whole(body)?, "the tenant")?;
    if !is_name(&request.name) {
        let detail =
            "a tenant's name has 1 to 63 lower-case letters, digits and hyphens, and no hyphen at an end";
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("name");
        return Err(Refusal(problem.limit(MAX_NAME_BYTES as u64)));
    }
    if node.live.membership().tenants.contains_key(&request.name) {
        let detail = format!("tenant `{}` already exists", request.name);
        return Err(Refusal(Problem::new(ErrorCode::Conflict, detail).field("name")));
    }
    let TenantDefaults { cpu_millicores, memory_bytes, disk_bytes, timeout_ms, output_limit_bytes, priority } =
        request.defaults;
    let defaults = TaskDefaults {
        resources: Resources { cpu_millicores, memory_bytes, disk_bytes },
        timeout_ms,
        output_limit_bytes,
        priority,
    };
    let has_quota = !request.quota.is_empty();
    let quota = Change::of(request.quota)?;
    if has_quota {
        quota.check()?;
    }
    let name = request.name.clone();
    let weight_milli = quota.weight_milli().unwrap_or(request.weight_milli);
    let command = CreateTenant { name: request.name, defaults, weight_milli };
    let created = node.live.control.propose(Command::CreateTenant(command)).await?;
    if let (Answer::TenantCreated { tenant }, true) = (created, has_quota) {
        quota.propose(&node.live, tenant).await?;
    }
    json(&named(&node, &principal, &name).await?)
}

/// The tenant of a path, if the principal may see it.
pub(super) fn id_of(live: &LiveState, principal: &Principal, name: &str) -> Result<TenantId, Refusal> {
    let membership = live.membership();
    let entry = membership.tenant_called(name).filter(|entry| principal.scope().has(entry.id));
    Ok(entry.ok_or_else(|| unknown_tenant(&membership, principal, Some(name)))?.id)
}

/// `POST /v1/tenants/{name}/quota`.
pub(crate) async fn change_quota(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let change = Change::of(parse(&whole(body)?, "the quota")?)?;
    let tenant = id_of(&node.live, &principal, &name)?;
    change.check()?;
    change.propose(&node.live, tenant).await?;
    json(&named(&node, &principal, &name).await?)
}

async fn set_suspended(
    node: &Node,
    principal: &Principal,
    name: &str,
    suspended: bool,
) -> Result<Response, Refusal> {
    let tenant = id_of(&node.live, principal, name)?;
    node.live.control.propose(Command::SetTenantSuspended(SetTenantSuspended { tenant, suspended })).await?;
    json(&named(node, principal, name).await?)
}

/// `POST /v1/tenants/{name}/suspend`.
pub(crate) async fn suspend(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    set_suspended(&node, &principal, &name, true).await
}

/// `POST /v1/tenants/{name}/resume`.
pub(crate) async fn resume(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    set_suspended(&node, &principal, &name, false).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_name_allows_only_lowercase_digits_and_inner_hyphens() {
        for good in ["a", "team-1", &"x".repeat(63)] {
            assert!(is_name(good), "{good}");
        }
        for wrong in ["", "-a", "a-", "A", "a b", "a/b", "ä", &"x".repeat(64)] {
            assert!(!is_name(wrong), "{wrong}");
        }
    }
}
