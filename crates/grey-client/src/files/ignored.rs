//! Warns of a command that names a path which its project leaves out.

use std::path::Path;

use grey_api::TaskRequest;
use grey_inputs::Inputs;
use grey_taskfile::FlaggedTask;

use crate::{NoticeKind, Reporter, harmless};

/// The most words of a command that are looked up on the disk.
const MAX_WORDS: usize = 1_000;

pub fn warn_of_ignored_path(
    task: &TaskRequest,
    flags: &FlaggedTask,
    inputs: &Inputs,
    reporter: &dyn Reporter,
) {
    let Some(project) = flags.project() else { return };
    let start = if flags.has_unnamed_project() { Path::new(".") } else { project };
    let Ok(top) = project.canonicalize() else { return };
    // `--in` can send an ignored path all the same.
    let is_sent = |path: &Path| {
        let mut places =
            task.inputs.iter().map(|one| &one.path).chain(task.directories.iter().map(|one| &one.path));
        places
            .any(|place| !place.is_empty() && (path.starts_with(place) || Path::new(place).starts_with(path)))
    };
    let rule_of = |word: &str| {
        let real = start.join(word).canonicalize().ok()?;
        inputs.ignoring_rule(&real).filter(|_| !real.strip_prefix(&top).is_ok_and(is_sent))
    };
    // A path may also be the value of an option, or stand in a shell's line.
    let is_separator = |letter: char| letter.is_whitespace() || "=<>|&;()'\"".contains(letter);
    let words =
        task.command.iter().flat_map(|word| [word.as_str()].into_iter().chain(word.split(is_separator)));
    let mut paths = words.filter(|word| !word.is_empty() && Path::new(word).is_relative()).take(MAX_WORDS);
    if let Some((path, rule)) = paths.find_map(|path| Some((path, rule_of(path)?))) {
        reporter.notify(NoticeKind::InputsDiffer, &harmless(&format!(
            "warning: the task does not get `{path}`, because the project ignores it ({rule}); `!PATH` in .greyignore sends it"
        )));
    }
}
