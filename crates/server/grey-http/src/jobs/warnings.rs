//! The successful tasks of a job whose results may be incomplete, or whose new files were dropped.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::JobWarnings;
use grey_core::{AttemptResult, ExecutorKind, TaskId, TaskSpec};
use grey_server::history::reports::Attempt;
use grey_server::node::Node;
use grey_server::views::{result_notes, successes};

use crate::reply::{Refusal, json, value};

const MAX_MESSAGES: usize = 3;

/// `GET /v1/jobs/{id}/warnings`.
pub(crate) async fn show(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let runs_a_program = |spec: &TaskSpec| spec.executor == ExecutorKind::Process;
    let (found, is_partial) = successes::search(&node, value("id", &id)?, runs_a_program, add).await?;
    json(&JobWarnings { is_partial, ..found })
}

fn add(found: &mut JobWarnings, task: TaskId, _: &TaskSpec, attempt: &Attempt) {
    let has_loss =
        |result: &&AttemptResult| result_notes(result).iter().any(|note| note.kind.is_incomplete());
    let Some(result) = attempt.result().filter(has_loss) else { return };
    found.tasks += 1;
    if found.messages.len() < MAX_MESSAGES && found.messages.values().all(|known| *known != result.message) {
        found.messages.insert(task.to_string(), result.message.clone());
    }
}
