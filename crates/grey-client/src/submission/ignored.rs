//! Warns of a command that names a path which its project leaves out.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::TaskRequest;
use grey_inputs::Inputs;

use crate::{NoticeKind, Reporter, harmless};

/// The most words of a job that are looked up on the disk.
const MAX_WORDS: usize = 1_000;

/// The words of a command that may be relative paths. One may also be the value of an option, or stand in a shell's line.
fn words_of(task: &TaskRequest) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| letter.is_whitespace() || "=<>|&;()'\"".contains(letter);
    let words =
        task.command.iter().flat_map(move |word| [word.as_str()].into_iter().chain(word.split(is_separator)));
    words.filter(|word| !word.is_empty() && Path::new(word).is_relative())
}

/// Whether another input, or an earlier task, provides a path of the project all the same.
fn is_provided(task: &TaskRequest, path: &Path) -> bool {
    let files = task.inputs.iter().map(|one| &one.path);
    let directories = task.directories.iter().map(|one| &one.path);
    let mut places = files.chain(directories).chain(task.inputs_from.iter().map(|one| &one.path));
    places.any(|place| !place.is_empty() && (path.starts_with(place) || Path::new(place).starts_with(path)))
}

/// Projects usually ignore such a directory, and commands name it to write there.
fn has_outputs_in(task: &TaskRequest, directory: &Path) -> bool {
    task.outputs.iter().chain(&task.optional_outputs).any(|pattern| Path::new(pattern).starts_with(directory))
}

pub(super) fn warn_of_ignored_path(tasks: &[TaskRequest], inputs: &Inputs, reporter: &dyn Reporter) {
    let mut seen = BTreeSet::new();
    for task in tasks {
        let Some(project) = inputs.project_of(task) else { continue };
        let workdir = Path::new(task.workdir.as_deref().unwrap_or_default());
        if workdir.is_absolute() {
            // The task works on the worker's own files there.
            continue;
        }
        let start = project.join(workdir);
        for word in words_of(task) {
            if seen.len() == MAX_WORDS {
                return;
            }
            let path = start.join(word);
            if seen.insert(path.clone())
                && let Ok(real) = path.canonicalize()
                && let Some(rule) = inputs.ignoring_rule(&real)
                && let Ok(top) = project.canonicalize()
                && !real.strip_prefix(top).is_ok_and(|path| {
                    is_provided(task, path) || (real.is_dir() && has_outputs_in(task, path))
                })
            {
                let text = format!(
                    "warning: the task does not get `{word}`, because the project ignores it ({rule}); `!PATH` in \
                     .greyignore sends it"
                );
                return reporter.notify(NoticeKind::InputsDiffer, &harmless(&text));
            }
        }
    }
}
