//! The entries that tasks get, each with its place on this machine. A fetch compares its results with them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_proof::Digest;

/// The content of a path, as far as a task can see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathContent {
    File { digest: Digest, executable: bool },
    Link(Vec<u8>),
    Directory,
}

/// An entry of a task's working directory.
#[derive(Debug, Clone)]
pub struct SentEntry {
    /// Its path on this machine, in which no directory is a symlink. An object has none.
    pub local: Option<PathBuf>,
    /// Its path in the working directory.
    pub place: PathBuf,
    pub is_of_project: bool,
    pub content: PathContent,
    /// The size of a file.
    pub size_bytes: u64,
}

/// All that tasks get. Paths of this machine are real ones.
#[derive(Debug, Clone, Default)]
pub struct SentFiles {
    pub entries: Vec<SentEntry>,
    pub projects: Vec<PathBuf>,
    /// The directories that the projects ignore.
    pub ignored: Vec<PathBuf>,
}

/// The part of the inputs that lies in the directory of the results, by paths from there.
#[derive(Debug, Clone, Default)]
pub struct Originals {
    /// The entries that the task has at the same path, so that its result is their next version.
    pub sent: BTreeMap<PathBuf, PathContent>,
    /// The entries that it has at another path, or not at all because another input has replaced them.
    pub sent_elsewhere: BTreeMap<PathBuf, PathContent>,
    /// The directories that a project ignores.
    pub ignored: BTreeSet<PathBuf>,
    /// Whether the directory is a project, or has one in it.
    pub has_project: bool,
}

fn path_from<'a>(top: &Path, local: &'a Path) -> Option<&'a Path> {
    local.strip_prefix(top).ok().filter(|below| !below.as_os_str().is_empty())
}

impl SentFiles {
    /// The entries in the directory whose real path is `results`.
    pub fn originals(&self, results: &Path) -> Originals {
        let ignored = self.ignored.iter().filter_map(|local| path_from(results, local));
        let mut originals = Originals {
            ignored: ignored.map(Path::to_owned).collect(),
            has_project: self.projects.iter().any(|top| top.starts_with(results)),
            ..Originals::default()
        };
        // The places of the inputs that come from elsewhere, and whether each is a directory.
        let mut foreign = BTreeMap::new();
        let mut of_project = Vec::new();
        let mut of_inputs = Vec::new();
        for SentEntry { local, place, is_of_project, content, .. } in &self.entries {
            let below = local.as_deref().and_then(|local| path_from(results, local));
            if below == Some(place) {
                let list = if *is_of_project { &mut of_project } else { &mut of_inputs };
                list.push((place.clone(), content.clone()));
                continue;
            }
            if !is_of_project {
                foreign.insert(place.as_path(), *content == PathContent::Directory);
            }
            originals.sent_elsewhere.extend(below.map(|below| (below.to_owned(), content.clone())));
        }
        // Paths compare slowly, and a map that is built from a sorted list compares each only once.
        originals.sent = BTreeMap::from_iter(of_project);
        // An input replaces the entry of the project, whichever of them is read first.
        originals.sent.extend(of_inputs);
        // Directories merge, and anything else replaces the entry of a project with all below it.
        let is_replaced = |path: &PathBuf, content: &mut PathContent| {
            path.ancestors().any(|above| {
                foreign.get(above).is_some_and(|is_directory| {
                    !is_directory || (above == path && *content != PathContent::Directory)
                })
            })
        };
        originals.sent_elsewhere.extend(originals.sent.extract_if(.., is_replaced));
        originals
    }
}
