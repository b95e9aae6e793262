//! The columns and cells of a table of runs, their order, and their form in JSON.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use grey_io::suggest::closest_match;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::settings::differing;
use super::{MAX_CELLS, Row, TableError};
use crate::metrics::is_json_number;

/// The significant digits of a rounded number.
const DIGITS: usize = 5;
/// The most columns that an error lists.
const MAX_LISTED: usize = 30;

/// The meaning of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    /// The id of the task.
    Task,
    /// The id of its job.
    Job,
    /// The name of its stage.
    Name,
    /// Its commit.
    Commit,
    /// A parameter, an argument or a variable.
    Parameter,
    /// A metric. Its cells can be `NaN`, `Infinity` and `-Infinity`.
    Metric,
    /// The state of the task.
    State,
    /// Its run time in seconds.
    Duration,
    /// For a cache hit, the task that has computed the result.
    CachedFrom,
    /// The last line of a task without metrics. A table has it only if there is such a line.
    Output,
    /// The reason why a file of metrics was not read. A table has it only if there is such a file.
    Problem,
}

const BEFORE: [(&str, ColumnKind); 4] = [
    ("task", ColumnKind::Task),
    ("job", ColumnKind::Job),
    ("name", ColumnKind::Name),
    ("commit", ColumnKind::Commit),
];
const AFTER: [(&str, ColumnKind); 5] = [
    ("state", ColumnKind::State),
    ("duration_s", ColumnKind::Duration),
    ("cached_from", ColumnKind::CachedFrom),
    ("output", ColumnKind::Output),
    ("problem", ColumnKind::Problem),
];

/// A column of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// No other column has it.
    pub name: String,
    /// Its meaning.
    pub kind: ColumnKind,
    /// Whether each of its values parses as an `f64`.
    pub is_numeric: bool,
}

/// A table of runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// The first one is the task.
    pub columns: Vec<Column>,
    /// Each has a cell for each column, which is `None` if the task has no such value.
    pub rows: Vec<Vec<Option<String>>>,
}

/// Names in the order in which rows have brought them.
#[derive(Default)]
struct Names {
    list: Vec<String>,
    places: BTreeMap<String, usize>,
}

impl Names {
    fn add(&mut self, name: &str) {
        if !self.places.contains_key(name) {
            self.places.insert(name.to_owned(), self.list.len());
            self.list.push(name.to_owned());
        }
    }

    fn cells(&self, values: impl IntoIterator<Item = (String, String)>) -> Vec<Option<String>> {
        let mut cells = vec![None; self.list.len()];
        for (name, value) in values {
            if let Some(cell) = self.places.get(&name).and_then(|place| cells.get_mut(*place)) {
                *cell = Some(value);
            }
        }
        cells
    }

    /// A name that is taken gets the prefix.
    fn columns(&self, kind: ColumnKind, prefix: &str, taken: &mut BTreeSet<String>) -> Vec<Column> {
        let mut columns = Vec::new();
        for name in &self.list {
            let mut name = name.clone();
            while !taken.insert(name.clone()) {
                name.insert_str(0, prefix);
            }
            columns.push(Column { name, kind, is_numeric: kind == ColumnKind::Metric });
        }
        columns
    }
}

fn fixed((name, kind): (&str, ColumnKind)) -> Column {
    Column { name: name.to_owned(), kind, is_numeric: kind == ColumnKind::Duration }
}

