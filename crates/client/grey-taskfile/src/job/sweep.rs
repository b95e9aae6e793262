//! Items with columns: the rows of a table, and the combinations of a grid. Each is a JSON object of texts.

use std::collections::BTreeSet;

use grey_document::problems::shown;
use grey_io::text::{self, TextError};
use grey_request::{amount, limits};
use serde::Deserialize;

use super::table_faults::{SAMPLE_ROWS, checked_quotes, doubts, header_below_title, is_padded, oddity};
use crate::keys::rules::ends;
use crate::keys::tables::MAX_ITEMS;

/// The characters of Windows-1252 from 0x80 to 0x9f. All others have the numbers of Unicode.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// A row after the last one. It is missing at the end if a quote stays open.
const END: &str = "\0";

const SEPARATORS: [u8; 4] = *b"|,;\t";
/// The separator of a single column, whose values may have all others.
const NO_SEPARATOR: u8 = 0x1f;

/// Rows as the lines of a list of items.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Vec<String>,
    pub lines: Vec<u8>,
    pub count: u32,
}

impl Rows {
    fn add<'a>(&mut self, values: impl Iterator<Item = &'a str>) -> Result<(), String> {
        let json = |text: &str| serde_json::Value::from(text).to_string();
        let members =
            self.columns.iter().zip(values).map(|(name, value)| format!("{}:{}", json(name), json(value)));
        let item = format!("{{{}}}", members.collect::<Vec<_>>().join(","));
        // The name of its variable is part of the longest text that Linux gives a program.
        if item.len() + "GREY_ITEM=\0".len() > limits::COMMAND_BYTES {
            return Err(format!("is longer than {} bytes; put such data into files", limits::COMMAND_BYTES));
        }
        self.lines.extend_from_slice(json(&item).as_bytes());
        self.lines.push(b'\n');
        self.count += 1;
        if u64::from(self.count) > MAX_ITEMS || self.lines.len() as u64 > limits::ITEMS_BYTES {
            let size = amount::size(limits::ITEMS_BYTES);
            return Err(format!(
                "is beyond the limit of {MAX_ITEMS} tasks and {size} of items; use several task files"
            ));
        }
        Ok(())
    }
}

/// The text of a table. Spreadsheets for Windows save `CSV` in the code page of their language.
fn decoded(bytes: Vec<u8>, notes: &mut Vec<String>) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("it is a workbook; save the sheet as `CSV UTF-8`".to_owned());
    }
    match text::decode(bytes.clone()) {
        Err(TextError::NotUtf8 { line }) if !bytes.starts_with(b"\xef\xbb\xbf") => {
            let letter = |byte: &u8| {
                let own = byte.checked_sub(0x80).and_then(|number| WINDOWS_1252.chars().nth(number.into()));
                own.unwrap_or(char::from(*byte))
            };
            let text: String = bytes.iter().map(letter).collect();
            let example = shown(text.split(['\n', '\r']).find(|line| !line.is_ascii()).unwrap_or_default());
            notes.push(format!(
                "line {line} is not UTF-8, so the file is read as Windows-1252: `{example}`; if that is wrong, save it as \
                 `CSV UTF-8`"
            ));
            Ok(text)
        }
        text => text.map_err(|error| error.to_string()),
    }
}

fn reader(text: &str, separator: u8) -> impl Iterator<Item = csv::StringRecord> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    // Text in memory has no errors.
    reader.into_records().flatten()
}

fn is_blank(row: &csv::StringRecord) -> bool {
    row.iter()
        .all(|value| value.trim_matches(|letter: char| letter.is_whitespace() || letter == '\x1a').is_empty())
}

/// The first rows that are not blank.
fn sample(text: &str, separator: u8) -> Vec<csv::StringRecord> {
    reader(text, separator).filter(|row| !is_blank(row) && &row[0] != END).take(SAMPLE_ROWS).collect()
}

/// The separator that splits the header, and under which the first rows have as many values. Commas come last, because
/// they also stand in numbers and names.
fn separator(text: &str) -> u8 {
    let rank = |separator: &u8| {
        let rows = sample(text, *separator);
        let header = rows.first().map_or(0, csv::StringRecord::len);
        (header > 1, header > 1 && rows.iter().all(|row| row.len() == header), header)
    };
    let best = SEPARATORS.into_iter().max_by_key(rank).filter(|best| rank(best).0);
    // R's `write.table` puts spaces between quoted names.
    best.unwrap_or(if text.starts_with('"') && rank(&b' ').0 { b' ' } else { NO_SEPARATOR })
}

