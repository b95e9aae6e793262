//! Headers that may be data, and rows that may be none. Either would give wrong tasks, so both are refused.

use csv::StringRecord;
use grey_document::problems::shown;

use super::sheet::{SEPARATORS, Sheet};
use crate::job::mentions::Mentions;

/// Values that stand for a missing number.
const MISSING: [&str; 6] = ["", "na", "n/a", "null", "none", "auto"];
/// The last words by which spreadsheets mark a total.
const TOTALS: [&str; 9] =
    ["total", "subtotal", "summe", "gesamt", "ergebnis", "gesamtergebnis", "合计", "合計", "总计"];

pub(super) fn is_number(value: &str) -> bool {
    value.trim().replace(',', ".").parse::<f64>().is_ok()
}

/// Whether the name of a column is of one kind with the values below it.
fn is_like_values(name: &str, values: &[&str]) -> bool {
    let without_digits = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    let extension = name.rfind('.').map(|dot| &name[dot..]);
    let is_alike = |value: &&str| {
        (is_number(name) && is_number(value))
            || extension.is_some_and(|extension| value.ends_with(extension))
            || without_digits(name) == without_digits(value)
    };
    !name.is_empty() && !values.is_empty() && (values.contains(&name) || values.iter().all(is_alike))
}

/// Checks a header of which the task file uses no column. `data` has the first rows below it.
pub(super) fn check_header(sheet: &Sheet, data: &[StringRecord]) -> Result<(), String> {
    let header = &sheet.header;
    let line = sheet.line(header);
    let values = |column: usize| -> Vec<&str> { data.iter().filter_map(|row| row.get(column)).collect() };
    let mut is_like_data = header.iter().all(is_number);
    let mut has_name_above_numbers = false;
    for (column, name) in header.iter().enumerate() {
        let values = values(column);
        is_like_data |= is_like_values(name, &values);
        let has_numbers = !values.is_empty() && values.iter().all(|value| is_number(value));
        has_name_above_numbers |= has_numbers && !name.is_empty() && !is_number(name);
    }
    let name = shown(&header[0]);
    if (is_like_data || header[0].starts_with("# ")) && !has_name_above_numbers {
        return Err(format!(
            "line {line}, which begins with `{name}`, does not look like a header; add a row with the names of the \
             columns, or use one of its columns as a placeholder if it is one"
        ));
    }
    if header.len() > 1 || data.is_empty() {
        return Ok(());
    }
    let values = values(0);
    let words = header[0].split_whitespace().count();
    let has_words = words > 1 && values.iter().all(|value| value.split_whitespace().count() == words);
    let is_in_all =
        |separator: &u8| values.iter().all(|value| value.as_bytes().contains(separator) && !is_number(value));
    if has_words || SEPARATORS.iter().any(is_in_all) {
        return Err(format!(
            "its only column is `{name}`, although each row seems to have several values; name their `separator`, and \
             each column in line {line}, or use `{{{name}}}` as a placeholder"
        ));
    }
    Ok(())
}

/// Whether the first row of the data has a text in a column of numbers, and no number.
fn begins_with_units(data: &[StringRecord]) -> bool {
    let [first, others @ ..] = data else { return false };
    let is_unit = |(column, value): (usize, &str)| {
        !MISSING.contains(&value.trim().to_lowercase().as_str())
            && others.iter().all(|row| row.get(column).is_some_and(is_number))
    };
    !others.is_empty() && !first.iter().any(is_number) && first.iter().enumerate().any(is_unit)
}

/// Whether a row is a line below a header, as in Markdown, or the count of rows that a database prints.
fn is_decoration(row: &StringRecord) -> bool {
    let is_line = |value: &str| value.len() >= 3 && value.chars().all(|letter| "-=:+".contains(letter));
    let is_count = |value: &str| {
        value.starts_with('(') && [" row)", " rows)", " affected)"].iter().any(|end| value.ends_with(end))
    };
    let mut values = row.iter().map(str::trim).filter(|value| !value.is_empty());
    values.all(|value| is_line(value) || is_count(value))
}

