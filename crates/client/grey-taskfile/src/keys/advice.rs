//! Advice for what people write out of habit: keys of other tools, and values in another form.

use grey_document::problems::shown;
use grey_document::spelling::{meant_key, scalar, written};
use grey_document::syntax::{Format, Node, Value};
use grey_document::typography;
use serde_json::{Value as Json, json};

use super::rules::ends;
use super::shape::{Field, Table};
use super::tables::{JOB, TASK};

/// The most characters of a user's text that a replacement repeats.
const MAX_REPEATED_CHARS: usize = 100;

/// The list that does the same as a command in one text.
pub fn command(text: &str) -> Json {
    let text = text.trim();
    if text.chars().count() > MAX_REPEATED_CHARS || text.contains('\n') {
        return json!(["sh", "-c", "…"]);
    }
    let is_plain = |letter: char| letter.is_alphanumeric() || " ./:,@%+=_-".contains(letter);
    if text.chars().all(is_plain) && !text.is_empty() {
        json!(text.split_whitespace().collect::<Vec<&str>>())
    } else {
        json!(["sh", "-c", text])
    }
}

/// The `each` that a single text probably means.
pub fn each(text: &str) -> Json {
    let kind = if ends(text).is_some() {
        "range"
    } else if text.contains(['*', '?', '[']) {
        "files"
    } else if is_table(text) {
        "csv"
    } else {
        "lines"
    };
    json!({ kind: shown(text) })
}

/// Whether a file's name is that of a table.
pub fn is_table(path: &str) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(_, extension)| ["csv", "tsv"].contains(&extension.to_lowercase().as_str()))
}

/// The problem with an unknown key: the key that does its job, the place where it belongs, or the most similar one.
pub fn unknown(format: Format, table: &'static Table, key: &str, value: &Node) -> String {
    if let Some(found) = typography::found(key) {
        return format!("the key is unknown; it has {found}");
    }
    let is_job = core::ptr::eq(table, &JOB);
    let text = scalar(value);
    let count = text.and_then(|text| text.parse::<u32>().ok());
    if let Some(advice) = habit(format, is_job, key, text, count) {
        return format!("the key is unknown; {advice}");
    }
    if table.field("grid").is_some() && matches!(value.value, Value::List(_)) {
        let [items, grid] = [json!(["…"]), json!({ "grid": { shown(key): ["…"] } })]
            .map(|each| written(format, "each", &each));
        return format!(
            "the key is unknown; write {items} for items, or {grid} for all combinations of values"
        );
    }
    if is_job && TASK.field(key).is_some() {
        return "the key belongs to a task, inside `task`, or to `defaults`".to_owned();
    }
    if !is_job && JOB.field(key).is_some() {
        return "the key belongs to the job, outside of `task`".to_owned();
    }
    match meant(table, key) {
        Some(near) => format!("the key is unknown; did you mean `{}`?", near.name),
        None => {
            let known: Vec<&str> = table.fields().map(|field| field.name).collect();
            format!("the key is unknown; the keys here are {}", known.join(", "))
        }
    }
}

/// The key that a misspelt one probably means; none for a key of another tool.
pub fn meant(table: &'static Table, key: &str) -> Option<&'static Field> {
    if habit(Format::Json, core::ptr::eq(table, &JOB), key, None, None).is_some() {
        return None;
    }
    table.field(meant_key(key, table.fields().map(|field| field.name))?)
}

/// The advice for a key of another tool.
fn habit(format: Format, is_job: bool, key: &str, text: Option<&str>, count: Option<u32>) -> Option<String> {
    let write = |key: &str, value: Json| format!("write {}", written(format, key, &value));
    let known = key.to_lowercase().replace('-', "_");
    Some(match known.as_str() {
        "jobs" | "steps" | "stages" | "services" if is_job => "`task` has the list of tasks".to_owned(),
        "run" | "script" | "cmd" | "exec" | "shell" | "program" | "entrypoint" | "bash" => {
            let command = text.map_or_else(|| json!(["sh", "-c", "…"]), command);
            format!("`command` has the program and its arguments: {}", write("command", command))
        }
        "args" | "arguments" => "`command` has the program and its arguments in one list".to_owned(),
        "container" | "docker" => format!(
            "`image` has the name of an image, or its file as `docker save` writes it: {}",
            write("image", json!("python:3.12-slim"))
        ),
        "gpus" => write("gpu", json!(count.unwrap_or(1))),
        "nodes" | "nnodes" => {
            format!("`gang` starts tasks together: {}", write("gang", json!(count.unwrap_or(2))))
        }
        "resources" | "limits" | "requests" => {
            format!("`cpu`, `memory` and `disk` are keys of the task: {}", write("memory", json!("256MiB")))
        }
        "cpus" | "cores" | "vcpus" => {
            format!("`cpu` sets the number of cores: {}", write("cpu", json!(text.unwrap_or("2"))))
        }
        "mem" | "ram" => write("memory", json!("256MiB")),
        "needs" | "depends_on" | "dependencies" | "requires" | "depends" => {
            format!(
                "`after` names the tasks that run before: {}",
                write("after", json!([text.unwrap_or("NAME")]))
            )
        }
        "variables" | "vars" => write("env", json!({ "NAME": "value" })),
        "matrix" | "strategy" | "with_items" | "foreach" | "loop" | "for_each" => {
            format!("`each` makes a task for every item: {}", write("each", json!({ "items": ["a", "b"] })))
        }
        "replicas" | "completions" | "instances" | "array" => write("count", json!(count.unwrap_or(10))),
        "parallelism" | "max_parallel" | "concurrency" | "max_concurrent" => {
            format!(
                "`parallel` of the job limits how many tasks run at once: {}",
                write("parallel", json!(count.unwrap_or(10)))
            )
        }
        "artifacts" | "output" | "results" => {
            format!("`outputs` has the files below $GREY_OUT to keep: {}", write("outputs", json!(["*"])))
        }
        "files" | "input" => {
            format!("`inputs` copies files to the task: {}", write("inputs", json!(["data.csv"])))
        }
        "volumes" => format!(
            "`mounts` names directories of the worker: {}; `inputs` copies files to the task",
            write("mounts", json!(["data"]))
        ),
        "retry" | "attempts" | "max_retries" | "backofflimit" => write("retries", json!(count.unwrap_or(2))),
        "timeout_minutes" | "time_limit" | "timelimit" | "walltime" | "deadline" | "timeout_ms" => {
            write("timeout", json!("10m"))
        }
        "workdir" | "working_directory" | "cwd" | "chdir" => {
            "each task has a working directory of its own; `inputs` copies files into it, and the task's \
             `workdir` sets where the program starts"
                .to_owned()
        }
        "partition" if !is_job => write("constraints", json!({ key: text.unwrap_or("short") })),
        "sandbox" | "tier" if !is_job => write("constraints", json!({ key: text.unwrap_or("full") })),
        "labels" | "nodeselector" | "tags" | "runs_on" if !is_job => format!(
            "labels of the job belong outside of `task`; to choose workers by their labels, {}",
            write("constraints", json!({ "labels": { "zone": "a" } }))
        ),
        _ => return None,
    })
}
