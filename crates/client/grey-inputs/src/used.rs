//! The local files from which a job is made, for the comparison with a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_directory::Blob;
use grey_files::Purpose;
use grey_io::pattern::Hidden;

use crate::part::ProjectPart;

/// A local directory, and the way in which a task gets it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SentDirectory {
    pub(crate) top: PathBuf,
    pub(crate) purpose: Purpose,
    pub(crate) part: ProjectPart,
}

impl SentDirectory {
    pub(crate) fn whole(top: &Path, purpose: Purpose) -> SentDirectory {
        SentDirectory { top: top.to_owned(), purpose, part: ProjectPart::default() }
    }
}

/// An entry of a directory that a task gets.
#[derive(Clone, Copy)]
pub(crate) enum UsedEntry {
    Directory,
    Link,
    File { blob: Blob, executable: bool },
}

/// The entries of a directory, by paths from its top.
pub(crate) type UsedEntries = Vec<(Vec<u8>, UsedEntry)>;

/// Paths are as the user has written them.
#[derive(Default)]
pub(crate) struct Used {
    pub(crate) task_file: Option<(PathBuf, Blob)>,
    /// Single inputs, and lists of items.
    pub(crate) files: BTreeMap<PathBuf, Blob>,
    /// Those of them that the task file does not name, such as lock files.
    pub(crate) implied: BTreeSet<PathBuf>,
    /// Directories that are sent as a whole.
    pub(crate) directories: BTreeMap<SentDirectory, UsedEntries>,
    /// For a reader: the entries that tasks got in place of those, and the directories that a task got as they are.
    pub(crate) got: BTreeMap<SentDirectory, Vec<UsedEntries>>,
    pub(crate) got_unchanged: BTreeSet<SentDirectory>,
    /// For a reader: the files that tasks got with other line endings.
    pub(crate) converted: BTreeSet<PathBuf>,
    /// Directories whose entries are single inputs.
    pub(crate) listed: BTreeSet<PathBuf>,
    /// Directories that have become archives.
    pub(crate) packed: BTreeSet<PathBuf>,
    /// The words of patterns, with the directories to which they are relative.
    pub(crate) patterns: BTreeSet<(PathBuf, String, Hidden)>,
}

/// Local paths, as the user has written them.
pub struct OtherReads {
    /// Single files, such as archives and lock files.
    pub files: Vec<PathBuf>,
    /// Directories that have become archives.
    pub packed: Vec<PathBuf>,
    /// Whether wildcards have chosen files, so that a new one beside them may count.
    pub has_patterns: bool,
}

impl Used {
    pub(crate) fn other_reads(&self) -> OtherReads {
        OtherReads {
            files: self.files.keys().cloned().collect(),
            packed: self.packed.iter().cloned().collect(),
            has_patterns: !self.patterns.is_empty(),
        }
    }

    /// The entries that tasks got of each directory.
    pub(crate) fn sent_entries(&self) -> impl Iterator<Item = (&SentDirectory, &UsedEntries)> {
        self.directories.iter().flat_map(|(sent, own)| {
            let others = self.got.get(sent);
            let own = (others.is_none() || self.got_unchanged.contains(sent)).then_some(own);
            others.into_iter().flatten().chain(own).map(move |entries| (sent, entries))
        })
    }
}
