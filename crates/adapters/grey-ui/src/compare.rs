//! The table of `grey job compare` for chosen jobs, with sorting, paging and a plot.

mod axis;
pub(crate) mod cells;
mod plot;
pub(crate) mod view;

use std::collections::BTreeSet;

use askama::Template;
use axum::response::Response;
use grey_api::comparison::{ColumnKind, RecentRuns, Row, Table, TableError, runs_of};
use grey_api::reruns::JobSet;
use grey_api::{ErrorCode, Problem, Run, calls};

use self::cells::Cells;
use self::plot::Plot;
use self::view::View;
use crate::chrome::{Chrome, page};
use crate::jobs::title_of;
use crate::query::Parameters;
use crate::session::{Failure, Session, id};
use crate::text::{count, number};

/// Rows on a page.
const ROWS_SHOWN: usize = 50;
/// The most jobs that a URL names. Filters choose any number.
const MAX_NAMED_JOBS: usize = 200;

impl From<TableError> for Failure {
    fn from(error: TableError) -> Failure {
        match error {
            TableError::Client(error) => error.into(),
            other => Failure(Problem::new(ErrorCode::OutOfBounds, other.to_string())),
        }
    }
}

/// The runs of a view, and what the page says about their choice.
#[derive(Default)]
struct Chosen {
    runs: Vec<Run>,
    /// The id and the title of each job that the URL names.
    jobs: Vec<(String, String)>,
    /// Whether the filters match older jobs beyond the limit.
    has_more_jobs: bool,
    /// Cache hits that are left out, because they repeat other rows.
    repeats: usize,
}

impl Chosen {
    async fn of(session: &Session, view: &View) -> Result<Chosen, Failure> {
        if view.jobs.is_empty() {
            let recent =
                RecentRuns::of(&session.client, &view.filters.jobs(), None, view.limit(), &view.metrics)
                    .await?;
            let RecentRuns { runs, has_more_jobs, repeats } = recent;
            return Ok(Chosen { runs, jobs: Vec::new(), has_more_jobs, repeats });
        }
        if view.jobs.len() > MAX_NAMED_JOBS {
            let problem = Problem::new(
                ErrorCode::OutOfBounds,
                format!("the URL names more than {MAX_NAMED_JOBS} jobs"),
            );
            return Err(Failure(problem.hint("choose them with the filters of the list of jobs")));
        }
        let mut chosen = Chosen::default();
        let mut sets = Vec::new();
        for job in &view.jobs {
            let job = session.call(calls::get_job(id(job, 'j', "job")?)).await?;
            sets.push(JobSet::of(&session.client, &job).await?);
            chosen.jobs.push((job.id.clone(), title_of(&job)));
        }
        // A job and its rerun have the same set.
        let mut seen = BTreeSet::new();
        for runs in runs_of(&session.client, &sets, &view.metrics).await? {
            chosen.runs.extend(runs.into_iter().filter(|run| seen.insert(run.task.id.clone())));
        }
        Ok(chosen)
    }
}

/// The rows on this page, and the ways to the others.
struct Pager {
    /// Such as `51 to 100 of 120`.
    text: String,
    /// Name and address of the pages that exist.
    links: Vec<(&'static str, String)>,
}

impl Pager {
    fn new(view: &View, rows: usize) -> Option<Pager> {
        let last = rows.div_ceil(ROWS_SHOWN);
        if last < 2 {
            return None;
        }
        let address = |page| View { page, ..view.clone() }.address() + "#runs";
        let mut links = Vec::new();
        if view.page > 1 {
            links.extend([("First", address(1)), ("Previous", address(view.page - 1))]);
        }
        if view.page < last {
            links.extend([("Next", address(view.page + 1)), ("Last", address(last))]);
        }
        let from = (view.page - 1) * ROWS_SHOWN + 1;
        let until = rows.min(view.page * ROWS_SHOWN);
        let [from, until, rows] = [from, until, rows].map(|row| number(row as u64));
        Some(Pager { text: format!("{from} to {until} of {rows}"), links })
    }
}

#[derive(Template)]
#[template(path = "compare.html")]
struct ComparePage {
    chrome: Chrome,
    view: View,
    /// The id and the title of each job that the URL names.
    jobs: Vec<(String, String)>,
    has_more_jobs: bool,
    /// Sentences about what the page leaves out, or could not do.
    notes: Vec<String>,
    /// The number of runs in words; `None` without any.
    runs: Option<String>,
    has_metrics: bool,
    plot: Option<Plot>,
    cells: Cells,
    pager: Option<Pager>,
}

/// `GET /ui/compare`.
pub(crate) async fn show(session: Session, parameters: Parameters) -> Result<Response, Failure> {
    let mut view = View::new(&parameters);
    let (user, chosen) = tokio::try_join!(session.user(), Chosen::of(&session, &view))?;
    let mut chrome = Chrome::new("Compare runs", "jobs", user);
    if chosen.runs.iter().any(|run| !run.task.ended()) {
        chrome = chrome.live("/ui/live").costly();
    }
    let mut notes = Vec::new();
    if chosen.repeats > 0 {
        notes.push(format!(
            "Left out: {} with the result of another row.",
            count(chosen.repeats as u64, "cache hit")
        ));
    }
    let mut table = Table::of(chosen.runs.into_iter().map(Row::from).collect())?;
    let rows = table.rows.len();
    // Before the sort, so that the plot stays the same in every order of the rows.
    let plot = Plot::new(&table, &view);
    // A metric may be missing only because no task has finished yet, so the page still shows the table.
    if let Err(error) = table.sort(view.sort.as_slice(), view.is_reversed) {
        notes.push(format!("The rows are not sorted: {error}"));
    }
    view.page = view.page.clamp(1, rows.div_ceil(ROWS_SHOWN).max(1));
    Ok(page(&ComparePage {
        chrome,
        jobs: chosen.jobs,
        has_more_jobs: chosen.has_more_jobs,
        notes,
        runs: (rows > 0).then(|| count(rows as u64, "run")),
        has_metrics: table.place_of_kind(ColumnKind::Metric).is_some(),
        plot,
        cells: Cells::new(&table, &view, (view.page - 1) * ROWS_SHOWN, ROWS_SHOWN),
        pager: Pager::new(&view, rows),
        view,
    }))
}
