//! Rows of tasks, and the output files of a task.

use grey_api::items::label;
use grey_api::{FileStatus, TaskResult, TaskStatus};
use grey_io::escapes::plain;
use grey_io::shell::shell_line;
use grey_proof::DIRECTORY_MARK;

use crate::text::{count, cut, duration, encoded, size};

/// Letters of a command that a row shows.
const COMMAND_LETTERS: usize = 80;

/// The state of a task as an icon's name and a word.
pub(crate) fn state_of(state: &str) -> (&'static str, &'static str) {
    match state {
        "completed" => ("ok", "Completed"),
        "failed" => ("bad", "Failed"),
        "cancelled" => ("off", "Cancelled"),
        "running" => ("run", "Running"),
        "assigned" => ("wait", "Assigned"),
        _ => ("wait", "Waiting"),
    }
}

/// The name of a task, or its command if it has none.
pub(crate) fn title_of(task: &TaskStatus) -> String {
    let name = plain(&task.name);
    if !name.trim().is_empty() {
        return name.trim().to_owned();
    }
    match task.filled_command.as_deref().unwrap_or(&task.command) {
        [] => task.id.clone(),
        command => cut(&shell_line(command), COMMAND_LETTERS),
    }
}

/// The person who has cancelled a task, as `grey task status` names them.
pub(crate) fn cancelled_by(task: &TaskStatus) -> Option<&str> {
    task.cancellation.as_ref()?.by.as_deref()
}

/// The reason for the state of a task, or an empty text if the state says it all.
pub(crate) fn reason_of(task: &TaskStatus) -> String {
    let mut parts = Vec::new();
    parts.extend(cancelled_by(task).map(|person| format!("cancelled by {person}")));
    parts.extend(task.reason.clone());
    parts.join("; ")
}

/// A task in a list.
pub(crate) struct TaskRow {
    pub(crate) id: String,
    pub(crate) icon: &'static str,
    pub(crate) state: &'static str,
    pub(crate) title: String,
    pub(crate) reason: String,
    pub(crate) took: String,
    pub(crate) memory: String,
    pub(crate) attempts: u32,
}

impl TaskRow {
    pub(crate) fn new(task: &TaskStatus) -> TaskRow {
        let (icon, state) = state_of(&task.state);
        // The result of an earlier attempt says nothing about the present one.
        let result = task.last_result().filter(|_| task.ended());
        TaskRow {
            id: task.id.clone(),
            icon,
            state,
            title: match &task.item {
                Some(item) => {
                    format!("{} · {}", title_of(task), cut(&plain(&label(item)), COMMAND_LETTERS))
                }
                None => title_of(task),
            },
            reason: cut(&reason_of(task), 200),
            took: match result {
                Some(result) if result.cached_from.is_some() => "cached".to_owned(),
                result => result.map(|result| duration(result.duration_us / 1_000)).unwrap_or_default(),
            },
            memory: crate::gpus::beside_memory(result, task.gpu.as_deref()),
            attempts: task.attempt,
        }
    }
}

/// A number of files that a page does not show, in words.
pub(crate) fn further(files: usize) -> Option<String> {
    (files > 0).then(|| count(files as u64, "further file"))
}

/// An output file to download.
pub(crate) struct File {
    pub(crate) address: String,
    pub(crate) path: String,
    pub(crate) size: String,
    pub(crate) task: String,
}

impl File {
    /// The files of a result, without the marks of empty directories.
    pub(crate) fn all_of(result: &TaskResult) -> impl Iterator<Item = File> {
        let is_mark =
            |file: &FileStatus| file.size_bytes == 0 && file.path.rsplit('/').next() == Some(DIRECTORY_MARK);
        let files = result.files.iter().filter(move |file| !is_mark(file));
        files.map(|file| File::new(&result.task, result.attempt, file))
    }

    fn new(task: &str, attempt: u32, file: &FileStatus) -> File {
        File {
            address: format!("/ui/tasks/{}/outputs/{}?attempt={attempt}", encoded(task), file.number),
            path: file.path.clone(),
            size: size(file.size_bytes),
            task: task.to_owned(),
        }
    }
}
