//! API tokens. Only the response that creates a token contains its secret.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, Role, Subject, TokenCreated, TokenList, TokenRequest, TokenStatus};
use grey_core::{
    Command, CreateToken, JobId, RevokeToken, TenantId, TokenFields, TokenPerson, TokenRole, TokenRow, limits,
};
use grey_node::clock::wall_ms;
use grey_node::membership::MembershipView;
use grey_node::random::random;
use grey_proof::Digest;
use grey_server::auth::person::ROOT_KEY_ACTOR;
use grey_server::auth::{Principal, Scope, not_there, person, role_of, unknown_tenant};
use grey_server::node::{LiveState, Node, StoredWork};
use grey_server::views;
use grey_trust::ApiToken;

use super::reply::{Refusal, json, parse, whole};
use crate::part::Part;

pub(crate) fn status(membership: &MembershipView, row: &TokenRow, wall_ms: u64) -> TokenStatus {
    let role = role_of(row.role);
    let exact_role = matches!(role, Role::AuditReader | Role::CacheReader).then(|| role.name().to_owned());
    TokenStatus {
        id: row.id.to_string(),
        name: row.name.clone(),
        role,
        exact_role,
        tenant: row.tenant.map(|tenant| membership.tenant_name(tenant)),
        created_at_ms: row.created_wall_ms,
        expires_at_ms: row.expires_wall_ms,
        created_by: row.created_by.clone(),
        person: Some(person::of_token(membership, row).id.to_string()),
        expired: wall_ms >= row.expires_wall_ms,
    }
}

/// Whether a principal may see and revoke a token. A tenant's principal may for its tenant's tokens, one of
/// the cluster for all.
fn is_its(principal: &Principal, row: &TokenRow) -> bool {
    match (principal.scope(), row.tenant) {
        (Scope::All, _) => true,
        (scope, Some(tenant)) => scope.has(tenant),
        (_, None) => false,
    }
}

/// All tokens of the current state.
async fn rows(live: &LiveState) -> Result<Vec<TokenRow>, Problem> {
    live.control.read_linearizable(|replica| replica.state().tokens().cloned().collect()).await
}

/// The error of a token's creation, with a remedy if its outcome is unknown. Nobody can repeat the request, because the
/// cluster does not keep the secret.
pub(crate) fn not_created(problem: Problem, remedy: &str) -> Problem {
    if problem.code == ErrorCode::OutcomeUnknown { problem.hint(remedy) } else { problem }
}

pub(crate) fn secret() -> Result<[u8; 32], Problem> {
    random().map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))
}

/// The tenant of a new token, or the reason why the principal may not create it.
fn tenant_of(
    membership: &MembershipView,
    principal: &Principal,
    role: Role,
    named: Option<&str>,
) -> Result<Option<TenantId>, Problem> {
    let field = |code, detail: String| Err(Problem::new(code, detail).field("tenant"));
    match (principal.scope(), role.is_of_a_tenant(), named) {
        (Scope::All, true, Some(named)) => {
            let entry = membership.tenant_called(named);
            Ok(Some(entry.ok_or_else(|| unknown_tenant(membership, principal, Some(named)))?.id))
        }
        (Scope::All, true, None) => field(
            ErrorCode::InvalidRequest,
            format!("a token of the role {role} needs a tenant; name one in `tenant`"),
        ),
        (Scope::All, false, None) => Ok(None),
        (Scope::All, false, Some(_)) => field(
            ErrorCode::InvalidRequest,
            format!("a token of the role {role} belongs to no tenant; leave out `tenant`"),
        ),
        (Scope::Only(own), true, named) => {
            let entry = named.map(|named| membership.tenant_called(named).map(|entry| entry.id));
            match entry {
                None => Ok(Some(own)),
                Some(Some(id)) if id == own => Ok(Some(own)),
                Some(_) => Err(unknown_tenant(membership, principal, named)),
            }
        }
        (Scope::Only(_), false, _) | (Scope::Nothing, ..) => {
            let detail = format!("this token cannot create a token of the role {role}");
            Err(Problem::new(ErrorCode::Forbidden, detail).field("role").hint("an operator can create it"))
        }
    }
}

