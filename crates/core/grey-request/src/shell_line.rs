//! Turns the placeholders in a line of shell into quoted variables, so that a value never becomes code.

use grey_api::TaskRequest;
use grey_core::Placeholders;

use crate::placeholders::{Piece, as_code, first_in, pieces, variables};
use crate::scripts::shell_script;

/// The variables for the parts of a path. The command sets those that it needs.
const PATH_VARIABLES: [(&str, &str); 4] =
    [(".", "ITEM_STEM"), ("/", "ITEM_NAME"), ("//", "ITEM_DIRECTORY"), ("/.", "ITEM_NAME_STEM")];
/// The words after which a shell still expects a program.
const PREFIXES: [&str; 15] = [
    "!", "{", "if", "then", "elif", "else", "while", "until", "do", "time", "exec", "command", "env",
    "nohup", "nice",
];
/// The commands that evaluate their arguments.
const EVALUATING: [&str; 5] = ["eval", "let", "source", ".", "trap"];
/// The brackets in which a shell evaluates even a quoted variable.
const BRACKETS: [(&str, &str); 4] = [("((", "))"), ("[[", "]]"), ("${", "}"), ("$[", "]")];

/// A placeholder that no quoted variable can replace.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error(
    "the shell line has `{{{name}}}` {place}; {remedy}, or write `{{{{{name}}}}}` for the braces themselves"
)]
pub struct ShellLineError {
    name: String,
    place: &'static str,
    remedy: String,
}

/// The state of a shell after a part of its script.
#[derive(Default)]
struct Reader {
    quote: Option<char>,
    is_escaped: bool,
    is_in_comment: bool,
    /// The ends of the open brackets.
    brackets: Vec<&'static str>,
    /// The program and the arguments of the current command, and the word after them.
    words: Vec<String>,
    word: String,
    /// Whether that word is the file of a redirection, and whether it is the end mark of a here-document.
    is_redirection: bool,
    is_end_mark: bool,
    /// The end marks of the here-documents that begin after this line, or have begun.
    end_marks: Vec<String>,
    /// The current line of a here-document.
    document_line: Option<String>,
}

fn is_assignment(word: &str) -> bool {
    word.split_once('=')
        .is_some_and(|(name, _)| name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_'))
}

impl Reader {
    fn end_word(&mut self) {
        let word = core::mem::take(&mut self.word);
        if word.is_empty() {
            return;
        }
        let is_prefix = self.words.is_empty() && (PREFIXES.contains(&word.as_str()) || is_assignment(&word));
        if self.is_end_mark {
            self.end_marks.push(word.trim_start_matches('-').to_owned());
        } else if !self.is_redirection && !is_prefix {
            self.words.push(word);
        }
        (self.is_redirection, self.is_end_mark) = (false, false);
    }

    fn read_document(&mut self, letter: char) {
        let Some(line) = &mut self.document_line else { return };
        if letter != '\n' {
            return line.push(letter);
        }
        if self.end_marks.first().is_some_and(|mark| line.trim_start_matches('\t') == mark) {
            self.end_marks.remove(0);
        }
        self.document_line = (!self.end_marks.is_empty()).then(String::new);
    }

    /// Reads the first letter of a text outside of quotes, or its first operator. Returns the bytes that it has read.
    fn read_plain(&mut self, letter: char, text: &str) -> usize {
        if let Some(end) = self.brackets.pop_if(|end| text.starts_with(*end)) {
            self.word.push_str(end);
            return end.len();
        }
        if let Some((start, end)) = BRACKETS.into_iter().find(|(start, _)| text.starts_with(start)) {
            self.brackets.push(end);
            return start.len();
        }
        match letter {
            '\'' | '"' | '`' => self.quote = Some(letter),
            _ if !self.brackets.is_empty() => {}
            '#' if self.word.is_empty() => self.is_in_comment = true,
            ' ' | '\t' => self.end_word(),
            '<' | '>' => {
                self.end_word();
                let length = text.len() - text.trim_start_matches(['<', '>', '&']).len();
                (self.is_redirection, self.is_end_mark) = (true, text.get(..length) == Some("<<"));
                return length;
            }
            '\n' | ';' | '&' | '|' | '(' => {
                self.end_word();
                self.words.clear();
                self.is_redirection = false;
                self.document_line = (letter == '\n' && !self.end_marks.is_empty()).then(String::new);
            }
            _ => self.word.push(letter),
        }
        letter.len_utf8()
    }

    fn read(&mut self, mut text: &str) {
        while let Some(letter) = text.chars().next() {
            let mut length = letter.len_utf8();
            self.is_in_comment &= letter != '\n';
            if self.document_line.is_some() {
                self.read_document(letter);
            } else if self.is_in_comment {
                // Quotes mean nothing here.
            } else if core::mem::take(&mut self.is_escaped) {
                self.word.extend((letter != '\n').then_some(letter));
            } else if letter == '\\' && self.quote != Some('\'') {
                self.is_escaped = true;
            } else if self.quote == Some(letter) {
                self.quote = None;
            } else if self.quote.is_some() {
                self.word.push(letter);
            } else {
                length = self.read_plain(letter, text);
            }
            text = text.get(length..).unwrap_or_default();
        }
    }

    /// The place of the next letter, if a value must not stand there.
    fn forbidden_place(&self) -> Option<&'static str> {
        if self.is_in_comment {
            return None;
        }
        if self.document_line.is_some() || self.is_end_mark {
            return Some("in a here-document");
        }
        if self.quote.is_some() || self.is_escaped {
            return Some("inside quotes");
        }
        if !self.brackets.is_empty() || (self.word.contains('[') && !self.word.contains(']')) {
            return Some("inside brackets, where a value could become code");
        }
        if self.is_redirection || (self.words.is_empty() && is_assignment(&self.word)) {
            return None;
        }
        let mut command = self.words.clone();
        command.push(format!("{}{{}}", self.word));
        let evaluates = self.words.first().is_some_and(|program| EVALUATING.contains(&program.as_str()));
        (evaluates || as_code(&command, &Placeholders { columns: Vec::new(), paths: true }).is_some())
            .then_some("where a value would become code")
    }
}

