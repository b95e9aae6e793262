//! The parts of a commit that a clone has not fetched. A comparison that fails for one of them says nothing about the
//! job.
//!
//! Most jobs need only a part of their repository, so a lack counts only if the comparison has touched it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_directory::Blob;
use grey_files::{is_work_tree, local_path};
use grey_io::pattern::{Hidden, literal, name_matches};

use super::checkout::real;
use super::objects::{Mode, Objects};
use super::trees::Trees;
use super::{git, lfs};
use crate::used::{Used, UsedEntry};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Submodule,
    /// The file that a pointer of Git LFS names.
    Object(Blob),
    /// A file or a directory that a sparse checkout leaves out.
    Sparse,
}

/// A path whose files the reader still has to fetch.
#[derive(Debug, Clone)]
pub struct Lack {
    /// Its real path, in the work tree or in the copy of a commit.
    pub(super) path: PathBuf,
    /// Its path from the top of either.
    pub(super) shown: PathBuf,
    pub(super) kind: Kind,
    /// The command that fetches it.
    pub command: String,
}

impl core::fmt::Display for Lack {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let path = self.shown.display();
        match self.kind {
            Kind::Submodule => write!(formatter, "your clone lacks the submodule `{path}`"),
            Kind::Object(_) => write!(formatter, "your clone lacks `{path}`, which is in Git LFS"),
            Kind::Sparse => write!(formatter, "your clone lacks `{path}`, because its checkout is sparse"),
        }
    }
}

pub(super) const FETCH_SUBMODULES: &str = "submodule update --init --recursive";

impl Lack {
    /// The lacks of the work tree around a path, by its `HEAD`. A directory that Git cannot read has none.
    pub fn around(path: &Path) -> Vec<Lack> {
        let path = path.canonicalize().unwrap_or_else(|_| real(path));
        git::work_tree_of(&path).and_then(of_work_tree).unwrap_or_default()
    }

    /// Whether it lies in a directory, or has the directory in it.
    pub fn overlaps(&self, directory: &Path) -> bool {
        let directory = directory.canonicalize().unwrap_or_else(|_| real(directory));
        self.path.starts_with(&directory) || directory.starts_with(&self.path)
    }

    /// Whether a pattern could match more files after the fetch. Tasks can then be missing unnoticed.
    pub(crate) fn may_hide_matches(&self, used: &Used) -> bool {
        if matches!(self.kind, Kind::Object(_)) {
            return false;
        }
        used.patterns.iter().any(|(directory, pattern, _)| self.may_match(directory, pattern))
    }

    fn may_match(&self, directory: &Path, pattern: &str) -> bool {
        let mut parts = pattern.split('/').filter(|part| !["", "."].contains(part)).peekable();
        // The names before the first wildcard can have `..` and symlinks.
        let mut start = directory.to_owned();
        while let Some(name) = parts.peek().and_then(|part| literal(part)) {
            parts.next();
            start.push(name);
        }
        if !self.overlaps(&start) {
            return false;
        }
        let start = Path::new(".").join(start).canonicalize();
        let Some(below) = start.ok().and_then(|start| self.path.strip_prefix(start).ok()) else {
            return true;
        };
        for name in below {
            match parts.next() {
                Some("**") => return true,
                Some(part) if name_matches(part, &name.to_string_lossy(), Hidden::Matched) => {}
                _ => return false,
            }
        }
        // A submodule is no item itself.
        self.kind == Kind::Sparse || parts.next().is_some()
    }

    /// The first lack that is among the files of a job.
    pub(crate) fn first_used<'a>(lacks: &'a [Lack], used: &Used) -> Option<&'a Lack> {
        let named = used.files.keys().chain(&used.listed).chain(&used.packed);
        let named = BTreeSet::from_iter(named.filter_map(|path| path.canonicalize().ok()));
        let mut got = BTreeMap::new();
        for (sent, entries) in used.sent_entries() {
            let Ok(top) = sent.top.canonicalize() else { continue };
            for (below, entry) in entries {
                if let UsedEntry::File { blob, .. } = entry {
                    got.insert(top.join(local_path(below)), *blob);
                }
            }
        }
        let is_got = |lack: &Lack| match lack.kind {
            // A pointer to another file is a difference, with or without that file.
            Kind::Object(blob) => got.get(&lack.path) == Some(&blob),
            Kind::Submodule | Kind::Sparse => {
                let next = got.range(lack.path.clone()..).next();
                next.is_some_and(|(path, _)| path.starts_with(&lack.path))
            }
        };
        lacks.iter().find(|lack| is_got(lack) || lack.path.ancestors().any(|path| named.contains(path)))
    }
}

fn of_work_tree(top: &Path) -> Option<Vec<Lack>> {
    let mut objects = Objects::open(top).ok()?;
    let (_, root) = objects.commit("HEAD").ok()??;
    let mut trees = Trees::new(top, objects, &root).ok()?;
    let is_sparse = git::answer(top, &["config", "--bool", "core.sparseCheckout"]) == Some(b"true".to_vec());
    let mut open = vec![top.to_owned()];
    let mut lacks = Vec::new();
    while let Some(directory) = open.pop() {
        let Ok(Some(tree)) = trees.at(&directory) else { continue };
        for (name, (mode, _)) in &tree.entries {
            let path = directory.join(local_path(name));
            let (kind, command) = match mode {
                _ if is_sparse && path.symlink_metadata().is_err() => {
                    (Kind::Sparse, git::advice(top, "sparse-checkout disable"))
                }
                Mode::Submodule if is_unfetched(&path) => {
                    (Kind::Submodule, git::advice(top, FETCH_SUBMODULES))
                }
                Mode::Submodule | Mode::Directory => {
                    open.push(path);
                    continue;
                }
                Mode::File { .. } | Mode::Link => {
                    let Some(blob) = lfs::target_of(&path) else { continue };
                    (Kind::Object(blob), git::advice(&tree.repository, "lfs pull"))
                }
            };
            let shown = path.strip_prefix(top).unwrap_or(&path).to_owned();
            lacks.push(Lack { path, shown, kind, command });
        }
    }
    Some(lacks)
}

/// A reader may also have copied the files of a submodule to its place.
fn is_unfetched(submodule: &Path) -> bool {
    !is_work_tree(submodule) && submodule.read_dir().into_iter().flatten().next().is_none()
}
