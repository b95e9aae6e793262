//! The part of a project that one task gets.

use grey_files::{Entry, Found, has_needless_name};
use grey_io::pattern::{Hidden, Pattern};

/// Patterns of paths from the top of a project. A directory stands for everything in it. The default has all paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectPart {
    /// The only paths that it has, if there is such a list.
    pub only: Option<Vec<Pattern>>,
    /// The paths that tasks write. Such a directory stays without its content, because scripts expect it. A file that
    /// `only` names exactly is none.
    pub outputs: Vec<Pattern>,
    /// The path of the task file. It describes the tasks and is no input, so that an edit of one keeps the others cached.
    pub task_file: Option<String>,
    /// The paths at which the task gets data sets instead.
    pub replaced: Vec<String>,
    /// Whether it lacks caches and the litter of editors and systems.
    pub lacks_litter: bool,
}

/// The directories above a path, and the path itself.
fn lineage(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(end, _)| path.get(..end)).chain([path])
}

impl ProjectPart {
    /// Whether a pattern of [`ProjectPart::only`] would select a path.
    pub fn selects(pattern: &Pattern, path: &str) -> bool {
        lineage(path).any(|path| pattern.matches(path, Hidden::Skipped))
    }

    pub fn is_output(&self, path: &str, is_directory: bool) -> bool {
        let mut candidates = lineage(path).filter(|above| !is_directory || *above != path);
        candidates.any(|path| self.outputs.iter().any(|pattern| pattern.matches(path, Hidden::Matched)))
    }

    /// The replaced paths, and the directories above them.
    pub(crate) fn ways_to_replaced(&self) -> impl Iterator<Item = &str> {
        self.replaced.iter().flat_map(|path| lineage(path))
    }

    fn is_replaced(&self, path: &str, is_directory: bool) -> bool {
        lineage(path).any(|above| self.replaced.iter().any(|replaced| replaced == above))
            || (is_directory && self.ways_to_replaced().any(|way| way == path))
    }

    /// Whether it has a path for its own sake, and not only as the way to another one.
    pub fn has(&self, path: &str, is_directory: bool) -> bool {
        let is_selected =
            |only: &Vec<Pattern>| only.iter().any(|pattern| ProjectPart::selects(pattern, path));
        let is_named = || self.only.iter().flatten().any(|pattern| pattern.names(path));
        let is_left_out = self.is_output(path, is_directory) || self.task_file.as_deref() == Some(path);
        let is_litter = self.lacks_litter && has_needless_name(path.as_bytes());
        !is_litter
            && !self.is_replaced(path, is_directory)
            && self.only.as_ref().is_none_or(is_selected)
            && (!is_left_out || is_named())
    }

    /// Whether it would have a path, or anything that its list names below that directory.
    pub fn reaches(&self, path: &str, is_directory: bool) -> bool {
        let prefix = format!("{path}/");
        let mut words = self.only.iter().flatten().flat_map(Pattern::words);
        self.has(path, false)
            || (is_directory && words.any(|word| word.starts_with(&prefix) || word.starts_with("**/")))
    }

    /// Passes on those entries of a walk that it has, with the directories above them.
    pub(crate) fn filter<E>(
        &self,
        mut visit: impl FnMut(Entry) -> Result<(), E>,
    ) -> impl FnMut(Entry) -> Result<(), E> {
        let is_whole = *self == ProjectPart::default();
        let mut above: Vec<Entry> = Vec::new();
        move |entry| {
            if is_whole {
                return visit(entry);
            }
            above.retain(|one| {
                entry.path.strip_prefix(&one.path[..]).is_some_and(|rest| rest.starts_with(b"/"))
            });
            let is_directory = matches!(entry.found, Found::Directory);
            if self.has(&String::from_utf8_lossy(&entry.path), is_directory) {
                return above.drain(..).chain([entry]).try_for_each(&mut visit);
            }
            above.extend(is_directory.then_some(entry));
            Ok(())
        }
    }
}
