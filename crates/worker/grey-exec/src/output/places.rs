//! The two places of output files: `$GREY_OUT` and the working directory.

use std::io;

use grey_core::{InputDirectory, TaskSpec};
use rustix::fs::OFlags;

use super::file::Refusal;
use super::search::{EVERYTHING, Search};
use crate::directory::{AttemptDirectory, OUT, WORK};
use crate::inputs::baseline::Baseline;
use crate::reading::open;

/// The patterns of a task: those that need a match, and then the optional ones.
pub(crate) fn patterns(spec: &TaskSpec) -> Vec<&str> {
    spec.outputs.iter().chain(spec.options.optional_outputs.iter().flatten()).map(String::as_str).collect()
}

pub(crate) fn has_project(spec: &TaskSpec) -> bool {
    spec.options.directories.iter().flatten().any(InputDirectory::is_project)
}

/// Whether a task keeps all of its changes without needing any, as `--results` asks for a project and for `grey map`.
pub(super) fn keeps_changes(spec: &TaskSpec) -> bool {
    spec.options.optional_outputs.iter().flatten().any(|pattern| pattern == EVERYTHING)
}

pub(crate) fn keeps_all(spec: &TaskSpec) -> bool {
    spec.options.keep_all.is_some()
}

/// Whether a task has a home beside its working directory, so that the caches and settings of programs are no outputs.
pub(crate) fn has_own_home(spec: &TaskSpec) -> bool {
    // A hidden input, such as `.gitconfig`, is meant for the home. Those of Grey's own clients are not.
    let directories = spec.options.directories.iter().flatten().map(|directory| &directory.path);
    let mut paths = spec.inputs.iter().map(|file| &file.path).chain(directories);
    has_project(spec)
        || spec.options.download_cache.is_some()
        || (keeps_all(spec) && !paths.any(|path| path.starts_with('.') && !path.starts_with(".grey/")))
}

fn works_at_home(spec: &TaskSpec) -> bool {
    !has_own_home(spec)
        && spec.options.run_as.is_none()
        && spec.environment.iter().all(|(name, _)| name != "HOME")
}

/// The matches in `$GREY_OUT` or in the working directory.
pub(super) struct Place<'a> {
    pub(super) name: &'static str,
    pub(super) search: Search<'a>,
    /// The position of each of its patterns among those of the task.
    pub(super) numbers: Vec<usize>,
    pub(super) is_complete: bool,
}

impl Place<'_> {
    /// Whether a pattern of the task has matched anything, even if that cannot be taken.
    fn has_match(&self, number: usize) -> bool {
        let Some(own) = self.numbers.iter().position(|other| *other == number) else { return false };
        self.search.found.get(own) == Some(&true)
            || self.search.wanted.iter().any(|one| one.patterns.contains(&own))
    }

    pub(super) fn of_task(&self, own: &[usize]) -> Vec<usize> {
        own.iter().filter_map(|own| self.numbers.get(*own).copied()).collect()
    }
}

/// Searches `$GREY_OUT`. Patterns without a match there, and all patterns of a project, are looked up among the new and
/// changed files of the working directory.
pub(super) fn search<'a>(
    directory: &AttemptDirectory,
    spec: &'a TaskSpec,
    baseline: &'a Baseline,
    max_entries: usize,
) -> Result<Vec<Place<'a>>, Refusal> {
    if let Some(paths) = &spec.options.output_paths {
        // A task that has removed its directory has no outputs.
        let Ok(root) = open(directory.descriptor(), WORK.as_bytes(), OFlags::DIRECTORY) else {
            return Ok(Vec::new());
        };
        let mut search = Search::of_paths(root, paths);
        let is_complete = search.walk(max_entries)?;
        return Ok(vec![Place { name: WORK, search, numbers: vec![0], is_complete }]);
    }
    let (patterns, mut places) = (patterns(spec), Vec::<Place<'_>>::new());
    for (name, baseline) in [(OUT, None), (WORK, Some(baseline))] {
        let searches_both = has_project(spec) || keeps_all(spec);
        let is_open = |number: &usize| searches_both || !places.iter().any(|place| place.has_match(*number));
        let numbers: Vec<usize> = (0..patterns.len()).filter(is_open).collect();
        if numbers.is_empty() {
            break;
        }
        let root = match open(directory.descriptor(), name.as_bytes(), OFlags::DIRECTORY) {
            Ok(root) => root,
            Err(_) if name == WORK => break,
            Err(error) => {
                let error = io::Error::from(error);
                return Err(Refusal::Refused(format!("the output directory cannot be opened: {error}")));
            }
        };
        let own: Vec<&str> = numbers.iter().filter_map(|number| patterns.get(*number).copied()).collect();
        let mut search = Search::new(root, &own, baseline);
        // A directory in `$GREY_OUT` is complete, so the project's directory of that name adds only its changes.
        search.is_whole =
            numbers.iter().map(|number| !places.iter().any(|place| place.has_match(*number))).collect();
        search.skips_rebuildable = name == WORK && (has_project(spec) || keeps_changes(spec));
        search.is_home = keeps_all(spec) && works_at_home(spec);
        let is_complete = search.walk(max_entries)?;
        places.push(Place { name, search, numbers, is_complete });
    }
    Ok(places)
}
