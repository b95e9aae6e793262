//! Data sets of tenants.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use grey_api::DataList;
use grey_request::{DataName, refuse};
use grey_server::auth::{self, Principal};
use grey_server::data_sets::{self, Numbered, shown};
use grey_server::node::Node;

use super::schedules::tenant_of;
use crate::query::Parameters;
use crate::reply::{Refusal, json, parse, whole};
use crate::tasks::outputs::directory_archive;

fn data_name(text: &str) -> Result<DataName, Refusal> {
    text.parse::<DataName>().map_err(|error| Refusal(refuse("data", error.to_string())))
}

fn listed(name: &str, versions: &[Numbered]) -> DataList {
    DataList { versions: versions.iter().map(|(number, row)| shown(name, *number, &row.content)).collect() }
}

/// `GET /v1/data`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let latest = data_sets::list(&node.live, tenant).await?;
    let versions = latest.iter().map(|(name, (number, row))| shown(name, *number, &row.content)).collect();
    json(&DataList { versions })
}

/// `POST /v1/data`.
pub(crate) async fn add(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request = parse(&whole(body)?, "the data set")?;
    let tenant = query.get("tenant").map(String::as_str);
    let submitter = auth::submitter_of(&node.live.membership(), &principal, tenant)?;
    json(&data_sets::add(&node, &submitter, request).await?)
}

/// `GET /v1/data/{data}`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(text): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let wanted = data_name(&text)?;
    let (number, row) = data_sets::version(&node.live, tenant, &wanted).await?;
    json(&shown(&wanted.name, number, &row.content))
}

/// `GET /v1/data/{data}/versions`.
pub(crate) async fn versions(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(text): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let wanted = data_name(&text)?;
    json(&listed(&wanted.name, &data_sets::versions(&node.live, tenant, &wanted).await?))
}

/// `GET /v1/data/{data}/files`.
pub(crate) async fn files(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(text): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let wanted = data_name(&text)?;
    let (_, row) = data_sets::version(&node.live, tenant, &wanted).await?;
    directory_archive(&node, &row.content.directory, &format!("the data set {wanted}")).await
}

/// `DELETE /v1/data/{data}`.
pub(crate) async fn delete(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(text): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = tenant_of(&node.live, &principal, &query)?;
    let wanted = data_name(&text)?;
    json(&listed(&wanted.name, &data_sets::delete(&node.stored, &principal, tenant, &wanted).await?))
}
