//! A draft in the making, and the values of the file that it is made from.

use std::collections::BTreeSet;
use std::path::Path;

use grey_document::spelling::{scalar, written};
use grey_document::syntax::{Format, Key, Node, Value};
use grey_inputs::Error;
use serde_json::{Value as Json, json};

/// The most tasks of a shown file.
const MAX_SHOWN_TASKS: usize = 50;
/// Variables of a task with their values.
pub type Variables = serde_json::Map<String, Json>;

/// A task file in the making.
#[derive(Default)]
pub struct Converted {
    /// Keys of the job with their values.
    pub job: Vec<(&'static str, Json)>,
    /// Keys of each task with their values.
    pub tasks: Vec<Vec<(&'static str, Json)>>,
    /// Parts without a counterpart.
    pub notes: Vec<String>,
}

impl Converted {
    pub fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Notes the keys of a part that have no counterpart.
    pub fn note_others(&mut self, part: &Node, place: &str, known: &[&str]) {
        for (key, _) in entries(part).iter().filter(|(key, _)| !known.contains(&key.name.as_ref())) {
            self.note(format!("`{}` of {place} is left out", key.name));
        }
    }

    /// Notes variables that the other tool sets, and that the commands use.
    pub fn note_unset(&mut self, commands: &str, set: &Variables, prefixes: &[&str]) {
        let names = commands.split('$').skip(1).map(|text| {
            let text = text.strip_prefix('{').unwrap_or(text);
            text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
                .next()
                .unwrap_or_default()
        });
        let is_unset =
            |name: &&str| prefixes.iter().any(|prefix| name.starts_with(prefix)) && !set.contains_key(*name);
        for name in names.filter(is_unset).collect::<BTreeSet<&str>>() {
            self.note(format!("a task has no variable `{name}`: set it in `env`, or replace it"));
        }
    }

    /// The error for a file of another tool.
    pub fn into_error(self, path: &Path, tool: &str) -> Error {
        let line = |(key, value): &(&str, Json)| written(Format::Yaml, key, value);
        let mut text = format!(
            "{} is a file of {tool}; compare it with this draft of a task file, and save the draft as a .yaml file:\n\nversion: 1\n",
            path.display()
        );
        for entry in &self.job {
            text.push_str(&format!("{}\n", line(entry)));
        }
        text.push_str("task:\n");
        for task in self.tasks.iter().take(MAX_SHOWN_TASKS) {
            for (position, entry) in task.iter().enumerate() {
                text.push_str(&format!("{} {}\n", if position == 0 { "-" } else { " " }, line(entry)));
            }
        }
        if let Some(more) = self.tasks.len().checked_sub(MAX_SHOWN_TASKS).filter(|more| *more > 0) {
            text.push_str(&format!("# and {more} more\n"));
        }
        let error = Error::usage(text);
        if self.notes.is_empty() { error } else { error.hint(self.notes.join("\n  ")) }
    }
}

pub fn entries<'n, 'a>(node: &'n Node<'a>) -> &'n [(Key<'a>, Node<'a>)] {
    match &node.value {
        Value::Table(entries) => entries,
        _ => &[],
    }
}

pub fn list<'n, 'a>(node: &'n Node<'a>) -> &'n [Node<'a>] {
    match &node.value {
        Value::List(items) => items,
        _ => &[],
    }
}

/// The value at a path of keys.
pub fn at<'n, 'a>(node: &'n Node<'a>, path: &[&str]) -> Option<&'n Node<'a>> {
    node.get(path)
}

pub fn text<'n>(node: &'n Node, path: &[&str]) -> Option<&'n str> {
    at(node, path).and_then(scalar)
}

pub fn number(node: &Node, path: &[&str]) -> Option<u64> {
    text(node, path)?.parse().ok()
}

/// The texts of a list, or a single text.
pub fn texts(node: &Node) -> Vec<String> {
    scalar(node).into_iter().chain(list(node).iter().filter_map(scalar)).map(str::to_owned).collect()
}

/// The variables of several tables, of which the later ones win.
pub fn variables<'n, 'a: 'n>(tables: impl IntoIterator<Item = &'n Node<'a>>) -> Variables {
    let entries = tables.into_iter().flat_map(entries);
    entries.filter_map(|(name, value)| Some((name.name.to_string(), json!(scalar(value)?)))).collect()
}

/// The key `env` of a task that has variables.
pub fn env(variables: Variables) -> Option<(&'static str, Json)> {
    (!variables.is_empty()).then_some(("env", Json::Object(variables)))
}