pub(crate) fn core_role(role: Role) -> TokenRole {
    match role {
        Role::Viewer => TokenRole::Viewer,
        Role::Submitter => TokenRole::Submitter,
        Role::TenantAdmin => TokenRole::TenantAdmin,
        Role::Operator => TokenRole::Operator,
        Role::Auditor => TokenRole::Auditor,
        Role::AuditReader => TokenRole::AuditReader,
        Role::CacheReader => TokenRole::CacheReader,
    }
}

/// `GET /v1/tokens`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
) -> Result<Response, Refusal> {
    let (membership, wall_ms) = (node.live.membership(), wall_ms());
    let mut rows = rows(&node.live).await?;
    rows.retain(|row| is_its(&principal, row));
    rows.sort_by_key(|row| (row.created_wall_ms, row.id));
    json(&TokenList { tokens: rows.iter().map(|row| status(&membership, row, wall_ms)).collect() })
}

/// `POST /v1/tokens`.
pub(crate) async fn create(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: TokenRequest = parse(&whole(body)?, "the token")?;
    let (membership, wall_ms) = (stored.live.membership(), wall_ms());
    let tenant = tenant_of(&membership, &principal, request.role, request.tenant.as_deref())?;
    must_have_own_name(&request.name, tenant.is_some())?;
    must_last(request.valid_ms, limits::TOKEN_MS)?;
    let token = ApiToken::new(secret()?);
    let row = TokenRow {
        id: token.id(),
        name: request.name,
        role: core_role(request.role),
        tenant,
        expires_wall_ms: wall_ms.saturating_add(request.valid_ms),
        created_wall_ms: wall_ms,
        created_by: principal.name().chars().take(limits::NAME_BYTES / 4).collect(),
    };
    let mut added = TokenFields::default();
    if let Some(same_as) = &request.same_as {
        added.person = Some(Box::new(person_named(&stored, &principal, &row, same_as).await?));
    }
    let created =
        stored.live.control.propose(Command::CreateToken(CreateToken { token: row.clone(), added })).await;
    let remedy = "revoke the token if `grey token list` shows it, and create another one";
    created.map_err(|problem| not_created(problem, remedy))?;
    json(&TokenCreated { token: token.reveal(), status: status(&stored.live.membership(), &row, wall_ms) })
}

/// The person that `same_as` names for a new token: by the name of a token, the id of a job, or the id of a token.
async fn person_named(
    stored: &StoredWork,
    principal: &Principal,
    new: &TokenRow,
    same_as: &str,
) -> Result<TokenPerson, Problem> {
    let mut rows = rows(&stored.live).await?;
    rows.retain(|row| row.tenant == new.tenant);
    let membership = stored.live.membership();
    let mut named =
        rows.iter().filter(|row| row.name == same_as).map(|row| person::of_token(&membership, row));
    if let Some(first) = named.next() {
        if named.any(|other| other.id != first.id) {
            let detail = format!("the tokens with the name `{same_as}` belong to several people");
            let problem = Problem::new(ErrorCode::InvalidRequest, detail).field("same_as");
            return Err(problem.hint("name one of them by its id, which `grey token list` shows"));
        }
        return Ok(first);
    }
    if let Some(job) = same_as.strip_prefix('j').and_then(|_| same_as.parse().ok()) {
        return person_of_job(stored, principal, new, job).await;
    }
    let row = one_of(&rows, same_as, ("token", "token list"), |row| row.id).map_err(|problem| {
        problem.field("same_as").hint(
            "name a token of the same tenant by its name or id; if it was revoked or has expired, name one of its jobs",
        )
    })?;
    Ok(person::of_token(&membership, row))
}

