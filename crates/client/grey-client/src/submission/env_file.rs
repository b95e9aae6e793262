//! `--env-file`: the variables of a `.env` file, which tasks get as secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_api::TaskRequest;
use grey_inputs::read_bounded;
use grey_io::text;
use grey_taskfile::variables::is_assigned;

use super::variables::sets;
use crate::error::Error;
use crate::harmless;

const VARIABLE: &str = grey_variables::ENV_FILE;
/// The limit of the file, and of its values after their references are replaced.
const MAX_BYTES: usize = 1 << 20;

type Variables = BTreeMap<String, String>;

#[derive(Clone)]
pub enum EnvFile {
    /// A flag has named it, relative to the current directory.
    Named(PathBuf),
    /// The user's shell names it for all projects, relative to the top of each. A project need not have it.
    OfShell(PathBuf),
}

impl EnvFile {
    pub fn of(named: Option<&Path>) -> Option<EnvFile> {
        let of_shell = || std::env::var_os(VARIABLE).filter(|path| !path.is_empty());
        named
            .map(|path| EnvFile::Named(path.to_owned()))
            .or_else(|| Some(EnvFile::OfShell(of_shell()?.into())))
    }

    /// Gives the tasks the variables that they do not set themselves. Returns the real path of the file, if it exists.
    pub(super) fn apply(&self, tasks: &mut [TaskRequest], project: &Path) -> Result<Option<PathBuf>, Error> {
        let path = match self {
            EnvFile::Named(path) => path.clone(),
            EnvFile::OfShell(path) if project.join(path).is_file() => project.join(path),
            EnvFile::OfShell(_) => return Ok(None),
        };
        let refused = |reason: String| Error::usage(format!("{}: {reason}", path.display()));
        let text = text::decode(read_bounded(&path, MAX_BYTES as u64)?)
            .map_err(|error| refused(error.to_string()))?;
        let variables = parse(&text, &|name| std::env::var_os(name).is_some()).map_err(refused)?;
        for (name, value) in &variables {
            for task in tasks.iter_mut() {
                // As with python-dotenv, the file gives only defaults.
                if sets(task, name) || is_assigned(task, name) {
                    continue;
                }
                // python-dotenv would prefer the shell's value. But the file may come from somebody else, and must not
                // be able to fetch that.
                if std::env::var_os(name).is_some_and(|here| here != value.as_str()) {
                    let name = harmless(name);
                    return Err(refused(format!("it sets {name}, and this shell has another value")).hint(format!(
                        "--secret-env {name} passes that of the shell, and `unset {name}` that of the file"
                    )));
                }
                task.secret_env.insert(name.clone(), value.clone());
            }
        }
        // The file may be a symlink, which the project knows by its own path.
        let real =
            || Some(std::path::absolute(&path).ok()?.parent()?.canonicalize().ok()?.join(path.file_name()?));
        Ok(real())
    }
}

/// Reads a file as python-dotenv does. An error has a line, but no value, because that may be a secret.
fn parse(text: &str, is_set_here: &dyn Fn(&str) -> bool) -> Result<Variables, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut rest = text.trim_start();
    let mut variables = Variables::new();
    let mut size_bytes = 0;
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let at_line = |problem: String| {
            let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
            format!("line {line} {problem}")
        };
        if let Some((name, value)) = assignment(&mut rest).map_err(|problem| at_line(problem.to_owned()))? {
            let value = expanded(&value, &variables, is_set_here).map_err(at_line)?;
            size_bytes += value.len();
            variables.insert(name.to_owned(), value);
        }
        if size_bytes > MAX_BYTES {
            return Err(at_line("makes the values larger than 1 MiB".to_owned()));
        }
        rest = rest.trim_start();
    }
    Ok(variables)
}

/// Takes the text up to the end of the line.
fn line<'a>(rest: &mut &'a str) -> &'a str {
    let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
    *rest = after;
    line
}

