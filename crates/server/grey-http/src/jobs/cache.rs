//! The use of the result cache by a whole job, before its submission and after it.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::DryRunRequest;
use grey_core::validate;
use grey_request::{listed, rejected};
use grey_server::auth::Principal;
use grey_server::cache::Selections;
use grey_server::node::Node;
use grey_server::provenance::on_thread;
use grey_server::submission::prepared;
use grey_server::{auth, cache};

use crate::reply::{Refusal, json, parse, value, whole};

pub(crate) const DRY_RUN_PATH: &str = "/v1/cache/dry-run";

/// `GET /v1/jobs/{id}/cache`.
pub(crate) async fn summary(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    json(&cache::summary(&node, value("id", &id)?).await?)
}

/// `POST /v1/cache/dry-run`.
pub(crate) async fn dry_run(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let DryRunRequest { job, lists } = parse(&whole(body)?, "the dry run")?;
    let (fields, groups) = listed(job)?;
    let (user, _) =
        auth::submitter_and_suspension(&node.live.membership(), &principal, fields.tenant.as_deref())?;
    let (mut submission, _) = prepared(&node, &user, None, fields, groups).await?;
    validate::submission(&submission).map_err(|rejection| rejected(&rejection))?;
    let read = node.live.control.read_with_history(move |state| {
        let selections = submission.groups.iter_mut().map(|group| {
            state.admit(user.id, user.least_isolation, &mut group.spec);
            Selections::of(state, user.id, &group.spec)
        });
        (selections.collect::<Vec<_>>(), submission)
    });
    let (selections, submission) = read.await?;
    json(&on_thread(&node, move |node| cache::dry_run(node, &submission, &selections, &lists)).await?)
}