/// The owner of a job, whose tokens may all be gone.
async fn person_of_job(
    stored: &StoredWork,
    principal: &Principal,
    new: &TokenRow,
    job: JobId,
) -> Result<TokenPerson, Problem> {
    let missing = || not_there(Subject::Job, &job.to_string()).field("same_as");
    let tenant = views::tenant_of_job(stored, job).await?.ok_or_else(missing)?;
    if !principal.scope().has(tenant) {
        return Err(missing());
    }
    let (info, groups) = views::groups(stored, job).await?;
    let (_, first) = groups.first().ok_or_else(missing)?;
    if let Some(user) = &first.options.run_as {
        let problem =
            Problem::new(ErrorCode::InvalidRequest, format!("job {job} belongs to the Unix user {user}"));
        let hint = "leave out `--same-as`, and ask an operator to map the token with `grey user map`";
        return Err(problem.field("same_as").hint(hint));
    }
    if let Some(id) = &first.options.person {
        return Ok(TokenPerson { id: **id, earlier_name: None });
    }
    // The name could be that of an operator.
    if principal.scope() != Scope::All {
        let detail =
            format!("job {job} records only the name of its submitter, so only an operator may pass it on");
        return Err(Problem::new(ErrorCode::Forbidden, detail).field("same_as").hint("name a later job"));
    }
    Ok(TokenPerson { earlier_name: Some(info.submitter.clone()), ..TokenPerson::new(new) })
}

/// Refuses names that stand for others in the audit log and in jobs.
pub(crate) fn must_have_own_name(name: &str, is_of_tenant: bool) -> Result<(), Refusal> {
    let stands_for_other =
        ["cluster", "owner", ROOT_KEY_ACTOR].contains(&name) || (is_of_tenant && name == "founder");
    if !stands_for_other {
        return Ok(());
    }
    let detail = format!("`name` is `{name}`, which the audit log uses for another actor");
    Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("name").hint("choose another name")))
}

pub(crate) fn must_last(valid_ms: u64, longest_ms: u64) -> Result<(), Refusal> {
    if (1..=longest_ms).contains(&valid_ms) {
        return Ok(());
    }
    let detail = format!("`valid_ms` is {valid_ms}; it must be from 1 to {longest_ms}");
    Err(Refusal(Problem::new(ErrorCode::OutOfBounds, detail).field("valid_ms").limit(longest_ms)))
}

/// `DELETE /v1/tokens/{id}`: the whole digest, or enough of its beginning to name one token.
pub(crate) async fn revoke(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let mut rows = rows(&live).await?;
    rows.retain(|row| is_its(&principal, row));
    let row = one_of(&rows, &id, ("token", "token list"), |row| row.id)?;
    live.control.propose(Command::RevokeToken(RevokeToken { id: row.id })).await?;
    json(&status(&live.membership(), row, wall_ms()))
}

