//! Join tokens. Only the response that creates one contains its secret.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, JoinTokenCreated, JoinTokenList, JoinTokenRequest, JoinTokenStatus, Problem};
use grey_core::{Command, CreateJoinToken, JoinTokenRow, NodeRole, RevokeJoinToken, limits};
use grey_trust::JoinToken;

use crate::clock::wall_ms;
use crate::http::reply::{Refusal, json, parse, whole};
use crate::http::tokens::{must_last, not_created, one_of, secret};
use crate::node::Node;

fn status(row: &JoinTokenRow, wall_ms: u64) -> JoinTokenStatus {
    JoinTokenStatus {
        id: row.id.to_string(),
        role: row.role.name().to_owned(),
        created_at_ms: row.created_wall_ms,
        expires_at_ms: row.expires_wall_ms,
        expired: wall_ms >= row.expires_wall_ms,
    }
}

/// All join tokens of the current state, by creation time. A token is gone once a node has used it.
async fn rows(node: &Node) -> Result<Vec<JoinTokenRow>, Problem> {
    let read = node.control.read_linearizable(|replica| replica.state().join_tokens().cloned().collect());
    let mut rows: Vec<JoinTokenRow> = read.await?;
    rows.sort_by_key(|row| (row.created_wall_ms, row.id));
    Ok(rows)
}

/// `GET /v1/join-tokens`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let wall_ms = wall_ms();
    json(&JoinTokenList { tokens: rows(&node).await?.iter().map(|row| status(row, wall_ms)).collect() })
}

/// `DELETE /v1/join-tokens/{id}`: the whole digest, or enough of its beginning to name one token.
pub(crate) async fn revoke(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let rows = rows(&node).await?;
    let row = one_of(&rows, &id, ("join token", "token list --join"), |row| row.id)?;
    node.control.propose(Command::RevokeJoinToken(RevokeJoinToken { id: row.id })).await?;
    json(&status(row, wall_ms()))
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
    if node.directory().nodes().next().is_none() {
        let detail = "a local cluster is one process, and no node can join it";
        let problem = Problem::new(ErrorCode::Conflict, detail);
        return Err(Refusal(problem.hint("`grey cluster init` creates a cluster of several machines")));
    }
    let created_wall_ms = wall_ms();
    let token = JoinToken::new(node.signing.cluster, secret()?);
    let expires_wall_ms = created_wall_ms.saturating_add(request.valid_ms);
    let row = JoinTokenRow { id: token.id(), role, expires_wall_ms, created_wall_ms };
    let created = node.control.propose(Command::CreateJoinToken(CreateJoinToken { token: row })).await;
    created.map_err(|problem| not_created(problem, "create another one; the first one expires unused"))?;
    json(&JoinTokenCreated {
        token: token.reveal(),
        id: token.id().to_string(),
        role: role.name().to_owned(),
        expires_at_ms: expires_wall_ms,
    })
}