/// The checks of the rows of one table.
pub(super) struct RowChecks<'a> {
    sheet: &'a Sheet,
    /// The line of a row with units.
    units_line: Option<u64>,
    /// Whether all values of the first column begin with `#`, as colours do.
    has_hashes: bool,
    /// The columns that the task file uses.
    mentioned: Vec<usize>,
}

impl<'a> RowChecks<'a> {
    pub(super) fn new(sheet: &'a Sheet, data: &[StringRecord], mentions: &Mentions) -> RowChecks<'a> {
        let header = &sheet.header;
        RowChecks {
            sheet,
            units_line: begins_with_units(data).then(|| sheet.line(&data[0])),
            has_hashes: data.iter().all(|row| row[0].starts_with('#')),
            mentioned: (0..header.len()).filter(|column| mentions.has(header[*column].trim())).collect(),
        }
    }

    /// Whether a row has the names of the columns, in any case and order, or the name of a used column in that column.
    fn repeats_header(&self, row: &StringRecord) -> bool {
        let header = &self.sheet.header;
        let is_same = |value: &str, name: &str| value.trim().eq_ignore_ascii_case(name.trim());
        let has_all_names = row.iter().all(|value| header.iter().any(|name| is_same(value, name)));
        // A short name, such as `n` or `x`, may well be a value.
        let is_named =
            |column: &usize| header[*column].len() > 2 && row.get(*column) == Some(&header[*column]);
        *row == *header
            || (has_all_names && header.iter().any(|name| name.len() > 2))
            || self.mentioned.iter().any(is_named)
    }

    /// The way in which a row looks like no task.
    fn oddity(&self, row: &StringRecord) -> Option<&'static str> {
        let first = row[0].trim().trim_end_matches(':');
        let label = row.iter().map(str::trim).find(|value| !value.is_empty()).unwrap_or_default();
        let last_word = label.trim_end_matches(':').rsplit(' ').next().unwrap_or_default();
        if self.repeats_header(row) {
            Some("repeats the header")
        } else if is_decoration(row) {
            Some("looks like a line or a count that a program has printed")
        } else if first.starts_with("# ") || (first.starts_with('#') && !self.has_hashes) {
            Some("looks like a comment")
        } else if TOTALS.iter().any(|word| last_word.eq_ignore_ascii_case(word)) {
            Some("looks like a total")
        } else if self.units_line.is_some_and(|line| line == self.sheet.line(row)) {
            Some("has text above numbers, like a row of units")
        } else {
            None
        }
    }

    pub(super) fn check(&self, row: &StringRecord) -> Result<(), String> {
        let sheet = self.sheet;
        if let Some(oddity) = self.oddity(row) {
            // Quotes mean nothing in a table that has them everywhere.
            let quotes_all = sheet.is_quoted(&sheet.header, 0);
            if quotes_all || !sheet.is_quoted(row, 0) {
                let others =
                    if quotes_all { ", and write the first name of the header without them" } else { "" };
                return Err(format!(
                    "line {} {oddity}; remove it, or if it is a task, put its first value into quotes{others}",
                    sheet.line(row)
                ));
            }
        }
        if sheet.is_short(row) {
            let remedy =
                format!("write a `{}` for each empty value, or remove the row", sheet.shown_separator());
            return Err(sheet.uneven(row, &remedy));
        }
        for column in self.mentioned.iter().copied() {
            if row.get(column).is_some_and(|value| value.trim() != value) && !sheet.is_quoted(row, column) {
                return Err(format!(
                    "the value of `{}` in line {} has white space around it; remove that, or put the value into quotes",
                    shown(sheet.header[column].trim()),
                    sheet.line(row)
                ));
            }
        }
        Ok(())
    }
}
