//! Finds the entries of a project that its tasks would miss, and decides about those that need no question.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_api::TaskRequest;
use grey_files::{Cause, GIT_IGNORE, SWEEP_RESULTS, Unsent};
use grey_inputs::{Inputs, ProjectPart, mentions};
use grey_taskfile::{Kind, Personal, Prepared};

use crate::connection::session::Target;
use crate::decisions::{Answer, MAX_UNASKED_BYTES, Question, Subject, recorded_answer};
use crate::error::Error;
use crate::results::landing::history::History;

/// Whether another input, or an earlier task, provides a path of the project all the same.
fn is_provided(task: &TaskRequest, path: &Path) -> bool {
    let files = task.inputs.iter().map(|one| &one.path);
    let directories = task.directories.iter().map(|one| &one.path);
    let mut places = files.chain(directories).chain(task.inputs_from.iter().map(|one| &one.path));
    places.any(|place| !place.is_empty() && (path.starts_with(place) || Path::new(place).starts_with(path)))
}

fn portable(path: &Path) -> String {
    String::from_utf8_lossy(&grey_files::portable(path)).into_owned()
}

/// The questions about the projects and input directories of a job. `env_file` is the real path of the file whose values the tasks get.
pub(super) fn questions(prepared: &Prepared, env_file: Option<&Path>) -> Vec<Question> {
    let mut by_project: BTreeMap<PathBuf, Vec<(&TaskRequest, ProjectPart)>> = BTreeMap::new();
    for task in &prepared.request.tasks {
        // With an absolute `workdir`, the task works on the worker's own files.
        if task.workdir.as_ref().is_none_or(|path| !path.starts_with('/'))
            && let Some((project, part)) = prepared.inputs.project_of(task)
        {
            by_project.entry(project).or_default().push((task, part));
        }
    }
    let mut found = Vec::new();
    for (directory, mut entries) in prepared.inputs.undecided_secrets() {
        entries.retain(|one| one.entries.iter().any(|(_, local)| Some(local.as_path()) != env_file));
        found.extend(Question::about_files(&directory, entries));
    }
    for (project, tasks) in by_project {
        let is_wanted = |path: &Path| {
            let name = portable(path);
            let is_directory = project.join(path).is_dir();
            tasks.iter().any(|(task, part)| part.reaches(&name, is_directory) && !is_provided(task, path))
        };
        let is_missed = |one: &Unsent| {
            one.entries.iter().any(|(path, local)| Some(local.as_path()) != env_file && is_wanted(path))
        };
        let entries = prepared.inputs.stays_behind(&project).into_iter().filter(is_missed);
        found.extend(Question::about_files(
            &project.canonicalize().unwrap_or_else(|_| project.clone()),
            entries,
        ));
    }
    found
}

/// Gives the answers that follow from the job, from earlier runs and from the user's own file.
pub(super) struct Rules<'a> {
    inputs: &'a Inputs,
    tasks: &'a [TaskRequest],
    target: &'a Target,
    is_command: bool,
    /// The files that the job declares as its outputs.
    outputs: ProjectPart,
    left_bytes: u64,
}

impl<'a> Rules<'a> {
    pub(super) fn of(prepared: &'a Prepared, target: &'a Target) -> Rules<'a> {
        let mut outputs = Vec::new();
        for task in &prepared.request.tasks {
            let patterns = task.outputs.iter().chain(&task.optional_outputs).chain(&task.output_paths);
            outputs.extend(patterns.filter_map(|pattern| grey_taskfile::declared_output(pattern)));
        }
        Rules {
            inputs: &prepared.inputs,
            tasks: &prepared.request.tasks,
            target,
            is_command: prepared.facts.iter().all(|facts| facts.kind == Kind::Command),
            outputs: ProjectPart { outputs, ..ProjectPart::default() },
            left_bytes: MAX_UNASKED_BYTES,
        }
    }

    /// Whether a task may read the results of sweeps. As with variables, all sources count for a command, and the
    /// scripts that it names for declared work.
    fn mentions_sweep_results(&self) -> bool {
        let names = BTreeSet::from([SWEEP_RESULTS]);
        self.tasks.iter().any(|task| {
            let scripts = self.inputs.scripts_of(task);
            task.command.iter().any(|word| word.contains(SWEEP_RESULTS))
                || scripts.iter().any(|(_, path)| !mentions::in_file(path, &names).is_empty())
                || (self.is_command && !self.inputs.mentions(task, &names).is_empty())
        })
    }

    pub(super) fn answer(&mut self, question: &Question) -> Result<Option<Answer>, Error> {
        let Subject::Files { cause: Cause::Ignored(_), .. } = &question.subject else {
            return Ok(recorded_answer(question, &Personal::read(&question.project)?));
        };
        let Some(files) = question.files() else { return Ok(None) };
        if files.is_empty() {
            return Ok(Some(Answer::Leave));
        }
        let are_of_sweeps = files.iter().all(|(path, _)| path.iter().any(|name| name == SWEEP_RESULTS));
        if are_of_sweeps && !self.mentions_sweep_results() {
            return Ok(Some(Answer::Leave));
        }
        if !self.is_command {
            let are_outputs = files.iter().all(|(path, _)| !self.outputs.has(&portable(path), false));
            return Ok(are_outputs.then_some(Answer::Leave));
        }
        let size_bytes = files.iter().map(|(_, facts)| facts.len()).sum();
        let Some(left_bytes) = self.left_bytes.checked_sub(size_bytes) else { return Ok(None) };
        if !self.target.is_local() {
            let cluster = self.target.place();
            let mut history = History::open(&question.project);
            for (path, facts) in &files {
                // A symlink in a fetched directory has no data of its own, and one that leads elsewhere gets its question.
                // An empty file is often the one that the shell has just opened for the output of this command.
                if facts.is_symlink() || (facts.is_file() && facts.len() == 0) {
                    continue;
                }
                // Grey has written this file itself.
                if path.ends_with(Path::new(SWEEP_RESULTS).join(GIT_IGNORE)) {
                    continue;
                }
                let digest =
                    facts.is_file().then(|| self.inputs.digest_of_file(&question.project.join(path), facts));
                if !digest.flatten().is_some_and(|digest| history.has_origin(&cluster, path, &digest)) {
                    return Ok(None);
                }
            }
        }
        self.left_bytes = left_bytes;
        Ok(Some(Answer::Send))
    }
}
