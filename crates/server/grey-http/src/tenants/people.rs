//! The Unix users of people.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use futures_util::future::join_all;
use grey_api::{
    ErrorCode, Problem, UserMapping, UserMappingList, UserMappingRequest, UserRequirement, UserUnmapRequest,
    UserUnmapped,
};
use grey_core::{
    Cancel, Command, JobId, MapUser, Person, RequireUsers, RunAs, Target, TenantId, UnmapUser, UserRow,
    limits,
};
use grey_node::clock::wall_ms;
use grey_node::membership::MembershipView;
use grey_proof::Digest;
use grey_replica::Replica;
use grey_request::{refuse, rejected};
use grey_server::node::{LiveState, Node};
use grey_server::views::mapped_user;

use crate::part::Part;
use crate::reply::{Refusal, json, parse, whole};
use crate::tokens;

/// Cancels that are proposed at the same time, so that they share writes to the log.
const CONCURRENT_CANCELS: usize = 32;

/// A login name with its provider, which an operator may leave out if there is only one.
fn whole_login(node: &Node, given: &str) -> Result<String, Problem> {
    if given.is_empty() || given.len() > limits::LOGIN_TEXT_BYTES {
        return Err(refuse("login", format!("`login` must have 1 to {} bytes", limits::LOGIN_TEXT_BYTES)));
    }
    let prefixes: Vec<String> =
        node.providers.all.iter().map(|provider| provider.config.login_prefix()).collect();
    match prefixes.as_slice() {
        all if all.iter().any(|prefix| given.starts_with(prefix.as_str())) => Ok(given.to_owned()),
        [only] => Ok(format!("{only}{given}")),
        [] => Err(refuse("login", "no identity provider is configured; name a token instead")),
        all => Err(refuse("login", format!("`login` must begin with its provider: `{}`", all.join("`, `")))),
    }
}

/// The person that an operator has named by the beginning of a token's id, or by a login name.
pub(crate) fn person(
    node: &Node,
    token: Option<&str>,
    login: Option<&str>,
) -> Result<Option<Person>, Problem> {
    match (token, login) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(refuse("token", "`token` and `login` exclude one another")),
        (None, Some(login)) => whole_login(node, login).map(|name| Some(Person::Login(name))),
        (Some(given), None) => {
            // The refusal does not repeat the text, which may be the token's secret.
            if !given.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                let problem =
                    refuse("token", "`token` must be the id of a token, not its name or its secret");
                return Err(problem.hint("`grey token list` shows the ids"));
            }
            let ids: Vec<Digest> = node.live.membership().tokens.keys().copied().collect();
            tokens::one_of(&ids, given, ("token", "token list"), |id| *id).map(|id| Some(Person::Token(*id)))
        }
    }
}

fn status(membership: &MembershipView, row: UserRow) -> UserMapping {
    let mut mapping = UserMapping { user: mapped_user(&row.user), tokens: Vec::new(), logins: Vec::new() };
    for person in row.people {
        match person {
            Person::Token(id) => mapping
                .tokens
                .extend(membership.tokens.get(&id).map(|row| tokens::status(membership, row, wall_ms()))),
            Person::Login(name) => mapping.logins.push(name),
        }
    }
    mapping
}

/// `GET /v1/users`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let read = |replica: &Replica| {
        (Vec::from_iter(replica.state().mapped_users().cloned()), replica.state().requires_users())
    };
    let (mut rows, required) = node.live.control.read_linearizable(read).await?;
    rows.sort_by(|one, other| one.user.cmp(&other.user));
    let (membership, now_ms) = (node.live.membership(), wall_ms());
    let unmapped = membership
        .tokens
        .values()
        .filter(|row| now_ms < row.expires_wall_ms && membership.run_as_of(&row.id).is_none());
    let unmapped: BTreeSet<&str> = unmapped.filter_map(|row| membership.login_of(&row.id)).collect();
    json(&UserMappingList {
        users: rows.into_iter().map(|row| status(&membership, row)).collect(),
        unmapped_logins: unmapped.into_iter().map(str::to_owned).collect(),
        required,
    })
}

