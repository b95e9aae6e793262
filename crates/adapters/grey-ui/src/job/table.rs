//! The parameters and results of a sweep, as `grey job result --csv` has them.

use grey_api::TaskStatus;
use grey_api::result_table::ResultTable;

use crate::session::Session;
use crate::text::cut;

/// The most columns, and the most letters of a cell.
const MAX_COLUMNS: usize = 32;
const MAX_LETTERS: usize = 400;

pub(super) struct Table {
    pub(super) header: Vec<String>,
    /// The task of each row, and its other cells.
    pub(super) rows: Vec<(String, Vec<String>)>,
    pub(super) is_partial: bool,
}

impl Table {
    /// The table of the tasks on a page, if any has an item. The page does without it if the outputs cannot be read.
    pub(super) async fn of(session: &Session, tasks: &[TaskStatus]) -> Option<Table> {
        tasks.iter().find(|task| task.item.is_some())?;
        let mut table = ResultTable::default();
        table.add_tasks(&session.client, tasks.to_vec()).await.ok()?;
        let mut rows: Vec<Vec<String>> = table.rows().collect();
        let is_filled = |column: &usize| {
            rows.iter().skip(1).any(|row| row.get(*column).is_some_and(|cell| !cell.is_empty()))
        };
        let filled: Vec<usize> = (1..rows.first()?.len()).filter(is_filled).collect();
        let is_partial = table.is_partial() || filled.len() > MAX_COLUMNS;
        let mut shown = rows.drain(..).map(|row| {
            let cells = filled.iter().take(MAX_COLUMNS).filter_map(|column| row.get(*column));
            (row.first().cloned().unwrap_or_default(), cells.map(|cell| cut(cell, MAX_LETTERS)).collect())
        });
        Some(Table { header: shown.next()?.1, rows: shown.collect(), is_partial })
    }
}
