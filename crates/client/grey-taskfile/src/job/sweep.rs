//! Items with columns: the rows of a table, and the combinations of a grid. Each is a JSON object of texts.

use grey_document::problems::shown;
use grey_request::{amount, limits};
use serde::Deserialize;

use crate::keys::rules::ends;
use crate::keys::tables::MAX_ITEMS;

/// Rows as the lines of a list of items.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Vec<String>,
    pub lines: Vec<u8>,
    pub count: u32,
}

impl Rows {
    pub(super) fn add<'a>(&mut self, values: impl Iterator<Item = &'a str>) -> Result<(), String> {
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

/// The values of one name of a grid.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Axis {
    /// A range of numbers, or the only value.
    One(String),
    Listed(Vec<String>),
}

fn too_many() -> String {
    format!("it makes more than {MAX_ITEMS} tasks, which is the limit; use several task files")
}

impl Axis {
    /// The values of the parameter `name`, which has `earlier` ones already.
    pub(super) fn values(self, name: &str, earlier: usize) -> Result<Vec<String>, String> {
        let text = match self {
            Axis::Listed(values) => return Ok(values),
            Axis::One(text) => text,
        };
        let Some((first, last)) = ends(&text) else {
            if text.contains("..") && text.starts_with(|first: char| first.is_ascii_digit()) {
                let [text, name] = [text.as_str(), name].map(shown);
                return Err(format!("`{text}` is not a range of whole numbers; list the values of `{name}`"));
            }
            return Ok(vec![text]);
        };
        if first > last {
            let name = shown(name);
            return Err(format!(
                "the first number of `{name}` is larger than the last; write {last}..{first}"
            ));
        }
        if last.abs_diff(first).saturating_add(earlier as u64) >= MAX_ITEMS {
            return Err(too_many());
        }
        // As in a shell, `01..12` keeps its zeros.
        let width = text.split("..").next().filter(|first| first.starts_with('0')).map_or(0, str::len);
        Ok((first..=last).map(|number| format!("{number:0width$}")).collect())
    }
}

/// All combinations of values. The last name changes fastest.
///
/// # Errors
/// The problem of the grid.
pub fn grid(axes: Vec<(String, Axis)>) -> Result<Rows, String> {
    let mut rows = Rows::default();
    let mut lists = Vec::new();
    let mut count = 1u64;
    for (name, axis) in axes {
        let values = axis.values(&name, 0)?;
        count = count.saturating_mul(values.len() as u64);
        if count.max(values.len() as u64) > MAX_ITEMS {
            return Err(too_many());
        }
        lists.push(values);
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
