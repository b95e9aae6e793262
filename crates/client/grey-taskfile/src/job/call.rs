//! Writes the task document for the calls of a function, from the options that a program has given.

use grey_inputs::{Error, Inputs};
use serde_json::{Value as Json, json};

use super::builder::Prepared;
use super::flagged::prepare_document;
use super::task_keys;
use crate::keys::options::{self, Options};
use crate::keys::shape::Shape;
use crate::keys::tables::TASK;
use crate::project::ProjectDefaults;

/// The lists in which a function's own values replace those of its executor. All others add up.
const REPLACED_LISTS: [&str; 4] = ["optional_outputs", "workers", "avoid_workers", "any_labels"];
/// The constraints of which the higher value holds. Their shapes list the values from the lowest.
const LEVELS: [&str; 2] = ["sandbox", "tier"];

/// Keys of a task, as the reader returns them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallOptions(Options);

impl CallOptions {
    /// Reads an object with the keys of a task file.
    ///
    /// # Errors
    /// All problems of its values.
    pub fn read(keys: &Json) -> Result<CallOptions, Error> {
        task_keys::read(keys).map(CallOptions)
    }

    /// These options of a function on top of those of its executor.
    #[must_use]
    pub fn over(self, mut executor: CallOptions) -> CallOptions {
        // The function may name a network that needs no isolation.
        if executor.network_isolates() && self.0.contains_key("network") {
            merge(
                &mut executor.0,
                Options::from_iter([("constraints".to_owned(), json!({ "sandbox": "full" }))]),
            );
        }
        let inputs = self.0.get("inputs").and_then(Json::as_array);
        let places = Vec::from_iter(inputs.into_iter().flatten().filter_map(|input| input.get("to")));
        if let Some(Json::Array(earlier)) = executor.0.get_mut("inputs") {
            earlier.retain(|input| input.get("to").is_none_or(|place| !places.contains(&place)));
        }
        merge(&mut executor.0, self.0);
        executor
    }

    fn network_isolates(&self) -> bool {
        self.0.get("network").is_some_and(|network| network != "host")
    }

    /// Whether they ask for packages themselves, and not only through the defaults of a project.
    pub fn names_environment(&self) -> bool {
        ["environment", "extras", "groups"].iter().any(|key| self.0.contains_key(*key))
    }

    /// The job of one task with this command. A cached call gets no work tree, which would only cause misses.
    ///
    /// # Errors
    /// Options contradict each other, or a file cannot be read.
    pub fn prepare(
        &self,
        command: &[String],
        defaults: Option<&ProjectDefaults>,
        inputs: Inputs,
    ) -> Result<Prepared, Error> {
        let mut task = self.0.clone();
        task.insert("command".to_owned(), json!(command));
        if !options::ask_for_repetition(&task) || defaults.is_some_and(ProjectDefaults::has_file) {
            task.insert("kind".to_owned(), "command".into());
        }
        prepare_document(Options::from_iter([("task".to_owned(), json!([task]))]), defaults, inputs)
    }
}

fn merge(all: &mut Options, own: Options) {
    for (key, value) in own {
        match (all.get_mut(&key), value) {
            (Some(Json::Object(earlier)), Json::Object(own)) => merge(earlier, own),
            (Some(Json::Array(earlier)), Json::Array(own)) if !REPLACED_LISTS.contains(&key.as_str()) => {
                earlier.retain(|item| !own.contains(item));
                earlier.extend(own);
            }
            (Some(earlier), own) if rank(&key, earlier) > rank(&key, &own) => {}
            (_, own) => drop(all.insert(key, own)),
        }
    }
}

/// The position of a level among all of its kind. Other values have none.
fn rank(key: &str, value: &Json) -> Option<usize> {
    let Shape::Table(constraints) = TASK.field("constraints")?.shape else { return None };
    match constraints.field(key)?.shape {
        Shape::Word(levels) if LEVELS.contains(&key) => levels.iter().position(|level| value == level),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(executor: &Json, function: &Json) -> Json {
        let read = |keys| CallOptions::read(keys).unwrap();
        json!(read(function).over(read(executor)).0)
    }

    #[test]
    fn options_of_a_function_win_key_by_key_and_the_higher_level_holds() {
        let executor = json!({
            "cpu": 2, "memory": "1KiB", "env": { "A": "1", "B": "1" }, "secrets": ["S"],
            "optional_outputs": ["a"], "constraints": { "sandbox": "full", "tier": "software" },
            "inputs": [{ "path": "/x/a", "to": "a" }, { "path": "/x/b", "to": "b" }],
        });
        let function = json!({
            "cpu": 1, "env": { "B": "2" }, "secrets": ["S", "T"], "optional_outputs": [],
            "constraints": { "sandbox": "none", "tier": "hardware" }, "inputs": [{ "path": "/y/a", "to": "a" }],
        });
        let expected = json!({
            "cpu": 1000, "memory": 1024, "env": { "A": "1", "B": "2" }, "secrets": ["S", "T"],
            "optional_outputs": [], "constraints": { "sandbox": "full", "tier": "hardware" },
            "inputs": [{ "path": "/x/b", "to": "b" }, { "path": "/y/a", "to": "a" }],
        });
        assert_eq!(merged(&executor, &function), expected);
    }

    #[test]
    fn network_of_a_function_keeps_the_isolation_that_the_executor_had() {
        let found = merged(&json!({ "network": "none" }), &json!({ "network": "host" }));
        assert_eq!(found, json!({ "network": "host", "constraints": { "sandbox": "full" } }));
    }

    #[test]
    fn read_refuses_amounts_as_a_task_file_does() {
        for timeout in ["1m30m", "1h1h"] {
            let error = CallOptions::read(&json!({ "timeout": timeout })).unwrap_err();
            assert!(error.message.contains("timeout") && error.message.contains(timeout), "{error}");
        }
    }
}
