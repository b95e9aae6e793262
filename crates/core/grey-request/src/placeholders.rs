//! Placeholders for a task's item in its command, variables and outputs. A value stays within its word, and is never code.

use std::collections::BTreeMap;

use grey_core::{Placeholders, TaskSpec, validate};
use grey_io::pattern::{escape, escape_in_braces};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::scripts::scripts;

/// The placeholders for parts of a path, as GNU parallel names them.
pub const PATH_PLACEHOLDERS: [&str; 5] = ["", ".", "/", "//", "/."];

/// The most bytes of a command after its placeholders are replaced. Linux refuses a longer one.
const MAX_COMMAND_BYTES: usize = 2 << 20;

/// The reason why a task's item cannot replace its placeholders.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum PlaceholderError {
    #[error("its item is no JSON object with the member `{0}`")]
    NoColumn(String),
    #[error("the column `{0}` of its item contains a NUL byte")]
    Nul(String),
    #[error("its command has more than {MAX_COMMAND_BYTES} bytes with the values of its item")]
    TooLong,
    #[error("its item makes an output `{0}`, which is no relative path of up to 1,024 bytes without `..`")]
    Output(String),
}

/// The variable with the value of a column.
pub fn variable_of_column(column: &str) -> String {
    let letter =
        |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' };
    format!("GREY_ITEM_{}", column.chars().map(letter).collect::<String>())
}

/// The variables of columns. A name that is not ASCII has none if another column has the same.
pub(crate) fn variables(columns: &[String]) -> impl Iterator<Item = (&str, String)> {
    let mut counts = BTreeMap::<String, usize>::new();
    columns.iter().for_each(|column| *counts.entry(variable_of_column(column)).or_default() += 1);
    let all = columns.iter().map(|column| (column.as_str(), variable_of_column(column)));
    all.filter(move |(column, variable)| column.is_ascii() || counts.get(variable) == Some(&1))
}

/// A part of a word.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Piece<'a> {
    Text(&'a str),
    /// A placeholder by the text between its braces.
    Value(&'a str),
}

/// Splits a word. Other braces are text, and so is `${name}`. Doubled braces around a placeholder stand for single ones.
pub(crate) fn pieces<'a>(word: &'a str, placeholders: &Placeholders) -> Vec<Piece<'a>> {
    let is_known = |name: &str| {
        placeholders.columns.iter().any(|column| column == name)
            || (placeholders.paths && PATH_PLACEHOLDERS.contains(&name))
    };
    let (mut pieces, mut done, mut open) = (Vec::new(), 0, None);
    for (at, brace) in word.match_indices(['{', '}']) {
        let Some(begin) =
            core::mem::replace(&mut open, (brace == "{").then_some(at)).filter(|_| brace == "}")
        else {
            continue;
        };
        let (before, name, after) = (&word[done..begin], &word[begin + 1..at], &word[at + 1..]);
        if !is_known(name) || before.ends_with('$') {
            continue;
        }
        match before.strip_suffix('{').filter(|_| after.starts_with('}')) {
            Some(before) => {
                pieces.extend([Piece::Text(before), Piece::Text(&word[begin..=at])]);
                done = at + 2;
            }
            None => {
                pieces.extend([Piece::Text(before), Piece::Value(name)]);
                done = at + 1;
            }
        }
    }
    pieces.push(Piece::Text(&word[done..]));
    pieces
}

pub(crate) fn first_in<'a>(word: &'a str, placeholders: &Placeholders) -> Option<&'a str> {
    pieces(word, placeholders)
        .into_iter()
        .find_map(|piece| if let Piece::Value(name) = piece { Some(name) } else { None })
}

/// Whether a command has `{}` or one of its variants.
pub fn has_placeholder(command: &[String]) -> bool {
    command.iter().any(|word| first_in(word, &Placeholders { columns: Vec::new(), paths: true }).is_some())
}

fn of_path<'a>(name: &str, path: &'a str) -> &'a str {
    let (directory, file) = path.rsplit_once('/').unwrap_or((".", path));
    let extension = file.rfind('.').map_or(0, |dot| file.len() - dot);
    match name {
        "." => &path[..path.len() - extension],
        "/" => file,
        "//" if directory.is_empty() => "/",
        "//" => directory,
        "/." => &file[..file.len() - extension],
        _ => path,
    }
}

