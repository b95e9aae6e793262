//! A copy of a commit in a temporary directory, for a reader who names one. No filter changes its files.
//!
//! Data is often not in Git, so the copy *borrows* the untracked files of the work tree through symlinks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};

use grey_files::{Purpose, Tracked, is_rebuildable, is_work_tree, local_path, portable};
use tempfile::TempDir;

use super::objects::{Mode, Objects};
use super::trees::Trees;
use super::{CommitError, absolute};
use crate::platform::{set_executable, symlink};
use crate::reading::digest_of;
use crate::used::{Used, UsedEntry};

const MAX_BYTES: u64 = 256 << 30;
/// The size of the largest symlink, and of the largest pointer of Git LFS.
const MAX_POINTER_BYTES: u64 = 4_096;
/// These are no data, like the hidden files beside those of the commit. Some could change which files count.
const NOT_BORROWED: [&str; 5] = ["__pycache__", "grey-project.toml", ".git", ".gitignore", ".greyignore"];

pub struct Checkout {
    pub commit: String,
    /// The real path of the work tree.
    pub work_tree: PathBuf,
    /// The real path of the copy.
    pub top: PathBuf,
    /// The real paths of the files that the commit names by pointers of Git LFS.
    pointed_to: BTreeSet<PathBuf>,
    _directory: TempDir,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> CommitError {
    move |error| CommitError::Unreadable(format!("cannot copy {}: {error}", path.display()))
}

/// The real path of a file, of which a later commit may have removed a part.
fn real(path: &Path) -> PathBuf {
    let path = absolute(path);
    let found = path
        .ancestors()
        .skip(1)
        .find_map(|above| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?)));
    found.unwrap_or(path)
}

impl Checkout {
    /// Copies a commit of the repository around `task_file`.
    ///
    /// # Errors
    /// There is no such commit, it lacks the task file, or it cannot be read.
    pub fn of(task_file: &Path, revision: &str) -> Result<Checkout, CommitError> {
        let file = real(task_file);
        let work_tree =
            file.ancestors().find(|top| is_work_tree(top)).ok_or(CommitError::NoWorkTree)?.to_owned();
        let mut objects = Objects::open(&work_tree)?;
        let (commit, root) = objects.revision(revision)?.ok_or(CommitError::NoCommit)?;
        let directory = tempfile::tempdir().map_err(failed(&work_tree))?;
        let top = directory.path().canonicalize().map_err(failed(&work_tree))?.join("commit");
        let mut trees = Trees::new(&work_tree, objects, &root)?;
        if trees.entry(&file)?.is_none() {
            return Err(CommitError::Unreadable(format!("the commit has no {}", task_file.display())));
        }
        let mut checkout = Checkout {
            commit: commit.text(),
            work_tree,
            top,
            pointed_to: BTreeSet::new(),
            _directory: directory,
        };
        let tracked = checkout.copy(&mut trees)?;
        grey_files::write_repository(&checkout.top, tracked).map_err(failed(&checkout.top))?;
        let tracked =
            Tracked::of(&checkout.work_tree).map_err(|error| CommitError::Unreadable(error.to_string()))?;
        checkout.borrow(&tracked).map_err(failed(&checkout.work_tree))?;
        Ok(checkout)
    }

    /// The place in the copy of a path of the work tree.
    pub fn path_of(&self, path: &Path) -> Option<PathBuf> {
        Some(self.top.join(real(path).strip_prefix(&self.work_tree).ok()?))
    }

