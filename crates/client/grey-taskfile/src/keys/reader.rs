//! Reads the values of a document by their shapes. All problems are collected.
//!
//! The result is JSON in which short forms are written out, amounts are whole numbers of the smallest unit, and null
//! keys are left out.

use std::collections::HashSet;

use grey_document::problems::{Problems, Step, shown};
use grey_document::spelling::{kind, scalar, written};
use grey_document::syntax::{Format, Key, Node, Value};
use grey_document::{typography, words};
use grey_io::suggest::closest_match;
use serde_json::{Map, Value as Json, json};

use super::advice;
use super::shape::{Amount, Rule, Shape, Table};

pub struct Reader<'a> {
    format: Format,
    path: Vec<Step>,
    pub problems: Problems<'a>,
}

/// Whether a value without a table has the short form of one.
fn is_short(node: &Node, shape: &Shape) -> bool {
    let types = shape.types();
    match &node.value {
        Value::List(_) => types.contains(&"array"),
        Value::Text(_) | Value::Bare(_) => types.contains(&"string"),
        _ => false,
    }
}

/// A whole number. Leading zeros are refused, because some programs read an octal number.
fn whole(text: &str) -> Option<u64> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text).replace('_', "");
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return u64::from_str_radix(digits, radix).ok();
        }
    }
    if text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // JSON Schema counts 3.0 and 3e2 among the whole numbers.
    let exact = |number: f64| number >= 0.0 && number.fract() == 0.0 && number <= f64::from(u32::MAX);
    let fraction = || text.parse::<f64>().ok().filter(|number| exact(*number)).map(|number| number as u64);
    text.parse().ok().or_else(fraction)
}

