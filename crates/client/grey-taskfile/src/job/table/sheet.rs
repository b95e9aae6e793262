//! The text of a table as a header and rows, once its separator and its titles are known.

use csv::StringRecord;
use grey_request::limits;

use crate::job::sweep::Rows;

/// Commas come early, because they also stand in numbers and names, and the last of equal candidates wins.
pub(in crate::job) const SEPARATORS: [u8; 4] = *b"|,;\t";
/// The separator of a single column, whose values may have all others.
pub(in crate::job) const NO_SEPARATOR: u8 = 0x1f;
/// The rows that decide about the shape of a table.
pub(super) const SAMPLE_ROWS: usize = 100;
/// Programs of DOS end a file with it.
const CONTROL_Z: char = '\x1a';

fn records(text: &str, separator: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator);
    let is_blank = |value: &str| value.chars().all(|letter| letter.is_whitespace() || letter == CONTROL_Z);
    // Text in memory has no errors.
    builder.from_reader(text.as_bytes()).into_records().flatten().filter(move |row| !row.iter().all(is_blank))
}

/// The first rows that are not blank.
pub(in crate::job) fn sample(text: &str, separator: u8) -> Vec<StringRecord> {
    records(text, separator).take(SAMPLE_ROWS).collect()
}

/// A text without the words of a first line such as `sep=;`, which Excel knows, and the separator that they name.
pub(in crate::job) fn without_separator_line(text: &str) -> (&str, Option<u8>) {
    let first = text.lines().next().unwrap_or_default();
    match first.trim_matches('"').to_lowercase().as_bytes() {
        [b's', b'e', b'p', b'=', separator] => (&text[first.len()..], Some(*separator)),
        _ => (text, None),
    }
}

/// The number of the values of a row that are not blank.
pub(super) fn filled(row: &StringRecord) -> usize {
    row.iter().filter(|value| !value.trim().is_empty()).count()
}

/// The text from a row on, with the empty lines before it.
fn text_from<'a>(text: &'a str, row: &StringRecord) -> &'a str {
    let start = row.position().map_or(0, csv::Position::byte);
    text.get(usize::try_from(start).unwrap_or(usize::MAX)..).unwrap_or_default()
}

pub(super) fn line_of(text: &str, row: &StringRecord) -> u64 {
    let empty_lines = text_from(text, row).bytes().take_while(|byte| *byte == b'\n').count();
    row.position().map_or(0, csv::Position::line) + empty_lines as u64
}

/// Whether a header is typed with a space after each separator, as in `sample, dose`.
fn is_padded(header: &StringRecord) -> bool {
    filled(header) > 1 && header.iter().skip(1).all(|name| name.is_empty() || name.starts_with(' '))
}

/// Checks that each quoted value ends with its quote, because `csv` accepts any text. With `trims`, it removes the
/// spaces around values.
fn checked_quotes(text: &str, separator: char, trims: bool) -> Result<String, String> {
    let mut checked = String::with_capacity(text.len());
    let mut rest = text;
    let wrong = |checked: &str, problem: &str| {
        let line = checked.matches('\n').count() + 1;
        format!(
            "a value in line {line} {problem}; write a quote within a value as \"\", and in R use `write.csv`"
        )
    };
    while !rest.is_empty() {
        if trims {
            rest = rest.trim_start_matches(' ');
        }
        let mut after = rest;
        // A doubled quote closes the value and opens it again.
        while let Some(inner) = after.strip_prefix('"') {
            (_, after) = inner.split_once('"').ok_or_else(|| wrong(&checked, "has no closing quote"))?;
        }
        let is_quoted = after.len() < rest.len();
        let (tail, next) = after.split_at(after.find([separator, '\n', '\r']).unwrap_or(after.len()));
        if is_quoted && !tail.trim_matches([' ', '\t', CONTROL_Z]).is_empty() {
            return Err(wrong(&checked, "goes on after its closing quote"));
        }
        let value = &rest[..rest.len() - next.len()];
        checked.push_str(if trims { value.trim_end_matches(' ') } else { value });
        let mut letters = next.chars();
        checked.extend(letters.next());
        rest = letters.as_str();
    }
    Ok(checked)
}