/// `POST /v1/users`.
pub(crate) async fn map(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let UserMappingRequest { user: name, uid, token, login } = parse(&whole(body)?, "the mapping")?;
    let user = RunAs { name: name.clone(), uid };
    user.check().map_err(|rejection| rejected(&rejection))?;
    let person = person(&node, token.as_deref(), login.as_deref())?;
    let person = person.ok_or_else(|| refuse("token", "the mapping needs `token` or `login`"))?;
    node.live.control.propose(Command::MapUser(MapUser { user, person })).await?;
    let row = row_of(&node.live, &name).await?.ok_or_else(|| unknown(&name))?;
    json(&status(&node.live.membership(), row))
}

fn unknown(name: &str) -> Problem {
    let shown: String = name.chars().take(limits::NAME_BYTES).collect();
    Problem::new(ErrorCode::NotFound, format!("the user `{shown}` is not mapped"))
        .hint("`grey user list` shows all")
}

async fn row_of(live: &LiveState, name: &str) -> Result<Option<UserRow>, Problem> {
    let name = name.to_owned();
    live.control.read_linearizable(move |replica| replica.state().mapped_user(&name).cloned()).await
}

async fn jobs_of(live: &LiveState, name: &str) -> Result<Vec<(TenantId, JobId)>, Problem> {
    let name = name.to_owned();
    live.control.read_linearizable(move |replica| replica.state().jobs_run_as(&name)).await
}

/// Returns the number of jobs that had not ended by themselves.
async fn cancel_jobs(live: &LiveState, name: &str) -> Result<u64, Problem> {
    let mut cancelled = 0;
    // The latest go first, because the end of a job can start those that wait for it.
    let jobs: Vec<_> = jobs_of(live, name).await?.into_iter().rev().collect();
    for part in jobs.chunks(CONCURRENT_CANCELS) {
        let cancels =
            part.iter().map(|&(tenant, job)| Cancel { tenant, target: Target::Job(job), wall_ms: wall_ms() });
        let proposals: Vec<_> = cancels.map(|cancel| live.control.propose(Command::Cancel(cancel))).collect();
        for answer in join_all(proposals).await {
            match answer {
                Ok(_) => cancelled += 1,
                Err(problem) if problem.code == ErrorCode::NotFound => {}
                Err(problem) => return Err(problem),
            }
        }
    }
    Ok(cancelled)
}

/// `POST /v1/users/unmap`. The mapping goes before the jobs, which could submit further ones.
pub(crate) async fn unmap(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let UserUnmapRequest { user: name, token, login, cancel } = parse(&whole(body)?, "the removal")?;
    let (row, jobs) = (row_of(&node.live, &name).await?, jobs_of(&node.live, &name).await?);
    // The provider of a listed login may have left the configuration.
    let is_listed =
        |login: &Person| token.is_none() && row.as_ref().is_some_and(|row| row.people.contains(login));
    let person = match login.clone().map(Person::Login).filter(is_listed) {
        None => person(&node, token.as_deref(), login.as_deref())?,
        listed => listed,
    };
    let is_whole = person.is_none();
    if let Some((_, first)) = jobs.first().filter(|_| is_whole && !cancel) {
        let detail = format!("{} unfinished job(s) run as `{name}`, from {first} on", jobs.len());
        return Err(Problem::new(ErrorCode::Conflict, detail)
            .hint("wait for them, or add `--cancel`")
            .into());
    }
    if row.is_some() {
        node.live.control.propose(Command::UnmapUser(UnmapUser { name: name.clone(), person })).await?;
    } else if jobs.is_empty() {
        return Err(unknown(&name).into());
    }
    let cancelled = if cancel || is_whole { cancel_jobs(&node.live, &name).await } else { Ok(0) };
    let remedy =
        format!("the mapping is gone, but not all jobs; `grey user unmap {name} --cancel` cancels the rest");
    json(&UserUnmapped { cancelled_jobs: cancelled.map_err(|problem| problem.hint(remedy))? })
}

/// `POST /v1/users/requirement`.
pub(crate) async fn require(
    Part(live): Part<LiveState>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let setting: UserRequirement = parse(&whole(body)?, "the setting")?;
    live.control.propose(Command::RequireUsers(RequireUsers { is_required: setting.required })).await?;
    json(&setting)
}
