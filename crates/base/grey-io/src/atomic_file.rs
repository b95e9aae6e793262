//! Files that get their name only when they are complete. A reader sees the earlier file or the new one, never a part.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The end of the name of a file that is still being written. A killed process leaves such a file behind.
pub const UNFINISHED_SUFFIX: &str = ".new";
/// The beginning of that name, which tells it from the files of others.
const UNFINISHED_PREFIX: &str = ".grey-";

/// The users who may read a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    /// Only its owner, as for keys and tokens.
    Owner,
    /// Those whom the umask allows, as for a file that the shell creates.
    Umask,
}

/// A file that is being written. If it is dropped, an earlier file of its name stays as it was.
#[derive(Debug)]
pub struct AtomicFile {
    temporary: NamedTempFile,
    path: PathBuf,
}

impl AtomicFile {
    /// Begins a file in a directory that exists.
    pub fn create(path: &Path, readers: Readers) -> io::Result<AtomicFile> {
        let mut options = File::options();
        options.write(true).create_new(true);
        if readers == Readers::Owner {
            // On Windows, a file has the permissions of its directory.
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        }
        // Unlike `tempfile_in`, this adds no temporary name to an error, and callers name the file that users know.
        let temporary = tempfile::Builder::new()
            .prefix(UNFINISHED_PREFIX)
            .suffix(UNFINISHED_SUFFIX)
            .make_in(directory_of(path), |temporary| options.open(temporary))?;
        Ok(AtomicFile { temporary, path: path.to_owned() })
    }

    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Gives the file its name, so that both survive a power cut.
    pub fn commit(self) -> io::Result<()> {
        self.file().sync_all()?;
        self.temporary.persist(&self.path)?;
        sync_directory(directory_of(&self.path))
    }

    /// Gives the file its name without waiting for the disk. After a power cut it may be empty, which only a cache
    /// can afford.
    pub fn commit_without_sync(self) -> io::Result<()> {
        self.temporary.persist(&self.path)?;
        Ok(())
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.temporary.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.temporary.as_file_mut().flush()
    }
}

/// Writes or replaces a file atomically and durably.
pub fn write(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let mut file = AtomicFile::create(path, readers)?;
    file.write_all(bytes)?;
    file.commit()
}

/// Writes or replaces a private file of a cache: atomically, but not durably.
pub fn write_cached(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicFile::create(path, Readers::Owner)?;
    file.write_all(bytes)?;
    file.commit_without_sync()
}

/// Removes the files that killed processes have left unfinished in a directory. No other process may be writing there.
pub fn remove_unfinished(directory: &Path) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(UNFINISHED_PREFIX) && name.ends_with(UNFINISHED_SUFFIX) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Makes the new names in a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(windows) {
        // Windows cannot open a directory as a file, and NTFS logs its renames.
        return Ok(());
    }
    let opened = match File::open(directory) {
        // A drop box lets its users write files, but not open it.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
        opened => opened?,
    };
    match opened.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_file_leaves_the_earlier_one_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        write(&path, b"earlier", Readers::Umask).unwrap();
        AtomicFile::create(&path, Readers::Umask).unwrap().write_all(b"unfinished").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"earlier");
        write_cached(&path, b"later").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"later");
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[cfg(unix)]
    #[test]
    fn file_is_private_or_has_the_mode_of_a_plain_one() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let mode = |name: &str| directory.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
        write(&directory.path().join("key"), b"", Readers::Owner).unwrap();
        write(&directory.path().join("report"), b"", Readers::Umask).unwrap();
        std::fs::write(directory.path().join("plain"), b"").unwrap();
        assert_eq!(mode("key"), 0o600);
        assert_eq!(mode("report"), mode("plain"));
    }

    #[test]
    fn error_has_no_temporary_name() {
        let error = write(Path::new("absent/file"), b"", Readers::Owner).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(!error.to_string().contains(UNFINISHED_SUFFIX), "{error}");
    }
}
