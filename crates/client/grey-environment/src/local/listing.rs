//! The entries of a layer, collected from several directories.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use super::error::{LocalError, failed};

const MAX_ENTRIES: usize = 1_000_000;
const MAX_DEPTH: usize = 64;

#[derive(Debug)]
pub(super) enum Entry {
    Directory,
    Symlink(PathBuf),
    File(PathBuf, Metadata),
    Text(String),
}

/// Entries by their paths in the layer.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) entries: BTreeMap<PathBuf, Entry>,
}

/// Gets a path relative to the top of a tree. A directory stands for everything in it.
type Filter<'a> = &'a dyn Fn(&Path) -> bool;

impl Listing {
    pub(super) fn insert(&mut self, place: impl Into<PathBuf>, entry: Entry) {
        self.entries.insert(place.into(), entry);
    }

    /// Adds a file or a directory, if it exists. Symlinks that lead out of it bring their targets, which workers lack.
    pub(super) fn add(&mut self, place: &Path, source: &Path, keeps: Filter<'_>) -> Result<(), LocalError> {
        let top = match source.canonicalize() {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(());
            }
            top => top.map_err(failed(source))?,
        };
        let mut waiting = vec![(PathBuf::new(), top.clone())];
        while let Some((below, path)) = waiting.pop() {
            let depth = below.iter().count();
            for (count, limit, what) in
                [(self.entries.len(), MAX_ENTRIES, "files"), (depth, MAX_DEPTH, "levels of directories")]
            {
                if count > limit {
                    return Err(LocalError::TooLarge { path, limit, what });
                }
            }
            let name: PathBuf = place.iter().chain(&below).collect();
            let facts = match path.symlink_metadata() {
                Err(_) if is_bytecode(&path) => continue,
                facts => facts.map_err(failed(&path))?,
            };
            if facts.is_symlink() {
                // A symlink without a target is of no use here either.
                let Ok(target) = path.canonicalize() else { continue };
                match target.strip_prefix(&top) {
                    Ok(inner) if inner.ancestors().all(|one| one.as_os_str().is_empty() || keeps(one)) => {
                        self.insert(name, Entry::Symlink(relative(&below, inner)));
                    }
                    _ if path.starts_with(&target) => {}
                    _ => waiting.push((below, target)),
                }
            } else if facts.is_dir() {
                for child in children(&path)? {
                    let inner = below.join(child.file_name().unwrap_or_default());
                    if keeps(&inner) {
                        waiting.push((inner, child));
                    }
                }
                if !name.as_os_str().is_empty() {
                    self.insert(name, Entry::Directory);
                }
            } else if facts.is_file() {
                self.insert(name, Entry::File(path, facts));
            }
        }
        Ok(())
    }
}

/// The target of a symlink at `link` that leads to `target`, both of which are relative to the same directory.
pub(super) fn relative(link: &Path, target: &Path) -> PathBuf {
    let directory = link.parent().unwrap_or(link);
    let shared = directory.iter().zip(target).take_while(|(one, other)| one == other).count();
    let up = directory.iter().skip(shared).map(|_| Component::ParentDir);
    let path: PathBuf = up.chain(target.components().skip(shared)).collect();
    if path.as_os_str().is_empty() { ".".into() } else { path }
}

/// The sorted paths in a directory, if it exists.
pub(super) fn children(directory: &Path) -> Result<Vec<PathBuf>, LocalError> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed(directory))?,
    };
    let paths: Result<Vec<_>, _> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
    let mut paths = paths.map_err(failed(directory))?;
    paths.sort();
    Ok(paths)
}

/// The last part of a path; empty if it is no text.
pub(crate) fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Whether a path belongs to Python's cache, which any import may write to.
pub(super) fn is_bytecode(path: &Path) -> bool {
    path.iter().rev().take(2).any(|name| name == "__pycache__")
}

pub(super) fn is_library(path: &Path) -> bool {
    name_of(path).ends_with(".so") || name_of(path).contains(".so.")
}

pub(super) fn is_site_directory(path: &Path) -> bool {
    matches!(name_of(path), "site-packages" | "dist-packages")
}

/// Reads a small file with settings.
pub(super) fn read_text(path: &Path) -> Result<String, LocalError> {
    const MAX_BYTES: usize = 16 << 20;
    if path.metadata().map_err(failed(path))?.len() > MAX_BYTES as u64 {
        return Err(LocalError::TooLarge {
            path: path.to_owned(),
            limit: MAX_BYTES,
            what: "bytes of settings",
        });
    }
    let bytes = std::fs::read(path).map_err(failed(path))?;
    grey_io::text::decode(bytes).map_err(|error| failed(path)(std::io::Error::other(error)))
}
