//! A metric against a parameter, with a point for each run. Its coordinates are percentages, so that the plot takes the
//! width of any screen while its text keeps its size.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::comparison::{Column, ColumnKind, Table, rounded};
use grey_io::escapes::plain;

use super::axis::{Axis, finite};
use super::view::View;
use crate::text::{count, number, shortened};

/// Runs of one colour in the same cell of this grid cover each other, and share a point. So a plot of any number of runs
/// stays small.
const GRID_COLUMNS: f64 = 100.0;
const GRID_ROWS: f64 = 50.0;
/// The style sheet has this many colours.
const MAX_COLOURS: usize = 6;
/// The most columns in a menu.
const MAX_CHOICES: usize = 1_000;
/// The letters that fit side by side below the plot on a phone.
const LEVEL_LETTERS: usize = 28;
/// The most letters of a name or a value.
const MAX_LETTERS: usize = 60;

/// A menu of columns.
pub(super) struct Menu {
    /// Its parameter in the URL.
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    /// The value and the text of each choice, and whether it is the chosen one.
    pub(super) choices: Vec<(String, String, bool)>,
}

pub(super) struct Point {
    pub(super) x: String,
    pub(super) y: String,
    /// It counts from 1; 0 for a run that lacks the value.
    pub(super) colour: usize,
    pub(super) task: String,
    label: String,
    /// Further runs at the same place.
    others: u64,
}

impl Point {
    pub(super) fn label(&self) -> String {
        match self.others {
            0 => self.label.clone(),
            others => format!("{}; {} at this point", self.label, count(others, "more run")),
        }
    }
}

pub(super) struct Plot {
    pub(super) menus: Vec<Menu>,
    pub(super) x_title: String,
    pub(super) y_title: String,
    /// The place and the label of each tick.
    pub(super) x_ticks: Vec<(String, String)>,
    pub(super) y_ticks: Vec<(String, String)>,
    /// Whether the labels below the plot are so long that they need a slant.
    pub(super) is_slanted: bool,
    pub(super) points: Vec<Point>,
    /// The meaning of each colour.
    pub(super) legend: Vec<String>,
    /// The runs without a point, by their reason.
    pub(super) undrawn: Vec<String>,
}

/// A column with its position.
#[derive(Clone, Copy)]
struct Placed<'a> {
    place: usize,
    column: &'a Column,
}

impl Placed<'_> {
    fn name(self) -> String {
        short(&self.column.name)
    }

    fn of(self, row: &[Option<String>]) -> Option<&str> {
        row.get(self.place)?.as_deref()
    }

    fn title(self, axis: &Axis<'_>) -> String {
        let scale = if matches!(axis, Axis::Logarithmic { .. }) { " (logarithmic)" } else { "" };
        format!("{}{scale}", self.name())
    }
}

fn short(text: &str) -> String {
    shortened(&plain(text), MAX_LETTERS)
}

fn percentage(place: f64) -> String {
    format!("{:.2}%", place * 100.0)
}

/// The columns of these kinds that have values, in the order of the kinds.
fn columns<'a>(table: &'a Table, kinds: &[ColumnKind]) -> Vec<Placed<'a>> {
    let mut found = Vec::new();
    for kind in kinds {
        for (place, column) in table.columns.iter().enumerate() {
            if column.kind == *kind && table.values(place).next().is_some() {
                found.push(Placed { place, column });
            }
        }
    }
    found
}

/// The first `most` different values of a column.
fn different(table: &Table, place: usize, most: usize) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    table.values(place).filter(|value| seen.insert(*value)).take(most).collect()
}

fn named<'a>(choices: &[Placed<'a>], name: Option<&str>) -> Option<Placed<'a>> {
    choices.iter().copied().find(|choice| Some(choice.column.name.as_str()) == name)
}

