//! Lines of a stream of tasks. They may have the keys of the HTTP API, those of task files, or both.

use grey_api::{JobRequest, TaskRequest};
use grey_document::syntax::{Format, Node, Value};
use grey_document::{distinct_keys, syntax};
use grey_request::check_job;
use serde_json::error::Category;
use serde_json::{Map, Value as Json, json};

use super::items::{Each, Items};
use crate::keys::advice;
use crate::keys::reader::Reader;
use crate::keys::shape::Field;
use crate::keys::tables::{TASK, key_of_api};

/// The key of the HTTP API for a key of task files.
fn api_key(key: &str) -> &str {
    TASK.field(key).map_or(key, |field| field.api)
}

/// The line of a task that names no outputs, with the pattern that keeps them all.
fn with_outputs(mut task: TaskRequest, line: &str) -> Option<String> {
    if task.has_outputs() {
        return None;
    }
    task.keep_unnamed_outputs();
    let mut members: Map<String, Json> = task.has_outputs().then(|| serde_json::from_str(line).ok())??;
    members.insert("optional_outputs".to_owned(), json!(task.optional_outputs));
    Some(Json::Object(members).to_string())
}

/// The line as the HTTP API reads it, if it has another form.
///
/// # Errors
/// The problems of the line.
pub fn translated(line: &str) -> Result<Option<String>, String> {
    if line.is_empty() {
        return Ok(None);
    }
    if let Err(error) = distinct_keys::check(line) {
        let message = syntax::json_problem(line, &error).message;
        return Err(match error.classify() {
            Category::Eof => {
                "the task does not end on its line; write each task on one line, or submit a task file \
                              by its name"
                    .to_owned()
            }
            Category::Data => message,
            _ => {
                let cause =
                    syntax::parse(Format::Json, line).err().and_then(|problems| problems.into_iter().next());
                format!("it is not valid JSON: {}", cause.map_or(message, |cause| cause.message))
            }
        });
    }
    if !line.starts_with('{') {
        return Err("a task is expected, such as {\"command\": [\"true\"]}".to_owned());
    }
    if let Ok(task) = serde_json::from_str::<TaskRequest>(line) {
        return Ok(with_outputs(task, line));
    }
    let document = syntax::parse(Format::Json, line)
        .map_err(|problems| problems.into_iter().next().map(|problem| problem.message).unwrap_or_default())?;
    let (Value::Table(entries), Ok(mut request)) =
        (&document.value, serde_json::from_str::<Map<String, Json>>(line))
    else {
        return Ok(None);
    };
    let has = |key: &str| request.get(key).is_some_and(|value| !value.is_null());
    let twins =
        entries.iter().map(|(key, _)| (&*key.name, api_key(&key.name))).filter(|(key, twin)| key != twin);
    let mut exclusive = twins.chain([("each", "count"), ("each", "first_item")]);
    if let Some((one, other)) = exclusive.find(|(one, other)| has(one) && has(other)) {
        return Err(format!("`{one}` and `{other}` exclude one another; write one of them"));
    }
    let mut reader = Reader::new(Format::Json, &document);
    for (key, node) in entries {
        let name = &*key.name;
        match TASK.field(name) {
            // A key without a value is the same as none.
            _ if matches!(node.value, Value::Null(_)) => drop(request.remove(name)),
            Some(field) if name == "each" => {
                request.remove(name);
                request.extend(range(&mut reader, node, field).into_iter().flatten());
            }
            Some(_) if ["inputs", "stdin", "image", "trees", "project"].contains(&name) => {}
            Some(field) if field.api == "environment_layers" => {
                let message = "only a task file builds an environment; `env` has variables, and `environment_layers` takes \
                               the result of `grey environment build --json`";
                reader.problems.note(&[name.into()], message);
            }
            Some(_) if name == "metrics" => {
                let message = "a stream cannot name files of metrics; write metrics.json, or give their name to \
                               `grey job compare --metrics`";
                reader.problems.note(&[name.into()], message);
            }
            Some(field) => {
                request.remove(name);
                let value = reader.read_key(name, node, &field.shape);
                request.extend(value.map(|value| (api_key(name).to_owned(), value)));
            }
            None if key_of_api(name).is_some() => {}
            None => {
                let message = advice::unknown(Format::Json, &TASK, name, node);
                reader.problems.note(&[name.into()], message);
            }
        }
    }
    reader.problems.into_message()?;
    let request = Json::Object(request);
    match serde_json::from_value::<TaskRequest>(request.clone()) {
        Ok(task) => {
            let line = request.to_string();
            Ok(with_outputs(task, &line).or(Some(line)))
        }
        Err(error) => Err(format!("{error}; only a task file sends files to its tasks")),
    }
}