impl Table {
    /// The table of these rows, in their order.
    ///
    /// # Errors
    /// It would be too large.
    pub fn of(rows: Vec<Row>) -> Result<Table, TableError> {
        let settings = differing(&rows);
        let mut parameters = Names::default();
        settings.iter().flatten().for_each(|(name, _)| parameters.add(name));
        let mut metrics = Names::default();
        rows.iter().flat_map(|row| &row.metrics).for_each(|metric| metrics.add(&metric.name));
        let mut taken = BTreeSet::from_iter(BEFORE.iter().chain(&AFTER).map(|(name, _)| (*name).to_owned()));
        // `--sort loss` means the metric, also if the script has an option `--loss`.
        let of_metrics = metrics.columns(ColumnKind::Metric, "metric.", &mut taken);
        let of_parameters = parameters.columns(ColumnKind::Parameter, "param.", &mut taken);
        let columns = [BEFORE.map(fixed).into(), of_parameters, of_metrics, AFTER.map(fixed).into()].concat();
        if columns.len().saturating_mul(rows.len()) > MAX_CELLS {
            return Err(TableError::TooManyCells { rows: rows.len(), columns: columns.len() });
        }
        let mut table = Table { columns, rows: Vec::with_capacity(rows.len()) };
        for (row, settings) in rows.into_iter().zip(settings) {
            let name = Some(row.name).filter(|name| !name.is_empty());
            let mut cells = vec![Some(row.task), Some(row.job), name, row.commit];
            cells.extend(parameters.cells(settings));
            cells.extend(metrics.cells(row.metrics.into_iter().map(|metric| (metric.name, metric.value))));
            let seconds = row.duration_ms.map(|ms| format!("{}.{:03}", ms / 1_000, ms % 1_000));
            let problem = Some(row.problems.join("; ")).filter(|text| !text.is_empty());
            cells.extend([Some(row.state), seconds, row.cached_from, row.output, problem]);
            table.rows.push(cells);
        }
        for place in 0..table.columns.len() {
            let has_numbers = table.values(place).all(is_json_number);
            if let Some(column) = table.columns.get_mut(place).filter(|one| one.kind == ColumnKind::Parameter)
            {
                column.is_numeric = has_numbers;
            }
        }
        table.retain_columns(|column, has_values| {
            has_values || !matches!(column.kind, ColumnKind::Output | ColumnKind::Problem)
        });
        Ok(table)
    }

    /// The values that the column at a position has.
    pub fn values(&self, place: usize) -> impl Iterator<Item = &str> {
        self.rows.iter().filter_map(move |row| row.get(place)?.as_deref())
    }

    /// The position of the first column of a kind.
    pub fn place_of_kind(&self, kind: ColumnKind) -> Option<usize> {
        self.columns.iter().position(|column| column.kind == kind)
    }

    /// Keeps the columns for which `is_kept` holds. It also learns whether the column has any value.
    pub fn retain_columns(&mut self, is_kept: impl Fn(&Column, bool) -> bool) {
        let places = self.columns.iter().enumerate();
        let kept =
            Vec::from_iter(places.map(|(place, one)| is_kept(one, self.values(place).next().is_some())));
        let mut flags = kept.iter();
        self.columns.retain(|_| flags.next() == Some(&true));
        for row in &mut self.rows {
            let mut flags = kept.iter();
            row.retain(|_| flags.next() == Some(&true));
        }
    }

    /// The position of the column with a name. Letter case counts only where it has to.
    ///
    /// # Errors
    /// There is none.
    pub fn place_of(&self, name: &str) -> Result<usize, TableError> {
        let names = Vec::from_iter(self.columns.iter().map(|column| column.name.as_str()));
        let exact = names.iter().position(|known| *known == name);
        let found = exact.or_else(|| names.iter().position(|known| known.eq_ignore_ascii_case(name)));
        if let Some(place) = found {
            return Ok(place);
        }
        // Tables for people show the unit in the cells.
        if name.eq_ignore_ascii_case("duration") {
            return self.place_of("duration_s");
        }
        let more = if names.len() > MAX_LISTED { " and more" } else { "" };
        let mut advice =
            format!("it has {}{more}", Vec::from_iter(names.iter().copied().take(MAX_LISTED)).join(", "));
        if let Some(near) = closest_match(name, names.iter().copied()) {
            advice = format!("did you mean `{near}`?");
        }
        Err(TableError::UnknownColumn { name: name.to_owned(), advice })
    }