fn menu(name: &'static str, label: &'static str, choices: &[Placed<'_>], chosen: Option<Placed<'_>>) -> Menu {
    let mut menu = Menu { name, label, choices: Vec::new() };
    for choice in choices {
        let is_chosen = chosen.is_some_and(|chosen| chosen.place == choice.place);
        if menu.choices.len() < MAX_CHOICES || is_chosen {
            menu.choices.push((choice.column.name.clone(), choice.name(), is_chosen));
        }
    }
    menu
}

/// The columns that a plot shows.
struct Axes<'a> {
    x: Placed<'a>,
    y: Placed<'a>,
    colour: Option<Placed<'a>>,
}

impl<'a> Axes<'a> {
    /// The columns that the view names, or else the most telling ones, and the menus to choose others.
    fn choose(table: &'a Table, view: &View) -> Option<(Axes<'a>, Vec<Menu>)> {
        use ColumnKind::{Commit, Duration, Job, Metric, Name, Parameter, Task};
        let y_choices = columns(table, &[Metric, Duration]);
        let main_place = view.main_metric(table);
        let main = y_choices.iter().copied().find(|choice| Some(choice.place) == main_place);
        let y = named(&y_choices, view.y.as_deref()).or(main).or(y_choices.first().copied())?;
        let mut x_choices = columns(table, &[Parameter, Commit, Name, Job, Task, Metric, Duration]);
        x_choices
            .retain(|choice| choice.column.kind == Parameter || different(table, choice.place, 2).len() > 1);
        let x = named(&x_choices, view.x.as_deref()).or(x_choices.first().copied())?;
        let mut colour_choices = columns(table, &[Parameter, Commit, Name, Job]);
        colour_choices.retain(|choice| {
            (2..=MAX_COLOURS).contains(&different(table, choice.place, MAX_COLOURS + 1).len())
        });
        let colour = match &view.colour {
            Some(name) => named(&colour_choices, Some(name)),
            None => colour_choices
                .iter()
                .copied()
                .find(|choice| choice.place != x.place && choice.column.kind == Parameter),
        };
        let mut menus =
            vec![menu("y", "Show", &y_choices, Some(y)), menu("x", "against", &x_choices, Some(x))];
        if !colour_choices.is_empty() {
            let mut colours = menu("colour", "coloured by", &colour_choices, colour);
            colours.choices.insert(0, (String::new(), "nothing".to_owned(), colour.is_none()));
            menus.push(colours);
        }
        Some((Axes { x, y, colour }, menus))
    }

    /// Why a run has no point, if it has none.
    fn obstacle(&self, row: &[Option<String>]) -> Option<String> {
        for placed in [self.y, self.x] {
            let Some(value) = placed.of(row) else { return Some(format!("without {}", placed.name())) };
            if placed.column.is_numeric && finite(value).is_none() {
                return Some(format!("with {} = {}", placed.name(), short(value)));
            }
        }
        None
    }

    /// Such as `t7: loss = 0.25, lr = 0.1`.
    fn label(&self, task: &str, row: &[Option<String>]) -> String {
        let mut parts = Vec::new();
        for placed in [Some(self.y), Some(self.x), self.colour].into_iter().flatten() {
            if let Some(value) = placed.of(row) {
                let text =
                    if placed.column.kind == ColumnKind::Metric { rounded(value) } else { short(value) };
                parts.push(format!("{} = {text}", placed.name()));
            }
        }
        format!("{task}: {}", parts.join(", "))
    }
}