/// Checks a line in the form of the HTTP API as every server does, and returns the number of its tasks.
///
/// # Errors
/// The refusal.
pub fn check_line(line: &[u8]) -> Result<u32, String> {
    let request: TaskRequest = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    if !request.after.is_empty() || !request.inputs_from.is_empty() {
        return Err("tasks of a stream cannot wait for others; write them into a task file".to_owned());
    }
    let count = request.count.unwrap_or(1);
    let job = JobRequest { tasks: vec![request], ..JobRequest::default() };
    check_job(job).map(|()| count).map_err(|problem| problem.detail.replace("tasks[0].", ""))
}

/// The keys of the HTTP API for an `each`. Other items than numbers would have to be uploaded first.
fn range(reader: &mut Reader, node: &Node, field: &'static Field) -> Option<[(String, Json); 2]> {
    let each = reader.read_key("each", node, &field.shape)?;
    let each = serde_json::from_value::<Each>(each).ok()?;
    let message = match each.numbers() {
        _ if each.index == Some(false) || each.placeholders.as_deref() == Some("everywhere") => {
            "a line has `no_index` and `placeholders_everywhere` beside `each`".to_owned()
        }
        Some(Ok(Items::Numbers { first, count })) => {
            return Some([("first_item".to_owned(), json!(first)), ("count".to_owned(), json!(count))]);
        }
        Some(Err(message)) => message,
        _ => "a line can have a `range` only; write one line for each item, or a task file".to_owned(),
    };
    reader.problems.note(&["each".into()], message);
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_with_keys_of_task_file_is_translated() {
        for (line, expected) in [
            (
                r#"{"command":["x",1],"cpu":0.5,"memory":"1GiB","timeout":"10s","retries":2}"#,
                r#"{"command":["x","1"],"cpu_millicores":500,"memory_bytes":1073741824,"retries":{"failure":2},"timeout_ms":10000}"#,
            ),
            (r#"{"command":["x"],"each":{"range":"3..5"}}"#, r#"{"command":["x"],"count":3,"first_item":3}"#),
            (r#"{"timeout_ms":5,"disk":"1B"}"#, r#"{"disk_bytes":1,"timeout_ms":5}"#),
        ] {
            let mut expected: Json = serde_json::from_str(expected).unwrap();
            expected["optional_outputs"] = json!(["**"]);
            assert_eq!(serde_json::from_str::<Json>(&translated(line).unwrap().unwrap()).unwrap(), expected);
        }
    }

    #[test]
    fn line_of_the_api_stays_as_it_is() {
        let renamed = TASK.fields().filter(|field| {
            field.api != field.name
                && !["directories", "environment_layers", "optional_outputs"].contains(&field.api)
        });
        let keys: String = renamed.map(|field| format!("\"{}\":null,", field.api)).collect();
        let keys = keys
            + r#""first_item":null,"inputs_from":[],"directories":[],"environment_layers":[],"outputs":["a"]"#;
        for line in [
            r#"{ "command": ["x"], "outputs": ["a"] }"#,
            r#"{"executor":"noop"}"#,
            &format!("{{{keys}}}"),
            "",
        ] {
            assert_eq!(translated(line), Ok(None), "{line}");
        }
    }

    #[test]
    fn wrong_line_is_refused_with_field() {
        for (line, said) in [
            (r#"{"command":["x"],"env":{"A":"1","A":"2"}}"#, "duplicate key `A`"),
            (r#"{"command":" "}"#, "a line of shell is expected"),
            (r#"{"command":["x"],"timeout":"10"}"#, "`timeout`"),
            ("{", "one line"),
            (r#"{"command":["x"],"each":{"range":"1..3"},"count":9}"#, "`each` and `count` exclude"),
            (r#"{"command":["x"],"timeout":"1s","timeout_ms":5}"#, "`timeout` and `timeout_ms` exclude"),
            (r#"{"command":["x"],}"#, "not valid JSON"),
            ("```json", "Markdown fence"),
            ("# the first task", "JSON has no comments"),
            ("[]", "a task is expected"),
            (r#"{"comand":["x"]}"#, "did you mean `command`?"),
            (r#"{"command":["x"],"each":["a"]}"#, "a task file"),
            (r#"{"command":["x"],"inputs":["a.csv"]}"#, "task file"),
        ] {
            let error = translated(line).unwrap_err();
            assert!(error.contains(said), "{line}: {error}");
        }
    }
}
