//! Reads tables, and collects all errors instead of stopping at the first.

use std::cell::RefCell;
use std::collections::BTreeMap;

use grey_api::closest_match;
use toml::{Table, Value};

use super::ConfigProblem;

/// The most characters of a user's text that an error repeats.
const MAX_SHOWN_CHARS: usize = 64;

/// The errors so far.
#[derive(Default)]
pub(super) struct Problems(RefCell<Vec<ConfigProblem>>);

impl Problems {
    pub(super) fn note(&self, field: impl Into<String>, problem: impl Into<String>) {
        self.0.borrow_mut().push(ConfigProblem { field: field.into(), problem: problem.into() });
    }

    pub(super) fn into_list(self) -> Vec<ConfigProblem> {
        self.0.into_inner()
    }
}

/// A table of a configuration, and the keys that were read.
pub(super) struct Section<'a> {
    path: String,
    table: Option<&'a Table>,
    known: Vec<&'static str>,
    problems: &'a Problems,
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "a text",
        Value::Integer(_) => "a whole number",
        Value::Float(_) => "a number",
        Value::Boolean(_) => "true or false",
        Value::Datetime(_) => "a date",
        Value::Array(_) => "a list",
        Value::Table(_) => "a table",
    }
}

fn shown(text: &str) -> String {
    text.chars().take(MAX_SHOWN_CHARS).collect()
}