fn line_of(text: &str, row: &csv::StringRecord) -> u64 {
    let begin = row
        .position()
        .and_then(|position| text.get(usize::try_from(position.byte()).ok()?..))
        .unwrap_or_default();
    row.position().map_or(0, csv::Position::line)
        + begin.bytes().take_while(|byte| *byte == b'\n').count() as u64
}

/// The text of a table that begins with its header, and its separator.
fn regular(text: &str) -> Result<(String, u8), String> {
    let text = text.replace("\r\n", "\n") + "\n" + END;
    let first = text.lines().next().unwrap_or_default();
    let named = first
        .trim_matches('"')
        .to_lowercase()
        .strip_prefix("sep=")
        .and_then(|name| <[u8; 1]>::try_from(name.as_bytes()).ok());
    let (text, separator) =
        named.map_or_else(|| (&text[..], separator(&text)), |[named]| (&text[first.len()..], named));
    let is_open = named.is_none() && (separator == NO_SEPARATOR || text.starts_with('#'));
    for candidate in SEPARATORS.into_iter().filter(|candidate| *candidate == separator || is_open) {
        let rows = sample(text, candidate);
        let fits_comment = candidate != separator
            && separator != NO_SEPARATOR
            && sample(text, separator).iter().all(|row| row.len() > 1);
        if let Some(header) = header_below_title(&rows).filter(|_| !fits_comment) {
            return Err(format!(
                "the header seems to be in line {}, below a title or a comment; remove the lines above it, or put the values \
                 of a single column into quotes",
                line_of(text, header)
            ));
        }
    }
    let trims = sample(text, separator).first().is_some_and(is_padded);
    Ok((checked_quotes(text, separator.into(), trims)?, separator))
}

/// The rows of a table, with their values as they are written.
///
/// # Errors
/// The first problem of the table.
pub fn table(bytes: Vec<u8>, notes: &mut Vec<String>) -> Result<Rows, String> {
    let text = decoded(bytes, notes)?;
    if text.contains('\0') {
        return Err("it contains a NUL byte, so it is not a table; save the sheet as `CSV UTF-8`".to_owned());
    }
    if text.trim_start().starts_with("```") {
        return Err("it begins with a Markdown fence; remove the lines with ```".to_owned());
    }
    let (text, separator) = regular(&text)?;
    let (records, line) = (|| reader(&text, separator), |row: &csv::StringRecord| line_of(&text, row));
    if let Some(last) = records().last().filter(|last| !last.iter().eq([END])) {
        return Err(format!(
            "a quote in the row of line {} is not closed; write a quote within a value as \"\"",
            line(&last)
        ));
    }
    let rows = || records().filter(|row| !is_blank(row) && &row[0] != END);
    let Some(header) = rows().next() else { return Ok(Rows::default()) };
    // Spreadsheets save columns that only have a format.
    let mut is_used: Vec<bool> = header.iter().map(|name| !name.trim().is_empty()).collect();
    for row in rows().filter(|_| header.iter().any(|name| name.trim().is_empty())) {
        is_used.iter_mut().zip(&row).for_each(|(is_used, value)| *is_used |= !value.is_empty());
    }
    let name = |(number, name): (usize, &str)| match name.trim() {
        "" => format!("column{}", number + 1),
        name => name.to_owned(),
    };
    let columns = header
        .iter()
        .enumerate()
        .zip(&is_used)
        .filter(|(_, is_used)| **is_used)
        .map(|(column, _)| name(column));
    let mut found = Rows { columns: columns.collect(), ..Rows::default() };
    if found.columns.len() > limits::ITEM_COLUMNS {
        return Err(format!("it has {} columns; the limit is {}", found.columns.len(), limits::ITEM_COLUMNS));
    }
    if found.columns.iter().all(|name| name.replace(',', ".").parse::<f64>().is_ok()) {
        return Err(format!(
            "its first row, which begins with `{}`, has only numbers; add a row with names",
            shown(&header[0])
        ));
    }
    notes.extend(doubts(&sample(&text, separator), line));
    let (mut short, mut oddities) = ((0, 0), BTreeSet::new());
    for row in rows().skip(1) {
        let is_cut =
            row.len() < header.len() && is_used.get(row.len()..).is_some_and(|rest| rest.contains(&true));
        if row.iter().skip(header.len()).any(|value| !value.is_empty())
            || (is_cut && row.as_slice().contains('\n'))
        {
            let cause = match rows().skip(1).take(SAMPLE_ROWS).all(|row| row.len() == header.len() + 1) {
                true => {
                    "if the rows begin with row names, name that column too, or save with `row.names = FALSE`; else "
                }
                false if found.count == 0 => "remove a title above the header, or ",
                false => "",
            };
            return Err(format!(
                "the row of line {} has {} value(s), and the header {}; {cause}put a value with `{}` into quotes",
                line(&row),
                row.len(),
                header.len(),
                char::from(separator).escape_default()
            ));
        }
        notes.extend(
            oddity(&row, &header)
                .filter(|odd| oddities.insert(*odd))
                .map(|odd| format!("line {} {odd}", line(&row))),
        );
        short = if is_cut { (short.0 + 1, if short.0 == 0 { line(&row) } else { short.1 }) } else { short };
        let values = row.iter().chain(core::iter::repeat("")).zip(&is_used).filter(|(_, is_used)| **is_used);
        found
            .add(values.map(|(value, _)| value))
            .map_err(|problem| format!("the row of line {} {problem}", line(&row)))?;
    }
    if let (count @ 1.., first) = short {
        notes.push(format!("{count} row(s) have fewer values than the header, so the others are empty; the first is in line {first}"));
    }
    Ok(found)
}

