//! `grey job compare`: one table of runs.

use std::path::Path;

use grey_client::connection::names::Names;
use grey_client::error::Error;
use grey_client::results::comparison::Choice;

use super::FilterArguments;
use crate::cli::output::Output;
use crate::cli::output::runs::TableArguments;

/// Arguments of `grey job compare`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey job compare --sort loss                      the recent jobs of this project
  grey job compare j7 j9/fit --sort auc --reverse   one job, and one stage of another
  grey job compare --name train --csv > runs.csv

Metrics are the numbers in each metrics.json among the output files of a task, and in the files that it names with
--metrics. A `-` is a missing value, and a `+` behind a commit means that the job's files differed from it.")]
pub struct CompareArguments {
    /// Jobs, such as j17 or their names, or some of their tasks as JOB/STAGE [default: this project's recent jobs]
    #[arg(value_name = "JOB")]
    jobs: Vec<String>,
    #[command(flatten, next_help_heading = "Table")]
    table: TableArguments,
    /// Also read the metrics in the output files whose paths end like this; may be repeated
    #[arg(long, value_name = "PATTERN", help_heading = "Table")]
    metrics: Vec<String>,
    /// Also jobs that were submitted from other directories
    #[arg(long, help_heading = "Filters")]
    all_projects: bool,
    #[command(flatten)]
    filters: FilterArguments,
    /// Maximum number of jobs; 0 for all [default: 100]
    #[arg(long, help_heading = "Pages")]
    limit: Option<u64>,
}

pub(super) async fn compare(
    arguments: &CompareArguments,
    names: Names<'_>,
    output: &Output,
) -> Result<u8, Error> {
    let choice = Choice {
        jobs: arguments.jobs.clone(),
        filters: arguments.filters.filters()?,
        limit: arguments.limit,
        all_projects: arguments.all_projects,
        metrics: arguments.metrics.clone(),
        sort: arguments.table.sort.clone(),
        reverse: arguments.table.reverse,
    };
    let table = choice.table(names, Path::new(".")).await?;
    arguments.table.print(&table, output).map(|()| 0)
}
