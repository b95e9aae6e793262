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