/// The kind of text that has placeholders.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Word,
    Path,
    Pattern,
}

/// The values of one task.
struct Filling<'a> {
    placeholders: &'a Placeholders,
    item: &'a str,
    /// Whether the item is a file whose path programs would take for an option.
    is_like_option: bool,
    columns: BTreeMap<&'a str, String>,
    room_bytes: usize,
}

impl Filling<'_> {
    fn text(&mut self, text: &str, place: Place) -> Result<String, PlaceholderError> {
        let mut filled = String::new();
        for piece in pieces(text, self.placeholders) {
            let part = match piece {
                Piece::Text(text) => text,
                Piece::Value(name) => {
                    self.columns.get(name).map_or_else(|| of_path(name, self.item), String::as_str)
                }
            };
            self.room_bytes = self.room_bytes.checked_sub(part.len()).ok_or(PlaceholderError::TooLong)?;
            match (piece, place) {
                (Piece::Value(_), Place::Pattern) if filled.contains('{') => {
                    filled += &escape_in_braces(part)
                }
                (Piece::Value(_), Place::Pattern) => filled += &escape(part),
                (Piece::Value("" | "." | "//"), Place::Word)
                    if self.is_like_option && filled.is_empty() && part.starts_with('-') =>
                {
                    filled = format!("./{part}");
                }
                _ => filled.push_str(part),
            }
        }
        Ok(filled)
    }

    fn output(&mut self, output: &mut String, place: Place) -> Result<(), PlaceholderError> {
        let filled = self.text(output, place)?;
        if filled != *output {
            *output =
                filled.split('/').filter(|part| !["", "."].contains(part)).collect::<Vec<_>>().join("/");
            if filled.starts_with('/') || validate::input_path(output).is_err() {
                return Err(PlaceholderError::Output(filled.chars().take(64).collect()));
            }
        }
        Ok(())
    }
}

/// The placeholders of paths that a client fills in, because it has the files.
pub struct PathTemplate(Placeholders);

impl PathTemplate {
    pub fn with_columns(columns: Vec<String>) -> PathTemplate {
        PathTemplate(Placeholders { columns, paths: true })
    }

    pub fn has_placeholder(&self, text: &str) -> bool {
        first_in(text, &self.0).is_some()
    }

    pub fn path(&self, text: &str, item: &str) -> Result<String, PlaceholderError> {
        self.fill(text, item, Place::Path)
    }

    /// Like [`PathTemplate::path`], where the wildcards in a value match only themselves.
    pub fn pattern(&self, text: &str, item: &str) -> Result<String, PlaceholderError> {
        self.fill(text, item, Place::Pattern)
    }

    fn fill(&self, text: &str, item: &str, place: Place) -> Result<String, PlaceholderError> {
        let columns = values(item, &self.0.columns, true)?;
        Filling { placeholders: &self.0, item, is_like_option: false, columns, room_bytes: MAX_COMMAND_BYTES }
            .text(text, place)
    }
}

/// The values of an item's columns. With `keeps_spelling`, the number `3.10` does not become `3.1`.
fn values<'a>(
    item: &str,
    columns: &'a [String],
    keeps_spelling: bool,
) -> Result<BTreeMap<&'a str, String>, PlaceholderError> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(item).unwrap_or_default();
    let value = |column: &'a String| {
        let written = members.get(column).ok_or_else(|| PlaceholderError::NoColumn(column.clone()))?.get();
        let value = match serde_json::from_str(written) {
            Ok(Value::String(text)) => text,
            Ok(other) if !keeps_spelling => other.to_string(),
            _ => written.to_owned(),
        };
        if value.contains('\0') {
            Err(PlaceholderError::Nul(column.clone()))
        } else {
            Ok((column.as_str(), value))
        }
    };
    columns.iter().map(value).collect()
}

