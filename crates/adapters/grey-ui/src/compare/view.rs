//! The choice of runs, their order, the page and the axes of the plot. The URL holds all of them.

use grey_api::comparison::{ColumnKind, RECENT_JOBS, Table};

use crate::filters::{Filters, option};
use crate::query::{Parameters, address};
use crate::session::filled;
use crate::text::grey_with;

#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    /// Ids of jobs. Without any, the filters choose recent jobs.
    pub(crate) jobs: Vec<String>,
    pub(crate) filters: Filters,
    /// The most recent jobs; 0 for all.
    pub(crate) limit: Option<u64>,
    /// Patterns of further files with metrics.
    pub(crate) metrics: Vec<String>,
    pub(crate) sort: Option<String>,
    pub(crate) is_reversed: bool,
    /// It counts from 1.
    pub(crate) page: usize,
    /// The columns of the plot.
    pub(crate) x: Option<String>,
    pub(crate) y: Option<String>,
    /// An empty one turns colours off.
    pub(crate) colour: Option<String>,
}

impl View {
    pub(crate) fn new(parameters: &Parameters) -> View {
        let text = |name| parameters.last(name).and_then(filled).map(str::to_owned);
        let mut view = View {
            jobs: parameters.all("job"),
            metrics: parameters.all("metrics"),
            sort: text("sort"),
            is_reversed: parameters.last("reverse") == Some("true"),
            page: text("page").and_then(|page| page.parse().ok()).unwrap_or(1),
            x: text("x"),
            y: text("y"),
            colour: parameters.last("colour").map(str::to_owned),
            ..View::default()
        };
        // The form of the list of jobs sends its filters along with the jobs that are checked.
        if view.jobs.is_empty() {
            view.filters = Filters::new(parameters);
            view.limit = text("limit").and_then(|limit| limit.parse().ok());
        }
        view
    }

    pub(crate) fn of_job(job: &str) -> View {
        View { jobs: vec![job.to_owned()], ..View::default() }
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit.unwrap_or(RECENT_JOBS)
    }

    /// The parameters that the form of the plot sends along with its own.
    pub(crate) fn beside_plot(&self) -> Vec<(&'static str, String)> {
        let mut all = Vec::from_iter(self.jobs.iter().map(|job| ("job", job.clone())));
        all.extend(self.filters.parameters().into_iter().map(|(name, value)| (name, value.to_owned())));
        all.extend(self.limit.map(|limit| ("limit", limit.to_string())));
        all.extend(self.metrics.iter().map(|pattern| ("metrics", pattern.clone())));
        all.extend(self.sort.clone().map(|column| ("sort", column)));
        if self.is_reversed {
            all.push(("reverse", "true".to_owned()));
        }
        if self.page > 1 {
            all.push(("page", self.page.to_string()));
        }
        all
    }

    pub(crate) fn address(&self) -> String {
        let beside = self.beside_plot();
        let mut all = Vec::from_iter(beside.iter().map(|(name, value)| (*name, value.as_str())));
        for (name, column) in [("x", &self.x), ("y", &self.y), ("colour", &self.colour)] {
            all.extend(column.as_deref().map(|column| (name, column)));
        }
        address("/ui/compare", &all)
    }

    pub(crate) fn without_job(&self, job: &str) -> View {
        let mut view = View { page: 1, ..self.clone() };
        view.jobs.retain(|other| other != job);
        view
    }

    pub(crate) fn without_limit(&self) -> View {
        View { limit: Some(0), ..self.clone() }
    }

    /// The position of the column by which the rows are sorted.
    pub(crate) fn sorted_place(&self, table: &Table) -> Option<usize> {
        table.place_of(self.sort.as_deref()?).ok()
    }

    /// The position of the metric that the user looks at: the sorted one, else the plotted one, else the first.
    pub(crate) fn main_metric(&self, table: &Table) -> Option<usize> {
        for name in [&self.sort, &self.y].into_iter().flatten() {
            if let Ok(place) = table.place_of(name)
                && table.columns.get(place).is_some_and(|column| column.kind == ColumnKind::Metric)
            {
                return Some(place);
            }
        }
        table.place_of_kind(ColumnKind::Metric)
    }

    /// The command that prints the same rows in the same order.
    pub(crate) fn command(&self) -> String {
        let mut words = self.jobs.clone();
        if self.jobs.is_empty() {
            words.push("--all-projects".to_owned());
            words.extend(self.filters.options());
        }
        if let Some(limit) = self.limit {
            words.extend(option("limit", &limit.to_string()));
        }
        for pattern in &self.metrics {
            words.extend(option("metrics", pattern));
        }
        if let Some(column) = &self.sort {
            words.extend(option("sort", column));
        }
        if self.is_reversed {
            words.push("--reverse".to_owned());
        }
        grey_with(&["job", "compare"], words)
    }
}
