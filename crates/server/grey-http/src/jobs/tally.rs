//! The submitter's own count of the work of a job.

use axum::body::Bytes;
use axum::extract::Path;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, JobTally};
use grey_core::{Command, JobId, SetTally, WorkTally};
use grey_request::rejected;
use grey_server::node::StoredWork;
use grey_server::views;

use super::has_ended;
use crate::part::Part;
use crate::reply::{Refusal, json, parse, value, whole};

/// `POST /v1/jobs/{id}/tally`.
pub(crate) async fn set(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let request: JobTally = parse(&whole(body)?, "the tally")?;
    let live = stored.live.control.find_live(move |state| state.jobs().get(&job).map(|job| job.info.tenant));
    let Some(tenant) = live.await? else {
        views::ended_job(&stored, job).await?;
        return Err(has_ended("job", job));
    };
    let parts = request.parts.iter().map(|part| (part.name.clone(), part.completed, part.failed)).collect();
    let tally = WorkTally { unit: request.unit.clone(), parts, spare_tasks: request.spare_tasks };
    let command = SetTally { tenant, job, tally };
    command.check().map_err(|rejection| rejected(&rejection))?;
    match stored.live.control.propose(Command::SetTally(command)).await {
        Ok(_) => json(&request),
        // The job was live a moment ago.
        Err(problem) if problem.code == ErrorCode::NotFound => Err(has_ended("job", job)),
        Err(problem) => Err(Refusal(problem)),
    }
}
