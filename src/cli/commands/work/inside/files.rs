//! `grey task ls` and `grey task cp`: the files of a running task.

use grey_api::Client;
use grey_client::clock::minute;
use grey_client::error::Error;
use grey_client::inside::files::{self, Listed};
use grey_client::{harmless, units};

use crate::cli::output::{Output, table};

pub const FILES_EXAMPLES: &str = "\
Examples:
  grey task ls t42
  grey task ls t42:checkpoints
  grey task cp t42:checkpoints/best.pt .
  grey task cp 't42:$GREY_OUT' so-far

Paths are relative to the task's working directory. The task needs no shell or other program for this. It counts as entered:
its result is not cached, and does not verify against a task file.";

/// A path in a task.
#[derive(Clone)]
pub struct TaskPath {
    pub task: String,
    pub path: String,
}

pub fn task_path(text: &str) -> Result<TaskPath, String> {
    match text.split_once(':').unwrap_or((text, "")) {
        ("", _) => Err("name a task, such as t42 or t42:checkpoints".to_owned()),
        (task, path) => {
            Ok(TaskPath { task: task.to_owned(), path: if path.is_empty() { "." } else { path }.to_owned() })
        }
    }
}

pub fn source(text: &str) -> Result<TaskPath, String> {
    match text.contains(':') {
        true => task_path(text),
        false => Err("write TASK:PATH, such as t42:model.pt; `tar c FILE | grey task exec -i t42 -- tar x` copies into a \
                      task"
            .to_owned()),
    }
}

fn row(entry: &Listed) -> Vec<String> {
    let size = if entry.kind == "file" { units::shown_size(entry.size_bytes) } else { harmless(&entry.kind) };
    vec![size, minute(entry.modified_at_ms), harmless(&entry.name)]
}

pub async fn list(client: &Client, task: &str, place: &TaskPath, output: &Output) -> Result<u8, Error> {
    let entries = files::list(client, task, &place.path, output).await?;
    output.results(&entries, || {
        table(&["SIZE", "MODIFIED", "NAME"], &Vec::from_iter(entries.iter().map(row)))
    })?;
    Ok(0)
}