pub(in crate::job) struct Sheet {
    text: String,
    separator: u8,
    /// The number of rows above the header.
    titles: usize,
    pub(super) header: StringRecord,
    /// Whether each column has a name or a value. Spreadsheets also save columns that only have a format.
    is_used: Vec<bool>,
}

impl Sheet {
    /// `None` for a text without a header.
    pub(in crate::job) fn new(text: &str, separator: u8, titles: usize) -> Result<Option<Sheet>, String> {
        let trims = records(text, separator).nth(titles).is_some_and(|header| is_padded(&header));
        let text = checked_quotes(text, separator.into(), trims)?;
        let Some(header) = records(&text, separator).nth(titles) else { return Ok(None) };
        let mut is_used: Vec<bool> = header.iter().map(|name| !name.trim().is_empty()).collect();
        if is_used.contains(&false) {
            for row in records(&text, separator).skip(titles) {
                for (is_used, value) in is_used.iter_mut().zip(&row) {
                    *is_used |= !value.is_empty();
                }
            }
        }
        Ok(Some(Sheet { text, separator, titles, header, is_used }))
    }

    /// The rows below the header.
    pub(in crate::job) fn data(&self) -> impl Iterator<Item = StringRecord> {
        records(&self.text, self.separator).skip(self.titles + 1)
    }

    pub(super) fn line(&self, row: &StringRecord) -> u64 {
        line_of(&self.text, row)
    }

    /// Whether a value of a row is written in quotes.
    pub(super) fn is_quoted(&self, row: &StringRecord, column: usize) -> bool {
        let mut rest = text_from(&self.text, row).trim_start_matches(['\n', '\r']);
        for value in row.iter().take(column) {
            let quotes = if rest.starts_with('"') { 2 + value.matches('"').count() } else { 0 };
            rest = rest.get(value.len() + quotes + 1..).unwrap_or_default();
        }
        rest.starts_with('"')
    }

    /// Whether a row ends before the last column.
    pub(super) fn is_short(&self, row: &StringRecord) -> bool {
        self.is_used.get(row.len()..).is_some_and(|rest| rest.contains(&true))
    }

    /// The items of the table, so far only with their columns.
    pub(in crate::job) fn without_rows(&self) -> Result<Rows, String> {
        let mut columns = Vec::new();
        for (number, (name, is_used)) in (1..).zip(self.header.iter().zip(&self.is_used)) {
            match name.trim() {
                _ if !is_used => {}
                "" => columns.push(format!("column{number}")),
                name => columns.push(name.to_owned()),
            }
        }
        if columns.len() > limits::ITEM_COLUMNS {
            return Err(format!("it has {} columns; the limit is {}", columns.len(), limits::ITEM_COLUMNS));
        }
        Ok(Rows { columns, ..Rows::default() })
    }

    /// The problem of a row that has another number of values than the header.
    pub(super) fn uneven(&self, row: &StringRecord, remedy: &str) -> String {
        let line = self.line(row);
        format!(
            "the row of line {line} has {} value(s), and the header {}; {remedy}",
            row.len(),
            self.header.len()
        )
    }

    pub(super) fn shown_separator(&self) -> String {
        char::from(self.separator).escape_default().to_string()
    }

    /// Adds a row to the items, unless it has more values than the header.
    pub(in crate::job) fn add(&self, row: &StringRecord, rows: &mut Rows) -> Result<(), String> {
        let width = self.header.len();
        if row.iter().skip(width).any(|value| !value.is_empty()) {
            let mut remedy = format!("put a value with `{}` into quotes", self.shown_separator());
            if self.data().take(SAMPLE_ROWS).all(|row| row.len() == width + 1) {
                remedy += "; if the rows begin with row names, name that column too, or save with `row.names = FALSE`";
            }
            return Err(self.uneven(row, &remedy));
        }
        let values = row.iter().chain(core::iter::repeat("")).zip(&self.is_used);
        let used = values.filter(|(_, is_used)| **is_used).map(|(value, _)| value);
        rows.add(used).map_err(|problem| format!("the row of line {} {problem}", self.line(row)))
    }
}