impl<'a> Reader<'a> {
    pub fn new(format: Format, document: &'a Node<'a>) -> Reader<'a> {
        Reader { format, path: Vec::new(), problems: Problems::new(document) }
    }

    fn wrong(&mut self, message: impl Into<String>) -> Option<Json> {
        self.problems.note(&self.path, message);
        None
    }

    /// The current key with another value, as the user can write it.
    fn instead(&self, value: &Json) -> String {
        let key = self.path.iter().rev().find_map(|step| match step {
            Step::Key(key) => Some(key.as_str()),
            Step::Item(_) => None,
        });
        written(self.format, key.unwrap_or_default(), value)
    }

    fn inside<T>(&mut self, step: impl Into<Step>, read: impl FnOnce(&mut Reader<'a>) -> T) -> T {
        self.path.push(step.into());
        let found = read(self);
        self.path.pop();
        found
    }

    /// Reads a value. `None` after a problem.
    pub fn read(&mut self, node: &Node, shape: &'static Shape) -> Option<Json> {
        match shape {
            Shape::Text(rule) => self.text(node, rule).map(Json::from),
            Shape::Word(words) => self.word(node, words),
            Shape::Whole(from, to) => self.whole(node, *from, *to),
            Shape::Flag => match scalar(node).map(str::to_lowercase).as_deref() {
                Some("true") => Some(Json::Bool(true)),
                Some("false") => Some(Json::Bool(false)),
                _ => self.wrong(format!("true or false is expected; write {}", self.instead(&json!(true)))),
            },
            Shape::Switch(words) => match scalar(node).map(str::to_lowercase).as_deref() {
                Some("true") => Some(json!("on")),
                Some("false") => Some(json!("off")),
                Some(text) if words.contains(&text) => Some(json!(text)),
                _ => self.wrong(format!("true, false or one of {} is expected", words.join(", "))),
            },
            Shape::Grid => self.grid(node),
            Shape::Amount(amount) => self.amount(node, amount),
            Shape::Command => self.command(node),
            Shape::List(of, from, to) => self.list(node, of, *from, *to),
            Shape::Map(key, value, most) => self.map(node, key, value, *most),
            Shape::Table(table) => self.table(node, table),
            Shape::Items => self.items(node),
        }
    }

    /// Reads the value of a key.
    pub fn read_key(&mut self, key: &str, node: &Node, shape: &'static Shape) -> Option<Json> {
        self.inside(key, |reader| reader.read(node, shape))
    }

    fn text(&mut self, node: &Node, rule: &Rule) -> Option<String> {
        match scalar(node) {
            Some(text) if (rule.accepts)(text) => Some(text.to_owned()),
            Some(text) => {
                self.wrong(format!("it is `{}`; it must {}", shown(text), rule.must));
                None
            }
            None if let Value::Null(written) = node.value => {
                self.wrong(match written {
                    "" => "a text is expected, and nothing is there; write \"\" for an empty text".to_owned(),
                    _ => format!(
                        "a text is expected, and `{written}` stands for no value; write \"\" or \"{written}\""
                    ),
                });
                None
            }
            None => {
                let hint = match (&node.value, self.format) {
                    (Value::Table(_) | Value::List(_), _)
                        if self.path.last() == Some(&"environment".into()) =>
                    {
                        "; `env` has the variables"
                    }
                    (Value::Table(_), Format::Yaml) => "; a text with `: ` needs quotes",
                    _ => "",
                };
                self.wrong(format!("a text is expected, not {}{hint}", kind(node)));
                None
            }
        }
    }

    fn word(&mut self, node: &Node, words: &[&str]) -> Option<Json> {
        let text = scalar(node).unwrap_or_default();
        if let Some(word) = words.iter().find(|word| **word == text) {
            return Some(json!(word));
        }
        let near = closest_match(&text.to_lowercase(), words.iter().copied());
        let instead = near.map(|near| format!("; write {}", self.instead(&json!(near)))).unwrap_or_default();
        self.wrong(format!("one of {} is expected{instead}", words.join(", ")))
    }

    fn whole(&mut self, node: &Node, from: u64, to: u64) -> Option<Json> {
        let text = scalar(node).unwrap_or_default();
        let range = if from == to { to.to_string() } else { format!("a whole number from {from} to {to}") };
        match whole(text) {
            Some(number) if (from..=to).contains(&number) => Some(json!(number)),
            Some(number) => {
                let instead = self.instead(&json!(number.clamp(from, to)));
                self.wrong(format!("it is {number}; {range} is expected; write {instead}"))
            }
            None => {
                let found =
                    if text.is_empty() { kind(node).to_owned() } else { format!("`{}`", shown(text)) };
                let instead = self.instead(&json!(from.max(1)));
                self.wrong(format!("{range} is expected, not {found}, such as {instead}"))
            }
        }
    }

    fn amount(&mut self, node: &Node, amount: &Amount) -> Option<Json> {
        let Some(text) = scalar(node) else {
            let example = self.instead(&json!(amount.example));
            return self.wrong(format!("an amount is expected, not {}, such as {example}", kind(node)));
        };
        let parsed = (amount.parse)(text).or_else(|reason| match node.value {
            // A whole number may be written in another way, such as 1_000 or 0x10.
            Value::Bare(_) if amount.may_be_number => {
                let number = whole(text).map(|number| number.to_string());
                (amount.parse)(&number.unwrap_or_default()).map_err(|_| reason)
            }
            _ => Err(reason),
        });
        match parsed {
            Ok(found) if (amount.from..=amount.to).contains(&found) => Some(json!(found)),
            Ok(found) => {
                let limit = (amount.written)(found.clamp(amount.from, amount.to));
                let side = if found > amount.to { "most" } else { "least" };
                let instead = self.instead(&json!(limit));
                self.wrong(format!("it is `{}`; it must be at {side} {limit}; write {instead}", shown(text)))
            }
            Err(reason) => {
                let example = self.instead(&json!(amount.example));
                self.wrong(format!("it is `{}`; {reason}; an example is {example}", shown(text)))
            }
        }
    }

    fn command(&mut self, node: &Node) -> Option<Json> {
        let Value::List(words) = &node.value else {
            let Some(text) = scalar(node) else {
                return self.wrong(format!(
                    "a list of the program and its arguments is expected, not {}",
                    kind(node)
                ));
            };
            if matches!(node.value, Value::Bare(_)) || text.trim().is_empty() {
                return self.wrong("a line of shell is expected, or a list of the program and its arguments");
            }
            return Some(json!(["sh", "-c", self.read(node, &super::options::WORD)?]));
        };
        let words = self.each(words, |reader, word| reader.read(word, &super::options::WORD))?;
        if words.first().is_some_and(|program| program == "") {
            return self.wrong("the program's name is empty");
        }
        // Later words may be texts with typographic quotes.
        let program = words.first().and_then(Json::as_str).unwrap_or_default();
        if let Some(found) = typography::found(&program.chars().take(1).collect::<String>()) {
            return self.wrong(format!("the program `{}` begins with {found}", shown(program)));
        }
        self.at_most(words.len(), grey_request::limits::COMMAND_WORDS).then_some(Json::Array(words))
    }

    /// Reads every item, also after a problem with one.
    fn each<'n>(
        &mut self,
        items: &'n [Node<'n>],
        mut read: impl FnMut(&mut Reader<'a>, &'n Node<'n>) -> Option<Json>,
    ) -> Option<Vec<Json>> {
        let mut found = Vec::with_capacity(items.len());
        for (position, item) in items.iter().enumerate() {
            found.extend(self.inside(position, |reader| read(reader, item)));
        }
        (found.len() == items.len()).then_some(found)
    }

    fn at_most(&mut self, length: usize, most: usize) -> bool {
        if length > most {
            self.wrong(format!("it has {length} values; the limit is {most}"));
        }
        length <= most
    }

    fn list(&mut self, node: &Node, of: &'static Shape, from: usize, to: usize) -> Option<Json> {
        let found = match &node.value {
            Value::Table(entries) if is_table_of_tasks(of, entries) => {
                let name = entries.first().map_or("", |(key, _)| key.name.as_ref());
                let instead = self.instead(&json!([{ "name": shown(name), "command": ["…"] }]));
                return self
                    .wrong(format!("the tasks are a list, and each has its name inside; write {instead}"));
            }
            Value::List(items) => self.each(items, |reader, item| reader.read(item, of))?,
            Value::Null(_) => return self.wrong("a list is expected, and nothing is there"),
            _ => vec![self.inside(0, |reader| reader.read(node, of))?],
        };
        if found.len() < from {
            return self.wrong("the list is empty");
        }
        self.at_most(found.len(), to).then_some(Json::Array(found))
    }

    fn map(&mut self, node: &Node, rule: &Rule, shape: &'static Shape, most: usize) -> Option<Json> {
        let Value::Table(entries) = &node.value else {
            let pairs = match &node.value {
                Value::List(items) => items.iter().take(20).filter_map(scalar).collect(),
                _ => scalar(node).into_iter().collect::<Vec<&str>>(),
            };
            let pairs = pairs.into_iter().filter_map(|pair| words::variable(pair).ok());
            let mut table: Map<String, Json> =
                pairs.map(|(key, value)| (shown(&key), shown(&value).into())).collect();
            if table.is_empty() {
                table.insert("KEY".to_owned(), "value".into());
            }
            let instead = self.instead(&Json::Object(table));
            return self.wrong(format!(
                "a table of keys and values is expected, not {}; write {instead}",
                kind(node)
            ));
        };
        let (mut found, mut complete) = (Map::new(), self.at_most(entries.len(), most));
        complete &= self.distinct(entries);
        for (key, value) in entries {
            if !(rule.accepts)(&key.name) {
                let message = format!("the name is `{}`; it must {}", shown(&key.name), rule.must);
                self.problems.note_at(key.at, &self.path, message);
                complete = false;
            }
            match self.inside(&*key.name, |reader| reader.read(value, shape)) {
                Some(value) => drop(found.insert(key.name.to_string(), value)),
                None => complete = false,
            }
        }
        complete.then_some(Json::Object(found))
    }

    /// Whether no key stands in a table twice.
    fn distinct(&mut self, entries: &[(Key, Node)]) -> bool {
        let mut names = HashSet::with_capacity(entries.len());
        let mut are_distinct = true;
        for (key, _) in entries {
            if !names.insert(&key.name) {
                let message = format!("duplicate key `{}`; remove one of them", shown(&key.name));
                self.problems.note_at(key.at, &self.path, message);
                are_distinct = false;
            }
        }
        are_distinct
    }

    /// Reads a table. One that is useful in part is returned after a problem, too, without the wrong keys.
    pub fn table(&mut self, node: &Node, table: &'static Table) -> Option<Json> {
        let empty = Vec::new();
        let entries = match &node.value {
            Value::Table(entries) => Some(entries),
            // A YAML file that has only comments.
            Value::Null(_) if self.path.is_empty() => Some(&empty),
            _ => None,
        };
        let Some(entries) = entries else {
            if let Some(short) = table.short().filter(|short| is_short(node, &short.shape)) {
                let value = self.read(node, &short.shape)?;
                return Some(Json::Object(Map::from_iter([(short.name.to_owned(), value)])));
            }
            let instead = match (table.short_for, scalar(node)) {
                (Some("items"), Some(text)) => format!("; write {}", self.instead(&advice::each(text))),
                _ => String::new(),
            };
            return self.wrong(format!("a table is expected, not {}{instead}", kind(node)));
        };
        let (mut found, mut complete) = (Map::new(), self.distinct(entries));
        let mut misspelt = Vec::new();
        for (key, value) in entries {
            let Some(field) = table.field(&key.name) else {
                if self.path.is_empty() && key.name.starts_with("x-") {
                    continue;
                }
                let message = advice::unknown(self.format, table, &key.name, value);
                let meant = advice::meant(table, &key.name);
                let value = self.inside(&*key.name, |reader| {
                    reader.problems.note_at(key.at, &reader.path, message);
                    // The value may have problems, too, and other tasks may refer to it.
                    meant.and_then(|field| reader.read(value, &field.shape))
                });
                if let (Some(field), Some(value)) = (meant, value) {
                    found.entry(field.name).or_insert(value);
                    self.problems.read_as(key.at, field.name);
                }
                misspelt.extend(meant.map(|field| field.name));
                complete = false;
                continue;
            };
            // A key without a value is the same as none.
            if matches!(value.value, Value::Null(_)) {
                continue;
            }
            match self.inside(field.name, |reader| reader.read(value, &field.shape)) {
                Some(value) => drop(found.insert(field.name.to_owned(), value)),
                None => complete = false,
            }
        }
        complete &= self.rules(entries, table, &misspelt);
        (complete || table.is_useful_in_part).then_some(Json::Object(found))
    }

    /// Checks the keys that a table must have, and those that exclude one another.
    fn rules(&mut self, entries: &[(Key, Node)], table: &Table, misspelt: &[&str]) -> bool {
        let is_given = |name: &&&str| {
            misspelt.contains(*name)
                || entries
                    .iter()
                    .any(|(key, value)| key.name == **name && !matches!(value.value, Value::Null(_)))
        };
        let quoted = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
            match names.as_slice() {
                [others @ .., last] => format!("{} and {last}", others.join(", ")),
                [] => String::new(),
            }
        };
        let missing: Vec<&str> = table.required.iter().filter(|name| !is_given(name)).copied().collect();
        for name in &missing {
            let remedy = match *name {
                "version" => {
                    format!("write {}", written(self.format, name, &json!(super::tables::NEWEST_VERSION)))
                }
                _ => "`grey submit --help` shows a task file".to_owned(),
            };
            self.wrong(format!("`{name}` is missing; {remedy}"));
        }
        let ones = table.one_of.iter().filter(is_given).count();
        if !table.one_of.is_empty() && ones != 1 {
            self.wrong(format!("it needs exactly one of {}", quoted(table.one_of)));
            return false;
        }
        if !table.exclusive.is_empty() && table.exclusive.iter().all(|name| is_given(&name)) {
            self.wrong(format!("{} exclude one another; remove one of them", quoted(table.exclusive)));
            return false;
        }
        missing.is_empty()
    }

    /// Each name has a list of texts, or one text that may be a range.
    fn grid(&mut self, node: &Node) -> Option<Json> {
        let Value::Table(entries) = &node.value else {
            let instead = self.instead(&json!({ "lr": [0.1, 0.01], "seed": "1..5" }));
            return self.wrong(format!(
                "a table of names and their values is expected, not {}; write {instead}",
                kind(node)
            ));
        };
        let are_distinct = self.distinct(entries);
        let axis = |(key, value): &(Key, Node)| {
            let values = self.inside(&*key.name, |reader| match scalar(value) {
                Some(text) => Some(json!(text)),
                None => reader.items(value),
            });
            Some(json!([key.name, values?]))
        };
        let axes: Vec<Json> = entries.iter().filter_map(axis).collect();
        (are_distinct && axes.len() == entries.len()).then_some(Json::Array(axes))
    }

    fn items(&mut self, node: &Node) -> Option<Json> {
        let Value::List(items) = &node.value else {
            let instead = self.instead(&json!([scalar(node).map_or_else(|| "a".to_owned(), shown)]));
            return self.wrong(format!("a list is expected, not {}; write {instead}", kind(node)));
        };
        let items = self.each(items, |reader, item| match &item.value {
            Value::Null("") => reader.wrong("nothing is there; write \"\" for an empty text"),
            Value::Null(text) | Value::Bare(text) => Some(Json::from(*text)),
            Value::Text(text) => Some(Json::from(&**text)),
            Value::List(_) | Value::Table(_) => {
                let mut text = String::new();
                reader.json(item, &mut text).then_some(Json::from(text))
            }
        })?;
        Some(Json::Array(items))
    }

    /// Writes a value as JSON, in the order of the file. Returns whether every key is distinct.
    fn json(&mut self, node: &Node, text: &mut String) -> bool {
        let mut complete = true;
        match &node.value {
            Value::Null(_) => text.push_str("null"),
            Value::Text(content) => text.push_str(&json!(content).to_string()),
            // Only TOML has `_` between the digits of a number.
            Value::Bare(content) if self.format == Format::Yaml && content.contains('_') => {
                text.push_str(&json!(content).to_string())
            }
            Value::Bare(content) => text.push_str(&json_scalar(content)),
            Value::List(items) => {
                text.push('[');
                for (position, item) in items.iter().enumerate() {
                    text.push_str(if position > 0 { "," } else { "" });
                    complete &= self.json(item, text);
                }
                text.push(']');
            }
            Value::Table(entries) => {
                complete &= self.distinct(entries);
                text.push('{');
                for (position, (key, value)) in entries.iter().enumerate() {
                    text.push_str(if position > 0 { "," } else { "" });
                    text.push_str(&json!(key.name).to_string());
                    text.push(':');
                    complete &= self.json(value, text);
                }
                text.push('}');
            }
        }
        complete
    }
}

