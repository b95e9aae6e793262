//! The rules by which releases up to 0.5.0 read a task file, where they differ from the present ones. Nobody can edit
//! a published study, so `grey verify` needs them. Nothing else may use them, and they never change.
//!
//! Beside the functions here, those releases left a `{word}` and a `{{word}}` without a column as they were, and found
//! no columns in JSON Lines. In version 2, they accepted an array without items, and gave an uncached task its index only
//! if it named that. A stage got the project's old copies of outputs, unless some stage took files in place.

use grey_io::pattern::{MAX_WORDS, Pattern, PatternError};
use grey_io::text::{self, Encoding};

use super::sweep::Rows;
use super::table::sheet::{self, NO_SEPARATOR, SEPARATORS, Sheet};

/// The rules by which a task file is read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rules {
    #[default]
    Present,
    /// Only for `grey verify`.
    Released,
}

/// The words of a pattern. Braces had no nesting and no sequences, and they also counted in the value of a column.
pub(super) fn words(pattern: &str) -> Vec<String> {
    let pattern = pattern.replace("[{]", "{").replace("[}]", "}").replace("[,]", ",").replace(r"[\\]", r"\");
    let mut found = vec![String::new()];
    // A final slash did not ask for a directory.
    let mut rest = pattern.trim_end_matches('/');
    while let Some((before, open)) = rest.split_once('{')
        && let Some((inner, after)) = open.split_once('}')
    {
        let mut choices: Vec<String> = inner.split(',').map(str::to_owned).collect();
        if choices.len() == 1 || found.len() * choices.len() > MAX_WORDS {
            choices = vec![format!("{{{inner}}}")];
        }
        let longer = found
            .iter()
            .flat_map(|start| choices.iter().map(move |choice| format!("{start}{before}{choice}")));
        found = longer.collect();
        rest = after;
    }
    found.into_iter().map(|start| start + rest).collect()
}

/// The pattern of words. A backslash, the `^` of `[^a]` and the name in `[[:digit:]]` were ordinary characters.
pub(super) fn pattern(words: Vec<String>) -> Result<Pattern, PatternError> {
    let translated = |word: String| word.replace('\\', r"\\").replace("[^", r"[\^").replace("[:", r"[\:");
    Pattern::of_words(words.into_iter().map(translated))
}

/// The rows of a table. Its first row was the header, and a short row had empty values at its end.
pub(super) fn table(bytes: &[u8]) -> Result<Rows, String> {
    let mut decoded = text::decode(bytes);
    if decoded.is_err()
        && let Some(western) = Encoding::for_label(b"windows-1252")
    {
        decoded = text::decode_as(bytes, western);
    }
    let text = decoded.map_err(|error| error.to_string())?.replace("\r\n", "\n");
    let (text, named) = sheet::without_separator_line(&text);
    let Some(sheet) = Sheet::new(text, named.unwrap_or_else(|| separator(text)), 0)? else {
        return Ok(Rows::default());
    };
    let mut rows = sheet.without_rows()?;
    for row in sheet.data() {
        sheet.add(&row, &mut rows)?;
    }
    Ok(rows)
}

/// The separator that splits the header, and under which the first rows have as many values.
fn separator(text: &str) -> u8 {
    let rank = |separator: &u8| {
        let rows = sheet::sample(text, *separator);
        let width = rows.first().map_or(0, csv::StringRecord::len);
        (width > 1, width > 1 && rows.iter().all(|row| row.len() == width), width)
    };
    let splits = |separator: &u8| rank(separator).0;
    match SEPARATORS.into_iter().max_by_key(rank) {
        Some(best) if splits(&best) => best,
        _ if text.starts_with('"') && splits(&b' ') => b' ',
        _ => NO_SEPARATOR,
    }
}
