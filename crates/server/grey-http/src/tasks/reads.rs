//! The paths that a cached task has used outside of its inputs.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, ReadPath, TaskReads};
use grey_core::TaskId;
use grey_node::attempts::read_list::with_read_list;
use grey_server::node::Node;
use grey_server::retention::Class;
use grey_server::views;

use super::has_expired;
use crate::reply::{Refusal, json, value};

/// `GET /v1/tasks/{id}/reads`.
pub(crate) async fn list(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let (facts, attempt) = views::ended_attempt(&node.stored, task, None).await?;
    let what = format!("the list of the reads of task {task}");
    node.stored.retention.must_not_be_deleted(facts.job, &what)?;
    if has_expired(&node.stored, &facts, Class::Results) {
        return Err(node.stored.retention.not_retained(what, Class::Results).into());
    }
    let reads = attempt.result().and_then(|result| result.added.reads.as_ref());
    let Some(reads) = reads.filter(|_| facts.spec.is_watched() || !facts.spec.needs().isolation.is_full())
    else {
        let problem =
            Problem::new(ErrorCode::NotFound, format!("the reads of task {task} were not recorded"));
        return Err(problem.hint("run it to completion with --cache=refresh, without an image").into());
    };
    let paths = with_read_list(&node.stored.blobs, &reads.list, |list| {
        let shown = |(path, kind, size_bytes): (&[u8], &str, _)| ReadPath {
            path: String::from_utf8_lossy(path).into_owned(),
            kind: kind.to_owned(),
            size_bytes,
        };
        list.paths().map(shown).collect()
    });
    let paths =
        paths.await.map_err(|error| Problem::new(ErrorCode::NotFound, format!("task {task}: {error}")))?;
    json(&TaskReads { paths, not_cached: reads.not_cached.clone() })
}