/// Gives a task its item: replaces its placeholders, and sets the variables of its columns. A file such as `-r` becomes
/// `./-r`, also in `GREY_ITEM`.
///
/// # Errors
/// [`PlaceholderError`].
pub fn fill_in(spec: &mut TaskSpec) -> Result<(), PlaceholderError> {
    let placeholders = &spec.options.placeholders.clone().unwrap_or_default();
    let is_everywhere = spec.options.placeholders_everywhere.is_some();
    let item =
        spec.environment.iter().rfind(|(name, _)| name == grey_variables::ITEM).map(|(_, item)| item.clone());
    let item = &item.unwrap_or_default();
    let is_like_option = item.starts_with('-') && spec.inputs.iter().any(|file| file.path == *item);
    let columns = values(item, &placeholders.columns, is_everywhere)?;
    let mut filling = Filling { placeholders, item, is_like_option, columns, room_bytes: MAX_COMMAND_BYTES };
    for word in &mut spec.command {
        *word = filling.text(word, Place::Word)?;
    }
    if is_everywhere {
        for (_, value) in spec.environment.iter_mut().filter(|(name, _)| name != grey_variables::ITEM) {
            *value = filling.text(value, Place::Word)?;
        }
        for pattern in spec.outputs.iter_mut().chain(spec.options.optional_outputs.iter_mut().flatten()) {
            filling.output(pattern, Place::Pattern)?;
        }
        if let Some(paths) = &mut spec.options.output_paths {
            paths.iter_mut().try_for_each(|path| filling.output(path, Place::Path))?;
            paths.sort_unstable();
            paths.dedup();
        }
    }
    let of_columns = variables(&placeholders.columns)
        .filter_map(|(column, variable)| Some((variable, filling.columns.remove(column)?)));
    spec.environment.extend(of_columns);
    spec.environment.extend(is_like_option.then(|| (grey_variables::ITEM.to_owned(), format!("./{item}"))));
    Ok(())
}

/// The problem of a command in which an item would become code.
pub(crate) fn as_code(command: &[String], placeholders: &Placeholders) -> Option<String> {
    let variable = |name: &str| {
        let own = variables(&placeholders.columns).find(|(column, _)| *column == name);
        own.map_or_else(|| grey_variables::ITEM.to_owned(), |(_, variable)| variable)
    };
    if let Some(name) = command.first().and_then(|program| first_in(program, placeholders)) {
        let variable = variable(name);
        return Some(format!(
            "has `{{{name}}}` as its program, so an item would choose the code; a script can read ${variable}"
        ));
    }
    let name = scripts(command).find_map(|script| first_in(script, placeholders))?;
    Some(format!(
        "has `{{{name}}}` in a script, where a value would become code; use the variable, as in \"${}\", or write \
         `{{{{{name}}}}}` for the braces themselves",
        variable(name)
    ))
}

#[cfg(test)]
mod tests {
    use grey_api::{JobRequest, TaskRequest};

    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn filled(command: &[&str], columns: &[&str], item: &str) -> Result<TaskSpec, PlaceholderError> {
        let task = TaskRequest {
            command: words(command),
            columns: words(columns),
            placeholders: columns.is_empty(),
            env: [("GREY_ITEM".to_owned(), item.to_owned())].into(),
            ..TaskRequest::default()
        };
        let submission = crate::checked(JobRequest { tasks: vec![task], ..JobRequest::default() });
        let mut spec = submission.unwrap().groups.remove(0).spec;
        fill_in(&mut spec).map(|()| spec)
    }

    #[test]
    fn paths_are_cut_as_gnu_parallel_cuts_them() {
        let command = ["x", "{}", "{.}", "{/}", "{//}", "{/.}", "{{}}", "{x}", "a{.}b{/}"];
        let expected = ["x", "d.e/a.b.c", "d.e/a.b", "a.b.c", "d.e", "a.b", "{}", "{x}", "ad.e/a.bba.b.c"];
        assert_eq!(filled(&command, &[], "d.e/a.b.c").unwrap().command, expected);
        assert_eq!(
            filled(&command[..6], &[], "d.e/a").unwrap().command,
            ["x", "d.e/a", "d.e/a", "a", "d.e", "a"]
        );
    }

