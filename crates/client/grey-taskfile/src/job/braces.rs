//! Braces in the task of an array that may not do what their author expects.

use grey_api::TaskRequest;
use grey_document::problems::shown;
use grey_io::suggest::closest_match;
use grey_request::PATH_PLACEHOLDERS;
use serde_json::Value;

/// Programs that give `{}` a meaning of their own.
const WITH_OWN_BRACES: [&str; 4] = ["find", "xargs", "parallel", "fd"];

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
fn braced(text: &str) -> impl Iterator<Item = (&str, &str)> {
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
                    None if !name.contains(char::is_alphabetic) => return None,
                    None => return self.misspelt_column(name),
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

    /// The note for braces around a name that is no column. A table may begin with a title, or have lost a column.
    fn misspelt_column(&self, name: &str) -> Option<String> {
        let is_name = name.starts_with(char::is_alphabetic)
            && name.chars().all(|one| one.is_alphanumeric() || " _-".contains(one));
        let (first, known) = (self.columns.first()?, || self.columns.iter().map(String::as_str));
        let meant = known().find(|column| column.eq_ignore_ascii_case(name.trim()));
        let advice = match meant.or_else(|| closest_match(name, known())) {
            Some(column) => format!("did you mean `{{{}}}`?", shown(column)),
            None if is_name => format!("the columns begin with `{}`", shown(first)),
            None => return None,
        };
        Some(format!("`{{{}}}` is not a column, so it stays as it is; {advice}", shown(name)))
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
