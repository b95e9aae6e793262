//! Reads the tables of settings key by key. All problems are collected.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::problems::{Problems, Step, shown};
use super::spelling::{kind, meant_key, scalar};
use super::syntax::{Key, Node, Value};
use super::typography;

/// A table of the settings, and the keys that were read.
pub struct Section<'a> {
    path: Vec<Step>,
    /// `None` if the settings lack this table.
    table: Option<&'a Node<'a>>,
    known: Vec<&'a str>,
    problems: &'a RefCell<Problems<'a>>,
}

/// An integer of TOML.
fn integer(node: &Node) -> Option<i64> {
    let Value::Bare(text) = node.value else { return None };
    let text = text.replace('_', "");
    let mut radixes = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter();
    let prefixed = radixes.find_map(|(prefix, radix)| Some((text.strip_prefix(prefix)?, radix)));
    let (digits, radix) = prefixed.unwrap_or((&text, 10));
    i64::from_str_radix(digits, radix).ok()
}

/// An integer or a float of TOML.
fn float(node: &Node) -> Option<f64> {
    let Value::Bare(text) = node.value else { return None };
    text.replace('_', "").parse().ok().or_else(|| Some(integer(node)? as f64))
}

fn text<'n>(node: &'n Node) -> Option<&'n str> {
    match &node.value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

