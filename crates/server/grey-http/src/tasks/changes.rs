//! The paths that a task has removed, and the modification times of its output files.

use axum::extract::{Path, Query};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use grey_api::{ErrorCode, Problem};
use grey_core::limits::FILE_LIST_BYTES;
use grey_core::{Content, TaskId};
use grey_node::blobs::directories;
use grey_server::node::StoredWork;
use grey_server::retention::Class;
use grey_server::views;

use super::{epoch, has_expired};
use crate::part::Part;
use crate::query::Parameters;
use crate::reply::{Refusal, value};

/// `GET /v1/tasks/{id}/changes`.
pub(crate) async fn read(
    Part(stored_work): Part<StoredWork>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let (facts, attempt) = views::attempt_with_files(&stored_work, task, epoch(&query)?).await?;
    let what = format!("the list of the changes of task {task}");
    stored_work.retention.must_not_be_deleted(facts.job, &what)?;
    if has_expired(&stored_work, &facts, Class::Results) {
        return Err(stored_work.retention.not_retained(what, Class::Results).into());
    }
    let list = match attempt.run().and_then(|(run, _)| run.finished.result.added.changes.as_deref()) {
        None => {
            let problem = Problem::new(ErrorCode::NotFound, format!("task {task} has no list of changes"));
            return Err(problem.hint("submit it with `list_changes`").into());
        }
        Some(Content::Inline(bytes)) => Bytes::from(bytes.clone()),
        Some(stored) => directories::read(&stored_work.blobs, &stored.digest(), FILE_LIST_BYTES)
            .await
            .map_err(|error| Problem::new(ErrorCode::Internal, format!("{what} cannot be read: {error}")))?,
    };
    Ok(([(CONTENT_TYPE, "application/octet-stream")], list).into_response())
}