/// A number or truth value as JSON. Numbers keep their spelling where JSON allows it, and become a text where they
/// would lose a zero.
fn json_scalar(text: &str) -> String {
    let is_number = |text: &str| serde_json::from_str::<serde_json::Number>(text).is_ok();
    let plain = text.trim_start_matches('+').replace('_', "");
    match text.to_lowercase().as_str() {
        word @ ("true" | "false") => word.to_owned(),
        _ if is_number(text) => text.to_owned(),
        _ if is_number(&plain) => plain,
        _ if matches!(plain.as_bytes(), [b'0', b'0'..=b'9', ..]) => json!(text).to_string(),
        _ => whole(text)
            .map(|number| number.to_string())
            .or_else(|| with_digits_at_point(&plain).filter(|number| is_number(number)))
            .unwrap_or_else(|| json!(text).to_string()),
    }
}

/// A fraction such as `.5` or `1.e-3` with the digit that JSON needs on each side of the point.
fn with_digits_at_point(text: &str) -> Option<String> {
    text.parse::<f64>().ok()?;
    let (before, after) = text.split_once('.')?;
    let zero = |next: Option<char>| if next.is_some_and(|next| next.is_ascii_digit()) { "" } else { "0" };
    Some(format!("{before}{}.{}{after}", zero(before.chars().last()), zero(after.chars().next())))
}

/// Whether a table stands for the list of tasks, with a task for each key.
fn is_table_of_tasks(of: &Shape, entries: &[(Key, Node)]) -> bool {
    let is_list_of_tasks = matches!(of, Shape::Table(table) if core::ptr::eq(*table, &super::tables::TASK));
    let is_task = |(key, value): &(Key, Node)| {
        super::tables::TASK.field(&key.name).is_none() && matches!(value.value, Value::Table(_))
    };
    is_list_of_tasks && !entries.is_empty() && entries.iter().all(is_task)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_of_yaml_become_numbers_of_json() {
        let found = [".5", "-.5", "1.e-3", "-1.", "00.5", ".inf", "1.2.3"].map(json_scalar);
        assert_eq!(found, ["0.5", "-0.5", "1.0e-3", "-1.0", r#""00.5""#, r#"".inf""#, r#""1.2.3""#]);
    }
}
