//! Collects an attempt's output files after its last process is gone.
//!
//! The task may have put anything there, and only regular files are taken. Anything else is left out and named, so that
//! it costs no other result.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use grey_agent::{Captured, CapturedFile};
use grey_core::limits::OUTPUT_FILES;
use grey_proof::DIRECTORY_MARK;
use rustix::fs::{AtFlags, Dir, FileType, OFlags};

use super::file::{Base, PATH_BYTES, kind, open, shown, take, too_long, unreadable};
use super::pattern::{OutOfBudget, Pattern};
use crate::directory::{AttemptDirectory, OUT, WORK};

/// The maximum of entries below the output directory that are read.
const ENTRIES: usize = 65_536;
/// The most steps that matching all paths with all patterns may take: about a second.
const MATCHING_STEPS: u64 = 200_000_000;
/// The most names of the working directory that are compared with a pattern without a file.
const NAMES_BESIDE: usize = 1_000;
/// How many entries that were left out a message names.
const NAMED: usize = 3;

/// Why the outputs of an attempt were not taken.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The file is of a forbidden kind, or there is too much; with a message for users.
    Refused(String),
    /// The worker could not read them.
    Failed(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        Refusal::Failed(error)
    }
}

impl From<OutOfBudget> for Refusal {
    fn from(_: OutOfBudget) -> Refusal {
        Refusal::Refused("the output patterns take too long to match".to_owned())
    }
}

/// The output files of an attempt.
#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) files: Vec<CapturedFile>,
    /// The reason why a pattern has no file, or why the search ended early.
    pub(crate) missing: Option<String>,
    /// The entries that match and cannot be taken; empty if there are none.
    pub(crate) left_out: String,
    /// Whether a file is left out because the output limit has no room for it.
    pub(crate) is_over_limit: bool,
}

/// Takes the files that match a pattern, sorted by path, at most `left_bytes` together.
pub(crate) fn collect(
    directory: &AttemptDirectory,
    patterns: &[String],
    left_bytes: u64,
) -> Result<Collected, Refusal> {
    if patterns.is_empty() {
        return Ok(Collected::default());
    }
    let root = open(directory.descriptor(), OUT.as_bytes(), OFlags::DIRECTORY).map_err(|error| {
        Refusal::Refused(format!("the output directory cannot be opened: {}", io::Error::from(error)))
    })?;
    let mut search = Search::new(root, patterns);
    let mut cut = search.walk()?;
    search.wanted.sort_unstable_by(|left, right| left.path.cmp(&right.path));
    if search.wanted.len().saturating_add(search.empty.len()) > OUTPUT_FILES {
        search.keep_the_first();
        cut = Some(format!(
            "more than {OUTPUT_FILES} files match the output patterns, and only {OUTPUT_FILES} are kept; a task can \
             pack them into an archive"
        ));
    }
    let base = Base { root: search.root.as_fd(), path: directory.path.join(OUT), names: &search.names };
    let (mut left_bytes, mut files) = (left_bytes, Vec::with_capacity(search.wanted.len()));
    let mut too_large = Vec::new();
    for Wanted { path, kind, patterns } in &search.wanted {
        match take(&base, path, *kind, &mut left_bytes) {
            Ok(Some(file)) => {
                for number in patterns {
                    search.found.get_mut(*number).into_iter().for_each(|found| *found = true);
                }
                files.push(file);
            }
            Err(Refusal::Refused(why)) => search.left_out.push((why, patterns.clone())),
            Ok(None) => {
                too_large.push((format!("the output `{}` does not fit", shown(path)), patterns.clone()));
            }
            Err(other) => return Err(other),
        }
    }
    let is_over_limit = !too_large.is_empty();
    search.left_out.splice(..0, too_large.into_iter().chain(cut.clone().map(|why| (why, Vec::new()))));
    files.extend(search.empty.iter().map(|path| directory_mark(path)));
    files.sort_unstable_by(|left, right| left.path.cmp(&right.path));
    let without_file = search.found.iter().position(|found| !found);
    let missing = cut.or_else(|| without_file.map(|number| search.missing(number, directory)));
    Ok(Collected { files, missing, left_out: left_out(&search.left_out), is_over_limit })
}

