//! Some rows of a table of runs, as a page shows them.

use grey_api::comparison::{Column, ColumnKind, Table, rounded};
use grey_io::escapes::plain;

use super::view::View;
use crate::tasks::state_of;
use crate::text::{count, shortened};

/// The most columns of parameters, and of metrics.
const MAX_COLUMNS_OF_KIND: usize = 100;
/// The most letters of a cell. A longer one loses its middle.
const MAX_LETTERS: usize = 400;

pub(crate) struct Heading {
    pub(crate) name: String,
    pub(crate) class: String,
    /// The table sorted by this column, or in the other direction if it is already.
    pub(crate) address: String,
    /// The value of `aria-sort`, if the table is sorted by this column.
    pub(crate) order: Option<&'static str>,
}

pub(crate) struct Cell {
    pub(crate) class: String,
    pub(crate) text: String,
    /// The whole value of a metric that `text` has rounded.
    pub(crate) exact: Option<String>,
    pub(crate) address: Option<String>,
    /// The icon of a state.
    pub(crate) icon: Option<&'static str>,
}

pub(crate) struct Cells {
    /// The name and the value of each column that says the same about every run, and so takes no room in the rows.
    pub(crate) shared: Vec<(String, Cell)>,
    pub(crate) headings: Vec<Heading>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// The rows of the whole table.
    pub(crate) all_rows: usize,
    /// The columns that are too many, in words.
    pub(crate) more_columns: Option<String>,
}

/// The classes of a column's cells. The main metric stays in view when the table scrolls sideways.
fn class_of(column: &Column, is_main: bool) -> String {
    let mut classes = vec![if column.is_numeric { "number" } else { "text" }];
    match column.kind {
        ColumnKind::Task => classes.push("first"),
        ColumnKind::Metric => classes.push("metric"),
        ColumnKind::Problem => classes.push("problem"),
        _ => {}
    }
    if is_main {
        classes.push("main");
    }
    classes.join(" ")
}

fn cell(column: &Column, class: &str, value: Option<&str>) -> Cell {
    let mut cell =
        Cell { class: class.to_owned(), text: String::new(), exact: None, address: None, icon: None };
    let Some(value) = value else {
        // Most runs have none of these, so a sign would only distract.
        if !matches!(column.kind, ColumnKind::CachedFrom | ColumnKind::Output | ColumnKind::Problem) {
            "–".clone_into(&mut cell.text);
        }
        return cell;
    };
    cell.text = shortened(&plain(value), MAX_LETTERS);
    match column.kind {
        ColumnKind::Task | ColumnKind::CachedFrom => cell.address = Some(format!("/ui/tasks/{value}")),
        ColumnKind::Job => cell.address = Some(format!("/ui/jobs/{value}")),
        ColumnKind::State => cell.icon = Some(state_of(value).0),
        ColumnKind::Metric => {
            cell.text = rounded(value);
            if cell.text != value {
                cell.exact = Some(value.to_owned());
            }
            if !value.parse::<f64>().is_ok_and(f64::is_finite) {
                cell.class += " odd";
            }
        }
        _ => {}
    }
    cell
}

/// The value of a column that tells where runs come from, if all of them have the same.
fn shared_value<'a>(table: &'a Table, place: usize, column: &Column) -> Option<&'a str> {
    if !matches!(column.kind, ColumnKind::Job | ColumnKind::Name | ColumnKind::Commit) {
        return None;
    }
    let first = table.values(place).next()?;
    let equal = table.values(place).filter(|value| *value == first).count();
    if equal == table.rows.len() { Some(first) } else { None }
}

fn heading(column: &Column, class: String, view: &View, is_sorted: bool) -> Heading {
    let is_reversed = is_sorted && !view.is_reversed;
    let sorted = View { sort: Some(column.name.clone()), is_reversed, page: 1, ..view.clone() };
    let order = match (is_sorted, view.is_reversed) {
        (false, _) => None,
        (true, false) => Some("ascending"),
        (true, true) => Some("descending"),
    };
    Heading {
        name: shortened(&plain(&column.name), MAX_LETTERS),
        class,
        address: sorted.address() + "#runs",
        order,
    }
}

impl Cells {
    /// At most `most_rows` rows after the first `skipped`. All rows decide which columns there are.
    pub(crate) fn new(table: &Table, view: &View, skipped: usize, most_rows: usize) -> Cells {
        let sorted = view.sorted_place(table);
        let main = view.main_metric(table);
        let mut shared = Vec::new();
        let mut shown: Vec<(usize, &Column, String)> = Vec::new();
        let mut hidden = 0;
        for (place, column) in table.columns.iter().enumerate() {
            if table.values(place).next().is_none() {
                continue;
            }
            let is_wanted = [sorted, main].contains(&Some(place));
            let of_its_kind = shown.iter().filter(|(_, other, _)| other.kind == column.kind).count();
            if let Some(value) = shared_value(table, place, column) {
                shared.push((column.name.clone(), cell(column, "", Some(value))));
            } else if of_its_kind < MAX_COLUMNS_OF_KIND || is_wanted {
                shown.push((place, column, class_of(column, main == Some(place))));
            } else {
                hidden += 1;
            }
        }
        let mut rows = Vec::new();
        for row in table.rows.iter().skip(skipped).take(most_rows) {
            let value = |place: usize| row.get(place).and_then(Option::as_deref);
            rows.push(
                shown.iter().map(|(place, column, class)| cell(column, class, value(*place))).collect(),
            );
        }
        let headings = shown
            .into_iter()
            .map(|(place, column, class)| heading(column, class, view, sorted == Some(place)))
            .collect();
        Cells {
            shared,
            headings,
            rows,
            all_rows: table.rows.len(),
            more_columns: (hidden > 0).then(|| count(hidden, "more column")),
        }
    }
}