/// The values of one name of a grid.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Axis {
    /// A range of numbers, or the only value.
    One(String),
    Listed(Vec<String>),
}

/// All combinations of values. The last name changes fastest.
///
/// # Errors
/// The problem of the grid.
pub fn grid(axes: Vec<(String, Axis)>) -> Result<Rows, String> {
    let (mut rows, mut lists, mut count) = (Rows::default(), Vec::new(), 1u64);
    for (name, axis) in axes {
        let range = if let Axis::One(text) = &axis { ends(text) } else { None };
        let length = match (&axis, range) {
            (_, Some((first, last))) if first > last => {
                return Err(format!(
                    "the first number of `{}` is larger than the last; write {last}..{first}",
                    shown(&name)
                ));
            }
            (_, Some((first, last))) => last.abs_diff(first).saturating_add(1),
            (Axis::One(text), _)
                if text.contains("..") && text.starts_with(|first: char| first.is_ascii_digit()) =>
            {
                return Err(format!(
                    "`{}` is not a range of whole numbers; list the values of `{}`",
                    shown(text),
                    shown(&name)
                ));
            }
            (Axis::One(_), _) => 1,
            (Axis::Listed(values), _) => values.len() as u64,
        };
        count = count.saturating_mul(length);
        if count.max(length) > MAX_ITEMS {
            return Err(format!(
                "it makes more than {MAX_ITEMS} tasks, which is the limit; use several task files"
            ));
        }
        lists.push(match (axis, range) {
            (Axis::One(text), Some((first, last))) => {
                // As in a shell, `01..12` keeps its zeros.
                let width =
                    text.split("..").next().filter(|first| first.starts_with('0')).map_or(0, str::len);
                (first..=last).map(|number| format!("{number:0width$}")).collect()
            }
            (Axis::One(text), None) => vec![text],
            (Axis::Listed(values), _) => values,
        });
        rows.columns.push(name);
    }
    if lists.iter().flatten().any(|value| value.contains('\0')) || rows.columns.iter().any(String::is_empty) {
        return Err("a value contains a NUL character, or a name is empty".to_owned());
    }
    for number in 0..if lists.is_empty() { 0 } else { count as usize } {
        let mut period = count as usize;
        let values = lists.iter().filter_map(|values| {
            period /= values.len();
            values.get(number / period % values.len()).map(String::as_str)
        });
        rows.add(values).map_err(|problem| format!("combination {} {problem}", number + 1))?;
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(rows: &Rows) -> Vec<String> {
        rows.lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }

    fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
        table(bytes.to_vec(), &mut Vec::new()).map(|rows| items(&rows))
    }

    #[test]
    fn table_has_the_same_rows_however_a_spreadsheet_saves_it() {
        let expected =
            [r#"{"id":"007","rate":"0,10","note":"ä"}"#, r#"{"id":"s2","rate":"","note":"two\n\"lines\""}"#];
        let with = |separator: &str| {
            "id,rate,note\n007,\"0#10\",ä\ns2,,\"two\n\"\"lines\"\"\"\n"
                .replace(',', separator)
                .replace('#', ",")
        };
        let utf16 =
            [0xfeff].into_iter().chain(with("\t").encode_utf16()).flat_map(u16::to_le_bytes).collect();
        let forms: [Vec<u8>; 9] = [
            with(",").into(),
            with(";").replace("\"0,10\"", "0,10").into(),
            format!("\u{feff}{}", with(",").replace('\n', "\r\n")).into(),
            format!("sep=|\n{}", with("|")).into(),
            format!("\n,,\n{},,\n\n", with(",")).into(),
            with(",").replace("note\n", "note ,,\n").into(),
            with(",").trim_end().into(),
            with(";").chars().map(|letter| letter as u8).collect(),
            utf16,
        ];
        for form in forms {
            assert_eq!(read(&form).unwrap(), expected, "{}", String::from_utf8_lossy(&form));
        }
    }

    #[test]
    fn single_column_keeps_its_commas() {
        assert_eq!(read(b"rate\n0,5\n").unwrap(), [r#"{"rate":"0,5"}"#]);
    }

    #[test]
    fn table_that_could_be_misread_is_refused_with_its_line() {
        for (text, said) in [
            ("a,b\n1,2\n\n3,\"4\n5,6\n", "line 4 is not closed"),
            ("a,b\n1,2\n0,5,3\n", "line 3 has 3 value(s), and the header 2"),
            ("0.1,5\n0.2,6\n", "only numbers"),
            ("```csv\na,b\n1,2\n```\n", "Markdown fence"),
            ("Plate 7;\nsample;dose\ns1;5\n", "line 2, below a title"),
            ("Plate 7\n\nsample\tdose\ns1\t5\n", "line 3, below a title"),
            ("# made by plan.py\nsample,file\ns1,a\n", "line 2, below a title"),
            ("# by me, today\nsample;file\ns1;a\n", "line 2, below a title"),
            ("\"note\"\n\"say \\\"hi\\\"\"\n", "line 2 goes on after its closing quote"),
            ("\"a\"\t\"b\"\n\"1\"\t\"x\"\t5\n", "row names"),
            ("PK\x03\x04", "workbook"),
        ] {
            assert!(read(text.as_bytes()).unwrap_err().contains(said), "{:?}", read(text.as_bytes()));
        }
    }

    #[test]
    fn spaces_between_quoted_names_and_after_separators_are_no_part_of_values() {
        for text in ["\"id\" \"dose\"\n\"a, b\" 5\n", "id , dose\n \"a, b\" , 5\n"] {
            assert_eq!(read(text.as_bytes()).unwrap(), [r#"{"id":"a, b","dose":"5"}"#]);
        }
    }

    #[test]
    fn doubtful_table_gets_a_note_and_a_plain_one_gets_none() {
        for (text, said) in [
            ("sample dose\ns1 5\n", "spaces do not separate columns"),
            ("Plan\nsample,file\ns1,a\n", "remove a title"),
            ("Plan,\nsample,file\ns1,a\n", "no name for column 2"),
            ("sample,dose\n,mg\ns1,5\n", "line 2 has text above numbers"),
            ("a,b\n1,2\na,b\n", "line 3 repeats the header"),
            ("a,b\n1, 2\n", "line 2 has white space"),
            ("#id\ttags\ns1\ta,b\ns2\tc,d\n", ""),
            (",dose\ns0,NA\ns1,5\n", ""),
        ] {
            let mut notes = Vec::new();
            table(text.into(), &mut notes).unwrap();
            assert!(
                notes.concat().contains(said) && notes.is_empty() == said.is_empty(),
                "{text}: {notes:?}"
            );
        }
    }

    #[test]
    fn grid_changes_its_last_name_fastest() {
        let lr = Axis::Listed(vec!["0.10".to_owned(), "1e-3".to_owned()]);
        let rows =
            grid(vec![("lr".to_owned(), lr), ("day".to_owned(), Axis::One("09..10".to_owned()))]).unwrap();
        let row = |lr: &str, day: &str| format!(r#"{{"lr":"{lr}","day":"{day}"}}"#);
        assert_eq!(
            items(&rows),
            [row("0.10", "09"), row("0.10", "10"), row("1e-3", "09"), row("1e-3", "10")]
        );
        let huge = ["a", "b"].map(|name| (name.to_owned(), Axis::One("1..1001".to_owned())));
        assert!(grid(huge.into()).unwrap_err().contains("1000000"));
    }
}