/// Rewrites the script of a task's `sh -c`. `columns` are those of its items.
///
/// # Errors
/// [`ShellLineError`].
pub fn quote_placeholders(task: &mut TaskRequest, columns: &[String]) -> Result<(), ShellLineError> {
    let placeholders = Placeholders { columns: columns.to_vec(), paths: task.placeholders };
    // A program before the shell may clear the variables, and an empty value must not pass for the item.
    let is_wrapped = task.command.first().is_some_and(|program| !program.ends_with("sh"));
    let Some(script) = shell_script(&task.command).and_then(|position| task.command.get_mut(position)) else {
        return Ok(());
    };
    let mut reader = Reader::default();
    let mut line = String::new();
    let mut settings = Vec::new();
    for piece in pieces(script, &placeholders) {
        let name = match piece {
            Piece::Value(name) => name,
            Piece::Text(text) => {
                reader.read(text);
                // The worker makes single braces of double ones.
                let was_doubled = first_in(text, &placeholders).is_some();
                line += &if was_doubled { format!("{{{text}}}") } else { text.to_owned() };
                continue;
            }
        };
        let of_column = variables(columns).find(|(column, _)| *column == name).map(|(_, variable)| variable);
        let of_path = PATH_VARIABLES.into_iter().find(|(known, _)| *known == name && of_column.is_none());
        let own = of_column.or_else(|| name.is_empty().then(|| grey_variables::ITEM.to_owned()));
        if let Some(place) = reader.forbidden_place() {
            let remedy = match own {
                Some(variable) => format!("use the variable \"${variable}\""),
                None => format!("set a variable to it first, as in `part={{{name}}}; echo \"$part\"`"),
            };
            return Err(ShellLineError { name: name.to_owned(), place, remedy });
        }
        // A column without a variable stays, and the check of the request refuses it.
        let Some(variable) = own.or(of_path.map(|(_, variable)| variable.to_owned())) else { return Ok(()) };
        let setting = format!("{variable}={{{name}}}");
        if of_path.is_some() && !settings.contains(&setting) {
            settings.push(setting);
        }
        line += &if is_wrapped { format!("\"${{{variable}?}}\"") } else { format!("\"${variable}\"") };
        reader.word.push('_');
    }
    *script = line;
    if !settings.is_empty() {
        settings.insert(0, "env".to_owned());
        task.command.splice(..0, settings);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> Result<String, &'static str> {
        let command = ["sh", "-c", line].map(str::to_owned).to_vec();
        let mut task = TaskRequest { command, placeholders: true, ..TaskRequest::default() };
        quote_placeholders(&mut task, &["lr".to_owned()]).map_err(|error| error.place)?;
        Ok(task.command.join(" "))
    }

    #[test]
    fn placeholder_becomes_its_quoted_variable() {
        for (line, expected) in [
            ("grep hi {} > {.}.log", r#"env ITEM_STEM={.} sh -c grep hi "$GREY_ITEM" > "$ITEM_STEM".log"#),
            ("echo 'a b' --lr={lr} {{lr}} ${lr}", r#"sh -c echo 'a b' --lr="$GREY_ITEM_LR" {{lr}} ${lr}"#),
            ("x={}; <{} wc 2>&1", r#"sh -c x="$GREY_ITEM"; <"$GREY_ITEM" wc 2>&1"#),
            ("# it's\ncat <<E\n'\nE\nls $(cat {})", "sh -c # it's\ncat <<E\n'\nE\nls $(cat \"$GREY_ITEM\")"),
            ("echo $((1 << 2)) $(date) {}", r#"sh -c echo $((1 << 2)) $(date) "$GREY_ITEM""#),
        ] {
            assert_eq!(rewritten(line).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn placeholder_is_refused_where_a_variable_would_not_be_a_value() {
        for (lines, expected) in [
            (&["echo '{}'", r#"echo "a {lr}""#, "echo `cat {}`", r"echo \{}"][..], "inside quotes"),
            (&["cat <<E\n{}\nE", "cat <<-'E'\na\n{lr}"], "in a here-document"),
            (&["echo $(({} + 1))", "[[ {} -eq 1 ]]", "echo ${a:{}}", "a[{}]=1"], "inside brackets"),
            (
                &["{}", "true && ./{}", "A=1 exec {}", "eval {}", "bash -c {}", "python3 -c {lr}"],
                "where a value",
            ),
        ] {
            for line in lines {
                assert!(rewritten(line).is_err_and(|place| place.starts_with(expected)), "{line}");
            }
        }
    }
}
