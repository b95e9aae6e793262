//! Authentication and authorization of requests. A request that this module does not allow is refused.

pub mod blob_access;
mod members;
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

impl Principal {
    pub(crate) fn may(&self, right: Right) -> bool {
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
    /// The tenants whose blobs the submission may refer to.
    pub scope: Scope,
    /// The Unix user to whom an operator has mapped the principal.
    pub run_as: Option<RunAs>,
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
    let name = principal.name().chars().take(limits::NAME_BYTES / 4).collect();
    let grantor = principal.token().unwrap_or(grey_core::OWNER_GRANTOR);
    let run_as = membership.run_as_of(&grantor);
    Ok((Submitter { tenant, id, defaults, least_isolation, name, scope, run_as, grantor }, entry.suspended))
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
mod tests {
    use grey_core::Resources;
    use grey_node::membership::TenantEntry;

    use super::*;

    const OWN: TenantId = TenantId(2);
    const OTHER: TenantId = TenantId(3);
    const NOW_MS: u64 = 1_000;

    fn token(number: u8) -> ApiToken {
        ApiToken::new([number; 32])
    }

    fn membership() -> MembershipView {
        let defaults = TaskDefaults {
            resources: Resources::default(),
            timeout_ms: 1,
            output_limit_bytes: 1,
            priority: 0,
        };
        let tenant = |id, suspended| TenantEntry {
            id,
            defaults,
            least_isolation: SandboxLevel::None,
            weight_milli: 1_000,
            suspended,
        };
        let row = |number, name: &str, role, tenant, expires_wall_ms| TokenRow {
            id: token(number).id(),
            name: name.to_owned(),
            role,
            tenant,
            expires_wall_ms,
            created_wall_ms: 0,
            created_by: String::new(),
        };
        let rows = [
            row(1, "v", TokenRole::Viewer, Some(OWN), 2_000),
            row(2, "s", TokenRole::Submitter, Some(OWN), 2_000),
            row(3, "t", TokenRole::TenantAdmin, Some(OWN), 2_000),
            row(4, "o", TokenRole::Operator, None, 2_000),
            row(5, "a", TokenRole::Auditor, None, 2_000),
            row(6, "late", TokenRole::Operator, None, NOW_MS),
            row(7, "e", TokenRole::AuditReader, None, 2_000),
        ];
        let mut membership = MembershipView::default();
        membership.tenants.insert("default".to_owned(), tenant(TenantId(1), false));
        membership.tenants.insert("own".to_owned(), tenant(OWN, false));
        membership.tenants.insert("other".to_owned(), tenant(OTHER, false));
        membership.tenants.insert("asleep".to_owned(), tenant(TenantId(4), true));
        membership.tokens = rows.into_iter().map(|row| (row.id, row)).collect();
        membership
    }

    fn shown(token: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        headers
    }

    /// The bearers of 5 tokens, nobody, the owner, and the bearer of the audit reader's token.
    fn everybody() -> Vec<Principal> {
        let membership = membership();
        let bearer = |number| {
            principal(&Entrance::Cluster, &shown(&token(number).reveal()), &membership, NOW_MS).unwrap()
        };
        let mut all: Vec<Principal> = (1..=5).map(bearer).collect();
        all.push(principal(&Entrance::Cluster, &HeaderMap::new(), &membership, NOW_MS).unwrap());
        all.push(principal(&Entrance::Socket, &HeaderMap::new(), &membership, NOW_MS).unwrap());
        all.push(bearer(7));
        all
    }

    #[test]
    fn authorization_scheme_has_no_letter_case() {
        for (value, is_known) in [("bearer", true), ("BEARER ", true), ("Basic", false), ("Bearer\t", false)]
        {
            let mut headers = HeaderMap::new();
            let value = format!("{value} {}", token(1).reveal());
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            let found = principal(&Entrance::Cluster, &headers, &membership(), NOW_MS);
            assert_eq!(found.is_ok(), is_known, "{value}");
        }
    }

    /// viewer, submitter, tenant-admin, operator, auditor, nobody, owner, audit-reader: y for an answer, n for 401,
    /// . for 403.
    const ROLE_TABLE: &[(&str, &[&str])] = &[
        (
            "yyyyyny.",
            &[
                "get /v1/jobs",
                "get /v1/jobs/{id}",
                "get /v1/jobs/{id}/tasks",
                "get /v1/jobs/{id}/stages",
                "get /v1/jobs/{id}/cache",
                "get /v1/jobs/{id}/warnings",
                "get /v1/jobs/{id}/events",
                "get /v1/tasks",
                "post /v1/tasks/ended",
                "get /v1/tasks/{id}",
                "get /v1/tasks/{id}/result",
                "get /v1/tasks/{id}/logs",
                "get /v1/tasks/{id}/output-batch",
                "get /v1/tasks/{id}/outputs",
                "get /v1/tasks/{id}/outputs/{number}",
                "get /v1/tasks/{id}/outputs/{number}/parts",
                "get /v1/tasks/{id}/proof",
                "get /v1/tasks/{id}/changes",
                "get /v1/tasks/{id}/reads",
                "get /v1/tasks/{id}/provenance",
                "get /v1/tasks/{id}/usage",
                "get /v1/tasks/busiest",
                "get /v1/jobs/{id}/usage",
                "get /v1/jobs/{id}/progress",
                "get /v1/jobs/{id}/timeline",
                "get /v1/tasks/{id}/verification",
                "get /v1/jobs/{id}/contradictions",
                "get /v1/results",
                "get /v1/tasks/{id}/explain",
                "get /v1/events",
                "get /v1/tenants",
                "get /v1/tenants/{name}",
                "get /v1/metrics",
                "get /v1/usage",
                "get /v1/jobs/{id}/waiting",
                "get /v1/capacity",
                "get /v1/producers/{digest}",
                "get /v1/cache",
                "get /v1/cache/lookups",
                "get /v1/schedules",
                "get /v1/schedules/{schedule}",
                "get /v1/usage/proofs",
                "get /v1/usage/bill",
                "get /v1/prices",
            ],
        ),
        (
            ".yyy.ny.",
            &[
                "post /v1/jobs",
                "post /v1/tasks",
                "post /v1/tasks/stream",
                "post /v1/jobs/{id}/rerun",
                "post /v1/jobs/{id}/cancel",
                "delete /v1/jobs/{id}/content",
                "post /v1/jobs/{id}/timeout",
                "post /v1/jobs/{id}/tally",
                "get /v1/tasks/{id}/exec-key",
                "get /v1/tasks/{id}/bundle",
                "get /v1/tasks/{id}/slsa",
                "post /v1/tasks/{id}/verify",
                "post /v1/verifications",
                "post /v1/tasks/{id}/cancel",
                "post /v1/tasks/{id}/interrupt",
                "post /v1/tasks/{id}/exec",
                "post /v1/tasks/{id}/timeout",
                "post /v1/tasks/{id}/requeue",
                "post /v1/blobs",
                "post /v1/blobs/batch",
                "post /v1/blobs/missing",
                "post /v1/blobs/parts",
                "delete /v1/tenants/{name}/uploads",
                "get /v1/blobs/{digest}",
                "post /v1/tasks/{id}/blobs",
                "post /v1/cache/lookup",
                "post /v1/cache/dry-run",
                "get /v1/cache/unproved/{digest}",
                "post /v1/cache/unproved/{digest}",
                "get /v1/images/{digest}",
                "post /v1/images/{digest}",
                "get /v1/tenants/{name}/secrets",
                "post /v1/schedules",
                "delete /v1/schedules/{schedule}",
                "post /v1/schedules/{schedule}/pause",
                "post /v1/schedules/{schedule}/resume",
                "post /v1/schedules/{schedule}/run",
            ],
        ),
        (
            "..yy.ny.",
            &[
                "get /v1/tokens",
                "post /v1/tokens",
                "delete /v1/tokens/{id}",
                "post /v1/tenants/{name}/secrets/{secret}",
                "delete /v1/tenants/{name}/secrets/{secret}",
                "post /v1/tenants/{name}/owners",
                "get /v1/tenants/{name}/members",
                "post /v1/cache",
            ],
        ),
        (
            "...yyny.",
            &[
                "get /v1/cluster",
                "get /v1/cluster/quota",
                "get /v1/cluster/load",
                "get /v1/cluster/demand",
                "get /v1/cluster/retention",
                "get /v1/cluster/clock",
                "get /v1/cluster/trust-policy",
                "get /v1/fairness",
                "get /v1/users",
                "post /v1/whatif",
                "get /v1/nodes",
                "get /v1/nodes/{id}",
                "get /v1/nodes/{id}/reputation",
                "get /v1/reputations",
                "get /v1/cluster/sampling",
                "get /v1/cluster/partitions",
            ],
        ),
        (
            "...y.ny.",
            &[
                "post /v1/tenants",
                "post /v1/tenants/{name}/quota",
                "post /v1/cluster/quota",
                "post /v1/cluster/caps",
                "post /v1/prices",
                "post /v1/tenants/{name}/suspend",
                "post /v1/tenants/{name}/resume",
                "get /v1/join-tokens",
                "delete /v1/join-tokens/{id}",
                "post /v1/join-tokens",
                "post /v1/join-tokens/workers",
                "delete /v1/join-tokens/{id}/workers",
                "post /v1/cluster/demand",
                "post /v1/nodes/{id}/block",
                "post /v1/nodes/{id}/unblock",
                "post /v1/nodes/{id}/remove",
                "post /v1/nodes/{id}/force-remove",
                "post /v1/nodes/{id}/promote",
                "get /v1/cluster/snapshot",
                "post /v1/nodes/{id}/cordon",
                "post /v1/nodes/{id}/uncordon",
                "post /v1/nodes/{id}/quarantine",
                "post /v1/nodes/{id}/release",
                "post /v1/cluster/transfer",
                "post /v1/cluster/upgrade",
                "post /v1/cluster/half-life",
                "post /v1/cluster/isolation",
                "post /v1/cluster/network",
                "post /v1/cluster/disconnect",
                "post /v1/cluster/preemption",
                "post /v1/cluster/partitions/{partition}",
                "delete /v1/cluster/partitions/{partition}",
                "post /v1/cluster/sampling",
                "post /v1/nodes/{id}/clear",
                "post /v1/tenants/{name}/disconnect",
                "post /v1/cluster/entering",
                "post /v1/tenants/{name}/entering",
                "post /v1/tenants/{name}/user",
                "post /v1/users",
                "post /v1/users/unmap",
                "post /v1/users/requirement",
                "post /v1/tenants/{name}/aliases",
                "post /v1/tenants/{name}/members",
                "post /v1/nodes/{id}/declare-off",
                "post /v1/cluster/retention",
                "post /v1/cluster/check",
                "post /v1/cluster/clock",
                "post /v1/cluster/trust-policy",
                "post /v1/tenants/{name}/isolation",
                "post /v1/tenants/{name}/network",
                "post /v1/cluster/authority/request",
                "post /v1/cluster/authority",
                "post /v1/cluster/secrets-key",
            ],
        ),
        (".....ny.", &["post /v1/cluster/shutdown", "post /v1/cluster/web"]),
        (
            "yyyyynyy",
            &["get /v1/cluster/root", "get /v1/cluster/export-key", "get /v1/identity", "get /openapi.json"],
        ),
        ("...yynyy", &["get /v1/audit", "get /v1/audit/export"]),
        (
            "yyyyyyyy",
            &[
                "get /health/live",
                "get /health/ready",
                "get /v1/login/oidc",
                "post /v1/login/oidc",
                "post /v1/login/root",
            ],
        ),
    ];

    #[test]
    fn endpoint_access_matches_role_table() {
        let mut seen = 0;
        for (expected, endpoints) in ROLE_TABLE {
            for name in *endpoints {
                let (method, path) = name.split_once(' ').unwrap();
                let found = ENDPOINTS.iter().find(|one| one.method == method && one.path == path);
                let endpoint = found.unwrap_or_else(|| panic!("{name} is not in the table of endpoints"));
                let outcome = |principal: &Principal| match allow(&Entrance::Cluster, principal, endpoint) {
                    Ok(()) => 'y',
                    Err(problem) if problem.code == ErrorCode::Unauthorized => 'n',
                    Err(problem) => {
                        assert_eq!(problem.status, 403);
                        '.'
                    }
                };
                let found: String = everybody().iter().map(outcome).collect();
                assert_eq!(&found, expected, "{name}");
                seen += 1;
            }
        }
        assert_eq!(seen, ENDPOINTS.len(), "an endpoint that stands here does not need to be guessed");
    }

    #[test]
    fn scope_covers_own_tenant_or_whole_cluster() {
        let scopes: Vec<Scope> = everybody().iter().map(Principal::scope).collect();
        let of = |tenant| -> String {
            scopes.iter().map(|scope| if scope.has(tenant) { 'y' } else { '.' }).collect()
        };
        // viewer, submitter, tenant-admin, operator, auditor, nobody, owner, audit-reader
        assert_eq!((of(OWN).as_str(), of(OTHER).as_str()), ("yyyyy.yy", "...yy.yy"));
        for (role, tenant) in [(Role::Viewer, None), (Role::Operator, Some(OWN))] {
            let wrong = Principal::Bearer {
                token: token(9).id(),
                name: String::new(),
                role,
                tenant,
                extent: Extent::default(),
            };
            assert_eq!(wrong.scope(), Scope::Nothing);
            assert!(submitter_of(&membership(), &wrong, None).is_err());
        }
    }

    #[test]
    fn unknown_revoked_expired_or_malformed_token_is_unauthorized() {
        let membership = membership();
        let refused =
            |text: &str| principal(&Entrance::Cluster, &shown(text), &membership, NOW_MS).unwrap_err();
        for (text, says) in [
            (token(9).reveal(), "revoked"),
            (token(6).reveal(), "expired"),
            (String::new(), "revoked"),
            (token(4).reveal().replacen("grey", "gray", 1), "revoked"),
            (format!("{}x", token(4).reveal()), "revoked"),
        ] {
            let problem = refused(&text);
            assert_eq!(problem.status, 401);
            assert!(problem.detail.contains(says), "{}", problem.detail);
        }
        assert_eq!(refused(&token(6).reveal()).detail, "the token expired at 1970-01-01T00:00:01.000Z");
        let mut basic = HeaderMap::new();
        basic.insert(header::AUTHORIZATION, "Basic abc".parse().unwrap());
        assert_eq!(principal(&Entrance::Cluster, &basic, &membership, NOW_MS).unwrap_err().status, 401);
        // The token of a local cluster's loopback interface is valid there only.
        let loopback = Entrance::Loopback { token: "local".to_owned() };
        assert_eq!(principal(&loopback, &shown("local"), &membership, NOW_MS), Ok(Principal::Owner));
        assert_eq!(refused("local").status, 401);
        let bearer = principal(&loopback, &shown(&token(1).reveal()), &membership, NOW_MS).unwrap();
        assert_eq!(bearer.scope(), Scope::Only(OWN));
    }

    #[test]
    fn request_uses_token_tenant_unless_operator_names_another() {
        let (membership, all) = (membership(), everybody());
        let (submitter, operator) = (&all[1], &all[3]);
        for (principal, named, expected) in [
            (submitter, None, Ok("own")),
            (submitter, Some("own"), Ok("own")),
            (submitter, Some("other"), Err(ErrorCode::UnknownTenant)),
            (submitter, Some("nobody"), Err(ErrorCode::UnknownTenant)),
            (operator, None, Ok("default")),
            (operator, Some("other"), Ok("other")),
            (operator, Some("nobody"), Err(ErrorCode::UnknownTenant)),
            (operator, Some("asleep"), Err(ErrorCode::TenantSuspended)),
        ] {
            let found = submitter_of(&membership, principal, named);
            let found = found.as_ref().map(|found| found.tenant.as_str()).map_err(|problem| problem.code);
            assert_eq!(found, expected, "{named:?}");
        }
        assert_eq!(submitter_of(&membership, submitter, None).unwrap().name, "s");
        // Another tenant's name and an unknown name get the same error.
        let told = |named| submitter_of(&membership, submitter, Some(named)).unwrap_err();
        let (other, none) = (told("other"), told("nobody"));
        assert_eq!(other.detail.replace("other", "nobody"), none.detail);
        assert_eq!(other.hint, none.hint);
        assert!(!none.hint.unwrap().contains("other"));
    }

    #[test]
    fn listing_is_limited_to_tenants_of_principal() {
        let (membership, all) = (membership(), everybody());
        let (viewer, auditor) = (&all[0], &all[4]);
        assert_eq!(listed(&membership, viewer, None), Ok(Scope::Only(OWN)));
        assert_eq!(listed(&membership, auditor, None), Ok(Scope::All));
        assert_eq!(listed(&membership, auditor, Some("other")), Ok(Scope::Only(OTHER)));
        assert_eq!(listed(&membership, viewer, Some("other")).unwrap_err().status, 404);
    }

    #[test]
    fn route_outside_endpoint_table_is_refused() {
        assert!(endpoint(&Method::GET, Some("/v1/jobs")).is_ok());
        assert!(endpoint(&Method::HEAD, Some("/v1/jobs")).is_ok());
        assert_eq!(endpoint(&Method::GET, Some("/v1/debug")).unwrap_err().status, 404);
        assert_eq!(endpoint(&Method::GET, None).unwrap_err().status, 404);
        assert_eq!(endpoint(&Method::DELETE, Some("/v1/jobs")).unwrap_err().status, 405);
        assert_eq!(endpoint(&Method::OPTIONS, Some("/v1/jobs")).unwrap_err().status, 405);
    }

    #[test]
    fn endpoint_with_id_has_subject_exactly_when_it_concerns_work() {
        for endpoint in ENDPOINTS.iter().filter(|endpoint| endpoint.path.contains("{id}")) {
            let is_work = matches!(endpoint.needs, Right::ReadWork | Right::ReadCache | Right::ChangeWork);
            assert_eq!(is_work, endpoint.subject() != Subject::Nothing, "{}", endpoint.path);
        }
    }
}
