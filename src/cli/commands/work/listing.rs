//! Paginated listings.

use grey_api::{Call, Client, JobList, JobStatus, TaskList, TaskStatus, queries};
use serde::Serialize;

use super::job::{jobs_header, jobs_rows, note_stopping};
use super::task::{tasks_header, tasks_rows};
use crate::cli::error::CliError;
use crate::cli::output::{Output, table_part};

/// The most items of a page.
const MAX_PAGE: u64 = 1_000;
/// The tasks of a job that are printed together.
const PART_TASKS: usize = 10_000;

/// A page of a listing.
pub trait Page: Serialize + Sized {
    type Item: Serialize;
    /// The parameters of its request.
    type Query;
    /// The request for a page that begins at `next`.
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query>;
    /// Its items and where the next page begins.
    fn parts(&mut self) -> (&mut Vec<Self::Item>, &mut Option<String>);
    /// The header of a table of them.
    fn header(wide: bool) -> Vec<&'static str>;
    /// A row for each.
    fn rows(items: &[Self::Item], wide: bool) -> Vec<Vec<String>>;
    /// Notes facts about the items that their rows lack.
    fn note(_items: &[Self::Item], _output: &Output) {}
}

impl Page for JobList {
    type Item = JobStatus;
    type Query = queries::Jobs;
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query> {
        list.limit(limit).before(next)
    }
    fn parts(&mut self) -> (&mut Vec<JobStatus>, &mut Option<String>) {
        (&mut self.jobs, &mut self.next)
    }
    fn header(wide: bool) -> Vec<&'static str> {
        jobs_header(wide)
    }
    fn rows(items: &[JobStatus], wide: bool) -> Vec<Vec<String>> {
        jobs_rows(items, wide)
    }
    fn note(items: &[JobStatus], output: &Output) {
        note_stopping(items, output);
    }
}

impl Page for TaskList {
    type Item = TaskStatus;
    type Query = queries::Tasks;
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query> {
        list.limit(limit).from(next)
    }
    fn parts(&mut self) -> (&mut Vec<TaskStatus>, &mut Option<String>) {
        (&mut self.tasks, &mut self.next)
    }
    fn header(wide: bool) -> Vec<&'static str> {
        tasks_header(wide)
    }
    fn rows(items: &[TaskStatus], wide: bool) -> Vec<Vec<String>> {
        tasks_rows(items, wide)
    }
}

/// Prints the tasks of a job in parts, so that their number costs no memory. JSON and YAML are one document at the end.
pub struct TaskPrinter<'a> {
    output: &'a Output,
    waiting: Vec<TaskStatus>,
    /// The widths of the table's columns.
    widths: Vec<usize>,
    /// The outcome of the parts so far; `None` before the first.
    printed: Option<Result<(), CliError>>,
}

impl<'a> TaskPrinter<'a> {
    pub fn new(output: &'a Output) -> TaskPrinter<'a> {
        TaskPrinter { output, waiting: Vec::new(), widths: Vec::new(), printed: None }
    }

    pub fn add(&mut self, tasks: impl IntoIterator<Item = TaskStatus>) {
        if self.waiting.len() >= PART_TASKS && !self.output.is_one_document() {
            self.printed = Some(self.print());
        }
        self.waiting.extend(tasks);
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.printed.is_none()
    }

    pub fn finish(mut self) -> Result<(), CliError> {
        self.print()
    }

    fn print(&mut self) -> Result<(), CliError> {
        let (tasks, is_wide) = (std::mem::take(&mut self.waiting), self.output.is_wide());
        let header =
            if self.printed.take().transpose()?.is_some() { Vec::new() } else { tasks_header(is_wide) };
        self.output.results(&tasks, || table_part(&mut self.widths, &header, &tasks_rows(&tasks, is_wide)))
    }
}

/// Fetches and prints at most `limit` items, 0 for all. Prints JSON and YAML as one document at the end, and
/// other formats page by page, so that a listing may have any length. Returns the start of the next page.
pub async fn print<P: Page>(
    client: &Client,
    list: Call<P, P::Query>,
    limit: u64,
    output: &Output,
) -> Result<Option<String>, CliError> {
    let (mut whole, mut printed, mut from): (Option<P>, u64, Option<String>) = (None, 0, None);
    let (mut has_header, mut widths) = (false, Vec::new());
    loop {
        let left = if limit == 0 { MAX_PAGE } else { limit - printed };
        let mut page = client.call(P::request(list.clone(), left.min(MAX_PAGE), from.as_deref())).await?;
        let (items, next) = page.parts();
        printed += items.len() as u64;
        from = next.clone();
        if output.is_one_document() {
            let Some(whole) = &mut whole else {
                whole = Some(page);
                if ends(limit, printed, &from) {
                    break;
                }
                continue;
            };
            let (all, go_on) = whole.parts();
            all.append(items);
            *go_on = from.clone();
        } else {
            // A page can be empty although a later one is not.
            let is_last = ends(limit, printed, &from);
            if !items.is_empty() || (is_last && !has_header) {
                let header = if has_header { Vec::new() } else { P::header(output.is_wide()) };
                output
                    .results(items, || table_part(&mut widths, &header, &P::rows(items, output.is_wide())))?;
                P::note(items, output);
                has_header = true;
            }
        }
        if ends(limit, printed, &from) || output.is_closed() {
            break;
        }
    }
    if let Some(whole) = &whole {
        output.result(whole, String::new)?;
    }
    // After a closed pipe, a hint on a higher limit would be wrong.
    Ok(from.filter(|_| !output.is_closed()))
}

fn ends(limit: u64, printed: u64, next: &Option<String>) -> bool {
    next.is_none() || (limit > 0 && printed >= limit)
}
