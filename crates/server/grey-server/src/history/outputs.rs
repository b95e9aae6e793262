//! The output files that a task gets from other tasks, and their paths. Workers, the result cache and provenance all use
//! this walk, because the manifest that a worker signs must equal the one that the others compute.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_api::Problem;
use grey_core::{Content, IN_PLACE, OutputFile, OutputsOf, TaskId};
use grey_directory::MAX_FILES;
use grey_proof::DIRECTORY_MARK;
use grey_proof::provenance::Source;

use super::reports::{Attempt, Results};

/// The most bytes of small files, which a server holds in memory together.
const MAX_SMALL_BYTES: u64 = 256 << 20;

/// The reason why a task cannot get the outputs of others.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OutputsError {
    #[error("{}", .0.detail)]
    Unreadable(Box<Problem>),
    #[error("{0} has no successful result")]
    NoResult(TaskId),
    #[error(
        "the task gets more than {MAX_FILES} output files of other tasks, or small ones of more than {} MiB together; \
         gather them in 2 steps",
        MAX_SMALL_BYTES >> 20
    )]
    TooMany,
    #[error("{0} has an output file whose name is not UTF-8")]
    NotUtf8(TaskId),
    #[error("two inputs have the path `{path}`; one is an output of {task}")]
    SamePath { path: String, task: TaskId },
    #[error("the input `{path}` is both a file and a directory; one is an output of {task}")]
    FileAndDirectory { path: String, task: TaskId },
}

impl OutputsError {
    fn is_clash(&self) -> bool {
        matches!(self, OutputsError::SamePath { .. } | OutputsError::FileAndDirectory { .. })
    }
}

/// Finds the name of a directory for each task of an input.
pub(crate) type Directories<'a> = &'a dyn Fn(&OutputsOf) -> Result<Vec<String>, Problem>;

/// An output file as a task gets it.
pub(crate) struct Placed<'a> {
    /// The directory for the outputs of the file's task.
    pub(crate) place: &'a Arc<str>,
    /// The path in the working directory, as a manifest has it.
    pub(crate) path: String,
    pub(crate) file: &'a OutputFile,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occupant {
    File,
    /// The mark of an empty directory.
    Mark {
        executable: bool,
    },
}

/// A walk over the outputs that one task gets.
pub(crate) struct OutputWalk<'t> {
    /// The paths of the task's own input files.
    taken: &'t BTreeSet<String>,
    /// Whether a task that did not succeed has no files. Otherwise it is an error.
    skips_failures: bool,
    placed: BTreeMap<String, Occupant>,
    files: u64,
    small_bytes: u64,
}

impl<'t> OutputWalk<'t> {
    pub(crate) fn new(taken: &'t BTreeSet<String>, skips_failures: bool) -> OutputWalk<'t> {
        OutputWalk { taken, skips_failures, placed: BTreeMap::new(), files: 0, small_bytes: 0 }
    }

    /// Passes on the files of a task's inputs, and returns them with the tasks that have succeeded. Tasks whose files
    /// have the same names get a directory each, as in fetched results.
    pub(crate) fn visit_all<'a, T>(
        mut self,
        results: &mut Results,
        inputs: impl Iterator<Item = &'a OutputsOf> + Clone,
        directories: Directories<'_>,
        convert: impl Fn(Placed<'_>) -> T,
    ) -> Result<(Vec<T>, Vec<Source>), OutputsError> {
        let mut apart = BTreeMap::<usize, Vec<String>>::new();
        'again: loop {
            let (mut files, mut sources) = (Vec::new(), Vec::new());
            let mut add = |placed: Placed<'_>| files.push(convert(placed));
            for (number, input) in inputs.clone().enumerate() {
                let tasks = || input.tasks.iter().flat_map(|range| range.tasks());
                if let Some(names) = apart.get(&number) {
                    for (task, name) in tasks().zip(names) {
                        let source =
                            self.visit(results, &format!("{}/{name}", input.path), [task], &mut add)?;
                        sources.extend(Some(source).filter(|source| !source.tasks.is_empty()));
                    }
                    continue;
                }
                match self.visit(results, &input.path, tasks(), &mut add) {
                    Ok(source) => sources.push(source),
                    Err(error) if error.is_clash() && input.path != IN_PLACE => {
                        // A clash with another input has no such remedy.
                        let none = BTreeSet::new();
                        let alone = OutputWalk::new(&none, self.skips_failures).visit(
                            results,
                            &input.path,
                            tasks(),
                            &mut |_| {},
                        );
                        if !alone.is_err_and(|error| error.is_clash()) {
                            return Err(error);
                        }
                        let names = directories(input)
                            .map_err(|problem| OutputsError::Unreadable(Box::new(problem)))?;
                        apart.insert(number, names);
                        self = OutputWalk::new(self.taken, self.skips_failures);
                        continue 'again;
                    }
                    Err(error) => return Err(error),
                }
            }
            return Ok((files, sources));
        }
    }

