//! Join tokens. Only the response that creates one contains its secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{
    ErrorCode, JoinTokenCreated, JoinTokenList, JoinTokenRequest, JoinTokenStatus, Problem,
    WorkerTokenRequest, WorkerTokenStatus, WorkersRemoved,
};
use grey_core::{
    Command, CreateJoinToken, CreateWorkerToken, JoinTokenRow, NodeRole, RemoveWorkersOfToken,
    RevokeJoinToken, TermsFields, WorkerTerms, WorkerTokenRow, limits,
};
use grey_node::clock::wall_ms;
use grey_proof::Digest;
use grey_server::node::{LiveState, Node};
use grey_server::views::shapes::{tenant_ids, tenant_names};
use grey_trust::JoinToken;

use crate::part::Part;
use crate::reply::{Refusal, json, parse, whole};
use crate::tokens::{must_last, not_created, one_of, secret};

/// The name of a join token in errors, and the command that lists them.
const LISTED_BY: (&str, &str) = ("join token", "token list --join");

/// All join tokens of the current state, by creation time. A token is gone once it is used up.
async fn all(live: &LiveState) -> Result<Vec<(Digest, JoinTokenStatus)>, Problem> {
    let wall_ms = wall_ms();
    let read = live.control.read_linearizable(move |replica| {
        let (state, mut workers) = (replica.state(), BTreeMap::<Digest, u64>::new());
        state.origins().for_each(|(_, origin)| *workers.entry(origin.token).or_default() += 1);
        let status = |row: &JoinTokenRow| JoinTokenStatus {
            id: row.id.to_string(),
            role: row.role.name().to_owned(),
            created_at_ms: row.created_wall_ms,
            expires_at_ms: row.expires_wall_ms,
            expired: wall_ms >= row.expires_wall_ms,
            terms: state.worker_token(&row.id).map(|WorkerTokenRow { uses_left, terms, .. }| {
                WorkerTokenStatus {
                    uses_left: *uses_left,
                    workers: workers.get(&row.id).copied().unwrap_or(0),
                    labels: terms.labels.iter().cloned().collect(),
                    tenants: tenant_names(state, &terms.tenants),
                    owner: terms.added.owner.clone(),
                    exact_labels: terms.added.exact_labels.is_some(),
                }
            }),
        };
        state.join_tokens().map(|row| (row.id, status(row))).collect::<Vec<_>>()
    });
    let mut tokens = read.await?;
    tokens.sort_by_key(|(id, status)| (status.created_at_ms, *id));
    Ok(tokens)
}

/// `GET /v1/join-tokens`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&JoinTokenList { tokens: all(&node.live).await?.into_iter().map(|(_, status)| status).collect() })
}

/// `DELETE /v1/join-tokens/{id}`: the whole digest, or enough of its beginning to name one token.
pub(crate) async fn revoke(Part(live): Part<LiveState>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let tokens = all(&live).await?;
    let (id, status) = one_of(&tokens, &id, LISTED_BY, |(id, _)| *id)?;
    live.control.propose(Command::RevokeJoinToken(RevokeJoinToken { id: *id })).await?;
    json(status)
}

/// `DELETE /v1/join-tokens/{id}/workers`. The token may be used up, expired or revoked.
pub(crate) async fn remove_workers(
    Part(live): Part<LiveState>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let found = live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let of_workers = state.origins().map(|(_, origin)| origin.token);
        let ids: BTreeSet<Digest> = state.join_tokens().map(|row| row.id).chain(of_workers).collect();
        let id = *one_of(&Vec::from_iter(ids), &id, LISTED_BY, |id| *id)?;
        Ok::<_, Problem>((id, state.admitted_by(&id).len() as u64))
    });
    let (id, workers) = found.await??;
    live.control.propose(Command::RemoveWorkersOfToken(RemoveWorkersOfToken { id })).await?;
    json(&WorkersRemoved { id: id.to_string(), workers })
}

/// `POST /v1/join-tokens`.
pub(crate) async fn create(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: JoinTokenRequest = parse(&whole(body)?, "the join token")?;
    let role = match request.role.as_str() {
        "server" => NodeRole::Server,
        "worker" => NodeRole::Worker,
        other => {
            let shown: String = other.chars().take(64).collect();
            let detail = format!("`{shown}` is not a node's role; use `server` or `worker`");
            return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("role")));
        }
    };
    must_last(request.valid_ms, limits::JOIN_TOKEN_MS)?;
    if request.owner.is_some() && role != NodeRole::Worker {
        return Err(Refusal(
            Problem::new(ErrorCode::InvalidRequest, "only workers have an owner").field("owner"),
        ));
    }
    let command = |token| match request.owner {
        None => Command::CreateJoinToken(CreateJoinToken { token }),
        Some(owner) => {
            let added = TermsFields { owner: Some(owner), exact_labels: None, lasting: Some(()) };
            let terms = WorkerTerms { added, ..WorkerTerms::default() };
            Command::CreateWorkerToken(CreateWorkerToken {
                row: WorkerTokenRow { token, uses_left: Some(1), terms },
            })
        }
    };
    issue(&node, role, request.valid_ms, command).await
}

/// `POST /v1/join-tokens/workers`.
pub(crate) async fn create_for_workers(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let WorkerTokenRequest { valid_ms, uses, labels, tenants, owner, exact_labels } =
        parse(&whole(body)?, "the join token")?;
    must_last(valid_ms, limits::WORKER_TOKEN_MS)?;
    let terms = WorkerTerms {
        labels: labels.into_iter().collect(),
        tenants: tenant_ids(&node.live.membership(), &tenants)?,
        added: TermsFields { owner, exact_labels: exact_labels.then_some(()), lasting: None },
    };
    let command = |token| {
        Command::CreateWorkerToken(CreateWorkerToken {
            row: WorkerTokenRow { token, uses_left: uses, terms },
        })
    };
    issue(&node, NodeRole::Worker, valid_ms, command).await
}

async fn issue(
    node: &Node,
    role: NodeRole,
    valid_ms: u64,
    command: impl FnOnce(JoinTokenRow) -> Command,
) -> Result<Response, Refusal> {
    if node.live.membership().nodes().next().is_none() {
        let detail = "a local cluster is one process, and no node can join it";
        let problem = Problem::new(ErrorCode::Conflict, detail);
        return Err(Refusal(problem.hint("`grey cluster init` creates a cluster of several machines")));
    }
    let created_wall_ms = wall_ms();
    let token = JoinToken::new(node.keys.signing.cluster, secret()?);
    let expires_wall_ms = created_wall_ms.saturating_add(valid_ms);
    let row = JoinTokenRow { id: token.id(), role, expires_wall_ms, created_wall_ms };
    let created = node.live.control.propose(command(row)).await;
    created.map_err(|problem| not_created(problem, "create another one; the first one expires unused"))?;
    json(&JoinTokenCreated {
        token: token.reveal(),
        id: token.id().to_string(),
        role: role.name().to_owned(),
        expires_at_ms: expires_wall_ms,
    })
}