    /// Orders the rows by these columns, lowest first unless `is_reversed`. NaN and missing values always come last.
    ///
    /// # Errors
    /// The table lacks one of the columns.
    pub fn sort(&mut self, names: &[String], is_reversed: bool) -> Result<(), TableError> {
        let mut by = Vec::new();
        for name in names {
            let place = self.place_of(name)?;
            by.extend(self.columns.get(place).map(|column| (place, column.kind)));
        }
        if by.is_empty() {
            by.push((0, ColumnKind::Task));
            if !is_reversed {
                return Ok(());
            }
        }
        let mut keyed = Vec::with_capacity(self.rows.len());
        for row in self.rows.drain(..) {
            let keys =
                by.iter().map(|(place, kind)| Key::of(row.get(*place).and_then(Option::as_deref), *kind));
            keyed.push((Vec::from_iter(keys), row));
        }
        keyed.sort_by(|(left, _), (right, _)| {
            let mut orders = left.iter().zip(right).map(|(left, right)| left.order(right, is_reversed));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        self.rows.extend(keyed.into_iter().map(|(_, row)| row));
        Ok(())
    }

    /// The rows as flat objects, which pandas reads as they are.
    pub fn records(&self) -> Vec<Record<'_>> {
        self.rows.iter().map(|cells| Record { columns: &self.columns, cells }).collect()
    }
}

/// The place of a cell in the order of its column.
enum Key {
    Number(f64),
    Text(String),
    NotANumber,
    Missing,
}

impl Key {
    fn of(cell: Option<&str>, kind: ColumnKind) -> Key {
        let Some(text) = cell else { return Key::Missing };
        let digits = match kind {
            ColumnKind::Task | ColumnKind::Job | ColumnKind::CachedFrom => {
                text.trim_start_matches(['t', 'j'])
            }
            _ => text,
        };
        match digits.parse::<f64>() {
            Ok(number) if number.is_nan() => Key::NotANumber,
            Ok(number) => Key::Number(number),
            Err(_) => Key::Text(text.to_owned()),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Key::Number(_) => 0,
            Key::Text(_) => 1,
            Key::NotANumber => 2,
            Key::Missing => 3,
        }
    }

    fn order(&self, other: &Key, is_reversed: bool) -> Ordering {
        let ascending = match (self, other) {
            (Key::Number(own), Key::Number(other)) => own.total_cmp(other),
            (Key::Text(own), Key::Text(other)) => own.cmp(other),
            _ => return self.rank().cmp(&other.rank()),
        };
        if is_reversed { ascending.reverse() } else { ascending }
    }
}

/// A row as an object. Numbers are numbers, except for those that JSON lacks, and a missing value is null.
pub struct Record<'a> {
    columns: &'a [Column],
    cells: &'a [Option<String>],
}

impl Serialize for Record<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = serializer.serialize_map(Some(self.columns.len()))?;
        for (column, cell) in self.columns.iter().zip(self.cells) {
            let digits = if column.is_numeric { cell.as_deref().unwrap_or_default() } else { "" };
            if let Ok(whole) = digits.parse::<i64>() {
                members.serialize_entry(&column.name, &whole)?;
            } else if let Some(number) = digits.parse::<f64>().ok().filter(|number| number.is_finite()) {
                members.serialize_entry(&column.name, &number)?;
            } else {
                members.serialize_entry(&column.name, cell)?;
            }
        }
        members.end()
    }
}

/// A metric for people, with 5 significant digits. Whole numbers and short ones stay as they are.
pub fn rounded(value: &str) -> String {
    let Some(number) = value.parse::<f64>().ok().filter(|number| number.is_finite()) else {
        return value.to_owned();
    };
    if value.len() <= DIGITS + 2 || value.parse::<i64>().is_ok() {
        return value.to_owned();
    }
    let scientific = format!("{number:.*e}", DIGITS - 1);
    if number != 0.0 && !(1e-3..1e15).contains(&number.abs()) {
        return scientific;
    }
    // All digits before the point stay.
    if number.abs() >= 1e4 {
        return format!("{number:.0}");
    }
    scientific.parse::<f64>().map_or(scientific, |short| short.to_string())
}
