//! Writes fetched files below a local directory. No path passes through a link, and all files get the same time, so that
//! none looks newer than another one.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use crate::cli::error::CliError;
use crate::cli::system::{create_link, make_executable};

/// The moment at which this command has begun to write files.
static TIME: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

fn unwritable(path: &Path) -> impl Fn(io::Error) -> CliError {
    move |error| CliError::io("write", path.display(), &error)
}

/// Creates a directory whose parent is no link.
pub fn create_directory(path: &Path) -> Result<(), CliError> {
    match (std::fs::create_dir(path), path.symlink_metadata()) {
        (_, Ok(facts)) if facts.is_dir() => Ok(()),
        (_, Ok(facts)) if facts.is_symlink() => Err(CliError::failed(format!(
            "{} is a link, and results are never written through one",
            path.display()
        ))
        .hint("remove the link, or choose another directory")),
        (created, _) => created.map_err(|error| CliError::io("create", path.display(), &error)),
    }
}

/// Creates the directories of a relative path. The top may be a link, because the user has named it.
pub fn create_directories(top: &Path, below: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(top).map_err(|error| CliError::io("create", top.display(), &error))?;
    let mut path = top.to_owned();
    below.iter().try_for_each(|name| {
        path.push(name);
        create_directory(&path)
    })
}

/// A file while it is written. It must neither look like the whole file nor replace an earlier copy, so it has another
/// name, and is removed after an error or a signal.
pub struct Part<'a> {
    path: &'a Path,
    temporary: Option<PathBuf>,
}

impl<'a> Part<'a> {
    fn beside(path: &'a Path) -> (Part<'a>, PathBuf) {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let temporary = path.with_file_name(format!(".grey-{}-{number}.part", std::process::id()));
        (Part { path, temporary: Some(temporary.clone()) }, temporary)
    }

    pub fn create(path: &'a Path) -> Result<(Part<'a>, File), CliError> {
        let (part, temporary) = Part::beside(path);
        Ok((part, File::create_new(temporary).map_err(unwritable(path))?))
    }

    pub fn finish(self, file: File, executable: bool) -> Result<(), CliError> {
        // Some network file systems refuse to set times.
        drop(file.set_modified(*TIME));
        drop(file);
        self.temporary
            .iter()
            .filter(|_| executable)
            .try_for_each(|path| make_executable(path))
            .map_err(unwritable(self.path))?;
        self.rename()
    }

    fn rename(mut self) -> Result<(), CliError> {
        self.temporary
            .iter()
            .try_for_each(|temporary| std::fs::rename(temporary, self.path))
            .map_err(unwritable(self.path))?;
        self.temporary = None;
        Ok(())
    }
}

impl Drop for Part<'_> {
    fn drop(&mut self) {
        self.temporary.iter().for_each(|temporary| drop(std::fs::remove_file(temporary)));
    }
}

/// Creates or replaces a link.
pub fn write_link(path: &Path, target: &Path) -> Result<(), CliError> {
    let (part, temporary) = Part::beside(path);
    create_link(target, &temporary).map_err(unwritable(path))?;
    part.rename()
}
