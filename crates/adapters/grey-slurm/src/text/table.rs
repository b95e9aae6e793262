//! The format strings of `squeue` and `sinfo`.

use grey_sbatch::Parsed;

use crate::error::{Result, SlurmError};

/// The width of a field of `--Format` that names none.
const DEFAULT_WIDTH: u16 = 20;

/// A field: its letter for `--format` or a space, its name for `--Format`, its heading, and its value.
pub(crate) struct Field<T>(
    pub(crate) char,
    pub(crate) &'static str,
    pub(crate) &'static str,
    pub(crate) fn(&T) -> String,
);

pub(crate) struct Column<T: 'static> {
    pub(crate) field: &'static Field<T>,
    /// 0 for the length of each value.
    pub(crate) width: usize,
    is_right: bool,
    suffix: String,
}

pub(crate) struct Table<T: 'static> {
    prefix: String,
    pub(crate) columns: Vec<Column<T>>,
}

/// Reads `[.][WIDTH]`, and returns the rest.
fn alignment(text: &str) -> (bool, Option<u16>, &str) {
    let rest = text.strip_prefix(['.', '-']).unwrap_or(text);
    let (digits, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    (text.starts_with('.'), digits.parse().ok(), rest)
}

/// Appends a value, cut or padded to a width. Names come from other users, and must not control a terminal.
pub(crate) fn push_cell(text: &mut String, value: &str, width: usize, is_right: bool) {
    let padding = std::iter::repeat_n(' ', width.saturating_sub(value.chars().count()));
    let letters = value.chars().take(if width == 0 { usize::MAX } else { width });
    let letters = letters.map(|letter| if letter.is_control() { '?' } else { letter });
    if is_right { text.extend(padding.chain(letters)) } else { text.extend(letters.chain(padding)) }
}

impl<T> Table<T> {
    /// The table that `--Format` or `--format` describes, or else `default`.
    pub(crate) fn of(fields: &'static [Field<T>], given: &Parsed, default: &str) -> Result<Table<T>> {
        let unknown = |what: &str, name: fn(&Field<T>) -> String| {
            let known: Vec<String> = fields.iter().map(name).filter(|name| name != "% ").collect();
            SlurmError::Refused(format!("Invalid format specification: {what}; Grey has {}", known.join(" ")))
        };
        let column = |field, width: u16, is_right, suffix: &str| Column {
            field,
            width: width.into(),
            is_right,
            suffix: suffix.to_owned(),
        };
        if let Some(format) = given.value("Format") {
            let columns = format.split(',').map(|entry| {
                let (name, size) =
                    entry.split_once(':').map_or((entry, None), |(name, size)| (name, Some(size)));
                let (is_right, width, suffix) = size.map_or((false, Some(DEFAULT_WIDTH), ""), alignment);
                let field = fields.iter().find(|field| field.1.eq_ignore_ascii_case(name));
                Ok(column(
                    field.ok_or_else(|| unknown(name, |field| field.1.to_owned()))?,
                    width.unwrap_or(0),
                    is_right,
                    suffix,
                ))
            });
            return Ok(Table { prefix: String::new(), columns: columns.collect::<Result<_>>()? });
        }
        let format = given.value("format").unwrap_or(default);
        if format == "%all" {
            return Ok(Table {
                prefix: String::new(),
                columns: fields.iter().map(|field| column(field, 0, false, "|")).collect(),
            });
        }
        let mut parts = format.split('%');
        let prefix = parts.next().unwrap_or_default().to_owned();
        let columns = parts.map(|part| {
            let (is_right, width, rest) = alignment(part);
            let found = fields
                .iter()
                .filter(|field| field.0 != ' ')
                .find_map(|field| Some((field, rest.strip_prefix(field.0)?)));
            let (field, suffix) =
                found.ok_or_else(|| unknown(&format!("%{part}"), |field| format!("%{}", field.0)))?;
            Ok(column(field, width.unwrap_or(0), is_right, suffix))
        });
        Ok(Table { prefix, columns: columns.collect::<Result<_>>()? })
    }

    pub(crate) fn text(&self, rows: &[T], has_heading: bool) -> String {
        let mut text = String::new();
        for row in has_heading.then_some(None).into_iter().chain(rows.iter().map(Some)) {
            text.push_str(&self.prefix);
            for Column { field: Field(_, _, heading, value), width, is_right, suffix } in &self.columns {
                push_cell(&mut text, &row.map_or_else(|| (*heading).to_owned(), value), *width, *is_right);
                text.push_str(suffix);
            }
            text.push('\n');
        }
        text
    }
}
