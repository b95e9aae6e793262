//! JSON Lines as a table: each line is an object, and its keys are the columns.

use std::collections::BTreeMap;

use grey_document::problems::shown;
use serde::de::IgnoredAny;

use super::sheet::SAMPLE_ROWS;
use crate::job::mentions::Mentions;

fn members(line: &str) -> Option<BTreeMap<String, IgnoredAny>> {
    serde_json::from_str(line).ok()
}

/// The lines that are not blank, with their numbers.
fn rows(text: &str) -> impl Iterator<Item = (u64, &str)> {
    (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty())
}

/// Whether a text begins like JSON Lines.
pub(in crate::job) fn is_json_lines(text: &str) -> bool {
    rows(text).next().is_some_and(|(_, line)| members(line).is_some())
}

/// Whether the first lines of a text have objects, perhaps below a comment or within a list.
pub(in crate::job) fn has_objects(text: &str) -> bool {
    rows(text).take(SAMPLE_ROWS).any(|(_, line)| line.trim_start_matches([' ', '\t', '[']).starts_with('{'))
}

/// The keys that all lines have.
///
/// # Errors
/// When a line lacks a key that the task file uses.
pub(in crate::job) fn columns(text: &str, mentions: &Mentions) -> Result<Vec<String>, String> {
    let first = rows(text).next().and_then(|(_, line)| members(line));
    let mut columns: Vec<String> = first.into_iter().flat_map(BTreeMap::into_keys).collect();
    columns.retain(|column| !column.is_empty());
    for (number, line) in rows(text) {
        let own = members(line).unwrap_or_default();
        if let Some(used) = columns.iter().find(|column| !own.contains_key(*column) && mentions.has(column)) {
            return Err(format!(
                "line {number} is no JSON object with the key `{}`; give every line this key",
                shown(used)
            ));
        }
        columns.retain(|column| own.contains_key(column));
    }
    Ok(columns)
}
