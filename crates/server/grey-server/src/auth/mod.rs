//! Authentication and authorization of requests. A request that this module does not allow is refused.

pub mod blob_access;
mod members;
pub mod person;
pub(crate) mod shown_outputs;
pub mod task_token;

use axum::http::{HeaderMap, Method, header};
use grey_api::{ENDPOINTS, Endpoint, ErrorCode, Problem, Reason, Right, Role, Subject};
use grey_core::{RunAs, SandboxLevel, TaskDefaults, TenantId, TokenRole, TokenRow, limits};
use grey_node::membership::MembershipView;
use grey_proof::{Digest, utc};
use grey_trust::ApiToken;

pub use self::members::{Visible, may_use};
use self::task_token::TaskClaim;

/// The tenant of submissions that name none, if their sender belongs to no tenant.
pub const DEFAULT_TENANT: &str = "default";

/// The listener on which a request arrived.
pub enum Entrance {
    /// The unix socket. Its file permissions control access.
    Socket,
    /// The loopback interface of a local cluster.
    Loopback {
        /// The owner's token. Other senders use API tokens.
        token: String,
    },
    /// The TLS listener of a cluster's server.
    Cluster,
}

/// The authenticated sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// A sender without a token. It may use only endpoints that need no right.
    Nobody,
    /// A sender who can open the node's socket, or who shows the token that is stored beside it.
    Owner,
    /// The bearer of a token.
    Bearer {
        /// The token's id, which is not its secret.
        token: Digest,
        name: String,
        role: Role,
        /// The tenant for which this request acts. `None` for roles of the cluster.
        tenant: Option<TenantId>,
        extent: Extent,
    },
}

/// The ways in which the right of a bearer differs from that of one token in one tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    /// All tenants of a member of several.
    pub tenants: Vec<TenantId>,
    /// The attempt that acts for the token, without knowing its secret.
    pub task: Option<Box<TaskClaim>>,
}

/// The tenants that a principal may read and change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    Only(TenantId),
    Nothing,
}

impl Scope {
    /// Whether the scope covers a tenant.
    pub fn has(self, tenant: TenantId) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(own) => own == tenant,
            Scope::Nothing => false,
        }
    }
}

/// The part of a name that jobs record.
fn recorded(name: &str) -> String {
    name.chars().take(limits::NAME_BYTES / 4).collect()
}

impl Principal {
    /// The name under which jobs record it.
    pub(crate) fn recorded_name(&self) -> String {
        recorded(self.name())
    }

    /// Whether it has this right.
    pub fn may(&self, right: Right) -> bool {
        match self {
            Principal::Nobody => right == Right::None,
            Principal::Owner => true,
            Principal::Bearer { role, .. } => role.may(right),
        }
    }

    /// The id of its token. An attempt has that of its submitter.
    pub fn token(&self) -> Option<Digest> {
        match self {
            Principal::Bearer { token, .. } => Some(*token),
            Principal::Nobody | Principal::Owner => None,
        }
    }

    /// The tenant for which it acts.
    pub fn tenant(&self) -> Option<TenantId> {
        match self {
            Principal::Bearer { tenant, .. } => *tenant,
            Principal::Nobody | Principal::Owner => None,
        }
    }

    pub fn scope(&self) -> Scope {
        match self {
            Principal::Nobody => Scope::Nothing,
            Principal::Owner => Scope::All,
            Principal::Bearer { role, tenant, .. } => match (role.is_of_a_tenant(), tenant) {
                (false, None) => Scope::All,
                (true, Some(tenant)) => Scope::Only(*tenant),
                // `POST /v1/tokens` never creates such a token. If one exists, it gives access to nothing.
                (true, None) | (false, Some(_)) => Scope::Nothing,
            },
        }
    }

