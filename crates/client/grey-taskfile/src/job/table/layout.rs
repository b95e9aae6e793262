//! Finds the separator and the header of a table. The best evidence is a row with a column that the task file uses.

use std::cmp::Reverse;

use csv::StringRecord;

use super::ambiguity::is_number;
use super::sheet::{NO_SEPARATOR, SEPARATORS, filled, line_of, sample};
use crate::job::mentions::Mentions;

/// The first rows of a table, as one separator divides them.
pub(super) struct Layout {
    pub(super) separator: u8,
    /// The number of rows above the header.
    pub(super) titles: usize,
    /// Whether the task file uses a column of the header.
    pub(super) is_mentioned: bool,
    rows: Vec<StringRecord>,
}

fn is_comment(row: &StringRecord) -> bool {
    row[0].starts_with('#')
}

/// The position of the row with a column that the task file uses, if the rows above it can be titles.
fn mentioned_header(rows: &[StringRecord], mentions: &Mentions) -> Option<usize> {
    let is_mentioned = |row: &StringRecord| row.iter().any(|name| mentions.has(name.trim()));
    // A title may be the name of a column, too.
    let is_wide = |row: &StringRecord| filled(row) > 1 && is_mentioned(row);
    // So may a comment, which is the header only if no other row is.
    let wide = rows
        .iter()
        .position(|row| is_wide(row) && !is_comment(row))
        .or_else(|| rows.iter().position(is_wide));
    let position = wide.or_else(|| rows.iter().position(is_mentioned))?;
    let is_title = |row: &StringRecord| is_comment(row) || filled(row) < filled(&rows[position]).max(2);
    rows[..position].iter().all(is_title).then_some(position)
}

/// The position of a row of names below comments or single values, or else 0.
fn header_by_shape(rows: &[StringRecord]) -> usize {
    let width = rows.iter().filter(|row| !is_comment(row)).map(StringRecord::len).max();
    let is_title = |row: &&StringRecord| {
        (filled(row) == 1 && !row[0].is_empty()) || (is_comment(row) && Some(row.len()) != width)
    };
    let titles = rows.iter().take_while(is_title).count();
    match rows.get(titles) {
        Some(header) if filled(header) > 1 && !header.iter().any(is_number) => titles,
        _ => 0,
    }
}

impl Layout {
    /// # Errors
    /// When the table can be read in two ways.
    pub(super) fn of(text: &str, separator: Option<u8>, mentions: &Mentions) -> Result<Layout, String> {
        let layout = match separator {
            Some(separator) => Layout::with(text, separator, mentions),
            None => Layout::best(text, mentions)?,
        };
        if layout.titles > 0 && !layout.is_mentioned && !layout.has_certain_titles(text) {
            return Err(format!(
                "line {} is the header of a single column, or a title above the header in line {}; use a column as a \
                 placeholder, or remove the title",
                line_of(text, &layout.rows[0]),
                line_of(text, &layout.rows[layout.titles])
            ));
        }
        Ok(layout)
    }

    fn with(text: &str, separator: u8, mentions: &Mentions) -> Layout {
        let rows = sample(text, separator);
        let mentioned = mentioned_header(&rows, mentions);
        let titles = mentioned.unwrap_or_else(|| header_by_shape(&rows));
        Layout { separator, titles, is_mentioned: mentioned.is_some(), rows }
    }

    fn best(text: &str, mentions: &Mentions) -> Result<Layout, String> {
        let mut layouts = Vec::from(SEPARATORS.map(|separator| Layout::with(text, separator, mentions)));
        layouts.retain(|layout| layout.width() > 1);
        // R's `write.table` puts spaces between quoted names.
        if layouts.is_empty() && text.starts_with('"') {
            layouts.push(Layout::with(text, b' ', mentions));
            layouts.retain(|layout| layout.width() > 1);
        }
        layouts.sort_by_key(|layout| (layout.rank(), layout.width()));
        let single = Layout::with(text, NO_SEPARATOR, mentions);
        let Some(best) = layouts.pop() else { return Ok(single) };
        if single.is_mentioned && !best.is_mentioned {
            return Ok(single);
        }
        if let Some(other) = layouts.last()
            && other.rank() == best.rank()
            && best.is_even()
        {
            let [one, other] = [&best, other].map(|layout| char::from(layout.separator).escape_default());
            return Err(format!(
                "both `{one}` and `{other}` can separate its columns; name one with `separator`"
            ));
        }
        Ok(best)
    }

    fn width(&self) -> usize {
        self.rows.get(self.titles).map_or(0, StringRecord::len)
    }

    fn is_even(&self) -> bool {
        self.rows.iter().skip(self.titles).all(|row| row.len() == self.width())
    }

    fn rank(&self) -> impl Ord + use<> {
        (self.is_mentioned, self.is_even(), Reverse(self.titles))
    }

    /// Whether the rows above the header cannot begin a single column whose values have the separator.
    fn has_certain_titles(&self, text: &str) -> bool {
        let (titles, [header, data @ ..]) = self.rows.split_at(self.titles) else { return false };
        let is_set_off = titles.last().is_some_and(|title| line_of(text, title) + 1 < line_of(text, header));
        let has_numbers = |column: usize| data.iter().all(|row| row.get(column).is_some_and(is_number));
        titles.iter().all(is_comment)
            || is_set_off
            || (!data.is_empty() && (0..header.len()).any(has_numbers))
    }
}