impl<'a> Section<'a> {
    /// The root table of a file.
    pub(super) fn root(table: &'a Table, problems: &'a Problems) -> Section<'a> {
        Section { path: String::new(), table: Some(table), known: Vec::new(), problems }
    }

    /// The full path of a key, as a user writes it.
    pub(super) fn field(&self, name: &str) -> String {
        if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) }
    }

    /// Records an error at a key.
    pub(super) fn wrong(&self, name: &str, problem: impl Into<String>) {
        self.problems.note(self.field(name), problem);
    }

    /// Records an error at the table itself.
    pub(super) fn wrong_itself(&self, problem: impl Into<String>) {
        self.problems.note(self.path.clone(), problem);
    }

    /// The tables of the user's own keys in this one. `expected` describes one.
    pub(super) fn tables(&mut self, expected: &str) -> Vec<(String, Section<'a>)> {
        let mut found = Vec::new();
        for (key, value) in self.table.into_iter().flatten() {
            let path = self.field(&shown(key));
            match value {
                Value::Table(table) => {
                    let section =
                        Section { path, table: Some(table), known: Vec::new(), problems: self.problems };
                    found.push((key.clone(), section));
                }
                other => self.expected(&shown(key), expected, other),
            }
        }
        found
    }

    /// Whether the file has this table.
    pub(super) fn exists(&self) -> bool {
        self.table.is_some()
    }

    /// Whether the table has a key, valid or not.
    pub(super) fn has(&self, name: &str) -> bool {
        self.table.is_some_and(|table| table.contains_key(name))
    }

    fn value(&mut self, name: &'static str) -> Option<&'a Value> {
        self.known.push(name);
        self.table?.get(name)
    }

    fn expected(&self, name: &str, what: &str, found: &Value) {
        let given = match found {
            Value::Integer(number) if what.starts_with(kind(found)) => number.to_string(),
            _ => kind(found).to_owned(),
        };
        self.wrong(name, format!("{what} is expected, not {given}"));
    }

    /// A table inside this one, which may be missing.
    pub(super) fn section(&mut self, name: &'static str) -> Section<'a> {
        let table = match self.value(name) {
            None => None,
            Some(Value::Table(table)) => Some(table),
            Some(other) => {
                self.expected(name, "a table", other);
                None
            }
        };
        Section { path: self.field(name), table, known: Vec::new(), problems: self.problems }
    }

    pub(super) fn flag(&mut self, name: &'static str) -> Option<bool> {
        match self.value(name)? {
            Value::Boolean(flag) => Some(*flag),
            other => {
                self.expected(name, "true or false", other);
                None
            }
        }
    }

    pub(super) fn text(&mut self, name: &'static str) -> Option<&'a str> {
        match self.value(name)? {
            Value::String(text) => Some(text),
            other => {
                self.expected(name, "a text", other);
                None
            }
        }
    }

    /// A text that `parse` converts.
    pub(super) fn parsed<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        match parse(self.text(name)?) {
            Ok(value) => Some(value),
            Err(problem) => {
                self.wrong(name, problem);
                None
            }
        }
    }

    /// A number, with or without quotes, that `parse` converts.
    pub(super) fn decimal<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let text = match self.value(name)? {
            Value::String(text) => text.clone(),
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => number.to_string(),
            other => {
                self.expected(name, "a number", other);
                return None;
            }
        };
        parse(&text).map_err(|problem| self.wrong(name, problem)).ok()
    }

    /// A required text that `parse` converts. The error for a missing key shows `example`.
    pub(super) fn required<T>(
        &mut self,
        name: &'static str,
        example: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        if !self.has(name) {
            self.known.push(name);
            self.wrong(name, format!("it is required, such as {name} = {example}"));
            return None;
        }
        self.parsed(name, parse)
    }

    /// A whole number that is not negative; `i64` bounds it above.
    pub(super) fn number(&mut self, name: &'static str) -> Option<u64> {
        match self.value(name)? {
            Value::Integer(number) if *number >= 0 => u64::try_from(*number).ok(),
            Value::Integer(number) => {
                self.wrong(name, format!("it is {number}; it must not be negative"));
                None
            }
            other => {
                self.expected(name, "a whole number", other);
                None
            }
        }
    }

    /// A ratio from 0 to 1, in parts per million.
    pub(super) fn ratio_per_million(&mut self, name: &'static str) -> Option<u32> {
        let ratio = match self.value(name)? {
            Value::Float(ratio) => *ratio,
            Value::Integer(whole @ (0 | 1)) => *whole as f64,
            Value::Integer(_) => f64::NAN,
            other => {
                self.expected(name, "a number from 0 to 1", other);
                return None;
            }
        };
        if !(0.0..=1.0).contains(&ratio) {
            self.wrong(name, "it must be a number from 0 to 1, such as 0.1 for 10 %");
            return None;
        }
        Some((ratio * 1_000_000.0).round() as u32)
    }

    /// A list of texts that `parse` converts; empty if it is missing.
    pub(super) fn list<T>(
        &mut self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Vec<T> {
        let values = match self.value(name) {
            None => return Vec::new(),
            Some(Value::Array(values)) => values,
            Some(other) => {
                self.expected(name, "a list", other);
                return Vec::new();
            }
        };
        let mut found = Vec::with_capacity(values.len());
        for (position, value) in values.iter().enumerate() {
            let item = format!("{name}[{position}]");
            match value {
                Value::String(text) => match parse(text) {
                    Ok(one) => found.push(one),
                    Err(problem) => self.wrong(&item, problem),
                },
                other => self.expected(&item, "a text", other),
            }
        }
        found
    }

    /// The tables of a list, such as `[[oidc.corp.rule]]`; none if it is missing.
    pub(super) fn list_of_tables(&mut self, name: &'static str) -> Vec<Section<'a>> {
        let values = match self.value(name) {
            None => return Vec::new(),
            Some(Value::Array(values)) => values,
            Some(other) => {
                self.expected(name, "a list of tables", other);
                return Vec::new();
            }
        };
        let mut found = Vec::with_capacity(values.len());
        for (position, value) in values.iter().enumerate() {
            let item = format!("{name}[{position}]");
            match value {
                Value::Table(table) => {
                    let path = self.field(&item);
                    found.push(Section {
                        path,
                        table: Some(table),
                        known: Vec::new(),
                        problems: self.problems,
                    });
                }
                other => self.expected(&item, "a table", other),
            }
        }
        found
    }

    /// A table of the user's own keys.
    pub(super) fn entries<T>(
        &mut self,
        name: &'static str,
        what: &str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> BTreeMap<String, T> {
        let table = self.section(name);
        let mut found = BTreeMap::new();
        for (key, value) in table.table.into_iter().flatten() {
            match read(value) {
                Some(one) => {
                    found.insert(key.clone(), one);
                }
                None => table.expected(&shown(key), what, value),
            }
        }
        found
    }

    /// Records an error for each unknown key, with the most similar known one.
    pub(super) fn end(self) {
        for key in self.table.into_iter().flat_map(Table::keys) {
            if self.known.contains(&key.as_str()) {
                continue;
            }
            let meant = closest_match(key, self.known.iter().copied());
            let hint = meant.map_or_else(
                || format!("use one of {}", self.known.join(", ")),
                |near| format!("did you mean `{near}`?"),
            );
            self.wrong(&shown(key), format!("it is unknown; {hint}"));
        }
    }
}
