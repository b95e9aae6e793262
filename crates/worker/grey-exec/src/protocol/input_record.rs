//! The file in which a guard tells the worker what a task has done with its offered input.
//!
//! It lies beside the attempt's directory, where no task at the level `full` sees it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::directory::INPUT_SUFFIX;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct InputRecord {
    pub(crate) read_bytes: u64,
    /// Whether the task has asked for data that could not come.
    pub(crate) is_starved: bool,
}

fn path_of(attempt: &Path) -> PathBuf {
    let mut path = attempt.as_os_str().to_owned();
    path.push(INPUT_SUFFIX);
    path.into()
}

impl InputRecord {
    /// Creates the file for the attempt with this directory. It gets its room now, because the task may fill the disk.
    pub(crate) fn create(attempt: &Path) -> io::Result<File> {
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(path_of(attempt))?;
        InputRecord::default().write(&file)?;
        Ok(file)
    }

    pub(crate) fn write(self, file: &File) -> io::Result<()> {
        file.write_all_at(&[&self.read_bytes.to_le_bytes()[..], &[self.is_starved.into()]].concat(), 0)
    }

    pub(crate) fn read(attempt: &Path) -> io::Result<InputRecord> {
        let mut bytes = [0; 9];
        File::open(path_of(attempt))?.read_exact_at(&mut bytes, 0)?;
        let [read_bytes @ .., is_starved] = bytes;
        Ok(InputRecord { read_bytes: u64::from_le_bytes(read_bytes), is_starved: is_starved != 0 })
    }
}
