//! Writes answers down. Those that reach beyond the project go to the user's own file: in `.greyignore`, somebody else's
//! repository could give them for the user.

use std::path::Path;

use grey_files::{Cause, GREY_IGNORE, LEAVE, MAX_RULES_BYTES, PERSONAL_FILE, is_work_tree, text_of_rules};
use grey_inputs::read_bounded;
use toml_edit::{Array, DocumentMut, Item, value};

use super::{Answer, Question, Subject};
use crate::error::Error;
use crate::files::atomic_file::write_whole;

/// Records an answer, and returns the name of the file that has it.
pub fn record(question: &Question, answer: Answer) -> Result<&'static str, Error> {
    let root = &question.project;
    let mut lines = Vec::new();
    match (&question.subject, answer) {
        (Subject::Setup { .. } | Subject::Environment { .. }, _) => {
            let key = if answer == Answer::Leave { "declined" } else { "accepted" };
            return add_personal(root, key, &question.entry().unwrap_or_default());
        }
        (Subject::Variable { name, .. }, Answer::Leave) => lines.push(format!("${name}").into_bytes()),
        (Subject::Variable { name, .. }, _) => return add_personal(root, "secret_variables", name),
        // So tomorrow's log file raises no new question.
        (Subject::Files { cause: Cause::Ignored(rule), .. }, Answer::Leave) => {
            lines.push(format!("{LEAVE}{rule}").into_bytes());
        }
        (Subject::Files { entries, .. }, Answer::Leave) => {
            lines.extend(entries.iter().map(|one| one.rule.clone()))
        }
        (Subject::Files { cause: Cause::Link(_), .. }, Answer::Send) => {
            return add_personal(root, "copied_links", &question.name());
        }
        (Subject::Files { cause: Cause::Link(_), .. }, Answer::InPlace) => {
            return add_personal(root, "links_in_place", &question.name());
        }
        (Subject::Files { entries, .. }, _) => {
            lines.extend(entries.iter().map(|one| [b"!", &one.rule[..]].concat()))
        }
    }
    append(&root.join(GREY_IGNORE), &lines)?;
    Ok(GREY_IGNORE)
}

/// Adds lines to an ignore file.
fn append(file: &Path, lines: &[Vec<u8>]) -> Result<(), Error> {
    let old = if file.exists() { read_bounded(file, MAX_RULES_BYTES)? } else { Vec::new() };
    let mut text = text_of_rules(&old).into_owned();
    if text.last().is_some_and(|last| *last != b'\n') {
        text.push(b'\n');
    }
    for line in lines {
        text.extend(line);
        text.push(b'\n');
    }
    write_whole(file, &text)
}

fn add_personal(root: &Path, key: &str, name: &str) -> Result<&'static str, Error> {
    // A file that is not the user's own must not become so.
    grey_taskfile::Personal::read(root)?;
    let file = root.join(PERSONAL_FILE);
    let wrong = |reason: String| Error::usage(format!("{}: {reason}", file.display()));
    let mut document = if file.exists() {
        let text = grey_io::text::decode(read_bounded(&file, MAX_RULES_BYTES)?);
        let text = text.map_err(|error| wrong(error.to_string()))?;
        text.parse::<DocumentMut>().map_err(|error| wrong(error.to_string()))?
    } else {
        new_personal(root)?
    };
    // A new answer replaces an earlier one.
    for list in ["accepted", "declined"] {
        if let Some(entries) = document.get_mut(list).and_then(Item::as_array_mut) {
            entries.retain(|entry| entry.as_str() != Some(name));
        }
    }
    let mut names = match document.get(key) {
        Some(Item::Value(toml_edit::Value::Array(names))) => names.clone(),
        // A single value can stand for a list.
        other => Array::from_iter(other.and_then(Item::as_str)),
    };
    names.push(name);
    document.insert(key, value(names));
    write_whole(&file, document.to_string().as_bytes())?;
    Ok(PERSONAL_FILE)
}

/// The start of a new personal file. Tells Git to ignore it.
fn new_personal(root: &Path) -> Result<DocumentMut, Error> {
    let mut document = DocumentMut::new();
    match root.ancestors().find(|above| is_work_tree(above)) {
        None => drop(document.insert("directory", value(&*root.to_string_lossy()))),
        // A linked work tree has no such directory, and the file then only shows as untracked.
        Some(top) if top.join(".git/info").is_dir() => {
            append(&top.join(".git/info/exclude"), &[PERSONAL_FILE.into()])?
        }
        Some(_) => {}
    }
    Ok(document)
}
