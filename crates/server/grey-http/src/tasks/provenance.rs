//! The provenance of tasks: their inputs, bundles of their proofs, and exports for other tools.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem};
use grey_core::TaskId;
use grey_proof::provenance::export_key_pem;
use grey_server::auth::{Principal, submitter_and_suspension};
use grey_server::node::Node;
use grey_server::provenance::bundle::Selection;
use grey_server::provenance::{bundle, export, on_thread, producer};
use grey_server::views;

use crate::query::Parameters;
use crate::reply::{Refusal, json, typed, value, with_next};

fn has_commands(query: &Parameters) -> Result<bool, Refusal> {
    Ok(query.get("commands").map(|text| value("commands", text)).transpose()?.unwrap_or(false))
}

/// `GET /v1/tasks/{id}/provenance`.
pub(crate) async fn show(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    json(&on_thread(&node, move |node| export::provenance(&node.stored, id)).await?)
}

/// `GET /v1/tasks/{id}/bundle`.
pub(crate) async fn bundle(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (first, has_commands): (TaskId, _) = (value("id", &id)?, has_commands(&query)?);
    let facts = views::facts(&node.stored, first).await?;
    let end = facts.info.tasks.end();
    let last = query.get("last").map(|text| value("last", text)).transpose()?.unwrap_or(TaskId(end.0 - 1));
    let (permit, job) = (node.admission.reports.take(principal.scope()).await?, facts.job);
    let (lines, next) = on_thread(&node, move |node| {
        let _permit = permit;
        bundle::page(node, job, Selection { first, last, has_commands })
    })
    .await?;
    let response = typed("application/x-ndjson", lines);
    Ok(match next.or((last >= end).then_some(end)) {
        Some(next) => {
            with_next(response, &format!("/v1/tasks/{next}/bundle?last={last}&commands={has_commands}"))
        }
        None => response,
    })
}

/// `GET /v1/tasks/{id}/slsa`.
pub(crate) async fn slsa(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (id, has_commands): (TaskId, _) = (value("id", &id)?, has_commands(&query)?);
    let only = query.get("digest").map(|text| value("digest", text)).transpose()?;
    let envelope = on_thread(&node, move |node| export::slsa(node, id, has_commands, only)).await?;
    let text = serde_json::to_vec(&envelope)
        .map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    Ok(typed("application/vnd.dsse.envelope.v1+json", text))
}

/// `GET /v1/cluster/export-key`.
pub(crate) async fn export_key(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let named = query.get("tenant").map(String::as_str).filter(|name| !name.is_empty());
    let (user, _) = submitter_and_suspension(&node.live.membership(), &principal, named)?;
    Ok(typed(
        "application/x-pem-file",
        export_key_pem(&node.keys.prover.export_key(&user.tenant)?.verifying_key()),
    ))
}

/// `GET /v1/producers/{digest}`.
pub(crate) async fn producer(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(digest): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (file, before) =
        (value("digest", &digest)?, query.get("before").map(|text| value("before", text)).transpose()?);
    let tenant = principal.tenant().map(|tenant| node.live.tenant_name(tenant));
    node.live.control.read_with_history(|_| ()).await?;
    node.live.control.wait_for_missing_history().await?;
    let permit = node.admission.reports.take(principal.scope()).await?;
    let found = on_thread(&node, move |node| {
        let _permit = permit;
        producer::find(&node.stored, tenant.as_deref(), file, before.unwrap_or(u64::MAX))
    });
    json(&found.await?)
}
