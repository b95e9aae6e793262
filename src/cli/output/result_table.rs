//! The results of a job as one table in CSV.

use grey_api::Client;
use grey_api::result_table::{MAX_COLUMNS, ResultTable};
use grey_client::Reporter;
use grey_client::connection::names::Selection;
use grey_client::error::Error;

use super::{Output, csv_cell};

/// The rows that are printed at once.
const PAGE_ROWS: usize = 1_000;

/// Prints the table. It has only the tasks in `state`, if that is given.
pub async fn print_csv(
    client: &Client,
    selection: &Selection,
    state: Option<&str>,
    output: &Output,
) -> Result<(), Error> {
    let mut table = ResultTable::default();
    let mut count = 0;
    let mut pages = selection.pages(state);
    while let Some(mut tasks) = pages.next(client).await? {
        tasks.retain(|task| selection.has(task));
        count += tasks.len();
        table.add_tasks(client, tasks).await?;
        output.progress(&format!("{count} task(s)"));
    }
    output.progress("");
    let line = |row: Vec<String>| Vec::from_iter(row.iter().map(|cell| csv_cell(cell))).join(",") + "\n";
    let mut lines = table.rows().map(line).peekable();
    while lines.peek().is_some() {
        output.bytes(lines.by_ref().take(PAGE_ROWS).collect::<String>().as_bytes())?;
    }
    if table.is_partial() {
        output.note(&format!(
            "the table lacks binary output, files above 4 KiB, or columns beyond {MAX_COLUMNS}; --results fetches all output"
        ));
    }
    Ok(())
}