    /// The role, for log messages.
    pub fn role_name(&self) -> &'static str {
        match self {
            Principal::Nobody => "nobody",
            Principal::Owner => "owner",
            Principal::Bearer { role, .. } => role.name(),
        }
    }

    /// The name that jobs and tokens record as their creator.
    pub fn name(&self) -> &str {
        match self {
            Principal::Nobody => "",
            Principal::Owner => "owner",
            Principal::Bearer { name, .. } => name,
        }
    }
}

/// Converts a role of the replicated state into a role of the API.
pub fn role_of(role: TokenRole) -> Role {
    match role {
        TokenRole::Viewer => Role::Viewer,
        TokenRole::Submitter => Role::Submitter,
        TokenRole::TenantAdmin => Role::TenantAdmin,
        TokenRole::Operator => Role::Operator,
        TokenRole::Auditor => Role::Auditor,
        TokenRole::AuditReader => Role::AuditReader,
        TokenRole::CacheReader => Role::CacheReader,
    }
}

/// Finds the endpoint of a request in `ENDPOINTS`. `path` is the matched route. A route that is missing from
/// the table is refused, even if it has a handler.
pub fn endpoint(method: &Method, path: Option<&str>) -> Result<&'static Endpoint, Problem> {
    const HINT: &str = "GET /openapi.json lists the endpoints and their methods";
    let none = || {
        Problem::new(ErrorCode::NotFound, "there is no such endpoint")
            .reason(Reason::UnknownEndpoint)
            .hint(HINT)
    };
    let path = path.ok_or_else(none)?;
    let of_path = || ENDPOINTS.iter().filter(|endpoint| endpoint.path == path);
    // `HEAD` has the same permissions as `GET`.
    let method = if method == Method::HEAD { &Method::GET } else { method };
    match of_path().find(|endpoint| method.as_str().eq_ignore_ascii_case(endpoint.method)) {
        Some(endpoint) => Ok(endpoint),
        None if of_path().next().is_some() => {
            let detail = "this endpoint does not support this method";
            Err(Problem::new(ErrorCode::MethodNotAllowed, detail).hint(HINT))
        }
        None => Err(none()),
    }
}

/// The methods of an endpoint's path, for the header `Allow`.
pub fn allowed_methods(path: &str) -> String {
    let of_path = ENDPOINTS.iter().filter(|endpoint| endpoint.path == path);
    of_path.map(|endpoint| endpoint.method.to_ascii_uppercase()).collect::<Vec<_>>().join(", ")
}

fn shown_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    // The name of the scheme has no letter case (RFC 9110, section 11.1).
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Authenticates a request by its listener and its `Authorization` header.
pub fn principal(
    entrance: &Entrance,
    headers: &HeaderMap,
    membership: &MembershipView,
    wall_ms: u64,
) -> Result<Principal, Problem> {
    if matches!(entrance, Entrance::Socket) {
        return Ok(Principal::Owner);
    }
    if !headers.contains_key(header::AUTHORIZATION) {
        return Ok(Principal::Nobody);
    }
    let shown = shown_token(headers)
        .ok_or_else(|| unauthorized(entrance, "`Authorization` must read `Bearer TOKEN`"))?;
    if let Entrance::Loopback { token } = entrance
        // Compare digests, so that the duration of the comparison reveals nothing about the token.
        && Digest::of(shown.as_bytes()) == Digest::of(token.as_bytes())
    {
        return Ok(Principal::Owner);
    }
    let row = shown.parse::<ApiToken>().ok().and_then(|token| membership.tokens.get(&token.id()));
    let row =
        row.ok_or_else(|| unauthorized(entrance, "the token is unknown, was revoked, or has expired"))?;
    // Only a sender who knows the secret reaches the row, so the message may name the expiry.
    bearer(membership, row, wall_ms).ok_or_else(|| unauthorized(entrance, &expired(row.expires_wall_ms)))
}

/// The error text for an expired token.
pub(crate) fn expired(at_wall_ms: u64) -> String {
    match utc(at_wall_ms) {
        Some(at) => format!("the token expired at {at}"),
        None => "the token has expired".to_owned(),
    }
}

