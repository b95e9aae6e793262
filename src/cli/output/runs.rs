//! Prints a table of runs: for people, as CSV, or as documents.

use std::collections::BTreeSet;

use grey_api::comparison::{Column, ColumnKind, Table, rounded};
use grey_client::error::Error;
use grey_client::{harmless, units};

use super::width::shortened;
use super::{Output, csv_cell, table};

/// The widest parameter in a table for people.
const MAX_CELL_COLUMNS: usize = 40;
/// The cell of a task that lacks a value.
const MISSING: &str = "-";

/// The flags about the form of a table of runs.
#[derive(clap::Args)]
pub struct TableArguments {
    /// Sort by these columns, lowest first. NaN and missing values come last
    #[arg(long, value_name = "COLUMN", value_delimiter = ',')]
    pub sort: Vec<String>,
    /// Sort from highest to lowest
    #[arg(long)]
    pub reverse: bool,
    /// Print the table as CSV, with all digits
    #[arg(long)]
    csv: bool,
}

impl TableArguments {
    pub fn print(&self, table: &Table, output: &Output) -> Result<(), Error> {
        if self.csv {
            return output.bytes(csv(table).as_bytes());
        }
        output.results(&table.records(), || text(table, output.is_wide()))
    }
}

fn csv(table: &Table) -> String {
    let mut text = Vec::from_iter(table.columns.iter().map(|column| csv_cell(&column.name))).join(",") + "\n";
    for row in &table.rows {
        text +=
            &Vec::from_iter(row.iter().map(|cell| csv_cell(cell.as_deref().unwrap_or_default()))).join(",");
        text.push('\n');
    }
    text
}

/// Whether a narrow table needs a column. Its reader knows the job and the name of a single sweep.
fn is_needed(table: &Table, place: usize, column: &Column) -> bool {
    match column.kind {
        ColumnKind::Job | ColumnKind::Name => BTreeSet::from_iter(table.values(place)).len() > 1,
        ColumnKind::Commit => table.values(place).next().is_some(),
        ColumnKind::CachedFrom => false,
        _ => true,
    }
}

fn heading(column: &Column) -> String {
    match column.kind {
        // `--sort` takes these names, and the user has chosen their letter case.
        ColumnKind::Parameter | ColumnKind::Metric => harmless(&column.name),
        ColumnKind::Duration => "DURATION".to_owned(),
        _ => column.name.to_uppercase(),
    }
}

fn cell(column: &Column, value: Option<&str>, is_cached: bool, is_wide: bool) -> String {
    let Some(value) = value else {
        let is_remark = matches!(column.kind, ColumnKind::Output | ColumnKind::Problem);
        return if is_remark { "" } else { MISSING }.to_owned();
    };
    match column.kind {
        ColumnKind::Duration => match value.replace('.', "").parse::<u64>() {
            // The seconds have three decimals.
            Ok(duration_ms) => units::shown_time(duration_ms.saturating_mul(1_000)),
            Err(_) => value.to_owned(),
        },
        _ if is_wide => harmless(value),
        ColumnKind::Metric => rounded(value),
        ColumnKind::Parameter => shortened(&harmless(value), MAX_CELL_COLUMNS),
        ColumnKind::State if is_cached => "cached".to_owned(),
        _ => harmless(&value.replace('\t', " ")),
    }
}

/// The table for people. A wide one has all columns and all digits.
pub fn text(runs: &Table, is_wide: bool) -> String {
    let all = runs.columns.iter().enumerate();
    let columns = Vec::from_iter(all.filter(|(place, column)| is_wide || is_needed(runs, *place, column)));
    let origin = runs.place_of_kind(ColumnKind::CachedFrom);
    let mut rows = Vec::new();
    for row in &runs.rows {
        let value = |place: usize| row.get(place).and_then(Option::as_deref);
        let is_cached = origin.and_then(value).is_some();
        rows.push(Vec::from_iter(
            columns.iter().map(|(place, column)| cell(column, value(*place), is_cached, is_wide)),
        ));
    }
    let headings = Vec::from_iter(columns.iter().map(|(_, column)| heading(column)));
    table(&Vec::from_iter(headings.iter().map(String::as_str)), &rows)
}
