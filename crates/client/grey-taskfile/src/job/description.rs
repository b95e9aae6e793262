//! The description of a job: all that a clone of its repository lacks to make the same job again.
//!
//! The cluster stores it for `grey job publish`, and a publication has it as a file. So every later release must read it.

use std::collections::BTreeMap;

use grey_inputs::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::overrides::Overrides;
use crate::keys::options::{self, Options};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Description {
    /// The directory at which relative paths start, from the top of the work tree.
    pub directory: String,
    /// The name of the task file in that directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_file: Option<String>,
    /// For a job of `grey run`: its flags and its command, as a task file in TOML.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// Whether the job was made without the defaults of its project.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub no_defaults: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub until: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<String>,
    /// Keys of a task file that replace those of each task.
    #[serde(skip_serializing_if = "Options::is_empty")]
    pub overrides: Options,
}

impl Description {
    /// Adds the flags of a submission or of a rerun.
    pub fn add_overrides(&mut self, overrides: &Overrides) {
        self.overrides = options::on_top_of(overrides.spelled(), &self.overrides);
        self.cache = overrides.cache.clone().or(self.cache.take());
        if !overrides.stages.from.is_empty() {
            self.from.clone_from(&overrides.stages.from);
        }
        if !overrides.stages.until.is_empty() {
            self.until.clone_from(&overrides.stages.until);
        }
    }

    /// Adds the variables that a command has got from its shell.
    pub fn add_variables(&mut self, variables: BTreeMap<&String, &String>) {
        if !variables.is_empty() {
            let added = Options::from_iter([("env".to_owned(), json!(variables))]);
            self.overrides = options::on_top_of(added, &self.overrides);
        }
    }

    /// # Errors
    /// A key or a value is invalid.
    pub fn to_overrides(&self) -> Result<Overrides, Error> {
        let mut overrides = Overrides::read(&self.overrides)?;
        overrides.cache.clone_from(&self.cache);
        overrides.stages.from.clone_from(&self.from);
        overrides.stages.until.clone_from(&self.until);
        Ok(overrides)
    }

    /// The words that give `grey submit` its variables and its stages.
    pub fn flags(&self) -> Vec<String> {
        let mut words = Vec::new();
        for (name, value) in self.overrides.get("env").and_then(Json::as_object).into_iter().flatten() {
            words.extend(["-e".to_owned(), format!("{name}={}", value.as_str().unwrap_or_default())]);
        }
        words.extend(self.until.iter().map(|stage| format!("--until={stage}")));
        if self.no_defaults {
            words.push("--no-defaults".to_owned());
        }
        words
    }

    /// A line for each thing that changes the task file, as a reader should see it.
    pub fn changes(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, value) in &self.overrides {
            match value {
                Json::Object(inner) => {
                    lines.extend(inner.iter().map(|(name, value)| format!("{key}.{name} = {value}")));
                }
                _ => lines.push(format!("{key} = {value}")),
            }
        }
        lines.extend(self.cache.iter().map(|cache| format!("--cache={cache}")));
        lines.extend(self.from.iter().map(|stage| format!("--from {stage}")));
        lines.extend(self.until.iter().map(|stage| format!("--until {stage}")));
        if self.no_defaults {
            lines.push("--no-defaults".to_owned());
        }
        lines
    }
}
