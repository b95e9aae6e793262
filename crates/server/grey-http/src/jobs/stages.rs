//! Stages of a job, with their progress.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{JobStages, StageStatus};
use grey_core::{Broken, Flow, JobId, Stage, StageProgress, TaskRange};
use grey_server::node::{Node, StoredWork};
use grey_server::problems::unreadable;
use grey_server::views;
use grey_server::views::task_filter;
use grey_server::views::task_filter::SEARCH_TIME;

use crate::reply::{Refusal, json, value};

/// A stage whose unsuccessful tasks are not yet told apart. The state of a flow does not tell a failure from a cancel.
struct Draft {
    status: StageStatus,
    tasks: TaskRange,
    /// The tasks that have failed or are cancelled, if their number is known without reading history.
    unsuccessful: Option<u64>,
}

impl Draft {
    fn new(
        stage: &Stage,
        name: String,
        state: &str,
        completed: Option<u64>,
        unsuccessful: Option<u64>,
    ) -> Draft {
        let status = StageStatus {
            name,
            first_task: stage.tasks.first.to_string(),
            tasks: stage.tasks.count.into(),
            completed,
            failed: None,
            cancelled: None,
            state: state.to_owned(),
            after: stage.after.clone(),
        };
        Draft { status, tasks: stage.tasks, unsuccessful }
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
fn live(stage: &Stage, name: String, progress: Option<&StageProgress>) -> Draft {
    let all = u64::from(stage.tasks.count);
    let unfinished = progress.map_or(0, |progress| progress.unfinished);
    let state = match progress {
        Some(StageProgress { broken: Some(broken), .. }) => broken_state(*broken),
        Some(progress) if progress.waiting => "waiting",
        _ if unfinished > 0 => "active",
        _ => "completed",
    };
    let unsuccessful = match progress {
        _ if state == "cancelled" => Some(unfinished),
        // Below feature level 35, a stage does not count them.
        Some(StageProgress { broken: Some(Broken::Own | Broken::AfterItem(_)), added, .. }) => {
            added.unsuccessful
        }
        Some(progress) => Some(progress.added.unsuccessful.unwrap_or(0)),
        None => Some(0),
    };
    Draft::new(stage, name, state, Some(all.saturating_sub(unfinished)), unsuccessful)
}

/// A stage of an ended job.
fn ended(stage: &Stage, name: String, broken: Option<Broken>, is_gang: bool) -> Draft {
    let all = u64::from(stage.tasks.count);
    let Some(state) = broken.map(broken_state) else {
        return Draft::new(stage, name, "completed", Some(all), Some(0));
    };
    // The members of a gang end alike, even if the attempts of some have succeeded.
    if state == "cancelled" || is_gang {
        return Draft::new(stage, name, state, Some(0), Some(all));
    }
    Draft::new(stage, name, state, None, None)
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
        return json(&JobStages { stages: counted(&node.stored, id, stages).await? });
    }
    let record = views::ended_job(&node.stored, id).await?;
    let flow = node.stored.records.flow(id).map_err(|error| unreadable(&error))?;
    let mut stages = Vec::new();
    if let Some(kept) = flow {
        for (number, stage) in kept.flow.stages.iter().enumerate() {
            let spec = record.spec(stage.tasks.first);
            let name = spec.map_or_else(String::new, |spec| spec.name.clone());
            let is_gang = spec.is_some_and(|spec| spec.options.gang.is_some());
            stages.push(ended(stage, name, kept.broken.get(number).copied().flatten(), is_gang));
        }
    }
    json(&JobStages { stages: counted(&node.stored, id, stages).await? })
}

/// Counts the failed and the cancelled tasks of each stage, as far as that is possible within [`SEARCH_TIME`].
async fn counted(stored: &StoredWork, job: JobId, drafts: Vec<Draft>) -> Result<Vec<StageStatus>, Refusal> {
    let deadline = Instant::now() + SEARCH_TIME;
    let (_, counts) = views::tasks_of_job(stored, job).await?;
    // The tasks that no stage has claimed yet. Once one of the numbers is 0, no stage needs a search.
    let mut failed_left = counts.failed;
    let mut cancelled_left = counts.cancelled;
    for draft in drafts.iter().filter(|draft| draft.status.state == "cancelled") {
        cancelled_left = cancelled_left.saturating_sub(draft.unsuccessful.unwrap_or(0));
    }
    let mut stages = Vec::new();
    for Draft { mut status, tasks, mut unsuccessful } in drafts {
        if status.completed.is_none() {
            unsuccessful = task_filter::count_without_success(stored, tasks, deadline).await?;
            status.completed = unsuccessful.map(|unsuccessful| status.tasks.saturating_sub(unsuccessful));
        }
        status.failed = match unsuccessful {
            _ if status.state != "failed" || failed_left == 0 => Some(0),
            None => None,
            Some(unsuccessful) if cancelled_left == 0 => Some(unsuccessful),
            Some(unsuccessful) => {
                task_filter::count_failed(stored, job, tasks, failed_left.min(unsuccessful), deadline).await?
            }
        };
        status.cancelled = unsuccessful.zip(status.failed).map(|(all, failed)| all.saturating_sub(failed));
        if status.state == "failed" {
            failed_left = failed_left.saturating_sub(status.failed.unwrap_or(0));
            cancelled_left = cancelled_left.saturating_sub(status.cancelled.unwrap_or(0));
            if status.failed == Some(0) && counts.cancelled > 0 {
                "cancelled".clone_into(&mut status.state);
            }
        }
        stages.push(status);
    }
    Ok(stages)
}

#[cfg(test)]
mod tests {
    use grey_core::TaskId;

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
            let status = live(&stage, "a".to_owned(), progress.as_ref()).status;
            assert_eq!((status.state.as_str(), status.completed), expected);
        }
        assert_eq!(ended(&stage, String::new(), None, false).status.completed, Some(10));
        assert_eq!(ended(&stage, String::new(), Some(Broken::Own), false).status.completed, None);
        assert_eq!(ended(&stage, String::new(), Some(Broken::Own), true).status.completed, Some(0));
    }
}