fn bearer(membership: &MembershipView, row: &TokenRow, wall_ms: u64) -> Option<Principal> {
    (wall_ms < row.expires_wall_ms).then(|| Principal::Bearer {
        token: row.id,
        name: row.name.clone(),
        role: role_of(row.role),
        tenant: row.tenant,
        extent: Extent { tenants: members::tenants_of(membership, row), task: None },
    })
}

pub fn unauthorized(entrance: &Entrance, detail: &str) -> Problem {
    let hint = match entrance {
        Entrance::Loopback { .. } => {
            "set GREY_TOKEN to the token that `grey dev` prints, or to one that `grey token create` made; a context \
             has its own token, which `grey context add --replace` changes"
        }
        _ => {
            "run `grey login`, or set GREY_TOKEN to a token that `grey token create` made; with `--root-key` that \
             command needs no token. A context has its own token, which `grey context add --replace` changes"
        }
    };
    Problem::new(ErrorCode::Unauthorized, detail).hint(hint)
}

/// Refuses a principal who may not use an endpoint.
pub fn allow(entrance: &Entrance, principal: &Principal, endpoint: &Endpoint) -> Result<(), Problem> {
    task_token::allow(principal, endpoint)?;
    if principal.may(endpoint.needs) {
        return Ok(());
    }
    if *principal == Principal::Nobody {
        return Err(unauthorized(entrance, "the request has no token"));
    }
    let able: Vec<&str> =
        Role::ALL.into_iter().filter(|role| role.may(endpoint.needs)).map(Role::name).collect();
    let role = match principal {
        Principal::Bearer { role, .. } => role.name(),
        Principal::Nobody | Principal::Owner => "",
    };
    let what = format!("{} {}", endpoint.method.to_uppercase(), endpoint.path);
    let detail = format!("the token's role `{role}` does not allow {what}");
    let hint = match able.as_slice() {
        [] => "send the request over the node's unix socket".to_owned(),
        able if endpoint.needs == Right::ReadCluster && matches!(principal.scope(), Scope::Only(_)) => {
            format!(
                "`grey top` shows your jobs and workers; for more, use a token of one of the roles {}",
                able.join(", ")
            )
        }
        able => format!("use a token of one of the roles {}", able.join(", ")),
    };
    Err(Problem::new(ErrorCode::Forbidden, detail).hint(hint))
}

/// The same error for another tenant's job or task and for one that does not exist, so that the response does
/// not reveal which it is.
pub fn not_there(subject: Subject, id: &str) -> Problem {
    let what = match subject {
        Subject::Job => "job",
        Subject::Task => "task",
        Subject::Nothing => "thing",
    };
    let shown: String = id.chars().take(64).collect();
    Problem::new(ErrorCode::NotFound, format!("the tenant has no {what} {shown} that is still kept"))
        .hint(format!("`grey {what} list` shows what there is"))
}

/// The tenant and the submitter of a submission.
#[derive(Debug, Clone)]
pub struct Submitter {
    /// The tenant's name.
    pub tenant: String,
    pub id: TenantId,
    /// Values for the fields that a task leaves unset.
    pub defaults: TaskDefaults,
    /// The least isolation of the tenant's tasks.
    pub least_isolation: SandboxLevel,
    /// The name of the authenticated principal.
    pub name: String,
    /// The owner of the work.
    pub person: Digest,
    /// The tenants whose blobs the submission may refer to.
    pub scope: Scope,
    /// The Unix user to whom an operator has mapped the principal.
    pub run_as: Option<RunAs>,
    /// Whether the principal is an operator, or the owner of a local cluster.
    pub is_operator: bool,
    /// The feature level in force.
    pub feature_level: u16,
    /// The token from which tasks with `api_access` get their right.
    grantor: Digest,
}

