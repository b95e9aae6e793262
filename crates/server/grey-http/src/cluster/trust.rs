//! The trust policy, and the appraisals of nodes.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, NodeAppraisalStatus, Problem, TrustPolicyChange, TrustPolicyStatus};
use grey_attest::{PolicyError, TrustPolicy};
use grey_core::{Command, NodeAppraisal, SetTrustPolicy, TrustPolicyRow};
use grey_document::typed_toml;
use grey_proof::{Digest, RootClass};
use grey_server::node::{LiveState, Node};

use crate::reply::{Refusal, json, parse, whole};

/// `GET /v1/cluster/trust-policy`.
pub(crate) async fn show(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&in_force(&node.live).await?)
}

async fn in_force(live: &LiveState) -> Result<TrustPolicyStatus, Refusal> {
    let row = live.control.read_linearizable(|replica| replica.state().trust_policy().cloned()).await?;
    let digest = row.as_ref().map_or(Digest::ZERO, TrustPolicyRow::digest);
    let policy = row.map(|row| String::from_utf8_lossy(&row.file).into_owned()).unwrap_or_default();
    Ok(TrustPolicyStatus { policy, digest: digest.to_string(), newly_allowed: None })
}

/// `POST /v1/cluster/trust-policy`.
pub(crate) async fn change(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let change: TrustPolicyChange = parse(&whole(body)?, "the trust policy")?;
    let refuse = |detail: String| Problem::new(ErrorCode::InvalidRequest, detail);
    let policy = TrustPolicy::parse_new(change.policy.as_bytes()).map_err(|error| {
        let diagnosed =
            matches!(error, PolicyError::Syntax(_)).then(|| typed_toml::<TrustPolicy>(&change.policy).err());
        let detail = diagnosed.flatten().map_or_else(|| error.to_string(), |problems| problems.to_string());
        Refusal(refuse(detail).hint("check the file with `grey trust policy check FILE`"))
    })?;
    let lab = policy.lab.is_some();
    if lab && node.keys.signing.root.class != RootClass::Lab {
        let problem = refuse(
            "the policy has roots of a laboratory, whose owner can forge evidence, and this cluster is not of the \
             class `lab`"
                .to_owned(),
        );
        let hint = "remove the section [lab], or create a cluster for tests with `grey cluster init --lab`";
        return Err(Refusal(problem.hint(hint)));
    }
    let before = TrustPolicy::parse(in_force(&node.live).await?.policy.as_bytes());
    let newly_allowed = before.ok().map(|before| policy.newly_allowed(&before));
    let file = change.policy.into_bytes();
    node.live.control.propose(Command::SetTrustPolicy(SetTrustPolicy { file, lab })).await?;
    json(&TrustPolicyStatus { newly_allowed, ..in_force(&node.live).await? })
}

/// An appraisal as `GET /v1/nodes` has it.
pub(crate) fn appraisal(row: &NodeAppraisal) -> NodeAppraisalStatus {
    NodeAppraisalStatus {
        claimed: row.claimed.clone(),
        tier: row.tier.name().to_owned(),
        lab: row.lab,
        policy: row.policy.to_string(),
        claims: row.claims.iter().cloned().collect(),
        note: row.note.clone(),
        appraised_at_ms: row.wall_ms,
        valid_until_ms: row.until_wall_ms,
    }
}
