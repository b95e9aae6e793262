//! Rotation of the issuing key: the leader generates it, the operator's machine certifies it with the root
//! key, and the cluster commits it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, IssuingKeyAsked, IssuingKeyCertified, IssuingKeyStatus, Problem};
use grey_core::{Command, SetIssuingAuthority};
use grey_node::clock::wall_ms;
use grey_node::credentials::{Issuing, kept};
use grey_node::error::NodeError;
use grey_node::random::random;
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_server::audit::on_same_behalf;
use grey_server::node::{Keys, LiveState, Node};
use grey_trust::{CertifiedIssuer, from_pem, pem, request_pem};

use crate::reply::{Refusal, json, parse, whole};

/// Time for this server to start issuing with the new key after the cluster has committed it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

fn issuing(keys: &Keys) -> Result<Arc<Issuing>, Problem> {
    keys.issuing.clone().ok_or_else(|| {
        Problem::new(
            ErrorCode::InvalidRequest,
            "a local cluster has no issuing key: its root key signs all certificates",
        )
    })
}

/// Facts from a linearizable read of the state.
struct Agreed {
    follows: Option<Digest>,
    voters: Vec<u64>,
}

async fn agreed(live: &LiveState) -> Result<Agreed, Problem> {
    live.control
        .read_linearizable(|replica| {
            let state = replica.state();
            let current = state.issuing_authority().and_then(|row| row.current.as_ref());
            Agreed { follows: current.map(|current| current.issuer), voters: replica.membership().voters }
        })
        .await
}

fn failed(error: &NodeError) -> Problem {
    match error {
        NodeError::NotAsked | NodeError::Trust(_) => Problem::new(ErrorCode::Conflict, error.to_string()),
        _ => Problem::new(ErrorCode::Internal, error.to_string()).hint("see the server's log"),
    }
}

/// `POST /v1/cluster/authority/request`.
pub(crate) async fn request(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let issuing = issuing(&node.keys)?;
    agreed(&node.live).await?;
    if !issuing.may_make() {
        let detail = "the leader is leaving the cluster, and must not learn the next issuing key";
        return Err(Refusal(
            Problem::new(ErrorCode::Conflict, detail).hint("try again when another server leads"),
        ));
    }
    let asked = issuing.ask(random().map_err(|error| failed(&error))?).map_err(|error| failed(&error))?;
    json(&IssuingKeyAsked {
        cluster: node.keys.signing.cluster.to_string(),
        public_key: Digest(asked.key.to_bytes()).to_string(),
        serial: asked.serial,
        root_certificate: pem(&asked.root),
        p256_request: Some(request_pem(&asked.p256_request)),
    })
}

/// `POST /v1/cluster/authority`.
pub(crate) async fn follow(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let certified: IssuingKeyCertified = parse(&whole(body)?, "the certified issuing key")?;
    let issuing_der = from_pem(&certified.certificate)
        .map_err(|error| Problem::new(ErrorCode::InvalidRequest, error.to_string()).field("certificate"))?;
    let certified = CertifiedIssuer { issuing: issuing_der, issuer: certified.issuer };
    // A separate task completes the change if the client disconnects, and the next request waits for it.
    let task = spawn_future(on_same_behalf(async move { set(&node, certified).await }));
    let set = task.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    json(&set?)
}

async fn set(node: &Node, certified: CertifiedIssuer) -> Result<IssuingKeyStatus, Problem> {
    let issuing = issuing(&node.keys)?;
    let _one_at_a_time = issuing.following.lock().await;
    // A key that an earlier leader proposed is either current after this read or never will be.
    let Agreed { follows, voters, .. } = agreed(&node.live).await?;
    let next = issuing.certified(certified).await.map_err(|error| failed(&error))?;
    let have = issuing.spread(&next).await;
    let have = voters.iter().filter(|voter| have.contains(voter)).count();
    if have <= voters.len() / 2 {
        let detail = format!(
            "only {have} of {} voter(s) have stored the next issuing key. A majority must store it before it \
             takes effect. Nothing was changed",
            voters.len()
        );
        let hint = "a lost or leaving server gets no key: bring lost ones back or remove them, check that the servers \
                    can reach one another, and run `grey cluster rekey` again";
        return Err(Problem::new(ErrorCode::Unavailable, detail).hint(hint));
    }
    let own = node.keys.signing.certified().issuers.first().cloned();
    let previous = issuing.certificate().or(own).as_ref().map(kept).transpose();
    let certificate = next.authority().certificate();
    let command = SetIssuingAuthority {
        follows,
        previous: previous.map_err(|error| failed(&error))?,
        issuer: kept(next.authority().issuer()).map_err(|error| failed(&error))?,
        serial: certificate.serial,
        not_after_wall_ms: certificate.not_after_ms,
        wall_ms: wall_ms(),
    };
    node.live.control.propose(Command::SetIssuingAuthority(command)).await?;
    issuing.settled(SETTLE_TIMEOUT).await;
    issuing.status().ok_or_else(|| Problem::new(ErrorCode::Internal, "the server lost the issuing key"))
}