/// The size of the files that match a pattern, while the task may still change them; `None` if it is unknown.
pub(crate) fn size_bytes(directory: &AttemptDirectory, patterns: &[String]) -> Option<u64> {
    let root = open(directory.descriptor(), OUT.as_bytes(), OFlags::DIRECTORY).ok()?;
    let mut search = Search::new(root, patterns);
    search.walk().ok()?;
    let sizes =
        search.wanted.iter().filter(|wanted| wanted.kind == FileType::RegularFile).filter_map(|wanted| {
            let path = wanted.path.as_slice();
            let stat = rustix::fs::statat(&search.root, path, AtFlags::SYMLINK_NOFOLLOW).ok()?;
            u64::try_from(stat.st_size).ok()
        });
    Some(sizes.fold(0, u64::saturating_add))
}

fn directory_mark(path: &[u8]) -> CapturedFile {
    let path = [path, b"/", DIRECTORY_MARK.as_bytes()].concat();
    CapturedFile { path, executable: false, content: Captured::Inline(Vec::new()) }
}

fn left_out(entries: &[(String, Vec<usize>)]) -> String {
    let mut text: Vec<&str> = entries.iter().take(NAMED).map(|(why, _)| why.as_str()).collect();
    let more = format!("{} more", entries.len().saturating_sub(NAMED));
    if entries.len() > NAMED {
        text.push(&more);
    }
    if text.is_empty() { String::new() } else { format!("left out: {}", text.join("; ")) }
}

/// An entry that matches patterns.
struct Wanted {
    path: Vec<u8>,
    kind: FileType,
    /// The positions of the patterns.
    patterns: Vec<usize>,
}

struct Search {
    root: OwnedFd,
    patterns: Vec<Pattern>,
    /// Which patterns have a file or a directory.
    found: Vec<bool>,
    wanted: Vec<Wanted>,
    /// Empty directories that match.
    empty: Vec<Vec<u8>>,
    /// Entries that cannot be taken: the reason, and the positions of their patterns.
    left_out: Vec<(String, Vec<usize>)>,
    /// How many names each file has below the output directory, by inode.
    names: BTreeMap<u64, u64>,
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
}

impl Search {
    fn new(root: OwnedFd, patterns: &[String]) -> Search {
        Search {
            root,
            patterns: patterns.iter().map(|text| Pattern::new(text)).collect(),
            found: vec![false; patterns.len()],
            wanted: Vec::new(),
            empty: Vec::new(),
            left_out: Vec::new(),
            names: BTreeMap::new(),
            entries: 0,
            steps_left: MATCHING_STEPS,
        }
    }

    /// Returns the reason if it ends before it has seen every entry that can match.
    fn walk(&mut self) -> Result<Option<String>, Refusal> {
        let mut waiting = VecDeque::from([Waiting { path: Vec::new(), named_by: None, may_match: true }]);
        let mut last = Vec::new();
        while let Some(Waiting { path, named_by, may_match }) = waiting.pop_front().or_else(|| last.pop()) {
            let name = if path.is_empty() { b"." } else { path.as_slice() };
            let opened = open(self.root.as_fd(), name, OFlags::DIRECTORY).and_then(|directory| {
                let entries = Dir::read_from(&directory)?;
                Ok((directory, entries))
            });
            let (directory, entries) = match opened {
                Ok(opened) => opened,
                Err(error) if path.is_empty() => return Err(unreadable(&path, error)),
                Err(error) => {
                    self.leave_out(unreadable(&path, error), Vec::new())?;
                    continue;
                }
            };
            let mut is_empty = true;
            for entry in entries {
                let entry = entry.map_err(|error| unreadable(&path, error))?;
                let name = entry.file_name().to_bytes();
                if name == b"." || name == b".." {
                    continue;
                }
                is_empty = false;
                self.entries = self.entries.saturating_add(1);
                if self.entries > ENTRIES {
                    return Ok(may_match.then(|| {
                        format!(
                            "the output patterns cover more than {ENTRIES} entries of $GREY_OUT, and only these are \
                             searched; write other files to the working directory"
                        )
                    }));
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
                    let named_by = self.named_by(&below).into_iter().chain(named_by).min();
                    let may_match = named_by.is_some() || self.may_match_below(&below)?;
                    let directory = Waiting { path: below, named_by, may_match };
                    if may_match {
                        waiting.push_back(directory)
                    } else {
                        last.push(directory)
                    }
                    continue;
                }
                let names = self.names.entry(entry.ino()).or_insert(0);
                *names = names.saturating_add(1);
                let mut patterns = self.matching(&below)?;
                patterns.extend(named_by);
                if !patterns.is_empty() {
                    self.wanted.push(Wanted { path: below, kind, patterns });
                }
            }
            if is_empty && !path.is_empty() && (named_by.is_some() || self.takes_directories(&path)?) {
                self.empty.push(path);
            }
        }
        Ok(None)
    }

