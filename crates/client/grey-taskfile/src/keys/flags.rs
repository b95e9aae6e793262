//! The flags of `grey run` that set keys of its task.

use serde_json::Value as Json;

use super::options::{ENVIRONMENT, PLACEMENT, RESOURCES, SUBJECTS, TIME};
use super::shape::{Field, Flag, Form, Shape};
use super::tables::TASK;

/// A flag with the key that it sets.
#[derive(Clone, Copy)]
pub struct TaskFlag {
    pub(crate) flag: Flag,
    pub(crate) field: &'static Field,
    /// The key of the table around it, such as `constraints`.
    pub(crate) table: Option<&'static Field>,
}

/// All flags, by subject.
pub fn task_flags() -> Vec<TaskFlag> {
    let mut flags = Vec::new();
    for outer in TASK.fields() {
        let of = |field: &'static Field, table| Some(TaskFlag { flag: field.flag?, field, table });
        flags.extend(of(outer, None));
        if let Shape::Table(table) = outer.shape {
            flags.extend(table.fields().filter_map(|field| of(field, Some(outer))));
        }
    }
    flags.sort_by_key(|flag| SUBJECTS.iter().position(|subject| *subject == flag.subject()));
    flags
}

impl TaskFlag {
    pub fn long(&self) -> &'static str {
        self.flag.long
    }

    pub fn short(&self) -> Option<char> {
        self.flag.short
    }

    pub fn value_name(&self) -> &'static str {
        self.flag.value_name
    }

    /// Its heading in the help.
    pub fn subject(&self) -> &'static str {
        self.flag.subject
    }

    /// Its value if it stands without one. Such a flag takes a value only after `=`.
    pub fn value_alone(&self) -> Option<&'static str> {
        matches!(self.field.shape, Shape::Switch(_) | Shape::Flag).then_some("on")
    }

    pub fn is_repeated(&self) -> bool {
        matches!(self.field.shape, Shape::List(..) | Shape::Map(..))
    }

    /// Whether its value is a path of this machine. [`TaskFlag::parse`] reads all others.
    pub fn takes_path(&self) -> bool {
        matches!(self.flag.form, Form::Path)
    }

    /// Whether `grey submit` takes it for all tasks of a file. The others would change what a single task is.
    pub fn overrides_file(&self) -> bool {
        [RESOURCES, TIME, ENVIRONMENT, PLACEMENT].contains(&self.subject())
            && !["executor", "workdir", "gang"].contains(&self.long())
    }

    /// Whether `grey job rerun` takes it.
    pub fn changes_rerun(&self) -> bool {
        const OTHERS: [&str; 6] =
            ["timeout", "priority", "retries", "infrastructure-retries", "env", "cache"];
        let is_resource = self.subject() == RESOURCES && self.overrides_file();
        is_resource || self.chooses_packages() || OTHERS.contains(&self.long())
    }

    pub fn chooses_packages(&self) -> bool {
        self.field.api == "environment_layers"
    }

    /// The field of the HTTP API that it sets, such as `constraints.tier`.
    pub fn api_field(&self) -> String {
        match self.table {
            Some(table) => format!("{}.{}", table.api, self.field.api),
            None => self.field.api.to_owned(),
        }
    }

    pub fn help(&self) -> String {
        let help = self.flag.help.unwrap_or(self.field.about).trim_end_matches('.');
        match self.field.shape {
            Shape::Word(words) if !words.iter().all(|word| help.contains(word)) => {
                format!("{help} [possible values: {}]", words.join(", "))
            }
            _ if self.is_repeated() => format!("{help}; may be repeated"),
            _ => help.to_owned(),
        }
    }

    /// Reads a value. The server checks words and the limits of amounts, because they depend on its version.
    ///
    /// # Errors
    /// The expected form.
    pub fn parse(&self, text: &str) -> Result<Json, String> {
        match (self.flag.form, &self.field.shape) {
            (Form::Own(parse), _) => parse(text),
            (_, Shape::Amount(amount)) => (amount.parse)(text).map(Json::from),
            (_, Shape::Whole(from, to)) => {
                let number = text.parse::<u64>().ok().filter(|number| (from..=to).contains(&number));
                number
                    .map(Json::from)
                    .ok_or_else(|| format!("a whole number from {from} to {to} is expected"))
            }
            (_, Shape::Flag) => match text.to_lowercase().as_str() {
                "true" | "on" | "yes" => Ok(true.into()),
                "false" | "off" | "no" => Ok(false.into()),
                _ => Err("true or false is expected".to_owned()),
            },
            _ => Ok(text.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::options::OPTIONS;

    #[test]
    fn every_option_of_a_task_has_a_flag() {
        let flagged: Vec<String> = task_flags().iter().map(TaskFlag::api_field).collect();
        // A command line would have two commands. A setup belongs to a project, where each person accepts it.
        for option in OPTIONS.iter().filter(|option| option.name != "setup") {
            let fields = match option.shape {
                Shape::Table(table) => {
                    table.fields().map(|field| format!("{}.{}", option.api, field.api)).collect()
                }
                _ => vec![option.api.to_owned()],
            };
            assert!(fields.iter().all(|field| flagged.contains(field)), "`{}` lacks a flag", option.name);
        }
    }

    #[test]
    fn wrong_value_is_refused_with_the_right_form() {
        for (long, text, said) in [
            ("disk", "16G", "Ki, Mi, Gi, Ti"),
            ("stop-grace", "02:00:00", "1h30m; units: ms, s, m, min, h, d"),
            ("open-files", "3", "from 16 to 1048576 is expected"),
            ("priority", "256", "from 0 to 255 is expected"),
            ("device", "gpu", "such as gpu=1"),
        ] {
            let flag = task_flags().into_iter().find(|flag| flag.long() == long).unwrap();
            let reason = flag.parse(text).unwrap_err();
            assert!(reason.ends_with(said), "{reason}");
        }
    }
}
