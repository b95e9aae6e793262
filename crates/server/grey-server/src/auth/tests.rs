//! The rights of each role, and the tenant for which a principal acts.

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
    let defaults =
        TaskDefaults { resources: Resources::default(), timeout_ms: 1, output_limit_bytes: 1, priority: 0 };
    let tenant = |id, suspended| TenantEntry {
        id,
        defaults,
        least_isolation: SandboxLevel::None,
        weight_milli: 1_000,
        enforces_ownership: false,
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
    let bearer =
        |number| principal(&Entrance::Cluster, &shown(&token(number).reveal()), &membership, NOW_MS).unwrap();
    let mut all: Vec<Principal> = (1..=5).map(bearer).collect();
    all.push(principal(&Entrance::Cluster, &HeaderMap::new(), &membership, NOW_MS).unwrap());
    all.push(principal(&Entrance::Socket, &HeaderMap::new(), &membership, NOW_MS).unwrap());
    all.push(bearer(7));
    all
}

#[test]
fn authorization_scheme_has_no_letter_case() {
    for (value, is_known) in [("bearer", true), ("BEARER ", true), ("Basic", false), ("Bearer\t", false)] {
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
            "post /v1/runs",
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
            "get /v1/jobs/{id}/gpus",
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
            "get /v1/fairness",
            "get /v1/jobs/{id}/waiting",
            "get /v1/capacity",
            "get /v1/queue",
            "get /v1/producers/{digest}",
            "get /v1/cache",
            "get /v1/cache/lookups",
            "get /v1/data",
            "get /v1/data/{data}",
            "get /v1/data/{data}/versions",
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
            "post /v1/jobs/{id}/rerun-with",
            "get /v1/jobs/{id}/description",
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
            "get /v1/tenants/{name}/environments",
            "post /v1/tenants/{name}/environments/prune",
            "get /v1/blobs/{digest}",
            "post /v1/tasks/{id}/blobs",
            "post /v1/cache/lookup",
            "post /v1/cache/dry-run",
            "get /v1/cache/unproved/{digest}",
            "post /v1/cache/unproved/{digest}",
            "get /v1/images/{digest}",
            "post /v1/images/{digest}",
            "get /v1/tenants/{name}/secrets",
            "post /v1/data",
            "get /v1/data/{data}/files",
            "delete /v1/data/{data}",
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
            "post /v1/cluster/ownership",
            "post /v1/cluster/queue",
            "post /v1/tenants/{name}/ownership",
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
    let of =
        |tenant| -> String { scopes.iter().map(|scope| if scope.has(tenant) { 'y' } else { '.' }).collect() };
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
    let refused = |text: &str| principal(&Entrance::Cluster, &shown(text), &membership, NOW_MS).unwrap_err();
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
    let membership = membership();
    let all = everybody();
    let submitter = &all[1];
    let operator = &all[3];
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
    let other = told("other");
    let none = told("nobody");
    assert_eq!(other.detail.replace("other", "nobody"), none.detail);
    assert_eq!(other.hint, none.hint);
    assert!(!none.hint.unwrap().contains("other"));
}

#[test]
fn listing_is_limited_to_tenants_of_principal() {
    let membership = membership();
    let all = everybody();
    let viewer = &all[0];
    let auditor = &all[4];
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