    /// Returns the paths of the commit's files.
    fn copy(&mut self, trees: &mut Trees) -> Result<Vec<Vec<u8>>, CommitError> {
        let mut open = vec![PathBuf::new()];
        let mut tracked = Vec::new();
        let mut size_bytes = 0u64;
        while let Some(directory) = open.pop() {
            fs::create_dir(self.top.join(&directory)).map_err(failed(&directory))?;
            let source: PathBuf = self.work_tree.join(&directory).components().collect();
            let Some(tree) = trees.at(&source)? else { continue };
            for (name, (mode, id)) in
                tree.entries.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(b".git"))
            {
                let name = local_path(name);
                if !matches!(Vec::from_iter(name.components())[..], [Component::Normal(_)]) {
                    return Err(failed(&name)(io::ErrorKind::InvalidFilename.into()));
                }
                let path = directory.join(name);
                if matches!(mode, Mode::Directory | Mode::Submodule) {
                    open.push(path);
                    continue;
                }
                let mut file = File::create_new(self.top.join(&path)).map_err(failed(&path))?;
                let file_bytes = trees.copy(&tree, id, &mut file, MAX_BYTES - size_bytes)?;
                size_bytes += file_bytes;
                drop(file);
                self.finish(&path, *mode, file_bytes).map_err(failed(&path))?;
                tracked.push(portable(&path));
            }
        }
        Ok(tracked)
    }

    /// Turns the copy of a blob into the kind of entry that it stands for.
    fn finish(&mut self, path: &Path, mode: Mode, size_bytes: u64) -> io::Result<()> {
        let copy = self.top.join(path);
        let text = if size_bytes <= MAX_POINTER_BYTES { fs::read(&copy)? } else { Vec::new() };
        let own = self.work_tree.join(path);
        let target = match mode {
            Mode::Link => Some(local_path(&text)),
            _ if is_pointer_to(&text, &own) => {
                self.pointed_to.insert(own.canonicalize()?);
                Some(own)
            }
            _ => None,
        };
        match target {
            Some(target) => fs::remove_file(&copy).and_then(|()| symlink(&target, &copy)),
            None if mode == (Mode::File { executable: true }) => set_executable(&copy),
            None => Ok(()),
        }
    }

    /// Adds the files of the work tree that Git does not track. Those of later commits stay out.
    fn borrow(&self, tracked: &Tracked) -> io::Result<()> {
        let mut open = vec![(PathBuf::new(), true)];
        while let Some((directory, is_of_commit)) = open.pop() {
            // A task that has got its files then lacks them here.
            let Ok(entries) = self.work_tree.join(&directory).read_dir() else { continue };
            for entry in entries {
                let entry = entry?;
                let name = entry.file_name();
                let is_hidden = name.as_encoded_bytes().starts_with(b".");
                if (is_hidden && is_of_commit) || NOT_BORROWED.iter().any(|other| name == *other) {
                    continue;
                }
                let path = directory.join(name);
                let in_commit = self.top.join(&path).symlink_metadata().ok();
                if entry.file_type()?.is_dir() {
                    if !is_rebuildable(&entry.path()) && in_commit.as_ref().is_none_or(|facts| facts.is_dir())
                    {
                        open.push((path, in_commit.is_some()));
                    }
                } else if in_commit.is_none() && !tracked.has(&portable(&path)) {
                    fs::create_dir_all(self.top.join(&directory))?;
                    symlink(&entry.path(), &self.top.join(&path))?;
                }
            }
        }
        Ok(())
    }

    /// The files of a job that are not those of the commit, by their paths in the work tree if they lie there. Each
    /// has whether the task file does not name it, because it came only with a project or an environment.
    pub(crate) fn untracked(&self, used: &Used) -> BTreeMap<PathBuf, bool> {
        let in_directories = used.sent_entries().flat_map(|(sent, entries)| {
            let files = entries.iter().filter(|(_, entry)| matches!(entry, UsedEntry::File { .. }));
            files.map(|(path, _)| (sent.top.join(local_path(path)), sent.purpose == Purpose::Project))
        });
        let single =
            used.files.keys().chain(&used.packed).map(|path| (path.clone(), used.implied.contains(path)));
        let mut all = BTreeMap::new();
        for (path, is_unnamed) in single.chain(in_directories) {
            let Ok(path) = path.canonicalize() else { continue };
            if !path.starts_with(&self.top) && !self.pointed_to.contains(&path) {
                *all.entry(path.strip_prefix(&self.work_tree).unwrap_or(&path).to_owned()).or_insert(true) &=
                    is_unnamed;
            }
        }
        all
    }
}

fn is_pointer_to(text: &[u8], file: &Path) -> bool {
    let pointer = || {
        let (size_bytes, digest) = digest_of(&mut File::open(file).ok()?, |_| Ok(())).ok()?;
        Some(super::contents::pointer(grey_directory::Blob { digest, size_bytes }))
    };
    text.starts_with(b"version https://git-lfs")
        && file.is_file()
        && pointer().is_some_and(|own| own.as_bytes() == text)
}
