//! The search of a directory of an attempt for entries that match patterns.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{Dir, FileType, OFlags};

use super::file::{PATH_BYTES, Refusal, kind, refused, too_long, unreadable};
use super::pattern::OutputPattern;
use super::rebuildable::is_rebuildable;
use crate::inputs::baseline::Baseline;
use crate::reading::open;

/// The pattern that matches every path.
pub(super) const EVERYTHING: &str = "**";
/// The most directories for which ignore files are read. Further ones count as not ignored.
const MAX_MARKED_DIRECTORIES: usize = 256;
/// The most steps that matching all paths with all patterns may take: about a second, and more for each entry.
pub(super) const MATCHING_STEPS: u64 = 200_000_000;
const STEPS_PER_ENTRY: u64 = 1_000;

/// An entry that matches patterns.
pub(super) struct Wanted {
    pub(super) path: Vec<u8>,
    pub(super) kind: FileType,
    /// The positions of the patterns.
    pub(super) patterns: Vec<usize>,
}

pub(super) struct Search<'a> {
    pub(super) root: OwnedFd,
    /// The inputs, which no pattern matches unless they have changed, or lie in a whole directory.
    baseline: Option<&'a Baseline>,
    pub(super) trusts_stamps: bool,
    patterns: Vec<OutputPattern>,
    /// Which patterns take the whole directory that they name, with the inputs in it.
    pub(super) is_whole: Vec<bool>,
    /// Whether [`EVERYTHING`] passes over the directories that a tool can build again.
    pub(super) skips_rebuildable: bool,
    /// Whether the root is also a home, whose new hidden entries are the caches and settings of programs.
    pub(super) is_home: bool,
    /// The directories that it has passed over.
    pub(super) rebuildable: Vec<Vec<u8>>,
    marked_directories: usize,
    /// Sorted paths that match only themselves. Together they count as 1 pattern after the others.
    paths: &'a [String],
    /// Which patterns have a file or a directory.
    pub(super) found: Vec<bool>,
    pub(super) wanted: Vec<Wanted>,
    /// Empty directories that match.
    pub(super) empty: Vec<Vec<u8>>,
    /// Entries that cannot be taken: the reason, and the positions of their patterns.
    pub(super) left_out: Vec<(String, Vec<usize>)>,
    /// How many names each file has below the output directory, by inode.
    pub(super) names: BTreeMap<u64, u64>,
    entries: usize,
    steps_left: u64,
}

/// A directory whose entries are still to be read.
struct Waiting {
    path: Vec<u8>,
    /// The position of the first pattern that names it or a directory above it. Everything below it is taken then.
    named_by: Option<usize>,
    /// Whether a pattern can match below it. Other directories are read last, only to count the names of files.
    may_match: bool,
    /// Whether [`EVERYTHING`] passes over it.
    is_skipped: bool,
}

fn applies(pattern: &OutputPattern, is_skipped: bool) -> bool {
    !is_skipped || pattern.text() != EVERYTHING
}

