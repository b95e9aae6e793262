//! Files that get their name only when they are complete.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::error::CliError;

/// Whether a rename may replace the path. Pipes and devices keep their place. So do the links to open files, such as
/// `/dev/stdout`, even if they lead to a regular file.
pub fn is_replaceable(path: &Path) -> bool {
    let is_open_file =
        ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|link| path.starts_with(link));
    !is_open_file && path.metadata().ok().is_none_or(|found| found.is_file())
}

/// Writes a file atomically, or into a pipe or device.
pub fn write_whole(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    replace(path, bytes, File::sync_all)
}

/// Like [`write_whole`], for one of many files: a disk takes some milliseconds to make each durable.
pub fn write_one_of_many(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    replace(path, bytes, |_| Ok(()))
}

/// Like [`write_whole`], for content that `write` puts into the file of the path that it gets.
pub async fn write_in_parts<T>(
    path: &Path,
    write: impl AsyncFnOnce(&Path) -> Result<T, CliError>,
) -> Result<T, CliError> {
    if !is_replaceable(path) {
        return write(path).await;
    }
    let temporary = temporary_beside(path);
    let written = write(&temporary).await.and_then(|outcome| {
        let synced = File::options().write(true).open(&temporary).and_then(|file| file.sync_all());
        let renamed = synced.and_then(|()| std::fs::rename(&temporary, path));
        renamed.map(|()| outcome).map_err(|error| CliError::io("write", path.display(), &error))
    });
    written.inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}

fn temporary_beside(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{}.new", std::process::id()));
    path.with_file_name(name)
}

fn replace(path: &Path, bytes: &[u8], end: fn(&File) -> std::io::Result<()>) -> Result<(), CliError> {
    if !is_replaceable(path) {
        let written = File::options().append(true).open(path).and_then(|mut file| file.write_all(bytes));
        return written.map_err(|error| CliError::io("write", path.display(), &error));
    }
    let temporary = temporary_beside(path);
    let written = File::create(&temporary)
        .and_then(|mut file| file.write_all(bytes).and_then(|()| end(&file)))
        .and_then(|()| std::fs::rename(&temporary, path));
    written.map_err(|error| {
        drop(std::fs::remove_file(&temporary));
        CliError::io("write", path.display(), &error)
    })
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn named_pipe_gets_the_content_and_stays_a_pipe() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        let mut reader = File::options().read(true).write(true).open(&pipe).unwrap();
        write_whole(&pipe, b"proof").unwrap();
        assert!(!pipe.is_file());
        let mut read = [0; 5];
        std::io::Read::read_exact(&mut reader, &mut read).unwrap();
        assert_eq!(&read, b"proof");
        assert!(!is_replaceable(Path::new("/dev/stdout")) && is_replaceable(&directory.path().join("new")));
    }
}
