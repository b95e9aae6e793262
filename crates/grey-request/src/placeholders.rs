//! Placeholders for a task's item in the words of its command. A value stays within its word, and is never code.

use std::collections::BTreeMap;

use grey_core::{Placeholders, TaskSpec};
use serde_json::{Map, Value};

/// The placeholders for parts of a path, as GNU parallel names them.
const OF_PATHS: [&str; 5] = ["", ".", "/", "//", "/."];

/// The most bytes of a command after its placeholders are replaced. Linux refuses a longer one.
const MAX_COMMAND_BYTES: usize = 2 << 20;

/// Programs that take code as an argument, with the letters of the options that announce it. Versions may follow a name.
const INTERPRETERS: [(&[&str], &str); 5] = [
    (&["sh", "bash", "dash", "ash", "zsh", "ksh", "mksh", "csh", "tcsh", "fish", "su", "flock"], "c"),
    (&["python", "pypy"], "c"),
    (&["perl"], "eE"),
    (&["ruby", "node", "julia", "lua", "R", "Rscript"], "e"),
    (&["php"], "r"),
];

/// The reason why a task's item cannot replace its placeholders.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum PlaceholderError {
    #[error("its item is no JSON object with the member `{0}`")]
    NoColumn(String),
    #[error("the column `{0}` of its item contains a NUL byte")]
    Nul(String),
    #[error("its command has more than {MAX_COMMAND_BYTES} bytes with the values of its item")]
    TooLong,
}

/// The variable with the value of a column.
pub fn variable_of_column(column: &str) -> String {
    let letter =
        |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' };
    format!("GREY_ITEM_{}", column.chars().map(letter).collect::<String>())
}

/// A part of a word.
#[derive(Debug, PartialEq, Eq)]
enum Piece<'a> {
    Text(&'a str),
    /// A placeholder by the text between its braces.
    Value(&'a str),
}

/// Splits a word. Other braces are text, and so is `${name}`. Doubled braces around a placeholder stand for single ones.
fn pieces<'a>(word: &'a str, placeholders: &Placeholders) -> Vec<Piece<'a>> {
    let is_known = |name: &str| {
        placeholders.columns.iter().any(|column| column == name)
            || (placeholders.paths && OF_PATHS.contains(&name))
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

fn first_in<'a>(word: &'a str, placeholders: &Placeholders) -> Option<&'a str> {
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

/// Gives a task its item: replaces the placeholders of its command, and sets the variables of its columns.
///
/// # Errors
/// [`PlaceholderError`].
pub fn fill_in(spec: &mut TaskSpec) -> Result<(), PlaceholderError> {
    let Some(placeholders) = spec.options.placeholders.clone() else { return Ok(()) };
    let item = spec.environment.iter().rfind(|(name, _)| name == "GREY_ITEM").map(|(_, item)| item.clone());
    let item = item.unwrap_or_default();
    let members: Map<String, Value> = serde_json::from_str(&item).unwrap_or_default();
    let mut values = BTreeMap::new();
    for column in &placeholders.columns {
        let value = members.get(column).ok_or_else(|| PlaceholderError::NoColumn(column.clone()))?;
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if value.contains('\0') {
            return Err(PlaceholderError::Nul(column.clone()));
        }
        spec.environment.push((variable_of_column(column), value.clone()));
        values.insert(column.as_str(), value);
    }
    let mut room = MAX_COMMAND_BYTES;
    for word in &mut spec.command {
        let mut filled = String::new();
        for piece in pieces(word, &placeholders) {
            let text = match piece {
                Piece::Text(text) => text,
                Piece::Value(name) => values.get(name).map_or_else(|| of_path(name, &item), String::as_str),
            };
            room = room.checked_sub(text.len()).ok_or(PlaceholderError::TooLong)?;
            filled.push_str(text);
        }
        *word = filled;
    }
    Ok(())
}

/// The words that the program at the begin of `words` runs as code.
fn scripts(words: &[String]) -> Vec<&String> {
    let Some((program, arguments)) = words.split_first() else { return Vec::new() };
    let name = program.rsplit('/').next().unwrap_or(program);
    let name = name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let is_option = |word: &str| word.len() > 1 && word.starts_with(['-', '+']);
    if ["awk", "gawk", "mawk"].contains(&name) {
        let takes_value = |word: &String| ["-v", "-F"].contains(&word.as_str());
        let earlier = core::iter::once(program).chain(arguments);
        let mut own = arguments.iter().zip(earlier).take_while(|(word, _)| !word.starts_with("-f"));
        return own
            .find(|(word, earlier)| !is_option(word) && !takes_value(earlier))
            .map(|(word, _)| word)
            .into_iter()
            .collect();
    }
    let Some((_, letters)) = INTERPRETERS.iter().find(|(names, _)| names.contains(&name)) else {
        return Vec::new();
    };
    let announces = |word: &str| {
        let options =
            word.strip_prefix('-').filter(|options| options.bytes().all(|byte| byte.is_ascii_alphabetic()));
        ["--eval", "--command"].contains(&word)
            || options.is_some_and(|options| options.contains(|one| letters.contains(one)))
    };
    let (mut scripts, mut is_announced, mut follows_option) = (Vec::new(), false, false);
    for word in arguments {
        let takes_value = word.ends_with(['o', 'O']) && *letters == "c";
        match (is_option(word), is_announced) {
            (true, _) => is_announced |= announces(word),
            (false, true) => {
                scripts.push(word);
                is_announced = false;
            }
            // The options end with the name of a script's file, or with the first argument of the code.
            (false, false) if !follows_option && !["su", "flock"].contains(&name) => break,
            (false, false) => {}
        }
        follows_option =
            is_option(word) && (takes_value || ["-W", "-X", "-I", "-r"].contains(&word.as_str()));
    }
    scripts
}

/// The problem of a command in which an item would become code.
pub(crate) fn as_code(command: &[String], placeholders: &Placeholders) -> Option<String> {
    let variable = |name: &str| match placeholders.columns.iter().any(|column| column == name) {
        true => variable_of_column(name),
        false => "GREY_ITEM".to_owned(),
    };
    if let Some(name) = command.first().and_then(|program| first_in(program, placeholders)) {
        let variable = variable(name);
        return Some(format!(
            "has `{{{name}}}` as its program, so an item would choose the code; a script can read ${variable}"
        ));
    }
    // A shell may follow `env`, `timeout` or `xargs`.
    let mut all = (0..command.len()).flat_map(|first| scripts(&command[first..]));
    let name = all.find_map(|script| first_in(script, placeholders))?;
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
        ] {
            assert!(problem(command).is_some_and(|text| text.contains("GREY_ITEM_LR")), "{command:?}");
        }
        for command in [
            &["sh", "-c", r#"echo "$1" ${lr} {{}}"#, "sh", "{lr}"][..],
            &["python3", "train.py", "-c", "{lr}"],
            &["sh", "run.sh", "-c", "{}"],
            &["awk", "-v", "lr={lr}", "{ print lr }", "{}"],
            &["gzip", "-c", "{}"],
        ] {
            assert_eq!(problem(command), None, "{command:?}");
        }
    }
}
