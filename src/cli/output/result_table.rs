//! The results of a job as one table in CSV.

use grey_api::result_table::{MAX_COLUMNS, MAX_LINES, ResultTable};
use grey_api::{Client, calls};
use grey_client::Reporter;
use grey_client::connection::names::Selection;
use grey_client::error::Error;

use super::{Output, csv_cell};

/// The rows that are read, and printed, at once.
const PAGE_ROWS: usize = 1_000;

/// Prints the table. It has only the tasks in `state`, if that is given.
pub async fn print_csv(
    client: &Client,
    selection: &Selection,
    state: Option<&str>,
    output: &Output,
) -> Result<(), Error> {
    let mut table = ResultTable::default();
    let mut from = None;
    let mut count = 0;
    loop {
        let page =
            calls::list_job_tasks(&selection.job).limit(PAGE_ROWS as u64).state(state).from(from.as_deref());
        let mut list = client.call(page).await?;
        list.tasks.retain(|task| selection.has(task));
        count += list.tasks.len();
        table.add_tasks(client, list.tasks).await?;
        output.progress(&format!("{count} task(s)"));
        match list.next {
            Some(next) => from = Some(next),
            None => break,
        }
    }
    output.progress("");
    let line = |row: Vec<String>| Vec::from_iter(row.iter().map(|cell| csv_cell(cell))).join(",") + "\n";
    let mut lines = table.rows().map(line).peekable();
    while lines.peek().is_some() {
        output.bytes(lines.by_ref().take(PAGE_ROWS).collect::<String>().as_bytes())?;
    }
    if table.is_partial() {
        output.note(&format!(
            "the table has only text of up to {MAX_LINES} lines and 4 KiB, in up to {MAX_COLUMNS} columns; --results fetches all output"
        ));
    }
    Ok(())
}
