//! The use of resources by tasks.

use axum::extract::{Extension, Path, Query};
use axum::response::Response;
use grey_api::{TaskList, TaskStatus, TaskUsage};
use grey_core::{AttemptId, Epoch, TaskId};
use grey_server::auth::Principal;
use grey_server::history::reports::LastReport;
use grey_server::node::StoredWork;
use grey_server::problems::unreadable;
use grey_server::samples::shown;
use grey_server::views;

use super::{epoch, resources};
use crate::part::Part;
use crate::query::Parameters;
use crate::reply::{Refusal, json, value};

const MAX_BUSIEST: usize = 20;

/// `GET /v1/tasks/{id}/usage`.
pub(crate) async fn series(
    Part(stored_work): Part<StoredWork>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let latest = views::task_status(
        &stored_work,
        &views::facts(&stored_work, task).await?,
        &mut LastReport::default(),
    )?
    .attempt;
    let number = match epoch(&query)? {
        Some(number) if number == 0 || number > latest => {
            return Err(views::no_such("attempt", format!("{number} of task {task}")).into());
        }
        number => number.unwrap_or(latest),
    };
    let attempt = AttemptId { task, epoch: Epoch(number) };
    let stored = stored_work.records.series(attempt).map_err(|error| unreadable(&error))?;
    let series = stored.or_else(|| stored_work.samples.series(attempt)).unwrap_or_default();
    let stored = stored_work.records.gpu_series(attempt).map_err(|error| unreadable(&error))?;
    let of_gpus = stored.or_else(|| stored_work.samples.gpus.series(attempt)).unwrap_or_default();
    json(&TaskUsage {
        task: task.to_string(),
        attempt: number,
        samples: shown(&series).collect(),
        gpu_samples: of_gpus.samples.iter().map(views::gpus::shown_sample).collect(),
    })
}

/// `GET /v1/tasks/busiest`.
pub(crate) async fn busiest(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
) -> Result<Response, Refusal> {
    let mut tasks = Vec::new();
    for facts in
        views::facts_of_running(&stored.live, stored.samples.busiest(principal.scope()), MAX_BUSIEST).await?
    {
        let status = views::task_status(&stored, &facts, &mut LastReport::default())?;
        if status.usage.is_some() && tasks.iter().all(|listed: &TaskStatus| listed.id != status.id) {
            // A result shows its files to the reader, which this list does not record.
            tasks.push(TaskStatus { resources: Some(resources(&facts.spec)), result: None, ..status });
        }
    }
    json(&TaskList { tasks, next: None })
}
