//! The description that a client has stored with a job.

use axum::extract::Path;
use axum::response::Response;
use grey_api::JobDescription;
use grey_core::JobId;
use grey_server::node::StoredWork;
use grey_server::views;

use crate::part::Part;
use crate::reply::{Refusal, json, value};

/// `GET /v1/jobs/{id}/description`.
pub(crate) async fn show(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let (tasks, _) = views::tasks_of_job(&stored, id).await?;
    let first = views::facts(&stored, tasks.first).await?;
    json(&JobDescription { description: first.spec.job_settings().description.map(ToString::to_string) })
}
