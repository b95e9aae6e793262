//! The search of the local disk for the paths that match a pattern.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use walkdir::{DirEntry, WalkDir};

use super::{ANY_DEPTH, Hidden, Pattern, first_part, literal, name_matches};

/// The most directories that a search reads. Symlinks among directories can make very many paths to a few files.
const MAX_DIRECTORIES: usize = 1_000_000;

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error("cannot read {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("the search reads more than {MAX_DIRECTORIES} directories; write a narrower pattern")]
    TooLarge,
}

/// The matches of a pattern, by their paths as the pattern spells them.
#[derive(Debug, Default)]
pub struct Matches {
    pub files: BTreeSet<PathBuf>,
    /// Without those of a final `**`, which finds the files in them.
    pub directories: BTreeSet<PathBuf>,
    /// Symlinks without a target.
    pub dangling: BTreeSet<PathBuf>,
}

impl Pattern {
    /// Finds the matches from a directory on. Unlike in bash, `**` follows symlinks, though not in a circle: data sets
    /// are often linked together, and their files would be missing without an error.
    ///
    /// # Errors
    /// [`SearchError`].
    pub fn search(&self, top: &Path, hidden: Hidden) -> Result<Matches, SearchError> {
        let top: PathBuf = Path::new(".").join(top).components().collect();
        let mut search = Search { top, hidden, found: Matches::default(), directories_read: 0 };
        for word in &self.words {
            match word.strip_prefix('/') {
                Some(below) => search.follow(Path::new("/"), below)?,
                None => search.follow(Path::new(""), word)?,
            }
        }
        Ok(search.found)
    }
}

struct Search {
    top: PathBuf,
    hidden: Hidden,
    found: Matches,
    directories_read: usize,
}

impl Search {
    /// Follows the rest of a word from a path that has matched so far.
    fn follow(&mut self, matched: &Path, rest: &str) -> Result<(), SearchError> {
        let (part, after) = first_part(rest);
        if part == ANY_DEPTH {
            for directory in self.directories_from(matched)? {
                if !after.is_empty() {
                    self.follow(&directory, after)?;
                    continue;
                }
                for path in self.paths_in(&directory, "*")? {
                    if !self.top.join(&path).is_dir() {
                        self.take(path);
                    }
                }
            }
            return Ok(());
        }
        for path in self.paths_in(matched, part)? {
            // A slash asks for a directory, also at the end.
            if rest.contains('/') && !self.top.join(&path).is_dir() {
                continue;
            }
            if after.is_empty() {
                self.take(path);
            } else {
                self.follow(&path, after)?;
            }
        }
        Ok(())
    }

    /// The paths in a directory that a part matches. Without a wildcard, the path may not exist.
    fn paths_in(&mut self, directory: &Path, part: &str) -> Result<Vec<PathBuf>, SearchError> {
        if let Some(name) = literal(part) {
            return Ok(vec![directory.join(name)]);
        }
        self.count_directory()?;
        let path = self.top.join(directory);
        let unreadable = |error| SearchError::Unreadable { path: path.clone(), error };
        if !path.is_dir() {
            return Ok(Vec::new());
        }
        let mut paths = Vec::new();
        for entry in path.read_dir().map_err(unreadable)? {
            let name = entry.map_err(unreadable)?.file_name();
            if name_matches(part, &name.to_string_lossy(), self.hidden) {
                paths.push(directory.join(name));
            }
        }
        Ok(paths)
    }

    /// A directory, and all that `**` reaches from it.
    fn directories_from(&mut self, start: &Path) -> Result<Vec<PathBuf>, SearchError> {
        let root = self.top.join(start);
        if !root.is_dir() {
            return Ok(Vec::new());
        }
        let hidden = self.hidden;
        let is_entered = |entry: &DirEntry| {
            entry.file_type().is_dir() && name_matches("*", &entry.file_name().to_string_lossy(), hidden)
        };
        let mut directories = vec![start.to_owned()];
        for entry in WalkDir::new(&root).min_depth(1).follow_links(true).into_iter().filter_entry(is_entered)
        {
            match entry {
                Ok(entry) => {
                    self.count_directory()?;
                    directories.extend(entry.path().strip_prefix(&root).map(|below| start.join(below)));
                }
                // The symlink of a circle comes before its error.
                Err(error) if error.loop_ancestor().is_some() => drop(directories.pop()),
                Err(error) => {
                    let path = error.path().unwrap_or(&root).to_owned();
                    // A symlink without a target is no directory.
                    if let Some(error) = error.into_io_error()
                        && path.is_dir()
                    {
                        return Err(SearchError::Unreadable { path, error });
                    }
                }
            }
        }
        Ok(directories)
    }

    fn count_directory(&mut self) -> Result<(), SearchError> {
        self.directories_read += 1;
        if self.directories_read > MAX_DIRECTORIES {
            return Err(SearchError::TooLarge);
        }
        Ok(())
    }

    fn take(&mut self, matched: PathBuf) {
        let path = self.top.join(&matched);
        let list = match path.metadata() {
            Ok(facts) if facts.is_file() => &mut self.found.files,
            Ok(facts) if facts.is_dir() => &mut self.found.directories,
            Err(_) if path.is_symlink() => &mut self.found.dangling,
            // It is missing, or it is a device or a pipe.
            _ => return,
        };
        list.insert(matched);
    }
}
