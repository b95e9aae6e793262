//! Names the files and variables that a command would have in a shell, and that a task of a project lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_api::TaskRequest;
use grey_files::{Exclusions, Unsent};
use grey_inputs::{Inputs, ProjectPart};

use crate::{NoticeKind, Reporter, harmless};

/// The variables that change what standard programs compute.
const VARIABLES: [&str; 17] = [
    "LANG",
    "LC_ALL",
    "LC_COLLATE",
    "LC_CTYPE",
    "LC_NUMERIC",
    "LC_TIME",
    "TZ",
    "PYTHONPATH",
    "PYTHONHASHSEED",
    "PYTHONOPTIMIZE",
    "CC",
    "CXX",
    "CFLAGS",
    "CXXFLAGS",
    "LDFLAGS",
    "NODE_ENV",
    "SOURCE_DATE_EPOCH",
];
/// The values with which a program does the same as in a task.
const NEUTRAL_VALUES: [&str; 7] = ["", "C", "POSIX", "C.UTF-8", "C.utf8", "UTC", "Etc/UTC"];
/// The most entries in the line.
const MAX_NAMED: usize = 8;

/// The variables of this shell that matter, and that no line `$NAME` in the project's `.greyignore` rules out.
pub fn undecided_variables(project: &Path) -> Vec<(&'static str, String)> {
    let mut rules = Exclusions::new(project);
    let set = VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var(name).ok()?)));
    set.filter(|(_, value)| !NEUTRAL_VALUES.contains(&value.as_str()))
        .filter(|(name, _)| !rules.exclude(project, format!("${name}").as_bytes(), false).unwrap_or(false))
        .collect()
}

/// Whether another input, or an earlier task, provides a path of the project all the same.
fn is_provided(task: &TaskRequest, path: &Path) -> bool {
    let files = task.inputs.iter().map(|one| &one.path);
    let directories = task.directories.iter().map(|one| &one.path);
    let mut places = files.chain(directories).chain(task.inputs_from.iter().map(|one| &one.path));
    places.any(|place| !place.is_empty() && (path.starts_with(place) || Path::new(place).starts_with(path)))
}

pub(super) fn sets(task: &TaskRequest, name: &str) -> bool {
    task.env.contains_key(name)
        || task.secret_env.contains_key(name)
        || task.secrets.iter().any(|own| own == name)
}

/// The parts of its projects that a job lacks.
#[derive(Default)]
pub struct NotSent {
    paths: BTreeSet<String>,
    variables: BTreeSet<&'static str>,
    has_repository: bool,
}

impl NotSent {
    /// `env_file` is the real path of the file whose values the tasks get.
    pub(super) fn of(tasks: &[TaskRequest], inputs: &Inputs, env_file: Option<&Path>) -> NotSent {
        let mut by_project: BTreeMap<PathBuf, Vec<(&TaskRequest, ProjectPart)>> = BTreeMap::new();
        // With an absolute `workdir`, the task works on the worker's own files.
        for task in
            tasks.iter().filter(|task| task.workdir.as_ref().is_none_or(|path| !path.starts_with('/')))
        {
            if let Some((project, part)) = inputs.project_of(task) {
                by_project.entry(project).or_default().push((task, part));
            }
        }
        let mut found = NotSent::default();
        for (project, tasks) in by_project {
            let behind = inputs.stays_behind(&project);
            let is_missed = |one: &Unsent| {
                let mut entries = one.entries.iter().filter(|(_, local)| Some(local.as_path()) != env_file);
                entries.any(|(path, _)| {
                    let name = path.to_string_lossy().replace(std::path::MAIN_SEPARATOR, "/");
                    tasks.iter().any(|(task, part)| part.has(&name, false) && !is_provided(task, path))
                })
            };
            found.paths.extend(behind.entries.into_iter().filter(is_missed).map(|one| one.shown));
            let variables = undecided_variables(&project).into_iter().map(|(name, _)| name);
            found.variables.extend(variables.filter(|name| !tasks.iter().all(|(task, _)| sets(task, name))));
            found.has_repository |= behind.has_repository;
        }
        found
    }

    fn line(&self, repository: Option<&str>) -> String {
        let mut paths: Vec<&str> = self.paths.iter().map(String::as_str).collect();
        // Entries near the top tell most.
        paths.sort_by_key(|path| path.trim_end_matches('/').matches('/').count());
        let more = paths.split_off(paths.len().min(MAX_NAMED)).len();
        paths.extend(repository);
        paths.sort_unstable();
        let mut names: Vec<String> = paths.into_iter().map(harmless).collect();
        names.extend((more > 0).then(|| format!("{more} more")));
        names.extend(self.variables.iter().map(|name| format!("${name}")));
        format!("not sent: {}", names.join(", "))
    }

    pub(super) fn report(&self, reporter: &dyn Reporter) {
        if !self.paths.is_empty() || !self.variables.is_empty() {
            let text = format!("{}; `grey init` helps you decide about each", self.line(None));
            reporter.notify(NoticeKind::InputsDiffer, &text);
        }
    }

    /// Most tasks do without the repository, so it is named only now.
    pub fn report_after_failure(&self, reporter: &dyn Reporter) {
        if self.has_repository || !self.paths.is_empty() || !self.variables.is_empty() {
            reporter.note(&self.line(self.has_repository.then_some(".git")));
        }
    }
}