/// Chooses the tenant of a submission. A tenant's principal submits for its own tenants only. Principals of
/// the cluster may name any tenant, and submit for `default` if they name none.
pub fn submitter_of(
    membership: &MembershipView,
    principal: &Principal,
    named: Option<&str>,
) -> Result<Submitter, Problem> {
    match submitter_and_suspension(membership, principal, named)? {
        (submitter, false) => Ok(submitter),
        (submitter, true) => Err(suspended(&submitter.tenant)),
    }
}

/// The refusal of a suspended tenant's submission.
pub fn suspended(tenant: &str) -> Problem {
    Problem::new(ErrorCode::TenantSuspended, format!("tenant `{tenant}` is suspended"))
        .field("tenant")
        .hint(format!("an operator can resume the tenant: `grey tenant resume {tenant}`"))
}

/// Like [`submitter_of`], but says whether the tenant is suspended instead of refusing it.
pub fn submitter_and_suspension(
    membership: &MembershipView,
    principal: &Principal,
    named: Option<&str>,
) -> Result<(Submitter, bool), Problem> {
    let id_of = |name: &str| membership.tenant_called(name).map(|entry| entry.id);
    let named_id = named.map(id_of);
    let principal = &principal.clone().acting_for(named_id.flatten());
    let own = match principal.scope() {
        Scope::All => None,
        Scope::Only(tenant) => Some(tenant),
        Scope::Nothing => return Err(Problem::new(ErrorCode::Forbidden, "the token belongs to no tenant")),
    };
    let id = match named_id {
        Some(id) => id.filter(|id| principal.scope().has(*id)),
        None => own.or_else(|| id_of(DEFAULT_TENANT)),
    };
    let found = membership.tenants.iter().find(|(_, entry)| Some(entry.id) == id);
    let (name, entry) = found.ok_or_else(|| unknown_tenant(membership, principal, named))?;
    let (tenant, id, defaults, scope) = (name.clone(), entry.id, entry.defaults, principal.scope());
    let least_isolation = entry.least_isolation;
    let name = principal.recorded_name();
    let grantor = principal.token().unwrap_or(grey_core::OWNER_GRANTOR);
    let run_as = membership.run_as_of(&grantor);
    let submitter = Submitter {
        tenant,
        id,
        defaults,
        least_isolation,
        name,
        person: person::Caller::of(membership, principal).person,
        scope,
        run_as,
        is_operator: principal.may(Right::ChangeTenants),
        feature_level: membership.feature_level,
        grantor,
    };
    Ok((submitter, entry.suspended))
}

/// The tenants of a listing: all in the principal's scope, or only the named one.
pub fn listed(
    membership: &MembershipView,
    principal: &Principal,
    named: Option<&str>,
) -> Result<Scope, Problem> {
    let Some(named) = named else { return Ok(principal.scope()) };
    let found = membership.tenant_called(named).filter(|entry| principal.scope().has(entry.id));
    found.map(|entry| Scope::Only(entry.id)).ok_or_else(|| unknown_tenant(membership, principal, Some(named)))
}

/// The same error for a tenant that does not exist and for one outside the principal's scope.
pub fn unknown_tenant(membership: &MembershipView, principal: &Principal, named: Option<&str>) -> Problem {
    let shown: String = named.unwrap_or(DEFAULT_TENANT).chars().take(limits::NAME_BYTES).collect();
    let visible = principal.visible();
    let seen = membership.tenants.iter().filter(|(_, entry)| visible.has(entry.id));
    let lead =
        if principal.task().is_some() { "a task can use only its own tenant," } else { "the tenants are" };
    let names: Vec<&str> = seen.map(|(name, _)| name.as_str()).take(20).collect();
    Problem::new(ErrorCode::UnknownTenant, format!("tenant `{shown}` is unknown"))
        .field("tenant")
        .hint(format!("{lead} {}", names.join(", ")))
}

#[cfg(test)]
mod tests;
