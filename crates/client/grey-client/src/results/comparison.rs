//! Chooses the runs of `grey job compare`, for the command line and for Python.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::Run;
use grey_api::comparison::{RECENT_JOBS, RecentRuns, Row, Table, TableError, runs_of};
use grey_proof::Digest;
use grey_request::PROJECT_LABEL;
use serde::Deserialize;

use crate::connection::job_filters::JobFilters;
use crate::connection::names::{Names, Purpose, Selection};
use crate::environment::find_defaults;
use crate::error::Error;
use crate::{Progress, harmless};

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
        let limit = self.limit.unwrap_or(RECENT_JOBS);
        let before = filters.before.take();
        let recent =
            RecentRuns::of(client, &filters.request(), before.as_deref(), limit, &self.metrics).await?;
        if recent.runs.is_empty() && project.is_some() {
            reporter.note("no job from this directory's project matches; --all-projects includes the others");
        }
        if recent.has_more_jobs {
            reporter.note(&format!("these are the latest {limit} job(s); --limit 0 includes all"));
        }
        if recent.repeats > 0 {
            reporter.note(&format!("{} cache hit(s) repeat other rows, and are left out", recent.repeats));
        }
        Ok(recent.runs)
    }
}