    fn may_match_below(&mut self, directory: &[u8]) -> Result<bool, Refusal> {
        let start = [directory, b"/"].concat();
        for pattern in &self.patterns {
            if pattern.text().as_bytes().starts_with(&start)
                || pattern.may_begin_with(&start, &mut self.steps_left)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The position of the first pattern that is the path of this directory. The directory itself is then an output.
    fn named_by(&mut self, path: &[u8]) -> Option<usize> {
        let mut named = None;
        for (number, (pattern, found)) in self.patterns.iter().zip(&mut self.found).enumerate() {
            if pattern.text().as_bytes() == path {
                (named, *found) = (named.or(Some(number)), true);
            }
        }
        named
    }

    /// Whether a pattern takes everything at this depth, such as `**`, and so also an empty directory.
    fn takes_directories(&mut self, path: &[u8]) -> Result<bool, Refusal> {
        let matching = self.matching(path)?;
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
    fn matching(&mut self, path: &[u8]) -> Result<Vec<usize>, Refusal> {
        let mut matching = Vec::new();
        for (number, pattern) in self.patterns.iter().enumerate() {
            // A name may contain the characters of patterns.
            let matched = pattern.text().as_bytes() == path || pattern.matches(path, &mut self.steps_left)?;
            if matched {
                matching.push(number);
            }
        }
        Ok(matching)
    }

    /// Keeps [`OUTPUT_FILES`] entries. Files of earlier patterns go first, so a large directory costs no named file.
    fn keep_the_first(&mut self) {
        self.wanted.sort_by_key(|wanted| wanted.patterns.iter().min().copied());
        self.wanted.truncate(OUTPUT_FILES);
        self.empty.truncate(OUTPUT_FILES.saturating_sub(self.wanted.len()));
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

    /// Why a pattern has no file, as far as it is known.
    fn missing(&self, number: usize, directory: &AttemptDirectory) -> String {
        let Some(pattern) = self.patterns.get(number) else { return String::new() };
        if let Some((why, _)) = self.left_out.iter().find(|(_, patterns)| patterns.contains(&number)) {
            return why.clone();
        }
        let text = pattern.text();
        match beside(pattern, directory) {
            Some(name) => format!(
                "no file matches the pattern `{text}`: `{}` is in the working directory, and outputs are collected \
                 from $GREY_OUT",
                shown(&name)
            ),
            // A directory that cannot be read belongs to no pattern, and may have the file.
            None => match self.left_out.iter().find(|(_, patterns)| patterns.is_empty()) {
                Some((why, _)) => format!("no file matches the pattern `{text}` in $GREY_OUT; {why}"),
                None => format!("no file matches the pattern `{text}` in $GREY_OUT"),
            },
        }
    }
}

/// A file or directory in the working directory that the pattern would match in the output directory.
fn beside(pattern: &Pattern, directory: &AttemptDirectory) -> Option<Vec<u8>> {
    let work = open(directory.descriptor(), WORK.as_bytes(), OFlags::DIRECTORY).ok()?;
    let named = pattern.text().as_bytes();
    if open(work.as_fd(), named, OFlags::empty()).map(File::from).is_ok() {
        return Some(named.to_vec());
    }
    let mut steps_left = MATCHING_STEPS;
    let names = Dir::read_from(&work).ok()?.filter_map(Result::ok).take(NAMES_BESIDE);
    let mut names = names.map(|entry| entry.file_name().to_bytes().to_vec());
    names.find(|name| !name.starts_with(b".") && pattern.matches(name, &mut steps_left) == Ok(true))
}
