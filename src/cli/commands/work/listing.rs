//! Listings of jobs and tasks.

use grey_api::{Call, JobList, JobStatus, TaskList, TaskStatus, queries};
use grey_client::clock::minute;
use grey_client::error::Error;

use super::task::{tasks_header, tasks_rows};
use crate::cli::output::jobs::{jobs_header, jobs_rows, note_stopping};
use crate::cli::output::paging::Page;
use crate::cli::output::{Output, table_part};

/// The tasks of a job that are printed together.
const PART_TASKS: usize = 10_000;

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
        // It comes last, because scripts count the other columns.
        [jobs_header(wide), vec!["SUBMITTED (UTC)"]].concat()
    }
    fn rows(items: &[JobStatus], wide: bool) -> Vec<Vec<String>> {
        let mut rows = jobs_rows(items, wide);
        rows.iter_mut().zip(items).for_each(|(row, job)| row.push(minute(job.created_at_ms)));
        rows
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
    printed: Option<Result<(), Error>>,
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

    pub fn finish(mut self) -> Result<(), Error> {
        self.print()
    }

    fn print(&mut self) -> Result<(), Error> {
        let (tasks, is_wide) = (std::mem::take(&mut self.waiting), self.output.is_wide());
        let header =
            if self.printed.take().transpose()?.is_some() { Vec::new() } else { tasks_header(is_wide) };
        self.output.results(&tasks, || table_part(&mut self.widths, &header, &tasks_rows(&tasks, is_wide)))
    }
}
