//! All problems of a file, with their lines and fields.

use std::collections::BTreeMap;
use std::path::Path;

use super::syntax::{Node, Problem, Value};

/// The most problems that an error lists.
const MAX_SHOWN: usize = 50;
/// The most characters of a user's text that a message repeats.
const MAX_SHOWN_CHARS: usize = 64;

/// A key or the position of an item, from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Key(String),
    Item(usize),
}

impl From<&str> for Step {
    fn from(key: &str) -> Step {
        Step::Key(key.to_owned())
    }
}

impl From<usize> for Step {
    fn from(position: usize) -> Step {
        Step::Item(position)
    }
}

/// Beginning of a user's text, without control characters.
pub fn shown(text: &str) -> String {
    let visible = |letter: char| if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter };
    let mut shown = text.chars().take(MAX_SHOWN_CHARS).map(visible).collect::<String>();
    if text.chars().nth(MAX_SHOWN_CHARS).is_some() {
        shown.push('…');
    }
    shown
}

/// The problems so far.
pub struct Problems<'a> {
    document: &'a Node<'a>,
    found: Vec<Problem>,
    /// Problems that were not kept.
    more: usize,
    /// The names that misspelt keys are read as, by the byte at which each key begins.
    meant: BTreeMap<usize, &'static str>,
}

impl<'a> Problems<'a> {
    pub fn new(document: &'a Node<'a>) -> Problems<'a> {
        Problems { document, found: Vec::new(), more: 0, meant: BTreeMap::new() }
    }

    /// Lets later problems of the field `name` point into the value of a misspelt key.
    pub fn read_as(&mut self, key_at: usize, name: &'static str) {
        self.meant.insert(key_at, name);
    }

    pub fn are_none(&self) -> bool {
        self.found.is_empty()
    }

    /// Whether further problems are only counted.
    pub fn are_many(&self) -> bool {
        self.found.len() >= MAX_SHOWN
    }

    /// Records a problem of a field, or of the innermost one around it that the file has.
    pub fn note(&mut self, path: &[Step], message: impl Into<String>) {
        let at = if self.found.len() < MAX_SHOWN { self.place(path) } else { 0 };
        self.note_at(at, path, message);
    }

    pub fn note_at(&mut self, at: usize, path: &[Step], message: impl Into<String>) {
        if self.found.len() < MAX_SHOWN {
            self.found.push(Problem { at, field: self.field(path), message: message.into() });
        } else {
            self.more += 1;
        }
    }

    fn child(&self, node: &'a Node<'a>, step: &Step) -> Option<(usize, &'a Node<'a>)> {
        match (&node.value, step) {
            (Value::List(items), Step::Item(position)) => items.get(*position).map(|item| (item.at, item)),
            // A single value may stand for a list with one item.
            (_, Step::Item(0)) => Some((node.at, node)),
            (Value::Table(entries), Step::Key(name)) => {
                let exact = entries.iter().find(|(key, _)| key.name == *name);
                let misspelt =
                    || entries.iter().find(|(key, _)| self.meant.get(&key.at) == Some(&name.as_str()));
                exact.or_else(misspelt).map(|(key, value)| (key.at, value))
            }
            _ => None,
        }
    }

    /// The byte at which a field begins, or the innermost one around it that exists.
    fn place(&self, path: &[Step]) -> usize {
        let (mut at, mut node) = (self.document.at, self.document);
        for step in path {
            let Some((begins, inner)) = self.child(node, step) else { break };
            (at, node) = (begins, inner);
        }
        at
    }

    /// The name of a field for people: ``task 2 `gzip`, `each.items[3]` ``.
    fn field(&self, path: &[Step]) -> String {
        let (mut said, mut rest) = (String::new(), path);
        if let [Step::Key(key), Step::Item(position), inner @ ..] = path
            && ["task", "tasks"].contains(&key.as_str())
        {
            said = format!("task {}", position + 1);
            let task = self
                .child(self.document, &key.as_str().into())
                .and_then(|(_, tasks)| self.child(tasks, &(*position).into()));
            let name = task.and_then(|(_, task)| self.child(task, &"name".into()));
            if let Some((_, Node { value: Value::Text(name), .. })) = name {
                said.push_str(&format!(" `{}`", shown(name)));
            }
            rest = inner;
        }
        let mut names = String::new();
        for step in rest {
            match step {
                Step::Key(key) if names.is_empty() => names.push_str(&shown(key)),
                Step::Key(key) => names.push_str(&format!(".{}", shown(key))),
                Step::Item(position) => names.push_str(&format!("[{position}]")),
            }
        }
        match (said.is_empty(), names.is_empty()) {
            (_, true) => said,
            (true, false) => format!("`{names}`"),
            (false, false) => format!("{said}, `{names}`"),
        }
    }

    /// The problems of a list that an error shows, and the number of the others.
    pub fn first(mut found: Vec<Problem>) -> (Vec<Problem>, usize) {
        let more = found.len().saturating_sub(MAX_SHOWN);
        found.truncate(MAX_SHOWN);
        (found, more)
    }

    /// The problems that were kept, and the number of the others.
    pub fn take(&mut self) -> (Vec<Problem>, usize) {
        (std::mem::take(&mut self.found), std::mem::take(&mut self.more))
    }

    /// All problems in one message, without their lines, if there are any.
    pub fn into_message(self) -> Result<(), String> {
        let shown = self.found.iter().map(|problem| format!("{}: {}", problem.field, problem.message));
        let shown: Vec<String> = shown.collect();
        if shown.is_empty() { Ok(()) } else { Err(shown.join("; ")) }
    }

    /// The error with all problems, if there are any.
    pub fn into_result(self, file: &Path, text: &str) -> Result<(), InvalidFile> {
        if self.found.is_empty() { Ok(()) } else { Err(error(file, text, self.found, self.more)) }
    }
}

/// The problems of a file, with their lines.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidFile(String);

/// The error for the problems of a file.
pub fn error(file: &Path, text: &str, mut problems: Vec<Problem>, mut more: usize) -> InvalidFile {
    problems.sort_by_key(|problem| problem.at);
    more += problems.len().saturating_sub(MAX_SHOWN);
    let (mut line, mut counted) = (1, 0);
    let mut lines = Vec::new();
    for problem in problems.iter().take(MAX_SHOWN) {
        let at = problem.at.min(text.len());
        let between = text.as_bytes().get(counted..at).unwrap_or_default();
        line += between.iter().filter(|byte| **byte == b'\n').count();
        counted = at;
        let comma = if problem.field.is_empty() { "" } else { ", " };
        lines.push(format!("line {line}{comma}{}: {}", problem.field, problem.message));
    }
    if more > 0 {
        lines.push(format!("and {more} more problem(s)"));
    }
    let file = file.display();
    match lines.as_slice() {
        [line] => InvalidFile(format!("{file}: {line}")),
        _ => InvalidFile(format!("{file}:\n  {}", lines.join("\n  "))),
    }
}