impl Plot {
    /// The plot of all rows. It needs 2 runs, and something that they have measured.
    pub(super) fn new(table: &Table, view: &View) -> Option<Plot> {
        if table.rows.len() < 2 {
            return None;
        }
        let (axes, menus) = Axes::choose(table, view)?;
        let Axes { x, y, colour } = axes;
        let mut drawn = Vec::new();
        let mut undrawn = BTreeMap::<String, u64>::new();
        for row in &table.rows {
            match axes.obstacle(row) {
                Some(obstacle) => *undrawn.entry(obstacle).or_default() += 1,
                None => drawn.push(row.as_slice()),
            }
        }
        // A value for which every run has diverged still belongs on the axis.
        let x_axis = Axis::new(table.values(x.place), x.column.is_numeric);
        let y_axis = Axis::new(drawn.iter().filter_map(|row| y.of(row)), true);
        let colours = colour.map(|colour| different(table, colour.place, MAX_COLOURS)).unwrap_or_default();
        let mut points = BTreeMap::<_, Point>::new();
        for row in drawn {
            let Some(across) = x.of(row).and_then(|cell| x_axis.place(cell)) else { continue };
            let Some(up) = y.of(row).and_then(|cell| y_axis.place(cell)) else { continue };
            let Some(Some(task)) = row.first() else { continue };
            let value = colour.and_then(|colour| colour.of(row));
            let shade = match colours.iter().position(|known| Some(*known) == value) {
                Some(position) => position + 1,
                None => usize::from(colour.is_none()),
            };
            let cell = ((across * GRID_COLUMNS).round().to_bits(), (up * GRID_ROWS).round().to_bits(), shade);
            points.entry(cell).and_modify(|point| point.others += 1).or_insert_with(|| Point {
                x: percentage(across),
                y: percentage(1.0 - up),
                colour: shade,
                task: task.clone(),
                label: axes.label(task, row),
                others: 0,
            });
        }
        let x_ticks = x_axis.ticks();
        let letters: usize = x_ticks.iter().map(|(_, label)| label.chars().count() + 1).sum();
        let colour_name = colour.map(Placed::name).unwrap_or_default();
        Some(Plot {
            menus,
            x_title: x.title(&x_axis),
            y_title: y.title(&y_axis),
            is_slanted: letters > LEVEL_LETTERS,
            x_ticks: x_ticks.into_iter().map(|(place, label)| (percentage(place), label)).collect(),
            y_ticks: y_axis
                .ticks()
                .into_iter()
                .map(|(place, label)| (percentage(1.0 - place), label))
                .collect(),
            points: points.into_values().collect(),
            legend: colours.iter().map(|value| format!("{colour_name} = {}", short(value))).collect(),
            undrawn: undrawn.iter().map(|(obstacle, runs)| format!("{} {obstacle}", number(*runs))).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use grey_api::Metric;
    use grey_api::comparison::Row;

    use super::*;

    fn table(runs: impl Iterator<Item = (String, Option<String>)>) -> Table {
        let rows = runs.enumerate().map(|(number, (rate, loss))| Row {
            task: format!("t{number}"),
            item: Some(format!("{{\"lr\":{rate}}}")),
            metrics: Vec::from_iter(loss.map(|value| Metric { name: "loss".to_owned(), value })),
            ..Row::default()
        });
        Table::of(rows.collect()).unwrap()
    }

    #[test]
    fn plot_of_many_runs_merges_points_and_loses_no_run() {
        let runs = (0..100_000_u64).map(|run| (run.to_string(), Some((run * 7_919 % 1_000).to_string())));
        let plot = Plot::new(&table(runs), &View::default()).unwrap();
        assert!(plot.points.len() <= 5_000, "{}", plot.points.len());
        assert_eq!(plot.points.iter().map(|point| 1 + point.others).sum::<u64>(), 100_000);
    }

    #[test]
    fn plot_without_a_finite_value_counts_all_runs_as_undrawn() {
        let runs =
            [("1", Some("NaN")), ("2", None)].map(|(rate, loss)| (rate.to_owned(), loss.map(str::to_owned)));
        let plot = Plot::new(&table(runs.into_iter()), &View::default()).unwrap();
        assert!(plot.points.is_empty() && plot.y_ticks.is_empty());
        assert_eq!(plot.undrawn, ["1 with loss = NaN", "1 without loss"]);
    }
}