impl<'a> Search<'a> {
    pub(super) fn new(root: OwnedFd, patterns: &[&str], baseline: Option<&'a Baseline>) -> Search<'a> {
        Search {
            root,
            baseline: baseline.filter(|baseline| !baseline.is_empty()),
            patterns: patterns.iter().map(|text| OutputPattern::new(text)).collect(),
            trusts_stamps: false,
            is_whole: Vec::new(),
            skips_rebuildable: false,
            is_home: false,
            rebuildable: Vec::new(),
            marked_directories: 0,
            paths: &[],
            found: vec![false; patterns.len()],
            wanted: Vec::new(),
            empty: Vec::new(),
            left_out: Vec::new(),
            names: BTreeMap::new(),
            entries: 0,
            steps_left: MATCHING_STEPS,
        }
    }

    /// A search for exact paths. It also takes inputs, which a task may leave as they are.
    pub(super) fn of_paths(root: OwnedFd, paths: &'a [String]) -> Search<'a> {
        Search { paths, ..Search::new(root, &[], None) }
    }

    /// The first exact path that does not sort before this one.
    fn path_from(&self, path: &[u8]) -> Option<&[u8]> {
        self.paths.get(self.paths.partition_point(|one| one.as_bytes() < path)).map(String::as_bytes)
    }

    fn as_exact_path(&self, path: &[u8]) -> Option<usize> {
        (self.path_from(path) == Some(path)).then_some(self.patterns.len())
    }

    fn is_input(&self, path: &[u8]) -> bool {
        self.baseline.is_some_and(|baseline| baseline.has(self.root.as_fd(), path, self.trusts_stamps))
    }

    fn is_untouched(&self, directory: &[u8]) -> bool {
        self.baseline.is_some_and(|baseline| baseline.untouched.has(directory))
    }

    /// Whether an entry that matches is an output. `named_by` is the pattern that names a directory above it.
    fn is_output(&self, path: &[u8], named_by: Option<usize>) -> bool {
        named_by.is_some_and(|number| self.is_whole.get(number) == Some(&true)) || !self.is_input(path)
    }

    fn is_of_home(&self, path: &[u8]) -> bool {
        self.is_home && path.starts_with(b".") && !path.contains(&b'/') && !self.is_input(path)
    }

    /// Whether [`EVERYTHING`] passes over a directory that no pattern names, although it enters the one above.
    fn skips(&mut self, path: &[u8]) -> bool {
        if !self.skips_rebuildable || self.patterns.iter().all(|pattern| pattern.text() != EVERYTHING) {
            return false;
        }
        let mut marked = self.marked_directories;
        let may_read_rules = || {
            marked += 1;
            marked <= MAX_MARKED_DIRECTORIES
        };
        let skips = self.is_of_home(path)
            || is_rebuildable(self.root.as_fd(), path, |mark| self.is_input(mark), may_read_rules);
        self.marked_directories = marked;
        self.rebuildable.extend(skips.then(|| path.to_vec()));
        skips
    }

    fn subdirectory(&mut self, path: Vec<u8>, above: &Waiting) -> Result<Waiting, Refusal> {
        let named_by = self.named_by(&path).into_iter().chain(above.named_by).min();
        let is_skipped =
            named_by.is_none() && (above.is_skipped || self.is_untouched(&path) || self.skips(&path));
        let may_match = named_by.is_some() || self.may_match_below(&path, is_skipped)?;
        Ok(Waiting { path, named_by, may_match, is_skipped })
    }

    /// Reads at most this many entries. Returns whether it has seen every entry that can match.
    pub(super) fn walk(&mut self, max_entries: usize) -> Result<bool, Refusal> {
        let mut waiting = VecDeque::from([Waiting {
            path: Vec::new(),
            named_by: self.as_exact_path(b"."),
            may_match: true,
            is_skipped: false,
        }]);
        let mut last = Vec::new();
        while let Some(present) = waiting.pop_front().or_else(|| last.pop()) {
            let Waiting { ref path, named_by, may_match, is_skipped } = present;
            let name = if path.is_empty() { b"." } else { path.as_slice() };
            let opened = open(self.root.as_fd(), name, OFlags::DIRECTORY).and_then(|directory| {
                let entries = Dir::read_from(&directory)?;
                Ok((directory, entries))
            });
            let (directory, entries) = match opened {
                Ok(opened) => opened,
                Err(error) if path.is_empty() => return Err(unreadable(path, error)),
                Err(error) => {
                    self.leave_out(unreadable(path, error), Vec::new())?;
                    continue;
                }
            };
            let mut is_empty = true;
            for entry in entries {
                let entry = entry.map_err(|error| unreadable(path, error))?;
                let name = entry.file_name().to_bytes();
                if name == b"." || name == b".." {
                    continue;
                }
                is_empty = false;
                self.entries = self.entries.saturating_add(1);
                self.steps_left = self.steps_left.saturating_add(STEPS_PER_ENTRY);
                if self.entries > max_entries {
                    return Ok(!may_match);
                }
                let mut below = path.clone();
                if !below.is_empty() {
                    below.push(b'/');
                }
                below.extend_from_slice(name);
                if below.len() > PATH_BYTES {
                    self.leave_out(too_long(&below, PATH_BYTES), Vec::new())?;
                    continue;
                }
                // Some file systems do not list the kind.
                let kind = match entry.file_type() {
                    FileType::Unknown => {
                        kind(&directory, entry.file_name()).map_err(|error| unreadable(&below, error))?
                    }
                    kind => kind,
                };
                if kind == FileType::Directory {
                    let directory = self.subdirectory(below, &present)?;
                    if directory.may_match {
                        waiting.push_back(directory)
                    } else if !self.is_untouched(&directory.path) {
                        // A new name changes the stamp of a file, so no output has one in an untouched directory.
                        last.push(directory)
                    }
                    continue;
                }
                if kind == FileType::Symlink {
                    self.refuse_paths_behind(&below)?;
                }
                let names = self.names.entry(entry.ino()).or_insert(0);
                *names = names.saturating_add(1);
                let mut patterns = self.matching(&below, is_skipped)?;
                patterns.extend(named_by);
                if self.is_of_home(&below) {
                    self.rebuildable.push(below);
                } else if !patterns.is_empty() && self.is_output(&below, named_by) {
                    self.wanted.push(Wanted { path: below, kind, patterns });
                }
            }
            if is_empty
                && !path.is_empty()
                && self.is_output(path, named_by)
                && (named_by.is_some() || self.takes_directories(path, is_skipped)?)
            {
                self.empty.push(present.path);
            }
        }
        Ok(true)
    }

    /// The search follows no symlink, so an exact path behind one would be absent without a word.
    fn refuse_paths_behind(&mut self, link: &[u8]) -> Result<(), Refusal> {
        let start = [link, b"/"].concat();
        let Some(path) = self.path_from(&start).filter(|path| path.starts_with(&start)) else {
            return Ok(());
        };
        let refusal = refused(
            path,
            "lies behind a symlink; keep the directories above it, or name the symlink as the output",
        );
        self.leave_out(refusal, vec![self.patterns.len()])
    }

    fn may_match_below(&mut self, directory: &[u8], is_skipped: bool) -> Result<bool, Refusal> {
        let start = [directory, b"/"].concat();
        for pattern in self.patterns.iter().filter(|pattern| applies(pattern, is_skipped)) {
            if pattern.may_match_below(directory, &mut self.steps_left)? {
                return Ok(true);
            }
        }
        Ok(self.path_from(&start).is_some_and(|path| path.starts_with(&start)))
    }

    /// The position of the first pattern that is the path of this directory. The directory itself is then an output.
    fn named_by(&mut self, path: &[u8]) -> Option<usize> {
        let (mut named, is_new) = (self.as_exact_path(path), !self.is_input(path));
        for (number, (pattern, found)) in self.patterns.iter().zip(&mut self.found).enumerate() {
            if pattern.names(path) {
                (named, *found) =
                    (named.or(Some(number)), *found || is_new || self.is_whole.get(number) == Some(&true));
            }
        }
        named
    }

    /// Whether a pattern takes everything at this depth, such as `**`, and so also an empty directory.
    fn takes_directories(&mut self, path: &[u8], is_skipped: bool) -> Result<bool, Refusal> {
        let matching = self.matching(path, is_skipped)?;
        let mut taken = false;
        for number in matching {
            if self.patterns.get(number).is_some_and(|pattern| pattern.text().ends_with("**")) {
                taken = true;
                if let Some(found) = self.found.get_mut(number) {
                    *found = true;
                }
            }
        }
        Ok(taken)
    }

    /// The positions of the patterns that match. Tries every pattern, because each must have a file in the end.
    fn matching(&mut self, path: &[u8], is_skipped: bool) -> Result<Vec<usize>, Refusal> {
        let mut matching = Vec::from_iter(self.as_exact_path(path));
        for (number, pattern) in self.patterns.iter().enumerate().filter(|(_, one)| applies(one, is_skipped))
        {
            if pattern.matches(path, &mut self.steps_left)? {
                matching.push(number);
            }
        }
        Ok(matching)
    }

    /// Notes an entry that cannot be taken. Other errors remain errors.
    fn leave_out(&mut self, refusal: Refusal, patterns: Vec<usize>) -> Result<(), Refusal> {
        match refusal {
            Refusal::Refused(why) => {
                self.left_out.push((why, patterns));
                Ok(())
            }
            other => Err(other),
        }
    }
}
