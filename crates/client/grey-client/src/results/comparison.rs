//! Chooses the runs of `grey job compare`, for the command line and for Python.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::comparison::{Row, Table, TableError, runs_of, sets_of};
use grey_api::{Client, JobStatus, Run, VERIFIES_LABEL};
use grey_proof::Digest;
use grey_request::PROJECT_LABEL;
use serde::Deserialize;

use crate::connection::job_filters::JobFilters;
use crate::connection::names::{Names, Purpose, Selection};
use crate::environment::find_defaults;
use crate::error::Error;
use crate::{Progress, Reporter, harmless};

/// The number of recent jobs without a limit.
pub const RECENT_JOBS: u64 = 100;
const PAGE_JOBS: u64 = 1_000;
const MAX_NAME_CHARS: usize = 24;

/// The value of the label of a project's jobs. The name is for people, and the digest tells equal names apart.
pub fn key_of_project(real_path: &Path) -> String {
    let name = real_path.file_name().unwrap_or_default().to_string_lossy();
    let name = String::from_iter(name.chars().filter(|letter| !letter.is_control()).take(MAX_NAME_CHARS));
    format!("{name}-{:.8}", Digest::of(real_path.as_os_str().as_encoded_bytes()).to_string())
}

/// The runs that a user wants to compare, and their order.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Choice {
    /// Ids or names of jobs, also with a stage or an item. Without any, the filters choose recent jobs.
    pub jobs: Vec<String>,
    pub filters: JobFilters,
    /// The most recent jobs; 0 for all.
    pub limit: Option<u64>,
    pub all_projects: bool,
    /// Patterns of further files with metrics.
    pub metrics: Vec<String>,
    pub sort: Vec<String>,
    pub reverse: bool,
}

impl From<TableError> for Error {
    fn from(error: TableError) -> Error {
        match error {
            TableError::Client(error) => error.into(),
            other => Error::usage(harmless(&other.to_string())),
        }
    }
}

impl Choice {
    /// The table. `directory` lies in the project whose jobs it has by default.
    pub async fn table(&self, names: Names<'_>, directory: &Path) -> Result<Table, Error> {
        let has_filters = self.filters != JobFilters::default() || self.limit.is_some() || self.all_projects;
        if !self.jobs.is_empty() && has_filters {
            return Err(Error::usage("filters choose among recent jobs, so they exclude named ones"));
        }
        let runs = async {
            if self.jobs.is_empty() { self.recent(names, directory).await } else { self.named(names).await }
        };
        let runs = names.reporter.during("reading the runs", runs).await?;
        let mut table = Table::of(runs.into_iter().map(Row::from).collect())?;
        // An empty table has no metrics, whatever the user will measure.
        if !table.rows.is_empty() {
            table.sort(&self.sort, self.reverse)?;
        }
        Ok(table)
    }

    async fn named(&self, names: Names<'_>) -> Result<Vec<Run>, Error> {
        let mut selections = Vec::new();
        for name in &self.jobs {
            selections.push(names.selection(Some(name), Purpose::Read).await?);
        }
        let sets = Vec::from_iter(selections.iter().map(Selection::jobs));
        let mut seen = BTreeSet::new();
        let mut all = Vec::new();
        for (runs, selection) in
            runs_of(names.client, &sets, &self.metrics).await?.into_iter().zip(&selections)
        {
            all.extend(
                runs.into_iter().filter(|run| selection.has(&run.task) && seen.insert(run.task.id.clone())),
            );
        }
        Ok(all)
    }

    async fn recent(&self, names: Names<'_>, directory: &Path) -> Result<Vec<Run>, Error> {
        let Names { client, reporter, .. } = names;
        let mut filters = self.filters.clone();
        let project = if self.all_projects { None } else { find_defaults(directory, false, reporter)? };
        if let Some(project) = &project {
            filters.labels.push(format!("{PROJECT_LABEL}={}", key_of_project(project.root())));
        }
        let jobs = list(client, &filters, self.limit.unwrap_or(RECENT_JOBS), reporter).await?;
        if jobs.is_empty() && project.is_some() {
            reporter.note("no job from this directory's project matches; --all-projects includes the others");
        }
        let mut runs = runs_of(client, &sets_of(&jobs), &self.metrics).await?.concat();
        // A refined sweep would show its old rows twice, and an average over seeds would count them twice.
        let count = runs.len();
        let mut origins = BTreeSet::new();
        runs.retain(|run| {
            let origin = run.task.last_result().and_then(|result| result.cached_from.as_ref());
            origins.insert(origin.unwrap_or(&run.task.id).clone())
        });
        if runs.len() < count {
            reporter
                .note(&format!("{} cache hit(s) repeat other rows, and are left out", count - runs.len()));
        }
        Ok(runs)
    }
}

/// The latest jobs that match, without the re-executions that the cluster has submitted.
async fn list(
    client: &Client,
    filters: &JobFilters,
    limit: u64,
    reporter: &dyn Reporter,
) -> Result<Vec<JobStatus>, Error> {
    let mut jobs = Vec::new();
    let mut filters = filters.clone();
    loop {
        let left = if limit == 0 { PAGE_JOBS } else { limit - jobs.len() as u64 };
        let page = client.call(filters.request().limit(left.min(PAGE_JOBS))).await?;
        jobs.extend(page.jobs.into_iter().filter(|job| !job.labels.contains_key(VERIFIES_LABEL)));
        let Some(next) = page.next else { return Ok(jobs) };
        if limit > 0 && jobs.len() as u64 >= limit {
            reporter.note(&format!("these are the latest {limit} job(s); --limit 0 includes all"));
            return Ok(jobs);
        }
        filters.before = Some(next);
    }
}
