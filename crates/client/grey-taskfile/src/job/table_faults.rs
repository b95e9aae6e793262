//! Tables whose header does not fit their rows, and values that a lenient reader would change.

use csv::StringRecord;
use grey_document::problems::shown;

/// The rows that decide about the shape of a table.
pub(super) const SAMPLE_ROWS: usize = 100;
/// Values that stand for a missing number.
const MISSING: [&str; 6] = ["", "na", "n/a", "null", "none", "auto"];

fn is_number(value: &str) -> bool {
    value.trim().replace(',', ".").parse::<f64>().is_ok()
}

fn filled(row: &StringRecord) -> usize {
    row.iter().filter(|value| !value.trim().is_empty()).count()
}

/// Whether a header is typed with a space after each separator, as in `sample, dose`.
pub(super) fn is_padded(header: &StringRecord) -> bool {
    filled(header) > 1 && header.iter().skip(1).all(|name| name.is_empty() || name.starts_with(' '))
}

/// Checks that each quoted value ends with its quote. With `trims`, it removes the spaces around values.
pub(super) fn checked_quotes(text: &str, separator: char, trims: bool) -> Result<String, String> {
    let (mut checked, mut rest) = (String::with_capacity(text.len()), text);
    while !rest.is_empty() {
        rest = if trims { rest.trim_start_matches(' ') } else { rest };
        let mut after = rest;
        // A doubled quote closes the value and opens it again.
        while let Some(inner) = after.strip_prefix('"') {
            after = inner.split_once('"').map_or("", |(_, after)| after);
        }
        let (tail, next) = after.split_at(after.find([separator, '\n', '\r']).unwrap_or(after.len()));
        if after.len() < rest.len() && !tail.trim_matches([' ', '\t', '\x1a']).is_empty() {
            return Err(format!(
                "a value in line {} goes on after its closing quote; write a quote within a value as \"\", and in R use \
                 `write.csv`",
                checked.matches('\n').count() + 1
            ));
        }
        let value = &rest[..rest.len() - next.len()];
        checked.push_str(if trims { value.trim_end_matches(' ') } else { value });
        let mut letters = next.chars();
        checked.extend(letters.next());
        rest = letters.as_str();
    }
    Ok(checked)
}

/// The real header among the first rows, if a title or a comment surely stands above it.
pub(super) fn header_below_title(rows: &[StringRecord]) -> Option<&StringRecord> {
    let is_comment = |row: &StringRecord| row[0].starts_with('#');
    let width = rows.iter().filter(|row| !is_comment(row)).map(StringRecord::len).max()?;
    let is_title = |row: &&StringRecord| {
        (filled(row) == 1 && !row[0].is_empty()) || (is_comment(row) && row.len() != width)
    };
    let (titles, [header, data @ ..]) = rows.split_at(rows.iter().take_while(is_title).count()) else {
        return None;
    };
    let (title, has_names) = (titles.first()?, filled(header) > 1 && !header.iter().any(is_number));
    // A single column may have separators in its values.
    let is_sure = is_comment(title)
        || (data.iter().all(|row| row.len() == header.len())
            && data.iter().filter(|row| row.iter().any(is_number)).count() * 2 > data.len());
    (has_names && is_sure).then_some(header)
}

/// The note for a single column that looks like several.
fn of_single_column(name: &str, data: &[StringRecord]) -> Option<String> {
    let words = name.split_whitespace().count();
    if words > 1 && data.iter().all(|row| [words, words + 1].contains(&row[0].split_whitespace().count())) {
        return Some(format!(
            "spaces do not separate columns, so the only one is `{}`; for {words} columns, use commas or tabs",
            shown(name)
        ));
    }
    let separates =
        |separator: &char| data.iter().all(|row| row[0].contains(*separator) && !is_number(&row[0]));
    let separator = ['\t', ';', ',', '|'].into_iter().find(separates)?;
    Some(format!(
        "its only column is `{}`, although each row has `{}`; remove a title above the header, and give row names a column name",
        shown(name),
        separator.escape_default()
    ))
}

/// Notes about the first rows of a table that can be read, but perhaps not as it is meant.
pub(super) fn doubts(rows: &[StringRecord], line: impl Fn(&StringRecord) -> u64) -> Vec<String> {
    let [header, first, others @ ..] = rows else { return Vec::new() };
    let (data, mut notes) = (&rows[1..], Vec::new());
    notes.extend((header.len() == 1).then(|| of_single_column(&header[0], data)).flatten());
    let has_values =
        |column: usize| data.iter().any(|row| row.get(column).is_some_and(|value| !value.is_empty()));
    if let Some(column) =
        (1..header.len()).find(|column| header[*column].trim().is_empty() && has_values(*column))
    {
        notes.push(format!(
            "line {} has no name for column {}; if that line is a title, remove it",
            line(header),
            column + 1
        ));
    }
    let is_label = |(column, value): (usize, &str)| {
        !MISSING.contains(&value.trim().to_lowercase().as_str())
            && others.iter().all(|row| row.get(column).is_some_and(is_number))
    };
    if !others.is_empty() && !first.iter().any(is_number) && first.iter().enumerate().any(is_label) {
        notes.push(format!("line {} has text above numbers, and becomes a task; a table has 1 header row, without a title or units", line(first)));
    }
    notes
}

/// The way in which a row looks like no task, or like one with wrong values.
pub(super) fn oddity(row: &StringRecord, header: &StringRecord) -> Option<&'static str> {
    let first = row[0].trim().trim_end_matches(':');
    if row == header {
        Some("repeats the header, and becomes a task")
    } else if first.starts_with("# ")
        || ["total", "subtotal", "grand total"].iter().any(|word| first.eq_ignore_ascii_case(word))
    {
        Some("looks like a comment or a total, and becomes a task")
    } else {
        row.iter()
            .any(|value| value.trim() != value)
            .then_some("has white space around a value, which stays a part of it")
    }
}
