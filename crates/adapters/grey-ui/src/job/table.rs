//! The first rows of a job's table of runs. The page of the comparison has all of them.

use grey_api::comparison::{ColumnKind, Row, Table, runs_of};
use grey_api::reruns::JobSet;
use grey_api::{JobStatus, TaskStatus};

use crate::compare::cells::Cells;
use crate::compare::view::View;
use crate::session::Session;

const ROWS_SHOWN: usize = 10;
/// A running job's page loads itself every second, so it reads the runs only of a job with at most this many tasks.
const MAX_TASKS: u32 = 500;

pub(super) struct FirstRuns {
    pub(super) view: View,
    /// `None` if the job is too large, or its outputs cannot be read now.
    pub(super) cells: Option<Cells>,
}

/// Whether a task has a parameter, or a file that may have metrics.
fn may_be_run(task: &TaskStatus) -> bool {
    task.item.is_some()
        || task.result.as_ref().is_some_and(|result| !result.files.is_empty() || result.directory.is_some())
}

async fn table_of(session: &Session, set: &JobSet) -> Option<Table> {
    let runs = runs_of(&session.client, std::slice::from_ref(set), &[]).await.ok()?;
    Table::of(runs.into_iter().flatten().map(Row::from).collect()).ok()
}

impl FirstRuns {
    /// The runs of a sweep, or of a job with metrics. `listed` are the tasks that the page has read already.
    pub(super) async fn of(
        session: &Session,
        job: &JobStatus,
        set: &JobSet,
        listed: &[TaskStatus],
    ) -> Option<FirstRuns> {
        let is_sweep = listed.iter().any(|task| task.item.is_some());
        let mut table = None;
        if job.tasks <= MAX_TASKS && listed.iter().any(may_be_run) {
            table = table_of(session, set).await;
        }
        let has_metrics = table.as_ref().is_some_and(|table| {
            [ColumnKind::Metric, ColumnKind::Problem]
                .into_iter()
                .any(|kind| table.place_of_kind(kind).is_some())
        });
        if !is_sweep && !has_metrics {
            return None;
        }
        let view = View::of_job(&job.id);
        Some(FirstRuns { cells: table.map(|table| Cells::new(&table, &view, 0, ROWS_SHOWN)), view })
    }
}
