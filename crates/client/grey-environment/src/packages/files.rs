//! Lists and copies directories.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::error::EnvironmentError;
use crate::pip_syntax::is_archive;

/// The sorted entries of a directory. A missing one has none.
pub(crate) fn list(directory: &Path) -> Result<Vec<PathBuf>, EnvironmentError> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    let entries =
        fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(EnvironmentError::io(directory))?;
    paths.sort();
    Ok(paths)
}

/// The files below a directory of a build's inputs, apart from archives of packages.
pub(super) fn texts_below(directory: &Path) -> Result<Vec<PathBuf>, EnvironmentError> {
    let mut texts = Vec::new();
    for path in list(directory)? {
        if path.is_dir() {
            texts.extend(texts_below(&path)?);
        } else if !is_archive(name(&path)) {
            texts.push(path);
        }
    }
    Ok(texts)
}

/// The prefix's `site-packages`. An environment of pixi may have no Python.
pub(super) fn site_packages(prefix: &Path) -> Result<Option<PathBuf>, EnvironmentError> {
    let libraries = list(&prefix.join("lib"))?;
    let pythons = libraries.iter().filter(|path| name(path).starts_with("py") && !path.is_symlink());
    Ok(pythons.map(|path| path.join("site-packages")).find(|path| path.is_dir()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryKind {
    File,
    /// A file without content that is no program.
    EmptyFile,
    Symlink,
    EmptyDirectory,
}

#[derive(Clone)]
pub(super) struct Entry {
    /// Its path from the top of its tree.
    pub path: String,
    pub kind: EntryKind,
}

/// Whether a name is not that of Python's directories with bytecode.
pub(super) fn is_no_cache(name: &str) -> bool {
    name != "__pycache__"
}

/// The files, symlinks and empty directories of a tree, in a fixed order. `keep` gets the last part of each path.
pub(super) fn entries(top: &Path, keep: fn(&str) -> bool) -> Result<Vec<Entry>, EnvironmentError> {
    let mut entries = Vec::new();
    let mut open = vec![top.to_owned()];
    while let Some(place) = open.pop() {
        let facts = place.symlink_metadata().map_err(EnvironmentError::io(&place))?;
        let kind = if facts.is_dir() {
            let before = open.len();
            open.extend(list(&place)?.into_iter().rev().filter(|below| keep(name(below))));
            if open.len() > before || place == top {
                continue;
            }
            EntryKind::EmptyDirectory
        } else if facts.is_symlink() {
            EntryKind::Symlink
        } else if !facts.is_file() {
            continue;
        } else if facts.len() == 0 && !grey_inputs::is_executable(&facts) {
            EntryKind::EmptyFile
        } else {
            EntryKind::File
        };
        let Some(path) = place.strip_prefix(top).ok().and_then(Path::to_str) else {
            return Err(EnvironmentError::invalid(&place, "names in an environment must be UTF-8"));
        };
        entries.push(Entry { path: path.to_owned(), kind });
    }
    Ok(entries)
}

/// The last part of a path.
pub(super) fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Makes a writable copy of a file or a directory. Only symlinks to a neighbour stay symlinks.
pub(super) fn copy(from: &Path, to: &Path, keep: &dyn Fn(&Path) -> bool) -> Result<(), EnvironmentError> {
    if from.is_file() {
        return copy_file(from, to).map_err(EnvironmentError::io(from));
    }
    fs::create_dir_all(to).map_err(EnvironmentError::io(to))?;
    for path in list(from)?.iter().filter(|path| keep(path) && path.exists()) {
        let to = to.join(path.file_name().unwrap_or_default());
        match fs::read_link(path) {
            Ok(target) if target.components().count() == 1 => {
                std::os::unix::fs::symlink(target, &to).map_err(EnvironmentError::io(&to))?;
            }
            _ => copy(path, &to, keep)?,
        }
    }
    Ok(())
}

/// The time is kept, because it tells whether bytecode is valid.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut source = File::open(from)?;
    let metadata = source.metadata()?;
    let mut target = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(metadata.mode() & 0o777 | 0o600)
        .open(to)?;
    io::copy(&mut source, &mut target)?;
    target.set_modified(metadata.modified()?)
}