/// The only item whose digest begins with `text`, which must have 8 digits or more. Errors name the item as `what`, and
/// `command`, which lists all.
pub(crate) fn one_of<'a, T>(
    all: &'a [T],
    text: &str,
    (what, command): (&str, &str),
    digest: impl Fn(&T) -> Digest,
) -> Result<&'a T, Problem> {
    const SHORTEST: usize = 8;
    let shown: String = text.chars().take(64).collect();
    let mut found =
        all.iter().filter(|one| text.len() >= SHORTEST && digest(one).to_string().starts_with(text));
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one),
        (Some(_), Some(_)) => {
            let detail = format!("several identities of a {what} begin with `{shown}`");
            Err(Problem::new(ErrorCode::InvalidRequest, detail)
                .field("id")
                .hint("give more digits of the identity"))
        }
        (None, _) => {
            let hint =
                format!("`grey {command}` lists them; the first {SHORTEST} digits of an id are enough");
            Err(Problem::new(ErrorCode::NotFound, format!("there is no {what} {shown}")).hint(hint))
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_core::TaskDefaults;
    use grey_node::membership::TenantEntry;

    use super::*;

    fn membership() -> MembershipView {
        let defaults = TaskDefaults {
            resources: grey_core::Resources::default(),
            timeout_ms: 1,
            output_limit_bytes: 1,
            priority: 0,
        };
        let entry = |id| TenantEntry {
            id: TenantId(id),
            defaults,
            least_isolation: grey_core::SandboxLevel::None,
            weight_milli: 1,
            suspended: false,
            enforces_ownership: false,
        };
        let mut membership = MembershipView::default();
        membership.tenants.insert("own".to_owned(), entry(2));
        membership.tenants.insert("other".to_owned(), entry(3));
        membership
    }

    #[test]
    fn tenant_admin_creates_tokens_of_own_tenant_only() {
        let membership = membership();
        let admin = Principal::Bearer {
            extent: grey_server::auth::Extent::default(),
            token: Digest([9; 32]),
            name: "t".to_owned(),
            role: Role::TenantAdmin,
            tenant: Some(TenantId(2)),
        };
        let operator = Principal::Bearer {
            extent: grey_server::auth::Extent::default(),
            token: Digest([9; 32]),
            name: "o".to_owned(),
            role: Role::Operator,
            tenant: None,
        };
        for (principal, role, named, expected) in [
            (&admin, Role::Submitter, None, Ok(Some(TenantId(2)))),
            (&admin, Role::TenantAdmin, Some("own"), Ok(Some(TenantId(2)))),
            (&admin, Role::Viewer, Some("other"), Err(404)),
            (&admin, Role::Viewer, Some("nobody"), Err(404)),
            (&admin, Role::Operator, None, Err(403)),
            (&admin, Role::Auditor, Some("own"), Err(403)),
            (&operator, Role::Submitter, Some("other"), Ok(Some(TenantId(3)))),
            (&operator, Role::Submitter, None, Err(400)),
            (&operator, Role::Submitter, Some("nobody"), Err(404)),
            (&operator, Role::Operator, None, Ok(None)),
            (&operator, Role::Auditor, Some("own"), Err(400)),
            (&Principal::Owner, Role::Operator, None, Ok(None)),
        ] {
            let found = tenant_of(&membership, principal, role, named).map_err(|problem| problem.status);
            assert_eq!(found, expected, "{principal:?} {role} {named:?}");
        }
    }

    #[test]
    fn tenant_admin_sees_and_revokes_tokens_of_own_tenant_only() {
        let row = |tenant| TokenRow {
            id: Digest([0; 32]),
            name: String::new(),
            role: TokenRole::Viewer,
            tenant,
            expires_wall_ms: 0,
            created_wall_ms: 0,
            created_by: String::new(),
        };
        let admin = Principal::Bearer {
            extent: grey_server::auth::Extent::default(),
            token: Digest([9; 32]),
            name: String::new(),
            role: Role::TenantAdmin,
            tenant: Some(TenantId(2)),
        };
        for (tenant, its) in [(Some(TenantId(2)), true), (Some(TenantId(3)), false), (None, false)] {
            assert_eq!(is_its(&admin, &row(tenant)), its);
            assert!(is_its(&Principal::Owner, &row(tenant)));
        }
    }

    #[test]
    fn status_has_the_true_role_of_every_token() {
        for role in TokenRole::ALL {
            let row = TokenRow {
                id: Digest([0; 32]),
                name: String::new(),
                role,
                tenant: None,
                expires_wall_ms: 0,
                created_wall_ms: 0,
                created_by: String::new(),
            };
            let status = status(&membership(), &row, 0);
            assert_eq!(status.role_name(), role.name());
            assert_eq!(status.role.name(), role.name());
        }
    }

    #[test]
    fn token_is_found_by_unique_identity_prefix() {
        let all = [Digest([0x11; 32]), Digest([0x22; 32])];
        let find = |text: &str| {
            one_of(&all, text, ("token", "token list"), |one| *one).map_err(|problem| problem.status)
        };
        assert_eq!(find("11111111"), Ok(&all[0]));
        assert_eq!(find(&all[1].to_string()), Ok(&all[1]));
        assert_eq!((find("1111111"), find(""), find("33333333")), (Err(404), Err(404), Err(404)));
        let twins = [Digest([0x11; 32]), Digest([0x11; 32])];
        assert_eq!(one_of(&twins, "11111111", ("token", "token list"), |one| *one).unwrap_err().status, 400);
    }
}
