//! Braces in the task of an array that may not do what their author expects.

use grey_api::TaskRequest;
use grey_document::problems::shown;
use grey_io::suggest::closest_match;
use grey_request::{PATH_PLACEHOLDERS, script_words};
use serde_json::Value;

/// Programs that give `{}` a meaning of their own.
const WITH_OWN_BRACES: [&str; 4] = ["find", "xargs", "parallel", "fd"];

/// The most columns that a message lists.
const MAX_SHOWN_COLUMNS: usize = 8;

/// The task of an array.
pub(super) struct Array<'a> {
    pub(super) task: &'a TaskRequest,
    pub(super) columns: &'a [String],
    /// The keys of its items, if these are listed tables.
    pub(super) table_keys: &'a [String],
    /// Whether its author has said that `{}` is text.
    pub(super) declines_paths: bool,
    /// The advice that stands for a value of the key `placeholders`.
    pub(super) remedy: &'a dyn Fn(Value) -> String,
}

/// The names between single braces, each with the text before it. `${name}` belongs to a shell.
pub(super) fn braced(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices('{').zip(text.split('{').skip(1)).filter_map(|((at, _), rest)| {
        let (before, (name, after)) = (&text[..at], rest.split_once('}')?);
        let is_doubled = before.ends_with('{') && after.starts_with('}');
        (!is_doubled && !before.ends_with('$')).then_some((before, name))
    })
}

/// The advice for a placeholder of GNU parallel or of a workflow system that Grey does not have.
fn foreign(before: &str, name: &str) -> Option<&'static str> {
    let of_source = name.strip_prefix(|digit: char| ('1'..='9').contains(&digit));
    // Such as `[0-9]{3}` in a regular expression.
    let is_count =
        before.ends_with(|last: char| last.is_alphanumeric() || "]).\\".contains(last)) && name != "1";
    match name {
        "#" | "0#" | "index" => Some("a script has the position in $GREY_INDEX, from 0"),
        "%" | "0%" | "##" => Some("a script has a unique name in $GREY_TASK"),
        "item" => Some("`{}` is the item"),
        ".." | "..." | "/.." | "/..." | "+/" | "+." | "+.." | "+..." | "./" => {
            Some("Grey has {}, {.}, {/}, {//} and {/.}")
        }
        _ if name.starts_with('=') && name.ends_with('=') => Some("a script can compute it from $GREY_ITEM"),
        _ if of_source.is_some_and(|rest| PATH_PLACEHOLDERS.contains(&rest)) && !is_count => {
            Some("`{}` is the whole item, and the columns of `csv` and `grid` have names")
        }
        _ => None,
    }
}

/// Whether the braces of a text belong to a programming language.
fn is_code(text: &str, is_script: bool) -> bool {
    is_script || text.contains(".format(")
}

