//! One table of runs: a row for each task, with the settings in which it differs from the others, and its metrics.
//! The command line, Python, the web page and `grey verify` all show this table.

mod fetch;
mod recent;
mod settings;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use fetch::{runs_of, sets_of};
use grey_variables::shell::{Meaning, is_credential, meaning};
pub use recent::{RECENT_JOBS, RecentRuns};
pub use table::{Column, ColumnKind, Record, Table, rounded};

use crate::{ClientError, Metric, Run};

/// The most rows of a table.
pub const MAX_ROWS: usize = 200_000;
/// The most cells of a table.
pub const MAX_CELLS: usize = 20_000_000;

/// The reason why there is no table.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The cluster has refused, or cannot be reached.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// There are more than [`MAX_ROWS`] tasks.
    #[error("the jobs have more than {MAX_ROWS} tasks; compare fewer jobs")]
    TooManyRows,
    /// There are more than [`MAX_CELLS`] cells.
    #[error("the table would have {rows} rows and {columns} columns, which is too large; compare fewer jobs")]
    TooManyCells {
        /// Its rows.
        rows: usize,
        /// Its columns.
        columns: usize,
    },
    /// A sort names no column.
    #[error("the table has no column `{name}`; {advice}")]
    UnknownColumn {
        /// The given name.
        name: String,
        /// The names that it has.
        advice: String,
    },
}

/// The facts about a task from which its row is made.
#[derive(Debug, Clone, Default)]
pub struct Row {
    /// Its id.
    pub task: String,
    /// The id of its job.
    pub job: String,
    /// Its name within the job.
    pub name: String,
    /// The short id of its commit, with `+` if its files differed from that.
    pub commit: Option<String>,
    /// Its item in its array.
    pub item: Option<String>,
    /// Its command, with placeholders.
    pub command: Vec<String>,
    /// Those of its variables that are [parameters](is_parameter), and the versions of its data sets.
    pub variables: BTreeMap<String, String>,
    /// Its metrics.
    pub metrics: Vec<Metric>,
    /// The reasons why it lacks metrics.
    pub problems: Vec<String>,
    /// The end of its standard output.
    pub output: Option<String>,
    /// Its state.
    pub state: String,
    /// The run time of its last attempt, or the time for which it has been running.
    pub duration_ms: Option<u64>,
    /// For a cache hit, the task that has computed the result.
    pub cached_from: Option<String>,
}

impl From<Run> for Row {
    fn from(run: Run) -> Row {
        let Run { task, commit, differs_from_commit, mut variables, data, metrics, problems, output } = run;
        variables.extend(data.into_iter().map(|(name, version)| (format!("data:{name}"), version)));
        let result = task.last_result();
        let duration_ms = result.map(|result| result.duration_us / 1_000).or(task.running_ms);
        let cached_from = result.and_then(|result| result.cached_from.clone());
        let mark = if differs_from_commit { "+" } else { "" };
        Row {
            task: task.id,
            job: task.job,
            name: task.name,
            commit: commit.map(|commit| format!("{commit:.7}{mark}")),
            item: task.item,
            command: task.command,
            variables,
            metrics,
            problems,
            output,
            state: task.state,
            duration_ms,
            cached_from,
        }
    }
}

/// Whether a variable can be a parameter of an experiment. Credentials and the places of a machine are none.
pub fn is_parameter(name: &str, value: &str) -> bool {
    matches!(meaning(name), Meaning::Setting | Meaning::Other) && !is_credential(name, value)
}
