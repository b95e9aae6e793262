//! The things that lie beside a task on this machine, and that its inputs do not show.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::TaskRequest;
use grey_files::{Exclusions, is_of_tool};
use grey_inputs::{Inputs, mentions};
use grey_request::limits::PATH_LIST_BYTES;

use super::{Builder, Kind};

/// The entries of a task file for which the directory is searched. A generated one can have 100,000.
const MAX_SEARCHED_TASKS: usize = 1_000;
/// A task without a project has its home in its working directory, so programs look for these there.
const OF_HOME: [&str; 4] = [".cache", ".config", ".git", ".local"];
/// The words by which programs create directories.
const CREATING_WORDS: [&str; 4] = ["mkdir", "makedirs", "mkpath", "copytree"];
const BUILD_PROGRAMS: [&str; 5] = ["make", "gmake", "cmake", "ninja", "snakemake"];

impl Builder<'_> {
    /// The entries beside a cached task that gets only its inputs, if they belong to a project.
    pub(super) fn absent_files(&self, task: &TaskRequest) -> Vec<String> {
        let is_watched = task.cache.as_deref().is_some_and(|policy| !matches!(policy, "off" | "always"));
        let Some(defaults) = self.project_defaults else { return Vec::new() };
        if !is_watched
            || task.has_project()
            || task.workdir.is_some()
            || self.positions.len() >= MAX_SEARCHED_TASKS
        {
            return Vec::new();
        }
        let Ok(start) = self.directory.join(".").canonicalize() else { return Vec::new() };
        let inputs = BTreeSet::from_iter(task.inputs.iter().map(|file| Path::new(&file.path)));
        let directories = BTreeSet::from_iter(
            inputs.iter().flat_map(|path| path.ancestors().skip(1)).chain([Path::new("")]),
        );
        let mut rules = Exclusions::new(defaults.root());
        let mut absent = Vec::new();
        let mut size_bytes = 0;
        for directory in &directories {
            let local = start.join(directory);
            let names = local
                .read_dir()
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|entry| entry.file_name().into_string().ok());
            for name in BTreeSet::from_iter(names) {
                let path = directory.join(&name);
                let is_sent = inputs.contains(path.as_path()) || directories.contains(path.as_path());
                let place = local.join(&name);
                if is_sent
                    || OF_HOME.contains(&name.as_str())
                    || is_of_tool(&place)
                    || rules.exclude(&local, name.as_bytes(), place.is_dir()).unwrap_or(false)
                {
                    continue;
                }
                let path = String::from_utf8_lossy(&grey_files::portable(&path)).into_owned();
                size_bytes += path.len() + 1;
                if size_bytes > PATH_LIST_BYTES {
                    return absent;
                }
                absent.push(path);
            }
        }
        absent
    }

    /// Whether the directories above the outputs of a task have to be created for it.
    pub(super) fn needs_output_directories(&self, task: &TaskRequest, kind: Kind, inputs: &Inputs) -> bool {
        let patterns = task.outputs.iter().chain(&task.optional_outputs);
        let firsts = Vec::from_iter(
            patterns.filter_map(|pattern| Some(pattern.trim_end_matches('/').split_once('/')?.0)),
        );
        // A command in a project has the directories that its shell has.
        if firsts.is_empty() || (kind == Kind::Command && task.has_project()) {
            return false;
        }
        let top = inputs.project_of(task).map_or_else(|| self.directory.to_owned(), |(project, _)| project);
        let is_here = firsts.iter().any(|first| top.join(first).is_dir());
        // `mkdir` without `-p` would fail, and `cp -r` would copy into the directory.
        let is_argument =
            task.command.iter().flat_map(|word| word.split(' ')).any(|word| firsts.contains(&word));
        is_here || !(is_argument || mentions_any(task, inputs, &CREATING_WORDS))
    }
}

/// Nobody watches a task with `cache = "always"`, so its command has to tell whether it uses its build files.
pub(super) fn settle_time_order(task: &mut TaskRequest, inputs: &Inputs) {
    if task.cache.as_deref() == Some("always") && !mentions_any(task, inputs, &BUILD_PROGRAMS) {
        task.time_order.iter_mut().for_each(|order| order.has_build_file = false);
    }
}

/// Whether a command, or a script that it names, has one of these words.
fn mentions_any(task: &TaskRequest, inputs: &Inputs, words: &[&str]) -> bool {
    let words = BTreeSet::from_iter(words.iter().copied());
    let line = task.command.join(" ");
    !mentions::in_text(line.as_bytes(), &words).is_empty()
        || inputs.scripts_of(task).iter().any(|(_, script)| !mentions::in_file(script, &words).is_empty())
}