impl<'a> Section<'a> {
    pub(super) fn root(document: &'a Node<'a>, problems: &'a RefCell<Problems<'a>>) -> Section<'a> {
        Section { path: Vec::new(), table: Some(document), known: Vec::new(), problems }
    }

    fn note(&self, steps: &[Step], problem: impl Into<String>) {
        self.problems.borrow_mut().note(&[&self.path, steps].concat(), problem);
    }

    /// Records a problem of a key.
    pub fn wrong(&self, name: &str, problem: impl Into<String>) {
        self.note(&[name.into()], problem);
    }

    /// Records a problem of the table itself.
    pub fn wrong_itself(&self, problem: impl Into<String>) {
        self.note(&[], problem);
    }

    /// Converts a value. If `convert` refuses it, records that `expected` belongs there.
    fn typed<T>(
        &self,
        steps: &[Step],
        node: &'a Node<'a>,
        expected: &str,
        convert: impl FnOnce(&'a Node<'a>) -> Option<T>,
    ) -> Option<T> {
        let found = convert(node);
        if found.is_none() {
            let problem = match node.value {
                Value::Bare(_) if expected == "a text" => format!("{}; write it in quotes", kind(node)),
                Value::Bare(number) if expected.starts_with("a whole number") => shown(number),
                _ => kind(node).to_owned(),
            };
            self.note(steps, format!("{expected} is expected, not {problem}"));
        }
        found
    }

    /// The value of a key, which becomes a known one.
    fn value<T>(
        &mut self,
        name: &'a str,
        expected: &str,
        convert: impl FnOnce(&'a Node<'a>) -> Option<T>,
    ) -> Option<T> {
        self.known.push(name);
        self.typed(&[name.into()], self.table?.get(&[name])?, expected, convert)
    }

    /// The table at some steps below this one.
    fn inner(&self, steps: &[Step], node: Option<&'a Node<'a>>, expected: &str) -> Section<'a> {
        let as_table = |node: &'a Node<'a>| matches!(node.value, Value::Table(_)).then_some(node);
        let table = node.and_then(|node| self.typed(steps, node, expected, as_table));
        Section { path: [&self.path, steps].concat(), table, known: Vec::new(), problems: self.problems }
    }

    /// The keys and values of the table, in the order of their names.
    fn entries(&self) -> Vec<&'a (Key<'a>, Node<'a>)> {
        let Some(Node { value: Value::Table(entries), .. }) = self.table else { return Vec::new() };
        let mut entries = Vec::from_iter(entries);
        entries.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        entries
    }

    /// The items of a list with their steps; none if it is missing.
    fn items(&mut self, name: &'a str, expected: &str) -> Vec<([Step; 2], &'a Node<'a>)> {
        let items = self.value(name, expected, |node| match &node.value {
            Value::List(items) => Some(items),
            _ => None,
        });
        let items = items.into_iter().flatten().enumerate();
        items.map(|(position, item)| ([name.into(), position.into()], item)).collect()
    }

    /// Whether the settings have this table.
    pub fn exists(&self) -> bool {
        self.table.is_some()
    }

    /// The names of the table's keys.
    pub fn keys(&self) -> Vec<&'a str> {
        self.entries().into_iter().map(|(key, _)| &*key.name).collect()
    }

    /// Whether the table has a key, valid or not.
    pub fn has(&self, name: &str) -> bool {
        self.table.is_some_and(|table| table.get(&[name]).is_some())
    }

    /// A table inside this one, which may be missing.
    pub fn section(&mut self, name: &'a str) -> Section<'a> {
        self.known.push(name);
        self.inner(&[name.into()], self.table.and_then(|table| table.get(&[name])), "a table")
    }

    /// The tables of the user's own keys in this one. `expected` describes one.
    pub fn tables(&mut self, expected: &str) -> Vec<(String, Section<'a>)> {
        let entries = self.entries().into_iter();
        let tables = entries.map(|(key, node)| {
            (key.name.to_string(), self.inner(&[(&*key.name).into()], Some(node), expected))
        });
        tables.filter(|(_, table)| table.exists()).collect()
    }

    /// The tables of a list, such as `[[oidc.corp.rule]]`; none if it is missing.
    pub fn list_of_tables(&mut self, name: &'a str) -> Vec<Section<'a>> {
        let items = self.items(name, "a list of tables").into_iter();
        items.map(|(steps, item)| self.inner(&steps, Some(item), "a table")).filter(Section::exists).collect()
    }

    /// The items of a list, for which a single value may stand.
    fn one_or_more(&mut self, name: &'a str) -> Vec<(Vec<Step>, &'a Node<'a>)> {
        match self.table.and_then(|table| table.get(&[name])) {
            Some(node) if !matches!(node.value, Value::List(_)) => {
                self.known.push(name);
                vec![(vec![name.into()], node)]
            }
            _ => self.items(name, "a list").into_iter().map(|(steps, item)| (steps.into(), item)).collect(),
        }
    }

    /// The tables of `[[name]]`, or the one of `[name]`.
    pub fn one_or_more_tables(&mut self, name: &'a str) -> Vec<Section<'a>> {
        let items = self.one_or_more(name).into_iter();
        items.map(|(steps, item)| self.inner(&steps, Some(item), "a table")).filter(Section::exists).collect()
    }

    /// A list of texts, or a single one without spaces. Numbers keep their spelling.
    pub fn words(&mut self, name: &'a str) -> Vec<String> {
        if let Some(line) =
            self.table.and_then(|table| text(table.get(&[name])?)).filter(|line| line.contains(' '))
        {
            let words: Vec<String> = line.split_whitespace().take(20).map(shown).collect();
            self.wrong(name, format!("a list is expected, such as {name} = {words:?}"));
        }
        let items = self.one_or_more(name).into_iter();
        items
            .filter_map(|(steps, item)| {
                self.typed(&steps, item, "a text", |item| scalar(item).map(str::to_owned))
            })
            .collect()
    }

    /// A table of the user's own keys with texts. Numbers keep their spelling.
    pub fn spellings(&mut self, name: &'a str) -> BTreeMap<String, String> {
        self.map(name, "a text", |node| scalar(node).map(str::to_owned))
    }

    pub fn flag(&mut self, name: &'a str) -> Option<bool> {
        self.value(name, "true or false", |node| match node.value {
            Value::Bare(text) => text.parse().ok(),
            _ => None,
        })
    }

    /// A text that `parse` converts.
    pub fn parsed<T>(&mut self, name: &'a str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let text = self.value(name, "a text", text)?;
        parse(text).map_err(|problem| self.wrong(name, problem)).ok()
    }

    /// A required text that `parse` converts. The problem of a missing key shows `example`.
    pub fn required<T>(
        &mut self,
        name: &'a str,
        example: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        if !self.has(name) {
            self.wrong(name, format!("it is required, such as {name} = {example}"));
        }
        self.parsed(name, parse)
    }

    /// A number, with or without quotes, that `parse` converts.
    pub fn decimal<T>(&mut self, name: &'a str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let text = self.value(name, "a number", |node| {
            let number =
                || integer(node).map(|whole| whole.to_string()).or_else(|| Some(float(node)?.to_string()));
            text(node).map(str::to_owned).or_else(number)
        })?;
        parse(&text).map_err(|problem| self.wrong(name, problem)).ok()
    }

    /// A whole number that is not negative; `i64` bounds it above.
    pub fn number(&mut self, name: &'a str) -> Option<u64> {
        let number = self.value(name, "a whole number", integer)?;
        u64::try_from(number)
            .map_err(|_| self.wrong(name, format!("it is {number}; it must not be negative")))
            .ok()
    }

    /// A ratio from 0 to 1, in parts per million.
    pub fn ratio_per_million(&mut self, name: &'a str) -> Option<u32> {
        let ratio = self.value(name, "a number from 0 to 1", float)?;
        if !(0.0..=1.0).contains(&ratio) {
            self.wrong(name, "it must be a number from 0 to 1, such as 0.1 for 10 %");
            return None;
        }
        Some((ratio * 1_000_000.0).round() as u32)
    }

    /// A list of texts that `parse` converts; empty if it is missing.
    pub fn list<T>(&mut self, name: &'a str, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        let items = self.items(name, "a list").into_iter();
        let parsed = items.filter_map(|(steps, item)| {
            parse(self.typed(&steps, item, "a text", text)?)
                .map_err(|problem| self.note(&steps, problem))
                .ok()
        });
        parsed.collect()
    }

    /// A table of the user's own keys with texts.
    pub fn texts(&mut self, name: &'a str) -> BTreeMap<String, String> {
        self.map(name, "a text", |node| text(node).map(str::to_owned))
    }

    /// The texts, whole numbers and truth values of this table and of those inside, as texts by their paths with dots.
    /// The problem of any other value ends with `advice`.
    pub fn dotted_values(&self, advice: &str) -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        for (key, node) in self.entries() {
            let name = key.name.to_string();
            let found = match (&node.value, integer(node)) {
                (_, Some(number)) => vec![(name, number.to_string())],
                (Value::Text(text), _) => vec![(name, text.to_string())],
                (Value::Bare(flag @ ("true" | "false")), _) => vec![(name, (*flag).to_owned())],
                (Value::Table(entries), _) if !entries.is_empty() => {
                    let inner =
                        self.inner(&[(&*key.name).into()], Some(node), "a table").dotted_values(advice);
                    inner.into_iter().map(|(below, value)| (format!("{name}.{below}"), value)).collect()
                }
                _ => {
                    self.wrong(&name, format!("a text is expected, not {}{advice}", kind(node)));
                    continue;
                }
            };
            for (path, value) in found {
                if values.insert(path.clone(), value).is_some() {
                    self.wrong(&key.name, format!("`{}` has 2 values{advice}", shown(&path)));
                }
            }
        }
        values
    }

    /// A table of the user's own keys with whole numbers above 0.
    /// The word `auto` is `None`.
    pub fn counts(&mut self, name: &'a str) -> BTreeMap<String, Option<u32>> {
        let expected = format!("a whole number from 1 to {}", u32::MAX);
        self.map(name, &expected, |node| match scalar(node) {
            Some("auto") => Some(None),
            _ => u32::try_from(integer(node)?).ok().filter(|count| *count > 0).map(Some),
        })
    }

    fn map<T>(
        &mut self,
        name: &'a str,
        expected: &str,
        convert: fn(&Node) -> Option<T>,
    ) -> BTreeMap<String, T> {
        let table = self.section(name);
        let entries = table.entries().into_iter().filter_map(|(key, node)| {
            Some((key.name.to_string(), table.typed(&[(&*key.name).into()], node, expected, convert)?))
        });
        entries.collect()
    }

    /// Records a problem for each unknown key, with the most similar known one.
    pub fn end(self) {
        for (key, _) in self.entries().into_iter().filter(|(key, _)| !self.known.contains(&&*key.name)) {
            let hint = match (typography::found(&key.name), meant_key(&key.name, self.known.iter().copied()))
            {
                (Some(found), _) => format!("it has {found}"),
                (None, Some(meant)) => format!("did you mean `{meant}`?"),
                (None, None) => format!("use one of {}", self.known.join(", ")),
            };
            self.wrong(&key.name, format!("it is unknown; {hint}"));
        }
    }
}