/// Takes an assignment, or else a comment or a name without a value.
fn assignment<'a>(rest: &mut &'a str) -> Result<Option<(&'a str, String)>, &'static str> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let is_comment = |text: &str| matches!(text.trim_start().chars().next(), None | Some('#'));
    let start = rest
        .strip_prefix("export")
        .filter(|after| after.starts_with(BLANKS))
        .unwrap_or(rest)
        .trim_start_matches(BLANKS);
    let end =
        start.find(|letter: char| letter.is_whitespace() || "=#".contains(letter)).unwrap_or(start.len());
    let (name, after) = start.split_at(end);
    *rest = after.trim_start_matches(BLANKS);
    let Some(value) = rest.strip_prefix('=').filter(|_| !name.is_empty()) else {
        return if is_comment(line(rest)) { Ok(None) } else { Err("is no assignment; write NAME=VALUE") };
    };
    *rest = value.trim_start_matches(BLANKS);
    let Some(quote) = rest.chars().next().filter(|letter| "'\"".contains(*letter)) else {
        *rest = value;
        let value = line(rest);
        let comment = [" #", "\t#"].iter().filter_map(|mark| value.find(mark)).min();
        return Ok(Some((name, value.split_at(comment.unwrap_or(value.len())).0.trim().to_owned())));
    };
    let value = quoted(rest, quote).ok_or("has a quote that is not closed")?;
    if is_comment(line(rest)) { Ok(Some((name, value))) } else { Err("has text after its closing quote") }
}

/// Takes a value with its quotes.
fn quoted(rest: &mut &str, quote: char) -> Option<String> {
    let mut letters = rest.strip_prefix(quote)?.chars();
    let mut value = String::new();
    loop {
        match letters.next()? {
            '\\' => match (letters.next()?, quote) {
                (letter @ ('\\' | '\''), _) | (letter @ '"', '"') => value.push(letter),
                ('n', '"') => value.push('\n'),
                ('r', '"') => value.push('\r'),
                ('t', '"') => value.push('\t'),
                ('a', '"') => value.push('\u{7}'),
                ('b', '"') => value.push('\u{8}'),
                ('f', '"') => value.push('\u{c}'),
                ('v', '"') => value.push('\u{b}'),
                (letter, _) => value.extend(['\\', letter]),
            },
            letter if letter == quote => break,
            letter => value.push(letter),
        }
    }
    *rest = letters.as_str();
    Some(value)
}

/// Replaces `${NAME}` and `${NAME:-DEFAULT}`. The file may come from somebody else, so it gets no value of this shell.
fn expanded(
    mut value: &str,
    earlier: &Variables,
    is_set_here: &dyn Fn(&str) -> bool,
) -> Result<String, String> {
    let mut text = String::new();
    while let Some((before, (reference, after))) =
        value.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        let (name, default) = reference.split_once(":-").unwrap_or((reference, ""));
        if !earlier.contains_key(name) && is_set_here(name) {
            return Err(format!(
                "refers to ${} of this shell, which Grey does not send; write its value",
                harmless(name)
            ));
        }
        text.extend([before, earlier.get(name).map_or(default, String::as_str)]);
        value = if text.len() > MAX_BYTES { "" } else { after };
    }
    Ok(text + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Variables, String> {
        parse(text, &|name| name == "HOME")
    }

    #[test]
    fn parse_reads_the_forms_of_python_dotenv() {
        for (text, value) in [
            ("A=5", "5"),
            ("# comment\r\n\r\n export  A = two words  # comment\r\n", "two words"),
            ("B\rA=a#b=c", "a#b=c"),
            ("A=", ""),
            ("A= # comment\nB=1", ""),
            ("A=1\nA=2", "2"),
            ("A='x\\n \\' # y' # comment", "x\\n ' # y"),
            ("A=\"x\\n\\\"\ny\\d\"", "x\n\"\ny\\d"),
            ("B=b\nA=${B}/${C:-c}/${C}/$B/${", "b/c//$B/${"),
        ] {
            assert_eq!(read(text).unwrap()["A"], value, "{text:?}");
        }
    }

    #[test]
    fn parse_names_the_line_of_a_problem_and_no_value() {
        let doubling = format!("A=hush{}", "\nA=${A}${A}".repeat(40));
        for text in ["\nA: hush", "\n=hush", "\nA='hush", "\nA='a' hush", "\nA=hush${HOME}", &doubling] {
            let error = read(text).unwrap_err();
            assert!(
                error.starts_with(if text == doubling { "line 19 " } else { "line 2 " })
                    && !error.contains("hush"),
                "{error}"
            );
        }
    }
}