    /// Passes the files of some tasks to `each`, and returns those that have succeeded. An input without a place only
    /// provides items, and has no files.
    fn visit(
        &mut self,
        results: &mut Results,
        place: &str,
        wanted: impl IntoIterator<Item = TaskId>,
        each: &mut dyn FnMut(Placed<'_>),
    ) -> Result<Source, OutputsError> {
        let place = &Arc::<str>::from(place);
        let mut tasks = Vec::<(u64, u32)>::new();
        for task in wanted {
            let success =
                results.success(task).map_err(|problem| OutputsError::Unreadable(Box::new(problem)))?;
            let result = match success.as_ref().and_then(Attempt::result) {
                Some(result) => result,
                None if self.skips_failures => continue,
                None => return Err(OutputsError::NoResult(task)),
            };
            if !place.is_empty() {
                for file in &result.files {
                    if let Some(path) = self.path_for(place, task, file)? {
                        each(Placed { place, path, file });
                    }
                }
            }
            match tasks.last_mut() {
                Some((first, count)) if *first + u64::from(*count) == task.0 => *count += 1,
                _ => tasks.push((task.0, 1)),
            }
        }
        Ok(Source { path: place.to_string(), tasks })
    }

    /// Reserves the path of a file. `None` for an empty directory that the walk has already met.
    fn path_for(
        &mut self,
        place: &str,
        task: TaskId,
        file: &OutputFile,
    ) -> Result<Option<String>, OutputsError> {
        if let Content::Inline(bytes) = &file.content {
            self.small_bytes += bytes.len() as u64;
        }
        if self.files >= MAX_FILES || self.small_bytes > MAX_SMALL_BYTES {
            return Err(OutputsError::TooMany);
        }
        // The worker finds the paths that such a directory shares with other inputs.
        if matches!(file.content, Content::Directory(_)) {
            self.files += 1;
            return Ok(Some(place.to_owned()));
        }
        let name = core::str::from_utf8(&file.path).map_err(|_| OutputsError::NotUtf8(task))?;
        let path = if place == IN_PLACE { name.to_owned() } else { format!("{place}/{name}") };
        let is_mark = name.rsplit('/').next() == Some(DIRECTORY_MARK) && file.content.size_bytes() == 0;
        let occupant = if is_mark { Occupant::Mark { executable: file.executable } } else { Occupant::File };
        match self.placed.insert(path.clone(), occupant) {
            Some(earlier) if is_mark && earlier == occupant => return Ok(None),
            // A verifier derives the files from the results alone, so a mark counts even if the task has its own.
            None if is_mark || !self.taken.contains(&path) => {}
            _ => return Err(OutputsError::SamePath { path, task }),
        }
        if let Some(path) = self.file_in_the_way(&path) {
            return Err(OutputsError::FileAndDirectory { path: path.to_owned(), task });
        }
        self.files += 1;
        Ok(Some(if place == IN_PLACE { format!("{place}/{name}") } else { path }))
    }

    /// The path that is a file, and also a directory of another file: `path` itself, or one above it.
    fn file_in_the_way<'p>(&self, path: &'p str) -> Option<&'p str> {
        let directory = format!("{path}/");
        let next_taken = self.taken.range::<String, _>(&directory..).next();
        let next_placed = self.placed.range::<String, _>(&directory..).next().map(|(next, _)| next);
        if next_taken.into_iter().chain(next_placed).any(|next| next.starts_with(&directory)) {
            return Some(path);
        }
        let mut above = path.match_indices('/').filter_map(|(end, _)| path.get(..end));
        above.find(|above| self.taken.contains(*above) || self.placed.contains_key(*above))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fate of each file at `in`, for a task with the input files `in/own` and `in/kept/.grey-directory`.
    fn fates(files: &[(&[u8], &str)]) -> Vec<String> {
        let taken = BTreeSet::from(["in/own".to_owned(), format!("in/kept/{DIRECTORY_MARK}")]);
        let mut walk = OutputWalk::new(&taken, false);
        let fate = |(path, content): &(&[u8], &str)| {
            let content = Content::Inline(content.as_bytes().to_vec());
            match walk.path_for(
                "in",
                TaskId(1),
                &OutputFile { path: path.to_vec(), executable: false, content },
            ) {
                Ok(path) => path.unwrap_or_else(|| "merged".to_owned()),
                Err(OutputsError::SamePath { .. }) => "same path".to_owned(),
                Err(OutputsError::FileAndDirectory { path, .. }) => format!("{path} in the way"),
                Err(error) => error.to_string(),
            }
        };
        files.iter().map(fate).collect()
    }

    #[test]
    fn walk_merges_only_empty_directories() {
        let mark: &[u8] = b"a/.grey-directory";
        assert_eq!(fates(&[(mark, ""), (mark, "")]), ["in/a/.grey-directory", "merged"]);
        assert_eq!(fates(&[(b"kept/.grey-directory", "")]), ["in/kept/.grey-directory"]);
        assert_eq!(fates(&[(mark, "text"), (mark, "")])[1], "same path");
        assert_eq!(fates(&[(mark, ""), (mark, "text")])[1], "same path");
        assert_eq!(fates(&[(b"x", ""), (b"x", ""), (b"own", "")]), ["in/x", "same path", "same path"]);
    }

    #[test]
    fn walk_refuses_paths_that_a_worker_cannot_create() {
        assert_eq!(fates(&[(b"own/x", ""), (b"kept", "")]), ["in/own in the way", "in/kept in the way"]);
        assert_eq!(fates(&[(b"a", ""), (b"a/b", "")])[1], "in/a in the way");
        assert_eq!(fates(&[(b"a/b", ""), (b"a", "")])[1], "in/a in the way");
        assert_eq!(fates(&[(b"\xff", "")]), ["t1 has an output file whose name is not UTF-8"]);
    }
}
