//! The use of resources by a job, and its progress over time.

use std::sync::Arc;

use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem};
use grey_core::JobId;
use grey_node::clock::wall_ms;
use grey_node::spawn::spawn_blocking;
use grey_server::accounting::request_use::{job_gpus, job_usage, running_gpus};
use grey_server::auth::Principal;
use grey_server::node::Node;
use grey_server::views;

use crate::reply::{Refusal, json, value};

/// `GET /v1/jobs/{id}/usage`.
pub(crate) async fn usage(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let (info, groups) = views::groups(&node.stored, job).await?;
    let running = running_gpus(&node.stored, info.tasks, &groups).await?;
    let place = node.admission.reports.take(principal.scope()).await?;
    let records = node.stored.records.clone();
    let usage = spawn_blocking(move || {
        let _place = place;
        job_usage(&records, job, info.tasks, &groups, running)
    });
    json(&usage.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))??)
}

/// `GET /v1/jobs/{id}/gpus`. It reads no reports, so pages can ask for it at each update.
pub(crate) async fn gpus(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let (info, groups) = views::groups(&node.stored, job).await?;
    let running = running_gpus(&node.stored, info.tasks, &groups).await?;
    let records = node.stored.records.clone();
    let gpus = spawn_blocking(move || job_gpus(&records, info.tasks, &groups, running));
    json(&gpus.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))??)
}

/// `GET /v1/jobs/{id}/progress`.
pub(crate) async fn progress(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let live = node.live.control.find_live(move |state| state.jobs().get(&job).map(|job| job.counts));
    let (at_ms, counts) = match live.await? {
        Some(counts) => (wall_ms(), counts),
        None => {
            views::ended_job(&node.stored, job).await.map(|record| (record.ended_at_ms, record.counts))?
        }
    };
    json(&node.monitoring.over_time.progress(job, at_ms, &counts))
}
