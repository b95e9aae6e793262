//! Stages of a job, with their progress.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{JobStages, StageStatus};
use grey_core::{Broken, Flow, JobId, Stage, StageProgress, TaskId};
use grey_server::node::{Node, StoredWork};
use grey_server::problems::unreadable;
use grey_server::views;
use grey_server::views::task_filter;
use grey_server::views::task_filter::SEARCH_TIME;

use crate::reply::{Refusal, json, value};

fn status(stage: &Stage, name: String, state: &str, completed: Option<u64>) -> StageStatus {
    StageStatus {
        name,
        first_task: stage.tasks.first.to_string(),
        tasks: stage.tasks.count.into(),
        completed,
        state: state.to_owned(),
        after: stage.after.clone(),
    }
}

/// The state of a stage that cannot be completed.
fn broken_state(broken: Broken) -> &'static str {
    match broken {
        Broken::Own | Broken::AfterItem(_) | Broken::Partial(_) => "failed",
        Broken::After(_) | Broken::NoItems(_) => "cancelled",
    }
}

/// A stage of a live job.
fn live(stage: &Stage, name: String, progress: Option<&StageProgress>) -> StageStatus {
    let all = u64::from(stage.tasks.count);
    let unfinished = progress.map_or(0, |progress| progress.unfinished);
    let state = match progress {
        Some(StageProgress { broken: Some(broken), .. }) => broken_state(*broken),
        Some(progress) if progress.waiting => "waiting",
        _ if unfinished > 0 => "active",
        _ => "completed",
    };
    status(stage, name, state, Some(all.saturating_sub(unfinished)))
}

/// A stage of an ended job.
fn ended(stage: &Stage, name: String, broken: Option<Broken>) -> StageStatus {
    let completed = broken.is_none().then_some(stage.tasks.count.into());
    status(stage, name, broken.map_or("completed", broken_state), completed)
}

/// `GET /v1/jobs/{id}/stages`.
pub(crate) async fn list(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let found = node.live.control.find_live(move |state| {
        state.jobs().get(&id)?;
        let stages = state.flow(id).map_or(&[][..], |flow: &Arc<Flow>| flow.stages.as_slice());
        let status = |stage: &Arc<Stage>| {
            let first = stage.tasks.first;
            let name = state.spec(first).map_or_else(String::new, |spec| spec.name.clone());
            live(stage, name, state.stage_progress(first))
        };
        Some(stages.iter().map(status).collect::<Vec<_>>())
    });
    if let Some(stages) = found.await? {
        return json(&JobStages { stages: with_cancelled(&node.stored, id, stages).await? });
    }
    let record = views::ended_job(&node.stored, id).await?;
    let flow = node.stored.records.flow(id).map_err(|error| unreadable(&error))?;
    let mut stages = Vec::new();
    if let Some(kept) = flow {
        for (number, stage) in kept.flow.stages.iter().enumerate() {
            let name = record.spec(stage.tasks.first).map_or_else(String::new, |spec| spec.name.clone());
            stages.push(ended(stage, name, kept.broken.get(number).copied().flatten()));
        }
    }
    json(&JobStages { stages: with_cancelled(&node.stored, id, stages).await? })
}

/// Marks the stages as `cancelled` that have no failed task. The state of a flow does not tell a failure from a cancel.
async fn with_cancelled(
    stored: &StoredWork,
    job: JobId,
    mut stages: Vec<StageStatus>,
) -> Result<Vec<StageStatus>, Refusal> {
    if stages.iter().all(|stage| stage.state != "failed") {
        return Ok(stages);
    }
    let (_, counts) = views::tasks_of_job(stored, job).await?;
    if counts.cancelled == 0 {
        return Ok(stages);
    }
    // No task from the first one of the current stage up to `searched` has failed.
    let (begun, mut searched) = (Instant::now(), (counts.failed == 0).then_some(TaskId(u64::MAX)));
    for stage in stages.iter_mut().filter(|stage| stage.state == "failed") {
        let first: TaskId = value("first_task", &stage.first_task)?;
        if searched.is_none_or(|searched| searched < first) && begun.elapsed() < SEARCH_TIME {
            let (found, next) = task_filter::page(stored, job, first, 1, "failed").await?;
            searched = found.first().map(|facts| facts.task).or(next).or(Some(TaskId(u64::MAX)));
        }
        if searched.is_some_and(|searched| searched.0 >= first.0.saturating_add(stage.tasks)) {
            "cancelled".clone_into(&mut stage.state);
        }
    }
    Ok(stages)
}

#[cfg(test)]
mod tests {
    use grey_core::TaskRange;

    use super::*;

    #[test]
    fn stage_state_follows_from_its_progress() {
        let tasks = TaskRange { first: TaskId(3), count: 10 };
        let stage = Stage { tasks, after: vec![0], inputs: Vec::new(), items: None };
        let progress = |unfinished, waiting, broken| {
            Some(StageProgress {
                added: Default::default(),
                job: JobId(1),
                tasks,
                unfinished,
                waiting,
                broken,
            })
        };
        for (progress, expected) in [
            (progress(10, true, None), ("waiting", Some(0))),
            (progress(4, false, None), ("active", Some(6))),
            (progress(0, false, None), ("completed", Some(10))),
            (progress(1, false, Some(Broken::Own)), ("failed", Some(9))),
            (progress(10, true, Some(Broken::After(0))), ("cancelled", Some(0))),
        ] {
            let status = live(&stage, "a".to_owned(), progress.as_ref());
            assert_eq!((status.state.as_str(), status.completed), expected);
        }
        assert_eq!(ended(&stage, String::new(), None).completed, Some(10));
        assert_eq!(ended(&stage, String::new(), Some(Broken::Own)).completed, None);
    }
}