impl Array<'_> {
    /// The first of these programs that the command runs.
    fn runs(&self, programs: &[&str]) -> Option<&str> {
        let words = self.task.command.iter().flat_map(|word| word.split_whitespace());
        words.filter_map(|word| word.rsplit('/').next()).find(|name| programs.contains(name))
    }

    /// Its texts, each with its key.
    fn texts(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let task = self.task;
        let lists = [
            ("command", &task.command),
            ("outputs", &task.outputs),
            ("optional_outputs", &task.optional_outputs),
            ("output_paths", &task.output_paths),
        ];
        let listed = lists.into_iter().flat_map(|(key, texts)| texts.iter().map(move |text| (key, text)));
        listed
            .chain(task.env.values().map(|value| ("env", value)))
            .chain(task.workdir.iter().map(|path| ("workdir", path)))
    }

    /// The note for the first word that is plainly meant as a placeholder, and that stays as it is.
    pub(super) fn unreplaced(&self) -> Option<String> {
        // Bare braces are also JSON and code. A command that gets its item in another way means those.
        let has_other_braces = !self.columns.is_empty()
            || self.task.command.iter().any(|word| word.contains(grey_variables::ITEM))
            || self.runs(&WITH_OWN_BRACES).is_some();
        let of_name = |key: &str, before: &str, name: &str| {
            let is_column = self.columns.iter().any(|column| column == name);
            let is_path = PATH_PLACEHOLDERS.contains(&name);
            let is_known = is_column || is_path || self.table_keys.iter().any(|own| own == name);
            let is_replaced = (is_column || (is_path && self.task.placeholders))
                && (key == "command" || self.task.placeholders_everywhere);
            let advice = match (is_known, key) {
                (false, _) => match foreign(before, name) {
                    Some(advice) => advice.to_owned(),
                    // Outside of a script, `stray_placeholder` has refused it.
                    None => format!("did you mean the column `{}`?", shown(self.meant_column(name)?)),
                },
                (true, "workdir") => "change the directory in a script".to_owned(),
                _ if is_replaced || (self.declines_paths && !is_column) => return None,
                (true, "command" | "env") if name.is_empty() && has_other_braces => return None,
                (true, "command") if is_path => (self.remedy)(true.into()),
                (true, _) => (self.remedy)("everywhere".into()),
            };
            Some(format!("`{{{}}}` in `{key}` is not replaced, so it stays as it is; {advice}", shown(name)))
        };
        let mut texts = self.texts().filter(|(_, text)| !text.contains(".format("));
        texts.find_map(|(key, text)| braced(text).find_map(|(before, name)| of_name(key, before, name)))
    }

    /// The column that a name between braces is nearly.
    fn meant_column(&self, name: &str) -> Option<&str> {
        // These characters show alternatives, JSON or code.
        if !name.contains(char::is_alphabetic) || name.contains([',', ':', '"', '\'', '$', '.']) {
            return None;
        }
        let known = || self.columns.iter().map(String::as_str);
        known()
            .find(|column| column.eq_ignore_ascii_case(name.trim()))
            .or_else(|| closest_match(name, known()))
    }

    /// Whether a name between braces is written like a placeholder that no column replaces in this key.
    fn is_stray(&self, key: &str, before: &str, name: &str) -> bool {
        if self.columns.iter().any(|column| column == name) {
            return key == "workdir" || (key != "command" && !self.task.placeholders_everywhere);
        }
        let is_word = name.starts_with(char::is_alphabetic)
            && name.chars().all(|letter| letter.is_alphanumeric() || " _-".contains(letter));
        is_word || foreign(before, name).is_some() || self.meant_column(name).is_some()
    }

    /// Its texts outside of code, each with its key.
    fn texts_outside_code(&self) -> impl Iterator<Item = (&'static str, &String)> {
        // The texts begin with the command.
        let is_script = script_words(&self.task.command).into_iter().chain(core::iter::repeat(false));
        let outside = self.texts().zip(is_script).filter(|((_, text), is_script)| !is_code(text, *is_script));
        outside.map(|(text, _)| text)
    }

    /// The key and the problem of the first placeholder of a table that would reach the program as text.
    pub(super) fn stray_placeholder(&self) -> Option<(&'static str, String)> {
        for (key, text) in self.texts_outside_code() {
            if let Some((before, name)) = braced(text).find(|(before, name)| self.is_stray(key, before, name))
            {
                let problem = self.stray_problem(key, before, name);
                let joint = if problem.ends_with('?') { " Otherwise" } else { "; or" };
                let doubled = format!("{{{{{}}}}}", shown(name.trim()));
                return Some((
                    key,
                    format!("`{{{}}}` {problem}{joint} write `{doubled}` for the text itself", shown(name)),
                ));
            }
        }
        None
    }

    fn stray_problem(&self, key: &str, before: &str, name: &str) -> String {
        if self.columns.iter().any(|column| column == name) {
            let advice = match key {
                "workdir" => "change the directory in a script".to_owned(),
                _ => (self.remedy)("everywhere".into()),
            };
            return format!("is not replaced in `{key}`; {advice}");
        }
        let advice = if let Some(column) = self.meant_column(name) {
            format!("did you mean `{{{}}}`?", shown(column))
        } else if let Some(advice) = foreign(before, name) {
            advice.to_owned()
        } else if self.columns.is_empty() {
            "a column is a key of every line of JSON, or a name in the header of a `csv`".to_owned()
        } else {
            let names: Vec<String> =
                self.columns.iter().take(MAX_SHOWN_COLUMNS).map(|name| shown(name)).collect();
            format!("the columns begin with `{}`", names.join("`, `"))
        };
        format!("is not a column; {advice}")
    }

    /// The task with `{word}` for each `{{word}}` that no column replaces. A worker does that for the columns.
    pub(super) fn undoubled(&self) -> Option<TaskRequest> {
        if !self.texts().any(|(_, text)| text.contains("{{")) {
            return None;
        }
        let mut task = self.task.clone();
        let is_script = script_words(&task.command);
        for (word, is_script) in task.command.iter_mut().zip(is_script) {
            self.undouble("command", word, is_script);
        }
        let outputs = task.outputs.iter_mut().chain(&mut task.optional_outputs).chain(&mut task.output_paths);
        for text in outputs.chain(task.env.values_mut()) {
            // Columns have the same rules in outputs as in `env`.
            self.undouble("env", text, false);
        }
        if let Some(path) = &mut task.workdir {
            self.undouble("workdir", path, false);
        }
        Some(task)
    }

    fn undouble(&self, key: &str, text: &mut String, is_script: bool) {
        if is_code(text, is_script) {
            return;
        }
        let mut single = String::new();
        let mut rest = text.as_str();
        while let Some((inside, after)) = rest.split_once("}}") {
            match inside.rsplit_once("{{") {
                // `${{ name }}` and `{{ name }}` belong to templates.
                Some((before, name))
                    if !before.ends_with('$') && name.trim() == name && self.is_stray(key, before, name) =>
                {
                    single.extend([before, "{", name, "}"]);
                }
                _ => single.extend([inside, "}}"]),
            }
            rest = after;
        }
        *text = single + rest;
    }

    /// The note for a placeholder that the program would read itself, as in `jq '{id}'` and `find -exec cat {} +`.
    pub(super) fn taken_from_program(&self) -> Option<String> {
        let command = &self.task.command;
        let (program, name) = if let Some(program) = self.runs(&["jq", "yq", "gojq"]) {
            let mut words = command.iter().skip_while(|word| !word.ends_with(program)).skip(1);
            let filter = loop {
                match words.next()?.as_str() {
                    "--arg" | "--argjson" | "--slurpfile" | "--rawfile" => _ = words.nth(1),
                    word if word.starts_with('-') => {}
                    word => break word,
                }
            };
            (
                program,
                braced(filter)
                    .map(|(_, name)| name)
                    .find(|name| self.columns.iter().any(|column| column == name))?,
            )
        } else {
            let begins_own =
                |word: &String| ["-exec", "--exec", "-I"].iter().any(|option| word.starts_with(option));
            let mut own = command.iter().skip_while(|word| !begins_own(word)).flat_map(|word| braced(word));
            (self.runs(&WITH_OWN_BRACES)?, own.find(|(_, name)| name.is_empty() && self.task.placeholders)?.1)
        };
        let name = shown(name);
        Some(format!(
            "Grey replaces `{{{name}}}` before `{program}` sees it; write `{{{{{name}}}}}` if the braces are for `{program}`"
        ))
    }
}
