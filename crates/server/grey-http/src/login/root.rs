//! An operator's token for the holder of the root key. Without it, a cluster whose last operator token has expired or
//! was revoked could never be administered again.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, Problem, RootLoginRequest, TokenCreated};
use grey_core::{Command, CreateLoginToken, LoginNonce, TokenRole, TokenRow, limits};
use grey_node::clock::wall_ms;
use grey_server::audit::as_actor;
use grey_server::auth::person::ROOT_KEY_ACTOR;
use grey_server::node::Node;
use grey_trust::ApiToken;

use crate::reply::{Refusal, json, parse, whole};
use crate::tokens;

/// The most by which the time of a request may differ from the leader's clock.
const MAX_AGE_MS: u64 = 5 * 60_000;

/// `POST /v1/login/root`.
pub(crate) async fn exchange(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: RootLoginRequest = parse(&whole(body)?, "the login")?;
    let (cluster, created_wall_ms) = (node.keys.prover.signing.cluster, wall_ms());
    if !request.is_signed_for(cluster) {
        let problem =
            Problem::new(ErrorCode::Unauthorized, "the root key of this cluster has not signed the request");
        return Err(problem.field("signature").hint("use the file `root.key` of `grey cluster init`").into());
    }
    let difference_ms = request.time_ms.abs_diff(created_wall_ms);
    if difference_ms > MAX_AGE_MS {
        let (found_s, limit_s) = (difference_ms / 1_000, MAX_AGE_MS / 1_000);
        let detail =
            format!("the request's time differs from the cluster's by {found_s} s; the limit is {limit_s} s");
        let problem = Problem::new(ErrorCode::Unauthorized, detail).field("time_ms").limit(MAX_AGE_MS);
        return Err(problem.hint("set the clock, and repeat the command").into());
    }
    tokens::must_have_own_name(&request.name, false)?;
    tokens::must_last(request.valid_ms, limits::TOKEN_MS)?;
    let token = ApiToken::new(tokens::secret()?);
    let row = TokenRow {
        id: token.id(),
        name: request.name.clone(),
        role: TokenRole::Operator,
        tenant: None,
        expires_wall_ms: created_wall_ms.saturating_add(request.valid_ms),
        created_wall_ms,
        created_by: ROOT_KEY_ACTOR.to_owned(),
    };
    let expires_wall_ms = request.time_ms.saturating_add(MAX_AGE_MS + 1);
    let command = Command::CreateLoginToken(Box::new(CreateLoginToken {
        added: Default::default(),
        token: row.clone(),
        issuer: ROOT_KEY_ACTOR.to_owned(),
        subject: cluster.to_string(),
        nonce: Some(LoginNonce { digest: request.digest(), expires_wall_ms }),
    }));
    let created = as_actor(ROOT_KEY_ACTOR, node.live.control.propose(command)).await;
    created.map_err(|problem| tokens::not_created(problem, "repeat the command"))?;
    tracing::warn!(name = row.name, "the root key has created an operator's token");
    json(&TokenCreated {
        token: token.reveal(),
        status: tokens::status(&node.live.membership(), &row, created_wall_ms),
    })
}