    #[test]
    fn columns_replace_only_their_own_braces_and_only_once() {
        let command = ["x", "--lr={lr}", "{my note}", "{}", "${lr}", "{{lr}}", r#"{"a":{lr}}"#];
        let spec = filled(&command, &["lr", "my note"], r#"{"lr":"0.10","my note":"{lr} $(x)"}"#).unwrap();
        assert_eq!(spec.command, ["x", "--lr=0.10", "{lr} $(x)", "{}", "${lr}", "{lr}", r#"{"a":0.10}"#]);
        assert!(spec.environment.contains(&("GREY_ITEM_MY_NOTE".to_owned(), "{lr} $(x)".to_owned())));
        assert_eq!(filled(&["x"], &["lr"], "7").unwrap_err(), PlaceholderError::NoColumn("lr".to_owned()));
    }

    #[test]
    fn columns_in_other_alphabets_need_no_variable() {
        let spec = filled(&["x", "{α}", "{β}"], &["α", "β", "aß"], r#"{"α":"1","β":"2","aß":"3"}"#).unwrap();
        assert_eq!(spec.command, ["x", "1", "2"]);
        assert_eq!(spec.environment[1..], [("GREY_ITEM_A_".to_owned(), "3".to_owned())]);
    }

    #[test]
    fn value_in_an_output_is_no_wildcard_and_stays_in_the_directory() {
        let output = |item: &str| {
            let mut spec = filled(&["x"], &[], item).unwrap();
            (spec.outputs, spec.options.placeholders_everywhere) = (words(&["{//}/{/.}*"]), Some(()));
            fill_in(&mut spec).map(|()| spec.outputs.remove(0))
        };
        assert_eq!(output("a[1]*.txt").unwrap(), "a[[]1][*]*");
        assert_eq!(output("{a,b}.txt").unwrap(), "[{]a,b}*");
        assert!(output("../a").is_err() && output("/etc/a").is_err());
    }

    #[test]
    fn placeholder_is_refused_in_code_and_accepted_in_its_arguments() {
        let placeholders = Placeholders { columns: words(&["lr"]), paths: true };
        let problem = |command: &[&str]| as_code(&words(command), &placeholders);
        for command in [
            &["sh", "-c", "echo {lr}"][..],
            &["/bin/bash", "-euo", "pipefail", "-c", "echo {lr}"],
            &["bash", "-lc", "--", "echo {lr}"],
            &["timeout", "5", "env", "sh", "-ec", "echo {lr}"],
            &["python3.12", "-u", "-c", "print({lr})"],
            &["perl", "-ne", "1", "-e", "print {lr}"],
            &["awk", "-v", "a=1", "BEGIN { print {lr} }"],
            &["./{lr}"],
            &["node", "-p", "{lr}"],
            &["nodejs", "-pe", "{lr}"],
            &["node", "--eval=console.log({lr})"],
            &["python3", "-uW", "error", "-cprint({lr})"],
            &["perl", "-0777", "-i.old", "-lpeprint {lr}"],
            &["nawk", "BEGIN{print {lr}}"],
            &["gawk", "-e", "1", "--source={lr}"],
            &["bash", "--rcfile", "/dev/null", "-c", "echo $(({lr}))"],
            &["env", "-i", "R", "-e", "{lr}"],
            &["flock", "lock", "-c", "echo {lr}"],
        ] {
            assert!(problem(command).is_some_and(|text| text.contains("GREY_ITEM_LR")), "{command:?}");
        }
        for command in [
            &["sh", "-c", r#"echo "$1" ${lr} {{}}"#, "sh", "{lr}"][..],
            &["python3", "train.py", "-c", "{lr}"],
            &["sh", "run.sh", "-c", "{}"],
            &["awk", "-v", "lr={lr}", "{ print lr }", "{}"],
            &["gzip", "-c", "{}"],
            &["prog", "--lang", "R", "-e", "{lr}"],
            &["node", "--inspect", "app.js", "-p", "{lr}"],
            &["python3", "-m", "pytest", "-c", "{}"],
            &["perl", "-Mfeature=say", "run.pl", "{}"],
            &["awk", "-f", "sum.awk", "{}"],
        ] {
            assert_eq!(problem(command), None, "{command:?}");
        }
    }
}
